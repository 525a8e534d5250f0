//! Runs checkpoints, which write the memtables to the state file and free space in the log.
//!
//! A checkpoint starts with a *cut*: every worker freezes its memtable at the end of a turn, and submits a
//! *group row* (applied index, descriptor and other metadata) for each group that changed. The checkpoint
//! thread flushes the frozen memtables as extents, and publishes them together with the group rows in one
//! commit. Unless the checkpoint is lazy (see `lazy_checkpoint.rs`), that commit is durable, and the thread
//! then advances the tail of the log ring.
//!
//! The tail moves to the cut of the previous durable checkpoint. Live entries that the tail passes must be
//! copied to the cold table, and the delay gives the groups a whole checkpoint interval to truncate them
//! first.
//!
//! A clean shutdown writes a final checkpoint, which does not move the tail.
//!
//! Running checkpoints at a lower CPU priority, or on the log's thread, does not improve performance.

use super::Engine;
use super::transaction::Publication;
use crate::database::tables::{COLD, GROUPS, StorageFailure, TOMBSTONES, cold_key, group_key, seal};
use crate::format::codec::put_varint;
use crate::format::span::Places;
use crate::limits::{CUT_MARGIN_BYTES, CUT_SHARE, PAGE_BYTES, REPLAY_READS_MAX, SPACE_INTERVAL};
use crate::log::index::LogIndex;
use crate::log::index::plan::CheckpointPlan;
use crate::runs::NewExtent;
use crate::state::checkpoints::{CutMoment, CutState, Cuts};
use crate::state::memtable::{FrozenMemtable, Size, WorkerMemtables};
use multiraft::{Completion, CutId, EntryId, GroupId, GroupRow, Index};
use redb::{Durability, WriteTransaction};
use std::collections::BTreeMap;
use std::io::Write as _;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Once};
use std::time::Instant;

impl Engine {
    /// Returns the ID of the cut for which `worker` still has to freeze its memtable, if any. A cut is the
    /// first step of a checkpoint, in which all workers freeze their memtables. Starts a cut if a checkpoint
    /// is due.
    pub(crate) fn cut_wanted(&self, worker: usize) -> Option<CutId> {
        let (id, begun) = {
            let mut cuts = self.checkpoints.cuts.lock();
            let begun = self.is_cut_due() && cuts.begin(self.options.workers);
            match &cuts.state {
                CutState::Wanted(rows) if rows[worker].is_none() => (Some(cuts.id), begun),
                _ => (None, begun),
            }
        };
        if begun {
            self.wake_workers(Some(worker));
        }
        id
    }

    /// Starts a checkpoint, and wakes the workers so that they freeze their memtables. If a checkpoint is
    /// already being written, the new one starts after it.
    pub(crate) fn want_cut(&self) {
        self.request_cut();
    }

    /// Starts a checkpoint as `want_cut` does, and returns the ID of its cut.
    pub(crate) fn request_cut(&self) -> CutId {
        let mut cuts = self.checkpoints.cuts.lock();
        let begun = cuts.want(self.options.workers);
        let cut = CutId(cuts.id.0 + u64::from(cuts.again));
        drop(cuts);
        if begun {
            self.wake_workers(None);
        }
        cut
    }

    /// Schedules two checkpoints in a row, starting with the workers' next turns. Together they move the
    /// ring's tail to the current end of the log.
    pub(crate) fn shorten_log(&self) {
        let due = self.options.ring_bytes / CUT_SHARE;
        self.checkpoints
            .log_bytes_since_cut
            .fetch_max(due, Ordering::Relaxed);
        self.checkpoints.cuts.lock().again = true;
    }

    /// Wakes the workers with an empty `Checkpointed` completion, so that their next turn calls `cut_wanted`.
    fn wake_workers(&self, except: Option<usize>) {
        for worker in (0..self.options.workers).filter(|worker| Some(*worker) != except) {
            self.complete(worker, Completion::Checkpointed { rows: Vec::new() });
        }
    }

    fn is_cut_due(&self) -> bool {
        let log_bytes = self.checkpoints.log_bytes_since_cut.load(Ordering::Relaxed);
        let entry_memory = self.checkpoints.entry_memory_since_cut.load(Ordering::Relaxed);
        self.active_bytes() >= self.memtable_limit()
            || self.is_log_long(log_bytes, entry_memory, self.memtable_bytes())
            || self.is_ring_crowded()
    }

