//! Keeps a quiescent group at rest while its nodes are slow, but not while a message of the group is lost.
//!
//! A timer alone cannot distinguish a late message from a lost one. If lateness woke the groups of a busy node, their
//! heartbeats would make that node slower still. So *patient* replicas judge by the [`NodeActivity`] of the other
//! node, to which all their groups contribute:
//!
//! * A leader waits for an acknowledgement until the peer's node has acknowledged a clearly later append, or has
//!   acknowledged nothing for the longest election timeout.
//! * A follower waits longer for the commit of its entries while the leader's node keeps asking for grants.
//! * Both stay at rest for a write although their grants have expired, because only reads need a lease.
//! * A group comes to rest between any two heartbeat rounds, even if it has entries in flight.
//! * A leader stays at rest when a peer's node fails, if the other peers form a quorum with it.
//!
//! A replica is patient only with a [`NodeGrant`](crate::internal::NodeGrant) that its host has made
//! patient, and a leader only if all its followers are. Safety depends on nothing in this module.

use crate::limits::COMMIT_WAIT_TIMEOUTS;
use crate::node_grant::NodeGrant;
use crate::options::Options;
use crate::progress::{Peer, Progress};
use crate::quorum;
use crate::replica::Replica;
use crate::role::{Follower, Role};
use crate::types::{Instant, ReplicaId, Round};
use std::sync::atomic::{AtomicU64, Ordering};

/// The recent signs of life of one other node. They outlast the copies of its grant.
#[derive(Debug, Default)]
pub(crate) struct NodeActivity {
    /// The time at which the node last asked for a grant.
    pub(crate) asked: LatestTime,
    /// The time until which this node holds a grant of that node that has not lapsed recently.
    pub(crate) steady_until: LatestTime,
    /// The time at which the node last acknowledged an append.
    acknowledged: LatestTime,
    /// The time at which the newest of the appends that the node has acknowledged was sent.
    acknowledged_sent: LatestTime,
}

/// A time that several threads may advance.
#[derive(Debug, Default)]
pub(crate) struct LatestTime(AtomicU64);

impl LatestTime {
    fn get(&self) -> Instant {
        Instant(self.0.load(Ordering::Relaxed))
    }

    pub(crate) fn advance(&self, time: Instant) {
        // All inputs of a turn have the same time, so most calls leave the shared cache line unchanged.
        if self.get() < time {
            self.0.fetch_max(time.0, Ordering::Relaxed);
        }
    }
}

impl NodeActivity {
    /// Records that the node has acknowledged an append that was `sent` at that time.
    pub(crate) fn on_acknowledged(&self, now: Instant, sent: Instant) {
        self.acknowledged.advance(now);
        self.acknowledged_sent.advance(sent);
    }

    /// Returns `true` if an unacknowledged append that was `sent` at that time is probably lost.
    ///
    /// Appends to one node are acknowledged roughly in order. The margin allows for nodes with several workers.
    fn is_overdue(&self, now: Instant, sent: Instant, options: &Options) -> bool {
        let is_overtaken = self.acknowledged_sent.get() >= sent + options.election_timeout_min;
        is_overtaken || now - sent.max(self.acknowledged.get()) >= options.election_timeout_max
    }
}

impl Peer {
    /// Returns the activity of the peer's node, or `None` if the peer is not patient.
    pub(crate) fn activity(&self) -> Option<&NodeActivity> {
        self.node_grant.as_ref().and_then(NodeGrant::activity)
    }

    /// Returns `true` if the peer is patient, and receives its entries without the help of heartbeats.
    pub(crate) fn keeps_up(&self, now: Instant, options: &Options) -> bool {
        let Some(activity) = self.activity() else {
            return false;
        };
        let Progress::Replicate(inflight) = &self.progress else {
            return false;
        };
        let is_overdue = |sent| activity.is_overdue(now, sent, options);
        !inflight.is_suspect() && !inflight.oldest_sent().is_some_and(is_overdue)
    }
}

/// The leader's side.
impl Replica {
    /// Records whether a peer that is awake is patient, as its node's `grant` shows. A leader that has never
    /// been idle learns this in no other way. A peer can stop being patient when its node restarts.
    pub(crate) fn note_patience(&mut self, from: ReplicaId, grant: Option<NodeGrant>) {
        if let Role::Leader(leader) = &mut self.role
            && let Some(peer) = leader.peer(from)
        {
            let patient = grant.filter(|grant| grant.activity().is_some());
            if patient.is_some() || peer.activity().is_some() {
                peer.node_grant = patient;
            }
        }
    }

