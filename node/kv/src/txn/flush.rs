//! Flushes, which delete all keys of a database atomically, and in a time that does not depend on their number.
//!
//! A flush is a transaction across ranges whose participants lock whole ranges (`Message::LockRange`). Its
//! commit, its recovery and its effect on splits are those of any other transaction. The first change of a
//! committed participant deletes the range's first key, and stands for the flush. `keyspace/flush.rs` deletes
//! the rows.
//!
//! **Backups.** If a feed covers a flushed key, the coordinator locks the ranges of the tenant's other databases
//! too. All its ranges are then locked at one moment, and none has an unfinished transaction, so their versions are a cut.
//! Each range keeps its version, and `backup follow` stores that cut as a backup. A range keeps only the latest
//! versions, so a flush that finds no key and carries no command commits without changes, and takes no cut.
//!
//! **Transactions.** A flush may carry commands that follow it atomically. They find their database empty, so
//! the coordinator can run them without reading a row.

use crate::answer::{self, Failure};
use crate::encoding::{Slice, decode, encode_as};
use crate::keyspace::applier::Applier;
use crate::keyspace::change::{Change, CollectionChange, Content};
use crate::keyspace::database::FlushScope;
use crate::keyspace::flush::flushed_spans;
use crate::keyspace::head::Summary;
use crate::keyspace::members;
use crate::keyspace::rows::key_rows;
use crate::keyspace::span::Span;
use crate::keyspace::state::user_key;
use crate::record::Record;
use bytes::Bytes;
use multiraft::Timestamp;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The first byte of a [`FlushRequest`]. No other request to a data group starts with it.
const FORMAT: u8 = 0xaf;

/// A gateway's request to its own router, which never enters a log. It needs `ATOMIC_LEVEL`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FlushRequest<'a> {
    /// The databases that the flush empties.
    pub scope: FlushScope,
    /// An encoded command that takes effect with the flush, and whose answer replaces `Done`. It must name only
    /// keys that the flush deletes.
    #[serde(borrow)]
    pub then: Option<Slice<'a>>,
}

/// The result of a flush whose ranges are locked.
#[derive(Debug)]
pub struct FlushEffects {
    /// The encoded answer for the client.
    pub answer: Bytes,
    /// The rows that `FlushRequest::then` has written into an empty range.
    rows: BTreeMap<Bytes, Bytes>,
}

/// Returns `true` if the payload of a write is meant to be a [`FlushRequest`].
pub fn is_flush(payload: &[u8]) -> bool {
    payload.first() == Some(&FORMAT)
}

impl<'a> FlushRequest<'a> {
    /// Encodes the request as the payload of a write.
    pub fn encode(&self) -> Bytes {
        encode_as(FORMAT, self)
    }

    /// Decodes the payload of a write. Returns `None` if it is not exactly one request.
    pub fn decode(payload: &'a [u8]) -> Option<FlushRequest<'a>> {
        decode(payload.strip_prefix(&[FORMAT])?).ok()
    }

    /// Returns `true` if the flush deletes keys of a range with these `bounds`.
    pub fn affects(&self, bounds: Span<'_>) -> bool {
        !flushed_spans(self.scope, bounds).is_empty()
    }

    /// Returns the effects of the flush at the home's time `clock`.
    ///
    /// # Errors
    ///
    /// Fails if `then` fails as a whole, for example because its answer is too long.
    pub fn run(&self, clock: u64) -> Result<FlushEffects, Failure> {
        let mut rows = BTreeMap::new();
        let answer = match self.then {
            Some(command) => Applier::begin(&mut rows).command(Timestamp(clock), command.0),
            None => answer::done(),
        };
        answer::failure_in(&answer).map_or(Ok(FlushEffects { answer, rows }), Err)
    }
}

impl FlushEffects {
    /// Returns the changes that commit the participant in a range with these `bounds`.
    pub fn changes<'c>(&'c self, bounds: Span<'c>) -> Vec<Change<'c>> {
        let flush = Change {
            key: Slice(bounds.start),
            content: Content::Deleted,
            deadline: None,
        };
        let (start, end) = key_rows(bounds);
        let written = self.rows.range(start..end);
        let written = written.map(|(row, record)| self.creation(row, record));
        std::iter::once(flush).chain(written).collect()
    }

    /// Returns the change that creates the key of `row` with this `record`.
    fn creation<'c>(&'c self, row: &'c [u8], record: &'c [u8]) -> Change<'c> {
        let key = user_key(row).expect("only user rows lie between the bounds");
        let deadline = Record::deadline_in(record);
        let value = Slice(&record[Record::header_bytes(deadline)..]);
        let content = match Summary::in_row(record) {
            Some(summary) => {
                let prefix = members::prefix(key, summary.generation);
                let rows = self.rows.range(prefix.clone()..members::end_of(&prefix));
                let members = rows.map(|(row, value)| (Slice(&row[prefix.len()..]), Some(Slice(value))));
                Content::Collection(CollectionChange {
                    head: value,
                    is_new: true,
                    members: members.collect(),
                })
            }
            None => Content::String(value),
        };
        Change {
            key: Slice(key),
            content,
            deadline,
        }
    }
}
