//! Snapshots of the request counters and histograms. The difference of two snapshots describes the interval
//! between them.

use super::{Api, CODES, Metrics};
use prometheus::Histogram;
use prometheus::core::Metric;

/// Request counts and latencies, either since the process started or between two snapshots.
#[derive(Clone, Debug, Default)]
pub struct Tally {
    /// The number of client requests, indexed by outcome `Code`.
    ends: [u64; CODES.len()],
    pub reads: Times,
    pub writes: Times,
    pub log_writes: Times,
}

/// The buckets of a latency histogram in ascending order, each as an upper bound in seconds and a cumulative
/// count.
#[derive(Clone, Debug, Default)]
pub struct Times(Vec<(f64, u64)>);

impl Metrics {
    pub fn tally(&self) -> Tally {
        let requests = &self.requests;
        let ended = |code: usize| {
            let doors = [Api::Resp, Api::Native].map(|api| &requests.total[api as usize]);
            doors.into_iter().flatten().map(|ends| ends[code].get()).sum()
        };
        let [reads, writes] = requests.duration.each_ref().map(Times::of);
        Tally {
            ends: std::array::from_fn(ended),
            reads,
            writes,
            log_writes: Times::of(&self.storage.commit_duration),
        }
    }
}

impl Tally {
    pub fn since(&self, before: &Tally) -> Tally {
        Tally {
            ends: std::array::from_fn(|code| self.ends[code].saturating_sub(before.ends[code])),
            reads: self.reads.since(&before.reads),
            writes: self.writes.since(&before.writes),
            log_writes: self.log_writes.since(&before.log_writes),
        }
    }

    pub fn requests(&self) -> u64 {
        self.ends.iter().sum()
    }

    /// Returns the number of failed requests for each value of the `code` label that occurred.
    pub fn refused(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let ends = CODES.into_iter().zip(self.ends);
        ends.filter(|(code, count)| *code != "ok" && *count > 0)
    }
}

impl Times {
    fn of(histogram: &Histogram) -> Times {
        let metric = histogram.metric();
        let buckets = metric.get_histogram().get_bucket().iter();
        Times(
            buckets
                .map(|bucket| (bucket.upper_bound(), bucket.cumulative_count()))
                .collect(),
        )
    }

    fn since(&self, before: &Times) -> Times {
        let earlier = before
            .0
            .iter()
            .map(|(_, count)| *count)
            .chain(std::iter::repeat(0));
        let buckets = self.0.iter().zip(earlier);
        Times(
            buckets
                .map(|((bound, count), earlier)| (*bound, count.saturating_sub(earlier)))
                .collect(),
        )
    }

    /// Estimates the 99th percentile in seconds, as Prometheus does. Returns `None` if the histogram is
    /// empty.
    pub fn p99(&self) -> Option<f64> {
        let rank = self.0.last()?.1 as f64 * 0.99;
        let at = self
            .0
            .iter()
            .position(|(_, count)| *count > 0 && *count as f64 >= rank)?;
        let (low, below) = at.checked_sub(1).map_or((0.0, 0), |at| self.0[at]);
        let (high, up_to) = self.0[at];
        Some(low + (high - low) * (rank - below as f64) / (up_to - below) as f64)
    }
}

#[cfg(test)]
mod tests {
    use crate::metrics::{Api, Code, Identity, Metrics, Op};
    use std::time::Duration;

    #[test]
    fn the_difference_of_two_tallies_counts_only_the_requests_between_them() {
        let metrics = Metrics::new(&Identity {
            cluster: "c".into(),
            node: 1,
        });
        let end = |api, code, ms| {
            metrics
                .requests
                .finished(api, Op::Write, code, Duration::from_millis(ms))
        };
        end(Api::Resp, Code::Unknown, 5000);
        let before = metrics.tally();
        (0..99).for_each(|_| end(Api::Resp, Code::Ok, 3));
        end(Api::Native, Code::NoSpace, 3);
        end(Api::Peer, Code::NoSpace, 3);
        let since = metrics.tally().since(&before);
        assert_eq!(
            (since.requests(), since.refused().collect::<Vec<_>>()),
            (100, vec![("no_space", 1)])
        );
        assert!((0.003..0.0032).contains(&since.writes.p99().unwrap()));
        assert_eq!(since.reads.p99(), None);
    }
}
