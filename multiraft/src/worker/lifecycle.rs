//! How replicas come to exist on this node because members on other nodes name them, and how they end. What the store makes of it
//! is its own business.
//!
//! ```text
//!            Contact                    snapshot installed               removal applied, or Gone
//!   absent ----------> without state ------------------------> member ------------------------------> buried
//!     ^                   |     ^                                                                       |
//!     |      nothing heard|     | heard again                            a higher id, once the tombstone
//!     |                   v     |                                        is durable: absent again       |
//!     |                  dormant                                                                        |
//!     +-------------------------------------------------------------------------------------------------+
//! ```
//!
//! * **R1, ids go forward.** An id is never used twice, and a replica that is added to a group gets an id above all that the
//!   group ever had on that node. So of two replicas of a group on one node, the higher is the later one. A message to a lower
//!   one is of the past, however late it comes: it makes no replica, and its sender hears `Absent`.
//! * **R2, who may be made.** A `Contact` says that its sender *applied* a membership that has the replica, and no other one on
//!   its node. Only that makes a replica, and only where nothing speaks against it: no tombstone, no higher id, and no other
//!   group that holds what the descriptor claims ([`StateMachine::may_create`]).
//! * **R3, without state.** A replica that was made so votes, once its hard state is durable, and takes a snapshot. It has no
//!   log, takes no requests and holds no range. A birth by a split takes its place and keeps its term and vote.
//! * **R4, one vote.** A replica without state that hears nothing for a while is no longer kept awake. The store keeps its term
//!   and vote, and so does `dormant`: when it is spoken to again, it goes on from there. A tombstone in its place would be as
//!   safe, but would also forbid the replica that a split is to make here, if this node is slow to apply that split.
//! * **R5, the end.** A replica ends when its removal is *applied* here (not when it is only appended: it may be the one that
//!   must commit it); when somebody who applied it says `Gone`; when a `Contact` shows that a later one has taken its place; by
//!   order of the host. Never while the child of a split needs its replay ([`RaftStorage::is_settled`]).
//! * **R6, gone or not yet?** A membership without a replica may be older than the replica. So a member says `Gone` of replicas
//!   that it saw leaving, and otherwise only to a replica that asks for votes with a log that ends at or before what the member
//!   applied. That log made the asker a voter, after a committed entry of it had added it; so a state that holds all of it, and
//!   lacks the asker, is from after its removal. A snapshot may be from before its receiver was added, by an entry of the term in
//!   which it was sent at the latest. Until that entry arrives, the receiver is gone only to a sender whose state is of a later
//!   term.
//! * **R7, tombstones.** The tombstone is durable before anybody hears `Absent`, before the state machine forgets, and before a
//!   later replica is made: no two of a group are on one node's disk at a time. Only the worker on which a replica lives buries
//!   it. One that never came is buried by a worker that has leave to ([`StateMachine::may_bury`]), for a split may be making it
//!   on another worker.
//! * **R8, leaders ask.** A replica that left the group, and was not heard to be absent, is told `Gone` by the leader, again and
//!   again, ever more rarely, [`GONE_ASKS_MAX`] times. The list of them is in the memory of every replica that applied the
//!   removal, so a new leader goes on with it. If all of these restart meanwhile, it is lost. Then a
//!   voter that comes back asks for votes and hears `Gone` by R6, and a learner that hears nobody says `Ask`, as does a replica
//!   that does not know yet that it is a learner.
//! * **R9, other nodes are asked, too.** All the members that a removed replica knew may have left since. Their tombstones say
//!   nothing about the replica, so a replica without a leader also sends `Ask` to the nodes that [`StateMachine::possible_hosts`]
//!   returns. They answer by R6. A barred replica does the same.
//!
//! [`GONE_ASKS_MAX`]: crate::limits::GONE_ASKS_MAX

use super::splits::HeldBack;
use super::{Worker, touch};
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

/// Replicas at the edges of their lives.
#[derive(Debug, Default)]
pub(super) struct Lifecycle {
    /// Alive, and without state.
    uninitialized: BTreeSet<GroupId>,
    /// Without state, and let go of: their terms and votes, durable in the store.
    dormant: BTreeMap<GroupId, (ReplicaId, HardState)>,
    /// The replicas whose removal is applied and that have not been destroyed yet.
    pub(super) removed: Vec<GroupId>,
    /// Ended; their tombstones are not durable yet.
    leaving: BTreeMap<GroupId, Leaving>,
    /// They are members and do nothing: see `worker::bars`.
    pub(super) barred: BTreeMap<GroupId, Barred>,
    /// When the barred replicas next ask whether they were removed.
    pub(super) barred_check_at: Instant,
    /// Found by a restart, and kept back until their parents' replays make their states.
    pub(super) held_back: BTreeMap<GroupId, HeldBack>,
}

