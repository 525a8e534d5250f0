//! Checks a command against the rights of a user, and reports the commands that are denied.
//!
//! The catalog of `flotilla_access` gives a command its categories, and the command's row gives each key its
//! kind of access. Only a command that names a database, or whose access depends on an option, needs code here.

use super::bitfield;
use super::call::{Call, subcommand_of};
use crate::database::Database;
use crate::diagnostics::denials::Cause;
use crate::limits::{DENIED_OBJECT_BYTES_MAX, PATTERN_STEPS_MAX};
use crate::node::Node;
use crate::protocol::codec::Arguments;
use crate::protocol::reply::Refused;
use crate::protocol::spec::Spec;
use crate::pubsub::bus::wire::Kind;
use flotilla_access::{CommandId, EventKind, KeyAccess, Rights};
use flotilla_kv::number;

pub(crate) const NOAUTH: &str = "NOAUTH Authentication required.";

/// The error for commands about data, channels or users, until the node's table of users is known to be current.
pub(crate) const UNSYNCHRONIZED: &str = "REFUSED CLUSTERDOWN this node has not been able to confirm its list of \
    users with the cluster: nothing was changed";

/// The right that a user lacks for a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Denial<'a> {
    /// The right to run the command or subcommand.
    Command,
    /// The required access to this key.
    Key(&'a [u8]),
    /// The right to use this channel or pattern.
    Channel(&'a [u8]),
    /// The right to write all keys.
    AllKeys,
    /// The right to use this database.
    Database(u16),
    /// The right to use all databases.
    AllDatabases,
    /// An unknown right, because matching the keys or channels against the user's patterns takes too many steps.
    Undecided,
}

impl Denial<'_> {
    /// Returns the words that follow "has no permissions to" in the reply of ACL DRYRUN.
    pub(crate) fn missing_right(self, command: CommandId) -> Vec<u8> {
        match self {
            Denial::Command => format!("run the '{}' command", command.name()).into(),
            Denial::Key(key) => [b"access the '", key, b"' key"].concat(),
            Denial::Channel(name) => [b"access the '", name, b"' channel"].concat(),
            Denial::AllKeys => format!("write all keys, as '{}' does", command.name()).into(),
            Denial::Database(number) => format!("access database {number}").into(),
            Denial::AllDatabases => format!("access all databases, as '{}' does", command.name()).into(),
            Denial::Undecided => {
                b"use so many keys or channels at once, because checking them takes too long".into()
            }
        }
    }

    /// Returns the words of [`Self::missing_right`], but without the name of a key or a channel.
    pub(crate) fn missing_right_without_names(self, command: CommandId) -> Vec<u8> {
        match self {
            Denial::Key(_) => b"access one of the keys used as arguments".to_vec(),
            Denial::Channel(_) => b"access one of the channels used as arguments".to_vec(),
            other => other.missing_right(command),
        }
    }

    /// Returns the `reason` and the `object` of the entry in ACL LOG.
    fn cause(self, command: CommandId) -> (&'static str, Vec<u8>) {
        match self {
            Denial::Command => ("command", command.name().into()),
            Denial::Key(key) => ("key", key[..key.len().min(DENIED_OBJECT_BYTES_MAX)].to_vec()),
            Denial::Channel(name) => (
                "channel",
                name[..name.len().min(DENIED_OBJECT_BYTES_MAX)].to_vec(),
            ),
            Denial::AllKeys | Denial::Undecided => ("key", b"*".to_vec()),
            Denial::Database(number) => ("database", number.to_string().into()),
            Denial::AllDatabases => ("database", b"*".to_vec()),
        }
    }
}

/// Returns an error if the connection may not run the command of `call`, and reports a denial. `id` is the
/// command's entry in the catalog. The number of arguments must already have been checked.
#[inline]
pub(crate) fn check(call: &Call<'_>, id: CommandId) -> Result<(), Refused> {
    let login = &call.session.login;
    if login.is_unrestricted() && login.is_synchronized() {
        Ok(())
    } else {
        check_restricted(call, id)
    }
}

