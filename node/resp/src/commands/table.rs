//! Every command this gateway knows: arity, flags, where its keys are, what it does. The one source of arity errors,
//! of COMMAND's replies and of docs/reference/redis.md. The commands that tell what is in the table, COMMAND and ACL, are here too.

use super::call::{Call, Handler, Outcome, SYNTAX, wrong_arity};
use super::{
    bitmap as bits, connection, keys, server, string as strings, tools, transaction as transactions,
};
use crate::node::RespCounters;
use crate::protocol::reply::{Refused, Reply};
use crate::protocol::spec::{CATEGORIES, Spec};
use flotilla_kv::glob;

/// The position in `COMMANDS` of a command, by its name in any case.
pub(crate) fn find(name: &[u8]) -> Option<usize> {
    let mut lower = [0; LONGEST_NAME];
    let lower = lower.get_mut(..name.len())?;
    lower.copy_from_slice(name);
    lower.make_ascii_lowercase();
    COMMANDS
        .binary_search_by(|handler| handler.spec.name.as_bytes().cmp(lower))
        .ok()
}

const LONGEST_NAME: usize = 16;

macro_rules! commands {
    ($($name:literal $arity:literal [$($flag:ident)*] ($first:literal $last:literal $step:literal) $group:ident
        $summary:literal => $run:path $(, { $($sub:literal $sub_arity:literal)* })?;)*) => {
        &[$(Handler {
            spec: Spec {
                name: $name,
                arity: $arity,
                flags: &[$(stringify!($flag)),*],
                keys: ($first, $last, $step),
                group: stringify!($group),
                summary: $summary,
                subcommands: &[$($(($sub, $sub_arity)),*)?],
            },
            run: $run,
        }),*]
    };
}

