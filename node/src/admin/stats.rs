//! How a node does, in the figures that are asked for in an incident: a row of `flotilla node stats`, and of the page.

use super::Overview;
use crate::meta::fault::described;
use crate::placement::health::{Counts, Verdict};
use crate::telemetry::memory;
use crate::telemetry::metrics::tally::Tally;
use multiraft::GroupId;
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Rates, percentiles and refusals are of the last minute. Sent as JSON, so fields may be added.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Stats {
    pub(crate) version: String,
    pub(crate) commit: String,
    pub(crate) uptime_seconds: u64,
    /// What is to become of it, as `node ls` says it.
    pub(crate) member: Option<String>,
    /// Why else it lets others lead; empty: it does not.
    pub(crate) unfit: String,
    /// What `/readyz` finds fault with in its files.
    pub(crate) failed_checks: Vec<String>,
    /// Of the clients at its gateways.
    pub(crate) requests_per_second: f64,
    pub(crate) read_p99_seconds: Option<f64>,
    pub(crate) write_p99_seconds: Option<f64>,
    pub(crate) log_write_p99_seconds: Option<f64>,
    pub(crate) cpu_cores: f64,
    pub(crate) memory_bytes: u64,
    pub(crate) memory_limit_bytes: u64,
    pub(crate) state_bytes: u64,
    pub(crate) disk_free_bytes: u64,
    pub(crate) disk_bytes: u64,
    pub(crate) log_used_bytes: u64,
    pub(crate) log_bytes: u64,
    /// Requests that were not answered, by the label `code` of the metrics.
    pub(crate) refused: BTreeMap<String, u64>,
    /// The most entries that each other node lacks of a range that this one leads.
    pub(crate) behind: BTreeMap<u64, u64>,
    pub(crate) barred: u64,
    /// Damage that its scrubber has found since the start.
    pub(crate) scrub_errors: u64,
    pub(crate) ranges_needing_it: u64,
    /// Of the whole cluster, as it sees them.
    pub(crate) ranges: Counts,
    pub(crate) meta_leader: Option<u64>,
    /// In milliseconds since 1970.
    pub(crate) certificate_ends: u64,
    pub(crate) ca_ends: u64,
    pub(crate) clock_ahead_seconds: f64,
    pub(crate) log_level: String,
    /// The disk space that may still be used up before writes are refused. `None` if the node does not say.
    pub(crate) room_bytes: Option<u64>,
    /// Whether `flotilla node safe-to-stop` would agree.
    pub(crate) may_stop: bool,
}

impl Stats {
    /// Fills in the fields of `node` that follow from the verdict.
    pub(crate) fn judged(self, node: u64, verdict: &Verdict) -> Stats {
        Stats {
            ranges_needing_it: verdict.ranges_needing(node).len() as u64,
            ranges: verdict.counts(),
            meta_leader: verdict.leader(GroupId::META.0),
            may_stop: verdict.may_stop(node),
            ..self
        }
    }
}

/// What was counted until some moment.
#[derive(Clone)]
pub(super) struct Mark {
    at: Instant,
    cpu: Duration,
    tally: Tally,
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
        let (now, tls) = (self.mark(), &self.metrics.tls);
        let before = self
            .history()
            .marks
            .front()
            .cloned()
            .unwrap_or_else(|| now.clone());
        let (tally, seconds) = (
            now.tally.since(&before.tally),
            (now.at - before.at).as_secs_f64().max(1.0),
        );
        let store = self
            .store
            .upgrade()
            .map(|store| store.stats())
            .unwrap_or_default();
        let history = self.history();
        let (behind, failed_checks, disk_bytes) = (
            history.behind.clone(),
            history.failed_checks.clone(),
            history.disk_bytes,
        );
        drop(history);
        let stats = Stats {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            commit: crate::COMMIT.to_owned(),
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
            scrub_errors: store.scrub_errors,
            certificate_ends: tls.node_expiry.get().unsigned_abs().saturating_mul(1000),
            ca_ends: tls.ca_expiry.get().unsigned_abs().saturating_mul(1000),
            clock_ahead_seconds: self.metrics.clock.ahead.get(),
            log_level: crate::telemetry::log::level(),
            room_bytes: (store.free_bytes != u64::MAX)
                .then(|| store.free_bytes.saturating_sub(store.needed_bytes)),
            ..Stats::default()
        };
        stats.judged(self.node.0, &self.monitor.verdict())
    }
}
