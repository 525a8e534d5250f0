//! Encodes a list of byte strings, each preceded by its length as 4 big-endian bytes.

use bytes::{Buf, BufMut, Bytes};

/// The size of the length that precedes an item.
pub(super) const LENGTH_BYTES: usize = 4;

/// Appends the length of an item whose bytes the caller appends next.
pub(super) fn push_length(list: &mut Vec<u8>, length: usize) {
    list.put_u32(u32::try_from(length).expect("items are smaller than 4 GiB"));
}

pub(super) fn push(list: &mut Vec<u8>, item: &[u8]) {
    push_length(list, item.len());
    list.extend_from_slice(item);
}

/// Takes the first item off `list`. Returns `None` if the list is empty or truncated.
pub(super) fn take<'a>(list: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = list.try_get_u32().ok()?;
    list.split_off(..length as usize)
}

/// Returns all items of `list` without copying them, or `None` if it is truncated.
pub(super) fn split(list: &Bytes) -> Option<Vec<Bytes>> {
    let mut rest = &list[..];
    let mut items = Vec::new();
    while !rest.is_empty() {
        items.push(list.slice_ref(take(&mut rest)?));
    }
    Some(items)
}
