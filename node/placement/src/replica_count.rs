//! Decides how many replicas a group should have.

use multiraft::GroupId;

/// The number of replicas of the meta group in a cluster with at least this many nodes.
pub(crate) const META_REPLICAS: usize = 5;

/// The number of replicas of the meta group in a smaller cluster, even if ranges have fewer. Without the meta
/// group, no node can join and no replica can move.
pub(crate) const USUAL_REPLICAS: usize = 3;

/// Returns the number of replicas that `group` should have if `nodes` nodes can hold one and the placement
/// rules ask for `replicas`.
pub fn wanted(group: GroupId, nodes: usize, replicas: usize) -> usize {
    let usual = replicas.min(nodes).max(1);
    match group {
        GroupId::META if nodes >= META_REPLICAS => usual.max(META_REPLICAS),
        GroupId::META => usual.max(nodes.min(USUAL_REPLICAS)),
        _ => usual,
    }
}
