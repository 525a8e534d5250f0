//! The only place that chooses a node for a request, forwards it, and sends it again after a refusal. Answers each ticket exactly once.
//!
//! A request goes straight into the inbox of this node's worker when this node leads its group, as far as is known, and otherwise
//! to the node that does. A write is sent again only after a definite refusal; if its link or leader was lost after hand-over, it
//! is `Unknown`. A read is also sent again when its outcome is unknown. A forwarded request is never forwarded again. Each
//! forwarded request is a call of its own; the transport writes waiting calls in one go. If they were one request, all would wait
//! for the slowest group.
//!
//! **Ranges that change.** A replica that does not hold a key answers `WrongRange` and nothing more. The node that answers a
//! forwarded request adds the descriptors that it knows: of the group and of those right of it, where a split's children lie.
//! (Replicas of this node tell its routes before their answers leave.) With that, the request is sent on, at once or, when there
//! was nothing new in it, after a wait. Callers never see it.

mod divide;
mod forward;
#[cfg(feature = "fuzzing")]
pub(crate) mod fuzzing;
mod keeper;
pub mod limits;
mod open;
mod parcels;
mod timing;
mod wire;

pub use forward::{Call, CallFailed, Done, Reply};

use crate::kv::Failure;
use crate::kv::answer::{failed, is_wrong_range};
use crate::metrics::{Api, Code, Metrics, Op};
use crate::service::{Kind, RangeRoute, Request, Service, Source, Target};
use crate::slow::SlowLog;
use crate::stages::WriteTrace;
use crate::view::{Routes, View};
use bytes::Bytes;
use forward::Arrived;
use keeper::Keeper;
use limits::{BACKOFF_MAX, BACKOFF_MIN, DEPOSED_PATIENCE, MOVES_AT_ONCE_MAX, WHOLE_BYTES_MAX};
use multiraft::{AnswerSink, Event, GroupId, NodeId, Outcome, ReadPolicy, Refusal, Ticket};
use open::{Open, Place, Table};
use parcels::{Arriving, Parcels};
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
pub type Rules = Arc<dyn Fn(u16) -> bool + Send + Sync>;

/// What `Requests` is wired to.
pub struct Wiring {
    /// This node.
    pub node: NodeId,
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
    keeper: Arc<Mutex<Option<JoinHandle<()>>>>,
}

struct Shared {
    /// Itself: every ticket holds it.
    me: Weak<Shared>,
    node: NodeId,
    table: Table,
    view: View,
    call: Call,
    keeper: Keeper,
    push: Push,
    metrics: Arc<Metrics>,
    slow: Arc<SlowLog>,
    traces: Vec<Arc<WriteTrace>>,
    worker_of: WorkerOf,
    now: Now,
    /// Long answers to other nodes.
    parcels: Parcels,
    /// Unset: the first ones.
    rules: OnceLock<Rules>,
}