    /// Returns `true` if records of `log_bytes`, whose entries would take `entry_memory` at a start, require a
    /// durable checkpoint while the memtables hold `held_bytes`.
    ///
    /// A very large file gets a larger margin, because each durable commit writes the whole allocator state.
    pub(super) fn is_log_long(&self, log_bytes: u64, entry_memory: u64, held_bytes: u64) -> bool {
        let margin = CUT_MARGIN_BYTES.max(2 * self.state.allocator_bytes());
        log_bytes >= self.options.ring_bytes / CUT_SHARE
            || entry_memory >= margin + self.options.entry_memory_max(held_bytes)
    }

    /// Records the group rows (applied index, descriptor and other metadata) that `worker` submits for the
    /// checkpoint `cut`. The worker must already have frozen its memtable.
    pub(crate) fn freeze(&self, worker: usize, cut: CutId, rows: Vec<GroupRow>) {
        let frozen = self.memory(worker).frozen.as_ref().map(|frozen| frozen.cut);
        assert_eq!(
            frozen,
            Some(cut),
            "the state machine of worker {worker} did not freeze the store's rows. Freezing them is not \
             enough if it keeps its state elsewhere, because that state is lost when a checkpoint truncates \
             the log. Use `multiraft::Machine`, whose state is saved and loaded"
        );
        if let Some(group) = self.unkept(worker, &rows) {
            warn_of_unkept(group);
        }
        let is_first = self.log.index.lock().note_cut();
        let mut cuts = self.checkpoints.cuts.lock();
        if is_first {
            cuts.log_bytes = self.checkpoints.log_bytes_since_cut.swap(0, Ordering::Relaxed);
            cuts.entries = self.checkpoints.entries_since_cut.swap(0, Ordering::Relaxed);
            cuts.entry_memory = self.checkpoints.entry_memory_since_cut.swap(0, Ordering::Relaxed);
            *self.checkpoints.last_cut.lock() = CutMoment::now(self.block_reads());
        }
        assert_eq!(
            cuts.id, cut,
            "worker {worker} froze for a cut that was not requested"
        );
        let CutState::Wanted(frozen) = &mut cuts.state else {
            panic!(
                "worker {worker} froze for cut {}, which is not waiting for workers",
                cut.0
            );
        };
        assert!(
            frozen[worker].is_none(),
            "worker {worker} froze twice for cut {}",
            cut.0
        );
        frozen[worker] = Some(rows);
        drop(cuts);
        self.checkpoints.cut_ready.notify_one();
    }

    /// Returns a group that has applied entries although the worker's state machine neither wrote rows nor
    /// called `mark_applied`. The checkpoint then holds none of that group's state.
    pub(crate) fn unkept(&self, worker: usize, rows: &[GroupRow]) -> Option<GroupId> {
        if !self.memory(worker).frozen.as_ref()?.table.groups.is_empty() {
            return None;
        }
        let index = self.log.index.lock();
        let has_applied = |row: &&GroupRow| {
            let log = index.groups.get(&row.group);
            log.is_some_and(|log| log.replica == row.replica && log.applied.index < row.applied.index)
        };
        rows.iter().find(has_applied).map(|row| row.group)
    }

    /// Writes the pending checkpoint, once all workers have frozen their memtables. Returns `false` if no
    /// checkpoint is ready, or if it does not fit on the disk.
    pub(crate) fn checkpoint_once(&self) -> bool {
        if !self.checkpoints.cuts.lock().is_ready() {
            return false;
        }
        self.abort_overdue_snapshots();
        let frozen = self.frozen();
        let Some(extents) = self.flush_if_it_fits(&frozen) else {
            return false;
        };
        let Some(mut rows) = self.checkpoints.cuts.lock().take_ready() else {
            return false;
        };
        self.check_rows(&rows);
        self.age_hot_rows();
        self.refresh_hot_rows();
        let bytes = frozen.iter().map(|frozen| frozen.table.size.bytes).sum();
        let plan = self.plan_checkpoint(&frozen, &mut rows, self.may_be_lazy(bytes));
        self.store(&plan, &extents);
        self.space.is_settled.store(false, Ordering::Relaxed);
        self.advance_tail(&plan);
        if plan.is_lazy {
            self.postpone_rows(&mut rows, bytes);
        } else {
            self.add_postponed_rows(&mut rows);
        }
        self.wake_upkeep();
        for (worker, rows) in rows.into_iter().enumerate() {
            let rows = rows
                .into_iter()
                .map(|row| (row.group, row.epoch, row.applied.index))
                .collect();
            self.complete(worker, Completion::Checkpointed { rows });
        }
        self.look_at_space();
        if self.checkpoints.cuts.lock().finish(self.options.workers) {
            self.wake_workers(None);
        }
        true
    }

