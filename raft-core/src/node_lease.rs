//! Lets a quiescent group serve reads and writes without waking up, on the strength of node grants.
//!
//! A follower that quiesces binds itself to the grant of its node, and the leader's lease lasts as long as
//! the grants of a majority. Appends and their acknowledgements then wake no replica. Without heartbeats, the
//! leader depends on [`Replica::review_writes`] to notice a lost append and to announce its commit index.
//! `patience.rs` distinguishes such a loss from a delay.
//!
//! Nothing here has an effect unless the host calls [`Replica::step_with`]. The rules G1 to G4 are those of
//! `docs/internals/raft.md`, which has the safety argument.

use crate::bugs::{self, ExtraBug};
use crate::layout::Packed;
use crate::message::{AppendOutcome, Envelope, Message};
use crate::node_grant::{Grants, NodeGrant, VoterGrants};
use crate::patience::NodeActivity;
use crate::progress::Peer;
use crate::quorum;
use crate::replica::Replica;
use crate::role::{Leader, Role};
use crate::types::{Instant, Membership, NodeId, ReplicaId, Round, Term};
use std::sync::Arc;
use std::time::Duration;

/// A follower's promise to support no other candidate for as long as a grant of its node lasts.
#[derive(Clone, Debug)]
pub(crate) struct Bond {
    leader: ReplicaId,
    term: Term,
    round: Round,
    grant: NodeGrant,
    /// The time at which the follower first tried to wake its leader.
    doubted: Packed<Instant>,
}

impl Bond {
    /// Returns `true` if `envelope` proves that the leader no longer counts on this bond (G4).
    fn is_ended_by(&self, envelope: &Envelope) -> bool {
        let is_later = envelope.term > self.term;
        let is_of_leader = envelope.from == self.leader;
        let is_current = is_of_leader && envelope.term == self.term;
        match envelope.message {
            // The leader drops its node grants before it sends another round (G3). A delayed heartbeat of
            // the bond's round or an earlier one proves nothing.
            Message::Heartbeat { round, .. } => is_later || is_current && round > self.round,
            Message::TimeoutNow => is_later || is_current,
            // A later term has a leader, or a transfer has asked for one, so the old lease has ended.
            Message::Append { .. } | Message::Vote { transfer: true, .. } => is_later,
            // Any replica can campaign while the leader still holds its lease. Only the leader's own campaign
            // proves that it has stepped down.
            Message::PreVote { .. } | Message::Vote { .. } => is_later && is_of_leader,
            _ => false,
        }
    }
}

/// The follower's side.
impl Replica {
    /// Returns the time until which this replica has promised to support no other candidate than its leader.
    #[doc(hidden)]
    pub fn lease_grant_end(&self) -> Instant {
        let bound = self.bond.as_ref().map(|bond| bond.grant.until());
        self.election.lease_granted_until.max(bound.unwrap_or_default())
    }

    /// Binds a follower that has quiesced in `round` (G1). A bond that remains at this point is of the same round or a
    /// later one, so the leader may count on it.
    pub(crate) fn bind(&mut self, leader: ReplicaId, round: Round, grant: NodeGrant) {
        self.bond.get_or_insert(Bond {
            leader,
            term: self.hard.term,
            round,
            grant,
            doubted: Packed::NONE,
        });
    }

    /// Drops the bond if `envelope` ends it.
    pub(crate) fn review_bond(&mut self, envelope: &Envelope) {
        if self.bond.take_if(|bond| bond.is_ended_by(envelope)).is_some() {
            self.end_quiescence();
        }
    }

    /// Returns the activity of the leader's node, or `None` unless this follower has a patient bond.
    pub(crate) fn leader_activity(&self) -> Option<&NodeActivity> {
        self.bond.as_ref()?.grant.activity()
    }

    fn is_bound(&self) -> bool {
        self.bond
            .as_ref()
            .is_some_and(|bond| self.now < bond.grant.until())
    }

