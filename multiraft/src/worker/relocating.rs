//! Relocates a running replica to its default worker, which is its group's ID modulo the number of workers.
//!
//! The child of a split starts on its parent's worker, because its state is there. Until it is relocated, it
//! is called a *stray*. The old worker releases a stray at the end of a turn, and the new worker adopts it at
//! the start of its next turn. The replica itself is passed on, with its pending requests. Both workers read
//! the same clock, so its term, its role, its lease and its promises stay valid, and no other node notices.
//! Nothing is drained, so a group under load moves as soon as an idle one. A relocation writes nothing that a
//! restart depends on. These rules apply:
//!
//! * **M1, one checkpoint.** A group's applied writes and its checkpoint row must reach the same checkpoint
//!   through the same worker. So a stray leaves only while its old worker has nothing frozen, and while its
//!   stored state depends on no other group ([`RaftStorage::may_relocate`]). It takes along the writes that
//!   no checkpoint has. If the new worker has already frozen its state, the group skips that checkpoint.
//! * **M2, when.** A worker tries every [`RELOCATION_INTERVAL`], and requests a checkpoint if a stray needs
//!   one. It also tries just before it freezes its state, because checkpoints may follow each other without a
//!   pause.
//! * **M3, log writes in flight.** Their completions go to the old worker, which drops them. The new worker
//!   submits an empty write with the ID of the last one. The store keeps the order of all workers' batches,
//!   so the completion of that write proves that the earlier ones are durable.
//! * **M4, other work in flight.** A stray stays while it sends or installs a snapshot, fetches entries, is held, or
//!   has a request for a checkpoint, because these are rare and report to the old worker. It does not wait
//!   for disk loads or for room on a link. It simply tries those again on the new worker. An incoming
//!   snapshot that reaches the old worker is rejected, and a report of dropped frames may be lost. Raft
//!   recovers from both by sending again.
//! * **M5, the order of events.** The replica enters the new inbox first, followed by its events from the old
//!   inbox, and only then by new events ([`InboxSender::relocate`](crate::internal::InboxSender::relocate)).
//! * **M6, liveness.** The workers check the other nodes at different times. The new worker reports to the
//!   replica whatever has changed since the old worker's last check, so a quiescent replica misses no failure.

use super::{Clock, Worker, touch};
use crate::group::{Group, SubmittedWrite};
use crate::limits::{APPLY_TIME_SOFT, RELOCATION_INTERVAL, RELOCATIONS_PER_TURN_MAX};
use crate::machine::{LoadId, Relocations, StateMachine};
use crate::network::RaftNetwork;
use crate::relocation::Relocation;
use crate::storage::{BatchId, GroupWrite, RaftStorage};
use crate::types::{GroupId, Instant, ReplicaEpoch};
use std::collections::BTreeSet;

/// The groups of a worker that belong on other workers.
#[derive(Debug, Default)]
pub(super) struct Strays {
    /// The index of this worker and the number of workers, or `None` if groups are never relocated.
    position: Option<(u64, u64)>,
    groups: BTreeSet<GroupId>,
    /// The time of the next attempt to relocate `groups`.
    pub(super) due: Option<Instant>,
    /// The replicas that were released and that the host has not taken yet.
    released: Vec<Relocation>,
}

impl Strays {
    /// Schedules the relocation of `group` if it belongs on another worker.
    pub(super) fn on_started(&mut self, group: GroupId, now: Instant) {
        if self.position.is_some_and(|(own, count)| group.0 % count != own) {
            self.groups.insert(group);
            self.due.get_or_insert(now + RELOCATION_INTERVAL);
        }
    }

    pub(super) fn forget(&mut self, group: GroupId) {
        self.groups.remove(&group);
    }

    /// Returns the replica of `group` if it was released and the host has not taken it yet.
    pub(super) fn released(&self, group: GroupId) -> Option<&Group> {
        let found = self.released.iter().find(|relocation| relocation.id == group);
        found.map(|relocation| &*relocation.group)
    }
}

impl<S: RaftStorage, N: RaftNetwork, M: StateMachine> Worker<S, N, M> {
    fn relocations(&mut self) -> &mut dyn Relocations {
        let relocations = self.machine.relocations();
        relocations.expect("`spread` has checked that the machine supports relocations")
    }

    /// Makes the worker release the groups whose ID modulo `workers` is not `number`, the index of this
    /// worker. Does nothing unless the state machine [supports that](StateMachine::relocations).
    ///
    /// The host must then call [`take_relocations`](Self::take_relocations) after every turn, and must give
    /// all workers the same clock.
    pub fn spread(&mut self, number: usize, workers: usize) {
        if workers > 1 && self.machine.relocations().is_some() {
            self.strays.position = Some((number as u64, workers as u64));
            for id in self.groups.keys() {
                self.strays.on_started(*id, self.moment.now);
            }
        }
    }

