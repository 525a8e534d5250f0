//! Creates and destroys this node's replicas in response to membership changes and to notices from other
//! nodes.
//!
//! An *uninitialized* replica has no state yet and waits for its first snapshot. How the store represents
//! each stage is up to the store.
//!
//! ```text
//!            Contact                  snapshot installed           removal applied, or Gone
//!   absent ----------> uninitialized --------------------> member --------------------------> destroyed
//!     ^                   |     ^                                                                 |
//!     |       no messages |     | a message                  a higher ID, once the tombstone      |
//!     |                   v     |                            is durable: absent again             |
//!     |                  dormant                                                                  |
//!     +-------------------------------------------------------------------------------------------+
//! ```
//!
//! * **R1, IDs only increase.** A replica ID is never reused, and a replica that is added to a group gets a
//!   higher ID than any that the group ever had on that node. So of two replicas of a group on one node, the
//!   one with the higher ID is newer. A message to the lower ID is stale, however late it arrives. It creates
//!   no replica, and its sender receives `Absent`.
//! * **R2, creation.** A `Contact` notice states that its sender has *applied* a membership that contains the
//!   replica, and no other replica on the same node. Only this notice creates a replica. It does so only if
//!   there is no tombstone, no replica with a higher ID, and no other group that owns the keys in the
//!   descriptor ([`StateMachine::may_create`]).
//! * **R3, uninitialized replicas.** A replica that was created by `Contact` votes once its hard state is
//!   durable, and accepts a snapshot. It has no log, accepts no requests and owns no range. If a split
//!   creates the same replica, that one replaces it and keeps its term and vote.
//! * **R4, one vote per term.** An uninitialized replica that receives no messages for a while becomes
//!   dormant. The store and `dormant` keep its term and vote, and it resumes with them when the next message
//!   arrives. A tombstone would be just as safe, but it would also block the replica that a split is going to
//!   create here, if this node is slow to apply that split.
//! * **R5, destruction.** A replica is destroyed when its removal is *applied* here. Appending the removal is
//!   not enough, because the replica may be needed to commit it. A replica is also destroyed when a member
//!   that has applied the removal sends `Gone`, when a `Contact` shows that a newer replica has replaced it,
//!   or when the host requests it. It is never destroyed while the child of a split needs its log to be
//!   replayed ([`RaftStorage::is_settled`]).
//! * **R6, removed or not yet added.** A membership that lacks a replica may be older than that replica. So a
//!   member sends `Gone` only to replicas whose removal it observed, and to a replica that requests votes
//!   with a log that ends at or before the member's applied index. That log made the requester a voter, after
//!   one of its committed entries had added it. So a state that reflects the whole log and lacks the
//!   requester must be from after its removal. A snapshot may predate the entry that added its receiver, and
//!   that entry's term is at most the term in which the snapshot was sent. Until the entry arrives, only a
//!   member whose state is from a later term treats the receiver as removed.
//! * **R7, tombstones.** A tombstone is durable before `Absent` is sent, before the state machine deletes the
//!   state, and before a newer replica is created. A node's disk therefore never holds two replicas of one
//!   group. Only the worker that hosts a replica writes its tombstone. For a replica that was never created,
//!   a worker needs permission (`Splits::may_write_tombstone`), because a split may be creating it on
//!   another worker.
//! * **R8, leaders notify removed replicas.** The leader sends `Gone` to a removed replica at growing
//!   intervals, until its node responds with `Absent` or [`GONE_ASKS_MAX`] notices have been sent. Every
//!   replica that applied the removal keeps this list in memory, so a new leader continues it. The list is
//!   lost if all of them restart in the meantime. A removed voter that returns then requests votes and
//!   receives `Gone` by R6. A learner that receives no messages sends `Ask`, and so does a replica that does
//!   not know yet that it is a learner.
//! * **R9, other nodes are asked, too.** All the members that a removed replica knew may have left since.
//!   Their tombstones say nothing about the replica, so a replica without a leader also sends `Ask` to the
//!   nodes that [`StateMachine::possible_hosts`] returns. They respond according to R6. A quarantined replica
//!   does the same.
//!
//! [`GONE_ASKS_MAX`]: crate::limits::GONE_ASKS_MAX