    /// Enters the frozen group `rows` into the log index, removes the stale ones, and plans the checkpoint.
    fn plan_checkpoint(
        &self,
        frozen: &[Arc<FrozenMemtable>],
        rows: &mut [Vec<GroupRow>],
        is_lazy: bool,
    ) -> CheckpointPlan {
        let spare = self.read_free_space().saturating_sub(self.needed_for_deletes());
        let tail = self.log.ring.lock().tail();
        let moved = moved(frozen);
        let mut index = self.log.index.lock();
        for rows in rows {
            rows.retain(|row| index.froze(row, moved.get(&row.group)));
        }
        let discarded = frozen.iter().flat_map(|frozen| &frozen.table.discarded);
        index.lifecycle.dying.extend(discarded.cloned());
        if is_lazy {
            return index.plan_lazily(tail);
        }
        // If the disk has no space to copy the entries that peers still need to the `cold` table, the ring's
        // tail does not move, so those entries stay in the ring.
        let holds_tail = index.spill_bound() > spare;
        self.space.is_blocked.fetch_or(holds_tail, Ordering::Relaxed);
        self.space.holds_tail.store(holds_tail, Ordering::Relaxed);
        index.plan(holds_tail.then_some(tail))
    }

    /// Asserts that every group with frozen writes has a group row that covers them. The stored state must
    /// never be ahead of the applied index in the row.
    fn check_rows(&self, rows: &[Vec<GroupRow>]) {
        for (worker, rows) in rows.iter().enumerate() {
            let memory = self.memory(worker);
            let frozen = memory.frozen.as_ref().expect("every worker froze");
            let rows: BTreeMap<GroupId, EntryId> = rows.iter().map(|row| (row.group, row.applied)).collect();
            for (group, progress) in &frozen.table.groups {
                let reflected = rows.get(group).copied();
                assert!(
                    progress.applied <= reflected && (!progress.is_written || reflected.is_some()),
                    "{group} froze at {:?}, its row says {reflected:?}",
                    progress.applied
                );
            }
            // A split needs the rows of both parent and child. Storing only one would lose the child's keys.
            for group in frozen.table.moved.keys() {
                assert!(
                    rows.contains_key(group),
                    "{group} was split and froze without a row"
                );
            }
        }
    }

    pub(crate) fn frozen(&self) -> Vec<Arc<FrozenMemtable>> {
        (0..self.options.workers)
            .filter_map(|worker| self.memory(worker).frozen.clone())
            .collect()
    }

    /// Writes the frozen memtables as extents. Returns `None` if there is not enough disk space.
    fn flush_if_it_fits(&self, frozen: &[Arc<FrozenMemtable>]) -> Option<Vec<NewExtent>> {
        let mut size = Size::default();
        frozen.iter().for_each(|frozen| size += frozen.table.size);
        if !self.may_flush(size) {
            return None;
        }
        let extents = self.outcome("write a checkpoint", self.flush(frozen));
        self.space
            .is_blocked
            .fetch_or(extents.is_none(), Ordering::Relaxed);
        extents
    }

