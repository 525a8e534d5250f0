//! Checks Raft's safety properties across all replicas (figure 3 of the paper), which must hold despite
//! losses, reordering and crashes.
//!
//! Unlike a replica, the checker can see the disks and memory of all replicas at once.

use super::host::{Disk, Host};
use crate::{
    AppendOutcome, Entry, EntryId, Envelope, Index, Instant, MemberChange, Membership, Message, Payload,
    Replica, ReplicaId, Status, Term,
};
use crate::{ReadGrant, ReadId};
use std::collections::BTreeMap;
use std::time::Duration;

/// Records the history of a test cluster, and asserts Raft's safety properties against it.
#[derive(Debug, Default)]
pub struct Checker {
    /// The leader of each term, to check election safety.
    leaders: BTreeMap<Term, ReplicaId>,
    /// Each entry that was ever written, with the ID of its predecessor, to check log matching.
    entries: BTreeMap<EntryId, (EntryId, Entry)>,
    /// The committed entries from index 1 on, each with the term in which it was first known to be committed,
    /// to check state machine safety.
    committed: Vec<(EntryId, Term)>,
    /// The time at which each entry of `committed` was first known to be committed.
    times: Vec<Instant>,
    now: Instant,
    /// The commit index of each term's leader at the last check.
    looked_at: BTreeMap<Term, Index>,
    /// The lowest index that each read must see.
    reads: BTreeMap<ReadId, Index>,
    /// The committed memberships by log index, starting with the initial one.
    memberships: BTreeMap<Index, Membership>,
    /// Whether a test has appended a membership without the usual checks.
    is_forced: bool,
    /// The number of snapshots that were passed to a replica for installation.
    installs: u64,
    /// Whether all checks are disabled, because a disk was rolled back and the properties cannot hold.
    is_off: bool,
}

impl Checker {
    /// Creates a checker that checks nothing.
    pub fn off() -> Checker {
        Checker {
            is_off: true,
            ..Checker::default()
        }
    }

    /// Returns the last index that any leader has committed.
    pub fn committed(&self) -> Index {
        Index(self.committed.len() as u64)
    }

    /// Returns the number of snapshots that were passed to a replica for installation.
    pub fn installs(&self) -> u64 {
        self.installs
    }

    /// Returns the number of terms that had a leader.
    pub fn terms(&self) -> u64 {
        self.leaders.len() as u64
    }

    /// Returns the number of memberships that were committed after the initial one.
    pub fn memberships(&self) -> u64 {
        self.memberships.len() as u64 - 1
    }

    /// Records the group's initial membership.
    pub fn on_founded(&mut self, membership: &Membership) {
        self.memberships.insert(Index(0), membership.clone());
    }

    /// Records that a test appended a membership that may violate I9, and stops checking I9.
    pub fn on_forced(&mut self) {
        self.is_forced = true;
    }

    /// Asserts that a committed membership may follow the previous committed one (I9).
    fn on_membership(&mut self, index: Index, membership: &Membership) {
        let before = self.memberships.range(..index).next_back();
        let (since, before) = before.expect("the first one stays");
        assert!(
            self.is_forced || membership.may_follow(before),
            "I9: {membership} at {index} follows {before} at {since}"
        );
        self.memberships.insert(index, membership.clone());
    }

    /// Checks `changes`, which a leader with the status `leader` has accepted. Asserts that the disk of each
    /// new voter has a log that the leader can continue without a snapshot.
    pub(super) fn on_change(
        &self,
        hosts: &BTreeMap<ReplicaId, Host>,
        leader: &Status,
        changes: &[MemberChange],
    ) {
        if self.is_off {
            return;
        }
        let next = leader
            .membership
            .changed(changes)
            .expect("the leader accepted the changes");
        for id in next.voters.difference(&leader.membership.voters) {
            let last = hosts[id].disk.last().index;
            let truncated = leader.truncated;
            assert!(
                last > Index(0) && last >= truncated,
                "early promotion: the log of {id} ends at {last}, and the leader's starts after {truncated}"
            );
        }
    }

    /// Sets the current time.
    pub fn on_time(&mut self, now: Instant) {
        self.now = now;
    }

    /// Records the arrival of a read. It must see every entry that any leader had committed `age` before
    /// `now`.
    pub fn on_read(&mut self, read: ReadId, now: Instant, age: Duration) {
        if self.is_off {
            return;
        }
        let then = Instant(now.0.saturating_sub(age.as_nanos() as u64));
        let least = if age.is_zero() {
            self.committed()
        } else {
            self.committed_before(then)
        };
        self.reads.insert(read, least);
    }

    fn committed_before(&self, then: Instant) -> Index {
        let before = self.times.partition_point(|at| *at < then);
        Index(before as u64)
    }

    /// Checks a granted read.
    ///
    /// # Panics
    ///
    /// Panics if the grant's index is stale, or if the read was not recorded with `on_read`.
    pub fn on_grant(&mut self, grant: ReadGrant) {
        if self.is_off {
            return;
        }
        let least = self.reads[&grant.read];
        assert!(
            grant.index >= least,
            "{grant} but {least} was committed before it"
        );
    }

    /// Records that `entry` was submitted to a disk, following `previous`.
    ///
    /// # Panics
    ///
    /// Panics if an entry with the same ID had different contents or a different predecessor.
    pub fn on_written(&mut self, previous: EntryId, entry: &Entry) {
        if self.is_off {
            return;
        }
        let known = self
            .entries
            .entry(entry.id)
            .or_insert_with(|| (previous, entry.clone()));
        assert_eq!(known.0, previous, "log matching: the entry before {}", entry.id);
        assert_eq!(known.1, *entry, "log matching: the entry {}", entry.id);
    }

