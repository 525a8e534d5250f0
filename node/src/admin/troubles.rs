//! What is wrong with each range, as this node sees it: from its routes and links alone, so that it is known without the meta group. Only
//! a range's leader tells learners from voters; the others go by this: a range that is led has a majority. The line `replicas` of
//! `flotilla status` is exact, and needs the meta group (`balance/redundancy.rs`).

use super::Overview;
use crate::cluster::fitness::Fault;
use crate::descriptor::RangeDescriptor;
use crate::meta::{NodeState, Settings};
use crate::metrics::cluster::TROUBLES;
use multiraft::{GroupId, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// What a range is judged by.
pub(super) struct Sight {
    node: NodeId,
    pub(super) live: BTreeSet<NodeId>,
    /// Those that stop, are drained, or whose disks are nearly full: they vote, but may soon take no more writes.
    failing: BTreeSet<NodeId>,
    /// Of the groups that are led here.
    learners: BTreeMap<GroupId, Vec<u64>>,
    pub(super) nodes: usize,
    /// Replicas that a range should have, and can.
    wanted: usize,
    /// Groups whose replica here answers nothing.
    barred: BTreeSet<GroupId>,
}

/// Whether a range has each of `metrics::cluster::TROUBLES`.
pub(super) type Troubles = [bool; TROUBLES.len()];

/// How many ranges have which trouble. Sent as JSON, so fields may be added.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Counts {
    pub(crate) total: u64,
    pub(crate) no_leader: u64,
    pub(crate) no_majority: u64,
    pub(crate) short: u64,
    pub(crate) at_risk: u64,
}

impl Counts {
    /// Only the nodes with its replicas see all that is wrong with a range.
    pub(super) fn worst(self, other: Counts) -> Counts {
        Counts {
            total: self.total.max(other.total),
            no_leader: self.no_leader.max(other.no_leader),
            no_majority: self.no_majority.max(other.no_majority),
            short: self.short.max(other.short),
            at_risk: self.at_risk.max(other.at_risk),
        }
    }
}

impl Sight {
    fn answers(&self, group: GroupId, node: NodeId) -> bool {
        self.live.contains(&node) && !(node == self.node && self.barred.contains(&group))
    }

    /// Whether the voters that answer and are like this are a majority, and by how many.
    fn spare(&self, range: &RangeDescriptor, counts: impl Fn(NodeId) -> bool) -> Option<usize> {
        let learners = self.learners.get(&range.group).map_or(&[][..], Vec::as_slice);
        let voters = || range.replicas.values().filter(|home| !learners.contains(&home.0));
        let there = voters().filter(|home| self.answers(range.group, **home) && counts(**home));
        there.count().checked_sub(voters().count() / 2 + 1)
    }

    pub(super) fn troubles(&self, range: &RangeDescriptor, leader: Option<NodeId>) -> Troubles {
        let there = range
            .replicas
            .values()
            .filter(|home| self.answers(range.group, **home));
        let is_lost = leader.is_none() && self.spare(range, |_| true).is_none();
        let is_tight = self.spare(range, |node| !self.failing.contains(&node)) <= Some(0);
        [
            leader.is_none(),
            is_lost,
            there.count() < self.wanted,
            is_tight && !is_lost,
        ]
    }

    /// Whether the range could not do without this node.
    fn needs_this_node(&self, range: &RangeDescriptor) -> bool {
        let is_other = |node| node != self.node && !self.failing.contains(&node);
        range.replica_on(self.node).is_some()
            && self.answers(range.group, self.node)
            && self.spare(range, is_other).is_none()
    }
}

impl Overview {
    pub(super) fn sight(&self) -> Sight {
        let nodes: Vec<NodeId> = self.members().iter().map(|member| member.node).collect();
        let told = self
            .placement
            .borrow()
            .as_ref()
            .map(|placement| placement.settings.replicas);
        let own = self.gatherer.fitness.condition();
        let heard = self.gatherer.heartbeats.borrow();
        let conditions = heard
            .iter()
            .map(|(node, heard)| (*node, heard.condition))
            .chain([(self.node, own)]);
        let faults = Fault::FullDisk as u8 | Fault::Stopping as u8;
        let failing = conditions.filter(|(_, condition)| condition.faults & faults != 0);
        let mut failing: BTreeSet<NodeId> = failing.map(|(node, _)| node).collect();
        drop(heard);
        failing.extend(
            nodes
                .iter()
                .filter(|node| self.state_of(**node) == Some(NodeState::Draining)),
        );
        let mut learners = self.gatherer.usage.notes.learners();
        learners.retain(|group, _| self.view.leads(*group).is_some());
        Sight {
            node: self.node,
            failing,
            learners,
            live: nodes.iter().copied().filter(|node| self.is_live(*node)).collect(),
            nodes: nodes.len(),
            wanted: nodes
                .len()
                .min(told.unwrap_or(Settings::default().replicas).into()),
            barred: self.audits.barred().into_keys().collect(),
        }
    }