    /// Counts the time that the host needed to notice the failure of the node of `lost` as silence of that peer. A
    /// patient peer has counted as in contact until now, so a writing leader without a quorum would step down late.
    pub(crate) fn backdate_contact(&mut self, lost: ReplicaId) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        if leader.unreported.is_none() {
            return;
        }
        let timeout = u64::try_from(self.options.election_timeout_min.as_nanos()).unwrap_or(u64::MAX);
        let silent_since = Instant(self.now.0.saturating_sub(timeout));
        // The peer's grant counts from the latest round at most, and must not outlast its contact (I11).
        let round_sent = leader.rounds.left_at(leader.round).unwrap_or_default();
        if let Some(peer) = leader.peer(lost).filter(|peer| peer.activity().is_some()) {
            peer.heard = peer.heard.min(silent_since.max(round_sent));
        }
    }

    /// Returns `true` if this replica is a quiescent leader whose quiescent peers are all patient voters.
    pub(crate) fn leads_patiently(&self) -> bool {
        let Role::Leader(leader) = &self.role else {
            return false;
        };
        leader.rests
            && leader.resting_peers().all(|peer| peer.activity().is_some())
            && self.memberships.effective().learners.is_empty()
    }

    /// Returns `true` if this leader should stay at rest for a write although it lacks valid grants. A round
    /// would renew its lease, which is worth the messages only if the new grants are likely to last.
    pub(crate) fn postpones_renewal(&self) -> bool {
        let Role::Leader(leader) = &self.role else {
            return false;
        };
        let mut activities = leader.resting_peers().filter_map(Peer::activity);
        self.leads_patiently() && activities.any(|activity| activity.steady_until.get() <= self.now)
    }

    /// Returns `true` if this replica is a leader that may quiesce with entries in flight.
    pub(crate) fn may_rest_while_writing(&self) -> bool {
        let Role::Leader(leader) = &self.role else {
            return false;
        };
        let mut reachable = leader.peers.iter().filter(|peer| !peer.is_lost).peekable();
        let membership = self.memberships.effective();
        reachable.peek().is_some()
            && reachable.all(|peer| peer.keeps_up(self.now, &self.options))
            && self.options.rests
            && self.options.commit_delay.is_none()
            && self.marks.commit >= leader.first.max(self.memberships.effective_since())
            && !self.is_disk_hanging()
            && leader.transfer.is_none()
            && !membership.is_joint()
            && membership.learners.is_empty()
    }

    /// Keeps a patient leader at rest without the peer `lost`, whose node has failed. Returns `false`, and changes
    /// nothing, if the leader is not patient or needs that peer for its quorum.
    pub(crate) fn rest_without(&mut self, lost: ReplicaId) -> bool {
        let is_patient = self.leads_patiently();
        let Role::Leader(leader) = &mut self.role else {
            return false;
        };
        let remains = |peer: &Peer| peer.id != lost && peer.rested.0 == leader.round;
        let is_there = |id| leader.of_member(id, (self.id, true), remains);
        if !is_patient || quorum::agreed(self.memberships.members(), is_there) != Some(true) {
            return false;
        }
        if let Some(peer) = leader.peer(lost) {
            peer.is_lost = true;
            peer.rested = Default::default();
        }
        if leader.voters.is_some() {
            leader.voters = leader.collect_grants(self.id, self.memberships.effective());
        }
        true
    }
}

/// The follower's side.
impl Replica {
    /// Returns the time at which the election timer of `follower` expires.
    ///
    /// While a patient follower awaits a commit, each request for a grant postpones its timer, up to a limit.
    /// So the failure of the leader's node is noticed as early as with an ordinary timer.
    pub(crate) fn election_deadline(&self, follower: &Follower) -> Instant {
        let awaits_commit = follower.rests && !self.is_committed();
        let Some(activity) = self.leader_activity().filter(|_| awaits_commit) else {
            return follower.deadline;
        };
        // The last request reaches all followers together, so a random delay must prevent a split vote.
        let shortest = self.options.election_timeout_min;
        let delay = follower.timeout().saturating_sub(shortest) / 3;
        let limit = follower.deadline + self.options.election_timeout_max * COMMIT_WAIT_TIMEOUTS;
        (activity.asked.get() + shortest + delay).clamp(follower.deadline, limit)
    }

    /// Returns `true` if this replica is a quiescent, patient follower whose leader's node has asked for a
    /// grant within the shortest election timeout.
    pub(crate) fn is_leader_node_alive(&self) -> bool {
        let is_alive =
            |activity: &NodeActivity| self.now - activity.asked.get() < self.options.election_timeout_min;
        self.is_resting() && self.leader_activity().is_some_and(is_alive)
    }

    /// Wakes the leader of a patient follower whose timer has expired although the leader's node is alive. The report
    /// of a commit was probably lost. Returns `true` if the follower now waits for a heartbeat instead of campaigning.
    pub(crate) fn remind_leader(&mut self) -> bool {
        let Some(leader) = self.leader().filter(|_| self.is_leader_node_alive()) else {
            return false;
        };
        self.end_quiescence();
        self.send_term(leader, Round(0));
        self.set_election_deadline(self.now + self.options.election_timeout_max);
        true
    }
}
