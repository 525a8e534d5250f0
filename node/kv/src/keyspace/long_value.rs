//! The rows of a value of a hash or a list that is too long for one row (`collection/long_values.rs`).
//!
//! | part | value |
//! |---|---|
//! | the element's own part | The value is empty. |
//! | `10`, and the element's part | A [`LongValue`] has the ID and the length. |
//! | `11 id number` | A *piece* holds consecutive bytes. |
//!
//! These are ordinary member rows, which splits and snapshots carry like all others. A piece whose ID no
//! `LongValue` names is staged (`staged.rs`), and is no part of the collection. Copies and backups leave it out.

use super::row_key::{RowKey, join};
use crate::limits::STRING_BYTES_MAX;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The family whose parts mark an element's value as long.
pub(crate) const LONG_FAMILY: u8 = 0x10;
/// The family of the pieces.
pub(crate) const PIECE_FAMILY: u8 = 0x11;
/// The number of pieces above which a value is malformed.
const PIECES_MAX: u64 = 1 << 14;

/// The name of the pieces of one value. It begins with a serial number, which distinguishes the values of a collection,
/// and ends with a random number, which distinguishes the programs that stage a value at the same time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ValueId([u8; 16]);

impl ValueId {
    /// Returns an ID that is greater than that of the `last` piece of a collection, if it has one.
    pub(crate) fn after(last: Option<&[u8]>, random: u64) -> ValueId {
        let serial = last.and_then(ValueId::of_piece).map_or(0, |last| {
            let serial = (u128::from_be_bytes(last.0) >> 64) as u64;
            serial.wrapping_add(1)
        });
        ValueId((u128::from(serial) << 64 | u128::from(random)).to_be_bytes())
    }

    /// Returns the ID in `part`, or `None` unless that is the part of a piece.
    pub fn of_piece(part: &[u8]) -> Option<ValueId> {
        let (id, number) = part.strip_prefix(&[PIECE_FAMILY])?.split_first_chunk()?;
        matches!(number, [0, _, _, _]).then_some(ValueId(*id))
    }

    /// Returns the bytes with which the parts of the value's pieces begin.
    pub(crate) fn prefix(self) -> RowKey {
        join(&[PIECE_FAMILY], &self.0)
    }

    /// Returns a part that follows all pieces of the value, and precedes those of all greater IDs.
    pub fn end(self) -> Vec<u8> {
        [&self.prefix()[..], &[0xff]].concat()
    }

    /// Returns the part of the piece with this `number`.
    pub(crate) fn piece(self, number: usize) -> RowKey {
        join(&self.prefix(), &(number as u32).to_be_bytes())
    }
}

/// The description of a long value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LongValue {
    pub(crate) id: ValueId,
    /// The length of the value in bytes.
    pub(crate) length: u32,
    /// The size of each piece but the last.
    pub(crate) piece_bytes: u32,
}

impl LongValue {
    pub(crate) fn encode(&self) -> Bytes {
        crate::buffer::serialize(&[], self)
    }

    /// Decodes a description. Returns `None` if it is malformed, because an import may have stored any row.
    pub(crate) fn decode(bytes: &[u8]) -> Option<LongValue> {
        crate::encoding::decode(bytes).ok().filter(|value: &LongValue| {
            let bytes_max = STRING_BYTES_MAX.min(PIECES_MAX * u64::from(value.piece_bytes));
            (1..=bytes_max).contains(&value.length.into())
        })
    }

    /// Iterates over the parts of the pieces, each with the size of its piece.
    pub(crate) fn pieces(self) -> impl ExactSizeIterator<Item = (RowKey, usize)> {
        let length = self.length as usize;
        let piece_bytes = self.piece_bytes as usize;
        (0..length.div_ceil(piece_bytes)).map(move |number| {
            let rest = length - number * piece_bytes;
            (self.id.piece(number), rest.min(piece_bytes))
        })
    }
}

/// Returns the part that holds the [`LongValue`] of the element with this `part`.
pub(crate) fn description_part(part: &[u8]) -> RowKey {
    join(&[LONG_FAMILY], part)
}

/// Recognizes staged pieces among the member rows of one collection, so that a copy can leave them out. Nothing would
/// delete them from the copy.
#[derive(Default)]
pub struct StagedPieces {
    used: BTreeSet<ValueId>,
}

impl StagedPieces {
    /// The inclusive start and the exclusive end of the parts of the descriptions.
    pub const DESCRIPTIONS: [&[u8]; 2] = [&[LONG_FAMILY], &[PIECE_FAMILY]];

    /// Returns `true` if the row with this `part` and `value` is a staged piece. The calls must follow the order of
    /// the parts, in which all descriptions precede all pieces.
    pub fn contains(&mut self, part: &[u8], value: &[u8]) -> bool {
        if part.first() == Some(&LONG_FAMILY) {
            self.used.extend(LongValue::decode(value).map(|value| value.id));
        }
        ValueId::of_piece(part).is_some_and(|id| !self.used.contains(&id))
    }
}

/// Appends the pieces among `rows` to the values of their elements. `rows` are the parts of a collection in ascending
/// order, with their values. An element is removed if a piece of it is missing, so that the reader finds too few.
pub(crate) fn join_pieces(rows: &mut Vec<(Bytes, Bytes)>) {
    let first = rows.partition_point(|(part, _)| part.first() < Some(&LONG_FAMILY));
    let mut rest: BTreeMap<_, _> = rows.drain(first..).collect();
    let mut pieces = rest.split_off(&[PIECE_FAMILY][..]);
    rows.retain_mut(|(part, stored)| {
        let Some(long) = rest
            .get(&description_part(part)[..])
            .and_then(|value| LongValue::decode(value))
        else {
            return true;
        };
        // The row of a field with a long name begins with that name.
        let mut value = stored.to_vec();
        for (piece, _) in long.pieces() {
            value.extend_from_slice(&pieces.remove(&piece[..]).unwrap_or_default());
        }
        let is_complete = value.len() == stored.len() + long.length as usize;
        *stored = value.into();
        is_complete
    });
}
