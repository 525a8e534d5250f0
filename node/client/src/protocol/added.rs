//! For a field that a message gets later: `#[serde(default, with = "added")]`, behind all that it has.
//!
//! Version 1 leaves the field out, because its readers could not skip it. In version 2 it is a field like any other. Where it was
//! left out, or the writer did not know it, it has its default.
//!
//! Serde lets a type ask one thing of a format: `is_human_readable`. Postcard, which is version 1, says no; version 2 and JSON say yes.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Writes the field, but not in version 1.
pub fn serialize<T: Serialize, S: Serializer>(field: &T, serializer: S) -> Result<S::Ok, S::Error> {
    match serializer.is_human_readable() {
        true => field.serialize(serializer),
        false => serializer.serialize_unit(),
    }
}

/// Reads the field, but not in version 1.
pub fn deserialize<'de, T: Deserialize<'de> + Default, D: Deserializer<'de>>(from: D) -> Result<T, D::Error> {
    match from.is_human_readable() {
        true => T::deserialize(from),
        false => Ok(T::default()),
    }
}
