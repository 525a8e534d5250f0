//! CLIENT LIST, KILL and UNBLOCK, which reach the connections of all nodes (`directory.rs`).

use super::call::{Call, Outcome, SYNTAX, Work};
use super::security;
use super::users::text_at;
use crate::clients::directory::{Action, ClientRequest, Filter, Findings};
use crate::dispatch::routine::Routine;
use crate::dispatch::task;
use crate::protocol::reply::{Refused, Reply};
use flotilla_router::programs::Environment;
use std::mem::discriminant;
use tokio::runtime::Handle;

pub(super) fn list(call: &mut Call<'_>) -> Outcome {
    let filters = match call.arguments.len() {
        2 => Vec::new(),
        4 if call.is(2, "type") => vec![kind(call, 3)?],
        4.. if call.is(2, "id") => {
            let ids = (3..call.arguments.len()).map(|at| call.integer(at).map(i64::cast_unsigned));
            let mut ids = ids
                .collect::<Result<Vec<_>, _>>()
                .or(Err("ERR Invalid client ID"))?;
            ids.sort_unstable();
            vec![Filter::Ids(ids)]
        }
        _ => return Err(SYNTAX.into()),
    };
    let action = Action::List;
    let request = ClientRequest { action, filters };
    run(call, request, |reply, found| reply.verbatim(&found.lines))
}

pub(super) fn kill(call: &mut Call<'_>) -> Outcome {
    let is_old_form = call.arguments.len() == 3;
    let filters = if is_old_form {
        vec![Filter::Address(text(call, 2))]
    } else {
        kill_filters(call)?
    };
    let request = ClientRequest {
        action: Action::Kill {
            caller: call.session.client.id,
        },
        filters,
    };
    security::record_admin_request(call);
    call.session.closing |= request.selects(&call.session.client);
    run(call, request, move |reply, findings| match findings.clients {
        0 if is_old_form => reply.error("ERR No such client"),
        _ if is_old_form => reply.ok(),
        count => reply.integer(count.into()),
    })
}

fn kill_filters(call: &Call<'_>) -> Result<Vec<Filter>, Refused> {
    let mut filters = Vec::new();
    let mut skips_caller = true;
    let policy = call.node.options.guard.policy();
    for at in (2..call.arguments.len()).step_by(2) {
        let filter = match &call.argument(at).to_ascii_lowercase()[..] {
            _ if at + 1 == call.arguments.len() => return Err(SYNTAX.into()),
            b"id" => {
                let id = call.at_least(at + 1, 1, "ERR client-id should be greater than 0")?;
                Filter::Ids(vec![id])
            }
            b"maxage" => Filter::Age(call.at_least(at + 1, 1, "ERR maxage should be greater than 0")?),
            b"type" => kind(call, at + 1)?,
            b"addr" => Filter::Address(text(call, at + 1)),
            b"laddr" => Filter::LocalAddress(text(call, at + 1)),
            b"user" if policy.user_of(call.node.tenant, &text(call, at + 1)).is_some() => {
                Filter::User(text(call, at + 1))
            }
            b"user" => return Err(Refused::quoting("ERR No such user '", call.argument(at + 1), "'")),
            b"skipme" => {
                skips_caller = call.one_of(at + 1, [("yes", true), ("no", false)])?;
                continue;
            }
            _ => return Err(SYNTAX.into()),
        };
        filters.retain(|earlier| discriminant(earlier) != discriminant(&filter));
        filters.push(filter);
    }
    filters.extend(skips_caller.then_some(Filter::NotId(call.session.client.id)));
    Ok(filters)
}

pub(super) fn unblock(call: &mut Call<'_>) -> Outcome {
    let is_error = match call.arguments.len() {
        3 => false,
        4 => call
            .one_of(3, [("timeout", false), ("error", true)])
            .or(Err("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR"))?,
        _ => return Err(call.subcommand_syntax()),
    };
    let request = ClientRequest {
        action: Action::Unblock { is_error },
        filters: vec![Filter::Ids(vec![call.integer(2)?.cast_unsigned()])],
    };
    run(call, request, |reply, found| reply.integer(found.clients.into()))
}

fn text(call: &Call<'_>, at: usize) -> String {
    text_at(call, at).unwrap_or_default().to_owned()
}

/// Returns the filter for the client type at index `at`. No client here is a master or a replica.
fn kind(call: &Call<'_>, at: usize) -> Result<Filter, Refused> {
    let kinds = ["normal", "pubsub", "master", "replica", "slave"];
    match kinds.into_iter().find(|word| call.is(at, word)) {
        Some(kind) => Ok(Filter::Kind(kind.to_owned())),
        None => Err(Refused::quoting(
            "ERR Unknown client type '",
            call.argument(at),
            "'",
        )),
    }
}

/// Executes `request` on all nodes, and replies with `write`.
fn run(
    call: &mut Call<'_>,
    request: ClientRequest,
    write: impl Fn(&mut Reply<'_>, &Findings) + Send + 'static,
) -> Outcome {
    if call.node.service.peers().is_empty() {
        let findings = call.node.directory.execute(call.node.tenant, &request);
        write(&mut call.reply(), &findings);
        return Ok(None);
    }
    let protocol = call.session.protocol;
    let arguments = call.arguments.iter();
    let bytes = arguments.map(|argument| size_of::<u64>() + argument.len()).sum();
    if call.is_queued {
        let node = call.session.login.node().clone();
        let runtime = Handle::current();
        // The connections are no part of the transaction, so the request is executed once even if that runs
        // again.
        let mut findings = None;
        let body = move |environment: &mut Environment<'_, '_>| {
            let execute = || {
                runtime.block_on(
                    node.directory
                        .execute_everywhere(&node.service, node.tenant, &request),
                )
            };
            let findings = findings.get_or_insert_with(|| environment.wait_for_nodes(execute));
            Ok(protocol.encode(|reply| write(reply, findings)))
        };
        return Ok(Some(Work::Routine(Routine {
            keys: Vec::new(),
            is_read: true,
            bytes,
            body: Box::new(body),
        })));
    }
    Ok(Some(Work::spawn(bytes, move |node, ticket| async move {
        let findings = node
            .directory
            .execute_everywhere(&node.service, node.tenant, &request)
            .await;
        task::answer(&ticket, protocol, |reply| write(reply, &findings));
    })))
}
