//! The writes of the meta group's log: types and their encoding. What they do is in `apply.rs`.

use crate::condition::Condition;
use crate::encoding::{self, Described, Undecodable, group_id, node_id};
use crate::record::{Ending, JournalKind, Member, NodeState, OperationKind, Planned, Settings};
use bytes::Bytes;
use flotilla_kv::feature_level::{BASE_LEVEL, FENCING_LEVEL, PLACEMENT_LEVEL};
use multiraft::{GroupId, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A write. Variants are only ever appended: their order is the format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// The cluster begins with these nodes and ranges, the meta group's descriptor among them. Answers `Done`; does
    /// nothing once it was done.
    Bootstrap {
        /// Nodes that are expected to join.
        nodes: Vec<Member>,
        /// Descriptors of all groups.
        ranges: Vec<Described>,
    },
    /// A node joins, or joins again with the same file. Answers `Done`.
    Join {
        /// The uuid of its state file.
        file: u128,
        /// How it presents itself.
        member: Member,
    },
    /// A node that is known presents itself anew. Answers `Done`.
    Update(Member),
    /// A node wants ids that nobody was given before, for groups and replicas. Answers `Block`.
    Grant {
        /// The node.
        #[serde(with = "node_id")]
        node: NodeId,
        /// How many, up to `limits::GRANT_IDS_MAX`.
        count: u64,
    },
    /// The leaders on a node report their ranges. Answers `Reported`.
    Report {
        /// The node, which leads them.
        #[serde(with = "node_id")]
        node: NodeId,
        /// Up to `limits::REPORT_RANGES_MAX`.
        ranges: Vec<Reported>,
    },
    /// Asks every node to report all ranges that it leads. Answers `Done`.
    Resync,
    /// An operation begins, unless one is under way in the same group or its generation is another by now. Answers
    /// `Begun`.
    Begin(Planned),
    /// An operation takes a step. Answers `Done`.
    Progress {
        /// The operation.
        id: u64,
        /// What it does now.
        step: String,
    },
    /// An operation ends. Answers `Done`, also when it had ended like that.
    End {
        /// The operation.
        id: u64,
        /// How.
        ending: Ending,
        /// Why.
        reason: String,
    },
    /// Something was done that needed nobody's leave: it is written down as an operation that has ended. Answers `Begun`.
    Record {
        /// What it was.
        planned: Planned,
        /// What became of it.
        step: String,
    },
    /// An operator, or what carries out his wish, says what is to become of a node. Answers `Done`.
    SetNode {
        /// The node.
        #[serde(with = "node_id")]
        node: NodeId,
        /// What it is from now on.
        state: NodeState,
        /// Why.
        reason: String,
    },
    /// Labels of a node, in the place of those that it says itself. Answers `Done`.
    Label {
        /// The node.
        #[serde(with = "node_id")]
        node: NodeId,
        /// By name; None: what the node says counts again.
        labels: BTreeMap<String, Option<String>>,
    },
    /// How replicas are placed from now on. Answers `Done`.
    Configure(Settings),
    /// A group is over: its left neighbour has absorbed it, and its replicas may go. Answers `Done`.
    Merged {
        /// The group.
        #[serde(with = "group_id")]
        group: GroupId,
        /// The neighbour.
        #[serde(with = "group_id")]
        into: GroupId,
    },
    /// Something is not done that an operator wants, or that should be. It was weighed elsewhere, and is only written into the journal.
    /// Answers `Done`.
    Decline {
        /// What it was about.
        kind: JournalKind,
        /// What was wanted, and what was known.
        inputs: String,
        /// Why not.
        reason: String,
    },
    /// The cluster has so many ranges: `Settings::ranges`, unless that is set already. Answers `Done`.
    CountRanges(u32),
    /// Applies an order only if the state that it was checked against still holds. Answers what the order
    /// answers, or `Refused::Changed`.
    Conditional {
        /// The state that the order was checked against.
        condition: Condition,
        /// The encoded order. It is not a nested `Command`, so that no input makes the decoder recurse.
        order: Vec<u8>,
    },
    /// Drains a node and announces maintenance, during which its replicas are not replaced. Replaces an
    /// earlier announcement. Answers `Done`.
    Maintain {
        /// The node.
        #[serde(with = "node_id")]
        node: NodeId,
        /// The duration from now on, up to `limits::MAINTENANCE_MS_MAX`.
        milliseconds: u64,
    },
    /// Ends a node's maintenance and its drain, if the announced time is over. Answers `Done`.
    EndMaintenance {
        /// The node.
        #[serde(with = "node_id")]
        node: NodeId,
    },
    /// Cancels a node's decommission, and the operations that take replicas off the node. Answers `Done`.
    Stay {
        /// The node.
        #[serde(with = "node_id")]
        node: NodeId,
    },
}

/// A range as its leader reports it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reported {
    /// Its descriptor.
    pub range: Described,
    /// The term in which the reporter leads it.
    pub term: u64,
}

impl Command {
    /// The rules that all nodes must have before it is proposed.
    pub fn feature_level(&self) -> u16 {
        let is_new = match self {
            Command::Conditional { .. }
            | Command::Maintain { .. }
            | Command::EndMaintenance { .. }
            | Command::Stay { .. } => return FENCING_LEVEL,
            Command::Begin(Planned { kind, .. })
            | Command::Record {
                planned: Planned { kind, .. },
                ..
            } => !matches!(kind, OperationKind::AddReplica | OperationKind::SplitRange),
            Command::End { ending, .. } => *ending == Ending::Cancelled,
            Command::SetNode { .. }
            | Command::Label { .. }
            | Command::Configure(_)
            | Command::Decline { .. }
            | Command::CountRanges(_)
            | Command::Merged { .. } => true,
            _ => false,
        };
        if is_new { PLACEMENT_LEVEL } else { BASE_LEVEL }
    }

    /// Whether a client may send it for an operator. The others are what nodes tell of themselves.
    pub fn is_order(&self) -> bool {
        matches!(
            self,
            Command::Begin(_)
                | Command::End { .. }
                | Command::SetNode { .. }
                | Command::Label { .. }
                | Command::Configure(_)
                | Command::Decline { .. }
                | Command::Conditional { .. }
                | Command::Maintain { .. }
                | Command::Stay { .. }
        )
    }

    /// Returns `true` for the orders that older command lines send without their condition.
    pub fn needs_condition(&self) -> bool {
        matches!(
            self,
            Command::Begin(_) | Command::SetNode { .. } | Command::Label { .. } | Command::Configure(_)
        )
    }

    /// Returns a command that applies this order only if `condition` holds.
    pub fn only_if(&self, condition: Condition) -> Command {
        Command::Conditional {
            condition,
            order: self.encode().to_vec(),
        }
    }

    /// The bytes for the log.
    pub fn encode(&self) -> Bytes {
        encoding::encode(self)
    }

    /// Reads the bytes of a log entry.
    pub fn decode(bytes: &[u8]) -> Result<Command, Undecodable> {
        encoding::decode(bytes)
    }
}
