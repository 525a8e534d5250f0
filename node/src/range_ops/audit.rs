//! How the replicas of a range compare their states: what the log entries say, and who is right where replicas differ. Pure. Who
//! begins an audit, and what follows from its end, is decided elsewhere.
//!
//! An **audit** goes through a range's state piece by piece. The leader proposes each [`Step::Sum`]; every replica adds the rows
//! of that piece to its checksum when it applies the entry, so all of them look at the same state however far apart they are in
//! time. A replica that has added the last piece says what it found by a [`Step::Found`], which is an entry of the log, too. So
//! all replicas know who differs, whoever leads: the state that most of the members have is right.
//!
//! A replica that misses a piece (it restarted, or got a snapshot meanwhile) says nothing: silence is never held against anybody.
//!
//! **Why not one index over a frozen view?** Each piece has its own index, so nothing is copied, pinned or kept between two of
//! them. A split, a restart or a checkpoint in between needs no special rule.
//!
//! **Why not a sum that every write updates?** It would be free to compare, but it says what was written, not what is there. Rows
//! that a checkpoint, a snapshot or a restart lost would not show.

use crate::kv::Slice;
use crate::range_ops::encoding::{decode, encode};
use bytes::Bytes;
use multiraft::ReplicaId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use xxhash_rust::xxh3::Xxh3;

/// First byte of such a command and of its answer; no other command of a group begins so.
const FORMAT: u8 = 0xa2;

/// How long pieces should be: a worker does nothing else while it sums up one.
pub const PIECE_BYTES: u32 = 64 << 10;

/// What a row counts besides its bytes: many short rows take as long as a few long ones.
const ROW_BYTES: usize = 64;

/// A command of an audit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step<'a> {
    /// Every replica sums up its next piece. Answers [`Answer::Summed`] or [`Answer::Missed`].
    Sum {
        /// The audit, by the index of its first entry; 0: this is the first.
        audit: u64,
        /// The first row of the piece.
        #[serde(borrow)]
        from: Slice<'a>,
        /// The piece ends with the row that reaches this.
        bytes: u32,
    },
    /// A replica has summed up everything. Answers [`Answer::Noted`].
    Found {
        /// The audit.
        audit: u64,
        /// Whose state this is.
        replica: u64,
        /// Its checksum.
        sum: u128,
    },
}

/// What became of it, as the leader's replica says.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// It was added.
    Summed {
        /// The audit.
        audit: u64,
        /// Where the next piece begins; None: that was the last one.
        next: Option<Vec<u8>>,
        /// Bytes of the piece.
        bytes: u64,
    },
    /// This replica has not seen the whole audit: another one may be begun.
    Missed,
    /// It was heard.
    Noted,
}

/// True for the payload of a log entry that belongs to an audit.
pub fn is_audit(payload: &[u8]) -> bool {
    payload.first() == Some(&FORMAT)
}

impl<'a> Step<'a> {
    /// The bytes for the log.
    pub fn encode(&self) -> Bytes {
        encode(FORMAT, self)
    }

    /// Reads the bytes of a log entry. None: another version's.
    pub fn decode(payload: &'a [u8]) -> Option<Step<'a>> {
        decode(FORMAT, payload)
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

/// A replica's part in an audit.
pub struct Audit {
    /// The index of the audit's first entry.
    pub id: u64,
    sum: Sum,
    found: BTreeMap<ReplicaId, u128>,
    is_over: bool,
}

enum Sum {
    /// Up to, not including, this row.
    Partial(Box<Xxh3>, Bytes),
    Whole(u128),
}

/// How an audit ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// This replica is as most members are.
    Same,
    /// Most members agree about another state.
    Differs {
        /// This replica's checksum.
        own: u128,
        /// Theirs.
        others: u128,
    },
    /// All members were heard, and no state is that of most of them: nobody knows which one is right.
    Unclear,
}

impl Audit {
    /// Begins with what the replica knows beside its rows.
    pub fn begin(id: u64, descriptor: &[u8]) -> Audit {
        let mut sum = Box::new(Xxh3::new());
        add(&mut sum, descriptor);
        Audit {
            id,
            sum: Sum::Partial(sum, Bytes::new()),
            found: BTreeMap::new(),
            is_over: false,
        }
    }

    /// The piece that begins here, if it is this audit's next one.
    pub fn piece(&mut self, audit: u64, from: &[u8], bytes: u32) -> Option<Piece<'_>> {
        match &mut self.sum {
            Sum::Partial(sum, next) if self.id == audit && *next == from => Some(Piece {
                sum,
                left: i64::from(bytes),
                bytes: 0,
            }),
            _ => None,
        }
    }

    /// The piece was added, and this is the first row behind it. None: that was everything; the checksum.
    pub fn advance(&mut self, next: Option<Bytes>) -> Option<u128> {
        let Sum::Partial(sum, from) = &mut self.sum else {
            return None;
        };
        if let Some(next) = next {
            *from = next;
            return None;
        }
        let whole = sum.digest128();
        self.sum = Sum::Whole(whole);
        Some(whole)
    }

    /// A member says what it found. The verdict, once there is one.
    pub fn hear(&mut self, member: ReplicaId, sum: u128, members: &[ReplicaId]) -> Option<Verdict> {
        self.found.insert(member, sum);
        let verdict = self.judge(members).filter(|_| !self.is_over)?;
        self.is_over = true;
        Some(verdict)
    }

    fn judge(&self, members: &[ReplicaId]) -> Option<Verdict> {
        let heard = members.iter().filter_map(|member| self.found.get(member));
        let sums: Vec<u128> = heard.copied().collect();
        let count = |sum: &u128| sums.iter().filter(|other| *other == sum).count();
        let most = sums.iter().find(|sum| count(sum) * 2 > members.len());
        match (most, &self.sum) {
            (Some(most), Sum::Whole(own)) if own == most => Some(Verdict::Same),
            (Some(&others), Sum::Whole(own)) => Some(Verdict::Differs { own: *own, others }),
            (None, _) if sums.len() == members.len() => Some(Verdict::Unclear),
            _ => None,
        }
    }
}

/// A part of the state, being added to a checksum.
pub struct Piece<'a> {
    sum: &'a mut Xxh3,
    left: i64,
    /// Bytes added.
    pub bytes: u64,
}

impl Piece<'_> {
    /// Adds the next row. False: the piece was full before, and the next one begins with this row.
    pub fn add(&mut self, key: &[u8], value: &[u8]) -> bool {
        if self.left <= 0 {
            return false;
        }
        add(self.sum, key);
        add(self.sum, value);
        self.bytes += (key.len() + value.len()) as u64;
        self.left -= (key.len() + value.len() + ROW_BYTES) as i64;
        true
    }
}

/// With its length, so that no two runs of texts look alike.
fn add(sum: &mut Xxh3, bytes: &[u8]) {
    sum.update(&(bytes.len() as u64).to_le_bytes());
    sum.update(bytes);
}

#[cfg(feature = "fuzzing")]
pub(crate) mod fuzzing;
#[cfg(test)]
mod tests;