use super::splits::DeferredChild;
use super::{Worker, leases, touch};
use crate::group::Group;
use crate::limits::{DESCRIPTOR_BYTES_MAX, STATELESS_MAX, STATELESS_PATIENCE};
use crate::machine::StateMachine;
use crate::members::may_be_first_contact;
use crate::network::RaftNetwork;
use crate::storage::{BatchId, Birth, GroupRow, RaftStorage, Tombstone};
use crate::types::{EntryId, GroupId, HardState, Instant, Membership, NodeId, Outcome, Refusal, ReplicaId};
use crate::wire::{Notice, Saying};
use bytes::Bytes;
use raft_core::{Envelope, Message, ReadId, ReadPolicy, Ready, Restored};
use std::collections::{BTreeMap, BTreeSet};

/// The replicas of a worker that are not ordinary running members, because they are being created, being
/// destroyed or quarantined.
#[derive(Debug, Default)]
pub(super) struct Lifecycle {
    /// The groups whose replica is running and waits for its first snapshot.
    uninitialized: BTreeSet<GroupId>,
    /// The uninitialized replicas that were stopped for lack of messages, with their term and vote, which are
    /// also durable in the store.
    dormant: BTreeMap<GroupId, (ReplicaId, HardState)>,
    /// The replicas whose removal is applied and that have not been destroyed yet.
    pub(super) removed: Vec<GroupId>,
    /// The destroyed replicas whose tombstones are not durable yet.
    leaving: BTreeMap<GroupId, PendingRemoval>,
    /// The quarantined replicas, which remain members but do nothing. See `worker::bars`.
    pub(super) barred: BTreeMap<GroupId, BarredReplica>,
    /// The time at which the quarantined replicas next ask whether they were removed.
    pub(super) barred_check_at: Instant,
    /// The restored children of splits that cannot start until the replay of their parent's log has recreated
    /// their state.
    pub(super) held_back: BTreeMap<GroupId, DeferredChild>,
}

/// A quarantined replica, which remains a member of its group but does nothing.
#[derive(Debug)]
pub(super) struct BarredReplica {
    pub(super) replica: ReplicaId,
    /// A log position at or after the entry that added the replica. See `Group::horizon`.
    pub(super) horizon: EntryId,
    /// The replica's last record for a checkpoint. It is `None` once a checkpoint has taken it.
    pub(super) row: Option<GroupRow>,
}

/// A destroyed replica whose tombstone is not durable yet.
#[derive(Debug)]
struct PendingRemoval {
    /// The batch that contains the tombstone.
    batch: BatchId,
    /// The replica's last checkpoint row. A checkpoint that is taken before the tombstone is durable needs
    /// it, because the state machine still holds the applied state.
    row: Option<GroupRow>,
}

impl<S: RaftStorage, N: RaftNetwork, M: StateMachine> Worker<S, N, M> {
    pub(super) fn on_notices(&mut self, from: NodeId, notices: Vec<Notice>) {
        self.counters.notices_in += notices.len() as u64;
        for notice in notices {
            match &notice.saying {
                _ if self.stopped => {}
                // Ignore notices for a group that waits for the replay of its parent's log. The sender will
                // repeat them.
                _ if self.lifecycle.held_back.contains_key(&notice.group) => {}
                // `Contact` and `Gone` can destroy the replica, so ignore them until it has applied its
                // committed split (rule B5 of `worker::splits`). The sender repeats them.
                Saying::Contact { .. } | Saying::Gone if self.has_committed_split(notice.group) => {}
                Saying::Contact { descriptor } => self.on_contact(from, &notice, descriptor),
                Saying::Gone => self.on_gone(from, &notice),
                Saying::Absent { lowest } => self.on_absent(from, &notice, *lowest),
                Saying::Ask { last } => self.on_ask(from, &notice, *last),
            }
        }
    }

