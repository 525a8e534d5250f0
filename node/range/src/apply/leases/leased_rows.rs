//! The rows of a range as a leased read sees them, for a query that needs more than one.
//!
//! The worker may change the rows at any moment, and a data type may assert that its head agrees with its members. So a
//! row is shown only if the lease is still valid after it was read. From the first row that fails this test, is not
//! cached or exceeds a limit, all rows appear absent, as they do after a miss on the worker (`../cached.rs`). The answer
//! is then discarded.

use super::{LEASED_BYTES_MAX, LeasedRange};
use crate::apply::rows::borders;
use bytes::Bytes;
use flotilla_kv::State;
use flotilla_kv::state::Visit;
use std::cell::Cell;
use std::ops::{Bound, ControlFlow};
use store_redb::internal::Direction;

/// The most rows that a leased read or a batch of them accesses. The thread serves no other client meanwhile.
const ROWS_MAX: usize = 1024;

const READ_ONLY: &str = "leased rows are only read";

/// A read-only view of the rows of a [`LeasedRange`].
pub(super) struct LeasedRows<'r> {
    range: &'r LeasedRange,
    bytes: Cell<usize>,
    has_missed: Cell<bool>,
}

impl<'r> LeasedRows<'r> {
    pub(super) fn new(range: &'r LeasedRange) -> Self {
        LeasedRows {
            range,
            bytes: Cell::new(0),
            has_missed: Cell::new(false),
        }
    }

    /// Returns `true` if the query has seen every row that it asked for.
    pub(super) fn is_complete(&self) -> bool {
        !self.has_missed.get()
    }

    /// Counts a row of `bytes` bytes that was just read. Returns `true` if the query may see it.
    fn admit(&self, bytes: usize) -> bool {
        self.range.rows.update(|rows| rows + 1);
        self.bytes.update(|sum| sum + bytes);
        if self.range.rows.get() > ROWS_MAX
            || self.bytes.get() > LEASED_BYTES_MAX
            || !self.range.is_unchanged()
        {
            self.has_missed.set(true);
        }
        self.is_complete()
    }

    /// Returns the result of `read`, unless that or an earlier read has failed.
    fn attempt<T, E>(&self, read: impl FnOnce() -> Result<T, E>) -> Option<T> {
        let found = self.is_complete().then(read).and_then(Result::ok);
        self.has_missed.update(|has_missed| has_missed || found.is_none());
        found
    }

    fn walk(&self, (start, end): (Bound<&[u8]>, Bound<&[u8]>), direction: Direction, visit: Visit<'_>) {
        let (start, end) = borders(start, end);
        let visit = &mut |key: &[u8], value: &Bytes| {
            if self.admit(key.len() + value.len()) {
                visit(key, value)
            } else {
                ControlFlow::Break(())
            }
        };
        let LeasedRange { group, published, .. } = self.range;
        let rows = &published.rows;
        self.attempt(|| rows.scan(*group, &start, end.as_deref(), direction, LEASED_BYTES_MAX, visit));
    }
}

impl State for LeasedRows<'_> {
    fn get(&self, key: &[u8]) -> Option<Bytes> {
        let LeasedRange { group, published, .. } = self.range;
        let row = self.attempt(|| published.rows.get(*group, key, LEASED_BYTES_MAX))?;
        self.admit(row.as_ref().map_or(0, Bytes::len)).then_some(row)?
    }

    fn head(&self, key: &[u8]) -> Option<(Bytes, usize)> {
        let LeasedRange { group, published, .. } = self.range;
        let head = self.attempt(|| published.rows.head(*group, key))?;
        let head = self.admit(0).then_some(head)??;
        Some((head.bytes, head.length))
    }

    fn scan(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, visit: Visit<'_>) {
        self.walk((start, end), Direction::Forward, visit);
    }

    fn scan_back(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, visit: Visit<'_>) {
        self.walk((start, end), Direction::Backward, visit);
    }

    fn expect_rows(&self, rows: usize) {
        if self.range.rows.get().saturating_add(rows) > ROWS_MAX {
            self.has_missed.set(true);
        }
    }

    fn put(&mut self, _key: Bytes, _value: Bytes) {
        unreachable!("{READ_ONLY}");
    }

    fn delete(&mut self, _key: &[u8]) {
        unreachable!("{READ_ONLY}");
    }
}
