//! Confirms that this node led a range when it evaluated a read, without trusting any clock.
//!
//! A read is evaluated first, either on the thread that has received it (`leased_reads.rs`) or by the worker. Its answer is
//! then held until an *exchange* has confirmed it. An exchange asks each other node once for the terms of its replicas of all
//! ranges whose reads are waiting. Both nodes use only their published [`Terms`], so no worker runs and no group wakes up.
//!
//! # Why a confirmed read is linearizable
//!
//! This is the ReadIndex protocol (thesis §6.4), in which a list of terms replaces the heartbeats.
//!
//! 1. **The read was evaluated by the leader of term `t`.** The router notes `t` before the read, and the exchange begins only
//!    if this node still leads in `t`. A replica that steps down never leads in the same term again, so it led throughout.
//! 2. **The read saw all that this leader had committed**, including an entry of `t`. A published lease promises that
//!    (`node/range/src/apply/leases.rs`), and the worker waits for it.
//! 3. **No later term had a leader by then.** The exchange begins after the read, and a quorum of the leader's voters then
//!    shows the term `t`. A replica publishes a term before it votes in it, so none of them had voted in a later term. Any
//!    election needs one of them (Raft §5.4.3, and §6 for other memberships).
//!
//! So the read saw the range's newest committed state at a moment between its request and its reply. A response is the reply
//! to one call, so it cannot be mistaken for that of a later exchange. Threads and machines may pause at any point.
//!
//! A response states a fact about one replica at one moment, and promises nothing for the future. Nothing else needs a rule:
//!
//! * **Restarts.** Votes are durable before they count, and a replica is shown only once it has been opened with its term.
//! * **Membership changes.** The voters are those of the leader's log when the exchange begins. A response names its replica,
//!   and IDs are never reused, so a new replica on the same node does not count for its predecessor.
//! * **Leadership transfers.** The target needs the votes of a quorum, as any candidate does.
//! * **Splits and merges.** A range loses keys only through its own log, by a split or a freeze. By 2 and 3, the read has seen
//!   any such entry that is committed, and then has no value.
//! * **Relocations.** A replica on its way between two workers is not shown, and keeps its term.
//!
//! # Failures
//!
//! The fastest quorum suffices, and exchanges overlap, so a silent node delays no read. The exchanges of a range without a
//! quorum stay in flight until they time out, and other reads are gathered for about `GATHERING_TIME_SOFT` meanwhile.
//! A read that is not confirmed is repeated with a ReadIndex round of its own group, which also deposes an outdated leader.
//! All reads take that way below `ATOMIC_LEVEL`, because older nodes cannot respond. A node with `raft.lease` responds to
//! exchanges, but starts none.
//!
//! A program may take an answer at once and confirm it later ([`AnswerSink::defer_confirmation`]). It needs no confirmation
//! if it commits a write that checks everything that it has read.
//!
//! # Batching
//!
//! An exchange costs as much CPU time as about twenty reads, so a busy node gathers reads first. It starts an exchange when it
//! has as many as were recently waiting at once, because their clients are about to return. It also starts one when
//! the reads stop arriving quickly. The reads of a lone client therefore do not wait, and a gathering grows long only on a
//! node that is close to saturation, whose clients would wait in its queues anyway.
//!
//! On a slow or shared machine, reads arrive slowly even at saturation. Small exchanges would then take still
//! more of its time. So a gathering also continues while all threads that receive its reads are busy.

