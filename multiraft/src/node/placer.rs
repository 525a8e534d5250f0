//! Chooses the nodes for new groups, between two rounds of the scheduler (`placement/scheduler.rs`).

use crate::types::{GroupId, NodeId};
use multiraft_planner::PlanningState;
use std::collections::BTreeMap;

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
