//! The commands that work on keys of any type, such as DEL, EXISTS, EXPIRE and SCAN.

use super::call::{Call, Handler, Outcome, SYNTAX, Work, as_c_string, check_length, commands};
use super::lifetime::milliseconds;
use super::string::read_many;
use crate::database::{Database, user_key};
use crate::fanout::counts::Method;
use crate::fanout::cursors::ScanStep;
use crate::fanout::draw::Draw;
use crate::fanout::gather::Join;
use crate::fanout::listing::{KeyList, Walk};
use crate::fanout::part::{Filter, bounds_of, census_part, keys_part};
use crate::limits::{
    GATHERED_BYTES_MAX, LONGEST_KEY_BYTES, PATTERN_STEPS_MAX, SCAN_COUNT_DEFAULT, WALK_KEYS_DEFAULT,
    WALK_KEYS_MAX,
};
use crate::protocol::reply::Refused;
use crate::protocol::shape::{Shape, Unit};
use bytes::Bytes;
use flotilla_kv::feature_level::ATOMIC_LEVEL;
use flotilla_kv::glob;
use flotilla_kv::head::Kind;
use flotilla_kv::limits::{LOOKED_KEYS_MAX, SCAN_EXAMINED_MAX};
use flotilla_kv::{CensusTask, ExpireCondition, KeyCommand, Lifetime, Query, Slice};
use std::borrow::Cow;

/// The commands on keys of any type, and their handlers. The macro `commands!` explains the columns.
pub(crate) const COMMANDS: &[Handler] = commands! {
    "copy" -3 [write denyoom] (1 2 1 Read Write) generic "Copy a value and its expiry time to another key." => copy;
    "del" -2 [write] (1 -1 1 Write) generic "Delete keys." => del;
    "exists" -2 [readonly fast] (1 -1 1 Metadata) generic "Count how many of the given keys exist." => exists;
    "expire" -3 [write fast] (1 1 1 Write) generic "Set a time to live in seconds."
        => |call| set_deadline(call, Unit::Seconds, Lifetime::After);
    "expireat" -3 [write fast] (1 1 1 Write) generic "Set the expiry time as Unix time in seconds."
        => |call| set_deadline(call, Unit::Seconds, Lifetime::Until);
    "expiretime" 2 [readonly fast] (1 1 1 Read) generic "Return the expiry time as Unix time in seconds."
        => |call| ask_deadline(call, Shape::Deadline(Unit::Seconds));
    "flotilla.scan" -3 [readonly] (0 0 0) flotilla "List keys in order, optionally with values." => walk;
    "keys" 2 [readonly] (0 0 0) generic "List all keys that match a pattern." => keys;
    "memory" -2 [] (2 2 1 Metadata) server "Return the stored size of a key and its value."
        => memory, { "help" 2 "usage" -3 };
    "move" 3 [write fast] (1 1 1 ReadWrite) generic "Move a key and its expiry time to another database."
        => move_key;
    "object" -2 [] (2 2 1 Metadata) generic "Inspect how a value is stored." => object, {
        "encoding" 3 "freq" 3 "help" 2 "idletime" 3 "refcount" 3
    };
    "persist" 2 [write fast] (1 1 1 Write) generic "Remove the expiry time."
        => |call| write_lifetime(call, Lifetime::Forever, ExpireCondition::default());
    "pexpire" -3 [write fast] (1 1 1 Write) generic "Set a time to live in milliseconds."
        => |call| set_deadline(call, Unit::Milliseconds, Lifetime::After);
    "pexpireat" -3 [write fast] (1 1 1 Write) generic "Set the expiry time as Unix time in milliseconds."
        => |call| set_deadline(call, Unit::Milliseconds, Lifetime::Until);
    "pexpiretime" 2 [readonly fast] (1 1 1 Read) generic "Return the expiry time as Unix time in milliseconds."
        => |call| ask_deadline(call, Shape::Deadline(Unit::Milliseconds));
    "pttl" 2 [readonly fast] (1 1 1 Read) generic "Return the time to live in milliseconds."
        => |call| ask_deadline(call, Shape::Remaining(Unit::Milliseconds));
    "randomkey" 1 [readonly] (0 0 0) generic "Return a random key." => randomkey;
    "rename" 3 [write] (1 2 1 ReadWrite Write) generic "Rename a key."
        => |call| rename_to(call, false, Shape::ExistingOk);
    "renamenx" 3 [write fast] (1 2 1 ReadWrite Write) generic "Rename if the new key does not exist."
        => |call| rename_to(call, true, Shape::Existing);
    "scan" -2 [readonly] (0 0 0) generic "Iterate over the keys with a cursor." => scan;
    "touch" -2 [readonly fast] (1 -1 1 Metadata) generic "Count how many of the given keys exist." => exists;
    "ttl" 2 [readonly fast] (1 1 1 Read) generic "Return the time to live in seconds."
        => |call| ask_deadline(call, Shape::Remaining(Unit::Seconds));
    "type" 2 [readonly fast] (1 1 1 Metadata) generic "Return the type of a value."
        => |call| describe(call, call.slice(1), Shape::TypeName);
    "unlink" -2 [write fast] (1 -1 1 Write) generic "Delete keys." => del;
};

