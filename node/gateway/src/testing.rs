//! Test support: an in-memory `Service`, and a gateway that runs on its own thread.
//!
//! `MemoryService` has several ranges and a clock that tests can set. It normally answers a request inside
//! `submit`. A test can instead hold requests back and release them in any order. A transaction across
//! ranges takes one step, so it needs no locks.

pub(crate) mod replies;

pub use replies::read_reply;

use crate::{RespOptions, serve};
use bytes::Bytes;
use flotilla_access::{Actor, Applied, Edit, EditError, Guard, TenantChange};
use flotilla_kv::answer::is_failed;
use flotilla_kv::description::PayloadForm;
use flotilla_kv::feature_level::BASE_LEVEL;
use flotilla_kv::record::Record;
use flotilla_kv::spans::inheritance::moved_rows;
use flotilla_kv::txn::Place;
use flotilla_kv::txn::flush::FlushRequest;
use flotilla_kv::txn::footprint::Footprint;
use flotilla_kv::txn::locks::Locks;
use flotilla_kv::txn::protocol::{Attempt, Change, Message, RangeLock, Resolve, Row};
use flotilla_kv::txn::run::{Input, Transaction};
use flotilla_kv::{
    Answer, Applier, Command, Failure, InheritedState, Install, Query, Slice, Span, State, StringCommand,
    Watched, evaluate_within, next_expiry, read_batch,
};
use flotilla_range::interests::Interests;
use flotilla_range::view::RangeRoute;
use flotilla_router::programs::limits::PROGRAM_STACK_BYTES;
use flotilla_router::service::{
    DirectReads, Kind, LeaderTerm, Listener, Request, Respond, Service, Source, Target,
};
use multiraft::{GroupId, NodeId, Outcome, Queried, Refusal, Ticket, Timestamp};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::sync::watch;

/// A `Service` that keeps each range in memory and needs no cluster.
pub struct MemoryService {
    ranges: Mutex<Vec<RangeRoute>>,
    groups: Mutex<BTreeMap<GroupId, Rows>>,
    /// The current time in milliseconds since 1970. 0 means that the wall clock is used.
    clock: AtomicU64,
    held: Mutex<Option<Vec<(Request, Ticket)>>>,
    /// The size of the largest answer so far, in bytes.
    longest: AtomicUsize,
    /// The lock that every request holds while it runs, which isolates transactions across ranges.
    isolation: Mutex<()>,
    node: NodeId,
    /// The listeners of all nodes of the cluster.
    listeners: Arc<Mutex<BTreeMap<NodeId, Arc<Listener>>>>,
    interests: Interests,
    /// The answer to `Service::has_unsettled_write` for every key.
    pub is_unsettled: AtomicBool,
    /// Whether the cluster has a node of release 0.1.4, and therefore only the base feature level.
    pub has_old_node: AtomicBool,
    /// The answer to `Service::has_only_replica` for every group.
    pub is_alone: AtomicBool,
    /// The number of calls of `Service::confirm`, and the number of the first ones that fail.
    pub confirmations: AtomicUsize,
    pub failing_confirmations: AtomicUsize,
    /// Whether `Service::try_read` and `Service::try_gets` have answers, which then need a confirmation.
    pub reads_directly: AtomicBool,
}

type Rows = BTreeMap<Bytes, Bytes>;

impl MemoryService {
    /// Returns a service whose ranges are split at the keys in `splits`. A split must not separate keys that
    /// share a tag.
    pub fn new(splits: &[&[u8]]) -> MemoryService {
        let all = RangeRoute {
            group: GroupId(GroupId::META.0 + 1),
            start: Bytes::new(),
            end: None,
        };
        let service = MemoryService {
            ranges: Mutex::new(vec![all]),
            groups: Mutex::default(),
            clock: AtomicU64::new(0),
            held: Mutex::default(),
            longest: AtomicUsize::new(0),
            isolation: Mutex::default(),
            node: NodeId(1),
            listeners: Arc::default(),
            interests: Interests::default(),
            is_unsettled: AtomicBool::new(false),
            is_alone: AtomicBool::new(false),
            confirmations: AtomicUsize::new(0),
            failing_confirmations: AtomicUsize::new(0),
            reads_directly: AtomicBool::new(false),
            has_old_node: AtomicBool::new(false),
        };
        let listeners = service.listeners.clone();
        service.interests.connect(Box::new(move |to, message| {
            let listener = listeners.lock().get(&to).cloned();
            listener.inspect(|listener| listener(message, Box::new(drop)));
        }));
        splits.iter().for_each(|at| service.split(at));
        service
    }

