//! Stores the deadlines of a hash's fields.
//!
//! A field with a deadline has two more parts. The one in family 1 maps its name to the deadline, and the one
//! in family 2 orders the fields by their deadlines. The extent of that family shows the first deadline, so
//! an operation reads neither family until a field has expired. A hash without deadlines pays nothing.

use super::{order, values};
use crate::answer::Failure;
use crate::collection::{Collection, Context, Interval, Stop, TIMED_FAMILY, named, time_in};
use crate::keyspace::notices::News;
use crate::keyspace::row_key::{RowKey, join};
use crate::keyspace::state::Direction;
use crate::limits::{REAPED_BYTES_SOFT, REAPED_ELEMENTS_MAX};
use crate::types::ranks::Row;
use bytes::{Buf, Bytes};
use std::collections::BTreeSet;

/// The family whose parts map the name of a field to its deadline.
pub(crate) const DEADLINE_FAMILY: u8 = 1;

fn timed_part(deadline: u64, field: &[u8]) -> RowKey {
    named::part_with(&join(&[TIMED_FAMILY], &deadline.to_be_bytes()), field)
}

/// Returns the field and the stored time that a part of family 2 describes.
pub(in crate::types) fn timed_field(row: Row) -> (Bytes, u64) {
    let deadline = time_in(&row.0).unwrap_or_default();
    (named::member_of(1 + 8, row).0, deadline)
}

/// Returns the time that the parts of `hash` hold for `deadline`.
fn stored_time(hash: &Collection<'_>, deadline: u64) -> u64 {
    deadline.saturating_add_signed(hash.shift_ms.saturating_neg())
}

/// Returns the deadline of `field`, even if it has passed.
pub(super) fn get(hash: &Collection<'_>, field: &[u8]) -> Result<Option<u64>, Failure> {
    Ok(get_stored(hash, field)?.map(|time| time.saturating_add_signed(hash.shift_ms)))
}

fn get_stored(hash: &Collection<'_>, field: &[u8]) -> Result<Option<u64>, Failure> {
    if hash.due().is_none() {
        return Ok(None);
    }
    Ok(hash
        .get(&named::part_with(&[DEADLINE_FAMILY], field))?
        .and_then(|mut value| value.try_get_u64().ok()))
}

/// Sets or removes the deadline of `field`.
pub(in crate::types) fn set(
    hash: &mut Collection<'_>,
    field: &[u8],
    deadline: Option<u64>,
) -> Result<(), Failure> {
    if let Some(old) = get_stored(hash, field)? {
        hash.remove_seen(&timed_part(old, field), &named::value_with(field, &[]));
        forget(hash, field, old);
    }
    if let Some(deadline) = deadline.map(|deadline| stored_time(hash, deadline)) {
        hash.put(
            &named::part_with(&[DEADLINE_FAMILY], field),
            deadline.to_be_bytes().to_vec(),
        )?;
        hash.put(&timed_part(deadline, field), named::value_with(field, &[]))?;
    }
    Ok(())
}

/// Removes the part of family 1 that gives `field` this `deadline`.
fn forget(hash: &mut Collection<'_>, field: &[u8], deadline: u64) {
    hash.remove_seen(
        &named::part_with(&[DEADLINE_FAMILY], field),
        &deadline.to_be_bytes().to_vec().into(),
    );
}

/// Removes `field` together with its deadline, if it exists.
pub(super) fn remove(hash: &mut Collection<'_>, field: &[u8]) -> Result<(), Failure> {
    let Some(stored) = hash.remove_named(field)? else {
        return Ok(());
    };
    values::release(hash, field, &stored)?;
    order::forget(hash, field);
    set(hash, field, None)
}

/// Returns `true` if `field` is still stored, although its deadline has passed.
pub(in crate::types) fn has_expired(
    context: &Context<'_>,
    hash: &Collection<'_>,
    field: &[u8],
) -> Result<bool, Stop> {
    Ok(may_have_expired(context, hash) && context.has_passed(get(hash, field)?)?)
}

/// Returns `false` if the head shows that no field has expired.
pub(super) fn may_have_expired(context: &Context<'_>, hash: &Collection<'_>) -> bool {
    context.has_passed(hash.due()) != Ok(false)
}

/// Returns all fields that are still stored, although their deadlines have passed.
pub(super) fn expired(context: &Context<'_>, hash: &Collection<'_>) -> Result<BTreeSet<Bytes>, Stop> {
    let mut fields = BTreeSet::new();
    if may_have_expired(context, hash) {
        for row in hash.iter(Interval::prefixed(&[TIMED_FAMILY]), Direction::Forward) {
            let (field, deadline) = timed_field(row?);
            if !context.has_passed(Some(deadline.saturating_add_signed(hash.shift_ms)))? {
                break;
            }
            fields.insert(field);
        }
    }
    Ok(fields)
}

/// Fails with `NeedsProgram` if a read outside the log finds that all fields of a small hash have expired. The
/// program deletes the key first, as Redis does on such a read. Otherwise the client would see the fields
/// gone, and the key still there until the leader reaps it.
pub(super) fn require_live_field(context: &Context<'_>, hash: &Collection<'_>) -> Result<(), Stop> {
    if !context.is_outside_log() || hash.length > REAPED_ELEMENTS_MAX as u64 {
        return Ok(());
    }
    // The head shows the last deadline, so a hash with a later field costs no row and no step of the clock.
    let last = hash.extent(TIMED_FAMILY).and_then(|(_, last)| time_in(&last));
    let last = last.map(|time| time.saturating_add_signed(hash.shift_ms));
    if context.has_passed(last)? && expired(context, hash)?.len() as u64 == hash.length {
        return Err(Failure::NeedsProgram.into());
    }
    Ok(())
}

/// Removes those of `fields` that have expired, before an operation uses them. The removal is saved only if
/// the operation changes the hash too.
pub(super) fn drop_expired<'f>(
    context: &Context<'_>,
    hash: &mut Collection<'_>,
    fields: impl IntoIterator<Item = &'f [u8]>,
) -> Result<(), Stop> {
    for field in fields {
        if has_expired(context, hash, field)? {
            remove(hash, field)?;
            context.note_event(hash, News::FIELD_EXPIRED);
        }
    }
    hash.is_changed = false;
    Ok(())
}

/// Makes the due time of a changed hash exact, because its first deadline may be gone.
pub(super) fn update_due(hash: &Collection<'_>) {
    if hash.is_changed && hash.due().is_some() {
        hash.shrink_extent(TIMED_FAMILY, Direction::Forward);
    }
}

/// Deletes the first expired fields. It charges nothing, because one field can exceed the budget of an entry.
pub(in crate::types) fn reap(context: &Context<'_>, hash: &mut Collection<'_>) {
    let Some((first, _)) = hash
        .extent(TIMED_FAMILY)
        .filter(|_| may_have_expired(context, hash))
    else {
        return;
    };
    let mut end = timed_part(stored_time(hash, context.now()).saturating_add(1), &[]).to_vec();
    let mut bytes = 0;
    for row in hash.stored_page(&first, &mut end) {
        let (field, deadline) = timed_field(row.clone());
        hash.remove_seen(&row.0, &row.1);
        forget(hash, &field, deadline);
        order::forget(hash, &field);
        hash.length = hash.length.saturating_sub(1);
        bytes += hash.reap_named(&field, |_| true);
        if bytes >= REAPED_BYTES_SOFT {
            break;
        }
    }
    hash.is_changed = true;
    update_due(hash);
}
