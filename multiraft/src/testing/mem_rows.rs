//! Implements [`Storage`] for [`MemDisk`], so that `node::Builder` can use it.
//!
//! Rows are kept in memory, and a checkpoint copies all rows of each changed group.

use super::mem_disk::{MemDisk, MemStorage};
use crate::parts::{Cause, OpenStorage, Opened, Owner, Rows, Storage, Visit};
use crate::snapshot::SnapshotStaging;
use crate::storage::{CompletionSink, CutId, RaftStorage};
use crate::types::{EntryId, GroupId, ReplicaId};
use bytes::{Buf, Bytes};
use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::ops::Bound;
use std::sync::Arc;

impl Storage for MemDisk {
    type Log = MemStorage;

    fn open(self, owner: Owner) -> Result<Opened<MemStorage>, Cause> {
        let random = || u128::from(RandomState::new().hash_one(())).to_be_bytes();
        let (disk, label) = self.label(|label| {
            let (first, disk) = *label.made.get_or_insert_with(|| (owner, random()));
            if first.node != owner.node || label.is_open {
                return Err(format!("the disk is in use or does not belong to {}", owner.node));
            }
            label.is_open = true;
            label.incarnation += 1;
            Ok((disk, label.clone()))
        })?;
        let of_worker = |worker| {
            (
                self.storage(worker),
                Box::new(MemRows::new(self.clone())) as Box<dyn Rows>,
            )
        };
        Ok(Opened {
            workers: (0..owner.workers).map(of_worker).collect(),
            groups: self.restore(),
            disk,
            incarnation: label.incarnation,
            roster: label.roster,
            storage: Box::new(Open(self)),
        })
    }
}

struct Open(MemDisk);

impl OpenStorage for Open {
    fn start(&self, sinks: Vec<Arc<dyn CompletionSink>>) {
        self.0.start(sinks);
    }

    fn staging(&self) -> Arc<dyn SnapshotStaging> {
        Arc::new(self.0.clone())
    }

    fn has_tombstone(&self, group: GroupId) -> bool {
        !self.0.storage(0).may_bear(group, ReplicaId(0))
    }

    fn is_deleted(&self, group: GroupId) -> bool {
        !self.0.storage(0).may_bear(group, ReplicaId(u64::MAX - 1))
    }

    fn keep_roster(&self, roster: &[u8]) -> std::io::Result<()> {
        self.0.label(|label| label.roster = roster.to_vec());
        Ok(())
    }

    fn last_record(&self) -> u64 {
        self.0.label(|label| label.records)
    }

    fn close(self: Box<Self>) {}
}

impl Drop for Open {
    /// Treats every stop as a crash, so that tests never depend on a clean shutdown.
    fn drop(&mut self) {
        self.0.crash();
    }
}

type Pairs = BTreeMap<Bytes, Bytes>;

/// The in-memory rows of one worker's groups, which are checkpointed to a [`MemDisk`].
#[derive(Debug)]
pub struct MemRows {
    disk: MemDisk,
    groups: BTreeMap<GroupId, Pairs>,
}

impl MemRows {
    /// Loads the rows from the last checkpoint of `disk`.
    pub fn new(disk: MemDisk) -> MemRows {
        let groups = disk
            .restore()
            .into_iter()
            .map(|found| (found.group, kept(&disk, found.group)));
        MemRows {
            groups: groups.collect(),
            disk,
        }
    }
}

impl Rows for MemRows {
    fn get(&self, group: GroupId, key: &[u8]) -> Option<Bytes> {
        self.groups.get(&group)?.get(key).cloned()
    }

    fn scan(&self, group: GroupId, start: &[u8], end: &[u8], visit: &mut Visit<'_>) {
        if let Some(pairs) = self.groups.get(&group) {
            let mut within = pairs.range::<[u8], _>((Bound::Included(start), Bound::Excluded(end)));
            let _ = within.try_for_each(|(key, value)| visit(key, value));
        }
    }

    fn put(&mut self, group: GroupId, key: &[u8], value: Bytes) {
        self.groups
            .entry(group)
            .or_default()
            .insert(Bytes::copy_from_slice(key), value);
    }

    fn delete(&mut self, group: GroupId, key: &[u8]) {
        self.groups.entry(group).or_default().remove(key);
    }

    fn freeze(&mut self, cut: CutId, applied: &[(GroupId, EntryId)]) {
        for (group, _) in applied {
            let mut state = Vec::new();
            for bytes in self
                .groups
                .get(group)
                .into_iter()
                .flatten()
                .flat_map(|(key, value)| [key, value])
            {
                state.extend((bytes.len() as u64).to_be_bytes());
                state.extend_from_slice(bytes);
            }
            self.disk.stage_state(cut, *group, state.into());
        }
    }

    fn install(&mut self, group: GroupId) {
        self.groups.insert(group, kept(&self.disk, group));
    }

    fn forget(&mut self, group: GroupId) {
        self.groups.remove(&group);
    }
}

fn kept(disk: &MemDisk, group: GroupId) -> Pairs {
    let mut state = disk.state(group).unwrap_or_default();
    let mut next = || {
        let length = state.try_get_u64().ok()?;
        Some(state.split_to(length as usize))
    };
    std::iter::from_fn(|| Some((next()?, next()?))).collect()
}
