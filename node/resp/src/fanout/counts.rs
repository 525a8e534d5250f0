//! Counts the keys of a database, for DBSIZE and INFO.
//!
//! A range knows how many keys it holds, but not in which databases they are. If only a part of a range
//! belongs to the database, the gateway has the range count the keys of that part. If they are many, and the
//! rest of the range has few, it subtracts the rest from the range's total instead. So DBSIZE stays cheap
//! unless two large databases share a range.

use super::part::{NextAction, Part, count_part, weigh_part};
use crate::database::{Database, piece_of};
use crate::protocol::reply::Reply;
use crate::slots::SlotSet;
use bytes::Bytes;
use flotilla_kv::{Answer, Failure};
use flotilla_service::RangeRoute;
use std::slice;

/// The number of keys up to which a database's part of a range is always counted directly. A subtraction
/// takes several requests, so concurrent writes to other databases can make its result slightly wrong.
const DIRECT_KEYS_MAX: u32 = 1024;

/// The state of a count of one database's keys in one range.
pub(crate) struct Tally {
    range: RangeRoute,
    /// The parts of the range that belong to the database and are not counted yet.
    own: Vec<RangeRoute>,
    /// The parts of the range that belong to other databases and are not counted yet.
    others: Vec<RangeRoute>,
    stage: Stage,
    /// The number of the database's keys that are counted so far.
    pub(crate) keys: u64,
    /// The number of other databases' keys that are counted so far.
    other_keys: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// Counts the first keys of the database, which may be all.
    First,
    /// Counts the first keys of the other databases, which may be all.
    Others,
    /// Reads the range's number of keys.
    Total,
    /// Counts the remaining keys of the database page by page.
    Pages,
}

/// Returns the number at index `at` of the answer to a `Weigh` or `Expiring` query.
pub(crate) fn number_at(values: &[Option<Bytes>], at: usize) -> u64 {
    let bytes = values.get(at).and_then(|value| value.as_deref()?.try_into().ok());
    bytes.map_or(0, u64::from_le_bytes)
}

impl Tally {
    /// Returns the state of a new count, or `None` if no part of `range` belongs to `database`.
    pub(crate) fn new(range: &RangeRoute, database: Database) -> Option<Tally> {
        let own = database.pieces(slice::from_ref(range));
        let mut others = Vec::new();
        let mut start = Some(&range.start);
        for piece in &own {
            others.extend(start.and_then(|start| piece_of(range, start, Some(&piece.start))));
            start = piece.end.as_ref();
        }
        others.extend(start.and_then(|start| piece_of(range, start, None)));
        (!own.is_empty()).then(|| Tally {
            range: range.clone(),
            stage: if others.is_empty() {
                Stage::Total
            } else {
                Stage::First
            },
            own,
            others,
            keys: 0,
            other_keys: 0,
        })
    }

    /// Returns the next request of an incomplete count.
    pub(crate) fn part(&self) -> Part {
        match self.stage {
            Stage::First => weigh_part(&self.own[0], DIRECT_KEYS_MAX),
            Stage::Others => weigh_part(&self.others[0], u32::MAX),
            Stage::Total => count_part(&self.range),
            Stage::Pages => weigh_part(&self.own[0], u32::MAX),
        }
    }

    /// Handles the answer to the latest request, and returns the next request, if any.
    pub(crate) fn take(&mut self, answer: Answer) -> NextAction {
        let weight = match answer {
            Answer::Integer(total) => {
                self.keys = self
                    .keys
                    .max(total.cast_unsigned().saturating_sub(self.other_keys));
                return NextAction::Done;
            }
            Answer::Values(weight) => weight,
            other => unreachable!("{other:?}"),
        };
        let (keys, pieces) = match self.stage {
            Stage::Others => (&mut self.other_keys, &mut self.others),
            _ => (&mut self.keys, &mut self.own),
        };
        *keys += number_at(&weight, 0);
        let next = weight.get(2).cloned().flatten();
        match &next {
            Some(next) => pieces[0].start = next.clone(),
            None => drop(pieces.remove(0)),
        }
        self.stage = match (self.stage, next) {
            _ if self.own.is_empty() => return NextAction::Done,
            (Stage::First, Some(_)) => Stage::Others,
            (Stage::Others, Some(_)) => Stage::Pages,
            (Stage::Others, None) if self.others.is_empty() => Stage::Total,
            (stage, _) => stage,
        };
        NextAction::More(self.part())
    }

    /// Returns a fallback request after the latest one failed with `failure`, or `None` if there is no
    /// fallback.
    pub(crate) fn instead(&mut self, failure: Failure) -> Option<Part> {
        // After a split, the range does not know its number of keys yet, so count them page by page.
        (failure == Failure::AnswerTooLong).then(|| {
            self.stage = Stage::Pages;
            self.part()
        })
    }
}

/// The state of one DBSIZE command.
pub(crate) struct Count {
    /// The count in each range, indexed by the number of its request (`Part`).
    tallies: Vec<Tally>,
    /// The slots for which the reply stands. It is their share of all keys, because an exact count would have to
    /// read every key.
    slots: SlotSet,
}

impl Count {
    /// Returns the state of a new DBSIZE command, and the first request to each range of `database`.
    pub(crate) fn new(database: Database, slots: SlotSet, ranges: &[RangeRoute]) -> (Count, Vec<Part>) {
        let tallies: Vec<Tally> = ranges
            .iter()
            .filter_map(|range| Tally::new(range, database))
            .collect();
        let parts = tallies.iter().map(Tally::part).collect();
        (Count { tallies, slots }, parts)
    }

    pub(crate) fn take(&mut self, part: usize, answer: Answer) -> NextAction {
        self.tallies[part].take(answer)
    }

    /// Returns a fallback request after the request with index `part` failed with `failure`, or `None` if
    /// there is no fallback.
    pub(crate) fn instead(&mut self, part: usize, failure: Failure) -> Option<Part> {
        self.tallies[part].instead(failure)
    }

    pub(crate) fn write(&self, reply: &mut Reply<'_>) {
        let keys: u64 = self.tallies.iter().map(|tally| tally.keys).sum();
        reply.integer(self.slots.share_of(keys).cast_signed());
    }
}
