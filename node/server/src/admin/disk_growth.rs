//! Estimates how fast a node's disk fills, from samples of its usage. Performs no I/O.
//!
//! Checkpoints and merges make the usage rise and fall, so the estimate is the slope of a least-squares line. The
//! last day shows the lasting trend, and the last hour shows a recent change. The faster of the two counts.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// The shortest time between two samples.
const INTERVAL: Duration = Duration::from_secs(60);
/// The number of samples in the short and in the long period.
const HOUR_SAMPLES: usize = 60;
const DAY_SAMPLES: usize = 24 * HOUR_SAMPLES;
/// The number of samples below which there is no estimate.
const SAMPLES_MIN: usize = 10;
const SECONDS_PER_DAY: f64 = 86_400.0;

/// The recent usage of one disk.
#[derive(Default)]
pub(super) struct DiskGrowth {
    /// The time and the used bytes of each sample, oldest first.
    samples: VecDeque<(Instant, u64)>,
    /// The growth in bytes per day, which is negative if the usage falls. `None` while there are too few samples.
    pub(super) bytes_per_day: Option<f64>,
}

impl DiskGrowth {
    /// Records the bytes that are not available for writes. The free space would jump when the disk is enlarged.
    pub(super) fn sample(&mut self, now: Instant, used_bytes: u64) {
        if self.samples.back().is_some_and(|(at, _)| now - *at < INTERVAL) {
            return;
        }
        if self.samples.len() == DAY_SAMPLES {
            self.samples.pop_front();
        }
        self.samples.push_back((now, used_bytes));
        if self.samples.len() >= SAMPLES_MIN {
            let slope = self.slope(HOUR_SAMPLES).max(self.slope(DAY_SAMPLES));
            self.bytes_per_day = Some(slope * SECONDS_PER_DAY);
        }
    }

    /// Returns the growth in bytes per second over the last `count` samples. There must be at least two.
    fn slope(&self, count: usize) -> f64 {
        let (first_at, first_bytes) = self.samples[0];
        // The values are relative to the first sample, so that a constant usage has a slope of exactly 0.
        let point = |(at, bytes): &(Instant, u64)| {
            ((*at - first_at).as_secs_f64(), *bytes as f64 - first_bytes as f64)
        };
        let points: Vec<(f64, f64)> = self.samples.iter().rev().take(count).map(point).collect();
        let mean_time = points.iter().map(|(time, _)| time).sum::<f64>() / points.len() as f64;
        let mean_bytes = points.iter().map(|(_, bytes)| bytes).sum::<f64>() / points.len() as f64;
        let mut covariance = 0.0;
        let mut variance = 0.0;
        for (time, bytes) in points {
            covariance += (time - mean_time) * (bytes - mean_bytes);
            variance += (time - mean_time).powi(2);
        }
        covariance / variance
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the growth in MiB per day after `minutes` in which the usage in MiB follows `used`.
    fn growth(minutes: u32, used: impl Fn(u64) -> u64) -> Option<f64> {
        let start = Instant::now();
        let mut disk = DiskGrowth::default();
        for minute in 0..minutes {
            disk.sample(start + INTERVAL * minute, used(minute.into()) << 20);
            disk.sample(start + INTERVAL * minute + INTERVAL / 2, 0);
        }
        assert!(disk.samples.len() <= DAY_SAMPLES);
        disk.bytes_per_day.map(|bytes| (bytes / 1_048_576.0).round())
    }

    #[test]
    fn the_faster_of_the_last_hour_and_the_last_day_counts() {
        assert_eq!(growth(9, |minute| minute), None);
        assert_eq!(growth(10, |_| 500), Some(0.0));
        assert_eq!(growth(100, |minute| 1000 - minute), Some(-1440.0));
        let sudden = |minute: u64| minute.saturating_sub(1400) * 10;
        assert_eq!(growth(1500, sudden), Some(14_400.0));
        let paused = growth(1440, |minute| minute.min(1380)).unwrap();
        assert!((1400.0..1440.0).contains(&paused), "{paused}");
    }
}