/// Returns `true` if the rights of the connection's user permit the command of `call`. It reports no denial.
pub(crate) fn is_allowed(call: &Call<'_>, id: CommandId) -> bool {
    let login = &call.session.login;
    let allows = |rights, command| {
        denial(
            call.node,
            rights,
            call.spec,
            command,
            call.arguments,
            Some(call.database()),
        )
        .is_none()
    };
    login.is_unrestricted()
        || (login.user().zip(resolve(call.spec, id, &call.arguments).ok()))
            .is_some_and(|(user, command)| allows(&user.rights, command))
}

/// Returns `true` if the command `spec` must not run with a table of users that may be outdated.
pub(crate) fn needs_current_users(spec: &Spec) -> bool {
    spec.is_about_data() || spec.group == "pubsub" || matches!(spec.name, "acl" | "exec" | "function")
}

fn check_restricted(call: &Call<'_>, id: CommandId) -> Result<(), Refused> {
    let spec = call.spec;
    let login = &call.session.login;
    if !login.is_synchronized() && needs_current_users(spec) {
        return Err(UNSYNCHRONIZED.into());
    }
    let Some(user) = login.user() else {
        return spec.is_open().then_some(()).ok_or(NOAUTH.into());
    };
    let command = resolve(spec, id, &call.arguments)?;
    // After a queued SELECT, only the second check at EXEC knows the database.
    let has_queued_select = call
        .session
        .transaction
        .as_ref()
        .is_some_and(|open| open.has_select);
    let selected = (!has_queued_select).then(|| call.database());
    match denial(call.node, &user.rights, spec, command, call.arguments, selected) {
        None => Ok(()),
        Some(denial) => Err(deny(call, command, denial)),
    }
}

/// Returns the catalog's entry for the subcommand in `arguments`, or `id` if the command has none. Returns an
/// error if the subcommand is unknown or has the wrong number of arguments.
pub(crate) fn resolve(spec: &Spec, id: CommandId, arguments: &Arguments<'_>) -> Result<CommandId, Refused> {
    if spec.subcommands.is_empty() || arguments.len() == 1 {
        return Ok(id);
    }
    Ok(spec.subcommand_id(subcommand_of(spec, arguments)?))
}

/// Returns the subcommand that `arguments` name even if their number is wrong, or `None` if it is unknown.
pub(crate) fn named_subcommand(spec: &Spec, arguments: &Arguments<'_>) -> Option<CommandId> {
    let given = arguments.iter().nth(1)?;
    let mut subcommands = spec.subcommands.iter();
    let (name, _) = subcommands.find(|(name, _)| given.eq_ignore_ascii_case(name.as_bytes()))?;
    Some(spec.subcommand_id(name))
}

/// Returns the first right that `rights` lack for a command, or `None` if they permit it. `selected` is the
/// connection's database, if it is known.
pub(crate) fn denial<'a>(
    node: &Node,
    rights: &Rights,
    spec: &Spec,
    command: CommandId,
    arguments: Arguments<'a>,
    selected: Option<Database>,
) -> Option<Denial<'a>> {
    if !rights.allows_command(command) || !allows_equivalents(rights, spec, arguments) {
        return (!spec.is_open()).then_some(Denial::Command);
    }
    let mut steps = PATTERN_STEPS_MAX;
    for (kind, name) in super::pubsub::channels(spec, arguments) {
        let is_allowed = match kind {
            Kind::Pattern => Some(rights.allows_channel_pattern(name)),
            Kind::Channel | Kind::Shard => rights.allows_channel_within(name, &mut steps),
        };
        if is_allowed != Some(true) {
            return Some(is_allowed.map_or(Denial::Undecided, |_| Denial::Channel(name)));
        }
    }
    if !rights.allows_all_databases() {
        if spec.name == "flushall" {
            return Some(Denial::AllDatabases);
        }
        let selected = selected.filter(|_| spec.is_about_data()).map(Database::number);
        let mut used = selected.into_iter().chain(named_databases(spec, arguments));
        if let Some(number) = used.find(|number| !rights.allows_database(*number)) {
            return Some(Denial::Database(number));
        }
    }
    if rights.allows_all_keys(KeyAccess::ReadWrite) {
        return None;
    }
    if spec.is_about_all_keys() && spec.flags.contains(&"write") {
        return (!rights.allows_all_keys(KeyAccess::Write)).then_some(Denial::AllKeys);
    }
    let keys = spec.keys_of(&arguments).enumerate();
    let mut keys = keys.filter(|(_, key)| !spec.is_data(key, node.options.key_bytes_max));
    keys.find_map(|(nth, key)| key_denial(rights, key, key_access(spec, arguments, nth), &mut steps))
}

