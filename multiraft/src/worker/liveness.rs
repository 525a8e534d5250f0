//! What a worker sees of the other nodes, and what that means for its groups: who may rest with whom, and who has to look
//! again. Without [`Worker::watch`] it sees nobody, and no group rests.

use super::{Worker, touch};
use crate::machine::StateMachine;
use crate::neighbours::{Neighbours, Presence};
use crate::network::RaftNetwork;
use crate::storage::RaftStorage;
use crate::types::{Instant, NodeId, ReplicaId};
use raft_core::{Message, Replica};
use std::collections::BTreeSet;
use std::sync::Arc;

/// A worker's view of its neighbours, as old as its last look.
#[derive(Debug, Default)]
pub(super) struct PeerLiveness {
    detector: Option<Detector>,
    /// In the order of their ids.
    nodes: Vec<(NodeId, Presence)>,
    /// The nodes to which the network reported lost frames in this turn.
    pub(super) unreachable: BTreeSet<NodeId>,
}

#[derive(Debug)]
struct Detector {
    neighbours: Arc<Neighbours>,
    /// The number of the worker.
    worker: usize,
    /// When to look again.
    due: Instant,
}

impl PeerLiveness {
    /// When it looks again.
    pub(super) fn due(&self) -> Option<Instant> {
        self.detector.as_ref().map(|detector| detector.due)
    }

    /// A message that speaks of rest is passed on as such only from a node that is there: then this worker will hear of
    /// it when that node is lost.
    pub(super) fn filter_rest(&self, from: NodeId, message: &mut Message) {
        if let Message::Heartbeat { rest, .. } | Message::HeartbeatReply { rests: rest, .. } = message
            && *rest
        {
            *rest = self.is_there(from);
        }
    }

    fn is_there(&self, node: NodeId) -> bool {
        let Some(detector) = &self.detector else {
            return false;
        };
        match self.nodes.binary_search_by_key(&node, |(node, _)| *node) {
            Ok(at) => self.nodes[at].1.is_there,
            Err(_) => {
                detector.neighbours.watch(node);
                false
            }
        }
    }

    /// A leader is about to speak to its peers: it rests without those whose nodes are lost.
    pub(super) fn report_lost_peers(&self, now: Instant, own: ReplicaId, replica: &mut Replica) {
        if self.detector.is_none() || !replica.is_leader() {
            return;
        }
        for (member, node) in &replica.membership().nodes {
            if *member != own {
                self.is_there(*node); // who was never heard is watched from now on, or it would never count as lost
            }
        }
        for (lost, _) in self.nodes.iter().filter(|(_, presence)| !presence.is_there) {
            set_support(replica, now, *lost, false);
        }
    }
}

impl<S: RaftStorage, N: RaftNetwork, M: StateMachine> Worker<S, N, M> {
    /// Groups of this worker may rest from now on. It is worker `number` of those that share `neighbours`, and whoever
    /// delivers frames gives the beats in them to those.
    pub fn watch(&mut self, neighbours: Arc<Neighbours>, number: usize) {
        self.liveness.detector = Some(Detector {
            neighbours,
            worker: number,
            due: self.moment.now,
        });
    }

    /// Once an interval: sends the beats that are due, and tells the groups of whom it lost or found.
    pub(super) fn check_liveness(&mut self) {
        let now = self.moment.now;
        let Some(detector) = self
            .liveness
            .detector
            .as_mut()
            .filter(|detector| detector.due <= now)
        else {
            return;
        };
        let sight = detector.neighbours.look(detector.worker, now);
        detector.due = sight.due;
        for (to, beat) in sight.beats {
            self.output.sends.beat(to, beat);
        }
        let before = std::mem::replace(&mut self.liveness.nodes, sight.nodes);
        for (node, presence) in self.liveness.nodes.clone() {
            let known = before.binary_search_by_key(&node, |(node, _)| *node);
            let known = known.map_or(Presence::default(), |at| before[at].1);
            if known.losses != presence.losses {
                self.report_presence(node, false);
            }
            if presence.is_there && known != presence {
                self.report_presence(node, true);
            }
        }
    }

    /// Peers on nodes to which frames were lost: their replicas here stop pipelining to them.
    pub(super) fn report_unreachable(&mut self) {
        let now = self.moment.now;
        for node in std::mem::take(&mut self.liveness.unreachable) {
            for (id, group) in &mut self.groups {
                if !group.replica().is_leader() {
                    continue;
                }
                let nodes = &group.replica().membership().nodes;
                let peers = nodes.iter().filter(|(_, home)| **home == node);
                let peers: Vec<_> = peers.map(|(peer, _)| *peer).collect();
                for peer in peers {
                    touch(&mut self.busy, *id, group).unreachable(now, peer);
                }
            }
        }
    }

    /// Every group that this concerns hears whether the node is there.
    fn report_presence(&mut self, node: NodeId, is_there: bool) {
        let now = self.moment.now;
        for (id, group) in &mut self.groups {
            let replica = group.replica();
            let is_concerned = replica.is_resting() || replica.is_leader();
            if is_concerned && members_on(replica, node).next().is_some() {
                set_support(touch(&mut self.busy, *id, group), now, node, is_there);
            }
        }
    }

    /// A replica ends here. If it led, as far as its followers know, they must not go on resting.
    pub(super) fn wake_followers(&self, replica: &Replica) {
        let may_be_followed = replica.is_leader() || replica.leader().is_none();
        if let Some(detector) = self.liveness.detector.as_ref().filter(|_| may_be_followed) {
            detector.neighbours.interrupt();
        }
    }
}

fn set_support(replica: &mut Replica, now: Instant, node: NodeId, is_there: bool) {
    let members: Vec<ReplicaId> = members_on(replica, node).collect();
    for peer in members {
        replica.on_support(now, peer, is_there);
    }
}

/// Members of the replica's group that live on `node`: one as a rule, two while one takes the other's place.
fn members_on(replica: &Replica, node: NodeId) -> impl Iterator<Item = ReplicaId> + '_ {
    let members = replica.membership().nodes.iter();
    members.filter(move |(_, home)| **home == node).map(|(id, _)| *id)
}
