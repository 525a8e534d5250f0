//! Collects the figures of one node that an operator needs in an incident. They form a row of
//! `flotilla node stats` and of the status page.

use super::{Overview, exposures};
use flotilla_meta::fault::described;
use flotilla_placement::health::{Counts, Verdict};
use flotilla_telemetry::memory;
use flotilla_telemetry::metrics::tally::Tally;
use multiraft::GroupId;
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use transport_quic::internal::LinkStats;

/// The maximum number of feeds that a node names in its statistics.
const FEED_NAMES_MAX: usize = 100;

/// The key figures of one node. Rates, percentiles and refusals cover the last minute. It is sent as JSON, so
/// fields may be added.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Stats {
    pub version: String,
    pub commit: String,
    pub uptime_seconds: u64,
    /// The node's membership state, as `flotilla node ls` shows it.
    pub member: Option<String>,
    /// The faults that make the node give up leadership, or empty if there are none.
    pub unfit: String,
    /// The failures of the `/readyz` check of the node's data files.
    pub failed_checks: Vec<String>,
    /// The rate of client requests at the node's gateways.
    pub requests_per_second: f64,
    pub read_p99_seconds: Option<f64>,
    pub write_p99_seconds: Option<f64>,
    pub log_write_p99_seconds: Option<f64>,
    pub cpu_cores: f64,
    pub memory_bytes: u64,
    pub memory_limit_bytes: u64,
    pub state_bytes: u64,
    pub disk_free_bytes: u64,
    pub disk_bytes: u64,
    pub log_used_bytes: u64,
    pub log_bytes: u64,
    /// The number of failed requests, by the `code` label of the metrics.
    pub refused: BTreeMap<String, u64>,
    /// For each other node, the largest number of entries that it lacks in any range that this node leads.
    pub behind: BTreeMap<u64, u64>,
    pub barred: u64,
    /// The number of the node's replicas in which a restore has fenced keys.
    pub fenced: u64,
    /// The names of the feeds in the node's replicas, in alphabetical order and at most 100.
    pub feeds: Vec<String>,
    /// The size of the changes that these feeds keep on the node, in bytes.
    pub feed_bytes: u64,
    /// The time of the oldest of those changes, in milliseconds since 1970.
    pub oldest_change_ms: Option<u64>,
    /// Whether the node keeps a cut readable for a full backup or an export.
    pub pins_cut: bool,
    /// The number of corruptions that the scrubber has found since the node started.
    pub scrub_errors: u64,
    pub ranges_needing_it: u64,
    /// The range counts of the whole cluster, as this node sees them.
    pub ranges: Counts,
    pub meta_leader: Option<u64>,
    /// The expiry time of the node's certificate, in milliseconds since 1970.
    pub certificate_ends: u64,
    pub ca_ends: u64,
    /// The nodes to which this node has no link, because their certificates have expired.
    pub expired_peers: Vec<u64>,
    pub clock_ahead_seconds: f64,
    pub log_level: String,
    /// The disk space that may still be used before writes are rejected, or `None` if it is unknown.
    pub room_bytes: Option<u64>,
    /// The rate at which `room_bytes` shrinks, or `None` in the node's first minutes.
    pub disk_growth_bytes_per_day: Option<f64>,
    /// The round-trip time to each node to which a link is up.
    pub round_trip_seconds: BTreeMap<u64, f64>,
    /// Whether `flotilla node safe-to-stop` would report that the node can be stopped.
    pub may_stop: bool,
    /// The settings that expose the node more than necessary, a sentence each.
    pub exposures: Vec<String>,
    /// Whether certificates that no user names are rejected, or `None` while the node lacks the users.
    pub strict_access: Option<bool>,
    /// The feature level at which the node holds an upgrade, if it does.
    pub held_level: Option<u16>,
}

impl Stats {
    /// Fills in the fields of `node` that follow from the verdict.
    pub fn judged(self, node: u64, verdict: &Verdict) -> Stats {
        Stats {
            ranges_needing_it: verdict.ranges_needing(node).len() as u64,
            ranges: verdict.counts(),
            meta_leader: verdict.leader(GroupId::META.0),
            may_stop: verdict.may_stop(node),
            ..self
        }
    }

