//! The byte form of splits, merges and audits: a first byte that says which of them it is, and of which version, then postcard.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub(crate) fn encode<T: Serialize>(format: u8, value: &T) -> Bytes {
    postcard::to_extend(value, vec![format])
        .expect("plain data always has a byte form")
        .into()
}

/// None: it is something else, or another version's.
pub(crate) fn decode<'a, T: Deserialize<'a>>(format: u8, bytes: &'a [u8]) -> Option<T> {
    let rest = bytes.strip_prefix(&[format])?;
    let (value, rest) = postcard::take_from_bytes(rest).ok()?;
    rest.is_empty().then_some(value)
}