    /// Handles a `Contact` notice, with which a member announces that this node should host a replica of its
    /// group.
    fn on_contact(&mut self, from: NodeId, notice: &Notice, descriptor: &Bytes) {
        let Notice { group, to, .. } = *notice;
        let here = self.resident(group);
        if self.lifecycle.leaving.contains_key(&group) || here == Some(to) && self.groups.contains_key(&group)
        {
            return;
        }
        if self.lowest(group, to) > to {
            return self.send_absent(from, notice);
        }
        let has_state = self.groups.contains_key(&group) || self.lifecycle.barred.contains_key(&group);
        if here.is_some_and(|here| here < to) && has_state {
            // The sender's applied membership has no replica on this node other than `to`, so the older
            // replica that this node hosts was removed (R1, R2).
            return self.destroy(group, to, None);
        }
        if here == Some(to) {
            return self.wake(group);
        }
        self.create_uninitialized(group, to, descriptor);
    }

    /// Creates an uninitialized replica, unless the node lacks capacity or the state machine forbids it.
    fn create_uninitialized(&mut self, group: GroupId, replica: ReplicaId, descriptor: &Bytes) {
        let is_full = self.allowance.is_short() || self.lifecycle.uninitialized.len() >= STATELESS_MAX;
        if is_full || !self.machine.may_create(group, descriptor) {
            self.counters.creations_refused += 1;
            return;
        }
        self.lifecycle.dormant.remove(&group);
        self.output.batch.births.push(Birth {
            group,
            replica,
            membership: Membership::default(),
            base: EntryId::ZERO,
            descriptor: Bytes::new(),
            split: None,
        });
        self.counters.created += 1;
        self.open_uninitialized(group, replica, HardState::default());
        let made = self.groups.get_mut(&group).expect("it was just opened");
        touch(&mut self.busy, group, made).never_ran();
    }

    /// Restarts the dormant replica of `group`, if there is one. The replica may have made a lease promise
    /// earlier, so it first stays silent, as it does after a restart of the process.
    fn wake(&mut self, group: GroupId) {
        if let Some((replica, hard_state)) = self.lifecycle.dormant.remove(&group) {
            self.open_uninitialized(group, replica, hard_state);
        }
    }

    fn open_uninitialized(&mut self, group: GroupId, replica: ReplicaId, hard_state: HardState) {
        let restored = Restored {
            hard_state,
            ..Restored::default()
        };
        self.add_replica(group, replica, restored, 0);
        let opened = self.groups.get_mut(&group).expect("it was just opened");
        touch(&mut self.busy, group, opened).awaits_state();
        opened.upkeep.uninitialized = Some(self.moment.now);
        self.lifecycle.uninitialized.insert(group);
    }

    /// Registers a restored replica as dormant if it has no log and no members, and returns `true` in that
    /// case. The replica starts when it receives a message.
    pub(super) fn restore_uninitialized(
        &mut self,
        group: GroupId,
        replica: ReplicaId,
        restored: &Restored,
    ) -> bool {
        let is_uninitialized = restored.truncated == EntryId::ZERO
            && restored.entries.is_empty()
            && restored.membership.nodes.is_empty();
        if is_uninitialized {
            self.lifecycle
                .dormant
                .insert(group, (replica, restored.hard_state));
        }
        is_uninitialized
    }

    /// Drops the group's uninitialized replica, if any, so that `birth` can replace it. If both have the same
    /// ID, the new replica keeps the term and vote of the old one.
    ///
    /// Returns the hard state to start with, and whether there was an uninitialized replica with the same ID.
    pub(super) fn replace_uninitialized(&mut self, birth: &mut Birth) -> (HardState, bool) {
        let fresh = HardState {
            term: birth.base.term,
            vote: None,
        };
        let begun = birth.split.map_or(fresh, |split| split.hard_state);
        let is_same_replica = self.resident(birth.group) == Some(birth.replica);
        let promised = self.take_uninitialized(birth.group).filter(|_| is_same_replica);
        let hard_state = match promised {
            Some(promised) if promised.term >= begun.term => promised,
            _ => begun,
        };
        if let Some(split) = &mut birth.split {
            split.hard_state = hard_state;
        }
        (hard_state, promised.is_some())
    }

    /// Drops the uninitialized or dormant replica of `group`, if there is one, and returns its term and vote.
    fn take_uninitialized(&mut self, group: GroupId) -> Option<HardState> {
        if let Some((_, hard_state)) = self.lifecycle.dormant.remove(&group) {
            return Some(hard_state);
        }
        if !self.lifecycle.uninitialized.remove(&group) {
            return None;
        }
        let dropped = self
            .drop_group(group)
            .expect("uninitialized replicas are in the table of groups");
        Some(dropped.replica().status().hard_state)
    }

