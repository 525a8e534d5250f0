//! Provides the key-value interface through which a worker's state machine reads and writes its groups.
//!
//! Writes go to the worker's active memtable. Reads check the active memtable, then the frozen one, then the
//! hot rows, and then the stored runs. A checkpoint later writes the memtables to disk.
//!
//! Each read has a form that waits for the disk, and a `try_` form that queues a background read (a *load*)
//! instead. See `engine/read_pool.rs`.

use super::scan::{Scan, Visit, VisitHeads};
use super::write_counts::WriteCounts;
use crate::database::tables::Head;
use crate::engine::Engine;
use crate::engine::lookups::LookupError;
use crate::format::slot::Slot;
use crate::format::span::Span;
use crate::limits::{FORK_LOADS_MAX, SHARED_VALUE_COPY_BYTES_MAX};
use crate::log::index::lifecycle::SplitOutcome;
use crate::runs::{Access, Depth, Direction, KeyRange, Version};
use crate::seeded::{self, RunBug};
use crate::snapshot::pin::Pin;
use crate::state::loads::Load;
use crate::state::memtable::cpu_cache::PREFETCHED_ROWS_MAX;
use crate::state::memtable::forks::ForkWrites;
use crate::state::memtable::relocation::ReleasedRows;
use crate::state::memtable::{MemtableLookup, Size, WorkerMemtables};
use crate::state::pins::PinnedRows;
use bytes::Bytes;
use multiraft::{CutId, EntryId, GroupId, LoadId, ReplicaId};
use parking_lot::{Mutex, MutexGuard};
use std::fmt;
use std::sync::Arc;

const WAITS: &str = "a read that may wait never misses";
const FORK_LIMIT: &str = "a fork can only read and write rows";

/// A key range `(start, end)` that includes `start` and excludes `end`. An `end` of `None` is unbounded.
pub type KeySpan<'a> = (&'a [u8], Option<&'a [u8]>);

