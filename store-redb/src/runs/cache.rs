//! Caches verified blocks and large values.
//!
//! Eviction uses the second-chance algorithm. An entry that was used since eviction last visited it is kept
//! for another round.

use crate::locks::lock;
use std::collections::{HashMap, VecDeque};
use std::sync::Mutex;

/// The memory that the cache's own structures take for an entry.
const ENTRY_OVERHEAD: usize = 192;

/// An object's ID, and the number of a block in it.
pub(super) type CacheKey = (u64, u64);

#[derive(Debug)]
pub(super) struct Cache<T> {
    shards: Vec<Mutex<Shard<T>>>,
}

#[derive(Debug)]
struct Shard<T> {
    entries: HashMap<CacheKey, Entry<T>>,
    /// The keys in the order in which eviction visits them. No decision depends on the order of the hash map.
    queue: VecDeque<CacheKey>,
    bytes: usize,
}

#[derive(Debug)]
struct Entry<T> {
    value: T,
    bytes: usize,
    is_used: bool,
}

impl<T: Clone> Cache<T> {
    pub(super) fn new(shards: usize) -> Cache<T> {
        let shard = |_| {
            Mutex::new(Shard {
                entries: HashMap::new(),
                queue: VecDeque::new(),
                bytes: 0,
            })
        };
        Cache {
            shards: (0..shards).map(shard).collect(),
        }
    }

    fn shard(&self, (id, block): CacheKey) -> &Mutex<Shard<T>> {
        &self.shards[(id.wrapping_add(block) % self.shards.len() as u64) as usize]
    }

    pub(super) fn bytes(&self) -> usize {
        self.shards.iter().map(|shard| lock(shard).bytes).sum()
    }

    pub(super) fn get(&self, key: CacheKey) -> Option<T> {
        let mut shard = lock(self.shard(key));
        let entry = shard.entries.get_mut(&key)?;
        entry.is_used = true;
        Some(entry.value.clone())
    }

    /// Evicts entries until the new one fits into `capacity`. The new entry is kept even if it alone is
    /// larger, because a request waits for it.
    pub(super) fn insert(&self, key: CacheKey, value: T, bytes: usize, capacity: usize) {
        let (bytes, capacity) = (bytes + ENTRY_OVERHEAD, capacity / self.shards.len());
        let shard = &mut *lock(self.shard(key));
        if shard.entries.contains_key(&key) {
            return;
        }
        while shard.bytes + bytes > capacity
            && let Some(oldest) = shard.queue.pop_front()
        {
            let entry = shard
                .entries
                .get_mut(&oldest)
                .expect("the queue lists the entries");
            if std::mem::take(&mut entry.is_used) {
                shard.queue.push_back(oldest);
            } else {
                shard.bytes -= entry.bytes;
                shard.entries.remove(&oldest);
            }
        }
        shard.bytes += bytes;
        shard.queue.push_back(key);
        shard.entries.insert(
            key,
            Entry {
                value,
                bytes,
                is_used: false,
            },
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_that_is_used_outlives_a_scan() {
        let (cache, capacity) = (Cache::new(1), 10 * (100 + ENTRY_OVERHEAD));
        for block in 0..1000 {
            cache.insert((1, block), block, 100, capacity);
            assert_eq!(cache.get((1, 0)), Some(0));
        }
        assert_eq!((cache.bytes(), cache.get((1, 1))), (capacity, None));
    }
}
