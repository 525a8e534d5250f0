//! Routes requests to the leaders of their groups, and retries them after refusals. Each ticket is answered
//! exactly once.
//!
//! If this node is the known leader of a request's group, the request goes straight into the worker's inbox.
//! Otherwise it is forwarded to the leader. Only the node that received a request from its client chooses the
//! destination.
//!
//! **Batches.** The Redis gateway sends the commands of one connection to one group as one request (`Target::Batch`). The
//! router returns such a request instead of retrying it if only some of its commands may be at fault. The writes of
//! several connections travel in the same way (`crate::combiner`).
//!
//! **Leased reads.** `leased_reads.rs` answers most short reads at the leader, without its worker.
//!
//! **Confirmed reads.** Unless the node trusts leases, `confirmation.rs` holds each answer to a read until other nodes have
//! confirmed the leadership.
//!
//! **Retries.** `retry.rs` decides what follows each attempt. A write is retried only after a definite refusal, or with
//! a mark. A read is also retried when its outcome is unknown.
//!
//! **Failures.** `fence.rs` keeps a write of unknown outcome from taking effect after a later one.
//! `overdue.rs` and `reach.rs` detect a silent leader and find its successor. `relay.rs` reaches a leader
//! through another node when the direct link is cut.
//!
//! **Ranges that change.** A replica that does not hold a key responds only with `WrongRange`. For a
//! forwarded request, the responding node adds the descriptors that it knows of the group and of the ranges
//! to its right, where the children of a split lie. Local replicas update this node's routes before they
//! respond. The request is then retried at once if the routes changed, and after a backoff otherwise. The
//! caller sees `WrongRange` only if the deadline is reached or if it addressed a group instead of a key.
//!
//! **Transactions.** `txn.rs` runs the requests that are atomic across ranges, and makes other requests wait
//! for their locks, and for the keys that a script or a long command has reserved.
//!
//! **Cuts.** `cut.rs` captures the state of all ranges at one moment, and holds back answers meanwhile.
//!
//! **Gateways.** `peers.rs` carries the messages between the gateways of two nodes, and `delegation.rs` passes the
//! scripts of other nodes to this node's programs.

mod chunked;
mod confirmation;
mod cut;
mod deadline_timer;
mod delegation;
mod divide;
mod fence;
mod forward;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod leased_reads;
pub mod limits;
mod open;
mod overdue;
mod peers;
mod reach;
mod relay;
mod retry;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
mod timing;
mod txn;
mod unsettled;
mod wire;

pub use forward::{Call, CallCallback, CallFailure, Reply};
pub use peers::PeerList;
pub use txn::OpenTransaction;

use crate::service::delegation::Receiver;
use crate::service::{
    DirectReads, Kind, LeaderTerm, LeasedHead, Listener, Request, Respond, Service, Source, Submission,
    Target,
};
use crate::slow::SlowLog;
use bytes::Bytes;
use chunked::{ChunkedResponses, IncomingResponse};
use deadline_timer::DeadlineTimer;
use fence::{Checker, Fence, Issuer, Tenure};
use flotilla_kv::answer::{failed, is_locked};
use flotilla_kv::description::PayloadForm;
use flotilla_kv::feature_level::BASE_LEVEL;
use flotilla_kv::{Failure, Query, Slice};
use flotilla_range::journal::Journal;
use flotilla_range::view::{RangeRoute, Routes, View};
use flotilla_telemetry::metrics::{Api, Code, Metrics, Op};
use flotilla_telemetry::stages::WriteTrace;
use limits::{DEPOSED_TIMEOUT, FORWARDED_BYTES_MAX};
use multiraft::host::HostClock;
use multiraft::internal::Event;
use multiraft::{AnswerSink, GroupId, NodeId, Outcome, ReadPolicy, Refusal, Term, Ticket};
use open::{Attempt, OpenRequest, Place, Table};
use overdue::OverdueSchedule;
use parking_lot::Mutex;
use reach::{Path, Reach};
use std::sync::{Arc, OnceLock, Weak};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use txn::Transactions;
use wire::{CallResult, FirstChunk, Item, RouterCall};

