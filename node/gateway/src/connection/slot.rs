//! Collects the answers to one pending command of a pipeline, and writes its reply.

use super::window::{Cost, REQUEST_WEIGHT};
use crate::commands::call::Work;
use crate::dispatch::task::Task;
use crate::fanout::exec::Exec;
use crate::fanout::gather::Gather;
use crate::fanout::part::payload_bytes;
use crate::limits::{PARTS_MAX, PIPELINE_BYTES_MAX};
use crate::meters::Blame;
use crate::node::RespCounters;
use crate::protocol::reply::{Protocol, Reply};
use crate::protocol::shape::{Shape, refusal_text, write_outcome};
use crate::protocol::spec::Spec;
use bytes::{Bytes, BytesMut};
use flotilla_kv::growth::growth;
use flotilla_router::service::{Kind, Request, Service};
use multiraft::Outcome;
use smallvec::SmallVec;
use std::sync::atomic::Ordering;
use std::time::Instant;

/// The settings that determine how the reply to a command is written.
#[derive(Clone, Copy)]
pub(crate) struct ReplyFormat {
    /// The command that is being replied to.
    pub(crate) spec: &'static Spec,
    /// The protocol version of the reply.
    pub(crate) protocol: Protocol,
    /// Whether CLIENT REPLY suppresses the reply.
    pub(crate) silent: bool,
    /// The way in which an error counts.
    pub(crate) blame: Blame,
}

/// A command whose reply has not been written.
pub(crate) struct Slot {
    pub(crate) format: ReplyFormat,
    /// The work that the command adds to the windows of its connection until it is complete.
    pub(crate) cost: Cost,
    /// The time at which the command was queued, unless its reply was ready then.
    pub(crate) queued_at: Option<Instant>,
    /// The number of parts of the current stage that are not complete. A task counts as one part.
    outstanding: usize,
    state: State,
}

enum State {
    Ready(Bytes),
    One(Shape),
    Answered(Shape, Outcome),
    Gather(Box<Gather>),
    Exec(Box<Exec>),
    /// A task that has not been answered.
    Task,
}

/// The first action of a command.
pub(crate) enum Start {
    /// The command sends these requests. Most commands have one, which needs no allocation.
    Requests(SmallVec<Request, 1>),
    /// The command starts this task.
    Task(Task),
}

impl Start {
    /// Returns the requests. A task has none.
    pub(crate) fn parts(&self) -> &[Request] {
        match self {
            Start::Requests(parts) => parts,
            Start::Task(_) => &[],
        }
    }

    /// Returns the weight of the requests or the task in a window.
    pub(crate) fn weight(&self) -> usize {
        let weight = |part: &Request| {
            let grows = match (part.estimate, part.kind) {
                (Some(estimate), _) => estimate.growth,
                (None, Kind::Read) => 0,
                (None, Kind::Write) => growth(&part.payload),
            };
            let grows = grows.min(PIPELINE_BYTES_MAX as u64) as usize;
            REQUEST_WEIGHT + part.payload.len().max(grows)
        };
        match self {
            Start::Task(task) => REQUEST_WEIGHT + task.bytes,
            Start::Requests(parts) => parts.iter().map(weight).sum(),
        }
    }

    /// Returns the memory that the requests or the task hold, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Start::Task(task) => task.bytes,
            Start::Requests(parts) => payload_bytes(parts),
        }
    }
}

/// The memory that a pending command uses in addition to its answers, in bytes.
const SLOT_BYTES: usize = size_of::<Slot>();

impl Slot {
    fn of(format: ReplyFormat, state: State, outstanding: usize) -> Slot {
        Slot {
            format,
            cost: Cost::default(),
            queued_at: None,
            outstanding,
            state,
        }
    }

    /// Returns the slot of a command whose reply is already encoded.
    pub(crate) fn ready(format: ReplyFormat, reply: Bytes) -> Slot {
        Slot::of(format, State::Ready(reply), 0)
    }

    /// Returns the slot of a command that needs `work`, and the way to start that command.
    pub(crate) fn new(format: ReplyFormat, work: Work) -> (Slot, Start) {
        let (state, parts) = match work {
            Work::One(part, shape) => (State::One(shape), SmallVec::from([part])),
            Work::Many(parts, gather) => (State::Gather(Box::new(gather)), parts.into()),
            Work::Exec(parts, exec) => (State::Exec(exec), parts.into()),
            Work::Task(task) => return (Slot::of(format, State::Task, 1), Start::Task(task)),
            Work::Publish(_) | Work::Routine(_) => unreachable!("only a queued command returns these"),
        };
        let mut slot = Slot::of(format, state, 0);
        slot.begin_stage(&parts);
        (slot, Start::Requests(parts))
    }

