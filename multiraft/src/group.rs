//! The state that a worker keeps for each group: the local replica, its view of the members (`members`) and
//! its pending requests (`waiters`).
//!
//! With thousands of groups, every input loads its `Group` from memory. It therefore holds only what a follower needs
//! for a write. A leader also needs its peers, its requests and its lease, which are boxed.

mod backlog;
mod campaigns;
mod loads;
mod upkeep;

pub(crate) use backlog::Backlog;
pub(crate) use campaigns::ChildCampaigns;
pub(crate) use loads::GroupLoads;
pub(crate) use upkeep::PendingInstall;

use crate::limits::{REMOVAL_CHECK_INTERVAL, STATELESS_PATIENCE};
use crate::machine::{ReportedLease, StateMachine};
use crate::members::Members;
use crate::storage::{BatchId, GroupRow};
use crate::timers::earliest;
use crate::types::{
    Entry, EntryId, GroupId, Index, Instant, Membership, NodeId, Payload, Refusal, ReplicaEpoch, ReplicaId,
    Ticket, Timestamp,
};
use crate::waiters::{Answers, DueRead, ReadHorizon, Waiters, refusal};
use crate::wire::ORDINAL_MAX;
use bytes::Bytes;
use raft_core::internal::layout::{self, Packed, Seldom};
use raft_core::{LeadershipChange, MemberChange, ReadId, Refused, Replica, WriteId};
use std::time::Duration;
use upkeep::Upkeep;

/// The local replica of one Raft group, with everything that the worker tracks about it.
#[derive(Debug)]
pub(crate) struct Group {
    /// The Raft replica. The worker gets mutable access only through `enter` and `pass`, so that it
    /// cannot forget to collect the replica's output.
    replica: Replica,
    pub(crate) id: ReplicaId,
    pub(crate) epoch: ReplicaEpoch,
    /// The last entry that was applied to the state machine.
    pub(crate) applied: EntryId,
    /// The index that the replica must apply before it counts as caught up, or `None` until it has received
    /// an append.
    catch_up_target: Packed<Index>,
    pub(crate) waiters: Seldom<Waiters>,
    pub(crate) upkeep: Seldom<Upkeep>,
    /// The deadline for which the group is armed in the worker's timers.
    pub(crate) armed: Packed<Instant>,
    visit: Visit,
    /// Whether the group has written to its log or applied an entry since a checkpoint last recorded it.
    pub(crate) dirty: bool,
    /// Whether the replica's removal from the group is known to be applied.
    pub(crate) is_removed: bool,
    /// The most recent log write that was submitted. It may be durable by now.
    pub(crate) last_write: SubmittedWrite,
    /// The lease that was last reported to the state machine, or `None` unless the replica leads.
    pub(crate) lease: Option<Box<ReportedLease>>,
    /// Whether the worker lists the group for the next review of quiescent leaders that have written.
    pub(crate) is_writer: bool,
    /// The committed entries that a quiescent follower has deferred.
    pub(crate) backlog: Backlog,
}

/// A log write that was submitted to the store, without its contents. The default has batch 0, which is never in flight.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SubmittedWrite {
    pub(crate) batch: BatchId,
    pub(crate) id: WriteId,
    pub(crate) commit: Index,
}

/// The worker's bookkeeping for a visit to a group, which lasts from `Group::enter` to `Group::leave`.
#[derive(Debug, Default)]
struct Visit {
    /// Whether the group is in the worker's list of groups with work.
    is_on: bool,
    /// Whether the group was quiescent at the end of the last visit.
    rests: bool,
    /// Whether the replica's term has been published since the group came to its worker.
    is_term_published: bool,
}

impl Group {
    pub(crate) fn new(
        replica: Replica,
        id: ReplicaId,
        epoch: ReplicaEpoch,
        applied: EntryId,
        membership: Membership,
    ) -> Group {
        Group {
            replica,
            id,
            epoch,
            applied,
            catch_up_target: Packed::NONE,
            waiters: Seldom::new(Waiters::default()),
            upkeep: Seldom::new(Upkeep::new(Members::new(id, membership))),
            armed: Packed::NONE,
            visit: Visit::default(),
            dirty: true,
            is_removed: false,
            last_write: SubmittedWrite::default(),
            lease: None,
            is_writer: false,
            backlog: Backlog::default(),
        }
    }

