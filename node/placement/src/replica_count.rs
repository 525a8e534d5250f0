//! Says how many replicas a group should have.

use multiraft::GroupId;
use multiraft_planner::Rules;

/// Returns the number of replicas that `group` should have if `nodes` nodes can hold one and the placement
/// rules ask for `replicas`.
pub fn wanted(group: GroupId, nodes: usize, replicas: usize) -> usize {
    rules(replicas).wanted(group.0, nodes)
}

/// Returns the planner's rules for a cluster whose ranges should have `replicas` replicas.
pub(crate) fn rules(replicas: usize) -> Rules {
    Rules {
        replicas,
        meta: GroupId::META.0,
        nodes_min: 0,
    }
}