fn spans_of(spans: &[KeySpan<'_>]) -> Vec<Span> {
    let copy = |&(start, end): &KeySpan<'_>| Span::copied(start, end).expect("a split moves some keys");
    spans.iter().map(copy).collect()
}

/// The applied state of one worker's groups. Each group is an ordered map from byte keys to byte values.
///
/// A group that does not exist reads as empty.
pub struct WorkerState {
    engine: Arc<Engine>,
    worker: usize,
    copies_shared_values: bool,
    /// The memtables that replace those of the worker, if this is the state of a fork.
    forked: Option<Box<Mutex<WorkerMemtables>>>,
    write_counts: WriteCounts,
}

impl WorkerState {
    pub(crate) fn new(engine: Arc<Engine>, worker: usize) -> WorkerState {
        WorkerState {
            engine,
            worker,
            copies_shared_values: true,
            forked: None,
            write_counts: WriteCounts::default(),
        }
    }

    /// Returns the state of a new fork of `group`.
    pub(super) fn fork(&mut self, group: GroupId) -> WorkerState {
        let memory = self.worker_memory().fork(group);
        WorkerState {
            engine: Arc::clone(&self.engine),
            forked: Some(Box::new(Mutex::new(memory))),
            write_counts: WriteCounts::default(),
            ..*self
        }
    }

    /// Returns the engine and the memtables of a fork.
    pub(super) fn into_forked(self) -> (Arc<Engine>, WorkerMemtables) {
        let forked = self.forked.expect("the state belongs to a fork");
        (self.engine, std::mem::take(&mut forked.lock()))
    }

    /// Locks the memtables that hold this state's rows.
    fn memory(&self) -> MutexGuard<'_, WorkerMemtables> {
        match &self.forked {
            Some(forked) => forked.lock(),
            None => self.engine.memory(self.worker),
        }
    }

    /// Locks the memtables as `memory` does, for a caller that reads no rows or handles deferred rows itself, as
    /// lookups, writes and scans do.
    fn unsettled_memory(&self) -> MutexGuard<'_, WorkerMemtables> {
        match &self.forked {
            Some(forked) => forked.lock(),
            None => self.engine.unsettled_memory(self.worker),
        }
    }

    /// Locks the worker's memtables, for an operation that a fork cannot perform.
    fn worker_memory(&self) -> MutexGuard<'_, WorkerMemtables> {
        assert!(self.forked.is_none(), "{FORK_LIMIT}");
        self.engine.memory(self.worker)
    }

    /// Adds a write to the size of the store's memtables. The writes of a fork are added when they are joined.
    fn count_growth(&self, grown: Size) {
        if self.forked.is_none() {
            self.engine.memtable_grew(grown);
        }
    }

    /// Makes a fork run queued loads itself while there are many. Loads start in order, so thousands of a fork's
    /// loads would delay every cold read of the node.
    fn limit_loads_of_fork(&self) {
        while self.forked.is_some() && self.engine.loads.lock().waiting() >= FORK_LOADS_MAX {
            self.engine.load_once();
        }
    }

    /// Queues the `load` of a scan that has missed the cache in `version`, and returns its ID.
    fn request_scan(&self, version: &Version, load: Load) -> LoadId {
        if let Load::Scan { range, direction, .. } = &load {
            self.engine.request_seeks(self.worker, version, range, *direction);
        }
        self.limit_loads_of_fork();
        self.engine.request_load(self.worker, load)
    }

    /// Returns a state that never copies a value, for a caller that stores no slices of larger buffers.
    /// [`put`](Self::put) cannot distinguish a value of [`Bytes::from_owner`] from such a slice.
    #[must_use]
    pub fn without_copies(mut self) -> WorkerState {
        self.copies_shared_values = false;
        self
    }

    /// Returns `value`, or a copy if it is small and shares its buffer, which may be a whole log record.
    fn unshared(&self, value: Bytes) -> Bytes {
        if self.copies_shared_values && value.len() <= SHARED_VALUE_COPY_BYTES_MAX && !value.is_unique() {
            return Bytes::copy_from_slice(&value);
        }
        value
    }

    /// Returns the value of a key, or `None` if the key does not exist. May wait for the disk.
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
    ///
    /// If the value is not cached, queues a background read (a load) and returns its ID. Repeat the read once
    /// [`loaded`](Self::loaded) has reached that ID, or [`take_loaded`](Self::take_loaded) has returned it. Reads
    /// of one key share a load. The value may have left the memory again by the time of the retry, so a caller
    /// should eventually fall back to [`get`](Self::get).
    pub fn try_get(&self, group: GroupId, key: &[u8]) -> Result<Option<Bytes>, LoadId> {
        Ok(self
            .read(group, key, Depth::Whole, Access::CacheOnly)?
            .map(|value| value.bytes))
    }

    /// Returns the beginning and the length of a key's value without waiting for the disk.
    ///
    /// # Errors
    ///
    /// Returns the ID of a queued load if the row is not cached. See [`try_get`](Self::try_get).
    pub fn try_head(&self, group: GroupId, key: &[u8]) -> Result<Option<Head>, LoadId> {
        self.read(group, key, Depth::Head, Access::CacheOnly)
    }

    /// Returns the ID of the newest load that has completed together with all older ones.
    ///
    /// If this worker has later loads, the store wakes it once when one of them completes or the value advances,
    /// by sending a `Completion::Checkpointed` without rows.
    pub fn loaded(&self) -> LoadId {
        self.engine.loads.lock().check(self.worker)
    }

    /// Returns this worker's loads that have completed before an older one. Each is returned at most once. Call it
    /// after [`loaded`](Self::loaded), so that a slow load does not delay the reads that wait for later ones.
    pub fn take_loaded(&self) -> Vec<LoadId> {
        self.engine.loads.lock().take_ahead(self.worker)
    }

    /// Returns one ID that completes when all of this worker's `loads` have completed, or `None` if the list is
    /// empty. A caller of [`take_loaded`](Self::take_loaded) needs it to wait for several rows.
    pub fn join_loads(&self, loads: &[LoadId]) -> Option<LoadId> {
        match loads {
            [] => None,
            [load] => Some(*load),
            _ => Some(self.engine.loads.lock().join(self.worker, loads)),
        }
    }

    /// Returns `true` if a `try_` read can miss the cache. That is impossible while no rows are stored on
    /// disk.
    pub fn may_miss(&self) -> bool {
        self.engine.runs.shape().parts > 0
    }

    fn read(&self, group: GroupId, key: &[u8], depth: Depth, access: Access) -> Result<Option<Head>, LoadId> {
        let memory = self.unsettled_memory();
        let Some(slot) = memory.places.get(&group).and_then(|places| places.slot_of(key)) else {
            return Ok(None);
        };
        let found = memory.find(slot, key);
        self.resolve(memory, (slot, key), found, (depth, access))
    }

    /// Completes a lookup, by reading the stored runs if the key was not in memory. Releases the
    /// memtable lock before it reads.
    fn resolve(
        &self,
        memory: MutexGuard<'_, WorkerMemtables>,
        (slot, key): (Slot, &[u8]),
        found: MemtableLookup,
        (depth, access): (Depth, Access),
    ) -> Result<Option<Head>, LoadId> {
        if let MemtableLookup::Known(value) = found {
            return Ok(value.map(Head::from));
        }
        let version = Arc::clone(memory.version());
        let epoch = memory.hot.epoch();
        drop(memory);
        let stored = slot.lookup_key(key);
        let found = self.engine.look_up(self.worker, &version, &stored, depth, access);
        // A fork reads an older version than its worker. Without runs, a lookup is as cheap as a hot row.
        if let Ok(found) = &found
            && self.forked.is_none()
            && version.has_runs()
        {
            self.engine
                .offer_hot_row(self.worker, epoch, (slot, key), found.as_ref());
        }
        found.map_err(|error| match error {
            LookupError::Miss(load) => {
                self.limit_loads_of_fork();
                self.engine.request_key(self.worker, load)
            }
            LookupError::Broken(broken) => self.engine.broken("read the state", broken),
        })
    }

    /// Sets the value of a key.
    ///
    /// The store keeps `value` until the next checkpoint. It copies a value of up to 64 KiB that shares its
    /// buffer with another `Bytes`. Any other slice of a larger buffer keeps that whole buffer allocated.
    ///
    /// # Panics
    ///
    /// Panics if the group does not exist on this worker, or if a split has removed the key from the group.
    pub fn put(&mut self, group: GroupId, key: &[u8], value: Bytes) {
        self.write_counts.note(key);
        let written = self
            .unsettled_memory()
            .write(group, key, Some(self.unshared(value)));
        self.count_growth(written.grown);
    }

    /// Sets a key like [`put`](Self::put), but is cheaper for a short row that each group overwrites very often.
    ///
    /// Reads and checkpoints see no difference. It saves work only if all calls on this worker use the same key, and
    /// the value usually keeps its length.
    ///
    /// # Panics
    ///
    /// Panics if the group does not exist on this worker, or if a split has removed the key from the group.
    pub fn put_deferred(&mut self, group: GroupId, key: &[u8], value: &[u8]) {
        if self.forked.is_some() {
            // A fork delivers only its memtable.
            return self.put(group, key, Bytes::copy_from_slice(value));
        }
        let grown = self.unsettled_memory().write_deferred(group, key, value);
        self.count_growth(grown);
    }

    /// Sets a key like [`put`](Self::put), and returns its previous value. One search serves both.
    ///
    /// # Panics
    ///
    /// Panics if the group does not exist on this worker, or if a split has removed the key from the group.
    pub fn replace(&mut self, group: GroupId, key: &[u8], value: Bytes) -> Option<Bytes> {
        let old = self.exchange(group, key, value, Depth::Whole, Access::Blocking);
        old.expect(WAITS).map(|old| old.bytes)
    }

    /// Sets a key like [`put`](Self::put), and returns the beginning and the length of its previous value.
    ///
    /// # Panics
    ///
    /// Panics if the group does not exist on this worker, or if a split has removed the key from the group.
    pub fn replace_head(&mut self, group: GroupId, key: &[u8], value: Bytes) -> Option<Head> {
        let old = self.exchange(group, key, value, Depth::Head, Access::Blocking);
        old.expect(WAITS)
    }

    /// Sets a key like [`replace_head`](Self::replace_head), without waiting for the disk.
    ///
    /// # Errors
    ///
    /// Writes nothing and returns the ID of a queued load if the previous row is not cached. See
    /// [`try_get`](Self::try_get).
    ///
    /// # Panics
    ///
    /// Panics if the group does not exist on this worker, or if a split has removed the key from the group.
    pub fn try_replace_head(
        &mut self,
        group: GroupId,
        key: &[u8],
        value: Bytes,
    ) -> Result<Option<Head>, LoadId> {
        self.exchange(group, key, value, Depth::Head, Access::CacheOnly)
    }

    /// Sets a key and returns its previous value, with one search of the layer that receives the write.
    fn exchange(
        &mut self,
        group: GroupId,
        key: &[u8],
        value: Bytes,
        depth: Depth,
        access: Access,
    ) -> Result<Option<Head>, LoadId> {
        self.write_counts.note(key);
        let mut memory = self.unsettled_memory();
        let row = memory.reserve(group, key);
        let mut older = None;
        if !row.is_written {
            let found = memory.find_below_top(row.slot, key);
            if let MemtableLookup::Known(value) = found {
                older = value.map(Head::from);
            } else {
                // The lookup releases the lock, because leased reads fail while it is held.
                older = self.resolve(memory, (row.slot, key), found, (depth, access))?;
                memory = self.unsettled_memory();
            }
        }
        let written = memory.fill(&row, key, Some(self.unshared(value)));
        drop(memory);
        self.count_growth(written.grown);
        Ok(written.replaced.map(Head::from).or(older))
    }

    /// Returns a number that changes whenever `key` is set in any group of this worker, except by
    /// [`put_deferred`](Self::put_deferred). It may also change at other times, and differs between workers.
    pub fn write_count(&self, key: &[u8]) -> u64 {
        self.write_counts.of(key)
    }

    /// Deletes a key. The key need not exist.
    ///
    /// # Panics
    ///
    /// Panics if the group does not exist on this worker, or if a split has removed the key from the group.
    pub fn delete(&mut self, group: GroupId, key: &[u8]) {
        let mut memory = self.unsettled_memory();
        let row = memory.reserve(group, key);
        // A key that only the top layer has held needs no tombstone. Scans would otherwise pass one for each member that
        // has come and gone since the last checkpoint.
        let is_only_in_top = row.is_written
            && match memory.find_below_top(row.slot, key) {
                MemtableLookup::Known(older) => older.is_none(),
                MemtableLookup::Unknown if !memory.version().has_runs() => true,
                MemtableLookup::Unknown => {
                    let version = Arc::clone(memory.version());
                    // Leased reads fail while the lock is held. A checkpoint that ends meanwhile only moves older rows.
                    MutexGuard::unlocked(&mut memory, || self.is_known_absent(&version, row.slot, key))
                }
            };
        if is_only_in_top || (row.is_written && seeded::is_on(RunBug::DeleteUncoversOlderRow)) {
            return memory.unwrite(&row, key);
        }
        let written = memory.fill(&row, key, None);
        drop(memory);
        self.count_growth(written.grown);
    }

    /// Returns `true` if the cache shows that `version` has no value for `key`.
    fn is_known_absent(&self, version: &Version, slot: Slot, key: &[u8]) -> bool {
        let stored = slot.lookup_key(key);
        let runs = &self.engine.runs;
        let found = runs.get_from(version, &stored, Depth::Head, Access::CacheOnly, &mut 0);
        matches!(found, Ok(None))
    }

    /// Visits the keys in `[start, end)` in byte order, until the visitor breaks. An `end` of `None` is
    /// unbounded.
    ///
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

    /// Visits keys as [`scan`](Self::scan) does, with the beginnings of their values. The rest of a large
    /// value is not read.
    pub fn scan_heads(&self, group: GroupId, start: &[u8], end: Option<&[u8]>, visit: &mut VisitHeads<'_>) {
        let how = (Direction::Forward, Depth::Head, Access::Blocking);
        self.walk(group, (start, end), how, visit).expect(WAITS);
    }

    /// Visits keys as [`scan`](Self::scan) does, without waiting for the disk.
    ///
    /// # Errors
    ///
    /// Returns the ID of a queued load if the next row is not cached. The visitor may have seen some keys
    /// already. See [`try_get`](Self::try_get). The load reads eight times as much as the scan had passed, so
    /// a long scan needs only a few attempts.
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
    ///
    /// Returns the ID of a queued load if the next row is not cached. See [`try_scan`](Self::try_scan).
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
    ///
    /// Returns the ID of a queued load if the next row is not cached. See [`try_scan`](Self::try_scan).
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
        let Some(span) = Span::copied(start, end) else {
            return Ok(());
        };
        let mut memory = self.unsettled_memory();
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
            deleted_keys_max: u64::MAX,
        };
        while let Some(piece) = direction.next(&mut pieces) {
            let flow = scan.piece(&mut memory, &piece);
            if flow
                .map_err(|load| self.request_scan(memory.version(), load))?
                .is_break()
            {
                break;
            }
        }
        Ok(())
    }

    /// Captures the group's rows in `span` as they are now, so that other threads can read them later.
    ///
    /// The call does not use the disk. It copies the keys in `span` that were written since the last freeze,
    /// and shares everything else. The number of pins and their lifetime are not limited.
    pub fn pin(&self, group: GroupId, span: KeySpan<'_>) -> Pin {
        let span = Span::copied(span.0, span.1);
        let rows = PinnedRows::capture(&self.memory(), group, span.as_ref());
        Pin::new(&self.engine, group, rows)
    }

    /// Returns the number of deleted keys that scans have passed so far. Tests use it to measure the cost of
    /// short scans.
    #[cfg(test)]
    pub(crate) fn walked_over(&self) -> u64 {
        self.memory().gaps.walked_over
    }

    /// Loads about `bytes` of the group's rows from `start` into the cache, on another thread. Call it when
    /// those keys will be scanned soon. Does nothing if too many loads are queued.
    pub fn read_ahead(&self, group: GroupId, start: &[u8], bytes: usize) {
        let Some(span) = Span::copied(start, None) else {
            return;
        };
        let places = self.unsettled_memory().places.get(&group).cloned();
        let pieces = places.map(|places| places.within(&span)).unwrap_or_default();
        if let Some(piece) = pieces.first().filter(|_| self.engine.may_read_ahead()) {
            let range = KeyRange::of(piece);
            let direction = Direction::Forward;
            let depth = Depth::Whole;
            let load = Load::Scan {
                range,
                direction,
                depth,
                bytes: bytes as u64,
            };
            self.limit_loads_of_fork();
            self.engine.request_load(self.worker, load);
        }
    }

    /// Loads the bookkeeping of `groups` into the processor's cache, because they are about to be written. It reads no
    /// rows, changes no result, and ignores groups that do not exist.
    pub fn prefetch(&self, groups: &[GroupId]) {
        self.unsettled_memory().prefetch(groups);
    }

    /// Loads those rows of `keys` that are in memory into the processor's cache, because they are about to be read. That is
    /// several times faster for many keys together than for each alone. It changes no result.
    pub fn prefetch_rows(&self, group: GroupId, keys: impl Iterator<Item: AsRef<[u8]>>) {
        let mut keys = keys.map(|key| (group, key)).peekable();
        while keys.peek().is_some() {
            self.unsettled_memory()
                .prefetch_rows(keys.by_ref().take(PREFETCHED_ROWS_MAX));
        }
    }

    /// Adds the writes of a [`Fork`](crate::internal::Fork) to its group, as if they had been made here and
    /// now. Only a small number of rows is copied. The group must not have been written since the fork was
    /// created.
    ///
    /// # Panics
    ///
    /// Panics if the group does not exist on this worker, or if its key ranges or its snapshot have changed.
    pub fn join(&mut self, writes: ForkWrites) {
        self.write_counts.reset();
        let grown = self.worker_memory().join(writes);
        self.engine.memtable_grew(grown);
    }

    /// Records that the state includes all entries of `group` up to and including `applied`.
    ///
    /// Call it at the end of every `StateMachine::apply`, because a clean shutdown stores the state together
    /// with this position.
    ///
    /// # Panics
    ///
    /// Panics if the group does not exist on this worker, or if `applied` is lower than a position that was
    /// marked since the last freeze.
    pub fn mark_applied(&mut self, group: GroupId, applied: EntryId) {
        assert!(self.forked.is_none(), "{FORK_LIMIT}");
        self.unsettled_memory().mark_applied(group, applied);
    }

    /// Transfers the keys in `spans` from `parent` to `child`. Call it while applying the parent's split
    /// entry.
    ///
    /// No rows are copied. The child has no keys outside `spans`, and the caller must write those that it
    /// needs, unless the outcome is [`SplitOutcome::Known`] or [`SplitOutcome::Forbidden`].
    ///
    /// If the outcome is [`SplitOutcome::Born`], the caller must freeze the child in the same cut as its
    /// parent. It must also create the child in this worker's next batch, with a `Birth` that names this
    /// split.
    ///
    /// # Panics
    ///
    /// Panics if a span is empty, or if `parent` does not exist on this worker.
    pub fn split(
        &mut self,
        parent: GroupId,
        child: (GroupId, ReplicaId),
        spans: &[KeySpan<'_>],
    ) -> SplitOutcome {
        let spans = spans_of(spans);
        let (group, replica) = child;
        let outcome = self.engine.log.index.lock().outcome_of(group, replica);
        let mut memory = self.worker_memory();
        if outcome == SplitOutcome::Born {
            let places = memory.places(parent).child(&spans, self.engine.new_slot());
            memory.drop_group(group);
            memory.place(group, Arc::new(places));
        } else if outcome == SplitOutcome::Replayed {
            // The child's keys are in the slots that the parent uses for them now. These differ from the
            // recorded slots if the parent got the keys through a range merge, because replaying the merge
            // assigns a new slot.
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

    /// Removes the keys in `spans` from `parent` without giving them to a child. Call it while applying a
    /// split entry that creates no child on this worker.
    ///
    /// # Panics
    ///
    /// Panics if a span is empty, or if `parent` does not exist on this worker.
    pub fn abandon(&mut self, parent: GroupId, spans: &[KeySpan<'_>]) {
        self.part_with(parent, &spans_of(spans));
    }

    /// Adds `spans` to the keys of `group` as empty ranges, and discards any rows that the group had in them.
    /// Call it when the group takes over key ranges from another group, or to delete many keys at once. It reads no
    /// row, and the disk space returns after the next checkpoint.
    ///
    /// # Panics
    ///
    /// Panics if a span is empty, or if the group does not exist on this worker.
    pub fn renew(&mut self, group: GroupId, spans: &[KeySpan<'_>]) {
        self.write_counts.reset();
        let spans = spans_of(spans);
        let slot = self.engine.new_slot();
        let mut memory = self.worker_memory();
        let before = Arc::clone(memory.places(group));
        let discarded = spans.iter().flat_map(|span| before.within(span));
        memory.active.discarded.extend(discarded);
        memory.place(group, Arc::new(before.renewed(&spans, slot)));
    }

    /// Records that the entry being applied changes the group's descriptor. Splits and membership changes do
    /// not need this call.
    ///
    /// Only a regular checkpoint stores the new descriptor. Until one has, a clean shutdown skips its final
    /// checkpoint, so that the next start applies the entry again.
    ///
    /// # Panics
    ///
    /// Panics if the group does not exist on this worker.
    pub fn note_new_descriptor(&mut self, group: GroupId) {
        self.part_with(group, &[]);
    }

    fn part_with(&mut self, parent: GroupId, spans: &[Span]) {
        let mut memory = self.worker_memory();
        let places = memory.places(parent).without(spans);
        memory.place(parent, Arc::new(places));
    }

    /// Returns the index of the worker that owns this state.
    pub fn worker(&self) -> usize {
        self.worker
    }

    /// Switches the group's reads and writes to the snapshot that was installed. Call it after
    /// `Completion::Installed`.
    ///
    /// # Panics
    ///
    /// Panics if the group does not exist in the store.
    pub fn install(&mut self, group: GroupId) {
        self.write_counts.reset();
        let places = {
            let index = self.engine.log.index.lock();
            let log = index
                .groups
                .get(&group)
                .expect("an installed group is in the log index");
            Arc::clone(&log.places)
        };
        let mut memory = self.worker_memory();
        memory.drop_group(group);
        memory.places.insert(group, places);
    }

    /// Discards the group's state, which cannot be read afterwards. Call it when the replica has been removed
    /// from this node.
    pub fn forget(&mut self, group: GroupId) {
        self.worker_memory().drop_group(group);
    }

    /// Removes the group from this worker, and returns its writes since the last checkpoint. Call it from
    /// `Relocations::release`.
    ///
    /// If no worker [adopts](Self::adopt) the rows, the next start applies their entries again.
    ///
    /// # Panics
    ///
    /// Panics if the group does not exist on this worker, if the worker has a frozen memtable, or if the
    /// group has changed its key ranges or joined a fork since the last freeze. `RaftStorage::may_relocate`
    /// rules that out.
    pub fn release(&mut self, group: GroupId) -> ReleasedRows {
        let (rows, size) = self.worker_memory().release(group);
        self.engine.memtable_shrank(size);
        rows
    }

    /// Continues a group that another worker of the same store has [released](Self::release). Call it from
    /// `Relocations::adopt`.
    ///
    /// # Panics
    ///
    /// Panics if the group exists on this worker.
    pub fn adopt(&mut self, rows: ReleasedRows) {
        self.write_counts.reset();
        let grown = self.worker_memory().adopt(rows);
        self.engine.memtable_grew(grown);
    }

    /// Freezes the active memtable for the checkpoint `cut`. Later writes belong to the next cut. Call it
    /// from `StateMachine::freeze`.
    ///
    /// # Panics
    ///
    /// Panics if the memtable of the previous cut has not been stored yet.
    pub fn freeze(&mut self, cut: CutId) {
        if seeded::is_on(RunBug::FreezeDropsDeferredRows) {
            self.unsettled_memory().deferred = Default::default();
        }
        let mut memory = self.worker_memory();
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
