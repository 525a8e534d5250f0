//! Applies committed entries without waiting for the disk, and within a time limit for each turn.
//!
//! A *load* is a read from the disk that the state machine runs in the background to fill its cache.
//!
//! * **Batches.** A group's entries are prepared and applied in batches of at most [`BATCH_ENTRIES_MAX`], so
//!   that the rows of a batch fit into the state machine's cache together. Long entries make shorter batches.
//! * **Cached rows.** `Loads::try_apply` applies a batch up to the first entry that misses the cache.
//! * **Loads.** `Loads::prepare` starts the reads that the rest of the batch needs. If it reports a
//!   load, that rest goes back to its replica until the load has completed, and other groups continue. The
//!   next round covers only that same batch, so newer entries cannot starve it. A read that needs a load
//!   waits in its group's `Waiters` in the same way. Loads may complete in any order
//!   (`Loads::take_loaded`), so a slow one delays only the batch or the reads that need it.
//! * **A cache that is too small.** After [`LOAD_ROUNDS_MAX`] rounds, the batch is applied without further
//!   loads, one entry at a time and within the time limit of each turn. A batch that needed many rounds also
//!   makes the group's next batches smaller.
//! * **Overtaking.** While a group's entries wait for a load, its reads do not wait for those that cannot
//!   change their answers (`Loads::try_query_ahead`).
//! * **Prefetching.** A group that needed a load recently also prepares its entries when it appends them, so
//!   that the loads overlap with replication. A group whose rows are all in memory does not pay for that.
//!   Entries more than one batch beyond the applied state are not prefetched, because their rows could be
//!   evicted before they are used.
//! * **Long entries.** A batch ends where `Loads::applicable` says. If it is empty, the entries go back to
//!   their replica until the machine resumes the group.
//! * **Backlog.** A leader's unapplied entries are bounded by the limit on pending proposals. A follower with
//!   a slow disk stops accepting appends at `UNAPPLIED_BYTES_MAX`.
//! * **Time.** After [`APPLY_TIME_SOFT`], the remaining entries wait for the next turn, which starts with the
//!   groups that were not served.
//! * **Catching up.** After a restart or a lost link, many groups can have a backlog, and one round through
//!   them can take seconds. Followers that have not caught up therefore have a separate queue with its own
//!   time limit. The requests of a leader do not wait for that round, and busy leaders cannot starve the
//!   followers. Both queues still share the loads, which start in the order of their IDs.
//!
//! A worker checks its time only between batches. A state machine whose entries can hold much work therefore
//! ends a batch early, in `Loads::apply_prefix`.

use super::clock::Clock;
use super::{Reach, Worker, touch};
use crate::group::{Group, GroupLoads};
use crate::limits::{
    APPLY_TIME_SOFT, BATCH_ENTRIES_MAX, LOAD_ROUNDS_MAX, PREFETCHED_WRITE_BYTES, PREFETCHED_WRITES,
};
use crate::machine::{LoadId, SplitChild, StateMachine};
use crate::network::RaftNetwork;
use crate::storage::RaftStorage;
use crate::types::{Entries, Entry, GroupId, Index};
use bytes::Bytes;
use raft_core::Replica;
use std::collections::BTreeSet;
use std::num::NonZeroU32;
use std::ops::RangeInclusive;

/// The most committed entries that a replica passes to the worker at once, after the worker has returned
/// unapplied entries to it. This covers the batch that waited for a disk load and the next batch, whose loads
/// then start in the same turn. The rest of a backlog is therefore not copied on every attempt.
const RESUMED_ENTRIES_MAX: NonZeroU32 =
    NonZeroU32::new(2 * BATCH_ENTRIES_MAX).expect("batches are not empty");

/// Groups that share one time limit for applying entries, and are served in rotation.
#[derive(Debug, Default)]
struct ApplyQueue {
    /// The committed entries that replicas handed out in this turn, in the order of their groups.
    committed: Vec<(GroupId, Entries)>,
    /// The first group whose entries the last turn had no time to apply.
    postponed: Option<GroupId>,
}

impl ApplyQueue {
    /// Moves the postponed group to the front.
    fn rotate(&mut self) {
        if let Some(first) = self.postponed.take() {
            let earlier = self.committed.partition_point(|(id, _)| *id < first);
            self.committed.rotate_left(earlier);
        }
    }
}

/// The entries to apply in this turn, and the groups that wait for disk loads or for time to apply.
#[derive(Debug, Default)]
pub(super) struct ApplyState {
    /// The queue of all groups that are not catching up, followed by the queue of those that are.
    queues: [ApplyQueue; 2],
    /// A reusable buffer for the state machine's answers to one batch.
    results: Vec<Bytes>,
    /// The groups to visit when a disk load completes. A listed group may have been removed in the meantime.
    waiting: BTreeSet<(LoadId, GroupId)>,
    /// The entries that were appended in this turn and whose disk loads are started before they are
    /// committed.
    appended: Vec<(GroupId, Entries)>,
}

