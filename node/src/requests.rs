//! The only place that chooses a node for a request, forwards it, and sends it again after a refusal. Answers each ticket exactly once.
//!
//! A request goes straight into the inbox of this node's worker when this node leads its group, as far as is known, and otherwise
//! to the node that does. A write is sent again only after a definite refusal; if its link or leader was lost after hand-over, it
//! is `Unknown`. A read is also sent again when its outcome is unknown. Only the node that received a request from its
//! client chooses where it goes. Each forwarded request is a call of its own; the transport writes waiting calls in one go. If they
//! were one request, all would wait for the slowest group.
//!
//! **Failures.** `fence.rs` keeps a write of unknown outcome from taking effect after a later one. `overdue.rs` and `reach.rs`
//! notice a silent leader and find its successor. `relay.rs` reaches a leader through another node when the direct link is cut.
//!
//! **Ranges that change.** A replica that does not hold a key answers `WrongRange` and nothing more. The node that answers a
//! forwarded request adds the descriptors that it knows: of the group and of those right of it, where a split's children lie.
//! (Replicas of this node tell its routes before their answers leave.) With that, the request is sent on, at once or, when there
//! was nothing new in it, after a wait. Callers never see it.

mod chunked;
mod deadline_timer;
mod divide;
mod fence;
mod forward;
#[cfg(feature = "fuzzing")]
pub(crate) mod fuzzing;
pub mod limits;
mod open;
mod overdue;
mod reach;
mod relay;
mod timing;
mod wire;

pub use forward::{Call, CallFailed, Done, Reply};

use crate::kv::Failure;
use crate::kv::answer::{failed, is_wrong_range};
use crate::kv::feature_level::FENCING_LEVEL;
use crate::service::slow::SlowLog;
use crate::service::{Kind, RangeRoute, Request, Service, Source, Target};
use crate::telemetry::metrics::{Api, Code, Metrics, Op};
use crate::telemetry::stages::WriteTrace;
use crate::view::{Routes, View};
use bytes::Bytes;
use chunked::{Arriving, ChunkedResponses};
use deadline_timer::DeadlineTimer;
use fence::{Checker, Fence, Issuer, Tenure};
use forward::Arrived;
use limits::{BACKOFF_MAX, BACKOFF_MIN, DEPOSED_TIMEOUT, FORWARDED_BYTES_MAX, MOVES_AT_ONCE_MAX};
use multiraft::{AnswerSink, Event, GroupId, NodeId, Outcome, ReadPolicy, Refusal, Term, Ticket};
use open::{Attempt, Open, Place, Table};
use overdue::Overdue;
use reach::{Path, Reach};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use timing::Way;
use wire::{Beginning, CallResult, Item};

/// Puts an event into the inbox of the worker that owns its group.
pub type Push = Arc<dyn Fn(GroupId, Event) + Send + Sync>;

/// The number of the worker that owns a group.
pub type WorkerOf = Arc<dyn Fn(GroupId) -> usize + Send + Sync>;

/// What time it is: the machine's, or that of a simulation.
pub type Now = Arc<dyn Fn() -> Instant + Send + Sync>;

/// Whether all nodes have these rules.
pub type LevelCheck = Arc<dyn Fn(u16) -> bool + Send + Sync>;

/// What `Requests` is wired to.
pub struct Wiring {
    /// This node.
    pub node: NodeId,
    /// The number of this start of the node. A later start has a higher number.
    pub incarnation: u64,
    /// Who serves what.
    pub view: View,
    /// This node's workers.
    pub push: Push,
    /// The other nodes.
    pub call: Call,
    /// Counts what happens here.
    pub metrics: Arc<Metrics>,
    /// Takes what was slow.
    pub slow: Arc<SlowLog>,
    /// Each worker's trace of writes.
    pub traces: Vec<Arc<WriteTrace>>,
    /// Which worker owns a group.
    pub worker_of: WorkerOf,
    /// By which deadlines are kept.
    pub now: Now,
}

