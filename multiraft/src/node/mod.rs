//! Implements the builder, the node and the handles of its groups. The crate's root re-exports them.
//!
//! | topic | source files |
//! |---|---|
//! | writing a command | `raft.rs`, `routing.rs`, `search.rs`, `leaders.rs`, `shared.rs`, then `host` and `adapter/` |
//! | sending a write to another node | `forwarding.rs`, `write_lists.rs`, `forwarded.rs` |
//! | starting a node | `builder.rs`, `spawning.rs`, `roster.rs`, `links.rs` |
//! | creating and deleting a group, and changing its members | `founding.rs`, `deleting.rs`, `members.rs` |
//! | placement | `placement/`, `catalog.rs`, `placer.rs` |
//! | leadership events, and which peers are up | `events.rs`, `heartbeats.rs` |
//! | sessions | `session.rs`, `batches.rs`, `adapter/sessions.rs` |
//! | state in the program's database | `database/` |
//! | exports and forced removals | `export/`, `export_format.rs`, `adapter/exports.rs`, `force.rs` |
//! | overload and slow leaders | `waits.rs`, `handover.rs` |
//! | timeouts, stopping and fatal errors | `deadlines.rs`, `signals.rs`, `leaving.rs`, `stopping.rs`, `program.rs` |

mod adapter;
mod background;
mod batches;
mod builder;
mod calls;
mod catalog;
mod codec;
mod database;
mod deadlines;
mod deleting;
mod entry;
mod error;
mod events;
mod exact_decoder;
mod export;
mod export_format;
mod force;
mod forwarded;
mod forwarding;
mod founding;
mod framing;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod handover;
mod heartbeats;
mod inspect;
mod leaders;
mod leaving;
mod links;
mod machine;
mod members;
mod metrics;
mod options;
mod placement;
mod placer;
mod program;
mod raft;
mod roster;
mod routing;
mod search;
mod session;
mod shared;
mod signals;
mod spawning;
mod stopping;
#[cfg(test)]
mod tests;
mod unknown_fields;
mod waits;
mod write_lists;

pub use crate::parts::{Cause, FatalError, FatalKind, Metric};
pub use adapter::Adapter;
#[cfg(any(test, feature = "testing"))]
pub(crate) use adapter::jobs::AdapterSlot;
pub use builder::Builder;
pub use codec::{Codec, decode, encode};
pub use database::Database;
pub use error::{Error, StartError};
pub use events::{NodeEvent, NodeEvents};
pub use export::ExportWriter;
pub use force::Forced;
pub use machine::{Batch, Context, Machine};
pub use members::{Members, Removed};
pub use options::{Options, Placement};
pub use raft::Raft;
pub use session::{BatchFuture, Session};

use crate::counters::Counters;
use crate::types::{GroupId, NodeId};
use metrics::Tallies;
use parking_lot::Mutex;
use shared::Shared;
use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;
use stopping::RunningParts;
use tokio::sync::watch;

