//! The messages that a node exchanges with other nodes before it belongs to a cluster.

use crate::meta::NodeRecord;
use crate::meta::encoding::Described;
use flotilla_client::Client;
use serde::{Deserialize, Serialize};

/// What a node needs to know of a cluster that it has joined.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Welcome {
    /// What all its nodes introduce themselves with.
    pub(crate) origin: u32,
    /// Its nodes.
    pub(crate) nodes: Vec<NodeRecord>,
    /// Where the meta group lives.
    pub(crate) meta: Described,
}

/// A question to a node that belongs to no cluster. It is sent as JSON in `Request::Inquire`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "ask", rename_all = "camelCase")]
pub(crate) enum Question {
    /// Asks only for the node's ID.
    Identify,
    /// Asks the node to support this candidate.
    Support { candidate: u64 },
}

/// The answer to a [`Question`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Vote {
    pub(super) node: u64,
    /// The node that it supports, which is itself if it is a candidate.
    pub(super) supports: Option<u64>,
}

/// Returns the answer of a node that belongs to no cluster, or `None` if there is no such answer.
pub(super) async fn ask(client: &Client, question: Question) -> Option<Vote> {
    serde_json::from_slice(&client.inquire(&encode(question)).await.ok()?).ok()
}

pub(super) fn encode(question: Question) -> Vec<u8> {
    serde_json::to_vec(&question).expect("plain data always has a JSON form")
}
