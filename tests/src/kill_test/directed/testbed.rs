//! The cluster of the directed steps, and the roles of its nodes and ranges.
//!
//! Most clients use the first three nodes, which differ in their request timeouts. An outage suspends the
//! other two, which takes the majority from the *fragile* range but not from the *stable* one.

use super::verdict::Finding;
use crate::cluster::{Cluster, Links, Node, wait_until};
use crate::kill_test::orders::{Range, ranges, run_command};
use crate::kill_test::redis::connect;
use crate::kill_test::{NODES, RANGES};
use redis::{Cmd, Connection, RedisResult};
use std::cell::Cell;
use std::time::Duration;

/// The index of the node whose requests outlast every fault of a step.
pub(super) const PATIENT: usize = 0;
/// The index of the node whose requests time out long before a cut link does, which takes five seconds.
pub(super) const HASTY: usize = 1;
/// The index of the node whose requests time out shortly before a cut link does.
pub(super) const ORDINARY: usize = 2;
/// The index of the node that leads the fragile range.
pub(super) const FRAGILE_LEADER: usize = 3;
/// The index of the node that does not use exactly-once writes. Its requests outlast a cut link.
pub(super) const PLAIN: usize = 4;
/// The indexes of the nodes that an outage suspends.
const SUSPENDED: [usize; 2] = [FRAGILE_LEADER, PLAIN];
/// The request timeout of each node.
const TIMEOUTS: [&str; NODES] = ["30s", "1s", "4s", "5s", "9s"];
/// The time for which a client waits for a response.
pub(super) const RESPONSE_MAX: Duration = Duration::from_secs(10);
/// The flags of all nodes. They make a start cheap, and avoid elections on a busy machine.
const FLAGS: [&str; 4] = [
    "--storage-memtable-bytes=16MiB",
    "--storage-ring-bytes=64MiB",
    "--raft-election-timeout-min=1s",
    "--raft-election-timeout-max=1500ms",
];
/// The pause after an attempt that has not passed, in which the nodes return to their direct links.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

pub(super) struct Testbed {
    pub(super) cluster: Cluster,
    pub(super) links: Links,
    /// A range that keeps its majority in an outage. Its keys sort before those of `fragile`.
    stable: Range,
    fragile: Range,
    /// The number of attempts so far. It is part of every key, so that no attempt meets an earlier one's requests.
    attempts: Cell<u64>,
}

/// Connects to the Redis port of `node`.
pub(super) fn connect_to(node: &Node) -> RedisResult<Connection> {
    connect(node.resp_port, RESPONSE_MAX)
}

/// Returns the command that runs the script `source` on `keys`.
pub(super) fn script(source: &str, keys: &[&str]) -> Cmd {
    redis::cmd("EVAL").arg(source).arg(keys.len()).arg(keys).take()
}

fn id_of(index: usize) -> u64 {
    index as u64 + 1
}

/// Returns the IDs of the voters of `range` that keep running in an outage.
fn survivors(range: &Range) -> Vec<u64> {
    let voters = range.voters.iter().copied();
    voters.filter(|id| !SUSPENDED.map(id_of).contains(id)).collect()
}

impl Testbed {
    /// Starts the cluster, and stops its scheduler from moving replicas and leaders.
    pub(super) fn start(seed: u64) -> Testbed {
        let prepare = |node: &mut Node| {
            node.add_flags(&FLAGS);
            node.add_flags(&["--limits-request-timeout", TIMEOUTS[node.id - 1]]);
            if node.id - 1 == PLAIN {
                node.add_flags(&["--resp-exactly-once=false"]);
            }
        };
        let (cluster, links) = Cluster::start_behind_links(NODES, RANGES, prepare, seed);
        let dir = cluster.dir.path();
        let node = &cluster.nodes[PATIENT];
        let mut listing = Vec::new();
        wait_until("balancing is paused, and the ranges are listed", || {
            let paused = run_command(dir, node, "balance pause");
            listing = paused.and_then(|_| ranges(dir, node)).unwrap_or_default();
            !listing.is_empty()
        });
        let mut listing = listing.into_iter();
        let stable = listing.find(|range| survivors(range).len() > 1);
        let fragile = listing.find(|range| survivors(range).len() == 1);
        Testbed {
            cluster,
            links,
            stable: stable.expect("the founding ranges are spread over all nodes"),
            fragile: fragile.expect("the founding ranges are spread over all nodes"),
            attempts: Cell::new(0),
        }
    }

    /// Puts the leaders in their places, makes one attempt of a step, and heals all links.
    pub(super) fn attempt(&self, step: impl Fn(&Testbed) -> Result<(), Finding>) -> Result<(), Finding> {
        self.attempts.set(self.attempts.get() + 1);
        let result = self.place_leaders().and_then(|()| step(self));
        self.links.heal();
        if result.is_err() {
            std::thread::sleep(RETRY_PAUSE); // pace: This pause limits the rate of attempts.
        }
        result
    }

    fn place_leaders(&self) -> Result<(), Finding> {
        let dir = self.cluster.dir.path();
        let node = self.node(PATIENT);
        let listing = ranges(dir, node).map_err(|refusal| Finding::Inconclusive(refusal.why))?;
        let places = [
            (self.stable.id, survivors(&self.stable)[0]),
            (self.fragile.id, id_of(FRAGILE_LEADER)),
        ];
        for (id, leader) in places {
            if !listing
                .iter()
                .any(|range| (range.id, range.leader) == (id, leader))
            {
                let line = format!("range transfer-leader {id} --to {leader} --wait=5s");
                run_command(dir, node, &line).map_err(|refusal| Finding::Inconclusive(refusal.why))?;
            }
        }
        Ok(())
    }

    pub(super) fn node(&self, index: usize) -> &Node {
        &self.cluster.nodes[index]
    }

    /// Returns this attempt's key called `name` in the stable range.
    pub(super) fn stable_key(&self, name: &str) -> String {
        self.stable.spare_key(&format!("{}-{name}", self.attempts.get()))
    }

    /// Returns this attempt's key called `name` in the fragile range.
    pub(super) fn fragile_key(&self, name: &str) -> String {
        self.fragile.spare_key(&format!("{}-{name}", self.attempts.get()))
    }

    /// Calls `work` while the fragile range has neither a majority nor a leader.
    pub(super) fn during_outage<T>(&self, work: impl FnOnce() -> T) -> T {
        let nodes = SUSPENDED.map(|index| self.node(index));
        nodes.iter().for_each(|node| node.freeze());
        let result = work();
        nodes.iter().for_each(|node| node.thaw());
        result
    }
}