    /// Records that the replica of `group` has installed its first snapshot.
    pub(super) fn on_initialized(&mut self, group: GroupId) {
        self.lifecycle.uninitialized.remove(&group);
    }

    /// Handles a `Gone` notice, with which a member reports that it has applied the removal of a replica on
    /// this node.
    fn on_gone(&mut self, from: NodeId, notice: &Notice) {
        let Notice { group, to, .. } = *notice;
        if self.lifecycle.leaving.contains_key(&group) {
            // Do not confirm the removal until the replica's tombstone is durable. The sender will repeat the
            // notice.
            return;
        }
        if self.lowest(group, to) > to {
            return self.send_absent(from, notice);
        }
        // Do not destroy a running replica whose ID is below `to`. It gets a `Gone` notice of its own.
        let is_other = self.groups.get(&group).is_some_and(|found| found.id != to);
        if !is_other {
            self.destroy(group, ReplicaId(to.0 + 1), Some((from, notice.clone())));
        }
        // If the replica still exists, a group that was split off it needs its log. Mark the replica for
        // destruction after the next checkpoint, because the `Gone` notice might not be repeated, and a
        // learner would take long to ask whether it was removed.
        if let Some(found) = self.groups.get_mut(&group).filter(|found| found.id == to) {
            found.is_removed = true;
            self.lifecycle.removed.push(group);
        }
    }

    /// Handles an `Ask` notice, with which a replica that receives no messages asks whether it is still a
    /// member.
    fn on_ask(&mut self, from: NodeId, notice: &Notice, last: EntryId) {
        self.send_gone_if_removed(from, notice.group, notice.from, last);
        let now = self.moment.now;
        let Some(found) = self.groups.get_mut(&notice.group) else {
            return;
        };
        // Treat the sender's node as up. A node without quiescent groups sends no node heartbeats, so this
        // `Ask` is the only sign for a quiescent leader that the node is back.
        let replica = touch(&mut self.busy, notice.group, found);
        replica.on_support(now, notice.from, true);
        if replica.is_resting() && !replica.is_leader() {
            // The sender of the `Ask` may not know the current leader. Issue a read whose result is ignored,
            // only to make the leader contact all members.
            self.ids.read += 1;
            let _ = replica.read_as(now, ReadId(self.ids.read), ReadPolicy::Here);
        }
    }

    /// Handles an `Absent` notice, which reports that the addressee of a message or of a `Gone` notice does
    /// not exist on `node`.
    fn on_absent(&mut self, node: NodeId, notice: &Notice, lowest: ReplicaId) {
        let Notice { group, from, to, .. } = *notice;
        let Some(found) = self.groups.get_mut(&group).filter(|found| found.id == to) else {
            return;
        };
        self.counters.removals_confirmed +=
            u64::from(found.upkeep.members.on_absent(node, from, lowest > from));
        // The `Absent` notice shows that the peer's node is up, even if it sends no node heartbeats. Report
        // that to the replica, so that a leader keeps sending to the node until the missing replica exists.
        touch(&mut self.busy, group, found).on_support(self.moment.now, from, true);
    }

    /// Handles a message for a replica that is not running on this worker. Returns `true` if the replica was
    /// dormant and has been restarted, so that the message can be delivered.
    pub(super) fn on_stray(&mut self, node: NodeId, group: GroupId, envelope: &Envelope) -> bool {
        let Envelope { from, to, .. } = *envelope;
        let dormant = self.lifecycle.dormant.get(&group);
        if dormant.is_some_and(|(replica, _)| *replica == to) {
            self.wake(group);
            return true;
        }
        if self.lifecycle.held_back.contains_key(&group) || self.is_barred(group, to) {
            return false; // The replica is about to start, or is quarantined and must stay silent.
        }
        if self.groups.contains_key(&group) {
            self.counters.misaddressed += 1;
        } else {
            self.counters.unknown_group += 1;
        }
        if may_be_first_contact(&envelope.message) && !self.lifecycle.leaving.contains_key(&group) {
            let notice = Notice {
                group,
                from,
                to,
                saying: Saying::Gone,
            };
            self.send_absent(node, &notice);
        }
        false
    }

