//! Tracks the commands that one connection has in flight. Decides when each request may be sent, and writes
//! the replies in the order of the commands.
//!
//! # Order
//!
//! The requests of one connection to one group follow these rules:
//!
//! * A read waits while an earlier write is outstanding, and a write waits while an earlier read is
//!   outstanding.
//! * A write waits for earlier writes to the same key, and a write to several keys is ordered against all
//!   other writes. This is necessary because the service may resend a write after a later one has been
//!   accepted.
//! * A read that is answered before an earlier read of the same key is repeated, so that the client never
//!   sees an older value after a newer one.
//!
//! All other requests, such as a pipeline of reads or of writes to different keys, are sent as soon as the connection has
//! parsed its input, in one batch for each group (see `batch`).
//! Requests to different groups do not wait for each other. Requests that had to wait are joined into one log
//! entry (see `group_order`), so the throughput of a pipeline is limited by the log, whichever keys it uses.
//!
//! A `GET` that finds the pipeline empty has nothing to overtake. It never enters the pipeline if the service can
//! answer it at once (`Call::get`).
//!
//! A transaction over several ranges waits for all earlier commands, and all later commands wait for it. With
//! `resp.strict`, other commands are ordered across keys and groups too (see `lane`).
//!
//! A task also waits for all earlier commands, and all later commands wait for it, except for the tasks that
//! `task::Class` allows to overlap. A write of a collection that would have to wait becomes such a task, so that the
//! writes of a pipeline take effect in few batches even if each is in another range (`program.rs`).
//!
//! The group of a key is looked up once, when its command starts. If keys have moved between groups since the
//! outstanding commands started, the next command waits until all of them are answered. Otherwise two
//! commands on one key could overtake each other.
//!
//! A connection starts only as many commands as can be answered well within their timeout (see `window`).
//!
//! # Timeouts
//!
//! Some clients have one timeout for a whole pipeline, and repeat all of it afterwards. Commands that wait for each other
//! must therefore not time out one after the other. Once a command has timed out, the connection refuses the requests
//! of all commands that it has received by then and not yet sent.
//!
//! # Memory
//!
//! Replies use memory until the client reads them, and requests in flight will need memory for their answers.
//! A read therefore waits until there is space for its largest possible answer, and earlier commands go
//! first. If no request is in flight and the next reply is still incomplete, the first waiting request is
//! sent anyway, because the connection would otherwise deadlock. While the node's memory is tight, a large reply
//! continues in that way only during a turn, and so does a read whose answer was discarded (`flotilla_service::memory`).

mod outgoing;

