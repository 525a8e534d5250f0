//! The applied state of one worker's groups: memtables over the stored runs. One per worker, used by its state machine.
//!
//! Each read has a form that waits for the disk, and a `try_` form that queues a load instead (`engine/read_pool.rs`).

use super::scan::{Scan, Visit, VisitHeads};
use crate::database::tables::Head;
use crate::engine::Engine;
use crate::format::slot::Slot;
use crate::format::span::Span;
use crate::limits::READS_AHEAD_MAX;
use crate::locks::lock;
use crate::log::index::lifecycle::SplitOutcome;
use crate::runs::{Access, Depth, Direction, KeyRange, ReadError};
use crate::state::loads::Load;
use crate::state::memtable::{MemtableLookup, WorkerMemtables};
use bytes::Bytes;
use multiraft::{CutId, EntryId, GroupId, LoadId, ReplicaId};
use std::fmt;
use std::sync::{Arc, MutexGuard};

const WAITS: &str = "a read that may wait never misses";

/// Keys from the first one up to, not including, the second; `None`: to the end.
pub type KeySpan<'a> = (&'a [u8], Option<&'a [u8]>);

fn spans_of(spans: &[KeySpan<'_>]) -> Vec<Span> {
    let owned = spans.iter().map(|(start, end)| {
        let end = end.map(Bytes::copy_from_slice);
        Span::between(Bytes::copy_from_slice(start), end).expect("a split moves some keys")
    });
    owned.collect()
}

/// The name of [`SplitOutcome`] before.
#[deprecated(note = "it is called SplitOutcome")]
pub type Child = SplitOutcome;

/// The applied state of one worker's groups, ordered bytes to bytes within each group.
/// A group that was never born is empty.
pub struct WorkerState {
    engine: Arc<Engine>,
    worker: usize,
}

impl WorkerState {
    pub(crate) fn new(engine: Arc<Engine>, worker: usize) -> WorkerState {
        WorkerState { engine, worker }
    }

    /// Returns the value of a key.
    pub fn get(&self, group: GroupId, key: &[u8]) -> Option<Bytes> {
        let found = self.read(group, key, Depth::Whole, Access::Blocking);
        found.expect(WAITS).map(|value| value.bytes)
    }

    /// Returns the beginning and the length of a key's value. The rest of a large value is not read.
    pub fn head(&self, group: GroupId, key: &[u8]) -> Option<Head> {
        self.read(group, key, Depth::Head, Access::Blocking).expect(WAITS)
    }

    /// Returns the value of a key without waiting for the disk.
    ///
    /// # Errors
    /// The value is not cached. A load was queued, and the read should be repeated once [`loaded`](Self::loaded) has reached
    /// it. The cache may have evicted the value again by then, so a caller should fall back to [`get`](Self::get) in the end.
    pub fn try_get(&self, group: GroupId, key: &[u8]) -> Result<Option<Bytes>, LoadId> {
        Ok(self
            .read(group, key, Depth::Whole, Access::CacheOnly)?
            .map(|value| value.bytes))
    }

    /// Returns the beginning and the length of a key's value without waiting for the disk.
    ///
    /// # Errors
    /// The row is not cached. See [`try_get`](Self::try_get).
    pub fn try_head(&self, group: GroupId, key: &[u8]) -> Result<Option<Head>, LoadId> {
        self.read(group, key, Depth::Head, Access::CacheOnly)
    }

    /// Returns the newest load that has ended together with all older ones. If this worker has later loads, the store wakes
    /// it once when the value advances, with a `Completion::Checkpointed` without rows.
    pub fn loaded(&self) -> LoadId {
        self.engine.loaded(self.worker)
    }

    /// Returns `false` while no rows are stored on disk, so that no read can miss.
    pub fn may_miss(&self) -> bool {
        let shape = self.engine.runs.shape();
        shape.parts > 0 || shape.has_legacy
    }

    fn read(&self, group: GroupId, key: &[u8], depth: Depth, access: Access) -> Result<Option<Head>, LoadId> {
        let memory = self.engine.memory(self.worker);
        let Some(slot) = memory.places.get(&group).and_then(|places| places.slot_of(key)) else {
            return Ok(None);
        };
        let found = memory.find(slot, key);
        self.resolve(memory, (slot, key), found, (depth, access))
    }

    /// Reads a key from the runs if the memtables do not know it. The memtables are unlocked meanwhile.
    fn resolve(
        &self,
        memory: MutexGuard<'_, WorkerMemtables>,
        (slot, key): (Slot, &[u8]),
        found: MemtableLookup,
        (depth, access): (Depth, Access),
    ) -> Result<Option<Head>, LoadId> {
        if let MemtableLookup::Written(value) = found {
            return Ok(value.map(Head::from));
        }
        let (version, key) = (Arc::clone(memory.version()), slot.key(key));
        drop(memory);
        let found = self.engine.runs.get(&version, &key, depth, access);
        found.map_err(|error| match error {
            ReadError::Miss => self.engine.request_load(self.worker, Load::Key { key, depth }),
            ReadError::Broken(broken) => self.engine.broken("read the state", broken),
        })
    }

    /// Sets a key. `value` is kept as it is until a checkpoint: a slice of a larger buffer pins that buffer.
    pub fn put(&mut self, group: GroupId, key: &[u8], value: Bytes) {
        let written = self.engine.memory(self.worker).write(group, key, Some(value));
        self.engine.memtable_grew(written.grown);
    }

    /// Sets a key as `put` does, and returns what `get` would have said before: one search for both.
    pub fn replace(&mut self, group: GroupId, key: &[u8], value: Bytes) -> Option<Bytes> {
        self.exchange(group, key, value, Depth::Whole)
            .map(|old| old.bytes)
    }

    /// Sets a key as `put` does, and returns what `head` would have returned before.
    pub fn replace_head(&mut self, group: GroupId, key: &[u8], value: Bytes) -> Option<Head> {
        self.exchange(group, key, value, Depth::Head)
    }

    fn exchange(&mut self, group: GroupId, key: &[u8], value: Bytes, depth: Depth) -> Option<Head> {
        let mut memory = self.engine.memory(self.worker);
        let written = memory.write(group, key, Some(value));
        self.engine.memtable_grew(written.grown);
        let before = match written.before {
            MemtableLookup::Unknown => memory.find_frozen(written.slot, key),
            known => known,
        };
        self.resolve(memory, (written.slot, key), before, (depth, Access::Blocking))
            .expect(WAITS)
    }

    /// Removes a key, present or not.
    pub fn delete(&mut self, group: GroupId, key: &[u8]) {
        let written = self.engine.memory(self.worker).write(group, key, None);
        self.engine.memtable_grew(written.grown);
    }

    /// Visits keys in `[start, end)` (`None`: to the end) in byte order until the visitor breaks.
    /// The visitor must not call back into this state.
    pub fn scan(&self, group: GroupId, start: &[u8], end: Option<&[u8]>, visit: &mut Visit<'_>) {
        let how = (Direction::Forward, Depth::Whole, Access::Blocking);
        self.walk(group, (start, end), how, &mut |key, value| {
            visit(key, &value.bytes)
        })
        .expect(WAITS);
    }

    /// Visits keys as [`scan`](Self::scan) does, but from the last one to the first.
    pub fn scan_back(&self, group: GroupId, start: &[u8], end: Option<&[u8]>, visit: &mut Visit<'_>) {
        let how = (Direction::Backward, Depth::Whole, Access::Blocking);
        self.walk(group, (start, end), how, &mut |key, value| {
            visit(key, &value.bytes)
        })
        .expect(WAITS);
    }

    /// Visits keys as [`scan`](Self::scan) does, with the beginnings of their values. The rest of a large value is not read.
    pub fn scan_heads(&self, group: GroupId, start: &[u8], end: Option<&[u8]>, visit: &mut VisitHeads<'_>) {
        let how = (Direction::Forward, Depth::Head, Access::Blocking);
        self.walk(group, (start, end), how, visit).expect(WAITS);
    }

    /// Visits keys as [`scan`](Self::scan) does, without waiting for the disk.
    ///
    /// # Errors
    /// The next row is not cached, and the visitor may have seen some keys already. See [`try_get`](Self::try_get). The load
    /// reads eight times as much as the scan had passed, so a long scan needs only a few attempts.
    pub fn try_scan(
        &self,
        group: GroupId,
        start: &[u8],
        end: Option<&[u8]>,
        visit: &mut Visit<'_>,
    ) -> Result<(), LoadId> {
        let how = (Direction::Forward, Depth::Whole, Access::CacheOnly);
        self.walk(group, (start, end), how, &mut |key, value| {
            visit(key, &value.bytes)
        })
    }

    /// Visits keys as [`scan_back`](Self::scan_back) does, without waiting for the disk.
    ///
    /// # Errors
    /// See [`try_scan`](Self::try_scan).
    pub fn try_scan_back(
        &self,
        group: GroupId,
        start: &[u8],
        end: Option<&[u8]>,
        visit: &mut Visit<'_>,
    ) -> Result<(), LoadId> {
        let how = (Direction::Backward, Depth::Whole, Access::CacheOnly);
        self.walk(group, (start, end), how, &mut |key, value| {
            visit(key, &value.bytes)
        })
    }

    /// Visits keys as [`scan_heads`](Self::scan_heads) does, without waiting for the disk.
    ///
    /// # Errors
    /// See [`try_scan`](Self::try_scan).
    pub fn try_scan_heads(
        &self,
        group: GroupId,
        start: &[u8],
        end: Option<&[u8]>,
        visit: &mut VisitHeads<'_>,
    ) -> Result<(), LoadId> {
        self.walk(
            group,
            (start, end),
            (Direction::Forward, Depth::Head, Access::CacheOnly),
            visit,
        )
    }

    fn walk(
        &self,
        group: GroupId,
        (start, end): KeySpan<'_>,
        (direction, depth, access): (Direction, Depth, Access),
        visit: &mut VisitHeads<'_>,
    ) -> Result<(), LoadId> {
        let end = end.map(Bytes::copy_from_slice);
        let Some(span) = Span::between(Bytes::copy_from_slice(start), end) else {
            return Ok(());
        };
        let mut memory = self.engine.memory(self.worker);
        let mut pieces = memory
            .places
            .get(&group)
            .map(|places| places.within(&span))
            .unwrap_or_default()
            .into_iter();
        let mut scan = Scan {
            engine: &self.engine,
            direction,
            depth,
            access,
            visit,
            passed_bytes: 0,
        };
        while let Some(piece) = direction.next(&mut pieces) {
            let flow = scan.piece(&mut memory, &piece);
            if flow
                .map_err(|load| self.engine.request_load(self.worker, load))?
                .is_break()
            {
                break;
            }
        }
        Ok(())
    }

    /// Removed keys that scans walked over until now: what a scan of few keys costs.
    #[cfg(test)]
    pub(crate) fn walked_over(&self) -> u64 {
        self.engine.memory(self.worker).gaps.walked_over
    }

    /// Keys from `start` on will be scanned soon. About `bytes` of them are loaded into the cache on another thread.
    pub fn read_ahead(&self, group: GroupId, start: &[u8], bytes: usize) {
        let Some(span) = Span::between(Bytes::copy_from_slice(start), None) else {
            return;
        };
        let places = self.engine.memory(self.worker).places.get(&group).cloned();
        let pieces = places.map(|places| places.within(&span)).unwrap_or_default();
        let has_room = lock(&self.engine.loads).waiting() < READS_AHEAD_MAX;
        if let Some(piece) = pieces.first().filter(|_| has_room) {
            let (range, direction, depth) = (KeyRange::of(piece), Direction::Forward, Depth::Whole);
            self.engine.request_load(
                self.worker,
                Load::Scan {
                    range,
                    direction,
                    depth,
                    bytes: bytes as u64,
                },
            );
        }
    }

    /// Tells that everything up to and including this entry is reflected in this state. Call it at the end of every
    /// `StateMachine::apply`: a clean stop writes the state out together with this position.
    pub fn mark_applied(&mut self, group: GroupId, applied: EntryId) {
        self.engine.memory(self.worker).mark_applied(group, applied);
    }

    /// The parent's entry that splits it is being applied: from here on the keys in these spans are the child's. They
    /// stay where they are; all other keys of the child are new, and to be written unless the child is [`SplitOutcome::Known`] or
    /// [`SplitOutcome::Forbidden`]. One that is [`SplitOutcome::Born`] is to be frozen with the same cut as its parent and born, by a
    /// `Birth` with this split, in this worker's next batch.
    pub fn split(
        &mut self,
        parent: GroupId,
        child: (GroupId, ReplicaId),
        spans: &[KeySpan<'_>],
    ) -> SplitOutcome {
        let spans = spans_of(spans);
        let (group, replica) = child;
        let outcome = lock(&self.engine.log.index).outcome_of(group, replica);
        let mut memory = self.engine.memory(self.worker);
        if outcome == SplitOutcome::Born {
            let places = memory.places(parent).child(&spans, self.engine.new_slot());
            memory.drop_group(group);
            memory.place(group, Arc::new(places));
        } else if outcome == SplitOutcome::Replayed {
            // Its keys are where the parent has them now. That is elsewhere than before if they came to the parent by a merge, whose replay
            // gave them new room.
            let before = memory.places(group);
            if let Some(own) = before.without(&spans).pieces().first() {
                let places = memory.places(parent).child(&spans, own.slot);
                if places != **before {
                    memory.place(group, Arc::new(places));
                }
            }
        }
        drop(memory);
        self.part_with(parent, &spans);
        outcome
    }

    /// The parent's entry that splits it is being applied, and no child is born of it on this worker: the parent's keys in
    /// these spans are nobody's here.
    pub fn abandon(&mut self, parent: GroupId, spans: &[KeySpan<'_>]) {
        self.part_with(parent, &spans_of(spans));
    }

    /// The group has the keys in these spans from now on, and nothing at them, whatever it had: they were another group's.
    pub fn renew(&mut self, group: GroupId, spans: &[KeySpan<'_>]) {
        let spans = spans_of(spans);
        let slot = self.engine.new_slot();
        let mut memory = self.engine.memory(self.worker);
        let places = memory.places(group).renewed(&spans, slot);
        memory.place(group, Arc::new(places));
    }

    /// The entry that is being applied changes the group's descriptor, and is neither a split nor a change of members. Only a
    /// checkpoint's row brings the new one to the disk: until then a clean stop writes no checkpoint, so that the entry is applied again.
    pub fn note_new_descriptor(&mut self, group: GroupId) {
        self.part_with(group, &[]);
    }

    fn part_with(&mut self, parent: GroupId, spans: &[Span]) {
        let mut memory = self.engine.memory(self.worker);
        let places = memory.places(parent).without(spans);
        memory.place(parent, Arc::new(places));
    }

    /// The worker whose state this is.
    pub fn worker(&self) -> usize {
        self.worker
    }

    /// `Completion::Installed` said that a snapshot is this group's state now: reads and writes go there.
    pub fn install(&mut self, group: GroupId) {
        let places = {
            let index = lock(&self.engine.log.index);
            let log = index.groups.get(&group).expect("what was installed is there");
            Arc::clone(&log.places)
        };
        let mut memory = self.engine.memory(self.worker);
        memory.drop_group(group);
        memory.places.insert(group, places);
    }

    /// The replica was removed from this node: its state is not readable any more.
    pub fn forget(&mut self, group: GroupId) {
        self.engine.memory(self.worker).drop_group(group);
    }

    /// Freezes the memtables: writes from now on belong to the next cut. Call it from `StateMachine::freeze`.
    pub fn freeze(&mut self, cut: CutId) {
        let mut memory = self.engine.memory(self.worker);
        memory.freeze(cut);
        let frozen = memory.frozen.as_ref().map(|frozen| frozen.table.size);
        self.engine.memtable_froze(frozen.unwrap_or_default());
    }
}

impl fmt::Debug for WorkerState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "WorkerState({})", self.worker)
    }
}
