//! Tests the checks that keep operators from taking away a majority: that of `node drain` when several
//! requests arrive at once, and that of `node safe-to-stop` during another fault.

use super::{ActiveFault, Nemesis};
use crate::cluster::Node;
use crate::kill_test::UP_MAX;
use crate::kill_test::orders::{Range, run_command};
use crate::kill_test::serving::{describe, list_ranges, unserved};
use std::collections::BTreeSet;

/// Returns `true` if `others` lists `range` with the same voters. Replicas move all the time, and a safety
/// check of the product says nothing about the voters that a range gets afterwards.
fn is_unmoved(range: &Range, others: &[Range]) -> bool {
    others
        .iter()
        .any(|other| other.id == range.id && other.voters == range.voters)
}

impl Nemesis {
    /// Runs one command for each node index in `places` at the same time, each through the node that `door`
    /// selects. Returns the indexes whose command succeeded.
    fn order_at_once(
        &mut self,
        places: &[usize],
        command: &str,
        door: impl Fn(usize) -> usize,
    ) -> Vec<usize> {
        let dir = self.cluster.dir.path();
        let nodes = &self.cluster.nodes;
        let results: Vec<_> = std::thread::scope(|scope| {
            let start = |at: &usize| {
                let door = &nodes[door(*at)];
                let line = format!("{command} {}", nodes[*at].id);
                scope.spawn(move || run_command(dir, door, &line))
            };
            let threads: Vec<_> = places.iter().map(start).collect();
            threads
                .into_iter()
                .map(|thread| thread.join().expect("no order panics"))
                .collect()
        });
        let refusals = results.iter().filter_map(|result| result.as_ref().err());
        self.dead.extend(
            refusals
                .filter(|refusal| refusal.is_odd)
                .map(|refusal| refusal.why.clone()),
        );
        let accepted = places.iter().zip(&results).filter(|(_, result)| result.is_ok());
        accepted.map(|(at, _)| *at).collect()
    }

    /// Lists the ranges through the running nodes. Notes a failure if none responds.
    fn ranges_now(&mut self) -> Vec<Range> {
        let listed = list_ranges(self.cluster.dir.path(), &self.running());
        listed.unwrap_or_else(|why| {
            self.dead.push(why);
            Vec::new()
        })
    }

    fn running(&self) -> Vec<&Node> {
        self.cluster
            .nodes
            .iter()
            .filter(|node| node.is_running())
            .collect()
    }

    /// Asks all nodes to drain at once. The drains that are accepted must leave every range a majority of
    /// nodes that are not drained.
    pub(super) fn drain_all_at_once(&mut self, harm: &ActiveFault) {
        let before = self.ranges_now();
        let accepted = self.order_at_once(&harm.nodes, "node drain", |at| at);
        let drained: BTreeSet<u64> = accepted
            .iter()
            .map(|at| self.cluster.nodes[*at].id as u64)
            .collect();
        let lacks_majority = |range: &&Range| {
            let count = range
                .voters
                .iter()
                .filter(|voter| drained.contains(voter))
                .count();
            2 * count > range.voters.len() && is_unmoved(range, &before)
        };
        if let Some(range) = self.ranges_now().iter().find(lacks_majority) {
            self.dead.push(format!(
                "simultaneous orders drained nodes {drained:?}, although range {} is on nodes {:?}",
                range.id, range.voters
            ));
        }
        // A request whose outcome is unknown may have taken effect too.
        let undrained = self.order_at_once(&harm.nodes, "node undrain", |at| at);
        for at in harm.nodes.iter().filter(|at| !undrained.contains(at)) {
            self.retry_until_accepted(*at, &format!("node undrain {}", self.cluster.nodes[*at].id));
        }
    }

    /// Asks which nodes may stop while one node is down or two are cut apart. If none may, ends that fault, and waits
    /// until one may. Then kills that node: every range must still be served through every other node.
    pub(super) fn stop_when_safe(&mut self, harm: &mut ActiveFault) {
        harm.nodes.sort_by_key(|at| self.network.has_joined(*at));
        let before = self.ranges_now();
        if self.rng.chance(500) {
            self.kill(harm, 1);
        } else {
            self.cut_pair(harm);
        }
        let door = harm.nodes[harm.nodes.len() - 1];
        let safe = self.order_at_once(&harm.nodes[harm.down..], "node safe-to-stop", |_| door);
        let victim = if let Some(at) = safe.first() {
            *at
        } else {
            self.network.heal();
            harm.down().iter().for_each(|at| self.start(*at));
            harm.down = 0;
            let id = self.cluster.nodes[harm.nodes[2]].id;
            let line = format!("node safe-to-stop {id} --wait={}s", UP_MAX.as_secs());
            if !self.retry_until_accepted(harm.nodes[2], &line) {
                return;
            }
            harm.nodes[2]
        };
        let place = harm
            .nodes
            .iter()
            .position(|at| *at == victim)
            .expect("it is one of the nodes");
        harm.nodes.swap(harm.down, place);
        harm.down += 1;
        self.cluster.nodes[victim].kill();
        let mut failed = unserved(&before, &self.running());
        if !failed.is_empty() {
            let after = self.ranges_now();
            failed.retain(|unserved| is_unmoved(&unserved.range, &after));
        }
        let id = self.cluster.nodes[victim].id;
        let failure = describe(self.cluster.dir.path(), &self.running(), &failed);
        self.dead
            .extend(failure.map(|why| format!("node {id} was safe to stop, but without it {why}")));
    }
}
