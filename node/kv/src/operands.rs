//! The types of fields that the commands of several modules share. Their encoding is part of the log's format.

use crate::encoding::Slice;
use serde::{Deserialize, Serialize};

/// How long a value lives. What lies in the past removes the key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Lifetime {
    /// No deadline.
    #[default]
    Forever,
    /// As before (KEEPTTL).
    Keep,
    /// This many milliseconds after the stamp of the entry.
    After(i64),
    /// Until this many milliseconds since 1970.
    Until(i64),
}

/// One part of `Batch`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation<'a> {
    /// Writes a value and removes any deadline.
    Put(#[serde(borrow)] Slice<'a>, Slice<'a>),
    /// Removes a key.
    Delete(Slice<'a>),
}

/// Which command of whom.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    /// Drawn at random by the client.
    pub client: u128,
    /// Never used twice by that client.
    pub number: u64,
    /// Milliseconds since 1970, the same in every repetition: until then the answer is kept.
    pub expires: u64,
}

/// A key that must be as it was when it was looked at.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Watched<'a> {
    /// The key.
    #[serde(borrow)]
    pub key: Slice<'a>,
    /// Its version then; None: it did not exist.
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
