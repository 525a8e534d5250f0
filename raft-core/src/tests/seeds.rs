//! Chooses the seeds of randomized tests. They start at `FLOTILLA_RUN_SEED`, which `tests/run` derives from the
//! commit, so that each commit tries new ones.

/// Returns `FLOTILLA_RUN_SEED`, or 1 if it is not set.
pub(super) fn run_seed() -> u64 {
    std::env::var("FLOTILLA_RUN_SEED").map_or(1, |text| text.parse().expect("FLOTILLA_RUN_SEED is a number"))
}

/// Returns `count` consecutive seeds. If the test panics while it iterates, the current seed is printed.
pub(super) fn fresh_seeds(count: u64) -> impl Iterator<Item = u64> {
    let first = run_seed();
    let mut current = CurrentSeed(first);
    (0..count).map(move |number| current.set(first.wrapping_add(number)))
}

struct CurrentSeed(u64);

impl CurrentSeed {
    fn set(&mut self, seed: u64) -> u64 {
        self.0 = seed;
        seed
    }
}

impl Drop for CurrentSeed {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let seed = self.0;
            println!("seed {seed} failed; to repeat it, run this test with FLOTILLA_RUN_SEED={seed}");
        }
    }
}