    /// A leader that cannot be reached is none.
    pub(super) fn leader_in(&self, sight: &Sight, group: GroupId) -> Option<NodeId> {
        self.view
            .leader(group)
            .filter(|leader| sight.live.contains(leader))
    }

    /// A leader that has lost its majority tells nobody. Where that may be so, its name is forgotten, and `ranges/upkeep.rs` asks.
    pub(super) fn doubt_leaders(&self) {
        let (sight, routes) = (self.sight(), self.view.routes());
        let elsewhere = routes
            .descriptors()
            .filter(|range| range.replica_on(self.node).is_none());
        let doubted = elsewhere.filter(|range| sight.spare(range, |_| true).is_none());
        doubted.for_each(|range| routes.learn_leader(range.group, None));
    }

    /// Of all ranges; and how many groups need this node for their majority.
    pub(super) fn count_troubles(&self, sight: &Sight) -> (Counts, u64) {
        let (routes, meta) = (self.view.routes(), self.view.of(GroupId::META));
        let mut counts = Counts::default();
        for range in routes.descriptors() {
            let troubles = sight.troubles(range, self.leader_in(sight, range.group));
            let [no_leader, no_majority, short, at_risk] = troubles.map(u64::from);
            counts.total += 1;
            counts.no_leader += no_leader;
            counts.no_majority += no_majority;
            counts.short += short;
            counts.at_risk += at_risk;
        }
        let needing = routes
            .descriptors()
            .chain(&meta)
            .filter(|range| sight.needs_this_node(range));
        (counts, needing.count() as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use multiraft::ReplicaId;

    #[test]
    fn a_range_is_judged_by_the_replicas_that_answer() {
        let range = RangeDescriptor {
            group: GroupId(2),
            start: Bytes::new(),
            end: None,
            generation: 1,
            replicas: (1..=3).map(|id| (ReplicaId(id), NodeId(id))).collect(),
        };
        let sight = |live: &[u64]| Sight {
            node: NodeId(1),
            live: live.iter().copied().map(NodeId).collect(),
            failing: [].into(),
            learners: [].into(),
            nodes: 4,
            wanted: 3,
            barred: [].into(),
        };
        let judged = |sight: Sight, leader: Option<u64>| {
            let troubles = TROUBLES
                .into_iter()
                .zip(sight.troubles(&range, leader.map(NodeId)));
            let troubles = troubles.chain([("needed", sight.needs_this_node(&range))]);
            let troubles: Vec<&str> = troubles
                .filter_map(|(name, is_so)| is_so.then_some(name))
                .collect();
            troubles.join(" ")
        };
        assert_eq!(judged(sight(&[1, 2, 3]), Some(2)), "");
        assert_eq!(judged(sight(&[1, 2, 4]), Some(2)), "short at_risk needed");
        assert_eq!(judged(sight(&[1, 4]), None), "no_leader no_majority short needed");
        assert_eq!(
            judged(sight(&[1, 4]), Some(1)),
            "short at_risk needed",
            "the others are learners"
        );
        let mut barred = sight(&[1, 2, 3]);
        barred.barred.insert(range.group);
        assert_eq!(judged(barred, Some(2)), "short at_risk");
        let failing = |node, live| Sight {
            failing: [NodeId(node)].into(),
            ..sight(live)
        };
        assert_eq!(judged(failing(3, &[1, 2, 3]), Some(2)), "at_risk needed");
        assert_eq!(judged(failing(1, &[1, 2, 3]), Some(2)), "at_risk");
        assert_eq!(judged(failing(1, &[1, 2]), Some(2)), "short at_risk needed");
        let mut growing = sight(&[1, 2, 3]);
        growing.learners.insert(range.group, vec![2, 3]);
        assert_eq!(judged(growing, Some(1)), "at_risk needed");
    }
}
