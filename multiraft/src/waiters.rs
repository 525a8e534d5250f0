//! Tracks the pending requests of one replica, and decides which outcome each of them gets.
//!
//! A request first waits among the arrivals of the current turn. A proposal then waits for its log position
//! to be applied. A read waits for raft-core to grant it, and then for the granted index to be applied.

#[cfg_attr(not(feature = "node"), allow(dead_code))]
mod jobs;

pub(crate) use jobs::DueRead;

use crate::limits::{ANY_AGE, LOAD_ROUNDS_MAX, LOCAL_READ_TIMEOUT, READ_BYTES};
use crate::machine::{LoadId, Queried, StateMachine, Unapplied};
use crate::types::{
    Entry, EntryId, GroupId, Index, Instant, Outcome, Payload, Refusal, Term, Ticket, Timestamp,
};
use bytes::Bytes;
use raft_core::internal::layout::{self, Idle};
use raft_core::{LeadershipChange, MemberChange, ReadGrant, ReadId, ReadPolicy, Refused, Replica};
use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;
use std::time::Duration;

/// The pending requests of one replica.
///
/// * `proposed` is ordered by index, and every index in it is above the applied index.
/// * `count()` requests count against the worker's limit, and each is answered exactly once.
#[derive(Debug, Default)]
pub(crate) struct Waiters {
    arriving: NewRequests,
    proposed: VecDeque<PendingProposal>,
    /// The membership change that this replica proposed and that is not complete yet.
    changing: Option<PendingChange>,
    /// Whether the replica leads, according to the last leadership change that it reported.
    pub(crate) leads: bool,
    /// The time at which the pending proposals are answered with `Unknown`. Set when leadership is lost while
    /// proposals are pending.
    give_up_at: Option<Instant>,
    asked: BTreeMap<ReadId, Vec<Query>>,
    granted: Vec<GrantedReads>,
    /// Granted reads that wait for a load from the disk.
    loading: BTreeMap<LoadId, Vec<GrantedReads>>,
    /// The loads in `loading` that the worker has not taken yet.
    new_loads: Vec<LoadId>,
    reads: usize,
    /// The payload bytes of the proposals that were accepted and not answered yet.
    bytes: usize,
    /// The payload bytes of this group that the worker's total of pending bytes still includes. The total is
    /// reduced later, through `released_bytes`.
    counted: usize,
}

/// The answers of one turn, which are delivered together at its end.
pub(crate) type Answers = Vec<(Ticket, Outcome)>;

/// The requests that arrived in this turn and have not been passed to the replica yet.
#[derive(Debug, Default)]
struct NewRequests {
    reads: Vec<(ReadPolicy, Query)>,
    payloads: Vec<Bytes>,
    tickets: Vec<(Ticket, usize)>,
}

#[derive(Debug)]
struct Query {
    query: Bytes,
    ticket: Ticket,
    /// The number of times this read has waited for a load.
    rounds: u8,
    /// The staleness that the read accepts.
    age_millis: u64,
}

impl Query {
    /// Evaluates the read, or returns the load that it must wait for. Returns `None` if it must wait for the
    /// `unapplied` entries.
    fn evaluate<M: StateMachine>(
        &mut self,
        group: GroupId,
        machine: &mut M,
        timestamp: Timestamp,
        unapplied: Option<Unapplied<'_>>,
    ) -> Result<Option<Queried>, LoadId> {
        let Some(machine) = machine.loads().filter(|_| self.rounds < LOAD_ROUNDS_MAX) else {
            return Ok(unapplied
                .is_none()
                .then(|| machine.query(group, &self.query, timestamp)));
        };
        let queried = match unapplied {
            None => machine.try_query(group, &self.query, timestamp).map(Some),
            Some(unapplied) => machine
                .try_query_ahead(group, &self.query, timestamp, unapplied)
                .map(|answer| answer.map(Queried::Answer)),
        };
        self.rounds += u8::from(queried.is_err());
        queried
    }
}

/// The positions in a group's log that decide which reads can be evaluated.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadHorizon {
    pub(crate) applied: Index,
    /// Reads with an index up to this one may try to overtake the entries after `applied`.
    pub(crate) ahead: Index,
}

/// A proposal that is in the log and not applied yet.
#[derive(Debug)]
struct PendingProposal {
    id: EntryId,
    ticket: Ticket,
    bytes: usize,
}

