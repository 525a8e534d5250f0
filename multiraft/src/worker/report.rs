//! The report that a turn returns to the host.

use crate::types::{GroupId, Instant, NodeId, ReplicaId};
use raft_core::{Lapse, LeadershipChange};
use std::time::Duration;

/// What follows from a turn, beyond what went to network, storage, machine and tickets.
#[derive(Debug, Default)]
pub struct Turn {
    /// When it took place.
    pub now: Instant,
    /// When the next turn is due if nothing arrives before. In the past or present: at once. None: never.
    pub deadline: Option<Instant>,
    /// Who leads now, where that changed; in group order.
    pub leadership: Vec<(GroupId, LeadershipChange)>,
    /// Groups that were split off others, and began to exist here: they live on this worker, wherever their numbers
    /// would put them.
    pub born: Vec<GroupId>,
    /// Groups whose replicas here ended.
    pub gone: Vec<GroupId>,
    /// Snapshots that did not get to a peer, and why.
    pub snapshots_failed: Vec<(GroupId, ReplicaId, String)>,
    /// Signs that a member of a group forgot what it had promised, and the node that this member lives on.
    pub lapses: Vec<(GroupId, Option<NodeId>, Lapse)>,
    /// How long it took, without the disk.
    pub took: Duration,
    /// Frames left at once.
    pub has_sent: bool,
    /// The store was given something to write.
    pub has_submitted: bool,
}
