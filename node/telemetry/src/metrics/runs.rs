//! Metrics of the sorted runs in the state file: merges, the block cache, throttling, sweeps and the conversion.

use super::{Counter, Gauge, Maker, raise};
use store_redb::internal::RunStats;

/// A metric's name and help text, and the function that reads its value.
type Definition = (&'static str, &'static str, fn(&RunStats) -> u64);

const GAUGES: [Definition; 11] = [
    (
        "flotilla_storage_stored_bytes",
        "Bytes in the sorted runs of the state file, including garbage.",
        |stats| stats.stored_bytes,
    ),
    (
        "flotilla_storage_garbage_bytes",
        "Estimated bytes of overwritten and deleted data that merges have yet to remove.",
        |stats| stats.garbage_bytes,
    ),
    (
        "flotilla_storage_partitions",
        "Number of partitions of the state file. Each is merged separately.",
        |stats| stats.partitions,
    ),
    (
        "flotilla_storage_runs_max",
        "Number of sorted runs in the partition that has the most. Writes are delayed from 16 on, and rejected at 32.",
        |stats| stats.runs_max,
    ),
    (
        "flotilla_storage_merge_backlog_bytes",
        "Bytes of sorted runs that are due to be merged.",
        |stats| stats.merge_backlog_bytes,
    ),
    (
        "flotilla_storage_index_bytes",
        "Memory used by the cached filters and indexes of the sorted runs. It counts against storage.cache_bytes.",
        |stats| stats.summary_bytes,
    ),
    (
        "flotilla_storage_catalogue_bytes",
        "Memory used to keep track of the sorted runs and large values. It counts against storage.cache_bytes.",
        |stats| stats.catalogue_bytes,
    ),
    (
        "flotilla_storage_cache_bytes",
        "Memory used by the cache of blocks and hot rows.",
        |stats| stats.cache_bytes,
    ),
    (
        "flotilla_storage_cache_shortage_bytes",
        "Bytes by which storage.cache_bytes must grow so that all filters of the sorted runs fit into it, or 0.",
        |stats| stats.cache_shortage_bytes,
    ),
    (
        "flotilla_storage_converting",
        "Always 0, because a node converts the data of an older format before it serves metrics.",
        |_| 0,
    ),
    (
        "flotilla_storage_can_return_space",
        "0 if the file system has refused to punch a hole, so that freed space stays inside the state file.",
        |stats| stats.can_return_space.into(),
    ),
];

const COUNTERS: [Definition; 10] = [
    (
        "flotilla_storage_flushed_bytes_total",
        "Bytes that checkpoints wrote from memtables into sorted runs.",
        |stats| stats.flushed_bytes,
    ),
    (
        "flotilla_storage_merged_bytes_total",
        "Bytes written by merges of sorted runs and by the conversion of an older format.",
        |stats| stats.merged_bytes,
    ),
    (
        "flotilla_storage_staged_bytes_total",
        "Bytes written for snapshots that this node received.",
        |stats| stats.staged_bytes,
    ),
    (
        "flotilla_storage_merges_total",
        "Number of merges of sorted runs.",
        |stats| stats.merges,
    ),
    (
        "flotilla_storage_sweeps_total",
        "Number of sweeps, which return free pages of the state file to the file system.",
        |stats| stats.sweeps,
    ),
    (
        "flotilla_storage_swept_bytes_total",
        "Bytes that sweeps returned to the file system.",
        |stats| stats.swept_bytes,
    ),
    (
        "flotilla_storage_cache_hits_total",
        "Number of reads that the cache of blocks and hot rows served.",
        |stats| stats.cache_hits,
    ),
    (
        "flotilla_storage_cache_misses_total",
        "Number of reads that missed the cache of blocks and hot rows.",
        |stats| stats.cache_misses,
    ),
    (
        "flotilla_storage_index_reads_total",
        "Number of times that a filter or an index was not cached, and was read from the state file.",
        |stats| stats.summary_reads,
    ),
    (
        "flotilla_storage_loads_total",
        "Number of background reads that were made for requests and writes whose data was not cached.",
        |stats| stats.loads,
    ),
];

/// The metrics that mirror [`RunStats`].
#[derive(Debug)]
pub struct Runs {
    gauges: [Gauge; GAUGES.len()],
    counters: [Counter; COUNTERS.len()],
    throttled: prometheus::Counter,
}

impl Runs {
    /// Copies the store's figures into the metrics.
    pub fn export(&self, stats: &RunStats) {
        for (gauge, (_, _, read)) in self.gauges.iter().zip(GAUGES) {
            gauge.set(i64::try_from(read(stats)).unwrap_or(i64::MAX));
        }
        for (counter, (_, _, read)) in self.counters.iter().zip(COUNTERS) {
            raise(counter, read(stats));
        }
        let added = stats.throttled.as_secs_f64() - self.throttled.get();
        self.throttled.inc_by(added.max(0.0));
    }
}

impl Maker<'_> {
    pub(super) fn runs(&self) -> Runs {
        Runs {
            gauges: GAUGES.map(|(name, help, _)| self.gauge(name, help)),
            counters: COUNTERS.map(|(name, help, _)| self.counter(name, help)),
            throttled: self.made(prometheus::Counter::new(
                "flotilla_storage_throttled_seconds_total",
                "Time for which log writes were delayed because checkpoints or merges were behind.",
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::metrics::{Identity, Metrics};
    use std::time::Duration;
    use store_redb::internal::RunStats;

    #[test]
    fn totals_are_not_added_twice() {
        let metrics = Metrics::new(&Identity {
            cluster: "c".to_owned(),
            node: 1,
        });
        let mut stats = RunStats::default();
        stats.merges = 7;
        stats.partitions = 3;
        stats.throttled = Duration::from_millis(1500);
        metrics.runs.export(&stats);
        metrics.runs.export(&stats);
        let text = String::from_utf8(metrics.render()).unwrap();
        for line in ["merges_total 7", "partitions 3", "throttled_seconds_total 1.5"] {
            assert!(text.contains(&format!("\nflotilla_storage_{line}\n")), "{line}");
        }
    }
}
