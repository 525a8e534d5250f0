//! Starts replicas on a worker, both new ones and those that were restored from the storage.

use super::ids::seed_of;
use super::{Worker, touch};
use crate::group::Group;
use crate::limits::TAIL_BYTES_PER_GROUP_MIN;
use crate::machine::StateMachine;
use crate::network::RaftNetwork;
use crate::storage::{Birth, RaftStorage};
use crate::types::{EntryId, GroupId, Index, Membership, Payload, ReplicaEpoch, ReplicaId};
use bytes::Bytes;
use raft_core::{Options, Replica, Restored};
use std::sync::Arc;

impl<S: RaftStorage, N: RaftNetwork, M: StateMachine> Worker<S, N, M> {
    /// Creates and starts a new replica. Its creation record goes into this turn's batch, ahead of any of its
    /// writes.
    pub(super) fn create(&mut self, mut birth: Birth) {
        let (hard_state, has_promised) = self.replace_uninitialized(&mut birth);
        assert!(
            !self.groups.contains_key(&birth.group),
            "{} was created twice",
            birth.group
        );
        let restored = Restored {
            hard_state,
            truncated: birth.base,
            membership: birth.membership.clone(),
            entries: Vec::new(),
            commit: birth.base.index,
            applied: birth.base.index,
            checkpointed: birth.base.index,
        };
        self.open(birth.group, birth.replica, restored, &birth.descriptor, 0);
        let born = self.groups.get_mut(&birth.group).expect("it was just opened");
        if !has_promised {
            touch(&mut self.busy, birth.group, born).never_ran();
        }
        self.output.batch.births.push(birth);
    }

    /// Opens a group in the state machine and starts its replica, unless it is quarantined. `expected` is the
    /// number of groups that will share the budget for log tails.
    pub(super) fn open(
        &mut self,
        id: GroupId,
        replica: ReplicaId,
        restored: Restored,
        descriptor: &Bytes,
        expected: usize,
    ) {
        self.machine
            .open(id, descriptor, entry_id_at(&restored, restored.applied));
        if self
            .machine
            .quarantine()
            .is_some_and(|machine| machine.is_barred(id))
        {
            self.keep_barred(id, replica, &restored);
        } else {
            self.add_replica(id, replica, restored, expected);
        }
    }

    /// Starts a replica, adds it to the worker's groups and marks it as having work.
    pub(super) fn add_replica(
        &mut self,
        id: GroupId,
        replica: ReplicaId,
        restored: Restored,
        expected: usize,
    ) {
        let applied = entry_id_at(&restored, restored.applied);
        let membership = membership_at(&restored, applied.index);
        let was_member = was_member(&restored, replica);
        let share = self.options.tail_bytes / expected.max(self.groups.len() + 1);
        let options = self.options_for(share);
        let seed = seed_of(self.options.seed, id, replica);
        let core = Replica::new(replica, restored, options, seed, self.moment.now);
        self.ids.epoch += 1;
        let mut group = Box::new(Group::new(
            core,
            replica,
            ReplicaEpoch(self.ids.epoch),
            applied,
            membership,
        ));
        group.is_removed = was_member && !group.upkeep.members.has_this();
        if group.is_removed {
            self.lifecycle.removed.push(id);
        }
        touch(&mut self.busy, id, &mut group);
        self.checkpoints.dirty.push(id);
        self.strays.on_started(id, self.moment.now);
        let before = self.groups.insert(id, group);
        assert!(before.is_none(), "{id} was restored twice");
    }

    /// Returns the options for a replica that gets `share` bytes of the budget for log tails. The previous
    /// replica's options are usually equal and are then shared.
    fn options_for(&mut self, share: usize) -> Arc<Options> {
        let usual = &self.options.replica;
        let tail_bytes_max = share.max(TAIL_BYTES_PER_GROUP_MIN).min(usual.tail_bytes_max);
        if self.replica_options.tail_bytes_max != tail_bytes_max {
            let mut options = usual.clone();
            options.tail_bytes_max = tail_bytes_max;
            self.replica_options = Arc::new(options);
        }
        Arc::clone(&self.replica_options)
    }
}

pub(super) fn entry_id_at(restored: &Restored, index: Index) -> EntryId {
    if index == restored.truncated.index {
        return restored.truncated;
    }
    let found = restored.entries.iter().find(|entry| entry.id.index == index);
    found
        .expect("the applied entry is in the log or directly before it")
        .id
}

fn membership_at(restored: &Restored, index: Index) -> Membership {
    let upto = restored
        .entries
        .iter()
        .rev()
        .skip_while(|entry| entry.id.index > index);
    let mut memberships = upto.filter_map(|entry| match &entry.payload {
        Payload::Membership(membership) => Some(&**membership),
        _ => None,
    });
    memberships.next().unwrap_or(&restored.membership).clone()
}

/// Returns `true` if `replica` is in the restored base membership or in any membership that was applied after
/// it.
pub(super) fn was_member(restored: &Restored, replica: ReplicaId) -> bool {
    let applied = restored
        .entries
        .iter()
        .take_while(|entry| entry.id.index <= restored.applied);
    let mut memberships = applied.filter_map(|entry| match &entry.payload {
        Payload::Membership(membership) => Some(&**membership),
        _ => None,
    });
    restored.membership.nodes.contains_key(&replica)
        || memberships.any(|membership| membership.nodes.contains_key(&replica))
}
