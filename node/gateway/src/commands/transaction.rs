//! The transaction commands: MULTI, EXEC, DISCARD, WATCH and UNWATCH.
//!
//! Commands after MULTI are queued unchanged, and their handlers run at EXEC. The resulting requests are sent
//! as one `flotilla_kv::Command::Exec`. The transaction is therefore atomic, and takes effect once or not at
//! all. If its keys are in several ranges, the service coordinates them. A transaction with a script or a
//! PUBLISH runs as a program instead (`exec_program.rs`).

use super::call::{Call, Handler, Outcome, QueuedCommand, TentativeSelect, Transaction, Work, commands};
use super::exec_program::{self, Action};
use super::plan::{self, MISPLACED_FLUSH, Plan};
use super::users;
use crate::dispatch::task::Task;
use crate::fairness::long_work;
use crate::fanout::exec::Exec;
use crate::fanout::flush::atomic_part;
use crate::fanout::gather::Join;
use crate::fanout::watch::Watch;
use crate::limits::{EXEC_BYTES, PAYLOAD_BYTES_MAX, WATCHED_MAX};
use crate::protocol::reply::Refused;
use crate::protocol::spec::Spec;
use flotilla_kv::cost::{self, COST_MAX};
use flotilla_kv::txn::flush::FlushRequest;
use flotilla_kv::txn::footprint::Footprint;
use flotilla_kv::{Command, Query, Slice, Step, Watched};
use flotilla_range::journal::Journal;
use flotilla_router::service::{Request, Target};
use std::sync::Arc;

/// The transaction commands and their handlers. The macro `commands!` explains the columns.
pub(crate) const COMMANDS: &[Handler] = commands! {
    "discard" 1 [noscript loading stale fast allow_busy] (0 0 0) transactions "Discard the queued commands."
        => discard;
    "exec" 1 [noscript loading stale skip_slowlog] (0 0 0) transactions
        "Execute the queued commands, unless a watched key has changed." => exec;
    "multi" 1 [noscript loading stale fast allow_busy] (0 0 0) transactions "Start a transaction."
        => multi;
    "unwatch" 1 [noscript loading stale fast allow_busy] (0 0 0) transactions "Stop watching all keys."
        => unwatch;
    "watch" -2 [noscript loading stale fast allow_busy] (1 -1 1 Metadata) transactions "Abort the next EXEC if these keys change."
        => watch;
};

const MIXED: &str = "EXECABORT a transaction with a script, PUBLISH or CLIENT cannot have a command that involves \
    all ranges, such as KEYS or FLUSHDB: nothing was changed";

/// The memory that a queued command uses in addition to its arguments, in bytes.
const QUEUED_BYTES: usize = size_of::<QueuedCommand>();
/// The memory for the position of one queued argument, in bytes.
const ARGUMENT_BYTES: usize = size_of::<std::ops::Range<usize>>();
/// The maximum memory for the queued commands of one transaction, in bytes. Only millions of tiny arguments reach it
/// before the limit on the size.
const QUEUE_MEMORY_MAX: usize = 4 * PAYLOAD_BYTES_MAX;

/// Returns `true` if the command is executed immediately even after MULTI, instead of being queued.
pub(crate) fn is_done_at_once(spec: &Spec) -> bool {
    matches!(
        spec.name,
        "discard" | "exec" | "multi" | "quit" | "reset" | "watch"
    )
}

fn multi(call: &mut Call<'_>) -> Outcome {
    if call.session.transaction.is_some() {
        return Err("ERR MULTI calls can not be nested".into());
    }
    call.session.transaction = Some(Transaction::default());
    call.reply().ok();
    Ok(None)
}

fn discard(call: &mut Call<'_>) -> Outcome {
    if call.session.transaction.is_none() {
        return Err("ERR DISCARD without MULTI".into());
    }
    call.session.forget_transaction();
    call.reply().ok();
    Ok(None)
}

