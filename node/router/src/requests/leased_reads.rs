//! Answers a short read on the thread that has received it, if this node holds the lease of its range.
//!
//! The reads of Redis clients, native clients, other nodes and scripts all take this way. Such a read needs no entry in the
//! table of open requests and no worker. `node/range/src/apply/leases.rs` explains why it is linearizable.
//! Unless the node trusts leases, the answer then waits for its confirmation (`confirmation.rs`), and the
//! request takes the ordinary way if that fails.
//!
//! **Cuts.** The hold is checked after the rows were read. A hold that begins later also captures the range later, so
//! the cut includes what the reader has seen. During a hold, the read goes to the worker, whose answer is held.
//!
//! **Renewals.** A resting group sends no heartbeats, so its lease would expire under a steady load of reads. If the
//! node trusts leases, one read near the end of each lease is therefore repeated in the background as a confirmed read, whose round of
//! heartbeats extends the lease. A group without reads stays at rest.

use super::confirmation::{Wait, WaitingRead};
use super::forward::{Reply, peer_source};
use super::limits::CONFIRMATION_TIMEOUT;
use super::open::Place;
use super::timing::RequestPath;
use super::wire::{self, Item};
use super::{Requests, Shared};
use crate::service::{DirectReads, Kind, LeaderTerm, LeasedHead, Request, Source, callback_ticket};
use bytes::Bytes;
use flotilla_kv::answer::{failure_in, is_failed};
use flotilla_kv::program::reserving;
use flotilla_kv::{Failure, Query, Slice, point_read, read_batch};
use flotilla_range::apply::{Closed, LEASED_BYTES_MAX, LeasedRange, Leases};
use flotilla_range::seams::{self, Check};
use flotilla_telemetry::metrics::{Api, Code, Op};
use multiraft::internal::Event;
use multiraft::{GroupId, Instant, Outcome, ReadPolicy, Refusal, Ticket};
use smallvec::SmallVec;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;

/// The most keys that one command reads on its connection's thread.
const DIRECT_KEYS_MAX: usize = 256;

/// The leases of this node's workers, and the clock by which they expire.
pub(super) struct LeaseSource {
    leases: Arc<Leases>,
    clock: Box<dyn Fn() -> Instant + Send + Sync>,
}

impl Requests {
    /// Enables reads under the `leases` that the workers publish. `clock` must return the time of those workers.
    /// Only the first call has an effect.
    pub fn use_leases(&self, leases: Arc<Leases>, clock: impl Fn() -> Instant + Send + Sync + 'static) {
        let clock = Box::new(clock);
        self.shared.leases.get_or_init(|| LeaseSource { leases, clock });
    }
}

/// The answer to an encoded read that this thread has evaluated.
struct DirectAnswer {
    /// The leadership that must be confirmed before the answer may leave, if there is one.
    unconfirmed: Option<LeaderTerm>,
    answer: Bytes,
    /// The number of queries, and the time that they took.
    count: u64,
    took: Duration,
}

/// A range that this thread is reading.
struct OpenRange<'s> {
    range: LeasedRange,
    /// The leadership that must be confirmed after the read, if there is one.
    unconfirmed: Option<LeaderTerm>,
    clock: &'s dyn Fn() -> Instant,
}

impl OpenRange<'_> {
    /// Returns the answer to a `Query::Get` of `key`.
    fn get(&self, key: &[u8]) -> Option<Bytes> {
        point_read::answer(self.range.row(key)?, || self.range.time((self.clock)()))
    }

    /// Returns the answer to an encoded query, unless it is a failure that the ordinary way may avoid.
    fn answer(&self, query: &[u8]) -> Option<Bytes> {
        let answer = self.range.answer(query, self.clock)?;
        (!is_failed(&answer) || failure_in(&answer) == Some(Failure::WrongType)).then_some(answer)
    }
}

fn get_of(key: Slice<'_>) -> Bytes {
    Query::Get { key }.encode()
}