/// Puts an event into the inbox of the worker that owns its group.
pub type Push = Arc<dyn Fn(GroupId, Event) + Send + Sync>;

/// A function that returns the index of the worker that owns a group.
pub type WorkerOf = Arc<dyn Fn(GroupId) -> usize + Send + Sync>;

/// A function that returns the current time, either real or simulated.
pub type TimeSource = Arc<dyn Fn() -> Instant + Send + Sync>;

/// A function that returns `true` if all nodes support the given feature level.
pub type LevelCheck = Arc<dyn Fn(u16) -> bool + Send + Sync>;

/// The dependencies of [`Requests`].
pub struct Wiring {
    /// The ID of this node.
    pub node: NodeId,
    /// The sequence number of this process start. A later start has a higher number.
    pub incarnation: u64,
    /// This node's view of the ranges, their replicas and their leaders.
    pub view: View,
    /// Delivers events to this node's workers.
    pub push: Push,
    /// Sends calls to other nodes.
    pub call: Call,
    /// The metrics in which requests are counted and timed.
    pub metrics: Arc<Metrics>,
    /// The log that receives slow requests.
    pub slow: Arc<SlowLog>,
    /// The timing trace of recent writes, one per worker.
    pub traces: Vec<Arc<WriteTrace>>,
    /// Maps a group to the index of its worker.
    pub worker_of: WorkerOf,
    /// The clock against which deadlines are checked.
    pub now: TimeSource,
}

/// Routes the requests of one node. Cheap to clone.
#[derive(Clone)]
pub struct Requests {
    shared: Arc<Shared>,
    deadline_timer: Arc<Mutex<Option<JoinHandle<()>>>>,
}

struct Shared {
    /// A reference to this value itself, from which each ticket gets its `Arc`.
    me: Weak<Shared>,
    node: NodeId,
    incarnation: u64,
    table: Table,
    view: View,
    call: Call,
    deadline_timer: DeadlineTimer,
    push: Push,
    metrics: Arc<Metrics>,
    slow: Arc<SlowLog>,
    traces: Vec<Arc<WriteTrace>>,
    worker_of: WorkerOf,
    now: TimeSource,
    /// The long responses that other nodes are fetching in chunks.
    chunked: ChunkedResponses,
    issuer: Issuer,
    checker: Checker,
    reach: Mutex<Reach>,
    overdue: Mutex<OverdueSchedule>,
    transactions: Transactions,
    unsettled: unsettled::UnsettledWrites,
    hold: cut::Hold,
    peers: peers::Peers,
    /// Set by `Service::accept_delegations`.
    delegations: OnceLock<Receiver>,
    /// Set by [`Requests::use_leases`].
    leases: OnceLock<leased_reads::LeaseSource>,
    confirmations: confirmation::Confirmations,
    /// The check for feature levels. Until it is set, only commands of `BASE_LEVEL` are allowed.
    level: OnceLock<LevelCheck>,
    /// Set by [`Requests::set_expiry_clock`].
    expiry_clock: OnceLock<(Arc<flotilla_range::apply::Expiries>, HostClock)>,
    /// Set by [`Requests::disable_fences`].
    #[cfg(any(test, feature = "testing"))]
    without_fences: OnceLock<()>,
}

impl Requests {
    /// Creates the router and starts the thread that handles its deadlines and retries.
    pub fn start(wiring: Wiring) -> Requests {
        let requests = Requests::unattended(wiring);
        let threads = &requests.shared.transactions.threads;
        threads.add_permits(limits::TRANSACTION_THREADS_MAX);
        let keeps = requests.shared.clone();
        let deadline_timer = std::thread::Builder::new()
            .name(format!("requests-{}", keeps.node.0))
            .spawn(move || deadline_timer::run(&keeps))
            .expect("the system can start a thread");
        *requests.deadline_timer.lock() = Some(deadline_timer);
        requests
    }

