//! Transfers the leadership of all groups before a node shuts down, so that they need no election.

use super::routing::Pauses;
use super::shared::Shared;
use crate::types::{GroupId, NodeId, ReplicaId};
use raft_core::{RoleKind, Status};
use std::cmp::Reverse;
use std::sync::Arc;
use tokio::task::JoinSet;

/// Returns the other voters of the leader with this `status`, those with the longest logs first.
fn successors(group: GroupId, status: &Status) -> Vec<(ReplicaId, NodeId)> {
    let membership = &status.membership;
    let mut peers: Vec<_> = status.peers.iter().collect();
    peers.retain(|peer| membership.voters.contains(&peer.id));
    // Equal voters take turns, so that one of them does not get all groups.
    let first = (group.0 as usize).checked_rem(peers.len());
    peers.rotate_left(first.unwrap_or(0));
    peers.sort_by_key(|peer| Reverse(peer.matched));
    peers
        .iter()
        .map(|peer| (peer.id, membership.nodes[&peer.id]))
        .collect()
}

impl Shared {
    /// Transfers each group that this node leads to a voter that responds. It makes only one attempt, because the
    /// other nodes may be shutting down too.
    pub(super) async fn leave(self: &Arc<Self>) {
        self.fitness.lock().is_stopping = true;
        let groups: Vec<GroupId> = self.living.lock().keys().copied().collect();
        let mut transfers = JoinSet::new();
        for group in groups {
            let shared = Arc::clone(self);
            transfers.spawn(async move { shared.leave_group(group).await });
        }
        if transfers.join_all().await.contains(&true) {
            // Calls that were on their way to the old leader still get a refusal, after which they are retried.
            self.background.after(self.options.raft.heartbeat_interval).await;
        }
    }

    /// Transfers `group` if this node leads it. Returns `true` if a transfer was started.
    async fn leave_group(&self, group: GroupId) -> bool {
        let Some(status) = self.status(group).await else {
            return false;
        };
        let timeouts = &self.options.raft;
        for (voter, node) in successors(group, &status) {
            let theirs = self.within(timeouts.election_timeout_min, self.status_on(node, group));
            if theirs.await.flatten().is_some()
                && self.rafts.of(group).transfer_leadership(voter).await.is_ok()
            {
                self.within(timeouts.election_timeout_max, self.follows(group))
                    .await;
                return true;
            }
        }
        false
    }

    /// Waits until the local replica follows another leader, and has answered the writes that it had accepted.
    async fn follows(&self, group: GroupId) {
        let mut accepted = None;
        let mut pauses = Pauses::new();
        while let Some(status) = self.status(group).await {
            // A leader accepts no write during a transfer, so the first status includes all of them.
            let accepted = *accepted.get_or_insert(status.last.index);
            let follows = status.role == RoleKind::Follower && status.leader.is_some();
            if follows && status.applied >= accepted || pauses.wait(self).await.is_err() {
                return;
            }
        }
    }
}
