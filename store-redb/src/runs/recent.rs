//! Remembers which rows of format 2 were scanned recently.
//!
//! Any read through redb may wait for the disk, so a worker scans only the rows that a background read has
//! just visited. Their pages are then in redb's cache or in the page cache.

use super::range::{Direction, KeyRange};
use std::collections::VecDeque;

/// The size at which a remembered range stops growing, so that its oldest rows can be forgotten.
const RANGE_BYTES_MAX: usize = 1 << 20;
const RANGES_MAX: usize = 256;

/// The recently scanned key ranges, oldest first, each with the size of its rows in bytes.
#[derive(Debug, Default)]
pub(super) struct RecentScans(VecDeque<(KeyRange, usize)>);

impl RecentScans {
    /// Returns `true` if the first row of a walk over `rest` was passed recently.
    pub(super) fn covers(&self, rest: &KeyRange, direction: Direction) -> bool {
        let covers = |(range, _): &(KeyRange, usize)| match direction {
            Direction::Forward => range.start <= rest.start && rest.start < range.end,
            Direction::Backward => range.start < rest.end && rest.end <= range.end,
        };
        self.0.iter().rev().any(covers)
    }

    /// Records that a walk has passed these `keys`, whose rows have this many `bytes`.
    pub(super) fn record(&mut self, keys: KeyRange, bytes: usize) {
        let may_grow = |(range, size): &&mut (KeyRange, usize)| {
            *size < RANGE_BYTES_MAX && range.start <= keys.end && keys.start <= range.end
        };
        if let Some((range, size)) = self.0.iter_mut().rev().find(may_grow) {
            range.start = keys.start.min(range.start.clone());
            range.end = keys.end.max(range.end.clone());
            *size += bytes;
        } else {
            self.0.drain(..(self.0.len() + 1).saturating_sub(RANGES_MAX));
            self.0.push_back((keys, bytes));
        }
    }
}