    fn begin_stage(&mut self, parts: &[Request]) {
        // The number of a request has only `PARTS_BITS` bits for the index of its part.
        assert!(parts.len() <= PARTS_MAX, "{} parts", parts.len());
        self.outstanding = parts.len();
    }

    /// Returns the memory that this pending command and its answers use, in bytes.
    pub(crate) fn kept(&self) -> usize {
        SLOT_BYTES
            + match &self.state {
                State::Ready(bytes) | State::Answered(_, Outcome::Answered(bytes)) => bytes.len(),
                State::Gather(gather) => gather.kept() + gather.state_bytes(),
                State::Exec(exec) => exec.kept(),
                State::One(..) | State::Answered(..) | State::Task => 0,
            }
    }

    /// Returns `true` if the command has only one request, which has not been answered.
    pub(crate) fn is_whole(&self) -> bool {
        matches!(self.state, State::One(..))
    }

    /// Returns the new requests of an MGET or EXISTS whose first ones have not shown one moment.
    pub(crate) fn read_again(&mut self, service: &dyn Service) -> Vec<Request> {
        let State::Gather(gather) = &mut self.state else {
            unreachable!("only a read of several keys has several joined requests");
        };
        let parts = gather.read_again(service);
        self.begin_stage(&parts);
        parts
    }

    /// Stores the outcome of request `number`. Returns the requests that follow it, and the number of the first. They
    /// either continue the answered part, or are the next stage of the command.
    pub(crate) fn on_answer(
        &mut self,
        number: u64,
        outcome: Outcome,
        service: &dyn Service,
    ) -> (u64, Vec<Request>) {
        let part = number % PARTS_MAX as u64;
        let next = match &mut self.state {
            State::Gather(gather) => gather.take(part as usize, outcome, service),
            State::Exec(exec) => exec.take(part as usize, outcome, service),
            _ => {
                self.state = match std::mem::replace(&mut self.state, State::Task) {
                    State::One(shape) => State::Answered(shape, outcome),
                    State::Task => State::Ready(self.task_reply(outcome)),
                    _ => panic!("request {number} was answered twice"),
                };
                None
            }
        };
        if let Some(next) = next {
            return (number, vec![next]);
        }
        self.outstanding -= 1;
        if self.outstanding > 0 {
            return (number, Vec::new());
        }
        let stage = match &mut self.state {
            State::Gather(gather) => gather.next_stage(service),
            State::Exec(exec) => exec.next_stage(),
            _ => Vec::new(),
        };
        self.begin_stage(&stage);
        (number - part, stage)
    }

    /// Returns the encoded reply of a task that has ended with `outcome`.
    fn task_reply(&self, outcome: Outcome) -> Bytes {
        if let Outcome::Answered(reply) = outcome {
            return reply;
        }
        let protocol = self.format.protocol;
        protocol.encode(|reply| reply.error(refusal_text(&outcome)))
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.outstanding == 0
    }

    /// Counts the hits and the misses of a complete GET or MGET.
    pub(crate) fn count_lookups(&self, counters: &RespCounters) {
        match (self.format.spec.name, &self.state) {
            ("get", State::Answered(_, Outcome::Answered(answer))) => counters.looked_up(answer),
            ("mget", State::Gather(gather)) if gather.error(self.format.spec).is_none() => {
                let reading = gather.reading().expect("an MGET reads keys");
                for (counter, keys) in counters.lookups.iter().zip(reading.misses_and_hits()) {
                    counter.fetch_add(keys as u64, Ordering::Relaxed);
                }
            }
            _ => {}
        }
    }

    /// Writes the reply, even if it is silent, because its errors must be counted.
    pub(crate) fn write(self, out: &mut BytesMut) {
        let mut reply = Reply::new(out, self.format.protocol);
        match self.state {
            State::Ready(bytes) => reply.out.extend_from_slice(&bytes),
            State::Answered(shape, outcome) => write_outcome(&mut reply, self.format.spec, &shape, outcome),
            State::Gather(gather) => gather.write(&mut reply, self.format.spec),
            State::Exec(exec) => exec.write(&mut reply),
            State::One(..) | State::Task => unreachable!("only complete slots are written"),
        }
    }
}
