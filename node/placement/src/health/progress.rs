//! Decides from samples of a leader's status which of its replicas have caught up.
//!
//! The number of missing entries does not distinguish lag from load. A follower of a busy range always lacks
//! some entries, and a few large ones may take minutes to send. So the first sample fixes a target, the end
//! of the leader's log, and a replica is current once it has stored that much. The caller decides how long it
//! keeps sampling.

use super::facts::{ReplicaState, Replicas};
use multiraft::{Index, Membership, ReplicaId, RoleKind, Sending, Status, Term};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The progress of a range's replicas towards a fixed position in the leader's log.
#[derive(Clone, Debug)]
pub struct Progress {
    term: Term,
    membership: Membership,
    target: Index,
    silence_max: Duration,
    behind: BTreeMap<ReplicaId, ReplicaState>,
}

impl Progress {
    /// Takes the first sample of a leader's `status`. Returns `None` if the replica does not lead. A follower
    /// that has not answered for longer than `silence_max` does not count as caught up, whatever it has
    /// stored.
    pub fn start(status: &Status, silence_max: Duration) -> Option<Progress> {
        if status.role != RoleKind::Leader {
            return None;
        }
        let members = status.membership.nodes.keys();
        let mut progress = Progress {
            term: status.hard_state.term,
            membership: status.membership.clone(),
            target: status.last.index,
            silence_max,
            behind: members.map(|id| (*id, ReplicaState::Lagging)).collect(),
        };
        progress.compare(status);
        Some(progress)
    }

    /// Takes another sample of the leader's `status`, and starts again if the term or the membership has
    /// changed. Returns `None` if the replica no longer leads.
    pub fn update(mut self, status: &Status) -> Option<Progress> {
        let is_same = status.hard_state.term == self.term && status.membership == self.membership;
        if !is_same || status.role != RoleKind::Leader {
            return Progress::start(status, self.silence_max);
        }
        self.compare(status);
        Some(self)
    }

    fn compare(&mut self, status: &Status) {
        if status.durable >= self.target {
            self.behind.remove(&status.id);
        }
        for peer in &status.peers {
            let Some(state) = self.behind.get_mut(&peer.id) else {
                continue;
            };
            *state = match peer.sending {
                Sending::Snapshot => ReplicaState::Snapshot,
                _ if peer.silent > self.silence_max => ReplicaState::Silent,
                _ if peer.matched < self.target => ReplicaState::Lagging,
                _ => ReplicaState::Current,
            };
        }
        self.behind.retain(|_, state| *state != ReplicaState::Current);
    }

    /// Returns `true` if a voter on one of the `linked` nodes is still behind, so that another sample of the
    /// leader's status could show that it has caught up.
    pub fn is_pending(&self, linked: impl Fn(u64) -> bool) -> bool {
        // Learners are promoted in pairs. So with an even number of replicas, a learner may only be waiting
        // for a second learner, and its progress then matters as a voter's does.
        let has_idle_learner = self.membership.nodes.len().is_multiple_of(2);
        self.behind.iter().any(|(id, state)| {
            let is_learner = self.membership.learners.contains(id);
            let counts = !is_learner || (has_idle_learner && *state == ReplicaState::Lagging);
            counts && self.membership.nodes.get(id).is_some_and(|node| linked(node.0))
        })
    }

    /// Returns the leader's term.
    pub fn term(&self) -> u64 {
        self.term.0
    }

    /// Returns the state of each replica according to the samples of the leader's status so far.
    pub fn replicas(&self) -> Replicas {
        let membership = &self.membership;
        let home = |id: &ReplicaId| membership.nodes.get(id).map(|node| node.0);
        let homes = |ids: &BTreeSet<ReplicaId>| ids.iter().filter_map(home).collect::<BTreeSet<u64>>();
        let voters = homes(&membership.voters);
        let outgoing = homes(&membership.outgoing);
        let learners = &(&homes(&membership.learners) - &voters) - &outgoing;
        // A node has two replicas while one replaces the other. The one that votes then stands for the node.
        let votes = |id: &ReplicaId| membership.voters.contains(id) || membership.outgoing.contains(id);
        let behind = self.behind.iter().filter_map(|(id, state)| {
            let node = home(id)?;
            (votes(id) || learners.contains(&node)).then_some((node, *state))
        });
        Replicas {
            behind: behind.collect(),
            voters,
            outgoing,
            learners,
        }
    }
}
