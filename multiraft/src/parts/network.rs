//! A node's network: links to nodes that were admitted, and on them frames, snapshots and calls.

use super::Cause;
use crate::bulk::BulkSink;
use crate::network::RaftNetwork;
use crate::types::NodeId;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// A network that is not open yet.
pub trait Network {
    /// Names the cluster: a disk that was made in another one is refused.
    fn cluster(&self) -> [u8; 16];
    /// Where others reach this node. It tells them.
    fn address(&self, node: NodeId) -> Result<String, Cause>;
    /// Nodes that the program named, and where they are. These addresses count more than what the nodes say of themselves.
    fn peers(&self) -> BTreeMap<NodeId, String>;
    /// How long it takes at most until a running node that knows this one has called it.
    fn calling_time(&self) -> Duration;
    /// Begins to listen, and to keep links to the caller's peers.
    fn open(self, caller: Caller, arrivals: Arc<dyn Arrivals>) -> Result<Arc<dyn OpenNetwork>, Cause>;
}

/// Who opens a network.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Caller {
    /// The node.
    pub node: NodeId,
    /// Counts its starts.
    pub incarnation: u64,
    /// For [`Arrivals::admit`] on every other node.
    pub introduction: Vec<u8>,
    /// The nodes that it knows already, and where they are.
    pub peers: BTreeMap<NodeId, String>,
}

/// Takes the answer to a call. Must not block.
pub type Answer = Box<dyn FnOnce(Result<Bytes, CallFault>) + Send>;

/// Why a call has no answer.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CallFault {
    /// It certainly did not arrive, for this reason.
    NotSent(String),
    /// It may have arrived.
    Lost,
}

/// An open network.
pub trait OpenNetwork: RaftNetwork {
    /// Keeps a link to this node from now on, or tells where it is now.
    fn set_peer(&self, node: NodeId, address: &str);
    /// Ends the link to this node.
    fn remove_peer(&self, node: NodeId);
    /// Delivers up to [`PAYLOAD_BYTES_MAX`](crate::limits::PAYLOAD_BYTES_MAX) at most once. `answer` is called once in any case. Never blocks.
    fn call(&self, to: NodeId, payload: Bytes, answer: Answer);
    /// Ends all links. When this returns, nothing arrives any more, and the address is free.
    fn close(&self);
}

/// Why a node gets no link.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rejection {
    /// For both sides' logs.
    pub words: String,
    /// It never will: the network calls [`Arrivals::rejected`] on that node.
    pub is_final: bool,
}

/// What an open network calls. `from` is always the node as the network authenticated it. Snapshots go to the [`BulkSink`]. No call
/// blocks, unless it says so.
pub trait Arrivals: BulkSink {
    /// May there be a link? Asked on both sides before anything else of it is delivered, also about a node that is no peer yet: if it is
    /// admitted, `set_peer` follows. May write a small file.
    fn admit(&self, node: NodeId, introduction: &[u8]) -> Result<(), Rejection>;
    /// Why this node gets no link, whatever it says.
    fn banned(&self, node: NodeId) -> Option<Rejection>;
    /// A link came up.
    fn linked(&self, node: NodeId);
    /// A frame.
    fn frame(&self, from: NodeId, frame: Bytes);
    /// Frames of entries to this node were dropped, because too many wait.
    fn congested(&self, node: NodeId);
    /// A call. If `reply` is dropped, the caller hears [`CallFault::Lost`].
    fn call(&self, from: NodeId, payload: Bytes, reply: Box<dyn FnOnce(Bytes) + Send>);
    /// Another node has rejected this one finally. It stops, and its disk starts no more. May write a small file.
    fn rejected(&self, why: String);
    /// The network is lost for good: the node stops.
    fn lost(&self, why: String);
}
