//! The commands that concern the node or the whole database, such as INFO, CONFIG, DBSIZE and FLUSHALL.

use super::call::{Call, Handler, Outcome, SYNTAX, Work, commands};
use super::info::info;
use super::time::time;
use super::tracking::reply_when_settled;
use super::users::edit_error;
use super::{security, statistics};
use crate::dispatch::task;
use crate::fanout::counts::count_database;
use crate::fanout::flush::Flush;
use crate::fanout::gather::Join;
use crate::limits::{CONFIG_PATTERN_STEPS, PATTERN_STEPS_MAX};
use crate::protocol::reply::Refused;
use crate::pubsub::notifier::wire::Setting;
use flotilla_access::{Edit, EventKind};
use flotilla_kv::database::FlushScope;
use flotilla_kv::glob;
use tokio::sync::oneshot;

/// The server commands and their handlers. The macro `commands!` explains the columns.
pub(crate) const COMMANDS: &[Handler] = commands! {
    "config" -2 [] (0 0 0) server "Read the configuration, select keyspace notifications, or reset the statistics." => config, {
        "get" -3 "help" 2 "resetstat" 2 "set" -4
    };
    "dbsize" 1 [readonly fast] (0 0 0) server "Count the keys of the database." => dbsize;
    "flushall" -1 [write] (0 0 0) server "Delete the keys of all databases." => |call| flush(call, None);
    "flushdb" -1 [write] (0 0 0) server "Delete the keys of the database."
        => |call| flush(call, Some(call.database().number()));
    "info" -1 [loading stale] (0 0 0) server "Return information and statistics about this node." => info;
    "time" 1 [loading stale fast] (0 0 0) server "Return the time by which keys expire." => time;
};

fn dbsize(call: &mut Call<'_>) -> Outcome {
    let (tallies, parts) = count_database(call.database(), &*call.node.service);
    Ok(Some(Work::many(parts, Join::Count(tallies))))
}

fn flush(call: &Call<'_>, number: Option<u16>) -> Outcome {
    match call.arguments.len() {
        1 => {}
        2 if call.is(1, "sync") || call.is(1, "async") => {}
        _ => return Err(SYNTAX.into()),
    }
    let action = match number {
        Some(number) => format!("flushdb {number}"),
        None => "flushall".to_owned(),
    };
    security::record(call, EventKind::Flush, action, "accepted");
    let scope = FlushScope {
        tenant: call.node.tenant,
        number,
    };
    let (flush, parts) = Flush::new(&*call.node.service, scope, call.node.options.request_timeout);
    Ok(Some(Work::many(parts, Join::Flush(flush))))
}

fn config(call: &mut Call<'_>) -> Outcome {
    let subcommand = call.subcommand()?;
    let settings = settings(call);
    match subcommand {
        "get" => {}
        "help" => return call.help(),
        "resetstat" => return statistics::reset(call),
        "set" => return config_set(call, &settings),
        other => unreachable!("{other} is in the table"),
    }
    let too_costly = "ERR list of patterns too costly: send fewer or shorter patterns in one command";
    let asked = asked_settings(call, &settings).ok_or(too_costly)?;
    let found: Vec<_> = settings.iter().filter(|(name, _)| asked.contains(name)).collect();
    let mut reply = call.reply();
    reply.map(found.len());
    for (name, value) in found {
        reply.field(name, value);
    }
    Ok(None)
}

