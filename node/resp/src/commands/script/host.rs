//! Runs the commands that a script calls.
//!
//! Each command passes the same checks and the same handler as a client's command. Its request then runs in the script's
//! workspace, and its encoded reply is converted for Lua. The encodings take about a tenth of the time of a call, and let
//! one handler and one writer of replies serve both clients and scripts.

use crate::commands::call::{Call, Handler, SessionState, Work};
use crate::commands::permission;
use crate::dispatch::step_of;
use crate::fanout::gather::Gather;
use crate::fanout::part::{NextAction, Part};
use crate::node::Node;
use crate::program::{Environment, Limit};
use crate::protocol::codec::Arguments;
use crate::protocol::reply::{Protocol, Refused};
use crate::protocol::shape::write_outcome;
use crate::protocol::spec::Spec;
use crate::protocol::value::read_value;
use crate::routine::Publications;
use bytes::BytesMut;
use flotilla_access::CommandId;
use flotilla_script::{CommandArguments, Host, Interrupted, Value};
use multiraft::Outcome;
use std::sync::Mutex;

/// The function that finds a command by its name.
pub(crate) type Lookup = fn(&[u8]) -> Option<(&'static Handler, CommandId)>;

const NOT_ALLOWED: &str = "ERR This Redis command is not allowed from script";

/// The maximum number of bytes of a script's message that the log shows.
const LOGGED_BYTES_MAX: usize = 1024;

/// The initial size of the buffer for a command's reply, which is enough for most replies.
const REPLY_BYTES: usize = 256;

/// Lets one script at a time expand a command, because its memory can be charged only afterwards. A handler
/// only computes, so the lock is never held while a script waits for a range.
static EXPANSION: Mutex<()> = Mutex::new(());

/// The node, as one run of a script sees it.
pub(super) struct ScriptHost<'h, 'e, 's> {
    pub(super) node: &'h Node,
    pub(super) session: &'h mut SessionState,
    pub(super) lookup: Lookup,
    pub(super) is_read_only: bool,
    pub(super) environment: &'h mut Environment<'e, 's>,
    pub(super) publications: &'h mut Publications,
    /// The reason why the host has interrupted the script.
    pub(super) limit: Option<Limit>,
}

/// Returns `true` if scripts may not call the command. Redis sets `noscript` on the subcommands of the first four. A
/// flush could not be undone if the script had to run again.
fn is_forbidden(spec: &Spec) -> bool {
    spec.flags.contains(&"noscript")
        || matches!(
            spec.name,
            "acl" | "client" | "config" | "script" | "flushall" | "flushdb"
        )
}

/// Returns an error unless a script may run the command of `call`.
fn check(call: &Call<'_>, id: CommandId, is_read_only: bool) -> Result<(), Refused> {
    let spec = call.spec;
    if !spec.takes(call.arguments.len()) {
        return Err("ERR Wrong number of args calling Redis command from script".into());
    } else if is_forbidden(spec) {
        return Err(NOT_ALLOWED.into());
    }
    call.keys().try_for_each(|key| call.check_key(key))?;
    permission::check(call, id)?;
    if is_read_only && (spec.flags.contains(&"write") || spec.name.ends_with("publish")) {
        return Err("ERR Write commands are not allowed from read-only scripts.".into());
    }
    call.check_values()
}

/// Returns `true` if `call` has the same effect and reply on every node. A denial does not, because the client's node
/// must record it.
fn may_run_for_other_node(call: &Call<'_>, id: CommandId) -> bool {
    let spec = call.spec;
    let needs_only_keys = spec.has_keys() && spec.group != "pubsub";
    (needs_only_keys || matches!(spec.name, "echo" | "ping" | "select" | "time"))
        && (!spec.takes(call.arguments.len()) || permission::is_allowed(call, id))
}

