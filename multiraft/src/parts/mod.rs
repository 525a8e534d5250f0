//! Defines the [`Storage`] and [`Network`] traits, which `Builder` opens when it starts a node.
//!
//! store-redb implements the storage, transport-quic implements the network, and `testing` has in-memory
//! versions of both. To use your own, implement the two small traits of `custom`. Implement the traits of this
//! module only if you need full control over batching and threads.
//!
//! | Part | Opened through | Implements |
//! |---|---|---|
//! | a storage | [`Storage`] | [`OpenStorage`], [`RaftStorage`], [`Rows`], [`SnapshotStaging`] |
//! | a network | [`Network`] | [`OpenNetwork`], [`RaftNetwork`], the streams of [`bulk`] |

pub(crate) mod fatal;
mod metric;
mod network;
mod storage;

pub use fatal::FatalHandler;
#[cfg(all(test, feature = "node"))]
pub(crate) use fatal::park_forever;
#[doc(hidden)]
pub use fatal::{Cause, FatalError, FatalKind};
#[cfg(feature = "node")]
pub(crate) use fatal::{is_parked, panic_text};
pub use metric::Metric;
pub use network::{Answer, Arrivals, CallFault, Caller, Network, OpenNetwork, Rejection};
pub use storage::{OpenStorage, Opened, Owner, Rows, Storage, Visit};

#[doc(inline)]
pub use crate::bulk;
pub use crate::limits::{FRAME_BYTES_MAX, PAYLOAD_BYTES_MAX};
pub use crate::network::{Frame, Lane, Outgoing, RaftNetwork};
pub use crate::room::{Room, Space};
pub use crate::snapshot::{
    SnapshotFailure, SnapshotHead, SnapshotReader, SnapshotStaging, SnapshotWriter, Staged,
};
pub use crate::storage::{
    BatchId, Birth, Completion, CompletionSink, CutId, FetchRequest, GroupRow, GroupWrite, Install, LogBatch,
    RaftStorage, RestoredGroup, Split, Tombstone,
};
pub use crate::types::{ReplicaEpoch, StagingId};
pub use raft_core::{Entries, Entry, Payload, Restored, Timestamp, WriteId};
