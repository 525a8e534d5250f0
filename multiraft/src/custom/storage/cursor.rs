//! Reads a range of the store in pages, and verifies every record.
//!
//! [`Store::scan`](super::Store::scan) limits the number of pairs and not their size. A cursor therefore
//! starts with a small page, and sizes each later page by the largest pair of the previous one.

use super::backend::Backend;
use super::format::{self, Record};
use super::store::Pair;
use crate::parts::FatalError;
use crate::types::{Entry, GroupId, Index};
use std::collections::VecDeque;

const FIRST_PAGE_PAIRS: usize = 16;
const PAGE_PAIRS_MAX: usize = 1024;
const PAGE_BYTES: usize = 1 << 20;

const SLICE_BYTES: usize = 1 << 20;
pub(super) const SLICE_ROWS: usize = if cfg!(test) { 4 } else { 4096 };

/// The size of one step of a long task. The writer ends the step when it is full, so that log writes can run.
#[derive(Default)]
pub(super) struct Slice {
    rows: usize,
    bytes: usize,
}

impl Slice {
    /// Counts one row of `bytes` bytes.
    pub(super) fn count(&mut self, bytes: usize) {
        self.rows += 1;
        self.bytes += bytes;
    }

    pub(super) fn is_full(&self) -> bool {
        self.rows >= SLICE_ROWS || self.bytes >= SLICE_BYTES
    }
}

/// A position in a range of keys. It returns values without their checksums.
pub(super) struct Cursor<'a> {
    backend: &'a Backend,
    page: VecDeque<Pair>,
    /// The part of the range that is not read yet.
    start: Vec<u8>,
    end: Vec<u8>,
    limit: usize,
}

impl<'a> Cursor<'a> {
    pub(super) fn new(backend: &'a Backend, start: Vec<u8>, end: Vec<u8>) -> Cursor<'a> {
        Cursor {
            backend,
            page: VecDeque::new(),
            start,
            end,
            limit: FIRST_PAGE_PAIRS,
        }
    }

    /// Returns a cursor over the rows of `keyspace`, from the program's key `start` onwards.
    pub(super) fn rows(backend: &'a Backend, keyspace: u64, start: &[u8]) -> Cursor<'a> {
        Cursor::new(
            backend,
            format::row_key(keyspace, start),
            format::row_key(keyspace + 1, &[]),
        )
    }

    /// Returns the next key without its prefix, and does not advance.
    pub(super) fn peek(&mut self) -> Result<Option<&[u8]>, FatalError> {
        self.fill()?;
        Ok(self.page.front().map(|(key, _)| without_prefix(key)))
    }

    pub(super) fn pop(&mut self) -> Result<Option<Pair>, FatalError> {
        self.fill()?;
        Ok(self.page.pop_front())
    }

    /// Skips to `key` and returns its value. Ascending keys that are close together share one scan.
    pub(super) fn seek(&mut self, key: &[u8]) -> Result<Option<&[u8]>, FatalError> {
        let skipped = self.page.partition_point(|(found, _)| found[..] < *key);
        self.page.drain(..skipped);
        if self.page.is_empty() && self.start[..] < *key {
            self.start = key.to_vec();
            self.limit = self.limit.min(FIRST_PAGE_PAIRS);
        }
        self.fill()?;
        let found = self.page.front().filter(|(found, _)| found == key);
        Ok(found.map(|(_, value)| &value[..]))
    }

    fn fill(&mut self) -> Result<(), FatalError> {
        if !self.page.is_empty() || self.start >= self.end {
            return Ok(());
        }
        let mut largest = 1;
        for (key, value) in self.backend.scan(&self.start, &self.end, self.limit)? {
            if key < self.start || key >= self.end {
                return Err(format::corrupt(&key, "was returned out of order by a scan"));
            }
            self.start = [&key[..], &[0]].concat();
            largest = largest.max(key.len() + value.len());
            let contents = format::verify(&key, value)?;
            self.page.push_back((key, contents));
        }
        if self.page.len() < self.limit {
            self.start.clone_from(&self.end);
        }
        self.limit = (PAGE_BYTES / largest).clamp(1, PAGE_PAIRS_MAX.min(self.limit * 4));
        Ok(())
    }
}

/// Returns the program's part of a row's key.
pub(super) fn without_prefix(key: &[u8]) -> &[u8] {
    key.get(format::PREFIX_BYTES..).unwrap_or_default()
}

/// Returns the verified contents of `key`, or `None` if the key does not exist.
pub(super) fn get(backend: &Backend, key: &[u8]) -> Result<Option<Vec<u8>>, FatalError> {
    backend
        .get(key)?
        .map(|value| format::verify(key, value))
        .transpose()
}

/// Reads the entries from `first` to `last`, all of which must exist. Returns as many as fit into
/// `bytes_max`, but at least one.
pub(super) fn read_entries(
    backend: &Backend,
    group: GroupId,
    (first, last): (Index, Index),
    bytes_max: usize,
) -> Result<Vec<Entry>, FatalError> {
    let key_of = |index| format::entry_key(group, Index(index));
    let mut cursor = Cursor::new(backend, key_of(first.0), key_of(last.0.saturating_add(1)));
    let mut entries = Vec::new();
    let mut bytes = 0;
    for index in first.0..=last.0 {
        let found = cursor
            .pop()?
            .map(|(key, contents)| Entry::decode(&key, &contents));
        let Some(entry) = found.transpose()?.filter(|entry| entry.id.index.0 == index) else {
            let problem = format!("is missing (entry {index} of {group})");
            return Err(format::corrupt(&key_of(index), &problem));
        };
        bytes += entry.cost();
        if bytes > bytes_max && !entries.is_empty() {
            break;
        }
        entries.push(entry);
    }
    Ok(entries)
}
