//! Passes the liveness of other nodes on to a worker's groups.
//!
//! A group may quiesce ("rest") only with peers whose nodes are monitored, and it must be notified when such
//! a node goes down or comes back. Until [`Worker::watch`] is called, the worker monitors no node and no
//! group quiesces.
//!
//! A leader needs a few rounds of heartbeats to bring a returning replica up to date. If thousands did that at once, their
//! responses would come so late that they would step down. A worker with patient node leases therefore has only
//! [`RETURN_WAKES_MAX`] such leaders awake at once, so a slow node wakes them more slowly. The others keep serving
//! without that replica.

use super::Worker;
use crate::failure_detector::{FailureDetector, Presence};
use crate::limits::{AWAKE_TIMEOUTS, RETURN_WAKES_MAX};
use crate::machine::StateMachine;
use crate::network::RaftNetwork;
use crate::storage::RaftStorage;
use crate::types::{GroupId, Instant, NodeId, ReplicaId};
use crate::wire::GroupMessage;
use raft_core::{Message, Replica};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A worker's view of which other nodes are up, as of its last check.
#[derive(Debug, Default)]
pub(super) struct PeerLiveness {
    detector: Option<Detector>,
    /// The monitored nodes, sorted by ID.
    pub(super) nodes: Vec<(NodeId, Presence)>,
    /// The nodes to which the network reported lost frames in this turn.
    pub(super) unreachable: BTreeSet<NodeId>,
    /// For each node that has come back, the quiescent leaders that have not been notified yet. No list is empty.
    /// A list outlasts a further loss of its node, so that a node that is lost often still reaches every leader.
    returned: BTreeMap<NodeId, Vec<GroupId>>,
    /// The leaders that were woken for such a node and may still be awake, with the time at which they were woken.
    woken: Vec<(GroupId, Instant)>,
}

#[derive(Debug)]
struct Detector {
    shared: Arc<FailureDetector>,
    /// The index of this worker among those that share the failure detector.
    worker: usize,
    /// The time of the next liveness check.
    due: Instant,
}

impl PeerLiveness {
    /// Returns the time of the next liveness check, or `None` if the worker monitors no nodes.
    pub(super) fn due(&self) -> Option<Instant> {
        self.detector.as_ref().map(|detector| detector.due)
    }

    /// Clears the quiescence flag of a heartbeat or heartbeat reply unless the sender's node is known to be
    /// up. A group thus quiesces only if this worker will notice when that node fails.
    pub(super) fn filter_rest(&self, from: NodeId, message: &mut Message) {
        if let Message::Heartbeat { rest, .. } | Message::HeartbeatReply { rests: rest, .. } = message
            && *rest
        {
            *rest = self.is_there(from);
        }
    }

    /// Returns the nodes that went down (`false`) or came back (`true`) since their liveness was `before`, in
    /// the order in which replicas must learn of it.
    fn changes_since(&self, before: &[(NodeId, Presence)]) -> Vec<(NodeId, bool)> {
        let mut changes = Vec::new();
        for &(node, presence) in &self.nodes {
            let known = before.binary_search_by_key(&node, |(node, _)| *node);
            let known = known.map_or(Presence::default(), |at| before[at].1);
            if known.losses != presence.losses {
                changes.push((node, false));
            }
            if presence.is_there && known != presence {
                changes.push((node, true));
            }
        }
        changes
    }

    /// Reports to a replica from another worker what has changed since that worker's view, `before`.
    pub(super) fn report_changes(&self, now: Instant, before: &[(NodeId, Presence)], replica: &mut Replica) {
        for (node, is_there) in self.changes_since(before) {
            if replica.is_resting() || replica.is_leader() {
                set_support(replica, now, node, is_there);
            }
        }
    }

    /// Returns `true` if `node` is down, or if some quiescent leaders have not been notified of its return.
    pub(super) fn is_absent(&self, node: NodeId) -> bool {
        self.returned.contains_key(&node) || is_down(&self.nodes, node)
    }

    /// Reports the returns that are still pending to a replica that leaves this worker.
    pub(super) fn report_returns(&self, now: Instant, replica: &mut Replica) {
        for node in self.returned.keys().filter(|node| !is_down(&self.nodes, **node)) {
            set_support(replica, now, *node, true);
        }
    }

    fn is_there(&self, node: NodeId) -> bool {
        let Some(detector) = &self.detector else {
            return false;
        };
        match self.nodes.binary_search_by_key(&node, |(node, _)| *node) {
            Ok(at) => self.nodes[at].1.is_there,
            Err(_) => {
                detector.shared.watch(node);
                false
            }
        }
    }

    /// Reports to a leader which of its peers are on nodes that are down, so that it can quiesce without
    /// them. Called before the leader's tick.
    pub(super) fn report_lost_peers(&self, now: Instant, own: ReplicaId, replica: &mut Replica) {
        if self.detector.is_none() || !replica.is_leader() {
            return;
        }
        for (member, node) in &replica.membership().nodes {
            if *member != own {
                // The result is ignored. The call starts monitoring a node that has never sent a node
                // heartbeat, which would otherwise never count as down.
                self.is_there(*node);
            }
        }
        for (lost, _) in self.nodes.iter().filter(|(_, presence)| !presence.is_there) {
            set_support(replica, now, *lost, false);
        }
    }
}