use super::group_order::{
    Arrival, Claim, GroupOrder, JoinLimit, JoinedRequests, QueuedRequest, ReadyRequests,
};
use super::lane::Lane;
use super::slot::{FollowUp, ReplyFormat, Slot, Start, payload_bytes};
use super::window::{Cost, REQUEST_WEIGHT, Windows};
use crate::client::Client;
use crate::commands::call::Work;
use crate::dispatch::{self, Origin};
use crate::fanout::part::Part;
use crate::limits::{
    ALLOWANCE_BYTES, CONNECTION_BYTES_MAX, JOINED_STRING_WRITES_MAX, OUTPUT_BYTES_SOFT, PARTS_BITS,
    PIPELINE_BYTES_MAX, PIPELINE_COMMANDS_MAX, RESERVED_VALUE_BYTES_MAX,
};
use crate::long_work::{self, SHORT_BYTES_MAX};
use crate::meters::{ConnectionMeter, TimedCall};
use crate::node::Node;
use crate::protocol::refusal::{invite_retry, is_refusal};
use crate::task::{Class, Task};
use crate::workload::WorkloadShare;
use bytes::{Bytes, BytesMut};
use flotilla_kv::answer::{is_locked, is_wrong_range};
use flotilla_service::memory::{Account, STALLED_AFTER, Turn};
use flotilla_service::{Kind, Request, Service, Source};
use multiraft::{AnswerSink, GroupId, Outcome, Refusal, Ticket};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The commands of one connection whose replies have not been written yet. Each command has one `Slot`, which
/// collects its answers.
pub(crate) struct Pipeline {
    node: Arc<Node>,
    service: Arc<dyn Service>,
    client: Arc<Client>,
    sink: Arc<dyn AnswerSink>,
    /// The sink for the reads whose answers may be discarded.
    discarding_sink: Arc<dyn AnswerSink>,
    timeout: Duration,
    /// The sequence number of the first command that did not arrive before the latest timeout.
    refused_until: u64,
    /// The number of commands that have timed out.
    timeouts: u64,
    /// The number of commands that were sent or refused since the connection last had nothing to do.
    burst: usize,
    /// Whether commands on different keys keep their order (`resp.strict`).
    is_strict: bool,
    slots: VecDeque<Slot>,
    /// The sequence number of the oldest command whose reply has not been written, which is the first in
    /// `slots`.
    first: u64,
    orders: BTreeMap<GroupId, GroupOrder>,
    /// The requests in flight that each combine several pipelined requests, keyed by the number of the first
    /// of those.
    joined: BTreeMap<u64, JoinedRequests>,
    /// The version of the route table (`Service::layout`) when the outstanding commands started. `None` if
    /// the table changed while a command was being routed.
    layout: Option<u64>,
    /// The properties that all outstanding commands share.
    lane: Lane,
    /// The number of tasks that have started and are not answered yet. While there is one, `orders` is empty.
    tasks: usize,
    /// The class of the tasks that `tasks` counts.
    task_class: Class,
    /// The number of further writes of strings that may run as programs. See `joins_programs`.
    joining_writes: u8,
    /// The commands that wait for all outstanding commands, because of their lane or because they were routed
    /// with a different version of the route table.
    held: VecDeque<HeldCommand>,
    /// The groups in which a read has ended, so that a parked answer may have become usable.
    unblocked: Vec<GroupId>,
    /// The total payload size of the unanswered requests and tasks, in bytes.
    bytes: usize,
    /// The requests that are not sent yet because there is no memory for their answers, keyed by request
    /// number.
    waiting: BTreeMap<u64, QueuedRequest>,
    /// The requests that the next `flush` submits. They already count as in flight.
    outgoing: Vec<QueuedRequest>,
    /// The members of each batch in flight, keyed by the number of the first one.
    batches: BTreeMap<u64, Vec<QueuedRequest>>,
    /// Whether `waiting` has had a read whose answer was discarded. Its requests are then sent one at a time until it is
    /// empty, because further answers would be discarded too.
    has_discarded: bool,
    /// The number of the read whose answer is never discarded, so that the connection makes progress.
    assured: Option<u64>,
    /// The number of requests that are outgoing or in flight. Each member of a batch counts.
    under_way: usize,
    /// The maximum total size of the answers to the requests in flight, in bytes.
    expected: usize,
    /// The size of the largest recent answer, in bytes. It decays by a sixteenth with each answer.
    usual: usize,
    /// Whether a request whose answer can be large has been answered, so that `usual` is an estimate for the next ones.
    has_usual: bool,
    /// The memory used by the pending commands in `slots` and by the answers that they hold, in bytes.
    kept: usize,
    /// The size of the replies in the output buffer that have not been sent to the client, in bytes.
    unsent: usize,
    /// The number of pending commands that still wait for answers.
    incomplete: usize,
    memory: Account,
    /// The connection's request to continue a large reply although the node's memory is tight.
    turn: Option<Turn>,
    /// The sequence number of the command for whose reply `turn` was requested.
    turn_command: u64,
    windows: Windows,
    join_limit: JoinLimit,
    /// The commands that are being timed, each with its sequence number.
    timed: VecDeque<(u64, TimedCall)>,
    pub(crate) meter: ConnectionMeter,
}

/// A command whose requests wait until all earlier commands are answered.
struct HeldCommand {
    /// The number of the command's first request.
    number: u64,
    start: Start,
    layout: Option<u64>,
    lane: Lane,
}

