//! Adds and removes the fields of a hash, and keeps their order.
//!
//! Redis lists the fields of a small hash in the order of their insertion, and applications rely on that. So
//! the head of a small hash holds a fingerprint of each field's name in that order. A hash that outgrows
//! `ORDERED_FIELDS_MAX` drops the fingerprints for good. If two names have the same fingerprint, only their
//! order is affected.

use super::values;
use crate::answer::Failure;
use crate::collection::Collection;
use crate::collection::named::Member;
use crate::limits::ORDERED_FIELDS_MAX;
use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

type Fingerprint = [u8; 4];

fn fingerprint(field: &[u8]) -> Fingerprint {
    (xxh3_64(field) as u32).to_be_bytes()
}

/// Returns the fingerprints of the fields in the order of their insertion. It is empty if the hash has
/// dropped them.
fn order<'h>(hash: &'h Collection<'_>) -> &'h [Fingerprint] {
    hash.meta().as_chunks().0
}

/// Sets the value of `field`, which keeps its deadline.
pub(in crate::types) fn put(hash: &mut Collection<'_>, field: &[u8], value: &[u8]) -> Result<(), Failure> {
    let is_ordered = order(hash).len() as u64 == hash.length;
    if values::put(hash, field, value)? && is_ordered {
        if order(hash).len() < ORDERED_FIELDS_MAX {
            hash.set_meta([&hash.meta()[..], &fingerprint(field)].concat());
        } else {
            hash.set_meta(Bytes::new());
        }
    }
    Ok(())
}

/// Takes a field that was removed out of the order.
pub(super) fn forget(hash: &mut Collection<'_>, field: &[u8]) {
    let order = order(hash);
    if let Some(at) = rank(order, field) {
        hash.set_meta([&order[..at], &order[at + 1..]].concat().into_flattened());
    }
}

/// Returns the position of `field` in the order of insertion, if the hash keeps that order.
fn rank(order: &[Fingerprint], field: &[u8]) -> Option<usize> {
    let wanted = fingerprint(field);
    order.iter().position(|known| *known == wanted)
}

/// Sorts `fields` into the order of their insertion, given the `meta` of their hash.
pub(in crate::types) fn sort_fields(meta: &[u8], fields: &mut [Member]) {
    if let order @ [_, ..] = meta.as_chunks().0 {
        fields.sort_by_cached_key(|(field, _)| rank(order, field));
    }
}
