//! Decides from the responses to polls which nodes clients should use. It has no I/O and no clock.

use super::wire::{Address, Report};
use crate::standing::Standing;
use multiraft::NodeId;
use std::collections::BTreeMap;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The number of rounds without a response after which a node is no longer chosen.
pub(super) const SILENT_ROUNDS: u64 = 5;

/// The number of rounds for which a node keeps its choice while most nodes are silent. It has probably been
/// cut off, and must not announce itself as the node of every service.
const DOUBTFUL_ROUNDS: u64 = 24;

/// The nodes that can serve clients.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Candidates(BTreeMap<NodeId, Report>);

impl Candidates {
    /// Returns `true` if `node` is a candidate with this standing.
    pub(super) fn has(&self, node: NodeId, standing: &Standing) -> bool {
        self.0
            .get(&node)
            .is_some_and(|report| report.standing == *standing)
    }

    /// Returns the nodes that have a port of the given kind.
    pub(crate) fn all(&self, is_tls: bool) -> impl Iterator<Item = (NodeId, &Address)> {
        self.0
            .iter()
            .filter_map(move |(node, report)| Some((*node, report.addresses[usize::from(is_tls)].as_ref()?)))
    }

    /// Returns the node for the service `name`. With rendezvous hashing, a node that comes or goes moves only
    /// its own services. The hash must never change, because nodes of two releases must agree.
    pub(crate) fn choose(&self, name: &str, is_tls: bool) -> Option<(NodeId, &Address)> {
        let weight = |node: &NodeId| {
            (
                self.0[node].standing == Standing::Ready,
                xxh3_64_with_seed(name.as_bytes(), node.0),
            )
        };
        self.all(is_tls).max_by_key(|(node, _)| weight(node))
    }
}

/// The latest responses of all nodes, including this one.
pub(crate) struct Roster {
    own: NodeId,
    members: usize,
    round: u64,
    /// The last round at whose end at least half of the nodes were responding.
    last_sure_round: Option<u64>,
    /// Each node's latest report, with the round in which it arrived.
    reports: BTreeMap<NodeId, (u64, Report)>,
    pub(crate) candidates: Candidates,
}

impl Roster {
    pub(super) fn new(own: NodeId) -> Roster {
        Roster {
            own,
            members: 1,
            round: 0,
            last_sure_round: None,
            reports: BTreeMap::new(),
            candidates: Candidates::default(),
        }
    }

    pub(super) fn begin_round(&mut self, peers: &[NodeId]) {
        self.round += 1;
        self.members = peers.len() + 1;
        self.reports
            .retain(|node, _| *node == self.own || peers.contains(node));
    }

    pub(super) fn note(&mut self, node: NodeId, report: Report) {
        self.reports.insert(node, (self.round, report));
    }

    /// Returns `true` if every node has responded at least once.
    pub(super) fn is_complete(&self) -> bool {
        self.reports.len() == self.members
    }

    /// Returns the number of other nodes in the cluster.
    pub(crate) fn peers(&self) -> usize {
        self.members - 1
    }

    /// Returns the reports that have arrived within the last `rounds` rounds.
    fn recent(&self, rounds: u64) -> impl Iterator<Item = (NodeId, &Report)> {
        let recent = self
            .reports
            .iter()
            .filter(move |(_, (round, _))| self.round - round < rounds);
        recent.map(|(node, (_, report))| (*node, report))
    }

    /// Updates the candidates, and returns the previous ones if they have changed.
    pub(super) fn end_round(&mut self) -> Option<Candidates> {
        if 2 * self.recent(SILENT_ROUNDS / 2).count() >= self.members {
            self.last_sure_round = Some(self.round);
        } else if self
            .last_sure_round
            .is_some_and(|round| self.round - round < DOUBTFUL_ROUNDS)
        {
            return None;
        }
        let serving = self
            .recent(SILENT_ROUNDS)
            .filter(|(_, report)| !matches!(report.standing, Standing::CutOff(_)));
        let new = Candidates(serving.map(|(node, report)| (node, report.clone())).collect());
        if new.0.is_empty() || new == self.candidates {
            return None;
        }
        Some(std::mem::replace(&mut self.candidates, new))
    }

    /// Returns the candidates that the rest of the cluster probably has, if this node is cut off.
    pub(crate) fn guess(&self) -> Candidates {
        let mut others = self.candidates.clone();
        self.recent(SILENT_ROUNDS)
            .for_each(|(node, _)| drop(others.0.remove(&node)));
        others
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs `rounds` rounds on node 1 of five, in which the `ready` and the `reserve` nodes respond. Returns
    /// the node of each of 100 services.
    fn choices(roster: &mut Roster, rounds: u64, ready: &[u64], reserve: &[u64]) -> Vec<u64> {
        for _ in 0..rounds {
            roster.begin_round(&[2, 3, 4, 5].map(NodeId));
            for node in ready.iter().chain(reserve) {
                let standing = if ready.contains(node) {
                    Standing::Ready
                } else {
                    Standing::Reserve
                };
                roster.note(
                    NodeId(*node),
                    Report {
                        standing,
                        addresses: [Address::parse("[::1]:1"), None],
                        names: Vec::new(),
                    },
                );
            }
            roster.end_round();
        }
        let choose = |name: u32| {
            roster
                .candidates
                .choose(&name.to_string(), false)
                .expect("a node")
                .0
                .0
        };
        (0..100).map(choose).collect()
    }

    #[test]
    fn services_are_spread_and_move_only_from_a_silent_or_drained_node() {
        let roster = &mut Roster::new(NodeId(1));
        let all = choices(roster, 1, &[1, 2, 3, 4, 5], &[]);
        assert!(
            (1..=5).all(|node| all.iter().filter(|chosen| **chosen == node).count() >= 10),
            "{all:?}"
        );
        assert_eq!(choices(roster, SILENT_ROUNDS - 1, &[1, 2, 3, 4], &[]), all);
        let without = choices(roster, 1, &[1, 2, 3, 4], &[]);
        assert!(
            all.iter()
                .zip(&without)
                .all(|(before, after)| (before == after) == (*before != 5))
        );
        assert_eq!(choices(roster, 1, &[1, 2, 3, 4], &[5]), without);
        assert_eq!(choices(roster, 1, &[], &[1, 2, 3, 4, 5]), all);
        assert_eq!(roster.candidates.choose("a", true), None);
    }

    #[test]
    fn a_minority_does_not_call_the_clients_to_itself() {
        let roster = &mut Roster::new(NodeId(1));
        let all = choices(roster, 1, &[1, 2, 3, 4, 5], &[]);
        assert_eq!(choices(roster, DOUBTFUL_ROUNDS, &[1, 2], &[]), all);
        assert!(roster.guess().all(false).map(|(node, _)| node.0).eq(3..=5));
        assert!(choices(roster, 1, &[1, 2], &[]).iter().all(|node| *node <= 2));
    }
}