    /// Returns the replica for read-only access.
    pub(crate) fn replica(&self) -> &Replica {
        &self.replica
    }

    /// Returns `true` while the replica waits for its first snapshot.
    pub(crate) fn is_uninitialized(&self) -> bool {
        self.upkeep.has(|upkeep| upkeep.uninitialized.is_some())
    }

    /// Returns `true` while the installation of a snapshot is not durable.
    pub(crate) fn is_installing(&self) -> bool {
        self.upkeep.has(|upkeep| upkeep.installing.is_some())
    }

    /// Returns the disk loads that the group's committed entries need.
    pub(crate) fn loads(&self) -> &GroupLoads {
        self.upkeep
            .in_use()
            .map_or(&GroupLoads::IDLE, |upkeep| &upkeep.loads)
    }

    /// Returns the next batch of the `committed` entries. See [`GroupLoads::batch`].
    pub(crate) fn batch<'e>(&mut self, committed: &'e [Entry]) -> &'e [Entry] {
        let mut idle = GroupLoads::IDLE;
        let loads = self
            .upkeep
            .in_use_mut()
            .map_or(&mut idle, |upkeep| &mut upkeep.loads);
        loads.batch(committed)
    }

    /// Prefetches the memory that a write needs, and that is `depth` pointers away from the group.
    pub(crate) fn prefetch(&self, depth: u8) {
        if depth == 0 {
            return layout::prefetch(self);
        }
        self.replica.prefetch(depth);
        if depth == 1 {
            self.waiters.in_use().into_iter().for_each(layout::prefetch);
            self.upkeep.in_use().into_iter().for_each(layout::prefetch);
            self.lease.as_deref().into_iter().for_each(layout::prefetch);
        } else if let Some(waiters) = self.waiters.in_use() {
            waiters.prefetch_queues();
        }
    }

    /// Marks the group as having work, and returns whether it was unmarked before, together with the mutable
    /// replica. `disk` is the time since which the store has had a pending write without completing any. It
    /// is passed to [`Replica::on_disk`], so that the replica can detect a hung disk.
    pub(crate) fn enter(&mut self, disk: Option<Instant>) -> (bool, &mut Replica) {
        self.replica.on_disk(disk);
        (!std::mem::replace(&mut self.visit.is_on, true), &mut self.replica)
    }

    /// Passes an input to the replica, and returns its result. The caller must then schedule a visit, unless the
    /// replica was quiescent and [`needs_visit`](Self::needs_visit) returns `false`.
    pub(crate) fn pass<T>(&mut self, disk: Option<Instant>, input: impl FnOnce(&mut Replica) -> T) -> T {
        self.replica.on_disk(disk);
        input(&mut self.replica)
    }

    /// Returns `true` if a replica that was quiescent with the commit index `commit` needs a visit after an input. A new
    /// commit index needs one even if nothing can be applied yet, because it ends a leader's published lease.
    pub(crate) fn needs_visit(&self, commit: Index) -> bool {
        let has_committed = self.replica.commit_index() != commit && self.backlog.is_empty();
        self.visit.is_on || !self.replica.is_resting() || has_committed || self.replica.has_ready()
    }

    /// Returns `true` if the replica is a quiescent follower whose applied state is not needed, and whose entries need no
    /// disk loads.
    pub(crate) fn may_have_backlog(&self) -> bool {
        let loads = self.loads();
        let needs_loads = loads.prefetches > 0 || loads.is_waiting() || loads.is_held;
        self.replica.is_resting()
            && !self.replica.is_leader()
            && !self.waiters.has(|waiters| waiters.count() > 0)
            && !self.is_installing()
            && !needs_loads
    }

    /// Defers all committed entries, whose size is `bytes`.
    pub(crate) fn extend_backlog(&mut self, bytes: u32) {
        self.backlog.bytes = bytes;
        self.replica.defer_committed();
    }

    /// Lets the replica hand out the entries of its backlog, and returns their size.
    pub(crate) fn end_backlog(&mut self) -> u32 {
        if !self.backlog.is_empty() {
            self.replica.resume_committed();
        }
        std::mem::take(&mut self.backlog.bytes)
    }

    /// Clears the mark that the group has work in this turn.
    pub(crate) fn leave(&mut self) {
        self.visit.is_on = false;
    }

    /// Records that the worker publishes the replica's term, and returns `true` if it has done so before.
    pub(crate) fn note_term_published(&mut self) -> bool {
        std::mem::replace(&mut self.visit.is_term_published, true)
    }

    /// Records that no worker has a timer for the group, lists it as having work, counts it as quiescent, or publishes its
    /// term.
    pub(crate) fn unschedule(&mut self) {
        self.armed.set(None);
        self.visit = Visit::default();
        self.is_writer = false;
        self.backlog.is_queued = false;
    }

    /// Records whether the group is quiescent, and returns the resulting change in the worker's count of
    /// quiescent groups: -1, 0 or 1.
    pub(crate) fn count_rest(&mut self) -> isize {
        let before = std::mem::replace(&mut self.visit.rests, self.replica.is_resting());
        isize::from(self.visit.rests) - isize::from(before)
    }

    /// Returns `true` if the worker counts this group as quiescent.
    pub(crate) fn is_counted_resting(&self) -> bool {
        self.visit.rests
    }

    /// Returns the node of `replica` according to the current membership, or else the node from which its
    /// messages came.
    pub(crate) fn node_of(&self, replica: ReplicaId) -> Option<NodeId> {
        let home = self.replica.node_of(replica);
        home.or_else(|| self.upkeep.members.node_of_non_member(replica))
    }

    /// Passes this turn's reads to the replica.
    pub(crate) fn ask(&mut self, now: Instant, last_read: &mut u64, answers: &mut Answers) {
        if let Some(waiters) = self.waiters.in_use_mut() {
            waiters.ask(&mut self.replica, now, last_read, answers);
        }
    }

    /// Passes this turn's proposals to the replica, and returns how many it accepted.
    pub(crate) fn propose(&mut self, now: Instant, timestamp: Timestamp, answers: &mut Answers) -> u64 {
        let waiters = self.waiters.in_use_mut();
        waiters.map_or(0, |waiters| {
            waiters.propose(&mut self.replica, now, timestamp, answers)
        })
    }

    /// Returns the payload bytes of the proposals that were answered since the last call.
    pub(crate) fn released_bytes(&mut self) -> usize {
        self.waiters.in_use_mut().map_or(0, Waiters::released_bytes)
    }

    /// Proposes a membership change. Returns `true` if the replica accepted it, in which case `ticket` is
    /// answered later.
    pub(crate) fn change(
        &mut self,
        now: Instant,
        changes: &[MemberChange],
        ticket: Ticket,
        answers: &mut Answers,
    ) -> bool {
        let replica = &mut self.replica;
        self.waiters.change(replica, now, changes, ticket, answers)
    }

    /// Handles a change of the group's leader. `patience` is how long pending proposals wait for their
    /// outcome after this replica has lost leadership.
    pub(crate) fn on_leadership(
        &mut self,
        change: &LeadershipChange,
        now: Instant,
        patience: Duration,
        answers: &mut Answers,
    ) {
        if change.leader.is_some() {
            // The group has a leader, so stop the campaigns that follow a split. Otherwise the replica could
            // take back a leadership that it transfers later.
            self.upkeep.campaigns = None;
            self.upkeep.removal_check_at = None;
        }
        let last = self.replica.last().index;
        self.waiters.on_leadership(change, last, (now, patience), answers);
    }

    pub(crate) fn on_read_refused(&mut self, read: ReadId, refused: Refused, answers: &mut Answers) {
        let refusal = self.refusal(refused);
        self.waiters.on_read_refused(read, refusal, answers);
    }

    /// Records that `entries` were applied, and answers their proposals. `results` holds the state machine's
    /// answer for each entry.
    pub(crate) fn on_applied(
        &mut self,
        entries: &[Entry],
        results: impl ExactSizeIterator<Item = Bytes>,
        answers: &mut Answers,
        now: Instant,
    ) {
        assert_eq!(results.len(), entries.len(), "one answer per applied entry");
        let has_proposals = self.waiters.has(Waiters::has_proposals);
        for (entry, result) in entries.iter().zip(results) {
            assert_eq!(
                entry.id.index,
                self.applied.index.next(),
                "applied in order, each once"
            );
            self.applied = entry.id;
            if let Payload::Membership(membership) = &entry.payload {
                self.is_removed |= self.upkeep.members.follow((**membership).clone(), now);
            }
            if has_proposals {
                self.waiters.on_applied(&self.replica, entry, result, answers);
            }
        }
        self.replica.on_applied(self.applied.index);
    }

    /// Notes an append whose entries follow `previous`, from a leader that has committed up to `commit`.
    ///
    /// The replica must catch up if it was just opened, or if the entries were committed before they were
    /// sent to it. That happens after a link was lost, and when flow control has held them back. Appends that
    /// a link delivers late do not count, and neither does the number of unapplied entries. If that number
    /// counted, an overload would put all followers into one queue, whose share of the time is too small for
    /// them. Heartbeats are not used, because they report no commit beyond the entries that the replica has.
    pub(crate) fn on_append(&mut self, previous: Index, commit: Index) {
        let target = self.catch_up_target.get();
        if target.is_none() || commit > previous {
            self.catch_up_target.set(target.max(Some(commit)));
        }
    }

    /// Returns `true` if the replica does not lead, and has not yet applied the entries that it had missed.
    pub(crate) fn is_catching_up(&self) -> bool {
        self.catch_up_target
            .get()
            .is_none_or(|target| self.applied.index < target)
            && !self.replica.is_leader()
    }

    /// Records that a snapshot has replaced the group's state.
    pub(crate) fn on_installed(
        &mut self,
        snapshot: EntryId,
        membership: Membership,
        now: Instant,
        answers: &mut Answers,
    ) {
        self.applied = snapshot;
        self.upkeep.uninitialized = None;
        self.is_removed |= self.upkeep.members.follow(membership, now);
        self.waiters.on_installed(snapshot.index, answers);
    }

    /// Returns `true` if the applied state proves that `asker`, whose log ends at `last`, was removed from
    /// the group. See rule R6 of `worker::lifecycle`.
    pub(crate) fn has_removed(&self, asker: ReplicaId, last: EntryId) -> bool {
        let is_member = self.upkeep.members.applied().nodes.contains_key(&asker);
        let is_of_the_past = last.index <= self.applied.index || last.term < self.applied.term;
        !self.is_uninitialized() && !is_member && is_of_the_past
    }

    /// Returns a log position at or after the entry that added this replica to the group.
    ///
    /// This is normally the replica's last entry. While its state predates its addition, it is the highest
    /// possible position in its current term.
    pub(crate) fn horizon(&self) -> EntryId {
        if self.upkeep.members.has_this() {
            self.replica.last()
        } else {
            EntryId {
                term: self.replica.status().hard_state.term,
                index: Index(ORDINAL_MAX),
            }
        }
    }

    /// Records that a message from `replica` has arrived, before the replica handles it.
    pub(crate) fn on_message_from(&mut self, replica: ReplicaId, now: Instant) {
        if self.replica.is_resting() && self.upkeep.in_use().is_none() {
            return; // A voter has recorded its sender when they agreed to quiesce.
        }
        self.upkeep.uninitialized = self.upkeep.uninitialized.map(|_| now);
        self.upkeep.members.on_message_from(replica, now);
    }

    /// Returns the removed replicas that are due for a `Gone` notice, which informs them of their removal.
    /// Returns none unless this replica leads.
    pub(crate) fn ask_departed(&mut self, now: Instant) -> Vec<(ReplicaId, NodeId)> {
        if self.waiters.leads {
            self.upkeep.members.ask_departed(now)
        } else {
            Vec::new()
        }
    }

    /// Returns the members that this replica should ask now whether it was removed. Returns none unless it
    /// has no vote and has received no messages for a while.
    pub(crate) fn members_to_ask(&mut self, now: Instant) -> Vec<(ReplicaId, NodeId)> {
        if self.membership_check_at().is_some_and(|at| at <= now) {
            self.upkeep.members.ask_others(now)
        } else {
            Vec::new()
        }
    }

    /// Returns `true` if the replica should now ask nodes outside its membership whether it was removed (rule
    /// R9 of `worker::lifecycle`). A voter notices that its leader is gone. A learner does not, so it asks
    /// those nodes whenever it asks the members (`asks_members`).
    pub(crate) fn is_removal_check_due(&mut self, now: Instant, asks_members: bool) -> bool {
        if self.is_uninitialized() || self.replica.leader().is_some() && !asks_members {
            return false;
        }
        let next = now + REMOVAL_CHECK_INTERVAL;
        let is_due = asks_members || *self.upkeep.removal_check_at.get_or_insert(next) <= now;
        if is_due {
            self.upkeep.removal_check_at = Some(next);
        }
        is_due
    }

    fn membership_check_at(&self) -> Option<Instant> {
        // A quiescent replica expects no messages. It is notified if its leader's node fails, so it need not
        // ask.
        let membership_check_at = self.upkeep.members.membership_check_at(!self.is_uninitialized());
        membership_check_at.filter(|_| !self.replica.is_resting())
    }

    /// Evaluates the reads that are ready, and returns how many were answered. `limits` holds the turn's
    /// remaining byte budget and its time check. Once either is exhausted, each group evaluates only one read
    /// per turn.
    pub(crate) fn serve<M: StateMachine>(
        &mut self,
        group: GroupId,
        machine: &mut M,
        now: Instant,
        limits: (&mut usize, &dyn Fn() -> bool),
        answers: &mut Answers,
    ) -> u64 {
        let horizon = self.read_horizon();
        let replica = (&mut self.replica, horizon);
        let waiters = self.waiters.in_use_mut();
        waiters.map_or(0, |waiters| {
            waiters.serve(replica, (group, machine), now, limits, answers)
        })
    }

    /// Takes back the reads of a job, and returns how many were answered.
    #[cfg_attr(not(feature = "node"), allow(dead_code))]
    pub(crate) fn settle(
        &mut self,
        now: Instant,
        reads: impl Iterator<Item = DueRead>,
        answers: &mut Answers,
    ) -> u64 {
        self.waiters.settle(&mut self.replica, now, reads, answers)
    }

    /// Returns `true` if reads are ready but were left for the next turn because this turn's budget ran out.
    pub(crate) fn has_reads_left(&self) -> bool {
        self.waiters
            .has(|waiters| waiters.has_reads_left(self.read_horizon()))
    }

    /// Returns the log positions up to which reads can be served. Reads overtake only committed entries, and
    /// only while those wait for a disk load.
    fn read_horizon(&self) -> ReadHorizon {
        let applied = self.applied.index;
        let ahead = if self.loads().is_waiting() && !self.is_installing() {
            self.replica.commit_index()
        } else {
            applied
        };
        ReadHorizon { applied, ahead }
    }

    /// Answers the requests that have timed out.
    pub(crate) fn give_up(&mut self, now: Instant, answers: &mut Answers) {
        self.waiters.give_up(&self.replica, now, answers);
    }

    /// Returns the earliest time at which the group needs a turn, if any.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        earliest(&[
            self.replica.deadline(),
            self.waiters.in_use().and_then(Waiters::deadline),
            self.upkeep_deadline(),
        ])
    }

    /// Returns the earliest deadline on which `worker::lifecycle` or `worker::splits` acts.
    fn upkeep_deadline(&self) -> Option<Instant> {
        let upkeep = self.upkeep.in_use()?;
        earliest(&[
            upkeep.members.departed_at().filter(|_| self.waiters.leads),
            upkeep.uninitialized.map(|heard| heard + STATELESS_PATIENCE),
            self.membership_check_at(),
            upkeep.campaigns.map(|campaigns| campaigns.next),
        ])
    }

    /// Converts the replica's reason for rejecting a request into the refusal that the caller receives.
    pub(crate) fn refusal(&self, refused: Refused) -> Refusal {
        refusal(&self.replica, refused)
    }

    /// Returns the record that describes the group in a checkpoint.
    pub(crate) fn row(&self, group: GroupId, descriptor: Bytes) -> GroupRow {
        GroupRow {
            group,
            replica: self.id,
            epoch: self.epoch,
            applied: self.applied,
            membership: self.upkeep.members.applied().clone(),
            descriptor,
        }
    }

    /// Asserts the invariants of the group's pending requests at the end of a turn.
    pub(crate) fn check(&self, group: GroupId) {
        if let Some(waiters) = self.waiters.in_use() {
            waiters.check(group, self.applied.index);
        }
    }

    /// Notes which boxes have become idle, so that later visits need not load them.
    pub(crate) fn release_boxes(&mut self) {
        self.waiters.release();
        self.upkeep.release();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_fills_at_most_twelve_cache_lines() {
        assert!(size_of::<Group>() <= 768, "{} bytes", size_of::<Group>());
    }
}
