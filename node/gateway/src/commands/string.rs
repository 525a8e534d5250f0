//! The string commands. Each handler translates its arguments into a command or a query of the state machine.

mod increx;

use super::call::{Call, Handler, Outcome, SYNTAX, Work, commands, wrong_arity};
use super::lifetime::{EXPIRY_OPTIONS, positive_lifetime};
use crate::fanout::gather::Join;
use crate::fanout::reading::MultiKeyRead;
use crate::limits::RESERVED_VALUE_BYTES_MAX;
use crate::protocol::reply::Refused;
use crate::protocol::shape::{Shape, Unit};
use flotilla_kv::types::substring::SubstringOperation;
use flotilla_kv::types::text::{SubsequenceOutput, TextOperation};
use flotilla_kv::{Comparand, Comparison, Condition, KeyCommand, Lifetime, Query, Slice, StringCommand};
use flotilla_router::service::Kind;
use std::ops::Range;

/// The string commands and their handlers. The macro `commands!` explains the columns.
pub(crate) const COMMANDS: &[Handler] = commands! {
    "append" 3 [write denyoom fast] (1 1 1 Write) string "Append to a value." => append;
    "decr" 2 [write denyoom fast] (1 1 1 ReadWrite) string "Decrement an integer by one."
        => |call| add(call, -1);
    "decrby" 3 [write denyoom fast] (1 1 1 ReadWrite) string "Decrement an integer by a given amount." => decrby;
    "delex" -2 [write fast] (1 1 1 Write) string "Delete a key if its value or its digest passes a comparison." => delex;
    "delifeq" 3 [write fast] (1 1 1 Write) string "Delete a key if it has a given value." => delifeq;
    "digest" 2 [readonly fast] (1 1 1 Read) string "Return the XXH3 hash of a value."
        => |call| call.operate(TextOperation::Digest);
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
    "increx" -2 [write denyoom fast] (1 1 1 ReadWrite) string
        "Increment a number within bounds, and set its time to live." => increx::increx;
    "lcs" -3 [readonly] (1 2 1 Read) string "Find the longest common subsequence of two values." => lcs;
    "mget" -2 [readonly fast] (1 -1 1 Read) string "Read several values." => |call| read_many(call, true);
    "mset" -3 [write denyoom] (1 -1 2 Write) string "Atomically write several keys."
        => |call| put_many(call, false, Shape::Ok);
    "msetex" -4 [write denyoom movablekeys] (0 0 0 Write) string "Atomically write several keys with a time to live."
        => msetex;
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
    let options = Options::parse(call, 3, Syntax::Set)?;
    let lifetime = options.lifetime(call)?;
    let get = options.get;
    match options.comparison {
        Some(comparison) => call.write(
            StringCommand::SetIf {
                key,
                value,
                comparison,
                lifetime,
                get,
            },
            Shape::Plain,
        ),
        None => set_with(call, value, options.condition, lifetime, get),
    }
}

/// Parses IFEQ, IFNE, IFDEQ or IFDNE at index `at` with its operand. Returns `None` for any other argument.
fn comparison<'a>(call: &Call<'a>, at: usize) -> Option<Comparison<'a>> {
    let operand = (at + 1 < call.arguments.len()).then(|| call.slice(at + 1))?;
    let choices = [
        ("ifeq", (Comparand::Value(operand), true)),
        ("ifne", (Comparand::Value(operand), false)),
        ("ifdeq", (Comparand::Digest(operand), true)),
        ("ifdne", (Comparand::Digest(operand), false)),
    ];
    let (comparand, wants_equal) = call.one_of(at, choices).ok()?;
    Some(Comparison {
        comparand,
        wants_equal,
    })
}

fn delex(call: &mut Call<'_>) -> Outcome {
    let key = call.slice(1);
    match call.arguments.len() {
        2 => call.write(KeyCommand::Delete { keys: vec![key] }, Shape::Plain),
        4 => {
            let comparison =
                comparison(call, 2).ok_or("ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE")?;
            call.write(StringCommand::DeleteIf { key, comparison }, Shape::Plain)
        }
        _ => Err(wrong_arity(call.spec.name)),
    }
}

fn delifeq(call: &mut Call<'_>) -> Outcome {
    let key = call.slice(1);
    let comparison = Comparison {
        comparand: Comparand::Value(call.slice(2)),
        wants_equal: true,
    };
    call.write(StringCommand::DeleteIf { key, comparison }, Shape::Plain)
}

fn msetex(call: &mut Call<'_>) -> Outcome {
    let count = match call.integer(1).map(i32::try_from) {
        Ok(Ok(count @ 1..)) => count as usize,
        _ => return Err("ERR invalid numkeys value".into()),
    };
    let end = 2 + 2 * count;
    if end > call.arguments.len() {
        return Err("ERR wrong number of key-value pairs".into());
    }
    let options = Options::parse(call, end, Syntax::Msetex)?;
    let command = StringCommand::SetMany {
        pairs: pairs(call, 2..end),
        condition: options.condition,
        lifetime: options.lifetime(call)?,
    };
    call.write_atomically(command, Shape::Plain)
}

