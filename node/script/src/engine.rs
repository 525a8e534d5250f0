//! The Lua state of one thread, and its cache of compiled scripts.

use std::cell::RefCell;
use std::collections::HashMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

use mlua::{Function, HookTriggers, Lua, LuaOptions, LuaString, StdLib, Table, Value as LuaValue, VmState};

use crate::context::{Budget, Context, KillSwitch, Limits, Stop};
use crate::errors::{self, LIBRARY_CHUNK, SANDBOX_CHUNK, SCRIPT_CHUNK};
use crate::host::{Host, Value};
use crate::script::{Script, ScriptKind};
use crate::{bridge, compile, convert, library};

/// How many steps of Lua pass between two checks of the limits. `build/embedded.c` defines a step.
const HOOK_STEPS: u32 = 1000;
/// The limits of the cache of compiled scripts. The bytes are those of the sources.
const CACHE_SCRIPTS_MAX: usize = 256;
const CACHE_BYTES_MAX: usize = 4 << 20;
/// How much the heap may grow while a script is compiled.
const COMPILE_BYTES_MAX: usize = 64 << 20;
/// The buffer that is reserved for each byte of a script before it is compiled.
const COMPILE_BYTES_PER_BYTE: usize = 16;
/// The largest heap that an idle engine keeps. No budget covers it.
const IDLE_BYTES_MAX: usize = 4 << 20;
/// The largest heap that an engine keeps after a full collection. The rest of `IDLE_BYTES_MAX` is room for garbage.
const LIVE_BYTES_MAX: usize = 3 << 20;

/// The reason why a script was not compiled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CompileError {
    /// The script is invalid. This is Redis's error text, with its code.
    Invalid(Vec<u8>),
    /// The [`Budget`] has rejected the compiler's memory.
    Overloaded,
}

/// Runs scripts, one at a time. A thread keeps its engine, and needs a stack of 8 MiB for it.
pub struct Engine {
    lua: Lua,
    context: Rc<Context>,
    /// The read-only table that scripts see as their globals.
    environment: Table,
    /// The function of `sandbox.lua` that runs a compiled script.
    runner: Function,
    /// The counterparts of `environment` and `runner` for libraries, from `functions.lua`.
    library_environment: Table,
    library_runner: Function,
    /// The compiled scripts, by their owner and their SHA-1.
    cache: HashMap<(u32, [u8; 40]), CompiledScript>,
    /// The owner of the functions that run next.
    owner: u32,
    /// Lua's parser does not protect the chunk name from the garbage collector (CVE-2025-49844). Strings are
    /// interned, so these references do.
    _chunk_names: [LuaString; 2],
}

struct CompiledScript {
    function: Function,
    source_bytes: usize,
    last_run: u64,
}

impl Default for Engine {
    fn default() -> Engine {
        Engine::new()
    }
}

impl Engine {
    /// Creates a Lua state with the sandbox.
    ///
    /// # Panics
    /// Panics if the process has no memory left.
    pub fn new() -> Engine {
        Engine::create().expect("the sandbox depends on no input, and has no memory limit yet")
    }

    fn create() -> mlua::Result<Engine> {
        let lua = Lua::new_with(StdLib::TABLE | StdLib::STRING | StdLib::MATH, LuaOptions::new())?;
        let context = Rc::new(Context::new(lua.weak()));
        let sandbox = lua.load(include_str!("sandbox.lua")).set_name(SANDBOX_CHUNK);
        let (environment, runner, internals): (_, _, Table) =
            sandbox.call(library::create(&lua, &context)?)?;
        let functions = lua.load(include_str!("functions.lua")).set_name(SANDBOX_CHUNK);
        let (library_environment, library_runner) = functions.call(internals)?;
        let hook_context = Rc::clone(&context);
        lua.set_global_hook(
            HookTriggers::new().every_nth_instruction(HOOK_STEPS),
            move |_, _| hook_context.check().map(|()| VmState::Continue),
        )?;
        Ok(Engine {
            _chunk_names: [
                lua.create_string(SCRIPT_CHUNK)?,
                lua.create_string(LIBRARY_CHUNK)?,
            ],
            cache: HashMap::new(),
            owner: 0,
            lua,
            context,
            environment,
            runner,
            library_environment,
            library_runner,
        })
    }

