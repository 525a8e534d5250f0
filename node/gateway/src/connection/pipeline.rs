//! Tracks the commands that one connection has in flight. Decides when each request may be sent, and writes
//! the replies in the order of the commands.
//!
//! # Order
//!
//! The commands take effect in the order in which they arrived. They do so in rounds, and a round begins only when the
//! previous one is answered (see `round`). The commands that have arrived meanwhile share the next round, so the
//! throughput of a pipeline does not depend on the time of a round trip.
//!
//! Only consecutive scripts, and consecutive messages, start without waiting for each other (`task::Class`).
//!
//! A read that finds the pipeline empty has nothing to overtake. It never enters the pipeline if the service can
//! answer it at once (`session/held_reads.rs`).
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
//! continues in that way only during a turn, and so does a read whose answer was discarded (`crate::memory`).

mod rounds;

use super::round::{HeldCommand, JoinLimit, Role};
use super::slot::{ReplyFormat, Slot};
use super::window::{Cost, REQUEST_WEIGHT, Windows};
use crate::clients::client::Client;
use crate::commands::call::Work;
use crate::dispatch::task::Class;
use crate::fairness::long_work::{self, SHORT_BYTES_MAX};
use crate::fairness::workload::WorkloadShare;
use crate::limits::{
    ALLOWANCE_BYTES, CONNECTION_BYTES_MAX, OUTPUT_BYTES_SOFT, PARTS_BITS, PIPELINE_BYTES_MAX,
    PIPELINE_COMMANDS_MAX, RESERVED_VALUE_BYTES_MAX,
};
use crate::memory::{Account, STALLED_AFTER, Turn};
use crate::meters::{ConnectionMeter, TimedCall};
use crate::node::Node;
use crate::protocol::refusal::{invite_retry, is_refusal};
use bytes::{Bytes, BytesMut};
use flotilla_kv::answer::{is_locked, is_wrong_range};
use flotilla_router::service::{Request, Service};
use multiraft::internal::layout::{prefetch, prefetch_end, prefetch_ends};
use multiraft::{AnswerSink, Outcome, Refusal, Ticket};
use rounds::Unanswered;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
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
    slots: VecDeque<Slot>,
    /// The sequence number of the oldest command whose reply has not been written, which is the first in
    /// `slots`.
    first: u64,
    /// The commands that wait for their round, in order.
    held: VecDeque<HeldCommand>,
    /// The sequence numbers of the latest short commands that were waiting together. See [`Self::has_partial_replies`].
    gathered: Range<u64>,
    /// A clone of `Node::sequential_pipelines`, if the commands in `held` were denied a round of programs.
    sequential: Option<Arc<()>>,
    /// The number below which commands take no round of programs, because they were found to be scattered. The
    /// last of them would otherwise seem few enough, although they save just as little and lock as many keys.
    scattered_until: u64,
    /// The version of the route table (`Service::layout`) by which the groups in `held` were last looked up.
    layout: u64,
    /// The class of the tasks in flight. It is `Class::Alone` for a round of requests.
    class: Class,
    /// The total payload size of the unanswered requests and tasks, in bytes.
    bytes: usize,
    /// The requests that are not sent yet because there is no memory for their answers, keyed by request
    /// number.
    waiting: BTreeMap<u64, Unanswered>,
    /// The requests that the next `flush` submits, with their numbers. They already count as in flight.
    outgoing: Vec<(u64, Unanswered)>,
    /// The requests and tasks in flight, keyed by number. A joined request has the number of its first member.
    sent: BTreeMap<u64, Unanswered>,
    /// Whether `waiting` has had a read whose answer was discarded. Its requests are then sent one at a time until it is
    /// empty, because further answers would be discarded too.
    has_discarded: bool,
    /// The number of the read whose answer is never discarded, so that the connection makes progress.
    assured: Option<u64>,
    /// The number of requests and tasks that are outgoing or in flight. Each member of a joined request counts.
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
    /// The part of its timeout that the next request has used up before it entered the pipeline.
    pub(crate) already_waited: Duration,
    /// The commands that are being timed, each with its sequence number.
    timed: VecDeque<(u64, TimedCall)>,
    pub(crate) meter: ConnectionMeter,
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
            already_waited: Duration::ZERO,
            refused_until: 0,
            timeouts: 0,
            burst: 0,
            slots: VecDeque::new(),
            first: 0,
            held: VecDeque::new(),
            gathered: 0..0,
            sequential: None,
            scattered_until: 0,
            layout: node.service.layout(),
            class: Class::Alone,
            bytes: 0,
            waiting: BTreeMap::new(),
            outgoing: Vec::new(),
            sent: BTreeMap::new(),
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

    /// Runs the further commands for the tenant of `node`. The pipeline must be empty.
    pub(crate) fn set_node(&mut self, node: &Arc<Node>) {
        assert!(self.is_empty(), "a waiting task would run for the new tenant");
        self.node = node.clone();
        self.windows.set_share(WorkloadShare::new(node.workload.clone()));
        self.meter.flush();
        self.meter = ConnectionMeter::new(node.options.counters.meters.clone());
    }

    /// Loads the queues that the next command or answer will use into the processor's cache.
    pub(crate) fn prefetch(&self) {
        prefetch_ends(&self.slots);
        prefetch_ends(&self.held);
        prefetch_end(&self.outgoing);
        prefetch(&*self.client);
        prefetch(&*self.sink);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// Returns the sequence numbers of the commands whose replies have not been written.
    pub(crate) fn unwritten(&self) -> Range<u64> {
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
        let coming = self.likely_bytes(self.under_way, self.expected);
        self.memory.set_requests(self.request_bytes());
        self.memory.set(input + self.kept + output, coming);
        self.memory.note_unread(self.unsent > 0);
        self.settle_turn();
        self.meter.flush();
        self.windows.settle(self.unwritten().end, Instant::now);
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
        self.timed.push_back((self.unwritten().end, call));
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

    /// Queues the next command, which needs `work`. A later `flush` starts it.
    pub(crate) fn push(&mut self, format: ReplyFormat, work: Work) {
        let number = self.unwritten().end << PARTS_BITS;
        let role = Role::of(format.spec, &work);
        let is_script = matches!(&work, Work::Task(task) if task.class == Class::Program);
        let (mut slot, start) = Slot::new(format, work);
        if !slot.is_complete() {
            let now = Instant::now();
            let weight = start.weight();
            slot.cost = Cost { weight, is_script };
            slot.queued_at = Some(now);
            self.windows.start(slot.cost, || now);
            self.bytes += start.bytes();
            self.held.push_back(HeldCommand { number, start, role });
        }
        self.burst += 1;
        self.add(slot);
    }

    /// Returns the index in `slots` of the command that request `number` belongs to.
    fn position(&self, number: u64) -> usize {
        let at = (number >> PARTS_BITS)
            .checked_sub(self.first)
            .expect("a slot is kept until all its parts are answered");
        usize::try_from(at).expect("slots are few")
    }

    /// Stores the outcome of request `number` with its command. Returns the requests that follow it, and the
    /// number of the first.
    fn fill(&mut self, number: u64, outcome: Outcome) -> (u64, Vec<Request>) {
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
            let format = slot.format;
            let start = out.len();
            long_work::run(kept > SHORT_BYTES_MAX, || slot.write(out));
            if self.burst == 1 && !has_input {
                // A client that repeats its whole pipeline then repeats no command that has taken effect.
                invite_retry(out, start);
            }
            self.meter.note_reply(format.blame, &out[start..]);
            if format.silent {
                out.truncate(start);
            }
        }
        if self.slots.is_empty() {
            // Replies that needed no request can have made the queue much longer than this.
            self.slots.shrink_to(2 * PIPELINE_COMMANDS_MAX);
        }
        self.unsent = out.len();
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
