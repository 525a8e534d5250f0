//! The commands EVAL, EVALSHA, FCALL, their read-only forms, and SCRIPT.
//!
//! A script runs as a program, so it is one transaction over all keys that it accesses. `host.rs` runs the commands that
//! it calls, `delegated.rs` rebuilds the scripts of other nodes, and `crate::scripts` is the cache.
//! A function is a script that `crate::functions` finds by its name.
//! The rows of these commands are in `table.rs`, because a script needs the table.

pub(crate) mod delegated;
mod host;

use super::call::{Call, Outcome, QueuedCommand, SessionState, Work};
use super::security;
use crate::database::user_key;
use crate::dispatch::routine::{Body, Publications, Routine};
use crate::dispatch::task::{self, Class, Task};
use crate::functions::catalog::FUNCTION_NOT_FOUND;
use crate::limits::{INLINE_LIBRARY_BYTES_MAX, SCRIPT_BYTES_MAX, SCRIPT_KILL_AGE_MIN};
use crate::node::Node;
use crate::protocol::reply::{Protocol, Refused};
use crate::protocol::value::write_value;
use crate::scripts::lua_budget;
use bytes::Bytes;
use flotilla_access::Rights;
use flotilla_kv::Slice;
use flotilla_router::programs::limits::{INLINE_BYTES_MAX, INLINE_SCRIPT_BYTES_MAX};
use flotilla_router::programs::wire::ScriptCall;
use flotilla_router::programs::{Environment, Job, Limit, PortableScript, ScriptBudget};
use flotilla_script::{Limits, Script, Stop, Value};
pub(crate) use host::Lookup;
use host::ScriptHost;
use std::rc::Rc;
use std::sync::{Arc, LazyLock};
use std::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

const NOTBUSY: &str = "NOTBUSY No scripts in execution right now.";
const NOSCRIPT: &[u8] = b"NOSCRIPT No matching script. Please use EVAL.";

static ALL_RIGHTS: LazyLock<Rights> = LazyLock::new(Rights::all);

/// The index of the first key among the arguments of EVAL.
const FIRST_KEY: usize = 3;

/// Executes EVAL, EVALSHA, FCALL and their read-only forms.
pub(crate) fn eval(call: &mut Call<'_>, lookup: Lookup) -> Outcome {
    let is_function = call.spec.name.starts_with("fcall");
    let count = match call.integer(2) {
        Err(_) if is_function => return reject_call(call, "ERR Bad number of keys provided"),
        count => count?,
    };
    let keys = match usize::try_from(count) {
        Ok(keys) if keys <= call.arguments.len() - FIRST_KEY => Ok(keys),
        Ok(_) => Err("ERR Number of keys can't be greater than number of args"),
        Err(_) => Err("ERR Number of keys can't be negative"),
    };
    let keys = match keys {
        Err(error) if is_function => return reject_call(call, error),
        keys => keys?,
    };
    let (handler, _) = lookup(call.argument(0)).expect("the command was found by this name");
    let invocation = Invocation {
        command: QueuedCommand::new(handler, call.arguments.iter()),
        keys,
        session: call.session.for_script(),
        lookup,
        script: None,
    };
    Ok(Some(call.routine_work(invocation.into_routine())))
}

/// Executes an FCALL whose number of keys is invalid. As in Redis, it replies with `error` only if the function exists.
fn reject_call(call: &mut Call<'_>, error: &'static str) -> Outcome {
    let node = call.session.login.node().clone();
    let protocol = call.session.protocol;
    let name = call.argument(1).to_vec();
    let routine = Routine {
        keys: Vec::new(),
        is_read: true,
        bytes: name.len(),
        body: Box::new(move |environment: &mut Environment<'_, '_>| {
            let exists = node.functions.current(environment)?.function(&name).is_some();
            let text = if exists { error } else { FUNCTION_NOT_FOUND };
            Ok(protocol.encode(|reply| reply.error(text)))
        }),
    };
    Ok(Some(call.routine_work(routine)))
}