    /// Commits the checkpoint's `plan` and `extents`, and makes them visible to reads.
    ///
    /// The caller keeps a reference to the frozen memtables, so that no worker spends time on freeing them.
    fn store(&self, plan: &CheckpointPlan, extents: &[NewExtent]) {
        let change = |next: &mut Publication| {
            next.version.add(extents);
            next.remembered.tail = plan.bound;
            next.remembered.reflected = plan.reflected;
            self.write_cold(&next.transaction, plan)?;
            write_rows(&next.transaction, plan)?;
            write_tombstones(&next.transaction, plan)
        };
        let forget_frozen = |memory: &mut WorkerMemtables| {
            let frozen = memory.frozen.take();
            self.memtable_stored(frozen.map(|frozen| frozen.table.size).unwrap_or_default());
        };
        let durability = if plan.is_lazy {
            Durability::None
        } else {
            Durability::Immediate
        };
        let published = self
            .writer()
            .publish_and_switch(durability, change, forget_frozen);
        if let Err(broken) = published {
            self.broken("write a checkpoint", broken);
        }
        // Every checkpoint frees at least the page with the old group rows, so count that page for the sweep.
        self.space.note_freed(PAGE_BYTES);
        self.counters.checkpoints.fetch_add(1, Ordering::Relaxed);
    }

    fn write_cold(
        &self,
        transaction: &WriteTransaction,
        plan: &CheckpointPlan,
    ) -> Result<(), StorageFailure> {
        let mut cold = transaction.open_table(COLD)?;
        for (group, indexes) in &plan.remove {
            let [first, end] = [indexes.start, indexes.end].map(|index| cold_key(*group, Index(index)));
            cold.retain_in(&first..&end, |_, row| {
                self.space.note_freed(row.len() as u64);
                false
            })?;
        }
        for (span, entries) in plan.spill_reads() {
            let mut read = vec![0; (span.end - span.start) as usize];
            self.log.file.read_ring(span.start, &mut read)?;
            for (group, index, placed) in entries {
                let bytes = &read[(placed.ring_offset() - span.start) as usize..][..placed.length()];
                crate::format::codec::read_entry(*group, *index, bytes)?;
                let key = cold_key(*group, *index);
                cold.insert(&key, seal(&key, bytes).as_slice())?;
            }
        }
        self.counters
            .spilled
            .fetch_add(plan.spill.len() as u64, Ordering::Relaxed);
        Ok(())
    }

    /// Applies a stored checkpoint's new tail in memory. The index marks the copied entries as cold before
    /// the ring may reuse their space.
    fn advance_tail(&self, plan: &CheckpointPlan) {
        self.log.index.lock().stored(plan);
        self.log.ring.lock().release(plan.bound);
        self.log.ring_changed.notify_all();
    }

    /// Runs the checkpoint thread until the store stops.
    pub(crate) fn checkpoint_until_stopped(&self) {
        loop {
            self.space.is_blocked.store(false, Ordering::Relaxed);
            while self.checkpoint_once() && !self.space.is_blocked.load(Ordering::Relaxed) {}
            self.look_at_space();
            let mut cuts = self.checkpoints.cuts.lock();
            if self.is_stopping() {
                return;
            }
            let is_blocked = self.space.is_blocked.load(Ordering::Relaxed);
            if is_blocked || !cuts.is_ready() {
                // If the checkpoint thread lacks disk space, it pauses even when the workers have frozen
                // their memtables. A full ring requests one checkpoint after another, so the thread would
                // spin otherwise.
                let waits = |cuts: &mut Cuts| !self.is_stopping() && (is_blocked || !cuts.is_ready());
                let waited = self
                    .checkpoints
                    .cut_ready
                    .wait_while_for(&mut cuts, waits, SPACE_INTERVAL);
                drop(cuts);
                if waited.timed_out() {
                    self.start_early_checkpoint();
                    self.limit_replay(REPLAY_READS_MAX, Instant::now());
                    self.finish_lazy_checkpoints();
                    self.age_hot_rows();
                }
            }
        }
    }

    /// Writes the final checkpoint of a clean shutdown, without moving the log's tail. The workers and the
    /// background threads must have exited.
    ///
    /// Returns `false` if no checkpoint was written, in which case the next start applies the entries again.
    /// This happens if:
    ///
    /// * a state machine wrote rows without marking its applied index,
    /// * a split or a membership change is newer than the group's row, or a split was not replayed yet, or
    /// * there is not enough disk space.
    pub(crate) fn final_checkpoint(&self) -> bool {
        if !self.may_flush(self.memtable_size()) {
            return false;
        }
        let cut = self.begin_final_cut();
        for worker in 0..self.options.workers {
            let mut memory = self.memory(worker);
            memory.unfreeze();
            let table = &memory.active;
            let is_unknown = table.groups.values().any(|progress| progress.is_unmarked);
            if is_unknown || !table.moved.is_empty() {
                return false;
            }
            memory.freeze(cut);
            // A `RowReader` may still read after this checkpoint, which does not refresh the hot rows.
            memory.hot.forget_all();
        }
        self.memtable_froze(self.active_size());
        let frozen = self.frozen();
        let tail = self.log.ring.lock().tail();
        let plan = {
            let mut index = self.log.index.lock();
            if index.changed_members(&frozen) {
                return false;
            }
            index.take_applied(&frozen);
            if !index.children_ahead().is_empty() {
                return false;
            }
            index.plan(Some(tail))
        };
        let Some(extents) = self.flush_if_it_fits(&frozen) else {
            return false;
        };
        self.store(&plan, &extents);
        true
    }