    /// Returns the handle that stops this engine's current run.
    pub fn kill_switch(&self) -> KillSwitch {
        self.context.kill_switch.clone()
    }

    /// Makes the further functions run for `owner`, such as a tenant. A library keeps the values of its local variables
    /// between calls, so each owner gets its own instance of it.
    pub fn set_owner(&mut self, owner: u32) {
        self.owner = owner;
    }

    /// Compiles `script` and caches the result.
    ///
    /// # Errors
    /// Fails if the script is invalid, or if `budget` does not cover the compiler's memory.
    pub fn compile(&mut self, script: &Script, budget: Option<Rc<dyn Budget>>) -> Result<(), CompileError> {
        let deadline = Instant::now() + Duration::from_secs(1);
        self.context.begin(Limits {
            deadline,
            memory_bytes: COMPILE_BYTES_MAX,
            budget,
        });
        let result = match (self.function(script), self.context.stopped()) {
            (_, Some(Stop::Overloaded)) => Err(CompileError::Overloaded),
            (result, _) => result.map(drop).map_err(CompileError::Invalid),
        };
        self.clean_up();
        result
    }

    /// Runs `script`, and returns its reply. An error of the script or the compiler is `Ok(Value::Error)`.
    ///
    /// # Errors
    /// Returns the reason if the script exceeded a limit or the host interrupted it. The engine stays usable.
    pub fn run(
        &mut self,
        script: &Script,
        keys: &[&[u8]],
        arguments: &[&[u8]],
        host: &mut dyn Host,
        limits: Limits,
    ) -> Result<Value, Stop> {
        let memory_bytes = limits.memory_bytes;
        self.context.begin(limits);
        let reply = match self.function(script) {
            Ok(function) => self
                .allow_growth(memory_bytes)
                .and_then(|()| self.execute(script, function, [keys, arguments], host))
                .unwrap_or_else(|error| {
                    let sha = script.sha();
                    let cause = errors::describe(&self.context, &error);
                    Value::Error(errors::one_line(
                        format!("ERR Error running script {sha}, {cause}").as_bytes(),
                    ))
                }),
            Err(text) => Value::Error(text),
        };
        let stop = self.context.stopped();
        self.clean_up();
        stop.map_or(Ok(reply), Err)
    }

    fn allow_growth(&self, bytes: usize) -> mlua::Result<()> {
        let limit = self
            .lua
            .used_memory()
            .saturating_add(bytes)
            .min(isize::MAX as usize);
        self.lua.set_memory_limit(limit).map(drop)
    }

    /// Returns the compiled form of `script`, from the cache if possible.
    fn function(&mut self, script: &Script) -> Result<Function, Vec<u8>> {
        let last_run = self.context.run();
        // A script of EVAL keeps no state, so all owners share it.
        let owner = if script.kind == ScriptKind::Eval {
            0
        } else {
            self.owner
        };
        let key = (
            owner,
            script.sha().as_bytes().try_into().expect("a SHA-1 has 40 digits"),
        );
        if let Some(cached) = self.cache.get_mut(&key) {
            cached.last_run = last_run;
            return Ok(cached.function.clone());
        }
        let source_bytes = script.code().len();
        let (environment, what) = if script.kind == ScriptKind::Eval {
            (&self.environment, "script (new function)")
        } else {
            (&self.library_environment, "function")
        };
        let function = self
            .context
            .reserve_buffer(source_bytes.min(compile::CODE_BYTES_MAX) * COMPILE_BYTES_PER_BYTE)
            .and_then(|()| self.allow_growth(COMPILE_BYTES_MAX))
            .and_then(|()| compile::compile(&self.lua, script.code(), script.chunk_name(), environment))
            .map_err(|error| {
                let cause = errors::describe(&self.context, &error);
                errors::one_line(format!("ERR Error compiling {what}: {cause}").as_bytes())
            })?;
        self.evict_for(source_bytes);
        self.cache.insert(
            key,
            CompiledScript {
                function: function.clone(),
                source_bytes,
                last_run,
            },
        );
        Ok(function)
    }

