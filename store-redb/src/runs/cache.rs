//! A cache for verified blocks, large values, filters or indexes.
//!
//! Eviction uses the second-chance algorithm. An entry that was used since eviction last visited it is kept
//! for another round.

use parking_lot::Mutex;
use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasherDefault, Hasher};
use std::sync::atomic::{AtomicUsize, Ordering};

/// The memory that the cache's own structures take for an entry.
pub(super) const ENTRY_OVERHEAD: usize = 192;

/// An object's ID, and the number of a block in it.
pub(super) type CacheKey = (u64, u64);

#[derive(Debug)]
pub(super) struct Cache<T> {
    shards: Vec<Mutex<Shard<T>>>,
    /// The sum of the bytes of all shards.
    bytes: AtomicUsize,
}

#[derive(Debug)]
struct Shard<T> {
    entries: HashMap<CacheKey, Entry<T>, BuildHasherDefault<KeyHasher>>,
    /// The keys in the order in which eviction visits them. No decision depends on the order of the hash map.
    /// The queue may also hold keys that were removed.
    queue: VecDeque<CacheKey>,
    bytes: usize,
}

#[derive(Debug)]
struct Entry<T> {
    value: T,
    bytes: usize,
    is_used: bool,
}

/// A hasher that is cheap enough to run for every run in every lookup. Clients do not choose the keys.
#[derive(Default)]
struct KeyHasher(u64);

impl Hasher for KeyHasher {
    fn write(&mut self, bytes: &[u8]) {
        self.0 = xxhash_rust::xxh3::xxh3_64_with_seed(bytes, self.0);
    }

    fn write_u64(&mut self, number: u64) {
        let product = (self.0 ^ number).wrapping_mul(0xff51_afd7_ed55_8ccd);
        self.0 = product ^ (product >> 32);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

impl<T> Cache<T> {
    pub(super) fn new(shards: usize) -> Cache<T> {
        let shard = |_| {
            Mutex::new(Shard {
                entries: HashMap::default(),
                queue: VecDeque::new(),
                bytes: 0,
            })
        };
        Cache {
            shards: (0..shards).map(shard).collect(),
            bytes: AtomicUsize::new(0),
        }
    }

    fn shard(&self, (id, block): CacheKey) -> &Mutex<Shard<T>> {
        // Scatter the IDs, because extents with equally many large values get IDs at equal distances.
        let scattered = id.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
        &self.shards[(scattered.wrapping_add(block) % self.shards.len() as u64) as usize]
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    pub(super) fn entries(&self) -> usize {
        self.shards.iter().map(|shard| shard.lock().entries.len()).sum()
    }

    pub(super) fn get(&self, key: CacheKey) -> Option<T>
    where
        T: Clone,
    {
        self.with(key, T::clone)
    }

    /// Calls `read` on the entry with this `key`, under the lock of its shard.
    pub(super) fn with<R>(&self, key: CacheKey, read: impl FnOnce(&T) -> R) -> Option<R> {
        let mut shard = self.shard(key).lock();
        let entry = shard.entries.get_mut(&key)?;
        entry.is_used = true;
        Some(read(&entry.value))
    }

    /// Evicts entries until the new one fits into `capacity`. The new entry is kept even if it alone is
    /// larger, because a request waits for it.
    pub(super) fn insert(&self, key: CacheKey, value: T, bytes: usize, capacity: usize) {
        let bytes = bytes + ENTRY_OVERHEAD;
        let is_used = false;
        let shard = &mut *self.shard(key).lock();
        if shard.entries.contains_key(&key) {
            return;
        }
        self.evict(shard, (capacity / self.shards.len()).saturating_sub(bytes), 0);
        shard.bytes += bytes;
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        shard.queue.push_back(key);
        shard.entries.insert(
            key,
            Entry {
                value,
                bytes,
                is_used,
            },
        );
    }

    /// Evicts entries until the cache fits into `capacity`, but leaves one in each shard, as an insert does.
    pub(super) fn shrink_to(&self, capacity: usize) {
        for shard in self.shards.iter().take_while(|_| self.bytes() > capacity) {
            self.evict(&mut shard.lock(), capacity / self.shards.len(), 1);
        }
    }

    pub(super) fn remove(&self, key: CacheKey) {
        let shard = &mut *self.shard(key).lock();
        self.remove_from(shard, key);
        if shard.queue.len() > 2 * shard.entries.len() {
            shard.queue.retain(|key| shard.entries.contains_key(key));
        }
    }

    fn evict(&self, shard: &mut Shard<T>, bytes_max: usize, entries_min: usize) {
        while shard.bytes > bytes_max
            && shard.entries.len() > entries_min
            && let Some(oldest) = shard.queue.pop_front()
        {
            if let Some(entry) = shard.entries.get_mut(&oldest)
                && entry.is_used
            {
                entry.is_used = false;
                shard.queue.push_back(oldest);
            } else {
                self.remove_from(shard, oldest);
            }
        }
    }

    fn remove_from(&self, shard: &mut Shard<T>, key: CacheKey) {
        let bytes = shard.entries.remove(&key).map_or(0, |entry| entry.bytes);
        shard.bytes -= bytes;
        self.bytes.fetch_sub(bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_that_is_used_outlives_a_scan() {
        let cache = Cache::new(1);
        let capacity = 10 * (100 + ENTRY_OVERHEAD);
        for block in 0..1000 {
            cache.insert((1, block), block, 100, capacity);
            assert_eq!(cache.get((1, 0)), Some(0));
        }
        assert_eq!((cache.bytes(), cache.get((1, 1))), (capacity, None));
    }
}
