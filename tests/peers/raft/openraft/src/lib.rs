//! The types, the settings, the state machine and the in-memory log that both openraft benchmarks share.

mod log;
mod machine;

pub use log::Log;
pub use machine::Machine;

use bench_driver::{ENTRIES_PER_CHECKPOINT, Plan, Put};
use openraft::{Config, EmptyNode, Raft, SnapshotPolicy};
use std::sync::Arc;
use std::time::Duration;

openraft::declare_raft_types!(pub Types: D = Put, R = u64, Node = EmptyNode);

/// The handle to one member of a group.
pub type Member = Raft<Types, Machine>;

/// Returns the settings for `plan`, with which the log keeps `kept_entries` entries before a snapshot.
pub fn config(plan: &Plan, eager: bool, kept_entries: u64) -> Arc<Config> {
    let (election_min, election_max) = plan.election_timeouts();
    let millis = |duration: Duration| duration.as_millis() as u64;
    let config = Config {
        heartbeat_interval: millis(plan.heartbeat()),
        election_timeout_min: millis(election_min),
        election_timeout_max: millis(election_max),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(ENTRIES_PER_CHECKPOINT),
        // Keep enough of the log that a follower that lags by a few appends needs no snapshot.
        max_in_snapshot_log_to_keep: kept_entries,
        // These two settings are those of openraft's own benchmark.
        purge_batch_size: 1024,
        max_payload_entries: 1024,
        broadcast_submitted_on_append: eager.then_some(true),
        ..Config::default()
    };
    Arc::new(config.validate().expect("the settings are valid"))
}
