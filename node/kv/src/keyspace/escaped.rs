//! Row keys that consist of a family byte, a user key and a suffix.
//!
//! Zero bytes in the user key are escaped, and a terminator follows it. The rows of a family therefore sort in
//! the order of their user keys, whatever their suffixes are, and the rows of a span of keys form one interval.

use super::span::Span;
use bytes::{BufMut, Bytes, BytesMut};

/// The end of the user key. It sorts before an escaped zero and before any other key byte.
pub(crate) const TERMINATOR: [u8; 2] = [0, 1];

/// Returns the start (inclusive) and the end (exclusive) of the rows of `family` for the keys in `span`.
pub(crate) fn rows(family: u8, span: Span<'_>) -> (Bytes, Bytes) {
    let end = span
        .end
        .map_or_else(|| prefix(family + 1, &[], 0), |end| prefix(family, end, 0));
    (prefix(family, span.start, 0).freeze(), end.freeze())
}

/// Returns the part of a row key that precedes the terminator, with capacity for `more_bytes`.
pub(crate) fn prefix(family: u8, key: &[u8], more_bytes: usize) -> BytesMut {
    let mut row = BytesMut::with_capacity(1 + key.len() + more_bytes);
    row.put_u8(family);
    for &byte in key {
        row.put_u8(byte);
        if byte == 0 {
            row.put_u8(0xff);
        }
    }
    row
}

/// Returns the user key and the suffix of a row key, or `None` if it has no terminator.
pub(crate) fn split(row: &[u8]) -> Option<(Vec<u8>, &[u8])> {
    let (mut key, mut rest) = (Vec::new(), row.get(1..)?);
    while !rest.starts_with(&TERMINATOR) {
        let byte = *rest.first()?;
        key.push(byte);
        rest = rest.get(1 + usize::from(byte == 0)..)?;
    }
    Some((key, &rest[TERMINATOR.len()..]))
}
