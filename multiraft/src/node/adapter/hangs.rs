//! Detects a call of the program's `apply` or `Database::sync` that does not return.
//!
//! Saving, loading and deleting a state are not watched, because their time grows with its size. A query is not
//! watched either, because its read is repeated on each new leader, and would stop a majority.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The time after which a call is hung. It equals that for a call of a custom store.
pub(super) const HANG_TIME: Duration = Duration::from_secs(60);

/// A number that is odd during a watched call, and differs for each call. Only the thread that runs the job
/// changes it, so it needs no atomic increment.
#[derive(Debug, Default)]
pub(super) struct CallCounter(AtomicU64);

impl CallCounter {
    /// Records the start of a call, which also ends the previous one.
    #[inline]
    pub(super) fn begin(&self) {
        self.0.store((self.current() + 2) | 1, Ordering::Relaxed);
    }

    /// Records that no watched call is running.
    pub(super) fn end(&self) {
        self.0.store(self.current() & !1, Ordering::Relaxed);
    }

    #[inline]
    fn current(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// The last value of a [`CallCounter`], and the time for which it has not changed.
#[derive(Debug, Default)]
pub(super) struct HangDetector {
    call: u64,
    running_for: Duration,
}

impl HangDetector {
    /// Counts the `elapsed` time. Returns `true` once for a call, when it has lasted for [`HANG_TIME`].
    pub(super) fn detects(&mut self, calls: &CallCounter, elapsed: Duration) -> bool {
        let call = calls.current();
        if call != self.call || call & 1 == 0 {
            self.call = call;
            self.running_for = Duration::ZERO;
            return false;
        }
        let was_hung = self.running_for >= HANG_TIME;
        self.running_for += elapsed;
        !was_hung && self.running_for >= HANG_TIME
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_long_call_is_a_hang() {
        let calls = CallCounter::default();
        let mut detector = HangDetector::default();
        let mut hangs_in = |steps: u32| {
            let detected = (0..steps).filter(|_| detector.detects(&calls, HANG_TIME / 10));
            detected.count()
        };
        for _ in 0..3 {
            calls.begin();
            assert_eq!(hangs_in(9), 0);
        }
        calls.end();
        assert_eq!(hangs_in(100), 0);
        calls.begin();
        assert_eq!(hangs_in(100), 1);
    }
}
