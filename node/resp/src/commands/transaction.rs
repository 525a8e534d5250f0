//! The transaction commands: MULTI, EXEC, DISCARD, WATCH and UNWATCH.
//!
//! Commands after MULTI are queued unchanged, and their handlers run at EXEC. The resulting requests are sent
//! to the range as one `flotilla_kv::Command::Exec`, or as a `Command::Transaction` while some node does not
//! support `Exec`. The transaction is therefore atomic, and takes effect once or not at all. Because a single
//! range executes it, all its keys must share a tag, including the watched keys.

use super::call::{Call, Handler, Outcome, Queued, Transaction, Work, commands};
use crate::fanout::gather::{ExecReply, Gather, Join, StepReply, Watch};
use crate::fanout::part::Part;
use crate::limits::{EXEC_BYTES_MAX, PAYLOAD_BYTES_MAX, WATCHED_MAX};
use crate::protocol::reply::{Refused, Reply};
use crate::protocol::spec::Spec;
use bytes::{Bytes, BytesMut};
use flotilla_kv::feature_level::EXEC_LEVEL;
use flotilla_kv::{Command, Query, Slice, Step, StringCommand};
use flotilla_service::Kind;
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
    "watch" -2 [noscript loading stale fast allow_busy] (1 -1 1) transactions "Abort the next EXEC if these keys change."
        => watch;
};

/// The memory that a queued command uses in addition to its arguments, in bytes.
const QUEUED_BYTES: usize = size_of::<Queued>();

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
    let watched = call.session.watches.first();
    call.session.transaction = Some(Transaction {
        key: watched.map(|watch| watch.keys[0].clone()),
        ..Transaction::default()
    });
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
    let first = call.session.watches.first().map(|watch| watch.keys[0].clone());
    call.demand_together(first.as_deref().unwrap_or(call.argument(1)), TRANSACTION)?;
    let already: usize = call.session.watches.iter().map(|watch| watch.keys.len()).sum();
    if already + (call.arguments.len() - 1) > WATCHED_MAX {
        return Err(
            format!("ERR too many watched keys: the limit is {WATCHED_MAX}; run UNWATCH first").into(),
        );
    }
    let keys: Vec<Slice<'_>> = call.arguments.iter().skip(1).map(Slice).collect();
    let watch = Arc::new(Watch::new(&keys));
    let query = Query::Versions { keys };
    let part = call.read_part(&query)?;
    call.session.watches.push(watch.clone());
    Ok(Some(Work::Many(vec![part], Gather::new(Join::Watch(watch)))))
}

fn unwatch(call: &mut Call<'_>) -> Outcome {
    call.session.watches.clear();
    call.reply().ok();
    Ok(None)
}

/// The words that name a transaction in a CROSSRANGE error.
const TRANSACTION: &str = "a transaction";

/// Adds a command to the open transaction and replies QUEUED. Returns an error if the command involves
/// another range or makes the transaction too large.
pub(crate) fn queue(call: &mut Call<'_>, handler: &'static Handler) -> Outcome {
    let spec = call.spec;
    if spec.keys.0 == 0 && spec.is_about_data() {
        let name = spec.name.to_uppercase();
        return Err(
            format!("CROSSRANGE {name} involves all ranges, so it cannot be part of a transaction").into(),
        );
    }
    let transaction = call.session.transaction.as_ref().expect("a transaction is open");
    let key = transaction.key.clone();
    let key = key.or_else(|| spec.keys_of(&call.arguments).next().map(Bytes::copy_from_slice));
    if let Some(key) = &key {
        call.demand_together(key, TRANSACTION)?;
    }
    let queued = Queued::new(handler, call.arguments);
    let transaction = call.session.transaction.as_mut().expect("a transaction is open");
    transaction.bytes += queued.bytes.len() + QUEUED_BYTES;
    if transaction.bytes > PAYLOAD_BYTES_MAX {
        return Err(
            format!("ERR the transaction exceeds the size limit of {PAYLOAD_BYTES_MAX} bytes").into(),
        );
    }
    transaction.key = key;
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
        watched.extend(
            watch
                .watched()
                .ok_or("EXECABORT a WATCH failed: nothing was changed")?,
        );
    }
    let mut plan = Plan::default();
    for queued in &transaction.queued {
        plan.add(call, queued)?;
    }
    if plan.parts.is_empty() && watched.is_empty() {
        plan.replies.write(&mut call.reply());
        return Ok(None);
    }
    let steps = plan.parts.iter().map(step_of).collect();
    let part = if call.node.service.allows(EXEC_LEVEL) {
        let bytes_max = EXEC_BYTES_MAX as u64;
        call.write_part(Command::Exec {
            watched,
            steps,
            bytes_max,
        })?
    } else {
        // `Command::Transaction` takes effect even if its answers are too long, and then loses some of them.
        // If the answers could be too long, first read the lengths of the values that the transaction would
        // return.
        let lengths: Vec<Bytes> = plan.parts.iter().flat_map(lengths_of).collect();
        let is_short = lengths.len() * call.node.options.value_bytes_max < EXEC_BYTES_MAX;
        let transaction = call.write_part(Command::Transaction {
            watched: watched.clone(),
            steps,
        })?;
        if is_short {
            transaction
        } else {
            plan.replies.held_back = Some(transaction);
            let steps = lengths.iter().map(|query| Step::Read(Slice(query))).collect();
            call.write_part(Command::Transaction { watched, steps })?
        }
    };
    Ok(Some(Work::Many(
        vec![part],
        Gather::new(Join::Transaction(plan.replies)),
    )))
}