    /// Creates the router without any threads. The caller must call [`Requests::process_deadlines`] every few
    /// milliseconds.
    pub fn unattended(wiring: Wiring) -> Requests {
        let shared = Arc::new_cyclic(|me| Shared {
            me: me.clone(),
            node: wiring.node,
            incarnation: wiring.incarnation,
            table: Table::default(),
            view: wiring.view,
            call: wiring.call,
            deadline_timer: DeadlineTimer::default(),
            push: wiring.push,
            metrics: wiring.metrics,
            slow: wiring.slow,
            traces: wiring.traces,
            worker_of: wiring.worker_of,
            now: wiring.now,
            chunked: ChunkedResponses::default(),
            issuer: Issuer::new(wiring.node, wiring.incarnation),
            checker: Checker::default(),
            reach: Mutex::new(Reach::new(wiring.node)),
            overdue: Mutex::default(),
            transactions: Transactions::new(wiring.node.0, wiring.incarnation),
            unsettled: unsettled::UnsettledWrites::default(),
            hold: cut::Hold::default(),
            peers: peers::Peers::default(),
            delegations: OnceLock::new(),
            leases: OnceLock::new(),
            confirmations: confirmation::Confirmations::default(),
            level: OnceLock::new(),
            expiry_clock: OnceLock::new(),
            #[cfg(any(test, feature = "testing"))]
            without_fences: OnceLock::new(),
        });
        shared.deliver_notifications();
        let hears = Arc::downgrade(&shared);
        shared.view.subscribe(move |group, leader| {
            if let (Some(leader), Some(shared)) = (leader, hears.upgrade()) {
                shared.recall(group, leader);
            }
        });
        let hears = Arc::downgrade(&shared);
        shared.view.locks().listen(move |group| {
            if let Some(shared) = hears.upgrade() {
                shared.deadline_timer.opened();
                shared.advance_queue(group);
            }
        });
        let deadline_timer = Arc::default();
        Requests {
            shared,
            deadline_timer,
        }
    }

    /// Retries the requests whose backoff has elapsed, and fails those that are past their deadline. Returns
    /// `false` if nothing is in flight.
    pub fn process_deadlines(&self) -> bool {
        deadline_timer::process_deadlines(&self.shared)
    }

    /// Returns `true` if [`Requests::process_deadlines`] has work that no request of this node has started, because a local
    /// replica has locks or reservations, another node's request waits for one, or a read waits for its confirmation.
    pub fn needs_attention(&self) -> bool {
        self.shared.has_transactions() || !self.shared.confirmations.is_idle()
    }

    /// Returns the unfinished transactions in the ranges that this node leads.
    pub fn transactions(&self) -> Vec<OpenTransaction> {
        self.shared.open_transactions()
    }

    /// Returns a service handle whose requests are attributed to `api`.
    pub fn service(&self, api: Api) -> Arc<dyn Service> {
        let shared = self.shared.clone();
        Arc::new(ServiceHandle { shared, api })
    }

    /// Forwards writes without fences from now on. The simulator must find this as a seeded bug, and tests
    /// with scripted leaders use it because those check no fences.
    #[cfg(any(test, feature = "testing"))]
    pub fn disable_fences(&self) {
        self.shared.without_fences.get_or_init(|| ());
    }

    /// Installs the check that decides whether commands of a newer feature level may be sent (see
    /// `Service::allows`). Panics if it is called twice.
    pub fn set_level_check(&self, level: LevelCheck) {
        assert!(
            self.shared.level.set(level).is_ok(),
            "the level check is set only once"
        );
    }

    /// Sets the source of `Service::time`. Only the first call has an effect.
    pub fn set_expiry_clock(&self, expiries: Arc<flotilla_range::apply::Expiries>, clock: HostClock) {
        self.shared.expiry_clock.get_or_init(|| (expiries, clock));
    }

