//! Reads and writes the values of fields, which may be long (`collection/long_values.rs`).

use crate::answer::Failure;
use crate::collection::Collection;
use crate::collection::named::{Member, part_of};
use crate::limits::WHOLE_BYTES_MAX;
use crate::tree::Tree;
use bytes::Bytes;

/// Returns `true` if a field whose row holds `stored` may have a long value. Only then is its part computed again.
fn may_be_long(hash: &Collection<'_>, stored: &[u8]) -> bool {
    stored.is_empty() && hash.has_long_values()
}

/// Returns the value of `field`, whose row holds `stored`.
pub(super) fn whole(hash: &Collection<'_>, field: &[u8], stored: Bytes) -> Result<Bytes, Failure> {
    if may_be_long(hash, &stored) {
        hash.whole_value(&part_of(field), stored)
    } else {
        Ok(stored)
    }
}

/// Returns the value of `field`, or `None` if the field does not exist.
pub(in crate::types) fn get(hash: &Collection<'_>, field: &[u8]) -> Result<Option<Bytes>, Failure> {
    let stored = hash.get_named(field)?;
    stored.map(|stored| whole(hash, field, stored)).transpose()
}

/// Returns the length of the value of `field`, or 0 if the field does not exist.
pub(super) fn length(hash: &Collection<'_>, field: &[u8]) -> Result<usize, Failure> {
    let stored = hash.get_named(field)?;
    Ok(stored.map_or(0, |stored| hash.value_length(&part_of(field), &stored)))
}

/// Returns the names and the values of `fields`, which were read from `hash`.
pub(in crate::types) fn pairs(
    hash: &Collection<'_>,
    mut fields: Vec<Member>,
) -> Result<impl Iterator<Item = (Tree, Tree)> + use<>, Failure> {
    if hash.has_long_values() {
        for (field, value) in &mut fields {
            *value = whole(hash, field, std::mem::take(value))?;
        }
    }
    Ok(fields
        .into_iter()
        .map(|(field, value)| (field.into(), value.into())))
}

/// Sets the value of `field`. Returns `true` if the field is new.
pub(super) fn put(hash: &mut Collection<'_>, field: &[u8], value: &[u8]) -> Result<bool, Failure> {
    // A name is never divided. Only a program can have such an argument, and its row might fit into no log entry.
    if field.len() > WHOLE_BYTES_MAX && hash.is_in_program() {
        return Err(Failure::TooLong);
    }
    let long = hash.divide_value(value)?;
    let old = hash.put_named(field, if long.is_some() { &[] } else { value })?;
    if let Some(old) = &old {
        release(hash, field, old)?;
    }
    if let Some(long) = long {
        hash.attach_value(&part_of(field), long);
    }
    Ok(old.is_none())
}

/// Deletes the long value of `field`, whose row has held `stored`, if it has one.
pub(super) fn release(hash: &mut Collection<'_>, field: &[u8], stored: &[u8]) -> Result<(), Failure> {
    if may_be_long(hash, stored) {
        hash.release_value(&part_of(field), stored)?;
    }
    Ok(())
}
