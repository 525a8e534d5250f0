//! Draws new options for each start of a node. Memtables and caches are small, so that flushes, merges and
//! sweeps run during the faults, and most of the state is read from the disk.

use crate::cluster::Node;
use flotilla_history::rng::Rng;

/// The flags for every start of every node. They make the cluster replace a lost node within a run, and audit
/// replicas continuously.
pub(super) const ALWAYS: [&str; 6] = [
    "--placement-dead-after",
    "10s",
    "--audit-interval",
    "5s",
    "--audit-rate",
    "16MiB",
];
/// The flags that vary, with their possible values.
const OPTIONS: [(&str, &[&str]); 9] = [
    ("--workers", &["1", "2", "3", "4"]),
    ("--threads-gateway", &["1", "3"]),
    ("--threads-network", &["1", "3"]),
    ("--threads-merge", &["1", "3"]),
    ("--storage-memtable-bytes", &["1MiB", "2MiB"]),
    ("--storage-cache-bytes", &["1MiB", "4MiB", "64MiB"]),
    // The ring is allocated at the first start. A new size applies only if the log's contents fit into half
    // of it.
    ("--storage-ring-bytes", &["16MiB", "64MiB", "256MiB"]),
    // With a short log, a node that was down for a while needs snapshots.
    ("--storage-kept-log-bytes", &["1MiB", "128MiB"]),
    ("--raft-rest", &["true", "false"]),
];

/// Draws and sets the options for a node's start number `start`.
pub(super) fn tune(node: &mut Node, seed: u64, start: u64) {
    let mut rng = Rng::new(seed).fork(&format!("options of node {}, start {start}", node.id));
    let flag = |(name, values): (&str, &[&str])| format!("{name}={}", rng.pick(values));
    node.tune(OPTIONS.into_iter().map(flag).collect());
}
