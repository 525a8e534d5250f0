//! One replica of this node, with its members (`members`) and everyone who waits for it (`waiters`).

mod campaigns;
mod loads;

pub(crate) use campaigns::ChildCampaigns;
pub(crate) use loads::GroupLoads;

use crate::limits::{REMOVAL_CHECK_INTERVAL, STATELESS_PATIENCE};
use crate::machine::StateMachine;
use crate::members::Members;
use crate::snapshot::{Reply, SnapshotHead};
use crate::storage::GroupRow;
use crate::types::{
    Entry, EntryId, GroupId, Index, Instant, Life, Membership, NodeId, Payload, Refusal, ReplicaId,
    StagingId, Stamp, Ticket,
};
use crate::waiters::{Answers, ReadHorizon, Waiters, refusal};
use crate::wire::ORDINAL_MAX;
use bytes::Bytes;
use raft_core::{LeadershipChange, MemberChange, ReadId, Refused, Replica};
use std::time::Duration;

/// A group of this worker.
#[derive(Debug)]
pub(crate) struct Group {
    /// To tell it something, others must come to this group: see `enter`.
    replica: Replica,
    pub(crate) id: ReplicaId,
    pub(crate) life: Life,
    /// The last entry the state reflects.
    pub(crate) applied: EntryId,
    /// As of `applied`.
    pub(crate) members: Members,
    pub(crate) waiters: Waiters,
    /// The deadline it is armed for in the worker's timers.
    pub(crate) armed: Option<Instant>,
    visit: Visit,
    /// A log write or an applied entry since the last row.
    pub(crate) dirty: bool,
    /// It has no state, and heard something last then.
    pub(crate) uninitialized: Option<Instant>,
    /// It was split off a group that is led here, and has no leader yet.
    pub(crate) campaigns: Option<ChildCampaigns>,
    /// Its own removal is applied.
    pub(crate) is_removed: bool,
    /// When it next asks other nodes whether it was removed. `None` while it has a leader.
    removal_check_at: Option<Instant>,
    /// A snapshot that takes log and state's place, until that is durable.
    pub(crate) installing: Option<Box<Installing>>,
    /// The loads from the disk that its entries need.
    pub(crate) loads: GroupLoads,
}

/// A snapshot whose install is decided and not durable.
#[derive(Debug)]
pub(crate) struct Installing {
    pub(crate) staging: StagingId,
    pub(crate) head: SnapshotHead,
    pub(crate) reply: Reply,
}

/// The worker's visits to a group.
#[derive(Debug, Default)]
struct Visit {
    /// It is in the worker's list of groups with work.
    is_on: bool,
    /// It rested when the last one ended.
    rests: bool,
}

impl Group {
    pub(crate) fn new(
        replica: Replica,
        id: ReplicaId,
        life: Life,
        applied: EntryId,
        membership: Membership,
    ) -> Group {
        Group {
            replica,
            id,
            life,
            applied,
            members: Members::new(id, membership),
            waiters: Waiters::default(),
            armed: None,
            visit: Visit::default(),
            dirty: true,
            uninitialized: None,
            campaigns: None,
            is_removed: false,
            removal_check_at: None,
            installing: None,
            loads: GroupLoads::default(),
        }
    }

    /// The replica, for questions.
    pub(crate) fn replica(&self) -> &Replica {
        &self.replica
    }

    /// The worker comes to this group; false: it is there already. Only so can the replica be told anything. `disk`: see
    /// [`Replica::on_disk`].
    pub(crate) fn enter(&mut self, disk: Option<Instant>) -> (bool, &mut Replica) {
        self.replica.on_disk(disk);
        (!std::mem::replace(&mut self.visit.is_on, true), &mut self.replica)
    }

    /// The visit ends.
    pub(crate) fn leave(&mut self) {
        self.visit.is_on = false;
    }