/// A member that does nothing.
#[derive(Debug)]
pub(super) struct Barred {
    pub(super) replica: ReplicaId,
    /// An entry that is not before the one that added the replica. See `Group::horizon`.
    pub(super) horizon: EntryId,
    /// What the next checkpoint must say about it.
    pub(super) row: Option<GroupRow>,
}

/// A replica whose tombstone is on its way.
#[derive(Debug)]
struct Leaving {
    /// What the tombstone is in.
    batch: BatchId,
    /// The state machine still holds what it applied: a checkpoint before needs this.
    row: Option<GroupRow>,
}

/// A replica that ends: who it is about, and who waits to hear that it is absent.
struct Removal {
    group: GroupId,
    lowest: ReplicaId,
    asker: Option<(NodeId, Notice)>,
}

impl<S: RaftStorage, N: RaftNetwork, M: StateMachine> Worker<S, N, M> {
    pub(super) fn on_notices(&mut self, from: NodeId, notices: Vec<Notice>) {
        self.counters.notices_in += notices.len() as u64;
        for notice in notices {
            match &notice.saying {
                _ if self.stopped => {}
                _ if self.lifecycle.held_back.contains_key(&notice.group) => {} // whoever says it will say it again
                // Both can end the replica, which must apply its split first (B5). The sender repeats them.
                Saying::Contact { .. } | Saying::Gone if self.has_committed_split(notice.group) => {}
                Saying::Contact { descriptor } => self.on_contact(from, &notice, descriptor),
                Saying::Gone => self.on_gone(from, &notice),
                Saying::Absent { lowest } => self.on_absent(from, &notice, *lowest),
                Saying::Ask { last } => self.on_ask(from, &notice, *last),
            }
        }
    }

