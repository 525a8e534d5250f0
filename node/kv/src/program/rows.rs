//! The rows of a workspace, which are its changes on top of the fetched rows.

use super::cache::Cache;
use crate::keyspace::members;
use crate::keyspace::overlay::{self, Changes};
use crate::keyspace::row_key::join;
use crate::keyspace::state::{Direction, State, Visit, user_key};
use bytes::Bytes;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Bound;

pub(super) struct Rows<'s> {
    pub(super) cache: RefCell<Cache<'s>>,
    pub(super) changes: Changes,
    /// The total size of `changes` in bytes.
    pub(super) changed_bytes: usize,
    /// For each row that was changed since the last checkpoint, its entry in `changes` at that time.
    pub(super) undo: BTreeMap<Bytes, Option<Option<Bytes>>>,
    /// For the prefix of each large copy's member rows, the prefix of the fetched rows that it shares.
    pub(super) shared: BTreeMap<Bytes, Bytes>,
}

impl Rows<'_> {
    fn set(&mut self, row: Bytes, value: Option<Bytes>) {
        if user_key(&row).is_some() || members::is_member(&row) {
            let old = self.set_entry(row.clone(), Some(value));
            self.undo.entry(row).or_insert(old);
        }
    }

    /// Sets or removes the entry of `row` in `changes`, and returns the old one.
    pub(super) fn set_entry(&mut self, row: Bytes, entry: Option<Option<Bytes>>) -> Option<Option<Bytes>> {
        let length = row.len();
        let size = |entry: &Option<Option<Bytes>>| {
            entry
                .as_ref()
                .map_or(0, |value| length + value.as_ref().map_or(0, Bytes::len))
        };
        self.changed_bytes += size(&entry);
        let old = match entry {
            Some(value) => self.changes.insert(row, value),
            None => self.changes.remove(&row),
        };
        self.changed_bytes -= size(&old);
        old
    }

    /// Returns the entry of `shared` for the collection of `row`, if it has one.
    fn sharing(&self, row: &[u8]) -> Option<(&Bytes, &Bytes)> {
        self.shared
            .range::<[u8], _>((Bound::Unbounded, Bound::Included(row)))
            .next_back()
            .filter(|(own, _)| row.starts_with(own))
    }

    /// Scans member rows. See [`Cache::scan`] for `is_passing`.
    fn scan_members(
        &self,
        bounds: (Bound<&[u8]>, Bound<&[u8]>),
        direction: Direction,
        is_passing: bool,
        visit: Visit<'_>,
    ) {
        let (Bound::Included(start), Bound::Excluded(end)) = bounds else {
            return;
        };
        let below = |visit: Visit<'_>| {
            let mut cache = self.cache.borrow_mut();
            let Some((own, fetched)) = self.sharing(start) else {
                return cache.scan((start, end), direction, is_passing, visit);
            };
            let [start, end] = [start, end].map(|row| join(fetched, &row[own.len()..]));
            cache.scan((&start, &end), direction, is_passing, &mut |row, value| {
                visit(&join(own, &row[fetched.len()..]), value)
            });
        };
        if members::is_member(start) {
            overlay::scan(&self.changes, bounds, direction, below, visit);
        }
    }
}

impl State for Rows<'_> {
    fn get(&self, key: &[u8]) -> Option<Bytes> {
        match (self.changes.get(key), self.sharing(key)) {
            (Some(value), _) => value.clone(),
            (None, Some((own, fetched))) => self.cache.borrow_mut().get(&join(fetched, &key[own.len()..])),
            (None, None) => self.cache.borrow_mut().get(key),
        }
    }

    fn put(&mut self, key: Bytes, value: Bytes) {
        self.set(key, Some(value));
    }

    fn replace(&mut self, key: &[u8], value: Bytes) -> Option<Bytes> {
        let old = self.get(key);
        self.set(Bytes::copy_from_slice(key), Some(value));
        old
    }

    fn delete(&mut self, key: &[u8]) {
        self.set(Bytes::copy_from_slice(key), None);
    }

    fn scan(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, visit: Visit<'_>) {
        self.scan_members((start, end), Direction::Forward, false, visit);
    }

    fn scan_back(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, visit: Visit<'_>) {
        self.scan_members((start, end), Direction::Backward, false, visit);
    }

    fn pass(&self, (start, end): (&[u8], &[u8]), direction: Direction, visit: Visit<'_>) {
        self.scan_members(
            (Bound::Included(start), Bound::Excluded(end)),
            direction,
            true,
            visit,
        );
    }

    fn share(&mut self, from: &[u8], to: &[u8]) {
        let fetched = self
            .shared
            .get(from)
            .cloned()
            .unwrap_or_else(|| Bytes::copy_from_slice(from));
        self.shared.insert(Bytes::copy_from_slice(to), fetched);
        for (row, value) in overlay::with_prefix(&self.changes, from, to) {
            self.set(row, value);
        }
    }
}