/// A membership change in flight. It is complete when a membership that is not joint is applied at or after
/// its first entry.
#[derive(Debug)]
struct PendingChange {
    id: EntryId,
    ticket: Ticket,
}

/// Reads that may be answered once `index` is applied.
#[derive(Debug)]
struct GrantedReads {
    index: Index,
    /// The leader's time when the reads were granted.
    timestamp: Timestamp,
    /// The time at which a replica that does not lead refuses these reads if `index` is still not applied.
    until: Instant,
    /// The applied index at which these reads last could not be answered ahead of the unapplied entries. They
    /// are tried again when the applied index has advanced.
    held_at: Option<Index>,
    queries: Vec<Query>,
}

impl GrantedReads {
    fn at_any_index(timestamp: Timestamp, until: Instant, queries: Vec<Query>) -> GrantedReads {
        GrantedReads {
            index: Index(0),
            timestamp,
            until,
            held_at: None,
            queries,
        }
    }

    fn is_due(&self, ReadHorizon { applied, ahead }: ReadHorizon) -> bool {
        self.index <= applied || self.index <= ahead && self.held_at != Some(applied)
    }
}

/// Converts the replica's reason for rejecting a request into the refusal that the caller receives.
pub(crate) fn refusal(replica: &Replica, refused: Refused) -> Refusal {
    match refused {
        Refused::NotLeader(leader) => {
            let nodes = &replica.membership().nodes;
            Refusal::NotLeader(leader.and_then(|leader| nodes.get(&leader).copied()))
        }
        // During a leadership transfer, the caller should still retry on this node.
        Refused::Overloaded | Refused::Transferring => Refusal::Overloaded,
        Refused::NotVoter => Refusal::NotVoter,
        Refused::Change(refused) => Refusal::Change(refused),
    }
}

impl Idle for Waiters {
    fn is_idle(&self) -> bool {
        !self.leads && self.count() == 0 && self.counted == 0 && self.give_up_at.is_none()
    }
}

impl Waiters {
    /// Prefetches the queues that a proposal passes through.
    pub(crate) fn prefetch_queues(&self) {
        layout::prefetch_end(&self.arriving.payloads);
        layout::prefetch_end(&self.arriving.tickets);
        layout::prefetch_ends(&self.proposed);
    }

    /// Returns the number of requests that were accepted and not answered yet.
    pub(crate) fn count(&self) -> usize {
        let changing = usize::from(self.changing.is_some());
        self.arriving.tickets.len() + self.proposed.len() + self.reads + changing
    }

    /// Returns `true` if this turn needs a timestamp, because proposals have arrived or reads may be granted.
    pub(crate) fn need_timestamp(&self) -> bool {
        !self.arriving.tickets.is_empty() || !self.asked.is_empty()
    }

    /// Returns the payload bytes of the proposals that were accepted and not answered yet.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the payload bytes of the proposals that were answered since the last call.
    pub(crate) fn released_bytes(&mut self) -> usize {
        let released = self.counted - self.bytes;
        self.counted = self.bytes;
        released
    }

    pub(crate) fn push_read(&mut self, query: Bytes, policy: ReadPolicy, ticket: Ticket) {
        self.reads += 1;
        self.arriving.reads.push((
            policy,
            Query {
                query,
                ticket,
                rounds: 0,
                age_millis: match policy {
                    ReadPolicy::Within(age) => age.as_millis().try_into().unwrap_or(u64::MAX),
                    _ => 0,
                },
            },
        ));
    }

    pub(crate) fn push_proposal(&mut self, payload: Bytes, ticket: Ticket) {
        self.bytes += payload.len();
        self.counted += payload.len();
        self.arriving.tickets.push((ticket, payload.len()));
        self.arriving.payloads.push(payload);
    }

    /// Passes this turn's reads to the replica. All reads with the same policy share one request.
    pub(crate) fn ask(&mut self, replica: &mut Replica, now: Instant, last: &mut u64, answers: &mut Answers) {
        while let Some((policy, _)) = self.arriving.reads.first() {
            let policy = *policy;
            let alike = self.arriving.reads.extract_if(.., |(other, _)| *other == policy);
            let queries = alike.map(|(_, query)| query).collect();
            if matches!(policy, ReadPolicy::Within(age) if age >= ANY_AGE) {
                self.granted.push(GrantedReads::at_any_index(
                    Timestamp(0),
                    now + LOCAL_READ_TIMEOUT,
                    queries,
                ));
                continue;
            }
            *last += 1;
            let read = ReadId(*last);
            match replica.read_as(now, read, policy) {
                Ok(()) => {
                    let before = self.asked.insert(read, queries);
                    assert!(before.is_none(), "read {read:?} was used before");
                }
                Err(refused) => self.refuse_reads(queries, refusal(replica, refused), answers),
            }
        }
    }

