//! An ordered map that is cheap while it has few entries, as the changes of most commands have.
//!
//! The entries begin in a sorted array, whose first elements need no allocation. They move to a B-tree when
//! the array is full, so a large command does not take quadratic time.

use smallvec::SmallVec;
use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::ops::Bound;

/// The number of entries that need no allocation. Changing a score in a sorted set changes three parts.
const INLINE_ENTRIES: usize = 3;
/// The greatest number of entries in the array.
const ARRAY_ENTRIES_MAX: usize = 128;

/// An ordered map whose methods behave as those of `BTreeMap`. At most one of its fields has entries.
pub(crate) struct SmallMap<K, V> {
    array: SmallVec<(K, V), INLINE_ENTRIES>,
    tree: BTreeMap<K, V>,
}

impl<K: Ord, V> SmallMap<K, V> {
    pub(crate) fn new() -> Self {
        SmallMap {
            array: SmallVec::new(),
            tree: BTreeMap::new(),
        }
    }

    /// Makes room for `entries` entries in an empty map, as far as the array can hold them.
    pub(crate) fn reserve(&mut self, entries: usize) {
        self.array.reserve_exact(entries.min(ARRAY_ENTRIES_MAX));
    }

    pub(crate) fn len(&self) -> usize {
        self.array.len() + self.tree.len()
    }

    /// Returns the index of `key` in the array, or else the index at which it belongs.
    fn search<Q: Ord + ?Sized>(&self, key: &Q) -> Result<usize, usize>
    where
        K: Borrow<Q>,
    {
        match self.array.last() {
            // The parts of a packed collection are inserted in ascending order.
            Some((last, _)) if last.borrow() < key => Err(self.array.len()),
            _ => self.array.binary_search_by(|(known, _)| known.borrow().cmp(key)),
        }
    }

    pub(crate) fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        match self.search(key) {
            Ok(at) => Some(&self.array[at].1),
            Err(_) => self.tree.get(key),
        }
    }

    pub(crate) fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        match self.search(key) {
            Ok(at) => Some(&mut self.array[at].1),
            Err(_) => self.tree.get_mut(key),
        }
    }

    pub(crate) fn insert(&mut self, key: K, value: V) -> Option<V> {
        match self.search(&key) {
            Ok(at) => Some(std::mem::replace(&mut self.array[at].1, value)),
            Err(_) if !self.tree.is_empty() => self.tree.insert(key, value),
            Err(at) if self.array.len() < ARRAY_ENTRIES_MAX => {
                self.array.insert(at, (key, value));
                None
            }
            Err(_) => {
                self.tree = std::mem::take(&mut self.array).into_iter().collect();
                self.tree.insert(key, value)
            }
        }
    }

    pub(crate) fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        match self.search(key) {
            Ok(at) => Some(self.array.remove(at).1),
            Err(_) => self.tree.remove(key),
        }
    }

    pub(crate) fn last_key(&self) -> Option<&K> {
        let last = self.array.last().map(|(key, _)| key);
        last.or_else(|| self.tree.keys().next_back())
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.array
            .iter()
            .map(|(key, value)| (key, value))
            .chain(&self.tree)
    }

    /// Iterates over the entries between `bounds`, which must not be empty (`state::is_empty`).
    pub(crate) fn range(
        &self,
        bounds: (Bound<&[u8]>, Bound<&[u8]>),
    ) -> impl DoubleEndedIterator<Item = (&K, &V)>
    where
        K: Borrow<[u8]>,
    {
        let before = |key: &[u8]| self.search(key).unwrap_or_else(|at| at);
        let after = |key: &[u8]| self.search(key).map_or_else(|at| at, |at| at + 1);
        let start = match bounds.0 {
            Bound::Included(key) => before(key),
            Bound::Excluded(key) => after(key),
            Bound::Unbounded => 0,
        };
        let end = match bounds.1 {
            Bound::Included(key) => after(key),
            Bound::Excluded(key) => before(key),
            Bound::Unbounded => self.array.len(),
        };
        let array = self.array[start..end].iter().map(|(key, value)| (key, value));
        array.chain(self.tree.range::<[u8], _>(bounds))
    }

    /// Removes all entries, and returns them in ascending order.
    pub(crate) fn drain(&mut self) -> impl Iterator<Item = (K, V)> {
        self.array.drain(..).chain(std::mem::take(&mut self.tree))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keyspace::state::is_empty;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_small_map_behaves_as_a_b_tree_at_every_size(
            changes in prop::collection::vec((any::<[u8; 1]>(), prop::option::weighted(0.8, 0..9u8)), 0..600),
            (start, end) in any::<(Bound<[u8; 1]>, Bound<[u8; 1]>)>(),
        ) {
            let mut map = SmallMap::new();
            let mut wanted = BTreeMap::new();
            for (key, value) in changes {
                prop_assert_eq!(map.get(&key), wanted.get(&key));
                prop_assert_eq!(map.get_mut(&key), wanted.get_mut(&key));
                match value {
                    Some(value) => prop_assert_eq!(map.insert(key, value), wanted.insert(key, value)),
                    None => prop_assert_eq!(map.remove(&key), wanted.remove(&key)),
                }
                prop_assert_eq!(map.len(), wanted.len());
                prop_assert_eq!(map.last_key(), wanted.keys().next_back());
            }
            let bounds = (start.as_ref().map(|key| &key[..]), end.as_ref().map(|key| &key[..]));
            prop_assert!(is_empty(bounds.0, bounds.1) || map.range(bounds).eq(wanted.range::<[u8], _>(bounds)));
            prop_assert!(map.iter().eq(&wanted));
            prop_assert!(map.drain().eq(wanted));
        }
    }
}