    /// Returns the service of another node. The two gateways exchange messages, but share no keys.
    pub fn peer(&self, node: NodeId) -> MemoryService {
        MemoryService {
            node,
            listeners: self.listeners.clone(),
            ..MemoryService::new(&[])
        }
    }

    /// Splits the range that holds `at`, and moves the keys from `at` onwards to a new range.
    pub fn split(&self, at: &[u8]) {
        let _isolation = self.isolation.lock();
        let mut ranges = self.ranges.lock();
        let group = GroupId(GroupId::META.0 + 1 + ranges.len() as u64);
        let before = ranges.partition_point(|range| range.start <= at) - 1;
        let start = Bytes::copy_from_slice(at);
        let end = ranges[before].end.replace(start.clone());
        let parent = ranges[before].group;
        ranges.insert(before + 1, RangeRoute { group, start, end });
        drop(ranges);
        let mut groups = self.groups.lock();
        let moved = take_from(groups.entry(parent).or_default(), Span { start: at, end: None });
        groups.insert(group, moved);
    }

    /// Freezes the clock at the given number of milliseconds since 1970.
    pub fn set_clock(&self, milliseconds: u64) {
        self.clock.store(milliseconds, Ordering::Relaxed);
    }

    /// Returns the size of the largest answer so far, in bytes.
    pub fn longest_answer(&self) -> usize {
        self.longest.load(Ordering::Relaxed)
    }

    /// Discards the stored number of keys of each range, as a split does.
    pub fn forget_counts(&self) {
        self.groups
            .lock()
            .values_mut()
            .for_each(|rows| drop(InheritedState::of(rows, Span::ALL, 1)));
    }

    /// Writes a key immediately, bypassing any requests that are held back.
    pub fn write(&self, key: &(impl AsRef<[u8]> + ?Sized), value: &str) {
        let key = Slice(key.as_ref());
        let value = Slice(value.as_bytes());
        let request = Request::new(
            Target::Key(Bytes::copy_from_slice(key.0)),
            Kind::Write,
            StringCommand::Put { key, value }.encode(),
            Duration::ZERO,
        );
        self.run(&request);
    }

    /// Deletes a key immediately, bypassing any requests that are held back.
    pub fn delete(&self, key: &str) {
        let keys = vec![Slice(key.as_bytes())];
        let command = flotilla_kv::KeyCommand::Delete { keys }.encode();
        self.run_in(self.group_of(key.as_bytes()), Kind::Write, &command);
    }

    /// Returns `true` if a key exists, bypassing any requests that are held back.
    pub fn exists(&self, key: &str) -> bool {
        self.record(key.as_bytes()).is_some()
    }

    /// Fences the stored keys from `start` to `end` as a restore does. They must lie in one range.
    pub fn fence(&self, start: &[u8], end: &[u8]) {
        use flotilla_kv::spans::protocol::{Action, Write};
        let action = Action::Fence {
            restore: "test",
            version_min: 0,
            may_have_keys: true,
        };
        let span = Span {
            start,
            end: Some(end),
        }
        .into();
        self.run(&Request::new(
            Target::Key(Bytes::copy_from_slice(start)),
            Kind::Write,
            Write { span, action }.encode(),
            Duration::ZERO,
        ));
    }

    /// Writes several keys as one transaction, bypassing any requests that are held back.
    pub fn write_atomically(&self, pairs: &[(&str, &str)]) {
        let pairs = pairs
            .iter()
            .map(|(key, value)| (Slice(key.as_bytes()), Slice(value.as_bytes())));
        let pairs: Vec<_> = pairs.collect();
        self.run(&Request::new(
            Target::Keys(Bytes::copy_from_slice(pairs[0].0.0)),
            Kind::Write,
            StringCommand::PutMany { pairs, absent: false }.encode(),
            Duration::ZERO,
        ));
    }

