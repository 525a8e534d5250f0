//! An independent statement of where replicas belong, as `docs/operating/nodes.md` describes it. It
//! shares no code with the scheduler. Only flaws that some node could repair count, so a replica may stay on
//! a dead node while no other node can take it.

use super::placing::ZONE;
use flotilla_meta::{NodeRecord, NodeState};
use multiraft::{GroupId, Membership, NodeId};
use std::collections::BTreeSet;

/// The number of replicas of the meta group in a cluster with at least that many nodes.
const META_REPLICAS: usize = 5;

/// The cluster to which the rules are applied.
pub(super) struct Cluster<'a> {
    /// The nodes as the meta group records them.
    pub(super) nodes: &'a [NodeRecord],
    /// The nodes that are permanently off.
    pub(super) gone: &'a BTreeSet<NodeId>,
    /// The configured number of replicas per range.
    pub(super) replicas: usize,
}

impl Cluster<'_> {
    /// Describes how a group's membership breaks the rules, if it does.
    pub(super) fn flaw(&self, group: GroupId, members: &Membership) -> Option<String> {
        let homes: Vec<NodeId> = members.nodes.values().copied().collect();
        let joined = self.in_state(|state| state == NodeState::Joined);
        let free: Vec<NodeId> = joined
            .filter(|node| !homes.contains(node) && !self.gone.contains(node))
            .collect();
        let stays = |state| !matches!(state, NodeState::Leaving | NodeState::Left);
        // A node that is expected but has never joined raises the most replicas that the group may have, but
        // not the fewest.
        let least = self.wanted(group, NodeState::serves);
        let most = self.wanted(group, stays);
        let is_lost =
            |home: &&NodeId| self.gone.contains(home) || self.in_state(stays).all(|node| node != **home);
        let off = homes.iter().filter(|home| self.gone.contains(home)).count();
        let learners = members
            .learners
            .iter()
            .filter(|id| !self.gone.contains(&members.nodes[id]));
        let able = least.min(members.voters.len() + learners.count());
        Some(match (homes.iter().find(is_lost), free.first()) {
            _ if members.is_joint() => "its members still change".to_owned(),
            // The scheduler does not touch a group that may have no majority.
            _ if homes.len() > most && off * 2 < homes.len() => format!("it should have {most} replicas"),
            (Some(lost), Some(free)) => {
                format!("{lost} is dead or leaves, and {free} could take its replica")
            }
            (_, Some(free)) if homes.len() < least => format!("it lacks a replica, which {free} could have"),
            _ if members.voters.len() < able - (1 - able % 2) => "too few of its replicas vote".to_owned(),
            _ => self.crowded(&homes, &free)?,
        })
    }

    /// Describes a replica that would share its zone with fewer others if it moved to a free node.
    fn crowded(&self, homes: &[NodeId], free: &[NodeId]) -> Option<String> {
        let zone = |node: &NodeId| {
            let record = self.nodes.iter().find(|record| record.member.node == *node)?;
            record.member.labels.get(ZONE)
        };
        homes.iter().find_map(|home| {
            let others = || homes.iter().filter(|other| *other != home);
            let near = |node: &NodeId| others().filter(|other| zone(other) == zone(node)).count();
            let better = free.iter().find(|node| near(node) < near(home))?;
            Some(format!("{better} is farther from the others than {home}"))
        })
    }

    /// Describes a node that is still leaving although it has no replica of `groups`.
    pub(super) fn lingerer<'m>(&self, groups: impl Iterator<Item = &'m Membership>) -> Option<String> {
        let homes: BTreeSet<&NodeId> = groups.flat_map(|members| members.nodes.values()).collect();
        let mut leaving = self.in_state(|state| state == NodeState::Leaving);
        let node = leaving.find(|node| !homes.contains(node))?;
        Some(format!("{node} has no replica any more, and does not leave"))
    }

    fn in_state(&self, is: fn(NodeState) -> bool) -> impl Iterator<Item = NodeId> {
        let nodes = self.nodes.iter().filter(move |record| is(record.state));
        nodes.map(|record| record.member.node)
    }

    /// Returns the number of replicas that the group should have, given the nodes for which `counts` is true.
    fn wanted(&self, group: GroupId, counts: fn(NodeState) -> bool) -> usize {
        match self.in_state(counts).count() {
            nodes if group == GroupId::META && nodes >= META_REPLICAS => META_REPLICAS.max(self.replicas),
            nodes => self.replicas.min(nodes).max(1),
        }
    }
}
