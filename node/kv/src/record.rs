//! The stored form of a user key's value: a format byte, flags, the version, an optional deadline and the
//! value.
//!
//! The same bytes serve as the answer to `Query::Get`, so a read does not copy or convert the row.

use bytes::{Buf, BufMut, Bytes, BytesMut};

/// The format byte of a row. It also identifies an answer as `Answer::Record`.
pub(crate) const RECORD_FORMAT: u8 = 0x01;
const HAS_DEADLINE: u8 = 0x01;

/// A user key's row, decoded without a copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The group's version counter when the key was last written.
    pub version: u64,
    /// The time at which the key expires, in milliseconds since 1970, or `None` if it never expires.
    pub deadline: Option<u64>,
    /// The key's value.
    pub value: Bytes,
}

impl Record {
    /// Decodes a row. Returns `None` if `row` is not a valid record.
    pub fn decode(mut row: Bytes) -> Option<Record> {
        if row.len() < 10 || row[0] != RECORD_FORMAT || row[1] & !HAS_DEADLINE != 0 {
            return None;
        }
        let flags = row[1];
        row.advance(2);
        let version = row.get_u64_le();
        let deadline = if flags & HAS_DEADLINE == 0 {
            None
        } else {
            Some(row.try_get_u64_le().ok()?)
        };
        Some(Record {
            version,
            deadline,
            value: row,
        })
    }

    /// Returns the number of bytes that precede the value in a row with this deadline.
    pub(crate) fn header_bytes(deadline: Option<u64>) -> usize {
        10 + 8 * usize::from(deadline.is_some())
    }

    /// Encodes a row whose value is the concatenation of `parts`.
    pub(crate) fn encode(version: u64, deadline: Option<u64>, parts: &[&[u8]]) -> Bytes {
        let length: usize = parts.iter().map(|part| part.len()).sum();
        // Allocate the exact size. With spare capacity, `Bytes` needs a second allocation for as long as the
        // row lives.
        let mut row = BytesMut::with_capacity(Record::header_bytes(deadline) + length);
        row.put_u8(RECORD_FORMAT);
        row.put_u8(if deadline.is_some() { HAS_DEADLINE } else { 0 });
        row.put_u64_le(version);
        if let Some(deadline) = deadline {
            row.put_u64_le(deadline);
        }
        for part in parts {
            row.put_slice(part);
        }
        row.freeze()
    }
}
