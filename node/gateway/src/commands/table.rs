//! The table of all commands, which is collected from the files of the command families.
//!
//! The table holds each command's arity, flags, key positions and summary. It is the only source for arity
//! errors, for the replies of COMMAND, and for the command list in docs/reference/redis-commands.md. This
//! file also implements COMMAND, ACL CAT and ACL DRYRUN, which report on the table.

use super::call::{Call, Handler, Outcome, SYNTAX, commands, wrong_arity};
use super::listed::{check_count, descriptions};
use super::{
    array, bitfield, bitmap, connection, dump, geo, hash, hyperloglog, keys, list, permission, script,
    sentinel, server, set, sort, sorted_set, stream, string, tools, transaction, users,
};
use crate::limits::LISTED_NAMES_MAX;
use crate::protocol::reply::{Refused, Reply};
use crate::protocol::spec::Spec;
use flotilla_access::CommandId;
use flotilla_access::catalog::Category;
use flotilla_kv::glob;
use std::sync::LazyLock;

/// Returns the index in `COMMANDS` of the command with this name, ignoring ASCII case.
pub(crate) fn find(name: &[u8]) -> Option<usize> {
    if name.len() > LONGEST_NAME {
        return None;
    }
    let mut slot = first_slot(name);
    loop {
        let at = usize::from(SLOTS[slot]?);
        if COMMANDS[at].spec.name.as_bytes().eq_ignore_ascii_case(name) {
            return Some(at);
        }
        slot = (slot + 1) % SLOT_COUNT;
    }
}

const LONGEST_NAME: usize = 20;

/// The size of `SLOTS`. Most slots must be empty, because a search for an unknown name ends at an empty one.
const SLOT_COUNT: usize = 1021;

/// A hash table of the indexes in `COMMANDS`. A command whose slot is taken gets the next empty one.
static SLOTS: LazyLock<[Option<u16>; SLOT_COUNT]> = LazyLock::new(|| {
    let mut slots: [Option<u16>; SLOT_COUNT] = [None; SLOT_COUNT];
    for (at, spec) in specs().enumerate() {
        let mut slot = first_slot(spec.name.as_bytes());
        while slots[slot].is_some() {
            slot = (slot + 1) % SLOT_COUNT;
        }
        slots[slot] = Some(at as u16);
    }
    slots
});

/// Returns the slot at which the search for `name` begins. It does not depend on ASCII case.
fn first_slot(name: &[u8]) -> usize {
    let mut hash: usize = 0;
    for byte in name {
        hash = hash.wrapping_mul(31) ^ usize::from(byte.to_ascii_lowercase());
    }
    hash % SLOT_COUNT
}

/// The commands COMMAND and ACL, which report on the table of commands itself.
const INTROSPECTION: &[Handler] = commands! {
    "acl" -2 [] (0 0 0) server "Inspect and change users and their rights." => acl, {
        "cat" -2 "deluser" -3 "dryrun" -4 "genpass" -2 "getuser" 3 "help" 2 "list" 2 "load" 2 "log" -2 "save" 2
        "setuser" -3 "users" 2 "whoami" 2
    };
    "command" -1 [loading stale] (0 0 0) server "Describe commands." => command, {
        "count" 2 "docs" -2 "getkeys" -3 "help" 2 "info" -2 "list" -2
    };
};

/// The commands for scripts, which look up the commands that they call in the table.
const SCRIPTING: &[Handler] = commands! {
    "eval" -3 [noscript stale skip_monitor no_mandatory_keys movablekeys] (0 0 0 ReadWrite) scripting
        "Run a Lua script as one transaction." => eval;
    "eval_ro" -3 [readonly noscript stale skip_monitor no_mandatory_keys movablekeys] (0 0 0 Read) scripting
        "Run a Lua script that only reads." => eval;
    "evalsha" -3 [noscript stale skip_monitor no_mandatory_keys movablekeys] (0 0 0 ReadWrite) scripting
        "Run a cached Lua script." => eval;
    "evalsha_ro" -3 [readonly noscript stale skip_monitor no_mandatory_keys movablekeys] (0 0 0 Read) scripting
        "Run a cached Lua script that only reads." => eval;
    "fcall" -3 [noscript stale skip_monitor no_mandatory_keys movablekeys] (0 0 0 ReadWrite) scripting
        "Call a function as one transaction." => eval;
    "fcall_ro" -3 [readonly noscript stale skip_monitor no_mandatory_keys movablekeys] (0 0 0 Read) scripting
        "Call a function that only reads." => eval;
    "function" -2 [] (0 0 0) scripting "Manage the libraries of functions." => super::function::function, {
        "delete" 3 "dump" 2 "flush" -2 "help" 2 "kill" 2 "list" -2 "load" -3 "restore" -3 "stats" 2
    };
    "script" -2 [] (0 0 0) scripting "Manage the cache of scripts, or stop running ones." => script::script, {
        "debug" 3 "exists" -3 "flush" -2 "help" 2 "kill" 2 "load" 3
    };
};

fn eval(call: &mut Call<'_>) -> Outcome {
    script::eval(call, lookup)
}