    /// Handles a call of another node: executes a forwarded request here, or relays it to the node that it names. Malformed bytes
    /// get an empty reply, which means that the outcome is unknown.
    pub fn serve(&self, request: Bytes, reply: Reply) {
        let shared = &self.shared;
        match RouterCall::decode(request) {
            Some(RouterCall::Ping) => reply(wire::encode_pong(0)),
            Some(RouterCall::Request(item)) => shared.serve_forwarded(item, reply),
            // A node of 0.1.4 then retries each request of the bundle in a call of its own, 2 ms later.
            Some(RouterCall::Bundle) => reply(refusal(Refusal::Overloaded)),
            Some(RouterCall::Relayed(relayed)) => shared.relay(relayed, reply),
            Some(RouterCall::More { number, start }) => {
                match shared.chunked.piece(number, start, (shared.now)()) {
                    Some(piece) => reply(wire::encode_outcome(&Outcome::Answered(piece))),
                    None => reply(Bytes::new()),
                }
            }
            Some(RouterCall::Inquiry(attempt)) => {
                reply(wire::encode_running(shared.transactions.is_running(attempt)))
            }
            Some(RouterCall::Terms(groups)) => reply(shared.serve_terms(&groups)),
            Some(RouterCall::Cut(call)) => shared.serve_cut(&call, reply),
            Some(RouterCall::Gateway(message)) => shared.serve_peer(message, reply),
            None => reply(Bytes::new()),
        }
    }

    /// Stops the timer thread and fails all requests in flight. Call it after the gateways have stopped.
    pub fn stop(&self) {
        self.shared.deadline_timer.stop();
        let deadline_timer = self.deadline_timer.lock().take();
        if let Some(deadline_timer) = deadline_timer {
            deadline_timer.join().expect("the timer thread does not panic");
        }
        self.shared.stop_confirmations();
        for open in self.shared.table.take_all() {
            self.shared.give_up(open, Refusal::Stopping);
        }
    }

    /// Returns the number of requests that were submitted and are not yet answered.
    pub fn under_way(&self) -> i64 {
        self.shared.metrics.requests.inflight.get()
    }
}

/// An implementation of `Service` that attributes its requests to one API.
struct ServiceHandle {
    shared: Arc<Shared>,
    api: Api,
}

impl Service for ServiceHandle {
    fn submit(&self, request: Request, ticket: Ticket) {
        self.submit_for(Source::default(), request, ticket);
    }

    fn submit_for(&self, source: Source, request: Request, ticket: Ticket) {
        self.shared.read_or_submit(self.api, source, request, ticket);
    }

    fn submit_with_retries(&self, submission: Submission) {
        let shared = &self.shared;
        shared.begin(OpenRequest::new(self.api, submission, (shared.now)()));
    }

    fn try_read(&self, query: &Query<'_>, reads: &mut DirectReads) -> Option<Bytes> {
        self.shared.read_query(query, reads)
    }

