//! The commands on the deadlines of a hash's fields, with the syntax and the errors of Redis 8.6.

use crate::commands::call::{Call, Outcome};
use crate::commands::keys::condition_flag;
use crate::commands::lifetime::EXPIRY_OPTIONS;
use crate::protocol::reply::Refused;
use crate::protocol::shape::Unit;
use flotilla_kv::types::hash::{FieldAction, FieldOperation};
use flotilla_kv::{Condition, ExpireCondition, Lifetime, Slice};

const NO_FIELDS: &str = "ERR Mandatory argument FIELDS is missing or not at the right position";
const INVALID_COUNT: &str = "ERR invalid number of fields";

/// Runs HEXPIRE, HEXPIREAT, HPEXPIRE or HPEXPIREAT.
pub(super) fn expire(call: &mut Call<'_>) -> Outcome {
    let name = call.spec.name;
    let lifetime = lifetime(call, 2, !name.starts_with("hp"), name.ends_with("at"))?;
    let mut condition = ExpireCondition::default();
    let invalid_count = "ERR Parameter `numFields` should be greater than 0";
    let fields = fields_and_options(call, (3, 1), invalid_count, |at| {
        let is_first = condition == ExpireCondition::default();
        *condition_flag(call, at, &mut condition).ok_or_else(|| unknown(call, at))? = true;
        if is_first {
            Ok(1)
        } else {
            Err("ERR Multiple condition flags specified".into())
        }
    })?;
    call.operate(FieldOperation {
        action: FieldAction::Expire(condition),
        lifetime,
        fields,
    })
}

/// Runs HTTL, HPTTL, HEXPIRETIME or HPEXPIRETIME.
pub(super) fn inspect(call: &mut Call<'_>) -> Outcome {
    let action = FieldAction::Inspect {
        is_relative: call.spec.name.ends_with("ttl"),
        in_seconds: !call.spec.name.starts_with("hp"),
    };
    without_options(call, action, Lifetime::Keep)
}

pub(super) fn hpersist(call: &mut Call<'_>) -> Outcome {
    let action = FieldAction::Expire(ExpireCondition::default());
    without_options(call, action, Lifetime::Forever)
}

pub(super) fn hgetdel(call: &mut Call<'_>) -> Outcome {
    without_options(call, FieldAction::Get, Lifetime::Until(0))
}

pub(super) fn hgetex(call: &mut Call<'_>) -> Outcome {
    let mut lifetime = None;
    let fields = fields_and_options(call, (2, 1), INVALID_COUNT, |at| {
        lifetime_option(call, at, ("persist", Lifetime::Forever), &mut lifetime)
    })?;
    call.operate(FieldOperation {
        action: FieldAction::Get,
        lifetime: lifetime.unwrap_or(Lifetime::Keep),
        fields,
    })
}

pub(super) fn hsetex(call: &mut Call<'_>) -> Outcome {
    let mut lifetime = None;
    let mut condition = Condition::Always;
    let pairs = fields_and_options(call, (2, 2), INVALID_COUNT, |at| {
        condition = match (call.is(at, "fnx"), call.is(at, "fxx"), condition) {
            (false, false, _) => {
                return lifetime_option(call, at, ("keepttl", Lifetime::Keep), &mut lifetime);
            }
            (true, _, Condition::Always) => Condition::Absent,
            (false, _, Condition::Always) => Condition::Present,
            _ => return Err("ERR Only one of FXX or FNX arguments can be specified".into()),
        };
        Ok(1)
    })?;
    let (fields, values) = pairs.chunks(2).map(|pair| (pair[0], pair[1])).unzip();
    call.operate(FieldOperation {
        action: FieldAction::Set(condition, values),
        lifetime: lifetime.unwrap_or_default(),
        fields,
    })
}

/// Runs a command of the form `key FIELDS count field...`.
fn without_options(call: &Call<'_>, action: FieldAction<'_>, lifetime: Lifetime) -> Outcome {
    let fields = call.rest(4);
    match call.integer(3) {
        _ if !call.is(2, "fields") => Err(NO_FIELDS.into()),
        Ok(count) if count == fields.len() as i64 => call.operate(FieldOperation {
            action,
            lifetime,
            fields,
        }),
        Ok(1..) => Err("ERR The `numfields` parameter must match the number of arguments".into()),
        _ => Err("ERR Number of fields must be a positive integer".into()),
    }
}

/// Parses the arguments from index `at` on, and returns those of `FIELDS count`, which has `width` of them
/// for each field. `option` parses any other argument, and returns how many it has used.
fn fields_and_options<'a>(
    call: &Call<'a>,
    (mut at, width): (usize, usize),
    invalid_count: &'static str,
    mut option: impl FnMut(usize) -> Result<usize, Refused>,
) -> Result<Vec<Slice<'a>>, Refused> {
    let mut fields = None;
    while at < call.arguments.len() {
        if fields.is_some() || at + 1 == call.arguments.len() || !call.is(at, "fields") {
            at += option(at)?;
            continue;
        }
        let count = call.at_least(at + 1, 1, invalid_count)?;
        let mut rest = call.rest(at + 2);
        let length = (count as usize).saturating_mul(width);
        if rest.len() < length {
            return Err("ERR wrong number of arguments".into());
        }
        rest.truncate(length);
        fields = Some(rest);
        at = at + 2 + length;
    }
    fields.ok_or(NO_FIELDS.into())
}

/// Parses EX, PX, EXAT, PXAT or the command's own `word` into `chosen`, and returns the number of arguments
/// that it has used.
fn lifetime_option(
    call: &Call<'_>,
    at: usize,
    (word, meaning): (&str, Lifetime),
    chosen: &mut Option<Lifetime>,
) -> Result<usize, Refused> {
    let (new, used) = match call.one_of(at, EXPIRY_OPTIONS) {
        Ok(_) if at + 1 == call.arguments.len() => return Err("ERR missing expire time".into()),
        Ok((unit, is_absolute)) => (lifetime(call, at + 1, unit == Unit::Seconds, is_absolute)?, 2),
        Err(_) if call.is(at, word) => (meaning, 1),
        Err(_) => return Err(unknown(call, at)),
    };
    match chosen.replace(new) {
        None => Ok(used),
        Some(_) => Err(format!(
            "ERR Only one of EX, PX, EXAT, PXAT or {} arguments can be specified",
            word.to_uppercase()
        )
        .into()),
    }
}

/// Parses the time at index `at`. The range rejects one that is too late.
fn lifetime(call: &Call<'_>, at: usize, in_seconds: bool, is_absolute: bool) -> Result<Lifetime, Refused> {
    let factor = if in_seconds { 1000 } else { 1 };
    match call.integer(at)?.saturating_mul(factor) {
        ..0 => Err("ERR invalid expire time, must be >= 0".into()),
        ms if is_absolute => Ok(Lifetime::Until(ms)),
        ms => Ok(Lifetime::After(ms)),
    }
}

fn unknown(call: &Call<'_>, at: usize) -> Refused {
    let argument = call.argument(at);
    let shown = argument[..argument.len().min(128)].escape_ascii();
    format!("ERR unknown argument: {shown}").into()
}
