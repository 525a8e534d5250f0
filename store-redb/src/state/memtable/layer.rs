//! Holds one layer of the writes to a slot, as an arena of rows with a hash index and a key order.
//!
//! A lookup or an overwrite uses only the hash index. The first write to a key also inserts its row into the key
//! order, which scans and flushes follow.

use super::arena::{Arena, RowId};
use super::cpu_cache::prefetch_value;
use super::hash_index::{HashIndex, hash_of};
use super::key_order::KeyOrder;
use crate::seeded::{self, RunBug};
use bytes::Bytes;
use multiraft::internal::layout::prefetch;

/// A key in a memtable with its value. A value of `None` is a tombstone.
pub(crate) type Write<'a> = (&'a [u8], &'a Option<Bytes>);

#[cfg(any(test, feature = "testing"))]
thread_local! {
    static OPERATIONS: std::cell::Cell<u64> = const { std::cell::Cell::new(0) };
}

/// Returns how many times this thread has looked up or written a key in a memtable.
#[cfg(any(test, feature = "testing"))]
pub fn memtable_operations() -> u64 {
    OPERATIONS.get()
}

fn count_operation() {
    #[cfg(any(test, feature = "testing"))]
    OPERATIONS.set(OPERATIONS.get() + 1);
}

/// An ordered map from the keys of one slot to their values. A value of `None` is a tombstone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Layer {
    arena: Arena,
    /// All rows of the arena.
    index: HashIndex<RowId>,
    /// The rows that hold a write (invariant S14).
    order: KeyOrder,
}

impl Layer {
    /// Returns the newest write to `key`, if there is one.
    pub(crate) fn get(&self, key: &[u8]) -> Option<&Option<Bytes>> {
        count_operation();
        let row = self.arena.row(self.find(hash_of(key), key)?);
        if !row.is_written {
            return None;
        }
        row.uses.increment();
        Some(&row.value)
    }

    fn find(&self, hash: u32, key: &[u8]) -> Option<RowId> {
        self.index.find(hash, |id| self.arena.key(id) == key)
    }

    /// Prefetches a row whose key has this `hash`, and returns its ID if there is one.
    pub(super) fn prefetch_row(&self, hash: u32) -> Option<RowId> {
        let id = self.index.find(hash, |_| true)?;
        prefetch(self.arena.row(id));
        Some(id)
    }

    /// Prefetches the key and the value of a row.
    pub(super) fn prefetch_contents(&self, id: RowId) {
        prefetch(self.arena.key(id));
        self.arena
            .row(id)
            .value
            .iter()
            .for_each(|value| prefetch_value(value));
    }

    /// Records a write to `key`, and returns the write that it replaces.
    pub(crate) fn insert(&mut self, key: &[u8], value: Option<Bytes>) -> Option<Option<Bytes>> {
        let id = self.reserve(key);
        self.fill(id, value)
    }

    /// Returns the row of `key`, and adds one if there is none. A new row is invisible until it is filled.
    pub(super) fn reserve(&mut self, key: &[u8]) -> RowId {
        count_operation();
        let hash = hash_of(key);
        self.find(hash, key).unwrap_or_else(|| {
            let id = self.arena.push(key);
            self.index.insert(hash, id);
            id
        })
    }

    pub(super) fn is_written(&self, id: RowId) -> bool {
        self.arena.row(id).is_written
    }

    /// Records a write to a reserved row, and returns the write that it replaces.
    pub(super) fn fill(&mut self, id: RowId, value: Option<Bytes>) -> Option<Option<Bytes>> {
        let row = self.arena.row_mut(id);
        let old = std::mem::replace(&mut row.value, value);
        if std::mem::replace(&mut row.is_written, true) {
            row.uses.increment();
            return Some(old);
        }
        if !(row.value.is_none() && seeded::is_on(RunBug::KeyOrderSkipsTombstones)) {
            self.order.insert(&self.arena, id);
        }
        None
    }

    /// Discards the write in the row `id`, which must hold one. The row stays reserved for its key.
    pub(super) fn unwrite(&mut self, id: RowId) {
        self.order.remove_row(&self.arena, id);
        let row = self.arena.row_mut(id);
        row.value = None;
        row.is_written = false;
    }

    /// Discards the write to `key`, if there is one.
    #[cfg(test)]
    pub(crate) fn unwrite_key(&mut self, key: &[u8]) {
        let id = self.reserve(key);
        if self.is_written(id) {
            self.unwrite(id);
        }
    }

    /// Returns the writes in `[start, end)`, in key order. `end` must not be below `start`, and `None` is
    /// unbounded.
    pub(crate) fn range<'a>(
        &'a self,
        start: &[u8],
        end: Option<&[u8]>,
    ) -> impl DoubleEndedIterator<Item = Write<'a>> {
        let ids = self.order.range(&self.arena, start, end);
        ids.map(|id| (self.arena.key(id), &self.arena.row(id).value))
    }

    /// Returns all writes in the order of the arena, which is the fastest to read. Each has a flag that is
    /// set if its row was read or overwritten repeatedly.
    pub(crate) fn writes(&self) -> impl Iterator<Item = (Write<'_>, bool)> {
        let written = self.arena.iter().filter(|(_, row)| row.is_written);
        written.map(|(key, row)| ((key, &row.value), row.uses.is_reused()))
    }

    /// Returns about one in a hundred keys that the layer has ever held, each with the number that it stands for.
    pub(crate) fn sample_keys(&self) -> impl Iterator<Item = (&[u8], usize)> {
        self.arena.sample_keys()
    }

    /// Discards the writes in `[start, end)`, and frees their values. Their rows and keys stay allocated, so the
    /// work does not depend on the number of other keys in the slot.
    pub(crate) fn discard(&mut self, start: &[u8], end: Option<&[u8]>) {
        for id in self.order.remove(&self.arena, start, end) {
            let row = self.arena.row_mut(id);
            row.value = None;
            row.is_written = false;
        }
    }

    /// Returns the number of writes.
    pub(super) fn len(&self) -> usize {
        self.order.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.order.is_empty()
    }
}
