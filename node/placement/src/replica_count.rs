//! Decides how many replicas a group should have.

use multiraft::GroupId;

/// Replicas of the meta group, in a cluster that has as many nodes.
pub(crate) const META_REPLICAS: usize = 5;

/// In a smaller one, also where ranges have fewer: without it no node joins, and nothing moves.
pub(crate) const USUAL_REPLICAS: usize = 3;

/// Replicas that a group should have where so many nodes may have one, and ranges usually have so many.
pub fn wanted(group: GroupId, nodes: usize, replicas: usize) -> usize {
    let usual = replicas.min(nodes).max(1);
    match group {
        GroupId::META if nodes >= META_REPLICAS => usual.max(META_REPLICAS),
        GroupId::META => usual.max(nodes.min(USUAL_REPLICAS)),
        _ => usual,
    }
}
