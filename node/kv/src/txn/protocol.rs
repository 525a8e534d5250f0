//! The log entries of a transaction across ranges, and their answers. The parent module describes the
//! protocol.
//!
//! An entry that a range cannot apply gets an ordinary `Answer::Failed`, such as `WrongRange` or `Locked`.

use crate::encoding::{Slice, decode, decode_with_flag};
pub use crate::keyspace::change::{Change, Content};
use crate::keyspace::database::FlushScope;
use crate::legacy;
use crate::operands::Mark;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The first byte of a [`Message`] and of a [`Reply`]. No other request to a data group starts with it.
const FORMAT: u8 = 0xa9;

/// The ID of one attempt to run a transaction. The later attempts of one node compare as greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Attempt {
    /// The coordinator's node.
    pub node: u64,
    /// The sequence number of the start of that node's process.
    pub incarnation: u64,
    /// The sequence number of the attempt within that process.
    pub number: u64,
}

impl fmt::Display for Attempt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.node, self.incarnation, self.number)
    }
}

/// A log entry of a transaction across ranges.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Message<'a> {
    /// Locks the keys of a participant. Answers `Granted`. The home may instead answer `Kept` or `Aborted`.
    Lock(#[serde(borrow)] Lock<'a>),
    /// Commits the attempt in its home. Answers `Done` if the commit record exists afterwards, and `Aborted`
    /// otherwise.
    Commit(Commit<'a>),
    /// Installs a participant's changes and deletes its intent. Answers `Done`, also if the intent is gone.
    Resolve(Resolve<'a>),
    /// Aborts the attempt in its home, unless it has committed. Answers `Aborted` or `Committed`.
    Abort {
        /// The attempt to abort.
        attempt: Attempt,
        /// The first key of the home.
        home: Slice<'a>,
    },
    /// Deletes the commit record, after every participant has confirmed its `Resolve`. Answers `Done`.
    Forget {
        /// The attempt that is complete.
        attempt: Attempt,
        /// The first key of the home.
        home: Slice<'a>,
    },
    /// Locks all keys of a range for a flush. Answers `RangeGranted`. The home may instead answer `Aborted`. It needs
    /// `ATOMIC_LEVEL`.
    LockRange(RangeLock<'a>),
}

/// The request to lock a whole range for a flush (`flush.rs`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeLock<'a> {
    /// The attempt that takes the lock.
    pub attempt: Attempt,
    /// The first key of the home.
    #[serde(borrow)]
    pub home: Slice<'a>,
    /// The first key that the range must have.
    pub start: Slice<'a>,
    /// The exclusive end that the range must have, or `None` for the end of the key space.
    pub end: Option<Slice<'a>>,
    /// The databases that the flush empties.
    pub scope: FlushScope,
    /// The additional conditions of the home. `None` in every other participant.
    pub as_home: Option<Home<'a>>,
    /// Whether the request may wait in the leader's queue. Applying the entry ignores it.
    pub waits: bool,
}

/// The request to lock the keys of one participant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lock<'a> {
    /// The attempt that takes the lock.
    pub attempt: Attempt,
    /// The first key of the home, to which a range sends `Abort` if the coordinator fails.
    #[serde(borrow)]
    pub home: Slice<'a>,
    /// The keys in ascending order, each with whether the transaction needs its value.
    pub keys: Vec<(Slice<'a>, bool)>,
    /// The limit on the total size of the needed values in bytes. Above it, the range answers `TooMuch` and
    /// locks nothing.
    pub values_max: u64,
    /// The additional conditions of the home. `None` in every other participant.
    pub as_home: Option<Home<'a>>,
    /// Whether the transaction may make the state grow. It is then rejected while disk space is short,
    /// because a `Resolve` must always be accepted.
    pub grows: bool,
    /// Whether the request may wait in the leader's queue. Applying the entry ignores this and the following
    /// fields.
    pub waits: bool,
    /// The time since the transaction reached its coordinator, in microseconds. Older transactions go first.
    pub age_us: u64,
    /// The least and the greatest key of the whole transaction.
    pub extent: (Slice<'a>, Slice<'a>),
    /// Whether the transaction installs a program's changes. It then goes before all others, because its turn came
    /// when the program reserved its keys. [`Message::encode`] appends it to the message.
    #[serde(skip)]
    pub is_install: bool,
}

/// The conditions under which the home grants its lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Home<'a> {
    /// The group that the coordinator knew as the home before the attempt began.
    pub group: u64,
    /// The generation that this group's range must still have. The keys have then never left the range, so
    /// every `Abort` of the attempt is in the same log.
    pub generation: u64,
    /// The identity of a request that must take effect only once.
    #[serde(borrow)]
    pub once: Option<Once<'a>>,
}

/// The place of the stored answer to a `Command::Once`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Once<'a> {
    /// The routing key of the command.
    #[serde(borrow)]
    pub key: Slice<'a>,
    /// The ID that all retries of the command share, and under which its answer is stored.
    pub mark: Mark,
}

/// The decision to commit, with all changes of the transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Commit<'a> {
    /// The changes of the home, which this entry installs.
    #[serde(borrow)]
    pub home: Resolve<'a>,
    /// The changes of the other participants, which this entry stores in the commit record.
    pub others: Vec<Resolve<'a>>,
    /// The answer to store for the retries of a `Command::Once`.
    pub kept: Option<(Once<'a>, Slice<'a>)>,
}

