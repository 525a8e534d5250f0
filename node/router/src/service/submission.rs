//! A request together with its plan for the outcomes that do not end it.
//!
//! The service itself retries a request only while that is safe without any knowledge of its payload
//! (`requests/retry.rs`). It then passes the outcome to the request's `RetryPlan`, which does one of three things:
//!
//! * It sends another copy of a marked write (`marker.rs`).
//! * It runs the request as a program, if the range has answered `NeedsProgram`.
//! * It answers the caller.
//!
//! The plan is stored in the service's record of the open request, so it needs no allocation and no lock.

use super::marker::{MarkedWrite, Marker, NextStep, Repetition};
use super::{Connection, Request, Source, is_wanted, withdrawable_ticket};
use flotilla_kv::Failure;
use flotilla_kv::answer::failure_in;
use multiraft::{Outcome, Ticket};
use std::sync::Arc;
use std::time::Instant;

/// The runner of the requests whose range has answered `NeedsProgram`.
pub(crate) trait Fallback: Send + Sync {
    /// Runs `request` as a program of `connection`, and answers `ticket`. It must not block or compute for long,
    /// because a worker calls it.
    fn run_request(self: Arc<Self>, connection: Connection, request: Request, ticket: Ticket);
}

/// The ways in which a request may continue after the service's outcome. By default there are none.
#[derive(Default)]
pub(crate) struct RetryPlan {
    marked: Option<MarkedWrite>,
    fallback: Option<(Arc<dyn Fallback>, Connection)>,
    /// The time at which the first copy was submitted, once a copy has ended.
    began: Option<Instant>,
}

impl RetryPlan {
    /// Returns the time at which the first copy was submitted, given that time for the current copy.
    pub(crate) fn began(&mut self, submitted: Instant) -> Instant {
        *self.began.get_or_insert(submitted)
    }

    /// Decides whether another copy follows the one that has ended with `outcome`. `ticket` is the caller's.
    pub(crate) fn next_step(&mut self, outcome: Outcome, ticket: &Ticket) -> NextStep {
        match &mut self.marked {
            Some(write) => write.next_step(outcome, ticket),
            None => NextStep::End(outcome),
        }
    }

    /// Returns `true` if the current attempt must be made even if its caller has withdrawn the request. Only the
    /// substitute's answer shows whether the withdrawn write has taken effect.
    pub(crate) fn sends_substitute(&self) -> bool {
        self.marked.as_ref().is_some_and(MarkedWrite::sends_substitute)
    }
}

/// A request with its caller, and with the plan that may continue it after an outcome.
pub struct Submission {
    pub(crate) source: Source,
    /// The request as it is sent, including any mark.
    pub(crate) request: Request,
    pub(crate) ticket: Ticket,
    pub(crate) plan: RetryPlan,
}

impl Submission {
    /// Returns a submission whose first outcome answers `ticket`.
    pub(crate) fn new(source: Source, request: Request, ticket: Ticket) -> Submission {
        Submission {
            source,
            request,
            ticket,
            plan: RetryPlan::default(),
        }
    }

    /// Gives the write a mark, so that it is repeated if its response is lost.
    pub(crate) fn mark(&mut self, marker: &Arc<Marker>, repetition: Repetition) {
        assert!(self.plan.marked.is_none(), "a write is marked once");
        self.plan.marked = Some(marker.mark(&self.source, &mut self.request, repetition));
    }

    /// Makes `runner` run the request for `connection` if its range answers `NeedsProgram`.
    pub(crate) fn fall_back_to(&mut self, runner: Arc<dyn Fallback>, connection: Connection) {
        self.plan.fallback = Some((runner, connection));
    }

    /// Continues the request after the service has ended it with `outcome`, or answers its caller.
    fn conclude(mut self, outcome: Outcome) {
        let step = self.plan.next_step(outcome, &self.ticket);
        self.proceed(step);
    }

    /// Takes the `step` that [`RetryPlan::next_step`] has returned.
    pub(crate) fn proceed(mut self, step: NextStep) {
        let outcome = match step {
            NextStep::Send(copy) => {
                let service = self
                    .plan
                    .marked
                    .as_ref()
                    .expect("only a marked write has copies")
                    .service();
                self.request = copy;
                return service.submit_with_retries(self);
            }
            NextStep::End(outcome) => outcome,
        };
        // The slot is freed before the caller learns the outcome, so that its next write finds the same slot.
        let request = self.plan.marked.map_or(self.request, MarkedWrite::finish);
        match (self.plan.fallback, &outcome) {
            // The range has changed nothing, and no other copy can take effect, because it gets the same answer.
            (Some((runner, connection)), Outcome::Answered(answer)) if suits_a_program(answer) => {
                runner.run_request(connection, request, self.ticket);
            }
            _ => self.ticket.answer(outcome),
        }
    }

    /// Returns the request with a ticket that concludes it, for a service that keeps no record of open requests.
    pub(super) fn into_attempt(self) -> (Source, Request, Ticket) {
        let source = self.source.clone();
        let request = self.request.clone();
        let caller = self.ticket.clone();
        let is_substitute = self.plan.sends_substitute();
        let is_wanted = move || is_substitute || is_wanted(&caller);
        (
            source,
            request,
            withdrawable_ticket(is_wanted, |outcome| self.conclude(outcome)),
        )
    }
}

/// Returns `true` if a program may succeed where a range has given this `answer`. A range counts a value for each
/// command of a transaction that uses it, and a program counts it once.
fn suits_a_program(answer: &[u8]) -> bool {
    matches!(failure_in(answer), Some(Failure::NeedsProgram | Failure::TooMuch))
}

impl Marker {
    /// Submits a write with a mark. If it is addressed to a group, it must be an `Exec` of commands that name their
    /// keys.
    ///
    /// # Panics
    ///
    /// Panics if `request` is a read.
    pub fn submit(
        self: &Arc<Self>,
        source: Source,
        request: Request,
        repetition: Repetition,
        ticket: Ticket,
    ) {
        let mut submission = Submission::new(source, request, ticket);
        submission.mark(self, repetition);
        self.service.submit_with_retries(submission);
    }
}