/// A running node with all its groups.
///
/// Dropping the node stops it, and blocks until its storage is closed and its network address is free. It
/// waits at most 10 s for a machine or an import that is busy, and the storage then stays locked until that
/// returns. On a current-thread runtime, it waits only 1 s for them, because they may need the blocked
/// thread, and at most 10 s for a custom store. Async code should await [`shutdown`](Self::shutdown) first.
#[must_use = "a node stops when it is dropped"]
pub struct Node<M> {
    shared: Arc<Shared>,
    /// The parts of the node, until a shutdown or the drop begins to stop them.
    running: Mutex<Option<RunningParts>>,
    /// A channel that closes when the parts have stopped.
    closed: watch::Receiver<()>,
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
        let living = self.shared.living.lock();
        living
            .keys()
            .copied()
            .filter(|group| *group != catalog::META)
            .collect()
    }

    /// Asks all nodes for their groups, and returns the members of each. A group is left out while its leader
    /// is unknown or does not respond.
    pub async fn all_groups(&self) -> BTreeMap<GroupId, Members> {
        self.shared.all_groups().await
    }

    /// Returns a stream that reports which groups this node leads, and which other nodes are up.
    ///
    /// A leader that is cut off learns of its successor only after an election timeout, so two nodes may both
    /// report that they lead. Use the term as a fencing token.
    pub fn events(&self) -> NodeEvents {
        self.shared.tracker.subscribe(Arc::clone(&self.shared.signals))
    }

    /// Moves all replicas away from `node`, which gets no new ones. The node may be this one, or be down. It
    /// can be shut down and [forgotten](Self::forget) once this returns. This needs [placement](Builder::placement).
    ///
    /// # Errors
    ///
    /// Returns [`Error::Unavailable`] with the number of remaining groups at the timeout. The drain then
    /// continues, so call this again to keep waiting. Returns [`Error::Invalid`] if `node` is unknown, or if
    /// too few other nodes are up to hold the replicas.
    pub async fn drain(&self, node: NodeId) -> Result<(), Error> {
        self.shared.drain(node).await
    }

    /// Cancels a [drain](Self::drain), so that `node` gets replicas again.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Invalid`] if `node` is unknown or placement is off, and [`Error::Unavailable`] if the
    /// meta group has no leader until the timeout.
    pub async fn undrain(&self, node: NodeId) -> Result<(), Error> {
        self.shared.undrain(node).await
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

    /// Returns the current figures of the storage and of the link to each peer, or none once the node is closed.
    pub fn io_metrics(&self) -> Vec<Metric> {
        let mut metrics = self.shared.network.metrics();
        // A close may be queued behind a write that hangs, and monitoring must not wait for it.
        if let Some(storage) = self.shared.roster.storage.try_read() {
            metrics.extend(storage.iter().flat_map(|storage| storage.metrics()));
        }
        metrics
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
    /// A node stops if its disk is not the one that its peers know, if the cluster has forgotten it, if its
    /// network is lost, or after a [fatal error](Self::fatal_error). The program should then drop it.
    pub async fn stopped(&self) -> Error {
        self.shared.signals.ended().await
    }

    /// Stops the node, and waits for up to `timeout` until its storage is closed and its network address is
    /// free. This node's writes in flight may fail with [`Error::Unknown`], and later calls fail with
    /// [`Error::Stopped`].
    ///
    /// The node first transfers the groups that it leads to other voters, for up to half of `timeout`. Writes
    /// through other nodes then normally neither fail nor wait for an election.
    ///
    /// This does not block, works on any executor, and may be called again. Once the future has been polled,
    /// the stop continues without it. Dropping the node then ends the transfers, and does not block.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Unavailable`] at the timeout, for example if the machine hangs. The storage is then
    /// still locked. Call [`std::process::exit`] to end the program then, which loses no acknowledged write.
    /// Returning from `main` blocks if the machine hangs on a thread of the [runtime](Builder::runtime).
    pub async fn shutdown(&self, timeout: Duration) -> Result<(), Error> {
        const WHY: &str = "it was shut down";
        let running = self.running.lock().take();
        if let Some(running) = running {
            let shared = Arc::clone(&self.shared);
            let stop = move |shared: &Shared| {
                shared.signals.end(WHY.to_owned());
                running.stop_in_background();
            };
            if timeout.is_zero() {
                stop(&shared);
            } else {
                self.shared.background.runtime.spawn(async move {
                    shared.within(timeout / 2, shared.leave()).await;
                    stop(&shared);
                });
            }
        }
        let mut closed = self.closed.clone();
        let expired = self.shared.background.after(timeout);
        tokio::select! {
            biased;
            _ = closed.changed() => return Ok(()),
            () = expired => self.shared.signals.end(WHY.to_owned()),
        }
        Err(Error::Unavailable(format!(
            "{} has not stopped within {timeout:?}: does its state machine or its disk hang?",
            self.shared.id
        )))
    }

    /// Returns the fatal error that has stopped this node, if there was one. Without
    /// [`Builder::stop_on_fatal_error`], such an error ends the process instead.
    pub fn fatal_error(&self) -> Option<FatalError> {
        self.shared.signals.fatal_error().cloned()
    }
}

impl<M> Node<M> {
    fn new(shared: Arc<Shared>, running: RunningParts, tallies: Arc<Tallies>) -> Node<M> {
        Node {
            shared,
            closed: running.closed(),
            running: Mutex::new(Some(running)),
            tallies,
            machine: PhantomData,
        }
    }
}

impl<M> Drop for Node<M> {
    fn drop(&mut self) {
        self.shared.signals.end("it was dropped".to_owned());
        if let Some(running) = self.running.get_mut().take() {
            program::without_stalling(|| running.stop());
        }
    }
}

impl<M> std::fmt::Debug for Node<M> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Node({})", self.shared.id)
    }
}
