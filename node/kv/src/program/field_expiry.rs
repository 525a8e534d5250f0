//! Finds the deadlines of fields that a program must not outlast.
//!
//! A key that expires loses its version, so the `Install` of a program that has read it fails. A field
//! expires without a change of its hash. A program that renews the field could therefore bring it back after
//! another client has seen it expire, unless its `Install` also checks the old deadline.
//!
//! Only the deadlines that the program has replaced or removed count. Otherwise no program could change a
//! hash in which some field expires every millisecond.

use super::cache::FetchedKey;
use super::rows::Rows;
use crate::collection::{TIMED_FAMILY, time_in};
use crate::encoding::Slice;
use crate::keyspace::head::{Summary, decode_head};
use crate::keyspace::members;
use crate::record::Record;
use crate::types::hash::deadlines::DEADLINE_FAMILY;
use bytes::Bytes;

/// Returns the first deadline after the program's `time` that a field of the `fetched` hash has, and no longer
/// has in the `changed` record of `key`. The result is a time of the range's clock.
pub(super) fn first_replaced_deadline(
    rows: &Rows<'_>,
    key: &[u8],
    fetched: &FetchedKey,
    changed: &Record,
    time: u64,
) -> Option<u64> {
    let due = fetched.summary()?.first_field_deadline()?;
    let generation = Summary::of(changed)?.generation;
    let (old, old_body) = decode_head(&fetched.head.record.as_ref()?.value)?;
    let (_, new_body) = decode_head(&changed.value)?;

    // The parts hold their times relative to the due time (`head::with_shifted_fields`).
    let mut old_parts = old_body.extents.iter().chain(&old_body.packed);
    let (first, _) = old_parts.find(|(part, _)| part.0.first() == Some(&TIMED_FAMILY))?;
    let shift_ms = due.wrapping_sub(time_in(first.0)?).cast_signed();
    let now = time.saturating_add_signed(fetched.head.skew_ms);
    let future_deadline = |value: &[u8]| {
        let deadline = u64::from_be_bytes(*value.first_chunk()?).saturating_add_signed(shift_ms);
        (deadline > now).then_some(deadline)
    };

    let prefix = members::prefix(key, generation);
    let row_of = |part: &[u8]| Bytes::from([&prefix[..], part].concat());
    if old.is_packed() {
        // The hash may have outgrown its head.
        let new_value = |part: Slice<'_>| match new_body.packed.binary_search_by(|(new, _)| new.0.cmp(part.0))
        {
            Ok(at) => Some(new_body.packed[at].1.0),
            Err(_) => rows.changes.get(&row_of(part.0))?.as_deref(),
        };
        let replaced = old_body.packed.iter().filter(|(part, value)| {
            part.0.first() == Some(&DEADLINE_FAMILY) && new_value(*part) != Some(value.0)
        });
        return replaced.filter_map(|(_, value)| future_deadline(value.0)).min();
    }
    // A command reads a field's deadline before it changes it, so the cache has the old row.
    let cache = rows.cache.borrow();
    let family = row_of(&[DEADLINE_FAMILY])..row_of(&[DEADLINE_FAMILY + 1]);
    let replaced = rows
        .changes
        .range(family)
        .filter_map(|(row, new)| cache.members.get(row)?.filter(|old| new.as_ref() != Some(old)));
    replaced.filter_map(|value| future_deadline(value)).min()
}
