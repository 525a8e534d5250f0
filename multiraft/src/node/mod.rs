//! The high-level API for running a replicated state machine.
//!
//! A [`Builder`] creates a [`Node`] from a storage, a network and a [`Machine`]. The node provides a [`Raft`]
//! handle for each group.
//!
//! ```
//! use multiraft::node::{Builder, Context, Machine};
//! use multiraft::testing::{MemDisk, MemNetwork};
//! use multiraft::{GroupId, NodeId};
//!
//! #[derive(serde::Serialize, serde::Deserialize)]
//! struct Counter(i64);
//!
//! impl Machine for Counter {
//!     type Command = i64;
//!     type Answer = i64;
//!     type Query = ();
//!     type Found = i64;
//!
//!     fn apply(&mut self, more: i64, _: &mut Context<'_>) -> i64 {
//!         self.0 = self.0.wrapping_add(more);
//!         self.0
//!     }
//!
//!     fn query(&self, (): (), _: &Context<'_>) -> i64 {
//!         self.0
//!     }
//! }
//!
//! # #[tokio::main] async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let node = Builder::new(NodeId(1), MemDisk::default(), MemNetwork::new(), |_| Counter(0)).start()?;
//! let raft = node.raft(GroupId(1));
//! raft.found([NodeId(1)]).await?;
//! assert_eq!(raft.write(42).await?, 42);
//! # Ok(()) }
//! ```
//!
//! For a real server, replace the in-memory parts with `store_redb::Directory` and `transport_quic::Quic`.
//!
//! | topic | source files |
//! |---|---|
//! | writing a command | `raft.rs`, `routing.rs`, `shared.rs`, then `host` and `adapter.rs` |
//! | starting a node | `builder.rs`, `roster.rs`, `links.rs` |
//! | bootstrapping a group and changing its members | `founding.rs`, `members.rs` |

mod adapter;
mod background;
mod builder;
mod calls;
mod codec;
mod error;
mod founding;
mod inspect;
mod links;
mod machine;
mod members;
mod metrics;
mod options;
mod raft;
mod roster;
mod routing;
mod shared;
#[cfg(test)]
mod tests;

pub use crate::parts::Cause;
pub use adapter::Adapter;
pub use builder::Builder;
pub use codec::{decode, encode};
pub use error::{Error, StartError};
pub use machine::{Context, Machine};
pub use members::Members;
pub use options::Options;
pub use raft::Raft;

use crate::counters::Counters;
use crate::host::Host;
use crate::types::{GroupId, NodeId};
use metrics::Tallies;
use shared::Shared;
use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::sync::Arc;

/// A running node with all its groups.
///
/// Dropping the node stops it, and blocks until its storage is closed and its network address is free.
#[must_use = "a node stops when it is dropped"]
pub struct Node<M> {
    shared: Arc<Shared>,
    /// The node's workers. This is `None` only while the node is being dropped.
    host: Option<Host>,
    tallies: Arc<Tallies>,
    machine: PhantomData<fn() -> M>,
}

impl<M: Machine> Node<M> {
    /// Returns this node's ID.
    pub fn id(&self) -> NodeId {
        self.shared.id
    }

    /// Returns a handle to `group`, whether or not this node has a replica of it.
    pub fn raft(&self, group: GroupId) -> Raft<M> {
        Raft::new(Arc::clone(&self.shared), group)
    }

    /// Returns the groups that have a replica on this node.
    pub fn groups(&self) -> Vec<GroupId> {
        self.shared.living.lock().keys().copied().collect()
    }

    /// Returns the other nodes that this node knows, with their addresses.
    pub fn peers(&self) -> BTreeMap<NodeId, String> {
        self.shared.roster.peers()
    }

    /// Returns the size in bytes of the largest encoded command that the logs of all known nodes accept.
    pub fn command_bytes_max(&self) -> usize {
        self.shared.roster.payload_bytes_max()
    }

    /// Returns each worker's counters since the node started.
    pub fn metrics(&self) -> Vec<Counters> {
        self.tallies.read()
    }

    /// Removes `node` from the cluster permanently. No node dials it afterwards, and if it connects, it is
    /// rejected and stops.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Invalid`] if `node` is this node, is unknown, or is still a member of a group whose
    /// leader is reachable. Returns [`Error::Unavailable`] if another reachable replica still lists it as a
    /// member at the timeout, or if the roster cannot be written. Returns [`Error::Stopped`] if this node has
    /// stopped.
    pub async fn forget(&self, node: NodeId) -> Result<(), Error> {
        self.shared.forget(node).await
    }

    /// Waits until the node stops by itself, and returns the reason.
    ///
    /// A node stops if its disk is not the one that its peers know, if the cluster has forgotten it, or if
    /// its network is lost. A server should then exit.
    pub async fn stopped(&self) -> Error {
        self.shared.signals.ended().await
    }
}

impl<M> Drop for Node<M> {
    fn drop(&mut self) {
        let shared = &self.shared;
        shared.signals.end(&shared.intake, "it was dropped".to_owned());
        if let Some(host) = self.host.take() {
            host.stop();
        }
        shared.network.close();
        let storage = shared.roster.storage().take();
        if let Some(storage) = storage {
            storage.close();
        }
    }
}

impl<M> std::fmt::Debug for Node<M> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Node({})", self.shared.id)
    }
}
