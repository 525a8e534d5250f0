//! What a replica knows of its group's members, as applied: who they are, who spoke to it, who left and may not know. What follows
//! for replicas that begin or end is in `worker::lifecycle`.

use crate::limits::{
    DEPARTED_MAX, GONE_ASKS_MAX, GONE_INTERVAL, GONE_INTERVAL_MAX, LONELY_PATIENCE, STRANGERS_MAX,
};
use crate::types::{Instant, Membership, NodeId, ReplicaId};
use raft_core::{Envelope, Message};
use std::collections::BTreeMap;

/// The members of a group, for one replica of it.
#[derive(Debug)]
pub(crate) struct Members {
    /// That replica.
    id: ReplicaId,
    applied: Membership,
    home: Option<NodeId>,
    standing: Standing,
    /// When it last heard anything.
    last_heard: Instant,
    /// Members that said something to this replica: they need not be told that they are.
    heard: Vec<ReplicaId>,
    /// Left the group, and are not known to be gone.
    departed: BTreeMap<ReplicaId, Departed>,
    /// Where replicas live that spoke to this one and are in no membership it knows: a log that lags may be asked
    /// for its vote by a newer member.
    non_members: BTreeMap<ReplicaId, NodeId>,
}

/// A replica's part in the membership: asked for in every visit, and so not looked up there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Standing {
    Outside,
    Learner,
    /// Of either half, and no learner next.
    Voter,
}

impl Standing {
    fn of(replica: ReplicaId, membership: &Membership) -> Standing {
        match membership.nodes.contains_key(&replica) {
            false => Standing::Outside,
            true if membership.learners.contains(&replica) => Standing::Learner,
            true => Standing::Voter,
        }
    }
}

/// A replica that is no member any more, and may not know.
#[derive(Clone, Copy, Debug)]
struct Departed {
    node: NodeId,
    /// How often it was told.
    asks: u32,
    /// When it is to be told next.
    next: Instant,
}

impl Departed {
    fn asked(&mut self, now: Instant) {
        let wait = GONE_INTERVAL * (1 << self.asks.min(16));
        self.next = now + wait.min(GONE_INTERVAL_MAX);
        self.asks += 1;
    }
}

/// Whether this may be the first that its receiver hears of a group.
pub(crate) fn may_be_first_contact(message: &Message) -> bool {
    matches!(
        message,
        Message::Heartbeat { .. } | Message::PreVote { .. } | Message::Vote { .. }
    )
}

impl Members {
    pub(crate) fn new(id: ReplicaId, applied: Membership) -> Members {
        Members {
            id,
            home: applied.nodes.get(&id).copied(),
            standing: Standing::of(id, &applied),
            applied,
            last_heard: Instant(0),
            heard: Vec::new(),
            departed: BTreeMap::new(),
            non_members: BTreeMap::new(),
        }
    }

    /// The membership, as applied.
    pub(crate) fn applied(&self) -> &Membership {
        &self.applied
    }

    /// The state reflects this membership now. Who was in the one before and is not in this left for good: ids are never
    /// used again. Absence alone says nothing: a replica that waits to be added is in none. True: this replica left.
    pub(crate) fn follow(&mut self, next: Membership, now: Instant) -> bool {
        self.home = next.nodes.get(&self.id).copied().or(self.home);
        self.standing = Standing::of(self.id, &next);
        let before = std::mem::replace(&mut self.applied, next);
        let here = &self.applied.nodes;
        let mut has_left = false;
        for (replica, node) in before.nodes.into_iter().filter(|(id, _)| !here.contains_key(id)) {
            has_left |= replica == self.id;
            let (asks, next) = (0, now);
            if replica != self.id && self.departed.len() < DEPARTED_MAX {
                self.departed.insert(replica, Departed { node, asks, next });
            }
        }
        self.heard.retain(|id| here.contains_key(id));
        has_left
    }

    /// The node this replica lives on, as the last membership said that had it; None: it was never a member.
    pub(crate) fn home(&self) -> Option<NodeId> {
        self.home
    }

    /// This replica is in the group.
    pub(crate) fn has_this(&self) -> bool {
        self.standing != Standing::Outside
    }

