//! Slows the clients down while the processors are saturated.
//!
//! Five nodes, their proxies and the clients share one machine. If the nodes cannot keep up, their queues grow,
//! heartbeats arrive late, and every recovery misses its time limit. Such a run measures the machine instead of the
//! cluster. The clients therefore lengthen their pauses until some processor time is left over, but every run keeps at
//! least a quarter of its load. All time limits still apply, and so do the minimums of a valid run. One of these is a
//! rate of answers, so a run still fails if the nodes are too slow.

use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

/// The interval between two adjustments.
const INTERVAL: Duration = Duration::from_millis(500);
/// The share of processor time that should be left over.
const SPARE_MIN: f64 = 0.2;
/// The largest factor by which a pause is lengthened. A run with much less load is unlikely to find a bug.
const FACTOR_MAX: f64 = 4.0;
/// The largest factor for workloads that send few requests anyway, and must still reach their minimums.
const SLIGHT_FACTOR_MAX: f64 = 3.0;

/// The factor by which the clients lengthen their pauses.
#[derive(Debug)]
pub(super) struct Throttle(Mutex<Vec<f64>>);

impl Throttle {
    pub(super) fn new() -> Throttle {
        Throttle(Mutex::new(vec![1.0]))
    }

    /// Lengthens the pause of a client that sends many requests.
    pub(super) fn stretch(&self, pause: Duration) -> Duration {
        pause.mul_f64(self.factor())
    }

    /// Lengthens the pause of a workload that sends few requests.
    pub(super) fn stretch_slightly(&self, pause: Duration) -> Duration {
        pause.mul_f64(self.factor().min(SLIGHT_FACTOR_MAX))
    }

    /// Returns the mean factor of the run so far.
    pub(super) fn mean(&self) -> f64 {
        let factors = self.factors();
        factors.iter().sum::<f64>() / factors.len() as f64
    }

    /// Adjusts the factor until `is_stopped` returns `true`. On a system without `/proc/stat` the factor stays at 1.
    pub(super) fn regulate(&self, is_stopped: impl Fn() -> bool) {
        let mut before = Ticks::read();
        while !is_stopped() {
            std::thread::sleep(INTERVAL); // pace: The load is measured over this interval.
            let now = Ticks::read();
            if let Some((now, before)) = now.zip(before) {
                self.adjust(now.spare_since(before));
            }
            before = now;
        }
    }

    fn adjust(&self, spare: f64) {
        let step = if spare < SPARE_MIN { 1.25 } else { 0.9 };
        let factor = (self.factor() * step).clamp(1.0, FACTOR_MAX);
        self.factors().push(factor);
    }

    fn factor(&self) -> f64 {
        *self.factors().last().expect("there is a first factor")
    }

    /// Returns the factor of each interval so far.
    fn factors(&self) -> MutexGuard<'_, Vec<f64>> {
        self.0.lock().expect("nobody panics here")
    }
}

/// The time of all processors since the machine started, in clock ticks.
#[derive(Clone, Copy, Debug)]
struct Ticks {
    /// The time that the nodes could have used. It includes the time of processes with a lower priority.
    spare: u64,
    total: u64,
}

impl Ticks {
    fn read() -> Option<Ticks> {
        Ticks::parse(&std::fs::read_to_string("/proc/stat").ok()?)
    }

    fn parse(stat: &str) -> Option<Ticks> {
        let fields = stat.split_whitespace().skip(1).take(8);
        let ticks: Vec<u64> = fields.map(|field| field.parse().ok()).collect::<Option<_>>()?;
        let [_user, nice, _system, idle, iowait, ..] = ticks[..] else {
            return None;
        };
        Some(Ticks {
            spare: nice + idle + iowait,
            total: ticks.iter().sum(),
        })
    }

    fn spare_since(self, before: Ticks) -> f64 {
        let total = self.total.saturating_sub(before.total).max(1);
        self.spare.saturating_sub(before.spare) as f64 / total as f64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_under_saturation_and_return_when_it_ends() {
        let throttle = Throttle::new();
        let pause = Duration::from_secs(1);
        (0..50).for_each(|_| throttle.adjust(0.0));
        assert_eq!(throttle.stretch(pause), pause * 4);
        assert_eq!(throttle.stretch_slightly(pause), pause * 3);
        (0..50).for_each(|_| throttle.adjust(0.5));
        assert_eq!(throttle.stretch(pause), pause);
    }

    #[test]
    fn time_at_low_priority_is_spare_and_stolen_time_is_not() {
        let before = Ticks::parse("cpu  100 0 0 0 0 0 0 0 0 0\ncpu0 1").unwrap();
        let now = Ticks::parse("cpu  140 20 10 5 0 0 0 25 0 0\ncpu0 1").unwrap();
        assert_eq!(now.spare_since(before), 0.25);
    }
}
