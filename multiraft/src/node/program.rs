//! Keeps the start and the stop of a node from interfering with the program's Tokio runtime.
//!
//! A machine or a store may wait for a task on that runtime, such as the connection of a database driver. The
//! task needs a thread while the node starts or stops, and it ends before the node if the runtime shuts down.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, TryRecvError};
use std::time::Duration;
use tokio::runtime::{Handle, RuntimeFlavor};

/// The time within which a runtime with a free thread runs a new task.
const PROBE_TIME: Duration = Duration::from_millis(50);

/// The runtime in which the program has started a node, if there is one.
#[derive(Clone)]
pub(super) struct ProgramRuntime(Option<Handle>);

impl ProgramRuntime {
    pub(super) fn current() -> ProgramRuntime {
        ProgramRuntime(Handle::try_current().ok())
    }

    /// Returns `true` if the runtime is dropping its tasks, or has done so. Tokio rejects new tasks before it
    /// drops the first one, so this is already true when a driver fails for that reason.
    pub(super) fn has_shut_down(&self) -> bool {
        let is_rejected = |runtime: &Handle| probe(runtime).try_recv() == Err(TryRecvError::Disconnected);
        self.0.as_ref().is_some_and(is_rejected)
    }
}

/// Spawns a task that sends one message. The channel closes without it if the runtime rejects the task.
fn probe(runtime: &Handle) -> Receiver<()> {
    let (sender, receiver) = mpsc::channel();
    runtime.spawn(async move { sender.send(()).is_ok() });
    receiver
}

/// Runs `work`, which blocks, and returns its result. If that would stall a multi-thread runtime, another
/// thread takes over the runtime's tasks meanwhile.
pub(super) fn without_stalling<T>(work: impl FnOnce() -> T) -> T {
    // `block_in_place` panics in a `LocalSet`, which Tokio offers no way to detect. Such a set occupies none of
    // the runtime's threads, so the probe nearly always rules it out.
    let is_stalled = |runtime: Handle| {
        runtime.runtime_flavor() == RuntimeFlavor::MultiThread
            && probe(&runtime).recv_timeout(PROBE_TIME) == Err(RecvTimeoutError::Timeout)
    };
    if tokio::task::try_id().is_none() || !Handle::try_current().is_ok_and(is_stalled) {
        return work();
    }
    let mut pending = Some(work);
    let outcome = catch_unwind(AssertUnwindSafe(|| {
        tokio::task::block_in_place(|| pending.take().expect("it runs once")())
    }));
    match pending {
        Some(work) => work(),
        None => outcome.unwrap_or_else(|panic| resume_unwind(panic)),
    }
}
