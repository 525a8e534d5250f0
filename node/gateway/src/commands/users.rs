//! The subcommands of ACL that show and change users. `table.rs` has those that need the table of commands.

use super::call::{Call, Outcome, PendingEdit};
use super::listed::check_count;
use super::security;
use crate::diagnostics::denials::Entry;
use crate::limits::{LISTED_ACTIONS_MAX, LISTED_NAMES_MAX};
use crate::protocol::codec::Arguments;
use crate::protocol::reply::{Refused, Reply};
use crate::protocol::spec::Spec;
use flotilla_access::{
    Applied, Edit, EditError, EditErrorKind, PasswordHash, User, UserChange, hide_password, random_bytes,
    short_name,
};
use std::sync::{Arc, OnceLock};

/// The largest number of bits that ACL GENPASS generates.
const PASSWORD_BITS_MAX: usize = 4096;

/// The error for a change of users by a tenant. All tenants share one table, which none of them may fill.
const OPERATOR_ONLY: &str = "NOPERM only an operator can change the users of a tenant, with `flotilla user`";

const CANNOT_LOAD: &str = "ERR users are stored in the cluster, not in an ACL file: load a file with `flotilla \
    user import FILE`";

/// Returns `true` if the command changes the table of users.
pub(crate) fn is_edit(spec: &Spec, arguments: &Arguments<'_>) -> bool {
    let is = |name: &[u8]| arguments.get(1).eq_ignore_ascii_case(name);
    spec.name == "acl" && arguments.len() > 1 && (is(b"setuser") || is(b"deluser"))
}

/// Executes a subcommand of ACL.
pub(crate) fn run(call: &mut Call<'_>, subcommand: &str) -> Outcome {
    let policy = call.node.options.guard.policy();
    let tenant = call.node.tenant;
    let own_users = || {
        let users = policy
            .users()
            .into_iter()
            .filter(|(_, user)| user.tenant == tenant);
        users.map(|(name, user)| (short_name(tenant, name), user))
    };
    match subcommand {
        "deluser" | "setuser" if !tenant.is_default() => return Err(OPERATOR_ONLY.into()),
        "deluser" => delete_users(call)?,
        "genpass" => generate_password(call)?,
        "getuser" => match text_at(call, 2).and_then(|name| policy.user_of(tenant, name)) {
            Some(user) => write_user(&mut call.reply(), &shown(user)),
            None => call.reply().null(),
        },
        "help" => return call.help(),
        "list" => {
            let users = own_users();
            let lines: Vec<String> = users
                .map(|(name, user)| format!("user {name} {}", shown(user).rules()))
                .collect();
            call.reply().keys(lines.iter().map(String::as_bytes));
        }
        "load" => return Err(CANNOT_LOAD.into()),
        "log" => log(call)?,
        // Every change is durable as soon as it is acknowledged.
        "save" => call.reply().ok(),
        "setuser" => set_user(call)?,
        "users" => {
            let names: Vec<&[u8]> = own_users().map(|(name, _)| name.as_bytes()).collect();
            call.reply().keys(names.into_iter());
        }
        "whoami" => {
            let name = call.session.login.short_name().to_owned();
            call.reply().bulk(name.as_bytes());
        }
        other => unreachable!("{other} is in the table"),
    }
    Ok(None)
}

/// Returns a user as the Redis port shows it. The password of a user with a role also opens the HTTP port, so its
/// hash is hidden.
fn shown(user: &User) -> User {
    let mut user = user.clone();
    if user.role.is_some() {
        user.passwords.fill(PasswordHash::HIDDEN);
    }
    user
}

/// Returns the argument at index `at`, or `None` if it is not UTF-8 and therefore names no user.
pub(crate) fn text_at<'a>(call: &Call<'a>, at: usize) -> Option<&'a str> {
    std::str::from_utf8(call.argument(at)).ok()
}

fn set_user(call: &mut Call<'_>) -> Result<(), Refused> {
    let name = text_at(call, 2).ok_or("ERR Usernames must be valid UTF-8")?;
    if name.contains([' ', '\0']) {
        return Err("ERR Usernames can't contain spaces or null characters".into());
    }
    check_count("rules", call.arguments.len() - 3, LISTED_ACTIONS_MAX)?;
    let rules = call.arguments.iter().skip(3).zip(1..).map(|(rule, position)| {
        hide_password(rule)
            .map_err(|why| format!("ERR Error in ACL SETUSER modifier number {position}: {why}"))
    });
    let change = UserChange {
        name: name.to_owned(),
        rules: rules.collect::<Result<_, _>>()?,
        ..UserChange::default()
    };
    start_edit(call, Edit::SetUsers(vec![change]), |reply, _| reply.ok());
    Ok(())
}