    /// Passes this turn's proposals to the replica as one batch, and returns how many it accepted. The
    /// replica accepts as many of the first ones as it has capacity for, and the rest are refused.
    pub(crate) fn propose(
        &mut self,
        replica: &mut Replica,
        now: Instant,
        timestamp: Timestamp,
        answers: &mut Answers,
    ) -> u64 {
        if !self.arriving.tickets.is_empty() && replica.is_leader() {
            // The term of the last entry is the current term, because a leader's log ends with an entry of
            // its own term.
            self.refuse_withdrawn(replica.last().term, answers);
        }
        if self.arriving.tickets.is_empty() {
            return 0;
        }
        let mut tickets = std::mem::take(&mut self.arriving.tickets);
        let payloads = self.arriving.payloads.drain(..);
        let taken = match replica.propose(now, timestamp, payloads) {
            Ok(range) => self.file(replica.last(), range, &mut tickets, answers),
            Err(refused) => {
                self.refuse_proposals(tickets.drain(..), refusal(replica, refused), answers);
                0
            }
        };
        self.arriving.tickets = tickets; // Put the empty vector back to reuse its allocation.
        taken
    }

    /// Refuses this turn's proposals that their sinks do not allow in `term`, and keeps the order of the
    /// others.
    fn refuse_withdrawn(&mut self, term: Term, answers: &mut Answers) {
        let NewRequests {
            payloads, tickets, ..
        } = &mut self.arriving;
        let mut kept = 0;
        for at in 0..tickets.len() {
            let (ticket, _) = &tickets[at];
            if ticket.sink.may_propose(ticket.number, term) {
                tickets.swap(kept, at);
                payloads.swap(kept, at);
                kept += 1;
            }
        }
        payloads.truncate(kept);
        let withdrawn = tickets.split_off(kept);
        self.refuse_proposals(withdrawn.into_iter(), Refusal::Overloaded, answers);
    }

    /// Assigns the tickets to the log positions in `range`, refuses any surplus tickets, and returns the
    /// number of positions.
    fn file(
        &mut self,
        EntryId { term, index: last }: EntryId,
        range: RangeInclusive<Index>,
        tickets: &mut Vec<(Ticket, usize)>,
        answers: &mut Answers,
    ) -> u64 {
        let count = range.end().0 + 1 - range.start().0;
        assert_eq!(last, *range.end(), "proposals come last in the log");
        let taken = usize::try_from(count).expect("as many as tickets, at most");
        if taken < tickets.len() {
            self.refuse_proposals(tickets.drain(taken..), Refusal::Overloaded, answers);
        }
        // Proposals from an earlier term may still be waiting for these positions.
        self.give_up_from(*range.start(), answers);
        for (index, (ticket, bytes)) in (range.start().0..).zip(tickets.drain(..)) {
            let index = Index(index);
            self.proposed.push_back(PendingProposal {
                id: EntryId { term, index },
                ticket,
                bytes,
            });
        }
        count
    }

    /// Proposes a membership change. Returns `true` if the replica accepted it, in which case `ticket` is
    /// answered later.
    pub(crate) fn change(
        &mut self,
        replica: &mut Replica,
        now: Instant,
        changes: &[MemberChange],
        ticket: Ticket,
        answers: &mut Answers,
    ) -> bool {
        match replica.propose_change(now, changes) {
            Ok(index) => {
                self.give_up_change(answers);
                let term = replica.last().term;
                let id = EntryId { term, index };
                self.changing = Some(PendingChange { id, ticket });
                true
            }
            Err(refused) => {
                ticket.answer(Outcome::Refused(refusal(replica, refused)));
                false
            }
        }
    }

    /// Handles a change of the group's leader.
    ///
    /// A proposal that is pending when leadership is lost may be committed by the next leader, or be
    /// replaced. Either shows when its index is applied, so the proposal waits for that, but no longer than
    /// `patience`. If this replica regains leadership, the proposals that its log still holds, up to `last`,
    /// are applied once it commits. The others are answered with `Unknown`.
    pub(crate) fn on_leadership(
        &mut self,
        change: &LeadershipChange,
        last: Index,
        (now, patience): (Instant, Duration),
        answers: &mut Answers,
    ) {
        self.leads = change.is_self;
        if change.is_self {
            // Answer the proposals beyond the end of the log with `Unknown`. The log may never grow to their
            // positions again, so their outcome might never become known.
            self.give_up_from(last.next(), answers);
        }
        self.give_up_at = if change.is_self || !self.has_proposals() {
            None
        } else {
            self.give_up_at.or(Some(now + patience))
        };
    }

