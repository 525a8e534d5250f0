//! Chooses the way in which a request reaches its keys.
//!
//! A write gets a mark, so that it can be repeated (`flotilla_service::once`). A write of strings gets none with
//! `resp.exactly_once = false`, or if its answer cannot get lost. A request on collections runs as a program if its keys
//! lie in several ranges, or if its range answers that it is too large for one log entry (`program.rs`).

use crate::node::Node;
use crate::program::{Environment, Job, Limit, Program};
use crate::protocol::reply::Protocol;
use crate::protocol::shape::prerendered;
use crate::quiet_read;
use bytes::Bytes;
use flotilla_kv::program::{Involvement, involvement};
use flotilla_kv::query::multi_get::is_dated;
use flotilla_kv::txn::footprint::Footprint;
use flotilla_kv::{Slice, Step, answer};

use flotilla_service::{Kind, Request, Source, Target, is_wanted};
use multiraft::{AnswerSink, Outcome, Term, Ticket};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

/// The command to which a request belongs.
pub(crate) struct Origin {
    pub(crate) source: Source,
    /// The ID of the connection.
    pub(crate) client: u64,
    /// The protocol in which a long answer may be encoded beforehand, if that answer is the whole reply.
    pub(crate) protocol: Option<Protocol>,
}

/// Returns a request in the form in which it is a step of a transaction or a program.
pub(crate) fn step_of(kind: Kind, payload: &[u8]) -> Step<'_> {
    match kind {
        Kind::Read => Step::Read(Slice(payload)),
        Kind::Write => Step::Write(Slice(payload)),
    }
}

/// Returns the keys that a request names, in ascending order.
pub(crate) fn keys_of(kind: Kind, payload: &[u8]) -> Vec<Bytes> {
    let footprint = match kind {
        Kind::Read => Footprint::of_read(payload),
        Kind::Write => Footprint::of_write(payload).unwrap_or_default(),
    };
    footprint.keys().cloned().collect()
}

/// Submits a request. The ticket is answered exactly once, and never with `NeedsProgram` unless the request is
/// addressed to a group.
pub(crate) fn submit(node: &Arc<Node>, origin: Origin, request: Request, mut ticket: Ticket) {
    if request.kind == Kind::Read && matches!(request.target, Target::Keys(_)) && is_dated(&request.payload) {
        return quiet_read::submit(node.service.clone(), origin.source, request, ticket);
    }
    let involvement = involvement(step_of(request.kind, &request.payload));

    // A transaction is a write even if it only reads collections.
    let is_marked = request.kind == Kind::Write
        && (involvement >= Involvement::Reads
            || (node.options.exactly_once && can_lose_answer(node, &request.target)));
    if involvement == Involvement::None && !is_marked {
        return node.service.submit_for(origin.source, request, ticket);
    }
    let source = origin.source.clone();
    if involvement >= Involvement::Reads && spans_ranges(node, &request) {
        return node.runner.submit(job(&origin, request, ticket));
    }
    if involvement > Involvement::None && request.target.group().is_none() {
        let fallback = Fallback {
            node: node.clone(),
            origin,
            request: request.clone(),
            ticket,
        };
        let sink = Arc::new(FallbackSink(Mutex::new(Some(fallback))));
        ticket = Ticket { sink, number: 0 };
    }
    if is_marked {
        node.runner.marker.submit(source, request, ticket);
    } else {
        node.service.submit_for(source, request, ticket);
    }
}

/// Returns `false` if this node has the range's only replica. The answer then crosses no link, and no other node can
/// become the leader.
fn can_lose_answer(node: &Node, target: &Target) -> bool {
    let group = match target {
        Target::Keys(_) => return true,
        Target::Key(key) => node.service.group_of(key),
        Target::Group(group) | Target::Batch { group, .. } => *group,
    };
    !node.service.has_only_replica(group)
}

/// Returns `true` if `request` is atomic, and has keys in several ranges.
pub(crate) fn spans_ranges(node: &Node, request: &Request) -> bool {
    matches!(request.target, Target::Keys(_)) && {
        let keys = keys_of(request.kind, &request.payload);
        keys.first().map(|key| node.service.group_of(key))
            != keys.last().map(|key| node.service.group_of(key))
    }
}

/// Returns the job that runs `request` as a program, and answers `ticket`.
pub(crate) fn job(origin: &Origin, request: Request, ticket: Ticket) -> Job {
    Job {
        client: origin.client,
        keys: keys_of(request.kind, &request.payload),
        is_read: request.kind == Kind::Read,
        deadline: Instant::now() + request.timeout,
        program: Box::new(RequestProgram {
            request,
            protocol: origin.protocol,
            answer: Bytes::new(),
            ticket,
        }),
    }
}

/// A request that runs as a program if its range answers `NeedsProgram`.
struct Fallback {
    node: Arc<Node>,
    origin: Origin,
    request: Request,
    ticket: Ticket,
}

struct FallbackSink(Mutex<Option<Fallback>>);

impl AnswerSink for FallbackSink {
    fn answer(&self, _number: u64, outcome: Outcome) {
        let fallback = self.0.lock().unwrap_or_else(PoisonError::into_inner).take();
        let Fallback {
            node,
            origin,
            request,
            ticket,
        } = fallback.expect("a ticket is answered once");
        match &outcome {
            Outcome::Answered(answer) if answer::needs_program(answer) => {
                node.runner.submit(job(&origin, request, ticket))
            }
            _ => ticket.answer(outcome),
        }
    }

    fn may_propose(&self, _number: u64, _term: Term) -> bool {
        let fallback = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        fallback
            .as_ref()
            .is_some_and(|fallback| is_wanted(&fallback.ticket))
    }
}

/// A program that consists of one request.
struct RequestProgram {
    request: Request,
    protocol: Option<Protocol>,
    answer: Bytes,
    ticket: Ticket,
}

impl Program for RequestProgram {
    fn run(&mut self, environment: &mut Environment<'_, '_>) -> Result<(), Limit> {
        let answer = environment.run(step_of(self.request.kind, &self.request.payload))?;
        let answer = match self.protocol {
            Some(protocol) => prerendered(answer, protocol),
            None => answer,
        };
        self.answer = environment.charge(answer.len())?.attach(answer);
        Ok(())
    }

    fn is_wanted(&self) -> bool {
        is_wanted(&self.ticket)
    }

    fn finish(self: Box<Self>, result: Result<(), Outcome>) {
        self.ticket
            .answer(result.err().unwrap_or(Outcome::Answered(self.answer)));
    }
}
