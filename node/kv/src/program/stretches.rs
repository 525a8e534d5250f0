//! The member rows that a program has fetched, in the pages in which they have arrived.
//!
//! A command may read millions of rows, and most of them only once. Their pages are already sorted, so no row is copied or
//! inserted into a tree.

use crate::keyspace::row_key::RowKey;
use crate::keyspace::state::{Direction, Visit};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::ops::ControlFlow;

/// An interval of one collection's member rows, all of which are at hand.
pub(super) struct Stretch {
    /// The inclusive lower bound of the rows' keys.
    pub(super) low: Bytes,
    /// The exclusive upper bound of the rows' keys.
    pub(super) high: Bytes,
    /// The length of the prefix that precedes the part in each row's key.
    pub(super) prefix_bytes: usize,
    /// The parts in ascending order, each with its value.
    pub(super) rows: Vec<(Bytes, Option<Bytes>)>,
}

impl Stretch {
    /// Returns the number of rows whose keys are less than `bound`.
    fn count_below(&self, bound: &[u8]) -> usize {
        if *bound <= self.low[..] {
            0
        } else if *bound >= self.high[..] {
            self.rows.len()
        } else {
            let bound = &bound[self.prefix_bytes..];
            self.rows.partition_point(|(part, _)| part[..] < *bound)
        }
    }

    /// Visits the rows from `start` (inclusive) to `end` (exclusive), and returns the visitor's last result.
    pub(super) fn scan(
        &self,
        (start, end): (&[u8], &[u8]),
        direction: Direction,
        visit: Visit<'_>,
    ) -> ControlFlow<()> {
        let mut rows = self.rows[self.count_below(start)..self.count_below(end)].iter();
        let mut row = RowKey::from(&self.low[..self.prefix_bytes]);
        let show = |(part, value): &(Bytes, Option<Bytes>)| {
            row.truncate(self.prefix_bytes);
            row.extend_from_slice_copy(part);
            value
                .as_ref()
                .map_or(ControlFlow::Continue(()), |value| visit(&row, value))
        };
        match direction {
            Direction::Forward => rows.try_for_each(show),
            Direction::Backward => rows.rev().try_for_each(show),
        }
    }
}

/// Disjoint stretches, by their lower bounds.
#[derive(Default)]
pub(super) struct Stretches(BTreeMap<Bytes, Stretch>);

impl Stretches {
    /// Adds a stretch that overlaps no other.
    pub(super) fn add(&mut self, stretch: Stretch) {
        self.0.insert(stretch.low.clone(), stretch);
    }

    /// Returns the stretch in which a scan from `edge` in `direction` begins, if there is one.
    pub(super) fn around(&self, edge: &[u8], direction: Direction) -> Option<&Stretch> {
        let is_forward = direction == Direction::Forward;
        let last = if is_forward {
            Included(edge)
        } else {
            Excluded(edge)
        };
        let (_, stretch) = self.0.range::<[u8], _>((Unbounded, last)).next_back()?;
        (*edge < stretch.high[..] || (!is_forward && *edge == stretch.high[..])).then_some(stretch)
    }

    /// Returns the value of `row`, or `Some(None)` if it does not exist. Returns `None` if no stretch covers it.
    pub(super) fn get(&self, row: &[u8]) -> Option<Option<&Bytes>> {
        let stretch = self.around(row, Direction::Forward)?;
        let next = stretch.rows.get(stretch.count_below(row));
        let found = next.filter(|(part, _)| part[..] == row[stretch.prefix_bytes..]);
        Some(found.and_then(|(_, value)| value.as_ref()))
    }

    /// Returns the bounds of the rows from `start` to `end` that a scan in `direction` passes before it reaches a stretch.
    pub(super) fn missing(&self, (start, end): (&[u8], &[u8]), direction: Direction) -> (Bytes, Bytes) {
        let mut bounds = [start, end];
        match direction {
            Direction::Forward => {
                let next = self.0.range::<[u8], _>((Included(start), Unbounded)).next();
                bounds[1] = next.map_or(end, |(low, _)| end.min(low));
            }
            Direction::Backward => {
                let previous = self.0.range::<[u8], _>((Unbounded, Excluded(end))).next_back();
                bounds[0] = previous.map_or(start, |(_, stretch)| start.max(&stretch.high));
            }
        }
        bounds.map(Bytes::copy_from_slice).into()
    }
}