    /// Records that a quorum has confirmed the leadership on which the reads of `grant` rely.
    pub(crate) fn on_granted(&mut self, grant: ReadGrant, timestamp: Timestamp, until: Instant) {
        if let Some(queries) = self.asked.remove(&grant.read) {
            self.granted.push(GrantedReads {
                index: grant.index,
                timestamp,
                until,
                held_at: None,
                queries,
            });
        }
    }

    pub(crate) fn on_read_refused(&mut self, read: ReadId, refusal: Refusal, answers: &mut Answers) {
        if let Some(queries) = self.asked.remove(&read) {
            self.refuse_reads(queries, refusal, answers);
        }
    }

    /// Returns `true` if a proposal or a membership change waits for its entry to be applied, which usually
    /// happens only on the leader.
    pub(crate) fn has_proposals(&self) -> bool {
        !self.proposed.is_empty() || self.changing.is_some()
    }

    /// Answers the proposal or membership change that waits for the applied `entry`. `result` is the state
    /// machine's answer.
    pub(crate) fn on_applied(
        &mut self,
        replica: &Replica,
        entry: &Entry,
        result: Bytes,
        answers: &mut Answers,
    ) {
        self.complete(replica, entry.id, result, answers);
        self.follow_change(replica, entry, answers);
    }

    /// Answers the proposal that waits for the index of `applied`, if there is one.
    fn complete(&mut self, replica: &Replica, applied: EntryId, result: Bytes, answers: &mut Answers) {
        let is_later = |first: &PendingProposal| first.id.index > applied.index;
        if self.proposed.front().is_none_or(is_later) {
            return;
        }
        let first = self.proposed.pop_front().expect("there is a first one");
        self.bytes -= first.bytes;
        assert_eq!(
            first.id.index, applied.index,
            "applied passed over a waiting proposal"
        );
        let outcome = if first.id == applied {
            Outcome::Answered(result)
        } else {
            replaced(replica)
        };
        answers.push((first.ticket, outcome));
    }

    /// Answers the pending membership change if `entry` completes or replaces it.
    fn follow_change(&mut self, replica: &Replica, entry: &Entry, answers: &mut Answers) {
        let Some(changing) = &self.changing else { return };
        let is_simple = |payload: &Payload| matches!(payload, Payload::Membership(next) if !next.is_joint());
        let outcome = if entry.id.index < changing.id.index {
            return;
        } else if entry.id.index == changing.id.index && entry.id != changing.id {
            replaced(replica)
        } else if is_simple(&entry.payload) {
            Outcome::Answered(Bytes::new())
        } else {
            return;
        };
        answers.extend(self.changing.take().map(|changing| (changing.ticket, outcome)));
    }

    /// Answers the proposals that an installed snapshot covers with `Unknown`, because a snapshot does not
    /// show which entries it contains.
    pub(crate) fn on_installed(&mut self, snapshot: Index, answers: &mut Answers) {
        let is_covered = |first: &PendingProposal| first.id.index <= snapshot;
        while self.proposed.front().is_some_and(is_covered) {
            let lost = self.proposed.pop_front().expect("there is a first one");
            self.bytes -= lost.bytes;
            answers.push((lost.ticket, Outcome::Unknown));
        }
        if self
            .changing
            .as_ref()
            .is_some_and(|changing| changing.id.index <= snapshot)
        {
            self.give_up_change(answers);
        }
        if !self.has_proposals() {
            self.give_up_at = None;
        }
    }

