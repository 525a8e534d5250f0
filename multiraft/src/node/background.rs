//! Provides the background thread on which a node serves calls from other nodes and runs its timers.
//!
//! The thread has its own Tokio runtime. Handles therefore work on any executor, and an application that
//! blocks its own threads does not stall the cluster. A deterministic test's runtime replaces the thread.

use crate::host::simulated;
use std::time::Duration;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;
use tokio::time::Sleep;

/// A handle to the node's background runtime. Dropping it stops the runtime's thread.
pub(super) struct Background {
    pub(super) runtime: Handle,
    /// The runtime for the tasks that send writes, which is the program's if the workers run there.
    pub(super) sessions: Handle,
    _alive: Option<oneshot::Sender<()>>,
}

impl Background {
    pub(super) fn start(workers: Option<Handle>) -> std::io::Result<Background> {
        if simulated::is_on() {
            return Ok(Background {
                runtime: Handle::current(),
                sessions: Handle::current(),
                _alive: None,
            });
        }
        let runtime = Builder::new_current_thread().enable_time().build()?;
        let (alive, dropped) = oneshot::channel();
        let background = Background {
            runtime: runtime.handle().clone(),
            sessions: workers.unwrap_or_else(|| runtime.handle().clone()),
            _alive: Some(alive),
        };
        let thread = std::thread::Builder::new().name("multiraft-node".to_owned());
        thread.spawn(move || runtime.block_on(dropped))?;
        Ok(background)
    }

    pub(super) fn after(&self, time: Duration) -> Sleep {
        let _entered = self.runtime.enter();
        // pace: This is the timer behind the node's timeouts and backoff, so the caller chooses the delay.
        tokio::time::sleep(time)
    }

    /// Runs `work`, which may block, on another thread, and returns its result.
    pub(super) async fn blocking<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        if simulated::is_on() {
            return work();
        }
        let done = self.runtime.spawn_blocking(work).await;
        // The task cannot be cancelled, because `self` keeps the runtime alive.
        done.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
    }
}
