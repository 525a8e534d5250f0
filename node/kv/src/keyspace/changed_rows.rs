//! The changed rows of a draft, which are put in order only if a scan needs that.
//!
//! The commands of a shared entry write about a hundred unrelated keys, and rarely scan. Inserting each key into a sorted array
//! would compare it with seven others and move half of the array. New rows are therefore appended, and found by their hashes.

use super::row_key::RowKey;
use super::small_map::SmallMap;
use bytes::Bytes;
use smallvec::SmallVec;
use std::cell::{Ref, RefCell};
use xxhash_rust::xxh3::xxh3_64;

/// The greatest number of unsorted rows. A lookup compares the hashes of all of them.
const UNSORTED_ROWS_MAX: usize = 256;
/// The number of unsorted rows that need no allocation.
const INLINE_ROWS: usize = 3;

/// The new value of a row. `None` marks a deleted row.
type Change = Option<Bytes>;

/// A map from the keys of rows to their changes. Each key is in only one of its two parts.
pub(crate) struct ChangedRows {
    sorted: RefCell<SmallMap<RowKey, Change>>,
    unsorted: RefCell<UnsortedRows>,
}

#[derive(Default)]
struct UnsortedRows {
    /// The hash of each key in `rows`.
    hashes: SmallVec<u32, 8>,
    rows: SmallVec<(RowKey, Change), INLINE_ROWS>,
}

impl UnsortedRows {
    fn position(&self, hash: u32, key: &[u8]) -> Option<usize> {
        // Most keys are absent, and `contains` compares many hashes with one instruction.
        if !self.hashes.contains(&hash) {
            return None;
        }
        (0..self.rows.len()).find(|at| self.hashes[*at] == hash && self.rows[*at].0[..] == *key)
    }
}

impl ChangedRows {
    pub(crate) fn new() -> ChangedRows {
        ChangedRows {
            sorted: RefCell::new(SmallMap::new()),
            unsorted: RefCell::default(),
        }
    }

    /// Makes room for `rows` rows in an empty map.
    pub(crate) fn reserve(&mut self, rows: usize) {
        let unsorted = self.unsorted.get_mut();
        unsorted.hashes.reserve_exact(rows.min(UNSORTED_ROWS_MAX));
        unsorted.rows.reserve_exact(rows.min(UNSORTED_ROWS_MAX));
    }

    /// Returns the change of the row at `key`, if it has one.
    pub(crate) fn get(&self, key: &[u8]) -> Option<Change> {
        let unsorted = self.unsorted.borrow();
        match unsorted.position(xxh3_64(key) as u32, key) {
            Some(at) => Some(unsorted.rows[at].1.clone()),
            None => self.sorted.borrow().get(key).cloned(),
        }
    }

    /// Records the change of the row at `key`, and returns its previous one.
    pub(crate) fn insert(&mut self, key: RowKey, change: Change) -> Option<Change> {
        let hash = xxh3_64(&key) as u32;
        let sorted = self.sorted.get_mut();
        let unsorted = self.unsorted.get_mut();
        if let Some(at) = unsorted.position(hash, &key) {
            return Some(std::mem::replace(&mut unsorted.rows[at].1, change));
        }
        if unsorted.rows.len() == UNSORTED_ROWS_MAX {
            return sorted.insert(key, change);
        }
        if let Some(previous) = sorted.get_mut(&key) {
            return Some(std::mem::replace(previous, change));
        }
        unsorted.hashes.push(hash);
        unsorted.rows.push((key, change));
        None
    }

    /// Returns all changes in the order of their keys.
    pub(crate) fn sorted(&self) -> Ref<'_, SmallMap<RowKey, Change>> {
        // The visitor of a scan may scan again while `sorted` is borrowed. It cannot insert, so nothing is unsorted then.
        let mut unsorted = self.unsorted.borrow_mut();
        unsorted.hashes.clear();
        for (key, change) in unsorted.rows.drain(..) {
            self.sorted.borrow_mut().insert(key, change);
        }
        self.sorted.borrow()
    }

    /// Removes all changes, and returns them in an order that depends only on the earlier calls.
    pub(crate) fn drain(&mut self) -> impl Iterator<Item = (RowKey, Change)> {
        let unsorted = self.unsorted.get_mut();
        unsorted.hashes.clear();
        unsorted.rows.drain(..).chain(self.sorted.get_mut().drain())
    }
}

#[cfg(test)]
proptest::proptest! {
    #![proptest_config(proptest::test_runner::Config {
        cases: 32,
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        ..Default::default()
    })]

    #[test]
    fn changed_rows_behave_as_an_ordered_map(steps in proptest::collection::vec((0..700_u16, 0..500_u16), 0..900)) {
        let mut rows = ChangedRows::new();
        let mut model = std::collections::BTreeMap::new();
        for (key, action) in steps {
            let key = RowKey::from(&key.to_be_bytes()[..]);
            assert_eq!(rows.get(&key), model.get(&key).cloned());
            let change = (action % 4 > 0).then(|| Bytes::from(action.to_string()));
            assert_eq!(rows.insert(key.clone(), change.clone()), model.insert(key, change));
            if action == 0 {
                let outer = rows.sorted();
                assert!(rows.sorted().iter().eq(&model) && outer.len() == model.len());
            }
        }
        let mut drained = Vec::from_iter(rows.drain());
        drained.sort();
        assert_eq!(drained, Vec::from_iter(model));
    }
}
