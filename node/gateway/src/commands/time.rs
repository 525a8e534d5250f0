//! The command TIME, which returns the time by which keys expire.
//!
//! A script or a transaction happens at one moment, so TIME returns the time of its program there. A
//! transaction with TIME therefore runs as a program, unless it has a command on all keys, which a program
//! cannot have. It then gets the node's time at its start.

use super::call::{Call, Outcome, QueuedCommand};
use crate::dispatch::routine::Routine;
use crate::node::Node;
use crate::protocol::reply::Reply;
use flotilla_router::programs::Environment;
use std::time::Duration;

pub(super) fn time(call: &mut Call<'_>) -> Outcome {
    let time = if call.is_queued {
        call.session.transaction_time
    } else {
        // While earlier commands are in flight, a program reads the time after them.
        call.direct.and_then(|_| node_time(call.node))
    };
    if let Some(time) = time {
        write_time(&mut call.reply(), time);
        return Ok(None);
    }
    let node = call.session.login.node().clone();
    let protocol = call.session.protocol;
    let body = move |environment: &mut Environment<'_, '_>| {
        let time = environment.time(&node.scripts.time_replies)?;
        Ok(protocol.encode(|reply| write_time(reply, time)))
    };
    let routine = Routine {
        keys: Vec::new(),
        is_read: true,
        bytes: 0,
        body: Box::new(body),
    };
    Ok(Some(call.routine_work(routine)))
}

/// Returns the reply of TIME in a transaction of the `queued` commands, if it cannot run as a program.
pub(super) fn of_transaction(node: &Node, queued: &[QueuedCommand]) -> Option<Duration> {
    let mut specs = queued.iter().map(|command| &command.handler.spec);
    let is_needed =
        specs.clone().any(|spec| spec.name == "time") && specs.any(|spec| spec.is_about_all_keys());
    is_needed.then(|| node_time(node)).flatten()
}

fn node_time(node: &Node) -> Option<Duration> {
    Some(node.scripts.time_replies.next(node.service.time()?))
}

fn write_time(reply: &mut Reply<'_>, time: Duration) {
    reply.array(2);
    reply.bulk(time.as_secs().to_string().as_bytes());
    reply.bulk(time.subsec_micros().to_string().as_bytes());
}