    /// Removes the least recently used scripts until the cache has room for one of `source_bytes`.
    fn evict_for(&mut self, source_bytes: usize) {
        let mut bytes = source_bytes
            + self
                .cache
                .values()
                .map(|cached| cached.source_bytes)
                .sum::<usize>();
        while (self.cache.len() >= CACHE_SCRIPTS_MAX || bytes > CACHE_BYTES_MAX)
            && let Some((&key, oldest)) = self.cache.iter().min_by_key(|(_, cached)| cached.last_run)
        {
            bytes -= oldest.source_bytes;
            self.cache.remove(&key);
        }
    }

    fn execute(
        &self,
        script: &Script,
        function: Function,
        [keys, arguments]: [&[&[u8]]; 2],
        host: &mut dyn Host,
    ) -> mlua::Result<Value> {
        let lua = &self.lua;
        let context = &*self.context;
        let keys = convert::strings_to_lua(lua, context, keys)?;
        let arguments = convert::strings_to_lua(lua, context, arguments)?;
        let host = RefCell::new(host);
        let (is_ok, result, line): (bool, LuaValue, Option<usize>) = lua.scope(|scope| {
            let host = scope.create_function(|lua, request| bridge::serve(lua, context, &host, request))?;
            context.poll.replace(Some(host.clone()));
            let result = if script.kind == ScriptKind::Eval {
                self.runner.call((function, keys, arguments, host))
            } else {
                let name = script.function_name();
                self.library_runner.call((function, keys, arguments, host, name))
            };
            context.poll.replace(None);
            result
        })?;
        // The conversion has its own limit, and `mlua` is faster if no allocation can fail.
        lua.set_memory_limit(0)?;
        if is_ok {
            return convert::to_reply(context, &result);
        }
        let mut text = match errors::caught(lua, context, result)? {
            LuaValue::String(text) => {
                context.reserve_buffer(text.as_bytes().len())?;
                text.as_bytes().to_vec()
            }
            _ => b"ERR unknown error".to_vec(),
        };
        if script.kind == ScriptKind::Library {
            text.splice(..0, *b"ERR Error registering functions: ");
        } else if let Some(line) = line {
            let name = script.function_name().unwrap_or(script.sha());
            text.extend(format!(" script: {name}, on {}:{line}.", script.chunk_name()).as_bytes());
        }
        Ok(Value::Error(errors::one_line(&text)))
    }

    /// Releases the memory of a large run, which an idle thread would otherwise keep.
    fn clean_up(&mut self) {
        // The reservation must last until the memory is free.
        let _budget = self.context.take_budget();
        // A failed allocation may have interrupted any operation, so that state is not used again.
        if self.context.stopped() == Some(Stop::OutOfMemory) || !self.shrink() {
            *self = Engine::new();
        }
    }

    /// Collects all garbage if the heap is too large for an idle engine. Returns `false` if it is still too large.
    /// A collection does not release compiled scripts, and only halves Lua's stack and buffers.
    fn shrink(&self) -> bool {
        let lua = &self.lua;
        lua.used_memory() <= IDLE_BYTES_MAX
            || lua.set_memory_limit(0).and_then(|_| lua.gc_collect()).is_ok()
                && lua.used_memory() <= LIVE_BYTES_MAX
    }

    /// Returns the size of the heap, and how often this Lua state has checked its limits.
    #[cfg(test)]
    pub(crate) fn heap_and_checks(&self) -> (usize, usize) {
        (self.lua.used_memory(), self.context.checks.get())
    }
}
