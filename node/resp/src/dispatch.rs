//! Sends a request to its keys in the way that `way::choose` selects.
//!
//! The choice cannot know the stored data. A request therefore still becomes a program if its range answers that a
//! collection is too large for one log entry.

mod request_program;
mod way;

use crate::node::Node;
use crate::program::Job;
use crate::protocol::reply::Protocol;
use crate::{long_work, quiet_read};
use bytes::Bytes;
use flotilla_kv::cost::{is_cheaper_as_program, is_too_costly};
use flotilla_kv::limits::TRANSACTION_KEYS_MAX;
use flotilla_kv::program::{Involvement, involvement};
use flotilla_kv::query::multi_get::is_dated;
use flotilla_kv::txn::footprint::Footprint;
use flotilla_kv::{MultiGet, Slice, Step, answer};
use flotilla_service::journal::Journal;
use flotilla_service::{Kind, Request, Source, Target, is_wanted};
use multiraft::{AnswerSink, Outcome, Term, Ticket};
use request_program::RequestProgram;
use std::sync::{Arc, Mutex, PoisonError};
use way::{Description, Reach, Reread, Way};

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
/// addressed to a group. `is_light` says that the caller's estimate has already ruled out a high cost.
pub(crate) fn submit(node: &Arc<Node>, origin: Origin, request: Request, is_light: bool, ticket: Ticket) {
    let wants_events = node.service.journal().is_some_and(Journal::wants_events);
    let (description, keys) = describe(node, &request, is_light, wants_events);
    let collections = description.collections;
    let way = way::choose(description, wants_events);
    let mut program = match way {
        // The router coordinates the transaction, because only it sees a split that happens meanwhile.
        Way::Range | Way::Transaction => return send_to_ranges(node, origin, request, collections, ticket),
        Way::Passes => return quiet_read::submit(node.service.clone(), origin.source, request, ticket),
        Way::Program | Way::ProgramIfPossible => RequestProgram::new(request, origin.protocol, ticket),
    };
    let client = origin.client;
    if way == Way::ProgramIfPossible {
        let node = node.clone();
        let send = move |request, ticket| send_to_ranges(&node, origin, request, collections, ticket);
        program.alternative = Some(Box::new(send));
    }
    node.runner.submit(Job {
        client,
        keys,
        // A reread has had a conflict already, so it reserves its keys from the start, as a write does.
        is_read: description.kind == Kind::Read && description.reread.is_none(),
        deadline: program.deadline,
        program: Box::new(program),
    });
}

/// Returns the description of a request, and its keys in ascending order if it may become a program.
fn describe(node: &Node, request: &Request, is_light: bool, wants_events: bool) -> (Description, Vec<Bytes>) {
    let Request {
        kind,
        payload,
        target,
        ..
    } = request;
    let step = step_of(*kind, payload);
    let collections = involvement(step);
    let is_atomic = matches!(target, Target::Keys(_));
    let reread = (is_atomic && *kind == Kind::Read)
        .then(|| reread_of(payload))
        .flatten();
    // A program would not make a read of strings cheaper, because it must read the same keys.
    let may_gain = target.group().is_none() && (*kind == Kind::Write || collections == Involvement::Reads);
    let is_heavy = !is_light && may_gain && is_too_costly(step);
    let is_long = is_heavy || reread == Some(Reread::Large);
    let has_events = wants_events && *kind == Kind::Write;
    // Listing the keys of every MSET would slow it down, although the router finds its ranges anyway.
    let needs_keys = is_long || (is_atomic && (has_events || collections >= Involvement::Reads));
    long_work::run(is_long, || {
        let keys = if needs_keys {
            keys_of(*kind, payload)
        } else {
            Vec::new()
        };
        let group_of = |key: &Bytes| node.service.group_of(key);
        let reach = match target {
            Target::Group(_) | Target::Batch { .. } => Reach::Group,
            Target::Keys(_) if !needs_keys || keys.first().map(group_of) != keys.last().map(group_of) => {
                Reach::SeveralRanges
            }
            Target::Keys(_) | Target::Key(_) => Reach::OneRange,
        };
        let description = Description {
            kind: *kind,
            reach,
            collections,
            reread,
            is_costly: is_heavy && is_cheaper_as_program(step, keys.len()),
            has_too_many_keys: keys.len() > TRANSACTION_KEYS_MAX,
        };
        (description, keys)
    })
}

fn reread_of(query: &[u8]) -> Option<Reread> {
    if is_dated(query) {
        return Some(Reread::Short);
    }
    MultiGet::decode(query).is_ok().then_some(Reread::Large)
}

/// Passes a request to the router.
///
/// A write gets a mark, so that it can be repeated (`flotilla_service::once`). A write of strings gets none with
/// `resp.exactly_once = false`, or if its answer cannot get lost.
fn send_to_ranges(
    node: &Arc<Node>,
    origin: Origin,
    request: Request,
    collections: Involvement,
    mut ticket: Ticket,
) {
    // A transaction is a write even if it only reads collections.
    let is_marked = request.kind == Kind::Write
        && (collections >= Involvement::Reads
            || (node.options.exactly_once && can_lose_answer(node, &request.target)));
    let source = if collections > Involvement::None && request.target.group().is_none() {
        let source = origin.source.clone();
        let fallback = Fallback {
            node: node.clone(),
            origin,
            request: request.clone(),
            ticket,
        };
        let sink = Arc::new(FallbackSink(Mutex::new(Some(fallback))));
        ticket = Ticket { sink, number: 0 };
        source
    } else {
        origin.source
    };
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

/// Returns the job that runs `request` as a program, and answers `ticket`.
pub(crate) fn job(origin: &Origin, request: Request, ticket: Ticket) -> Job {
    let keys = keys_of(request.kind, &request.payload);
    let is_read = request.kind == Kind::Read;
    let program = Box::new(RequestProgram::new(request, origin.protocol, ticket));
    Job {
        client: origin.client,
        keys,
        is_read,
        deadline: program.deadline,
        program,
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
