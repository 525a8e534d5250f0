//! The report that a turn returns to the host.

use crate::types::{GroupId, Instant, NodeId, ReplicaId};
use raft_core::{Lapse, LeadershipChange};
use std::time::Duration;

/// The report of one turn, with the results that were not passed to the network, the storage, the state
/// machine or a ticket.
#[derive(Debug, Default)]
pub struct Turn {
    /// The time at which the turn started.
    pub now: Instant,
    /// The time at which the next turn is due if no event arrives earlier. If it is not in the future, the
    /// next turn is due at once. `None` means that no timer is armed.
    pub deadline: Option<Instant>,
    /// The leadership changes of this turn, sorted by group.
    pub leadership: Vec<(GroupId, LeadershipChange)>,
    /// The groups that splits created in this turn. They stay on this worker, even if their IDs would assign
    /// them to another one.
    pub born: Vec<GroupId>,
    /// The groups whose local replica was destroyed or quarantined in this turn.
    pub gone: Vec<GroupId>,
    /// The snapshots that failed to reach a peer, each with its group, the peer and the reason.
    pub snapshots_failed: Vec<(GroupId, ReplicaId, String)>,
    /// Evidence that a member of a group has lost state that it had promised to keep, with that member's node
    /// if it is known.
    pub lapses: Vec<(GroupId, Option<NodeId>, Lapse)>,
    /// The duration of the turn, which does not include the time that the store needs to write its batch.
    pub took: Duration,
    /// Whether the turn sent frames that did not have to wait for an fsync.
    pub has_sent: bool,
    /// Whether the turn submitted a batch to the store.
    pub has_submitted: bool,
}
