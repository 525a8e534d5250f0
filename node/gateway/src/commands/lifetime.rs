//! Parses the times to live and the deadlines in the arguments of commands.

use super::call::Call;
use crate::protocol::reply::Refused;
use crate::protocol::shape::{Unit, invalid_expire};
use flotilla_kv::Lifetime;

/// The options that are followed by a time, each with its unit and whether it is a Unix time.
pub(super) const EXPIRY_OPTIONS: [(&str, (Unit, bool)); 4] = [
    ("ex", (Unit::Seconds, false)),
    ("px", (Unit::Milliseconds, false)),
    ("exat", (Unit::Seconds, true)),
    ("pxat", (Unit::Milliseconds, true)),
];

/// Parses the argument at index `at` as a time to live, or as a Unix time if `absolute` is set. Returns an
/// error unless the time is positive.
pub(super) fn positive_lifetime(
    call: &Call<'_>,
    at: usize,
    unit: Unit,
    absolute: bool,
) -> Result<Lifetime, Refused> {
    match milliseconds(call, at, unit)? {
        ..=0 => Err(invalid_expire(call.spec)),
        ms if absolute => Ok(Lifetime::Until(ms)),
        ms => Ok(Lifetime::After(ms)),
    }
}

/// Parses the argument at index `at` as a time in `unit`, and returns it in milliseconds.
pub(super) fn milliseconds(call: &Call<'_>, at: usize, unit: Unit) -> Result<i64, Refused> {
    let factor = if unit == Unit::Seconds { 1000 } else { 1 };
    let ms = call.integer(at)?.checked_mul(factor);
    ms.ok_or_else(|| invalid_expire(call.spec))
}
