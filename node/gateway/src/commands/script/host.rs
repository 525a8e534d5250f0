//! Runs the commands that a script calls.
//!
//! Each command passes the same checks and the same handler as a client's command. The handler usually passes
//! its request to an `Executor`, which runs it in the script's workspace and builds the reply as a value.
//! Nothing is encoded then.
//!
//! The other commands return an encoded request or write an encoded reply, as they do for a client, and that
//! reply is decoded for Lua. They are the commands without keys, those that combine answers, such as MGET,
//! those that adjust the routing of their request, such as SORT, and those whose request may be large,
//! because its limits apply to its encoding.

mod all_keys;

use crate::commands::call::{Call, Executor, Handler, SessionState, Work};
use crate::commands::permission;
use crate::dispatch::routine::Publications;
use crate::fanout::gather::Gather;
use crate::limits::PATTERN_STEPS_MAX;
use crate::node::Node;
use crate::protocol::codec::Arguments;
use crate::protocol::refusal::is_refusal;
use crate::protocol::reply::{Protocol, Refused, Reply};
use crate::protocol::shape::{Shape, write_answer, write_outcome};
use crate::protocol::spec::Spec;
use crate::protocol::value::{ValueBuilder, read_value};
use crate::pubsub::bus::Bus;
use crate::pubsub::bus::receivers::ReceiverCounts;
use crate::pubsub::bus::wire::Message;
use bytes::BytesMut;
use flotilla_access::CommandId;
use flotilla_kv::program::DecodedStep;
use flotilla_router::programs::{Environment, Limit};
use flotilla_router::service::Request;
use flotilla_script::{CommandArguments, Host, Interrupted, Value};
use multiraft::Outcome;
use parking_lot::Mutex;
use std::cell::{Cell, RefCell};

/// The function that finds a command by its name.
pub(crate) type Lookup = fn(&[u8]) -> Option<(&'static Handler, CommandId)>;

const NOT_ALLOWED: &str = "ERR This Redis command is not allowed from script";

/// The maximum number of bytes of a script's message that the log shows.
const LOGGED_BYTES_MAX: usize = 1024;

/// The initial size of the buffer for an encoded reply, which is enough for most replies.
const REPLY_BYTES: usize = 256;

/// The size of a command, in bytes plus one for each argument, up to which its request cannot exceed
/// `PAYLOAD_BYTES_MAX` unless the command expands.
const SHORT_COMMAND_BYTES_MAX: usize = 256 << 10;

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
    /// Whether the script has called a command since the last poll.
    pub(super) has_called: bool,
    /// Whether the script has the flag `allow-oom`, or a command that writes has passed its checks in this run.
    pub(super) may_exceed_limit: bool,
}

/// Returns `true` if scripts may not call the command. Redis sets `noscript` on the subcommands of the first five. A
/// flush could not be undone if the script had to run again.
fn is_forbidden(spec: &Spec) -> bool {
    spec.flags.contains(&"noscript")
        || matches!(
            spec.name,
            "acl" | "client" | "config" | "function" | "script" | "flushall" | "flushdb"
        )
}

/// Returns an error unless a script may run the command of `call`.
fn check(call: &Call<'_>, id: CommandId, is_read_only: bool, may_exceed_limit: bool) -> Result<(), Refused> {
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
    // As in Redis, a script that has begun to write may finish. The script that takes a job from a full queue first
    // removes it there, and then records that.
    if !may_exceed_limit {
        call.node.quota.check(spec)?;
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

/// The executor for one command of a script.
struct ScriptExecutor<'x, 'e, 's> {
    environment: RefCell<&'x mut Environment<'e, 's>>,
    spec: &'static Spec,
    protocol: Protocol,
    /// The reply, or the reason to stop the script, once the handler has passed its request.
    result: Cell<Option<Result<Value, Limit>>>,
}

impl Executor for ScriptExecutor<'_, '_, '_> {
    fn execute(&self, request: &DecodedStep<'_>, shape: &Shape) {
        let answer = self.environment.borrow_mut().call(request);
        self.result.set(Some(answer.map(|answer| {
            let mut builder = ValueBuilder::new(self.protocol);
            write_answer(&mut builder, self.spec, shape, &answer);
            builder.finish()
        })));
    }
}