use super::limits::{
    BUSY_REVIEW_INTERVAL, CONFIRMATION_TIMEOUT, EXCHANGE_CALLS_MAX, EXCHANGE_GROUPS_MAX, EXCHANGE_READS_MAX,
    EXCHANGES_SOFT, GATHERING_PER_READ, GATHERING_PER_READ_BUSY, GATHERING_TIME_MAX, GATHERING_TIME_SOFT,
    READ_INDEX_PERIOD, REPLIES_PER_TASK, SHORT_ANSWER_BYTES_MAX, UNCONFIRMED_BYTES_MAX,
};
use super::{Requests, Shared, event, met_lock, wire};
use crate::service::{Kind, LeaderTerm};
use bytes::Bytes;
use flotilla_kv::answer::is_wrong_range;
use flotilla_kv::feature_level::ATOMIC_LEVEL;
use flotilla_range::seams::{self, Check};
use multiraft::internal::{Electorate, Event, Terms};
use multiraft::{AnswerSink, GroupId, NodeId, Outcome, ReadPolicy, Refusal, ReplicaId, Term, Ticket};
use parking_lot::{Mutex, MutexGuard};
use smallvec::SmallVec;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::runtime::Handle;

/// The policy of a read that an exchange confirms afterwards. A leader serves it at its commit index, and needs no round for
/// it after the first one of its term.
const UNCONFIRMED: ReadPolicy = ReadPolicy::Within(Duration::from_secs(365 * 24 * 3600));

/// The time for which a read has waited for its confirmation, or the start of that wait if it was not confirmed.
pub(super) type Wait = Result<Duration, Instant>;

/// A function that delivers an answer if it gets `true`, and repeats the read otherwise.
type Completion = Box<dyn FnOnce(&Shared, bool) + Send>;

/// The reads of one node that wait for their confirmation.
#[derive(Default)]
pub(super) struct Confirmations {
    terms: OnceLock<Arc<Terms>>,
    /// Whether reads must be confirmed even under a lease.
    is_required: AtomicBool,
    /// Whether all nodes are known to respond to exchanges. A feature level never falls.
    is_supported: AtomicBool,
    /// Whether `State::failed` may have an entry.
    has_failures: AtomicBool,
    /// The runtime of the connections whose replies are sent by the completion of their reads.
    pub(super) reply_runtime: OnceLock<Option<Handle>>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The reads for the next exchange, and the time at which the first of them arrived.
    gathered: Vec<WaitingRead>,
    gathered_since: Option<Instant>,
    /// The runtime on which the first of `gathered` arrived, if any.
    runtime: Option<Handle>,
    next_number: u64,
    exchanges: BTreeMap<u64, Exchange>,
    /// The number of reads that have left `gathered`, and are not completed.
    in_flight: usize,
    /// The most reads that were waiting at once, since a gathering last ran out of time.
    expected: usize,
    /// The size of all held answers, in bytes.
    bytes: usize,
    /// The number of calls in flight to each node.
    calls: BTreeMap<NodeId, usize>,
    /// The leaderships that an exchange has failed to confirm, and the time until which their reads use ReadIndex.
    failed: BTreeMap<LeaderTerm, Instant>,
}

/// A read that was evaluated, and whose answer is held.
pub(super) struct WaitingRead {
    /// The leaderships under which it was evaluated. There is at least one, and all must be confirmed.
    pub(super) leaders: SmallVec<LeaderTerm, 2>,
    /// The size of the answer, in bytes.
    pub(super) bytes: usize,
    pub(super) arrived: Instant,
    /// The time after which the read is repeated although its exchange has not timed out.
    pub(super) patience: Duration,
    /// Whether `complete` may write a reply to a client's socket.
    pub(super) sends_reply: bool,
    pub(super) complete: Completion,
}

/// An exchange in flight.
struct Exchange {
    started: Instant,
    open_calls: usize,
    /// The leaderships that are not decided yet.
    tallies: BTreeMap<GroupId, RangeTally>,
    /// The leaderships that a quorum has confirmed, in ascending order.
    confirmed: Vec<LeaderTerm>,
    /// The reads that are not decided yet.
    reads: Vec<WaitingRead>,
}

/// The replicas of one range that have shown their leader's term in an exchange.
struct RangeTally {
    leader: LeaderTerm,
    electorate: Arc<Electorate>,
    in_term: Vec<ReplicaId>,
}

