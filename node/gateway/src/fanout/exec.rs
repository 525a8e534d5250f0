//! Runs the requests of an EXEC, and builds its reply.
//!
//! The commands that name keys are the steps of one request, the *atomic part*. Commands that involve all
//! ranges, such as KEYS and FLUSHDB, cannot be steps. They are *separate*: each runs alone, before or after
//! the atomic part, and is not isolated from other clients. The atomic part and each separate command are
//! one *stage*, and a stage starts when the previous one is complete.
//!
//! If the separate commands can be steps after all, the EXEC first tries one request for everything (`commands/isolation.rs`).
//!
//! An error that invites a retry, such as `-TRYAGAIN`, is returned only if no stage has changed anything.

use super::gather::Gather;
use super::reading::TOO_LONG;
use crate::limits::GATHERED_BYTES_MAX;
use crate::meters::TransactionMeter;
use crate::protocol::reply::{Refused, Reply};
use crate::protocol::shape::{Shape, failure_text, refusal_text, unreadable_text, write_answer};
use crate::protocol::spec::Spec;
use bytes::Bytes;
use flotilla_kv::{Answer, Failure, Tree};
use flotilla_router::service::{Request, Service};
use multiraft::Outcome;
use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};

/// The reply to one queued command of a transaction, or the state needed to build it.
pub(crate) enum StepReply {
    /// The encoded reply of a command that needs no request.
    Ready(Bytes),
    /// A step of the atomic part that has no answer yet.
    Shaped(&'static Spec, Shape),
    /// A step of the atomic part, with its answer.
    Answered(&'static Spec, Shape, Answer),
    /// A step of the atomic part whose answer covers several keys.
    Gathered(&'static Spec, Gather),
    /// A script or a PUBLISH whose reply has not been supplied yet.
    Awaited,
    /// A command that runs before or after the atomic part.
    Separate(&'static Spec, Gather),
    /// The error of a command that was rejected, or that failed after the atomic part.
    Failed(Refused),
}

/// The requests that an EXEC sends at the same time.
pub(crate) struct Stage {
    pub(crate) kind: StageKind,
    pub(crate) parts: Vec<Request>,
}

/// The commands that a stage runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum StageKind {
    /// All commands, in one request. The later stages run only if its range rejects that request.
    Isolated,
    /// The commands of the atomic part.
    Atomic,
    /// The separate command with this index in the transaction.
    Separate(usize),
}

/// The reason why an EXEC does not reply with the replies of its commands.
enum Abort {
    /// A watched key has changed.
    Void,
    /// The transaction failed, and changed nothing.
    Rejected(Refused),
    /// The transaction may have taken effect.
    Unknown(Refused),
}

/// The state of one EXEC command.
pub(crate) struct Exec {
    spec: &'static Spec,
    steps: Vec<StepReply>,
    /// The stages that have not started.
    stages: VecDeque<Stage>,
    /// The stage in flight, if there is one.
    running: Option<StageKind>,
    abort: Option<Abort>,
    /// Whether a separate command has deleted keys.
    has_flushed: bool,
    /// Whether the atomic part has taken effect.
    is_committed: bool,
    /// The size of the gateway's own replies and of the answers of the completed stages, in bytes.
    bytes: usize,
    /// Set when the EXEC is complete, to `false` if its commands were certainly not executed.
    pub(crate) was_executed: Arc<OnceLock<bool>>,
    /// The meters of the commands, which count when their replies are written.
    pub(crate) meter: Option<TransactionMeter>,
}

const FLUSHED_ONLY: &str = "UNKNOWN the transaction failed after its FLUSHDB or FLUSHALL had deleted keys: its \
     other writes have not taken effect";

/// Returns `true` if the request for all commands has changed nothing, for a reason that the stages may not have.
fn needs_stages(outcome: &Outcome) -> bool {
    // Programs and transactions across ranges reject a span as undecodable.
    let failures = [
        Failure::Undecodable,
        Failure::TooMuch,
        Failure::AnswerTooLong,
        Failure::Loading,
    ];
    matches!(outcome, Outcome::Answered(answer) if failures.iter().any(|failure| Answer::Failed(*failure).encode() == answer))
}

impl Exec {
    /// Returns the state of an EXEC whose first stage has not started. `bytes` is the size of its `Ready` replies.
    pub(crate) fn new(
        spec: &'static Spec,
        steps: Vec<StepReply>,
        stages: VecDeque<Stage>,
        bytes: usize,
    ) -> Exec {
        Exec {
            spec,
            steps,
            stages,
            running: None,
            abort: None,
            has_flushed: false,
            is_committed: false,
            bytes,
            was_executed: Arc::default(),
            meter: None,
        }
    }

    /// Completes the current stage, and returns the requests of the next. Returns none if the EXEC is complete.
    pub(crate) fn next_stage(&mut self) -> Vec<Request> {
        if let Some(StageKind::Separate(at)) = self.running.take() {
            self.complete_separate(at);
        }
        match self.stages.pop_front() {
            Some(stage) if self.abort.is_none() => {
                self.running = Some(stage.kind);
                stage.parts
            }
            _ => {
                let is_possible = matches!(self.abort, None | Some(Abort::Unknown(_)));
                self.was_executed.get_or_init(|| is_possible);
                Vec::new()
            }
        }
    }

    fn complete_separate(&mut self, at: usize) {
        let StepReply::Separate(spec, gather) = &self.steps[at] else {
            unreachable!("the stage of a separate command names that command");
        };
        let is_too_long = self.bytes + gather.kept() > GATHERED_BYTES_MAX;
        match gather.error(spec).or(is_too_long.then(|| TOO_LONG.into())) {
            None => {
                self.bytes += gather.kept();
                self.has_flushed |= spec.flags.contains(&"write");
            }
            Some(error) if self.is_committed => {
                let name = spec.name.to_uppercase();
                let before = format!("ERR the transaction took effect, but its {name} failed (");
                self.steps[at] = StepReply::Failed(Refused::quoting(&before, &error.0, ")"));
            }
            Some(error) => self.reject(error),
        }
    }

    /// Ends the EXEC because a stage has failed before the atomic part took effect.
    fn reject(&mut self, error: Refused) {
        self.abort = Some(if self.has_flushed {
            Abort::Unknown(FLUSHED_ONLY.into())
        } else {
            Abort::Rejected(error)
        });
    }

    /// Handles the outcome of the current stage's request with index `part`, and returns the follow-up
    /// request, if any.
    pub(crate) fn take(&mut self, part: usize, outcome: Outcome, service: &dyn Service) -> Option<Request> {
        if let Some(StageKind::Separate(at)) = self.running
            && let StepReply::Separate(_, gather) = &mut self.steps[at]
        {
            return gather.take(part, outcome, service);
        }
        if self.running == Some(StageKind::Isolated) {
            if needs_stages(&outcome) {
                return None;
            }
            self.join_stages();
        }
        match outcome {
            Outcome::Answered(bytes) => {
                self.bytes += bytes.len();
                match Answer::decode(bytes) {
                    Some(Answer::Many(answers)) => self.take_answers(answers, service),
                    Some(Answer::Nil) => self.abort = Some(Abort::Void),
                    Some(Answer::Failed(failure)) => self.reject(failure_text(failure, self.spec)),
                    Some(Answer::Tree(Tree::Error(text))) => self.reject(Refused(text.to_vec().into())),
                    _ => self.abort = Some(Abort::Unknown(unreadable_text(self.spec).into())),
                }
            }
            Outcome::Refused(_) => self.reject(refusal_text(&outcome).into()),
            Outcome::Unknown => self.abort = Some(Abort::Unknown(refusal_text(&outcome).into())),
        }
        None
    }

    /// Turns the separate commands into steps, because one request has run all commands.
    fn join_stages(&mut self) {
        self.stages.clear();
        let join = |step| match step {
            StepReply::Separate(spec, gather) => StepReply::Gathered(spec, gather),
            other => other,
        };
        self.steps = std::mem::take(&mut self.steps).into_iter().map(join).collect();
    }

    /// Assigns `answers` to the steps of the atomic part in order.
    pub(crate) fn take_answers(&mut self, answers: Vec<Answer>, service: &dyn Service) {
        self.is_committed = true;
        let mut answers = answers.into_iter();
        let mut next = || answers.next().expect("each step has one answer");
        for step in &mut self.steps {
            match step {
                StepReply::Ready(_) | StepReply::Awaited | StepReply::Separate(..) | StepReply::Failed(_) => {
                }
                StepReply::Shaped(spec, shape) => *step = StepReply::Answered(spec, shape.clone(), next()),
                // One answer completes the command, because a step reads all its keys at once.
                StepReply::Gathered(_, gather) => drop(gather.take_answer(0, next(), service)),
                StepReply::Answered(..) => unreachable!("answers come once"),
            }
        }
    }

    /// Stores the encoded reply of the `Awaited` command at index `at`.
    pub(crate) fn supply(&mut self, at: usize, reply: Bytes) {
        self.steps[at] = StepReply::Ready(reply);
    }

    /// Returns `true` if the atomic part has failed, or has taken effect and no reply is awaited.
    pub(crate) fn is_decided(&self) -> bool {
        let is_awaited = |step: &StepReply| matches!(step, StepReply::Awaited);
        self.abort.is_some() || (self.is_committed && !self.steps.iter().any(is_awaited))
    }

    /// Returns the size of the answers that are held for the reply, in bytes.
    pub(crate) fn kept(&self) -> usize {
        match self.running {
            Some(StageKind::Separate(at)) if let StepReply::Separate(_, gather) = &self.steps[at] => {
                self.bytes + gather.kept()
            }
            _ => self.bytes,
        }
    }

    pub(crate) fn write(self, reply: &mut Reply<'_>) {
        match self.abort {
            Some(Abort::Void) => return reply.null_array(),
            Some(Abort::Rejected(error) | Abort::Unknown(error)) => return reply.error(&error.0),
            None => reply.array(self.steps.len()),
        }
        for (at, step) in self.steps.into_iter().enumerate() {
            let start = reply.out.len();
            match step {
                StepReply::Ready(bytes) => reply.out.extend_from_slice(&bytes),
                StepReply::Answered(spec, shape, answer) => write_answer(reply, spec, &shape, &answer),
                StepReply::Gathered(spec, gather) | StepReply::Separate(spec, gather) => {
                    gather.write(reply, spec);
                }
                StepReply::Failed(error) => reply.error(&error.0),
                StepReply::Shaped(..) | StepReply::Awaited => {
                    unreachable!("written once all steps are answered")
                }
            }
            if let Some(meter) = &self.meter {
                meter.count_step(at, &reply.out[start..]);
            }
        }
    }
}
