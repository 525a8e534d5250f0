//! The command that splits a range, as the log of its group carries it, and what becomes of it: decided alike by every replica,
//! from nothing but the command and the range as applied. Pure. Who wants a split, and where, is decided elsewhere.
//!
//! The group keeps the leftmost part. Each other part gets a new group, with a replica on every node that has one of the parent,
//! in the same role. The replicas' ids are the numbers after the group's id. So the command names keys and ids, not descriptors.
//! Every replica makes the same descriptors of them and of its own, and nothing in the command can contradict the range.

use crate::kv::{Slice, tag};
use crate::meta::descriptor::RangeDescriptor;
use crate::meta::encoding::Described;
use crate::range_ops::encoding::{decode, encode};
use bytes::Bytes;
use multiraft::{GroupId, Membership, NodeId, ReplicaId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// First byte of the command and of its answer; no other command of a data group begins so.
const FORMAT: u8 = 0xa1;

/// Parts that one command may make besides the one that stays.
pub const PARTS_MAX: usize = 256;

/// Splits a range. Answers [`Answer`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Split<'a> {
    /// The range must be of this generation.
    pub generation: u64,
    /// In key order.
    #[serde(borrow)]
    pub parts: Vec<Part<'a>>,
}

/// A part that becomes a range of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part<'a> {
    /// Its first key.
    #[serde(borrow)]
    pub start: Slice<'a>,
    /// Its group. This id and as many after it as the parent has replicas were never used.
    pub group: u64,
}

/// What became of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// These ranges are in the place of the one: its own first, then the new ones, in key order.
    Done(Vec<Described>),
    /// Nothing was changed.
    Refused {
        /// Why.
        why: Refused,
        /// The range as it is.
        range: Described,
    },
}

/// Why a range is not split.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refused {
    /// It was changed since it was looked at.
    #[error("the range is of generation {0} by now")]
    Generation(u64),
    /// A change of its replicas is not complete.
    #[error("its replicas are being changed: try again when that is over")]
    Changing,
    /// A key does not lie behind the range's first one, before its end, and behind the key before it.
    #[error("a split key lies outside the range, at its border, or out of order")]
    Key,
    /// Keys that share a tag stay together.
    #[error("a split key lies inside a {{tag}}")]
    Tag,
    /// There are none, or too many.
    #[error("a range is split into 2 to {} parts at a time", PARTS_MAX + 1)]
    Count,
    /// They are in use.
    #[error("the ids of the new groups are in use")]
    Ids,
    /// Written by another version.
    #[error("not a command this node understands")]
    Undecodable,
}

/// A range that is made, and who is in its group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewRange {
    /// The range, with its replicas.
    pub range: RangeDescriptor,
    /// What they do.
    pub membership: Membership,
}

/// True for the payload of a log entry that splits its range.
pub fn is_split(payload: &[u8]) -> bool {
    payload.first() == Some(&FORMAT)
}

/// The key at which a range may be split so that this one begins the right part: keys that share a tag stay together.
pub fn border(key: &[u8]) -> &[u8] {
    tag(key).unwrap_or(key)
}

impl<'a> Split<'a> {
    /// The bytes for the log.
    pub fn encode(&self) -> Bytes {
        encode(FORMAT, self)
    }

    /// Reads the bytes of a log entry.
    pub fn decode(payload: &'a [u8]) -> Result<Split<'a>, Refused> {
        decode(FORMAT, payload).ok_or(Refused::Undecodable)
    }

    /// What it makes of a range: the part that stays, and the others.
    pub fn cut(
        &self,
        range: &RangeDescriptor,
        membership: &Membership,
    ) -> Result<(RangeDescriptor, Vec<NewRange>), Refused> {
        if self.generation != range.generation {
            return Err(Refused::Generation(range.generation));
        } else if membership.is_joint() {
            return Err(Refused::Changing);
        }
        self.check_keys(range)?;
        self.check_ids(range)?;
        let ends = self.parts.iter().skip(1).map(|part| Some(copy(part.start)));
        let parts = self.parts.iter().zip(ends.chain([range.end.clone()]));
        let others = parts.map(|(part, end)| part.bear(range, membership, end));
        let stays = RangeDescriptor {
            end: self.parts.first().map(|part| copy(part.start)),
            generation: range.generation + 1,
            ..range.clone()
        };
        Ok((stays, others.collect()))
    }

    fn check_keys(&self, range: &RangeDescriptor) -> Result<(), Refused> {
        if self.parts.is_empty() || self.parts.len() > PARTS_MAX {
            return Err(Refused::Count);
        }
        let mut before = &range.start[..];
        for Part { start, .. } in &self.parts {
            if start.0 <= before || !range.span().contains(start.0) {
                return Err(Refused::Key);
            } else if border(start.0) != start.0 {
                return Err(Refused::Tag);
            }
            before = start.0;
        }
        Ok(())
    }

    /// The ids of each part are new to this group and to each other.
    fn check_ids(&self, range: &RangeDescriptor) -> Result<(), Refused> {
        let count = range.replicas.len() as u64;
        let mut blocks: Vec<u64> = self.parts.iter().map(|part| part.group).collect();
        blocks.sort_unstable();
        let known = range.replicas.keys().map(|replica| replica.0);
        let mut known = known.chain([range.group.0, GroupId::META.0]);
        let is_new = !known.any(|id| blocks.iter().any(|first| id.wrapping_sub(*first) <= count));
        let are_apart = blocks.windows(2).all(|pair| pair[1] - pair[0] > count);
        let fit = blocks
            .last()
            .is_some_and(|last| last.checked_add(count).is_some());
        (is_new && are_apart && fit).then_some(()).ok_or(Refused::Ids)
    }
}

impl Part<'_> {
    fn bear(&self, parent: &RangeDescriptor, membership: &Membership, end: Option<Bytes>) -> NewRange {
        let ids = (1..).map(|number| ReplicaId(self.group + number));
        let successors: BTreeMap<ReplicaId, ReplicaId> = parent.replicas.keys().copied().zip(ids).collect();
        let of = |replicas: &mut dyn Iterator<Item = &ReplicaId>| replicas.map(|id| successors[id]).collect();
        let nodes: BTreeMap<ReplicaId, NodeId> = parent
            .replicas
            .iter()
            .map(|(id, node)| (successors[id], *node))
            .collect();
        NewRange {
            membership: Membership {
                voters: of(&mut membership.voters.iter()),
                learners: of(&mut membership.learners.iter()),
                nodes: nodes.clone(),
                ..Membership::default()
            },
            range: RangeDescriptor {
                group: GroupId(self.group),
                start: copy(self.start),
                end,
                generation: parent.generation + 1,
                replicas: nodes,
            },
        }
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

fn copy(key: Slice<'_>) -> Bytes {
    Bytes::copy_from_slice(key.0)
}

#[cfg(feature = "fuzzing")]
pub(crate) mod fuzzing;
pub mod halves;
#[cfg(test)]
mod tests;