impl Exchange {
    fn is_confirmed(&self, leader: &LeaderTerm) -> bool {
        self.confirmed.binary_search(leader).is_ok()
    }

    fn is_open(&self, leader: &LeaderTerm) -> bool {
        let tally = self.tallies.get(&leader.group);
        tally.is_some_and(|tally| tally.leader == *leader)
    }

    fn confirm(&mut self, leader: LeaderTerm) {
        let at = self.confirmed.partition_point(|other| *other < leader);
        self.confirmed.insert(at, leader);
    }

    /// Returns whether `read` is confirmed, or `None` if a further response can still confirm it.
    fn verdict(&self, read: &WaitingRead) -> Option<bool> {
        let mut missing = read
            .leaders
            .iter()
            .filter(|leader| !self.is_confirmed(leader))
            .peekable();
        if missing.peek().is_none() {
            return Some(true);
        }
        (!missing.all(|leader| self.is_open(leader))).then_some(false)
    }
}

/// The reads that can be completed once the lock is released, each with whether it is confirmed.
type Verdicts = Vec<(WaitingRead, bool)>;

impl Confirmations {
    fn electorate(&self, leader: LeaderTerm) -> Option<Arc<Electorate>> {
        self.terms.get()?.electorate(leader.group, leader.term)
    }

    /// Returns `true` if [`Shared::sweep_confirmations`] or the timer has nothing to do.
    pub(super) fn is_idle(&self) -> bool {
        let state = self.state.lock();
        state.gathered.is_empty() && state.exchanges.is_empty() && state.failed.is_empty()
    }
}

impl State {
    /// Returns the number of gathered reads at which an exchange starts at once.
    fn wanted(&self) -> usize {
        // The reads in flight count too, so that the exchanges of a sudden burst double in size.
        self.expected.max(self.in_flight).min(EXCHANGE_READS_MAX)
    }

    /// Returns the time after the first of the gathered reads at which their exchange starts, unless more reads arrive.
    fn gathering_time(&self) -> Duration {
        // No reads arrive while their thread writes the replies of the previous exchange, which must not end this gathering.
        let reads = self.gathered.len().max(self.wanted() / 16) as u32;
        let longest = GATHERING_TIME_SOFT + GATHERING_PER_READ_BUSY * reads;
        // Reads that arrive slowly but steadily would otherwise start more exchanges than a slow link can hold.
        if self.exchanges.len() >= EXCHANGES_SOFT {
            return longest;
        }
        longest.min(GATHERING_PER_READ * reads)
    }

    /// Returns the time after the first of the gathered reads until which they wait while their runtime is
    /// busy.
    fn busy_gathering_time(&self) -> Duration {
        // A few clients must not wait long only because others keep the runtime busy with their writes.
        GATHERING_TIME_MAX.min(2 * GATHERING_PER_READ * self.wanted() as u32)
    }

    /// Moves `read`, which was in flight, into `verdicts`.
    fn decide(&mut self, read: WaitingRead, is_confirmed: bool, verdicts: &mut Verdicts) {
        self.in_flight -= 1;
        self.bytes -= read.bytes;
        verdicts.push((read, is_confirmed));
    }

    /// Lets the next reads under `leader` use ReadIndex for a while.
    fn give_up(&mut self, leader: LeaderTerm, now: Instant) {
        self.failed.insert(leader, now + READ_INDEX_PERIOD);
    }

    /// Counts the `terms` with which a node has responded for its replicas of some ranges.
    fn count(
        &mut self,
        exchange: &mut Exchange,
        terms: impl Iterator<Item = (GroupId, (ReplicaId, Term))>,
        now: Instant,
    ) {
        for (group, (replica, term)) in terms {
            let Some(tally) = exchange.tallies.get_mut(&group) else {
                continue;
            };
            let leader = tally.leader;
            if term == leader.term || seams::skips(Check::Term) {
                tally.in_term.push(replica);
            }
            if tally.electorate.is_quorum(&tally.in_term) {
                self.expected = self.expected.max(self.in_flight + self.gathered.len());
                exchange.confirm(leader);
            } else if term > leader.term {
                // The leader is about to step down, so the other responses are not awaited.
                self.give_up(leader, now);
            } else {
                continue;
            }
            exchange.tallies.remove(&group);
        }
    }
}

