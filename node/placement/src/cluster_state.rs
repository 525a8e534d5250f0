//! The cluster state, which is the input of every placement decision.
//!
//! Nodes send these types to the command line with postcard, so the order of the fields is part of the wire
//! format.

use crate::clients::ClientFacts;
use crate::tenants::TenantRanges;
use crate::usage::BorderWaits;
use flotilla_meta::fault::{self, Fault};
use flotilla_meta::{NodeState, Operation, Settings};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// The nodes, ranges, operations and settings of the cluster, as one node sees them. Serialized fields may only be
/// appended, because older command lines ignore trailing bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterState {
    /// All nodes by ID, including those that have left.
    pub nodes: BTreeMap<u64, Node>,
    /// All ranges by ID. Range 1 is the meta group, which has no keys.
    pub ranges: BTreeMap<u64, Range>,
    /// The operations in flight. A range has at most one.
    pub running: Vec<Operation>,
    /// The placement rules and the balancer's settings.
    pub settings: Settings,
    /// The reason why all moves are suspended, or an empty string if moves are allowed.
    pub hold: String,
    /// The number of replicas on each node that sent a usage report. A removed replica counts until its node
    /// learns of the removal.
    pub held: BTreeMap<u64, u64>,
    /// The number of seconds for which a node must be unreachable to count as lost, so that its replicas are
    /// replaced.
    pub dead_after: u64,
    /// The end of each announced maintenance in milliseconds since 1970, by node. An entry is in force until
    /// the scheduler removes it.
    pub maintenance: BTreeMap<u64, u64>,
    /// The meta group's clock, to which the ends in `maintenance` refer. It is 0 if no maintenance is
    /// announced.
    pub meta_clock: u64,
    /// A health report, for the safety checks of admin requests (`redundancy::verdict`). It
    /// is not serialized.
    #[serde(skip)]
    pub facts: Option<std::sync::Arc<crate::health::Facts>>,
    /// The lock waits that the leaders reported, by range. Only the scheduler needs them, so they are not
    /// serialized.
    #[serde(skip)]
    pub border_waits: BTreeMap<u64, BorderWaits>,
    /// The option `split.bytes` of the node that collected the state.
    pub split_bytes: u64,
    /// For each node whose address a new node has taken over, the ID of that new node (see `succession.rs`). Only
    /// the scheduler needs it, so it is not serialized.
    #[serde(skip)]
    pub successors: BTreeMap<u64, u64>,
    /// The nodes at which the commands of the ranges enter.
    pub clients: ClientFacts,
    /// The ranges of the tenants. [`ClusterState::encode`] appends them, because a node of 0.1.4 sends none.
    #[serde(skip)]
    pub tenants: TenantRanges,
}

/// The value of [`Node::unfit`] for a node whose link is up but which did not answer. This happens because a
/// link stays up for some seconds after the node's process was killed.
pub const NO_ANSWER: &str = "it does not answer";

impl ClusterState {
    /// Serializes the state for the command line.
    pub fn encode(&self) -> Vec<u8> {
        let encoded = if self.tenants == TenantRanges::default() {
            postcard::to_vec(self)
        } else {
            postcard::to_vec(&(self, &self.tenants))
        };
        encoded.expect("plain data always has a byte form")
    }

    /// Decodes the state that a node has sent. Returns `None` if the bytes are invalid.
    pub fn decode(bytes: &[u8]) -> Option<ClusterState> {
        let (mut state, appended): (ClusterState, _) = postcard::take_from_bytes(bytes).ok()?;
        state.tenants = postcard::from_bytes(appended).unwrap_or_default();
        Some(state)
    }

    /// Returns the ID of the range that may be merged into `left`, which is its right neighbour unless a tenant's border
    /// separates them.
    pub(crate) fn mergeable_into(&self, left: u64) -> Option<u64> {
        let next = self.ranges.get(&left)?.next;
        next.filter(|next| !self.tenants.at_borders.contains(next))
    }

    /// Returns `true` if a follower of some range receives enough of its commands to become its leader.
    pub fn has_leader_apart_from_clients(&self) -> bool {
        self.clients.origins.iter().any(|(id, origin)| {
            let is_follower =
                |range: &Range| range.homes.contains(&origin.node) && range.leader != Some(origin.node);
            origin.is_dominant && self.ranges.get(id).is_some_and(is_follower)
        })
    }