/// Sorted by name.
pub(crate) static COMMANDS: &[Handler] = commands! {
    "acl" -2 [] (0 0 0) server "Ask about users; there is one." => acl, {
        "cat" -2 "help" 2 "users" 2 "whoami" 2
    };
    "append" 3 [write denyoom fast] (1 1 1) string "Append to a value." => strings::append;
    "asking" 1 [fast] (0 0 0) cluster "Refused: Redis Cluster is another protocol." => tools::cluster;
    "auth" -2 [noscript loading stale fast no_auth allow_busy] (0 0 0) connection "Authenticate." => connection::auth;
    "bitcount" -2 [readonly] (1 1 1) bitmap "Count the ones in a value." => bits::bitcount;
    "bitop" -4 [write denyoom] (2 -1 1) bitmap "Combine values of one tag bit by bit." => bits::bitop;
    "bitpos" -3 [readonly] (1 1 1) bitmap "Find the first one or zero in a value." => bits::bitpos;
    "client" -2 [] (0 0 0) connection "Ask and tell about connections." => connection::client, {
        "getname" 2 "help" 2 "id" 2 "info" 2 "list" -2 "no-evict" 3 "reply" 3 "setinfo" 4 "setname" 3
    };
    "cluster" -2 [] (0 0 0) cluster "Refused: Redis Cluster is another protocol." => tools::cluster;
    "command" -1 [loading stale] (0 0 0) server "Describe commands." => command, {
        "count" 2 "docs" -2 "getkeys" -4 "help" 2 "info" -2 "list" -2
    };
    "config" -2 [] (0 0 0) server "Read the configuration." => server::config, {
        "get" -3 "help" 2 "set" -4
    };
    "copy" -3 [write denyoom] (1 2 1) generic "Give a key of the same tag the same value and deadline." => keys::copy;
    "dbsize" 1 [readonly fast] (0 0 0) server "Count the keys." => server::dbsize;
    "decr" 2 [write denyoom fast] (1 1 1) string "Subtract one from an integer." => strings::decr;
    "decrby" 3 [write denyoom fast] (1 1 1) string "Subtract from an integer." => strings::decrby;
    "del" -2 [write] (1 -1 1) generic "Remove keys." => keys::del;
    "discard" 1 [noscript loading stale fast allow_busy] (0 0 0) transactions "Forget what was queued since MULTI."
        => transactions::discard;
    "echo" 2 [loading stale fast] (0 0 0) connection "Reply with the argument." => connection::echo;
    "exec" 1 [noscript loading stale skip_slowlog] (0 0 0) transactions
        "Do what was queued since MULTI, unless a watched key has changed." => transactions::exec;
    "exists" -2 [readonly fast] (1 -1 1) generic "Count which of these keys exist." => keys::exists;
    "expire" -3 [write fast] (1 1 1) generic "Set a time to live in seconds." => keys::expire;
    "expireat" -3 [write fast] (1 1 1) generic "Set a deadline in seconds since 1970." => keys::expireat;
    "expiretime" 2 [readonly fast] (1 1 1) generic "The deadline in seconds since 1970." => keys::expiretime;
    "flotilla.scan" -3 [readonly] (0 0 0) flotilla "Keys in order, with values if asked for, over all ranges." => keys::walk;
    "flushall" -1 [write] (0 0 0) server "Remove all keys, if the node allows it." => server::flush;
    "flushdb" -1 [write] (0 0 0) server "Remove all keys, if the node allows it." => server::flush;
    "get" 2 [readonly fast] (1 1 1) string "Read a value." => strings::get;
    "getbit" 3 [readonly fast] (1 1 1) bitmap "Read a bit of a value." => bits::getbit;
    "getdel" 2 [write fast] (1 1 1) string "Read a value and remove the key." => strings::getdel;
    "getex" -2 [write fast] (1 1 1) string "Read a value and change its time to live." => strings::getex;
    "getrange" 4 [readonly] (1 1 1) string "Read part of a value." => strings::getrange;
    "getset" 3 [write denyoom fast] (1 1 1) string "Write a value and reply with the old one." => strings::getset;
    "hello" -1 [noscript loading stale fast no_auth allow_busy] (0 0 0) connection "Choose the version of the protocol."
        => connection::hello;
    "incr" 2 [write denyoom fast] (1 1 1) string "Add one to an integer." => strings::incr;
    "incrby" 3 [write denyoom fast] (1 1 1) string "Add to an integer." => strings::incrby;
    "incrbyfloat" 3 [write denyoom fast] (1 1 1) string "Add to a number with a fraction." => strings::incrbyfloat;
    "info" -1 [loading stale] (0 0 0) server "Facts about this node." => server::info;
    "keys" 2 [readonly] (0 0 0) generic "All keys that match a pattern." => keys::keys;
    "latency" -2 [] (0 0 0) server "Samples of high latencies: none are taken." => tools::latency, {
        "help" 2 "history" 3 "latest" 2 "reset" -2
    };
    "memory" -2 [] (2 2 1) server "The bytes that a key takes." => keys::memory, { "help" 2 "usage" -3 };
    "mget" -2 [readonly fast] (1 -1 1) string "Read several values." => strings::mget;
    "module" -2 [] (0 0 0) server "Loaded modules; there are none." => tools::module, { "help" 2 "list" 2 };
    "mset" -3 [write denyoom] (1 -1 2) string "Write several values of one tag at once." => strings::mset;
    "msetnx" -3 [write denyoom] (1 -1 2) string "Write several values of one tag if none of the keys exists."
        => strings::msetnx;
    "multi" 1 [noscript loading stale fast allow_busy] (0 0 0) transactions "Queue what follows, until EXEC."
        => transactions::multi;
    "object" -2 [] (2 2 1) generic "How a value is stored." => keys::object, {
        "encoding" 3 "freq" 3 "help" 2 "idletime" 3 "refcount" 3
    };
    "persist" 2 [write fast] (1 1 1) generic "Remove the deadline." => keys::persist;
    "pexpire" -3 [write fast] (1 1 1) generic "Set a time to live in milliseconds." => keys::pexpire;
    "pexpireat" -3 [write fast] (1 1 1) generic "Set a deadline in milliseconds since 1970." => keys::pexpireat;
    "pexpiretime" 2 [readonly fast] (1 1 1) generic "The deadline in milliseconds since 1970." => keys::pexpiretime;
    "ping" -1 [fast] (0 0 0) connection "Reply with PONG or the argument." => connection::ping;
    "psetex" 4 [write denyoom] (1 1 1) string "Write a value that lives for so many milliseconds." => strings::psetex;
    "pttl" 2 [readonly fast] (1 1 1) generic "The time to live in milliseconds." => keys::pttl;
    "quit" -1 [noscript loading stale fast no_auth allow_busy] (0 0 0) connection "Close the connection."
        => connection::quit;
    "randomkey" 1 [readonly] (0 0 0) generic "Some key." => keys::randomkey;
    "readonly" 1 [loading stale fast] (0 0 0) cluster "Refused: Redis Cluster is another protocol." => tools::cluster;
    "readwrite" 1 [loading stale fast] (0 0 0) cluster "Refused: Redis Cluster is another protocol." => tools::cluster;
    "rename" 3 [write] (1 2 1) generic "Give a key of the same tag its value and deadline." => keys::rename;
    "renamenx" 3 [write fast] (1 2 1) generic "Rename if the new key does not exist." => keys::renamenx;
    "reset" 1 [noscript loading stale fast no_auth allow_busy] (0 0 0) connection "Begin anew on this connection."
        => connection::reset;
    "role" 1 [noscript loading stale fast] (0 0 0) server "Every node is a master without replicas of its own." => tools::role;
    "scan" -2 [readonly] (0 0 0) generic "Walk over the keys." => keys::scan;
    "select" 2 [loading stale fast] (0 0 0) connection "Choose the database; there is only 0." => connection::select;
    "set" -3 [write denyoom] (1 1 1) string "Write a value." => strings::set;
    "setbit" 4 [write denyoom] (1 1 1) bitmap "Set or clear a bit of a value." => bits::setbit;
    "setex" 4 [write denyoom] (1 1 1) string "Write a value that lives for so many seconds." => strings::setex;
    "setnx" 3 [write denyoom fast] (1 1 1) string "Write a value if the key does not exist." => strings::setnx;
    "setrange" 4 [write denyoom] (1 1 1) string "Overwrite part of a value." => strings::setrange;
    "slowlog" -2 [] (0 0 0) server "The slow requests of this node." => tools::slowlog, {
        "get" -2 "help" 2 "len" 2 "reset" 2
    };
    "strlen" 2 [readonly fast] (1 1 1) string "The length of a value." => strings::strlen;
    "substr" 4 [readonly] (1 1 1) string "Read part of a value (old name of GETRANGE)." => strings::getrange;
    "time" 1 [loading stale fast] (0 0 0) server "This node's clock." => server::time;
    "touch" -2 [readonly fast] (1 -1 1) generic "Count which of these keys exist." => keys::exists;
    "ttl" 2 [readonly fast] (1 1 1) generic "The time to live in seconds." => keys::ttl;
    "type" 2 [readonly fast] (1 1 1) generic "The type of a value." => keys::type_of;
    "unlink" -2 [write fast] (1 -1 1) generic "Remove keys." => keys::del;
    "unwatch" 1 [noscript loading stale fast allow_busy] (0 0 0) transactions "Forget the watched keys."
        => transactions::unwatch;
    "wait" 3 [noscript] (0 0 0) generic "How many followers have all writes that were answered." => tools::wait;
    "watch" -2 [noscript loading stale fast allow_busy] (1 -1 1) transactions "Let EXEC do nothing if these keys change."
        => transactions::watch;
};