    /// Records a disk that the test constructed. Its entries up to its commit index count as committed.
    pub fn on_restored(&mut self, disk: &Disk) {
        for index in self.committed().0 + 1..=disk.commit.max(disk.truncated.index).0 {
            let index = Index(index);
            let term = disk
                .entry(index)
                .map_or(disk.truncated.term, |entry| entry.id.term);
            self.committed
                .push((EntryId { term, index }, disk.hard_state.term));
            self.times.push(self.now);
        }
    }

    /// Checks an entry that `host` applies.
    ///
    /// # Panics
    ///
    /// Panics if the entry is not committed, is not durable on `host`, or is a membership that violates I9.
    pub fn on_applied(&mut self, host: &Host, entry: &Entry) {
        if self.is_off {
            return;
        }
        if let Payload::Membership(membership) = &entry.payload {
            self.on_membership(entry.id.index, membership);
        }
        let place = entry.id.index.0 as usize - 1;
        let committed = self.committed.get(place).map(|(committed, _)| *committed);
        assert_eq!(
            committed,
            Some(entry.id),
            "state machine safety: {} applies what no leader committed",
            host.id
        );
        assert!(
            host.disk.holds(entry.id),
            "{} applies {} before it is durable there",
            host.id,
            entry.id
        );
    }

    /// Checks a snapshot that is passed to replica `id` for installation.
    ///
    /// # Panics
    ///
    /// Panics if the snapshot's last entry is not committed.
    pub fn on_installed(&mut self, id: ReplicaId, snapshot: EntryId) {
        if self.is_off {
            return;
        }
        let place = snapshot.index.0 as usize - 1;
        let committed = self.committed.get(place).map(|(committed, _)| *committed);
        self.installs += 1;
        assert_eq!(
            committed,
            Some(snapshot),
            "state machine safety: {id} installs what no leader committed"
        );
    }

    /// Checks a message that `host` sends.
    ///
    /// # Panics
    ///
    /// Panics if it is a vote or an acknowledgement whose state is not on the sender's disk.
    pub fn on_leaving(&self, host: &Host, envelope: &Envelope) {
        if self.is_off {
            return;
        }
        let term = host.disk.hard_state.term;
        match &envelope.message {
            Message::Vote { .. } => self.check_vote(host, envelope.term, host.id),
            Message::VoteReply { granted: true } => self.check_vote(host, envelope.term, envelope.to),
            Message::AppendReply(AppendOutcome::Matched { index }) => assert!(
                host.disk.last().index >= *index && term >= envelope.term,
                "I8: {envelope} leaves with {} in term {term} on the disk",
                host.disk.last()
            ),
            _ => {}
        }
    }

    fn check_vote(&self, host: &Host, term: Term, candidate: ReplicaId) {
        let durable = host.disk.hard_state;
        assert!(
            durable.term > term || (durable.term == term && durable.vote == Some(candidate)),
            "I1: {} votes for {candidate} in term {term} with {durable} on the disk",
            host.id
        );
    }

    /// Checks replica `id` after an event.
    ///
    /// # Panics
    ///
    /// Panics if it is a second leader of its term, leads without a committed entry, or commits an entry that
    /// is not durable on a quorum.
    pub fn check(&mut self, hosts: &BTreeMap<ReplicaId, Host>, id: ReplicaId) {
        if self.is_off {
            return;
        }
        let host = &hosts[&id];
        let Some(replica) = &host.replica else { return };
        let term = replica.hard.term;
        // Also check a former leader of this term, because a leader may commit its own removal and step down
        // within one event.
        if !replica.is_leader() && self.leaders.get(&term) != Some(&id) {
            return;
        }
        let leader = *self.leaders.entry(term).or_insert(id);
        assert_eq!(leader, id, "election safety: two leaders in term {term}");
        self.check_completeness(replica);
        self.check_commit(hosts, replica);
    }

    /// Asserts leader completeness, which means that a leader has every entry that was committed in an
    /// earlier term.
    fn check_completeness(&mut self, replica: &Replica) {
        let term = replica.hard.term;
        // By Raft's log matching property, it is enough to check the last entry that was committed in an
        // earlier term.
        let Some((id, _)) = self
            .committed
            .iter()
            .rev()
            .find(|(_, known)| *known < term)
            .copied()
        else {
            return;
        };
        assert!(
            id.index < replica.log.truncated().index || replica.log.contains(id),
            "leader completeness: {} leads {term} without {id}",
            replica.id
        );
    }

    /// Asserts that a leader's newly committed entries are on the disks of a majority of every configuration,
    /// and records them.
    fn check_commit(&mut self, hosts: &BTreeMap<ReplicaId, Host>, replica: &Replica) {
        let term = replica.hard.term;
        let commit = replica.marks.commit;
        let seen = self.looked_at.insert(term, commit).unwrap_or_default();
        if commit <= seen || commit <= self.committed() {
            return;
        }
        let id = EntryId {
            index: commit,
            term: replica.log.term(commit).expect("I3"),
        };
        let membership = replica.membership();
        for half in [&membership.voters, &membership.outgoing] {
            let holders = half.iter().filter(|voter| hosts[voter].disk.holds(id));
            let holders = holders.count();
            assert!(
                half.is_empty() || holders > half.len() / 2,
                "{} commits {id}, which is on {holders} disks of {half:?}",
                replica.id
            );
        }
        for index in self.committed().0 + 1..=commit.0 {
            let index = Index(index);
            let of = replica.log.term(index).expect("the leader knows what it commits");
            self.committed.push((EntryId { term: of, index }, term));
            self.times.push(self.now);
        }
    }
}
