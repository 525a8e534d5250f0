//! Flow control for all groups that share the link to a node.
//!
//! Each group limits its own appends in flight, but the windows of many groups add up to more than the link's
//! queue holds. A full queue drops frames, and the appends behind each gap are then sent in vain. So the
//! worker sends only as many bytes of entries as [`RaftNetwork::room_for_entries`] allows, and hands further
//! appends back to their replicas. These groups wait in line until the link has room. Groups with small
//! appends go first, so that a group that has caught up does not wait for those that have not.

use super::{Worker, touch};
use crate::limits::{DEFERRED_POLL_INTERVAL, SMALL_APPEND_BYTES_MAX};
use crate::machine::StateMachine;
use crate::network::RaftNetwork;
use crate::storage::RaftStorage;
use crate::types::{Entry, GroupId, Instant, NodeId, ReplicaId};
use raft_core::{Envelope, Message};
use std::collections::{BTreeMap, VecDeque};

/// The remaining capacity of the link to each node, and the groups that wait for capacity.
#[derive(Debug, Default)]
pub(super) struct Backpressure {
    /// The bytes that this turn may still send to each node that it has sent entries to. `None` means no
    /// limit.
    room: Vec<(NodeId, Option<usize>)>,
    /// The queue of deferred appends for each node. Empty queues are removed.
    lines: BTreeMap<NodeId, Line>,
    /// The time at which the worker next asks the network for its free capacity.
    poll_at: Instant,
}

/// The deferred appends to one node, oldest first.
#[derive(Debug, Default)]
struct Line {
    small: VecDeque<DeferredAppend>,
    large: VecDeque<DeferredAppend>,
}

#[derive(Debug)]
struct DeferredAppend {
    group: GroupId,
    peer: ReplicaId,
    bytes: usize,
}

impl Backpressure {
    /// Returns when the worker must take a turn to resume groups, if any are waiting.
    pub(super) fn deadline(&self) -> Option<Instant> {
        (!self.lines.is_empty()).then_some(self.poll_at)
    }

    /// Removes the deferred appends of `group` from all queues, and returns the peers that they were for.
    pub(super) fn take_deferred(&mut self, group: GroupId) -> Vec<ReplicaId> {
        let mut peers = Vec::new();
        self.lines.retain(|_, line| {
            for queue in [&mut line.small, &mut line.large] {
                let own = queue.iter().filter(|append| append.group == group);
                peers.extend(own.map(|append| append.peer));
                queue.retain(|append| append.group != group);
            }
            !line.small.is_empty() || !line.large.is_empty()
        });
        peers
    }

    /// Deducts `bytes` from this turn's budget for the link to `node`. Returns `false` if the budget was
    /// already used up.
    fn take_room(&mut self, network: &impl RaftNetwork, node: NodeId, bytes: usize) -> bool {
        let known = self.room.iter().position(|(known, _)| *known == node);
        let at = known.unwrap_or_else(|| {
            self.room.push((node, network.room_for_entries(node)));
            self.room.len() - 1
        });
        let room = &mut self.room[at].1;
        let has_room = *room != Some(0);
        *room = room.map(|room| room.saturating_sub(bytes));
        has_room
    }

    fn enqueue(&mut self, node: NodeId, append: DeferredAppend) {
        let line = self.lines.entry(node).or_default();
        if append.bytes <= SMALL_APPEND_BYTES_MAX {
            line.small.push_back(append);
        } else {
            line.large.push_back(append);
        }
    }
}

impl<S: RaftStorage, N: RaftNetwork, M: StateMachine> Worker<S, N, M> {
    /// Resumes as many groups with deferred appends as the links have capacity for. Called once at the start
    /// of each turn.
    pub(super) fn resume_deferred(&mut self) {
        let flow = &mut self.backpressure;
        flow.room.clear();
        if flow.lines.is_empty() || self.moment.now < flow.poll_at {
            return;
        }
        flow.poll_at = self.moment.now + DEFERRED_POLL_INTERVAL;
        flow.lines.retain(|node, line| {
            let mut room = self.network.room_for_entries(*node).unwrap_or(usize::MAX);
            while room > 0
                && let Some(append) = line.small.pop_front().or_else(|| line.large.pop_front())
            {
                if let Some(group) = self.groups.get_mut(&append.group) {
                    touch(&mut self.busy, append.group, group).resume_appends(append.peer);
                    room = room.saturating_sub(append.bytes);
                }
            }
            !line.small.is_empty() || !line.large.is_empty()
        });
    }

    /// Removes the appends for which the link has no room from a group's `messages`, and defers them.
    pub(super) fn defer_excess(&mut self, id: GroupId, messages: &mut Vec<Envelope>) {
        let mut deferred = Vec::new();
        messages.retain(|envelope| {
            let Message::Append {
                previous, entries, ..
            } = &envelope.message
            else {
                return true;
            };
            let peer = envelope.to;
            if deferred.contains(&peer) {
                return false;
            }
            let group = self.groups.get_mut(&id).expect("touched groups exist");
            let Some(node) = group.node_of(peer).filter(|_| !entries.is_empty()) else {
                return true;
            };
            let bytes = entries.iter().map(Entry::cost).sum();
            if self.backpressure.take_room(&self.network, node, bytes) {
                return true;
            }
            touch(&mut self.busy, id, group).defer_appends(peer, previous.index);
            let append = DeferredAppend {
                group: id,
                peer,
                bytes,
            };
            self.backpressure.enqueue(node, append);
            deferred.push(peer);
            false
        });
    }
}