fn delete_users(call: &mut Call<'_>) -> Result<(), Refused> {
    check_count("names", call.arguments.len() - 2, LISTED_NAMES_MAX)?;
    let names = (2..call.arguments.len()).filter_map(|at| text_at(call, at));
    let edit = Edit::RemoveUsers(names.map(str::to_owned).collect());
    start_edit(call, edit, |reply, applied| reply.integer(applied.count as i64));
    Ok(())
}

/// Sends `edit` to the cluster. The session waits for the result, and then calls `write_success` or
/// `edit_error`.
fn start_edit(call: &mut Call<'_>, edit: Edit, write_success: fn(&mut Reply<'_>, &Applied)) {
    let result = Arc::new(OnceLock::new());
    let shared = result.clone();
    let wake = call.session.client.wake.clone();
    let done = Box::new(move |outcome| {
        shared.get_or_init(|| outcome);
        wake.notify_one();
    });
    call.node
        .options
        .guard
        .edit(call.session.login.actor(), edit, done);
    call.session.edit = Some(PendingEdit {
        result,
        write_success,
    });
}

/// Returns the Redis error for a failed edit.
pub(crate) fn edit_error(error: &EditError) -> String {
    let code = match error.kind {
        EditErrorKind::Invalid | EditErrorKind::NotFound | EditErrorKind::Conflict => "ERR",
        EditErrorKind::Denied => "NOPERM",
        EditErrorKind::Unavailable => "REFUSED CLUSTERDOWN",
        EditErrorKind::Unknown => "UNKNOWN the change may or may not have taken effect:",
    };
    format!("{code} {error}")
}

fn write_user(reply: &mut Reply<'_>, user: &User) {
    let rights = &user.rights;
    let mut rules = vec![
        ("commands", rights.command_rules()),
        ("keys", rights.key_rules()),
        ("channels", rights.channel_rules()),
    ];
    rules.extend((!rights.allows_all_databases()).then(|| ("databases", rights.database_rule())));
    reply.map(3 + rules.len());
    reply.bulk(b"flags");
    reply.set(1 + usize::from(user.nopass));
    reply.bulk(if user.enabled { b"on" } else { b"off" });
    if user.nopass {
        reply.bulk(b"nopass");
    }
    reply.bulk(b"passwords");
    reply.array(user.passwords.len());
    for hash in &user.passwords {
        reply.bulk(hash.to_string().as_bytes());
    }
    for (field, text) in rules {
        reply.field(field, text);
    }
    reply.bulk(b"selectors");
    reply.array(0);
}

fn generate_password(call: &mut Call<'_>) -> Result<(), Refused> {
    let bits = match call.arguments.len() {
        2 => Some(256),
        3 => usize::try_from(call.integer(2)?).ok(),
        _ => return Err(call.subcommand_syntax()),
    };
    let bits = bits.filter(|bits| (1..=PASSWORD_BITS_MAX).contains(bits)).ok_or_else(|| {
        format!(
            "ERR ACL GENPASS argument must be the number of bits for the output password, a positive number up \
             to {PASSWORD_BITS_MAX}"
        )
    })?;
    let random = random_bytes::<{ PASSWORD_BITS_MAX / 4 }>()
        .into_iter()
        .take(bits.div_ceil(4));
    let digits: Vec<u8> = random
        .map(|byte| b"0123456789abcdef"[usize::from(byte % 16)])
        .collect();
    call.reply().bulk(&digits);
    Ok(())
}

fn log(call: &mut Call<'_>) -> Result<(), Refused> {
    let count = match call.arguments.len() {
        2 => 10,
        3 if call.is(2, "reset") => {
            call.node.denials.clear();
            security::record_admin_request(call);
            call.reply().ok();
            return Ok(());
        }
        3 => usize::try_from(call.integer(2)?).unwrap_or(0),
        _ => return Err(call.subcommand_syntax()),
    };
    let entries = call.node.denials.newest(count);
    let mut reply = call.reply();
    reply.array(entries.len());
    entries.iter().for_each(|entry| write_entry(&mut reply, entry));
    Ok(())
}

fn write_entry(reply: &mut Reply<'_>, entry: &Entry) {
    let cause = &entry.cause;
    reply.map(7);
    reply.integer_field("count", entry.count);
    reply.field("reason", cause.reason);
    reply.field("context", cause.context);
    reply.field("object", &cause.object);
    reply.field("username", &cause.username);
    reply.bulk(b"age-seconds");
    reply.seconds(entry.at.elapsed());
    reply.field("client-info", &entry.client);
}
