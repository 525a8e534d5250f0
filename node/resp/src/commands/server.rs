//! The commands that concern the node or the whole database, such as INFO, CONFIG, DBSIZE and FLUSHALL.

use super::call::{Call, Handler, Outcome, SYNTAX, Work, commands};
use crate::bus::wire;
use crate::fanout::counts::Count;
use crate::fanout::flush::Flush;
use crate::fanout::gather::{Gather, Join};
use crate::fanout::keyspace::Info;
use crate::limits::{CONFIG_PATTERN_STEPS, PATTERN_STEPS_MAX};
use crate::node::COMPATIBLE_VERSION;
use crate::protocol::reply::Refused;
use crate::standing::Standing;
use flotilla_access::EventKind;
use flotilla_kv::glob;
use flotilla_service::RangeRoute;
use std::fmt::Write;
use std::sync::atomic::Ordering;
use std::time::{SystemTime, UNIX_EPOCH};

/// The server commands and their handlers. The macro `commands!` explains the columns.
pub(crate) const COMMANDS: &[Handler] = commands! {
    "config" -2 [] (0 0 0) server "Read the configuration." => config, {
        "get" -3 "help" 2 "set" -4
    };
    "dbsize" 1 [readonly fast] (0 0 0) server "Count the keys of the database." => dbsize;
    "flushall" -1 [write] (0 0 0) server "Delete the keys of all databases. Requires `resp.allow_flush`." => flushall;
    "flushdb" -1 [write] (0 0 0) server "Delete the keys of the database. Requires `resp.allow_flush`." => flushdb;
    "info" -1 [loading stale] (0 0 0) server "Return information and statistics about this node." => info;
    "time" 1 [loading stale fast] (0 0 0) server "Return this node's wall-clock time." => time;
};

fn dbsize(call: &mut Call<'_>) -> Outcome {
    let (count, parts) = Count::new(call.database(), &call.node.service.ranges());
    Ok(Some(Work::Many(parts, Gather::new(Join::Count(count)))))
}

fn flushall(call: &mut Call<'_>) -> Outcome {
    flush(call, call.node.service.ranges())
}

fn flushdb(call: &mut Call<'_>) -> Outcome {
    flush(call, call.database().pieces(&call.node.service.ranges()))
}

fn flush(call: &Call<'_>, ranges: Vec<RangeRoute>) -> Outcome {
    match call.arguments.len() {
        1 => {}
        2 if call.is(1, "sync") || call.is(1, "async") => {}
        _ => return Err(SYNTAX.into()),
    }
    let record = |kind, result: &str| {
        let action = match call.spec.name {
            "flushdb" => format!("flushdb {}", call.database().0),
            name => name.to_owned(),
        };
        call.node
            .options
            .guard
            .record(kind, call.session.login.actor(), action, result);
    };
    if !call.node.options.allow_flush {
        record(EventKind::Denied, "resp.allow_flush is not set");
        let name = call.spec.name.to_uppercase();
        // Rails hides the error, and keeps the old entries of its cache.
        if call.node.flush_log.admits() {
            let (client, database) = (call.session.client.address, call.database().0);
            tracing::warn!(%client, database, "refused {name}, so its keys remain; set resp.allow_flush to allow it");
        }
        return Err(
            format!("NOPERM {name} is disabled on this node: set resp.allow_flush to enable it").into(),
        );
    }
    record(EventKind::Flush, "accepted");
    let (flush, parts) = Flush::new(ranges, call.node.options.request_timeout);
    Ok(Some(Work::Many(parts, Gather::new(Join::Flush(flush)))))
}

fn info(call: &mut Call<'_>) -> Outcome {
    let sections: [(&str, Section); 7] = [
        ("Server", server),
        ("Clients", clients),
        ("Memory", |call| {
            format!(
                "{}number_of_cached_scripts:{}\r\n",
                memory(),
                call.node.scripts.len()
            )
        }),
        ("Persistence", |_| "loading:0\r\nasync_loading:0\r\n".into()),
        ("Stats", stats),
        ("Replication", |_| "role:master\r\nconnected_slaves:0\r\n".into()),
        ("Cluster", |_| "cluster_enabled:0\r\n".into()),
    ];
    let asked = asked_sections(call, &sections);
    let is_asked = |names: &[&str]| names.iter().any(|name| asked.contains(name));
    let wanted_ones = sections
        .iter()
        .filter(|(name, _)| call.arguments.len() == 1 || is_asked(&["all", "everything", "default", name]));
    let texts = wanted_ones.map(|(name, text)| format!("# {name}\r\n{}", text(call)));
    let text = texts.collect::<Vec<_>>().join("\r\n");
    // The keyspace section needs an answer from every range. A plain INFO omits it, so that clients that send
    // INFO when they connect do not have to wait.
    if !is_asked(&["all", "everything", "keyspace"]) {
        call.reply().verbatim(&text);
        return Ok(None);
    }
    let (info, parts) = Info::new(text, call.node.service.ranges());
    Ok(Some(Work::Many(parts, Gather::new(Join::Info(Box::new(info))))))
}