/// Returns queries for the current lengths of the values that the request `part` would return as a step of a
/// transaction. The lengths do not reflect earlier writes of the same transaction.
fn lengths_of(part: &Part) -> Vec<Bytes> {
    let keys = match part.kind {
        Kind::Write => match Command::decode(&part.payload) {
            Ok(
                Command::String(StringCommand::Take { key })
                | Command::String(StringCommand::Touch { key, .. })
                | Command::String(StringCommand::Set { key, get: true, .. }),
            ) => {
                vec![key]
            }
            _ => Vec::new(),
        },
        Kind::Read => match Query::decode(&part.payload) {
            Ok(Query::Get { key } | Query::Range { key, .. }) => vec![key],
            Ok(Query::GetMany { keys }) => keys,
            _ => Vec::new(),
        },
    };
    let length = |key| Query::Length { key }.encode();
    keys.into_iter().map(length).collect()
}

fn step_of(part: &Part) -> Step<'_> {
    match part.kind {
        Kind::Read => Step::Read(Slice(&part.payload)),
        Kind::Write => Step::Write(Slice(&part.payload)),
    }
}

/// The requests that EXEC will send as the steps of one command, and the replies to build from their answers.
#[derive(Default)]
struct Plan {
    parts: Vec<Part>,
    replies: ExecReply,
}

impl Plan {
    fn add(&mut self, call: &mut Call<'_>, queued: &Queued) -> Result<(), Refused> {
        let mut out = BytesMut::new();
        let outcome = queued.run(call, &mut out);
        let reply = match outcome {
            Ok(None) => StepReply::Ready(out.freeze()),
            Ok(Some(Work::One(part, shape))) => {
                self.parts.push(part);
                StepReply::Shaped(&queued.handler.spec, shape)
            }
            Ok(Some(Work::Many(_, mut gather))) if queued.handler.spec.keys.0 == 0 => {
                // The queued command is INFO. A transaction cannot query other ranges, so fail INFO's request
                // for the key counts. The reply then omits the keyspace section.
                let none = multiraft::Outcome::Refused(multiraft::Refusal::Stopping);
                gather.take(0, none, &*call.node.service);
                let protocol = call.session.protocol;
                gather.write(
                    &mut Reply {
                        out: &mut out,
                        protocol,
                    },
                    &queued.handler.spec,
                );
                StepReply::Ready(out.freeze())
            }
            Ok(Some(Work::Many(parts, gather))) => {
                let [part] = <[Part; 1]>::try_from(parts).map_err(|_| CROSSED)?;
                self.parts.push(part);
                StepReply::Gathered(&queued.handler.spec, gather)
            }
            Err(refused) => {
                out.clear();
                let protocol = call.session.protocol;
                Reply {
                    out: &mut out,
                    protocol,
                }
                .error(&refused.0);
                StepReply::Ready(out.freeze())
            }
        };
        self.replies.steps.push(reply);
        Ok(())
    }
}

const CROSSED: &str = "CROSSRANGE a command in the transaction involves several ranges: nothing was changed";
