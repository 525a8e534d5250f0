//! Finds the row of a key in an arena with one probe of a hash table.
//!
//! A single table would stall the worker when it grows, if only for the page faults of its new memory. The index
//! therefore consists of small tables, the *shards*, and grows by linear hashing: it splits one shard at a time,
//! in turn. The low bits of a key's hash select its shard.
//!
//! Clients choose the keys, so the hash is XXH3 with a random secret. The index offers no iteration, so no result
//! depends on the secret.

use super::arena::{Arena, RowId};
use hashbrown::HashTable;
use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;
use xxhash_rust::xxh3::xxh3_64_with_secret;

/// The average number of rows per shard above which the index adds one. A shard has up to twice as many when it
/// is split, which still fit into 4,096 buckets.
const ROWS_PER_SHARD: usize = 1700;

#[derive(Clone, Copy, Debug)]
struct IndexEntry {
    /// The hash of the row's key, so that growth need not read the arena.
    hash: u32,
    id: RowId,
}

type Shard = HashTable<IndexEntry>;

/// The secret of this process. With XXH3's public secret, some keys would collide under every seed.
static SECRET: LazyLock<[u8; 192]> = LazyLock::new(|| {
    let random = RandomState::new();
    std::array::from_fn(|at| random.hash_one(at) as u8)
});

fn hash_of(key: &[u8]) -> u32 {
    xxh3_64_with_secret(key, &*SECRET) as u32
}

/// Mixes `hash` into the 64 bits that a table needs, because all hashes in a shard have the same low bits.
fn spread(hash: u32) -> u64 {
    let product = u64::from(hash).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    product ^ (product >> 32)
}

fn insert(shard: &mut Shard, entry: IndexEntry) {
    shard.insert_unique(spread(entry.hash), entry, |entry| spread(entry.hash));
}

/// A map from each key in an arena to its row.
#[derive(Clone, Debug)]
pub(super) struct HashIndex {
    shards: Vec<Shard>,
    rows: usize,
}

impl Default for HashIndex {
    fn default() -> HashIndex {
        HashIndex {
            shards: vec![Shard::new()],
            rows: 0,
        }
    }
}

impl HashIndex {
    /// Returns the row of `key`, if the arena has one.
    pub(super) fn find(&self, arena: &Arena, key: &[u8]) -> Option<RowId> {
        self.probe(arena, key, hash_of(key))
    }

    /// Returns the row of `key`, after adding one to the arena if there is none.
    pub(super) fn find_or_push(&mut self, arena: &mut Arena, key: &[u8]) -> RowId {
        let hash = hash_of(key);
        self.probe(arena, key, hash).unwrap_or_else(|| {
            let id = arena.push(key);
            let shard = self.shard_of(hash);
            insert(&mut self.shards[shard], IndexEntry { hash, id });
            self.rows += 1;
            if self.rows > self.shards.len() * ROWS_PER_SHARD {
                self.split_next_shard();
            }
            id
        })
    }

    /// Returns the number of the shard for `hash`. A shard that still awaits its split uses one bit less.
    fn shard_of(&self, hash: u32) -> usize {
        let mask = self.shards.len().next_power_of_two() - 1;
        let shard = hash as usize & mask;
        if shard < self.shards.len() {
            shard
        } else {
            shard & (mask >> 1)
        }
    }

    fn probe(&self, arena: &Arena, key: &[u8], hash: u32) -> Option<RowId> {
        let has_key = |entry: &IndexEntry| entry.hash == hash && arena.key(entry.id) == key;
        Some(self.shards[self.shard_of(hash)].find(spread(hash), has_key)?.id)
    }

    /// Adds a shard, which takes about half of the entries of the shard whose turn it is.
    fn split_next_shard(&mut self) {
        let next = self.shards.len() - (1 << self.shards.len().ilog2());
        let half = self.shards[next].len() / 2;
        self.shards.push(Shard::with_capacity(half));
        for entry in std::mem::replace(&mut self.shards[next], Shard::with_capacity(half)) {
            let shard = self.shard_of(entry.hash);
            insert(&mut self.shards[shard], entry);
        }
    }
}
