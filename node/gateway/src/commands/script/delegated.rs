//! Rebuilds the scripts that the gateways of other nodes delegate to this one, with the settings of their connections.

use super::{FIRST_KEY, Invocation, Lookup};
use crate::clients::client::Client;
use crate::commands::call::{QueuedCommand, SessionState};
use crate::database::Database;
use crate::login::Login;
use crate::node::Node;
use crate::protocol::reply::Protocol;
use flotilla_access::{Rights, User};
use flotilla_router::programs::Job;
use flotilla_router::programs::wire::{ScriptBatch, ScriptCall, ScriptUser};
use flotilla_router::service::callback_ticket;
use std::sync::Arc;
use std::time::Instant;

/// The ID of every client of another node. No connection has it.
const OTHER_NODES_CLIENT: u64 = u64::MAX;

/// Makes `node` run the scripts that other nodes delegate to it.
pub(crate) fn accept(node: &Arc<Node>, lookup: Lookup) {
    // The node owns the router, which owns this function.
    let weak = Arc::downgrade(node);
    node.router.programs.accept_delegations(move |batch, deadline| {
        let node = weak.upgrade().filter(|node| !node.is_stopping())?;
        jobs(&node, lookup, batch, deadline)
    });
}

/// Returns a job for each script of `batch`, or `None` if a script or a user is invalid.
fn jobs(node: &Arc<Node>, lookup: Lookup, batch: &ScriptBatch<'_>, deadline: Instant) -> Option<Vec<Job>> {
    let users = batch.users.iter().map(user).collect::<Option<Vec<_>>>()?;
    let job = |call: &ScriptCall<'_>| {
        let node = &node.tenant(call.database.tenant())?;
        let client = Arc::new(Client::new(OTHER_NODES_CLIENT, call.client, call.client));
        let login = Login::of_other_node(
            node.clone(),
            client.clone(),
            batch.users[call.user].name,
            &users[call.user],
        );
        let protocol = if call.is_resp3 {
            Protocol::Three
        } else {
            Protocol::Two
        };
        let session = SessionState {
            protocol,
            database: Database(call.database),
            is_script: true,
            ..SessionState::new(login, client)
        };
        let invocation = invocation(call, session, lookup)?;
        let spec = &invocation.command.handler.spec;
        let routine = invocation.into_routine();
        let job = routine.into_job(node, OTHER_NODES_CLIENT, spec, protocol, callback_ticket(drop));
        Some(Job { deadline, ..job })
    };
    batch.calls.iter().map(job).collect()
}

fn user(described: &ScriptUser<'_>) -> Option<Arc<User>> {
    let rights = match described.rules.clone() {
        Some(rules) => Rights::try_from(rules).ok()?,
        None => Rights::all(),
    };
    Some(Arc::new(User {
        rights,
        ..User::default()
    }))
}

fn invocation(call: &ScriptCall<'_>, session: SessionState, lookup: Lookup) -> Option<Invocation> {
    let (handler, _) = lookup(call.arguments.first()?.0)?;
    let has_keys = call.arguments.len().checked_sub(FIRST_KEY)? >= call.keys;
    let is_script = ["eval", "fcall"]
        .iter()
        .any(|prefix| handler.spec.name.starts_with(prefix));
    (is_script && has_keys).then(|| Invocation {
        command: QueuedCommand::new(handler, call.arguments.iter().map(|argument| argument.0)),
        keys: call.keys,
        session,
        lookup,
        script: None,
    })
}