/// Returns the handler of the command `name`, and its entry in the catalog of rights.
pub(crate) fn lookup(name: &[u8]) -> Option<(&'static Handler, CommandId)> {
    find(name).map(|at| (COMMANDS[at], IDS[at]))
}

/// All commands, sorted by name.
pub(crate) static COMMANDS: LazyLock<Vec<&Handler>> = LazyLock::new(|| {
    let families = [
        INTROSPECTION,
        SCRIPTING,
        array::COMMANDS,
        bitfield::COMMANDS,
        bitmap::COMMANDS,
        super::cluster::COMMANDS,
        connection::COMMANDS,
        dump::COMMANDS,
        geo::COMMANDS,
        hash::COMMANDS,
        list::COMMANDS,
        sorted_set::COMMANDS,
        sort::COMMANDS,
        hyperloglog::COMMANDS,
        keys::COMMANDS,
        super::pubsub::COMMANDS,
        sentinel::COMMANDS,
        server::COMMANDS,
        set::COMMANDS,
        stream::COMMANDS,
        string::COMMANDS,
        tools::COMMANDS,
        transaction::COMMANDS,
    ];
    let mut all: Vec<&Handler> = families.into_iter().flatten().collect();
    all.sort_unstable_by_key(|handler| handler.spec.name);
    all
});

/// The entry in the catalog of each command, in the order of `COMMANDS`.
pub(crate) static IDS: LazyLock<Vec<CommandId>> = LazyLock::new(|| specs().map(Spec::id).collect());

/// Returns the descriptions of all commands, sorted by name.
pub(crate) fn specs() -> impl Iterator<Item = &'static Spec> {
    COMMANDS.iter().map(|handler| &handler.spec)
}

fn command(call: &mut Call<'_>) -> Outcome {
    let subcommand = if call.arguments.len() == 1 {
        "info"
    } else {
        call.subcommand()?
    };
    match subcommand {
        "count" => call.reply().integer(COMMANDS.len() as i64),
        "info" => command_info(call)?,
        "docs" => command_docs(call)?,
        "getkeys" => command_getkeys(call)?,
        "help" => return call.help(),
        "list" => command_list(call)?,
        other => unreachable!("{other} is in the table"),
    }
    Ok(None)
}

/// Returns the result of `find` for each name after the subcommand. Without names, it returns all indexes of `COMMANDS`.
fn named_commands(call: &Call<'_>) -> Result<Vec<Option<usize>>, Refused> {
    if call.arguments.len() <= 2 {
        return Ok((0..COMMANDS.len()).map(Some).collect());
    }
    check_count("names", call.arguments.len() - 2, LISTED_NAMES_MAX)?;
    Ok(call.arguments.iter().skip(2).map(find).collect())
}

fn command_info(call: &mut Call<'_>) -> Result<(), Refused> {
    let named = named_commands(call)?;
    let protocol = call.session.protocol;
    let infos = descriptions(&named, |found| match found {
        None => protocol.encode(|reply| reply.null_array()),
        Some(at) => protocol.encode(|reply| write_info(reply, &COMMANDS[at].spec)),
    })?;
    call.reply().array(named.len());
    call.out.extend_from_slice(&infos);
    Ok(())
}

fn command_docs(call: &mut Call<'_>) -> Result<(), Refused> {
    let known: Vec<usize> = named_commands(call)?.into_iter().flatten().collect();
    let protocol = call.session.protocol;
    let docs = descriptions(&known, |at| {
        protocol.encode(|reply| write_docs(reply, &COMMANDS[at].spec))
    })?;
    call.reply().map(known.len());
    call.out.extend_from_slice(&docs);
    Ok(())
}

fn command_getkeys(call: &mut Call<'_>) -> Result<(), Refused> {
    let command = call.arguments.from(2);
    let spec = &COMMANDS[find(command.get(0)).ok_or("ERR Invalid command specified")?].spec;
    if !spec.has_keys() {
        return Err("ERR The command has no key arguments".into());
    }
    if !spec.takes(command.len()) {
        return Err("ERR Invalid number of arguments specified for command".into());
    }
    let keys: Vec<&[u8]> = spec.keys_of(&command).collect();
    call.reply().keys(keys.into_iter());
    Ok(())
}

