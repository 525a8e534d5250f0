//! The contract of durable storage: the batches that a worker submits, the completions that it receives, and
//! the state that a restart restores. It is implemented by store-redb, and by `testing::MemDisk` for tests
//! and the simulator.

use crate::limits::PAYLOAD_BYTES_MAX;
use crate::network::Outgoing;
use crate::room::Room;
use crate::snapshot::{NoReader, SnapshotReader};
pub use crate::types::StagingId;
use crate::types::{Entries, Entry, EntryId, GroupId, HardState, Index, Membership, ReplicaEpoch, ReplicaId};
use bytes::Bytes;
use raft_core::WriteId;
use std::ops::RangeInclusive;

/// The sequence number of a worker's log batch. It increases by one with each batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct BatchId(pub u64);

/// The sequence number of a checkpoint, or consistent cut, within one run of the process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct CutId(pub u64);

/// All records that one turn of a worker must make durable, atomically and with one fsync.
#[derive(Debug, Default)]
pub struct LogBatch {
    /// The ID of the batch, which is returned in `Completion::Durable`.
    pub id: BatchId,
    /// The log writes, at most one per group.
    pub writes: Vec<GroupWrite>,
    /// The replicas that this batch creates. The store writes these before any other record of those
    /// replicas.
    pub births: Vec<Birth>,
    /// The snapshots that replace a group's log and state. The store writes these after `births` and before
    /// `writes`.
    pub installs: Vec<Install>,
    /// The replicas that are removed from this node. The store writes these last.
    pub tombstones: Vec<Tombstone>,
    /// The frames that may be sent only after the fsync, such as vote requests, granted votes and
    /// acknowledgements. The store passes them unchanged to the completion sink, which sends them.
    pub then_send: Vec<Outgoing>,
}

impl LogBatch {
    /// Returns `true` if the batch contains nothing to make durable.
    pub fn is_empty(&self) -> bool {
        self.writes.is_empty()
            && self.births.is_empty()
            && self.installs.is_empty()
            && self.tombstones.is_empty()
    }
}

/// One group's log write within a batch.
#[derive(Clone, Debug)]
pub struct GroupWrite {
    /// The group whose log is written.
    pub group: GroupId,
    /// The group's replica on this node.
    pub replica: ReplicaId,
    /// The replica's instance number, which is returned in the completion.
    pub epoch: ReplicaEpoch,
    /// The ID that raft-core gave this write, which is returned in the completion.
    pub write: WriteId,
    /// The new term and vote, if they changed.
    pub hard_state: Option<HardState>,
    /// The new entries. They replace all stored entries at and after the first one's index.
    pub entries: Entries,
    /// The commit index to store.
    pub commit: Index,
}

/// The record that creates a replica on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Birth {
    /// The group that the replica belongs to.
    pub group: GroupId,
    /// The ID of the replica, which must never have been used before.
    pub replica: ReplicaId,
    /// The group's membership as of `base`.
    pub membership: Membership,
    /// The position after which the log starts. It is term 0, index 0 for a group that is created at
    /// bootstrap.
    pub base: EntryId,
    /// The application's description of the group, such as its range descriptor. This crate does not
    /// interpret it.
    pub descriptor: Bytes,
    /// The split that created the group, if its initial state is part of another group's state.
    pub split: Option<Split>,
}

/// The split that created a group.
///
/// Until a durable checkpoint contains the child's row, a restart recreates the child's state by replaying
/// the parent's log past the split. See [`RaftStorage::is_settled`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Split {
    /// The group that was split.
    pub parent: GroupId,
    /// The index of the split entry in the parent's log, which is committed and durable on this node. The
    /// store raises the parent's commit index to at least this.
    pub at: Index,
    /// The child's term and vote. The child may have voted before this node applied the split.
    pub hard_state: HardState,
}

