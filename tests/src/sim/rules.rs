//! Where replicas belong, said once more and without the scheduler's code, as `docs/operations.md` promises it. Only what some node could
//! mend counts: a replica may stay on a dead node as long as no other one can take it.

use super::placing::ZONE;
use flotilla::meta::{NodeRecord, NodeState};
use multiraft::{GroupId, Membership, NodeId};
use std::collections::BTreeSet;

/// Replicas of the meta group, where there are as many nodes.
const META_REPLICAS: usize = 5;

/// What the rules are applied to.
pub(super) struct Cluster<'a> {
    /// As the meta group has them.
    pub(super) nodes: &'a [NodeRecord],
    /// Those that are off for good.
    pub(super) gone: &'a BTreeSet<NodeId>,
    /// How many a range is to have.
    pub(super) replicas: usize,
}

impl Cluster<'_> {
    /// What is wrong with a group's members.
    pub(super) fn flaw(&self, group: GroupId, members: &Membership) -> Option<String> {
        let homes: Vec<NodeId> = members.nodes.values().copied().collect();
        let joined = self.in_state(|state| state == NodeState::Joined);
        let free: Vec<NodeId> = joined
            .filter(|node| !homes.contains(node) && !self.gone.contains(node))
            .collect();
        let stays = |state| !matches!(state, NodeState::Leaving | NodeState::Left);
        // A node that was expected and never came counts for some, and not for others.
        let (least, most) = (self.wanted(group, NodeState::serves), self.wanted(group, stays));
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
            // The scheduler leaves alone what may have no majority.
            _ if homes.len() > most && off * 2 < homes.len() => format!("it should have {most} replicas"),
            (Some(lost), Some(free)) => {
                format!("{lost} is dead or leaves, and {free} could take its replica")
            }
            (_, Some(free)) if homes.len() < least => format!("it lacks a replica, which {free} could have"),
            _ if members.voters.len() < able - (1 - able % 2) => "too few of its replicas vote".to_owned(),
            _ => self.crowded(&homes, &free)?,
        })
    }

    /// A replica that would have fewer others in its zone on a node that is free.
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

    /// A node that is to leave, has no replica of these groups, and has not left.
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

    /// Replicas that the group should have on the nodes that count.
    fn wanted(&self, group: GroupId, counts: fn(NodeState) -> bool) -> usize {
        match self.in_state(counts).count() {
            nodes if group == GroupId::META && nodes >= META_REPLICAS => META_REPLICAS.max(self.replicas),
            nodes => self.replicas.min(nodes).max(1),
        }
    }
}
