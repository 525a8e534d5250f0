//! Holds the state of placement that outlives a round of the scheduler (`placement/scheduler.rs`): the loads by
//! which new groups are placed, and the work that this node can take.

use crate::types::{GroupId, NodeId};
use multiraft_planner::PlanningState;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The time after the handover of a slow group for which its node gets no leaders from the balancer.
const SLOW_TIME: Duration = Duration::from_secs(300);

/// The reason why a node should get less work. The balancer would otherwise return the leaders that the node has
/// just handed over.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Impairment {
    Slow,
    Stopping,
}

/// The recent events that limit the work of this node.
#[derive(Default)]
pub(super) struct NodeFitness {
    pub(super) is_stopping: bool,
    /// The time at which the node last handed a group over because it was slow.
    pub(super) handed_over_at: Option<Instant>,
}

impl NodeFitness {
    pub(super) fn impairment(&self, now: Instant) -> Option<Impairment> {
        let is_slow = self.handed_over_at.is_some_and(|time| now - time < SLOW_TIME);
        (self.is_stopping.then_some(Impairment::Stopping)).or(is_slow.then_some(Impairment::Slow))
    }
}

/// The loads of the nodes as of the scheduler's last round, and the groups that were placed since.
pub(super) struct Placer {
    planning: PlanningState,
    /// The choices since that round. All nodes may create the same group at once, and its load must count once.
    chosen: BTreeMap<GroupId, Vec<NodeId>>,
}

impl Placer {
    pub(super) fn new(planning: PlanningState) -> Placer {
        let chosen = BTreeMap::new();
        Placer { planning, chosen }
    }

    /// Returns the founders for `group`, with the one that should lead first. Returns `None` if too few nodes
    /// are available.
    pub(super) fn place(&mut self, group: GroupId) -> Option<Vec<NodeId>> {
        if !self.chosen.contains_key(&group) {
            let founders = self.planning.place_new_group()?;
            self.chosen
                .insert(group, founders.into_iter().map(NodeId).collect());
        }
        self.chosen.get(&group).cloned()
    }
}
