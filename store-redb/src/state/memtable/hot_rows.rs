//! Caches the stored rows that one worker reads often, so that reading them costs as little as reading a
//! memtable.
//!
//! The rows lie under the lock of the worker's memtables, and a lookup checks them after the frozen memtable.
//! A write does not touch them, because the memtables hide the old row. Invariant S19 says that a hot row
//! equals the row in the runs, unless a memtable hides it or no group of this worker maps its key. Only a
//! flush changes a row that a group maps, so three rules suffice:
//!
//! 1. A checkpoint replaces or removes the hot rows that a frozen memtable hides, before it drops that
//!    memtable.
//! 2. A worker forgets the hot rows of a slot when it adopts a group, because another worker may have flushed
//!    them.
//! 3. A lookup releases the lock while it searches the runs. Its result is rejected if a new [`HotEpoch`] has
//!    begun meanwhile, because rule 1 or 2 would miss it.
//!
//! Eviction uses the second-chance algorithm. Its order does not depend on the hash, which has a random
//! secret. `engine/hot_rows.rs` decides which rows are added, and when rows are evicted.

use super::cpu_cache::{PREFETCHED_ROWS_MAX, prefetch_value};
use super::hash_index::{HashIndex, hash_of};
use crate::format::slot::Slot;
use crate::seeded::{self, RunBug};
use bytes::Bytes;
use multiraft::internal::layout::prefetch;
use rustc_hash::FxHashMap;
use smallvec::SmallVec;
use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

/// The memory that a hot row takes in addition to its key and value. Its entry takes 64 bytes, the index 11
/// to 21, and the reference count and the padding of its buffer the rest.
const ROW_OVERHEAD_BYTES: usize = 128;

/// The number of entries in a chunk. Growth never copies more than one chunk.
const CHUNK_ENTRIES: usize = 1024;

/// The number of rows that one eviction spares at most, which limits the time for which it holds the lock.
const SECOND_CHANCES_MAX: usize = 64;

/// A copy of a row, which shares no buffer with a block or a memtable.
pub(crate) struct HotRow {
    /// The key followed by the value, so that comparing the key also loads the start of the value.
    buffer: Bytes,
    key_length: u32,
    /// Whether the key exists.
    has_value: bool,
}

impl HotRow {
    /// Copies a row. A `value` of `None` records that the key does not exist.
    pub(crate) fn new(key: &[u8], value: Option<&[u8]>) -> HotRow {
        HotRow {
            buffer: [key, value.unwrap_or_default()].concat().into(),
            key_length: u32::try_from(key.len()).expect("a key is shorter than 4 GiB"),
            has_value: value.is_some(),
        }
    }

    /// Returns the memory that a copy of this row would take.
    pub(crate) fn bytes_for(key: &[u8], value: Option<&[u8]>) -> usize {
        ROW_OVERHEAD_BYTES + key.len() + value.map_or(0, <[u8]>::len)
    }

    pub(crate) fn bytes(&self) -> usize {
        ROW_OVERHEAD_BYTES + self.buffer.len()
    }

    fn key(&self) -> &[u8] {
        &self.buffer[..self.key_length as usize]
    }
}

struct HotEntry {
    row: HotRow,
    /// The generation of the row's slot when the row was added.
    generation: u64,
    hash: u32,
    /// Whether a lookup has found the row since eviction last visited it.
    is_used: Cell<bool>,
}

/// A period in which a worker neither freezes a memtable nor forgets hot rows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct HotEpoch(u64);

/// The figures of one worker's hot rows that other threads read without the lock. They fill a cache line, so
/// that the workers do not share one.
#[derive(Debug, Default)]
#[repr(align(64))]
pub(crate) struct HotUsage {
    pub(crate) bytes: AtomicUsize,
    /// The number of lookups that have found a value, and would otherwise have read a block.
    pub(crate) hits: AtomicU64,
}

/// The hot rows of one worker.
#[derive(Default)]
pub(crate) struct HotRows {
    /// The current generation of each slot that has hot rows. Generations are unique across slots, and a row
    /// is found only through its generation. Forgetting a slot therefore takes constant time, and its rows
    /// wait for eviction.
    generations: FxHashMap<Slot, u64>,
    /// The slot and the number of rows of each generation that has rows.
    members: FxHashMap<u64, (Slot, usize)>,
    last_generation: u64,
    /// The entries, without holes, in the order in which eviction visits them.
    chunks: Vec<Vec<HotEntry>>,
    count: usize,
    /// The position of each entry.
    index: HashIndex<u32>,
    /// The position that eviction visits next.
    hand: usize,
    epoch: HotEpoch,
    pub(crate) usage: Arc<HotUsage>,
}