    /// Holds back all further requests until the test calls `release` or `refuse`.
    pub fn hold(&self) {
        self.held.lock().get_or_insert_default();
    }

    /// Returns the group and the kind of each request that is held back.
    pub fn held(&self) -> Vec<(GroupId, Kind)> {
        let held = self.held.lock();
        held.iter()
            .flatten()
            .map(|(request, _)| (self.group(&request.target), request.kind))
            .collect()
    }

    /// Executes and answers the request at index `at` among those that are held back.
    pub fn release(&self, at: usize) {
        let (request, ticket) = self.take_held(at);
        let outcome = self.run(&request);
        ticket.answer(outcome);
    }

    /// Executes the request at index `at` among those that are held back, but reports its outcome as unknown.
    pub fn lose_answer(&self, at: usize) {
        let (request, ticket) = self.take_held(at);
        self.run(&request);
        ticket.answer(Outcome::Unknown);
    }

    /// Loses the request at index `at` among those that are held back, and finds no leader for its retry, if any.
    pub fn lose_for_good(&self, at: usize) {
        let held = self.held().len();
        self.refuse(at, Outcome::Unknown);
        if self.held().len() == held {
            self.refuse(held - 1, Outcome::Refused(Refusal::NotLeader(None)));
        }
    }

    /// Completes the request at index `at` among those that are held back with `outcome`, without executing
    /// it.
    pub fn refuse(&self, at: usize, outcome: Outcome) {
        let (_, ticket) = self.take_held(at);
        ticket.answer(outcome);
    }

    /// Returns the request at index `at` among those that are held back, and whether its caller still wants it.
    pub fn peek(&self, at: usize) -> (Request, bool) {
        let (request, ticket) = self.held.lock().as_ref().expect("requests are held")[at].clone();
        (request, flotilla_router::service::is_wanted(&ticket))
    }

    fn take_held(&self, at: usize) -> (Request, Ticket) {
        let mut held = self.held.lock();
        held.as_mut().expect("requests are held").remove(at)
    }

    fn group(&self, target: &Target) -> GroupId {
        target.resolve(|key| self.group_of(key))
    }

    fn now(&self) -> Timestamp {
        match self.clock.load(Ordering::Relaxed) {
            0 => {
                let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
                Timestamp(u64::try_from(now.as_millis()).expect("before the year 500 million"))
            }
            now => Timestamp(now),
        }
    }

    fn run(&self, request: &Request) -> Outcome {
        let _isolation = self.isolation.lock();
        let answer = if PayloadForm::of(request.step()) == PayloadForm::Flush {
            self.flush(&request.payload)
                .unwrap_or_else(|failure| Answer::Failed(failure).encode())
        } else if self.is_transaction(request) {
            self.transact(request)
                .unwrap_or_else(|failure| Answer::Failed(failure).encode())
        } else {
            self.run_in(self.group(&request.target), request.kind, &request.payload)
        };
        self.longest.fetch_max(answer.len(), Ordering::Relaxed);
        Outcome::Answered(answer)
    }

    /// Locks and resolves one range after the other, as the participants of a committed flush.
    fn flush(&self, payload: &[u8]) -> Result<Bytes, Failure> {
        let request = FlushRequest::decode(payload).ok_or(Failure::Undecodable)?;
        let effects = request.run(self.now().0)?;
        let attempt = Attempt {
            node: 1,
            incarnation: 1,
            number: 1,
        };
        for range in self.ranges() {
            let start = &range.start[..];
            let end = range.end.as_deref();
            let lock = Message::LockRange(RangeLock {
                attempt,
                home: Slice(start),
                start: Slice(start),
                end: end.map(Slice),
                scope: request.scope,
                as_home: None,
                waits: false,
            });
            let resolve = Message::Resolve(Resolve {
                attempt,
                key: Slice(start),
                number: None,
                changes: effects.changes(Span { start, end }),
            });
            let place = Place {
                group: range.group.0,
                generation: 1,
            };
            let mut groups = self.groups.lock();
            let rows = groups.entry(range.group).or_default();
            let mut applier = Applier::begin_within(rows, Span { start, end });
            applier.notices.is_on = self.interests.journal.is_on();
            let mut locks = Locks::default();
            for message in [lock, resolve] {
                applier.command_with(&mut locks, place, self.now(), &message.encode());
            }
            let notices = std::mem::take(&mut applier.notices);
            self.interests.on_change(&applier.changed_collections, notices);
            applier.finish();
        }
        Ok(effects.answer)
    }

