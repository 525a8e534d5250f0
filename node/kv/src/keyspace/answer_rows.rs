//! The keys of the rows that store the answers to `Command::Once` (`txn/once.rs`).

use super::span::Span;
use crate::operands::Mark;
use bytes::{BufMut, Bytes, BytesMut};

/// The first byte of the row key of a stored answer. These rows sort directly after the rows of user keys.
pub(crate) const ANSWER: u8 = 0x11;

/// The exclusive upper bound of the row keys of stored answers.
pub(crate) const BEHIND: &[u8] = &[ANSWER + 1];

/// Returns the start (inclusive) and end (exclusive) of the rows that store answers for the keys in `span`.
pub(crate) fn answer_rows(span: Span<'_>) -> (Bytes, Bytes) {
    let end = span.end.map(|end| answers_of(end, 0).freeze());
    let end = end.unwrap_or(Bytes::from_static(BEHIND));
    (answers_of(span.start, 0).freeze(), end)
}

/// Returns the prefix that all answer rows of `key` share, with capacity for `more_bytes`. Zero bytes in the
/// key are escaped, so that answer rows sort in the order of their user keys, whatever suffix follows.
fn answers_of(key: &[u8], more_bytes: usize) -> BytesMut {
    let mut row = BytesMut::with_capacity(1 + key.len() + more_bytes);
    row.put_u8(ANSWER);
    for &byte in key {
        row.put_u8(byte);
        if byte == 0 {
            row.put_u8(0xff);
        }
    }
    row
}

pub(crate) fn answer_row(key: &[u8], mark: &Mark) -> Bytes {
    const MARK_BYTES: usize = 2 + 16 + 8;
    let mut row = answers_of(key, MARK_BYTES);
    // End the user key with a terminator that sorts before an escaped zero and before any other key byte.
    row.put_slice(&[0, 1]);
    row.put_u128(mark.client);
    row.put_u64(mark.number);
    row.freeze()
}
