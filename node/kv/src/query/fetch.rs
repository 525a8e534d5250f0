//! The reads with which a program fetches rows (`program.rs`).

use crate::answer::{self, Page, PageRows};
use crate::encoding::Slice;

use crate::keyspace::head::Summary;
use crate::keyspace::members;
use crate::keyspace::state::{Direction, State, Visit};
use crate::limits::{LOOK_BYTES_MAX, SCAN_BYTES_MAX, SCAN_EXAMINED_MAX};
use crate::query::{AdvanceClock, Reader};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::ops::{Bound, ControlFlow};

/// The number of random bits in the ID of a holder. Fewer than 64 keep its encoding short.
const HOLDER_BITS: u32 = 43;

/// The request of a program or a reader to reserve the keys of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reservation {
    /// The ID of the program's batch, or of the reader.
    pub holder: u64,
    /// Whether the read waits for other holders. If not, it answers `Nil` while one of them has a key.
    pub waits: bool,
    /// Whether the holder only reads, and therefore delays nothing but new transactions across ranges.
    /// `Query::encode` appends it to the query.
    #[serde(skip)]
    pub is_reader: bool,
}

impl Reservation {
    /// Returns the ID of a program's new batch, given a random number.
    pub fn new_holder(random: u64) -> u64 {
        random >> (u64::BITS - HOLDER_BITS)
    }
}

/// The parameters of a read of member rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Members<'a> {
    /// The collection's key.
    #[serde(borrow)]
    pub key: Slice<'a>,
    /// The version that the key must still have.
    pub version: u64,
    /// The inclusive lower bound of the parts.
    pub start: Slice<'a>,
    /// The exclusive upper bound of the parts.
    pub end: Slice<'a>,
    /// The end of the interval at which the page begins.
    pub direction: Direction,
    /// The maximum number of parts.
    pub count: u32,
    /// The holder whose reservation this read renews, if any.
    pub holder: Option<u64>,
}

impl<S: State + ?Sized> Reader<'_, S> {
    pub(super) fn heads(&self, keys: &[Slice<'_>]) -> Result<Bytes, AdvanceClock> {
        let mut rows = Vec::new();
        let mut bytes = 0;
        for key in keys {
            if bytes >= LOOK_BYTES_MAX {
                break;
            }
            let row = self.row_looking(key.0, &mut bytes)?;
            // The program will take fields of this hash as expired, so the log must do so too.
            let first = row
                .as_deref()
                .and_then(|row| Summary::in_row(row)?.first_field_deadline());
            if self.clock < self.timestamp && first.is_some_and(|first| first <= self.timestamp) {
                return Err(AdvanceClock);
            }
            rows.push(row);
        }
        rows.push(Some(Bytes::copy_from_slice(&self.timestamp.to_le_bytes())));
        Ok(answer::values(&rows))
    }

    pub(super) fn members(&self, read: &Members<'_>) -> Result<Bytes, AdvanceClock> {
        let head = self.head(read.key.0, &mut 0)?;
        let head = head.filter(|(record, _)| record.version == read.version);
        let Some(summary) = head.and_then(|(record, _)| Summary::of(&record)) else {
            return Ok(answer::nil());
        };
        self.state
            .expect_rows(summary.length.min(read.count.into()) as usize);
        let mut rows = PageRows::default();
        let next = read.scan(self.state, summary.generation, |part, value| {
            rows.push(part, Some(value))
        });
        Ok(rows.into_answer(next.as_deref()))
    }
}

impl Members<'_> {
    /// Returns the requested rows of the key's collection, which has this `generation`.
    pub(crate) fn page<S: State + ?Sized>(&self, state: &S, generation: u64) -> Page {
        let mut rows = Vec::new();
        let next = self.scan(state, generation, |part, value| {
            rows.push((Bytes::copy_from_slice(part), Some(value.clone())));
        });
        Page { rows, next }
    }

    /// Visits the parts of the page with their values. Returns the last part if more may follow.
    fn scan<S: State + ?Sized>(
        &self,
        state: &S,
        generation: u64,
        mut add: impl FnMut(&[u8], &Bytes),
    ) -> Option<Bytes> {
        let prefix = members::prefix(self.key.0, generation);
        let [start, end] = [self.start, self.end].map(|part| [&prefix[..], part.0].concat());
        let mut last = None;
        let mut count = 0;
        let mut bytes = 0;
        let visit: Visit<'_> = &mut |row, value| {
            let part = &row[prefix.len()..];
            add(part, value);
            count += 1;
            bytes += part.len() + value.len();
            if count < self.count.min(SCAN_EXAMINED_MAX) && bytes < SCAN_BYTES_MAX {
                return ControlFlow::Continue(());
            }
            last = Some(Bytes::copy_from_slice(part));
            ControlFlow::Break(())
        };
        match self.direction {
            _ if start >= end => {}
            Direction::Forward => state.scan(Bound::Included(&start), Bound::Excluded(&end), visit),
            Direction::Backward => state.scan_back(Bound::Included(&start), Bound::Excluded(&end), visit),
        }
        last
    }
}
