//! Whether this node's disk is slow beside those of the others. A leader on a slow disk makes every write of its ranges wait, a follower
//! hardly any. Pure.
//!
//! Slow is what is slow for long, by far, and only here: a busy cluster is slow everywhere, and to move leaders would help nobody.

use std::time::Duration;

/// Faster than this is no trouble, whatever the others do.
const SLOW: Duration = Duration::from_millis(50);
/// So many times as long as the others' log writes, in the middle, to be slow; and to be fast enough again.
const SLOW_TIMES: u32 = 5;
const FAST_TIMES: u32 = 2;
/// Looks in a row that say the same.
const LOOKS: u32 = 10;
/// After this many looks without a write, a slow measurement is out of date. Otherwise an idle node would stay slow
/// after its disk has recovered.
const IDLE_LOOKS: u32 = 60;

/// What one node thinks of its disk.
#[derive(Debug, Default)]
pub(super) struct SlowDisk {
    pub(super) is_slow: bool,
    /// Looks in a row that spoke against it.
    against: u32,
    /// Seconds and number of all log writes, as of the last look.
    seen: (f64, u64),
    /// How long one takes, on average over the last looks.
    usual: Duration,
    /// The number of looks since the last write.
    idle: u32,
}

impl SlowDisk {
    /// All log writes until now took so many seconds together. How long one takes lately; zero: there was none.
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

    /// Compares it with what the others say; without others that write, nobody can tell.
    pub(super) fn look(&mut self, mut others: Vec<Duration>) -> bool {
        others.retain(|took| !took.is_zero());
        others.sort_unstable();
        let Some(middle) = others.get(others.len() / 2) else {
            return self.is_slow;
        };
        let is_slow = match self.is_slow {
            false => self.usual > SLOW && self.usual > *middle * SLOW_TIMES,
            true => self.usual > SLOW / 2 && self.usual > *middle * FAST_TIMES,
        };
        self.against = if is_slow == self.is_slow {
            0
        } else {
            self.against + 1
        };
        if self.against >= LOOKS {
            (self.is_slow, self.against) = (is_slow, 0);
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

    /// What is thought after so many looks at which a write takes so long, one a look.
    fn after(disk: &mut SlowDisk, looks: u32, took: u64, others: [u64; 2]) -> bool {
        for _ in 0..looks {
            let (seconds, writes) = disk.seen;
            disk.measure(seconds + ms(took).as_secs_f64(), writes + 1);
            disk.look(others.map(ms).to_vec());
        }
        disk.is_slow
    }

    #[test]
    fn a_disk_is_slow_when_it_is_by_far_and_for_long() {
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
                disk.look(vec![ms(5), ms(8)]);
            }
            disk.is_slow
        };
        assert!(idle(IDLE_LOOKS - 1));
        assert!(!idle(LOOKS));
    }

    #[test]
    fn nobody_is_slow_where_all_are_or_where_it_is_no_trouble() {
        let mut disk = SlowDisk::default();
        assert!(!after(&mut disk, 50, 400, [300, 350]));
        assert!(!after(&mut disk, 50, 20, [1, 1]));
        assert!(!after(&mut disk, 50, 400, [0, 0]), "the others write nothing");
    }
}
