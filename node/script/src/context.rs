//! The state of the current run, and the enforcement of its limits.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use mlua::{Error, Function, Lua, Result, Value, WeakLua};

/// How many steps of a Rust function pass between two readings of the clock. A step takes nanoseconds.
const STEPS_PER_CHECK: usize = 4096;
/// The steps for one operation on a Lua value. It takes long if keys collide, which Rust code cannot observe.
const VALUE_STEPS: usize = 64;
/// The time between two calls of [`Host::poll`](crate::Host::poll).
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The unit in which a run takes memory from its [`Budget`]. The first unit is free, so small scripts always run.
const BUDGET_UNIT_BYTES: usize = 1 << 20;

/// The memory that several engines share.
pub trait Budget {
    /// Reserves `bytes` in addition to earlier reservations. Returns `false` if they are not available.
    fn reserve(&self, bytes: usize) -> bool;
}

/// The limits of one run.
#[derive(Clone)]
pub struct Limits {
    pub deadline: Instant,
    /// How much the Lua heap may grow, including uncollected garbage. The same limit applies separately to
    /// the reply, to the arguments of one command, and to the buffer of one library function.
    pub memory_bytes: usize,
    /// The source of the run's memory, if it is shared. The engine drops this reference when the run has ended.
    pub budget: Option<Rc<dyn Budget>>,
}

/// The reason why a script was stopped without a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    /// The host returned [`Interrupted`](crate::Interrupted).
    Interrupted,
    TimedOut,
    OutOfMemory,
    /// The [`Budget`] has rejected a reservation.
    Overloaded,
    /// Another thread used the [`KillSwitch`].
    Killed,
}

/// A handle through which another thread stops the script that an engine is running.
#[derive(Clone, Debug, Default)]
pub struct KillSwitch(Arc<AtomicBool>);