    /// By how much the number of groups that rest changes.
    pub(crate) fn count_rest(&mut self) -> isize {
        let before = std::mem::replace(&mut self.visit.rests, self.replica.is_resting());
        isize::from(self.visit.rests) - isize::from(before)
    }

    /// It is among those that rest.
    pub(crate) fn is_counted_resting(&self) -> bool {
        self.visit.rests
    }

    /// The node of a replica: by the membership in force, or as it said itself.
    pub(crate) fn node_of(&self, replica: ReplicaId) -> Option<NodeId> {
        let home = self.replica.node_of(replica);
        home.or_else(|| self.members.node_of_non_member(replica))
    }

    /// Hands this turn's reads to the replica.
    pub(crate) fn ask(&mut self, now: Instant, last_read: &mut u64, answers: &mut Answers) {
        self.waiters.ask(&mut self.replica, now, last_read, answers);
    }

    /// Hands this turn's proposals to the replica. Returns how many it took.
    pub(crate) fn propose(&mut self, now: Instant, stamp: Stamp, answers: &mut Answers) -> u64 {
        self.waiters.propose(&mut self.replica, now, stamp, answers)
    }

    /// Proposes a change of the membership. True when it is on its way, and will be answered.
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

    /// Follows the replica's leadership. `patience`: how long proposals wait for their outcome after it was lost.
    pub(crate) fn on_leadership(
        &mut self,
        change: &LeadershipChange,
        now: Instant,
        patience: Duration,
        answers: &mut Answers,
    ) {
        if change.leader.is_some() {
            self.campaigns = None; // it may hand over from now on, and must not take that back
            self.removal_check_at = None;
        }
        let last = self.replica.last().index;
        self.waiters.on_leadership(change, last, (now, patience), answers);
    }

    pub(crate) fn on_read_refused(&mut self, read: ReadId, refused: Refused, answers: &mut Answers) {
        let refusal = self.refusal(refused);
        self.waiters.on_read_refused(read, refusal, answers);
    }

    /// The state reflects these entries now. `results` is the state machine's, one per entry.
    pub(crate) fn on_applied(
        &mut self,
        entries: &[Entry],
        results: &mut Vec<Bytes>,
        answers: &mut Answers,
        now: Instant,
    ) {
        assert_eq!(results.len(), entries.len(), "one answer per applied entry");
        let has_proposals = self.waiters.has_proposals();
        for (entry, result) in entries.iter().zip(results.drain(..)) {
            assert_eq!(
                entry.id.index,
                self.applied.index.next(),
                "applied in order, each once"
            );
            self.applied = entry.id;
            if let Payload::Membership(membership) = &entry.payload {
                self.is_removed |= self.members.follow((**membership).clone(), now);
            }
            if has_proposals {
                self.waiters.on_applied(&self.replica, entry, result, answers);
            }
        }
        self.replica.on_applied(self.applied.index);
    }

    /// The state is the snapshot's now.
    pub(crate) fn on_installed(
        &mut self,
        snapshot: EntryId,
        membership: Membership,
        now: Instant,
        answers: &mut Answers,
    ) {
        self.applied = snapshot;
        self.uninitialized = None;
        self.is_removed |= self.members.follow(membership, now);
        self.waiters.on_installed(snapshot.index, answers);
    }

    /// A replica that knows the group up to `last` was removed, as applied here: see rule R6 of `worker::lifecycle`.
    pub(crate) fn has_removed(&self, asker: ReplicaId, last: EntryId) -> bool {
        let is_member = self.members.applied().nodes.contains_key(&asker);
        let is_of_the_past = last.index <= self.applied.index || last.term < self.applied.term;
        self.uninitialized.is_none() && !is_member && is_of_the_past
    }

    /// An entry that is not before the one that added this replica: its last one; or, as long as it has a state from before
    /// it was added and nothing since, whatever its term may hold.
    pub(crate) fn horizon(&self) -> EntryId {
        match self.members.has_this() {
            true => self.replica.last(),
            false => EntryId {
                term: self.replica.status().hard_state.term,
                index: Index(ORDINAL_MAX),
            },
        }
    }

