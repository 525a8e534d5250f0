//! Measures the duration of this node's log writes, which `outlier.rs` compares with those of the other
//! nodes. This module does no I/O.

use super::outlier::{Outlier, SLOW};
use std::time::Duration;

/// After this many checks without a write, a slow measurement is out of date. Otherwise an idle node would
/// stay slow after its disk has recovered.
const IDLE_LOOKS: u32 = 60;

/// The measurements of this node's disk, and the verdict on whether it is slow.
#[derive(Debug, Default)]
pub(super) struct SlowDisk {
    outlier: Outlier,
    /// The total duration in seconds and the count of all log writes, as of the previous check.
    seen: (f64, u64),
    /// The moving average of the duration of a log write.
    usual: Duration,
    /// The number of checks since the last write.
    idle: u32,
}

impl SlowDisk {
    /// Updates the moving average from the total duration and count of all log writes so far, and returns it.
    /// Returns zero if there has been no write.
    pub(super) fn measure(&mut self, seconds: f64, writes: u64) -> Duration {
        let (before, count) = std::mem::replace(&mut self.seen, (seconds, writes));
        let new = writes.saturating_sub(count);
        self.idle = if new > 0 { 0 } else { self.idle.saturating_add(1) };
        if self.idle >= IDLE_LOOKS {
            self.usual = self.usual.min(SLOW / 2);
        }
        if new > 0 {
            let took = Duration::from_secs_f64((seconds - before).max(0.0) / new as f64);
            self.usual = match self.usual {
                Duration::ZERO => took,
                usual => (usual * 3 + took) / 4,
            };
        }
        self.usual
    }

    /// Compares this disk with the write times of the `others`, and returns `true` if it is slow.
    pub(super) fn check(&mut self, others: Vec<Duration>) -> bool {
        self.outlier.check(self.usual, others)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ranges::outlier::LOOKS;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    /// Runs `looks` checks with one write of `took` milliseconds each, and returns whether the disk then
    /// counts as slow.
    fn after(disk: &mut SlowDisk, looks: u32, took: u64, others: [u64; 2]) -> bool {
        let mut is_slow = false;
        for _ in 0..looks {
            let (seconds, writes) = disk.seen;
            disk.measure(seconds + ms(took).as_secs_f64(), writes + 1);
            is_slow = disk.check(others.map(ms).to_vec());
        }
        is_slow
    }

    #[test]
    fn a_disk_is_slow_if_it_is_much_slower_for_a_long_time() {
        let mut disk = SlowDisk::default();
        assert!(!after(&mut disk, 9, 400, [5, 8]));
        assert!(after(&mut disk, 1, 400, [5, 8]));
        assert!(after(&mut disk, 9, 4, [5, 8]), "one good moment does not count");
        assert!(!after(&mut disk, 30, 4, [5, 8]));
    }

    #[test]
    fn an_idle_node_does_not_stay_slow() {
        let mut disk = SlowDisk::default();
        assert!(after(&mut disk, LOOKS, 3000, [5, 8]));
        let mut idle = |looks: u32| {
            let mut is_slow = false;
            for _ in 0..looks {
                let (seconds, writes) = disk.seen;
                disk.measure(seconds, writes);
                is_slow = disk.check(vec![ms(5), ms(8)]);
            }
            is_slow
        };
        assert!(idle(IDLE_LOOKS - 1));
        assert!(!idle(LOOKS));
    }

    #[test]
    fn a_disk_is_not_slow_if_all_are_slow_or_its_latency_is_low() {
        let mut disk = SlowDisk::default();
        assert!(!after(&mut disk, 50, 400, [300, 350]));
        assert!(!after(&mut disk, 50, 20, [1, 1]));
        assert!(!after(&mut disk, 50, 400, [0, 0]), "the others write nothing");
    }
}
