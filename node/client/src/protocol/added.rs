//! Serde helpers for a field that is added to an existing message. Put the field last, and mark it with
//! `#[serde(default, with = "added")]`.
//!
//! Version 1 omits the field, because its readers could not skip it. Version 2 encodes it like any other
//! field. If it was omitted, or the sender did not know it, it gets its default value.
//!
//! The helpers detect the version with `is_human_readable`, which is the only property of a format that Serde
//! exposes. It is false for Postcard, which is version 1, and true for version 2 and JSON.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Serializes the field, except in protocol version 1.
///
/// # Errors
///
/// Returns any error from the serializer.
pub fn serialize<T: Serialize, S: Serializer>(field: &T, serializer: S) -> Result<S::Ok, S::Error> {
    if serializer.is_human_readable() {
        field.serialize(serializer)
    } else {
        serializer.serialize_unit()
    }
}

/// Deserializes the field, or returns its default in protocol version 1.
///
/// # Errors
///
/// Returns any error from the deserializer.
pub fn deserialize<'de, T: Deserialize<'de> + Default, D: Deserializer<'de>>(from: D) -> Result<T, D::Error> {
    if from.is_human_readable() {
        T::deserialize(from)
    } else {
        Ok(T::default())
    }
}
