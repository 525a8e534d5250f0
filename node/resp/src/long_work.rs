//! Lets one connection compute for a long time without delaying the other connections of its thread.

use tokio::runtime::{Handle, RuntimeFlavor};

/// Calls `work`, and returns its result. If `is_long` is set, another thread first takes over this thread's other tasks.
pub(crate) fn run<T>(is_long: bool, work: impl FnOnce() -> T) -> T {
    let is_in_pool =
        || Handle::try_current().is_ok_and(|pool| pool.runtime_flavor() == RuntimeFlavor::MultiThread);
    match is_long && is_in_pool() {
        true => tokio::task::block_in_place(work),
        false => work(),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn other_tasks_run_during_long_work() {
        let waiter = tokio::spawn(async {
            let (sender, receiver) = std::sync::mpsc::channel();
            tokio::spawn(async move { sender.send(()) });
            super::run(true, || receiver.recv_timeout(Duration::from_secs(30)))
        });
        assert_eq!(waiter.await.unwrap(), Ok(()));
    }
}