/// One EVAL or FCALL, with everything that it needs from its connection.
struct Invocation {
    /// The arguments, with the keys in their stored form.
    command: QueuedCommand,
    /// The number of declared keys.
    keys: usize,
    session: SessionState,
    lookup: Lookup,
    /// The script, or the error that replaces it, once the first run has looked for it.
    script: Option<Result<Arc<Script>, Vec<u8>>>,
}

impl Body for Invocation {
    fn run(
        &mut self,
        environment: &mut Environment<'_, '_>,
        publications: &mut Publications,
    ) -> Result<Bytes, Limit> {
        // The script changes these settings only for itself.
        let protocol = self.session.protocol;
        let database = self.session.database;
        // Each run may see other libraries.
        if self.is_function() {
            self.choose_function(environment)?;
        }
        // The budget also covers the reply, so it is kept until that is encoded.
        let budget = environment.script_budget();
        let value = self.evaluate(environment, publications, &budget);
        self.session.protocol = protocol;
        self.session.database = database;
        value.map(|value| protocol.encode(|reply| write_value(reply, &value)))
    }

    fn is_script(&self) -> bool {
        true
    }

    fn inline_identity(&mut self) -> Option<u64> {
        if self.command.bytes.len() > INLINE_BYTES_MAX {
            return None;
        }
        if self.is_function() {
            // An inline call cannot wait for another node to report the version of the libraries.
            let node = self.session.login.node();
            let is_local = !node
                .service
                .is_led_elsewhere(node.service.group_of(&node.functions.key));
            let script = self.likely_function().filter(|_| is_local)?;
            return (script.source().len() <= INLINE_LIBRARY_BYTES_MAX).then(|| identity_of(&script));
        }
        // Only a cached script is sure to need no other node and no file.
        let scripts = &self.session.login.node().scripts;
        let given = self.command.arguments().get(1);
        let script = if self.is_by_sha() {
            scripts.cached(given)?
        } else {
            scripts.known(given)?
        };
        let identity = (script.source().len() <= INLINE_BYTES_MAX).then(|| identity_of(&script));
        self.script = Some(Ok(script));
        identity
    }

    fn portable(&mut self) -> Option<PortableScript<'_>> {
        // This node must cache the script too, because the client may call it by its SHA-1 after the leader has failed.
        let node = self.session.login.node().clone();
        let script = if self.is_function() {
            self.likely_function()?
        } else {
            self.script(&node).ok()?
        };
        let session = &self.session;
        // The client's node must learn which keys the script has read.
        if session.tracking.is_some() {
            return None;
        }
        let rights = &session.login.user()?.rights;
        Some(PortableScript {
            identity: identity_of(&script),
            user_name: session.login.name(),
            rights: (*rights != *ALL_RIGHTS).then_some(rights),
            call: ScriptCall {
                user: 0,
                client: session.client.address,
                database: session.database.0,
                is_resp3: session.protocol == Protocol::Three,
                keys: self.keys,
                arguments: self.command.arguments().iter().map(Slice).collect(),
            },
        })
    }
}

fn identity_of(script: &Script) -> u64 {
    let function = script.function_name().map_or(0, |name| xxh3_64(name.as_bytes()));
    xxh3_64(script.sha().as_bytes()) ^ function
}

impl Invocation {
    fn is_by_sha(&self) -> bool {
        self.command.handler.spec.name.starts_with("evalsha")
    }

    fn is_function(&self) -> bool {
        self.command.handler.spec.name.starts_with("fcall")
    }

    /// Returns the function that an FCALL will probably run, without a read.
    fn likely_function(&self) -> Option<Arc<Script>> {
        let catalog = self.session.login.node().functions.last_read();
        catalog.function(self.command.arguments().get(1))
    }

    /// Sets `script` to the current function of an FCALL.
    fn choose_function(&mut self, environment: &mut Environment<'_, '_>) -> Result<(), Limit> {
        let catalog = self.session.login.node().functions.current(environment)?;
        let found = catalog.function(self.command.arguments().get(1));
        // The library may have grown since the call was queued.
        let is_large = |script: &Arc<Script>| script.source().len() > INLINE_LIBRARY_BYTES_MAX;
        if environment.is_inline() && found.as_ref().is_some_and(is_large) {
            environment.require_own_thread()?;
        }
        self.script = Some(found.ok_or_else(|| catalog.not_found().into()));
        Ok(())
    }

