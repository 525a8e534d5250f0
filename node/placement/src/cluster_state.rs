//! What is known when it is decided where replicas and leaders belong. Plain data; field order is the format in which it is sent.

use flotilla_meta::fault::{self, Fault};
use flotilla_meta::{NodeState, Operation, Settings};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// The cluster, as somebody sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterState {
    /// By id, also those that left.
    pub nodes: BTreeMap<u64, Node>,
    /// By id. Range 1 is the meta group, which has no keys.
    pub ranges: BTreeMap<u64, Range>,
    /// Operations under way, at most one in a range.
    pub running: Vec<Operation>,
    /// How replicas are placed.
    pub settings: Settings,
    /// Why nothing may be moved now; empty: it may.
    pub hold: String,
    /// How many replicas nodes say that they have, of those that answered. One that was removed counts until it knows.
    pub held: BTreeMap<u64, u64>,
    /// Seconds of silence after which a node counts as lost.
    pub dead_after: u64,
    /// The end of each announced maintenance in milliseconds since 1970, by node. An entry is in force until
    /// the scheduler removes it. Sent after the other fields: see [`ClusterState::encode`].
    #[serde(skip)]
    pub maintenance: BTreeMap<u64, u64>,
    /// The meta group's clock, to which the ends in `maintenance` refer. It is 0 if no maintenance is announced.
    #[serde(skip)]
    pub meta_clock: u64,
    /// A survey of the cluster's health, for the safety checks of orders (`redundancy::verdict`). It is not sent with the picture.
    #[serde(skip)]
    pub facts: Option<std::sync::Arc<crate::health::Facts>>,
}

/// The value of [`Node::unfit`] for a node that has a link but did not answer. A link outlives a killed
/// process by seconds.
pub const NO_ANSWER: &str = "it does not answer";

impl ClusterState {
    /// Returns the bytes for the command line. Newer fields follow the original format, because older command
    /// lines ignore trailing bytes.
    pub fn encode(&self) -> Vec<u8> {
        postcard::to_stdvec(&(self, &self.maintenance, self.meta_clock))
            .expect("plain data always has a byte form")
    }

    /// Decodes the picture of a node of this or an older version. Returns `None` if the bytes are invalid.
    pub fn decode(bytes: &[u8]) -> Option<ClusterState> {
        let (mut cluster_state, rest): (ClusterState, _) = postcard::take_from_bytes(bytes).ok()?;
        if !rest.is_empty() {
            (cluster_state.maintenance, cluster_state.meta_clock) = postcard::from_bytes(rest).ok()?;
        }
        Some(cluster_state)
    }

    /// Records the announced maintenance. A node in maintenance never counts as lost, only as silent for
    /// `silent_seconds`.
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

/// A node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// What is to become of it.
    pub state: NodeState,
    /// Whether it is there.
    pub health: Health,
    /// Why it should lead nothing, besides its state: its disk or its clock; empty: it may.
    pub unfit: String,
    /// By name.
    pub labels: BTreeMap<String, String>,
}

impl Node {
    /// Returns `true` if its disk is nearly full, so that it takes no new replica.
    pub(crate) fn is_full(&self) -> bool {
        fault::parse(&self.unfit).any(|fault| fault == Fault::FullDisk)
    }
}

/// Whether a node is there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Health {
    /// There is a link to it.
    Live,
    /// Not heard for so many seconds. It may come back.
    Silent(u64),
    /// Silent for longer than `placement.dead_after`: its replicas are replaced.
    Dead,
}

/// A range.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Range {
    /// As the meta group knows it.
    pub generation: u64,
    /// Nodes with a replica, in the order of their ids.
    pub homes: Vec<u64>,
    /// The node that leads it, if one does.
    pub leader: Option<u64>,
    /// Bytes of its keys and values, as far as they are known.
    pub bytes: u64,
    /// Requests per second, averaged over the last seconds.
    pub requests: u64,
    /// The range that begins where this one ends, if one does.
    pub next: Option<u64>,
    /// How often it was moved within the last hour only to balance.
    pub moves: u32,
    /// Homes whose replicas do not vote, as its leader says.
    pub learners: Vec<u64>,
    /// Homes whose replicas an audit has barred: they answer nothing.
    pub barred: Vec<u64>,
    /// What the scheduler leaves undone for the moment.
    pub rest: Rest,
}

/// A range is left alone for a while after something was tried: that may have failed for a reason that only its leader knows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rest {
    /// Anything may be begun.
    #[default]
    None,
    /// Only what must be.
    FromBalancing,
    /// Nothing.
    FromAll,
}

impl Range {
    /// Homes whose replicas vote.
    pub(crate) fn voters(&self) -> impl Iterator<Item = u64> + Clone {
        let homes = self.homes.iter().copied();
        homes.filter(|home| !self.learners.contains(home))
    }
}

/// Whether the range's replica on the node is there.
pub(crate) fn answers(cluster_state: &ClusterState, range: &Range, node: u64) -> bool {
    is_up(cluster_state, node) && !range.barred.contains(&node)
}

/// Whether the node is there.
pub(crate) fn is_up(cluster_state: &ClusterState, node: u64) -> bool {
    let node = cluster_state.nodes.get(&node);
    node.is_some_and(|node| node.health == Health::Live)
}
