//! The special values with which feature levels up to 9 encode three flags in other fields.
//!
//! | flag | field that holds it up to level 9 |
//! |---|---|
//! | `is_pipeline` of `Command::Exec` | `bytes_max` |
//! | `Lock::is_install` | `age_us` |
//! | `Reservation::is_reader` | `holder` |
//!
//! From `FIELDS_LEVEL` on, the flag follows the other fields as the last byte of the payload, and no value is
//! special. A decoder uses this module only if that byte is missing, as it is in the logs of earlier releases.

const PIPELINE_BYTES_MAX: u64 = 4 << 20;
/// The `age_us` of a lock that belongs to a program's `Install`.
pub(crate) const INSTALL_AGE_US: u64 = u64::MAX;
/// The number of random bits in the ID of a holder. The next higher bit is set for a reader.
const HOLDER_BITS: u32 = 43;

/// Returns the `bytes_max` to encode for an `Exec` whose answers may have `limit` bytes.
pub(crate) fn bytes_max(limit: u64, is_pipeline: bool) -> u64 {
    if is_pipeline {
        PIPELINE_BYTES_MAX
    } else if limit == PIPELINE_BYTES_MAX {
        limit - 1
    } else {
        limit
    }
}

/// Returns `true` if an `Exec` with this `bytes_max` is a pipeline.
pub(crate) fn is_pipeline(bytes_max: u64) -> bool {
    bytes_max == PIPELINE_BYTES_MAX
}

/// Returns the ID of a new holder. Such IDs are used at every level, because the level can rise between a
/// reservation and its release.
pub(crate) fn holder(random: u64, is_reader: bool) -> u64 {
    (random >> (u64::BITS - HOLDER_BITS)) | (u64::from(is_reader) << HOLDER_BITS)
}

/// Returns `true` if `holder` is the ID of a reader.
pub(crate) fn is_reader(holder: u64) -> bool {
    holder >> HOLDER_BITS == 1
}

#[cfg(test)]
mod tests;
