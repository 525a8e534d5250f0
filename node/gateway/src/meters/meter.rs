//! The counters of one command or one user.
//!
//! The counters only increase. The status page and INFO each subtract the values of an earlier moment, so that
//! CONFIG RESETSTAT does not disturb the page's rates.

use super::figures::{BUCKETS_PER_DOUBLING, CallFigures};
use crate::limits::TIMED_EVERY;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

/// The number of calls of each command that are all timed in each interval.
const EXACT_CALLS: u64 = 32;
/// The number of latency buckets. The last one begins at about two minutes.
const BUCKETS: usize = 108;

/// The counters of one command or one user.
#[derive(Debug)]
pub(super) struct Meter {
    pub(super) calls: AtomicU64,
    /// The number of calls below which each one is timed.
    exact_until: AtomicU64,
    pub(super) rejected: AtomicU64,
    pub(super) failed: AtomicU64,
    nanos: AtomicU64,
    latencies: Box<[AtomicU64]>,
    /// The totals at the start of the page's current interval.
    at_interval: Mutex<CallTotals>,
    /// The totals at the last CONFIG RESETSTAT.
    at_reset: Mutex<CallTotals>,
}

/// The values of a meter, with the meanings that they have in Redis.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct CallTotals {
    /// The calls that were executed, including those that failed.
    pub(crate) calls: u64,
    /// The calls that got an error instead of being executed.
    pub(crate) rejected: u64,
    /// The executed calls whose reply was an error.
    pub(crate) failed: u64,
    /// The estimated duration of all calls.
    pub(crate) nanos: u64,
    /// The estimated number of calls in each latency bucket. It is empty if no call was timed.
    latencies: Vec<u64>,
}

impl CallTotals {
    fn since(&self, earlier: &CallTotals) -> CallTotals {
        let mut latencies = self.latencies.clone();
        for (count, earlier) in latencies.iter_mut().zip(&earlier.latencies) {
            *count -= earlier;
        }
        CallTotals {
            calls: self.calls - earlier.calls,
            rejected: self.rejected - earlier.rejected,
            failed: self.failed - earlier.failed,
            nanos: self.nanos.wrapping_sub(earlier.nanos),
            latencies,
        }
    }

    /// Returns the figures for the status page, which does not distinguish rejected from failed calls.
    pub(crate) fn figures(&self) -> CallFigures {
        let buckets = (0_u8..).zip(&self.latencies).filter(|(_, count)| **count > 0);
        CallFigures {
            calls: (self.calls + self.rejected) as f64,
            errors: (self.failed + self.rejected) as f64,
            latencies: buckets.map(|(bucket, count)| (bucket, *count as f64)).collect(),
        }
    }

    /// Returns each power of two of microseconds at which the number of calls that took at most so long rises, with that
    /// number.
    pub(crate) fn histogram(&self) -> Vec<(u64, u64)> {
        let mut histogram = Vec::new();
        let mut total = 0;
        for (doubling, counts) in self.latencies.chunks(BUCKETS_PER_DOUBLING.into()).enumerate() {
            let count: u64 = counts.iter().sum();
            if count > 0 {
                total += count;
                histogram.push((2 << doubling, total));
            }
        }
        histogram
    }
}

impl Meter {
    pub(super) fn new() -> Meter {
        Meter {
            calls: AtomicU64::new(0),
            exact_until: AtomicU64::new(EXACT_CALLS),
            rejected: AtomicU64::new(0),
            failed: AtomicU64::new(0),
            nanos: AtomicU64::new(0),
            latencies: (0..BUCKETS).map(|_| AtomicU64::new(0)).collect(),
            at_interval: Mutex::default(),
            at_reset: Mutex::default(),
        }
    }

    /// Counts an executed call. Returns the number of calls that its latency stands for, or `None` if it is not timed.
    pub(super) fn count_call(&self) -> Option<u64> {
        let number = self.calls.fetch_add(1, Ordering::Relaxed);
        if number < self.exact_until.load(Ordering::Relaxed) {
            Some(1)
        } else {
            number.is_multiple_of(TIMED_EVERY).then_some(TIMED_EVERY)
        }
    }

    /// Records a call that took `nanos` and stands for `weight` calls.
    pub(super) fn record(&self, nanos: u64, weight: u64) {
        // The conversion turns the negative logarithm of less than a microsecond into 0.
        let bucket = ((nanos as f64 / 1000.0).log2() * f64::from(BUCKETS_PER_DOUBLING)) as usize;
        self.latencies[bucket.min(BUCKETS - 1)].fetch_add(weight, Ordering::Relaxed);
        self.nanos
            .fetch_add(nanos.saturating_mul(weight), Ordering::Relaxed);
    }

    /// Returns `true` if any call was counted. Unlike the totals, this needs no lock.
    pub(super) fn is_used(&self) -> bool {
        self.calls.load(Ordering::Relaxed) > 0 || self.rejected.load(Ordering::Relaxed) > 0
    }

    fn totals(&self) -> CallTotals {
        let now = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let nanos = now(&self.nanos);
        // Most commands are never used, so their buckets need not be read.
        let buckets = if nanos > 0 { &self.latencies[..] } else { &[] };
        CallTotals {
            calls: now(&self.calls),
            rejected: now(&self.rejected),
            failed: now(&self.failed),
            nanos,
            latencies: buckets.iter().map(now).collect(),
        }
    }

    /// Replaces `start` with the present totals, and returns their increase. The next calls are all timed.
    fn restart(&self, start: &Mutex<CallTotals>) -> CallTotals {
        let mut start = start.lock();
        let totals = self.totals();
        self.exact_until
            .store(totals.calls + EXACT_CALLS, Ordering::Relaxed);
        let increase = totals.since(&start);
        *start = totals;
        increase
    }

    /// Ends the page's current interval, and returns its figures.
    pub(super) fn take_interval(&self) -> CallFigures {
        self.restart(&self.at_interval).figures()
    }

    /// Makes `since_reset` count from now on.
    pub(super) fn reset(&self) {
        // A transaction can repeat the reset very often, so the buckets of an unchanged meter are not copied again.
        let counters = [&self.calls, &self.rejected, &self.failed, &self.nanos];
        let start = self.at_reset.lock();
        let is_unchanged = counters.map(|counter| counter.load(Ordering::Relaxed))
            == [start.calls, start.rejected, start.failed, start.nanos];
        drop(start);
        if !is_unchanged {
            self.restart(&self.at_reset);
        }
    }

    /// Returns the totals since the start or the last `reset`.
    pub(super) fn since_reset(&self) -> CallTotals {
        // The lock comes first, so that no reset can make the start later than the totals.
        let start = self.at_reset.lock();
        self.totals().since(&start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_exact_to_a_tenth() {
        let meter = Meter::new();
        meter.record(200_000, 97);
        meter.record(30_000_000, 3);
        meter.record(0, 0);
        meter.record(u64::MAX, 0);
        let figures = meter.take_interval();
        for (share, truth) in [(0.5, 0.000_2), (0.99, 0.03)] {
            let seconds = figures.percentile(share).unwrap();
            assert!((seconds / truth - 1.0).abs() < 0.1, "{seconds}");
        }
        assert_eq!(CallFigures::default().percentile(0.5), None);
        assert_eq!(meter.since_reset().histogram(), [(256, 97), (32_768, 100)]);
    }
}
