//! Runs work in the background, and ties its lifetime to that of its owner.

use std::future::Future;
use tokio::task::JoinHandle;

/// A background task that is cancelled when this handle is dropped.
#[derive(Debug)]
pub(crate) struct Task<T>(JoinHandle<T>);

impl<T: Send + 'static> Task<T> {
    /// Starts `future` on the current runtime.
    pub(crate) fn spawn(future: impl Future<Output = T> + Send + 'static) -> Task<T> {
        Task(tokio::spawn(future))
    }

    /// Starts `work` on a thread that may block. Once the work has begun, it cannot be cancelled.
    pub(crate) fn blocking(work: impl FnOnce() -> T + Send + 'static) -> Task<T> {
        Task(tokio::task::spawn_blocking(work))
    }

    /// Waits for the task's result, and passes its panic on.
    pub(crate) async fn join(mut self) -> T {
        match (&mut self.0)
            .await
            .map_err(tokio::task::JoinError::try_into_panic)
        {
            Ok(result) => result,
            Err(Ok(panic)) => std::panic::resume_unwind(panic),
            // Only the shutdown of the runtime cancels a task whose handle exists. It drops the caller next.
            Err(Err(_)) => std::future::pending().await,
        }
    }
}

impl<T> Drop for Task<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}
