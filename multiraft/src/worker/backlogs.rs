//! Lets quiescent followers apply their entries in bulk.
//!
//! With many groups, most batches hold a single entry, so loading a group's state costs more than applying the entry.
//! No client waits for a follower. It therefore keeps its committed entries in a *backlog*, if the worker has node leases
//! and [`StateMachine::may_defer`] allows that for each of them. The backlog ends, and its entries are applied as usual:
//!
//! * after [`BACKLOG_TIME`], or when the group's or the worker's backlog exceeds its limit in bytes,
//! * when an entry is committed that must not be deferred,
//! * when the replica wakes up, which it does before it campaigns,
//! * when it gets a request, a snapshot or a request for a checkpoint, or when the host watches its status,
//! * when the group leaves the worker, or the worker stops.
//!
//! The checkpoints that the store takes by itself end no backlog. They hold the applied state, and the log keeps the rest.
//!
//! A group that has recently needed disk loads has no backlog, because those loads would delay a failover.

use super::{Worker, touch};
use crate::group::Group;
use crate::limits::{BACKLOG_BYTES_PER_GROUP_MAX, BACKLOG_BYTES_PER_WORKER_MAX, BACKLOG_TIME};
use crate::machine::StateMachine;
use crate::network::RaftNetwork;
use crate::storage::RaftStorage;
use crate::types::{GroupId, Index, Instant, Payload};
use std::collections::VecDeque;

/// The backlogs of a worker's groups.
#[derive(Debug, Default)]
pub(super) struct Backlogs {
    /// The groups, each with the time at which its backlog ends at the latest. The earliest comes first.
    queue: VecDeque<(Instant, GroupId)>,
    /// The size of all backlogs.
    bytes: usize,
}

impl Backlogs {
    /// Adds the entries that `group` has just committed after the index `before` to its backlog, or else ends that
    /// backlog.
    pub(super) fn on_committed(
        &mut self,
        machine: &impl StateMachine,
        now: Instant,
        (id, group): (GroupId, &mut Group),
        before: Index,
    ) {
        let Some(bytes) = extended_size(machine, id, group, before) else {
            return self.end(group);
        };
        self.bytes += (bytes - group.backlog.bytes) as usize;
        group.extend_backlog(bytes);
        if !group.backlog.is_queued {
            group.backlog.is_queued = true;
            self.queue.push_back((now + BACKLOG_TIME, id));
        }
    }

    /// Ends the backlog of `group`, if it has one. The caller must then visit the group.
    pub(super) fn end(&mut self, group: &mut Group) {
        self.bytes -= group.end_backlog() as usize;
    }
}

/// Returns the size of the group's backlog with the entries that were committed after `before`, or `None` if they must be
/// applied now.
fn extended_size(machine: &impl StateMachine, id: GroupId, group: &Group, before: Index) -> Option<u32> {
    // Earlier entries that are neither applied nor in the backlog have not been checked, and may wait for something else.
    let is_contiguous = !group.backlog.is_empty() || group.applied.index == before;
    if !group.may_have_backlog() || !is_contiguous {
        return None;
    }
    let mut bytes = group.backlog.bytes as usize;
    for entry in group.replica().committed_after(before) {
        bytes += entry.cost();
        let may_defer = match &entry.payload {
            Payload::Command(_, command) => machine.may_defer(id, command),
            Payload::Noop(_) | Payload::Membership(_) => false,
        };
        if !may_defer || bytes > BACKLOG_BYTES_PER_GROUP_MAX {
            return None;
        }
    }
    u32::try_from(bytes).ok().filter(|bytes| *bytes > 0)
}

impl<S: RaftStorage, N: RaftNetwork, M: StateMachine> Worker<S, N, M> {
    /// Ends the backlogs whose time has come, and further ones while the worker exceeds its limit.
    ///
    /// Backlogs set no deadline for a turn, because a worker with node leases takes one in each heartbeat interval.
    pub(super) fn end_due_backlogs(&mut self) {
        while let Some(&(due, id)) = self.backlogs.queue.front()
            && (due <= self.moment.now || self.backlogs.bytes > BACKLOG_BYTES_PER_WORKER_MAX)
        {
            self.backlogs.queue.pop_front();
            if let Some(group) = self.groups.get_mut(&id) {
                group.backlog.is_queued = false;
            }
            self.end_backlog(id);
        }
    }

    /// Returns `true` if any group has a backlog.
    #[cfg(feature = "host")]
    pub(crate) fn has_backlogs(&self) -> bool {
        self.backlogs.bytes > 0
    }

    /// Lets the next visit apply the backlog of `id`, and schedules that visit. Returns `false` if there is no backlog.
    pub(crate) fn end_backlog(&mut self, id: GroupId) -> bool {
        let Some(group) = self.groups.get_mut(&id).filter(|group| !group.backlog.is_empty()) else {
            return false;
        };
        self.backlogs.end(group);
        touch(&mut self.busy, id, group);
        true
    }
}
