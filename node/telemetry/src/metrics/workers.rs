//! The metrics that show how the groups and the work are spread over the workers.

use super::{Maker, raise};
use prometheus::{IntCounterVec, IntGaugeVec};

/// The metrics that have one series for each worker.
#[derive(Debug)]
pub struct Workers {
    groups: IntGaugeVec,
    applied_entries: IntCounterVec,
}

impl Workers {
    /// Sets the series of the worker with the given index.
    pub fn export(&self, worker: usize, groups: u64, applied_entries: u64) {
        let label = [worker.to_string()];
        self.groups.with_label_values(&label).set(groups as i64);
        raise(&self.applied_entries.with_label_values(&label), applied_entries);
    }
}

impl Maker<'_> {
    pub(super) fn workers(&self) -> Workers {
        Workers {
            groups: self.gauges(
                "flotilla_worker_groups",
                "Number of Raft groups whose replica on this node belongs to each worker.",
                &["worker"],
            ),
            applied_entries: self.counters(
                "flotilla_worker_applied_entries_total",
                "Number of log entries that each worker has applied.",
                &["worker"],
            ),
        }
    }
}
