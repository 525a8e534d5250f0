//! The thread on which a node answers other nodes and keeps time. It has a runtime of its own, so handles work on any executor, and a
//! program that blocks its own threads does not hold up the cluster.

use std::time::Duration;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;
use tokio::time::Sleep;

/// The thread ends when this is dropped.
pub(super) struct Background {
    pub(super) runtime: Handle,
    _alive: oneshot::Sender<()>,
}

impl Background {
    pub(super) fn start() -> std::io::Result<Background> {
        let runtime = Builder::new_current_thread().enable_time().build()?;
        let (alive, dropped) = oneshot::channel();
        let background = Background {
            runtime: runtime.handle().clone(),
            _alive: alive,
        };
        let thread = std::thread::Builder::new().name("multiraft-node".to_owned());
        thread.spawn(move || runtime.block_on(dropped))?;
        Ok(background)
    }

    pub(super) fn after(&self, time: Duration) -> Sleep {
        let _entered = self.runtime.enter();
        tokio::time::sleep(time) // pace: the caller's
    }

    /// None: the time was over first.
    pub(super) async fn within<T>(&self, time: Duration, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            done = work => Some(done),
            () = self.after(time) => None,
        }
    }
}