    fn try_gets(&self, keys: &[Slice<'_>], reads: &mut DirectReads) -> Option<Vec<Bytes>> {
        self.shared.read_keys(keys, reads)
    }

    fn finish_reads(&self, source: Source, reads: DirectReads, bytes: usize, ticket: Ticket) {
        self.shared.finish_reads((self.api, source), reads, bytes, ticket);
    }

    fn try_head(&self, key: &[u8]) -> Option<LeasedHead> {
        self.shared.read_head(self.group_of(key), key)
    }

    fn confirm(&self, leader: LeaderTerm, ticket: Ticket) {
        self.shared.confirm_deferred(leader, ticket);
    }

    fn is_led_elsewhere(&self, group: GroupId) -> bool {
        let leader = self.shared.view.routes().leader(group);
        leader.is_some_and(|leader| leader != self.shared.node)
    }

    fn group_of(&self, key: &[u8]) -> GroupId {
        self.shared.view.routes().group_of(key)
    }

    fn ranges(&self) -> Vec<RangeRoute> {
        self.shared.view.routes().tiles()
    }

    fn layout(&self) -> u64 {
        self.shared.view.routes().layout()
    }

    fn has_only_replica(&self, group: GroupId) -> bool {
        self.shared.view.routes().nodes(group) == [self.shared.node]
    }

    fn certain_followers(&self) -> usize {
        self.shared.view.routes().certain_followers()
    }

    fn allows(&self, level: u16) -> bool {
        self.shared.allows(level)
    }

    fn journal(&self) -> Option<&Journal> {
        Some(&self.shared.view.interests().journal)
    }

    fn has_unsettled_write(&self, key: &[u8]) -> bool {
        self.shared.unsettled.contains(self.group_of(key))
    }

    fn time(&self) -> Option<Duration> {
        let (expiries, clock) = self.shared.expiry_clock.get()?;
        expiries.wall.confirmed_time(clock)
    }

    fn node(&self) -> NodeId {
        self.shared.node
    }

    fn incarnation(&self) -> u64 {
        self.shared.incarnation
    }

    fn peers(&self) -> Vec<NodeId> {
        self.shared
            .peers
            .list
            .get()
            .map(|list| list())
            .unwrap_or_default()
    }

    fn call_peer(&self, to: NodeId, message: Bytes, done: Respond) {
        self.shared.call_peer(to, message, done);
    }

    fn listen(&self, listener: Listener) {
        self.shared.peers.listener.get_or_init(|| listener);
    }

    fn accept_delegations(&self, receiver: Receiver) {
        self.shared.delegations.get_or_init(|| receiver);
    }
}

impl AnswerSink for Shared {
    fn answer(&self, number: u64, outcome: Outcome) {
        let is_held = |open: &OpenRequest| open.place == Place::Here && open.group != GroupId::META;
        if self.hold.is_active() && self.table.peek(number, is_held) == Some(true) {
            let shared = self.arc();
            return self.hold.deliver(move || shared.on_outcome(number, outcome));
        }
        self.on_outcome(number, outcome);
    }

    /// Returns `false` for a write that timed out while it waited for the worker.
    fn may_propose(&self, number: u64, term: Term) -> bool {
        let look = |open: &OpenRequest| (open.group, fence::is_absorb(&open.request.payload));
        let open = self.table.peek(number, look);
        open.is_some_and(|(group, is_absorb)| self.admit((group, term), None, is_absorb).is_ok())
    }

    fn defer_confirmation(&self, number: u64, group: GroupId, term: Term) -> bool {
        let ticket = self.table.peek(number, |open| open.ticket.clone());
        ticket.is_some_and(|ticket| ticket.sink.defer_confirmation(ticket.number, group, term))
    }
}

impl Shared {
    fn arc(&self) -> Arc<Shared> {
        self.me
            .upgrade()
            .expect("the router is alive while its methods run")
    }

    fn allows(&self, level: u16) -> bool {
        level <= BASE_LEVEL || self.level.get().is_some_and(|check| check(level))
    }

    /// Checks a write that this node is about to propose. See [`Checker::admit`].
    fn admit(&self, led: (GroupId, Term), fence: Option<Fence>, is_absorb: bool) -> Result<(), Tenure> {
        let is_hosted = |group| self.view.of(group).is_some();
        self.checker.admit(led, fence, is_absorb, is_hosted)
    }

    /// Routes a request whose first outcome answers its ticket, and whose timeout counts from `submitted`.
    fn submit_since(
        &self,
        submitted: Instant,
        (api, source): (Api, Source),
        request: Request,
        ticket: Ticket,
    ) {
        self.begin(OpenRequest::new(
            api,
            Submission::new(source, request, ticket),
            submitted,
        ));
    }

    fn submit(&self, api: Api, source: Source, request: Request, ticket: Ticket) {
        self.submit_since((self.now)(), (api, source), request, ticket);
    }

    fn begin(&self, open: OpenRequest) {
        self.metrics.requests.inflight.inc();
        self.dispatch(open);
        self.deadline_timer.opened();
    }

