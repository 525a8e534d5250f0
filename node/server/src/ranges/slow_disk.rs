//! Detects that this node's disk is slow compared with those of the other nodes.
//!
//! A leader with a slow disk delays every write to its ranges, whereas a slow follower delays hardly any. A
//! disk counts as slow only if it is much slower than the others for a sustained time. A busy cluster is slow
//! everywhere, and moving leaders would not help there. This module does no I/O.

use std::time::Duration;

/// A disk whose log writes are faster than this is never marked as slow, however fast the others are.
const SLOW: Duration = Duration::from_millis(50);
/// A disk becomes slow above this multiple of the other nodes' median write time. It recovers at
/// `FAST_TIMES`.
const SLOW_TIMES: u32 = 5;
const FAST_TIMES: u32 = 2;
/// The number of consecutive checks that must agree before the verdict changes.
const LOOKS: u32 = 10;
/// After this many checks without a write, a slow measurement is out of date. Otherwise an idle node would
/// stay slow after its disk has recovered.
const IDLE_LOOKS: u32 = 60;

/// The measurements of this node's disk, and the verdict on whether it is slow.
#[derive(Debug, Default)]
pub(super) struct SlowDisk {
    pub(super) is_slow: bool,
    /// The number of consecutive checks that contradicted `is_slow`.
    against: u32,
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

    /// Compares this disk with the write times of the `others`, and returns `true` if it is slow. Keeps the
    /// previous verdict if no other node has written.
    pub(super) fn check(&mut self, mut others: Vec<Duration>) -> bool {
        others.retain(|took| !took.is_zero());
        others.sort_unstable();
        let Some(middle) = others.get(others.len() / 2) else {
            return self.is_slow;
        };
        let is_slow = if self.is_slow {
            self.usual > SLOW / 2 && self.usual > *middle * FAST_TIMES
        } else {
            self.usual > SLOW && self.usual > *middle * SLOW_TIMES
        };
        self.against = if is_slow == self.is_slow {
            0
        } else {
            self.against + 1
        };
        if self.against >= LOOKS {
            self.is_slow = is_slow;
            self.against = 0;
        }
        self.is_slow
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    /// Runs `looks` checks with one write of `took` milliseconds each, and returns whether the disk then
    /// counts as slow.
    fn after(disk: &mut SlowDisk, looks: u32, took: u64, others: [u64; 2]) -> bool {
        for _ in 0..looks {
            let (seconds, writes) = disk.seen;
            disk.measure(seconds + ms(took).as_secs_f64(), writes + 1);
            disk.check(others.map(ms).to_vec());
        }
        disk.is_slow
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
            for _ in 0..looks {
                let (seconds, writes) = disk.seen;
                disk.measure(seconds, writes);
                disk.check(vec![ms(5), ms(8)]);
            }
            disk.is_slow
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