    /// Sends `Gone` to a replica that requests a vote although its removal has been applied here (R6).
    pub(super) fn reject_removed_candidate(&mut self, node: NodeId, group: GroupId, envelope: &Envelope) {
        if let Message::PreVote { last } | Message::Vote { last, .. } = &envelope.message {
            self.send_gone_if_removed(node, group, envelope.from, *last);
        }
    }

    fn send_gone_if_removed(&mut self, node: NodeId, group: GroupId, asker: ReplicaId, last: EntryId) {
        let Some(found) = self.groups.get(&group) else {
            return;
        };
        if found.has_removed(asker, last) {
            let notice = Notice {
                group,
                from: found.id,
                to: asker,
                saying: Saying::Gone,
            };
            self.output.sends.notify(node, &notice);
        }
    }

    /// Adds a `Contact` notice to the heartbeats and vote requests in `ready` that go to members from which
    /// the replica has never received a message.
    pub(super) fn introduce(&mut self, id: GroupId, ready: &Ready) {
        let then_send = ready.write.as_ref().map_or(&[][..], |write| &write.then_send);
        let is_first_contact = |envelope: &Envelope| may_be_first_contact(&envelope.message);
        if !ready.messages.iter().chain(then_send).any(is_first_contact) {
            return;
        }
        self.introduce_by(id, &ready.messages, true);
        self.introduce_by(id, then_send, false);
    }

    fn introduce_by(&mut self, id: GroupId, messages: &[Envelope], is_durable: bool) {
        let group = self.groups.get(&id).expect("touched groups exist");
        let unheard = group.upkeep.members.needing_contact(messages);
        if unheard.is_empty() {
            return;
        }
        let from = group.id;
        let descriptor = self.machine.descriptor(id);
        if descriptor.len() > DESCRIPTOR_BYTES_MAX {
            return;
        }
        let outbox = if is_durable {
            &mut self.output.sends
        } else {
            &mut self.output.after_fsync
        };
        for (to, node) in unheard {
            let saying = Saying::Contact {
                descriptor: descriptor.clone(),
            };
            let notice = Notice {
                group: id,
                from,
                to,
                saying,
            };
            outbox.notify(node, &notice);
        }
    }

    /// Runs a group's lifecycle timers. A leader sends `Gone` to removed replicas, an isolated replica asks
    /// whether it was removed, and an idle uninitialized replica becomes dormant.
    pub(super) fn on_timer(&mut self, id: GroupId) {
        let now = self.moment.now;
        let Some(group) = self.groups.get_mut(&id) else {
            return;
        };
        let from = group.id;
        for (to, node) in group.ask_departed(now) {
            let saying = Saying::Gone;
            let notice = Notice {
                group: id,
                from,
                to,
                saying,
            };
            self.output.sends.notify(node, &notice);
        }
        let members = group.members_to_ask(now);
        if group.is_removal_check_due(now, !members.is_empty()) {
            let mut hosts = self.machine.possible_hosts(id, from);
            let known = &group.upkeep.members.applied().nodes;
            // Skip the nodes of known members, because the loop below covers them.
            hosts.retain(|host| !known.values().any(|node| node == host));
            let notice = removal_check(id, from, group.horizon());
            for host in hosts {
                self.output.sends.notify(host, &notice);
            }
        }
        for (to, node) in members {
            let last = group.horizon();
            let saying = Saying::Ask { last };
            let notice = Notice {
                group: id,
                from,
                to,
                saying,
            };
            self.output.sends.notify(node, &notice);
        }
        let is_over = |heard: Instant| heard + STATELESS_PATIENCE <= now;
        if !group.upkeep.uninitialized.is_some_and(is_over) {
            return;
        }
        if !group.replica().is_durable() {
            // The replica may become dormant only when its term and vote are durable, so restart its timeout.
            group.upkeep.uninitialized = Some(now);
        } else {
            let hard_state = group.replica().status().hard_state;
            self.lifecycle.dormant.insert(id, (from, hard_state));
            self.lifecycle.uninitialized.remove(&id);
            self.drop_group(id);
        }
    }

