//! The request rate and the latency of clients.
//!
//! Each node measures its own traffic over the last sampling interval, collects that figure from all nodes, and
//! keeps its own history of the cluster (`heat.rs`). The curves of the past therefore do not change when another node
//! fails.

use super::stats::Mark;
use serde::{Deserialize, Serialize};

/// The request rate and latency of a node or of the cluster. It is sent as JSON, so fields may be added.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Traffic {
    pub(super) requests_per_second: f64,
    pub(super) read_p99_seconds: Option<f64>,
    pub(super) write_p99_seconds: Option<f64>,
}

impl Traffic {
    /// Returns this node's traffic between two snapshots of its counters.
    pub(super) fn between(before: &Mark, after: &Mark) -> Traffic {
        let interval = after.tally.since(&before.tally);
        Traffic {
            requests_per_second: interval.requests() as f64 / (after.at - before.at).as_secs_f64().max(1.0),
            read_p99_seconds: interval.reads.p99(),
            write_p99_seconds: interval.writes.p99(),
        }
    }

    /// Adds the rates, and keeps the higher of each percentile because percentiles cannot be added.
    pub(super) fn combine(self, other: Traffic) -> Traffic {
        let higher = |one: Option<f64>, other| one.into_iter().chain(other).reduce(f64::max);
        Traffic {
            requests_per_second: self.requests_per_second + other.requests_per_second,
            read_p99_seconds: higher(self.read_p99_seconds, other.read_p99_seconds),
            write_p99_seconds: higher(self.write_p99_seconds, other.write_p99_seconds),
        }
    }
}
