//! Decides which rows the workers keep as hot rows (`state/memtable/hot_rows.rs`), and keeps them within
//! their share of the cache.
//!
//! * **Admission.** While the cache has spare memory, every value that a lookup finds in the runs becomes
//!   hot. In a full cache, and for a key that does not exist, the key must recur (`state/recent_keys.rs`).
//!   Uniform reads of much more data than the cache holds therefore add few rows, and scans add none.
//! * **Checkpoints.** A hot row gets the value that is flushed. A row that was used repeatedly in the
//!   memtable is admitted like the result of a lookup, so that it need not be read back.
//! * **Eviction.** The workers share one budget, so a single busy worker can use all of it. The worker with
//!   the most bytes loses a row when the budget is exhausted.
//! * **Aging.** While blocks miss a full cache, the hot rows that are no longer used return their memory to
//!   the blocks.

use super::Engine;
use crate::database::tables::Head;
use crate::format::slot::Slot;
use crate::seeded::{self, RunBug};
use crate::state::memtable::cpu_cache::prefetch_value;
use crate::state::memtable::hot_rows::{HotEpoch, HotRow, HotUsage};
use crate::state::memtable::layer::Layer;
use crate::state::memtable::{WorkerMemtables, Write};
use crate::state::recent_keys::RecentKeys;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The largest hot row. Longer values are stored outside their blocks, and have a cache of their own.
const ROW_BYTES_MAX: usize = 32 << 10;
/// A hot row takes at most one part in this many of the cache, unless it is shorter than [`SMALL_ROW_BYTES`].
const ROW_SHARE: usize = 512;
const SMALL_ROW_BYTES: usize = 256;

/// The number of rows that are handled under one lock of a worker's memtables. That takes a few microseconds,
/// for which a `RowReader` waits.
const BATCH_ROWS: usize = 16;

/// The state from which the engine decides about the hot rows of all workers.
pub(super) struct HotPolicy {
    usage: Vec<Arc<HotUsage>>,
    recent: RecentKeys,
    row_bytes_max: usize,
    /// The number of the cache's misses at the last aging.
    aged_at_misses: AtomicU64,
}

impl HotPolicy {
    pub(super) fn new(memories: &[WorkerMemtables], cache_bytes: usize) -> HotPolicy {
        let usage = memories.iter().map(|memory| Arc::clone(&memory.hot.usage));
        HotPolicy {
            usage: usage.collect(),
            recent: RecentKeys::new(cache_bytes),
            row_bytes_max: (cache_bytes / ROW_SHARE).clamp(SMALL_ROW_BYTES, ROW_BYTES_MAX),
            aged_at_misses: AtomicU64::new(0),
        }
    }

    /// Returns the memory that the policy itself takes.
    pub(super) fn bytes(&self) -> usize {
        self.recent.bytes()
    }

    /// Returns the number of values that lookups have found among the hot rows.
    pub(super) fn hits(&self) -> u64 {
        let hits = self.usage.iter().map(|usage| usage.hits.load(Ordering::Relaxed));
        hits.sum()
    }
}

impl Engine {
    /// Makes the result of a lookup in the runs a hot row of `worker`, if it is admitted. The lookup must
    /// have missed the memtables in `epoch`. This never waits for the lock of a worker, and the caller must
    /// not hold one.
    pub(crate) fn offer_hot_row(
        &self,
        worker: usize,
        epoch: HotEpoch,
        (slot, key): (Slot, &[u8]),
        found: Option<&Head>,
    ) {
        let value = found.map(|head| &head.bytes[..]);
        let is_whole = found.is_none_or(|head| head.bytes.len() == head.length);
        if !is_whole || !self.is_short(key, value) || !self.admits(slot, key, value.is_some()) {
            // The lookup may have cached filters or indexes, which reduce the share of the hot rows.
            self.make_hot_room(0);
            return;
        }
        let row = HotRow::new(key, value);
        let bytes = row.bytes();
        if self.reserve_hot_bytes(bytes) {
            let memory = self.try_memory(worker);
            if !memory.is_some_and(|mut memory| memory.hot.insert(epoch, slot, row)) {
                self.runs.subtract_hot_bytes(bytes);
            }
        }
    }

    fn is_short(&self, key: &[u8], value: Option<&[u8]>) -> bool {
        HotRow::bytes_for(key, value) <= self.hot.row_bytes_max
    }

    /// Records a use of a key that is not hot, and returns `true` if it should become hot.
    fn admits(&self, slot: Slot, key: &[u8], exists: bool) -> bool {
        // Most keys that do not exist are about to be created, and many of those are never read again.
        exists && self.runs.has_spare_cache() || self.hot.recent.note(slot, key)
    }

    /// Adds the `bytes` of a new row to the memory of the hot rows. Returns `false` if they do not fit.
    fn reserve_hot_bytes(&self, bytes: usize) -> bool {
        let fits = self.make_hot_room(bytes);
        if fits {
            self.runs.add_hot_bytes(bytes);
        }
        fits
    }