fn watch(call: &mut Call<'_>) -> Outcome {
    if call.session.transaction.is_some() {
        return Err("ERR WATCH inside MULTI is not allowed".into());
    }
    let already: usize = call.session.watches.iter().map(|watch| watch.keys.len()).sum();
    if already + (call.arguments.len() - 1) > WATCHED_MAX {
        return Err(
            format!("ERR too many watched keys: the limit is {WATCHED_MAX}; run UNWATCH first").into(),
        );
    }
    let mut watches = Vec::new();
    let mut parts = Vec::new();
    for places in call.keys_by_group().values() {
        let keys = call.slices(places);
        watches.push(Arc::new(Watch::new(&keys)));
        // The service cannot divide this query, so it must be atomic in case a split separates its keys.
        let part = call.read_part(&Query::Versions { keys })?;
        parts.push(call.atomic(part, places.iter().map(|at| call.argument(*at))));
    }
    call.session.watches.extend(watches.iter().cloned());
    Ok(Some(Work::many(parts, Join::Watch(watches))))
}

fn unwatch(call: &mut Call<'_>) -> Outcome {
    call.session.watches.clear();
    call.reply().ok();
    Ok(None)
}

/// Adds a command to the open transaction and replies QUEUED. Returns an error if the command changes
/// users, or makes the transaction too large.
pub(crate) fn queue(call: &mut Call<'_>, handler: &'static Handler) -> Outcome {
    let spec = call.spec;
    if users::is_edit(spec, &call.arguments) {
        return Err("ERR Command not allowed inside a transaction".into());
    }
    let transaction = call.session.transaction.as_mut().expect("a transaction is open");
    // The size is checked before the command is copied, because no budget counts the copy of a rejected command.
    transaction.bytes += call.arguments.iter().map(<[u8]>::len).sum::<usize>() + QUEUED_BYTES;
    if transaction.bytes > PAYLOAD_BYTES_MAX {
        return Err(
            format!("ERR the transaction exceeds the size limit of {PAYLOAD_BYTES_MAX} bytes").into(),
        );
    }
    let mut queued = QueuedCommand::new(handler, call.arguments.iter());
    queued.bytes.shrink_to_fit();
    // The list of commands may have twice the capacity that it needs.
    let memory =
        transaction.memory + queued.bytes.len() + 2 * QUEUED_BYTES + call.arguments.len() * ARGUMENT_BYTES;
    if memory > QUEUE_MEMORY_MAX {
        return Err(
            format!("ERR the transaction exceeds the memory limit of {QUEUE_MEMORY_MAX} bytes").into(),
        );
    }
    transaction.memory = memory;
    transaction.has_select |= spec.name == "select";
    transaction.may_expand |= spec.may_expand();
    transaction.queued.push(queued);
    call.reply().simple("QUEUED");
    Ok(None)
}

fn exec(call: &mut Call<'_>) -> Outcome {
    let Some(transaction) = call.session.transaction.take() else {
        return Err("ERR EXEC without MULTI".into());
    };
    let watches = std::mem::take(&mut call.session.watches);
    if transaction.is_spoilt {
        return Err("EXECABORT Transaction discarded because of previous errors.".into());
    }
    let mut watched = Vec::new();
    for watch in &watches {
        let keys = watch.watched();
        watched.extend(keys.ok_or("EXECABORT a WATCH failed: nothing was changed")?);
    }
    let previous = call.session.database;
    call.session.transaction_time = super::time::of_transaction(call.node, &transaction.queued);
    let (mut exec, program) = long_work::run(plan::is_long(&transaction.queued), || {
        prepare(call, &transaction.queued, watched)
    })
    .inspect_err(|_| call.session.select(previous))?;
    exec.meter = transaction.meter;
    let was_executed = exec.was_executed.clone();
    let work = match program {
        Some(program) => Work::Task(program(exec)),
        None => match exec.next_stage() {
            parts if parts.is_empty() => {
                exec.write(&mut call.reply());
                return Ok(None);
            }
            parts => Work::Exec(parts, Box::new(exec)),
        },
    };
    if call.session.database != previous {
        call.session.tentative = Some(TentativeSelect {
            previous,
            was_executed,
        });
    }
    Ok(Some(work))
}

