//! Chooses the seeds of randomized tests. They start at `FLOTILLA_RUN_SEED`, which `tests/run` derives from the
//! commit, so that each commit tries new ones.

use crate::testing::Random;

/// Returns `FLOTILLA_RUN_SEED`, or 1 if it is not set.
pub(crate) fn run_seed() -> u64 {
    std::env::var("FLOTILLA_RUN_SEED").map_or(1, |text| text.parse().expect("FLOTILLA_RUN_SEED is a number"))
}

/// Returns `count` consecutive seeds. If the test panics while it iterates, the current seed is printed.
pub(super) fn fresh_seeds(count: u64) -> impl Iterator<Item = u64> {
    let first = run_seed();
    let mut current = CurrentSeed(first);
    (0..count).map(move |number| current.set(first.wrapping_add(number)))
}

/// Returns the bit to flip in the byte at `offset`. It depends only on the offset and on the run's seed.
pub(super) fn fresh_bit(offset: u64) -> u8 {
    Random::new(run_seed().rotate_left(32) ^ offset).below(8) as u8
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