impl DirectReads {
    /// Records that a command for `key` has read `range`.
    fn add(&mut self, shared: &Shared, range: &OpenRange<'_>, key: &[u8]) {
        let first = || ((shared.now)(), range.range.group(), SmallVec::from(key));
        self.first.get_or_insert_with(first);
        let leader = range
            .unconfirmed
            .filter(|leader| !self.unconfirmed.contains(leader));
        self.unconfirmed.extend(leader);
        self.rows = range.range.accessed_rows();
    }
}

/// The reads of a connection, which wait for one confirmation together.
impl Shared {
    /// Evaluates `query` on this thread. See `Service::try_read`.
    pub(super) fn read_query(&self, query: &Query<'_>, reads: &mut DirectReads) -> Option<Bytes> {
        let routing_key = query.routing_key()?;
        let range = self.open_range(self.view.routes().group_of(routing_key))?;
        let answer = if let Query::Get { key } = *query {
            let answer = range.get(key.0).filter(|answer| !is_failed(answer))?;
            self.close_after_get(&range, key)?;
            answer
        } else {
            let payload = query.encode();
            let answer = range.answer(&payload).filter(|answer| !is_failed(answer))?;
            self.close_after_query(&range, &payload)?;
            answer
        };
        reads.add(self, &range, routing_key);
        reads.count += 1;
        Some(answer)
    }

    /// Reads `keys` on this thread. See `Service::try_gets`.
    pub(super) fn read_keys(&self, keys: &[Slice<'_>], reads: &mut DirectReads) -> Option<Vec<Bytes>> {
        if keys.len() > DIRECT_KEYS_MAX {
            return None;
        }
        let mut ranges = SmallVec::<OpenRange<'_>, 8>::new();
        let mut places = SmallVec::<usize, 16>::new();
        let routes = self.view.routes();
        for key in keys {
            let group = routes.group_of(key.0);
            let known = ranges.iter().position(|open| open.range.group() == group);
            places.push(known.unwrap_or(ranges.len()));
            if known.is_none() {
                ranges.push(self.open_range(group)?);
            }
        }
        drop(routes);
        let groups = places.iter().map(|place| ranges[*place].range.group());
        ranges
            .first()?
            .range
            .prefetch(groups.zip(keys.iter().map(|key| key.0)));
        let mut answers = Vec::with_capacity(keys.len());
        let mut bytes = 0;
        for (key, place) in keys.iter().zip(&places) {
            let answer = ranges[*place].get(key.0)?;
            bytes += answer.len();
            answers.push((bytes <= LEASED_BYTES_MAX).then_some(answer)?);
        }
        // All ranges were open at once, so the answers show one moment if none of them has changed since.
        for (key, place) in keys.iter().zip(&places) {
            self.close_after_get(&ranges[*place], *key)?;
        }
        for range in &ranges {
            reads.add(self, range, keys[0].0);
        }
        reads.count += 1;
        Some(answers)
    }

    /// Confirms and counts `reads`. See `Service::finish_reads`.
    pub(super) fn finish_reads(
        &self,
        (api, source): (Api, Source),
        reads: DirectReads,
        bytes: usize,
        ticket: Ticket,
    ) {
        let Some((began, group, key)) = reads.first else {
            return;
        };
        let count = reads.count;
        let note = move |shared: &Shared| {
            let took = (shared.now)() - began;
            shared.note_reads((api, &source), group, (count, took), || get_of(Slice(&key)));
        };
        if reads.unconfirmed.is_empty() {
            return note(self);
        }
        self.confirmations
            .reply_runtime
            .get_or_init(|| Handle::try_current().ok());
        let read = WaitingRead {
            leaders: reads.unconfirmed,
            bytes,
            arrived: (self.now)(),
            patience: CONFIRMATION_TIMEOUT,
            sends_reply: true,
            complete: Box::new(move |shared, is_confirmed| {
                if !is_confirmed {
                    return ticket.answer(Outcome::Refused(Refusal::NotLeader(None)));
                }
                note(shared);
                ticket.answer(Outcome::Answered(Bytes::new()));
            }),
        };
        self.await_confirmation(read);
    }
}

impl Shared {
    /// Evaluates a request of this node on this thread if possible, and routes it otherwise.
    pub(super) fn read_or_submit(&self, api: Api, source: Source, request: Request, ticket: Ticket) {
        // A range may answer a `MultiGet` for only some of its keys, so an atomic one needs a transaction.
        if request.kind == Kind::Write || (request.target.is_atomic() && request.form().is_multi_get()) {
            return self.submit(api, source, request, ticket);
        }
        let group = request.target.resolve(|key| self.view.routes().group_of(key));
        let Some(mut read) = self.read_unreserved(group, &request.payload) else {
            return self.submit(api, source, request, ticket);
        };
        read.unconfirmed
            .take_if(|leader| ticket.sink.defer_confirmation(ticket.number, group, leader.term));
        let must_wait = read.unconfirmed.is_some();
        if must_wait {
            self.metrics.requests.inflight.inc();
        }
        // The other half of the time remains for the ordinary way.
        let patience = request.timeout / 2;
        let bytes = read.answer.len();
        self.once_confirmed(read.unconfirmed, bytes, patience, move |shared, waited| {
            let waited = match waited {
                Ok(waited) => waited,
                Err(arrived) => {
                    shared.submit_since(arrived, (api, source), request, ticket);
                    shared.metrics.requests.inflight.dec();
                    return;
                }
            };
            let took = read.took + waited;
            shared.note_reads((api, &source), group, (read.count, took), || request.payload);
            if must_wait {
                shared.metrics.requests.inflight.dec();
            }
            ticket.answer(Outcome::Answered(read.answer));
        });
    }

