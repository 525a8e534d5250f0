//! The commands that tools and client libraries use to inspect a server, such as SLOWLOG and MODULE.
//!
//! If Flotilla lacks a feature, the reply is the one that Redis gives when the feature is unused or disabled.

use super::call::{Call, Handler, Outcome, commands, wrong_arity};
use super::pop::POSITIVE;
use super::{security, statistics};
use crate::protocol::reply::Reply;
use flotilla_kv::number;
use flotilla_router::slow::Slow;

/// The commands for tools and client libraries, and their handlers. The macro `commands!` explains the
/// columns.
pub(crate) const COMMANDS: &[Handler] = commands! {
    "latency" -2 [] (0 0 0) server "Return histograms of latencies. The list of events is always empty." => latency, {
        "help" 2 "histogram" -2 "history" 3 "latest" 2 "reset" -2
    };
    "module" -2 [] (0 0 0) server "List modules. The list is always empty." => module, { "help" 2 "list" 2 };
    "slowlog" -2 [] (0 0 0) server "Inspect this node's log of slow requests." => slowlog, {
        "get" -2 "help" 2 "len" 2 "reset" 2
    };
    "wait" 3 [] (0 0 0) generic "Return how many followers store every acknowledged write." => wait;
    "waitaof" 4 [] (0 0 0) generic "Return how many replicas have flushed every acknowledged write." => waitaof;
};

fn latency(call: &mut Call<'_>) -> Outcome {
    match call.subcommand()? {
        "help" => return call.help(),
        "histogram" => return statistics::latency_histogram(call),
        "history" | "latest" => call.reply().array(0),
        "reset" => call.reply().integer(0),
        other => unreachable!("{other} is in the table"),
    }
    Ok(None)
}

fn module(call: &mut Call<'_>) -> Outcome {
    match call.subcommand()? {
        "help" => return call.help(),
        "list" => call.reply().array(0),
        other => unreachable!("{other} is in the table"),
    }
    Ok(None)
}

fn slowlog(call: &mut Call<'_>) -> Outcome {
    let log = &call.node.options.slow;
    let tenant = call.node.tenant;
    match call.subcommand()? {
        "get" => {
            let count = match call.arguments.len() {
                2 => Some(10),
                3 => number::parse(call.argument(2)).filter(|count| *count >= -1),
                _ => return Err(wrong_arity("slowlog|get")),
            };
            let count = count.ok_or("ERR count should be greater than or equal to -1")?;
            let mut requests = log.requests_of(tenant);
            requests.truncate(usize::try_from(count).unwrap_or(usize::MAX));
            let mut reply = call.reply();
            reply.array(requests.len());
            requests.iter().for_each(|slow| write_slow(&mut reply, slow));
        }
        "help" => return call.help(),
        "len" => call.reply().integer(log.requests_of(tenant).len() as i64),
        "reset" => {
            log.clear(tenant);
            security::record_admin_request(call);
            call.reply().ok();
        }
        other => unreachable!("{other} is in the table"),
    }
    Ok(None)
}

/// Writes one entry of SLOWLOG GET. Clients accept only the six fields that Redis sends, so the outcome, the
/// range, the leader and the stages appear as an extra argument of the command.
fn write_slow(reply: &mut Reply<'_>, slow: &Slow) {
    reply.array(6);
    [slow.id, slow.at / 1000, slow.micros]
        .into_iter()
        .for_each(|number| reply.integer(number.cast_signed()));
    let leader = slow
        .leader
        .map_or("no leader".to_owned(), |leader| format!("leader {leader}"));
    let more = format!(
        "({}; range {}, {leader}; {})",
        slow.outcome,
        slow.range,
        slow.stages_text()
    );
    match &slow.key {
        Some(key) => reply.texts(&[&slow.command, key, &more]),
        None => reply.texts(&[&slow.command, &more]),
    }
    // Jedis always parses the client's address as `host:port`, so an unknown address needs that form too.
    reply.bulk(slow.client.as_deref().unwrap_or("?:0").as_bytes());
    reply.bulk(slow.client_name.as_deref().unwrap_or_default().as_bytes());
}

/// Executes WAIT, which replies immediately. Every acknowledged write is already stored on a majority, and
/// waiting longer would not guarantee more.
fn wait(call: &mut Call<'_>) -> Outcome {
    call.integer(1)?;
    call.timeout_ms(2)?;
    let followers = call.node.service.certain_followers();
    call.reply().integer(followers as i64);
    Ok(None)
}

/// Executes WAITAOF, which replies immediately as WAIT does. A replica flushes a write before it counts towards
/// the majority, and the range's leader stands for the local server.
fn waitaof(call: &mut Call<'_>) -> Outcome {
    if !matches!(call.integer(1)?, 0 | 1) {
        return Err("ERR value is out of range, value must between 0 and 1".into());
    }
    call.at_least(2, 0, POSITIVE)?;
    call.timeout_ms(3)?;
    let followers = call.node.service.certain_followers();
    let mut reply = call.reply();
    reply.array(2);
    reply.integer(1);
    reply.integer(followers as i64);
    Ok(None)
}
