//! A single-threaded Tokio runtime on a dedicated thread.
//!
//! A multi-threaded runtime with one worker would also work, but it pays for coordination between workers at
//! every wake-up. That adds latency when a node wakes up for one request at a time.

use crate::exit::{Code, Failure};
use std::sync::mpsc;
use std::time::Duration;
use tokio::runtime::{Builder, Handle};
use tokio::sync::{oneshot, watch};

/// A runtime that runs the tasks spawned on its handle until it is stopped or dropped.
pub(crate) struct Runtime {
    handle: Handle,
    /// Stops the runtime. The thread drops the sender that it receives here after it has dropped all tasks,
    /// which signals completion.
    stop: oneshot::Sender<mpsc::Sender<()>>,
}

impl Runtime {
    pub(crate) fn start(name: &str) -> Result<Runtime, Failure> {
        let failed = |error| Failure::new(Code::Failed, format!("cannot start a thread: {error}"));
        let runtime = Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(failed)?;
        let handle = runtime.handle().clone();
        let (stop, stopped) = oneshot::channel();
        let run = move || {
            let dropped_last = runtime.block_on(stopped);
            runtime.shutdown_background();
            drop(dropped_last);
        };
        let thread = std::thread::Builder::new().name(name.to_string());
        thread.spawn(run).map_err(failed)?;
        Ok(Runtime { handle, stop })
    }

    /// Returns the handle for spawning tasks and blocking on futures.
    pub(crate) fn handle(&self) -> &Handle {
        &self.handle
    }

    /// Cancels all tasks. Waits up to `patience` for the runtime to shut down, in case a task does not yield.
    pub(crate) fn stop(self, patience: Duration) {
        let (last, ended) = mpsc::channel();
        // Ignore errors: whether the thread has exited or the wait timed out, there is nothing left to do.
        let _ = self.stop.send(last);
        let _ = ended.recv_timeout(patience);
    }
}

/// Waits until `stopping` becomes `true`, or its sender is dropped.
pub(super) async fn stopped(mut stopping: watch::Receiver<bool>) {
    // An error means that the node was dropped, which also counts as stopping.
    let _ = stopping.wait_for(|stop| *stop).await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;

    const WAIT_TIMEOUT: Duration = Duration::from_secs(10);

    #[test]
    fn it_runs_what_is_spawned_and_drops_it_when_it_stops() {
        let runtime = Runtime::start("runtime-test").expect("a thread");
        let name = runtime
            .handle()
            .spawn(async { std::thread::current().name().map(str::to_string) });
        let name = runtime.handle().block_on(name).expect("it ran");
        assert_eq!(name.as_deref(), Some("runtime-test"));
        let held = Arc::new(());
        let holds = held.clone();
        runtime.handle().spawn(async move {
            std::future::pending::<()>().await;
            drop(holds);
        });
        runtime.stop(WAIT_TIMEOUT);
        assert_eq!(Arc::strong_count(&held), 1, "its tasks are gone with it");
    }
}
