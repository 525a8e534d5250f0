//! A tokio runtime that lives on one thread of its own. A multi-threaded runtime with a single worker would do the same, but
//! coordinates workers that it does not have at every wake-up. That costs time where a node wakes for one request at a time.

use crate::exit::{Code, Failure};
use std::sync::mpsc;
use std::time::Duration;
use tokio::runtime::{Builder, Handle};
use tokio::sync::{oneshot, watch};

/// Runs what is spawned on its handle until it is stopped or dropped.
pub(crate) struct Runtime {
    handle: Handle,
    /// Takes what the thread is to drop when it has ended, and with it every task.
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

    /// To spawn on, and to wait with.
    pub(crate) fn handle(&self) -> &Handle {
        &self.handle
    }

    /// Ends all tasks. Waits so long for one that does not give way.
    pub(crate) fn stop(self, patience: Duration) {
        let (last, ended) = mpsc::channel();
        // Whatever comes of either: there is nothing more to wait for.
        let _ = self.stop.send(last);
        let _ = ended.recv_timeout(patience);
    }
}

/// Waits until `stopping` becomes `true`, or its sender is dropped.
pub(super) async fn stopped(mut stopping: watch::Receiver<bool>) {
    // An error means that the node is gone: stopped, too.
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
