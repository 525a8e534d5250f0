//! Integers of any width at any bit offset of a string, for BITFIELD.
//!
//! Bit 0 is the most significant bit of the first byte, and an integer begins with its most significant bit. The bits
//! behind the end of the string are zero.

use crate::answer::Failure;
use crate::collection::string::OpenString;
use crate::collection::{Context, Effect, HasEffect, Operate, Outcome};
use crate::keyspace::applier::check_length;
use crate::keyspace::event::Event;
use crate::tree::Tree;
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// A sequence of accesses to one string. The answer has an item for each of them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BitfieldOperation {
    /// The accesses in the order in which they run.
    pub accesses: Vec<(Field, FieldAccess)>,
    /// The maximum length to which the string may grow.
    pub bytes_max: u64,
}

/// The position and the type of an integer in a string.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Field {
    /// The offset of the first bit.
    pub offset: u32,
    /// The number of bits.
    pub width: u8,
    /// Whether the integer is in two's complement.
    pub is_signed: bool,
}

/// An access to a field. New variants must be appended, because their order defines the log's format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FieldAccess {
    /// Answers with the integer.
    Get,
    /// Replaces the integer, and answers with the old one.
    Set(i64, Overflow),
    /// Adds to the integer, and answers with the new one.
    Increment(i64, Overflow),
}

/// The treatment of a result that does not fit in its field. The order of the variants defines the log's format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Overflow {
    /// The field gets the result's low bits.
    Wrap,
    /// The field gets its least or its greatest value.
    Saturate,
    /// The field keeps its value, and the access answers `Nil`.
    Fail,
}

impl BitfieldOperation {
    /// Returns the length that the string needs for all writes, or `None` if the operation only reads.
    pub fn written_length(&self) -> Option<u64> {
        let writes = self
            .accesses
            .iter()
            .filter(|(_, access)| *access != FieldAccess::Get);
        writes.map(|(field, _)| field.bits().end.div_ceil(8)).max()
    }
}

impl BitfieldOperation {
    /// Runs the accesses on `string`, and touches only the bytes of their fields.
    pub(super) fn run_on(&self, string: &mut OpenString<'_>) -> Result<Tree, Failure> {
        if !self.accesses.iter().all(|(field, _)| field.is_valid()) {
            return Err(Failure::Undecodable);
        }
        // As in Redis, the string also grows for a write that then fails.
        if let Some(length) = self
            .written_length()
            .filter(|length| *length > string.len() as u64)
        {
            string.extend(length, self.bytes_max)?;
        }
        let mut answers = Vec::with_capacity(self.accesses.len());
        for (field, access) in &self.accesses {
            let offset = field.offset / 8;
            let near = Field {
                offset: field.offset % 8,
                ..*field
            };
            let length = near.bits().end.div_ceil(8) as usize;
            let mut old = [0; 9];
            string.read_into(offset as usize, &mut old[..length])?;
            let mut new = old;
            answers.push(near.access(&mut new, *access).map_or(Tree::Nil, Tree::Integer));
            if new != old {
                string.write(offset.into(), &new[..length], self.bytes_max)?;
            }
        }
        Ok(Tree::Array(answers))
    }
}

impl HasEffect for BitfieldOperation {
    fn effect(&self) -> Effect {
        self.written_length().map_or(Effect::Reads, |length| {
            Effect::Extends(length.min(self.bytes_max))
        })
    }

    fn event(&self, _now: u64) -> Event {
        Event::string("setbit")
    }
}

/// Gateways send the operation by itself only below `ATOMIC_LEVEL`. It then rewrites the whole string.
impl Operate for BitfieldOperation {
    fn run(&self, context: &Context<'_>) -> Outcome {
        if !self.accesses.iter().all(|(field, _)| field.is_valid()) {
            return Err(Failure::Undecodable.into());
        }
        let key = context.key(0)?;
        let old = context.string(key)?.unwrap_or_default();
        let Some(length) = self.written_length() else {
            return Ok(Tree::Array(
                self.accesses
                    .iter()
                    .map(|(field, _)| Tree::Integer(field.read(&old)))
                    .collect(),
            ));
        };
        check_length(length, self.bytes_max)?;
        // As in Redis, the string also grows for a write that then fails.
        let mut value = old.to_vec();
        value.resize(old.len().max(length as usize), 0);
        let answers = self
            .accesses
            .iter()
            .map(|(field, access)| field.access(&mut value, *access));
        let answers = answers
            .map(|answer| answer.map_or(Tree::Nil, Tree::Integer))
            .collect();
        if old != value {
            context.save_string(key, value.into(), self.bytes_max)?;
        }
        Ok(Tree::Array(answers))
    }
}

impl Field {
    /// Returns `true` if the field has at least one bit, and all its values fit in an `i64`.
    pub fn is_valid(self) -> bool {
        (1..=63 + u8::from(self.is_signed)).contains(&self.width)
    }

    fn bits(self) -> Range<u64> {
        u64::from(self.offset)..u64::from(self.offset) + u64::from(self.width)
    }

    /// Returns the value that the field has if it holds the low bits of `number`.
    fn wrap(self, number: u64) -> i64 {
        let unused = 64 - self.width;
        if self.is_signed {
            (number << unused).cast_signed() >> unused
        } else {
            (number << unused >> unused).cast_signed()
        }
    }

    /// Returns the value that the field gets for `number`, or `None` if the access fails.
    fn fit(self, number: i128, overflow: Overflow) -> Option<i64> {
        let greatest = (1 << (self.width - u8::from(self.is_signed))) - 1;
        let nearest = number.clamp(if self.is_signed { -greatest - 1 } else { 0 }, greatest);
        match overflow {
            Overflow::Wrap => Some(self.wrap(number as u64)),
            Overflow::Saturate => Some(nearest as i64),
            Overflow::Fail => (nearest == number).then_some(nearest as i64),
        }
    }

    fn read(self, value: &[u8]) -> i64 {
        let bit = |at: u64| {
            value
                .get((at / 8) as usize)
                .map_or(0, |byte| byte >> (7 - at % 8) & 1)
        };
        self.wrap(self.bits().fold(0, |number, at| number << 1 | u64::from(bit(at))))
    }

    /// Stores `number` in `value`, which must be long enough.
    fn write(self, value: &mut [u8], number: i64) {
        for (place, at) in self.bits().rev().enumerate() {
            let byte = &mut value[(at / 8) as usize];
            let shift = 7 - at % 8;
            *byte = *byte & !(1 << shift) | ((number >> place & 1) as u8) << shift;
        }
    }

    /// Runs `access` on `value`, and returns its answer.
    fn access(self, value: &mut [u8], access: FieldAccess) -> Option<i64> {
        let old = self.read(value);
        let new = match access {
            FieldAccess::Get => return Some(old),
            FieldAccess::Set(number, overflow) if self.is_signed => self.fit(number.into(), overflow)?,
            // As in Redis, a negative number is too large for an unsigned field, not too small.
            FieldAccess::Set(number, overflow) => self.fit(number.cast_unsigned().into(), overflow)?,
            FieldAccess::Increment(by, overflow) => self.fit(i128::from(old) + i128::from(by), overflow)?,
        };
        self.write(value, new);
        Some(if matches!(access, FieldAccess::Set(..)) {
            old
        } else {
            new
        })
    }
}