    /// Remembers that `replica` spoke from `node`, so that it can be answered.
    pub(crate) fn on_non_member(&mut self, replica: ReplicaId, node: NodeId) {
        if self.non_members.len() >= STRANGERS_MAX && !self.non_members.contains_key(&replica) {
            self.non_members.clear();
        }
        self.non_members.insert(replica, node);
    }

    /// The node of a replica that spoke and is no member.
    pub(crate) fn node_of_non_member(&self, replica: ReplicaId) -> Option<NodeId> {
        self.non_members.get(&replica).copied()
    }

    /// A member spoke.
    pub(crate) fn on_heard(&mut self, replica: ReplicaId, now: Instant) {
        self.last_heard = now;
        let is_news = !self.heard.contains(&replica) && !self.has_heard_all();
        if is_news && self.applied.nodes.contains_key(&replica) {
            self.heard.push(replica);
        }
    }

    /// Every member spoke to this replica: nobody need be introduced.
    fn has_heard_all(&self) -> bool {
        self.heard.len() + 1 >= self.applied.nodes.len()
    }

    /// Members to which these messages are the first that they need understand, and their nodes: each the only one on its node.
    pub(crate) fn unheard(&self, messages: &[Envelope]) -> BTreeMap<ReplicaId, NodeId> {
        if self.has_heard_all() {
            return BTreeMap::new();
        }
        let nodes = &self.applied.nodes;
        let is_alone = |node: NodeId| nodes.values().filter(|home| **home == node).count() == 1;
        let first = messages
            .iter()
            .filter(|envelope| may_be_first_contact(&envelope.message));
        let unheard = first.filter(|envelope| !self.heard.contains(&envelope.to));
        let homes = unheard.filter_map(|envelope| Some((envelope.to, *nodes.get(&envelope.to)?)));
        homes.filter(|(_, node)| is_alone(*node)).collect()
    }

    /// The node of a replica says that it is not there, and if `is_final` that it never will be. True when it was one that
    /// left: it is known to be gone now.
    pub(crate) fn on_absent(&mut self, node: NodeId, replica: ReplicaId, is_final: bool) -> bool {
        if self.applied.nodes.get(&replica) == Some(&node) {
            self.heard.retain(|heard| *heard != replica);
            // One that can never be there need not be introduced.
            self.heard.extend(is_final.then_some(replica));
            return false;
        }
        let is_known = |departed: &Departed| departed.node == node;
        let is_gone = is_final && self.departed.get(&replica).is_some_and(is_known);
        is_gone && self.departed.remove(&replica).is_some()
    }

    /// Those that left and are to be told so now, by a leader.
    pub(crate) fn ask_departed(&mut self, now: Instant) -> Vec<(ReplicaId, NodeId)> {
        let mut recipients = Vec::new();
        let due = self
            .departed
            .iter_mut()
            .filter(|(_, departed)| departed.next <= now);
        for (replica, departed) in due {
            departed.asked(now);
            recipients.push((*replica, departed.node));
        }
        self.departed.retain(|_, departed| departed.asks <= GONE_ASKS_MAX);
        recipients
    }

    /// When the first of them is to be told again.
    pub(crate) fn departed_at(&self) -> Option<Instant> {
        self.departed.values().map(|departed| departed.next).min()
    }

    /// Whom a replica asks that hears nobody.
    pub(crate) fn ask_others(&mut self, now: Instant) -> Vec<(ReplicaId, NodeId)> {
        self.last_heard = now;
        let others = self.applied.nodes.iter().filter(|(id, _)| **id != self.id);
        others.map(|(id, node)| (*id, *node)).collect()
    }

    /// Who has a state and no vote does not campaign when it hears nobody, and so would never hear that it left: when it asks.
    pub(crate) fn membership_check_at(&self, has_state: bool) -> Option<Instant> {
        let has_no_vote = match self.standing {
            Standing::Voter => false,
            Standing::Learner => true,
            Standing::Outside => has_state,
        };
        has_no_vote.then(|| self.last_heard + LONELY_PATIENCE)
    }
}