/// Returns the denial unless `rights` permit `access` to `key`. Subtracts the work of matching from `steps`.
pub(crate) fn key_denial<'a>(
    rights: &Rights,
    key: &'a [u8],
    access: KeyAccess,
    steps: &mut usize,
) -> Option<Denial<'a>> {
    match rights.allows_key_within(key, access, steps) {
        Some(is_allowed) => (!is_allowed).then_some(Denial::Key(key)),
        None => Some(Denial::Undecided),
    }
}

/// Returns `false` for FLOTILLA.SCAN if `rights` forbid the Redis commands that reveal the same data. Rules that were
/// written for Redis cannot name the command itself.
fn allows_equivalents(rights: &Rights, spec: &Spec, arguments: Arguments<'_>) -> bool {
    let allows = |name| CommandId::find(name).is_some_and(|command| rights.allows_command(command));
    let has_values = || {
        arguments
            .iter()
            .skip(3)
            .any(|option| option.eq_ignore_ascii_case(b"values"))
    };
    spec.name != "flotilla.scan" || (allows("scan") && (allows("get") || !has_values()))
}

/// Returns the way in which the command uses its `nth` key.
fn key_access(spec: &Spec, arguments: Arguments<'_>, nth: usize) -> KeyAccess {
    let has_get = || {
        arguments
            .iter()
            .skip(3)
            .any(|word| word.eq_ignore_ascii_case(b"get"))
    };
    match spec.access.get(nth).or(spec.access.last()) {
        _ if spec.name == "bitfield" && bitfield::only_reads(arguments) => KeyAccess::Read,
        Some(access) if !(spec.name == "set" && has_get()) => *access,
        _ => KeyAccess::ReadWrite,
    }
}

/// Returns the databases that the arguments name. The command's handler rejects any invalid number.
fn named_databases(spec: &Spec, arguments: Arguments<'_>) -> impl Iterator<Item = u16> {
    let places = match spec.name {
        "select" => 1..2,
        "move" => 2..3,
        // The only numbers among the options of COPY are those that follow DB.
        "copy" => 4..arguments.len(),
        _ => 0..0,
    };
    places.filter_map(move |at| u16::try_from(number::parse(arguments.get(at))?).ok())
}

/// Reports a denied command to ACL LOG and to the security log, and returns the error for the client.
fn deny(call: &Call<'_>, command: CommandId, denial: Denial<'_>) -> Refused {
    let (reason, object) = denial.cause(command);
    let login = &call.session.login;
    note(call, reason, object, login.short_name());
    let result = format!("no permission for the {reason}");
    let guard = &call.node.options.guard;
    guard.record(EventKind::Denied, login.actor(), command.name(), result);
    if call.session.is_script {
        let missing: &[u8] = match denial {
            Denial::Command => b"run this command or subcommand",
            Denial::Key(_) => b"access at least one of the keys mentioned in the command arguments",
            Denial::Channel(_) => b"publish to the channel mentioned in the command",
            other => &other.missing_right(command),
        };
        return Refused::quoting("ERR The user executing the script can't ", missing, "");
    }
    let missing = denial.missing_right_without_names(command);
    Refused::quoting("NOPERM this user has no permissions to ", &missing, "")
}

/// Adds an entry for the command of `call` to ACL LOG.
pub(crate) fn note(call: &Call<'_>, reason: &'static str, object: Vec<u8>, username: &str) {
    let is_in_transaction = call.is_queued || call.session.transaction.is_some();
    let cause = Cause {
        reason,
        context: if call.session.is_script {
            "lua"
        } else if is_in_transaction {
            "multi"
        } else {
            "toplevel"
        },
        object,
        username: username.to_owned(),
    };
    call.node.denials.note(cause, call.session.client.describe());
}
