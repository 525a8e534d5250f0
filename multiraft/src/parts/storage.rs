//! Defines the traits for a node's storage, which holds the logs of its workers, the rows of its groups and
//! its roster of peers.

use super::{Cause, FatalHandler, Metric};
use crate::snapshot::SnapshotStaging;
use crate::storage::{CompletionSink, CutId, RaftStorage, RestoredGroup};
use crate::types::{EntryId, GroupId, NodeId};
use bytes::Bytes;
use std::ops::ControlFlow;
use std::sync::Arc;

/// A node's storage (its disk) that is configured but not yet open.
///
/// An implementation must keep these rules:
///
/// * If it cannot write, it reports a fatal error to its [`FatalHandler`], and neither writes nor
///   acknowledges anything afterwards. A storage that ignores the handler must exit the process.
/// * It accepts any write within the limits that its log's `room` and `payload_bytes_max` report.
/// * When every worker has frozen, the frozen [`Rows`] and their log positions become durable together, and
///   not before the entries that they reflect.
/// * **A restart finds exactly the rows of the last durable checkpoint**, even after a clean shutdown. It
///   also recovers every acknowledged batch and every tombstone.
pub trait Storage {
    /// The type of one worker's Raft log.
    type Log: RaftStorage + Send + 'static;

    /// Opens the storage, or creates it if it does not exist.
    ///
    /// # Errors
    ///
    /// Returns an error if the storage cannot be read or created. It must also fail if the storage belongs to
    /// another node or cluster, or is in use.
    fn open(self, owner: Owner) -> Result<Opened<Self::Log>, Cause>;

    /// Sets the handler to which the storage should report failed writes and damaged data, instead of exiting
    /// the process. It is called before [`open`](Self::open), and only if the program wants to outlive its
    /// node. The default implementation ignores the handler.
    fn on_fatal(&mut self, handler: FatalHandler) {
        let _ = handler;
    }

    /// Returns `true` if the storage may fail because the program's runtime has shut down. It then always gets
    /// a handler, so that such a failure does not end the process.
    #[doc(hidden)]
    fn may_use_runtime(&self) -> bool {
        false
    }
}

/// The identity and worker count of the node that opens a storage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Owner {
    /// The cluster ID, as reported by the network.
    pub cluster: [u8; 16],
    /// The ID of the node.
    pub node: NodeId,
    /// The number of workers, which may change between starts. Group `g` belongs to worker `g % workers`.
    pub workers: usize,
}

impl Owner {
    /// Creates an owner, so that a test can open a storage without a builder.
    pub fn new(cluster: [u8; 16], node: NodeId, workers: usize) -> Owner {
        Owner {
            cluster,
            node,
            workers,
        }
    }
}

/// The contents and handles of a storage that was just opened.
pub struct Opened<L> {
    /// The log and the rows of each worker.
    pub workers: Vec<(L, Box<dyn Rows>)>,
    /// All groups that were restored from the storage.
    pub groups: Vec<RestoredGroup>,
    /// A random ID that is generated when the storage is created. A wiped disk gets a new ID.
    pub disk: [u8; 16],
    /// The number of this start, which increases every time. It must already be durable.
    pub incarnation: u64,
    /// The bytes last passed to [`OpenStorage::keep_roster`], or empty on a new disk.
    pub roster: Vec<u8>,
    /// The part of the storage that all workers share.
    pub storage: Box<dyn OpenStorage>,
}

/// The operations on an open storage that are not specific to one worker.
pub trait OpenStorage: Send + Sync {
    /// Starts the storage, which must report the completions of worker `w` to `sinks[w]`. It is called once,
    /// before any write is submitted.
    fn start(&self, sinks: Vec<Arc<dyn CompletionSink>>);
    /// Returns the staging area for incoming snapshots.
    fn staging(&self) -> Arc<dyn SnapshotStaging>;
    /// Returns `true` if the storage has a tombstone for `group`.
    fn has_tombstone(&self, group: GroupId) -> bool;
    /// Returns `true` if the tombstone of `group` has `u64::MAX` as its lowest replica ID, which means that the
    /// whole group was deleted.
    ///
    /// The default implementation returns `false`. A replica that was down during a deletion then stays, and a
    /// request for a deleted group times out.
    fn is_deleted(&self, group: GroupId) -> bool {
        let _ = group;
        false
    }
    /// Atomically replaces the roster, which is the node's record of its peers, and returns once it is
    /// durable. Calls are rare, and the roster is small.
    ///
    /// # Errors
    ///
    /// Returns an error if the roster cannot be written durably.
    fn keep_roster(&self, roster: &[u8]) -> std::io::Result<()>;
    /// Returns a number that grows with every batch that becomes durable, and that a restart never lowers.
    /// Must not block.
    ///
    /// Nodes report this number to their peers, which reject a disk that later shows a lower one. The default
    /// implementation returns 0, so that a copy made since the node's last start is not detected.
    fn last_record(&self) -> u64 {
        0
    }
    /// Returns the figures of the storage. Must not block. The default implementation returns none.
    fn metrics(&self) -> Vec<Metric> {
        Vec::new()
    }
    /// Closes the storage after the workers have stopped. When this returns, the storage can be opened again.
    fn close(self: Box<Self>);
}

/// A scan callback that receives a key and its value, and returns whether the scan should continue.
pub type Visit<'a> = dyn FnMut(&[u8], &[u8]) -> ControlFlow<()> + 'a;

/// The applied state of one worker's groups, as one ordered key-value map per group.
///
/// Reads see every write immediately. A checkpoint makes exactly the frozen state durable, and snapshots are
/// read from that state. As with the log, a failed read or write must not return (see
/// [`FatalHandler::fail`]).
pub trait Rows: Send {
    /// Returns the value of `key` in `group`. Returns `None` if the key does not exist or the group was never
    /// created.
    fn get(&self, group: GroupId, key: &[u8]) -> Option<Bytes>;
    /// Calls `visit` for each key of `group` in `[start, end)`, in byte order.
    fn scan(&self, group: GroupId, start: &[u8], end: &[u8], visit: &mut Visit<'_>);
    /// Sets `key` to `value` in `group`.
    fn put(&mut self, group: GroupId, key: &[u8], value: Bytes);
    /// Deletes `key` from `group`. Does nothing if the key does not exist.
    fn delete(&mut self, group: GroupId, key: &[u8]);
    /// Freezes all writes so far as the state for the checkpoint cut `cut`. `applied` lists the groups that
    /// changed since the previous cut, each with its last applied entry.
    fn freeze(&mut self, cut: CutId, applied: &[(GroupId, EntryId)]);
    /// Replaces the rows of `group` with those of the snapshot that was just installed.
    fn install(&mut self, group: GroupId);
    /// Discards the rows of `group`, because its replica was removed.
    fn forget(&mut self, group: GroupId);
}
