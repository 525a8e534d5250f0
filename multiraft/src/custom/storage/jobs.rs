//! Defines the jobs that other threads send to the writer, and the data that they carry.

use super::store::{Change, Pair};
use crate::snapshot::SnapshotHead;
use crate::storage::{CompletionSink, FetchRequest, GroupRow, LogBatch};
use crate::types::{GroupId, Index};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::mpsc::Sender;

/// A request to the writer. A `usize` is the number of the worker that sent it.
pub(super) enum Job {
    Start(Vec<Arc<dyn CompletionSink>>),
    Batch(usize, LogBatch),
    Truncate(GroupId, Index),
    /// Writes the changes, and replies when they are durable.
    Write(Vec<Change>, Sender<()>),
    /// Keeps a staged snapshot for the `Install` that names its keyspace.
    HandOver(Arc<Keyspace>),
    /// Deletes a keyspace that is no longer used.
    Discard(u64),
    /// Wakes all workers, so that they freeze their state for a new checkpoint.
    Wake,
    Later(LaterJob),
    Stop,
}

/// A job that reads the store. Such jobs run in order, after the waiting batches are written.
pub(super) enum LaterJob {
    Fetch(usize, FetchRequest),
    /// Starts a checkpoint, which has one part for each worker. The writer replaces this job with the
    /// `Preserve` jobs that the open exports need, followed by `WriteCheckpoint`.
    Checkpoint(Vec<CutPart>),
    /// Collects an export's pre-images for the frozen rows from the given key onwards.
    Preserve(u64, Arc<FrozenChanges>, Vec<u8>),
    /// Writes a checkpoint together with the collected pre-images.
    WriteCheckpoint(Vec<CutPart>),
    /// Starts an export that keeps its pre-images in the given keyspace, whose ID also identifies the export.
    /// The reply is `None` if the group has no checkpoint.
    OpenExport(GroupId, Arc<Keyspace>, Sender<Option<SnapshotHead>>),
    /// Reads the next rows of an export. The reply is `None` at the end.
    ReadExport(u64, Sender<Option<Vec<Pair>>>),
    CloseExport(u64),
}

/// The ownership of a key prefix for rows. The rows are deleted when the last user drops it.
///
/// The writer holds the keyspace of every group until it has stopped, so a shutdown deletes no live rows.
#[derive(Debug)]
pub(super) struct Keyspace {
    pub(super) id: u64,
    jobs: Sender<Job>,
}

impl Keyspace {
    pub(super) fn new(id: u64, jobs: &Sender<Job>) -> Arc<Keyspace> {
        let jobs = jobs.clone();
        Arc::new(Keyspace { id, jobs })
    }
}

impl Drop for Keyspace {
    fn drop(&mut self) {
        // If the writer has stopped, the next start deletes the keyspace unless a group uses it.
        let _ = self.jobs.send(Job::Discard(self.id));
    }
}

/// The changed rows of one group. `None` stands for a deleted row.
pub(super) type RowChanges = BTreeMap<Vec<u8>, Option<Bytes>>;

/// The changes of one group that were frozen for a checkpoint.
pub(super) struct FrozenChanges {
    pub(super) keyspace: Arc<Keyspace>,
    pub(super) changes: RowChanges,
    /// Whether the checkpoint has stored the changes. It skips a replica that was replaced or removed.
    pub(super) is_stored: AtomicBool,
}

/// One worker's part of a checkpoint.
#[derive(Default)]
pub(super) struct CutPart {
    pub(super) frozen: BTreeMap<GroupId, Arc<FrozenChanges>>,
    /// The log positions of the groups, or `None` until the worker has frozen.
    pub(super) rows: Option<Vec<GroupRow>>,
}