    /// Evicts a limited number of hot rows, and returns `true` if `bytes` more then fit. Never waits for a
    /// lock.
    fn make_hot_room(&self, bytes: usize) -> bool {
        for _ in 0..BATCH_ROWS {
            if self.runs.has_hot_room(bytes) {
                return true;
            }
            let bytes_of = |worker: &usize| self.hot.usage[*worker].bytes.load(Ordering::Relaxed);
            let largest = (0..self.options.workers).max_by_key(bytes_of);
            let memory = largest.and_then(|worker| self.try_memory(worker));
            let Some(evicted) = memory.and_then(|mut memory| memory.hot.evict()) else {
                return false;
            };
            self.runs.subtract_hot_bytes(evicted.bytes());
        }
        false
    }

    /// Brings the hot rows up to date with the frozen memtables, which must not have been dropped yet
    /// (invariant S19).
    pub(super) fn refresh_hot_rows(&self) {
        for worker in 0..self.options.workers {
            let Some(frozen) = self.unsettled_memory(worker).frozen.clone() else {
                continue;
            };
            let mut slots = Vec::from_iter(&frozen.table.slots);
            slots.sort_by_key(|(slot, _)| **slot);
            for (slot, pairs) in slots {
                // The oldest layer comes first, so that the newest write to a key prevails.
                for layer in pairs.layers().rev() {
                    self.refresh_layer(worker, *slot, layer);
                }
            }
        }
    }

    fn refresh_layer(&self, worker: usize, slot: Slot, layer: &Layer) {
        // No lookup adds a row that the frozen memtable hides, so this stays true for the keys of the layer.
        let may_be_hot = self.unsettled_memory(worker).hot.has_slot(slot);
        let mut writes = layer.writes().filter(|(_, is_reused)| may_be_hot || *is_reused);
        let mut batch = Vec::new();
        loop {
            batch.extend(writes.by_ref().take(BATCH_ROWS));
            if batch.is_empty() {
                return;
            }
            self.refresh_batch(worker, slot, &batch);
            batch.clear();
        }
    }

    /// Replaces the hot rows of `writes`, each of which has a flag that is set if it was reused in the
    /// memtable. Rows are copied and freed while the worker's lock is released.
    fn refresh_batch(&self, worker: usize, slot: Slot, writes: &[(Write<'_>, bool)]) {
        let mut old_rows = Vec::with_capacity(writes.len());
        let mut memory = self.unsettled_memory(worker);
        let epoch = memory.hot.epoch();
        memory.hot.prefetch(slot, writes.iter().map(|((key, _), _)| *key));
        for ((key, value), _) in writes {
            let is_skipped = value.is_none() && seeded::is_on(RunBug::DeleteKeepsHotRow);
            old_rows.push(if is_skipped {
                None
            } else {
                memory.hot.remove(slot, key)
            });
        }
        drop(memory);
        self.runs
            .subtract_hot_bytes(old_rows.iter().flatten().map(HotRow::bytes).sum());

        // The values are scattered over the heap, so let their cache misses overlap.
        for (((_, value), _), old) in writes.iter().zip(&old_rows) {
            if let (Some(value), Some(_)) = (value, old) {
                prefetch_value(value);
            }
        }
        let mut new_rows = Vec::with_capacity(writes.len());
        for (((key, value), is_reused), old) in writes.iter().zip(old_rows) {
            // A deleted key is dropped, because most are never read again.
            let value = value.as_deref();
            if value.is_some()
                && self.is_short(key, value)
                && (old.is_some() || *is_reused && self.admits(slot, key, true))
                && self.reserve_hot_bytes(HotRow::bytes_for(key, value))
            {
                new_rows.push(HotRow::new(key, value));
            }
        }
        if new_rows.is_empty() {
            return;
        }

        let mut memory = self.unsettled_memory(worker);
        for row in new_rows {
            let bytes = row.bytes();
            if !memory.hot.insert(epoch, slot, row) {
                self.runs.subtract_hot_bytes(bytes);
            }
        }
    }

    /// Evicts the hot rows that were not used lately, if blocks are competing for the memory. Eviction makes
    /// one round through the rows while the cache misses as often as a recent key is remembered.
    pub(crate) fn age_hot_rows(&self) {
        let misses = self.runs.misses.load(Ordering::Relaxed);
        let new_misses = misses.saturating_sub(self.hot.aged_at_misses.swap(misses, Ordering::Relaxed));
        if new_misses == 0 || self.runs.has_spare_cache() {
            return;
        }
        let window = self.hot.recent.window();
        for worker in 0..self.options.workers {
            let rows = self.unsettled_memory(worker).hot.count() as u64;
            let visits = (rows * new_misses.min(window)).div_ceil(window) as usize;
            for done in (0..visits).step_by(BATCH_ROWS) {
                let mut memory = self.unsettled_memory(worker);
                let batch = 0..BATCH_ROWS.min(visits - done);
                let evicted = Vec::from_iter(batch.filter_map(|_| memory.hot.visit_next()));
                drop(memory);
                self.runs
                    .subtract_hot_bytes(evicted.iter().map(HotRow::bytes).sum());
            }
        }
    }
}