impl Pipeline {
    pub(crate) fn new(node: &Arc<Node>, client: Arc<Client>, sink: Arc<dyn AnswerSink>) -> Pipeline {
        let memory = Account::open(&node.options.memory, client.wake.clone());
        Pipeline {
            node: node.clone(),
            service: node.service.clone(),
            client,
            sink: memory.sink(sink.clone(), false),
            discarding_sink: memory.sink(sink, true),
            memory,
            turn: None,
            turn_command: 0,
            timeout: node.options.request_timeout,
            refused_until: 0,
            timeouts: 0,
            burst: 0,
            is_strict: node.options.strict,
            slots: VecDeque::new(),
            first: 0,
            orders: BTreeMap::new(),
            joined: BTreeMap::new(),
            layout: None,
            lane: Lane::default(),
            tasks: 0,
            task_class: Class::Alone,
            joining_writes: 0,
            held: VecDeque::new(),
            unblocked: Vec::new(),
            bytes: 0,
            waiting: BTreeMap::new(),
            outgoing: Vec::new(),
            batches: BTreeMap::new(),
            has_discarded: false,
            assured: None,
            under_way: 0,
            expected: 0,
            usual: 0,
            has_usual: false,
            kept: 0,
            unsent: 0,
            incomplete: 0,
            windows: Windows::new(
                node.options.request_timeout,
                WorkloadShare::new(node.workload.clone()),
            ),
            join_limit: JoinLimit::default(),
            timed: VecDeque::new(),
            meter: ConnectionMeter::new(node.options.counters.meters.clone()),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// Returns the sequence numbers of the commands whose replies have not been written.
    pub(crate) fn unwritten(&self) -> std::ops::Range<u64> {
        self.first..self.first + self.slots.len() as u64
    }

    /// Returns `true` if no command waits for an answer.
    pub(crate) fn is_answered(&self) -> bool {
        self.incomplete == 0
    }

    /// Returns the number of commands of the client's current pipeline that were sent or refused. The others, such as
    /// SELECT and the commands inside MULTI, can be repeated without harm.
    pub(crate) fn burst(&self) -> usize {
        self.burst
    }

    /// Records that no command is buffered. If all replies are written too, the next command begins another pipeline.
    pub(crate) fn note_input_empty(&mut self) {
        if self.slots.is_empty() {
            self.burst = 0;
        }
    }

    /// Returns the number of commands that have timed out.
    pub(crate) fn timeouts(&self) -> u64 {
        self.timeouts
    }

    /// Refuses the requests of the command that is queued next, because it arrived before a timeout.
    pub(crate) fn refuse_next(&mut self) {
        self.refused_until = self.unwritten().end + 1;
    }

    /// Answers `ticket` with a refusal if its command arrived before a timeout, and returns it otherwise.
    fn unless_refused(&self, ticket: Ticket) -> Option<Ticket> {
        if ticket.number >> PARTS_BITS >= self.refused_until {
            return Some(ticket);
        }
        ticket.answer(Outcome::Refused(Refusal::Overloaded));
        None
    }

    /// Returns `true` if the connection should not start more commands.
    pub(crate) fn is_full(&self) -> bool {
        self.incomplete >= PIPELINE_COMMANDS_MAX
            || self.bytes >= PIPELINE_BYTES_MAX
            || !self.waiting.is_empty()
            || !self.has_room(1)
            || !self.windows.is_open()
    }

    /// Returns the memory that the commands in flight use, in bytes.
    pub(crate) fn request_bytes(&self) -> usize {
        self.bytes + self.incomplete * REQUEST_WEIGHT
    }

    /// Records how many bytes of replies are in the output buffer.
    pub(crate) fn note_unsent(&mut self, bytes: usize) {
        self.unsent = bytes;
    }

    /// Records that the client has read `bytes` of its output.
    pub(crate) fn note_read(&mut self, bytes: usize) {
        self.memory.note_unread(false);
        if let Some(turn) = &mut self.turn {
            turn.note_transferred(bytes);
        }
    }

    /// Returns `true` if the connection must be closed, because the node's memory for clients is full.
    pub(crate) fn is_evicted(&self) -> bool {
        self.memory.is_closed()
    }

    /// Returns the time at which the connection loses its turn unless its client reads.
    pub(crate) fn turn_deadline(&self) -> Option<tokio::time::Instant> {
        self.turn.as_ref().filter(|_| self.unsent > 0)?.deadline()
    }

    /// Updates the node's memory accounting for this connection, which holds `input` bytes of commands and an output
    /// buffer of `output` bytes, and begins to measure the commands in flight.
    pub(crate) fn settle(&mut self, input: usize, output: usize) {
        let parked: usize = self.orders.values().map(GroupOrder::parked_bytes).sum();
        let coming = self.likely_bytes(self.under_way, self.expected);
        self.memory.set_requests(self.request_bytes());
        self.memory.set(input + self.kept + parked + output, coming);
        self.memory.note_unread(self.unsent > 0);
        self.settle_turn();
        self.meter.flush();
        self.windows
            .settle(self.first + self.slots.len() as u64, Instant::now);
    }

    /// Returns the likely size of the answers to `count` requests, which can have up to `bytes_max`.
    ///
    /// Few answers reach their maximum size, so counting that would make connections wait needlessly. Only the first
    /// requests of a connection count in full, and later ones at the size of recent answers.
    fn likely_bytes(&self, count: usize, bytes_max: usize) -> usize {
        if self.has_usual {
            bytes_max.min(count * self.usual)
        } else {
            bytes_max
        }
    }

    fn is_tight(&self) -> bool {
        self.node.options.memory.is_tight()
    }

    /// Ends the connection's turn if it is no longer needed, if the client has read its reply, or if it reads too slowly.
    fn settle_turn(&mut self) {
        let Some(turn) = &mut self.turn else { return };
        turn.poll();
        let now = tokio::time::Instant::now();
        let is_done = self.first > self.turn_command && self.unsent < ALLOWANCE_BYTES;
        if is_done || !self.is_tight() || self.turn_deadline().is_some_and(|deadline| deadline <= now) {
            self.turn = None;
            // A request may have been waiting for the turn.
            self.client.wake.notify_one();
        }
    }

    fn needs_turn(&self) -> bool {
        (self.has_discarded || self.kept + self.unsent >= ALLOWANCE_BYTES) && self.is_tight()
    }

    /// Returns `true` if the connection may send a request for whose answer it has no room. Requests a turn if only that
    /// can let the connection continue.
    fn may_exceed_room(&mut self) -> bool {
        let is_stuck = self.under_way == 0 && !self.slots.front().is_some_and(Slot::is_complete);
        if !is_stuck || !self.needs_turn() {
            return is_stuck;
        }
        if self.turn.is_some() && self.first > self.turn_command {
            // The next reply waits behind the other connections, once `settle_turn` has ended this turn.
            return false;
        }
        self.turn_command = self.first;
        let queue = &self.node.options.memory.replies;
        let join = || queue.join(&self.client.wake, STALLED_AFTER);
        self.unsent == 0 && self.turn.get_or_insert_with(join).poll()
    }

    /// Returns the memory used for replies in bytes, including the space reserved for requests in flight.
    pub(crate) fn replies(&self) -> usize {
        let unreserved = self
            .usual
            .min(self.node.options.value_bytes_max)
            .saturating_sub(RESERVED_VALUE_BYTES_MAX);
        self.kept + self.expected + self.under_way * unreserved + self.unsent
    }

    fn has_room(&self, bytes: usize) -> bool {
        let likely = self.kept + self.unsent + self.likely_bytes(self.under_way + 1, self.expected + bytes);
        // One client's unread replies must not make memory tight, or it could not finish writing its pipeline.
        let likely_max = if self.is_tight() {
            ALLOWANCE_BYTES
        } else {
            self.node.options.memory.limit() / 8
        };
        self.replies() + bytes <= CONNECTION_BYTES_MAX && likely <= likely_max
    }

    /// Times the command that is queued next, until its reply is written.
    pub(crate) fn time_next(&mut self, call: TimedCall) {
        self.timed.push_back((self.first + self.slots.len() as u64, call));
    }

    /// Queues a reply that is already encoded.
    pub(crate) fn reply(&mut self, format: ReplyFormat, reply: Bytes) {
        self.burst += usize::from(is_refusal(&reply));
        self.add(Slot::ready(format, reply));
    }

    fn add(&mut self, slot: Slot) {
        self.kept += slot.kept();
        self.incomplete += usize::from(!slot.is_complete());
        self.slots.push_back(slot);
    }

    /// Queues the requests of the next command, and sends those that need not wait. `layout` is the version
    /// of the route table (`Service::layout`) from before the command was routed.
    pub(crate) fn push(&mut self, format: ReplyFormat, work: Work, layout: u64) {
        let number = (self.first + self.slots.len() as u64) << PARTS_BITS;
        let lane = Lane::of(&work, self.is_strict);
        let joins_programs = self.joins_programs(&work, lane);
        let is_script = matches!(&work, Work::Task(task) if task.class == Class::Program);
        let (mut slot, start) = match work {
            Work::One(part, shape) if joins_programs => {
                Slot::program(format, self.program(format, part), shape)
            }
            work => Slot::new(format, work),
        };
        if !slot.is_complete() {
            let now = Instant::now();
            let weight = start.weight();
            slot.cost = Cost { weight, is_script };
            slot.queued_at = Some(now);
            self.windows.start(slot.cost, || now);
        }
        self.burst += 1;
        self.add(slot);
        self.bytes += start.bytes();
        let held = HeldCommand {
            number,
            start,
            layout: (self.service.layout() == layout).then_some(layout),
            lane,
        };
        match self.lane_with(&held) {
            Some(lane) if self.held.is_empty() => self.start(held, lane),
            _ => self.held.push_back(held),
        }
    }

    /// Returns `true` if a command is to run as a program, because it could not start now anyway. A few writes of strings
    /// may follow, such as the EXPIRE after each HSET. A long run of them is faster without programs.
    fn joins_programs(&mut self, work: &Work, lane: Lane) -> bool {
        let left = std::mem::take(&mut self.joining_writes);
        let must_wait = || {
            self.tasks > 0
                || !self.held.is_empty()
                || (!self.orders.is_empty() && self.lane.shared_with(lane).is_none())
        };
        self.joining_writes = match work {
            Work::One(part, _) if part.writes_collection() && must_wait() => JOINED_STRING_WRITES_MAX + 1,
            Work::One(part, _) if part.kind == Kind::Write && left > 1 && must_wait() => left - 1,
            _ => 0,
        };
        self.joining_writes > 0
    }

    /// Returns the task that runs `part` as a program.
    fn program(&self, format: ReplyFormat, part: Part) -> Task {
        let origin = self.origin(format, true);
        let request = self.request(part);
        Task::new(Class::Program, request.payload.len(), move |node, ticket| {
            node.runner.submit(dispatch::job(&origin, request, ticket));
        })
    }

    /// Describes a command with this `format`. `is_whole` says whether the answer to its request is its whole reply.
    fn origin(&self, format: ReplyFormat, is_whole: bool) -> Origin {
        Origin {
            source: Source {
                command: format.spec.name,
                client: Some(self.client.clone()),
            },
            client: self.client.id,
            protocol: is_whole.then_some(format.protocol),
        }
    }

    /// Returns the lane that `held` shares with the outstanding commands, or `None` if it must wait for them.
    fn lane_with(&self, held: &HeldCommand) -> Option<Lane> {
        if self.tasks > 0 {
            let overlaps = |task: &Task| task.class == self.task_class && task.class != Class::Alone;
            return matches!(&held.start, Start::Task(task) if overlaps(task)).then_some(held.lane);
        }
        if self.orders.is_empty() {
            return Some(held.lane);
        }
        if matches!(held.start, Start::Task(_)) {
            // A task bypasses the order of a group, even if it writes only to the group of its lane.
            return None;
        }
        let is_routed_alike = held.layout.is_some() && held.layout == self.layout;
        self.lane.shared_with(held.lane).filter(|_| is_routed_alike)
    }

    fn start(&mut self, held: HeldCommand, lane: Lane) {
        self.layout = held.layout;
        self.lane = lane;
        match held.start {
            Start::Request(part) => self.send(held.number, part),
            Start::Requests(parts) => self.send_all(held.number, parts),
            Start::Task(task) => {
                self.tasks += 1;
                self.task_class = task.class;
                self.under_way += 1;
                let sink = self.sink.clone();
                let number = held.number;
                if let Some(ticket) = self.unless_refused(Ticket { sink, number }) {
                    (task.start)(&self.node, ticket);
                }
            }
        }
    }

    fn send_all(&mut self, first: u64, parts: Vec<Part>) {
        for (number, part) in (first..).zip(parts) {
            self.send(number, part);
        }
    }

    fn send_held(&mut self) {
        while let Some(lane) = self.held.front().and_then(|held| self.lane_with(held)) {
            let held = self.held.pop_front().expect("there is a front");
            self.start(held, lane);
        }
    }

    /// Handles the outcome of request `number`, and sends the requests that were waiting for it.
    pub(crate) fn on_answer(&mut self, number: u64, outcome: Outcome) {
        self.memory.receive(&outcome);
        if let Some(members) = self.batches.remove(&number) {
            self.on_batch(members, outcome);
        } else if let Some(joined) = self.joined.remove(&number) {
            self.on_joined(number, joined, outcome);
        } else {
            self.on_single(number, outcome);
        }
        while let Some(group) = self.unblocked.pop() {
            while let Some((number, outcome)) = self.orders.get_mut(&group).and_then(GroupOrder::unpark) {
                self.on_usable(number, outcome);
            }
        }
        self.send_held();
        self.submit_waiting();
    }

    /// Discards the answer to request `number`, and gives that request an unknown outcome.
    pub(crate) fn withhold(&mut self, number: u64, answer: &Outcome) {
        self.memory.receive(answer);
        self.on_answer(number, Outcome::Unknown);
    }

    fn order(&mut self, group: GroupId) -> &mut GroupOrder {
        let order = self.orders.get_mut(&group);
        order.expect("a group with outstanding requests has an entry")
    }

    /// Handles the outcome of a task, or of a request that was not joined. The answer to a read may be unusable, or not yet
    /// usable. See `GroupOrder::arrive`.
    fn on_single(&mut self, number: u64, outcome: Outcome) {
        self.under_way -= 1;
        let slot = &self.slots[self.position(number)];
        if let Some(bytes) = slot.task_bytes() {
            self.tasks -= 1;
            self.bytes -= bytes;
            self.fill(number, outcome);
            return;
        }
        let claim = slot.claim(number);
        if claim.kind == Kind::Write || !matches!(outcome, Outcome::Answered(_)) {
            return self.on_usable(number, outcome);
        }
        if Account::is_discarded(&outcome) {
            self.expected -= claim.answer_bytes;
            let request = self.order(claim.group).request_of(number);
            self.waiting.insert(number, self.repeated(number, request));
            self.has_discarded = true;
            return;
        }
        match self.order(claim.group).arrive(number, outcome) {
            Arrival::Usable(outcome) => self.on_usable(number, outcome),
            Arrival::Parked => {}
            Arrival::Discarded => self.expected -= claim.answer_bytes,
        }
    }

    /// Passes the outcome of request `number` to its command, and sends that command's next requests.
    fn on_usable(&mut self, number: u64, outcome: Outcome) {
        let at = self.position(number);
        let claim = self.slots[at].claim(number);
        self.expected -= claim.answer_bytes;
        self.has_usual |= claim.answer_bytes > 0;
        match self.fill(number, outcome) {
            FollowUp::Request(next) => self.send_follow_up(number, &claim, next),
            FollowUp::Stage(parts) => {
                self.leave(number, &claim);
                self.bytes += payload_bytes(&parts);
                self.send_all(first_of(number), parts);
            }
            FollowUp::None => match self.slots[at].provisional() {
                None => self.leave(number, &claim),
                Some(_) if !self.slots[at].is_complete() => self.order(claim.group).linger(number),
                Some((reading, claims)) => {
                    let is_repeated = reading.is_repeated();
                    let claims = claims.to_vec();
                    self.leave_all(first_of(number), &claims, is_repeated);
                }
            },
        }
    }

    /// Ends all requests of a read over several ranges. If the read was repeated, it may have seen newer
    /// values than the later reads whose answers are parked, so those are repeated too.
    fn leave_all(&mut self, first: u64, claims: &[Claim], is_repeated: bool) {
        for (number, claim) in (first..).zip(claims) {
            if is_repeated {
                self.expected -= self.order(claim.group).discard_parked(number);
            }
            self.leave(number, claim);
        }
    }

    /// Handles the outcome of a request that combines several pipelined requests. Each of those either gets
    /// its own outcome or is queued again.
    fn on_joined(&mut self, number: u64, joined: JoinedRequests, outcome: Outcome) {
        let claim = joined.claim;
        self.under_way -= 1;
        self.expected -= claim.answer_bytes;
        self.has_usual |= claim.answer_bytes > 0;
        let (answered, again) = joined.part(outcome, &mut self.join_limit);
        for (member, outcome) in answered {
            self.bytes -= member.claim.bytes;
            self.fill(member.number, outcome);
        }
        self.order(claim.group).put_back(again);
        self.leave(number, &claim);
    }

    /// Returns the index in `slots` of the command that request `number` belongs to.
    fn position(&self, number: u64) -> usize {
        let at = (number >> PARTS_BITS)
            .checked_sub(self.first)
            .expect("a slot is kept until all its parts are answered");
        usize::try_from(at).expect("slots are few")
    }

    /// Stores the outcome of request `number` with its command. Returns the requests that follow it.
    fn fill(&mut self, number: u64, outcome: Outcome) -> FollowUp {
        let at = self.position(number);
        let slot = &mut self.slots[at];
        let length = match &outcome {
            Outcome::Answered(bytes) => bytes.len(),
            Outcome::Refused(_) | Outcome::Unknown => 0,
        };
        self.usual = length.max(self.usual - self.usual / 16);
        self.windows.note(&outcome);
        // The router gives up a little before the timeout if another attempt would not fit.
        let is_timeout = is_unavailable(&outcome)
            && slot
                .queued_at
                .is_some_and(|at| at.elapsed() >= self.timeout * 3 / 4);
        self.kept -= slot.kept();
        let sequel = slot.on_answer(number, outcome, &*self.service);
        self.kept += slot.kept();
        if slot.is_complete() {
            self.incomplete -= 1;
            self.windows.finish(number >> PARTS_BITS, slot.cost, Instant::now);
            if is_timeout {
                self.refused_until = self.unwritten().end;
                self.timeouts += 1;
            }
        }
        sequel
    }

    /// Sends `next`, the follow-up to the answered request `number`. If both have the same group, kind and
    /// keys, the follow-up keeps the answered request's position among the connection's requests.
    fn send_follow_up(&mut self, number: u64, claim: &Claim, next: Part) {
        let following = Claim::of(&next);
        self.bytes += following.bytes;
        if (following.group, following.kind, following.keys) == (claim.group, claim.kind, claim.keys) {
            self.bytes -= claim.bytes;
            let request = self.request(next);
            let order = self.order(claim.group);
            order.replace(number, &request, following.answer_bytes);
            let discarded = order.discard_parked(number);
            self.expected -= discarded;
            self.submit(self.repeated(number, request));
        } else {
            self.leave(number, claim);
            self.send(number, next);
        }
    }

    /// Writes the completed replies to `out` in order, until `out` reaches `OUTPUT_BYTES_SOFT`. `has_input` says whether
    /// further commands are buffered.
    pub(crate) fn drain(&mut self, out: &mut BytesMut, has_input: bool) {
        if let Some(turn) = self.turn.as_mut().filter(|_| out.is_empty()) {
            // The client has had nothing to read so far.
            turn.extend();
        }
        while out.len() < OUTPUT_BYTES_SOFT && self.slots.front().is_some_and(Slot::is_complete) {
            let slot = self.slots.pop_front().expect("there is a front");
            slot.count_lookups(&self.node.options.counters);
            if let Some(&(_, call)) = self.timed.front().filter(|(sequence, _)| *sequence == self.first) {
                self.timed.pop_front();
                self.meter.end(call);
            }
            self.first += 1;
            let kept = slot.kept();
            self.kept -= kept;
            let name = slot.format.spec.name;
            let start = out.len();
            long_work::run(kept > SHORT_BYTES_MAX, || slot.write(out));
            if self.burst == 1 && !has_input {
                // A client that repeats its whole pipeline then repeats no command that has taken effect.
                invite_retry(out, start);
            }
            self.meter.note_reply(name, &out[start..]);
        }
        if self.slots.is_empty() {
            // Replies that needed no request can have made the queue much longer than this.
            self.slots.shrink_to(2 * PIPELINE_COMMANDS_MAX);
        }
        self.unsent = out.len();
        self.submit_waiting();
    }

    fn request(&self, part: Part) -> Request {
        Request {
            target: part.target,
            kind: part.kind,
            payload: part.payload,
            timeout: self.timeout,
        }
    }

    /// Sends a request, or queues it until the earlier requests that it must not overtake are answered.
    fn send(&mut self, number: u64, part: Part) {
        let claim = Claim::of(&part);
        let waiting = QueuedRequest {
            number,
            claim,
            request: self.request(part),
            // The group is `GroupId::META` if the key's range is not known yet. Such a request is never
            // combined with others, and is routed on its own later.
            joins: self.slots[self.position(number)].is_whole() && claim.group != GroupId::META,
        };
        let order = self.orders.entry(claim.group).or_default();
        if let Some(ready) = order.take(waiting) {
            self.submit(ready);
        }
    }

    /// Lets the next `flush` submit a request, or queues it until there is memory for its answer.
    fn submit(&mut self, next: QueuedRequest) {
        let answer_bytes = next.claim.answer_bytes;
        if answer_bytes > 0 && !(self.waiting.is_empty() && self.has_room(answer_bytes)) {
            self.waiting.insert(next.number, next);
            return;
        }
        self.hand_over(next);
    }

    fn hand_over(&mut self, next: QueuedRequest) {
        self.under_way += 1;
        self.expected += next.claim.answer_bytes;
        self.outgoing.push(next);
    }

    /// Returns the outstanding request `number` in the form in which it is sent again on its own.
    fn repeated(&self, number: u64, request: Request) -> QueuedRequest {
        let claim = self.slots[self.position(number)].claim(number);
        QueuedRequest {
            number,
            claim,
            request,
            joins: false,
        }
    }

    /// Submits the waiting requests whose answers fit into memory. If nothing is in flight and the next reply
    /// is incomplete, submits a request regardless or waits for a turn to do so, to prevent a deadlock.
    fn submit_waiting(&mut self) {
        while let Some((_, next)) = self.waiting.first_key_value() {
            let fits = !self.has_discarded && self.has_room(next.claim.answer_bytes);
            if !fits && !self.may_exceed_room() {
                return;
            }
            if let Some((_, next)) = self.waiting.pop_first() {
                if self.has_discarded || self.turn.as_ref().and_then(Turn::deadline).is_some() {
                    self.assured = Some(next.number);
                }
                self.hand_over(next);
            }
        }
        self.has_discarded = false;
    }

    /// Removes an answered request from the order of its group, and sends that group's requests that can
    /// proceed.
    fn leave(&mut self, number: u64, claim: &Claim) {
        self.bytes -= claim.bytes;
        let order = self
            .orders
            .get_mut(&claim.group)
            .expect("the request was counted");
        order.leave(number, claim);
        if order.has_parked() {
            self.unblocked.push(claim.group);
        }
        let again = order.again();
        let ready = order.next(self.usual, &self.join_limit);
        if order.is_idle() {
            self.orders.remove(&claim.group);
        }
        for (number, request) in again {
            self.submit(self.repeated(number, request));
        }
        self.submit_ready(ready, 0);
    }

    /// Submits requests that need not wait any longer. `recalled` counts the writes at their front that `flush` has
    /// taken back.
    fn submit_ready(&mut self, ready: ReadyRequests, recalled: usize) {
        match ready {
            ReadyRequests::Single(ready) => ready.into_iter().for_each(|next| self.submit(next)),
            ReadyRequests::Joined(members) => {
                let number = members[0].number;
                let joined = JoinedRequests::new(members, recalled);
                let request = joined.request(&*self.service);
                let claim = joined.claim;
                self.joined.insert(number, joined);
                self.submit(QueuedRequest {
                    number,
                    claim,
                    request,
                    joins: false,
                });
            }
        }
    }
}

/// Returns `true` if a request or a task has failed because its range was unreachable, locked or overloaded.
fn is_unavailable(outcome: &Outcome) -> bool {
    match outcome {
        // The answer of a task is its encoded reply.
        Outcome::Answered(answer) => {
            is_locked(answer)
                || is_wrong_range(answer)
                || is_refusal(answer)
                || answer.starts_with(b"-UNKNOWN ")
        }
        Outcome::Refused(_) | Outcome::Unknown => true,
    }
}

/// Returns the number of the first request of the command to which request `number` belongs.
fn first_of(number: u64) -> u64 {
    number >> PARTS_BITS << PARTS_BITS
}
