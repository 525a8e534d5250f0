//! What operators set differently: options of a node, drawn anew for each of its starts. Memtables and caches are small, so that
//! flushes, merges and sweeps run, and most of the state is read from the disk, while faults come.

use crate::cluster::Node;
use crate::sim::Rng;

/// What every node is told at every start. Who is lost is replaced within a run, and replicas are compared all the time.
pub(super) const ALWAYS: [&str; 6] = [
    "--placement-dead-after",
    "10s",
    "--audit-interval",
    "5s",
    "--audit-rate",
    "16MiB",
];
/// Flags, and what they may say.
const OPTIONS: [(&str, &[&str]); 6] = [
    ("--workers", &["1", "2", "3", "4"]),
    ("--storage-memtable-bytes", &["1MiB", "2MiB"]),
    ("--storage-cache-bytes", &["1MiB", "4MiB", "64MiB"]),
    // Fixed by the first start, and by the next one after a clean stop.
    ("--storage-ring-bytes", &["16MiB", "64MiB", "256MiB"]),
    // With little of it, who was down for a while gets snapshots.
    ("--storage-kept-log-bytes", &["1MiB", "128MiB"]),
    ("--raft-rest", &["true", "false"]),
];

/// Gives a node the options of its next start, which has this number.
pub(super) fn tune(node: &mut Node, seed: u64, start: u64) {
    let mut rng = Rng::new(seed).fork(&format!("options of node {}, start {start}", node.id));
    let flag = |(name, values): (&str, &[&str])| format!("{name}={}", rng.pick(values));
    node.tune(OPTIONS.into_iter().map(flag).collect());
}
