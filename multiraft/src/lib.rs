//! Replicates your state machine with Raft, in one group or in thousands that share a disk, an fsync and the
//! links between nodes.
//!
//! You implement [`Machine`]. A [`Builder`] combines it with a storage and a network, and starts a [`Node`]. The
//! node has a [`Raft`] handle for each group, which writes, reads and changes the members from any node.
//!
//! ```
//! use multiraft::testing::{MemDisk, MemNetwork};
//! use multiraft::{Builder, Context, GroupId, Machine, NodeId};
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
//! This example needs the feature `testing`. For a real server, replace the in-memory parts with
//! `store_redb::Directory` and `transport_quic::Quic`. The guide is in `docs/library` in Flotilla's repository.
//!
//! | To | Use |
//! |---|---|
//! | write commands in order and exactly once | [`Session`] |
//! | keep a large state in rows | [`Context`] |
//! | keep the state in your own database | [`Database`] |
//! | place and heal many groups | [`Placement`], [`Raft::create`], [`Node::drain`] |
//! | learn which groups a node leads | [`Node::events`] |
//! | choose where a read runs, and how fresh it is | [`Raft::read_as`], [`ReadPolicy`] |
//! | set timeouts and the number of workers | [`Options`], [`RaftOptions`] |
//! | handle failures | [`Error`], [`StartError`], [`FatalError`] |
//! | monitor a node | [`Status`], [`Counters`] |
//! | back up a group, or import data | [`Raft::export`], [`Raft::found_from`], [`ExportWriter`] |
//! | run on your own storage or network | [`custom`] |
//! | test a machine or a service with faults | the module `testing` |
//!
//! Few programs need the two low-level modules. [`parts`] has the traits for a storage or a network that controls
//! its own batching and threads, and [`host`] runs a state machine without the builder.

#[doc(hidden)]
pub mod bulk;
mod counters;
#[cfg(feature = "node")]
pub mod custom;
mod disk_history;
mod event;
mod failure_detector;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
mod group;
#[cfg(feature = "host")]
pub mod host;
mod inbox;
#[doc(hidden)]
pub mod internal;
mod limits;
mod machine;
mod members;
mod network;
#[cfg(feature = "node")]
#[doc(hidden)]
pub mod node;
mod outbox;
mod partial;
pub mod parts;
mod receiving;
mod relocation;
mod resuming;
mod room;
mod shares;
mod shipping;
mod snapshot;
mod storage;
mod terms;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
mod timers;
mod types;
mod waiters;
mod wire;
mod worker;

pub use counters::Counters;
#[cfg(feature = "node")]
#[doc(inline)]
pub use node::{
    Batch, BatchFuture, Builder, Codec, Context, Database, Error, ExportWriter, Forced, Machine, Members,
    Metric, Node, NodeEvent, NodeEvents, Options, Placement, Raft, Removed, Session, StartError, decode,
    encode,
};
pub use parts::fatal::{Cause, FatalError, FatalKind};
pub use raft_core::{
    EntryId, HardState, Index, Membership, NodeId, Options as RaftOptions, PeerStatus, ReadPolicy, ReplicaId,
    RoleKind, Sending, Status, Term,
};
pub use room::Refusals;
pub use types::GroupId;

// The low-level traits and their types. The documentation shows them in `parts` and `host`, so that the front
// page lists only what the builder needs.
#[doc(hidden)]
pub use {
    bulk::{Bulk, BulkHandle, BulkOutcome, BulkReceiver, BulkSink, BulkSource, NoBulk},
    event::Control,
    inbox::InboxLimits,
    machine::{LoadId, Queried, ReleasedState, SplitChild, StateMachine, Unapplied},
    network::{Frame, Lane, Outgoing, RaftNetwork},
    raft_core::{
        ChangeRefused, Entries, Entry, Instant, Lapse, LeadershipChange, Lease, MemberChange, Payload,
        Restored, Sign, Timestamp, WriteId,
    },
    receiving::Snapshots,
    room::{Room, Space},
    snapshot::{SnapshotFailure, SnapshotHead, SnapshotReader, SnapshotStaging, SnapshotWriter, Staged},
    storage::{
        BatchId, Birth, Completion, CompletionSink, CutId, FetchRequest, GroupRow, GroupWrite, Install,
        LogBatch, RaftStorage, RestoredGroup, Split, StagingId, Tombstone,
    },
    types::{AnswerSink, Outcome, Refusal, ReplicaEpoch, Ticket},
    worker::{Clock, TransferPhase, TransferStatus, Turn, WorkerOptions},
};