/// What is known of each.
pub(crate) fn specs() -> impl Iterator<Item = &'static Spec> {
    COMMANDS.iter().map(|handler| &handler.spec)
}

fn command(call: &mut Call<'_>) -> Outcome {
    if call.arguments.len() == 1 {
        let all: Vec<_> = specs().map(Some).collect();
        write_infos(&mut call.reply(), &all);
        return Ok(None);
    }
    let subcommand = call.subcommand()?;
    let named: Vec<Option<&'static Spec>> = call
        .arguments
        .iter()
        .skip(2)
        .map(|name| find(name).map(|at| &COMMANDS[at].spec))
        .collect();
    let chosen = if named.is_empty() {
        specs().map(Some).collect()
    } else {
        named
    };
    match subcommand {
        "count" => call.reply().integer(COMMANDS.len() as i64),
        "info" => write_infos(&mut call.reply(), &chosen),
        "docs" => write_docs(&mut call.reply(), &chosen),
        "getkeys" => command_getkeys(call)?,
        "help" => call.help(),
        "list" => command_list(call)?,
        other => unreachable!("{other} is in the table"),
    }
    Ok(None)
}

fn command_getkeys(call: &mut Call<'_>) -> Result<(), Refused> {
    let command = call.arguments.from(2);
    let spec = &COMMANDS[find(command.get(0)).ok_or("ERR Invalid command specified")?].spec;
    if spec.keys.0 == 0 {
        return Err("ERR The command has no key arguments".into());
    }
    if !spec.takes(command.len()) {
        return Err("ERR Invalid number of arguments specified for command".into());
    }
    let keys: Vec<&[u8]> = spec.keys_of(&command).collect();
    let mut reply = call.reply();
    reply.array(keys.len());
    keys.into_iter().for_each(|key| reply.bulk(key));
    Ok(())
}

