//! The contract between a worker and the replicated state machine.
//!
//! [`StateMachine`] has the methods that every machine needs. Each optional ability is a trait in its own file.

mod leased_reads;
mod loads;
mod quarantine;
mod splits;

pub use leased_reads::LeasedReads;
pub(crate) use leased_reads::ReportedLease;
pub use loads::{LoadId, Loads, Unapplied};
pub use quarantine::Quarantine;
pub use splits::{ReleasedState, Relocations, SplitChild, Splits};

use crate::storage::CutId;
use crate::types::{Entry, EntryId, GroupId, Instant, NodeId, ReplicaId, Timestamp};
use bytes::Bytes;

/// The result of evaluating a read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Queried {
    /// The answer to the read.
    Answer(Bytes),
    /// The answer depends on a time that the group's clock has not reached, for example because a key expires
    /// between that clock and the read's timestamp. The worker commits and applies an entry that carries only
    /// a timestamp, and then evaluates the read again.
    AdvanceClock,
}

/// The replicated state of all groups on one worker.
///
/// The implementation must be deterministic. Given the same state and the same entries, every replica must
/// reach the same new state and produce the same answers. So it must not use the wall clock or random
/// numbers, and it cannot report I/O errors. If it cannot read or write its state, it must exit the process.
///
/// [`freeze`](Self::freeze) must hand **all** state to the checkpoint, including state that is only in
/// memory, because the log before it will be discarded. [`clock`](Self::clock) must survive a restart.
///
/// The methods run inside the worker's turns, so a slow call delays heartbeats and all groups of the worker.
pub trait StateMachine {
    /// Applies committed entries in order. The worker passes each entry exactly once. Must push exactly one
    /// answer per entry onto `answers`, which may already hold earlier answers. The answer is
    /// empty for an entry without a command.
    fn apply(&mut self, group: GroupId, entries: &[Entry], answers: &mut Vec<Bytes>);
    /// Returns `true` if a quiescent follower of `group` may apply the committed `command` a few tenths of a second
    /// late, together with later ones. Only a worker with [node
    /// leases](crate::internal::FailureDetector::with_node_leases) does so. Must return `false` if the node
    /// waits for an effect of the command, such as a split. Must be cheap. The default is `false`.
    fn may_defer(&self, group: GroupId, command: &[u8]) -> bool {
        let _ = (group, command);
        false
    }
    /// Evaluates a read against the applied state. `timestamp` is the leader's time when the read was
    /// granted.
    fn query(&mut self, group: GroupId, query: &Bytes, timestamp: Timestamp) -> Queried;
    /// Prefetches the state of `groups` into the processor's cache, because the worker is about to use it. `depth` is
    /// the number of pointers that lead to that state. The worker passes 0, 1 and then, before it applies entries, 2.
    #[doc(hidden)]
    fn prefetch(&self, groups: &[GroupId], depth: u8) {
        let _ = (groups, depth);
    }
    /// Returns the group's clock, which is the largest timestamp among its applied entries.
    fn clock(&self, group: GroupId) -> Timestamp;
    /// Receives the host's monotonic time. Called at the start of each turn, before any other method.
    fn tell_time(&mut self, now: Instant) {
        let _ = now;
    }
    /// Returns the timestamp for the proposals and reads of a group that this node leads. `wall` is the
    /// host's wall-clock time, which may have been set forward or back.
    fn timestamp(&mut self, group: GroupId, wall: Timestamp) -> Timestamp {
        wall.max(self.clock(group))
    }
    /// Freezes the memtables of all groups for the checkpoint `cut`. Later writes belong to the next
    /// checkpoint.
    fn freeze(&mut self, cut: CutId);
    /// Returns the application's description of the group as of the last applied entry, such as its range
    /// descriptor. This crate does not interpret it.
    fn descriptor(&self, group: GroupId) -> Bytes;
    /// Returns an upper bound for the bytes by which applying `command` grows the state, or 0 if it does not
    /// grow it. Must be cheap, because it is called for every command that arrives.
    fn growth(&self, command: &[u8]) -> u64 {
        command.len() as u64
    }
    /// Returns `true` if a command whose [`growth`](Self::growth) is 0 may still add a little to the state,
    /// as setting a key's expiry time does. Such a command is accepted while disk space is short, but refused
    /// before it can take the space that deletes need.
    fn may_grow_slightly(&self, command: &[u8]) -> bool {
        let _ = command;
        false
    }
    /// Returns the bytes of memory that applying `command` may need in addition to the command's own size,
    /// because it rewrites existing data that it does not carry.
    fn rewrites(&self, group: GroupId, command: &[u8]) -> u64 {
        let _ = (group, command);
        0
    }
    /// Returns `true` if this worker may create an uninitialized replica of `group`. Called when a member
    /// announces that this node should host one. `descriptor` comes from that member's state machine.
    ///
    /// Must return `false` while any key in `descriptor` belongs to another group on this node, on any
    /// worker. The member repeats its announcement. This rule prevents the creation of a group that a split
    /// is about to create, possibly on another worker whose votes this worker would not know.
    ///
    /// The default returns `false`, so that only the host creates replicas.
    fn may_create(&self, group: GroupId, descriptor: &Bytes) -> bool {
        let _ = (group, descriptor);
        false
    }
    /// Returns other nodes that may host `group` now. Called every few seconds while the local `replica` has
    /// no leader.
    ///
    /// The worker asks these nodes whether `replica` was removed. Without them, a replica that was removed
    /// while its node was down stays forever if all the members that it knew have left, too. A wrong node
    /// costs only a message, because only a replica that has applied the removal answers. Must not block.
    fn possible_hosts(&self, group: GroupId, replica: ReplicaId) -> Vec<NodeId> {
        let _ = (group, replica);
        Vec::new()
    }
    /// Deletes what the machine holds for `group`. Called when the removal of the local replica and its state
    /// is durable, also for groups that were never opened.
    fn forget(&mut self, group: GroupId) {
        let _ = group;
    }
    /// Opens a group that was created or restored on this worker. `applied` is the last entry that its state
    /// reflects.
    ///
    /// This is not called for an uninitialized replica. The machine learns of such a replica when its first
    /// snapshot is [installed](Self::install).
    fn open(&mut self, group: GroupId, descriptor: &Bytes, applied: EntryId);
    /// Switches `group` to a snapshot that has durably replaced its whole state. `snapshot` is the last entry
    /// that the new state reflects.
    fn install(&mut self, group: GroupId, descriptor: &Bytes, snapshot: EntryId);

    // Only Flotilla's server has the following abilities. A machine that implements the trait of one must return
    // `Some(self)` from its method, and the result must never change.

    /// Returns this machine if it loads rows in the background.
    #[doc(hidden)]
    fn loads(&mut self) -> Option<&mut dyn Loads> {
        None
    }
    /// Returns this machine if it splits groups.
    #[doc(hidden)]
    fn splits(&mut self) -> Option<&mut dyn Splits> {
        None
    }
    /// Returns this machine if it moves groups between workers.
    #[doc(hidden)]
    fn relocations(&mut self) -> Option<&mut dyn Relocations> {
        None
    }
    /// Returns this machine if it lets other threads read its state.
    #[doc(hidden)]
    fn leased_reads(&mut self) -> Option<&mut dyn LeasedReads> {
        None
    }
    /// Returns this machine if it remembers quarantined replicas.
    #[doc(hidden)]
    fn quarantine(&mut self) -> Option<&mut dyn Quarantine> {
        None
    }
}