/// Routes the requests of one node. Cheap to clone.
#[derive(Clone)]
pub struct Requests {
    shared: Arc<Shared>,
    deadline_timer: Arc<Mutex<Option<JoinHandle<()>>>>,
}

struct Shared {
    /// Itself: every ticket holds it.
    me: Weak<Shared>,
    node: NodeId,
    table: Table,
    view: View,
    call: Call,
    deadline_timer: DeadlineTimer,
    push: Push,
    metrics: Arc<Metrics>,
    slow: Arc<SlowLog>,
    traces: Vec<Arc<WriteTrace>>,
    worker_of: WorkerOf,
    now: Now,
    /// Long answers to other nodes.
    chunked: ChunkedResponses,
    issuer: Issuer,
    checker: Checker,
    reach: Mutex<Reach>,
    overdue: Mutex<Overdue>,
    /// Unset: the first ones.
    rules: OnceLock<LevelCheck>,
}

impl Requests {
    /// Starts to route.
    pub fn start(wiring: Wiring) -> Requests {
        let requests = Requests::unattended(wiring);
        let keeps = requests.shared.clone();
        let deadline_timer = std::thread::Builder::new()
            .name(format!("requests-{}", keeps.node.0))
            .spawn(move || deadline_timer::run(&keeps))
            .expect("the system can start a thread");
        *requests.deadline_timer() = Some(deadline_timer);
        requests
    }

    /// The same without a thread that keeps deadlines: whoever has it calls [`Requests::attend`] every few milliseconds.
    pub fn unattended(wiring: Wiring) -> Requests {
        let shared = Arc::new_cyclic(|me| Shared {
            me: me.clone(),
            node: wiring.node,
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
            rules: OnceLock::new(),
        });
        let hears = Arc::downgrade(&shared);
        shared.view.tell(move |group, leader| {
            if let (Some(leader), Some(shared)) = (leader, hears.upgrade()) {
                shared.recall(group, leader);
            }
        });
        let deadline_timer = Arc::default();
        Requests {
            shared,
            deadline_timer,
        }
    }

    /// Sends again what has waited long enough, and gives up what is late. False: nothing is open.
    pub fn attend(&self) -> bool {
        deadline_timer::attend(&self.shared)
    }

    /// The service as seen through one door.
    pub fn service(&self, api: Api) -> Arc<dyn Service> {
        let shared = self.shared.clone();
        Arc::new(ServiceHandle { shared, api })
    }

    /// From now on commands of newer rules may be sent, if this says so (see `Service::allows`).
    pub fn set_level_check(&self, rules: LevelCheck) {
        assert!(self.shared.rules.set(rules).is_ok(), "set once");
    }

    /// Handles a call of another node: executes a forwarded request here, or relays it to the node that it names. Malformed bytes
    /// get an empty reply, which means that the outcome is unknown.
    pub fn serve(&self, request: Bytes, reply: Reply) {
        if wire::is_ping(&request) {
            return reply(wire::encode_pong(0));
        }
        if let Some(relayed) = wire::decode_relayed(&request) {
            return self.shared.relay(relayed, reply);
        }
        if let Some((number, start)) = wire::decode_more(&request) {
            let piece = self.shared.chunked.piece(number, start, (self.shared.now)());
            let piece = piece.map(|piece| wire::encode_outcome(&Outcome::Answered(piece)));
            return reply(piece.unwrap_or_default());
        }
        let Ok(item) = wire::decode_request(request) else {
            return reply(Bytes::new());
        };
        let ticket = Arrived::ticket(self.shared.clone(), &item, reply);
        let event = event(item.group, item.kind, item.payload, ticket);
        (self.shared.push)(item.group, event);
    }

    /// Answers everything open and ends the timekeeper. Call it after the gateways stopped.
    pub fn stop(&self) {
        self.shared.deadline_timer.stop();
        let deadline_timer = self.deadline_timer().take();
        if let Some(deadline_timer) = deadline_timer {
            deadline_timer.join().expect("the timekeeper does not panic");
        }
        for open in self.shared.table.take_all() {
            self.shared.give_up(open, Refusal::Stopping);
        }
    }

