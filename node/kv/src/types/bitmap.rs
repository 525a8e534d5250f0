//! Counts, finds and combines the bits of strings, for BITCOUNT, BITPOS and BITOP.
//!
//! Bit 0 is the most significant bit of the first byte. The inner loops handle many bytes at a time, in forms that the
//! compiler turns into vector instructions.

use crate::answer::Failure;
use crate::collection::string::OpenString;
use crate::keyspace::budget::Budget;
use crate::record::Record;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};

/// The section of a string that BITCOUNT or BITPOS examines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Section {
    /// The first offset, or `None` for the start of the string. A negative offset counts from the end.
    pub start: Option<i64>,
    /// The last offset, or `None` for the end of the string.
    pub end: Option<i64>,
    /// Whether the offsets count bits instead of bytes.
    pub in_bits: bool,
}

/// A question about the bits in a section of a string. The order of the variants defines the log's format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BitQuery {
    /// Asks for the number of set bits.
    Count(Section),
    /// Asks for the position of the first bit with this value, which is -1 if there is none.
    Position(bool, Section),
}

impl BitQuery {
    /// Returns the answer for the string in `record`, or for a key that does not exist.
    ///
    /// # Errors
    ///
    /// Fails if the record holds another type.
    pub fn answer_for(self, record: Option<Record>) -> Result<i64, Failure> {
        let no_rows = BTreeMap::new();
        self.answer(&OpenString::new(&no_rows, &Budget::unlimited(), &[], record)?)
    }

    pub(super) fn answer(self, string: &OpenString<'_>) -> Result<i64, Failure> {
        match self {
            // Redis counts nothing here, even if both offsets lie before the start of the string.
            Self::Count(Section {
                start: Some(start @ ..0),
                end: Some(end @ ..0),
                ..
            }) if start > end => Ok(0),
            Self::Count(section) => count(string, section.bits(string.len())),
            Self::Position(wanted, _) if !string.exists() => Ok(if wanted { -1 } else { 0 }),
            Self::Position(wanted, section) => {
                let bits = section.bits(string.len());
                // Without an end, the string counts as padded with zeros.
                let behind = (!wanted && section.end.is_none() && !bits.is_empty()).then_some(bits.end);
                Ok(find(string, bits, wanted)?.or(behind).map_or(-1, |at| at as i64))
            }
        }
    }
}

impl Section {
    /// Returns the positions of the bits that the section covers in a string of `bytes` bytes.
    fn bits(self, bytes: usize) -> Range<usize> {
        let unit = if self.in_bits { 1 } else { 8 };
        let length = (bytes * 8 / unit) as i64;
        let from_end = |at: i64| {
            if at < 0 {
                length.saturating_add(at).max(0)
            } else {
                at
            }
        };
        let first = from_end(self.start.unwrap_or(0));
        let last = from_end(self.end.unwrap_or(-1)).min(length - 1);
        if first > last {
            return 0..0;
        }
        first as usize * unit..(last as usize + 1) * unit
    }
}

/// Returns the offsets of the bytes that hold `bits`.
fn bytes_of(bits: &Range<usize>) -> Range<usize> {
    bits.start / 8..bits.end.div_ceil(8)
}

fn count(string: &OpenString<'_>, bits: Range<usize>) -> Result<i64, Failure> {
    let mut total = 0;
    string.scan(bytes_of(&bits), &mut |offset, bytes| {
        total += count_ones(bytes);
        if offset * 8 < bits.start {
            total -= u64::from((bytes[0] & !(0xff >> (bits.start % 8))).count_ones());
        }
        if (offset + bytes.len()) * 8 > bits.end {
            total -= u64::from((bytes[bytes.len() - 1] & 0xff >> (bits.end % 8)).count_ones());
        }
        ControlFlow::Continue(())
    })?;
    Ok(total.cast_signed())
}

/// Returns the number of set bits in `bytes`.
///
/// Not every processor has an instruction for that. So carry-save adders first reduce seven words to three, whose bits have the
/// weights 1, 2 and 4 (Harley and Seal's method, in Warren's "Hacker's Delight", section 5-1).
fn count_ones(bytes: &[u8]) -> u64 {
    const LANES: usize = 32;
    let add = |a: u64, b: u64, c: u64| (a ^ b ^ c, a & b | (a ^ b) & c);
    let (words, tail) = bytes.as_chunks::<8>();
    let (blocks, rest) = words.as_chunks::<{ 7 * LANES }>();
    let mut total = 0;
    for block in blocks {
        for lane in 0..LANES {
            let word = |row: usize| u64::from_ne_bytes(block[row * LANES + lane]);
            let (first_ones, first_twos) = add(word(0), word(1), word(2));
            let (second_ones, second_twos) = add(word(3), word(4), word(5));
            let (ones, third_twos) = add(first_ones, second_ones, word(6));
            let (twos, fours) = add(first_twos, second_twos, third_twos);
            total += u64::from(ones.count_ones())
                + 2 * u64::from(twos.count_ones())
                + 4 * u64::from(fours.count_ones());
        }
    }
    let in_rest = rest.iter().map(|word| u64::from_ne_bytes(*word).count_ones());
    let in_tail = tail.iter().map(|byte| byte.count_ones());
    total + u64::from(in_rest.chain(in_tail).sum::<u32>())
}