/// Returns `true` if no thread of `runtime` waits for work.
pub(super) fn is_busy(runtime: &Handle) -> bool {
    let metrics = runtime.metrics();
    // The count is odd while the thread is parked.
    (0..metrics.num_workers()).all(|thread| metrics.worker_park_unpark_count(thread).is_multiple_of(2))
}

impl Requests {
    /// Lets this node respond to exchanges from the `terms` that its workers publish. Unless it `trusts_leases`, it also
    /// confirms each of its own reads. Call this once, before the first request.
    pub fn use_terms(&self, terms: Arc<Terms>, trusts_leases: bool) {
        let confirmations = &self.shared.confirmations;
        confirmations.terms.get_or_init(|| terms);
        confirmations.is_required.store(!trusts_leases, Ordering::SeqCst);
    }
}

/// The entry points for reads.
impl Shared {
    /// Returns `true` if a read under a valid lease needs no confirmation.
    pub(super) fn trusts_leases(&self) -> bool {
        !self.confirmations.is_required.load(Ordering::SeqCst)
    }

    /// Returns the term in which this node leads `group`, and whether it is the only voter. Returns `None` if it does not
    /// lead, or if an exchange would probably fail. The caller must evaluate its read after this call.
    pub(super) fn leader_term(&self, group: GroupId) -> Option<(LeaderTerm, bool)> {
        let confirmations = &self.confirmations;
        let (term, is_alone) = confirmations.terms.get()?.leading(group)?;
        let leader = LeaderTerm { group, term };
        if !is_alone && !confirmations.is_supported.load(Ordering::Relaxed) {
            if !self.allows(ATOMIC_LEVEL) {
                return None;
            }
            confirmations.is_supported.store(true, Ordering::Relaxed);
        }
        let has_failed = confirmations.has_failures.load(Ordering::Relaxed)
            && confirmations.state.lock().failed.contains_key(&leader);
        (!has_failed).then_some((leader, is_alone))
    }

    /// Passes a request to the worker of `group`. The answer to a read is linearizable when it reaches `ticket`.
    pub(super) fn push_to_worker(&self, group: GroupId, kind: Kind, payload: Bytes, ticket: Ticket) {
        let (policy, ticket) = match kind {
            Kind::Write => return (self.push)(group, event(group, kind, payload, ticket)),
            Kind::Read if self.trusts_leases() => (ReadPolicy::Lease, ticket),
            Kind::Read => match self.leader_term(group) {
                // The only voter of a group needs no round for this policy.
                None | Some((_, true)) => (ReadPolicy::Confirmed, ticket),
                Some((leader, false)) => {
                    let sink = Arc::new(WorkerRead {
                        shared: self.arc(),
                        leader,
                        query: payload.clone(),
                        ticket,
                    });
                    (UNCONFIRMED, Ticket { sink, number: 0 })
                }
            },
        };
        let read = Event::Read {
            group,
            query: payload,
            policy,
            ticket,
        };
        (self.push)(group, read);
    }

    /// Passes the `outcome` of a `query` that was evaluated under `leader` to `ticket`, once it is confirmed. Repeats the
    /// query with ReadIndex otherwise.
    pub(super) fn answer_once_confirmed(
        &self,
        leader: LeaderTerm,
        query: Bytes,
        outcome: Outcome,
        ticket: Ticket,
    ) {
        let LeaderTerm { group, term } = leader;
        let Outcome::Answered(answer) = &outcome else {
            return ticket.answer(outcome);
        };
        // These answers hold no data, and only cause a retry. The followers of a merged range may be gone already.
        let is_retried = met_lock(group, &outcome) || (group != GroupId::META && is_wrong_range(answer));
        if is_retried || ticket.sink.defer_confirmation(ticket.number, group, term) {
            return ticket.answer(outcome);
        }
        let read = self.waiting_read(leader, answer.len(), move |shared, waited| match waited {
            Ok(_) => ticket.answer(outcome),
            Err(_) => (shared.push)(group, event(group, Kind::Read, query, ticket)),
        });
        self.await_confirmation(read);
    }