    /// Evaluates the granted reads whose index is applied, and returns how many were answered.
    ///
    /// Reads that need a later group clock wait together for one entry that carries only a timestamp, and are
    /// then evaluated again with the same timestamp. Once the byte budget `room` is used up or the turn
    /// `is_late`, each group evaluates one read per turn, and the others wait for the next turn.
    ///
    /// A read with a later index within the `horizon` is answered too, if the state machine proves that the
    /// entries up to that index cannot change the answer.
    pub(crate) fn serve<M: StateMachine>(
        &mut self,
        (replica, horizon): (&mut Replica, ReadHorizon),
        (group, machine): (GroupId, &mut M),
        now: Instant,
        (room, is_late): (&mut usize, &dyn Fn() -> bool),
        answers: &mut Answers,
    ) -> u64 {
        let mut served = 0;
        let mut looked = 0;
        let mut early = Vec::new();
        let mut left = Vec::new();
        let applied = horizon.applied;
        for granted in self.granted.extract_if(.., |granted| granted.is_due(horizon)) {
            let GrantedReads {
                index,
                timestamp,
                until,
                ..
            } = granted;
            let unapplied = (index > applied).then(|| Unapplied::in_log(replica, applied, index));
            let mut queries = granted.queries.into_iter();
            let mut held = Vec::new();
            while (*room > 0 || looked == 0)
                && let Some(mut query) = queries.next()
            {
                looked += 1;
                *room = room.saturating_sub(READ_BYTES + query.query.len());
                match query.evaluate(group, machine, timestamp, unapplied) {
                    Ok(Some(Queried::Answer(bytes))) => {
                        served += 1;
                        *room = room.saturating_sub(bytes.len());
                        self.reads -= 1;
                        answers.push((query.ticket, Outcome::Answered(bytes)));
                    }
                    Ok(Some(Queried::AdvanceClock)) => early.push((timestamp, until, query)),
                    Ok(None) => held.push(query),
                    Err(load) => {
                        let queries = vec![query];
                        let waiting = self.loading.entry(load).or_default();
                        waiting.push(GrantedReads { queries, ..granted });
                        self.new_loads.push(load);
                    }
                }
                if is_late() {
                    *room = 0;
                }
            }
            if !held.is_empty() {
                left.push(GrantedReads {
                    held_at: Some(applied),
                    queries: held,
                    ..granted
                });
            }
            if queries.len() > 0 {
                let queries = queries.collect();
                left.push(GrantedReads { queries, ..granted });
            }
        }
        self.granted.append(&mut left);
        if !early.is_empty() {
            self.advance_clock(replica, now, early, answers);
        }
        served
    }

    fn advance_clock(
        &mut self,
        replica: &mut Replica,
        now: Instant,
        early: Vec<(Timestamp, Instant, Query)>,
        answers: &mut Answers,
    ) {
        let timestamp = early
            .iter()
            .map(|(timestamp, ..)| *timestamp)
            .max()
            .expect("not empty");
        match replica.propose_timestamp(now, timestamp) {
            Ok(index) => {
                let granted = early.into_iter().map(|(timestamp, until, query)| GrantedReads {
                    index,
                    timestamp,
                    until,
                    held_at: None,
                    queries: vec![query],
                });
                self.granted.extend(granted);
            }
            Err(refused) => {
                let queries = early.into_iter().map(|(.., query)| query).collect();
                self.refuse_reads(queries, refusal(replica, refused), answers);
            }
        }
    }

    /// Returns the loads for which reads have begun to wait since the last call.
    pub(crate) fn take_new_loads(&mut self) -> Vec<LoadId> {
        std::mem::take(&mut self.new_loads)
    }

    /// Queues the reads that wait for the completed `loads` ahead of the others, so that they find their rows still
    /// cached.
    pub(crate) fn on_loaded(&mut self, loads: RangeInclusive<LoadId>) {
        let ended = Vec::from_iter(self.loading.range(loads).map(|(load, _)| *load));
        let resumed = ended
            .iter()
            .filter_map(|load| self.loading.remove(load))
            .flatten();
        self.granted.splice(..0, resumed);
    }

    /// Returns `true` if some granted reads are ready to be evaluated.
    pub(crate) fn has_reads_left(&self, horizon: ReadHorizon) -> bool {
        self.granted.iter().any(|granted| granted.is_due(horizon))
    }

    /// Answers the requests that have timed out. These are proposals whose outcome is still unknown, and
    /// reads whose index a follower has not applied in time. A follower that was removed from the group would
    /// never apply it.
    pub(crate) fn give_up(&mut self, replica: &Replica, now: Instant, answers: &mut Answers) {
        if self.reads_until().is_some_and(|until| until <= now) {
            let late = self.granted.extract_if(.., |granted| granted.until <= now);
            let queries = late.flat_map(|granted| granted.queries).collect();
            let refused = Refused::NotLeader(replica.leader());
            self.refuse_reads(queries, refusal(replica, refused), answers);
        }
        if self.give_up_at.is_some_and(|until| until <= now) {
            self.give_up_at = None;
            self.give_up_change(answers);
            // Do not reset `bytes` to zero, because it may already include proposals that arrived in this
            // turn.
            for lost in self.proposed.drain(..) {
                self.bytes -= lost.bytes;
                answers.push((lost.ticket, Outcome::Unknown));
            }
        }
    }

