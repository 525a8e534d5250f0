//! The string commands. Each handler translates its arguments into a command or a query of the state machine.

use super::call::{Call, Handler, Outcome, SYNTAX, Work, commands, wrong_arity};
use crate::fanout::gather::Join;
use crate::fanout::reading::MultiKeyRead;
use crate::limits::RESERVED_VALUE_BYTES_MAX;
use crate::protocol::reply::Refused;
use crate::protocol::shape::{Shape, Unit, invalid_expire};
use flotilla_kv::{Condition, Lifetime, Query, Slice, StringCommand};
use flotilla_router::service::Kind;

/// The string commands and their handlers. The macro `commands!` explains the columns.
pub(crate) const COMMANDS: &[Handler] = commands! {
    "append" 3 [write denyoom fast] (1 1 1 Write) string "Append to a value." => append;
    "decr" 2 [write denyoom fast] (1 1 1 ReadWrite) string "Decrement an integer by one."
        => |call| add(call, -1);
    "decrby" 3 [write denyoom fast] (1 1 1 ReadWrite) string "Decrement an integer by a given amount." => decrby;
    "get" 2 [readonly fast] (1 1 1 Read) string "Read a value."
        => |call| call.get(call.slice(1), Shape::Plain);
    "getdel" 2 [write fast] (1 1 1 ReadWrite) string "Read a value and delete the key."
        => |call| call.write(StringCommand::Take { key: call.slice(1) }, Shape::Plain);
    "getex" -2 [write fast] (1 1 1 ReadWrite) string "Read a value and change its time to live." => getex;
    "getrange" 4 [readonly] (1 1 1 Read) string "Read part of a value." => getrange;
    "getset" 3 [write denyoom fast] (1 1 1 ReadWrite) string "Write a value and return the previous one."
        => |call| set_with(call, call.slice(2), Condition::Always, Lifetime::Forever, true);
    "incr" 2 [write denyoom fast] (1 1 1 ReadWrite) string "Increment an integer by one."
        => |call| add(call, 1);
    "incrby" 3 [write denyoom fast] (1 1 1 ReadWrite) string "Increment an integer by a given amount."
        => |call| add(call, call.integer(2)?);
    "incrbyfloat" 3 [write denyoom fast] (1 1 1 ReadWrite) string "Increment a floating-point number."
        => incrbyfloat;
    "mget" -2 [readonly fast] (1 -1 1 Read) string "Read several values." => |call| read_many(call, true);
    "mset" -3 [write denyoom] (1 -1 2 Write) string "Atomically write several keys."
        => |call| put_many(call, false, Shape::Ok);
    "msetnx" -3 [write denyoom] (1 -1 2 Write) string "Write several keys if none of them exists."
        => |call| put_many(call, true, Shape::Plain);
    "psetex" 4 [write denyoom] (1 1 1 Write) string "Write a value with a time to live in milliseconds."
        => |call| set_expiring(call, Unit::Milliseconds);
    "set" -3 [write denyoom] (1 1 1 Write) string "Write a value." => set;
    "setex" 4 [write denyoom] (1 1 1 Write) string "Write a value with a time to live in seconds."
        => |call| set_expiring(call, Unit::Seconds);
    "setnx" 3 [write denyoom fast] (1 1 1 Write) string "Write a value if the key does not exist." => setnx;
    "setrange" 4 [write denyoom] (1 1 1 Write) string "Overwrite part of a value." => setrange;
    "strlen" 2 [readonly fast] (1 1 1 Metadata) string "Return the length of a value."
        => |call| call.read(Query::Length { key: call.slice(1) }, Shape::Plain);
    "substr" 4 [readonly] (1 1 1 Read) string "Read part of a value (old name of GETRANGE)." => getrange;
};

