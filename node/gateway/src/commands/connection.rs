//! The commands that manage the connection, such as HELLO, AUTH, CLIENT and QUIT.

use super::call::{AssumedRole, Call, Handler, Outcome, Replies, SYNTAX, commands, wrong_arity};
use super::listed::check_count;
use super::permission::{self, UNSYNCHRONIZED};
use super::{clients, security, tracking};
use crate::database::Database;
use crate::diagnostics::monitor::may_monitor;
use crate::limits::{CLIENT_NAME_BYTES_MAX, LISTED_ACTIONS_MAX};
use crate::node::COMPATIBLE_VERSION;
use crate::protocol::reply::{Protocol, Refused};
use flotilla_access::{DEFAULT_USER, EventKind};
use flotilla_kv::number;
use tokio::time::Instant;

/// The connection commands and their handlers. The macro `commands!` explains the columns.
pub(crate) const COMMANDS: &[Handler] = commands! {
    "auth" -2 [noscript loading stale fast no_auth allow_busy] (0 0 0) connection "Authenticate." => auth;
    "client" -2 [] (0 0 0) connection "Inspect and configure connections." => client, {
        "caching" 3 "getname" 2 "getredir" 2 "help" 2 "id" 2 "info" 2 "kill" -3 "list" -2 "no-evict" 3
        "no-touch" 3 "reply" 3 "setinfo" 4 "setname" 3 "tracking" -3 "trackinginfo" 2 "unblock" -3
    };
    "echo" 2 [loading stale fast] (0 0 0) connection "Return the argument." => echo;
    "hello" -1 [noscript loading stale fast no_auth allow_busy] (0 0 0) connection "Select the protocol version."
        => hello;
    "monitor" 1 [admin noscript loading stale] (0 0 0) server "Show the commands that enter this node." => monitor;
    "ping" -1 [fast] (0 0 0) connection "Return PONG or the argument." => ping;
    "quit" -1 [noscript loading stale fast no_auth allow_busy] (0 0 0) connection "Close the connection."
        => quit;
    "reset" 1 [noscript loading stale fast no_auth allow_busy] (0 0 0) connection "Reset the connection's state."
        => reset;
    "select" 2 [loading stale fast] (0 0 0) connection "Select the database." => select;
};

fn ping(call: &mut Call<'_>) -> Outcome {
    match call.arguments.len() {
        1 | 2 if call.session.is_in_subscribed_mode() => {
            let text = call.arguments.iter().nth(1).unwrap_or_default();
            call.reply().keys([b"pong", text].into_iter());
        }
        1 => call.reply().simple("PONG"),
        2 => return echo(call),
        _ => return Err(wrong_arity(call.spec.name)),
    }
    Ok(None)
}

fn echo(call: &mut Call<'_>) -> Outcome {
    let text = call.argument(1);
    call.reply().bulk(text);
    Ok(None)
}

fn monitor(call: &mut Call<'_>) -> Outcome {
    if call.is_queued {
        return Err("ERR MONITOR isn't allowed for DENY BLOCKING client".into());
    }
    let user = call.session.login.user();
    if !user.is_some_and(|user| may_monitor(&user.rights)) {
        let result = "no permission for all keys";
        security::record(call, EventKind::Denied, "monitor".to_owned(), result);
        return Err(MONITOR_DENIED.into());
    }
    if call.session.monitor.is_none() {
        security::record_admin_request(call);
        call.session.monitor = Some(call.node.monitors.join(&call.session.client));
    }
    call.reply().ok();
    Ok(None)
}

const MONITOR_DENIED: &str =
    "NOPERM MONITOR reveals keys and values, so the user must be allowed to read all keys of all databases";

fn quit(call: &mut Call<'_>) -> Outcome {
    call.session.closing = true;
    call.reply().ok();
    Ok(None)
}

fn reset(call: &mut Call<'_>) -> Outcome {
    super::pubsub::reset(call);
    call.session.stop_tracking(call.node);
    call.session.monitor = None;
    call.session.assumed_role = AssumedRole::Master;
    call.session.protocol = Protocol::Two;
    call.session.login.reset();
    call.session.replies = Replies::On;
    call.session.select(Database::new(call.node.tenant, 0));
    call.session.forget_transaction();
    set_name(call, b"")?;
    call.reply().simple("RESET");
    Ok(None)
}

