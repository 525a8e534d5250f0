//! Helpers that read the status of local replicas, and transfer the leadership of the groups that this node
//! leads.

use flotilla_request::view::View;
use flotilla_service::discarding_ticket;
use multiraft::host::{self, Host, Raft};
use multiraft::{Control, GroupId, NodeId, PeerStatus, ReplicaId, Sending, Status};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// The timeout for a worker to report the status of a replica.
pub(crate) const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// The polling interval of [`status_of`], which polls `STATUS_LOOKS` times.
const STATUS_LOOK: Duration = Duration::from_millis(1);
const STATUS_LOOKS: usize = 20;

/// Starts a leadership transfer for each group that this node leads. Prefers a voter on a `fit` node, and
/// falls back to any `live` node.
pub(crate) fn hand_over(view: &View, host: &Host, live: &BTreeSet<NodeId>, fit: &BTreeSet<NodeId>) {
    for group in view.led_here_with(live) {
        let status = status_of(&host.raft(group));
        if let Some(target) = status
            .and_then(|status| successor(group, &status, fit).or_else(|| successor(group, &status, live)))
        {
            host.intake().order(Control::Transfer {
                group,
                target,
                ticket: discarding_ticket(),
            });
        }
    }
}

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

/// Returns the status of a local replica, blocking the thread briefly. Returns `None` if there is no replica
/// or its worker does not respond in time.
pub(crate) fn status_of(raft: &Raft) -> Option<Status> {
    let state = raft.metrics();
    for _ in 0..STATUS_LOOKS {
        let status = state.borrow().clone();
        if status.is_some() {
            return status;
        }
        // pace: The worker publishes the status in its next turn, which normally takes less than this pause.
        std::thread::sleep(STATUS_LOOK);
    }
    None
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