    fn is_transaction(&self, request: &Request) -> bool {
        let Target::Keys(first) = &request.target else {
            return false;
        };
        if PayloadForm::of(request.step()) == PayloadForm::MultiGet {
            return true;
        }
        let footprint = match request.kind {
            Kind::Read => Footprint::of_read(&request.payload),
            Kind::Write => Footprint::of_write(&request.payload).unwrap_or_default(),
        };
        footprint
            .keys()
            .any(|key| self.group_of(key) != self.group_of(first))
    }

    /// Runs a request on copies of its keys, as a coordinator does, and installs its changes.
    fn transact(&self, request: &Request) -> Result<Bytes, Failure> {
        let transaction = match request.kind {
            Kind::Read => Transaction::of_query(&request.payload)?,
            Kind::Write => Transaction::of_command(&request.payload)?,
        };
        let keys = transaction.keys();
        let records: Vec<Option<Record>> = keys.iter().map(|(key, _)| self.record(key)).collect();
        let inputs = keys.iter().zip(&records);
        let inputs: Vec<_> = inputs
            .map(|((key, _), record)| input(record.as_ref(), self.absence(key), self.now()))
            .collect();
        let effects = transaction.run(self.now().0, &inputs);
        for change in effects.changes(&keys[0].0, &keys[keys.len() - 1].0) {
            let key = change.key.0;
            self.run_in(
                self.group_of(key),
                Kind::Write,
                &command_for(change, self.record(key)),
            );
        }
        Ok(effects.answer)
    }

    fn record(&self, key: &[u8]) -> Option<Record> {
        let heads = Query::Heads {
            keys: vec![Slice(key)],
            reservation: None,
        }
        .encode();
        match Answer::decode(self.run_in(self.group_of(key), Kind::Read, &heads)) {
            Some(Answer::Values(rows)) => rows[0].clone().and_then(Record::decode),
            _ => None,
        }
    }

    fn absence(&self, key: &[u8]) -> Option<u64> {
        let query = Query::Absences {
            keys: vec![Slice(key)],
        }
        .encode();
        let Answer::Values(versions) = Answer::decode(self.run_in(self.group_of(key), Kind::Read, &query))?
        else {
            return None;
        };
        Some(u64::from_le_bytes(versions[0].as_deref()?.try_into().ok()?))
    }

    fn run_in(&self, group: GroupId, kind: Kind, payload: &[u8]) -> Bytes {
        let ranges = self.ranges();
        let range = ranges
            .iter()
            .find(|range| range.group == group)
            .expect("a known range");
        let span = Span {
            start: &range.start,
            end: range.end.as_deref(),
        };
        let mut groups = self.groups.lock();
        let rows = groups.entry(group).or_default();
        answer(rows, &self.interests, span, kind, payload, self.now())
    }
}

fn input(record: Option<&Record>, absence: Option<u64>, now: Timestamp) -> Input<'_> {
    let row = record.map(|record| Row {
        version: record.version,
        deadline: record.deadline,
        is_collection: record.is_collection,
        length: record.value.len() as u64,
        value: Slice(&record.value),
    });
    Input {
        row,
        absence,
        skew_ms: 0,
        locked_at: now.0,
    }
}

/// Returns the encoded command that makes a transaction's change to a key that has this `record`.
fn command_for(change: Change<'_>, record: Option<Record>) -> Bytes {
    let check = Watched {
        key: change.key,
        version: record.map(|record| record.version),
    };
    Command::Install(Install {
        sampled: None,
        grows: true,
        checks: vec![check],
        changes: vec![change],
        field_deadlines: Vec::new(),
        receipt: None,
        omits_changes: false,
    })
    .encode()
}

