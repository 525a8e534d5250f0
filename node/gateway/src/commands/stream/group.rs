//! The commands that manage and inspect consumer groups and their pending entries.

use super::arguments::{bound, deferred, id_range, ids_from, range_start, strict_id};
use crate::commands::call::{Call, Outcome, SYNTAX};
use crate::commands::pop::limit;
use crate::protocol::reply::Refused;
use flotilla_kv::Slice;
use flotilla_kv::types::stream::{
    AutoClaim, Claim, DeliveryTime, GroupChange, Id, PendingQuery, Release, ReleaseMode, StreamOperation,
};

/// The default COUNT of XAUTOCLAIM.
const CLAIM_COUNT_DEFAULT: u64 = 100;
/// The greatest COUNT that Redis accepts for XAUTOCLAIM.
const CLAIM_COUNT_MAX: i64 = i64::MAX / 16;
/// The default COUNT of XINFO STREAM FULL.
const FULL_COUNT_DEFAULT: u64 = 10;

pub(super) fn xack(call: &mut Call<'_>) -> Outcome {
    let ids = ids_from(call, 3);
    call.operate(StreamOperation::Acknowledge(call.slice(2), deferred(&ids)))
}

pub(super) fn xautoclaim(call: &mut Call<'_>) -> Outcome {
    let mut claim = AutoClaim {
        consumer: call.slice(3),
        idle_min: idle_min(call)?,
        first: range_start(call.argument(5))?,
        count: CLAIM_COUNT_DEFAULT,
        has_only_ids: false,
    };
    let mut at = 6;
    while at < call.arguments.len() {
        if call.is(at, "count") && at + 1 < call.arguments.len() {
            at += 1;
            claim.count = match call.integer(at) {
                Ok(count @ 1..=CLAIM_COUNT_MAX) => count.unsigned_abs(),
                _ => return Err("ERR COUNT must be > 0".into()),
            };
        } else if call.is(at, "justid") {
            claim.has_only_ids = true;
        } else {
            return Err(SYNTAX.into());
        }
        at += 1;
    }
    call.operate(StreamOperation::AutoClaim(call.slice(2), claim))
}

/// Parses the minimum idle time of XCLAIM or XAUTOCLAIM.
fn idle_min(call: &Call<'_>) -> Result<u64, Refused> {
    Ok(claim_integer(call, 4, "min-idle-time")?.try_into().unwrap_or(0))
}

/// Parses the integer at index `at`. `name` is the word for it in the error.
fn claim_integer(call: &Call<'_>, at: usize, name: &str) -> Result<i64, Refused> {
    call.integer(at).map_err(|_| {
        let command = call.spec.name.to_uppercase();
        format!("ERR Invalid {name} argument for {command}").into()
    })
}

pub(super) fn xclaim(call: &mut Call<'_>) -> Outcome {
    let claim = parse_claim(call);
    call.operate(StreamOperation::Claim(call.slice(2), deferred(&claim)))
}

fn parse_claim<'a>(call: &Call<'a>) -> Result<Claim<'a>, Refused> {
    let ids = call.arguments.iter().skip(5);
    let mut claim = Claim {
        consumer: call.slice(3),
        idle_min: idle_min(call)?,
        ids: ids.map_while(|text| strict_id(text).ok()).collect(),
        time: DeliveryTime::Ago(0),
        deliveries: None,
        is_forced: false,
        has_only_ids: false,
        last_delivered: Id::MIN,
    };
    let mut places = 5 + claim.ids.len()..call.arguments.len();
    while let Some(at) = places.next() {
        let mut value_of = |option| call.is(at, option).then(|| places.next()).flatten();
        if call.is(at, "force") {
            claim.is_forced = true;
        } else if call.is(at, "justid") {
            claim.has_only_ids = true;
        } else if let Some(at) = value_of("idle") {
            claim.time = DeliveryTime::Ago(claim_integer(call, at, "IDLE option")?);
        } else if let Some(at) = value_of("time") {
            claim.time = DeliveryTime::At(claim_integer(call, at, "TIME option")?);
        } else if let Some(at) = value_of("retrycount") {
            claim.deliveries = claim_integer(call, at, "RETRYCOUNT option")?.try_into().ok();
        } else if let Some(at) = value_of("lastid") {
            claim.last_delivered = strict_id(call.argument(at))?;
        } else {
            return Err(Refused::quoting(
                "ERR Unrecognized XCLAIM option '",
                call.argument(at),
                "'",
            ));
        }
    }
    Ok(claim)
}

pub(super) fn xgroup(call: &mut Call<'_>) -> Outcome {
    let change = match call.subcommand()? {
        "help" => return call.help(),
        "createconsumer" => GroupChange::CreateConsumer(call.slice(4)),
        "delconsumer" => GroupChange::DeleteConsumer(call.slice(4)),
        "destroy" => GroupChange::Destroy,
        other => return place_group(call, other == "create"),
    };
    call.operate(StreamOperation::ChangeGroup(call.slice(3), change))
}

