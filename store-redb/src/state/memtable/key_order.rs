//! Lists the rows of an arena in the order of their keys, for scans and flushes.
//!
//! A key is inserted at its first write, so a scan or a freeze never has to sort. The list is divided into
//! *leaves*, and a `BTreeMap` finds a leaf by its lower bound. Only these bounds are copies of keys.
//!
//! Comparing with a key in the arena costs two cache misses. Each entry of a leaf therefore has a *hint*: the
//! four bytes of its key that follow the prefix which all keys between the leaf's bounds share. A search reads
//! the arena only if two hints are equal.

use super::Key;
use super::arena::{Arena, RowId};
use crate::runs::shared_bytes;
use multiraft::internal::layout::prefetch;
use std::collections::BTreeMap;
use std::ops::Bound::{self, Excluded, Included, Unbounded};
use std::ops::Range;

/// The number of entries at which a leaf is split in half.
const LEAF_ENTRIES: usize = 128;

#[derive(Clone, Copy, Debug)]
struct LeafEntry {
    hint: u32,
    id: RowId,
}

#[derive(Clone, Debug, Default)]
struct Leaf {
    /// The length of the prefix that this leaf's lower bound shares with that of the next leaf.
    prefix_bytes: usize,
    entries: Vec<LeafEntry>,
}

/// Returns the first four bytes of `suffix`, padded with zeros. A smaller hint implies a smaller suffix.
fn hint_of(suffix: &[u8]) -> u32 {
    u32::from_be_bytes(std::array::from_fn(|at| suffix.get(at).copied().unwrap_or(0)))
}

impl Leaf {
    /// Returns the number of entries before `key`, which must start with the leaf's prefix.
    fn position(&self, arena: &Arena, key: &[u8]) -> usize {
        let hint = hint_of(&key[self.prefix_bytes..]);
        self.entries
            .partition_point(|entry| entry.hint < hint || entry.hint == hint && arena.key(entry.id) < key)
    }

    /// Returns the positions of the entries in `[start, end)`. `lower` is the leaf's lower bound.
    fn positions(&self, arena: &Arena, lower: &[u8], start: &[u8], end: Option<&[u8]>) -> Range<usize> {
        let before = |key: &[u8]| {
            if key <= lower {
                0
            } else if key.starts_with(&lower[..self.prefix_bytes]) {
                self.position(arena, key)
            } else {
                self.entries.len()
            }
        };
        before(start)..end.map_or(self.entries.len(), before)
    }

    /// Removes the upper half of the entries, and returns it as a leaf with the shortest possible lower bound.
    fn split_off(&mut self, arena: &Arena) -> (Key, Leaf) {
        let half = self.entries.len() / 2;
        let [last, first] = [half - 1, half].map(|at| arena.key(self.entries[at].id));
        let mut entries = Vec::with_capacity(LEAF_ENTRIES);
        entries.extend(self.entries.drain(half..));
        let lower = Key::from(&first[..=shared_bytes(last, first)]);
        (lower, Leaf { entries, ..*self })
    }

    /// Sets the length of the prefix, and recomputes the hints if it has changed.
    fn set_prefix(&mut self, arena: &Arena, prefix_bytes: usize) {
        if self.prefix_bytes != prefix_bytes {
            self.prefix_bytes = prefix_bytes;
            for entry in &mut self.entries {
                entry.hint = hint_of(&arena.key(entry.id)[prefix_bytes..]);
            }
        }
    }
}

/// A set of rows, ordered by their keys.
#[derive(Clone, Debug)]
pub(super) struct KeyOrder {
    /// The leaves by their lower bounds. The prefix of a leaf depends on the bound of the next one.
    leaves: BTreeMap<Key, Leaf>,
}

impl Default for KeyOrder {
    fn default() -> KeyOrder {
        let mut leaves = BTreeMap::new();
        leaves.insert(Key::new(), Leaf::default());
        KeyOrder { leaves }
    }
}

