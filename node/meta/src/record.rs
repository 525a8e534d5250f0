//! What the meta group remembers: nodes, operations, decisions. Plain data; field order is the format.

use crate::encoding::{group_id, node_id};
use multiraft::{GroupId, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// Where a node is reached, `host:port` each; empty: it does not say.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Addresses {
    /// Nodes and native clients, over QUIC.
    pub quic: String,
    /// Metrics, health and administration.
    pub http: String,
    /// Redis clients.
    pub resp: String,
}

/// A node as it presents itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Its id.
    #[serde(with = "node_id")]
    pub node: NodeId,
    /// Where it is reached.
    pub addresses: Addresses,
    /// What operators say of it; `zone` is where it stands or falls together with others.
    pub labels: BTreeMap<String, String>,
    /// The version of its program.
    pub version: String,
}

impl Member {
    /// A node that was not heard yet.
    pub fn expected(node: NodeId, address: &str) -> Member {
        Member {
            node,
            addresses: Addresses {
                quic: address.to_owned(),
                ..Addresses::default()
            },
            labels: BTreeMap::new(),
            version: String::new(),
        }
    }
}

/// How far a node has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeState {
    /// The cluster was founded with it; it has not joined yet.
    Expected,
    /// It joined with a file of its own.
    Joined,
    /// It joined, and is to lead nothing: somebody wants to stop it for a while.
    Draining,
    /// Its replicas go to other nodes, and none come.
    Leaving,
    /// It has no replicas any more, and cannot come back.
    Left,
}

impl NodeState {
    /// Whether it is to have replicas.
    pub fn serves(self) -> bool {
        matches!(self, NodeState::Joined | NodeState::Draining)
    }
}

impl fmt::Display for NodeState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            NodeState::Expected => "expected",
            NodeState::Joined => "joined",
            NodeState::Draining => "draining",
            NodeState::Leaving => "leaving",
            NodeState::Left => "left",
        })
    }
}

/// A node of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRecord {
    /// How it presented itself last.
    pub member: Member,
    /// The uuid of its state file; None until it joins. It never changes: another file needs another node id.
    pub file: Option<u128>,
    /// How far it has come.
    pub state: NodeState,
    /// When it came to that state (the group clock, milliseconds since 1970).
    pub since: u64,
}

/// What an operation does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OperationKind {
    /// A replica on `node`: first a learner, then, caught up, a voter.
    AddReplica,
    /// A range was split; `node` did it.
    SplitRange,
    /// The replica on `node` ends.
    RemoveReplica,
    /// A replica on `node` takes the place of the one on this node.
    MoveReplica {
        /// Where it is until then.
        #[serde(with = "node_id")]
        from: NodeId,
    },
    /// `node` leads the range.
    TransferLeader,
    /// The range ends, and its left neighbour has its keys.
    MergeRange {
        /// The neighbour.
        #[serde(with = "group_id")]
        into: GroupId,
    },
}

impl OperationKind {
    /// The nodes that have a replica with it and had none, and the other way round.
    pub fn changes(self, node: NodeId) -> (Option<NodeId>, Option<NodeId>) {
        match self {
            OperationKind::AddReplica => (Some(node), None),
            OperationKind::RemoveReplica => (None, Some(node)),
            OperationKind::MoveReplica { from } => (Some(node), Some(from)),
            OperationKind::SplitRange | OperationKind::TransferLeader | OperationKind::MergeRange { .. } => {
                (None, None)
            }
        }
    }
}

impl fmt::Display for OperationKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            OperationKind::AddReplica => "add-replica",
            OperationKind::SplitRange => "split-range",
            OperationKind::RemoveReplica => "remove-replica",
            OperationKind::MoveReplica { .. } => "move-replica",
            OperationKind::TransferLeader => "transfer-leader",
            OperationKind::MergeRange { .. } => "merge-range",
        })
    }
}

/// An operation that somebody wants to begin.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Planned {
    /// What it does.
    pub kind: OperationKind,
    /// To which group.
    #[serde(with = "group_id")]
    pub group: GroupId,
    /// The group's generation that it was planned for.
    pub generation: u64,
    /// On which node.
    #[serde(with = "node_id")]
    pub node: NodeId,
    /// What was known, as text.
    pub inputs: String,
    /// Why this and nothing else.
    pub reason: String,
}

impl Planned {
    /// Returns `true` if the operation moves or removes the replica on `node`.
    pub fn takes_replica_off(&self, node: NodeId) -> bool {
        self.kind.changes(self.node).1 == Some(node)
    }

    /// Returns `true` if the operation changes `group`. A merge changes both of its ranges.
    pub fn involves(&self, group: GroupId) -> bool {
        self.group == group || self.kind == OperationKind::MergeRange { into: group }
    }
}

/// How an operation ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ending {
    /// As planned.
    Done,
    /// It was given up.
    Failed,
    /// An operator took it back.
    Cancelled,
}