/// Executes XGROUP CREATE or XGROUP SETID.
fn place_group(call: &Call<'_>, creates: bool) -> Outcome {
    let mut creates_stream = false;
    let mut entries_read = None;
    let mut at = 5;
    while at < call.arguments.len() {
        if creates && call.is(at, "mkstream") {
            creates_stream = true;
        } else if call.is(at, "entriesread") && at + 1 < call.arguments.len() {
            at += 1;
            entries_read = match call.integer(at)? {
                ..-1 => return Err("ERR value for ENTRIESREAD must be positive or -1".into()),
                count => count.try_into().ok(),
            };
        } else {
            return Err(call.subcommand_syntax());
        }
        at += 1;
    }
    let after = match call.argument(4) {
        _ if call.arguments.len() > 8 => Err(call.subcommand_syntax()),
        b"$" => Ok(None),
        text if creates => strict_id(text).map(Some),
        text => bound(text, 0).map(Some),
    };
    let after = deferred(&after);
    let change = if creates {
        GroupChange::Create {
            after,
            entries_read,
            creates_stream,
        }
    } else {
        GroupChange::Move { after, entries_read }
    };
    call.operate(StreamOperation::ChangeGroup(call.slice(3), change))
}

pub(super) fn xinfo(call: &mut Call<'_>) -> Outcome {
    match call.subcommand()? {
        "consumers" => call.operate(StreamOperation::DescribeConsumers(call.slice(3))),
        "groups" => call.operate(StreamOperation::DescribeGroups),
        "stream" => call.operate(StreamOperation::Describe(deferred(&full_count(call)))),
        _ => call.help(),
    }
}

/// Parses `[FULL [COUNT count]]`, and returns the count if FULL is given.
fn full_count(call: &Call<'_>) -> Result<Option<u64>, Refused> {
    match call.arguments.len() {
        3 => Ok(None),
        4 if call.is(3, "full") => Ok(Some(FULL_COUNT_DEFAULT)),
        6 if call.is(3, "full") && call.is(4, "count") => Ok(Some(
            call.integer(5)?.try_into().map_or(FULL_COUNT_DEFAULT, limit),
        )),
        _ => Err(call.subcommand_syntax()),
    }
}

pub(super) fn xnack(call: &mut Call<'_>) -> Outcome {
    let release = parse_release(call);
    call.operate(StreamOperation::Release(call.slice(2), deferred(&release)))
}

fn parse_release(call: &Call<'_>) -> Result<Release, Refused> {
    let modes = [
        ("silent", ReleaseMode::Silent),
        ("fail", ReleaseMode::Fail),
        ("fatal", ReleaseMode::Fatal),
    ];
    let mut mode = call
        .one_of(3, modes)
        .map_err(|_| "ERR mode must be SILENT, FAIL, or FATAL")?;
    let mut is_forced = false;
    let mut places = None;
    let mut at = 4;
    while at < call.arguments.len() {
        let has_value = at + 1 < call.arguments.len();
        if has_value && call.is(at, "ids") {
            let count = call.at_least(at + 1, 1, "ERR numids must be a positive integer")?;
            let first = at + 2;
            at = first.saturating_add(count as usize);
            if at > call.arguments.len() {
                return Err("ERR number of IDs doesn't match numids".into());
            }
            places = Some(first..at);
        } else if has_value && call.is(at, "retrycount") {
            let count = u64::try_from(call.integer(at + 1)?);
            mode = ReleaseMode::Count(count.map_err(|_| "ERR Invalid RETRYCOUNT value, must be >= 0")?);
            at += 2;
        } else if call.is(at, "force") {
            is_forced = true;
            at += 1;
        } else {
            return Err(Refused::quoting(
                "ERR Unrecognized XNACK option '",
                call.argument(at),
                "'",
            ));
        }
    }
    let places = places.ok_or("ERR syntax error, expected IDS keyword")?;
    let ids = places
        .map(|at| strict_id(call.argument(at)))
        .collect::<Result<_, _>>()?;
    Ok(Release { mode, is_forced, ids })
}

pub(super) fn xpending(call: &mut Call<'_>) -> Outcome {
    let query = match call.arguments.len() {
        3 => None,
        6..=9 => Some(pending_query(call)?),
        _ => return Err(SYNTAX.into()),
    };
    call.operate(StreamOperation::Pending(call.slice(2), query))
}

/// Parses `[IDLE ms] start end count [consumer]`.
fn pending_query<'a>(call: &Call<'a>) -> Result<PendingQuery<'a>, Refused> {
    let (idle_min, start) = if call.is(3, "idle") {
        (call.integer(4)?, 5)
    } else {
        (0, 3)
    };
    if call.arguments.len() < start + 3 {
        return Err(SYNTAX.into());
    }
    Ok(PendingQuery {
        count: call.integer(start + 2)?.try_into().unwrap_or(0),
        ids: id_range(call, start, start + 1)?,
        idle_min: idle_min.try_into().unwrap_or(0),
        consumer: call.arguments.iter().nth(start + 3).map(Slice),
    })
}
