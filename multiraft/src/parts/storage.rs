//! A node's disk: the logs of its workers, the rows of its groups, and one small record of its own.

use super::Cause;
use crate::snapshot::SnapshotStaging;
use crate::storage::{CompletionSink, CutId, RaftStorage, RestoredGroup};
use crate::types::{EntryId, GroupId, NodeId};
use bytes::Bytes;
use std::ops::ControlFlow;
use std::sync::Arc;

/// A disk that is not open yet.
pub trait Storage {
    /// One worker's log.
    type Log: RaftStorage + Send + 'static;

    /// Opens it, or makes it where there is nothing. Must fail if it is another owner's, or in use.
    fn open(self, owner: Owner) -> Result<Opened<Self::Log>, Cause>;
}

/// Who opens a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Owner {
    /// The cluster, as the network names it.
    pub cluster: [u8; 16],
    /// The node.
    pub node: NodeId,
    /// How many workers it runs; this may change from start to start. Group g belongs to worker `g % workers`.
    pub workers: usize,
}

/// What opening found.
pub struct Opened<L> {
    /// The log and the rows of each worker.
    pub workers: Vec<(L, Box<dyn Rows>)>,
    /// Every group.
    pub groups: Vec<RestoredGroup>,
    /// Made at random with the disk: one that was emptied has another.
    pub disk: [u8; 16],
    /// Counts the starts; already durable.
    pub incarnation: u64,
    /// What [`OpenStorage::keep_roster`] kept last; empty on a new disk.
    pub roster: Vec<u8>,
    /// The rest.
    pub storage: Box<dyn OpenStorage>,
}

/// What all workers share of an open disk.
pub trait OpenStorage: Send + Sync {
    /// Called once, before anything is submitted; `sinks[w]` hears worker w's completions.
    fn start(&self, sinks: Vec<Arc<dyn CompletionSink>>);
    /// The way in for snapshots.
    fn staging(&self) -> Arc<dyn SnapshotStaging>;
    /// Whether there is a tombstone of the group.
    fn has_buried(&self, group: GroupId) -> bool;
    /// Replaces what the node knows of other nodes, whole or not at all, and returns when that is durable. Rare, and small.
    fn keep_roster(&self, roster: &[u8]) -> std::io::Result<()>;
    /// The workers have stopped. When this returns, the disk can be opened again.
    fn close(self: Box<Self>);
}

/// Takes a key and its value; says whether the scan goes on.
pub type Visit<'a> = dyn FnMut(&[u8], &[u8]) -> ControlFlow<()> + 'a;

/// The applied state of one worker's groups: ordered keys and values for each. Reads see every write at once. A checkpoint makes durable
/// what was frozen for it and no more, and a snapshot is read from that. As in the log, what cannot be read or written ends the process.
pub trait Rows: Send {
    /// The value of a key. A group without a birth has none.
    fn get(&self, group: GroupId, key: &[u8]) -> Option<Bytes>;
    /// Visits the keys in `[start, end)` in byte order.
    fn scan(&self, group: GroupId, start: &[u8], end: &[u8], visit: &mut Visit<'_>);
    /// Sets a key.
    fn put(&mut self, group: GroupId, key: &[u8], value: Bytes);
    /// Removes a key, present or not.
    fn delete(&mut self, group: GroupId, key: &[u8]);
    /// Everything written so far belongs to the cut. `applied` has the groups that changed since the last one, and how far they are now.
    fn freeze(&mut self, cut: CutId, applied: &[(GroupId, EntryId)]);
    /// A snapshot was installed: its rows are the group's from now on.
    fn install(&mut self, group: GroupId);
    /// The group's replica is gone, and its rows with it.
    fn forget(&mut self, group: GroupId);
}
