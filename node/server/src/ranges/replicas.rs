//! Helpers that read the status of local replicas, and choose the targets of leadership transfers.

pub(crate) mod stopping;

use multiraft::host;
use multiraft::{GroupId, NodeId, PeerStatus, ReplicaId, Sending, Status};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// The timeout for a worker to report the status of a replica.
pub(crate) const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// Chooses a transfer target among the voters on `nodes` that are replicating normally. The choice depends on
/// the group ID, so that one node does not receive all leaderships.
pub fn successor(group: GroupId, status: &Status, nodes: &BTreeSet<NodeId>) -> Option<ReplicaId> {
    let first = successors(group, status, nodes).into_iter().next();
    first.map(|(replica, _)| replica)
}

/// Returns all candidates of [`successor`] with their nodes, starting with the one that it chooses.
pub(crate) fn successors(
    group: GroupId,
    status: &Status,
    nodes: &BTreeSet<NodeId>,
) -> Vec<(ReplicaId, NodeId)> {
    let candidate = |peer: &PeerStatus| {
        let home = *status.membership.nodes.get(&peer.id)?;
        let is_voter = status.membership.voters.contains(&peer.id);
        (is_voter && peer.sending == Sending::Pipeline && nodes.contains(&home)).then_some((peer.id, home))
    };
    let mut candidates: Vec<_> = status.peers.iter().filter_map(candidate).collect();
    let first = group.0.checked_rem(candidates.len() as u64).unwrap_or(0);
    candidates.rotate_left(first as usize);
    candidates
}

/// Waits for a replica's status. Returns `None` if there is no replica, or its worker has not responded by
/// `until`.
pub(crate) async fn await_status(
    state: Option<watch::Receiver<host::Metrics>>,
    until: Instant,
) -> Option<Status> {
    let mut state = state?;
    let known = tokio::time::timeout_at(until.into(), state.wait_for(Option::is_some));
    known.await.ok()?.ok()?.clone()
}
