//! The names of the rows that store the answers of commands that take effect once (`txn/once.rs`).

use super::span::Span;
use crate::operands::Mark;
use bytes::{BufMut, Bytes, BytesMut};

/// First byte of the rows of answers: right behind those of user keys.
pub(crate) const ANSWER: u8 = 0x11;

/// No answer has this row or one behind it.
pub(crate) const BEHIND: &[u8] = &[ANSWER + 1];

/// The rows of the answers to commands that were routed by the keys of a span: from the first one up to the second.
pub(crate) fn answer_rows(span: Span<'_>) -> (Bytes, Bytes) {
    let end = span.end.map(|end| answers_of(end, 0).freeze());
    let end = end.unwrap_or(Bytes::from_static(BEHIND));
    (answers_of(span.start, 0).freeze(), end)
}

/// The front of a key's answers. The key's zeros are escaped, so that the answers of all keys lie in the order of the keys,
/// whatever follows them.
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
    row.put_slice(&[0, 1]); // less than any escaped zero, and than any other byte
    row.put_u128(mark.client);
    row.put_u64(mark.number);
    row.freeze()
}