/// Removes the keys of `span` from `rows`, and returns them as the state of a new range.
fn take_from(rows: &mut Rows, span: Span<'_>) -> Rows {
    let mut taken = Rows::new();
    for (start, end) in moved_rows(rows, span) {
        let mut moved = rows.split_off(&start);
        rows.append(&mut moved.split_off(&end));
        taken.append(&mut moved);
    }
    InheritedState::of(rows, Span::ALL, 1).leave(&mut taken, span);
    [rows, &mut taken].into_iter().for_each(keep_up);
    taken
}

/// Counts the keys of a range, and sweeps its deleted collections, as the leader's upkeep entries do.
fn keep_up(rows: &mut Rows) {
    let upkeep = StringCommand::Batch {
        operations: Vec::new(),
    }
    .encode();
    while next_expiry(rows) == Some(0) {
        answer(
            rows,
            &Interests::default(),
            Span::ALL,
            Kind::Write,
            &upkeep,
            Timestamp(0),
        );
    }
}

fn answer(
    state: &mut impl State,
    interests: &Interests,
    span: Span<'_>,
    kind: Kind,
    payload: &[u8],
    now: Timestamp,
) -> Bytes {
    if kind == Kind::Write {
        let mut applier = Applier::begin_within(state, span);
        applier.notices.is_on = interests.journal.is_on();
        let answer = applier.command(now, payload);
        interests.on_change(&applier.changed_collections, std::mem::take(&mut applier.notices));
        applier.finish();
        return answer;
    }
    interests.on_read(payload);
    loop {
        match read_batch::evaluate(payload, |query| evaluate_within(state, query, now, span)) {
            Queried::Answer(answer) => return answer,
            Queried::AdvanceClock => {
                let mut applier = Applier::begin_within(state, span);
                applier.timestamp(now);
                applier.finish();
            }
        }
    }
}

impl Service for MemoryService {
    fn submit(&self, request: Request, ticket: Ticket) {
        ticket
            .sink
            .defer_confirmation(ticket.number, GroupId::META, multiraft::Term(1));
        let mut held = self.held.lock();
        if let Some(held) = held.as_mut() {
            held.push((request, ticket));
            return;
        }
        drop(held);
        let outcome = self.run(&request);
        ticket.answer(outcome);
    }

    fn group_of(&self, key: &[u8]) -> GroupId {
        let ranges = self.ranges.lock();
        ranges[ranges.partition_point(|range| range.start <= key) - 1].group
    }

    fn ranges(&self) -> Vec<RangeRoute> {
        self.ranges.lock().clone()
    }

    fn layout(&self) -> u64 {
        self.ranges.lock().len() as u64
    }

    fn has_unsettled_write(&self, _key: &[u8]) -> bool {
        self.is_unsettled.load(Ordering::Relaxed)
    }

    fn confirm(&self, _leader: LeaderTerm, ticket: Ticket) {
        let earlier = self.confirmations.fetch_add(1, Ordering::SeqCst);
        ticket.answer(if earlier < self.failing_confirmations.load(Ordering::SeqCst) {
            Outcome::Refused(Refusal::NotLeader(None))
        } else {
            Outcome::Answered(Bytes::new())
        });
    }

    fn try_read(&self, query: &Query<'_>, reads: &mut DirectReads) -> Option<Bytes> {
        self.reads_directly.load(Ordering::Relaxed).then_some(())?;
        let group = self.group_of(query.routing_key()?);
        let answer =
            Some(self.run_in(group, Kind::Read, &query.encode())).filter(|answer| !is_failed(answer))?;
        reads.unconfirmed.push(LeaderTerm {
            group,
            term: multiraft::Term(1),
        });
        reads.count += 1;
        Some(answer)
    }

