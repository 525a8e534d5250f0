//! The values of hashes and lists that are too long for one row. `keyspace/long_value.rs` has their format.
//!
//! The element of such a value stays in its place, but is empty. So the code that finds, counts and orders elements
//! never reads a piece, and a collection without long values pays nothing. A data type passes each value that it
//! returns through [`Collection::whole_value`], and each one that it removes through [`Collection::release_value`].
//!
//! Only programs divide a value, so log entries of earlier releases keep their effect.

use super::map::{Collection, Interval};
use crate::answer::Failure;
use crate::keyspace::long_value::{LONG_FAMILY, LongValue, PIECE_FAMILY, ValueId, description_part};
use crate::keyspace::state::Direction;
use crate::limits::{SKIMMED_PER_BYTE, STRING_BYTES_MAX, VALUE_PIECE_BYTES, WHOLE_BYTES_MAX};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::ControlFlow;

/// The least ratio of a piece's size to that of its key. It keeps the deletion of the longest value within a few MiB.
const PIECE_BYTES_PER_KEY_BYTE: usize = 256;

impl Collection<'_> {
    /// Returns `true` if an element may have a long value.
    pub(crate) fn has_long_values(&self) -> bool {
        self.extent(LONG_FAMILY).is_some()
    }

    /// Returns the description of the value of the element `part`, or `None` if `stored` is that value itself.
    fn long_value(&self, part: &[u8], stored: &[u8]) -> Option<LongValue> {
        if !stored.is_empty() || !self.has_long_values() {
            return None;
        }
        LongValue::decode(&self.peek(&description_part(part))?)
    }

    /// Returns the length of the value of the element `part`, whose row holds `stored`. It reads no piece.
    pub(crate) fn value_length(&self, part: &[u8], stored: &[u8]) -> usize {
        let long = self.long_value(part, stored);
        long.map_or(stored.len(), |long| long.length as usize)
    }

    /// Returns the value of the element `part`, whose row holds `stored`.
    pub(crate) fn whole_value(&self, part: &[u8], stored: Bytes) -> Result<Bytes, Failure> {
        let Some(long) = self.long_value(part, &stored) else {
            return Ok(stored);
        };
        let length = long.length as usize;
        self.budget
            .spend(long.pieces().len(), length / SKIMMED_PER_BYTE)?;
        self.admit_buffer(length)?;
        let mut value = Vec::with_capacity(length);
        let bounds = (&long.id.piece(0)[..], &long.id.piece(long.pieces().len())[..]);
        self.scan(bounds, Direction::Forward, true, &mut |_, piece| {
            value.extend_from_slice(piece);
            ControlFlow::Continue(())
        });
        // A piece is missing if a program has failed to fetch it.
        (value.len() == length)
            .then(|| value.into())
            .ok_or(Failure::Undecodable)
    }

    /// Returns the part of each element that has a long value, with whether that value equals `wanted`. It reads only the
    /// values that have the same length.
    pub(crate) fn compare_long_values(&self, wanted: &[u8]) -> Result<BTreeMap<Bytes, bool>, Failure> {
        let mut compared = BTreeMap::new();
        if self.has_long_values() {
            for (description, _) in self.take(
                &Interval::prefixed(&[LONG_FAMILY]),
                Direction::Forward,
                usize::MAX,
            )? {
                let part = description.slice(1..);
                let is_equal = self.value_length(&part, &[]) == wanted.len()
                    && self.whole_value(&part, Bytes::new())? == wanted;
                compared.insert(part, is_equal);
            }
        }
        Ok(compared)
    }

    /// Charges a program for a buffer of `bytes`. Any other request may not have one that exceeds a row.
    pub(super) fn admit_buffer(&self, bytes: usize) -> Result<(), Failure> {
        let is_admitted = if self.budget.is_program() {
            self.state.admit_row(bytes)
        } else {
            bytes <= WHOLE_BYTES_MAX
        };
        is_admitted.then_some(()).ok_or_else(|| self.budget.exhaust())
    }

    /// Writes the pieces of `value` if it is long, and returns its description. The caller must then store an empty
    /// element, and pass the description to [`Self::attach_value`].
    pub(crate) fn divide_value(&mut self, value: &[u8]) -> Result<Option<LongValue>, Failure> {
        let whole_bytes_max = self.budget.whole_bytes_max();
        if value.len() <= whole_bytes_max {
            return Ok(None);
        }
        let Some(random) = self.state.random_for_value() else {
            return Ok(None);
        };
        if value.len() as u64 > STRING_BYTES_MAX {
            return Err(Failure::TooLong);
        }
        let last = self.extent(PIECE_FAMILY).map(|(_, last)| last);
        // The entry that deletes the value names the key once for each piece.
        let piece_bytes = VALUE_PIECE_BYTES.max(PIECE_BYTES_PER_KEY_BYTE * self.key.len());
        let long = LongValue {
            id: ValueId::after(last.as_deref(), random),
            length: value.len() as u32,
            piece_bytes: piece_bytes.min(whole_bytes_max) as u32,
        };
        self.budget
            .spend(long.pieces().len(), value.len() / SKIMMED_PER_BYTE)?;
        self.admit_buffer(value.len())?;
        for ((part, _), piece) in long.pieces().zip(value.chunks(long.piece_bytes as usize)) {
            self.set(&part, None, Some(Bytes::copy_from_slice(piece)));
        }
        Ok(Some(long))
    }

    /// Makes `long` the value of the empty element `part`, which must have no long value yet.
    pub(crate) fn attach_value(&mut self, part: &[u8], long: LongValue) {
        self.set(&description_part(part), None, Some(long.encode()));
    }

    /// Takes the long value from the element `part`, whose row holds `stored`, if it has one. Its pieces stay, so that
    /// another element can get it.
    pub(crate) fn detach_value(&mut self, part: &[u8], stored: &[u8]) -> Option<LongValue> {
        let long = self.long_value(part, stored)?;
        self.remove_seen(&description_part(part), &long.encode());
        Some(long)
    }

    /// Deletes the long value of the element `part`, whose row has held `stored`, if it has one.
    pub(crate) fn release_value(&mut self, part: &[u8], stored: &[u8]) -> Result<(), Failure> {
        match self.reap_value(part, stored) {
            Some(long) => self.budget.spend(long.pieces().len(), 0),
            None => Ok(()),
        }
    }

    /// Deletes a value as [`Self::release_value`] does, but charges nothing, and returns its description.
    pub(crate) fn reap_value(&mut self, part: &[u8], stored: &[u8]) -> Option<LongValue> {
        let long = self.detach_value(part, stored)?;
        for (part, bytes) in long.pieces() {
            self.set_sized(&part, Some(bytes), None);
        }
        // The head must show when the last long value has gone.
        self.shrink_extent(LONG_FAMILY, Direction::Forward);
        Some(long)
    }

    /// Deletes the long values of all elements in `interval`.
    pub(super) fn release_values(&mut self, interval: &Interval) -> Result<(), Failure> {
        let descriptions = Interval {
            start: description_part(&interval.start).to_vec(),
            end: description_part(&interval.end).to_vec(),
        };
        for (part, _) in self.take(&descriptions, Direction::Forward, usize::MAX)? {
            self.release_value(&part[1..], &[])?;
        }
        Ok(())
    }
}
