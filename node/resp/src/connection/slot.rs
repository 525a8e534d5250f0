//! Collects the answers to one pending command of a pipeline, and writes its reply.

use super::group_order::Claim;
use super::window::{Cost, REQUEST_WEIGHT};
use crate::commands::call::Work;
use crate::fanout::exec::Exec;
use crate::fanout::gather::Gather;
use crate::fanout::part::{NextAction, Part};
use crate::fanout::reading::MultiKeyRead;
use crate::limits::{PARTS_MAX, PIPELINE_BYTES_MAX};
use crate::node::RespCounters;
use crate::protocol::reply::{Protocol, Reply};
use crate::protocol::shape::{Shape, refusal_text, write_outcome};
use crate::protocol::spec::Spec;
use crate::task::Task;
use bytes::{Bytes, BytesMut};
use flotilla_kv::growth::growth;
use flotilla_service::{Kind, Service};
use multiraft::Outcome;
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
}

/// A command whose reply has not been written.
pub(crate) struct Slot {
    pub(crate) format: ReplyFormat,
    /// The work that the command adds to the windows of its connection until it is complete.
    pub(crate) cost: Cost,
    /// The time at which the command was queued, unless its reply was ready then.
    pub(crate) queued_at: Option<Instant>,
    state: State,
}

enum State {
    Ready(Bytes),
    One(Claim, Shape),
    Answered(Shape, Outcome),
    Many(Box<MultiStep>),
    /// A task that has not been answered, with its size in bytes.
    Task(usize),
    /// A request that runs as a program and has not been answered, with its size in bytes.
    Program(usize, Shape),
}

/// A command with several requests, or with several steps.
struct MultiStep {
    /// The claim of the latest request of each part.
    parts: Vec<Claim>,
    /// The number of parts that are not complete.
    outstanding: usize,
    collector: Collector,
}

enum Collector {
    Gather(Box<Gather>),
    Exec(Box<Exec>),
}

/// The first action of a command.
pub(crate) enum Start {
    /// The command sends this request.
    Request(Part),
    /// The command sends these requests.
    Requests(Vec<Part>),
    /// The command starts this task.
    Task(Task),
}

impl Start {
    /// Returns the weight of the requests or the task in a window.
    pub(crate) fn weight(&self) -> usize {
        let weight = |part: &Part| {
            let grows = match (part.estimate, part.kind) {
                (Some(estimate), _) => estimate.growth,
                (None, Kind::Read) => 0,
                (None, Kind::Write) => growth(&part.payload),
            };
            REQUEST_WEIGHT
                + part
                    .payload
                    .len()
                    .max(grows.min(PIPELINE_BYTES_MAX as u64) as usize)
        };
        match self {
            Start::Request(part) => weight(part),
            Start::Requests(parts) => parts.iter().map(weight).sum(),
            Start::Task(task) => REQUEST_WEIGHT + task.bytes,
        }
    }

    /// Returns the memory that the requests or the task hold, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Start::Request(part) => part.payload.len(),
            Start::Requests(parts) => payload_bytes(parts),
            Start::Task(task) => task.bytes,
        }
    }
}

/// Returns the total size of the requests `parts`, in bytes.
pub(crate) fn payload_bytes(parts: &[Part]) -> usize {
    parts.iter().map(|part| part.payload.len()).sum()
}

/// The requests that follow an answer.
pub(crate) enum FollowUp {
    /// The answered part is complete.
    None,
    /// The answered part continues with this request.
    Request(Part),
    /// All parts of an EXEC's stage are complete, and the next stage has these parts.
    Stage(Vec<Part>),
}

impl MultiStep {
    fn begin(&mut self, parts: &[Part]) {
        assert!(parts.len() <= PARTS_MAX, "{} parts", parts.len());
        self.parts = parts.iter().map(Claim::of).collect();
        self.outstanding = parts.len();
    }

    fn on_answer(&mut self, part: usize, outcome: Outcome, service: &dyn Service) -> FollowUp {
        let next = match &mut self.collector {
            Collector::Gather(gather) => gather.take(part, outcome, service),
            Collector::Exec(exec) => exec.take(part, outcome, service),
        };
        if let NextAction::More(next) = next {
            self.parts[part] = Claim::of(&next);
            return FollowUp::Request(next);
        }
        self.outstanding -= 1;
        let stage = match &mut self.collector {
            Collector::Exec(exec) if self.outstanding == 0 => exec.next_stage(),
            _ => Vec::new(),
        };
        if stage.is_empty() {
            return FollowUp::None;
        }
        self.begin(&stage);
        FollowUp::Stage(stage)
    }
}

/// Returns the index of request `number` among the requests of its command.
fn part_of(number: u64) -> usize {
    usize::try_from(number).expect("64 bits") & (PARTS_MAX - 1)
}

/// The memory that a pending command uses in addition to its answers, in bytes.
const SLOT_BYTES: usize = size_of::<Slot>();

impl Slot {
    fn of(format: ReplyFormat, state: State) -> Slot {
        Slot {
            format,
            cost: Cost::default(),
            queued_at: None,
            state,
        }
    }

    /// Returns the slot of a command whose reply is already encoded.
    pub(crate) fn ready(format: ReplyFormat, reply: Bytes) -> Slot {
        let state = State::Ready(reply);
        Slot::of(format, state)
    }

