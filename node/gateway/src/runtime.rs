//! A Tokio runtime on threads of its own.
//!
//! Tokio has two schedulers, and each suits some of a node's runtimes. The current-thread scheduler needs no
//! coordination between threads, but makes a system call for every task that another thread wakes. The
//! multi-threaded one makes that call only if a thread sleeps. It is therefore cheaper for the gateways even
//! with one thread, because a worker wakes their tasks for every answer.

use flotilla_config::exit::{Code, Failure};
use flotilla_router::programs::limits::PROGRAM_STACK_BYTES;
use flotilla_router::turn;
use std::sync::mpsc;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::runtime::{Builder, Handle, RuntimeFlavor};
use tokio::sync::{oneshot, watch};

/// A runtime that runs the tasks spawned on its handle until it is stopped or dropped.
pub struct Runtime {
    handle: Handle,
    /// Stops the runtime. The thread drops the sender that it receives here after it has dropped all tasks,
    /// which signals completion.
    stop: oneshot::Sender<mpsc::Sender<()>>,
}

impl Runtime {
    /// Starts a runtime with the current-thread scheduler.
    pub fn start(name: &str) -> Result<Runtime, Failure> {
        Runtime::build(name, &mut Builder::new_current_thread())
    }

    /// Starts a runtime with the multi-threaded scheduler, whose `threads` threads share all tasks.
    pub fn start_pool(name: &str, threads: usize) -> Result<Runtime, Failure> {
        Runtime::build(
            name,
            Builder::new_multi_thread()
                .worker_threads(threads)
                .thread_name(name),
        )
    }

    /// Starts a runtime as [`Self::start_pool`] does, for the connections of Redis clients. Its threads combine their
    /// writes, and run their short scripts (`flotilla_router::turn`).
    pub fn start_gateway(name: &str, threads: usize) -> Result<Runtime, Failure> {
        let mut builder = Builder::new_multi_thread();
        builder.worker_threads(threads).thread_name(name);
        builder.thread_stack_size(PROGRAM_STACK_BYTES);
        Runtime::build(name, builder.on_thread_start(turn::enable_on_this_thread))
    }

    fn build(name: &str, builder: &mut Builder) -> Result<Runtime, Failure> {
        let failed = |error| Failure::new(Code::Failed, format!("cannot start a thread: {error}"));
        let runtime = builder.enable_all().build().map_err(failed)?;
        let handle = runtime.handle().clone();
        let (stop, stopped) = oneshot::channel();
        let run = move || {
            let dropped_last = runtime.block_on(stopped);
            match runtime.handle().runtime_flavor() {
                RuntimeFlavor::CurrentThread => runtime.shutdown_background(),
                // The threads of the pool drop the tasks, so this one must wait for them.
                _ => drop(runtime),
            }
            drop(dropped_last);
        };
        let thread = std::thread::Builder::new().name(name.to_string());
        thread.spawn(run).map_err(failed)?;
        Ok(Runtime { handle, stop })
    }

    /// Returns the handle for spawning tasks and blocking on futures.
    pub fn handle(&self) -> &Handle {
        &self.handle
    }

    /// Keeps all threads from running tasks until `gate` is set.
    pub fn freeze(&self, gate: &Arc<OnceLock<()>>) {
        for _ in 0..self.handle.metrics().num_workers() {
            let gate = gate.clone();
            self.handle.spawn(async move { *gate.wait() });
        }
    }

    /// Cancels all tasks. Waits up to `patience` for the runtime to shut down, in case a task does not yield.
    pub fn stop(self, patience: Duration) {
        let (last, ended) = mpsc::channel();
        // Ignore errors: whether the thread has exited or the wait timed out, there is nothing left to do.
        let _ = self.stop.send(last);
        let _ = ended.recv_timeout(patience);
    }
}

/// Waits until `stopping` becomes `true`, or its sender is dropped.
pub async fn stopped(mut stopping: watch::Receiver<bool>) {
    // An error means that the node was dropped, which also counts as stopping.
    let _ = stopping.wait_for(|stop| *stop).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    const WAIT_TIMEOUT: Duration = Duration::from_secs(10);

    #[test]
    fn a_runtime_runs_its_tasks_and_drops_them_when_it_stops() {
        runs_and_drops_tasks(Runtime::start("runtime-test").expect("a thread"));
        runs_and_drops_tasks(Runtime::start_pool("runtime-test", 3).expect("threads"));
    }

    #[test]
    fn the_threads_of_a_pool_run_concurrently() {
        let runtime = Runtime::start_pool("runtime-test", 3).expect("threads");
        let barrier = Arc::new(std::sync::Barrier::new(3));
        let (passed, passes) = mpsc::channel();
        for _ in 0..3 {
            let barrier = barrier.clone();
            let passed = passed.clone();
            runtime.handle().spawn(async move { passed.send(barrier.wait()) });
        }
        passes
            .recv_timeout(WAIT_TIMEOUT)
            .expect("all tasks reach the barrier");
    }

    fn runs_and_drops_tasks(runtime: Runtime) {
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
