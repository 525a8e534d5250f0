//! Runs a request as a program if it would hold the worker of its range for too long (`flotilla_kv::cost`).
//!
//! A program has limits that a single log entry lacks. A request that exceeds them is sent to its range after all if
//! it has time left.

use crate::dispatch::{self, Origin, step_of};
use crate::node::Node;
use crate::program::{Environment, Limit, Program};
use crate::{large_read, long_work};
use flotilla_kv::cost::{is_cheaper_as_program, is_too_costly};
use flotilla_kv::limits::TRANSACTION_KEYS_MAX;
use flotilla_kv::program::{Involvement, involvement};
use flotilla_service::journal::Journal;
use flotilla_service::{Kind, Request};
use multiraft::{Outcome, Refusal, Ticket};
use std::sync::Arc;
use std::time::Instant;

/// Returns `true` if `request` needs a program for its keyspace events. The ranges of a transaction only
/// install its results, and do not know its commands.
pub(crate) fn has_events(node: &Node, request: &Request) -> bool {
    request.kind == Kind::Write
        && node.service.journal().is_some_and(Journal::wants_events)
        && dispatch::spans_ranges(node, request)
}

/// Submits a request as `dispatch::submit` does, unless it is too costly for its range.
pub(crate) fn submit(node: &Arc<Node>, origin: Origin, request: Request, ticket: Ticket) {
    if large_read::accepts(&request) {
        return long_work::run(true, || {
            node.runner.submit(large_read::job(&origin, request, ticket))
        });
    }
    let step = step_of(request.kind, &request.payload);
    // A program would not make a read of strings cheaper, because it must read the same keys.
    let needs_program = request.target.group().is_none()
        && is_too_costly(step)
        && (request.kind == Kind::Write || involvement(step) == Involvement::Reads);
    let has_events = has_events(node, &request);
    if !needs_program && !has_events {
        return dispatch::submit(node, origin, request, ticket);
    }
    long_work::run(needs_program, || {
        let mut job = dispatch::job(&origin, request.clone(), ticket.clone());
        let step = step_of(request.kind, &request.payload);
        if job.keys.len() > TRANSACTION_KEYS_MAX
            || !(has_events || is_cheaper_as_program(step, job.keys.len()))
        {
            return dispatch::submit(node, origin, request, ticket);
        }
        job.program = Box::new(CostlyProgram {
            program: job.program,
            deadline: job.deadline,
            node: node.clone(),
            origin,
            request,
            ticket,
        });
        node.runner.submit(job);
    });
}

/// The program of a costly request, with everything that is needed to send the request to its range instead.
struct CostlyProgram {
    program: Box<dyn Program>,
    deadline: Instant,
    node: Arc<Node>,
    origin: Origin,
    request: Request,
    ticket: Ticket,
}

impl Program for CostlyProgram {
    fn run(&mut self, environment: &mut Environment<'_, '_>) -> Result<(), Limit> {
        self.program.run(environment)
    }

    fn is_wanted(&self) -> bool {
        flotilla_service::is_wanted(&self.ticket)
    }

    fn finish(self: Box<Self>, result: Result<(), Outcome>) {
        let too_large = [
            Limit::Changes.outcome(),
            Limit::Fetched.outcome(),
            Limit::Overloaded.outcome(),
            Outcome::Refused(Refusal::TooLarge),
        ];
        let timeout = self.deadline.saturating_duration_since(Instant::now());
        if timeout.is_zero() || !result.as_ref().is_err_and(|outcome| too_large.contains(outcome)) {
            return self.program.finish(result);
        }
        let request = Request {
            timeout,
            ..self.request
        };
        dispatch::submit(&self.node, self.origin, request, self.ticket);
    }
}
