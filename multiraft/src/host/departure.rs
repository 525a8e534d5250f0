//! Transfers the leaderships of a node that is stopping, and retries until they are gone or the time is up.
//!
//! A first attempt can fail because the worker is busy, no follower has caught up yet, the target has just failed, or a
//! message is lost. A balancer can also move a leadership back to this node. Each group that is left over would serve
//! no requests until its followers notice the stop and elect a leader.

use super::raft::{Metrics, Rafts};
use crate::event::Control;
use crate::types::{AnswerSink, GroupId, Instant, NodeId, Outcome, ReplicaId, Term, Ticket};
use crate::worker::Clock;
use raft_core::{PeerStatus, Sending, Status};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// The time after which the node stops although it still leads groups. It grows by `TIMEOUT_PER_GROUP` for each group.
const TIMEOUT: Duration = Duration::from_secs(3);
const TIMEOUT_PER_GROUP: Duration = Duration::from_millis(1);
/// The number of attempts that one pass begins. Thousands of simultaneous elections could overload the other nodes.
const GROUPS_PER_PASS: usize = 16;
/// The pause before the next look at a group that has no suitable follower yet.
const CATCH_UP_PAUSE: Duration = Duration::from_millis(50);
/// The number of terms in which the node hands over one group. If all nodes stop together, they would otherwise pass it
/// around until the timeout.
const TERMS_MAX: u32 = 2;

/// The other nodes to which a leadership can go.
#[derive(Debug)]
pub struct TargetNodes {
    /// The nodes to which this node has a link.
    pub live: BTreeSet<NodeId>,
    /// Those of the `live` nodes that are suitable leaders.
    pub fit: BTreeSet<NodeId>,
    /// Whether further nodes may soon turn out to be live, so that a group without a live voter should wait.
    pub may_grow: bool,
}

/// The attempts to transfer the leadership of one group.
#[derive(Debug, Default)]
struct TransferAttempts {
    /// The latest term in which this node has led the group, and the number of such terms.
    term: Term,
    terms: u32,
    /// The number of transfers that were ordered.
    count: usize,
    /// The time before which no further attempt starts in this term.
    due: Option<Instant>,
    /// Whether the last status showed no other voter on a live node.
    has_no_voter: bool,
    /// The subscription to the replica's status, while an attempt waits for it.
    status: Option<watch::Receiver<Metrics>>,
}

impl TransferAttempts {
    /// Records that this node leads in `term`. Returns `true` if it should still wait for the group.
    fn observe(&mut self, term: Term) -> bool {
        if term != self.term {
            self.term = term;
            self.terms += 1;
            self.due = None;
        }
        self.terms <= TERMS_MAX && !self.has_no_voter
    }

    /// Returns the target of the next transfer, or `None` if no follower is ready. Voters on fit nodes come first, and
    /// each attempt takes the next voter, because the link to a failed node stays up for seconds.
    fn next_target(&mut self, group: GroupId, status: &Status, nodes: &TargetNodes) -> Option<ReplicaId> {
        let membership = &status.membership;
        let mut homes = membership
            .voters
            .iter()
            .filter_map(|voter| membership.nodes.get(voter));
        self.has_no_voter = !nodes.may_grow && !homes.any(|home| nodes.live.contains(home));
        let mut targets = successors(group, status, &nodes.fit);
        targets.extend(successors(group, status, &(&nodes.live - &nodes.fit)));
        let (target, _) = targets[self.count.checked_rem(targets.len())?];
        self.count += 1;
        Some(target)
    }
}

/// The leadership transfers of a node that is stopping.
pub struct Departure {
    rafts: Rafts,
    /// The time after which a leader abandons a transfer.
    transfer_timeout: Duration,
    /// The time at which the node gives up, once the first pass has counted its groups.
    deadline: Option<Instant>,
    attempts: BTreeMap<GroupId, TransferAttempts>,
}

impl Departure {
    /// The time for which the caller should pause between two passes.
    pub const INTERVAL: Duration = Duration::from_millis(5);

    /// Prepares the transfers. `transfer_timeout` is the longest election timeout.
    pub fn new(rafts: Rafts, transfer_timeout: Duration) -> Departure {
        Departure {
            rafts,
            transfer_timeout,
            deadline: None,
            attempts: BTreeMap::new(),
        }
    }

    /// Makes one pass over the groups that this node leads, given with their terms, and starts the transfers that are
    /// due. Returns `true` if the node should make another pass, and `false` if it should stop now. Never blocks.
    pub fn pass(&mut self, led: impl IntoIterator<Item = (GroupId, Term)>, nodes: &TargetNodes) -> bool {
        let now = self.rafts.intake().clock().now();
        let mut awaited = BTreeSet::new();
        for (group, term) in led {
            if self.attempts.entry(group).or_default().observe(term) {
                awaited.insert(group);
            }
        }
        if awaited.is_empty() {
            return false;
        }
        let groups = u32::try_from(awaited.len()).unwrap_or(u32::MAX);
        if now
            >= *self
                .deadline
                .get_or_insert(now + TIMEOUT + TIMEOUT_PER_GROUP * groups)
        {
            tracing::warn!(
                groups,
                "stopping with groups that no other node has taken over, so they must elect a leader"
            );
            return false;
        }
        self.start_transfers(&awaited, nodes, now);
        true
    }

