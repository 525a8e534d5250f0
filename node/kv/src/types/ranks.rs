//! Access by rank to the parts of one family, which lists and sorted sets share.
//!
//! A rank is found by walking from the nearer end, unless the collection has an index (`ranks/index.rs`). A read that
//! would walk far answers `NeedsProgram`, because a program builds that index.

pub(crate) mod index;

use crate::answer::Failure;
use crate::collection::{Collection, Interval};
use crate::keyspace::state::Direction;
use crate::limits::LEAF_MEMBERS;
use bytes::Bytes;
use index::Index;
use std::ops::Range;

/// The number of parts that a read passes to find a rank, before it leaves that to a program.
pub(crate) const WALKED_PARTS_MAX: u64 = 512;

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
        if self.is_outside_log() {
            let most = WALKED_PARTS_MAX / 2;
            let count = |parts: &Interval| self.pass((&parts.start, &parts.end), most, |_, _| {});
            let inside = count(&interval)?;
            if inside < most {
                return Ok(inside);
            }
            let outside = count(&below)? + count(&above)?;
            let inside = (outside < most).then(|| self.length.saturating_sub(outside));
            return inside.ok_or(Failure::NeedsProgram);
        }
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
        offset: u64,
        count: u64,
    ) -> Result<Vec<Row>, Failure> {
        if count == 0 || offset >= self.length {
            return Ok(Vec::new());
        }
        let is_too_far = self.is_outside_log() && offset > WALKED_PARTS_MAX;
        let skipped = if is_too_far { WALKED_PARTS_MAX } else { offset };
        if !self.skip(&mut interval, direction, skipped)? {
            return Ok(Vec::new());
        } else if is_too_far {
            return Err(Failure::NeedsProgram);
        }
        self.take(&interval, direction, count.try_into().unwrap_or(usize::MAX))
    }

    /// Returns a bound below which `rank` parts of `family` lie. The family must have `length` parts. Without an index,
    /// it may walk through half of them, for which it charges nothing.
    pub(super) fn bound_of_rank(&self, family: u8, rank: u64) -> Result<Vec<u8>, Failure> {
        match Index::of(self).filter(|_| rank < self.length) {
            Some(index) => index.seek(self, rank).map(|later| later.start),
            None => Ok(self.bound_at(family, rank)),
        }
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
        self.expect_parts(count)?;
        if let Some(index) = Index::of(self).filter(|_| ranks.start.min(behind) > LEAF_MEMBERS && count > 0) {
            let lowest = match direction {
                Direction::Forward => ranks.start,
                Direction::Backward => behind,
            };
            let mut rows = self.page(index.seek(self, lowest)?, Direction::Forward, 0, count)?;
            if direction == Direction::Backward {
                rows.reverse();
            }
            return Ok(rows);
        }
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