    /// Tries to end a bond that prevents an election. Returns the time at which to try the election again, or `None`
    /// if the replica is not bound.
    ///
    /// A leader that is alive wakes up, and its next heartbeat ends the bond. Otherwise the node must withdraw its
    /// grant. That comes second, because it takes the grant from all other groups too.
    pub(crate) fn doubt_bond(&mut self) -> Option<Instant> {
        let now = self.now;
        let interval = self.options.heartbeat_interval;
        let bond = self.bond.as_mut().filter(|bond| now < bond.grant.until())?;
        if now - bond.doubted.get_or_insert(now) >= 2 * interval {
            bond.grant.withdraw();
        }
        let leader = bond.leader;
        self.send_term(leader, Round(0));
        // The grants of all followers expire together, so a random delay must prevent a split vote.
        Some(self.lease_grant_end() + self.election.rng.duration(Duration::ZERO, interval))
    }

    /// Returns `true` if a quiescent replica handles `envelope` without waking up.
    pub(crate) fn rests_through(&self, envelope: &Envelope) -> bool {
        match (&self.role, &envelope.message) {
            _ if envelope.term != self.hard.term => false,
            (Role::Follower(_), Message::Append { .. }) => {
                self.is_bound() || self.leader_activity().is_some()
            }
            (Role::Follower(_), message) => message.is_commit_report() && self.bond.is_some(),
            (Role::Leader(leader), Message::AppendReply(AppendOutcome::Matched { .. })) => {
                leader.unreported.is_some() && leader.resting_peers().any(|peer| peer.id == envelope.from)
            }
            _ => false,
        }
    }
}

/// The leader's side.
impl Replica {
    /// Prepares a leader to append a command. It wakes up unless all its followers stay quiescent.
    pub(crate) fn begin_write(&mut self) {
        // Only a leader that is awake has the heartbeat timer with which it sends its commit index after the delay.
        let may_defer_commit = self.options.commit_delay.is_none();
        let keeps_resting = may_defer_commit && (self.holds_all_grants() || self.postpones_renewal());
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        if !keeps_resting {
            leader.end_quiescence();
        } else if leader.unreported.is_none() {
            leader.unreported = Some(self.log.last().index);
            // The peers' timers run from now on, and their grants show that their nodes have just responded.
            let resting = leader
                .peers
                .iter_mut()
                .filter(|peer| peer.rested.0 == leader.round);
            resting.for_each(|peer| peer.heard = self.now);
        }
    }

    /// Returns `true` if this replica is a quiescent leader with a valid grant for each reachable peer.
    fn holds_all_grants(&self) -> bool {
        let are_valid = |voters: &VoterGrants| {
            voters.is_complete && voters.grants.iter().all(|grant| self.now < grant.until())
        };
        matches!(&self.role, Role::Leader(leader) if leader.rests && leader.voters.as_deref().is_some_and(are_valid))
    }

    /// Returns `true` if the leader skips the round that is due. The peers have nothing to respond to while
    /// it skips rounds, so that time does not count towards the loss of its quorum.
    pub(crate) fn skips_round(&mut self) -> bool {
        let skips = self.awaits_late_rest();
        let Role::Leader(leader) = &mut self.role else {
            return false;
        };
        let has_skipped = leader.skipped_after == Some(leader.round);
        leader.skipped_after = skips.then_some(leader.round);
        for peer in leader.peers.iter_mut().filter(|peer| !peer.is_lost) {
            match (skips, peer.round == leader.round) {
                (true, true) => peer.heard = self.now,
                // The round was probably lost. The peer must agree again before another round is skipped.
                (false, false) if has_skipped => {
                    peer.heard = self.now;
                    peer.rested = Default::default();
                }
                _ => {}
            }
        }
        skips
    }

    /// Returns `true` if an idle or patient leader should wait for the responses to its latest round.
    ///
    /// It quiesces only if all peers agree in its latest round. If responses take longer than a heartbeat
    /// interval, that would never happen, and the heartbeats of many groups could keep their nodes that slow
    /// for good. Peers that have agreed in an earlier round are quiescent, so they miss no heartbeat.
    fn awaits_late_rest(&self) -> bool {
        let Role::Leader(leader) = &self.role else {
            return false;
        };
        let rests_writing = self.may_rest_while_writing();
        let has_agreed = |peer: &Peer| {
            peer.node_grant.is_some()
                && self.has_agreed_in(peer.round, peer, rests_writing)
                && self.now - peer.heard < self.options.election_timeout_min
        };
        let is_recent = |sent: Instant| self.now - sent < 2 * self.options.election_timeout_max;
        let mut reachable = leader.peers.iter().filter(|peer| !peer.is_lost);
        reachable.clone().all(has_agreed)
            && reachable.any(|peer| peer.round < leader.round)
            && leader.rounds.left_at(leader.round).is_some_and(is_recent)
            && leader.reads.is_empty()
            && (rests_writing || self.is_idle())
    }

