//! The intervals of a large collection whose elements are removed, although their rows still exist.
//!
//! A clean-up of millions of elements cannot delete their rows in one log entry. It only notes their interval
//! in the head, and later entries reap the rows (`collection/hiding.rs`).
//!
//! A part that is written into a hidden interval meanwhile is stored as a *shadow*, which is the same part in
//! another family. So each part has exactly one place, and no scan passes hidden rows.

use super::row_key::{RowKey, join};
use crate::limits::HIDDEN_INTERVALS_MAX;
use serde::{Deserialize, Serialize};

/// The bit by which the family of a shadow differs from that of its part.
const SHADOW: u8 = 0x40;

/// Converts a part to its shadow, or a shadow to its part.
pub(crate) fn flip(part: &[u8]) -> RowKey {
    join(&[part[0] ^ SHADOW], &part[1..])
}

/// A half-open interval of parts within one family.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HiddenInterval {
    pub(crate) start: Vec<u8>,
    pub(crate) end: Vec<u8>,
    /// Whether a part may have been written into the interval.
    pub(crate) has_shadows: bool,
}

/// The hidden intervals of one collection, which are disjoint and in ascending order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HiddenIntervals(pub(crate) Vec<HiddenInterval>);

impl HiddenIntervals {
    /// Returns `true` if no row is hidden.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the part that a member row with the `stored` part holds, or `None` if the row is hidden.
    pub fn visible(&self, stored: &[u8]) -> Option<RowKey> {
        match stored.first()? & SHADOW {
            0 => self.position(stored).is_none().then(|| stored.into()),
            _ => Some(flip(stored)),
        }
    }

    /// Returns `true` if the order of the member rows may differ from that of their parts.
    pub fn has_shadows(&self) -> bool {
        self.0.iter().any(|interval| interval.has_shadows)
    }

    pub(crate) fn is_valid(&self) -> bool {
        let is_valid = |HiddenInterval { start, end, .. }: &HiddenInterval| {
            !start.is_empty() && start < end && start[0] == end[0] && end[0] < SHADOW
        };
        self.0.len() <= HIDDEN_INTERVALS_MAX
            && self.0.iter().all(is_valid)
            && self.0.is_sorted_by(|one, next| one.end <= next.start)
    }

    /// Returns the position of the interval that contains `part`.
    pub(crate) fn position(&self, part: &[u8]) -> Option<usize> {
        self.0
            .iter()
            .position(|interval| interval.start[..] <= *part && *part < interval.end[..])
    }

    /// Returns the ascending, half-open bounds of the member rows with `prefix` that are not hidden. They
    /// include all shadows.
    pub(crate) fn rows_outside(&self, prefix: &[u8]) -> Vec<(RowKey, RowKey)> {
        let mut bounds = Vec::new();
        let mut start = join(prefix, &[]);
        for interval in &self.0 {
            bounds.push((start, join(prefix, &interval.start)));
            start = join(prefix, &interval.end);
        }
        // No family byte is `ff`.
        bounds.push((start, join(prefix, &[0xff])));
        bounds
    }

    /// Adds an interval, and joins it with those that it touches.
    pub(crate) fn add(&mut self, start: Vec<u8>, end: Vec<u8>) {
        let at = self.0.partition_point(|interval| interval.start < start);
        self.0.insert(
            at,
            HiddenInterval {
                start,
                end,
                has_shadows: false,
            },
        );
        self.0.dedup_by(|next, interval| {
            let joins = next.start <= interval.end;
            if joins {
                interval.end = (&interval.end).max(&next.end).clone();
                interval.has_shadows |= next.has_shadows;
            }
            joins
        });
    }

    /// Divides the parts from `start` to `end` into ascending stretches that may have visible rows. Each has
    /// its bounds, and says whether its rows are shadows.
    pub(crate) fn stretches<'a>(
        &'a self,
        mut start: &'a [u8],
        end: &'a [u8],
    ) -> Vec<(&'a [u8], &'a [u8], bool)> {
        let mut stretches = Vec::new();
        for interval in &self.0 {
            stretches.push((start, end.min(&interval.start), false));
            if interval.has_shadows {
                stretches.push((start.max(&interval.start), end.min(&interval.end), true));
            }
            start = start.max(&interval.end);
        }
        stretches.push((start, end, false));
        stretches.retain(|(start, end, _)| start < end);
        stretches
    }
}
