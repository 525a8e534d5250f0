//! The report of what fills the disks, and the sums from which it is made.
//!
//! Sizes are those by which ranges split: one replica's keys and values, before compression.

use flotilla_kv::Span;
use flotilla_kv::database::{self, DatabaseId};
use flotilla_router::slow::escape_key;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::AddAssign;

/// The bytes that end a prefix.
const SEPARATORS: &[u8] = b":/";
/// The maximum number of bytes that a prefix adds to the one within which it is reported.
const PREFIX_BYTES_MAX: usize = 64;
/// The number of prefixes in a report.
pub const PREFIXES_MAX: usize = 100;
/// The number of prefixes at which the sums drop all but the largest eighth, because every key may have its own.
const SUMMED_PREFIXES_MAX: usize = 8192;
/// The number of keys in a report.
const KEYS_MAX: usize = 20;

/// A number of keys, and their size with their values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Size {
    pub keys: u64,
    pub bytes: u64,
}

impl Size {
    /// Returns the keys and bytes that `other` does not explain.
    pub fn without(self, other: Size) -> Size {
        Size {
            keys: self.keys.saturating_sub(other.keys),
            bytes: self.bytes.saturating_sub(other.bytes),
        }
    }
}

impl AddAssign for Size {
    fn add_assign(&mut self, other: Size) {
        self.keys += other.keys;
        self.bytes += other.bytes;
    }
}

/// One of the largest keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LargeKey {
    /// The key as escaped text.
    pub key: String,
    /// The name of the key's data type.
    pub kind: String,
    pub bytes: u64,
    /// The number of elements, or `None` for a string.
    pub elements: Option<u64>,
}

/// What the ranges of one node or of the cluster hold. It is sent as JSON, so fields may be added.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Space {
    /// The time since the measurement began, in milliseconds.
    pub age_ms: u64,
    /// The number of ranges in the cluster.
    pub ranges: u64,
    /// The number of ranges that the report covers. It differs from `ranges` if a range had no leader, or changed
    /// its leader between the measurements of two nodes.
    pub measured_ranges: u64,
    /// Whether a node has led other ranges since it measured, so that a sum may miss keys or count them twice.
    pub is_outdated: bool,
    /// Whether some keys were estimated instead of read.
    pub is_estimate: bool,
    /// Whether `prefixes` and `largest` were withheld from the client.
    pub hides_keys: bool,
    /// The size of each database that has keys.
    pub databases: BTreeMap<DatabaseId, Size>,
    /// The largest prefixes in their stored form, in descending order.
    pub prefixes: Vec<(Vec<u8>, Size)>,
    /// The largest of the keys that were read, in descending order.
    pub largest: Vec<LargeKey>,
}

impl Space {
    /// Adds up the reports of several nodes, and keeps the `listed` largest prefixes.
    pub fn sum<'a>(each: impl IntoIterator<Item = &'a Space>, listed: usize) -> Space {
        let mut all = Space::default();
        let mut prefixes = BTreeMap::<Vec<u8>, Size>::new();
        for space in each {
            all.age_ms = all.age_ms.max(space.age_ms);
            all.ranges = all.ranges.max(space.ranges);
            all.measured_ranges += space.measured_ranges;
            all.is_outdated |= space.is_outdated;
            all.is_estimate |= space.is_estimate;
            all.hides_keys |= space.hides_keys;
            for (number, size) in &space.databases {
                *all.databases.entry(*number).or_default() += *size;
            }
            for (prefix, size) in &space.prefixes {
                *prefixes.entry(prefix.clone()).or_default() += *size;
            }
            all.largest.extend_from_slice(&space.largest);
        }
        all.prefixes = largest_prefixes(prefixes, listed);
        all.largest.sort_by_key(|key| Reverse(key.bytes));
        all.largest.truncate(KEYS_MAX);
        all
    }

    /// Returns the size of all databases together.
    pub fn total(&self) -> Size {
        let mut total = Size::default();
        self.databases.values().for_each(|size| total += *size);
        total
    }

    /// Returns the size of the keys that have none of the listed prefixes.
    pub fn unlisted(&self) -> Size {
        let sizes = self.prefixes.iter().map(|(_, size)| *size);
        sizes.fold(self.total(), Size::without)
    }

    /// Returns `true` if the report is known to cover each range once.
    pub fn is_complete(&self) -> bool {
        self.measured_ranges == self.ranges && self.ranges > 0 && !self.is_outdated
    }

    /// Returns the report without anything that names a key.
    pub(super) fn without_keys(self) -> Space {
        Space {
            hides_keys: true,
            prefixes: Vec::new(),
            largest: Vec::new(),
            ..self
        }
    }
}

