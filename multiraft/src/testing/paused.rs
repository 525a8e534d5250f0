//! Runs a test of a whole service on one thread, with Tokio's paused time and a seed.

use super::simulation::Dice;
use crate::host::simulated;
use tokio::runtime::Builder;

/// Runs `test` in simulated time, and returns its result. The same `seed` gives the same run.
///
/// Each [`Node`](crate::node::Node) that the test starts on a [`MemDisk`](super::MemDisk) and a
/// [`MemNetwork`](super::MemNetwork) runs as tasks of one current-thread Tokio runtime, as do the test's own
/// tasks. Time is paused, so it jumps to the next timer whenever all tasks wait. The seed determines the
/// election timeouts, and the latency of 1 to 4 ms with which the network delivers frames and calls.
///
/// Other storages and networks have threads of their own, and are not supported. A machine must not wait for
/// a task. The test must avoid other sources of randomness, such as `select!` without `biased;`.
///
/// Start each node on the test's thread. A node that is started in `spawn_blocking` gets real threads and time.
///
/// # Panics
///
/// Panics if it is called inside a Tokio runtime. If `test` panics, or a fatal error ends the process, this
/// prints the seed to standard error.
pub fn deterministic<T>(seed: u64, test: impl Future<Output = T>) -> T {
    assert!(
        tokio::runtime::Handle::try_current().is_err(),
        "`deterministic` has its own runtime: use `#[test]` instead of `#[tokio::test]`"
    );
    // The guard is dropped after the runtime, whose tasks may own nodes.
    let _guard = SeedGuard(seed);
    let runtime = Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .expect("a runtime without I/O needs no resources");
    let mut dice = Dice(seed);
    runtime.block_on(async move {
        simulated::begin(seed, move |bound| dice.below(bound));
        test.await
    })
}

/// A guard that ends the test, and reports its seed if it has failed.
struct SeedGuard(u64);

impl Drop for SeedGuard {
    fn drop(&mut self) {
        simulated::end();
        if std::thread::panicking() {
            eprintln!("the deterministic test failed with the seed {}", self.0);
        }
    }
}