/// Where an operation stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OperationState {
    /// Under way.
    Running,
    /// It ended.
    Ended(Ending),
}

impl fmt::Display for OperationState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            OperationState::Running => "running",
            OperationState::Ended(Ending::Done) => "done",
            OperationState::Ended(Ending::Failed) => "failed",
            OperationState::Ended(Ending::Cancelled) => "cancelled",
        })
    }
}

/// An operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operation {
    /// Its id, counted from 1.
    pub id: u64,
    /// What was planned.
    pub planned: Planned,
    /// Where it stands.
    pub state: OperationState,
    /// What it does now, or how it ended, in words.
    pub step: String,
    /// When it began (the group clock, milliseconds since 1970).
    pub begun: u64,
    /// When it came to this step.
    pub changed: u64,
}

impl Operation {
    /// The start of the step of an operation whose new replica does not fit on its node. The node's ID follows.
    /// The step is stored as text, and other nodes match this prefix, so it must not change.
    pub const AWAITS_SPACE: &str = "waiting for disk space on node";

    /// Returns a sentence for commands that wait, if the operation is waiting for disk space.
    pub fn space_remark(&self) -> Option<String> {
        let is_waiting = self.state == OperationState::Running && self.step.starts_with(Self::AWAITS_SPACE);
        is_waiting.then(|| format!("range {} is {}", self.planned.group.0, self.step))
    }

    /// Returns the step for display. The stored step of a finished merge does not name the ranges, and cannot
    /// change because replicas of all versions must write the same row.
    pub fn step_text(&self) -> String {
        match (self.planned.kind, self.state) {
            (OperationKind::MergeRange { into }, OperationState::Ended(Ending::Done)) => {
                format!("range {} was merged into range {}", self.planned.group.0, into.0)
            }
            _ => self.step.clone(),
        }
    }
}

/// What a decision was about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JournalKind {
    /// The cluster was founded.
    Founded,
    /// A node joined, or was refused.
    Join,
    /// Ids were given out, or refused.
    Grant,
    /// A report was refused that says what cannot be.
    Report,
    /// An operation began, was refused, or ended.
    Operation,
    /// An operator said what is to become of a node, or how it is labelled.
    Node,
    /// An operator changed the rules of placement.
    Settings,
}

impl fmt::Display for JournalKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            JournalKind::Founded => "founded",
            JournalKind::Join => "join",
            JournalKind::Grant => "grant",
            JournalKind::Report => "report",
            JournalKind::Operation => "operation",
            JournalKind::Node => "node",
            JournalKind::Settings => "settings",
        })
    }
}

/// A decision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JournalEntry {
    /// Its number, counted from 1.
    pub number: u64,
    /// When (the group clock, milliseconds since 1970).
    pub when: u64,
    /// What it was about.
    pub kind: JournalKind,
    /// Whether what was asked for was done.
    pub granted: bool,
    /// What was known.
    pub inputs: String,
    /// What was decided, and why.
    pub reason: String,
    /// How often the same was decided in a row; `when` is the last time.
    pub times: u64,
}

/// How replicas are placed, for all ranges alike.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// Replicas of a range, in a cluster with as many nodes that may have one.
    pub replicas: u8,
    /// Labels by whose values replicas of a range are kept apart; the first one counts most.
    pub spread: Vec<String>,
    /// Labels that a node must have to get replicas, with these values.
    pub require: BTreeMap<String, String>,
    /// Nothing is moved only to balance. Lost replicas are replaced nevertheless.
    pub is_paused: bool,
    /// With no more ranges than this, none are merged by themselves. 0: nobody has counted yet how many the cluster began with.
    pub ranges: u32,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            replicas: 3,
            spread: vec!["zone".to_owned()],
            require: BTreeMap::new(),
            is_paused: false,
            ranges: 0,
        }
    }
}

impl fmt::Display for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let plural = if self.replicas == 1 { "" } else { "s" };
        write!(f, "{} replica{plural}", self.replicas)?;
        if !self.spread.is_empty() {
            write!(f, ", spread by {}", self.spread.join(" and "))?;
        }
        for (name, value) in &self.require {
            write!(f, ", only where {name} is {value}")?;
        }
        f.write_str(if self.is_paused {
            "; balancing is paused"
        } else {
            ""
        })
    }
}

/// The label that marks a leaving node as declared lost. Nodes that join later, and the command line, learn it from this label.
pub const LOST_LABEL: &str = "declared-lost-by";

/// Returns `true` if the meta group's record of a node says that a recovery declared it lost.
pub fn is_declared_lost(state: NodeState, labels: &BTreeMap<String, String>) -> bool {
    is_out(state) && labels.contains_key(LOST_LABEL)
}

pub fn is_out(state: NodeState) -> bool {
    matches!(state, NodeState::Leaving | NodeState::Left)
}
