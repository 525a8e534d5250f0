//! Groups without work rest: nobody sends anything, and no deadline runs. Heartbeats prove for one group that its members hear
//! each other; while groups rest, the host proves it once for all groups of two nodes (multiraft's `neighbours.rs`).
//!
//! * A heartbeat that finds everything committed and durable asks its receiver to rest. A follower that holds all of it does, and
//!   says so. Once every peer said so in one round, the leader rests, too. Silent peers whose nodes are lost are left out, so a
//!   dead node keeps no group awake.
//! * **While a replica rests, its timeouts stand still.** Afterwards they go on from where they stood. So a leader at rest counts
//!   as being in contact, followers at rest stay loyal to it, and a group that wakes needs no special rules. Pledges and leases
//!   do run out meanwhile. Safety never depends on who rests: to believe wrongly that a node is there costs an election, never a
//!   write or a stale read.
//! * Any message or request ends the rest of a leader; a message of its leader, or a read of its own, ends that of a follower.
//!   Both end when the host loses the other's node. A replica that is awake and hears no leader asks for votes again and again,
//!   which wakes the leader. So a group whose members disagree about the rest, because a message was lost, wakes as a whole.

use crate::bugs::{self, Bug};
use crate::progress::Peer;
use crate::quorum;
use crate::replica::Replica;
use crate::role::{Leader, Role};
use crate::types::{Index, ReplicaId, Round};
use std::time::Duration;

impl Replica {
    /// True while it waits for nothing, as its group is silent.
    pub fn is_resting(&self) -> bool {
        match &self.role {
            Role::Follower(follower) => follower.rests,
            Role::PreCandidate(_) | Role::Candidate(_) => false,
            Role::Leader(leader) => leader.rests,
        }
    }

    /// Something happens: deadlines run again from where they stood.
    pub(crate) fn stir(&mut self) {
        match &mut self.role {
            Role::Follower(follower) => follower.rests = false,
            Role::PreCandidate(_) | Role::Candidate(_) => {}
            Role::Leader(leader) => leader.stir(),
        }
    }

    /// Time passed over a replica at rest.
    pub(crate) fn pass_over(&mut self, slept: Duration) {
        match &mut self.role {
            Role::Follower(follower) => {
                follower.contact = follower.contact.map(|contact| contact + slept);
                follower.deadline = follower.deadline + slept;
            }
            Role::PreCandidate(_) | Role::Candidate(_) => {}
            Role::Leader(leader) => {
                leader.heartbeat_at = leader.heartbeat_at + slept;
                let round = leader.round;
                let resting = leader.peers.iter_mut().filter(|peer| peer.rested.0 == round);
                resting.for_each(|peer| peer.heard = peer.heard + slept);
            }
        }
    }

    /// A leader with nothing to do but to be there.
    pub(crate) fn is_idle(&self) -> bool {
        let Role::Leader(leader) = &self.role else {
            return false;
        };
        self.options.rests
            && self.is_all_settled(self.marks.commit)
            && !self.is_disk_hanging()
            && leader.transfer.is_none()
            && !self.memberships.effective().is_joint()
    }

    /// Our log ends at `commit`, durably.
    fn is_all_settled(&self, commit: Index) -> bool {
        let last = self.log.last().index;
        commit == last && self.marks.commit == last && self.writes.durable() == last
    }

    /// The leader, whose commit index is `commit`, asks us to rest. False: something is missing here, or somebody waits.
    pub(crate) fn lie_down(&mut self, commit: Index) -> bool {
        let may_rest = self.options.rests
            && self.is_all_settled(commit)
            && !self.is_stateless
            && self.installing.is_none()
            && !self.asking.is_waited_for();
        match &mut self.role {
            Role::Follower(follower) if may_rest && follower.matched == commit => follower.rests = true,
            _ => return false,
        }
        true
    }

    /// A peer answered `round`; if it rests, and so does everybody, we do.
    pub(crate) fn note_rest(&mut self, from: ReplicaId, round: Round, matched: Index, rests: bool) {
        if !rests {
            return;
        }
        if let Role::Leader(leader) = &mut self.role
            && let Some(peer) = leader.peer(from)
        {
            peer.rested = (round, matched);
        }
        self.rest_if_others_do();
    }

    /// A leader rests once everybody else does who is there.
    pub(crate) fn rest_if_others_do(&mut self) {
        let rests = self.is_idle() && self.do_others_rest();
        if let Role::Leader(leader) = &mut self.role {
            leader.rests = rests;
        }
    }

    fn do_others_rest(&self) -> bool {
        let Role::Leader(leader) = &self.role else {
            return false;
        };
        let now = (leader.round, self.log.last().index);
        let rests = |peer: &Peer| peer.rested == now;
        let is_out = |peer: &Peer| peer.is_lost && self.now - peer.heard >= self.options.election_timeout_max;
        let is_there = |id| leader.of_member(id, (self.id, true), rests);
        leader.reads.is_empty()
            && leader.peers.iter().all(|peer| rests(peer) || is_out(peer))
            && quorum::agreed(self.memberships.members(), is_there) == Some(true)
    }

    /// The host lost the node of `peer`, or hears it again.
    pub(crate) fn heed_support(&mut self, peer: ReplicaId, is_there: bool) {
        if bugs::is_on(Bug::SleepsThroughLoss) {
            return;
        }
        if let Role::Leader(leader) = &mut self.role {
            heed_peer(leader, peer, is_there);
        } else if self.is_resting() && self.leader() == Some(peer) && !is_there {
            self.lose_leader();
        }
    }

    /// All followers of a node lose it at once. They campaign one after the other, and before who still has its timeout
    /// to wait out.
    fn lose_leader(&mut self) {
        let spread = self.options.election_timeout_max - self.options.election_timeout_min;
        let wait = self.rng.duration(Duration::ZERO, spread) + self.options.campaign_delay;
        if let Role::Follower(follower) = &mut self.role {
            follower.rests = false;
            follower.contact = None;
            follower.deadline = self.now + wait;
        }
    }
}

/// News of a member's node end the leader's rest: who is back may lack something, and who is gone may leave no quorum.
fn heed_peer(leader: &mut Leader, peer: ReplicaId, is_there: bool) {
    if let Some(peer) = leader.peer(peer)
        && peer.is_lost == is_there
    {
        peer.is_lost = !is_there;
        leader.stir();
    }
}

impl Leader {
    /// Its rest ends, and what the others said of theirs is void: somebody may have ended his.
    pub(crate) fn stir(&mut self) {
        if std::mem::take(&mut self.rests) {
            let peers = self.peers.iter_mut();
            peers.for_each(|peer| peer.rested = (Round(0), Index(0)));
        }
    }
}