    /// Fills in the fields that describe the node's `links`.
    fn with_links(self, links: &[LinkStats]) -> Stats {
        let expired = links
            .iter()
            .filter(|link| link.state.is_peer_certificate_expired());
        let up = links.iter().filter(|link| !link.rtt.is_zero());
        Stats {
            round_trip_seconds: up.map(|link| (link.peer.0, link.rtt.as_secs_f64())).collect(),
            expired_peers: expired.map(|link| link.peer.0).collect(),
            ..self
        }
    }
}

/// Returns the disk space that may still be used before writes are rejected, or `None` if it is unknown.
pub(super) fn room_bytes(store: &store_redb::internal::Stats) -> Option<u64> {
    (store.free_bytes != u64::MAX).then(|| store.free_bytes.saturating_sub(store.needed_bytes))
}

/// A snapshot of the request counters and the CPU time at one instant.
#[derive(Clone)]
pub(super) struct Mark {
    pub(super) at: Instant,
    pub(super) cpu: Duration,
    pub(super) tally: Tally,
}

impl Overview {
    pub(super) fn mark(&self) -> Mark {
        Mark {
            at: Instant::now(),
            cpu: Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default(),
            tally: self.metrics.tally(),
        }
    }

    pub(super) fn stats(&self) -> Stats {
        let now = self.mark();
        let tls = &self.metrics.tls;
        let store = self.store.upgrade();
        let store = store.map(|store| store.stats()).unwrap_or_default();
        let history = self.history.lock();
        let before = history.marks.front().unwrap_or(&now).clone();
        let behind = history.behind.clone();
        let failed_checks = history.failed_checks.clone();
        let disk_bytes = history.disk_bytes;
        let disk_growth_bytes_per_day = history.disk_growth.bytes_per_day;
        drop(history);
        let tally = now.tally.since(&before.tally);
        let seconds = (now.at - before.at).as_secs_f64().max(1.0);
        let feeds = self.view.feeds().usage();
        let stats = Stats {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            commit: flotilla_config::build::commit().to_owned(),
            uptime_seconds: self.started.elapsed().as_secs(),
            member: self.state_of(self.node).map(|state| state.to_string()),
            unfit: described(self.gatherer.fitness.condition().faults),
            failed_checks,
            requests_per_second: tally.requests() as f64 / seconds,
            read_p99_seconds: tally.reads.p99(),
            write_p99_seconds: tally.writes.p99(),
            log_write_p99_seconds: tally.log_writes.p99(),
            cpu_cores: now.cpu.saturating_sub(before.cpu).as_secs_f64() / seconds,
            memory_bytes: memory::resident(),
            memory_limit_bytes: memory::allowed(),
            state_bytes: store.redb_bytes,
            disk_free_bytes: store.free_bytes,
            disk_bytes,
            log_used_bytes: store.ring_used_bytes,
            log_bytes: store.ring_bytes,
            refused: tally
                .refused()
                .map(|(code, count)| (code.to_owned(), count))
                .collect(),
            behind,
            barred: self.audits.barred().len() as u64,
            fenced: self.view.fenced(),
            feeds: feeds.names.into_iter().take(FEED_NAMES_MAX).collect(),
            feed_bytes: feeds.bytes,
            oldest_change_ms: feeds.oldest_ms,
            pins_cut: !self.view.pins().is_empty(),
            scrub_errors: store.scrub_errors,
            certificate_ends: tls.node_expiry.get().unsigned_abs().saturating_mul(1000),
            ca_ends: tls.ca_expiry.get().unsigned_abs().saturating_mul(1000),
            clock_ahead_seconds: self.metrics.clock.ahead.get(),
            log_level: flotilla_telemetry::log::level(),
            room_bytes: room_bytes(&store),
            disk_growth_bytes_per_day,
            held_level: self.cluster_file.held_level(),
            exposures: exposures::of_node(&self.options),
            strict_access: (!self.is_table_missing()).then(|| self.guard.policy().table().strict),
            ..Stats::default()
        };
        let links = self.transport.upgrade().map(|transport| transport.links());
        stats
            .with_links(&links.unwrap_or_default())
            .judged(self.node.0, &self.monitor.verdict())
    }
}
