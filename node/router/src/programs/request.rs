//! The program that consists of one request.

use super::job::{Environment, Job, Limit, Program};
use super::limits::{INLINE_BYTES_MAX, INLINE_COST_MAX, NATIVE_ANSWER_BYTES_MAX};
use crate::memory::Charge;
use crate::service::{Connection, Kind, Request, is_wanted};
use bytes::Bytes;
use flotilla_kv::description::ReadingSteps;
use multiraft::{Outcome, Refusal, Ticket};
use std::time::Instant;

/// Sends a request in another way, because it has exceeded the limits of a program.
pub(crate) type Alternative = Box<dyn FnOnce(Request, Ticket) + Send>;

/// A request that runs as a program, with the answer of its latest run.
struct RequestProgram {
    request: Request,
    connection: Connection,
    ticket: Ticket,
    deadline: Instant,
    alternative: Option<Alternative>,
    answer: Bytes,
    charge: Charge,
}

impl Job {
    /// Returns the job that runs `request` as a program of `connection`, and answers `ticket`.
    pub fn of_request(connection: Connection, mut request: Request, ticket: Ticket) -> Job {
        let keys = request.list_keys().keys().cloned().collect();
        Job::of_listed(connection, request, keys, None, ticket)
    }

    /// Returns the job as [`Self::of_request`] does, for a request whose `keys` are listed already.
    pub(crate) fn of_listed(
        connection: Connection,
        request: Request,
        keys: Vec<Bytes>,
        alternative: Option<Alternative>,
        ticket: Ticket,
    ) -> Job {
        let deadline = Instant::now() + request.timeout;
        Job {
            client: connection.id,
            keys,
            is_read: request.kind == Kind::Read || request.description.reading_steps == ReadingSteps::All,
            deadline,
            program: Box::new(RequestProgram {
                request,
                connection,
                ticket,
                deadline,
                alternative,
                answer: Bytes::new(),
                charge: Charge::default(),
            }),
        }
    }
}

impl Program for RequestProgram {
    fn run(&mut self, environment: &mut Environment<'_, '_>) -> Result<(), Limit> {
        // Release the memory of an earlier run first.
        self.answer = Bytes::new();
        self.charge = Charge::default();
        let mut answer = environment.run(self.request.step())?;
        // A write such as LPOP must not remove a value that its client cannot receive.
        if self.connection.is_native
            && self.request.kind == Kind::Write
            && answer.len() > NATIVE_ANSWER_BYTES_MAX
        {
            return Err(Limit::NativeReply);
        }
        if let Some(render) = self.connection.render {
            answer = render(answer);
        }
        self.charge = environment.charge(answer.len())?;
        self.answer = answer;
        Ok(())
    }

    fn inline_identity(&mut self) -> Option<u64> {
        let is_short = self
            .request
            .estimate
            .is_some_and(|estimate| estimate.cost <= INLINE_COST_MAX);
        // The estimate cannot know that a short request reads a long string.
        let is_small = self.request.payload.len() <= INLINE_BYTES_MAX && !self.request.needs_program;
        (is_short && is_small).then_some(0)
    }

    fn is_wanted(&self) -> bool {
        is_wanted(&self.ticket)
    }

    fn finish(mut self: Box<Self>, result: Result<(), Outcome>) {
        self.charge = Charge::default();
        let Err(outcome) = result else {
            return self.ticket.answer(Outcome::Answered(self.answer));
        };
        self.request.timeout = self.deadline.saturating_duration_since(Instant::now());
        match self.alternative {
            // The program has definitely changed nothing, so the request cannot take effect twice.
            Some(send) if exceeds_a_program(&outcome) && !self.request.timeout.is_zero() => {
                send(self.request, self.ticket);
            }
            _ => self.ticket.answer(outcome),
        }
    }
}

/// Returns `true` if a program has changed nothing because of a limit that a log entry does not have.
fn exceeds_a_program(outcome: &Outcome) -> bool {
    let limits = [Limit::Changes, Limit::Fetched, Limit::Budget, Limit::Overloaded];
    limits.map(Limit::outcome).contains(outcome) || *outcome == Outcome::Refused(Refusal::TooLarge)
}