impl<S: RaftStorage, N: RaftNetwork, M: StateMachine> Worker<S, N, M> {
    /// Connects the worker to the node's failure detector, which allows its groups to quiesce.
    ///
    /// `number` is the index of this worker among those that share the failure detector. The code that
    /// receives frames must pass the node heartbeats in them to [`FailureDetector::on_heartbeat`].
    ///
    /// Call this even if quiescence is turned off here, as long as another node may have it on. Otherwise
    /// that node's quiescent leaders do not notice when this node returns.
    pub fn watch(&mut self, failure_detector: Arc<FailureDetector>, number: usize) {
        self.node_leases.failure_detector = failure_detector
            .has_node_leases()
            .then(|| Arc::clone(&failure_detector));
        self.liveness.detector = Some(Detector {
            shared: failure_detector,
            worker: number,
            due: self.moment.now,
        });
    }

    /// Sends the node heartbeats that are due, and notifies the groups of nodes that went down or came back.
    /// Does its work once per heartbeat interval, and returns `true` then.
    pub(super) fn check_liveness(&mut self) -> bool {
        let now = self.moment.now;
        let Some(detector) = self
            .liveness
            .detector
            .as_mut()
            .filter(|detector| detector.due <= now)
        else {
            return false;
        };
        let sight = detector.shared.look(detector.worker, now);
        detector.due = sight.due;
        for (to, heartbeat) in sight.heartbeats {
            self.output.sends.heartbeat(to, heartbeat);
            if let Some(envelope) = detector.shared.grant_request(now) {
                let group = GroupId::NODE_LEASES;
                self.output.sends.push(to, GroupMessage { group, envelope });
            }
        }
        let before = std::mem::replace(&mut self.liveness.nodes, sight.nodes);
        for (node, is_there) in self.liveness.changes_since(&before) {
            self.report_presence(node, is_there);
        }
        self.wake_for_returns();
        true
    }

    /// Checks the liveness of the other nodes even if that is not due yet.
    pub(super) fn check_liveness_now(&mut self) {
        if let Some(detector) = &mut self.liveness.detector {
            detector.due = self.moment.now;
        }
        self.check_liveness();
    }

    /// Notifies the leaders that have peers on nodes to which frames were lost, so that they stop pipelining
    /// appends to those peers.
    pub(super) fn report_unreachable(&mut self) {
        let now = self.moment.now;
        while let Some(node) = self.liveness.unreachable.pop_first() {
            for (id, group) in &mut self.groups {
                if !group.replica().is_leader() {
                    continue;
                }
                let nodes = &group.replica().membership().nodes;
                let peers = nodes.iter().filter(|(_, home)| **home == node);
                let peers: Vec<_> = peers.map(|(peer, _)| *peer).collect();
                for peer in peers {
                    let report = |replica: &mut Replica| replica.unreachable(now, peer);
                    self.node_leases.pass(&mut self.busy, (*id, &mut **group), report);
                }
            }
        }
    }

    /// Reports whether `node` is up to every leader and every quiescent replica that has a member on it.
    fn report_presence(&mut self, node: NodeId, is_there: bool) {
        let now = self.moment.now;
        let pending = self.liveness.returned.get(&node);
        let pending: BTreeSet<GroupId> = pending.into_iter().flatten().copied().collect();
        for (id, group) in &mut self.groups {
            let replica = group.replica();
            let is_concerned = replica.is_resting() || replica.is_leader();
            if !is_concerned || members_on(replica, node).next().is_none() {
                continue;
            }
            if is_there && self.node_leases.paces(group) {
                if !pending.contains(id) {
                    self.liveness.returned.entry(node).or_default().push(*id);
                }
            } else {
                let report = |replica: &mut Replica| set_support(replica, now, node, is_there);
                self.node_leases.pass(&mut self.busy, (*id, &mut **group), report);
            }
        }
    }

    /// Notifies the next quiescent leaders of the nodes that have come back.
    fn wake_for_returns(&mut self) {
        let now = self.moment.now;
        let longest = self.options.replica.election_timeout_max * AWAKE_TIMEOUTS;
        self.liveness.woken.retain(|(id, woken)| {
            let replica = self.groups.get(id).map(|group| group.replica());
            now - *woken < longest && replica.is_some_and(|replica| !replica.is_resting())
        });
        let mut room = RETURN_WAKES_MAX - self.liveness.woken.len();
        self.liveness.returned.retain(|node, leaders| {
            if is_down(&self.liveness.nodes, *node) {
                return true;
            }
            let count = room.min(leaders.len());
            room -= count;
            for id in leaders.drain(..count) {
                if let Some(group) = self.groups.get_mut(&id) {
                    let report = |replica: &mut Replica| set_support(replica, now, *node, true);
                    self.node_leases.pass(&mut self.busy, (id, &mut **group), report);
                    self.liveness.woken.push((id, now));
                }
            }
            !leaders.is_empty()
        });
    }

    /// Wakes the quiescent followers of a replica that stops on this node, if they may still regard it as
    /// their leader.
    pub(super) fn wake_followers(&self, replica: &Replica) {
        let may_be_followed = replica.is_leader() || replica.leader().is_none();
        if let Some(detector) = self.liveness.detector.as_ref().filter(|_| may_be_followed) {
            detector.shared.interrupt();
        }
    }
}

/// Returns `true` if `node` is one of the monitored `nodes`, and is down.
fn is_down(nodes: &[(NodeId, Presence)], node: NodeId) -> bool {
    nodes
        .iter()
        .any(|(known, presence)| *known == node && !presence.is_there)
}

fn set_support(replica: &mut Replica, now: Instant, node: NodeId, is_there: bool) {
    let members: Vec<ReplicaId> = members_on(replica, node).collect();
    for peer in members {
        replica.on_support(now, peer, is_there);
    }
}

/// Returns the members of the replica's group that are on `node`. There is usually at most one, but there are
/// two while one replaces the other.
fn members_on(replica: &Replica, node: NodeId) -> impl Iterator<Item = ReplicaId> + '_ {
    let members = replica.membership().nodes.iter();
    members.filter(move |(_, home)| **home == node).map(|(id, _)| *id)
}
