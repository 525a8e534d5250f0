//! The pub/sub commands. Channels are not keys, so all databases share them.

use super::call::{Call, Handler, Outcome, Work, check_length, commands};
use crate::discovery::sentinel::SWITCH_CHANNEL;
use crate::dispatch::pubsub;
use crate::dispatch::task::{self, Class, Task};
use crate::limits::{MESSAGE_BYTES_MAX, SUBSCRIPTIONS_MAX};
use crate::protocol::codec::Arguments;
use crate::protocol::reply::{Refused, Reply};
use crate::protocol::spec::Spec;
use crate::pubsub::bus::key_events::is_channel_visible;
use crate::pubsub::bus::wire::{Kind, Message, Request, Response};
use bytes::Bytes;
use flotilla_access::KeyNames;
use multiraft::Refusal;
use std::collections::BTreeSet;

/// The pub/sub commands and their handlers. The macro `commands!` explains the columns.
pub(crate) const COMMANDS: &[Handler] = commands! {
    "psubscribe" -2 [pubsub noscript loading stale] (0 0 0) pubsub "Subscribe to channels that match patterns."
        => subscribe;
    "publish" 3 [pubsub loading stale fast] (0 0 0) pubsub "Send a message to a channel." => publish;
    "pubsub" -2 [] (0 0 0) pubsub "Inspect the subscriptions of all nodes." => inspect, {
        "channels" -2 "help" 2 "numpat" 2 "numsub" -2 "shardchannels" -2 "shardnumsub" -2
    };
    "punsubscribe" -1 [pubsub noscript loading stale] (0 0 0) pubsub "Unsubscribe from patterns." => unsubscribe;
    "spublish" 3 [pubsub loading stale fast] (0 0 0) pubsub "Send a message to a shard channel." => publish;
    "ssubscribe" -2 [pubsub noscript loading stale] (0 0 0) pubsub "Subscribe to shard channels." => subscribe;
    "subscribe" -2 [pubsub noscript loading stale] (0 0 0) pubsub "Subscribe to channels." => subscribe;
    "sunsubscribe" -1 [pubsub noscript loading stale] (0 0 0) pubsub "Unsubscribe from shard channels."
        => unsubscribe;
    "unsubscribe" -1 [pubsub noscript loading stale] (0 0 0) pubsub "Unsubscribe from channels." => unsubscribe;
};

/// Returns `true` for the commands that begin or end subscriptions.
pub(crate) fn changes_subscriptions(spec: &Spec) -> bool {
    spec.name.ends_with("subscribe")
}

/// Returns the key positions that COMMAND INFO reports. Redis lists shard channels there, so that cluster clients
/// route by them, although they are no keys.
pub(crate) fn reported_positions(spec: &Spec) -> (usize, i64, usize) {
    match spec.name {
        "spublish" => (1, 1, 1),
        "ssubscribe" | "sunsubscribe" => (1, -1, 1),
        _ => spec.keys,
    }
}