    /// A member says that a replica of its group is to live here.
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
            // The applied membership that names `to` has no other on this node (R1, R2).
            let lowest = to;
            return self.destroy(Removal {
                group,
                lowest,
                asker: None,
            });
        }
        if here == Some(to) {
            return self.wake(group);
        }
        self.create_uninitialized(group, to, descriptor);
    }

    /// A replica without state begins to exist.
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

    /// A replica that was let go of is spoken to again. It may have pledged itself before: it keeps silent as after a restart.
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
        opened.uninitialized = Some(self.moment.now);
        self.lifecycle.uninitialized.insert(group);
    }

    /// What a restart found without members has no state: it waits until it is spoken to.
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

    /// A birth takes the place of a replica without state, if there is one of the same id: what it promised counts.
    /// The second: whether there was one.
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

    /// The replica without state of this group is no more: a birth takes its place.
    fn take_uninitialized(&mut self, group: GroupId) -> Option<HardState> {
        if let Some((_, hard_state)) = self.lifecycle.dormant.remove(&group) {
            return Some(hard_state);
        }
        if !self.lifecycle.uninitialized.remove(&group) {
            return None;
        }
        let dropped = self.drop_group(group).expect("those without state live here");
        Some(dropped.replica().status().hard_state)
    }

    /// Its first snapshot is installed.
    pub(super) fn on_initialized(&mut self, group: GroupId) {
        self.lifecycle.uninitialized.remove(&group);
    }

    /// Somebody who applied it says that the replica is no member any more.
    fn on_gone(&mut self, from: NodeId, notice: &Notice) {
        let Notice { group, to, .. } = *notice;
        if self.lifecycle.leaving.contains_key(&group) {
            return; // whoever asks will ask again
        }
        if self.lowest(group, to) > to {
            return self.send_absent(from, notice);
        }
        // A lower one is told itself.
        let is_other = self.groups.get(&group).is_some_and(|found| found.id != to);
        if !is_other {
            self.destroy(Removal {
                group,
                lowest: ReplicaId(to.0 + 1),
                asker: Some((from, notice.clone())),
            });
        }
        // Not settled: it ends after the next checkpoint. Nobody need say it again, and a learner would ask late.
        if let Some(found) = self.groups.get_mut(&group).filter(|found| found.id == to) {
            found.is_removed = true;
            self.lifecycle.removed.push(group);
        }
    }

    /// A replica that has no vote hears nobody.
    fn on_ask(&mut self, from: NodeId, notice: &Notice, last: EntryId) {
        self.send_gone_if_removed(from, notice.group, notice.from, last);
        let now = self.moment.now;
        let Some(found) = self.groups.get_mut(&notice.group) else {
            return;
        };
        // Nodes whose groups do not rest send no beats, so nothing else tells a leader at rest that this one is back.
        let replica = touch(&mut self.busy, notice.group, found);
        replica.on_support(now, notice.from, true);
        if replica.is_resting() && !replica.is_leader() {
            // It may not know who leads now. Nobody waits for this read: it makes the leader call everybody.
            self.ids.read += 1;
            let _ = replica.read_as(now, ReadId(self.ids.read), ReadPolicy::Here);
        }
    }

    /// A replica that this one spoke to, or asked to go, is not there.
    fn on_absent(&mut self, node: NodeId, notice: &Notice, lowest: ReplicaId) {
        let Notice { group, from, to, .. } = *notice;
        let Some(found) = self.groups.get_mut(&group).filter(|found| found.id == to) else {
            return;
        };
        self.counters.removals_confirmed += u64::from(found.members.on_absent(node, from, lowest > from));
        // Its node is there, even if it sends no beats: the leader goes on calling until the replica is, too.
        touch(&mut self.busy, group, found).on_support(self.moment.now, from, true);
    }

    /// A message to a replica that is not here (any more, or yet). True: it is now, and takes it.
    pub(super) fn on_stray(&mut self, node: NodeId, group: GroupId, envelope: &Envelope) -> bool {
        let Envelope { from, to, .. } = *envelope;
        let dormant = self.lifecycle.dormant.get(&group);
        if dormant.is_some_and(|(replica, _)| *replica == to) {
            self.wake(group);
            return true;
        }
        if self.lifecycle.held_back.contains_key(&group) || self.is_barred(group, to) {
            return false; // it is about to be here, or it has nothing to say
        }
        match self.groups.contains_key(&group) {
            true => self.counters.misaddressed += 1,
            false => self.counters.unknown_group += 1,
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

    /// Whoever asks for votes after its removal, as applied here, is told so (R6).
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

    /// Goes with what a replica says to members it never heard.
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
        let unheard = group.members.unheard(messages);
        if unheard.is_empty() {
            return;
        }
        let from = group.id;
        let descriptor = self.machine.descriptor(id);
        if descriptor.len() > DESCRIPTOR_BYTES_MAX {
            return;
        }
        let outbox = match is_durable {
            true => &mut self.output.sends,
            false => &mut self.output.after_fsync,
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

    /// What is due by the clock: leaders ask those that left, and a replica without state that nobody speaks to rests.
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
            let known = &group.members.applied().nodes;
            hosts.retain(|host| !known.values().any(|node| node == host)); // those are asked anyway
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
        if !group.uninitialized.is_some_and(is_over) {
            return;
        }
        if !group.replica().is_durable() {
            group.uninitialized = Some(now); // what it promised must be kept: later
        } else {
            let hard_state = group.replica().status().hard_state;
            self.lifecycle.dormant.insert(id, (from, hard_state));
            self.lifecycle.uninitialized.remove(&id);
            self.drop_group(id);
        }
    }

    /// Ends those whose removal was applied in this turn, or before while a child needed them.
    pub(super) fn destroy_removed(&mut self) {
        let mut removed = std::mem::take(&mut self.lifecycle.removed);
        removed.sort_unstable();
        removed.dedup();
        for id in removed {
            let Some(group) = self.groups.get(&id).filter(|group| group.is_removed) else {
                continue;
            };
            let lowest = ReplicaId(group.id.0 + 1);
            self.destroy(Removal {
                group: id,
                lowest,
                asker: None,
            });
            if self.groups.contains_key(&id) {
                self.lifecycle.removed.push(id); // not settled: the next checkpoint wakes us
            }
        }
        if !self.output.batch.tombstones.is_empty() {
            self.submit(); // before this turn's part of a checkpoint: no row says what the tombstone takes back
        }
    }

    /// By order of the host.
    pub(super) fn remove(&mut self, group: GroupId, lowest: ReplicaId) {
        let Some(highest) = lowest.0.checked_sub(1).map(ReplicaId) else {
            return;
        };
        if self.remove_later(group, lowest) {
            return;
        }
        if !self.lifecycle.leaving.contains_key(&group) && self.lowest(group, highest) < lowest {
            self.destroy(Removal {
                group,
                lowest,
                asker: None,
            });
        }
    }

    /// A replica below `lowest` that lives here ends, now if nobody needs it; none below it comes to live here after.
    fn destroy(&mut self, removal: Removal) {
        let Removal { group, lowest, asker } = removal;
        if !self.storage.is_settled(group) {
            return self.storage.want_checkpoint();
        }
        if self.resident(group).is_none() && !self.machine.may_bury(group) {
            return; // its worker will be told: whoever asks will ask again
        }
        let mut row = None;
        if let Some(ended) = self.drop_group(group) {
            // A break disturbs every group that rests with this node, and a group that is over needs no other leader.
            if lowest != ReplicaId(u64::MAX) {
                self.wake_followers(ended.replica());
            }
            row = self.last_row(group, &ended);
            self.counters.removed += 1;
            if ended.uninitialized.is_none() {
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
        self.lifecycle.leaving.insert(group, Leaving { batch, row });
        if let Some((node, notice)) = asker {
            self.output.after_fsync.notify(node, &absent(&notice, lowest));
        }
    }

    fn last_row(&self, id: GroupId, ended: &Group) -> Option<GroupRow> {
        let is_due = ended.dirty && ended.uninitialized.is_none();
        is_due.then(|| ended.row(id, self.machine.descriptor(id)))
    }

    /// Takes a group out of this worker: everyone who waits is answered, everything on its way comes back to nobody.
    pub(super) fn drop_group(&mut self, id: GroupId) -> Option<Box<Group>> {
        let mut group = self.groups.swap_remove(&id)?;
        self.resting -= isize::from(group.is_counted_resting());
        self.busy.groups.retain(|busy| *busy != id);
        self.checkpoints.dirty.retain(|dirty| *dirty != id);
        self.lifecycle.uninitialized.remove(&id);
        let refused = Outcome::Refused(Refusal::NoSuchGroup);
        group.waiters.dismiss(&refused, &mut self.requests.answers);
        self.requests.waiting_bytes -= group.waiters.released_bytes();
        self.shipping.cancel_all(id, group.life);
        self.answer_checkpoint_requests();
        Some(group)
    }

    /// This batch is durable, and the tombstones in it.
    pub(super) fn on_tombstones_durable(&mut self, batch: BatchId) {
        let leaving = &mut self.lifecycle.leaving;
        let of_batch = leaving.iter().filter(|(_, leaving)| leaving.batch == batch);
        let destroyed: Vec<GroupId> = of_batch.map(|(group, _)| *group).collect();
        for group in destroyed {
            leaving.remove(&group);
            self.machine.forget(group);
        }
    }

    /// What a checkpoint must say about those whose tombstones are not durable, and about those that were just barred.
    pub(super) fn last_rows(&mut self) -> impl Iterator<Item = GroupRow> + '_ {
        let Lifecycle { leaving, barred, .. } = &mut self.lifecycle;
        let leaving = leaving.values_mut().map(|leaving| &mut leaving.row);
        let barred = barred.values_mut().map(|barred| &mut barred.row);
        leaving.chain(barred).filter_map(Option::take)
    }

    /// The replica here is, or was, this one with a state of its own, or a later one.
    pub(super) fn has_existed(&self, group: GroupId, replica: ReplicaId) -> bool {
        let found = self.groups.get(&group);
        // The store puts a snapshot that was submitted in its place, so a birth after that would be the second one.
        let is_here = found.is_some_and(|found| found.uninitialized.is_none() || found.installing.is_some());
        is_here
            || self.lifecycle.barred.contains_key(&group)
            || self.lifecycle.leaving.contains_key(&group)
            || self.lowest(group, replica) > replica
    }

    /// The id of the replica here, alive, dormant or barred.
    fn resident(&self, group: GroupId) -> Option<ReplicaId> {
        let alive = self.groups.get(&group).map(|found| found.id);
        let dormant = || self.lifecycle.dormant.get(&group).map(|(replica, _)| *replica);
        let barred = || self.lifecycle.barred.get(&group).map(|barred| barred.replica);
        alive.or_else(dormant).or_else(barred)
    }

    /// No replica of the group below this will ever live here, as far as that matters to `replica`.
    fn lowest(&self, group: GroupId, replica: ReplicaId) -> ReplicaId {
        let here = self.resident(group).unwrap_or(ReplicaId(0));
        match self.storage.may_bear(group, replica) {
            true => here,
            false => here.max(ReplicaId(replica.0 + 1)),
        }
    }

    /// Answers what was said to `notice.to`, which does not live here.
    fn send_absent(&mut self, node: NodeId, notice: &Notice) {
        let lowest = self.lowest(notice.group, notice.to);
        self.output.sends.notify(node, &absent(notice, lowest));
    }
}

/// Returns the notice with which `replica` asks a node outside its membership whether it was removed (R9). The ID of that
/// node's replica is not known, and the receiver of an `Ask` ignores it.
pub(super) fn removal_check(group: GroupId, replica: ReplicaId, last: EntryId) -> Notice {
    Notice {
        group,
        from: replica,
        to: replica,
        saying: Saying::Ask { last },
    }
}

/// The answer to whoever spoke to a replica that is not here.
fn absent(notice: &Notice, lowest: ReplicaId) -> Notice {
    Notice {
        group: notice.group,
        from: notice.to,
        to: notice.from,
        saying: Saying::Absent { lowest },
    }
}