    /// Confirms the earlier reads that were evaluated under `leader`. See `Service::confirm`.
    pub(super) fn confirm_deferred(&self, leader: LeaderTerm, ticket: Ticket) {
        self.await_confirmation(self.waiting_read(leader, 0, |_, waited| {
            ticket.answer(match waited {
                Ok(_) => Outcome::Answered(Bytes::new()),
                Err(_) => Outcome::Refused(Refusal::NotLeader(None)),
            });
        }));
    }

    /// Returns a read that was just evaluated under `leader`, and whose answer has `bytes` bytes.
    pub(super) fn waiting_read(
        &self,
        leader: LeaderTerm,
        bytes: usize,
        complete: impl FnOnce(&Shared, Wait) + Send + 'static,
    ) -> WaitingRead {
        let arrived = (self.now)();
        WaitingRead {
            leaders: SmallVec::from([leader]),
            bytes,
            arrived,
            patience: CONFIRMATION_TIMEOUT,
            sends_reply: false,
            complete: Box::new(move |shared, is_confirmed| {
                let waited = is_confirmed.then(|| (shared.now)() - arrived);
                complete(shared, waited.ok_or(arrived));
            }),
        }
    }

    /// Completes `read` once an exchange that begins after this call has ended.
    pub(super) fn await_confirmation(&self, read: WaitingRead) {
        let arrived = read.arrived;
        let mut state = self.confirmations.state.lock();
        // A held answer does not count towards its client's memory yet. ReadIndex evaluates a read after the round instead.
        if state.bytes >= UNCONFIRMED_BYTES_MAX && read.bytes > SHORT_ANSWER_BYTES_MAX {
            drop(state);
            return (read.complete)(self, false);
        }
        state.bytes += read.bytes;
        state.gathered.push(read);
        if state.gathered.len() >= state.wanted() {
            self.start_exchange(state);
        } else if state.gathered_since.is_none() {
            state.gathered_since = Some(arrived);
            state.runtime = Handle::try_current().ok();
            let number = state.next_number;
            let due = arrived + state.gathering_time();
            drop(state);
            self.deadline_timer.review_gathering(due, number);
        } else {
            return;
        }
        self.deadline_timer.opened();
    }

    /// Returns the response to an exchange of another node, which asks for the terms of `groups`.
    pub(super) fn serve_terms(&self, groups: &[GroupId]) -> Bytes {
        let terms = self.confirmations.terms.get();
        wire::encode_terms(groups.iter().map(|group| terms?.of(*group)))
    }
}

/// The exchanges.
impl Shared {
    /// Starts the exchange `number` if its reads have stopped arriving quickly, and otherwise schedules another check.
    pub(super) fn review_gathering(&self, number: u64) {
        let mut state = self.confirmations.state.lock();
        let Some(since) = state.gathered_since.filter(|_| state.next_number == number) else {
            return;
        };
        let now = (self.now)();
        let mut due = since + state.gathering_time();
        if due <= now && state.runtime.as_ref().is_some_and(is_busy) {
            // Each check interrupts a busy thread, so the intervals double.
            let next_check = now + (now - since).max(BUSY_REVIEW_INTERVAL);
            due = next_check.min(since + state.busy_gathering_time());
        }
        if due <= now {
            state.expected = state.gathered.len();
            self.start_exchange(state);
        } else {
            drop(state);
            self.deadline_timer.review_gathering(due, number);
        }
    }