    /// Records the announced maintenance. A node in maintenance never counts as lost, so if it is
    /// `Health::Dead`, it becomes `Health::Silent`. `silent_seconds` returns how long a node has been
    /// unreachable.
    pub fn set_maintenance(&mut self, maintenance: BTreeMap<u64, u64>, silent_seconds: impl Fn(u64) -> u64) {
        for (id, node) in &mut self.nodes {
            if node.health == Health::Dead && maintenance.contains_key(id) {
                node.health = Health::Silent(silent_seconds(*id));
            }
        }
        self.maintenance = maintenance;
    }

    /// Returns the time that is left of the node's maintenance, or `None` if none is announced.
    pub fn maintenance_left(&self, node: u64) -> Option<Duration> {
        let end = self.maintenance.get(&node)?;
        Some(Duration::from_millis(end.saturating_sub(self.meta_clock)))
    }
}

/// The membership state, liveness, faults and labels of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// The node's membership state, such as joined, draining or leaving.
    pub state: NodeState,
    /// Whether the node is reachable.
    pub health: Health,
    /// A description of the faults, such as a slow disk or a wrong clock, that make the node unfit to lead
    /// ranges. Empty if there are none.
    pub unfit: String,
    /// The node's labels, as a map from name to value.
    pub labels: BTreeMap<String, String>,
}

impl Node {
    /// Returns `true` if the node's disk is nearly full, so that it accepts no new replicas.
    pub(crate) fn is_full(&self) -> bool {
        fault::parse(&self.unfit).any(|fault| fault == Fault::FullDisk)
    }

    /// Returns `true` if the node has no faults apart from mild ones. Those must not keep replicas from
    /// moving, because an overloaded cluster could then neither repair its ranges nor use a new node.
    pub(crate) fn is_fit_for_replicas(&self) -> bool {
        let faults: u8 = fault::parse(&self.unfit).map(|fault| fault as u8).sum();
        self.unfit == fault::described(faults & fault::MILD)
    }
}

/// The liveness of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Health {
    /// The node is reachable, because this node has a link to it.
    Live,
    /// The node has been unreachable for this many seconds, and may come back.
    Silent(u64),
    /// The node has been unreachable for longer than `placement.dead_after`, so its replicas are replaced.
    Dead,
}

/// The replicas, the leader and the load of a range.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Range {
    /// The generation of the range's descriptor, as recorded in the meta group.
    pub generation: u64,
    /// The IDs of the nodes that have a replica, in ascending order.
    pub homes: Vec<u64>,
    /// The node that leads the range, if one is known.
    pub leader: Option<u64>,
    /// The size of the range's keys and values in bytes, or 0 if it is not known.
    pub bytes: u64,
    /// The moving average of the range's requests per second.
    pub requests: u64,
    /// The ID of the next range in key order, if one starts exactly where this range ends.
    pub next: Option<u64>,
    /// The number of rebalancing moves of this range within the last hour. Repairs do not count.
    pub moves: u32,
    /// The nodes whose replicas are learners, as reported by the range's leader.
    pub learners: Vec<u64>,
    /// The nodes whose replicas an audit has quarantined. Such a replica answers no requests.
    pub barred: Vec<u64>,
    /// The kinds of operations that the scheduler currently holds back for this range.
    pub rest: Rest,
}

/// The backoff state of a range. The scheduler leaves a range alone for a while after an operation, because
/// the operation may have failed for a reason that only the range's leader knows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rest {
    /// Any operation may start.
    #[default]
    None,
    /// Only repairs may start.
    FromBalancing,
    /// No operation may start.
    FromAll,
}

impl Range {
    /// Returns the nodes whose replicas are voters.
    pub(crate) fn voters(&self) -> impl Iterator<Item = u64> + Clone {
        let homes = self.homes.iter().copied();
        homes.filter(|home| !self.learners.contains(home))
    }
}

/// Returns `true` if `node` is live and its replica of `range` is not quarantined.
pub(crate) fn answers(cluster_state: &ClusterState, range: &Range, node: u64) -> bool {
    is_up(cluster_state, node) && !range.barred.contains(&node)
}

/// Returns `true` if `node` is known and draining.
pub(crate) fn is_draining(cluster_state: &ClusterState, node: u64) -> bool {
    let node = cluster_state.nodes.get(&node);
    node.is_some_and(|node| node.state == NodeState::Draining)
}

/// Returns `true` if `node` is known and live.
pub(crate) fn is_up(cluster_state: &ClusterState, node: u64) -> bool {
    let node = cluster_state.nodes.get(&node);
    node.is_some_and(|node| node.health == Health::Live)
}
