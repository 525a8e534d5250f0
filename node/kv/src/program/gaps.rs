//! Remembers the intervals in which a program has removed all member rows, so that its scans can skip them.
//!
//! A removed row stays among the changes, and usually among the fetched rows too. A script that takes the first member
//! and removes it, until none is left, would otherwise pass all removed rows in each scan.

use crate::keyspace::overlay::{self, Changes, Overlay};
use crate::keyspace::row_key::{RowKey, join};
use crate::keyspace::state::{Direction, Visit};
use bytes::Bytes;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::Bound::{self, Excluded, Included, Unbounded};
use std::ops::ControlFlow;

/// The number of removed rows in sequence from which a scan records a gap.
const REMOVED_ROWS_MIN: usize = 8;

/// A scan of the fetched rows between an inclusive and an exclusive bound.
type ScanFetched<'s> = &'s dyn Fn((&[u8], &[u8]), Visit<'_>);

/// The changes of a program, with a count of the removed rows that a scan has reached.
struct CountedChanges<'c> {
    changes: &'c Changes,
    removed: Cell<usize>,
}

impl Overlay for CountedChanges<'_> {
    fn between(
        &self,
        bounds: (Bound<&[u8]>, Bound<&[u8]>),
    ) -> impl DoubleEndedIterator<Item = (&[u8], &Option<Bytes>)> {
        self.changes
            .between(bounds)
            .inspect(|(_, value)| self.removed.update(|count| count + usize::from(value.is_none())))
    }
}

/// Half-open intervals without a row, which neither overlap nor touch. Each maps its start to its end.
#[derive(Default)]
pub(super) struct Gaps(BTreeMap<RowKey, RowKey>);

impl Gaps {
    /// Visits the rows from `start` (inclusive) to `end` (exclusive) as they are after `changes`, and records the gaps
    /// that it finds.
    pub(super) fn scan(
        &mut self,
        (changes, fetched): (&Changes, ScanFetched<'_>),
        (start, end): (&[u8], &[u8]),
        direction: Direction,
        visit: Visit<'_>,
    ) {
        if start >= end {
            return;
        }
        if changes.between((Included(start), Excluded(end))).next().is_none() {
            return fetched((start, end), visit);
        }
        let is_forward = direction == Direction::Forward;
        let changes = CountedChanges {
            changes,
            removed: Cell::new(0),
        };
        let mut found = Vec::new();
        // No row lies between this bound and the position of the scan.
        let mut edge = RowKey::from(if is_forward { start } else { end });
        let mut flow = ControlFlow::Continue(());
        for bounds in self.between((start, end), direction) {
            let show: Visit<'_> = &mut |row, value| {
                let is_long = changes.removed.take() >= REMOVED_ROWS_MIN;
                if is_forward {
                    let near = std::mem::replace(&mut edge, join(row, &[0]));
                    found.extend(is_long.then(|| (near, RowKey::from(row))));
                } else {
                    let near = std::mem::replace(&mut edge, RowKey::from(row));
                    found.extend(is_long.then(|| (join(row, &[0]), near)));
                }
                flow = visit(row, value);
                flow
            };
            let below = |visit: Visit<'_>| fetched(bounds, visit);
            let bounds = (Included(bounds.0), Excluded(bounds.1));
            overlay::scan(&changes, bounds, direction, below, show);
            if flow.is_break() {
                break;
            }
        }
        if flow.is_continue() && changes.removed.get() >= REMOVED_ROWS_MIN {
            found.push(if is_forward {
                (edge, RowKey::from(end))
            } else {
                (RowKey::from(start), edge)
            });
        }
        found.into_iter().for_each(|gap| self.add(gap));
    }

    /// Iterates in `direction` over the pieces of an interval, which must not be empty, that lie outside all gaps.
    fn between<'g>(
        &'g self,
        (mut start, mut end): (&'g [u8], &'g [u8]),
        direction: Direction,
    ) -> impl Iterator<Item = (&'g [u8], &'g [u8])> {
        let first = self.last_from(start).map_or(start, |(low, _)| low);
        let mut gaps = self.0.range::<[u8], _>((Included(first), Excluded(end)));
        let pieces = std::iter::from_fn(move || {
            if start >= end {
                return None;
            }
            let gap = match direction {
                Direction::Forward => gaps.next(),
                Direction::Backward => gaps.next_back(),
            };
            Some(match (gap, direction) {
                (None, _) => (std::mem::replace(&mut start, end), end),
                (Some((low, high)), Direction::Forward) => {
                    let piece = (start, &low[..]);
                    start = start.max(high);
                    piece
                }
                (Some((low, high)), Direction::Backward) => {
                    (start.max(high), std::mem::replace(&mut end, low))
                }
            })
        });
        pieces.filter(|(start, end)| start < end)
    }

    /// Returns the last gap that starts at or before `row`.
    fn last_from(&self, row: &[u8]) -> Option<(&RowKey, &RowKey)> {
        self.0.range::<[u8], _>((Unbounded, Included(row))).next_back()
    }

    /// Adds a gap, and joins it with those that it overlaps or touches.
    fn add(&mut self, (mut start, mut end): (RowKey, RowKey)) {
        if start >= end {
            return;
        }
        while let Some((low, high)) = self.last_from(&end).filter(|(_, high)| **high >= start) {
            let low = low.clone();
            end = end.max(high.clone());
            self.0.remove(&low);
            start = start.min(low);
        }
        self.0.insert(start, end);
    }

    /// Divides the gap that contains `row`, if there is one, because the row is being written.
    pub(super) fn fill(&mut self, row: &[u8]) {
        let Some((low, high)) = self.last_from(row).filter(|(_, high)| *row < high[..]) else {
            return;
        };
        let sides = [(low.clone(), RowKey::from(row)), (join(row, &[0]), high.clone())];
        self.0.remove(&sides[0].0);
        self.0
            .extend(sides.into_iter().filter(|(start, end)| start < end));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removing_the_first_row_again_and_again_takes_linear_time() {
        const ROWS: usize = 1000;
        let stored =
            BTreeMap::from_iter((0..ROWS).map(|row| (Bytes::from(format!("{row:04}")), Bytes::new())));
        for direction in [Direction::Forward, Direction::Backward] {
            let passed = Cell::new(0);
            let fetched = |(start, end): (&[u8], &[u8]), visit: Visit<'_>| {
                let mut rows = stored.range::<[u8], _>((Included(start), Excluded(end)));
                let show = |(row, value): (&Bytes, &Bytes)| {
                    passed.update(|count| count + 1);
                    visit(row, value)
                };
                let _ = match direction {
                    Direction::Forward => rows.try_for_each(show),
                    Direction::Backward => rows.rev().try_for_each(show),
                };
            };
            let mut gaps = Gaps::default();
            let mut changes = Changes::new();
            for _ in 0..ROWS {
                let mut first = None;
                gaps.scan((&changes, &fetched), (b"0", b"9"), direction, &mut |row, _| {
                    first = Some(Bytes::copy_from_slice(row));
                    ControlFlow::Break(())
                });
                changes.insert(first.unwrap(), None);
            }
            assert_eq!(changes.len(), ROWS);
            assert!(passed.get() <= REMOVED_ROWS_MIN * ROWS, "{passed:?}");
        }
    }
}
