//! Where a program begins: a [`Builder`] makes a [`Node`] of a disk, a network and a [`Machine`], and the node gives a [`Raft`] for each
//! group.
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
//! With `store_redb::Directory` and `transport_quic::Quic` in place of the parts in memory, that is a server.
//!
//! | to follow | read |
//! |---|---|
//! | a write | `raft.rs`, `routing.rs`, `shared.rs`, then `host` and `adapter.rs` |
//! | a start | `builder.rs`, `roster.rs`, `links.rs` |
//! | a group's beginning, and its changes | `founding.rs`, `members.rs` |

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
mod raft;
mod roster;
mod routing;
mod shared;
#[cfg(test)]
mod tests;

pub use crate::parts::Cause;
pub use adapter::Adapter;
pub use builder::{Builder, Options};
pub use codec::{decode, encode};
pub use error::{Error, StartError};
pub use machine::{Context, Machine};
pub use members::Members;
pub use raft::Raft;

use crate::counters::Counters;
use crate::host::Host;
use crate::types::{GroupId, NodeId};
use metrics::Tallies;
use shared::Shared;
use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::sync::Arc;

/// One running node, with all its groups. It stops when it is dropped: that blocks until the disk is closed and the address is free.
#[must_use = "a node stops when it is dropped"]
pub struct Node<M> {
    shared: Arc<Shared>,
    /// Until it is dropped.
    host: Option<Host>,
    tallies: Arc<Tallies>,
    machine: PhantomData<fn() -> M>,
}

impl<M: Machine> Node<M> {
    /// Its id.
    pub fn id(&self) -> NodeId {
        self.shared.id
    }

    /// The handle to a group, whether it has a replica here or not.
    pub fn raft(&self, group: GroupId) -> Raft<M> {
        Raft::new(Arc::clone(&self.shared), group)
    }

    /// The groups that have a replica here.
    pub fn groups(&self) -> Vec<GroupId> {
        self.shared.living.lock().keys().copied().collect()
    }

    /// The other nodes that it knows, and their addresses.
    pub fn peers(&self) -> BTreeMap<NodeId, String> {
        self.shared.roster.peers()
    }

    /// Bytes of the largest command, encoded, that the logs of all known nodes take.
    pub fn command_bytes_max(&self) -> usize {
        self.shared.roster.payload_bytes_max()
    }

    /// What each worker has counted since the start.
    pub fn metrics(&self) -> Vec<Counters> {
        self.tallies.read()
    }

    /// Makes the cluster forget a node for good: nobody dials it any more, and if it calls, it is told to stop. Refused while a node that
    /// can be reached has a group with it as a member.
    pub async fn forget(&self, node: NodeId) -> Result<(), Error> {
        self.shared.forget(node).await
    }

    /// Returns when the node has stopped by itself, with the reason: its disk is not the one that the others know, it was forgotten, or its
    /// network is lost. A server ends then.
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