/// Runs the handlers of the `queued` commands, and returns the state of an EXEC that has sent no request yet. If the
/// transaction must run as a program, it also returns the function that turns this state into a task.
fn prepare<'w>(
    call: &mut Call<'_>,
    queued: &[QueuedCommand],
    watched: Vec<Watched<'w>>,
) -> Result<(Exec, Option<impl FnOnce(Exec) -> Task + use<'w>>), Refused> {
    let mut plan = Plan::new(!watched.is_empty());
    for queued in queued {
        plan.add(call, queued)?;
    }
    let actions = std::mem::take(&mut plan.actions);
    if let Some(flush) = plan.flush.take() {
        if !watched.is_empty() || plan.has_separate() {
            return Err(MISPLACED_FLUSH.into());
        }
        let part = flush_part(call, &flush, &actions, plan.answer_bytes_max())?;
        return Ok((plan.into_exec(call.spec, Some(part)), None));
    }
    if let Some(parts) = plan.isolation.steps(&actions, !watched.is_empty()) {
        let request = exec_part(call, &parts, watched.clone(), plan.answer_bytes_max());
        plan.isolation.request = request.ok().filter(|request| !request.may_span_ranges);
    }
    if actions.is_empty() && watched.is_empty() {
        return Ok((plan.into_exec(call.spec, None), None));
    }
    let Some(parts) = actions.iter().map(Action::as_request).collect::<Option<Vec<_>>>() else {
        if plan.has_separate() {
            return Err(MIXED.into());
        }
        let exec = plan.into_exec(call.spec, None);
        let client = call.session.client.id;
        let protocol = call.session.protocol;
        return Ok((
            exec,
            Some(move |exec| exec_program::task(exec, actions, &watched, client, protocol)),
        ));
    };
    let part = exec_part(call, &parts, watched, plan.answer_bytes_max())?;
    Ok((plan.into_exec(call.spec, Some(part)), None))
}

/// Returns the request that runs `parts` atomically unless one of the `watched` keys has changed.
fn exec_part(
    call: &Call<'_>,
    parts: &[&Request],
    watched: Vec<Watched<'_>>,
    bytes_max: usize,
) -> Result<Request, Refused> {
    let watched_keys: Vec<&[u8]> = watched.iter().map(|watched| watched.key.0).collect();
    let exec = call.write_part(Command::Exec {
        watched,
        steps: parts.iter().map(|part| part.step()).collect(),
        bytes_max: bytes_max as u64,
        is_pipeline: false,
    })?;
    let routing_keys = parts.iter().map(|part| &part.routing_key()[..]);
    let mut exec = call.atomic(exec, routing_keys.chain(watched_keys));
    // The routing key of a step stands for all its keys only if they share a tag.
    if parts.iter().any(|part| matches!(part.target, Target::Keys(_))) {
        exec.target = Target::Keys(exec.routing_key().clone());
    }
    exec.needs_program = parts.iter().any(|part| part.needs_program);
    exec.may_span_ranges |= parts.iter().any(|part| part.may_span_ranges);
    Ok(exec)
}

/// Returns the request that runs `flush` and then `actions` atomically.
fn flush_part(
    call: &Call<'_>,
    flush: &Request,
    actions: &[Action],
    bytes_max: usize,
) -> Result<Request, Refused> {
    let parts: Option<Vec<_>> = actions.iter().map(Action::as_request).collect();
    let exec = Command::Exec {
        watched: Vec::new(),
        steps: parts.ok_or(MIXED)?.into_iter().map(Request::step).collect(),
        bytes_max: bytes_max as u64,
        is_pipeline: false,
    };
    let has_long_value = actions
        .iter()
        .filter_map(Action::as_request)
        .any(|part| part.needs_program);
    // A range installs these changes on its worker, because no other thread can apply a flush.
    if cost::of_command(&exec) > COST_MAX || has_long_value {
        return Err(
            "EXECABORT too many writes follow FLUSHDB or FLUSHALL: nothing was changed; send them after EXEC"
                .into(),
        );
    }
    // The ranges install only the results of the commands, so they cannot report their events.
    if !actions.is_empty() && call.node.service.journal().is_some_and(Journal::wants_events) {
        return Err("EXECABORT no command may follow FLUSHDB or FLUSHALL while keyspace notifications are on: nothing was \
            changed; send the commands after EXEC"
            .into());
    }
    let exec = exec.encode();
    let mut request = FlushRequest::decode(&flush.payload).expect("this node encoded the request");
    let keys = Footprint::of_request(Step::Write(Slice(&exec)));
    if keys.has_spans() || !keys.keys().all(|key| request.scope.contains(key)) {
        return Err(MISPLACED_FLUSH.into());
    }
    request.then = Some(Slice(&exec));
    Ok(atomic_part(&*call.node.service, request).with_answer_bytes(EXEC_BYTES))
}