/// Returns the names of the parameters that the patterns of CONFIG GET match, or `None` if finding them would take more
/// than `PATTERN_STEPS_MAX`.
fn asked_settings<'n>(call: &Call<'_>, settings: &[(&'n str, String)]) -> Option<Vec<&'n str>> {
    let mut others: Vec<&str> = settings.iter().map(|(name, _)| *name).collect();
    let longest = others.iter().map(|name| name.len()).max().unwrap_or(0);
    let mut asked = Vec::new();
    let mut steps = PATTERN_STEPS_MAX;
    let mut previous = None;
    for pattern in call.arguments.iter().skip(2) {
        if others.is_empty() || previous == Some(pattern) {
            continue;
        }
        previous = Some(pattern);
        steps = steps.checked_sub(CONFIG_PATTERN_STEPS + 2 * pattern.len())?;
        let pattern = glob::simplify(&pattern.to_ascii_lowercase(), longest);
        for at in (0..others.len()).rev() {
            if glob::matches_within(&pattern, others[at].as_bytes(), &mut steps)? {
                asked.push(others.swap_remove(at));
            }
        }
    }
    Some(asked)
}

/// The only parameter that CONFIG SET changes.
const KEYSPACE_EVENTS: &str = "notify-keyspace-events";

/// Executes CONFIG SET, and records it in the security log.
fn config_set(call: &mut Call<'_>, settings: &[(&str, String)]) -> Outcome {
    let events = check_config_set(call, settings).inspect_err(|_| {
        // The arguments are left out, because `CONFIG SET requirepass` has a password among them.
        let result = "the parameter is unknown, or cannot have this value";
        security::record(call, EventKind::Denied, "config set".to_owned(), result);
    })?;
    security::record_admin_request(call);
    match events {
        Some(letters) if call.node.tenant.is_default() => call.node.notifier.set(letters),
        // Many applications repeat their setting at each start.
        Some(letters) if letters != keyspace_events(call) => return store_keyspace_events(call, letters),
        Some(_) => {}
        None => {
            call.reply().ok();
            return Ok(None);
        }
    }
    Ok(reply_when_settled(call))
}

/// Returns the value of `KEYSPACE_EVENTS` for the connection's tenant.
fn keyspace_events(call: &Call<'_>) -> String {
    let notifier = &call.node.notifier;
    if call.node.tenant.is_default() {
        notifier.setting().letters
    } else {
        notifier.letters_of(call.node.tenant).unwrap_or_default()
    }
}

/// Stores a tenant's value of `KEYSPACE_EVENTS` in the table of users, and replies once the nodes record those events.
fn store_keyspace_events(call: &Call<'_>, letters: String) -> Outcome {
    if call.is_queued {
        return Err(format!("ERR a tenant cannot change {KEYSPACE_EVENTS} in a transaction").into());
    }
    let actor = call.session.login.actor();
    let protocol = call.session.protocol;
    Ok(Some(Work::spawn(0, move |node, ticket| async move {
        // pace: Each change rewrites the table of all tenants, and wakes all clients.
        tokio::time::sleep_until(node.next_table_change()).await;
        let (sender, result) = oneshot::channel();
        let done = Box::new(|result| drop(sender.send(result)));
        node.options
            .guard
            .edit(actor, Edit::SetKeyspaceEvents(letters), done);
        match result.await {
            Ok(Ok(_)) => {
                node.follow_table();
                node.notifier.settle().await;
                task::answer(&ticket, protocol, |reply| reply.ok());
            }
            Ok(Err(error)) => task::answer(&ticket, protocol, |reply| reply.error(edit_error(&error))),
            Err(_) => ticket.answer(multiraft::Outcome::Unknown),
        }
    })))
}

/// Checks the arguments of CONFIG SET, and returns the new value of `KEYSPACE_EVENTS` if they set it. Every other
/// parameter must already have the given value.
fn check_config_set(call: &Call<'_>, settings: &[(&str, String)]) -> Result<Option<String>, Refused> {
    if !call.arguments.len().is_multiple_of(2) {
        return Err(SYNTAX.into());
    }
    let failed = |name: &str, why: &str| -> Refused {
        format!("ERR CONFIG SET failed (possibly related to argument '{name}') - {why}").into()
    };
    let mut seen = Vec::new();
    let mut events = None;
    for at in (2..call.arguments.len()).step_by(2) {
        let Some((name, value)) = settings.iter().find(|(name, _)| call.is(at, name)) else {
            let before = "ERR Unknown option or number of arguments for CONFIG SET - '";
            return Err(Refused::quoting(before, call.argument(at), "'"));
        };
        if seen.contains(name) {
            return Err(failed(name, "duplicate parameter"));
        }
        if *name == KEYSPACE_EVENTS {
            let letters = str::from_utf8(call.argument(at + 1))
                .ok()
                .filter(|letters| letters.len() < 100)
                .and_then(Setting::normalize);
            let invalid = "Invalid event class character. Use 'Ag$lshzxeKEtdan'.";
            events = Some(letters.ok_or_else(|| failed(name, invalid))?);
        } else if !call.is(at + 1, value) {
            return Err(failed(name, "can't set immutable config"));
        }
        seen.push(*name);
    }
    Ok(events)
}

/// Returns the Redis parameters that CONFIG GET supports, with values that describe this node.
fn settings(call: &Call<'_>) -> [(&'static str, String); 12] {
    let options = &call.node.options;
    [
        ("appendfsync", "always".into()),
        ("appendonly", "yes".into()),
        ("databases", options.databases.to_string()),
        ("maxclients", options.clients_max.to_string()),
        ("maxmemory", call.node.quota.limit().to_string()),
        ("maxmemory-policy", call.node.quota.policy().into()),
        (KEYSPACE_EVENTS, keyspace_events(call)),
        ("port", call.session.client.local.port().to_string()),
        ("proto-max-bulk-len", options.value_bytes_max.to_string()),
        ("save", String::new()),
        ("slowlog-max-len", flotilla_router::slow::KEPT.to_string()),
        ("timeout", "0".into()),
    ]
}
