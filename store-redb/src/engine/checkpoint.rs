//! Checkpoints: one consistent cut of all workers is flushed as extents and published in one commit, then the ring's tail advances.
//! The tail follows one cut behind: entries get a whole interval to be truncated before they are copied to the cold
//! table. Also the last checkpoint of a clean stop, which leaves the log as it is.

use super::Engine;
use super::transaction::Publication;
use crate::database::tables::{COLD, GROUPS, StorageFailure, TOMBSTONES, cold_key, group_key, seal};
use crate::format::codec::put_varint;
use crate::format::span::Places;
use crate::limits::{BRIEF_BYTES, BRIEF_ROWS, CUT_SHARE, PAGE_BYTES, SPACE_INTERVAL};
use crate::locks::lock;
use crate::log::index::LogIndex;
use crate::log::index::plan::CheckpointPlan;
use crate::runs::NewExtent;
use crate::state::checkpoints::{CutState, Cuts};
use crate::state::memtable::{Frozen, Size, WorkerMemtables};
use multiraft::{Completion, CutId, EntryId, GroupId, GroupRow, Index};
use redb::WriteTransaction;
use std::collections::BTreeMap;
use std::io::Write as _;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Once, PoisonError};

impl Engine {
    /// The cut that this worker has not frozen for yet; begins one when it is time.
    pub(crate) fn cut_wanted(&self, worker: usize) -> Option<CutId> {
        let (id, begun) = {
            let mut cuts = lock(&self.checkpoints.cuts);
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

    /// Begins a cut, at once or after the one that is running, and wakes the workers.
    pub(crate) fn want_cut(&self) {
        let begun = lock(&self.checkpoints.cuts).want(self.options.workers);
        if begun {
            self.wake_workers(None);
        }
    }

    /// The next turns begin a cut, and another one after it: that moves the tail to where the log ends now.
    pub(crate) fn shorten_log(&self) {
        let due = self.options.ring_bytes / CUT_SHARE;
        self.checkpoints
            .log_bytes_since_cut
            .fetch_max(due, Ordering::Relaxed);
        lock(&self.checkpoints.cuts).again = true;
    }

    /// Completions without rows: the workers' next turn asks `cut_wanted`.
    fn wake_workers(&self, except: Option<usize>) {
        for worker in (0..self.options.workers).filter(|worker| Some(*worker) != except) {
            self.complete(worker, Completion::Checkpointed { rows: Vec::new() });
        }
    }

    fn is_cut_due(&self) -> bool {
        let log_bytes = self.checkpoints.log_bytes_since_cut.load(Ordering::Relaxed);
        self.active_bytes() >= self.memtable_limit()
            || log_bytes >= self.options.ring_bytes / CUT_SHARE
            || self.is_ring_crowded()
    }

    /// Takes one worker's rows; its memtable is frozen already.
    pub(crate) fn freeze(&self, worker: usize, cut: CutId, rows: Vec<GroupRow>) {
        let frozen = self.memory(worker).frozen.as_ref().map(|frozen| frozen.cut);
        assert_eq!(
            frozen,
            Some(cut),
            "the state machine of worker {worker} did not freeze the store's rows. What it keeps elsewhere is lost with the log that a \
             checkpoint cuts, so freezing them is not enough: use `multiraft::node::Machine`, which is saved and loaded"
        );
        if let Some(group) = self.unkept(worker, &rows) {
            warn_of_unkept(group);
        }
        let mut cuts = lock(&self.checkpoints.cuts);
        assert_eq!(cuts.id, cut, "worker {worker} froze for a cut that nobody wants");
        let CutState::Wanted(frozen) = &mut cuts.state else {
            panic!("worker {worker} froze for cut {}, which is not wanted", cut.0);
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

    /// A group that has applied entries, though its worker's state machine froze nothing and marked nothing.
    pub(crate) fn unkept(&self, worker: usize, rows: &[GroupRow]) -> Option<GroupId> {
        if !self.memory(worker).frozen.as_ref()?.table.groups.is_empty() {
            return None;
        }
        let index = lock(&self.log.index);
        let has_applied = |row: &&GroupRow| {
            let log = index.groups.get(&row.group);
            log.is_some_and(|log| log.replica == row.replica && log.applied.index < row.applied.index)
        };
        rows.iter().find(has_applied).map(|row| row.group)
    }

    /// Writes the checkpoint for which all workers froze. False: there is none.
    pub(crate) fn checkpoint_once(&self) -> bool {
        if !lock(&self.checkpoints.cuts).is_ready() {
            return false;
        }
        self.abort_overdue_snapshots();
        let frozen = self.frozen();
        let Some(extents) = self.flush_if_it_fits(&frozen) else {
            return false;
        };
        let Some(mut rows) = lock(&self.checkpoints.cuts).take_ready() else {
            return false;
        };
        self.check_rows(&rows);
        let spare = self.read_free_space().saturating_sub(self.needed_for_deletes());
        let tail = lock(&self.log.ring).tail();
        let moved = moved(&frozen);
        let plan = {
            let mut index = lock(&self.log.index);
            for rows in &mut rows {
                rows.retain(|row| index.froze(row, moved.get(&row.group)));
            }
            // If the entries that peers still need do not fit into the cold table, they stay in the ring.
            let holds_tail = index.spill_bound() > spare;
            self.space.is_blocked.fetch_or(holds_tail, Ordering::Relaxed);
            self.space.holds_tail.store(holds_tail, Ordering::Relaxed);
            index.plan(holds_tail.then_some(tail))
        };
        self.checkpoints.log_bytes_since_cut.store(0, Ordering::Relaxed);
        if !self.store(&plan, &extents) {
            return false;
        }
        self.space.is_settled.store(false, Ordering::Relaxed);
        self.advance_tail(&plan);
        self.wake_upkeep();
        for (worker, rows) in rows.into_iter().enumerate() {
            let rows = rows
                .into_iter()
                .map(|row| (row.group, row.life, row.applied.index))
                .collect();
            self.complete(worker, Completion::Checkpointed { rows });
        }
        self.look_at_space();
        if lock(&self.checkpoints.cuts).finish(self.options.workers) {
            self.wake_workers(None);
        }
        true
    }

    /// State never runs ahead of its row: what a worker froze must be named by its rows.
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
            // Parent and child: one without the other would lose the child's keys.
            for group in frozen.table.moved.keys() {
                assert!(
                    rows.contains_key(group),
                    "{group} was split and froze without a row"
                );
            }
        }
    }

    pub(crate) fn frozen(&self) -> Vec<Arc<Frozen>> {
        (0..self.options.workers)
            .filter_map(|worker| self.memory(worker).frozen.clone())
            .collect()
    }

    /// Writes the frozen memtables as extents. Returns `None` if there is no disk space, or if a stop did not wait.
    fn flush_if_it_fits(&self, frozen: &[Arc<Frozen>]) -> Option<Vec<NewExtent>> {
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

    /// Makes the plan and the extents durable, and lets reads see them. Returns `false` if a stop did not wait for it. The
    /// caller still holds the frozen memtables, so that no worker has to free them.
    fn store(&self, plan: &CheckpointPlan, extents: &[NewExtent]) -> bool {
        let change = |next: &mut Publication| {
            next.version.add(&self.runs, extents)?;
            (next.remembered.tail, next.remembered.reflected) = (plan.bound, plan.reflected);
            self.write_cold(&next.transaction, plan)?;
            write_rows(&next.transaction, plan)?;
            write_tombstones(&next.transaction, plan)
        };
        let forget_frozen = |memory: &mut WorkerMemtables| {
            let frozen = memory.frozen.take();
            self.memtable_stored(frozen.map(|frozen| frozen.table.size).unwrap_or_default());
        };
        let published = self.writer().publish(change, forget_frozen);
        let is_stored = self.outcome("write a checkpoint", published).is_some();
        self.space.note_freed(PAGE_BYTES); // at least the old rows
        self.counters
            .checkpoints
            .fetch_add(u64::from(is_stored), Ordering::Relaxed);
        is_stored
    }

    /// Whether a last checkpoint of this size takes too long for the stop.
    fn is_too_long(&self, size: Size) -> bool {
        self.is_hurried.load(Ordering::Relaxed) && (size.entries > BRIEF_ROWS || size.bytes > BRIEF_BYTES)
    }

    fn write_cold(
        &self,
        transaction: &WriteTransaction,
        plan: &CheckpointPlan,
    ) -> Result<(), StorageFailure> {
        let mut cold = transaction.open_table(COLD)?;
        for (group, indexes) in &plan.remove {
            for index in indexes.clone() {
                let old = cold.remove(&cold_key(*group, Index(index)))?;
                self.space
                    .note_freed(old.map_or(0, |old| old.value().len() as u64));
            }
        }
        for (group, index, placed) in &plan.spill {
            let bytes = self.read_ring_bytes(*placed)?;
            crate::format::codec::read_entry(*group, *index, &bytes)?;
            let key = cold_key(*group, *index);
            cold.insert(&key, seal(&key, &bytes).as_slice())?;
        }
        self.counters
            .spilled
            .fetch_add(plan.spill.len() as u64, Ordering::Relaxed);
        Ok(())
    }

    /// The tail moved with the checkpoint: the index learns what is cold, then the room is free.
    fn advance_tail(&self, plan: &CheckpointPlan) {
        lock(&self.log.index).stored(plan);
        lock(&self.log.ring).release(plan.bound);
        self.log.ring_changed.notify_all();
    }

    /// The checkpoint thread.
    pub(crate) fn checkpoint_until_stopped(&self) {
        loop {
            self.space.is_blocked.store(false, Ordering::Relaxed);
            while self.checkpoint_once() && !self.space.is_blocked.load(Ordering::Relaxed) {}
            self.look_at_space();
            let cuts = lock(&self.checkpoints.cuts);
            if self.is_stopping() {
                return;
            }
            let is_blocked = self.space.is_blocked.load(Ordering::Relaxed);
            if is_blocked || !cuts.is_ready() {
                // A blocked thread pauses even if a cut is ready, because a full ring wants one cut after another.
                let waits = |cuts: &mut Cuts| !self.is_stopping() && (is_blocked || !cuts.is_ready());
                let waited = self
                    .checkpoints
                    .cut_ready
                    .wait_timeout_while(cuts, SPACE_INTERVAL, waits);
                let (cuts, waited) = waited.unwrap_or_else(PoisonError::into_inner);
                drop(cuts);
                if waited.timed_out() {
                    self.hurry_checkpoint();
                }
            }
        }
    }

    /// After the workers and the threads ended: writes what was applied, and leaves the tail where it is. False: some group's
    /// state machine did not say up to where its state goes, a split is younger than its groups' rows or was not replayed,
    /// or there is no disk space or no time: the next start applies it again.
    pub(crate) fn final_checkpoint(&self) -> bool {
        if self.state.is_cut_off()
            || self.is_too_long(self.memtable_size())
            || !self.may_flush(self.memtable_size())
        {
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
        }
        self.memtable_froze(self.active_size());
        let (frozen, tail) = (self.frozen(), lock(&self.log.ring).tail());
        let plan = {
            let mut index = lock(&self.log.index);
            if index.changed_members(&frozen) {
                return false;
            }
            index.take_applied(&frozen);
            if !index.children_ahead().is_empty() {
                return false;
            }
            index.plan(Some(tail))
        };
        !self.is_too_long(plan.size())
            && self
                .flush_if_it_fits(&frozen)
                .is_some_and(|extents| self.store(&plan, &extents))
    }

    fn begin_final_cut(&self) -> CutId {
        let mut cuts = lock(&self.checkpoints.cuts);
        let started = std::mem::replace(&mut cuts.state, CutState::Running);
        if let CutState::Wanted(rows) = started {
            // Positions come from the memtables; descriptors only from here.
            let mut index = lock(&self.log.index);
            for row in rows.iter().flatten().flatten() {
                index.froze(row, None);
            }
        }
        cuts.id.0 += 1;
        cuts.id
    }
}

/// It is no error: a program may keep its state in files of its own.
fn warn_of_unkept(group: GroupId) {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let _ = writeln!(
            std::io::stderr(),
            "store-redb: a checkpoint holds nothing of what {group} has applied, and no start will apply it again. A state in memory is \
             lost then: use `multiraft::node::Machine`. If it is kept elsewhere, say so with `WorkerState::mark_applied`"
        );
    });
}

/// Where the keys of groups went in this cut.
fn moved(frozen: &[Arc<Frozen>]) -> BTreeMap<GroupId, Arc<Places>> {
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

impl CheckpointPlan {
    /// What it changes in the cold table.
    fn size(&self) -> Size {
        let removed = self.remove.iter().map(|(_, indexes)| indexes.end - indexes.start);
        Size {
            entries: self.spill.len() as u64 + removed.sum::<u64>(),
            bytes: self.spill.iter().map(|(.., placed)| placed.length() as u64).sum(),
            ..Size::default()
        }
    }
}

impl LogIndex {
    /// Some group applied a change of its membership since its last row. Its descriptor says who the members are, and only a
    /// row brings the new one: the log must be kept, so that the change is applied again.
    fn changed_members(&self, frozen: &[Arc<Frozen>]) -> bool {
        let mut progress = frozen.iter().flat_map(|frozen| &frozen.table.groups);
        progress.any(|(group, progress)| {
            let applied = progress.applied.unwrap_or_default().index;
            self.groups.get(group).is_some_and(|log| {
                let mut changes = log.memberships.iter().map(|(at, _)| *at);
                changes.any(|at| log.applied.index < at && at <= applied)
            })
        })
    }

    /// What was applied since the groups' last rows.
    fn take_applied(&mut self, frozen: &[Arc<Frozen>]) {
        for (group, progress) in frozen.iter().flat_map(|frozen| &frozen.table.groups) {
            // Gone: a tombstone that the worker did not hear about.
            let Some(log) = self.groups.get_mut(group) else {
                continue;
            };
            log.applied = log.applied.max(progress.applied.unwrap_or_default());
            log.is_dirty = true;
        }
    }
}
