//! Replicas that are barred: the host found that their state is not that of the others. Which one is wrong, and how that
//! shows, is the state machine's and the host's business.
//!
//! * **X1, silence.** To the others a barred replica is like one whose node is down: it answers nothing, so it neither votes nor
//!   acknowledges, and nobody reads from it. Whoever waited for it is answered at once.
//! * **X2, for good.** The state itself says that it is barred ([`StateMachine::bar`]), and the next checkpoint, which is wanted at
//!   once, makes that durable together with the position it belongs to. Before that a crash forgets it, and the next
//!   comparison finds the same again.
//! * **X3, the way out** is the end of every replica: when it is removed from its group, whoever applied that tells it so, and
//!   another one with a higher id may take its place (`worker::lifecycle`, R1 and R5). In case that message is lost, it asks
//!   now and then whether it was removed (R9).

use super::Worker;
use super::lifecycle::{Barred, removal_check};
use super::opening::{entry_id_at, was_member};
use crate::limits::REMOVAL_CHECK_INTERVAL;
use crate::machine::StateMachine;
use crate::network::RaftNetwork;
use crate::storage::RaftStorage;
use crate::types::{EntryId, GroupId, Index, Instant, ReplicaId};
use crate::wire::ORDINAL_MAX;
use raft_core::Restored;

impl<S: RaftStorage, N: RaftNetwork, M: StateMachine> Worker<S, N, M> {
    /// By order of the host.
    pub(super) fn bar(&mut self, id: GroupId) {
        let found = self.groups.get(&id);
        if found.is_none_or(|found| found.uninitialized.is_some() || found.installing.is_some()) {
            return; // it ended meanwhile, or has no state, or gets another one
        }
        let barred = self.drop_group(id).expect("just seen");
        self.wake_followers(barred.replica());
        self.machine.bar(id, barred.applied);
        let row = Some(barred.row(id, self.machine.descriptor(id)));
        let (replica, horizon) = (barred.id, barred.horizon());
        self.lifecycle.barred.insert(
            id,
            Barred {
                replica,
                horizon,
                row,
            },
        );
        self.turn.gone.push(id);
        self.storage.want_checkpoint();
    }

    /// A restart found it so.
    pub(super) fn keep_barred(&mut self, id: GroupId, replica: ReplicaId, restored: &Restored) {
        let horizon = match was_member(restored, replica) {
            true => entry_id_at(restored, restored.applied),
            false => EntryId {
                term: restored.hard_state.term,
                index: Index(ORDINAL_MAX),
            },
        };
        let row = None;
        self.lifecycle.barred.insert(
            id,
            Barred {
                replica,
                horizon,
                row,
            },
        );
    }

    /// Returns when the barred replicas next ask whether they were removed, or `None` if there are none.
    pub(super) fn barred_check_at(&self) -> Option<Instant> {
        (!self.lifecycle.barred.is_empty()).then_some(self.lifecycle.barred_check_at)
    }

    /// Asks other nodes whether the barred replicas were removed, if that is due.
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

    /// This replica is here, and barred.
    pub(super) fn is_barred(&self, group: GroupId, replica: ReplicaId) -> bool {
        let barred = self.lifecycle.barred.get(&group);
        barred.is_some_and(|barred| barred.replica == replica)
    }
}