fn del(call: &mut Call<'_>) -> Outcome {
    let keys = call.keys().map(Slice).collect();
    call.write_atomically(KeyCommand::Delete { keys }, Shape::Plain)
}

fn rename_to(call: &Call<'_>, absent: bool, shape: Shape) -> Outcome {
    let key = call.slice(1);
    let to = call.slice(2);
    call.write_atomically(KeyCommand::Rename { key, to, absent }, shape)
}

fn copy(call: &mut Call<'_>) -> Outcome {
    let mut replace = false;
    let mut database = call.database();
    let mut at = 3;
    while at < call.arguments.len() {
        if call.is(at, "replace") {
            replace = true;
            at += 1;
        } else if call.is(at, "db") && at + 1 < call.arguments.len() {
            database = call.database_at(at + 1)?;
            at += 2;
        } else {
            return Err(SYNTAX.into());
        }
    }
    let to = destination(call, database, 2)?;
    let key = call.slice(1);
    let to = Slice(&to);
    write_across(call, KeyCommand::Copy { key, to, replace }, to, Shape::Plain)
}

fn move_key(call: &mut Call<'_>) -> Outcome {
    let to = destination(call, call.database_at(2)?, 1)?;
    let key = call.slice(1);
    let to = Slice(&to);
    let absent = true;
    let command = KeyCommand::Rename { key, to, absent };
    write_across(call, command, to, Shape::ExistingOrZero)
}

/// Sends `command` so that it takes effect atomically on the first key and on `to`, which may be in another
/// database.
fn write_across(call: &Call<'_>, command: KeyCommand<'_>, to: Slice<'_>, shape: Shape) -> Outcome {
    let part = call.atomic(call.write_part(command)?, [call.argument(1), to.0].into_iter());
    Ok(Some(Work::One(part, shape)))
}

/// Returns the stored key in `database` that has the name of the key at index `at`. Returns an error if that
/// is the source key of COPY or MOVE.
fn destination<'a>(call: &Call<'a>, database: Database, at: usize) -> Result<Cow<'a, [u8]>, Refused> {
    let to = database.key(user_key(call.argument(at)))?;
    if *to == *call.argument(1) {
        Err("ERR source and destination objects are the same".into())
    } else {
        Ok(to)
    }
}

fn exists(call: &mut Call<'_>) -> Outcome {
    if call.arguments.len() > LOOKED_KEYS_MAX || call.key_apart_from(call.argument(1)).is_some() {
        return read_many(call, false);
    }
    let keys = call.keys().map(Slice).collect();
    call.read(Query::Exists { keys }, Shape::Plain)
}

/// Reads the type, the form and the size of a key.
fn describe(call: &Call<'_>, key: Slice<'_>, shape: Shape) -> Outcome {
    call.read(Query::Describe { key }, shape)
}

/// Executes OBJECT. Strings are stored as plain bytes whatever they contain, so their encoding is always `raw`.
fn object(call: &mut Call<'_>) -> Outcome {
    let shape = match call.subcommand()? {
        "help" => return call.help(),
        "encoding" => return describe(call, call.slice(2), Shape::Encoding),
        "freq" => Shape::ErrorIfPresent(NO_FREQUENCY.as_bytes().into()),
        "idletime" => Shape::ErrorIfPresent(b"ERR idle times are not tracked".into()),
        "refcount" => Shape::OneIfPresent,
        other => unreachable!("{other} is in the table"),
    };
    let key = call.slice(2);
    call.read(Query::Exists { keys: vec![key] }, shape)
}