/// The record that replaces a replica's log and state with a snapshot. The snapshot is never merged with
/// them.
///
/// The snapshot's rows are durably staged beforehand. The replica was created in this batch or an earlier
/// one, and applies nothing until `Completion::Installed` arrives.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Install {
    /// The group whose log and state are replaced.
    pub group: GroupId,
    /// The group's replica on this node.
    pub replica: ReplicaId,
    /// The replica's instance number, which is returned in the completion.
    pub epoch: ReplicaEpoch,
    /// The staged snapshot. It is consumed whether or not it is installed.
    pub staging: StagingId,
    /// The last entry that the snapshot reflects. If it is at or below the stored commit index, nothing is
    /// installed.
    pub snapshot: EntryId,
    /// The group's membership as of the snapshot's last entry.
    pub membership: Membership,
    /// The replica's term and vote after the installation.
    pub hard_state: HardState,
    /// The group's descriptor as of the snapshot's last entry. This crate does not interpret it.
    pub descriptor: Bytes,
}

/// The record that removes a replica from this node.
///
/// The store deletes the replica's log and state, and never again creates a replica of the group with an ID
/// below `lowest`. The bound only increases, so a tombstone with a lower bound than an earlier one has no
/// effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tombstone {
    /// The group whose replica is removed.
    pub group: GroupId,
    /// The lowest replica ID that may still be created on this node.
    pub lowest: ReplicaId,
}

/// The stored state of one group, as read at a restart.
#[derive(Clone, Debug)]
pub struct RestoredGroup {
    /// The ID of the group.
    pub group: GroupId,
    /// The group's replica on this node.
    pub replica: ReplicaId,
    /// The log, hard state and membership from which raft-core restores the replica.
    pub restored: raft_core::Restored,
    /// The group's descriptor from its last checkpoint row, or from its `Birth` if it has no row.
    pub descriptor: Bytes,
    /// The parent that this group was split off, if this group's state is complete only after the parent's
    /// log is replayed up to its commit index. Both groups must be on the same worker, which opens this one
    /// when the replay reaches the split.
    pub after: Option<GroupId>,
}

/// One group's record in a checkpoint, which describes the state that the checkpoint contains.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupRow {
    /// The group that the row describes.
    pub group: GroupId,
    /// The group's replica on this node.
    pub replica: ReplicaId,
    /// The replica's instance number, which is returned in `Completion::Checkpointed`.
    pub epoch: ReplicaEpoch,
    /// The last entry that the frozen state reflects.
    pub applied: EntryId,
    /// The group's membership as of the last applied entry.
    pub membership: Membership,
    /// The group's descriptor as of the last applied entry. This crate does not interpret it.
    pub descriptor: Bytes,
}

/// A request to read log entries that a lagging peer needs and that are not in memory.
#[derive(Clone, Debug)]
pub struct FetchRequest {
    /// The group whose log is read.
    pub group: GroupId,
    /// The replica's instance number, which is returned in the completion.
    pub epoch: ReplicaEpoch,
    /// The peer that needs the entries, which is returned in the completion.
    pub peer: ReplicaId,
    /// The indexes of the requested entries. The store may return only a prefix of them.
    pub range: RangeInclusive<Index>,
    /// The bytes of entries after which the store stops reading. It returns at least one entry even if that
    /// is larger.
    pub bytes_max: usize,
}

/// A report from the storage. Completions arrive in the order of the events that they report, and are never
/// lost or duplicated.
#[derive(Debug)]
pub enum Completion {
    /// A batch is durable. The receiver must send `then_send` and report `writes` to their replicas.
    Durable {
        /// The ID of the batch.
        batch: BatchId,
        /// The group, replica instance and write ID of each write in the batch.
        writes: Vec<(GroupId, ReplicaEpoch, WriteId)>,
        /// The frames that waited for the batch's fsync.
        then_send: Vec<Outgoing>,
    },
    /// A snapshot installation is durable. This is reported before the `Durable` of its batch.
    Installed {
        /// The group that the snapshot is for.
        group: GroupId,
        /// The replica's instance number from the `Install`.
        epoch: ReplicaEpoch,
        /// The staged snapshot that was consumed.
        staging: StagingId,
        /// Whether the snapshot was installed. If `false`, it was at or below the commit index and nothing
        /// changed.
        is_installed: bool,
    },
    /// A checkpoint is durable, so the state of these groups up to these indexes survives any crash.
    ///
    /// Without rows, this completion only wakes the worker, so that it calls `cut_wanted` at the end of its
    /// next turn.
    Checkpointed {
        /// The group, replica instance and applied index of each row in the checkpoint.
        rows: Vec<(GroupId, ReplicaEpoch, Index)>,
    },
    /// The response to a [`FetchRequest`].
    Fetched {
        /// The group whose log was read.
        group: GroupId,
        /// The replica's instance number from the request.
        epoch: ReplicaEpoch,
        /// The peer from the request.
        peer: ReplicaId,
        /// Consecutive entries from the start of the requested range. Empty if the range was truncated in the
        /// meantime.
        entries: Vec<Entry>,
    },
}