    fn into_routine(self) -> Routine {
        let spec = &self.command.handler.spec;
        let key_bytes_max = self.session.login.node().options.key_bytes_max;
        let words = self.command.arguments().from(FIRST_KEY);
        let declared = words.iter().take(self.keys);
        let keys = declared.filter(|key| !spec.is_data(user_key(key), key_bytes_max));
        Routine {
            keys: keys.map(Bytes::copy_from_slice).collect(),
            is_read: self.is_read_only(),
            bytes: self.command.bytes.len(),
            body: Box::new(self),
        }
    }

    fn is_read_only(&self) -> bool {
        self.command.handler.spec.name.ends_with("_ro")
    }

    /// Returns the script, or the error that replaces it.
    fn script(&mut self, node: &Node) -> Result<Arc<Script>, Vec<u8>> {
        let given = self.command.arguments().get(1);
        let is_by_sha = self.is_by_sha();
        let find = || {
            if is_by_sha {
                node.scripts
                    .cached(given)
                    .or_else(|| node.scripts.find(given, None))
                    .ok_or_else(|| NOSCRIPT.to_vec())
            } else {
                node.scripts.compile(given, self.session.client.id)
            }
        };
        let script = self.script.get_or_insert_with(find).clone()?;
        if self.is_read_only() && script.has_shebang() && !script.has_no_writes() {
            Err(b"ERR Can not execute a script with write flag using *_ro command.".to_vec())
        } else {
            Ok(script)
        }
    }

    fn evaluate(
        &mut self,
        environment: &mut Environment<'_, '_>,
        publications: &mut Publications,
        budget: &Rc<ScriptBudget>,
    ) -> Result<Value, Limit> {
        let node = self.session.login.node().clone();
        let script = match self.script(&node) {
            Ok(script) => script,
            Err(error) => return environment.require_own_thread().map(|()| Value::Error(error)),
        };
        let words = self.command.arguments().from(FIRST_KEY);
        let keys: Vec<&[u8]> = words.iter().take(self.keys).map(user_key).collect();
        let arguments: Vec<&[u8]> = words.iter().skip(self.keys).collect();
        let limits = Limits {
            deadline: environment.latest_deadline,
            memory_bytes: if environment.is_inline() {
                INLINE_SCRIPT_BYTES_MAX
            } else {
                SCRIPT_BYTES_MAX
            },
            budget: Some(lua_budget(budget.clone())),
        };
        // A restricted call ends within a moment, so FUNCTION STATS need not show it.
        let is_shown = script.function_name().is_some() && !environment.is_restricted();
        let mut host = ScriptHost {
            node: &node,
            is_read_only: self.is_read_only() || script.has_no_writes(),
            session: &mut self.session,
            lookup: self.lookup,
            environment,
            publications,
            limit: None,
            has_called: false,
            may_exceed_limit: script.allows_oom(),
        };
        let run = || {
            node.scripts
                .with_engine(|engine| engine.run(&script, &keys, &arguments, &mut host, limits))
        };
        let result = if is_shown {
            let command = self.command.arguments();
            let words = command
                .iter()
                .take(FIRST_KEY)
                .chain(keys.iter().chain(&arguments).copied());
            node.functions.while_running(words, run)
        } else {
            run()
        };
        result.map_err(|stop| match stop {
            Stop::Interrupted => host.limit.unwrap_or(Limit::Interrupted),
            Stop::TimedOut => Limit::Time,
            Stop::OutOfMemory => Limit::Memory,
            Stop::Overloaded => host.environment.refusal_of(budget),
            Stop::Killed => Limit::Killed,
        })
    }
}