impl ApplyState {
    /// Queues the committed entries that the replica of `group` has handed out.
    pub(super) fn on_committed(&mut self, id: GroupId, group: &Group, entries: Entries) {
        let queue = &mut self.queues[usize::from(group.is_catching_up())];
        queue.committed.push((id, entries));
    }

    /// Removes the committed entries in the order in which they should be applied, and passes each batch to
    /// `take` with the number of its queue.
    pub(super) fn take_committed(&mut self, mut take: impl FnMut(usize, GroupId, Entries)) {
        for (number, queue) in self.queues.iter_mut().enumerate() {
            queue.rotate();
            if queue.committed.is_empty() {
                continue;
            }
            for (id, entries) in queue.committed.drain(..) {
                take(number, id, entries);
            }
        }
    }

    pub(super) fn discard_committed(&mut self) {
        self.queues.iter_mut().for_each(|queue| queue.committed.clear());
    }

    /// Lets `group` go first in its queue, unless another group has been postponed before it.
    #[cfg_attr(not(feature = "node"), allow(dead_code))]
    pub(super) fn postpone(&mut self, queue: usize, group: GroupId) {
        self.queues[queue].postponed.get_or_insert(group);
    }

    /// Schedules a visit to `group` for when `load` completes.
    pub(super) fn wait(&mut self, group: GroupId, load: LoadId) {
        self.waiting.insert((load, group));
    }

    /// Removes one scheduled visit for any of `loads`, and returns its group.
    fn take_waiting(&mut self, loads: &RangeInclusive<LoadId>) -> Option<GroupId> {
        let first = self.waiting.range((*loads.start(), GroupId(0))..).next();
        let (load, group) = *first.filter(|(load, _)| loads.contains(load))?;
        self.waiting.remove(&(load, group));
        Some(group)
    }

    /// Notes the entries of a log write for prefetching, if their group has needed loads recently.
    pub(super) fn on_appended(&mut self, group: GroupId, loads: &GroupLoads, entries: &Entries) {
        if loads.prefetches > 0 && !entries.is_empty() {
            self.appended.push((group, entries.clone()));
        }
    }
}

impl<S: RaftStorage, N: RaftNetwork, M: StateMachine> Worker<S, N, M> {
    /// Applies the committed entries that replicas handed out in this turn. Entries that cannot be applied
    /// yet are returned to their replicas.
    pub(super) fn apply(&mut self, clock: &impl Clock) {
        let mut queues = std::mem::take(&mut self.applying.queues);
        let mut born = Vec::new();
        for queue in &mut queues {
            self.apply_queue(queue, clock, &mut born);
        }
        self.applying.queues = queues; // Put the empty vectors back to reuse their allocations.
        self.start_children(born);
        // Prefetch last, because disk loads start in order, and those for uncommitted entries are the least
        // urgent.
        self.prefetch();
    }

    fn apply_queue(
        &mut self,
        queue: &mut ApplyQueue,
        clock: &impl Clock,
        born: &mut Vec<(GroupId, SplitChild)>,
    ) {
        queue.rotate();
        let committed = &mut queue.committed;
        if committed.is_empty() {
            return;
        }
        let is_one_batch =
            matches!(&committed[..], [(id, entries)] if self.groups[id].loads().is_one_batch(entries));
        // A single batch needs no reading of the clock, unless the state machine divides it.
        let start = if is_one_batch {
            self.moment.now
        } else {
            clock.now()
        };
        let is_late = || clock.now() >= start + APPLY_TIME_SOFT;
        let mut committed = committed.drain(..);
        for at in 0.. {
            self.prefetch_next(at, committed.as_slice(), Reach::Rows, |(id, _)| Some(*id));
            let Some((id, entries)) = committed.next() else {
                break;
            };
            if at > 0 && is_late() {
                queue.postponed.get_or_insert(id);
                self.hand_back(id);
            } else {
                self.apply_group(id, &entries, &is_late, born);
            }
        }
    }

    /// Applies a group's `committed` entries in batches. Stops early if a batch needs a disk load, the
    /// replica is removed, or `is_late` reports that the turn's time is used up.
    fn apply_group(
        &mut self,
        id: GroupId,
        mut committed: &[Entry],
        is_late: &impl Fn() -> bool,
        born: &mut Vec<(GroupId, SplitChild)>,
    ) {
        loop {
            let group = &mut self.groups[&id];
            let batch = group.batch(committed);
            let batch = match self.machine.loads() {
                Some(machine) => &batch[..machine.applicable(id, batch)],
                None => batch,
            };
            if batch.is_empty() {
                group.upkeep.loads.is_held = true;
                return take_back(touch(&mut self.busy, id, group));
            }
            let results = &mut self.applying.results;
            let load = apply_batch(&mut self.machine, id, batch, group.loads().rounds, results);
            let entries = &batch[..results.len()];
            if !entries.is_empty() {
                if let Some(machine) = self.machine.splits() {
                    born.extend(machine.split_off().into_iter().map(|child| (id, child)));
                }
                let mut results = std::mem::take(results);
                self.on_applied(id, entries, results.drain(..));
                self.applying.results = results;
            }
            if let Some(load) = load {
                let group = &mut self.groups[&id];
                group.upkeep.loads.defer(batch, load);
                take_back(touch(&mut self.busy, id, group));
                return self.applying.wait(id, load);
            }
            if entries.len() < batch.len() {
                self.groups[&id].upkeep.loads.end_batch();
            }
            committed = &committed[entries.len()..];
            if committed.is_empty() {
                return;
            }
            if self.groups[&id].is_removed || is_late() {
                return self.hand_back(id);
            }
        }
    }