    /// Destroys the replicas whose removal was applied in this turn. Also retries those that were kept
    /// earlier because the child of a split needed their log.
    pub(super) fn destroy_removed(&mut self) {
        let mut removed = std::mem::take(&mut self.lifecycle.removed);
        removed.sort_unstable();
        removed.dedup();
        for id in removed {
            let Some(group) = self.groups.get(&id).filter(|group| group.is_removed) else {
                continue;
            };
            let lowest = ReplicaId(group.id.0 + 1);
            self.destroy(id, lowest, None);
            if self.groups.contains_key(&id) {
                // The replica was not destroyed, because a group that was split off it still needs its log.
                // The next checkpoint wakes the worker, which then retries.
                self.lifecycle.removed.push(id);
            }
        }
        if !self.output.batch.tombstones.is_empty() {
            // Submit the tombstones before this turn freezes the state for a checkpoint, so that the
            // checkpoint's records do not contradict them.
            self.submit();
        }
    }

    /// Destroys the local replica of `group` if its ID is below `lowest`, as the host requested with
    /// `Control::Remove`.
    pub(super) fn remove(&mut self, group: GroupId, lowest: ReplicaId) {
        let Some(highest) = lowest.0.checked_sub(1).map(ReplicaId) else {
            return;
        };
        if self.remove_later(group, lowest) {
            return;
        }
        if !self.lifecycle.leaving.contains_key(&group) && self.lowest(group, highest) < lowest {
            self.destroy(group, lowest, None);
        }
    }

    /// Destroys the local replica and writes a tombstone that blocks all IDs below `lowest`. If the child of
    /// a split still needs the replica's log, only requests a checkpoint. `asker` is the node, if any, that
    /// waits for an `Absent` notice.
    fn destroy(&mut self, group: GroupId, lowest: ReplicaId, asker: Option<(NodeId, Notice)>) {
        if !self.storage.is_settled(group) {
            return self.storage.want_checkpoint();
        }
        if self.resident(group).is_none()
            && let Some(machine) = self.machine.splits()
            && !machine.may_write_tombstone(group)
        {
            return; // Another worker is responsible for the replica. The sender will repeat its notice.
        }
        let mut row = None;
        if let Some(ended) = self.drop_group(group) {
            // Waking the destroyed replica's followers disturbs every quiescent group that is led on this
            // node. Skip that step if the whole group is deleted, because the group then needs no new leader.
            if lowest != ReplicaId(u64::MAX) {
                self.wake_followers(ended.replica());
            }
            row = self.last_row(group, &ended);
            self.counters.removed += 1;
            if !ended.is_uninitialized() {
                self.turn.gone.push(group);
            }
        }
        if let Some(barred) = self.lifecycle.barred.remove(&group) {
            row = barred.row;
            self.counters.removed += 1;
        }
        self.lifecycle.dormant.remove(&group);
        self.output.batch.tombstones.push(Tombstone { group, lowest });
        let batch = BatchId(self.ids.batch + 1);
        self.lifecycle
            .leaving
            .insert(group, PendingRemoval { batch, row });
        if let Some((node, notice)) = asker {
            self.output.after_fsync.notify(node, &absent(&notice, lowest));
        }
    }

    fn last_row(&self, id: GroupId, ended: &Group) -> Option<GroupRow> {
        let is_due = ended.dirty && !ended.is_uninitialized();
        is_due.then(|| ended.row(id, self.machine.descriptor(id)))
    }

    /// Removes a group from this worker, answers its pending requests and cancels its snapshots. Completions
    /// that are still in flight for it will be dropped.
    pub(super) fn drop_group(&mut self, id: GroupId) -> Option<Box<Group>> {
        let mut group = self.detach(id)?;
        self.lifecycle.uninitialized.remove(&id);
        let refused = Outcome::Refused(Refusal::NoSuchGroup);
        group.waiters.fail_pending(&refused, &mut self.requests.answers);
        self.requests.waiting_bytes -= group.released_bytes();
        self.shipping.cancel_all(id, group.epoch);
        self.answer_checkpoint_requests();
        Some(group)
    }

