//! The configuration of a worker.

use crate::limits::{
    PAYLOAD_BYTES_MAX, SNAPSHOTS_OUT_MAX, TAIL_BYTES_PER_WORKER, WAITING_BYTES_PER_WORKER_MAX,
    WAITING_PER_GROUP_MAX, WAITING_PER_WORKER_MAX,
};
use raft_core::Options;
use std::time::Duration;

/// How a worker behaves.
#[derive(Clone, Debug)]
pub struct WorkerOptions {
    /// For every replica; `tail_bytes_max` is the most one group may keep.
    pub replica: Options,
    /// Bytes of log tail that all groups keep in memory together.
    pub tail_bytes: usize,
    /// Reads and proposals one group may have waiting; more are refused as `Overloaded`.
    pub waiting_per_group_max: usize,
    /// The same for all groups together.
    pub waiting_max: usize,
    /// Bytes of proposals that may wait, of all groups together; more are refused as `Overloaded`.
    pub waiting_bytes_max: usize,
    /// Largest payload of a proposal, if that shall be less than the storage takes; larger ones are refused as `TooLarge`.
    pub payload_bytes_max: usize,
    /// How long proposals wait for their outcome after their leader stepped down.
    pub patience: Duration,
    #[deprecated(note = "has no effect: frames leave at once")]
    #[expect(missing_docs)]
    pub spares_wait: Duration,
    /// Snapshots sent at a time; more wait. While all of them go to one node, one more may go to another.
    pub snapshots_max: usize,
    /// Seeds the replicas' election timeouts.
    pub seed: u64,
    #[deprecated(note = "has no effect; to take turns on a runtime of your own, see `host::Host::start_on`")]
    #[expect(missing_docs)]
    pub deputy_events_max: usize,
}

#[expect(deprecated)]
impl Default for WorkerOptions {
    fn default() -> WorkerOptions {
        let replica = Options::default();
        WorkerOptions {
            patience: replica.election_timeout_max * 2,
            replica,
            tail_bytes: TAIL_BYTES_PER_WORKER,
            waiting_per_group_max: WAITING_PER_GROUP_MAX,
            waiting_max: WAITING_PER_WORKER_MAX,
            waiting_bytes_max: WAITING_BYTES_PER_WORKER_MAX,
            payload_bytes_max: PAYLOAD_BYTES_MAX,
            spares_wait: Duration::ZERO,
            snapshots_max: SNAPSHOTS_OUT_MAX,
            seed: 0,
            deputy_events_max: 1,
        }
    }
}
