//! One operation of one client on one key: its request, its times and its outcome. Each is serialized as one
//! line of JSON.

use serde::{Deserialize, Serialize};

/// The value that stands for bytes that no client ever wrote.
pub const NOT_A_VALUE: i64 = i64::MIN;

/// An operation, from the call to the answer if there was one. Times are nanoseconds of one clock that all clients share.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operation {
    /// The client that sent the request.
    pub client: u32,
    /// The key, as the number that the workload gave it.
    pub key: u64,
    /// The time of the call, taken before the first byte was sent.
    pub called: u64,
    /// The request.
    pub ask: Ask,
    /// The outcome as the client knows it.
    pub outcome: Outcome,
}

/// A request for one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Ask {
    /// Read the key's value.
    Get,
    /// Write this value.
    Put(i64),
    /// Write this value if the key does not exist (SET NX).
    PutIfAbsent(i64),
    /// Write this value if the key exists (SET XX).
    PutIfPresent(i64),
    /// Add this number to the value. An absent key counts as 0.
    Add(i64),
    /// Delete the key.
    Delete,
    /// Write the value, or delete the key if it is `None`, provided that the expectation holds.
    Cas(Expect, Option<i64>),
}

/// The condition of a `Cas`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Expect {
    /// The key does not exist.
    Absent,
    /// The key exists.
    Present,
    /// The key has this version.
    Version(u64),
    /// The key has this value.
    Value(i64),
}

/// The outcome of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The time at which the answer arrived, and the answer.
    Answered(u64, Answer),
    /// The operation has no effect, now or later.
    Refused,
    /// The operation may take effect at any time after the call, or never.
    Unknown,
}

/// The answer that a client received.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// The answer to `Get`.
    Found(Option<Seen>),
    /// The answer to `Put`.
    Done,
    /// The answer to `PutIfAbsent` and `PutIfPresent`: whether the value was written.
    Written(bool),
    /// The answer to `Add`: the new value.
    Sum(i64),
    /// The answer to `Delete`: whether the key existed.
    Deleted(bool),
    /// The answer to a successful `Cas`: the key's new version.
    Swapped(u64),
    /// The answer to a failed `Cas`: the key's current version, or `None` if it does not exist.
    Mismatch(Option<u64>),
}

/// A value that was read, with its version if the client's protocol reports one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seen {
    /// The value.
    pub value: i64,
    /// The key's version, which grows with every write.
    pub version: Option<u64>,
}

impl Operation {
    /// Returns the time and the contents of the answer, if there was one.
    pub fn answered(&self) -> Option<(u64, Answer)> {
        match self.outcome {
            Outcome::Answered(at, answer) => Some((at, answer)),
            Outcome::Refused | Outcome::Unknown => None,
        }
    }

    /// Returns `true` if the outcome is unknown, so that the operation may take effect at any later time.
    pub fn is_unknown(&self) -> bool {
        self.outcome == Outcome::Unknown
    }

    /// Returns a copy of the operation with an unknown outcome.
    pub(super) fn unanswered(&self) -> Operation {
        let outcome = Outcome::Unknown;
        Operation { outcome, ..*self }
    }

    /// Returns `true` if the answer confirms that the operation changed the key.
    pub fn is_acknowledged_write(&self) -> bool {
        self.answered().is_some_and(|(_, answer)| answer.is_of_write())
    }
}

impl Answer {
    /// Returns `true` if the answer reports that the key was changed.
    pub(super) fn is_of_write(self) -> bool {
        match self {
            Answer::Done | Answer::Sum(_) | Answer::Swapped(_) => true,
            Answer::Written(yes) | Answer::Deleted(yes) => yes,
            Answer::Found(_) | Answer::Mismatch(_) => false,
        }
    }
}

impl Ask {
    /// Returns the value that the request would write, unless that depends on the key's current value.
    pub fn value(&self) -> Option<i64> {
        match *self {
            Ask::Put(value) | Ask::PutIfAbsent(value) | Ask::PutIfPresent(value) => Some(value),
            Ask::Cas(_, value) => value,
            Ask::Get | Ask::Add(_) | Ask::Delete => None,
        }
    }
}