fn largest_prefixes(all: BTreeMap<Vec<u8>, Size>, count: usize) -> Vec<(Vec<u8>, Size)> {
    let mut all: Vec<_> = all.into_iter().collect();
    all.sort_by_key(|(_, size)| Reverse(size.bytes));
    all.truncate(count);
    all
}

/// The facts about one stored key.
#[derive(Clone, Copy, Debug)]
pub(super) struct KeySize {
    /// The name of the key's data type.
    pub(super) kind: &'static str,
    /// The size of the key's own row, in bytes.
    pub(super) row_bytes: u64,
    /// The size of the member rows of a large collection, in bytes.
    pub(super) member_bytes: u64,
    /// The number of elements, or `None` for a string.
    pub(super) elements: Option<u64>,
}

impl KeySize {
    pub(super) fn size(&self) -> Size {
        Size {
            keys: 1,
            bytes: self.row_bytes + self.member_bytes,
        }
    }
}

/// The sums of a measurement in progress, in bounded memory.
pub(super) struct Sums {
    /// The length of the stored prefix to which the measurement is limited.
    within_bytes: usize,
    prefixes: BTreeMap<Vec<u8>, Size>,
    /// The prefixes that may continue on another node. They are never dropped, so that their sum is complete.
    shared: BTreeSet<Vec<u8>>,
    space: Space,
}

impl Sums {
    pub(super) fn new(within: &[u8]) -> Sums {
        Sums {
            within_bytes: within.len(),
            prefixes: BTreeMap::new(),
            shared: BTreeSet::new(),
            space: Space::default(),
        }
    }

    /// Reports the prefixes that cross the borders of the range with these `bounds`, however small they are.
    pub(super) fn keep_prefixes_at(&mut self, bounds: Span<'_>) {
        for border in [Some(bounds.start), bounds.end].into_iter().flatten() {
            self.shared.extend(self.prefix_of(border).map(<[u8]>::to_vec));
        }
    }

    /// Removes all prefixes, and returns the shared ones and the `count` largest others.
    fn take_largest(&mut self, count: usize) -> Vec<(Vec<u8>, Size)> {
        let all = std::mem::take(&mut self.prefixes).into_iter();
        let (shared, own): (BTreeMap<_, _>, _) = all.partition(|(prefix, _)| self.shared.contains(prefix));
        let mut kept = largest_prefixes(own, count);
        kept.extend(shared);
        kept.sort_by_key(|(_, size)| Reverse(size.bytes));
        kept
    }

    /// Returns the stored `key` up to and including its next separator, or `None` if it has none nearby.
    pub(super) fn prefix_of<'k>(&self, key: &'k [u8]) -> Option<&'k [u8]> {
        let start = self.within_bytes.max(key.len() - database::split(key).1.len());
        let mut rest = key.get(start..)?.iter().take(PREFIX_BYTES_MAX);
        let length = rest.position(|byte| SEPARATORS.contains(byte))?;
        Some(&key[..=start + length])
    }

    /// Adds a key that was read.
    pub(super) fn add_key(&mut self, key: &[u8], facts: KeySize) {
        let size = facts.size();
        let prefix = self.prefix_of(key);
        self.add(database::split(key).0, prefix, size);
        let largest = &mut self.space.largest;
        let at = largest.partition_point(|other| other.bytes >= size.bytes);
        if at < KEYS_MAX {
            let large = LargeKey {
                key: escape_key(key),
                kind: facts.kind.to_owned(),
                bytes: size.bytes,
                elements: facts.elements,
            };
            largest.insert(at, large);
            largest.truncate(KEYS_MAX);
        }
    }

    /// Adds the estimated `size` of keys that were not read. `prefix` is `None` unless they all have the same one.
    pub(super) fn add_estimate(&mut self, database: DatabaseId, prefix: Option<&[u8]>, size: Size) {
        self.space.is_estimate = true;
        if size.keys > 0 {
            self.add(database, prefix, size);
        }
    }

    fn add(&mut self, database: DatabaseId, prefix: Option<&[u8]>, size: Size) {
        *self.space.databases.entry(database).or_default() += size;
        let Some(prefix) = prefix else { return };
        if let Some(sum) = self.prefixes.get_mut(prefix) {
            *sum += size;
            return;
        }
        if self.prefixes.len() >= SUMMED_PREFIXES_MAX + self.shared.len() {
            let kept = self.take_largest(SUMMED_PREFIXES_MAX / 8);
            self.prefixes.extend(kept);
        }
        self.prefixes.insert(prefix.to_vec(), size);
    }

    /// Returns the report, without its age and its numbers of ranges.
    pub(super) fn finish(mut self) -> Space {
        Space {
            prefixes: self.take_largest(PREFIXES_MAX),
            ..self.space
        }
    }
}
