//! The rows of one group in the store, as the state machines access them. These reads may wait for the disk.

use crate::seams;
use bytes::Bytes;
use flotilla_kv as kv;
use multiraft::GroupId;
use std::ops::{Bound, ControlFlow};
use store_redb::internal::WorkerState;

/// One group's rows in the worker's state.
pub(super) struct Rows<'s> {
    pub(super) state: &'s mut WorkerState,
    pub(super) group: GroupId,
}

impl kv::State for Rows<'_> {
    fn write_count(&self, key: &[u8]) -> Option<u64> {
        Some(self.state.write_count(key))
    }

    fn prefetch(&self, keys: &[&[u8]]) {
        prefetch_keys(self.state, self.group, keys);
    }

    fn get(&self, key: &[u8]) -> Option<Bytes> {
        self.state.get(self.group, key)
    }

    fn put(&mut self, key: Bytes, value: Bytes) {
        self.put_borrowed(&key, value);
    }

    fn put_borrowed(&mut self, key: &[u8], value: Bytes) {
        seams::before_write();
        self.state.put(self.group, key, value);
    }

    fn put_counters(&mut self, key: &'static [u8], value: &[u8]) {
        seams::before_write();
        self.state.put_deferred(self.group, key, value);
    }

    fn replace(&mut self, key: &[u8], value: Bytes) -> Option<Bytes> {
        seams::before_write();
        self.state.replace(self.group, key, value)
    }

    fn replace_head(&mut self, key: &[u8], value: Bytes) -> Option<(Bytes, usize)> {
        seams::before_write();
        let head = self.state.replace_head(self.group, key, value)?;
        Some((head.bytes, head.length))
    }

    fn delete(&mut self, key: &[u8]) {
        seams::before_write();
        self.state.delete(self.group, key);
    }

    fn delete_intervals(&mut self, intervals: &[(Bytes, Bytes)]) {
        seams::before_write();
        if !seams::skips(seams::Check::DroppedRows) {
            self.state.renew(self.group, &key_spans(intervals));
        }
    }

    fn scan(
        &self,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) {
        let (start, end) = borders(start, end);
        self.state
            .scan(self.group, &start, end.as_deref(), &mut |key, value| {
                visit(key, &Bytes::copy_from_slice(value))
            });
    }

    fn scan_back(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, visit: kv::state::Visit<'_>) {
        let (start, end) = borders(start, end);
        let visit = &mut |key: &[u8], value: &[u8]| visit(key, &Bytes::copy_from_slice(value));
        self.state.scan_back(self.group, &start, end.as_deref(), visit);
    }

    fn head(&self, key: &[u8]) -> Option<(Bytes, usize)> {
        let head = self.state.head(self.group, key)?;
        Some((head.bytes, head.length))
    }

    fn scan_heads(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, visit: kv::state::VisitHeads<'_>) {
        let (start, end) = borders(start, end);
        self.state
            .scan_heads(self.group, &start, end.as_deref(), &mut |key, head| {
                visit(key, &head.bytes, head.length)
            });
    }
}

/// Loads the rows of these user `keys` into the processor's cache.
pub(super) fn prefetch_keys(state: &WorkerState, group: GroupId, keys: &[&[u8]]) {
    state.prefetch_rows(group, keys.iter().map(|key| kv::point_read::row_key(key)));
}

/// Converts intervals of rows to the form that the store takes.
pub(super) fn key_spans(rows: &[(Bytes, Bytes)]) -> Vec<store_redb::internal::KeySpan<'_>> {
    rows.iter()
        .map(|(start, end)| (&start[..], Some(&end[..])))
        .collect()
}

/// Converts scan bounds to an inclusive start key and an optional exclusive end key.
pub(super) fn borders(start: Bound<&[u8]>, end: Bound<&[u8]>) -> (Vec<u8>, Option<Vec<u8>>) {
    let start = match start {
        Bound::Included(key) => key.to_vec(),
        Bound::Excluded(key) => after(key),
        Bound::Unbounded => Vec::new(),
    };
    let end = match end {
        Bound::Included(key) => Some(after(key)),
        Bound::Excluded(key) => Some(key.to_vec()),
        Bound::Unbounded => None,
    };
    (start, end)
}

/// Returns the smallest key that is greater than `key`.
fn after(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}