impl ScriptHost<'_, '_, '_> {
    /// Runs one command, and returns its reply. `id` is its entry in the catalog, or `None` if the host itself
    /// needs the command, so that the user's rights do not apply.
    fn run(
        &mut self,
        handler: &'static Handler,
        id: Option<CommandId>,
        command: &CommandArguments,
    ) -> Result<Value, Limit> {
        let spec = &handler.spec;
        if self.session.tracking.is_some() {
            // The command notes a key that may have been fetched earlier, so a change in between would
            // invalidate nothing.
            self.environment.require_check();
        }
        let is_restricted = self.environment.is_restricted();
        let may_expand = spec.may_expand();
        if may_expand && self.environment.is_inline() {
            self.environment.require_own_thread()?;
        }
        let is_short = !may_expand && command.bytes.len() + command.ranges.len() <= SHORT_COMMAND_BYTES_MAX;
        let executor = ScriptExecutor {
            environment: RefCell::new(&mut *self.environment),
            spec,
            protocol: self.session.protocol,
            result: Cell::new(None),
        };
        let mut out = BytesMut::new();
        let mut call = Call {
            node: self.node,
            session: self.session,
            spec,
            arguments: Arguments::new(&command.bytes, &command.ranges),
            out: &mut out,
            is_queued: true,
            direct: None,
            executor: if is_short { Some(&executor) } else { None },
        };
        if is_restricted && !id.is_some_and(|id| may_run_for_other_node(&call, id)) {
            executor.environment.borrow().require_own_thread()?;
        }
        let expanding = may_expand.then(|| EXPANSION.lock());
        let checked = id.map_or(Ok(()), |id| {
            check(&call, id, self.is_read_only, self.may_exceed_limit)
        });
        self.may_exceed_limit = self.may_exceed_limit || (checked.is_ok() && spec.flags.contains(&"write"));
        let work = checked.and_then(|()| call.run(handler));
        if let Some(result) = executor.result.into_inner() {
            return result;
        }
        if let Some(_guard) = expanding
            && let Ok(Some(work)) = &work
        {
            self.environment.charge_expansion(request_bytes(work))?;
        }
        match work {
            Ok(None) => {}
            Ok(Some(work)) => self.complete(spec, work, &mut out)?,
            Err(refused) => {
                out.clear();
                self.reply(&mut out).error(&refused.0);
            }
        }
        Ok(read_value(&mut &out[..]).unwrap_or_else(|| Value::Error(NOT_ALLOWED.into())))
    }

    /// Returns the encoder that appends to `out` in the script's protocol.
    fn reply<'o>(&self, out: &'o mut BytesMut) -> Reply<'o> {
        let protocol = self.session.protocol;
        Reply { out, protocol }
    }

    /// Does the `work` that the handler of the command `spec` has returned, and writes the reply to `out`.
    fn complete(&mut self, spec: &Spec, work: Work, out: &mut BytesMut) -> Result<(), Limit> {
        let node = self.node;
        out.reserve(REPLY_BYTES);
        let mut reply = self.reply(out);
        let mut run = |part: &Request| self.environment.run(part.step()).map(Outcome::Answered);
        match work {
            Work::One(part, shape) => write_outcome(&mut reply, spec, &shape, run(&part)?),
            Work::Many(parts, mut gather) => {
                match &parts[..] {
                    [part] if spec.has_keys() => drop(gather.take(0, run(part)?, &*node.service)),
                    _ => read_ranges(node, parts, &mut gather, self.environment)?,
                }
                gather.write(&mut reply, spec);
                // The script could return this error after a write, and its client would then repeat that write.
                if is_refusal(reply.out) {
                    return Err(Limit::Overloaded);
                }
            }
            Work::Publish(_) if node.bus.is_full() => return Err(Limit::Overloaded),
            Work::Publish(message) => {
                reply.integer(receivers(self.environment, &node.bus, &message));
                self.publications.add(message)?;
            }
            Work::Routine(mut routine) => {
                let encoded = routine.body.run(self.environment, self.publications)?;
                reply.out.extend_from_slice(&encoded);
            }
            Work::Exec(..) | Work::Task(_) => reply.error(NOT_ALLOWED),
        }
        Ok(())
    }
}

/// Returns the number of subscriptions on all nodes that match `message`.
fn receivers(environment: &Environment<'_, '_>, bus: &Bus, message: &Message) -> i64 {
    let own = bus.registry.lock().receivers(message);
    if environment.is_prefetch_run() {
        return own;
    }
    let mut counts = environment.cache::<ReceiverCounts>();
    let known = counts.known(bus, message);
    own + known.unwrap_or_else(|| environment.wait_for_nodes(|| counts.ask(bus, message)))
}

/// Returns the size of the requests of a command that a script has called, in bytes.
fn request_bytes(work: &Work) -> usize {
    match work {
        Work::One(part, _) => part.payload.len(),
        Work::Many(parts, _) => parts.iter().map(|part| part.payload.len()).sum(),
        _ => 0,
    }
}

/// Sends the requests of a command such as KEYS to the ranges.
fn read_ranges(
    node: &Node,
    parts: Vec<Request>,
    gather: &mut Gather,
    environment: &Environment<'_, '_>,
) -> Result<(), Limit> {
    for (at, part) in parts.into_iter().enumerate() {
        let mut next = Some(part);
        while let Some(part) = next {
            let outcome = environment.read_range(part.target, part.payload, 4 * PATTERN_STEPS_MAX)?;
            next = gather.take(at, outcome, &*node.service);
        }
    }
    Ok(())
}

impl Host for ScriptHost<'_, '_, '_> {
    fn call(&mut self, arguments: &CommandArguments, is_resp3: bool) -> Result<Value, Interrupted> {
        let name = Arguments::new(&arguments.bytes, &arguments.ranges).get(0);
        let Some((handler, id)) = (self.lookup)(name) else {
            return Ok(Value::Error(
                b"ERR Unknown Redis command called from script".to_vec(),
            ));
        };
        self.session.protocol = if is_resp3 { Protocol::Three } else { Protocol::Two };
        self.has_called = true;
        let result = self.run(handler, Some(id), arguments);
        let result = result.and_then(|reply| self.correct_for_changes(&handler.spec, reply));
        self.limit = result.as_ref().err().copied();
        result.map_err(|_| Interrupted)
    }

    fn poll(&mut self) -> Result<(), Interrupted> {
        self.environment.pace();
        let in_time = self.environment.check_time(std::mem::take(&mut self.has_called));
        self.limit = self.environment.poll().and(in_time).err();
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
            permission::denial(
                self.node,
                rights,
                spec,
                id,
                arguments,
                Some(self.session.database),
            )
            .is_none()
        }))
    }

    fn log(&mut self, level: u8, message: &[u8]) {
        let text = message[..message.len().min(LOGGED_BYTES_MAX)].escape_ascii();
        match level {
            _ if self.environment.is_prefetch_run() || !self.node.scripts.may_log() => {}
            0 | 1 => tracing::debug!(%text, "a script has logged a message"),
            2 => tracing::info!(%text, "a script has logged a message"),
            _ => tracing::warn!(%text, "a script has logged a message"),
        }
    }
}