    /// Takes a group out of the worker's table and lists, and leaves its pending requests unanswered.
    pub(super) fn detach(&mut self, id: GroupId) -> Option<Box<Group>> {
        let mut group = self.groups.swap_remove(&id)?;
        leases::withdraw(&mut self.machine, id, &mut group);
        if let Some(terms) = &self.terms {
            terms.withdraw(id);
        }
        self.backlogs.end(&mut group);
        self.resting -= isize::from(group.is_counted_resting());
        self.busy.groups.retain(|busy| *busy != id);
        self.checkpoints.dirty.retain(|dirty| *dirty != id);
        self.strays.forget(id);
        Some(group)
    }

    /// Lets the state machine delete the groups whose tombstones were in `batch`, which has become durable.
    pub(super) fn on_tombstones_durable(&mut self, batch: BatchId) {
        let leaving = &self.lifecycle.leaving;
        let of_batch = leaving.iter().filter(|(_, leaving)| leaving.batch == batch);
        let destroyed: Vec<GroupId> = of_batch.map(|(group, _)| *group).collect();
        for group in destroyed {
            self.lifecycle.leaving.remove(&group);
            self.machine.forget(group);
            self.await_replacement();
        }
    }

    /// Takes the last checkpoint rows of the destroyed replicas whose tombstones are not durable, and of the
    /// newly quarantined replicas.
    pub(super) fn last_rows(&mut self) -> impl Iterator<Item = GroupRow> + '_ {
        let Lifecycle { leaving, barred, .. } = &mut self.lifecycle;
        let leaving = leaving.values_mut().map(|leaving| &mut leaving.row);
        let barred = barred.values_mut().map(|barred| &mut barred.row);
        leaving.chain(barred).filter_map(Option::take)
    }

    /// Returns `true` if `replica` must not be created, because it or a newer replica of `group` has or had a
    /// state on this node.
    pub(super) fn has_existed(&self, group: GroupId, replica: ReplicaId) -> bool {
        let found = self.groups.get(&group);
        // A snapshot that is being installed counts as a state, because the store installs it once it is
        // submitted. Creating the replica after that would create it twice.
        let is_here = found.is_some_and(|found| !found.is_uninitialized() || found.is_installing());
        is_here
            || self.lifecycle.barred.contains_key(&group)
            || self.lifecycle.leaving.contains_key(&group)
            || self.lowest(group, replica) > replica
    }

    /// Returns the ID of this worker's replica of `group`, whether it is running, dormant or quarantined.
    fn resident(&self, group: GroupId) -> Option<ReplicaId> {
        let alive = self.groups.get(&group).map(|found| found.id);
        let dormant = || self.lifecycle.dormant.get(&group).map(|(replica, _)| *replica);
        let barred = || self.lifecycle.barred.get(&group).map(|barred| barred.replica);
        alive.or_else(dormant).or_else(barred)
    }

    /// Returns an ID below which this node will never host a replica of `group`. The result is above
    /// `replica` if a tombstone or a newer replica blocks `replica`.
    fn lowest(&self, group: GroupId, replica: ReplicaId) -> ReplicaId {
        let here = self.resident(group).unwrap_or(ReplicaId(0));
        if self.storage.may_bear(group, replica) {
            here
        } else {
            here.max(ReplicaId(replica.0 + 1))
        }
    }

    /// Responds to `node` that the replica `notice.to` does not exist on this node.
    fn send_absent(&mut self, node: NodeId, notice: &Notice) {
        let lowest = self.lowest(notice.group, notice.to);
        self.output.sends.notify(node, &absent(notice, lowest));
    }
}

/// Returns the notice with which `replica` asks a node outside its membership whether it was removed (R9).
/// The ID of that node's replica is not known, and the receiver of an `Ask` ignores it.
pub(super) fn removal_check(group: GroupId, replica: ReplicaId, last: EntryId) -> Notice {
    Notice {
        group,
        from: replica,
        to: replica,
        saying: Saying::Ask { last },
    }
}

/// Returns the `Absent` response to a `notice` that was addressed to a replica that does not exist on this
/// node.
fn absent(notice: &Notice, lowest: ReplicaId) -> Notice {
    Notice {
        group: notice.group,
        from: notice.to,
        to: notice.from,
        saying: Saying::Absent { lowest },
    }
}
