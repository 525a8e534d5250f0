//! The replicas on this node as their workers see them, and handing over the groups that this node leads.

use crate::service::unheard;
use crate::view::View;
use multiraft::host::{self, Host, Raft};
use multiraft::{Control, GroupId, NodeId, PeerStatus, ReplicaId, Sending, Status};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// How long a worker may take to tell the state of a replica.
pub(crate) const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// How often, and how many times, to look for a status that was asked for.
const STATUS_LOOK: Duration = Duration::from_millis(1);
const STATUS_LOOKS: usize = 20;

/// Asks a voter on one of the live nodes to lead each group that this node leads: on a fit one, where there is any.
pub(crate) fn hand_over(view: &View, host: &Host, live: &BTreeSet<NodeId>, fit: &BTreeSet<NodeId>) {
    for group in view.led_here_with(live) {
        let status = status_of(&host.raft(group));
        if let Some(target) = status
            .and_then(|status| successor(group, &status, fit).or_else(|| successor(group, &status, live)))
        {
            host.intake().order(Control::Transfer {
                group,
                target,
                ticket: unheard(),
            });
        }
    }
}

/// A voter on one of these nodes that has all that it can have. Groups choose differently: nobody gets all leaderships of a node.
pub fn successor(group: GroupId, status: &Status, nodes: &BTreeSet<NodeId>) -> Option<ReplicaId> {
    let is_fit = |peer: &&PeerStatus| {
        let home = status.membership.nodes.get(&peer.id);
        let is_voter = status.membership.voters.contains(&peer.id);
        is_voter && peer.sending == Sending::Pipeline && home.is_some_and(|home| nodes.contains(home))
    };
    let fit: Vec<ReplicaId> = status.peers.iter().filter(is_fit).map(|peer| peer.id).collect();
    let at = group.0.checked_rem(fit.len() as u64)?;
    fit.get(at as usize).copied()
}

/// The state of a group's replica on this node: None when there is none, or its worker is slow to tell.
pub(crate) fn status_of(raft: &Raft) -> Option<Status> {
    let state = raft.metrics();
    for _ in 0..STATUS_LOOKS {
        let status = state.borrow().clone();
        if status.is_some() {
            return status;
        }
        std::thread::sleep(STATUS_LOOK); // pace: a turn takes less
    }
    None
}

/// What a replica's worker says of it until then: None when there is no replica, or its worker is slow to tell.
pub(crate) async fn told(state: Option<watch::Receiver<host::Metrics>>, until: Instant) -> Option<Status> {
    let mut state = state?;
    let known = tokio::time::timeout_at(until.into(), state.wait_for(Option::is_some));
    known.await.ok()?.ok()?.clone()
}