fn set(call: &mut Call<'_>) -> Outcome {
    let key = call.slice(1);
    let value = call.slice(2);
    if call.arguments.len() == 3 {
        return call.write(StringCommand::Put { key, value }, Shape::Plain);
    }
    let options = Options::parse(call, 3, true)?;
    let lifetime = options.lifetime(call)?;
    set_with(call, value, options.condition, lifetime, options.get)
}

fn setnx(call: &mut Call<'_>) -> Outcome {
    let command = StringCommand::Set {
        key: call.slice(1),
        value: call.slice(2),
        condition: Condition::Absent,
        lifetime: Lifetime::Forever,
        get: false,
    };
    call.write(command, Shape::Flag)
}

fn set_expiring(call: &Call<'_>, unit: Unit) -> Outcome {
    let lifetime = positive_lifetime(call, 2, unit, false)?;
    set_with(call, call.slice(3), Condition::Always, lifetime, false)
}

fn set_with(
    call: &Call<'_>,
    value: Slice<'_>,
    condition: Condition,
    lifetime: Lifetime,
    get: bool,
) -> Outcome {
    let command = StringCommand::Set {
        key: call.slice(1),
        value,
        condition,
        lifetime,
        get,
    };
    call.write(command, Shape::Plain)
}

fn getex(call: &mut Call<'_>) -> Outcome {
    let options = Options::parse(call, 2, false)?;
    let key = call.slice(1);
    match options.lifetime(call) {
        // As in Redis, a missing key gets a null reply even if the expiry option is invalid.
        Err(error) => call.read(Query::Exists { keys: vec![key] }, Shape::ErrorIfPresent(error.0)),
        Ok(lifetime) if options.expiry.is_some() || options.persist => {
            call.write(StringCommand::Touch { key, lifetime }, Shape::Plain)
        }
        Ok(_) => call.get(key, Shape::Plain),
    }
}

/// Reads all keys in the arguments. The reply holds their values if `values` is set, and otherwise the number
/// of keys that exist.
pub(crate) fn read_many(call: &Call<'_>, values: bool) -> Outcome {
    if call.read_many_directly(values).is_some() {
        return Ok(None);
    }
    let value_bytes_max = call.node.options.value_bytes_max.min(RESERVED_VALUE_BYTES_MAX);
    let service = &*call.node.service;
    let groups = if call.is_queued {
        let places = (1..call.arguments.len()).collect();
        [(service.group_of(call.argument(1)), places)].into()
    } else {
        call.keys_by_group()
    };
    let mut reading = MultiKeyRead::new(&call.arguments, groups, values, value_bytes_max);
    let parts = if call.is_queued {
        let (key, query) = reading.step();
        vec![call.atomic(call.encoded_part(key, Kind::Read, query)?, call.keys())]
    } else {
        reading.first_parts(service)
    };
    Ok(Some(Work::many(parts, Join::Reading(Box::new(reading)))))
}

fn put_many(call: &Call<'_>, absent: bool, shape: Shape) -> Outcome {
    if call.arguments.len().is_multiple_of(2) {
        return Err(wrong_arity(call.spec.name));
    }
    let pairs = (1..call.arguments.len())
        .step_by(2)
        .map(|at| (call.slice(at), call.slice(at + 1)))
        .collect();
    call.write_atomically(StringCommand::PutMany { pairs, absent }, shape)
}

fn decrby(call: &mut Call<'_>) -> Outcome {
    let delta = call.integer(2)?.checked_neg();
    add(call, delta.ok_or("ERR decrement would overflow")?)
}

fn add(call: &Call<'_>, delta: i64) -> Outcome {
    let key = call.slice(1);
    call.write(StringCommand::Add { key, delta }, Shape::Plain)
}

fn incrbyfloat(call: &mut Call<'_>) -> Outcome {
    let key = call.slice(1);
    let delta = call.slice(2);
    call.write(StringCommand::AddFloat { key, delta }, Shape::Plain)
}

fn append(call: &mut Call<'_>) -> Outcome {
    let command = StringCommand::Append {
        key: call.slice(1),
        value: call.slice(2),
        bytes_max: call.node.options.value_bytes_max as u64,
    };
    call.write(command, Shape::Plain)
}