/// Receives completions on the store's writing thread. An implementation sends `then_send` at once, and
/// queues the rest for the worker's next turn. It must not block.
pub trait CompletionSink: Send + Sync {
    /// Handles one completion. The store calls this once for each completion, in order.
    fn complete(&self, completion: Completion);
}

/// The durable log of one worker's groups. Writes are queued, made durable in order and acknowledged in
/// order.
///
/// The methods return no errors. After a failed write, the contents of the disk are unknown, so a store that
/// cannot write must exit the process, or report a fatal error and complete nothing more (see
/// [`Storage::on_fatal`](crate::parts::Storage::on_fatal)).
pub trait RaftStorage {
    /// Queues a batch and returns at once. The store reports `Completion::Durable` later. Batches become
    /// durable in the order of submission.
    fn submit(&mut self, batch: LogBatch);
    /// Starts reading entries that are not in memory. The store reports `Completion::Fetched` later.
    fn fetch(&mut self, request: FetchRequest);
    /// Allows the store to discard the group's log up to and including `index`.
    fn truncate(&mut self, group: GroupId, index: Index);
    /// Requests a checkpoint soon, even if the store's own limits do not call for one. A checkpoint that is
    /// already in progress may miss recent changes, so a caller that waits for particular rows must check
    /// them and ask again.
    fn want_checkpoint(&mut self) {}
    /// Returns the ID of a pending checkpoint for which this worker has not frozen its state yet, if any.
    /// Called at the end of every turn.
    fn cut_wanted(&mut self) -> Option<CutId>;
    /// Contributes this worker's part of the checkpoint `cut`. Called at the end of a turn, after the state
    /// machine has frozen its memtables. `rows` has one row for every group that has written to its log or
    /// applied an entry since its last row.
    fn freeze(&mut self, cut: CutId, rows: Vec<GroupRow>);
    /// Returns the capacity that is left for this worker, after deducting all submitted batches. Called at
    /// the start of every turn.
    ///
    /// Hard states, replica creations and entries without a command are not subject to this limit, because
    /// part of the log is reserved for them.
    fn room(&self) -> Room;
    /// Returns the largest payload in bytes that the log accepts. The worker never submits a larger one.
    /// Called when the worker is created.
    fn payload_bytes_max(&self) -> usize {
        PAYLOAD_BYTES_MAX
    }
    /// Returns `true` if `replica` may be created. Returns `false` if a tombstone blocks it, in which case
    /// the store would ignore its `Birth`.
    fn may_bear(&self, group: GroupId, replica: ReplicaId) -> bool;
    /// Returns `false` while a group that was split off `group` depends on a replay of its log (see
    /// [`Split`]). Until a checkpoint removes that dependency, the worker must submit neither an `Install`
    /// nor a `Tombstone` for `group`.
    fn is_settled(&self, group: GroupId) -> bool;
    /// Returns `true` if `group` may continue on another worker now. If it returns `false`, the worker
    /// requests a checkpoint and asks again. Called only if
    /// [`relocations`](crate::StateMachine::relocations) returns the machine.
    ///
    /// The store must make the batches of all workers durable in the order of their submission. The last
    /// checkpoint for which this worker froze its state must be complete for all workers. That checkpoint or
    /// an earlier one must contain every split that `group` was the parent or the child of.
    fn may_relocate(&self, group: GroupId) -> bool {
        let _ = group;
        false
    }
    /// Returns `true` if [`SnapshotStaging::stage`](crate::SnapshotStaging::stage) rejects the
    /// snapshots that the disk has no space for. Replicas that have a state then get snapshots even while
    /// space is short, which lets deletes reach them.
    fn checks_snapshot_space(&self) -> bool {
        false
    }
    /// Returns a reader for the group's state as of its last checkpoint row. Must be cheap, and must leave
    /// slow work to the reader, which runs on another thread.
    fn snapshot(&mut self, group: GroupId) -> Box<dyn SnapshotReader> {
        let _ = group;
        Box::new(NoReader)
    }
}