    /// Requests submitted and not yet answered.
    pub fn under_way(&self) -> i64 {
        self.shared.metrics.requests.inflight.get()
    }

    fn deadline_timer(&self) -> MutexGuard<'_, Option<JoinHandle<()>>> {
        self.deadline_timer.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The service, knowing by which door requests come in.
struct ServiceHandle {
    shared: Arc<Shared>,
    api: Api,
}

impl Service for ServiceHandle {
    fn submit(&self, request: Request, ticket: Ticket) {
        self.submit_for(Source::default(), request, ticket);
    }

    fn submit_for(&self, source: Source, request: Request, ticket: Ticket) {
        self.shared.submit(self.api, source, request, ticket);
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

    fn certain_followers(&self) -> usize {
        self.shared.view.routes().certain_followers()
    }

    fn allows(&self, rules: u16) -> bool {
        self.shared.allows(rules)
    }
}

impl AnswerSink for Shared {
    fn answer(&self, number: u64, outcome: Outcome) {
        let Some(open) = self.table.take(number) else {
            return self.metrics.requests.late.inc();
        };
        match outcome {
            Outcome::Answered(answer) if open.group != GroupId::META && is_wrong_range(&answer) => {
                self.learn_leader(&open);
                self.moved(open, answer);
            }
            Outcome::Answered(_) => {
                self.learn_leader(&open);
                self.deliver(open, outcome);
            }
            Outcome::Unknown if open.is_repeatable() => {
                self.view
                    .routes()
                    .forget_leader(open.group, self.node_at(open.place));
                self.wait_and_retry(open, Refusal::NotLeader(None));
            }
            Outcome::Unknown => self.deliver(open, outcome),
            Outcome::Refused(Refusal::Stopping) if open.place == Place::Here => self.deliver(open, outcome),
            Outcome::Refused(
                Refusal::NotVoter | Refusal::TooLarge | Refusal::NoSpace | Refusal::Change(_),
            ) => self.deliver(open, outcome),
            Outcome::Refused(refusal) => self.refused(open, refusal),
        }
    }

    /// Returns `false` for a write that was given up while it waited for the worker.
    fn may_propose(&self, number: u64, term: Term) -> bool {
        let look = |open: &Open| (open.group, fence::is_absorb(&open.request.payload));
        let open = self.table.peek(number, look);
        open.is_some_and(|(group, is_absorb)| self.admit((group, term), None, is_absorb).is_ok())
    }
}

impl Shared {
    fn arc(&self) -> Arc<Shared> {
        self.me.upgrade().expect("it lives while its methods run")
    }

    fn allows(&self, rules: u16) -> bool {
        self.rules.get().is_some_and(|heeded| heeded(rules))
    }

    /// Checks a write that this node is about to propose. See [`Checker::admit`].
    fn admit(&self, led: (GroupId, Term), fence: Option<Fence>, is_absorb: bool) -> Result<(), Tenure> {
        let is_hosted = |group| self.view.of(group).is_some();
        self.checker.admit(led, fence, is_absorb, is_hosted)
    }

    fn submit(&self, api: Api, source: Source, request: Request, ticket: Ticket) {
        let submitted = (self.now)();
        let deadline = submitted + request.timeout;
        self.begin(Open {
            request,
            group: GroupId::META,
            generation: 0,
            moves: 0,
            ticket,
            api,
            source,
            submitted,
            dispatched: submitted,
            deadline,
            refusals: 0,
            place: Place::Here,
            attempt: Attempt::default(),
            has_followed: false,
            reroutes: 0,
        });
    }

    fn begin(&self, open: Open) {
        self.metrics.requests.inflight.inc();
        self.dispatch(open);
        self.deadline_timer.opened();
    }