/// Returns the names of sections and of groups of sections that are among the arguments of INFO, each once.
fn asked_sections(call: &Call<'_>, sections: &[(&'static str, Section)]) -> Vec<&'static str> {
    let mut others = vec!["all", "everything", "default", "keyspace"];
    others.extend(sections.iter().map(|(name, _)| *name));
    let mut asked = Vec::new();
    for argument in call.arguments.iter().skip(1) {
        let found = others
            .iter()
            .position(|name| argument.eq_ignore_ascii_case(name.as_bytes()));
        asked.extend(found.map(|at| others.swap_remove(at)));
    }
    asked
}

/// A function that returns the text of one section of INFO.
type Section = fn(&Call<'_>) -> String;

fn server(call: &Call<'_>) -> String {
    let uptime = call.node.started.elapsed().as_secs();
    [
        format!("redis_version:{COMPATIBLE_VERSION}"),
        format!("flotilla_version:{}", env!("CARGO_PKG_VERSION")),
        match &*call.node.options.standing.borrow() {
            Standing::CutOff(reason) => format!("flotilla_serving:0\r\nflotilla_problem:{reason}"),
            Standing::Ready | Standing::Reserve => "flotilla_serving:1".into(),
        },
        "redis_mode:standalone".into(),
        format!("os:{}", std::env::consts::OS),
        "arch_bits:64".into(),
        format!("process_id:{}", std::process::id()),
        format!("tcp_port:{}", call.session.client.local.port()),
        format!("uptime_in_seconds:{uptime}"),
        format!("uptime_in_days:{}\r\n", uptime / 86_400),
    ]
    .join("\r\n")
}

fn clients(call: &Call<'_>) -> String {
    let options = &call.node.options;
    let open = options.counters.connections_open.load(Ordering::Relaxed);
    let most = options.clients_max;
    let blocked = call
        .node
        .clients()
        .values()
        .filter_map(|client| client.blocked())
        .count();
    let subscribers = options.counters.pubsub.subscribers.load(Ordering::Relaxed);
    format!(
        "connected_clients:{open}\r\nmaxclients:{most}\r\nblocked_clients:{blocked}\r\npubsub_clients:{subscribers}\r\n"
    )
}

/// Returns the memory section of INFO. `used_memory` is the resident size of the whole process as the
/// operating system reports it, because no finer measure is available.
fn memory() -> String {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let machine = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let bytes = |text: &str, field: &str| {
        let line = text.lines().find_map(|line| line.strip_prefix(field))?;
        let kibibytes: u64 = line.split_whitespace().next()?.parse().ok()?;
        Some(kibibytes << 10)
    };
    let resident = bytes(&status, "VmRSS:");
    let fields = [
        ("used_memory", resident),
        ("used_memory_rss", resident),
        ("used_memory_peak", bytes(&status, "VmHWM:")),
        ("total_system_memory", bytes(&machine, "MemTotal:")),
        ("maxmemory", Some(0)),
    ];
    let mut text = String::new();
    for (name, bytes) in fields {
        if let Some(bytes) = bytes {
            let _ = write!(text, "{name}:{bytes}\r\n{name}_human:{}\r\n", readable(bytes));
        }
    }
    text + "maxmemory_policy:noeviction\r\n"
}

/// Formats a size in the way that Redis does for the `_human` fields of INFO.
fn readable(bytes: u64) -> String {
    const UNITS: [(u32, char); 4] = [(40, 'T'), (30, 'G'), (20, 'M'), (10, 'K')];
    let Some((shift, unit)) = UNITS.into_iter().find(|(shift, _)| bytes >> shift > 0) else {
        return format!("{bytes}B");
    };
    let hundredths = (u128::from(bytes) * 100 + (1 << (shift - 1))) >> shift;
    format!("{}.{:02}{unit}", hundredths / 100, hundredths % 100)
}

fn stats(call: &Call<'_>) -> String {
    let counters = &call.node.options.counters;
    let commands: u64 = counters.commands().map(|(_, count)| count).sum();
    let now = |counter: &std::sync::atomic::AtomicU64| counter.load(Ordering::Relaxed);
    let subscribed = |kind| call.node.bus.registry().count(kind) as u64;
    let fields = [
        ("total_connections_received", now(&counters.connections)),
        ("total_commands_processed", commands),
        ("total_net_input_bytes", now(&counters.bytes_in)),
        ("total_net_output_bytes", now(&counters.bytes_out)),
        ("rejected_connections", now(&counters.connections_refused)),
        ("total_error_replies", now(&counters.errors)),
        ("pubsub_channels", subscribed(wire::Kind::Channel)),
        ("pubsub_patterns", subscribed(wire::Kind::Pattern)),
        ("pubsubshard_channels", subscribed(wire::Kind::Shard)),
        ("pubsub_published_messages", now(&counters.pubsub.published)),
        ("pubsub_delivered_messages", now(&counters.pubsub.delivered)),
        (
            "pubsub_slow_disconnections",
            now(&counters.pubsub.slow_disconnects),
        ),
        ("pubsub_gap_disconnections", now(&counters.pubsub.gap_disconnects)),
    ];
    fields
        .iter()
        .map(|(name, value)| format!("{name}:{value}\r\n"))
        .collect()
}

fn time(call: &mut Call<'_>) -> Outcome {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let mut reply = call.reply();
    reply.array(2);
    reply.bulk(now.as_secs().to_string().as_bytes());
    reply.bulk(now.subsec_micros().to_string().as_bytes());
    Ok(None)
}

fn config(call: &mut Call<'_>) -> Outcome {
    let subcommand = call.subcommand()?;
    let settings = settings(call);
    match subcommand {
        "get" => {}
        "help" => {
            call.help();
            return Ok(None);
        }
        "set" => return config_set(call, &settings),
        other => unreachable!("{other} is in the table"),
    }
    let too_costly = "ERR list of patterns too costly: send fewer or shorter patterns in one command";
    let asked = asked_settings(call, &settings).ok_or(too_costly)?;
    let found: Vec<_> = settings.iter().filter(|(name, _)| asked.contains(name)).collect();
    let mut reply = call.reply();
    reply.map(found.len());
    for (name, value) in found {
        reply.bulk(name.as_bytes());
        reply.bulk(value.as_bytes());
    }
    Ok(None)
}

/// Returns the names of the parameters that the patterns of CONFIG GET match, or `None` if finding them would take more
/// than `PATTERN_STEPS_MAX`.
fn asked_settings<'n>(call: &Call<'_>, settings: &[(&'n str, String)]) -> Option<Vec<&'n str>> {
    let mut others: Vec<&str> = settings.iter().map(|(name, _)| *name).collect();
    let longest = others.iter().map(|name| name.len()).max().unwrap_or(0);
    let (mut asked, mut steps, mut previous) = (Vec::new(), PATTERN_STEPS_MAX, None);
    for pattern in call.arguments.iter().skip(2) {
        if others.is_empty() || previous.replace(pattern) == Some(pattern) {
            continue;
        }
        steps = steps.checked_sub(CONFIG_PATTERN_STEPS + 2 * pattern.len())?;
        let pattern = glob::simplify(&pattern.to_ascii_lowercase(), longest);
        for at in (0..others.len()).rev() {
            if glob::matches_within(&pattern, others[at].as_bytes(), &mut steps)? {
                asked.push(others.swap_remove(at));
            }
        }
    }
    Some(asked)
}

/// Executes CONFIG SET, which never changes a setting. It succeeds only if every given parameter already has
/// the given value.
fn config_set(call: &mut Call<'_>, settings: &[(&str, String)]) -> Outcome {
    if !call.arguments.len().is_multiple_of(2) {
        return Err(SYNTAX.into());
    }
    let failed = |name: &str, why: &str| {
        format!("ERR CONFIG SET failed (possibly related to argument '{name}') - {why}").into()
    };
    let mut seen: Vec<&str> = Vec::new();
    for at in (2..call.arguments.len()).step_by(2) {
        let Some((name, value)) = settings.iter().find(|(name, _)| call.is(at, name)) else {
            let before = "ERR Unknown option or number of arguments for CONFIG SET - '";
            return Err(Refused::quoting(before, call.argument(at), "'"));
        };
        if seen.contains(name) {
            return Err(failed(name, "duplicate parameter"));
        }
        if !call.is(at + 1, value) {
            return Err(failed(name, "can't set immutable config"));
        }
        seen.push(name);
    }
    call.reply().ok();
    Ok(None)
}

/// Returns the Redis parameters that CONFIG GET supports, with values that describe this node.
fn settings(call: &Call<'_>) -> [(&'static str, String); 11] {
    let options = &call.node.options;
    let idle = options.idle_timeout.map_or(0, |timeout| timeout.as_secs());
    [
        ("appendfsync", "always".into()),
        ("appendonly", "yes".into()),
        ("databases", options.databases.to_string()),
        ("maxclients", options.clients_max.to_string()),
        ("maxmemory", "0".into()),
        ("maxmemory-policy", "noeviction".into()),
        ("notify-keyspace-events", String::new()),
        ("port", call.session.client.local.port().to_string()),
        ("proto-max-bulk-len", options.value_bytes_max.to_string()),
        ("save", String::new()),
        ("timeout", idle.to_string()),
    ]
}
