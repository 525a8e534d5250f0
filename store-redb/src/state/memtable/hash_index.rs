//! Finds the row of a key with one probe of a hash table. The caller stores the rows and compares the keys.
//!
//! A single table would stall the worker when it grows, if only for the page faults of its new memory. The index
//! therefore consists of small tables, the *shards*, and grows by linear hashing: it splits one shard at a time,
//! in turn. The low bits of a key's hash select its shard.
//!
//! Clients choose the keys, so the hash is XXH3 with a random secret. The index offers no iteration, so no result
//! depends on the secret.

use hashbrown::HashTable;
use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;
use xxhash_rust::xxh3::xxh3_64_with_secret;

/// The average number of rows per shard above which the index adds one. A shard has up to twice as many when it
/// is split, which still fit into 4,096 buckets.
const ROWS_PER_SHARD: usize = 1700;

#[derive(Clone, Copy, Debug)]
struct IndexEntry<Id> {
    /// The hash of the row's key, so that growth need not read the rows.
    hash: u32,
    id: Id,
}

type Shard<Id> = HashTable<IndexEntry<Id>>;

/// The secret of this process. With XXH3's public secret, some keys would collide under every seed.
static SECRET: LazyLock<[u8; 192]> = LazyLock::new(|| {
    let random = RandomState::new();
    std::array::from_fn(|at| random.hash_one(at) as u8)
});

pub(super) fn hash_of(key: &[u8]) -> u32 {
    xxh3_64_with_secret(key, &*SECRET) as u32
}

/// Mixes `hash` into the 64 bits that a table needs, because all hashes in a shard have the same low bits.
fn spread(hash: u32) -> u64 {
    let product = u64::from(hash).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    product ^ (product >> 32)
}

fn insert<Id>(shard: &mut Shard<Id>, entry: IndexEntry<Id>) {
    shard.insert_unique(spread(entry.hash), entry, |entry| spread(entry.hash));
}

/// A map from the hashes of keys to the IDs of their rows.
#[derive(Clone, Debug)]
pub(super) struct HashIndex<Id> {
    shards: Vec<Shard<Id>>,
    rows: usize,
}

impl<Id> Default for HashIndex<Id> {
    fn default() -> HashIndex<Id> {
        HashIndex {
            shards: vec![Shard::new()],
            rows: 0,
        }
    }
}

impl<Id: Copy + PartialEq> HashIndex<Id> {
    /// Returns the row with this `hash` for which `has_key` is true, if there is one.
    pub(super) fn find(&self, hash: u32, has_key: impl Fn(Id) -> bool) -> Option<Id> {
        let is_match = |entry: &IndexEntry<Id>| entry.hash == hash && has_key(entry.id);
        Some(self.shards[self.shard_of(hash)].find(spread(hash), is_match)?.id)
    }

    /// Adds a row whose key is not in the index.
    pub(super) fn insert(&mut self, hash: u32, id: Id) {
        let shard = self.shard_of(hash);
        insert(&mut self.shards[shard], IndexEntry { hash, id });
        self.rows += 1;
        if self.rows > self.shards.len() * ROWS_PER_SHARD {
            self.split_next_shard();
        }
    }

    /// Changes the ID of a row from `old` to `new`.
    pub(super) fn replace(&mut self, hash: u32, old: Id, new: Id) {
        let shard = self.shard_of(hash);
        let entry = self.shards[shard].find_mut(spread(hash), |entry| entry.id == old);
        entry.expect("the row is in the index").id = new;
    }

    /// Removes a row, and frees the memory of its shard if that is mostly empty.
    pub(super) fn remove(&mut self, hash: u32, id: Id) {
        let shard = self.shard_of(hash);
        let shard = &mut self.shards[shard];
        let Ok(entry) = shard.find_entry(spread(hash), |entry| entry.id == id) else {
            unreachable!("the row is in the index");
        };
        entry.remove();
        self.rows -= 1;
        if shard.len() < shard.capacity() / 4 {
            shard.shrink_to_fit(|entry| spread(entry.hash));
        }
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