/// The end of one participant. Without changes, it only releases the locks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resolve<'a> {
    /// The attempt that holds the lock.
    pub attempt: Attempt,
    /// The first key of the participant.
    #[serde(borrow)]
    pub key: Slice<'a>,
    /// The number that `Granted` returned, so that a late copy of this entry cannot end a later intent. `None`
    /// matches any intent of the attempt, and is used only if the attempt can never commit.
    pub number: Option<u64>,
    /// The changes in the order of their keys. A key that several commands have changed may have several.
    pub changes: Vec<Change<'a>>,
}

/// The answer to a [`Message`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply<'a> {
    /// The keys are locked.
    Granted {
        /// The number of the intent. No other intent of these keys ever has it.
        number: u64,
        /// The range's clock.
        clock: u64,
        /// The row of each key, or `None` if the key does not exist.
        #[serde(borrow)]
        rows: Vec<Option<Row<'a>>>,
        /// For each key that has an absence row, its index in `rows` and the version of its absence. The list follows
        /// the reply unless it is empty, which it is below `ATOMIC_LEVEL`.
        #[serde(skip)]
        absences: Vec<(u32, u64)>,
    },
    /// An earlier copy of the request has taken effect with this answer. Nothing was locked.
    Kept(Slice<'a>),
    /// The entry has taken effect, now or earlier.
    Done,
    /// The attempt has committed. Holds its record, which is an encoded `Message::Commit`.
    Committed(Slice<'a>),
    /// The attempt has no commit record, and can never get one. Either it did not commit, or all of its
    /// participants are resolved.
    Aborted,
    /// The whole range is locked.
    RangeGranted {
        /// The number of the intent.
        number: u64,
        /// The range's clock.
        clock: u64,
        /// Whether a feed covers a key that the flush would delete here.
        has_feed: bool,
        /// Whether the range stores a key that the flush would delete.
        has_keys: bool,
    },
}

/// The state of a locked key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Row<'a> {
    /// The key's version.
    pub version: u64,
    /// The key's deadline by the clock of its range.
    pub deadline: Option<u64>,
    /// Whether the key holds a collection.
    pub is_collection: bool,
    /// The length of the value in bytes.
    pub length: u64,
    /// The value, which is empty if the transaction does not need it.
    #[serde(borrow)]
    pub value: Slice<'a>,
}

/// Returns `true` if the payload of a log entry is meant to be a [`Message`].
pub fn is_message(payload: &[u8]) -> bool {
    payload.first() == Some(&FORMAT)
}

/// Returns `true` if the payload of a log entry is meant to be a `Lock` or a `LockRange`, without decoding it.
pub fn is_lock(payload: &[u8]) -> bool {
    matches!(payload, [FORMAT, 0 | 5, ..])
}

impl<'a> Message<'a> {
    /// Returns the payload of a log entry that holds this message.
    pub fn encode(&self) -> Bytes {
        match self {
            Message::Lock(lock) => encode(&(self, lock.is_install)),
            _ => encode(self),
        }
    }

    /// Decodes the payload of a log entry. Returns `None` if it is not exactly one message.
    pub fn decode(payload: &'a [u8]) -> Option<Message<'a>> {
        let (mut message, flag) = decode_with_flag::<Message<'a>>(payload.strip_prefix(&[FORMAT])?).ok()?;
        match (&mut message, flag) {
            (Message::Lock(lock), Some(is_install)) => lock.is_install = is_install,
            (Message::Lock(lock), None) if lock.age_us == legacy::INSTALL_AGE_US => {
                lock.is_install = true;
                lock.age_us = 0;
            }
            (_, Some(_)) => return None,
            (_, None) => {}
        }
        Some(message)
    }

    /// Returns the key that routes the message, or `None` for a `Lock` without keys.
    pub fn routing_key(&self) -> Option<&'a [u8]> {
        Some(match self {
            Message::Lock(lock) => lock.keys.first()?.0.0,
            Message::Commit(Commit { home: resolve, .. }) | Message::Resolve(resolve) => resolve.key.0,
            Message::Abort { home, .. } | Message::Forget { home, .. } => home.0,
            Message::LockRange(lock) => lock.start.0,
        })
    }

    /// Returns `true` if the message should be rejected while disk space is short. A `Resolve`, an `Abort` and
    /// a `Forget` never are, or the locked keys could not even be deleted.
    pub fn grows(&self) -> bool {
        match self {
            Message::Lock(lock) => lock.grows,
            Message::Commit(commit) => {
                let participants = commit.others.iter().chain([&commit.home]);
                participants
                    .flat_map(|participant| &participant.changes)
                    .any(|change| change.content.writes_values())
            }
            Message::Resolve(_) | Message::Abort { .. } | Message::Forget { .. } | Message::LockRange(_) => {
                false
            }
        }
    }
}

impl<'a> Reply<'a> {
    /// Encodes the reply as the answer to a log entry.
    pub fn encode(&self) -> Bytes {
        match self {
            Reply::Granted { absences, .. } if !absences.is_empty() => encode(&(self, absences)),
            _ => encode(self),
        }
    }

    /// Decodes the answer to a log entry. Returns `None` if it is not exactly one reply.
    pub fn decode(answer: &'a [u8]) -> Option<Reply<'a>> {
        let (mut reply, rest) = postcard::take_from_bytes(answer.strip_prefix(&[FORMAT])?).ok()?;
        match &mut reply {
            _ if rest.is_empty() => {}
            Reply::Granted { absences, .. } => *absences = decode(rest).ok()?,
            _ => return None,
        }
        Some(reply)
    }
}

fn encode<T: Serialize>(value: &T) -> Bytes {
    crate::encoding::encode_as(FORMAT, value)
}