impl ScriptHost<'_, '_, '_> {
    /// Runs one command, and writes its reply to `out`.
    fn execute(
        &mut self,
        handler: &'static Handler,
        id: CommandId,
        arguments: Arguments<'_>,
        out: &mut BytesMut,
    ) -> Result<(), Limit> {
        let node = self.node;
        let spec = &handler.spec;
        if self.session.tracking.is_some() {
            // The command notes a key that may have been fetched earlier, so a change in between would
            // invalidate nothing.
            self.environment.require_check();
        }
        let mut call = Call {
            node,
            session: self.session,
            spec,
            arguments,
            out,
            is_queued: true,
            reads_left: None,
        };
        if self.environment.is_delegated() && !may_run_for_other_node(&call, id) {
            self.environment.require_own_client()?;
        }
        let expanding = spec.may_expand().then(|| EXPANSION.lock());
        let work = check(&call, id, self.is_read_only).and_then(|()| call.run(handler));
        if let Some(_guard) = expanding
            && let Ok(Some(work)) = &work
        {
            self.environment.charge_expansion(request_bytes(work))?;
        }
        let mut run = |part: &Part| {
            self.environment
                .run(step_of(part.kind, &part.payload))
                .map(Outcome::Answered)
        };
        match work {
            Ok(None) => {}
            Ok(Some(Work::One(part, shape))) => write_outcome(&mut call.reply(), spec, &shape, run(&part)?),
            Ok(Some(Work::Many(parts, mut gather))) => {
                match &parts[..] {
                    [part] if spec.has_keys() => drop(gather.take(0, run(part)?, &*node.service)),
                    _ => read_ranges(node, parts, &mut gather, self.environment)?,
                }
                gather.write(&mut call.reply(), spec);
            }
            Ok(Some(Work::Publish(_))) if node.bus.is_full() => return Err(Limit::Overloaded),
            Ok(Some(Work::Publish(message))) => {
                call.reply().integer(node.bus.registry().receivers(&message));
                self.publications.add(message)?;
            }
            Ok(Some(Work::Routine(mut routine))) => {
                let reply = routine.body.run(self.environment, self.publications)?;
                call.out.extend_from_slice(&reply);
            }
            Ok(Some(_)) => call.reply().error(NOT_ALLOWED),
            Err(refused) => {
                call.out.clear();
                call.reply().error(&refused.0);
            }
        }
        Ok(())
    }
}

/// Returns the size of the requests of a command that a script has called, in bytes.
fn request_bytes(work: &Work) -> usize {
    match work {
        Work::One(part, _) => part.payload.len(),
        Work::Many(parts, _) => parts.iter().map(|part| part.payload.len()).sum(),
        _ => 0,
    }
}

/// Sends the requests of a command such as KEYS to the ranges. Only KEYS sees the script's own changes.
fn read_ranges(
    node: &Node,
    parts: Vec<Part>,
    gather: &mut Gather,
    environment: &Environment<'_, '_>,
) -> Result<(), Limit> {
    for (at, part) in parts.into_iter().enumerate() {
        let mut next = NextAction::More(part);
        while let NextAction::More(part) = next {
            let outcome = environment.read_range(part.target, part.payload)?;
            next = gather.take(at, outcome, &*node.service);
        }
    }
    gather.apply_changes(environment.changed_keys());
    Ok(())
}

impl Host for ScriptHost<'_, '_, '_> {
    fn call(&mut self, arguments: &CommandArguments, is_resp3: bool) -> Result<Value, Interrupted> {
        let arguments = Arguments::new(&arguments.bytes, &arguments.ranges);
        let Some((handler, id)) = (self.lookup)(arguments.get(0)) else {
            return Ok(Value::Error(
                b"ERR Unknown Redis command called from script".to_vec(),
            ));
        };
        self.session.protocol = if is_resp3 { Protocol::Three } else { Protocol::Two };
        let mut out = BytesMut::with_capacity(REPLY_BYTES);
        self.limit = self.execute(handler, id, arguments, &mut out).err();
        match self.limit {
            None => Ok(read_value(&mut &out[..]).unwrap_or_else(|| Value::Error(NOT_ALLOWED.into()))),
            Some(_) => Err(Interrupted),
        }
    }

    fn poll(&mut self) -> Result<(), Interrupted> {
        self.environment.pace();
        self.limit = self.environment.poll().err();
        self.limit.map_or(Ok(()), |_| Err(Interrupted))
    }

    fn may_call(&mut self, arguments: &CommandArguments) -> Result<bool, Vec<u8>> {
        let arguments = Arguments::new(&arguments.bytes, &arguments.ranges);
        let (handler, id) =
            (self.lookup)(arguments.get(0)).ok_or(b"Invalid command passed to redis.acl_check_cmd()")?;
        let spec = &handler.spec;
        if !spec.takes(arguments.len()) {
            return Err(b"Wrong number of args for redis.acl_check_cmd()".to_vec());
        }
        let id = permission::resolve(spec, id, &arguments).map_err(|refused| refused.0.to_vec())?;
        let fits = spec
            .keys_of(&arguments)
            .all(|key| key.len() <= self.node.options.key_bytes_max);
        let rights = self
            .session
            .login
            .user()
            .map(|user| &user.rights)
            .filter(|_| fits);
        Ok(rights.is_some_and(|rights| {
            permission::denial(rights, spec, id, arguments, Some(self.session.database)).is_none()
        }))
    }

    fn log(&mut self, level: u8, message: &[u8]) {
        let text = message[..message.len().min(LOGGED_BYTES_MAX)].escape_ascii();
        match level {
            _ if self.environment.is_scouting() || !self.node.scripts.may_log() => {}
            0 | 1 => tracing::debug!(%text, "a script has logged a message"),
            2 => tracing::info!(%text, "a script has logged a message"),
            _ => tracing::warn!(%text, "a script has logged a message"),
        }
    }
}
