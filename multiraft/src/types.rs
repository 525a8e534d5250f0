//! The basic types that this crate adds to those of raft-core: group IDs, tickets and outcomes.
//!
//! The messages between nodes are in `wire.rs`, and the records for the disk are in `storage.rs`.

use bytes::Bytes;
pub(crate) use raft_core::{
    ChangeRefused, Entries, Entry, EntryId, HardState, Index, Instant, Membership, NodeId, Payload,
    ReplicaId, Term, Timestamp,
};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// The ID of a Raft group. The IDs of a program's groups start at 1, and placement uses 0 for its meta group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct GroupId(pub u64);

impl GroupId {
    /// The ID under which nodes exchange their lease grants. No group may have it on a node with
    /// [node leases](crate::internal::FailureDetector::with_node_leases).
    #[doc(hidden)]
    pub const NODE_LEASES: GroupId = GroupId(u64::MAX);

    /// The ID of the server's meta group, which stores the nodes and ranges of the cluster. Data groups have higher
    /// IDs.
    #[doc(hidden)]
    pub const META: GroupId = GroupId(1);
}

impl fmt::Display for GroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "g{}", self.0)
    }
}

/// The epoch of a replica, which numbers its instances within one process.
///
/// A completion that carries another epoch is dropped, so a replica that was destroyed and created
/// again never receives its predecessor's events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReplicaEpoch(pub u64);

/// Identifies a snapshot that is being staged or is staged. The ID is valid until the process exits.
///
/// How the snapshot's rows reach the staging area is up to the state machine and the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StagingId(pub u64);

/// The responder for one proposal or read. It is answered exactly once, unless the process exits first.
#[derive(Clone)]
pub struct Ticket {
    /// The sink that receives the outcome.
    pub sink: Arc<dyn AnswerSink>,
    /// The number by which the sink identifies the request.
    pub number: u64,
}

impl Ticket {
    /// Delivers the outcome to the ticket's sink.
    pub fn answer(self, outcome: Outcome) {
        self.sink.answer(self.number, outcome);
    }
}

impl fmt::Debug for Ticket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ticket {}", self.number)
    }
}

/// Receives the outcomes of requests. It is called on the worker's thread, so it must not block and should
/// only queue the outcome and wake the waiting task.
pub trait AnswerSink: Send + Sync {
    /// Receives the outcome of the request whose ticket has this `number`.
    fn answer(&self, number: u64, outcome: Outcome);

    /// Returns `true` if the proposal numbered `number` may still be appended to the log. The leader calls
    /// this just before it appends the proposal in `term`, in the order of the log. If it returns `false`,
    /// the proposal has no effect and is answered with [`Refusal::Overloaded`]. Use it to withdraw a proposal
    /// that has timed out. By default every proposal is appended.
    fn may_propose(&self, number: u64, term: Term) -> bool {
        let _ = (number, term);
        true
    }

    /// Returns `true` if the sink takes the answer to the read `number` before anything has confirmed that this node led
    /// `group` in `term`, and confirms that itself. Only a host that confirms reads through
    /// [`Terms`](crate::internal::Terms) calls this.
    #[doc(hidden)]
    fn defer_confirmation(&self, number: u64, group: GroupId, term: Term) -> bool {
        let _ = (number, group, term);
        false
    }

    /// Returns the longest expected wait for the state machine that a proposal of the builder accepts.
    #[doc(hidden)]
    fn wait_max(&self) -> Option<Duration> {
        None
    }

    /// Returns the value through which the builder's adapter exchanges typed data with a local request.
    #[doc(hidden)]
    fn attachment(&self) -> Option<&dyn std::any::Any> {
        None
    }
}

/// The outcome of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The proposal was applied or the read was evaluated. The bytes are the state machine's answer.
    Answered(Bytes),
    /// The request definitely had no effect, so it is safe to retry on this node or another one.
    Refused(Refusal),
    /// The proposal may or may not take effect, for example because leadership was lost after it was
    /// appended.
    Unknown,
}

/// The reason why a request definitely had no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The request needs the leader, and this replica does not lead. The variant holds the leader's node if
    /// it is known.
    NotLeader(Option<NodeId>),
    /// This node has no usable replica of the group.
    NoSuchGroup,
    /// Too many requests are pending, or the store is temporarily full. Retry later.
    Overloaded,
    /// The target of a leadership transfer is not a voter of the group.
    NotVoter,
    /// The payload exceeds `limits::PAYLOAD_BYTES_MAX` or the limit of the leader's log. Retrying cannot
    /// succeed.
    TooLarge,
    /// The command would grow the state, and disk space is short on this node or on a member of every quorum.
    NoSpace,
    /// The membership change is invalid, or cannot be made now.
    Change(ChangeRefused),
    /// The process is stopping.
    Stopping,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Refusal::NotLeader(Some(node)) => write!(f, "not the leader; the leader is {node}"),
            Refusal::NotLeader(None) => write!(f, "not the leader, and no leader is known"),
            Refusal::NoSuchGroup => write!(f, "this node has no replica of the group"),
            Refusal::Overloaded => write!(f, "overloaded"),
            Refusal::NotVoter => write!(f, "leadership can only be transferred to a voter"),
            Refusal::TooLarge => write!(f, "payload too large"),
            Refusal::NoSpace => write!(f, "disk space is short"),
            Refusal::Change(refused) => write!(f, "{refused}"),
            Refusal::Stopping => write!(f, "stopping"),
        }
    }
}