fn select(call: &mut Call<'_>) -> Outcome {
    call.session.select(call.database_at(1)?);
    call.reply().ok();
    Ok(None)
}

fn auth(call: &mut Call<'_>) -> Outcome {
    match call.arguments.len() {
        2 if needs_no_password(call) => return Err(NO_PASSWORD_CONFIGURED.into()),
        2 => authenticate(call, DEFAULT_USER.as_bytes(), 1)?,
        3 => authenticate(call, call.argument(1), 2)?,
        _ => return Err(SYNTAX.into()),
    }
    call.reply().ok();
    Ok(None)
}

/// Returns `true` if `AUTH password` can mean only the user `default`, and that accepts this connection without one.
fn needs_no_password(call: &Call<'_>) -> bool {
    let login = &call.session.login;
    // Some clients ignore this error, so the outdated password of a tenant must get another one.
    let has_tenants = !call.node.options.guard.policy().table().last_tenant.is_default();
    login.has_table() && login.is_default_open() && !has_tenants
}

const NO_PASSWORD_CONFIGURED: &str = "ERR AUTH <password> called without any password configured for the default \
    user. Are you sure your configuration is correct?";

fn authenticate(call: &mut Call<'_>, name: &[u8], password_at: usize) -> Result<(), Refused> {
    // No user has an empty name.
    let name = std::str::from_utf8(name).unwrap_or_default();
    let password = call.argument(password_at);
    // The other commands of a transaction have been prepared for the current tenant.
    if call.session.login.authenticate(name, password, call.is_queued) {
        return Ok(());
    }
    let options = &call.node.options;
    // An unknown name is not recorded, because it may be a password in the wrong place.
    let name = options
        .guard
        .policy()
        .user_of(call.node.tenant, name)
        .map_or("", |_| name);
    permission::note(call, "auth", call.spec.name.to_uppercase().into(), name);
    let mut actor = call.session.login.actor();
    name.clone_into(&mut actor.user);
    let result = "wrong password, or unknown or disabled user";
    options
        .guard
        .record(EventKind::LoginFailed, actor, "auth", result);
    // The delays add up, because one transaction can contain many logins.
    *call.session.delayed_until.get_or_insert_with(Instant::now) += options.failed_login_delay;
    Err(if call.session.login.has_table() {
        "WRONGPASS invalid username-password pair or user is disabled.".into()
    } else {
        // The password may be newer than this node's table, so the client should try again.
        UNSYNCHRONIZED.into()
    })
}

fn hello(call: &mut Call<'_>) -> Outcome {
    let protocol = match call.arguments.len() {
        1 => call.session.protocol,
        _ => match number::parse(call.argument(1)) {
            Some(2) => Protocol::Two,
            Some(3) => Protocol::Three,
            Some(_) => return Err("NOPROTO unsupported protocol version".into()),
            None => return Err("ERR Protocol version is not an integer or out of range".into()),
        },
    };
    let name_at = hello_options(call)?;
    if !call.session.login.is_authenticated() {
        return Err(HELLO_UNAUTHENTICATED.into());
    }
    if let Some(at) = name_at {
        set_name(call, call.argument(at))?;
    }
    call.session.protocol = protocol;
    write_greeting(call);
    Ok(None)
}

const HELLO_UNAUTHENTICATED: &str = "NOAUTH HELLO must be called with the client already authenticated, otherwise the \
    HELLO <proto> AUTH <user> <pass> option can be used to authenticate the client and select the RESP protocol \
    version at the same time";

/// Processes the options of HELLO. Authenticates the client if AUTH is given, and returns the index of
/// SETNAME's argument, if any.
fn hello_options(call: &mut Call<'_>) -> Result<Option<usize>, Refused> {
    let logins = (0..call.arguments.len()).filter(|at| call.is(*at, "auth"));
    check_count("logins", logins.count(), LISTED_ACTIONS_MAX)?;
    let mut at = 2;
    let mut name_at = None;
    while at < call.arguments.len() {
        let left = call.arguments.len() - 1 - at;
        if call.is(at, "auth") && left >= 2 {
            authenticate(call, call.argument(at + 1), at + 2)?;
            at += 3;
        } else if call.is(at, "setname") && left >= 1 {
            check_name(call.argument(at + 1), BAD_NAME)?;
            name_at = Some(at + 1);
            at += 2;
        } else {
            let option = call.argument(at);
            return Err(Refused::quoting(
                "ERR Syntax error in HELLO option '",
                option,
                "'",
            ));
        }
    }
    Ok(name_at)
}