impl Requests {
    /// Starts to route.
    pub fn start(wiring: Wiring) -> Requests {
        let requests = Requests::unattended(wiring);
        let keeps = requests.shared.clone();
        let keeper = std::thread::Builder::new()
            .name(format!("requests-{}", keeps.node.0))
            .spawn(move || keeper::run(&keeps))
            .expect("the system can start a thread");
        *requests.keeper() = Some(keeper);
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
            keeper: Keeper::default(),
            push: wiring.push,
            metrics: wiring.metrics,
            slow: wiring.slow,
            traces: wiring.traces,
            worker_of: wiring.worker_of,
            now: wiring.now,
            parcels: Parcels::default(),
            rules: OnceLock::new(),
        });
        let hears = Arc::downgrade(&shared);
        shared.view.tell(move |group, leader| {
            if let (Some(leader), Some(shared)) = (leader, hears.upgrade()) {
                shared.recall(group, leader);
            }
        });
        let keeper = Arc::default();
        Requests { shared, keeper }
    }

    /// Sends again what has waited long enough, and gives up what is late. False: nothing is open.
    pub fn attend(&self) -> bool {
        keeper::attend(&self.shared)
    }

    /// The service as seen through one door.
    pub fn door(&self, api: Api) -> Arc<dyn Service> {
        let shared = self.shared.clone();
        Arc::new(Door { shared, api })
    }

    /// From now on commands of newer rules may be sent, if this says so (see `Service::allows`).
    pub fn heed(&self, rules: Rules) {
        assert!(self.shared.rules.set(rules).is_ok(), "set once");
    }

    /// Tries a request that another node forwarded, here and nowhere else. Bytes that are no request get an empty
    /// reply: what the sender wanted is not known, so neither is its outcome.
    pub fn serve(&self, request: Bytes, reply: Reply) {
        if let Some((number, start)) = wire::decode_more(&request) {
            let piece = self.shared.parcels.piece(number, start, (self.shared.now)());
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
        self.shared.keeper.stop();
        let keeper = self.keeper().take();
        if let Some(keeper) = keeper {
            keeper.join().expect("the timekeeper does not panic");
        }
        for open in self.shared.table.take_all() {
            self.shared.give_up(open, Refusal::Stopping);
        }
    }

    /// Requests submitted and not yet answered.
    pub fn under_way(&self) -> i64 {
        self.shared.metrics.requests.inflight.get()
    }

    fn keeper(&self) -> MutexGuard<'_, Option<JoinHandle<()>>> {
        self.keeper.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The service, knowing by which door requests come in.
struct Door {
    shared: Arc<Shared>,
    api: Api,
}

impl Service for Door {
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
        self.shared.rules.get().is_some_and(|heeded| heeded(rules))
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
            Outcome::Unknown if open.request.kind == Kind::Read => {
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
}

impl Shared {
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
        });
    }

    fn begin(&self, open: Open) {
        self.metrics.requests.inflight.inc();
        self.dispatch(open);
        self.keeper.opened();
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
        let Some(to) = self.choose(&routes, &open) else {
            return self.refuse(open, Refusal::NoSuchGroup);
        };
        drop(routes);
        if to == self.node {
            self.dispatch_here(open);
        } else {
            open.place = Place::At(to);
            self.dispatch_to(to, open);
        }
    }

    fn dispatch_again(&self, mut open: Open) {
        self.metrics.requests.resent.inc();
        open.dispatched = (self.now)();
        self.dispatch(open);
    }

    /// The known leader; without one, this node's own replica and then the others in turn. A range that was merged away is in no route
    /// any more: what is left to do for it, only its replicas find.
    fn choose(&self, routes: &Routes, open: &Open) -> Option<NodeId> {
        if let Some(leader) = routes.leader(open.group) {
            return Some(leader);
        }
        let nodes = routes.nodes(open.group);
        let own = nodes.iter().position(|&node| node == self.node).unwrap_or(0);
        let turn = (own + open.refusals as usize) % nodes.len().max(1);
        nodes.get(turn).copied().or_else(|| self.view.leader(open.group))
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

    fn dispatch_to(&self, to: NodeId, open: Open) {
        if open.request.payload.len() > WHOLE_BYTES_MAX {
            return self.refuse(open, Refusal::TooLarge);
        }
        let item = Item {
            kind: open.request.kind,
            group: open.group,
            payload: open.request.payload.clone(),
        };
        let number = match self.table.insert(open) {
            Ok(number) => number,
            Err(open) => return self.refuse(*open, Refusal::Overloaded),
        };
        self.metrics.requests.forwarded.inc();
        let ticket = self.ticket(number);
        let shared = self.me.upgrade().expect("it lives while its methods run");
        let done = Box::new(move |answered| match forward::result_of(answered) {
            CallResult::Ended(outcome) => ticket.answer(outcome),
            CallResult::Begun(begun) => shared.fetch(to, Arriving::begin(&begun), ticket),
            CallResult::Moved(known) => {
                shared.view.learn(&known);
                ticket.answer(Outcome::Answered(failed(Failure::WrongRange)));
            }
        });
        (self.call)(to, wire::encode_request(&item), done);
    }

    /// Fetches the rest of a long answer. None: what came is no part of one. It was answered, so without the rest the outcome is
    /// unknown, whatever the reason.
    fn fetch(&self, from: NodeId, arriving: Option<Arriving>, ticket: Ticket) {
        let Some(mut arriving) = arriving else {
            return ticket.answer(Outcome::Unknown);
        };
        let Some(start) = arriving.next() else {
            return ticket.answer(Outcome::Answered(arriving.into_bytes()));
        };
        let more = wire::encode_more(arriving.number, start);
        let shared = self.me.upgrade().expect("it lives while its methods run");
        let done = Box::new(move |answered| {
            let is_piece = match forward::result_of(answered) {
                CallResult::Ended(Outcome::Answered(piece)) => arriving.take(&piece),
                _ => false,
            };
            shared.fetch(from, is_piece.then_some(arriving), ticket);
        });
        (self.call)(from, more, done);
    }

    /// Keeps a long answer for the node that asked; None: too many wait.
    fn post(&self, answer: &Bytes) -> Option<Beginning> {
        let begun = self.parcels.post(answer, (self.now)())?;
        self.keeper.opened();
        Some(begun)
    }

    fn ticket(&self, number: u64) -> Ticket {
        let sink = self.me.upgrade().expect("it lives while its methods run");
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
        // The range has a leader and is probably frozen. If no time is left for another attempt, the client gets that reason.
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
                if open.refusals == 0 {
                    open.refusals = 1;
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
        open.place = Place::Waiting(refusal);
        let when = (self.now)() + backoff(open.refusals);
        if when >= open.deadline {
            return self.refuse(open, refusal);
        }
        match self.table.insert(open) {
            Ok(number) => self.keeper.again(when, number),
            Err(open) => self.refuse(*open, refusal),
        }
    }

    /// A group has this leader: reads that another node was asked for go there. That one may be dead, and its link not lost yet. Writes
    /// cannot, for it may have taken them: they are unknown if it does not answer soon.
    fn recall(&self, group: GroupId, leader: NodeId) {
        for open in self.table.recall(group, leader, (self.now)() + DEPOSED_PATIENCE) {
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
        let (expired, left) = self.table.take_expired(now);
        for open in expired {
            self.give_up(open, Refusal::NotLeader(None));
        }
        left + self.parcels.sweep(now)
    }

    /// Ends an open request without an answer: a write that somebody may still apply is `Unknown`.
    fn give_up(&self, open: Open, refusal: Refusal) {
        if let Place::At(silent) = open.place {
            self.view.routes().forget_leader(open.group, silent);
        }
        match (open.place, open.request.kind) {
            (Place::Waiting(refusal), _) => self.refuse(open, refusal),
            (Place::Here | Place::At(_), Kind::Read) => self.refuse(open, refusal),
            (Place::Here | Place::At(_), Kind::Write) => self.deliver(open, Outcome::Unknown),
        }
    }

    /// Ends a request that nobody has taken.
    fn refuse(&self, open: Open, refusal: Refusal) {
        self.deliver(open, Outcome::Refused(refusal));
    }

    fn deliver(&self, open: Open, outcome: Outcome) {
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
mod long_tests;
#[cfg(test)]
mod splits_tests;
#[cfg(test)]
mod tests;