const NO_FREQUENCY: &str = "ERR An LFU maxmemory policy is not selected, access frequency not tracked. Please note that when \
    switching between policies at runtime LRU and LFU data will take some time to adjust.";

fn memory(call: &mut Call<'_>) -> Outcome {
    if call.subcommand()? == "help" {
        return call.help();
    }
    for at in (3..call.arguments.len()).step_by(2) {
        let has_samples = call.is(at, "samples") && at + 1 < call.arguments.len();
        if !has_samples || call.integer(at + 1)? < 0 {
            return Err(SYNTAX.into());
        }
    }
    describe(call, call.slice(2), Shape::Size)
}

fn randomkey(call: &mut Call<'_>) -> Outcome {
    let (draw, parts) = Draw::new(call.visibility(), &*call.node.service);
    Ok(Some(Work::many(parts, Join::Draw(Box::new(draw)))))
}

fn set_deadline(call: &Call<'_>, unit: Unit, lifetime: fn(i64) -> Lifetime) -> Outcome {
    let condition = expire_condition(call)?;
    write_lifetime(call, lifetime(milliseconds(call, 2, unit)?), condition)
}

fn write_lifetime(call: &Call<'_>, lifetime: Lifetime, condition: ExpireCondition) -> Outcome {
    let command = KeyCommand::set_lifetime(call.slice(1), lifetime, condition, call.allows_pieces());
    call.write(command, Shape::Plain)
}

/// Returns the field of `condition` that the argument at index `at` names, if it is NX, XX, GT or LT.
pub(super) fn condition_flag<'c>(
    call: &Call<'_>,
    at: usize,
    condition: &'c mut ExpireCondition,
) -> Option<&'c mut bool> {
    let flags = [
        ("nx", &mut condition.none),
        ("xx", &mut condition.some),
        ("gt", &mut condition.later),
        ("lt", &mut condition.earlier),
    ];
    call.one_of(at, flags).ok()
}

fn expire_condition(call: &Call<'_>) -> Result<ExpireCondition, Refused> {
    let mut condition = ExpireCondition::default();
    for at in 3..call.arguments.len() {
        let Some(flag) = condition_flag(call, at, &mut condition) else {
            let mut option = as_c_string(call.argument(at), usize::MAX);
            // Redis removes the line breaks at the end of an error.
            while let [rest @ .., b'\r' | b'\n'] = option {
                option = rest;
            }
            return Err(Refused::quoting("ERR Unsupported option ", option, ""));
        };
        *flag = true;
    }
    if condition.none && (condition.some || condition.later || condition.earlier) {
        return Err("ERR NX and XX, GT or LT options at the same time are not compatible".into());
    }
    if condition.later && condition.earlier {
        return Err("ERR GT and LT options at the same time are not compatible".into());
    }
    Ok(condition)
}

fn ask_deadline(call: &Call<'_>, shape: Shape) -> Outcome {
    let key = call.slice(1);
    call.read(Query::Expiry { key }, shape)
}

/// Returns the argument at index `at` as a pattern for stored keys, or an error if matching it against one key could hold
/// up a worker.
fn key_pattern(call: &Call<'_>, at: usize) -> Result<Bytes, Refused> {
    let key_bytes_max = call.node.options.key_bytes_max;
    // Longer keys may remain from a time when the option was higher.
    let pattern = glob::simplify(call.argument(at), key_bytes_max.max(LONGEST_KEY_BYTES));
    match glob::worst_steps(&pattern, key_bytes_max) {
        ..=PATTERN_STEPS_MAX => Ok(call.database().pattern(&pattern)),
        steps => Err(format!(
            "ERR pattern too costly: one key could take {steps} comparisons, but the limit is {PATTERN_STEPS_MAX}: \
             shorten the longest part that follows a *"
        )
        .into()),
    }
}

fn keys(call: &mut Call<'_>) -> Outcome {
    let pattern = key_pattern(call, 1)?;
    let database = call.database();
    let ranges = call.node.service.ranges();
    // The request to each range has its own copy of the pattern.
    check_length("pattern", pattern.len(), GATHERED_BYTES_MAX / ranges.len().max(1))?;
    let (start, end) = bounds_of(&pattern);
    let ranges = database.extents(&ranges, &start, end.as_ref());
    if ranges.is_empty() {
        call.reply().array(0);
        return Ok(None);
    }
    let first_part = |range| match Method::new(&*call.node.service, ranges.len() == 1) {
        Method::Census { is_isolated } => {
            census_part(range, database, is_isolated, CensusTask::List(Slice(&pattern)))
        }
        Method::Pages => keys_part(range, &range.start, Some(&pattern), SCAN_EXAMINED_MAX),
    };
    let parts = ranges.iter().map(first_part).collect();
    let list = KeyList {
        visibility: call.visibility(),
        pattern,
        ranges,
        keys: Vec::new(),
    };
    Ok(Some(Work::many(parts, Join::Keys(list))))
}