fn write_greeting(call: &mut Call<'_>) {
    let id = call.session.client.id.cast_signed();
    let protocol = match call.session.protocol {
        Protocol::Two => 2,
        Protocol::Three => 3,
    };
    let mode = super::cluster::mode(call.node);
    let mut reply = call.reply();
    reply.map(7);
    reply.field("server", "redis");
    reply.field("version", COMPATIBLE_VERSION);
    reply.integer_field("proto", protocol);
    reply.integer_field("id", id);
    reply.field("mode", mode);
    reply.field("role", "master");
    reply.bulk(b"modules");
    reply.array(0);
}

fn client(call: &mut Call<'_>) -> Outcome {
    match call.subcommand()? {
        "id" => {
            let id = call.session.client.id.cast_signed();
            call.reply().integer(id);
        }
        "getname" => client_getname(call),
        "setname" => {
            set_name(call, call.argument(2))?;
            call.reply().ok();
        }
        "setinfo" => client_setinfo(call)?,
        "info" => {
            let line = call.session.client.describe() + "\n";
            call.reply().verbatim(&line);
        }
        "help" => return call.help(),
        "caching" => tracking::caching(call)?,
        "getredir" => {
            let id = tracking::redirect_id(call);
            call.reply().integer(id);
        }
        "tracking" => return tracking::tracking(call),
        "trackinginfo" => tracking::info(call),
        "kill" => return clients::kill(call),
        "list" => return clients::list(call),
        // The node evicts nothing, and keeps no idle times of keys.
        "no-evict" | "no-touch" => {
            call.one_of(2, [("on", ()), ("off", ())])?;
            call.reply().ok();
        }
        "reply" => client_reply(call)?,
        "unblock" => return clients::unblock(call),
        other => unreachable!("{other} is in the table"),
    }
    Ok(None)
}

fn client_getname(call: &mut Call<'_>) {
    let name = call.session.client.facts.lock().name.clone();
    if name.is_empty() {
        call.reply().null();
    } else {
        call.reply().bulk(name.as_bytes());
    }
}

const BAD_NAME: &str = "ERR Client names cannot contain spaces, newlines or special characters.";

fn check_name(name: &[u8], error: &'static str) -> Result<String, Refused> {
    if name.len() > CLIENT_NAME_BYTES_MAX || !name.iter().all(u8::is_ascii_graphic) {
        return Err(error.into());
    }
    Ok(String::from_utf8_lossy(name).into_owned())
}

fn set_name(call: &Call<'_>, name: &[u8]) -> Result<(), Refused> {
    let name = check_name(name, BAD_NAME)?;
    call.session.client.facts.lock().name = name;
    Ok(())
}

fn client_setinfo(call: &mut Call<'_>) -> Result<(), Refused> {
    const ERROR: &str =
        "ERR Library names and versions cannot contain spaces, newlines or special characters.";
    let text = check_name(call.argument(3), ERROR)?;
    let mut facts = call.session.client.facts.lock();
    match call.argument(2) {
        _ if call.is(2, "lib-name") => facts.library = text,
        _ if call.is(2, "lib-ver") => facts.library_version = text,
        other => return Err(Refused::quoting("ERR Unrecognized option '", other, "'")),
    }
    drop(facts);
    call.reply().ok();
    Ok(())
}

fn client_reply(call: &mut Call<'_>) -> Result<(), Refused> {
    match () {
        () if call.is(2, "on") => {
            call.session.replies = Replies::On;
            call.reply().ok();
        }
        () if call.is(2, "off") => call.session.replies = Replies::Off,
        () if call.is(2, "skip") && call.session.replies == Replies::Off => {}
        () if call.is(2, "skip") => call.session.replies = Replies::SkipNext,
        () => return Err(SYNTAX.into()),
    }
    Ok(())
}
