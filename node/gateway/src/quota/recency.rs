//! Remembers when this node's clients have last used the keys of a cache, so that a read needs no write.
//!
//! The table has one time for each hash of a key, and stores no keys. Keys that collide share the time of the latest one,
//! which can only keep an unused key for longer. After a restart, every key counts as unused until it is read.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

/// The least number of slots for each key of the cache.
const SLOTS_PER_KEY: u64 = 4;
/// The limits on the number of slots, each of which takes four bytes.
const SLOTS_MIN: u64 = 1 << 12;
const SLOTS_MAX: u64 = 1 << 25;
/// The length of a tick in milliseconds. A `u32` then lasts for two years, after which old times look recent for a while.
const TICK_MILLIS: u128 = 16;

/// The age of a key whose use this node has not seen.
pub(super) const UNUSED: u32 = u32::MAX;

/// Returns the current tick, which is never 0.
fn now() -> u32 {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    ((START.elapsed().as_millis() / TICK_MILLIS) as u32)
        .wrapping_add(1)
        .max(1)
}

/// Returns the hash by which all nodes identify the stored `key`.
pub(super) fn hash_of(key: &[u8]) -> u32 {
    xxh3_64(key) as u32
}

/// The tick of the latest use for each slot, or 0. The number of slots is zero or a power of two.
#[derive(Default)]
pub(super) struct Recency(Box<[AtomicU32]>);

impl Recency {
    /// Returns an empty table for a cache with so many `keys`, or one without slots if the tenant is no cache.
    pub(super) fn for_keys(keys: Option<u64>) -> Recency {
        Recency(
            (0..keys.map_or(0, slots_for))
                .map(|_| AtomicU32::new(0))
                .collect(),
        )
    }

    pub(super) fn is_too_small_for(&self, keys: u64) -> bool {
        (self.0.len() as u64) < slots_for(keys)
    }

    /// Returns a table with room for `keys`, in which every key has the same age as in this one.
    pub(super) fn grown_for(&self, keys: u64) -> Recency {
        let ticks = (0..slots_for(keys) as u32).map(|hash| self.tick_of(hash));
        Recency(ticks.map(AtomicU32::new).collect())
    }

    fn slot(&self, hash: u32) -> Option<&AtomicU32> {
        self.0.get(hash as usize & self.0.len().wrapping_sub(1))
    }

    fn tick_of(&self, hash: u32) -> u32 {
        self.slot(hash).map_or(0, |slot| slot.load(Ordering::Relaxed))
    }

    /// Records that a client uses the stored `key` now.
    pub(super) fn touch(&self, key: &[u8]) {
        if let Some(slot) = self.slot(hash_of(key)) {
            slot.store(now(), Ordering::Relaxed);
        }
    }

    /// Returns the number of ticks since the latest use of each key with one of these `hashes`, or [`UNUSED`].
    pub(super) fn ages(&self, hashes: &[u32]) -> Vec<u32> {
        let ticks: Vec<u32> = hashes.iter().map(|hash| self.tick_of(*hash)).collect();
        // The clock is read last, so that no tick is later.
        let now = now();
        let age = |tick| if tick == 0 { UNUSED } else { now.wrapping_sub(tick) };
        ticks.into_iter().map(age).collect()
    }
}

fn slots_for(keys: u64) -> u64 {
    keys.saturating_mul(SLOTS_PER_KEY)
        .clamp(SLOTS_MIN, SLOTS_MAX)
        .next_power_of_two()
}

#[test]
fn a_used_key_stays_younger_than_the_others_when_the_table_grows() {
    let recency = Recency::for_keys(Some(0));
    recency.touch(b"used");
    let hashes = [hash_of(b"used"), hash_of(b"other")];
    assert!(recency.is_too_small_for(100_000));
    for table in [&recency, &recency.grown_for(100_000)] {
        assert!(matches!(table.ages(&hashes)[..], [0..1000, UNUSED]));
    }
    assert_eq!(Recency::default().ages(&hashes), [UNUSED; 2]);
}