fn scan(call: &mut Call<'_>) -> Outcome {
    let cursor = call.cursor(1)?;
    let mut pattern_at = None;
    let mut examine = SCAN_COUNT_DEFAULT;
    let mut type_at = None;
    for at in (2..call.arguments.len()).step_by(2) {
        let has_value = at + 1 < call.arguments.len();
        match () {
            () if has_value && call.is(at, "count") => examine = scan_count(call, at + 1)?,
            () if has_value && call.is(at, "match") => pattern_at = Some(at + 1),
            () if has_value && call.is(at, "type") => type_at = Some(at + 1),
            () => return Err(SYNTAX.into()),
        }
    }
    let pattern = pattern_at.map(|at| key_pattern(call, at)).transpose()?;
    let kind = match type_at.map(|at| (at, Kind::ALL.into_iter().find(|kind| call.is(at, kind.name())))) {
        None => None,
        Some((at, None)) if !call.is(at, "string") => return empty_scan(call),
        // An older node cannot decode this type, and no array exists while the cluster has such a node.
        Some((_, Some(Kind::Array))) if call.check_level(ATOMIC_LEVEL).is_err() => return empty_scan(call),
        Some((_, kind)) => Some(kind),
    };
    let filter = Filter { pattern, kind };
    let cursors = &call.node.cursors;
    let service = &*call.node.service;
    let (step, part) = ScanStep::new(call.visibility(), cursor, filter, examine, cursors, service);
    Ok(Some(Work::many(vec![part], Join::Scan(Box::new(step)))))
}

fn scan_count(call: &Call<'_>, at: usize) -> Result<u32, Refused> {
    match call.integer(at)? {
        ..1 => Err(SYNTAX.into()),
        count => Ok(count.min(SCAN_EXAMINED_MAX.into()) as u32),
    }
}

/// Writes the empty reply to a SCAN that filters by a type that no key can have.
fn empty_scan(call: &mut Call<'_>) -> Outcome {
    let mut reply = call.reply();
    reply.array(2);
    reply.bulk(b"0");
    reply.array(0);
    Ok(None)
}

/// Executes `FLOTILLA.SCAN start end [LIMIT n] [VALUES]`, which lists keys in order across all ranges. An
/// empty `end` means the end of the key space.
fn walk(call: &mut Call<'_>) -> Outcome {
    let start = call.argument(1);
    let end = call.argument(2);
    let mut limit = WALK_KEYS_DEFAULT;
    let mut values = false;
    let mut at = 3;
    while at < call.arguments.len() {
        if call.is(at, "values") {
            values = true;
            at += 1;
        } else if call.is(at, "limit") && at + 1 < call.arguments.len() {
            limit = walk_limit(call, at + 1)?;
            at += 2;
        } else {
            return Err(SYNTAX.into());
        }
    }
    for key in [start, end] {
        // The position after a key is that key followed by a NUL byte.
        call.check_key(key.strip_suffix(&[0]).unwrap_or(key))?;
    }
    let service = &*call.node.service;
    let database = call.database();
    let walk = Walk {
        visibility: call.visibility(),
        end: if end.is_empty() {
            database.end()
        } else {
            Some(Bytes::copy_from_slice(&database.position(end)))
        },
        limit,
        values,
        layout: service.layout(),
        rows: Vec::new(),
        bytes: 0,
        next: None,
    };
    let part = walk.part(&database.position(start), service);
    Ok(Some(Work::many(vec![part], Join::Walk(Box::new(walk)))))
}

fn walk_limit(call: &Call<'_>, at: usize) -> Result<u32, Refused> {
    let limit = u32::try_from(call.integer(at)?).ok();
    let limit = limit.filter(|limit| (1..=WALK_KEYS_MAX).contains(limit));
    limit.ok_or_else(|| format!("ERR LIMIT must be between 1 and {WALK_KEYS_MAX}").into())
}