    /// Hands the request to whoever leads its group, as far as is known.
    fn dispatch(&self, mut open: Open) {
        let routes = self.view.routes();
        (open.group, open.generation) = match &open.request.target {
            Target::Group(group) => (*group, 0),
            Target::Key(key) => match routes.of_key(key) {
                Some(found) => found,
                None => return self.wait_and_retry(open, Refusal::NoSuchGroup),
            },
        };
        // A range that was merged away is in no route any more, so only its replicas can find it.
        let nodes = routes.nodes(open.group);
        let leader = match nodes {
            [] => self.view.leader(open.group),
            _ => routes.leader(open.group),
        };
        if leader.is_none() && nodes.is_empty() {
            return self.refuse(open, Refusal::NoSuchGroup);
        }
        let path = self.choose(leader, nodes, &open);
        drop(routes);
        match path {
            None => self.wait_and_retry(open, Refusal::NotLeader(None)),
            Some(path) if path.to == self.node => self.dispatch_here(open),
            Some(path) => self.dispatch_to(path, open),
        }
    }

    fn dispatch_again(&self, mut open: Open) {
        self.metrics.requests.resent.inc();
        open.dispatched = (self.now)();
        self.dispatch(open);
    }

    /// Returns the path to the leader if it is known and reachable. Otherwise returns the path to a reachable replica: first this
    /// node's own, and after each refusal the next one.
    fn choose(&self, leader: Option<NodeId>, nodes: &[NodeId], open: &Open) -> Option<Path> {
        let path_to = |node| self.path_to(node, open.group);
        leader.and_then(path_to).or_else(|| {
            let own = nodes.iter().position(|&node| node == self.node).unwrap_or(0);
            let first = own + open.refusals as usize;
            (first..first + nodes.len()).find_map(|turn| path_to(nodes[turn % nodes.len()]))
        })
    }

    fn dispatch_here(&self, mut open: Open) {
        open.place = Place::Here;
        let (group, kind) = (open.group, open.request.kind);
        let payload = open.request.payload.clone();
        match self.table.insert(open) {
            Ok(number) => (self.push)(group, event(group, kind, payload, self.ticket(number))),
            Err(open) => self.refuse(*open, Refusal::Overloaded),
        }
    }