fn find(string: &OpenString<'_>, bits: Range<usize>, wanted: bool) -> Result<Option<usize>, Failure> {
    let mut found = None;
    // The bits from here to the next stored byte are zero.
    let mut next = bits.start;
    string.scan(bytes_of(&bits), &mut |offset, bytes| {
        let first = offset * 8;
        if !wanted && next < first {
            return ControlFlow::Break(());
        }
        next = bits.end.min(first + bytes.len() * 8);
        found = find_in(bytes, bits.start.saturating_sub(first)..next - first, wanted).map(|at| first + at);
        found.map_or(ControlFlow::Continue(()), |_| ControlFlow::Break(()))
    })?;
    Ok(found.or((!wanted && next < bits.end).then_some(next)))
}

fn find_in(bytes: &[u8], bits: Range<usize>, wanted: bool) -> Option<usize> {
    const BLOCK_BYTES: usize = 32;
    let other = if wanted { 0x00 } else { 0xff };
    let mut at = bits.start;
    while at < bits.end {
        let rest = &bytes[at / 8..];
        if rest[0] == other {
            let blocks = rest.as_chunks().0.iter();
            let skipped = blocks.take_while(|block| **block == [other; BLOCK_BYTES]).count();
            at = (at / 8 + (skipped * BLOCK_BYTES).max(1)) * 8;
        } else if (rest[0] & 0x80 >> (at % 8) != 0) == wanted {
            return Some(at);
        } else {
            at += 1;
        }
    }
    None
}

/// The bitwise operation of BITOP. New variants must be appended, because their order defines the log's format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BitOperation {
    /// Sets each bit that is set in all values.
    And,
    /// Sets each bit that is set in at least one value.
    Or,
    /// Sets each bit that is set in an odd number of values.
    Xor,
    /// Inverts every bit of a single value.
    Not,
    /// Sets each bit that is set in the first value, and in no other.
    OnlyFirst,
    /// Sets each bit that is set in another value, but not in the first.
    OnlyOthers,
    /// Sets each bit that is set in the first value, and in at least one other.
    FirstAndOther,
    /// Sets each bit that is set in exactly one value.
    One,
}

/// Combines each byte of `result` with the byte of `value` at the same offset, as far as both reach.
#[inline]
fn merge(result: &mut [u8], value: &[u8], combine: impl Fn(u8, u8) -> u8) {
    for (byte, other) in result.iter_mut().zip(value) {
        *byte = combine(*byte, *other);
    }
}

impl BitOperation {
    /// Combines `values`, of which the shorter ones are padded with zeros. The cost depends only on their total length.
    pub(super) fn combine(self, values: &[Bytes]) -> Vec<u8> {
        let Some((first, others)) = values.split_first() else {
            return Vec::new();
        };
        let lengths = || values.iter().map(Bytes::len);
        let mut result = vec![0; lengths().max().unwrap_or(0)];
        let unite = |result: &mut [u8], values: &[Bytes]| {
            for value in values {
                merge(result, value, |byte, other| byte | other);
            }
        };
        match self {
            Self::And => {
                let shared = &mut result[..lengths().min().unwrap_or(0)];
                merge(shared, first, |_, first| first);
                for value in others {
                    merge(shared, value, |byte, other| byte & other);
                }
            }
            Self::Or => unite(&mut result, values),
            Self::Xor => {
                for value in values {
                    merge(&mut result, value, |byte, other| byte ^ other);
                }
            }
            Self::Not => {
                unite(&mut result, values);
                result.iter_mut().for_each(|byte| *byte = !*byte);
            }
            Self::OnlyFirst => {
                unite(&mut result[..first.len()], others);
                merge(&mut result, first, |others, first| first & !others);
            }
            Self::OnlyOthers => {
                unite(&mut result, others);
                merge(&mut result, first, |others, first| others & !first);
            }
            Self::FirstAndOther => {
                unite(&mut result[..first.len()], others);
                merge(&mut result, first, |others, first| first & others);
            }
            Self::One => {
                let mut seen = vec![0; result.len()];
                for value in values {
                    for ((once, seen), byte) in result.iter_mut().zip(&mut seen).zip(&value[..]) {
                        *once = *once & !byte | byte & !*seen;
                        *seen |= byte;
                    }
                }
            }
        }
        result
    }
}