    /// Starts an exchange for the gathered reads.
    fn start_exchange(&self, mut state: MutexGuard<'_, State>) {
        let number = state.next_number;
        state.next_number += 1;
        state.gathered_since = None;
        state.in_flight += state.gathered.len();
        let mut verdicts = Verdicts::new();
        let mut exchange = self.take_gathered(&mut state);
        let mut calls: BTreeMap<NodeId, Vec<GroupId>> = BTreeMap::new();
        for (group, tally) in &exchange.tallies {
            for node in tally.electorate.peers() {
                let groups = calls.entry(node).or_default();
                if groups.last() != Some(group) {
                    groups.push(*group);
                }
            }
        }
        // The calls to a silent node stay in flight until its link times out.
        calls.retain(|node, _| {
            state
                .calls
                .get(node)
                .is_none_or(|count| *count < EXCHANGE_CALLS_MAX)
        });
        // One read may name many ranges, and a node rejects a call with more of them than this.
        let calls = calls.iter().flat_map(|(node, groups)| {
            groups
                .chunks(EXCHANGE_GROUPS_MAX)
                .map(|groups| (*node, groups.to_vec()))
        });
        let calls = Vec::from_iter(calls);
        for (node, _) in &calls {
            *state.calls.entry(*node).or_default() += 1;
        }
        exchange.open_calls = calls.len();
        self.keep_or_end(&mut state, number, exchange, &mut verdicts);
        self.complete_reads(state, verdicts);
        for (node, groups) in calls {
            let request = wire::RouterCall::Terms(groups.clone()).encode();
            let shared = self.arc();
            let done = Box::new(move |response: Result<Bytes, _>| {
                let terms = response.ok().and_then(wire::decode_terms);
                shared.on_terms(number, node, &groups, &terms.unwrap_or_default());
            });
            (self.call)(node, request, done);
        }
    }

    /// Returns the exchange of the gathered reads. It has no tally for a leader that has stepped down, or is the only voter.
    fn take_gathered(&self, state: &mut State) -> Exchange {
        let room = Vec::with_capacity(state.gathered.len());
        let reads = std::mem::replace(&mut state.gathered, room);
        let mut exchange = Exchange {
            started: (self.now)(),
            open_calls: 0,
            tallies: BTreeMap::new(),
            confirmed: Vec::new(),
            reads: Vec::new(),
        };
        for leader in reads.iter().flat_map(|read| &read.leaders).copied() {
            if exchange.tallies.contains_key(&leader.group) || exchange.is_confirmed(&leader) {
                continue;
            }
            // All gathered reads were evaluated before this lookup, which is the leader's own part of the quorum.
            match self.confirmations.electorate(leader) {
                Some(electorate) if electorate.is_quorum(&[]) => exchange.confirm(leader),
                Some(electorate) => {
                    let tally = RangeTally {
                        leader,
                        electorate,
                        in_term: Vec::new(),
                    };
                    exchange.tallies.insert(leader.group, tally);
                }
                None => {}
            }
        }
        Exchange { reads, ..exchange }
    }

    /// Handles the end of the call to `node` in exchange `number`. `terms` is empty if the call has failed.
    fn on_terms(&self, number: u64, node: NodeId, groups: &[GroupId], terms: &[Option<(ReplicaId, Term)>]) {
        let mut state = self.confirmations.state.lock();
        *state.calls.get_mut(&node).expect("the call was counted") -= 1;
        let Some(mut exchange) = state.exchanges.remove(&number) else {
            return;
        };
        exchange.open_calls -= 1;
        let mut verdicts = Verdicts::new();
        let shown = groups.iter().zip(terms);
        let shown = shown.filter_map(|(group, term)| Some((*group, (*term)?)));
        state.count(&mut exchange, shown, (self.now)());
        self.keep_or_end(&mut state, number, exchange, &mut verdicts);
        self.complete_reads(state, verdicts);
    }