/// Returns the channels and patterns for which the command needs a right.
pub(crate) fn channels<'a>(
    spec: &Spec,
    arguments: Arguments<'a>,
) -> impl Iterator<Item = (Kind, &'a [u8])> + use<'a> {
    let count = match spec.name {
        "publish" | "spublish" => 1,
        "subscribe" | "psubscribe" | "ssubscribe" => arguments.len(),
        _ => 0,
    };
    let kind = kind_of(spec);
    arguments.iter().skip(1).take(count).map(move |name| (kind, name))
}

fn kind_of(spec: &Spec) -> Kind {
    match spec.name {
        "psubscribe" | "punsubscribe" => Kind::Pattern,
        "spublish" | "ssubscribe" | "sunsubscribe" => Kind::Shard,
        _ => Kind::Channel,
    }
}

/// Returns an error unless the command's channels have valid lengths.
fn check(call: &Call<'_>) -> Result<(), Refused> {
    let longest = channels(call.spec, call.arguments)
        .map(|(_, name)| name.len())
        .max();
    check_length("channel", longest.unwrap_or(0), call.node.options.key_bytes_max)
}

fn check_not_queued(call: &Call<'_>) -> Result<(), Refused> {
    if call.is_queued {
        let name = call.spec.name.to_uppercase();
        return Err(format!("ERR {name} is not allowed in a transaction or script").into());
    }
    Ok(())
}

fn publish(call: &mut Call<'_>) -> Outcome {
    check(call)?;
    let channel = call.argument(1);
    let payload = call.argument(2);
    check_length("message", payload.len(), MESSAGE_BYTES_MAX)?;
    // Clients would connect to any address in such a message, and send their password there.
    if channel == SWITCH_CHANNEL.as_bytes() {
        return Err(format!("ERR only nodes can publish to the channel {SWITCH_CHANNEL}").into());
    }
    let message = Message {
        kind: kind_of(call.spec),
        channel: Bytes::copy_from_slice(channel),
        payload: Bytes::copy_from_slice(payload),
    };
    if call.is_queued {
        return Ok(Some(Work::Publish(message)));
    }
    let protocol = call.session.protocol;
    let task = Task::new(Class::Publish, message.bytes(), move |node, ticket| {
        if node.bus.is_full() {
            return ticket.answer(multiraft::Outcome::Refused(Refusal::Overloaded));
        }
        pubsub::publish(node, message, move |receivers| {
            task::answer(&ticket, protocol, |reply| reply.integer(receivers));
        });
    });
    Ok(Some(Work::Task(task)))
}

/// Returns an error if `count` is more subscriptions than a connection can have.
fn check_count(count: usize) -> Result<(), Refused> {
    if count <= SUBSCRIPTIONS_MAX {
        return Ok(());
    }
    Err(format!("ERR too many subscriptions: the limit is {SUBSCRIPTIONS_MAX} for a connection").into())
}

fn subscribe(call: &mut Call<'_>) -> Outcome {
    check_not_queued(call)?;
    // Each name gets a confirmation, even if it changes nothing, so all of them count.
    check_count(call.arguments.len() - 1)?;
    check(call)?;
    let kind = kind_of(call.spec);
    let names = call.arguments.from(1);
    let subscriptions = &call.session.subscriptions;
    let known = subscriptions.names(kind);
    let new = || names.iter().filter(|name| !known.contains(*name));
    check_count(subscriptions.len() + new().count())?;
    if !call.node.bus.registry.lock().has_room(new()) {
        return Err("ERR too many subscriptions on this node: use another node".into());
    }
    for name in names.iter() {
        call.session.subscriptions.add(kind, name);
        confirm(call, Some(name));
    }
    Ok(None)
}

fn unsubscribe(call: &mut Call<'_>) -> Outcome {
    check_not_queued(call)?;
    check_count(call.arguments.len() - 1)?;
    let kind = kind_of(call.spec);
    let given = call.arguments.iter().skip(1);
    let names: Vec<Bytes> = match call.arguments.len() {
        1 => call.session.subscriptions.names(kind).iter().cloned().collect(),
        _ => given.map(Bytes::copy_from_slice).collect(),
    };
    for name in &names {
        call.session.subscriptions.remove(kind, name);
        write_messages(call);
        confirm(call, Some(name));
    }
    if names.is_empty() {
        confirm(call, None);
    }
    Ok(None)
}

/// Ends all subscriptions without confirmations, as RESET does.
pub(crate) fn reset(call: &mut Call<'_>) {
    call.session.subscriptions.clear();
    write_messages(call);
}

/// Writes all queued messages, because a client expects none after the end of their subscription.
fn write_messages(call: &mut Call<'_>) {
    let mut reply = Reply::new(call.out, call.session.protocol);
    let names = call.session.login.key_names();
    call.session
        .subscriptions
        .write_messages(&mut reply, &names, usize::MAX, u64::MAX);
}

fn confirm(call: &mut Call<'_>, name: Option<&[u8]>) {
    let spec = call.spec;
    let count = call.session.subscriptions.reported(kind_of(call.spec));
    let mut reply = call.reply();
    reply.push(3);
    reply.bulk(spec.name.as_bytes());
    match name {
        Some(name) => reply.bulk(name),
        None => reply.null(),
    }
    reply.integer(count as i64);
}

fn inspect(call: &mut Call<'_>) -> Outcome {
    let subcommand = call.subcommand()?;
    let kind = match subcommand {
        "help" => return call.help(),
        "numpat" => Kind::Pattern,
        "shardchannels" | "shardnumsub" => Kind::Shard,
        _ => Kind::Channel,
    };
    check_not_queued(call)?;
    let names = call.arguments.from(2);
    let bytes = names.iter().map(|name| size_of::<Bytes>() + name.len()).sum();
    check_length("list of channels", bytes, MESSAGE_BYTES_MAX)?;
    let names: Vec<Bytes> = names.iter().map(Bytes::copy_from_slice).collect();
    let request = match &names[..] {
        _ if subcommand.ends_with("numsub") => Request::Counts(kind, names),
        [] => Request::Names(kind, "*".into()),
        [pattern] => {
            check_length("pattern", pattern.len(), call.node.options.key_bytes_max)?;
            Request::Names(kind, pattern.clone())
        }
        _ => return Err(call.subcommand_syntax()),
    };
    let protocol = call.session.protocol;
    let keys = call.session.login.key_names();
    Ok(Some(Work::spawn(bytes, move |node, ticket| async move {
        let responses = node.bus.ask_all(request.clone()).await;
        task::answer(&ticket, protocol, |reply| match request {
            Request::Counts(_, names) => write_counts(reply, &names, &responses),
            _ => write_names(reply, kind, &responses, &keys),
        });
    })))
}

fn write_counts(reply: &mut Reply<'_>, names: &[Bytes], responses: &[Response]) {
    reply.array(2 * names.len());
    for (at, name) in names.iter().enumerate() {
        let counts = responses.iter().filter_map(|response| match response {
            Response::Counts(counts) => counts.get(at).copied().map(i64::from),
            _ => None,
        });
        reply.bulk(name);
        reply.integer(counts.sum());
    }
}

/// Writes the distinct channels, or the number of distinct patterns. Omits the channel of a key that
/// `keys` does not show.
fn write_names(reply: &mut Reply<'_>, kind: Kind, responses: &[Response], keys: &KeyNames) {
    let mut all = BTreeSet::new();
    for response in responses {
        let Response::Names(names) = response else {
            return reply.error(format!(
                "ERR the subscribed names of a node exceed {MESSAGE_BYTES_MAX} bytes, or take too long to match"
            ));
        };
        all.extend(names.iter().map(|name| &name[..]));
    }
    match kind {
        Kind::Pattern => reply.integer(all.len() as i64),
        Kind::Channel | Kind::Shard => {
            all.retain(|channel| is_channel_visible(keys, channel));
            reply.keys(all.into_iter());
        }
    }
}
