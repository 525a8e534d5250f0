//! Holds the table of the nodes that serve other groups, which the searches in `search.rs` fill.

use super::calls::Miss;
use super::codec::decode;
use super::deadlines::now;
use crate::types::{GroupId, NodeId};
use raft_core::{RoleKind, Status};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The results of earlier searches, which all handles of a node share.
#[derive(Default)]
pub(super) struct Leaders {
    /// The node that last served each group. It is a follower only if a search found no leader.
    nodes: BTreeMap<GroupId, NodeId>,
    /// The time of each node's last response.
    responses: BTreeMap<NodeId, Instant>,
}

impl Leaders {
    /// Returns the node that last served `group`.
    pub(super) fn node_of(&self, group: GroupId) -> Option<NodeId> {
        self.nodes.get(&group).copied()
    }

    /// Returns `true` if `node` has not responded within the last `time`.
    pub(super) fn is_silent(&self, node: NodeId, time: Duration) -> bool {
        self.responses.get(&node).is_none_or(|last| now() - *last >= time)
    }

    /// Records that `node` has just served a request for `group`.
    pub(super) fn record(&mut self, group: GroupId, node: NodeId) {
        self.nodes.insert(group, node);
        self.responses.insert(node, now());
    }

    /// Records the `status` with which `node` has responded to a search for `group`, and returns its replica.
    pub(super) fn learn(
        &mut self,
        group: GroupId,
        node: NodeId,
        status: &[u8],
    ) -> Result<FoundReplica, Miss> {
        self.responses.insert(node, now());
        let status = decode::<Option<Status>>(status)?.ok_or(Miss::NoReplica)?;
        let is_leader = status.role == RoleKind::Leader;
        if is_leader {
            self.nodes.insert(group, node);
        }
        Ok(FoundReplica { node, is_leader })
    }

    /// Records that `node` no longer serves `group`.
    pub(super) fn forget(&mut self, group: GroupId, node: NodeId) {
        if self.nodes.get(&group) == Some(&node) {
            self.nodes.remove(&group);
        }
    }
}

/// A replica that has responded to a search.
#[derive(Clone, Copy)]
pub(super) struct FoundReplica {
    pub(super) node: NodeId,
    pub(super) is_leader: bool,
}