    /// Sends the request to the presumed leader of its group.
    fn dispatch(&self, mut open: OpenRequest) {
        if open.request.form() == PayloadForm::Flush {
            return self.coordinate_flush(open);
        }
        let routes = self.view.routes();
        if open.request.needs_participants(|key| routes.group_of(key)) {
            drop(routes);
            open.place = Place::Here;
            return self.coordinate(open);
        }
        (open.group, open.generation) = match &open.request.target {
            Target::Group(group) | Target::Batch { group, .. } => (*group, 0),
            Target::Key(key) | Target::Keys(key) => match routes.of_key(key) {
                Some(found) => found,
                None => return self.wait_and_retry(open, Refusal::NoSuchGroup),
            },
        };
        // The route table lists no nodes for a range that was merged away. Only a local replica of that range
        // can then know its leader.
        let nodes = routes.nodes(open.group);
        let leader = match nodes {
            [] => self.view.leader(open.group),
            _ => routes.leader(open.group),
        };
        if leader.is_none() && nodes.is_empty() {
            return self.refuse(open, Refusal::NoSuchGroup);
        }
        let path = self.choose_path(leader, nodes, &open);
        drop(routes);
        match path {
            None => self.wait_and_retry(open, Refusal::NotLeader(None)),
            Some(path) if path.to == self.node => self.dispatch_here(open),
            Some(path) => self.dispatch_to(path, open),
        }
    }

    /// Returns the path to the leader if it is known and reachable. Otherwise returns the path to a reachable replica: first this
    /// node's own, and after each refusal the next one.
    fn choose_path(&self, leader: Option<NodeId>, nodes: &[NodeId], open: &OpenRequest) -> Option<Path> {
        let path_to = |node| self.path_to(node, open.group);
        leader.and_then(path_to).or_else(|| {
            let own = nodes.iter().position(|&node| node == self.node).unwrap_or(0);
            let first = own + open.refusals as usize;
            (first..first + nodes.len()).find_map(|turn| path_to(nodes[turn % nodes.len()]))
        })
    }

    fn dispatch_here(&self, mut open: OpenRequest) {
        open.place = Place::Here;
        open.attempt.is_queued = false;
        let group = open.group;
        let kind = open.request.kind;
        let form = open.request.form();
        let payload = open.request.payload.clone();
        let is_held_back = !open.request.target.waits() && self.is_reserved(group, &payload);
        match self.table.insert(open) {
            Ok(number) if is_held_back => self.ticket(number).answer(locked()),
            Ok(number) => self.push_request(group, kind, form, payload, self.ticket(number)),
            Err(open) => self.refuse(*open, Refusal::Overloaded),
        }
    }

    /// Passes a request to the worker of its group.
    fn push_request(&self, group: GroupId, kind: Kind, form: PayloadForm, payload: Bytes, ticket: Ticket) {
        if self.is_rejected_as_frozen(group, form) {
            return ticket.answer(Outcome::Answered(failed(Failure::WrongRange)));
        }
        if kind == Kind::Read && group != GroupId::META {
            self.view.interests().on_read(&payload);
        }
        if group != GroupId::META && form.is_message() {
            self.push_message(group, payload, ticket);
        } else {
            self.push_unless_reserved(group, kind, payload, ticket);
        }
    }

    /// Returns `true` if this node leads `group`, the range is frozen, and `form` is that of a client's write.
    ///
    /// Applying such a write would reject it too. However, the followers may already have deleted their replicas
    /// of a merged range, so its entry might never commit, and its outcome would be unknown.
    fn is_rejected_as_frozen(&self, group: GroupId, form: PayloadForm) -> bool {
        (form.is_command() || form == PayloadForm::Lock)
            && self.view.frozen(group).is_some()
            && self.view.leads(group).is_some()
    }