    /// Returns the slot of a command that needs `work`, and the way to start that command.
    pub(crate) fn new(format: ReplyFormat, work: Work) -> (Slot, Start) {
        let (parts, collector) = match work {
            Work::One(part, shape) => {
                let state = State::One(Claim::of(&part), shape);
                return (Slot::of(format, state), Start::Request(part));
            }
            Work::Many(mut parts, mut gather) => {
                gather.cut(&mut parts);
                (parts, Collector::Gather(Box::new(gather)))
            }
            Work::Exec(parts, exec) => (parts, Collector::Exec(exec)),
            Work::Publish(_) | Work::Routine(_) => unreachable!("only a queued command returns these"),
            Work::Task(task) => {
                let state = State::Task(task.bytes);
                return (Slot::of(format, state), Start::Task(task));
            }
        };
        let mut many = Box::new(MultiStep {
            parts: Vec::new(),
            outstanding: 0,
            collector,
        });
        many.begin(&parts);
        let state = State::Many(many);
        (Slot::of(format, state), Start::Requests(parts))
    }

    /// Returns the slot of a command whose only request runs as the program that `task` starts.
    pub(crate) fn program(format: ReplyFormat, task: Task, shape: Shape) -> (Slot, Start) {
        let state = State::Program(task.bytes, shape);
        (Slot::of(format, state), Start::Task(task))
    }

    /// Returns the size of the command in bytes if it is a task that has not been answered.
    pub(crate) fn task_bytes(&self) -> Option<usize> {
        match self.state {
            State::Task(bytes) | State::Program(bytes, _) => Some(bytes),
            _ => None,
        }
    }

    /// Returns the memory that this pending command and its answers use, in bytes.
    pub(crate) fn kept(&self) -> usize {
        SLOT_BYTES
            + match &self.state {
                State::Ready(bytes) | State::Answered(_, Outcome::Answered(bytes)) => bytes.len(),
                State::Many(many) => match &many.collector {
                    Collector::Gather(gather) => gather.kept() + gather.state_bytes(),
                    Collector::Exec(exec) => exec.kept(),
                },
                State::One(..) | State::Answered(..) | State::Task(_) | State::Program(..) => 0,
            }
    }

    /// Returns the ordering properties of the outstanding request `number`.
    pub(crate) fn claim(&self, number: u64) -> Claim {
        match &self.state {
            State::One(claim, _) => *claim,
            State::Many(many) => many.parts[part_of(number)],
            State::Ready(_) | State::Answered(..) => panic!("request {number} was answered twice"),
            State::Task(_) | State::Program(..) => {
                unreachable!("a task sends no request through the pipeline")
            }
        }
    }

    /// Returns `true` if the command has only one request, which has not been answered.
    pub(crate) fn is_whole(&self) -> bool {
        matches!(self.state, State::One(..))
    }

    /// Returns the state and the claims of a read that may be repeated after some of its ranges have answered.
    pub(crate) fn provisional(&self) -> Option<(&MultiKeyRead, &[Claim])> {
        let State::Many(many) = &self.state else {
            return None;
        };
        let Collector::Gather(gather) = &many.collector else {
            return None;
        };
        let reading = gather.reading().filter(|reading| reading.is_provisional())?;
        Some((reading, &many.parts))
    }

    /// Stores the outcome of request `number`, and returns the requests that follow it.
    pub(crate) fn on_answer(&mut self, number: u64, outcome: Outcome, service: &dyn Service) -> FollowUp {
        if let State::Many(many) = &mut self.state {
            return many.on_answer(part_of(number), outcome, service);
        }
        match std::mem::replace(&mut self.state, State::Ready(Bytes::new())) {
            State::One(_, shape) | State::Program(_, shape) => self.state = State::Answered(shape, outcome),
            State::Task(_) => self.state = State::Ready(self.task_reply(outcome)),
            _ => panic!("request {number} was answered twice"),
        }
        FollowUp::None
    }

    /// Returns the encoded reply of a task that has ended with `outcome`.
    fn task_reply(&self, outcome: Outcome) -> Bytes {
        if let Outcome::Answered(reply) = outcome {
            return reply;
        }
        let mut out = BytesMut::new();
        let mut reply = Reply {
            out: &mut out,
            protocol: self.format.protocol,
        };
        reply.error(refusal_text(&outcome));
        out.freeze()
    }

    pub(crate) fn is_complete(&self) -> bool {
        match &self.state {
            State::Ready(_) | State::Answered(..) => true,
            State::One(..) | State::Task(_) | State::Program(..) => false,
            State::Many(many) => many.outstanding == 0,
        }
    }

    /// Counts the hits and the misses of a complete GET or MGET.
    pub(crate) fn count_lookups(&self, counters: &RespCounters) {
        match (self.format.spec.name, &self.state) {
            ("get", State::Answered(_, Outcome::Answered(answer))) => counters.looked_up(answer),
            ("mget", State::Many(many)) => {
                if let Collector::Gather(gather) = &many.collector
                    && let Some(reading) = gather.reading()
                    && gather.error(self.format.spec).is_none()
                {
                    for (counter, keys) in counters.lookups.iter().zip(reading.misses_and_hits()) {
                        counter.fetch_add(keys as u64, Ordering::Relaxed);
                    }
                }
            }
            _ => {}
        }
    }

    pub(crate) fn write(self, out: &mut BytesMut) {
        if self.format.silent {
            return;
        }
        let mut reply = Reply {
            out,
            protocol: self.format.protocol,
        };
        match self.state {
            State::Ready(bytes) => reply.out.extend_from_slice(&bytes),
            State::Answered(shape, outcome) => write_outcome(&mut reply, self.format.spec, &shape, outcome),
            State::Many(many) => match many.collector {
                Collector::Gather(gather) => gather.write(&mut reply, self.format.spec),
                Collector::Exec(exec) => exec.write(&mut reply),
            },
            State::One(..) | State::Task(_) | State::Program(..) => {
                unreachable!("only complete slots are written")
            }
        }
    }
}
