//! What the meta group answers, as types and bytes.

use crate::encoding::{self, Described, Undecodable, node_id};
use crate::record::{JournalEntry, NodeRecord, Operation, Settings};
use bytes::Bytes;
use multiraft::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// An answer. Variants are only ever appended: their order is the format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// It was done, or had been.
    Done,
    /// It was not done, and never will be like this.
    Refused(Refused),
    /// Ids from `first` up to, not including, `end`: given to nobody else, ever.
    Block {
        /// The first.
        first: u64,
        /// The first after them.
        end: u64,
    },
    /// What became of a report.
    Reported {
        /// Ranges of it that are in the map now, changed or as they were.
        accepted: u32,
        /// Ids of those that the map knows better.
        refused: Vec<u64>,
    },
    /// The operation has this id.
    Begun(u64),
    /// The nodes.
    NodeList(NodeList),
    /// Part of the map.
    Ranges {
        /// In key order.
        ranges: Vec<KnownRange>,
        /// Where to go on; None: that was all.
        next: Option<Vec<u8>>,
    },
    /// Operations.
    Operations(Vec<Operation>),
    /// Decisions.
    Journal(Vec<JournalEntry>),
    /// The whole at a glance.
    Overview(Box<Overview>),
    /// What moves now, and how replicas are placed.
    Placement(Placement),
    /// Groups that are over, each with the one that has its keys since.
    Merged(Vec<(u64, u64)>),
    /// The end of each announced maintenance in milliseconds since 1970, by node.
    Maintenance(BTreeMap<u64, u64>),
    /// The group's clock as of its last entry, in milliseconds since 1970.
    Clock(u64),
}

/// What whoever moves replicas must know.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    /// Operations under way.
    pub running: Vec<Operation>,
    /// How replicas are placed.
    pub settings: Settings,
    /// Grows with every change of the map.
    pub map_version: u64,
}

/// The nodes of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeList {
    /// Grows with every change of what is below; 0 before the cluster was founded.
    pub version: u64,
    /// None: as in the version that the asker has.
    pub news: Option<News>,
    /// Grows when every leader should report all its ranges.
    pub resync: u64,
    /// Ranges in the map.
    pub ranges: u64,
}

/// What changed in the fleet: all of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct News {
    /// By id.
    pub nodes: Vec<NodeRecord>,
    /// The meta group's own descriptor, as far as it is known.
    pub meta: Option<Described>,
}

/// A range as the map has it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownRange {
    /// Its descriptor.
    pub range: Described,
    /// Who led it when it was reported last; `NodeId(0)`: nobody did yet.
    #[serde(with = "node_id")]
    pub leader: NodeId,
    /// In this term.
    pub term: u64,
}

/// The meta group's state at a glance.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Overview {
    /// In a few numbers.
    pub summary: Summary,
    /// The meta group itself, as it was reported last.
    pub meta: Option<KnownRange>,
    /// All nodes by id.
    pub nodes: Vec<NodeRecord>,
    /// The newest decisions, newest first.
    pub journal: Vec<JournalEntry>,
}

/// The meta group's state in a few numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    /// Whether the cluster was founded.
    pub founded: bool,
    /// Nodes.
    pub nodes: u64,
    /// Ranges in the map.
    pub ranges: u64,
    /// The lowest id that nobody was given.
    pub next_id: u64,
    /// Operations under way.
    pub operations: u64,
    /// The number of the newest decision.
    pub journal: u64,
    /// The version of the fleet.
    pub fleet_version: u64,
    /// Grows with every change of the map.
    pub map_version: u64,
}

/// Why the meta group refuses: deterministic, part of the answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refused {
    /// The bytes are nothing this version understands.
    #[error("not a command or query that this version understands")]
    Undecodable,
    /// Nothing was founded yet.
    #[error("the cluster has not been founded yet; try again in a moment")]
    NotFounded,
    /// Another file holds, or held, this node's id.
    #[error(
        "node {node} is known with another node file: a disk that was lost, emptied or copied comes back as a new node \
             (make a certificate for an unused id, `flotilla cert node --id N`, and join with it)"
    )]
    UsedNode {
        /// The id.
        node: u64,
    },
    /// This file is known under another id.
    #[error(
        "this node file is known as that of node {node}: a copied file cannot join; begin with an empty data directory"
    )]
    UsedFile {
        /// That id.
        node: u64,
    },
    /// No node has this id.
    #[error("node {node} is not known: it must join first")]
    UnknownNode {
        /// The id.
        node: u64,
    },
    /// A text, a list or a number is beyond the limit.
    #[error("{what} is beyond the limit of {most}")]
    Limit {
        /// What.
        what: String,
        /// The limit.
        most: u64,
    },
    /// Descriptors that cannot be true.
    #[error("{0}")]
    Impossible(String),
    /// Another operation is under way in the group.
    #[error("operation {id} is under way in this group; wait for it (flotilla ops wait {id})")]
    Busy {
        /// Its id.
        id: u64,
    },
    /// The group has changed since.
    #[error("the group has generation {known} by now; look at it again and plan anew")]
    Stale {
        /// The generation that is known.
        known: u64,
    },
    /// There is no such operation, or it is forgotten.
    #[error("there is no operation {id}; `flotilla ops ls` lists those that are remembered")]
    NoSuchOperation {
        /// The id that was named.
        id: u64,
    },
    /// The operation has ended already.
    #[error("operation {id} has ended")]
    Ended {
        /// Its id.
        id: u64,
    },
    /// No ids are left.
    #[error("all ids are given out")]
    NoIds,
    /// The node was taken out of the cluster.
    #[error(
        "node {node} has left the cluster for good: to bring the machine back, make a certificate for an unused id \
             (`flotilla cert node --id N`) and start it with an empty data directory and --join"
    )]
    Left {
        /// Its id.
        node: u64,
    },
    /// It does not fit what the range or the node is.
    #[error("{0}")]
    Unfit(String),
    /// The condition of an order no longer holds. The order had no effect, and can be checked again.
    #[error("the cluster changed after the order was checked: {0}")]
    Changed(String),
}

impl Answer {
    /// The bytes to send.
    pub fn encode(&self) -> Bytes {
        encoding::encode(self)
    }

    /// Reads what was sent.
    pub fn decode(bytes: &[u8]) -> Result<Answer, Undecodable> {
        encoding::decode(bytes)
    }
}