fn command_list(call: &mut Call<'_>) -> Result<(), Refused> {
    let is_chosen: Box<dyn Fn(&Spec) -> bool> = match call.arguments.len() {
        2 => Box::new(|_| true),
        5 if call.is(2, "filterby") && call.is(3, "module") => Box::new(|_| false),
        5 if call.is(2, "filterby") && call.is(3, "aclcat") => {
            Box::new(|spec| spec.id().categories().any(|category| call.is(4, category.name())))
        }
        5 if call.is(2, "filterby") && call.is(3, "pattern") => {
            let pattern = glob::simplify(&call.argument(4).to_ascii_lowercase(), LONGEST_NAME);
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

fn write_info(reply: &mut Reply<'_>, spec: &Spec) {
    let (first, last, step) = super::pubsub::reported_positions(spec);
    reply.array(10);
    reply.bulk(spec.name.as_bytes());
    reply.integer(spec.arity);
    reply.set(spec.flags.len());
    spec.flags.iter().for_each(|flag| reply.simple(flag));
    reply.integer(first as i64);
    reply.integer(last);
    reply.integer(step as i64);
    let categories: Vec<&str> = spec.id().categories().map(Category::name).collect();
    reply.set(categories.len());
    categories
        .iter()
        .for_each(|category| reply.simple(&format!("@{category}")));
    // The last three fields of a COMMAND INFO entry (tips, key specifications and subcommands) are empty.
    (0..3).for_each(|_| reply.set(0));
}

fn write_docs(reply: &mut Reply<'_>, spec: &Spec) {
    reply.bulk(spec.name.as_bytes());
    reply.map(2);
    reply.field("summary", spec.summary);
    reply.field("group", spec.group.replace('_', "-"));
}

fn acl(call: &mut Call<'_>) -> Outcome {
    match call.subcommand()? {
        "cat" => acl_cat(call),
        "dryrun" => acl_dryrun(call),
        other => users::run(call, other),
    }
}

/// Returns the catalog's entries for the command `spec` and for its subcommands.
fn ids_of(spec: &Spec) -> impl Iterator<Item = CommandId> {
    let subcommands = spec.subcommands.iter().map(|(name, _)| spec.subcommand_id(name));
    std::iter::once(spec.id()).chain(subcommands)
}

fn acl_cat(call: &mut Call<'_>) -> Outcome {
    let names: Vec<&str> = match call.arguments.len() {
        2 => Category::all().map(Category::name).collect(),
        3 => {
            let category = Category::all().find(|category| call.is(2, category.name()));
            let category =
                category.ok_or_else(|| Refused::quoting("ERR Unknown category '", call.argument(2), "'"))?;
            let members = specs().flat_map(ids_of).filter(|id| id.is_in(category));
            members.map(CommandId::name).collect()
        }
        _ => return Err(call.subcommand_syntax()),
    };
    call.reply().texts(&names);
    Ok(None)
}

/// Executes ACL DRYRUN, which checks a command as if the user ran it in the caller's database.
fn acl_dryrun(call: &mut Call<'_>) -> Outcome {
    let policy = call.node.options.guard.policy();
    let arguments = call.arguments.from(3);
    let user = users::text_at(call, 2).and_then(|name| policy.user_of(call.node.tenant, name));
    let user = user.ok_or_else(|| Refused::quoting("ERR User '", call.argument(2), "' not found"))?;
    let unknown = || Refused::quoting("ERR Command '", arguments.get(0), "' not found");
    let spec = &COMMANDS[find(arguments.get(0)).ok_or_else(unknown)?].spec;
    if !spec.takes(arguments.len()) {
        return Err(wrong_arity(spec.name));
    }
    let command = permission::resolve(spec, spec.id(), &arguments)?;
    match permission::denial(
        call.node,
        &user.rights,
        spec,
        command,
        arguments,
        Some(call.database()),
    ) {
        None => call.reply().ok(),
        Some(denial) => {
            let missing = denial.missing_right(command);
            call.reply()
                .bulk(&[b"This user has no permissions to ", &missing[..]].concat());
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use flotilla_access::KeyAccess;

    #[test]
    fn every_command_has_categories_and_every_key_has_an_access() {
        for spec in specs() {
            let subcommands = spec
                .subcommands
                .iter()
                .map(|(name, _)| format!("{}|{name}", spec.name));
            for name in subcommands.chain([spec.name.to_owned()]) {
                assert!(
                    CommandId::find(&name).is_some(),
                    "add {name} to node/access/src/catalog.rs"
                );
            }
            let name = spec.name;
            assert_eq!(
                !spec.has_keys(),
                spec.access.is_empty(),
                "the row of {name} needs an access for its keys"
            );
            let writes = |access| matches!(access, &KeyAccess::Write | &KeyAccess::ReadWrite);
            // As in Redis, a script needs the right to write its keys, and a consumer only needs to read its stream.
            let is_write = match name {
                "eval" | "evalsha" | "fcall" => true,
                "xreadgroup" => false,
                _ => spec.has_keys() && spec.flags.contains(&"write"),
            };
            assert_eq!(
                spec.access.iter().any(writes),
                is_write,
                "the access of {name} contradicts its flags"
            );
        }
    }

    #[test]
    fn the_table_is_sorted_and_found_in_any_case() {
        assert!(COMMANDS.is_sorted_by(|a, b| a.spec.name < b.spec.name));
        assert!(
            COMMANDS
                .iter()
                .all(|handler| handler.spec.name.len() <= LONGEST_NAME)
        );
        assert_eq!(find(b"GeT").map(|at| COMMANDS[at].spec.name), Some("get"));
        assert!(2 * COMMANDS.len() < SLOT_COUNT);
        for (at, spec) in specs().enumerate() {
            assert_eq!(find(spec.name.as_bytes()), Some(at));
            assert_eq!(find(spec.name.to_uppercase().as_bytes()), Some(at));
        }
        assert_eq!(find(b""), None);
        assert_eq!(find(b"nosuch"), None);
        assert_eq!(find(&[b'x'; 100]), None);
    }
}
