//! The types of fields that the commands of several modules share. Their encoding is part of the log's format.

use crate::encoding::Slice;
use crate::record::Record;
use serde::{Deserialize, Serialize};

/// The expiry to give a key. A deadline in the past deletes the key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Lifetime {
    /// The key never expires.
    #[default]
    Forever,
    /// The key keeps its current deadline (KEEPTTL).
    Keep,
    /// The key expires this many milliseconds after the group clock at which the entry is applied.
    After(i64),
    /// The key expires at this time, in milliseconds since 1970.
    Until(i64),
}

/// The state that `StringCommand::CompareAndSet` or `Query::Check` requires a key to be in.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expect<'a> {
    /// The key does not exist.
    Absent,
    /// The key exists.
    Present,
    /// The key has this version.
    Version(u64),
    /// The key has this value.
    Value(#[serde(borrow)] Slice<'a>),
}

impl Expect<'_> {
    /// Returns `true` if a key with this record is in the expected state. `None` is a key that does not exist.
    pub(crate) fn holds_for(&self, record: Option<&Record>) -> bool {
        match (self, record) {
            (Expect::Absent, record) => record.is_none(),
            (_, None) => false,
            (Expect::Present, Some(_)) => true,
            (Expect::Version(version), Some(record)) => record.version == *version,
            (Expect::Value(value), Some(record)) => !record.is_collection && record.value == value.0,
        }
    }
}

/// One write or delete within a `StringCommand::Batch`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation<'a> {
    /// Writes a value and removes any deadline.
    Put(#[serde(borrow)] Slice<'a>, Slice<'a>),
    /// Deletes a key.
    Delete(Slice<'a>),
}

/// The identity of a `Command::Once`, by which retries of the same request are recognized.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    /// The ID of the client that sent the command. The client chooses it at random.
    pub client: u128,
    /// The request's sequence number. A client never uses it for two different requests.
    pub number: u64,
    /// The time until which the command's answer is stored for retries, in milliseconds since 1970. It is the
    /// same in every retry.
    pub expires: u64,
}

impl Mark {
    /// Returns `true` if the command with this mark also deletes some expired answers (`txn/once.rs`).
    pub(crate) fn starts_sweep(&self) -> bool {
        self.number.is_multiple_of(crate::limits::SWEEP_EVERY)
    }
}

/// A key that a transaction requires to be unchanged since the client read its version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Watched<'a> {
    /// The watched key.
    #[serde(borrow)]
    pub key: Slice<'a>,
    /// The version that the client read, or `None` if the key did not exist.
    pub version: Option<u64>,
}

/// One step of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step<'a> {
    /// An encoded command.
    Write(#[serde(borrow)] Slice<'a>),
    /// An encoded query.
    Read(Slice<'a>),
}