/// Returns the keys and the values that alternate at these `places` of the arguments.
fn pairs<'a>(call: &Call<'a>, places: Range<usize>) -> Vec<(Slice<'a>, Slice<'a>)> {
    places
        .step_by(2)
        .map(|at| (call.slice(at), call.slice(at + 1)))
        .collect()
}

fn lcs(call: &mut Call<'_>) -> Outcome {
    let mut wants_length = false;
    let mut wants_runs = false;
    let mut has_lengths = false;
    let mut length_min = 0;
    let mut flags = [
        ("len", &mut wants_length),
        ("idx", &mut wants_runs),
        ("withmatchlen", &mut has_lengths),
    ];
    let mut at = call.set_flags(3, &mut flags);
    while at < call.arguments.len() {
        if !call.is(at, "minmatchlen") || at + 1 == call.arguments.len() {
            return Err(SYNTAX.into());
        }
        length_min = call.integer(at + 1)?.try_into().unwrap_or(0);
        at = call.set_flags(at + 2, &mut flags);
    }
    call.operate(TextOperation::CommonSubsequence(
        match (wants_length, wants_runs) {
            (true, true) => {
                return Err("ERR If you want both the length and indexes, please just use IDX.".into());
            }
            (true, false) => SubsequenceOutput::Length,
            (false, true) => SubsequenceOutput::Runs {
                length_min,
                has_lengths,
            },
            (false, false) => SubsequenceOutput::Bytes,
        },
    ))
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
    let options = Options::parse(call, 2, Syntax::Getex)?;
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
    let pairs = pairs(call, 1..call.arguments.len());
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
    let value = call.slice(2);
    let bytes_max = call.string_bytes_max();
    if call.allows_pieces() {
        return call.operate(SubstringOperation::Append { value, bytes_max });
    }
    let key = call.slice(1);
    call.write(
        StringCommand::Append {
            key,
            value,
            bytes_max,
        },
        Shape::Plain,
    )
}

fn getrange(call: &mut Call<'_>) -> Outcome {
    let key = call.slice(1);
    let start = call.integer(2)?;
    let end = call.integer(3)?;
    call.read(Query::Range { key, start, end }, Shape::Plain)
}

fn setrange(call: &mut Call<'_>) -> Outcome {
    let offset = u64::try_from(call.integer(2)?).map_err(|_| "ERR offset is out of range")?;
    let value = call.slice(3);
    let bytes_max = call.string_bytes_max();
    if call.allows_pieces() {
        return call.operate(SubstringOperation::SetRange {
            offset,
            value,
            bytes_max,
        });
    }
    let command = StringCommand::SetRange {
        key: call.slice(1),
        offset,
        value,
        bytes_max,
    };
    call.write(command, Shape::Plain)
}

/// The command whose `Options` are parsed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Syntax {
    Set,
    Msetex,
    Getex,
}

/// The options of SET, MSETEX and GETEX.
#[derive(Default)]
struct Options<'a> {
    condition: Condition,
    comparison: Option<Comparison<'a>>,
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

impl<'a> Options<'a> {
    /// Parses the options that start at argument `first`.
    fn parse(call: &Call<'a>, first: usize, syntax: Syntax) -> Result<Options<'a>, Refused> {
        let mut options = Options::default();
        let mut at = first;
        while at < call.arguments.len() {
            if options.take_word(call, at, syntax) {
                at += 1;
                continue;
            }
            if let Ok(form) = call.one_of(at, EXPIRY_OPTIONS) {
                options.take_expiry(call, at, form)?;
            } else if syntax == Syntax::Set && options.comparison.is_none() {
                options.comparison = Some(comparison(call, at).ok_or(SYNTAX)?);
            } else {
                return Err(SYNTAX.into());
            }
            at += 2;
        }
        if options.comparison.is_some() && options.condition != Condition::Always {
            return Err(SYNTAX.into());
        }
        Ok(options)
    }

    /// Parses an option that has no value. Returns `false` if the argument is not such an option, or if it
    /// conflicts with an earlier one.
    fn take_word(&mut self, call: &Call<'_>, at: usize, syntax: Syntax) -> bool {
        let is_set = syntax != Syntax::Getex;
        if is_set && call.is(at, "nx") && self.condition != Condition::Present {
            self.condition = Condition::Absent;
        } else if is_set && call.is(at, "xx") && self.condition != Condition::Absent {
            self.condition = Condition::Present;
        } else if syntax == Syntax::Set && call.is(at, "get") {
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

    fn take_expiry(
        &mut self,
        call: &Call<'_>,
        at: usize,
        (unit, absolute): (Unit, bool),
    ) -> Result<(), Refused> {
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