impl KillSwitch {
    /// Stops the current run. It has no effect on later runs.
    pub fn kill(&self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// The memory of the current run, in bytes.
#[derive(Default)]
struct Usage {
    /// The size of the Lua heap at the start.
    initial_heap: Cell<usize>,
    /// The growth of the heap at the last check.
    growth: Cell<usize>,
    /// The size of the largest buffer outside the heap.
    buffer: Cell<usize>,
    reserved: Cell<usize>,
}

/// The state that the engine shares with the functions that it gives to Lua.
pub(crate) struct Context {
    lua: WeakLua,
    limits: RefCell<Limits>,
    usage: Usage,
    stop: Cell<Option<Stop>>,
    pub(crate) kill_switch: KillSwitch,
    steps: Cell<usize>,
    /// The function that polls the host while a script runs. It borrows the host, so only Lua can hold it.
    pub(crate) poll: RefCell<Option<Function>>,
    next_poll: Cell<Instant>,
    /// The number of the current run. A library discards its settings when this changes.
    run: Cell<u64>,
    /// Whether the script has called `redis.setresp(3)`.
    pub(crate) is_resp3: Cell<bool>,
    #[cfg(test)]
    pub(crate) checks: Cell<usize>,
}

impl Context {
    pub(crate) fn new(lua: WeakLua) -> Context {
        Context {
            lua,
            limits: RefCell::new(Limits {
                deadline: Instant::now(),
                memory_bytes: 0,
                budget: None,
            }),
            usage: Usage::default(),
            stop: Cell::new(None),
            kill_switch: KillSwitch::default(),
            steps: Cell::new(0),
            poll: RefCell::new(None),
            next_poll: Cell::new(Instant::now()),
            run: Cell::new(0),
            is_resp3: Cell::new(false),
            #[cfg(test)]
            checks: Cell::new(0),
        }
    }

    /// Resets the state for a new run.
    pub(crate) fn begin(&self, limits: Limits) {
        self.limits.replace(limits);
        self.usage.initial_heap.set(self.lua.upgrade().used_memory());
        self.usage.growth.set(0);
        self.usage.buffer.set(0);
        self.usage.reserved.set(BUDGET_UNIT_BYTES);
        self.stop.set(None);
        self.kill_switch.0.store(false, Ordering::Relaxed);
        self.steps.set(0);
        self.next_poll.set(Instant::now() + POLL_INTERVAL);
        self.run.set(self.run.get() + 1);
        self.is_resp3.set(false);
    }

    /// Removes the budget of the run that has ended, and returns it.
    pub(crate) fn take_budget(&self) -> Option<Rc<dyn Budget>> {
        self.limits.borrow_mut().budget.take()
    }

    pub(crate) fn run(&self) -> u64 {
        self.run.get()
    }

    pub(crate) fn stopped(&self) -> Option<Stop> {
        self.stop.get()
    }

    /// Marks the run as stopped, and returns the error that unwinds the script. The first reason is kept.
    pub(crate) fn stop(&self, reason: Stop) -> Error {
        self.stop.set(self.stop.get().or(Some(reason)));
        Error::runtime("the script was stopped")
    }

    /// Fails if the run was stopped, if its deadline has passed, or if the budget does not cover its heap.
    pub(crate) fn check(&self) -> Result<()> {
        #[cfg(test)]
        self.checks.set(self.checks.get() + 1);
        if self.kill_switch.0.load(Ordering::Relaxed) {
            return Err(self.stop(Stop::Killed));
        }
        let now = Instant::now();
        if self.stop.get().is_some() || now >= self.limits.borrow().deadline {
            return Err(self.stop(Stop::TimedOut));
        }
        let heap = self.lua.upgrade().used_memory();
        let usage = &self.usage;
        usage.growth.set(heap.saturating_sub(usage.initial_heap.get()));
        self.reserve()?;
        if now >= self.next_poll.get() {
            self.poll_host()?;
        }
        Ok(())
    }

    fn poll_host(&self) -> Result<()> {
        // The call also fails if the script has filled Lua's stack. That only skips this poll.
        if let Some(poll) = &*self.poll.borrow()
            && let Err(Error::MemoryError(_)) = poll.call::<()>(())
        {
            return Err(self.stop(Stop::OutOfMemory));
        }
        self.next_poll.set(Instant::now() + POLL_INTERVAL);
        self.stop.get().map_or(Ok(()), |reason| Err(self.stop(reason)))
    }

    /// Reserves twice the memory that the run uses, because a table can double before the next check, and a
    /// buffer is copied to the heap or to the connection.
    fn reserve(&self) -> Result<()> {
        let limits = self.limits.borrow();
        let usage = &self.usage;
        let needed = limits.memory_bytes.min(2 * usage.growth.get()) + 2 * usage.buffer.get();
        if needed > usage.reserved.get() {
            let bytes = (needed - usage.reserved.get()).next_multiple_of(BUDGET_UNIT_BYTES);
            if limits
                .budget
                .as_ref()
                .is_some_and(|budget| !budget.reserve(bytes))
            {
                return Err(self.stop(Stop::Overloaded));
            }
            usage.reserved.set(usage.reserved.get() + bytes);
        }
        Ok(())
    }

    /// Reserves memory for a buffer of this size. Fails if the budget does not cover it.
    pub(crate) fn reserve_buffer(&self, bytes: usize) -> Result<()> {
        if bytes <= self.usage.buffer.get() {
            return Ok(());
        }
        self.usage.buffer.set(bytes);
        self.reserve()
    }

    /// Counts work that Lua's hook cannot see, and checks the deadline at intervals.
    pub(crate) fn step(&self, count: usize) -> Result<()> {
        let steps = self.steps.get().saturating_add(count);
        if steps < STEPS_PER_CHECK {
            self.steps.set(steps);
            return Ok(());
        }
        self.steps.set(0);
        self.check()
    }

    /// Counts one operation on a Lua value. `bytes` is the length of the value if it is a string.
    pub(crate) fn step_value(&self, bytes: usize) -> Result<()> {
        self.step(VALUE_STEPS + bytes / 16)
    }

    /// Checks the limits before a table is traversed. Even a table without keys can have millions of empty slots.
    pub(crate) fn check_table(&self) -> Result<()> {
        self.check()
    }

    /// Creates a Lua string within the limits of the run.
    pub(crate) fn string(&self, lua: &Lua, bytes: &[u8]) -> Result<Value> {
        self.reserve_buffer(bytes.len())?;
        self.step_value(bytes.len())?;
        lua.create_string(bytes).map(Value::String)
    }

    /// Calls `create`, and checks the limit on the heap only afterwards. While a limit is set, `mlua` makes a
    /// protected call for each string, table and field, which costs more than creating it.
    ///
    /// `create` must create only a few small values. That bounds the excess over the limit, and no table can
    /// have enough colliding keys to raise an error outside a protected call (`limit_rehash` in
    /// `build/embedded.c`). Such an error would jump over this function, and leave the run without a limit. The
    /// collector raises none, because it calls no finalizer while a stack is nearly full (`may_finalize`).
    pub(crate) fn with_deferred_limit<T>(&self, lua: &Lua, create: impl FnOnce() -> Result<T>) -> Result<T> {
        let limit = lua.set_memory_limit(0)?;
        let result = create();
        lua.set_memory_limit(limit)?;
        if lua.used_memory() > limit {
            return Err(self.stop(Stop::OutOfMemory));
        }
        result
    }

    /// Stops the run if a buffer outside the Lua heap may not have this size.
    pub(crate) fn check_size(&self, bytes: usize) -> Result<()> {
        if bytes > self.limits.borrow().memory_bytes {
            return Err(self.stop(Stop::OutOfMemory));
        }
        self.reserve_buffer(bytes)
    }

    /// Appends `bytes` to `buffer` within the limits of the run.
    pub(crate) fn append(&self, buffer: &mut Vec<u8>, bytes: &[u8]) -> Result<()> {
        self.check_size(buffer.len() + bytes.len())?;
        buffer.extend_from_slice(bytes);
        self.step(1 + bytes.len() / 16)
    }
}