    fn try_gets(&self, keys: &[Slice<'_>], reads: &mut DirectReads) -> Option<Vec<Bytes>> {
        self.try_read(&Query::Versions { keys: vec![keys[0]] }, reads)?;
        let get =
            |&key: &Slice<'_>| self.run_in(self.group_of(key.0), Kind::Read, &Query::Get { key }.encode());
        Some(keys.iter().map(get).collect())
    }

    fn finish_reads(&self, _source: Source, _reads: DirectReads, _bytes: usize, ticket: Ticket) {
        // A request stands for the confirmation, so that a test can hold or refuse it.
        let payload = Query::Get { key: Slice(b"") }.encode();
        self.submit(
            Request::new(Target::Key(Bytes::new()), Kind::Read, payload, Duration::ZERO),
            ticket,
        );
    }

    fn has_only_replica(&self, _group: GroupId) -> bool {
        self.is_alone.load(Ordering::Relaxed)
    }

    fn allows(&self, level: u16) -> bool {
        level <= BASE_LEVEL || !self.has_old_node.load(Ordering::Relaxed)
    }

    fn time(&self) -> Option<Duration> {
        match self.clock.load(Ordering::Relaxed) {
            0 => UNIX_EPOCH.elapsed().ok(),
            now => Some(Duration::from_millis(now)),
        }
    }

    fn node(&self) -> NodeId {
        self.node
    }

    fn journal(&self) -> Option<&flotilla_range::journal::Journal> {
        Some(&self.interests.journal)
    }

    fn peers(&self) -> Vec<NodeId> {
        let listeners = self.listeners.lock();
        listeners
            .keys()
            .copied()
            .filter(|node| *node != self.node)
            .collect()
    }

    fn call_peer(&self, to: NodeId, message: Bytes, done: Respond) {
        let listener = self.listeners.lock().get(&to).cloned();
        match listener {
            Some(listener) => listener(message, done),
            None => done(None),
        }
    }

    fn listen(&self, listener: Listener) {
        self.listeners.lock().insert(self.node, Arc::new(listener));
    }
}

/// A gateway that listens on a free loopback port. It runs on its own thread until this value is dropped.
pub struct Gateway {
    /// The address that the gateway listens on.
    pub address: SocketAddr,
    stop: watch::Sender<bool>,
    thread: Option<JoinHandle<()>>,
}

impl Gateway {
    /// Starts a gateway for `service`. Returns an error if the port cannot be bound or the runtime cannot be
    /// created.
    pub fn start(service: Arc<dyn Service>, options: RespOptions) -> io::Result<Gateway> {
        let listener = std::net::TcpListener::bind("127.0.0.1:0")?;
        listener.set_nonblocking(true)?;
        let address = listener.local_addr()?;
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(3)
            .thread_stack_size(PROGRAM_STACK_BYTES)
            .on_thread_start(flotilla_router::turn::enable_on_this_thread)
            .enable_all()
            .build()?;
        let (stop, stopped) = watch::channel(false);
        let listener = {
            let _entered = runtime.enter();
            tokio::net::TcpListener::from_std(listener)?
        };
        let ports = vec![crate::Port {
            listener,
            handshake: None,
        }];
        let thread = thread::Builder::new()
            .stack_size(PROGRAM_STACK_BYTES)
            .spawn(move || {
                flotilla_router::turn::enable_on_this_thread();
                runtime.block_on(serve(ports, service, options, stopped))
            })?;
        Ok(Gateway {
            address,
            stop,
            thread: Some(thread),
        })
    }
}

impl Drop for Gateway {
    fn drop(&mut self) {
        let _ = self.stop.send(true);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// Applies `edit` to a standalone `guard`, as the command line would.
///
/// # Errors
///
/// Fails if the edit is invalid.
pub fn edit_as_admin(guard: &Arc<Guard>, edit: Edit) -> Result<Applied, EditError> {
    let actor = Actor {
        port: flotilla_access::Port::Native,
        address: ([127, 0, 0, 1], 1).into(),
        user: "admin".into(),
        certificate: None,
    };
    let (sender, result) = std::sync::mpsc::channel();
    guard.edit(actor, edit, Box::new(move |applied| drop(sender.send(applied))));
    result.recv().expect("every edit has a result")
}

/// Adds a tenant whose password is its `name` to a standalone `guard`.
pub fn add_tenant(guard: &Arc<Guard>, name: &str) {
    let change = TenantChange {
        name: name.to_owned(),
        rules: vec![format!(">{name}")],
        ..TenantChange::default()
    };
    edit_as_admin(guard, Edit::SetTenants(vec![change])).expect("the tenant is valid");
}
