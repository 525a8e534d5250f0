//! Removes any number of consecutive elements in one step, and deletes their rows later
//! (`keyspace/hidden.rs`).
//!
//! Only programs hide elements, because they may have to walk far to find the bounds, and because the effect
//! of a log entry must never change.

use super::map::{Collection, Interval};
use crate::answer::Failure;
use crate::keyspace::head::Kind;
use crate::keyspace::hidden::{HiddenInterval, flip};
use crate::keyspace::state::Direction;
use crate::limits::{
    HIDDEN_BYTES_MIN, HIDDEN_INTERVALS_MAX, HIDDEN_MEMBERS_MIN, REAPED_BYTES_SOFT, REAPED_ELEMENTS_MAX,
};
use bytes::Bytes;
use std::ops::ControlFlow;

/// The number of parts in the first turn of [`Collection::count_far`].
const FIRST_TURN_PARTS: u64 = 256;

impl Collection<'_> {
    /// Returns `true` if `count` elements should be hidden instead of being removed one by one.
    pub(crate) fn should_hide(&self, count: u64) -> bool {
        let bytes = (self.member_bytes / self.length.max(1)).saturating_mul(count);
        let is_scattered = self.kind == Kind::SortedSet && self.member_bytes >= HIDDEN_BYTES_MIN;
        let is_costly = bytes >= HIDDEN_BYTES_MIN || (is_scattered && count >= HIDDEN_MEMBERS_MIN);
        !self.is_packed()
            && self.hidden.0.len() < HIDDEN_INTERVALS_MAX
            && self
                .budget
                .bulk
                .is_some_and(|sizes| count >= sizes.hidden_elements || is_costly)
    }

    /// Removes the elements in `interval`, which must be `count`.
    pub(crate) fn hide(&mut self, interval: &Interval, count: u64) -> Result<(), Failure> {
        let Some(Interval { start, end }) = self.within_extent(interval) else {
            return Ok(());
        };
        self.release_values(interval)?;
        // The shadows in the interval become hidden rows. Each takes the place of any older row of its part.
        let mut shadows = Vec::new();
        for (start, end, _) in self
            .hidden
            .stretches(&start, &end)
            .into_iter()
            .filter(|stretch| stretch.2)
        {
            shadows.extend(self.take(
                &Interval {
                    start: start.to_vec(),
                    end: end.to_vec(),
                },
                Direction::Forward,
                usize::MAX,
            )?);
        }
        for (part, value) in shadows {
            let older = self.stored_page(&part, &mut Interval::after(&part)).pop();
            self.set_stored(&flip(&part), Some(&value), None);
            self.set_stored(&part, older.as_ref().map(|row| &row.1), Some(value));
        }
        self.hidden.add(start, end);
        self.length = self.length.saturating_sub(count);
        self.is_changed = true;
        // Later scans would otherwise pass the tombstones of the reaped rows.
        for direction in [Direction::Forward, Direction::Backward] {
            self.shrink_extent(interval.start[0], direction);
        }
        Ok(())
    }

    /// Deletes the first hidden rows, and moves the shadows among them to their own parts. Returns the
    /// deleted rows that no shadow has replaced.
    pub(crate) fn reap_hidden(&mut self) -> Vec<(Bytes, Bytes)> {
        let Some(HiddenInterval {
            start,
            mut end,
            has_shadows,
        }) = self.hidden.0.first().cloned()
        else {
            return Vec::new();
        };
        let mut rows = self.stored_page(&start, &mut end);
        let mut shadows_end = flip(&end).to_vec();
        let shadows = if has_shadows {
            self.stored_page(&flip(&start), &mut shadows_end)
        } else {
            Vec::new()
        };
        let end = flip(&shadows_end).to_vec();
        rows.retain(|(part, _)| *part < end);
        for (stored, value) in rows.iter().chain(&shadows) {
            self.set_stored(stored, Some(value), None);
        }
        rows.retain(|(part, _)| {
            shadows
                .binary_search_by(|(shadow, _)| shadow[1..].cmp(&part[1..]))
                .is_err()
        });
        for (shadow, value) in shadows {
            self.set_stored(&flip(&shadow), None, Some(value));
        }
        self.hidden.0[0].start = end;
        self.is_changed = true;
        self.hidden.0.retain(|interval| interval.start < interval.end);
        rows
    }

    /// Returns as many rows from `start` on as one entry reaps, whether they are hidden or not. Lowers `end`
    /// if more may follow.
    pub(crate) fn stored_page(&self, start: &[u8], end: &mut Vec<u8>) -> Vec<(Bytes, Bytes)> {
        let mut rows = Vec::new();
        let mut bytes = 0;
        self.scan_stored(
            (start, &end.clone()),
            Direction::Forward,
            false,
            &mut |part, value| {
                rows.push((Bytes::copy_from_slice(part), value.clone()));
                bytes += self.key.len() + part.len() + value.len();
                if rows.len() < REAPED_ELEMENTS_MAX && bytes < REAPED_BYTES_SOFT {
                    return ControlFlow::Continue(());
                }
                *end = Interval::after(part);
                ControlFlow::Break(())
            },
        );
        rows
    }

    /// Returns the piece of `interval` that lies within its family's extent, if there is one.
    pub(super) fn within_extent(&self, interval: &Interval) -> Option<Interval> {
        let (low, high) = self.extent(interval.start[0])?;
        let start = interval.start.clone().max(low.to_vec());
        let end = interval.end.clone().min(Interval::after(&high));
        (start < end).then_some(Interval { start, end })
    }

    /// Takes up to `most` parts out of `interval` in `direction`, and returns their number. It charges
    /// nothing.
    fn walk(&self, interval: &mut Interval, direction: Direction, most: u64) -> u64 {
        let Some(Interval { start, end }) = self.within_extent(interval).filter(|_| most > 0) else {
            return 0;
        };
        let mut passed = 0;
        self.scan((&start, &end), direction, true, &mut |part, _| {
            passed += 1;
            if passed < most {
                return ControlFlow::Continue(());
            }
            interval.pass(part, direction);
            ControlFlow::Break(())
        });
        if passed < most {
            interval.end.clone_from(&interval.start);
        }
        passed
    }

    /// Returns a bound below which `rank` parts of `family` lie. The family must have `length` parts.
    pub(crate) fn bound_at(&self, family: u8, rank: u64) -> Vec<u8> {
        let mut rest = Interval::prefixed(&[family]);
        let behind = self.length.saturating_sub(rank);
        if rank <= behind {
            self.walk(&mut rest, Direction::Forward, rank);
            return rest.start;
        }
        self.walk(&mut rest, Direction::Backward, behind);
        rest.end
    }

    /// Counts parts as [`Self::count`] does, but charges nothing. It may stop once it has found `enough`.
    pub(crate) fn count_far(&self, interval: &Interval, enough: u64) -> u64 {
        let all = Interval::prefixed(&interval.start[..1]);
        let mut inside = interval.clone();
        let mut below = Interval {
            start: all.start,
            end: interval.start.clone(),
        };
        let mut above = Interval {
            start: interval.end.clone(),
            end: all.end,
        };
        let mut counted = 0;
        loop {
            let turn = FIRST_TURN_PARTS.max(counted / 4);
            let passed = self.walk(&mut inside, Direction::Forward, turn);
            if passed < turn || counted + passed >= enough {
                return counted + passed;
            }
            let lower = self.walk(&mut below, Direction::Forward, turn);
            let passed = lower + self.walk(&mut above, Direction::Backward, turn - lower);
            if passed < turn {
                return self.length.saturating_sub(counted + passed);
            }
            counted += turn;
        }
    }
}
