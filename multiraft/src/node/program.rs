//! Keeps the start and the stop of a node from interfering with the program's Tokio runtime.
//!
//! A machine or a store may wait for a task on that runtime, such as the connection of a database driver. The
//! task needs a thread while the node starts or stops, and it ends before the node if the runtime shuts down.

use std::sync::mpsc::{self, Receiver, TryRecvError};
use tokio::runtime::{Handle, RuntimeFlavor};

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

/// Runs `work`, which blocks, and returns its result. On a worker of a multi-thread runtime, another thread
/// takes over that worker's tasks meanwhile.
pub(super) fn without_stalling<T>(work: impl FnOnce() -> T) -> T {
    // `block_in_place` panics in a `LocalSet`, which never runs on a worker.
    if is_in_runtime(RuntimeFlavor::MultiThread) && tokio::runtime::worker_index().is_some() {
        tokio::task::block_in_place(work)
    } else {
        work()
    }
}

/// Returns `true` if the caller is in the context of a runtime of the given `flavor`.
pub(super) fn is_in_runtime(flavor: RuntimeFlavor) -> bool {
    Handle::try_current().is_ok_and(|runtime| runtime.runtime_flavor() == flavor)
}