    fn begin_final_cut(&self) -> CutId {
        let mut cuts = self.checkpoints.cuts.lock();
        let started = std::mem::replace(&mut cuts.state, CutState::Running);
        if let CutState::Wanted(rows) = started {
            // Keep the group rows that workers submitted for the unfinished checkpoint. The memtables provide
            // the applied indexes, but only the group rows have the descriptors.
            let mut index = self.log.index.lock();
            for row in rows.iter().flatten().flatten() {
                index.froze(row, None);
            }
        }
        cuts.id.0 += 1;
        cuts.id
    }
}

/// Warns once that a checkpoint holds no state for `group`. This is not an error, because a program may keep
/// its state in its own files.
fn warn_of_unkept(group: GroupId) {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let _ = writeln!(
            std::io::stderr(),
            "store-redb: a checkpoint holds none of the state that {group} has applied, and a restart will \
             not apply those entries again. State that is only in memory will be lost, so use \
             `multiraft::Machine`. If the state is stored elsewhere, call `WorkerState::mark_applied`"
        );
    });
}

/// Returns the new key-to-slot mappings that the `frozen` memtables hold, for each group whose key ranges
/// changed.
fn moved(frozen: &[Arc<FrozenMemtable>]) -> BTreeMap<GroupId, Arc<Places>> {
    let moved = frozen.iter().flat_map(|frozen| &frozen.table.moved);
    moved
        .map(|(group, places)| (*group, Arc::clone(places)))
        .collect()
}

fn write_rows(transaction: &WriteTransaction, plan: &CheckpointPlan) -> Result<(), StorageFailure> {
    let mut table = transaction.open_table(GROUPS)?;
    for (group, _, row) in &plan.rows {
        let key = group_key(*group);
        table.insert(&key, seal(&key, row).as_slice())?;
    }
    for group in &plan.gone {
        table.remove(&group_key(*group))?;
    }
    Ok(())
}

fn write_tombstones(transaction: &WriteTransaction, plan: &CheckpointPlan) -> Result<(), StorageFailure> {
    let mut table = transaction.open_table(TOMBSTONES)?;
    for (group, lowest) in &plan.tombstones {
        let key = group_key(*group);
        let mut row = Vec::new();
        put_varint(&mut row, lowest.0);
        table.insert(&key, seal(&key, &row).as_slice())?;
    }
    Ok(())
}

impl LogIndex {
    /// Returns `true` if a group has applied a membership change since its last group row.
    ///
    /// The descriptor lists the members, and only a new group row stores the new descriptor. The final
    /// checkpoint must then be skipped, so that the next start applies the change again.
    fn changed_members(&self, frozen: &[Arc<FrozenMemtable>]) -> bool {
        let mut progress = frozen.iter().flat_map(|frozen| &frozen.table.groups);
        progress.any(|(group, progress)| {
            let applied = progress.applied.unwrap_or_default().index;
            self.groups.get(group).is_some_and(|log| {
                let mut changes = log.memberships.iter().map(|(at, _)| *at);
                changes.any(|at| log.applied.index < at && at <= applied)
            })
        })
    }

    /// Advances each group's applied index to the one in the frozen memtables.
    fn take_applied(&mut self, frozen: &[Arc<FrozenMemtable>]) {
        for (group, progress) in frozen.iter().flat_map(|frozen| &frozen.table.groups) {
            // The log index lacks the group if a tombstone removed it before its worker was notified.
            let Some(log) = self.groups.get_mut(group) else {
                continue;
            };
            log.applied = log.applied.max(progress.applied.unwrap_or_default());
            log.is_dirty = true;
        }
    }
}
