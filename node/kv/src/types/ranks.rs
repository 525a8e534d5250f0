//! Access by rank to the parts of one family, which lists and sorted sets share.
//!
//! A rank is found by walking from the nearer end, unless a sorted set has an index (`sorted_set/index.rs`).

use crate::answer::Failure;
use crate::collection::{Collection, Interval};
use crate::keyspace::state::Direction;
use bytes::Bytes;
use std::ops::Range;

/// The number of parts that are held in memory while they are skipped.
const SKIPPED_AT_ONCE_MAX: u64 = 1024;

/// A part with its value.
pub(super) type Row = (Bytes, Bytes);

/// Returns the ranks from `start` to `stop`, both inclusive, that exist among `length` items. A negative index counts
/// from the end.
pub(super) fn ranks_between(start: i64, stop: i64, length: u64) -> Range<u64> {
    let count_below = |index: i64, extra: i128| {
        let rank = i128::from(index) + if index < 0 { length.into() } else { 0 };
        (rank + extra).clamp(0, length.into()) as u64
    };
    let first = count_below(start, 0);
    first..count_below(stop, 1).max(first)
}

impl Collection<'_> {
    /// Returns the number of parts in `interval`, whose family must have `length` parts. It counts the parts
    /// inside and outside in turn, so its cost depends only on the smaller of the two numbers.
    pub(super) fn count(&self, interval: Interval) -> Result<u64, Failure> {
        let all = || Interval::prefixed(&interval.start[..1]);
        let start = interval.end.clone();
        let end = interval.start.clone();
        let below = Interval { end, ..all() };
        let above = Interval { start, ..all() };
        let mut outside = self
            .iter(below, Direction::Forward)
            .chain(self.iter(above, Direction::Backward));
        let mut counted = 0;
        for row in self.iter(interval, Direction::Forward) {
            row?;
            if outside.next().transpose()?.is_none() {
                return Ok(self.length.saturating_sub(counted));
            }
            counted += 1;
        }
        Ok(counted)
    }

    /// Returns up to `count` parts of `interval` in `direction`, after skipping `offset` parts.
    pub(super) fn page(
        &self,
        mut interval: Interval,
        direction: Direction,
        mut offset: u64,
        count: u64,
    ) -> Result<Vec<Row>, Failure> {
        if count == 0 || offset >= self.length {
            return Ok(Vec::new());
        }
        while offset > 0 {
            let step = offset.min(SKIPPED_AT_ONCE_MAX);
            let skipped = self.take(&interval, direction, step as usize)?;
            let Some((last, _)) = skipped.get(step as usize - 1) else {
                return Ok(Vec::new());
            };
            interval.pass(last, direction);
            offset -= step;
        }
        self.take(&interval, direction, count.try_into().unwrap_or(usize::MAX))
    }

    /// Returns the parts of `family` that have the given `ranks` when they are counted in `direction`, in that order.
    /// The family must have `length` parts.
    pub(super) fn at_ranks(
        &self,
        family: u8,
        ranks: Range<u64>,
        direction: Direction,
    ) -> Result<Vec<Row>, Failure> {
        let all = Interval::prefixed(&[family]);
        let count = ranks.end.saturating_sub(ranks.start);
        let behind = self.length.saturating_sub(ranks.end);
        if ranks.start <= behind {
            return self.page(all, direction, ranks.start, count);
        }
        let opposite = match direction {
            Direction::Forward => Direction::Backward,
            Direction::Backward => Direction::Forward,
        };
        let mut rows = self.page(all, opposite, behind, count)?;
        rows.reverse();
        Ok(rows)
    }
}