fn getrange(call: &mut Call<'_>) -> Outcome {
    let key = call.slice(1);
    let start = call.integer(2)?;
    let end = call.integer(3)?;
    call.read(Query::Range { key, start, end }, Shape::Plain)
}

fn setrange(call: &mut Call<'_>) -> Outcome {
    let command = StringCommand::SetRange {
        key: call.slice(1),
        offset: u64::try_from(call.integer(2)?).map_err(|_| "ERR offset is out of range")?,
        value: call.slice(3),
        bytes_max: call.node.options.value_bytes_max as u64,
    };
    call.write(command, Shape::Plain)
}

/// The options that are followed by a time, each with its unit and whether it is a Unix time.
pub(super) const EXPIRY_OPTIONS: [(&str, (Unit, bool)); 4] = [
    ("ex", (Unit::Seconds, false)),
    ("px", (Unit::Milliseconds, false)),
    ("exat", (Unit::Seconds, true)),
    ("pxat", (Unit::Milliseconds, true)),
];

/// The options of SET and GETEX.
#[derive(Default)]
struct Options {
    condition: Condition,
    get: bool,
    keep: bool,
    persist: bool,
    expiry: Option<Expiry>,
}

/// An EX, PX, EXAT or PXAT option.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Expiry {
    unit: Unit,
    absolute: bool,
    /// The index of the argument that holds the time.
    at: usize,
}

impl Options {
    /// Parses the options that start at argument `first`. `is_set` selects the options of SET instead of
    /// those of GETEX.
    fn parse(call: &Call<'_>, first: usize, is_set: bool) -> Result<Options, Refused> {
        let mut options = Options::default();
        let mut at = first;
        while at < call.arguments.len() {
            if options.take_word(call, at, is_set) {
                at += 1;
            } else {
                options.take_expiry(call, at)?;
                at += 2;
            }
        }
        Ok(options)
    }

    /// Parses an option that has no value. Returns `false` if the argument is not such an option, or if it
    /// conflicts with an earlier one.
    fn take_word(&mut self, call: &Call<'_>, at: usize, is_set: bool) -> bool {
        if is_set && call.is(at, "nx") && self.condition != Condition::Present {
            self.condition = Condition::Absent;
        } else if is_set && call.is(at, "xx") && self.condition != Condition::Absent {
            self.condition = Condition::Present;
        } else if is_set && call.is(at, "get") {
            self.get = true;
        } else if is_set && call.is(at, "keepttl") && self.expiry.is_none() {
            self.keep = true;
        } else if !is_set && call.is(at, "persist") && self.expiry.is_none() {
            self.persist = true;
        } else {
            return false;
        }
        true
    }

    fn take_expiry(&mut self, call: &Call<'_>, at: usize) -> Result<(), Refused> {
        let (unit, absolute) = call.one_of(at, EXPIRY_OPTIONS)?;
        let repeats = self
            .expiry
            .is_none_or(|old| (old.unit, old.absolute) == (unit, absolute));
        if self.keep || self.persist || !repeats || at + 1 >= call.arguments.len() {
            return Err(SYNTAX.into());
        }
        self.expiry = Some(Expiry {
            unit,
            absolute,
            at: at + 1,
        });
        Ok(())
    }

    fn lifetime(&self, call: &Call<'_>) -> Result<Lifetime, Refused> {
        match self.expiry {
            Some(expiry) => positive_lifetime(call, expiry.at, expiry.unit, expiry.absolute),
            None if self.keep => Ok(Lifetime::Keep),
            None => Ok(Lifetime::Forever),
        }
    }
}

/// Parses the argument at index `at` as a time to live, or as a Unix time if `absolute` is set. Returns an
/// error unless the time is positive.
fn positive_lifetime(call: &Call<'_>, at: usize, unit: Unit, absolute: bool) -> Result<Lifetime, Refused> {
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