/// Returns the hash in a generation for the `hash` of a key. Thousands of slots may have the same key.
fn hash_in(generation: u64, hash: u32) -> u32 {
    hash ^ (generation.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) as u32
}

impl HotRows {
    /// Returns the value of `key` if its row is hot. The inner `None` means that the key does not exist.
    pub(super) fn get(&self, slot: Slot, key: &[u8]) -> Option<Option<Bytes>> {
        let entry = self.entry(self.position(slot, key)?);
        if !entry.is_used.get() {
            // Write only if necessary, because threads on other cores read the same entries.
            entry.is_used.set(true);
        }
        if !entry.row.has_value {
            return Some(None);
        }
        // The lock excludes other writers, so the counter needs no atomic addition.
        let hits = &self.usage.hits;
        hits.store(hits.load(Ordering::Relaxed) + 1, Ordering::Relaxed);
        Some(Some(entry.row.buffer.slice(key.len()..)))
    }

    pub(crate) fn epoch(&self) -> HotEpoch {
        self.epoch
    }

    pub(crate) fn count(&self) -> usize {
        self.count
    }

    /// Returns `false` if no row of `slot` is hot.
    pub(crate) fn has_slot(&self, slot: Slot) -> bool {
        self.generations.contains_key(&slot)
    }

    /// Adds a `row` that was current in `epoch`. Returns `false` if that epoch has ended, or if the key is
    /// already hot.
    pub(crate) fn insert(&mut self, epoch: HotEpoch, slot: Slot, row: HotRow) -> bool {
        let is_current = epoch == self.epoch || seeded::is_on(RunBug::HotRowOutlivesEpoch);
        let Ok(position) = u32::try_from(self.count) else {
            return false;
        };
        if !is_current || self.position(slot, row.key()).is_some() {
            return false;
        }
        let generation = *self.generations.entry(slot).or_insert_with(|| {
            self.last_generation += 1;
            self.last_generation
        });
        self.members.entry(generation).or_insert((slot, 0)).1 += 1;
        self.usage.bytes.fetch_add(row.bytes(), Ordering::Relaxed);
        let hash = hash_in(generation, hash_of(row.key()));
        self.index.insert(hash, position);
        if self.count.is_multiple_of(CHUNK_ENTRIES) {
            self.chunks.push(Vec::new());
        }
        self.chunks[self.count / CHUNK_ENTRIES].push(HotEntry {
            row,
            generation,
            hash,
            is_used: Cell::new(false),
        });
        self.count += 1;
        true
    }