    /// Moves the decided reads of `exchange` into `verdicts`, and stores it if a response can still confirm another.
    fn keep_or_end(&self, state: &mut State, number: u64, mut exchange: Exchange, verdicts: &mut Verdicts) {
        if exchange.open_calls == 0 {
            for tally in std::mem::take(&mut exchange.tallies).into_values() {
                state.give_up(tally.leader, (self.now)());
            }
        }
        let mut reads = std::mem::take(&mut exchange.reads);
        for read in reads.extract_if(.., |read| exchange.verdict(read).is_some()) {
            let is_confirmed = exchange.verdict(&read) == Some(true);
            state.decide(read, is_confirmed, verdicts);
        }
        if !exchange.tallies.is_empty() {
            state.exchanges.insert(number, Exchange { reads, ..exchange });
        }
    }

    /// Releases the lock, and then delivers or repeats the reads in `verdicts`.
    fn complete_reads(&self, state: MutexGuard<'_, State>, mut verdicts: Verdicts) {
        let has_failures = !state.failed.is_empty();
        self.confirmations
            .has_failures
            .store(has_failures, Ordering::Relaxed);
        drop(state);
        // Many writes to sockets would hold up this thread, which may also take a worker's turns. So the
        // threads that serve those sockets share that work.
        if verdicts.len() > REPLIES_PER_TASK
            && let Some(Some(runtime)) = self.confirmations.reply_runtime.get()
        {
            let mut replies = verdicts.extract_if(.., |(read, _)| read.sends_reply).peekable();
            while replies.peek().is_some() {
                let completions = Completions {
                    shared: self.arc(),
                    verdicts: replies.by_ref().take(REPLIES_PER_TASK).collect(),
                };
                runtime.spawn(async move { drop(completions) });
            }
        }
        for (read, is_confirmed) in verdicts {
            (read.complete)(self, is_confirmed);
        }
    }

    /// Fails the reads that have waited for too long, or whose leader has stepped down. Returns `true` if a later sweep has
    /// something to check.
    pub(super) fn sweep_confirmations(&self, now: Instant) -> bool {
        let mut state = self.confirmations.state.lock();
        let mut verdicts = Verdicts::new();
        state.failed.retain(|_, until| now < *until);
        for (number, mut exchange) in std::mem::take(&mut state.exchanges) {
            if exchange.started + CONFIRMATION_TIMEOUT <= now {
                exchange.open_calls = 0;
            }
            let still_leads = |tally: &RangeTally| self.confirmations.electorate(tally.leader).is_some();
            exchange.tallies.retain(|_, tally| still_leads(tally));
            for read in exchange
                .reads
                .extract_if(.., |read| read.arrived + read.patience <= now)
            {
                state.decide(read, false, &mut verdicts);
            }
            self.keep_or_end(&mut state, number, exchange, &mut verdicts);
        }
        self.complete_reads(state, verdicts);
        !self.confirmations.is_idle()
    }

    /// Fails all reads that wait for a confirmation, because the router stops.
    pub(super) fn stop_confirmations(&self) {
        self.start_exchange(self.confirmations.state.lock());
        self.sweep_confirmations((self.now)() + CONFIRMATION_TIMEOUT);
    }
}

/// The reads that one task completes. Dropping this value completes them, so a runtime that stops loses none.
struct Completions {
    shared: Arc<Shared>,
    verdicts: Verdicts,
}

impl Drop for Completions {
    fn drop(&mut self) {
        for (read, is_confirmed) in self.verdicts.drain(..) {
            (read.complete)(&self.shared, is_confirmed);
        }
    }
}

/// A read that the worker evaluates before it is confirmed. It is the sink for the worker's outcome.
struct WorkerRead {
    shared: Arc<Shared>,
    leader: LeaderTerm,
    query: Bytes,
    ticket: Ticket,
}

impl AnswerSink for WorkerRead {
    fn answer(&self, _number: u64, outcome: Outcome) {
        self.shared
            .answer_once_confirmed(self.leader, self.query.clone(), outcome, self.ticket.clone());
    }
}