    /// Records that `entries` were applied with the given `results`, and queues the answers to their
    /// proposals.
    pub(super) fn on_applied(
        &mut self,
        id: GroupId,
        entries: &[Entry],
        results: impl ExactSizeIterator<Item = Bytes>,
    ) {
        let group = &mut self.groups[&id];
        group.on_applied(entries, results, &mut self.requests.answers, self.moment.now);
        self.checkpoints.mark_dirty(id, group);
        if group.is_removed {
            self.lifecycle.removed.push(id);
        }
        self.counters.applied += entries.len() as u64;
    }

    /// Gives a group's unapplied entries back to its replica, which hands them out again in the next turn.
    pub(super) fn hand_back(&mut self, id: GroupId) {
        let group = self.groups.get_mut(&id).expect("touched groups exist");
        let replica = touch(&mut self.busy, id, group);
        take_back(replica);
        replica.resume_committed();
    }

    fn prefetch(&mut self) {
        for (id, entries) in self.applying.appended.drain(..) {
            let Some((group, machine)) = self.groups.get_mut(&id).zip(self.machine.loads()) else {
                continue;
            };
            let horizon = Index(group.applied.index.0 + u64::from(group.loads().batch_entries()));
            let prepared = match entries.partition_point(|entry| entry.id.index <= horizon) {
                0 => Ok(()),
                near => machine.prepare(id, &entries[..near]),
            };
            match prepared {
                Err(_) => group.upkeep.loads.prefetches = PREFETCHED_WRITES,
                // Keep prefetching while the group waits for a disk load. These entries need no load now, but
                // may need one by the time they are applied.
                Ok(()) if group.upkeep.loads.awaited.is_some() => {}
                Ok(()) => {
                    let bytes: usize = entries.iter().map(Entry::cost).sum();
                    let writes = u8::try_from(1 + bytes / PREFETCHED_WRITE_BYTES).unwrap_or(u8::MAX);
                    group.upkeep.loads.prefetches = group.upkeep.loads.prefetches.saturating_sub(writes);
                }
            }
        }
    }

    /// Marks the groups that no longer wait for the state machine as having work.
    pub(super) fn resume_applying(&mut self) {
        let Some(machine) = self.machine.loads() else {
            return;
        };
        for id in machine.take_resumed() {
            if let Some(group) = self.groups.get_mut(&id) {
                let was_held = std::mem::take(&mut group.upkeep.loads.is_held);
                let replica = touch(&mut self.busy, id, group);
                if was_held {
                    replica.resume_committed();
                }
            }
        }
        self.resume_loaded();
    }

    /// Marks the groups whose disk loads have completed as having work.
    fn resume_loaded(&mut self) {
        let Some(machine) = self.machine.loads().filter(|_| !self.applying.waiting.is_empty()) else {
            return;
        };
        let loaded = machine.loaded();
        for load in machine.take_loaded() {
            self.resume_waiting(load..=load);
        }
        self.resume_waiting(LoadId(0)..=loaded);
    }

    /// Marks the groups that wait for the completed `loads` as having work.
    fn resume_waiting(&mut self, loads: RangeInclusive<LoadId>) {
        while let Some(id) = self.applying.take_waiting(&loads) {
            let Some(group) = self.groups.get_mut(&id) else {
                continue;
            };
            group.waiters.on_loaded(loads.clone());
            let awaited = &mut group.upkeep.loads.awaited;
            let may_apply = awaited.take_if(|load| loads.contains(&*load)).is_some();
            let replica = touch(&mut self.busy, id, group);
            if may_apply {
                replica.resume_committed();
            }
        }
    }
}

/// Applies a prefix of `batch`, and pushes one answer for each applied entry onto the empty `answers`. Returns
/// the load for which the remaining entries must wait, if any. The batch has already waited `rounds` times.
fn apply_batch(
    machine: &mut impl StateMachine,
    group: GroupId,
    batch: &[Entry],
    rounds: u8,
    answers: &mut Vec<Bytes>,
) -> Option<LoadId> {
    if rounds < LOAD_ROUNDS_MAX
        && let Some(machine) = machine.loads()
    {
        let load = machine.apply_prefix(group, batch, answers).err();
        assert!(
            load.is_some() || !answers.is_empty(),
            "a batch applies an entry or waits for a load"
        );
        return load;
    }
    machine.apply(group, batch, answers);
    assert_eq!(answers.len(), batch.len(), "one answer per applied entry");
    None
}

/// Returns to `replica` the committed entries that it handed out and that were not applied.
fn take_back(replica: &mut Replica) {
    replica.defer_committed();
    replica.limit_committed(RESUMED_ENTRIES_MAX);
}