    /// Returns the replicas that the last turn released. Call this after that turn's report was handled,
    /// because the new worker may report newer changes of these groups at once.
    pub fn take_relocations(&mut self) -> Vec<Relocation> {
        std::mem::take(&mut self.strays.released)
    }

    /// Releases the strays that can leave, if an attempt is due or the state is about to be frozen (M2).
    pub(super) fn release_strays(&mut self, is_freezing: bool, clock: &impl Clock) {
        let now = self.moment.now;
        let Some(due) = self.strays.due.filter(|due| *due <= now || is_freezing) else {
            return;
        };
        let mut needs_checkpoint = false;
        let free = self.strays.groups.iter().copied().filter(|id| self.is_free(*id));
        let stored = free.filter(|id| {
            let may_leave = self.storage.may_relocate(*id);
            needs_checkpoint |= !may_leave;
            may_leave
        });
        let leaving: Vec<GroupId> = stored.take(RELOCATIONS_PER_TURN_MAX).collect();
        // A release takes a pass over the memtable, and the new worker must insert the group's writes again.
        let late = clock.now() + APPLY_TIME_SOFT;
        let mut is_late = false;
        for id in &leaving {
            self.release(*id);
            is_late = clock.now() >= late;
            if is_late {
                break;
            }
        }
        self.strays.due = if self.strays.groups.is_empty() {
            None
        } else if is_late || leaving.len() == RELOCATIONS_PER_TURN_MAX {
            Some(now)
        } else if due > now {
            Some(due)
        } else {
            if needs_checkpoint && !is_freezing {
                self.storage.want_checkpoint();
            }
            Some(now + RELOCATION_INTERVAL)
        };
    }

    /// Returns `true` if nothing ties the running replica of `id` to this worker (M4).
    fn is_free(&self, id: GroupId) -> bool {
        let group = &self.groups[&id];
        let is_member = !group.is_uninitialized() && !group.is_removed;
        let is_waiting = group.is_installing()
            || group.upkeep.fetches > 0
            || group.upkeep.loads.is_held
            || self.shipping.has_orders(id)
            || self.has_transfers(id)
            || self.checkpoints.has_requests(id);
        is_member && !is_waiting && !self.stopped
    }

    fn release(&mut self, id: GroupId) {
        let mut group = self.detach(id).expect("strays are running");
        for peer in self.backpressure.take_deferred(id) {
            group.enter(self.busy.waiting_since).1.resume_appends(peer);
        }
        let replica = group.enter(self.busy.waiting_since).1;
        self.liveness.report_returns(self.moment.now, replica);
        group.unschedule();
        if !self.output.in_flight.contains(&group.last_write.batch) {
            group.last_write = SubmittedWrite::default();
        }
        self.requests.waiting -= group.waiters.count();
        self.requests.waiting_bytes -= group.released_bytes() + group.waiters.bytes();
        let state = self.relocations().release(id);
        self.strays.released.push(Relocation {
            id,
            group,
            state,
            last_read: self.ids.read,
            nodes: self.liveness.nodes.clone(),
        });
    }

    /// Adopts the replicas that other workers have released. Called before the turn handles any event.
    pub(super) fn adopt_all(&mut self, arrivals: Vec<Relocation>) {
        if arrivals.is_empty() {
            return;
        }
        // This worker's view of the other nodes must be at least as new as that of the old worker (M6).
        self.check_liveness_now();
        for arrival in arrivals {
            if self.stopped {
                arrival.fail_pending();
            } else {
                self.adopt(arrival);
            }
        }
        // A batch has at most one write for each group, so the empty writes get a batch of their own.
        self.submit();
    }

    fn adopt(&mut self, arrival: Relocation) {
        let Relocation {
            id,
            mut group,
            state,
            last_read,
            nodes,
        } = arrival;
        self.relocations().adopt(id, state);
        self.ids.read = self.ids.read.max(last_read);
        self.ids.epoch += 1;
        group.epoch = ReplicaEpoch(self.ids.epoch);
        self.requests.waiting += group.waiters.count();
        self.requests.waiting_bytes += group.waiters.bytes();
        let last = std::mem::take(&mut group.last_write);
        if last.batch != BatchId::default() {
            self.output.batch.writes.push(GroupWrite {
                group: id,
                replica: group.id,
                epoch: group.epoch,
                write: last.id,
                hard_state: None,
                entries: Vec::new().into(),
                commit: last.commit,
            });
        }
        // The report of the last checkpoint may have gone to the old worker, so even an unchanged group gets
        // a new row.
        group.dirty = false;
        self.checkpoints.mark_dirty(id, &mut group);
        group.waiters.on_loaded(LoadId(0)..=LoadId(u64::MAX));
        group.upkeep.loads.awaited = None;
        let replica = touch(&mut self.busy, id, &mut group);
        replica.resume_committed();
        self.liveness.report_changes(self.moment.now, &nodes, replica);
        let before = self.groups.insert(id, group);
        assert!(before.is_none(), "{id} runs on two workers");
    }
}
