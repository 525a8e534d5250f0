//! Keeps the start and the stop of a node from interfering with the program's Tokio runtime.
//!
//! A machine or a store may wait for a task on that runtime, such as the connection of a database driver. The
//! task needs a thread while the node starts or stops, and it ends before the node if the runtime shuts down.

use super::deadlines::now;
use std::sync::mpsc::{self, Receiver, TryRecvError};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::oneshot;

/// The time after the shutdown of its runtime within which a program is expected to exit.
const EXIT_TIME: Duration = Duration::from_secs(10);

/// The runtime in which the program has started a node, if there is one.
#[derive(Clone)]
pub(super) struct ProgramRuntime {
    runtime: Option<Handle>,
    /// The time at which the runtime dropped a task that only waits for `_alive` to be dropped.
    shut_down_at: Arc<OnceLock<Instant>>,
    _alive: Arc<oneshot::Sender<()>>,
}

/// A guard that records the time at which it is dropped.
struct DropTimer(Arc<OnceLock<Instant>>);

impl Drop for DropTimer {
    fn drop(&mut self) {
        self.0.get_or_init(now);
    }
}

impl ProgramRuntime {
    pub(super) fn current() -> ProgramRuntime {
        let runtime = Handle::try_current().ok();
        let shut_down_at = Arc::new(OnceLock::new());
        let (alive, dropped) = oneshot::channel();
        if let Some(runtime) = &runtime {
            let timer = DropTimer(Arc::clone(&shut_down_at));
            runtime.spawn(async move {
                let _ = dropped.await;
                drop(timer);
            });
        }
        ProgramRuntime {
            runtime,
            shut_down_at,
            _alive: Arc::new(alive),
        }
    }

    /// Returns `true` if the runtime is dropping its tasks, or has just done so. A node that runs for longer was
    /// started in a temporary runtime.
    ///
    /// Tokio rejects new tasks before it drops the first one, so this is already true when a driver fails for
    /// that reason.
    pub(super) fn is_exiting(&self) -> bool {
        let is_rejected = |runtime: &Handle| probe(runtime).try_recv() == Err(TryRecvError::Disconnected);
        let is_recent = self.shut_down_at.get().is_none_or(|at| at.elapsed() < EXIT_TIME);
        is_recent && self.runtime.as_ref().is_some_and(is_rejected)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_is_exiting_only_shortly_after_its_runtime_has_shut_down() {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let mut program = runtime.block_on(async { ProgramRuntime::current() });
        assert!(!program.is_exiting());
        drop(runtime);
        assert!(program.is_exiting());
        let at = *program.shut_down_at.get().unwrap();
        program.shut_down_at = Arc::new(OnceLock::from(at - EXIT_TIME));
        assert!(!program.is_exiting());
    }
}