fn command_list(call: &mut Call<'_>) -> Result<(), Refused> {
    let is_chosen: Box<dyn Fn(&Spec) -> bool> = match call.arguments.len() {
        2 => Box::new(|_| true),
        5 if call.is(2, "filterby") && call.is(3, "module") => Box::new(|_| false),
        5 if call.is(2, "filterby") && call.is(3, "aclcat") => {
            Box::new(|spec| spec.categories().iter().any(|category| call.is(4, category)))
        }
        5 if call.is(2, "filterby") && call.is(3, "pattern") => {
            let pattern = call.argument(4).to_ascii_lowercase();
            Box::new(move |spec| glob::matches(&pattern, spec.name.as_bytes()))
        }
        _ => return Err(SYNTAX.into()),
    };
    let chosen = specs().filter(|spec| is_chosen(spec));
    let names: Vec<&str> = chosen.map(|spec| spec.name).collect();
    drop(is_chosen);
    call.reply().texts(&names);
    Ok(())
}

fn write_infos(reply: &mut Reply<'_>, specs: &[Option<&'static Spec>]) {
    reply.array(specs.len());
    for spec in specs {
        match spec {
            None => reply.null_array(),
            Some(spec) => write_info(reply, spec),
        }
    }
}

fn write_info(reply: &mut Reply<'_>, spec: &Spec) {
    let (first, last, step) = spec.keys;
    reply.array(10);
    reply.bulk(spec.name.as_bytes());
    reply.integer(spec.arity);
    reply.set(spec.flags.len());
    spec.flags.iter().for_each(|flag| reply.simple(flag));
    reply.integer(first as i64);
    reply.integer(last);
    reply.integer(step as i64);
    let categories = spec.categories();
    reply.set(categories.len());
    categories
        .iter()
        .for_each(|category| reply.simple(&format!("@{category}")));
    (0..3).for_each(|_| reply.set(0)); // tips, key specifications, subcommands
}

fn write_docs(reply: &mut Reply<'_>, specs: &[Option<&'static Spec>]) {
    let known: Vec<_> = specs.iter().flatten().collect();
    reply.map(known.len());
    for spec in known {
        reply.bulk(spec.name.as_bytes());
        reply.map(2);
        reply.bulk(b"summary");
        reply.bulk(spec.summary.as_bytes());
        reply.bulk(b"group");
        reply.bulk(spec.group.as_bytes());
    }
}

fn acl(call: &mut Call<'_>) -> Outcome {
    match call.subcommand()? {
        "cat" => return acl_cat(call),
        "help" => call.help(),
        "users" => {
            let mut reply = call.reply();
            reply.array(1);
            reply.bulk(b"default");
        }
        "whoami" => call.reply().bulk(b"default"),
        other => unreachable!("{other} is in the table"),
    }
    Ok(None)
}

fn acl_cat(call: &mut Call<'_>) -> Outcome {
    let names: Vec<&str> = match call.arguments.len() {
        2 => CATEGORIES.to_vec(),
        3 if CATEGORIES.iter().any(|category| call.is(2, category)) => {
            let is_wanted = |category: &&str| call.is(2, category);
            let wanted = specs().filter(|spec| spec.categories().iter().any(is_wanted));
            wanted.map(|spec| spec.name).collect()
        }
        3 => return Err(Refused::quoting("ERR Unknown category '", call.argument(2), "'")),
        _ => return Err(wrong_arity("acl|cat")),
    };
    call.reply().texts(&names);
    Ok(None)
}

impl Default for RespCounters {
    fn default() -> RespCounters {
        RespCounters::of(specs().map(|spec| spec.name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_sorted_and_found_in_any_case() {
        assert!(COMMANDS.is_sorted_by(|a, b| a.spec.name < b.spec.name));
        assert!(
            COMMANDS
                .iter()
                .all(|handler| handler.spec.name.len() <= LONGEST_NAME)
        );
        assert_eq!(find(b"GeT").map(|at| COMMANDS[at].spec.name), Some("get"));
        assert_eq!(find(b"nosuch"), None);
        assert_eq!(find(&[b'x'; 100]), None);
    }
}
