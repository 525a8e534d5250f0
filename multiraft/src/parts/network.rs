//! Defines the traits for a node's network, which carries frames, snapshots and calls over links to admitted
//! nodes.

use super::{Cause, Metric};
use crate::bulk::BulkSink;
use crate::network::RaftNetwork;
use crate::types::NodeId;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// A network that is configured but not yet open.
///
/// An implementation must keep these rules:
///
/// * A frame of up to 32 MiB arrives complete and unchanged, or not at all. Frames on one lane arrive in
///   order for the lifetime of a link.
/// * Each side of a link calls [`Arrivals::admit`] **before it delivers anything**.
/// * A call is delivered **at most once**. It may be reported as `NotSent` only if the request certainly did
///   not arrive, because the library then resends the write.
/// * Snapshots require `send_bulk`, which must not delay frames.
pub trait Network {
    /// Returns the ID of the cluster. The storage rejects a disk that was created for another cluster.
    fn cluster(&self) -> [u8; 16];
    /// Returns the address that this node, whose ID is `node`, advertises to other nodes.
    ///
    /// # Errors
    ///
    /// Returns an error if the network's configuration is invalid for this node.
    fn address(&self, node: NodeId) -> Result<String, Cause>;
    /// Returns the peer addresses that the application configured. They take precedence over the addresses
    /// that the peers advertise.
    fn peers(&self) -> BTreeMap<NodeId, String>;
    /// Returns the longest time that a running node which knows this node can take to connect to it.
    fn calling_time(&self) -> Duration;
    /// Starts listening and maintaining links to the peers in `caller`. Incoming traffic is delivered to
    /// `arrivals`.
    ///
    /// # Errors
    ///
    /// Returns an error if the network cannot start, for example because its address is in use.
    fn open(self, caller: Caller, arrivals: Arc<dyn Arrivals>) -> Result<Arc<dyn OpenNetwork>, Cause>;
    /// Returns `true` if the network runs as tasks on the program's runtime. The default is `false`.
    ///
    /// Workers on that runtime then send the frames that have waited for an fsync, so that the storage wakes it
    /// only once. The builder rejects such a network together with a `CustomStorage`.
    fn shares_runtime(&self) -> bool {
        false
    }
}

/// The identity and known peers of the node that opens a network.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Caller {
    /// The ID of the node.
    pub node: NodeId,
    /// The node's incarnation, which increases with every start.
    pub incarnation: u64,
    /// The bytes that the network must pass to [`Arrivals::admit`] on every other node.
    pub introduction: Vec<u8>,
    /// The addresses of the peers that the node already knows.
    pub peers: BTreeMap<NodeId, String>,
}

/// A callback that receives the reply to a call, or the reason why there is none. It must not block.
pub type Answer = Box<dyn FnOnce(Result<Bytes, CallFault>) + Send>;

/// The reason why a call failed without a reply.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CallFault {
    /// The request definitely did not reach the other node. The text gives the reason.
    NotSent(String),
    /// The request may have reached the other node, so its outcome is unknown.
    Lost,
}

/// A running network, which adds peer management and calls to [`RaftNetwork`].
pub trait OpenNetwork: RaftNetwork {
    /// Starts maintaining a link to `node`, or updates its address if it is already a peer.
    fn set_peer(&self, node: NodeId, address: &str);
    /// Closes the link to `node` and stops maintaining it.
    fn remove_peer(&self, node: NodeId);
    /// Sends a request of up to [`PAYLOAD_BYTES_MAX`](crate::limits::PAYLOAD_BYTES_MAX) bytes to node `to`,
    /// which receives it at most once. Never blocks, and calls `answer` exactly once.
    fn call(&self, to: NodeId, payload: Bytes, answer: Answer);
    /// Returns the figures of the links. Must not block. The default implementation returns none.
    fn metrics(&self) -> Vec<Metric> {
        Vec::new()
    }
    /// Closes all links. After this returns, nothing more is delivered and the address is free.
    fn close(&self);
}

/// The reason why a node is refused a link.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rejection {
    /// A description of the reason, for the logs of both nodes.
    pub words: String,
    /// Whether the rejection is permanent. If so, the network must call [`Arrivals::rejected`] on the
    /// rejected node.
    pub is_final: bool,
}

/// The callbacks through which an open network delivers traffic and events to its node.
///
/// `from` is always the sender as authenticated by the network. Snapshots are delivered through [`BulkSink`].
/// No method blocks unless its documentation says so.
pub trait Arrivals: BulkSink {
    /// Decides whether a link to `node` is allowed. This method may block to write a small file.
    ///
    /// The network must call it on both sides before it delivers anything else from the link. It must also
    /// call it for a node that is not a peer yet. If that node is admitted, a call of `set_peer` follows.
    ///
    /// # Errors
    ///
    /// Returns the rejection if the link must be refused.
    fn admit(&self, node: NodeId, introduction: &[u8]) -> Result<(), Rejection>;
    /// Returns the rejection for `node` if it is banned regardless of its introduction.
    fn banned(&self, node: NodeId) -> Option<Rejection>;
    /// Reports that a link to `node` came up.
    fn linked(&self, node: NodeId);
    /// Delivers a frame of Raft messages from node `from`.
    fn frame(&self, from: NodeId, frame: Bytes);
    /// Reports that frames with entries for `node` were dropped because the send queue was full.
    fn congested(&self, node: NodeId);
    /// Delivers a request from node `from`. If `reply` is dropped without being called, the sender gets
    /// [`CallFault::Lost`].
    fn call(&self, from: NodeId, payload: Bytes, reply: Box<dyn FnOnce(Bytes) + Send>);
    /// Reports that a peer has rejected this node permanently. The node stops, and refuses to start on this
    /// disk again. This method may block to write a small file.
    fn rejected(&self, why: String);
    /// Reports that the network has failed permanently, which stops the node.
    fn lost(&self, why: String);
}