    /// Wakes a leader that may soon step down. If followers are bound to it, the round that frees them is due at once.
    pub(crate) fn release_followers(&mut self) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        if leader.voters.is_some() {
            leader.heartbeat_at = self.now;
        }
        leader.end_quiescence();
    }

    /// Returns `true` if this leader has appended entries without waking up, and has not reported their commit. The
    /// host must then call [`Replica::review_writes`] once per heartbeat interval.
    #[doc(hidden)]
    pub fn has_unreported_writes(&self) -> bool {
        matches!(&self.role, Role::Leader(leader) if leader.unreported.is_some())
    }

    /// Checks the entries that this leader has appended without waking up.
    ///
    /// If those that it had at the previous call are not durable everywhere, it wakes up. If they are and it has no
    /// newer ones, it passes a [commit report](Message::is_commit_report) for each follower to `report`. The host
    /// may send those without calling [`Replica::ready`].
    ///
    /// A leader whose grants are [patient](crate::internal::GrantResponse::is_patient) wakes up only if an
    /// append is probably lost, or if its disk is hung.
    #[doc(hidden)]
    pub fn review_writes(&mut self, now: Instant, mut report: impl FnMut(NodeId, Envelope)) {
        self.advance_clock(now);
        self.evict();
        let is_patient = self.leads_patiently() && !bugs::is_extra_on(ExtraBug::LateWriteWakesLeader);
        let is_disk_hanging = self.is_disk_hanging();
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let Some(awaited) = leader.unreported else { return };
        let last = self.log.last().index;
        let is_durable =
            self.writes.durable() >= awaited || bugs::is_extra_on(ExtraBug::RestingLeaderIgnoresDisk);
        if !is_durable || leader.resting_peers().any(|peer| peer.matched < awaited) {
            let keeps_up = |peer: &Peer| peer.keeps_up(self.now, &self.options);
            if !is_patient || !is_durable && is_disk_hanging || !leader.resting_peers().all(keeps_up) {
                leader.end_quiescence();
            }
            return;
        }
        leader.unreported = (awaited < last).then_some(last);
        for peer in leader.resting_peers().filter(|_| awaited == last) {
            let envelope = Envelope {
                from: self.id,
                to: peer.id,
                term: self.hard.term,
                message: Message::commit_report(self.marks.commit, self.marks.replicated),
            };
            report(
                self.memberships.member(peer.id).expect("peers are members").node,
                envelope,
            );
        }
    }
}

impl Leader {
    /// Returns the node grants on which a leader that has just quiesced may count (G2). Its membership is not
    /// joint.
    pub(crate) fn collect_grants(&self, own: ReplicaId, membership: &Membership) -> Option<Arc<VoterGrants>> {
        // `needed` describes one majority, and a joint membership needs two (Raft §6).
        assert!(!membership.is_joint(), "G2: a leader rests in {membership}");
        // `needed` counts the leader as a part of the majority, which holds only if it is a voter.
        let sent = self
            .rounds
            .left_at(self.round)
            .filter(|_| membership.is_voter(own))?;
        let voters = self.resting_peers().filter(|peer| membership.is_voter(peer.id));
        let grants = voters.filter_map(|peer| peer.node_grant.clone());
        // If a copy began after the round was sent, the follower may be bound to an earlier grant that has
        // expired. It would then be free to vote during the lease (G2).
        let grants: Grants = grants.filter(|grant| grant.since() <= sent).collect();
        (!grants.is_empty()).then(|| {
            Arc::new(VoterGrants {
                needed: quorum::majority(membership.voters.len()) - 1,
                is_complete: grants.len() == self.resting_peers().count(),
                grants,
            })
        })
    }
}