    /// Loads the rows of `keys` into the processor's cache.
    pub(crate) fn prefetch<'k>(&self, slot: Slot, keys: impl Iterator<Item = &'k [u8]>) {
        self.prefetch_hashed(&Vec::from_iter(keys.map(|key| (slot, hash_of(key)))));
    }

    /// Prefetches the rows whose keys have these hashes. Each pass follows one pointer for all keys, so that their cache misses
    /// overlap.
    pub(super) fn prefetch_hashed(&self, keys: &[(Slot, u32)]) {
        let entries = keys.iter().filter_map(|(slot, hash)| {
            let hash = hash_in(*self.generations.get(slot)?, *hash);
            Some(self.entry(self.index.find(hash, |_| true)? as usize))
        });
        let entries: SmallVec<_, PREFETCHED_ROWS_MAX> = entries.inspect(|entry| prefetch(*entry)).collect();
        entries.iter().for_each(|entry| prefetch_value(&entry.row.buffer));
    }

    /// Removes the row of `key`, and returns it so that the caller can free it after it has released the
    /// lock.
    pub(crate) fn remove(&mut self, slot: Slot, key: &[u8]) -> Option<HotRow> {
        let position = self.position(slot, key)?;
        Some(self.remove_at(position))
    }

    /// Removes and returns one row, preferably one that was not used lately. Returns `None` if there are no
    /// rows.
    pub(crate) fn evict(&mut self) -> Option<HotRow> {
        if self.count == 0 {
            return None;
        }
        let unused = (0..SECOND_CHANCES_MAX).find_map(|_| self.visit_next());
        unused.or_else(|| Some(self.remove_at(self.hand % self.count)))
    }

    /// Moves eviction past one row. Removes and returns that row unless it was used since the previous visit.
    pub(crate) fn visit_next(&mut self) -> Option<HotRow> {
        let position = self.hand.checked_rem(self.count)?;
        // A removal moves the newest row to this position, which thus gets a whole round before its first
        // visit.
        self.hand = position + 1;
        let is_used = self.entry(position).is_used.replace(false);
        (!is_used).then(|| self.remove_at(position))
    }

    /// Rejects the results of all lookups that are in flight.
    pub(super) fn begin_epoch(&mut self) {
        self.epoch.0 += 1;
    }

    /// Hides all hot rows of `slot` from lookups.
    pub(super) fn forget(&mut self, slot: Slot) {
        self.generations.remove(&slot);
        self.begin_epoch();
    }

    /// Hides all hot rows from lookups.
    pub(crate) fn forget_all(&mut self) {
        self.generations.clear();
        self.begin_epoch();
    }

    fn entry(&self, position: usize) -> &HotEntry {
        &self.chunks[position / CHUNK_ENTRIES][position % CHUNK_ENTRIES]
    }

    fn position(&self, slot: Slot, key: &[u8]) -> Option<usize> {
        let generation = *self.generations.get(&slot)?;
        let has_key = |position: u32| {
            let entry = self.entry(position as usize);
            entry.generation == generation && entry.row.key() == key
        };
        Some(self.index.find(hash_in(generation, hash_of(key)), has_key)? as usize)
    }

    /// Removes the entry at `position`, and fills the hole with the last entry.
    fn remove_at(&mut self, position: usize) -> HotRow {
        self.index.remove(self.entry(position).hash, position as u32);
        self.count -= 1;
        let last = self.chunks[self.count / CHUNK_ENTRIES].pop();
        let mut entry = last.expect("no chunk is empty");
        self.chunks.pop_if(|chunk| chunk.is_empty());
        if position < self.count {
            self.index.replace(entry.hash, self.count as u32, position as u32);
            let hole = &mut self.chunks[position / CHUNK_ENTRIES][position % CHUNK_ENTRIES];
            std::mem::swap(hole, &mut entry);
        }
        self.leave_generation(entry.generation);
        self.usage.bytes.fetch_sub(entry.row.bytes(), Ordering::Relaxed);
        entry.row
    }

    /// Counts the removal of a row, and drops its `generation` if that was the last one.
    fn leave_generation(&mut self, generation: u64) {
        let members = self.members.get_mut(&generation);
        let (slot, rows) = members.expect("each row is counted in its generation");
        *rows -= 1;
        if *rows == 0 {
            if self.generations.get(slot) == Some(&generation) {
                self.generations.remove(slot);
            }
            self.members.remove(&generation);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Random;
    use std::collections::BTreeMap;

    fn slot(counter: u64) -> Slot {
        Slot {
            incarnation: counter,
            counter: 0,
        }
    }

    #[test]
    fn hot_rows_match_a_map_and_leave_nothing_behind() {
        let mut random = Random::new(1);
        let mut hot = HotRows::default();
        let mut model = BTreeMap::new();
        for step in 0..40_000_u64 {
            let slot = slot(random.below(3));
            let key = random.below(4000).to_be_bytes();
            assert_eq!(hot.get(slot, &key).as_ref(), model.get(&(slot, key)));
            if step % 15_000 == 0 {
                hot.forget(slot);
                model.retain(|(other, _), _| *other != slot);
            } else if step % 4 == 0 {
                assert_eq!(
                    hot.remove(slot, &key).is_some(),
                    model.remove(&(slot, key)).is_some()
                );
            } else {
                let value = (step % 5 > 0).then(|| Bytes::from(step.to_string()));
                let is_new = hot.insert(hot.epoch(), slot, HotRow::new(&key, value.as_deref()));
                assert_eq!(is_new, !model.contains_key(&(slot, key)));
                model.entry((slot, key)).or_insert(value);
            }
        }
        while hot.evict().is_some() {}
        assert!(hot.generations.is_empty() && hot.members.is_empty() && hot.chunks.is_empty());
        assert_eq!(hot.usage.bytes.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn a_row_that_is_used_outlives_rows_that_are_not() {
        let mut hot = HotRows::default();
        for key in 0..1000_u32 {
            if hot.count() == 10 {
                hot.evict();
            }
            hot.insert(hot.epoch(), slot(0), HotRow::new(&key.to_be_bytes(), None));
            assert_eq!(hot.get(slot(0), &[0; 4]), Some(None));
        }
    }
}