    /// Evaluates a read that has passed its range's queue on this thread if possible, and passes it to its worker
    /// otherwise.
    pub(super) fn read_or_push(&self, group: GroupId, query: Bytes, ticket: Ticket) {
        let Some(read) = self.read_encoded(group, &query) else {
            return self.push_to_worker(group, Kind::Read, query, ticket);
        };
        let outcome = Outcome::Answered(read.answer);
        match read.unconfirmed {
            Some(leader) => self.answer_once_confirmed(leader, query, outcome, ticket),
            None => ticket.answer(outcome),
        }
    }

    /// Evaluates a request of another node on this thread if possible, and passes it to its worker otherwise.
    pub(super) fn read_or_push_forwarded(&self, item: Item, reply: Reply) {
        let read = (item.kind == Kind::Read).then(|| self.read_unreserved(item.group, &item.payload));
        let Some(read) = read.flatten() else {
            return self.push_forwarded(item, reply, None);
        };
        let bytes = read.answer.len();
        let complete = move |shared: &Shared, waited: Wait| {
            let Ok(waited) = waited else {
                return shared.push_forwarded(item, reply, None);
            };
            let origin = (Api::Peer, &peer_source(Kind::Read));
            shared.note_reads(origin, item.group, (1, read.took + waited), || item.payload);
            reply(wire::encode_outcome(&Outcome::Answered(read.answer)));
        };
        self.once_confirmed(read.unconfirmed, bytes, CONFIRMATION_TIMEOUT, complete);
    }

    /// Calls `complete` once the `unconfirmed` leadership behind an answer of `bytes` bytes is confirmed, or after
    /// `patience`. Calls it at once if there is nothing to confirm.
    fn once_confirmed(
        &self,
        unconfirmed: Option<LeaderTerm>,
        bytes: usize,
        patience: Duration,
        complete: impl FnOnce(&Shared, Wait) + Send + 'static,
    ) {
        match unconfirmed {
            None => complete(self, Ok(Duration::ZERO)),
            Some(leader) => self.await_confirmation(WaitingRead {
                patience,
                ..self.waiting_read(leader, bytes, complete)
            }),
        }
    }

    /// Returns the row of `key` for a program that does not reserve it. The read is no request, so no metric counts it.
    pub(super) fn read_head(&self, group: GroupId, key: &[u8]) -> Option<LeasedHead> {
        // An `Install` passes reservations, so such programs could otherwise keep the key's holder from ever finishing.
        if self.is_key_reserved(group, key) {
            return None;
        }
        let range = self.open_range(group)?;
        let row = range.range.row(key)?;
        let time = range.range.time((range.clock)())?;
        if row.as_ref().is_some_and(|row| !point_read::is_current(row, time)) {
            return None;
        }
        self.close_after_get(&range, Slice(key))?;
        Some(LeasedHead {
            row,
            time,
            unconfirmed: range.unconfirmed,
        })
    }

