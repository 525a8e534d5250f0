//! Parses the entry IDs and the counts in the arguments of stream commands.

use crate::commands::call::Call;
use crate::protocol::reply::Refused;
use flotilla_kv::Slice;
use flotilla_kv::types::stream::{Id, IdRange, ParsedArguments, References};

const INVALID_ID: &str = "ERR Invalid stream ID specified as stream command argument";
/// The length of the longest text that Redis accepts as an ID.
const ID_BYTES_MAX: usize = 127;

/// The options that say how a deletion treats the groups.
pub(super) const REFERENCES: [(&str, References); 3] = [
    ("keepref", References::Keep),
    ("delref", References::Delete),
    ("acked", References::Respect),
];

/// Parses one half of an ID.
pub(super) fn parse_number(text: &[u8]) -> Option<u64> {
    str::from_utf8(text.trim_ascii_start()).ok()?.parse().ok()
}

/// Parses `ms-sequence`, or `ms` alone, which gets `default_sequence`.
fn parse_id(text: &[u8], default_sequence: u64) -> Result<Id, Refused> {
    let mut halves = text.splitn(2, |byte| *byte == b'-').map(parse_number);
    match (halves.next(), halves.next().unwrap_or(Some(default_sequence))) {
        (Some(Some(ms)), Some(sequence)) if text.len() <= ID_BYTES_MAX => Ok(Id { ms, sequence }),
        _ => Err(INVALID_ID.into()),
    }
}

/// Parses an ID that consists of numbers.
pub(super) fn strict_id(text: &[u8]) -> Result<Id, Refused> {
    parse_id(text, 0)
}

/// Parses an ID that may also be `-` for the least one or `+` for the greatest one.
pub(super) fn bound(text: &[u8], default_sequence: u64) -> Result<Id, Refused> {
    match text {
        b"-" => Ok(Id::MIN),
        b"+" => Ok(Id::MAX),
        _ => parse_id(text, default_sequence),
    }
}

/// Parses the start of a range, which excludes its ID if it begins with `(`. Returns the least ID in the range.
pub(super) fn range_start(text: &[u8]) -> Result<Id, Refused> {
    match text.strip_prefix(b"(") {
        Some(text) => strict_id(text)?
            .next()
            .ok_or("ERR invalid start ID for the interval".into()),
        None => bound(text, 0),
    }
}

/// Parses the range whose start and end are the arguments at these indexes.
pub(super) fn id_range(call: &Call<'_>, start: usize, end: usize) -> Result<IdRange, Refused> {
    let first = range_start(call.argument(start))?;
    let end = call.argument(end);
    let last = match end.strip_prefix(b"(") {
        Some(text) => parse_id(text, u64::MAX)?
            .previous()
            .ok_or("ERR invalid end ID for the interval")?,
        None => bound(end, u64::MAX)?,
    };
    Ok(IdRange { first, last })
}

/// Parses all arguments from index `first` on as IDs.
pub(super) fn ids_from(call: &Call<'_>, first: usize) -> Result<Vec<Id>, Refused> {
    call.arguments.iter().skip(first).map(strict_id).collect()
}

/// Returns `parsed` in the form in which an operation reports its error after it has checked the key.
pub(super) fn deferred<T: Clone>(parsed: &Result<T, Refused>) -> ParsedArguments<'_, T> {
    parsed.as_ref().cloned().map_err(|error| Slice(&error.0))
}