impl KeyOrder {
    /// Adds the row `id`, which must not be in the set.
    pub(super) fn insert(&mut self, arena: &Arena, id: RowId) {
        let key = arena.key(id);
        let mut until = self.leaves.range_mut::<[u8], _>((Unbounded, Included(key)));
        let (lower, leaf) = until.next_back().expect("the first leaf starts at the empty key");
        // The search and the insertion touch most of the leaf, and would miss the processor's cache one line at a time.
        prefetch(&leaf.entries[..]);
        let hint = hint_of(&key[leaf.prefix_bytes..]);
        leaf.entries
            .insert(leaf.position(arena, key), LeafEntry { hint, id });
        if leaf.entries.len() == LEAF_ENTRIES {
            let (middle, mut upper_half) = leaf.split_off(arena);
            leaf.set_prefix(arena, shared_bytes(lower, &middle));
            let next = self.leaves.range::<[u8], _>((Excluded(key), Unbounded)).next();
            upper_half.set_prefix(arena, next.map_or(0, |(upper, _)| shared_bytes(&middle, upper)));
            self.leaves.insert(middle, upper_half);
        }
    }

    /// Removes the row `id`, which must be in the set. Removes its leaf too if that becomes empty, because scans would
    /// otherwise pass all leaves that a queue has ever filled.
    pub(super) fn remove_row(&mut self, arena: &Arena, id: RowId) {
        let key = arena.key(id);
        let mut until = self.leaves.range_mut::<[u8], _>((Unbounded, Included(key)));
        let (lower, leaf) = until.next_back().expect("the first leaf starts at the empty key");
        let removed = leaf.entries.remove(leaf.position(arena, key));
        assert_eq!(removed.id, id, "the row is in the key order");
        if !leaf.entries.is_empty() || lower.is_empty() {
            return;
        }
        let lower = lower.clone();
        self.leaves.remove(&lower);
        let next = self.leaves.range::<[u8], _>((Excluded(key), Unbounded)).next();
        let upper = next.map(|(upper, _)| upper.clone()).unwrap_or_default();
        let mut until = self.leaves.range_mut::<[u8], _>((Unbounded, Included(key)));
        let (lower, previous) = until.next_back().expect("the first leaf stays");
        previous.set_prefix(arena, shared_bytes(lower, &upper));
    }

    /// Returns the rows in `[start, end)`, in key order.
    pub(super) fn range(
        &self,
        arena: &Arena,
        start: &[u8],
        end: Option<&[u8]>,
    ) -> impl DoubleEndedIterator<Item = RowId> {
        let (lower, first) = self.leaf_of(start);
        let positions = first.positions(arena, lower, start, end);
        // Most short scans end within their first leaf, and need no second search of the tree.
        let goes_on = positions.end == first.entries.len() && end.is_none_or(|end| start < end);
        let later = goes_on
            .then_some((Excluded(start), end.map_or(Unbounded, Excluded)))
            .into_iter()
            .flat_map(|bounds| self.leaves.range::<[u8], _>(bounds))
            .flat_map(move |(lower, leaf)| &leaf.entries[leaf.positions(arena, lower, start, end)]);
        first.entries[positions].iter().chain(later).map(|entry| entry.id)
    }

    /// Removes the rows in `[start, end)`, and returns them.
    pub(super) fn remove(&mut self, arena: &Arena, start: &[u8], end: Option<&[u8]>) -> Vec<RowId> {
        let first = self.leaf_of(start).0.clone();
        let leaves = self.leaves.range_mut::<[u8], _>(bounds(&first, end));
        leaves
            .flat_map(|(lower, leaf)| leaf.entries.drain(leaf.positions(arena, lower, start, end)))
            .map(|entry| entry.id)
            .collect()
    }

    pub(super) fn len(&self) -> usize {
        self.leaves.values().map(|leaf| leaf.entries.len()).sum()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.leaves.values().all(|leaf| leaf.entries.is_empty())
    }

    /// Returns the leaf to which `key` belongs, with its lower bound.
    fn leaf_of(&self, key: &[u8]) -> (&Key, &Leaf) {
        let mut until = self.leaves.range::<[u8], _>((Unbounded, Included(key)));
        until.next_back().expect("the first leaf starts at the empty key")
    }
}

fn bounds<'k>(start: &'k [u8], end: Option<&'k [u8]>) -> (Bound<&'k [u8]>, Bound<&'k [u8]>) {
    (Included(start), end.map_or(Unbounded, Excluded))
}
