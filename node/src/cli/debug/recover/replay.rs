//! Computes a range's bounds and merge state from its log without a running node. It follows `apply.rs`, and ignores the data.

use super::info::Absorb;
use super::span::Range;
use crate::descriptor::RangeDescriptor;
use crate::exit::{Code, Failure};
use crate::kv::clock_repair::time_of;
use crate::merge::is_merge;
use crate::merge::steps::{Frozen, Merging, Neighbour};
use crate::split::{NewRange, Split, is_split};
use bytes::Bytes;
use multiraft::{Entry, EntryId, GroupId, Index, Membership, Payload, Restored, RestoredGroup, Stamp};
use std::collections::BTreeMap;

/// The rows in which a range records its merges.
pub(super) type MergeRows = BTreeMap<Bytes, Bytes>;

/// The state of a range after some of its log has been applied.
pub(super) struct Replay {
    pub(super) range: RangeDescriptor,
    members: Membership,
    pub(super) rows: MergeRows,
    /// The ranges that were split off, each with the index of its split.
    pub(super) children: Vec<(Index, NewRange)>,
    pub(super) absorbs: Vec<Absorb>,
}

impl Replay {
    /// Applies the entries before `end` to the state of the last checkpoint.
    pub(super) fn of(found: &RestoredGroup, rows: MergeRows, end: Index) -> Result<Replay, Failure> {
        let restored = &found.restored;
        let range = RangeDescriptor::decode(&found.descriptor);
        let mut replay = Replay {
            range: range.map_err(|error| Failure::new(Code::Corruption, error.to_string()))?,
            members: membership_at(restored, restored.applied).clone(),
            rows,
            children: Vec::new(),
            absorbs: Vec::new(),
        };
        for entry in unapplied(restored).take_while(|entry| entry.id.index < end) {
            replay.apply(entry.id.index, &entry.payload);
        }
        Ok(replay)
    }

    pub(super) fn apply(&mut self, index: Index, payload: &Payload) {
        match payload {
            Payload::Membership(membership) => {
                self.members.clone_from(membership);
                self.range.replicas.clone_from(&membership.nodes);
                self.range.generation += u64::from(self.frozen().is_none());
            }
            Payload::Command(stamp, payload) if self.range.group != GroupId::META => {
                self.command(index, *stamp, payload);
            }
            Payload::Command(..) | Payload::Noop(_) => {}
        }
    }

    pub(super) fn frozen(&self) -> Option<Frozen> {
        Frozen::load(&self.rows)
    }

    fn command(&mut self, index: Index, stamp: Stamp, payload: &[u8]) {
        if is_split(payload) && self.frozen().is_none() {
            let split = Split::decode(payload);
            if let Ok((stays, others)) = split.and_then(|split| split.cut(&self.range, &self.members)) {
                self.range = stays;
                self.children
                    .extend(others.into_iter().map(|child| (index, child)));
            }
        } else if is_merge(payload) {
            let left = Range::of(&self.range);
            let (rows, range) = (&mut self.rows, &mut self.range);
            let done = Merging { rows, range }.apply(index.0, time_of(stamp), payload);
            if let Ok((_, Some(Neighbour::Absorbed(right)))) = done {
                self.absorbs.push(Absorb {
                    index: index.0,
                    left,
                    id: right.group.0,
                    right: Range::of(&right),
                });
            }
        }
    }
}

/// Returns the id of the last entry in the log.
pub(super) fn last(restored: &Restored) -> EntryId {
    restored
        .entries
        .last()
        .map_or(restored.truncated, |entry| entry.id)
}

/// Returns the last membership in the log.
pub(super) fn in_force(restored: &Restored) -> &Membership {
    membership_at(restored, Index(u64::MAX))
}

fn membership_at(restored: &Restored, index: Index) -> &Membership {
    let upto = restored.entries.iter().rev();
    let mut upto = upto.skip_while(|entry| entry.id.index > index);
    let found = upto.find_map(|entry| match &entry.payload {
        Payload::Membership(membership) => Some(&**membership),
        _ => None,
    });
    found.unwrap_or(&restored.membership)
}

/// Returns `false` for a replica that was created by a message and still waits for its first snapshot.
pub(super) fn has_state(found: &RestoredGroup) -> bool {
    !found.descriptor.is_empty()
}

/// Returns the entries behind the last checkpoint.
pub(super) fn unapplied(restored: &Restored) -> impl Iterator<Item = &Entry> {
    let entries = restored.entries.iter();
    entries.filter(|entry| entry.id.index > restored.applied)
}
