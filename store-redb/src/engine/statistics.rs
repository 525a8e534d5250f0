//! Figures about the sorted runs, for metrics.

use super::Engine;
use crate::runs::GarbageThreshold;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The state of the sorted runs, and counters since the store was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RunStats {
    /// The size of all stored extents and large values that are in use.
    pub stored_bytes: u64,
    /// An estimate of the stored bytes that merges would drop.
    pub garbage_bytes: u64,
    /// The number of partitions.
    pub partitions: u64,
    /// The largest number of runs in one partition. A lookup checks one Bloom filter per run.
    pub runs_max: u64,
    /// The size of the runs that are due to be merged.
    pub merge_backlog_bytes: u64,
    /// The memory that the cached filters and indexes take.
    pub summary_bytes: u64,
    /// The memory that the store takes to keep track of its extents, large values, filters and indexes.
    pub catalogue_bytes: u64,
    /// The bytes by which `Options::cache_bytes` must grow so that all filters stay in memory, or 0 if they fit.
    pub cache_shortage_bytes: u64,
    /// The number of times that a filter or an index was read from the state file.
    pub summary_reads: u64,
    /// The memory that hot rows, cached blocks and cached large values take.
    pub cache_bytes: u64,
    /// The bytes that checkpoints wrote.
    pub flushed_bytes: u64,
    /// The bytes that merges wrote, including the conversion of an older format.
    pub merged_bytes: u64,
    /// The bytes that were written for received snapshots.
    pub staged_bytes: u64,
    /// The number of completed merges.
    pub merges: u64,
    /// The number of completed sweeps.
    pub sweeps: u64,
    /// The bytes that sweeps returned to the file system.
    pub swept_bytes: u64,
    /// The reads of a hot row, a block or a large value that the cache served. A read that is repeated after
    /// a load counts, too.
    pub cache_hits: u64,
    /// The reads that went to the state file.
    pub cache_misses: u64,
    /// The number of reads that the read pool made for the workers.
    pub loads: u64,
    /// The total time for which log writes were paused, because flushes or merges were behind.
    pub throttled: Duration,
    /// Whether the store can return free space to the file system. It becomes `false` once the file system
    /// has refused to punch a hole, and the state file then never shrinks.
    pub can_return_space: bool,
}

impl Engine {
    /// Returns the number of reads that a cached block, a cached large value or a hot row has served.
    pub(super) fn cache_hits(&self) -> u64 {
        self.runs.hits.load(Ordering::Relaxed) + self.hot.hits()
    }

    pub(crate) fn run_stats(&self) -> RunStats {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let counters = &self.counters;
        let shape = self.runs.shape();
        let version = self.runs.view().ok().map(|view| view.version.clone());
        let due = version
            .iter()
            .flat_map(|version| version.due_merges(self.geometry(), GarbageThreshold::Busy));
        let (summary_bytes, catalogue_bytes) = self.runs.summary_and_catalogue_bytes();
        RunStats {
            stored_bytes: read(&self.runs.ledger.object_bytes),
            garbage_bytes: version
                .iter()
                .flat_map(|version| version.garbage())
                .sum::<u64>()
                .min(shape.bytes),
            partitions: shape.partitions,
            runs_max: shape.runs_max as u64,
            merge_backlog_bytes: due.flatten().map(|(choice, _)| choice.bytes()).sum(),
            summary_bytes,
            catalogue_bytes,
            cache_shortage_bytes: self.runs.cache_shortage(),
            summary_reads: read(&self.runs.summary_reads),
            cache_bytes: self.runs.cached_bytes(),
            flushed_bytes: read(&counters.flushed_bytes),
            merged_bytes: read(&counters.merged_bytes),
            staged_bytes: read(&counters.staged_bytes),
            merges: read(&counters.merges),
            sweeps: read(&counters.sweeps),
            swept_bytes: read(&counters.swept_bytes),
            cache_hits: self.cache_hits(),
            cache_misses: read(&self.runs.misses),
            loads: read(&counters.loads),
            throttled: Duration::from_micros(read(&counters.throttled_micros)),
            can_return_space: self.space.can_punch.load(Ordering::Relaxed),
        }
    }
}