    fn dispatch_to(&self, path: Path, mut open: Open) {
        open.place = Place::At(path.to);
        if open.request.payload.len() > FORWARDED_BYTES_MAX {
            return self.refuse(open, Refusal::TooLarge);
        }
        let (group, kind) = (open.group, open.request.kind);
        // A relay only works when all nodes have the rules, even if this node has not learned that yet.
        let is_fenced = kind == Kind::Write && (path.via.is_some() || self.allows(FENCING_LEVEL));
        let fence = is_fenced.then(|| self.fence(path, group));
        let is_inquiry = fence.is_some_and(|fence| fence.tenure == Tenure::UNKNOWN);
        open.attempt = Attempt {
            via: path.via,
            is_inquiry,
            is_deposed: false,
        };
        let payload = match is_inquiry {
            true => Bytes::new(),
            false => open.request.payload.clone(),
        };
        let number = match self.table.insert(open) {
            Ok(number) => number,
            Err(open) => return self.refuse(*open, Refusal::Overloaded),
        };
        self.metrics.requests.forwarded.inc_by(u64::from(!is_inquiry));
        let (shared, ticket) = (self.arc(), self.ticket(number));
        let done = Box::new(move |answered| match forward::result_of(answered) {
            CallResult::Ended(outcome) => ticket.answer(outcome),
            CallResult::Begun(begun) => shared.fetch((path, group), Arriving::begin(&begun), ticket),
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
            payload,
        };
        self.call_over(path, group, wire::encode_request(&item), done);
    }

    /// Returns the fence for a write along `path`. On an idle path the write first asks for the tenure, because a write that is
    /// sent to a dead node has an unknown outcome, whereas the question can be repeated elsewhere.
    fn fence(&self, path: Path, group: GroupId) -> Fence {
        let is_idle = self.reach().is_idle(path, (self.now)());
        self.issuer.issue(match is_idle {
            true => Tenure::UNKNOWN,
            false => self.issuer.tenure(group, path.to),
        })
    }

    /// Records the tenure with which a leader rejected a write, and sends the write again unless it was given up.
    fn fenced(&self, number: u64, group: GroupId, leader: (NodeId, Tenure)) {
        let exists = |group| !self.view.routes().nodes(group).is_empty();
        self.issuer.learn(group, leader, exists);
        let Some(open) = self.table.take(number) else {
            return;
        };
        self.learn_leader(&open);
        match open.attempt.is_inquiry {
            true => self.dispatch(open),
            false => self.dispatch_again(open),
        }
    }

    /// Fetches the rest of a long answer. None: what came is no part of one. It was answered, so without the rest the outcome is
    /// unknown, whatever the reason.
    fn fetch(&self, (path, group): (Path, GroupId), arriving: Option<Arriving>, ticket: Ticket) {
        let Some(mut arriving) = arriving else {
            return ticket.answer(Outcome::Unknown);
        };
        let Some(start) = arriving.next() else {
            return ticket.answer(Outcome::Answered(arriving.into_bytes()));
        };
        let more = wire::encode_more(arriving.number, start);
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

    /// Keeps a long answer for the node that asked; None: too many wait.
    fn post(&self, answer: &Bytes) -> Option<Beginning> {
        let begun = self.chunked.post(answer, (self.now)())?;
        self.deadline_timer.opened();
        Some(begun)
    }

    fn ticket(&self, number: u64) -> Ticket {
        let sink = self.arc();
        Ticket { sink, number }
    }

    fn learn_leader(&self, open: &Open) {
        let leader = self.node_at(open.place);
        let routes = self.view.routes();
        if routes.leader(open.group) != Some(leader) {
            routes.learn_leader(open.group, Some(leader));
        }
    }

    /// The range does not hold the key (or all of the keys): nothing was done. What the replica that said so knows has
    /// been learned before.
    fn moved(&self, mut open: Open, answer: Bytes) {
        let Target::Key(key) = &open.request.target else {
            return self.deliver(open, Outcome::Answered(answer));
        };
        let routes = self.view.routes();
        let is_news = routes.of_key(key) != Some((open.group, open.generation));
        if let Some(parts) = divide::divide(&open.request, &routes) {
            self.metrics.requests.resent.inc();
            return divide::submit(self, open, parts);
        }
        open.moves += 1;
        if is_news && open.moves <= MOVES_AT_ONCE_MAX {
            return self.dispatch_again(open);
        }
        // If no time is left for another attempt, the client gets `WrongRange`, because the range does have a leader. The
        // answer does not show the cause: the range may be frozen or repairing its clock, or the routes may be outdated.
        if (self.now)() + 2 * backoff(open.refusals + 1) >= open.deadline {
            return self.deliver(open, Outcome::Answered(answer));
        }
        self.wait_and_retry(open, Refusal::NotLeader(None));
    }

    /// The node that has, or had, the request.
    fn node_at(&self, place: Place) -> NodeId {
        match place {
            Place::Here | Place::Waiting(_) => self.node,
            Place::At(node) => node,
        }
    }

    /// Nothing was proposed: it may be sent again, at once if the refusal names a new leader.
    fn refused(&self, mut open: Open, refusal: Refusal) {
        let asked = self.node_at(open.place);
        let routes = self.view.routes();
        if refusal == Refusal::NoSuchGroup && matches!(open.request.target, Target::Key(_)) {
            self.view.miss();
        }
        match refusal {
            Refusal::NotLeader(Some(leader)) if leader != asked => {
                routes.learn_leader(open.group, Some(leader));
                if !open.has_followed && self.path_to(leader, open.group).is_some() {
                    (open.has_followed, open.refusals) = (true, open.refusals.max(1));
                    return self.dispatch_again(open);
                }
            }
            Refusal::Overloaded
            | Refusal::NotVoter
            | Refusal::TooLarge
            | Refusal::NoSpace
            | Refusal::Change(_) => {}
            Refusal::NotLeader(_) | Refusal::NoSuchGroup | Refusal::Stopping => {
                routes.forget_leader(open.group, asked);
            }
        }
        self.wait_and_retry(open, refusal);
    }

    fn wait_and_retry(&self, mut open: Open, refusal: Refusal) {
        open.refusals += 1;
        open.has_followed = false;
        open.place = Place::Waiting(refusal);
        let when = (self.now)() + backoff(open.refusals);
        if when >= open.deadline {
            return self.refuse(open, refusal);
        }
        match self.table.insert(open) {
            Ok(number) => self.deadline_timer.again(when, number),
            Err(open) => self.refuse(*open, refusal),
        }
    }

    /// A group has this leader: reads that another node was asked for go there. That one may be dead, and its link not lost yet. Writes
    /// cannot, for it may have taken them: they are unknown if it does not answer soon.
    fn recall(&self, group: GroupId, leader: NodeId) {
        for open in self.table.recall(group, leader, (self.now)() + DEPOSED_TIMEOUT) {
            self.dispatch_again(open);
        }
    }

    /// The wait of a refused request is over. It may have been given up meanwhile.
    fn send_again(&self, number: u64) {
        if let Some(open) = self.table.take(number) {
            self.dispatch_again(open);
        }
    }

    /// Gives up what is past its deadline; returns how many requests and long answers remain.
    fn sweep(&self) -> usize {
        let now = (self.now)();
        self.check_overdue(now);
        let (expired, left) = self.table.take_expired(now);
        for open in expired {
            self.give_up(open, Refusal::NotLeader(None));
        }
        left + self.chunked.sweep(now)
    }

    /// Ends an open request without an answer: a write that somebody may still apply is `Unknown`.
    fn give_up(&self, open: Open, refusal: Refusal) {
        if let Place::At(silent) = open.place {
            self.view.routes().forget_leader(open.group, silent);
        }
        match open.place {
            Place::Waiting(refusal) => self.refuse(open, refusal),
            Place::Here | Place::At(_) if open.is_repeatable() => self.refuse(open, refusal),
            Place::Here | Place::At(_) => self.deliver(open, Outcome::Unknown),
        }
    }

    /// Ends a request that nobody has taken.
    fn refuse(&self, open: Open, refusal: Refusal) {
        self.deliver(open, Outcome::Refused(refusal));
    }

    fn deliver(&self, open: Open, outcome: Outcome) {
        if outcome == Outcome::Unknown && open.path().is_some() {
            self.issuer.abandon();
        }
        self.metrics.requests.inflight.dec();
        let way = Way {
            api: open.api,
            source: &open.source,
            kind: open.request.kind,
            payload: &open.request.payload,
            group: open.group,
            submitted: open.submitted,
            dispatched: open.dispatched,
            place: open.place,
        };
        self.note_end(&way, &outcome);
        open.ticket.answer(outcome);
    }

    fn trace(&self, group: GroupId) -> &Arc<WriteTrace> {
        &self.traces[(self.worker_of)(group)]
    }
}

/// What a node that cannot serve yet replies to a forwarded request.
pub fn refusal(refusal: Refusal) -> Bytes {
    wire::encode_outcome(&Outcome::Refused(refusal))
}

fn event(group: GroupId, kind: Kind, payload: Bytes, ticket: Ticket) -> Event {
    match kind {
        Kind::Read => Event::Read {
            policy: ReadPolicy::Lease, // confirmed by a quorum where there is no lease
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

/// Doubles from `BACKOFF_MIN` to `BACKOFF_MAX`.
fn backoff(refusals: u32) -> Duration {
    BACKOFF_MIN
        .saturating_mul(1 << refusals.saturating_sub(1).min(16))
        .min(BACKOFF_MAX)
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
mod long_tests;
#[cfg(test)]
mod splits_tests;
#[cfg(test)]
mod tests;