    /// Returns the time at which the next pending request times out.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.give_up_at.into_iter().chain(self.reads_until()).min()
    }

    fn reads_until(&self) -> Option<Instant> {
        let waiting = self.granted.iter().filter(|_| !self.leads);
        waiting.map(|granted| granted.until).min()
    }

    /// Answers all pending requests because the worker stops or the replica is destroyed. Proposals that are
    /// already in the log get `Unknown`, and all other requests get `refused`.
    pub(crate) fn fail_pending(&mut self, refused: &Outcome, answers: &mut Answers) {
        let all = std::mem::take(self);
        let arriving = all.arriving.tickets.into_iter().map(|(ticket, _)| ticket);
        let loading = all.loading.into_values().flatten();
        let granted = loading.chain(all.granted).flat_map(|granted| granted.queries);
        let reads = all.arriving.reads.into_iter().map(|(_, query)| query);
        let reads = reads.chain(all.asked.into_values().flatten()).chain(granted);
        let refusable = arriving.chain(reads.map(|query| query.ticket));
        answers.extend(refusable.map(|ticket| (ticket, refused.clone())));
        let changing = all.changing.map(|lost| lost.ticket);
        let lost = all.proposed.into_iter().map(|lost| lost.ticket).chain(changing);
        answers.extend(lost.map(|ticket| (ticket, Outcome::Unknown)));
        self.leads = all.leads;
        self.counted = all.counted;
    }

    /// Asserts the invariants of the pending requests at the end of a turn.
    pub(crate) fn check(&self, group: GroupId, applied: Index) {
        assert!(
            self.arriving.tickets.is_empty() && self.arriving.reads.is_empty(),
            "{group}: requests left over"
        );
        assert!(
            !self.proposed.is_empty() || self.bytes == 0,
            "{group}: {} bytes are counted, but no proposal is pending",
            self.bytes
        );
        if let (Some(first), Some(last)) = (self.proposed.front(), self.proposed.back()) {
            assert!(
                first.id.index > applied,
                "{group}: proposal {} is pending, but its index is applied",
                first.id
            );
            assert!(
                first.id.index <= last.id.index,
                "{group}: pending proposals {} and {} are out of order",
                first.id,
                last.id
            );
            assert!(
                self.leads || self.give_up_at.is_some(),
                "{group}: proposals are pending without leadership or a timeout"
            );
        }
    }

    /// Answers the proposals at and after index `first` with `Unknown`. Another leader's log has replaced
    /// them here, but they may still be committed if that leader's term never commits anything.
    fn give_up_from(&mut self, first: Index, answers: &mut Answers) {
        if self
            .changing
            .as_ref()
            .is_some_and(|changing| changing.id.index >= first)
        {
            self.give_up_change(answers);
        }
        while self.proposed.back().is_some_and(|last| last.id.index >= first) {
            let lost = self.proposed.pop_back().expect("there is a last one");
            self.bytes -= lost.bytes;
            answers.push((lost.ticket, Outcome::Unknown));
        }
    }

    fn give_up_change(&mut self, answers: &mut Answers) {
        answers.extend(self.changing.take().map(|lost| (lost.ticket, Outcome::Unknown)));
    }

    fn refuse_proposals(
        &mut self,
        tickets: impl Iterator<Item = (Ticket, usize)>,
        refusal: Refusal,
        answers: &mut Answers,
    ) {
        for (ticket, bytes) in tickets {
            self.bytes -= bytes;
            answers.push((ticket, Outcome::Refused(refusal)));
        }
    }

    fn refuse_reads(&mut self, queries: Vec<Query>, refusal: Refusal, answers: &mut Answers) {
        let outcome = Outcome::Refused(refusal);
        self.reads -= queries.len();
        answers.extend(queries.into_iter().map(|query| (query.ticket, outcome.clone())));
    }
}

/// Returns the outcome of a proposal at whose index another entry was committed. The proposal can never be
/// committed (Raft §5.4.3), so this is a definite refusal.
fn replaced(replica: &Replica) -> Outcome {
    let refused = Refused::NotLeader(replica.leader());
    Outcome::Refused(refusal(replica, refused))
}