    fn dispatch_to(&self, path: Path, mut open: OpenRequest) {
        open.place = Place::At(path.to);
        if open.request.payload.len() > FORWARDED_BYTES_MAX {
            return self.refuse(open, Refusal::TooLarge);
        }
        let group = open.group;
        let kind = open.request.kind;
        let waits = open.request.target.waits();
        let is_fenced = kind == Kind::Write;
        #[cfg(any(test, feature = "testing"))]
        let is_fenced = is_fenced && self.without_fences.get().is_none();
        let fence = is_fenced.then(|| self.fence(path, group));
        let is_inquiry = fence.is_some_and(|fence| fence.tenure == Tenure::UNKNOWN);
        open.attempt = Attempt {
            via: path.via,
            is_inquiry,
            ..Attempt::default()
        };
        let payload = if is_inquiry {
            Bytes::new()
        } else {
            open.request.payload.clone()
        };
        let commands = if is_inquiry {
            0
        } else {
            open.request.target.commands()
        };
        let number = match self.table.insert(open) {
            Ok(number) => number,
            Err(open) => return self.refuse(*open, Refusal::Overloaded),
        };
        self.metrics.requests.forwarded.inc_by(commands);
        self.metrics.requests.forwarding_calls.inc();
        let shared = self.arc();
        let ticket = self.ticket(number);
        let done = Box::new(move |answered| match forward::result_of(answered) {
            CallResult::Ended(outcome) => ticket.answer(outcome),
            CallResult::Begun(begun) => shared.fetch((path, group), IncomingResponse::begin(&begun), ticket),
            CallResult::Moved(known) => {
                shared.view.learn(&known);
                ticket.answer(Outcome::Answered(failed(Failure::WrongRange)));
            }
            CallResult::Fenced(tenure) => shared.fenced(number, group, (path.to, tenure)),
        });
        let item = Item {
            kind,
            group,
            fence,
            waits,
            payload,
        };
        self.call_over(path, group, item.encode(), done);
    }

    /// Returns the fence for a write along `path`. On an idle path, the fence has an unknown tenure, so the
    /// first attempt only asks for the leader's tenure. That question can be repeated elsewhere if the node
    /// is dead, whereas a write would have an unknown outcome.
    fn fence(&self, path: Path, group: GroupId) -> Fence {
        let is_idle = self.reach.lock().is_idle(path, (self.now)());
        self.issuer.issue(if is_idle {
            Tenure::UNKNOWN
        } else {
            self.issuer.tenure(group, path.to)
        })
    }

    /// Records the tenure with which a leader rejected a write, and retries the write unless it has been
    /// abandoned.
    fn fenced(&self, number: u64, group: GroupId, leader: (NodeId, Tenure)) {
        let exists = |group| !self.view.routes().nodes(group).is_empty();
        self.issuer.learn(group, leader, exists);
        let Some(open) = self.table.take(number) else {
            return;
        };
        self.learn_leader(&open);
        if open.attempt.is_inquiry && open.is_wanted() {
            self.dispatch(open);
        } else {
            self.dispatch_again(open);
        }
    }

    /// Fetches the remaining chunks of a long response. `arriving` is `None` if the last chunk was invalid or
    /// missing. The request has already been executed, so any failure here makes its outcome unknown.
    fn fetch(&self, (path, group): (Path, GroupId), arriving: Option<IncomingResponse>, ticket: Ticket) {
        let Some(mut arriving) = arriving else {
            return ticket.answer(Outcome::Unknown);
        };
        let Some(start) = arriving.next() else {
            return ticket.answer(Outcome::Answered(arriving.into_bytes()));
        };
        let number = arriving.number;
        let more = RouterCall::More { number, start }.encode();
        let shared = self.arc();
        let done = Box::new(move |answered| {
            let is_piece = match forward::result_of(answered) {
                CallResult::Ended(Outcome::Answered(piece)) => arriving.take(&piece),
                _ => false,
            };
            shared.fetch((path, group), is_piece.then_some(arriving), ticket);
        });
        self.call_over(path, group, more, done);
    }

    /// Stores a long response for another node to fetch, and returns its first chunk. Returns `None` if too
    /// many bytes are stored already.
    fn post(&self, answer: &Bytes) -> Option<FirstChunk> {
        let begun = self.chunked.post(answer, (self.now)())?;
        self.deadline_timer.opened();
        Some(begun)
    }

    fn ticket(&self, number: u64) -> Ticket {
        let sink = self.arc();
        Ticket { sink, number }
    }