    fn start_transfers(&mut self, awaited: &BTreeSet<GroupId>, nodes: &TargetNodes, now: Instant) {
        let mut due: Vec<_> = self
            .attempts
            .iter_mut()
            .filter(|(group, attempts)| awaited.contains(group) && attempts.due <= Some(now))
            .collect();
        due.sort_by_key(|(_, attempts)| attempts.due);
        let mut begun = 0;
        for (&group, attempts) in due {
            // An attempt that waits for a busy worker does not count, so that it delays no other group.
            if attempts.status.is_none() {
                if begun == GROUPS_PER_PASS {
                    continue;
                }
                begun += 1;
            }
            let subscription = attempts
                .status
                .get_or_insert_with(|| self.rafts.of(group).metrics());
            let Some(status) = subscription.borrow().clone() else {
                continue; // The worker publishes the status in its next turn.
            };
            attempts.status = None;
            attempts.due = Some(now + CATCH_UP_PAUSE);
            if let Some(target) = attempts.next_target(group, &status, nodes) {
                // A leader rejects another target until its first tick after the timeout.
                attempts.due = Some(now + self.transfer_timeout * 5 / 4);
                let ticket = Ticket {
                    sink: Arc::new(IgnoredOutcome),
                    number: 0,
                };
                self.rafts.intake().order(Control::Transfer {
                    group,
                    target,
                    ticket,
                });
            }
        }
    }
}

impl std::fmt::Debug for Departure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Departure({} groups)", self.attempts.len())
    }
}

/// The sink for the outcome of a transfer. The next passes show whether the leadership has moved.
struct IgnoredOutcome;

impl AnswerSink for IgnoredOutcome {
    fn answer(&self, _number: u64, _outcome: Outcome) {}
}

/// Returns the voters on `nodes` that are replicating normally, in the order in which a transfer should try them. The
/// order depends on the group ID, so that one node does not receive all leaderships.
pub fn successors(group: GroupId, status: &Status, nodes: &BTreeSet<NodeId>) -> Vec<(ReplicaId, NodeId)> {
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{EntryId, Index, Membership};
    use raft_core::RoleKind;

    /// Returns the status of a leader on node 1, whose followers on nodes 2 and 3 are in the state `sending`.
    fn status(sending: Sending) -> Status {
        let peer = |id| PeerStatus::new(ReplicaId(id), Index(1), sending);
        let membership = Membership::of_voters((1..=3).map(|id| (ReplicaId(id), NodeId(id))));
        let mut status = Status::new(ReplicaId(1), RoleKind::Leader, membership);
        status.leader = Some(ReplicaId(1));
        status.last = EntryId::new(1, 1);
        status.durable = Index(1);
        status.commit = Index(1);
        status.applied = Index(1);
        status.peers = [2, 3].map(peer).into();
        status
    }

    fn nodes(live: &[u64], fit: &[u64]) -> TargetNodes {
        TargetNodes {
            live: live.iter().copied().map(NodeId).collect(),
            fit: fit.iter().copied().map(NodeId).collect(),
            may_grow: false,
        }
    }

    #[test]
    fn attempts_wait_for_a_follower_and_then_take_the_voters_in_turn() {
        let mut attempts = TransferAttempts::default();
        let nodes = nodes(&[2, 3], &[3]);
        let mut target = |sending| {
            attempts
                .next_target(GroupId(2), &status(sending), &nodes)
                .map(|id| id.0)
        };
        assert_eq!(target(Sending::Probe), None);
        assert_eq!([Sending::Pipeline; 3].map(target), [Some(3), Some(2), Some(3)]);
        assert!(attempts.observe(Term(1)));
    }

    #[test]
    fn a_group_without_another_live_voter_does_not_delay_the_stop() {
        let mut attempts = TransferAttempts::default();
        let target = attempts.next_target(GroupId(2), &status(Sending::Pipeline), &nodes(&[4], &[4]));
        assert_eq!((target, attempts.observe(Term(1))), (None, false));
    }

    #[test]
    fn a_leadership_that_returns_is_handed_over_once_more() {
        let mut attempts = TransferAttempts::default();
        assert!(attempts.observe(Term(1)));
        attempts.due = Some(Instant(1));
        assert!(attempts.observe(Term(3)) && attempts.due.is_none());
        assert!(!attempts.observe(Term(5)));
    }
}
