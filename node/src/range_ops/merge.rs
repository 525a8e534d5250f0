//! How two neighbouring ranges become one, as log entries: what they say, and who decides. Pure. Who wants a merge, and carries it out, is
//! decided elsewhere (`ranges/merge.rs`).
//!
//! ```text
//!   log of the right range             log of the left range
//!   Freeze ──────────────────────────> Begin          the right one serves nothing any more
//!          ────────── its rows ──────> Rows ...
//!                                      Absorb         the left one serves all keys, and the right one is over
//!   Thaw <──────────────────────────── Decline        or: it was given up, and the right one goes on
//! ```
//!
//! **Only the left log decides.** `Absorb` and `Decline` exclude each other there, and a right range thaws only after a `Decline`. So no
//! key is ever served by both, whoever fails in between; a frozen range that nobody looks after is asked about there.
//!
//! **Why the rows go through the log.** A range that is worth merging is small. So nothing is asked of the store but a place for the rows,
//! the replicas may live on other nodes and workers, and a restart replays them like any write. TiKV and CockroachDB merge large ranges,
//! too, and first move their replicas to the same nodes for that. Then no row is copied, but every replica of the right range must have
//! applied the freeze before the left one absorbs it: one node that is down holds up the merge, and the keys with it. Here a majority of
//! each range is enough, and the price is [`MERGED_BYTES_MAX`]. A replica that lags may then absorb keys of which its node has a newer
//! range already, by a snapshot. Each has its own rows, and the overlap ends when it comes to the split that made the newer one.

use crate::kv::Slice;
use crate::kv::split::Totals;
use crate::meta::encoding::Described;
use crate::range_ops::encoding::{decode, encode};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub(crate) mod steps;

/// First byte of such a command or query and of its answer; no other one of a data group begins so.
const FORMAT: u8 = 0xa3;

/// A command of a merge.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Merge<'a> {
    /// To the right range: it serves no key any more. Answers `Frozen`, also when it is frozen for this already.
    Freeze {
        /// The range must be of this generation.
        generation: u64,
        /// The group of its left neighbour.
        into: u64,
    },
    /// To the right range: it goes on. Answers `Done`.
    Thaw {
        /// By which freeze it was frozen.
        frozen: u64,
    },
    /// To the left range: the rows of its right neighbour come. What came in another attempt is forgotten. Answers `Done`, or `Absorbed` if
    /// it has them all.
    Begin {
        /// Whose rows.
        right: Described,
        /// The freeze, by its index in the right log.
        frozen: u64,
        /// Named by whoever sends them; never used before.
        attempt: u64,
        /// What the right range knows besides its rows.
        totals: Totals,
    },
    /// To the left range: some of the rows. Answers `Done`.
    Rows {
        /// As in `Begin`.
        attempt: u64,
        /// Counted from 0.
        number: u64,
        /// As the right range had them.
        #[serde(borrow)]
        rows: Vec<(Slice<'a>, Slice<'a>)>,
    },
    /// To the left range: these were all. It serves the keys of both from now on. Answers `Done`.
    Absorb {
        /// As in `Begin`.
        attempt: u64,
        /// How many `Rows` there were.
        parts: u64,
    },
    /// To the left range: it will never absorb what was frozen then. Answers `Done`, or `Absorbed` if it has.
    Decline {
        /// The right group.
        right: u64,
        /// The freeze.
        frozen: u64,
    },
}

/// A question to a frozen range: its next rows. Answers `Rows`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Export<'a> {
    /// From this row on; empty: from the first one.
    #[serde(borrow)]
    pub from: Slice<'a>,
}

/// What became of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// It was done, or had been. The range as it is now.
    Done(Described),
    /// The right range is frozen.
    Frozen {
        /// By the entry with this index.
        frozen: u64,
        /// As it is.
        range: Described,
        /// What it knows besides its rows.
        totals: Totals,
    },
    /// Rows of a frozen range.
    Rows {
        /// In order.
        rows: Vec<(Vec<u8>, Vec<u8>)>,
        /// Where to go on; None: that was all.
        next: Option<Vec<u8>>,
    },
    /// The left range has absorbed it already, and is this now.
    Absorbed(Described),
    /// Nothing was changed.
    Refused {
        /// Why.
        why: Refused,
        /// The range as it is.
        range: Described,
    },
}

/// Why nothing was done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refused {
    /// It was changed since it was looked at.
    #[error("the range is of generation {0} by now")]
    Generation(u64),
    /// It merges with another one.
    #[error("the range is being merged already")]
    Busy,
    /// It has not been frozen, or by another entry.
    #[error("the range is not frozen for this")]
    NotFrozen,
    /// Keys lie between them, or it is the wrong side.
    #[error("the ranges are no neighbours any more")]
    NotNeighbours,
    /// Somebody else hands the rows over, or nobody does any more.
    #[error("another attempt has taken the place of this one")]
    Superseded,
    /// What was frozen then will never be absorbed.
    #[error("the merge was given up")]
    Declined,
    /// Written by another version.
    #[error("not a command this node understands")]
    Undecodable,
    /// Keys would end before their time.
    #[error("the clocks of the two ranges are seconds apart, and keys would expire early")]
    Clocks,
}

/// True for the payload of a log entry, or a query, that belongs to a merge.
pub fn is_merge(payload: &[u8]) -> bool {
    payload.first() == Some(&FORMAT)
}

/// By how much the command of a merge may let the state grow. What ends a merge counts as nothing: it must be taken while space is short,
/// or the keys of a frozen range could not even be deleted.
pub fn growth(command: &[u8]) -> u64 {
    match Merge::decode(command) {
        // No range is of generation 0: that only asks for the freeze that there is.
        Ok(
            Merge::Freeze { generation: 0, .. }
            | Merge::Thaw { .. }
            | Merge::Absorb { .. }
            | Merge::Decline { .. },
        ) => 0,
        Ok(Merge::Freeze { .. } | Merge::Begin { .. } | Merge::Rows { .. }) | Err(_) => command.len() as u64,
    }
}

impl<'a> Merge<'a> {
    /// The bytes for the log.
    pub fn encode(&self) -> Bytes {
        encode(FORMAT, self)
    }

    /// Reads the bytes of a log entry.
    pub fn decode(payload: &'a [u8]) -> Result<Merge<'a>, Refused> {
        decode(FORMAT, payload).ok_or(Refused::Undecodable)
    }
}

impl<'a> Export<'a> {
    /// The bytes to send.
    pub fn encode(&self) -> Bytes {
        encode(FORMAT, self)
    }

    /// Reads what was sent.
    pub fn decode(query: &'a [u8]) -> Result<Export<'a>, Refused> {
        decode(FORMAT, query).ok_or(Refused::Undecodable)
    }
}

impl Answer {
    /// The byte form.
    pub fn encode(&self) -> Bytes {
        encode(FORMAT, self)
    }

    /// Reads the byte form. None: another version's.
    pub fn decode(bytes: &[u8]) -> Option<Answer> {
        decode(FORMAT, bytes)
    }
}