    fn learn_leader(&self, open: &OpenRequest) {
        let leader = self.node_at(open.place);
        let routes = self.view.routes();
        if routes.leader(open.group) != Some(leader) {
            routes.learn_leader(open.group, Some(leader));
        }
    }

    /// Returns the node that has the request, or this node if the request is waiting for a retry.
    fn node_at(&self, place: Place) -> NodeId {
        match place {
            Place::Here | Place::Waiting(_) => self.node,
            Place::At(node) => node,
        }
    }

    /// Redirects the reads of `group` that wait at another node to its new `leader`, because the old leader
    /// may be dead while its link is still up. Writes cannot be redirected, because the old leader may have
    /// accepted them. Their outcome is unknown unless it responds within `DEPOSED_TIMEOUT`.
    fn recall(&self, group: GroupId, leader: NodeId) {
        for open in self.table.recall(group, leader, (self.now)() + DEPOSED_TIMEOUT) {
            self.dispatch_again(open);
        }
    }

    /// Fails the requests that are past their deadline, and does the periodic work of transactions. Returns 0
    /// if nothing is left to watch.
    fn sweep(&self) -> usize {
        let now = (self.now)();
        self.check_overdue(now);
        let confirming = usize::from(self.sweep_confirmations(now));
        let (expired, open) = self.table.take_expired(now);
        let left = open + confirming;
        for open in expired {
            self.give_up(open, Refusal::NotLeader(None));
        }
        left + self.chunked.sweep(now) + usize::from(self.sweep_transactions(now))
    }

    fn trace(&self, group: GroupId) -> &Arc<WriteTrace> {
        &self.traces[(self.worker_of)(group)]
    }
}

/// Encodes a refusal as the reply to a forwarded request, for example on a node that cannot serve yet.
pub fn refusal(refusal: Refusal) -> Bytes {
    wire::encode_outcome(&Outcome::Refused(refusal))
}

/// Returns `true` if a range has rejected a request because of a lock.
fn met_lock(group: GroupId, outcome: &Outcome) -> bool {
    group != GroupId::META && matches!(outcome, Outcome::Answered(answer) if is_locked(answer))
}

/// Returns the outcome of a request that has met a lock, and has changed nothing.
fn locked() -> Outcome {
    Outcome::Answered(failed(Failure::Locked))
}

/// Returns the bit that stands for `group`, and for some other groups, in a filter of 64 bits.
fn group_bit(group: GroupId) -> u64 {
    1 << (group.0 % 64)
}

/// Returns the event for a request. A read gets a ReadIndex round, which `Shared::push_to_worker` usually avoids.
fn event(group: GroupId, kind: Kind, payload: Bytes, ticket: Ticket) -> Event {
    match kind {
        Kind::Read => Event::Read {
            policy: ReadPolicy::Confirmed,
            group,
            query: payload,
            ticket,
        },
        Kind::Write => Event::Propose {
            group,
            payload,
            ticket,
        },
    }
}

fn op_of(kind: Kind) -> Op {
    match kind {
        Kind::Read => Op::Read,
        Kind::Write => Op::Write,
    }
}

fn code_of(outcome: &Outcome) -> Code {
    match outcome {
        Outcome::Answered(_) => Code::Ok,
        Outcome::Unknown => Code::Unknown,
        Outcome::Refused(Refusal::NotLeader(_)) => Code::NotLeader,
        Outcome::Refused(Refusal::Overloaded) => Code::Overloaded,
        Outcome::Refused(Refusal::NoSpace) => Code::NoSpace,
        Outcome::Refused(Refusal::NoSuchGroup | Refusal::Stopping) => Code::Unavailable,
        Outcome::Refused(Refusal::NotVoter | Refusal::TooLarge | Refusal::Change(_)) => Code::Invalid,
    }
}

#[cfg(test)]
mod cluster_tests;
#[cfg(test)]
mod confirmation_tests;
#[cfg(test)]
mod long_tests;
#[cfg(test)]
mod splits_tests;
#[cfg(test)]
mod tests;