/// Executes SCRIPT.
pub(crate) fn script(call: &mut Call<'_>) -> Outcome {
    let arguments: Vec<Bytes> = call
        .arguments
        .iter()
        .skip(2)
        .map(Bytes::copy_from_slice)
        .collect();
    match call.subcommand()? {
        "debug" if call.is(2, "no") => call.reply().ok(),
        "debug" => return Err("ERR the Lua debugger is not supported".into()),
        "exists" => {
            // The other half of the timeout is left for the rest of a transaction.
            let deadline = Instant::now() + call.node.options.request_timeout / 2;
            return chore(call, move |node| {
                let exists =
                    |sha: &Bytes| Value::Integer(node.scripts.find(sha, Some(deadline)).is_some().into());
                Value::Array(arguments.iter().map(exists).collect())
            });
        }
        "flush" => {
            check_flush_mode(call)?;
            security::record_admin_request(call);
            return chore(call, |node| {
                node.scripts.flush();
                Value::Status(b"OK".to_vec())
            });
        }
        "help" => return call.help(),
        "kill" => return kill(call),
        "load" => {
            let client = call.session.client.id;
            return chore(call, move |node| {
                match node.scripts.load(arguments[0].clone(), client) {
                    Ok(script) => Value::Bulk(script.sha().into()),
                    Err(error) => Value::Error(error),
                }
            });
        }
        other => unreachable!("{other} is in the table"),
    }
    Ok(None)
}

/// Executes SCRIPT KILL and FUNCTION KILL.
pub(super) fn kill(call: &mut Call<'_>) -> Outcome {
    if !call.node.scripts.kill() {
        return kill_delegated(call);
    }
    call.reply().ok();
    Ok(None)
}

/// Executes SCRIPT KILL while no slow script runs on this node. One may be running at its leader, which will soon decline
/// it, so the command waits for that.
fn kill_delegated(call: &Call<'_>) -> Outcome {
    // Only tests and fuzz targets run a session without a runtime.
    let may_wait = !call.is_queued && tokio::runtime::Handle::try_current().is_ok();
    let deadline = call
        .node
        .router
        .programs
        .killable_by()
        .filter(|_| may_wait)
        .ok_or(NOTBUSY)?;
    let protocol = call.session.protocol;
    Ok(Some(Work::spawn(0, move |node, ticket| async move {
        while !node.scripts.kill() {
            if Instant::now() >= deadline {
                return task::answer(&ticket, protocol, |reply| reply.error(NOTBUSY));
            }
            // pace: A script becomes old enough to be killed without any event.
            tokio::time::sleep(SCRIPT_KILL_AGE_MIN / 4).await;
        }
        task::answer(&ticket, protocol, |reply| reply.ok());
    })))
}

fn check_flush_mode(call: &Call<'_>) -> Result<(), Refused> {
    match call.arguments.len() {
        2 => Ok(()),
        3 if call.is(2, "sync") || call.is(2, "async") => Ok(()),
        _ => Err("ERR SCRIPT FLUSH only support SYNC|ASYNC option".into()),
    }
}

/// Runs `work` on a thread that may block, and replies with its result.
fn chore(call: &Call<'_>, work: impl FnOnce(&Node) -> Value + Send + 'static) -> Outcome {
    let client = call.session.client.id;
    let protocol = call.session.protocol;
    let bytes = call.arguments.iter().map(<[u8]>::len).sum();
    let encode = move |node: &Node| protocol.encode(|reply| write_value(reply, &work(node)));
    if call.is_queued {
        // The cache is no part of the transaction, so the work is done once even if the transaction runs again.
        let node = call.session.login.node().clone();
        let mut encode = Some(encode);
        let mut reply = Bytes::new();
        let body = Box::new(move |_: &mut Environment<'_, '_>| {
            encode.take().into_iter().for_each(|encode| reply = encode(&node));
            Ok(reply.clone())
        });
        return Ok(Some(Work::Routine(Routine {
            keys: Vec::new(),
            is_read: true,
            bytes,
            body,
        })));
    }
    Ok(Some(Work::Task(Task::new(
        Class::Alone,
        bytes,
        move |node, ticket| {
            let timeout = node.options.request_timeout;
            let owner = node.clone();
            node.router.run(Job::chore(client, timeout, move |result| {
                ticket.answer(
                    result
                        .err()
                        .unwrap_or_else(|| multiraft::Outcome::Answered(encode(&owner))),
                );
            }));
        },
    ))))
}