    /// Evaluates an encoded read as `read_encoded` does, unless it must pass the queue that keeps the reservations.
    fn read_unreserved(&self, group: GroupId, read: &Bytes) -> Option<DirectAnswer> {
        reserving(read)
            .is_none()
            .then(|| self.read_encoded(group, read))?
    }

    /// Returns the answer to an encoded query, or to a batch of them. If the worker must answer one query of a batch, it
    /// gets all of them, so that no answer is older than one that was delivered before it.
    fn read_encoded(&self, group: GroupId, read: &Bytes) -> Option<DirectAnswer> {
        let range = self.open_range(group)?;
        let began = (range.clock)();
        let mut count = 0;
        let mut read_one = |query: &[u8]| {
            count += 1;
            range.answer(query)
        };
        let answer = match read_batch::decode(read) {
            Some(queries) => read_batch::answer(&queries, read_one)?,
            None => read_one(read)?,
        };
        let took = (range.clock)() - began;
        self.close_after_query(&range, read)?;
        Some(DirectAnswer {
            unconfirmed: range.unconfirmed,
            answer,
            count,
            took,
        })
    }

    /// Begins a read of `group` on this thread. Returns `None` if the read must go to a worker.
    fn open_range(&self, group: GroupId) -> Option<OpenRange<'_>> {
        let LeaseSource { leases, clock } = self.leases.get()?;
        // The term is noted before the lease is opened (rule 1 of `confirmation.rs`).
        let unconfirmed = if self.trusts_leases() {
            None
        } else {
            // The only voter has committed everything that was acknowledged before this call.
            let (leader, is_alone) = self.leader_term(group)?;
            (!is_alone).then_some(leader)
        };
        Some(OpenRange {
            range: leases.open(group)?,
            unconfirmed,
            clock,
        })
    }

    /// Ends the read of `key` in `range`. Returns `None` if its answer must be discarded.
    fn close_after_get(&self, range: &OpenRange<'_>, key: Slice<'_>) -> Option<()> {
        match self.close_range(range)? {
            Closed::Valid => range.range.count_key(key.0),
            Closed::Ending => self.renew_lease(range, get_of(key)),
        }
        Some(())
    }

    /// Ends an encoded `read` in `range`. Returns `None` if its answer must be discarded.
    fn close_after_query(&self, range: &OpenRange<'_>, read: &Bytes) -> Option<()> {
        match self.close_range(range)? {
            Closed::Valid => range.range.count_query(read),
            Closed::Ending => self.renew_lease(range, read.clone()),
        }
        Some(())
    }

    fn close_range(&self, range: &OpenRange<'_>) -> Option<Closed> {
        if self.hold.is_active() && !seams::skips(Check::Hold) {
            return None;
        }
        range.range.close(self.trusts_leases().then(range.clock))
    }

    fn renew_lease(&self, range: &OpenRange<'_>, query: Bytes) {
        let group = range.range.group();
        let read = Event::Read {
            group,
            query,
            policy: ReadPolicy::Confirmed,
            ticket: callback_ticket(drop),
        };
        (self.push)(group, read);
    }

    /// Records the reads of one request in the metrics and in the slow log. `payload` returns the encoded request.
    fn note_reads(
        &self,
        (api, source): (Api, &Source),
        group: GroupId,
        (commands, took): (u64, Duration),
        payload: impl FnOnce() -> Bytes,
    ) {
        if !self.slow.is_slow(took) {
            return self
                .metrics
                .requests
                .finished_many(commands, api, Op::Read, Code::Ok, took);
        }
        let now = (self.now)();
        let began = now.checked_sub(took).unwrap_or(now);
        let way = RequestPath {
            api,
            commands,
            source,
            kind: Kind::Read,
            payload: &payload(),
            group,
            submitted: began,
            dispatched: began,
            place: Place::Here,
            lock_wait: None,
        };
        self.note_end(&way, &Outcome::Answered(Bytes::new()));
    }
}
