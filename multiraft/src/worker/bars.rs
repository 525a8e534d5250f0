//! Quarantines ("bars") replicas whose state the host has found to differ from that of the other replicas.
//!
//! The state machine and the host detect the difference and decide which replica is wrong. The worker
//! enforces these rules:
//!
//! * **X1, silence.** To its peers, a quarantined replica looks as if its node were down. It responds to
//!   nothing, so it does not vote, acknowledge entries or serve reads. Its pending requests are answered at
//!   once.
//! * **X2, persistence.** The quarantine is recorded in the state itself (`Quarantine::bar`). The worker
//!   requests a checkpoint at once, which makes that record durable together with the applied index. A crash
//!   before the checkpoint loses the record, and the next comparison finds the same difference again.
//! * **X3, removal.** The quarantine lasts until the replica is removed from its group. A member that has
//!   applied the removal notifies the replica, and a replica with a higher ID may then take its place
//!   (`worker::lifecycle`, R1 and R5). In case that notice is lost, the replica periodically asks whether it
//!   was removed (R9).

use super::Worker;
use super::lifecycle::{BarredReplica, removal_check};
use super::opening::{entry_id_at, was_member};
use crate::limits::REMOVAL_CHECK_INTERVAL;
use crate::machine::StateMachine;
use crate::network::RaftNetwork;
use crate::storage::RaftStorage;
use crate::types::{EntryId, GroupId, Index, Instant, ReplicaId};
use crate::wire::ORDINAL_MAX;
use raft_core::Restored;

impl<S: RaftStorage, N: RaftNetwork, M: StateMachine> Worker<S, N, M> {
    /// Quarantines the local replica of group `id`, as the host requested with `Control::Bar`.
    pub(super) fn bar(&mut self, id: GroupId) {
        let found = self.groups.get(&id);
        if found.is_none_or(|found| found.is_uninitialized() || found.is_installing()) {
            // There is no state to quarantine, because the replica was destroyed after the host's request, is
            // uninitialized, or is about to have its state replaced by a snapshot.
            return;
        }
        let barred = self.drop_group(id).expect("the group was just looked up");
        self.wake_followers(barred.replica());
        if let Some(machine) = self.machine.quarantine() {
            machine.bar(id, barred.applied);
        }
        let row = Some(barred.row(id, self.machine.descriptor(id)));
        let replica = barred.id;
        let horizon = barred.horizon();
        self.lifecycle.barred.insert(
            id,
            BarredReplica {
                replica,
                horizon,
                row,
            },
        );
        self.turn.gone.push(id);
        self.storage.want_checkpoint();
    }

    /// Registers a restored replica whose state records that it is quarantined, without starting it.
    pub(super) fn keep_barred(&mut self, id: GroupId, replica: ReplicaId, restored: &Restored) {
        let horizon = if was_member(restored, replica) {
            entry_id_at(restored, restored.applied)
        } else {
            EntryId {
                term: restored.hard_state.term,
                index: Index(ORDINAL_MAX),
            }
        };
        let row = None;
        self.lifecycle.barred.insert(
            id,
            BarredReplica {
                replica,
                horizon,
                row,
            },
        );
    }

    /// Returns when the quarantined replicas next ask whether they were removed, or `None` if there are none.
    pub(super) fn barred_check_at(&self) -> Option<Instant> {
        (!self.lifecycle.barred.is_empty()).then_some(self.lifecycle.barred_check_at)
    }

    /// Asks other nodes whether the quarantined replicas were removed, if that check is due.
    pub(super) fn check_barred(&mut self) {
        let now = self.moment.now;
        if self.barred_check_at().is_none_or(|at| now < at) {
            return;
        }
        self.lifecycle.barred_check_at = now + REMOVAL_CHECK_INTERVAL;
        for (group, barred) in &self.lifecycle.barred {
            let notice = removal_check(*group, barred.replica, barred.horizon);
            for host in self.machine.possible_hosts(*group, barred.replica) {
                self.output.sends.notify(host, &notice);
            }
        }
    }

    /// Returns `true` if `replica` is on this worker and is quarantined.
    pub(super) fn is_barred(&self, group: GroupId, replica: ReplicaId) -> bool {
        let barred = self.lifecycle.barred.get(&group);
        barred.is_some_and(|barred| barred.replica == replica)
    }
}
