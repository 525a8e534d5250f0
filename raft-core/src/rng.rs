//! The crate's only source of randomness, a SplitMix64 generator. The host seeds it, so that runs are
//! reproducible.
//!
//! It is used to randomize election timeouts, and is not cryptographically secure.

use std::time::Duration;

/// A seeded pseudorandom number generator.
#[derive(Clone, Debug)]
pub(crate) struct Rng(u64);

impl Rng {
    /// Creates a generator. Equal seeds produce equal sequences.
    pub(crate) fn new(seed: u64) -> Rng {
        Rng(seed)
    }

    /// Returns the next 64 random bits.
    pub(crate) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// Returns a random duration in `min..max`.
    pub(crate) fn duration(&mut self, min: Duration, max: Duration) -> Duration {
        let span = u64::try_from((max - min).as_nanos()).expect("timeouts are below 584 years");
        min + Duration::from_nanos(self.next() % span)
    }
}
