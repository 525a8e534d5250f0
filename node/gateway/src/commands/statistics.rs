//! The statistics that CONFIG RESETSTAT resets: four sections of INFO, and LATENCY HISTOGRAM.
//!
//! The node's metrics use the same counters, and those must never decrease. A reset therefore only records their values,
//! which these replies subtract.

use super::call::{Call, Outcome};
use super::security;
use crate::meters::CallTotals;
use crate::node::Node;
use crate::pubsub::bus::wire;
use std::fmt::Write;
use std::sync::atomic::{AtomicU64, Ordering};

/// The maximum number of names in one LATENCY HISTOGRAM, which exceeds the number of commands.
const HISTOGRAM_NAMES_MAX: usize = 1024;

/// Returns the fields of the section `stats` that a reset affects, with their values since the start.
fn counters(node: &Node) -> Vec<(&'static str, u64)> {
    let counters = &node.options.counters;
    let pubsub = &counters.pubsub;
    let now = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
    let expired = node
        .service
        .journal()
        .map_or(0, |journal| now(&journal.expired_keys));
    let mut fields = vec![
        ("total_connections_received", now(&counters.connections)),
        ("total_commands_processed", counters.meters.calls()),
        ("evicted_keys", now(&node.quota.evicted)),
        ("keyspace_hits", now(&counters.lookups[1])),
        ("keyspace_misses", now(&counters.lookups[0])),
    ];
    // These counters cover the whole node, so the other tenants do not get them.
    if node.tenant.is_default() {
        fields.extend([
            ("total_net_input_bytes", now(&counters.bytes_in)),
            ("total_net_output_bytes", now(&counters.bytes_out)),
            ("rejected_connections", now(&counters.connections_refused)),
            ("expired_keys", expired),
            ("pubsub_published_messages", now(&pubsub.published)),
            ("pubsub_delivered_messages", now(&pubsub.delivered)),
            ("pubsub_slow_disconnections", now(&pubsub.slow_disconnects)),
            ("pubsub_gap_disconnections", now(&pubsub.gap_disconnects)),
        ]);
    }
    fields
}

/// Executes CONFIG RESETSTAT.
pub(super) fn reset(call: &mut Call<'_>) -> Outcome {
    let node = call.node;
    node.stats_at_reset.lock().extend(counters(node));
    node.options.counters.meters.reset();
    security::record_admin_request(call);
    call.reply().ok();
    Ok(None)
}

/// Returns the section `stats` of INFO.
pub(super) fn stats(call: &Call<'_>) -> String {
    let node = call.node;
    // The lock comes first, so that no reset can record later values than those that are read here.
    let at_reset = node.stats_at_reset.lock();
    let mut since_reset = counters(node);
    for (name, value) in &mut since_reset {
        *value -= at_reset.get(name).unwrap_or(&0);
    }
    drop(at_reset);

    let subscribed = |kind| node.bus.registry.lock().count(kind) as u64;
    let (_, tracked_keys) = node.trackers.counts();
    let others = [
        (
            "total_error_replies",
            node.options.counters.meters.errors().values().sum(),
        ),
        ("tracking_total_keys", tracked_keys as u64),
        ("pubsub_channels", subscribed(wire::Kind::Channel)),
        ("pubsub_patterns", subscribed(wire::Kind::Pattern)),
        ("pubsubshard_channels", subscribed(wire::Kind::Shard)),
        ("acl_access_denied_auth", node.denials.count("auth")),
        ("acl_access_denied_cmd", node.denials.count("command")),
        ("acl_access_denied_key", node.denials.count("key")),
        ("acl_access_denied_channel", node.denials.count("channel")),
        ("acl_access_denied_db", node.denials.count("database")),
    ];
    let fields = since_reset.into_iter().chain(others);
    fields
        .map(|(name, value)| format!("{name}:{value}\r\n"))
        .collect()
}

/// Returns the section `commandstats` of INFO.
pub(super) fn command_stats(call: &Call<'_>) -> String {
    let line = |(name, totals): (&str, CallTotals)| {
        let micros = totals.nanos / 1000;
        format!(
            "cmdstat_{name}:calls={},usec={micros},usec_per_call={:.2},rejected_calls={},failed_calls={}\r\n",
            totals.calls,
            micros as f64 / totals.calls.max(1) as f64,
            totals.rejected,
            totals.failed
        )
    };
    call.node.options.counters.meters.commands().map(line).collect()
}

/// Returns the section `errorstats` of INFO.
pub(super) fn error_stats(call: &Call<'_>) -> String {
    let errors = call.node.options.counters.meters.errors().into_iter();
    errors
        .map(|(code, count)| format!("errorstat_{code}:count={count}\r\n"))
        .collect()
}

/// Returns the section `latencystats` of INFO, with the percentiles that Redis reports by default.
pub(super) fn latency_stats(call: &Call<'_>) -> String {
    let mut text = String::new();
    for (name, totals) in call.node.options.counters.meters.commands() {
        let figures = totals.figures();
        let micros = |share| figures.percentile(share).map(|seconds| seconds * 1e6);
        if let [Some(p50), Some(p99), Some(p999)] = [0.5, 0.99, 0.999].map(micros) {
            let _ = write!(
                text,
                "latency_percentiles_usec_{name}:p50={p50:.3},p99={p99:.3},p99.9={p999:.3}\r\n"
            );
        }
    }
    text
}

/// Executes LATENCY HISTOGRAM. The name of a command also selects its subcommands, and no name selects all commands.
pub(super) fn latency_histogram(call: &mut Call<'_>) -> Outcome {
    let asked = call.arguments.from(2);
    if asked.len() > HISTOGRAM_NAMES_MAX {
        return Err(format!("ERR too many commands are named: the limit is {HISTOGRAM_NAMES_MAX}").into());
    }
    let is_named = |name: &str| {
        asked
            .iter()
            .any(|word| word.eq_ignore_ascii_case(name.as_bytes()))
    };
    let is_wanted = |name: &str| {
        asked.len() == 0 || is_named(name) || name.split_once('|').is_some_and(|(parent, _)| is_named(parent))
    };
    let mut histograms = Vec::new();
    for (name, totals) in call.node.options.counters.meters.commands_where(is_wanted) {
        let histogram = totals.histogram();
        if let Some(&(_, calls)) = histogram.last() {
            histograms.push((name, calls, histogram));
        }
    }

    let mut reply = call.reply();
    reply.map(histograms.len());
    for (name, calls, histogram) in histograms {
        reply.bulk(name.as_bytes());
        reply.map(2);
        reply.bulk(b"calls");
        reply.integer(calls.cast_signed());
        reply.bulk(b"histogram_usec");
        reply.map(histogram.len());
        for (micros, calls) in histogram {
            reply.integer(micros.cast_signed());
            reply.integer(calls.cast_signed());
        }
    }
    Ok(None)
}