    /// A member spoke.
    pub(crate) fn on_heard(&mut self, replica: ReplicaId, now: Instant) {
        self.uninitialized = self.uninitialized.map(|_| now);
        self.members.on_heard(replica, now);
    }

    /// Those that left and are to be told so now, by a leader.
    pub(crate) fn ask_departed(&mut self, now: Instant) -> Vec<(ReplicaId, NodeId)> {
        match self.waiters.leads {
            true => self.members.ask_departed(now),
            false => Vec::new(),
        }
    }

    /// Whom it asks now whether it left, having heard nobody.
    pub(crate) fn members_to_ask(&mut self, now: Instant) -> Vec<(ReplicaId, NodeId)> {
        match self.membership_check_at().is_some_and(|at| at <= now) {
            true => self.members.ask_others(now),
            false => Vec::new(),
        }
    }

    /// Returns `true` if the replica should now ask nodes outside its membership whether it was removed (rule R9 of
    /// `worker::lifecycle`). A voter notices that its leader is gone. A learner does not, so it asks whenever it
    /// `asks_members`.
    pub(crate) fn is_removal_check_due(&mut self, now: Instant, asks_members: bool) -> bool {
        if self.uninitialized.is_some() || self.replica.leader().is_some() && !asks_members {
            return false;
        }
        let next = now + REMOVAL_CHECK_INTERVAL;
        let is_due = asks_members || *self.removal_check_at.get_or_insert(next) <= now;
        if is_due {
            self.removal_check_at = Some(next);
        }
        is_due
    }

    fn membership_check_at(&self) -> Option<Instant> {
        // At rest it will hear of its leader's node, and so of nothing in vain.
        let membership_check_at = self.members.membership_check_at(self.uninitialized.is_none());
        membership_check_at.filter(|_| !self.replica.is_resting())
    }

    /// Evaluates reads that can be served. Once there is no `room` left, or it `is_late`, each group serves one a turn.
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
        self.waiters
            .serve(replica, (group, machine), now, limits, answers)
    }

    /// True if reads could be evaluated now, but for the room.
    pub(crate) fn has_reads_left(&self) -> bool {
        self.waiters.has_reads_left(self.read_horizon())
    }

    /// Returns how far reads can be served. They overtake only committed entries, and only while those wait for a load.
    fn read_horizon(&self) -> ReadHorizon {
        let applied = self.applied.index;
        let ahead = match self.loads.is_waiting() && self.installing.is_none() {
            true => self.replica.commit_index(),
            false => applied,
        };
        ReadHorizon { applied, ahead }
    }

    /// Answers those that have waited too long.
    pub(crate) fn give_up(&mut self, now: Instant, answers: &mut Answers) {
        self.waiters.give_up(&self.replica, now, answers);
    }

    /// When it wants to be woken next.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let all = [
            self.replica.deadline(),
            self.waiters.deadline(),
            // What `worker::lifecycle` or `worker::splits` has to do for it.
            self.members.departed_at().filter(|_| self.waiters.leads),
            self.uninitialized.map(|heard| heard + STATELESS_PATIENCE),
            self.membership_check_at(),
            self.campaigns.map(|campaigns| campaigns.next),
        ];
        all.into_iter().flatten().min()
    }

    /// What a request that is not taken is told.
    pub(crate) fn refusal(&self, refused: Refused) -> Refusal {
        refusal(&self.replica, refused)
    }

    /// Its line in a checkpoint.
    pub(crate) fn row(&self, group: GroupId, descriptor: Bytes) -> GroupRow {
        GroupRow {
            group,
            replica: self.id,
            life: self.life,
            applied: self.applied,
            membership: self.members.applied().clone(),
            descriptor,
        }
    }

    /// The invariants of its waiters, after a turn.
    pub(crate) fn check(&self, group: GroupId) {
        self.waiters.check(group, self.applied.index);
    }
}
