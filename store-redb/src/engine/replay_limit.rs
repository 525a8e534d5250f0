//! Requests a checkpoint before the start after a crash could need too many reads of the disk.
//!
//! Such a start applies the entries since the last checkpoint again, and finds nothing in any cache. So the blocks and hot rows
//! that were cached count as well. Queries read blocks too, but are not repeated, so the estimate is limited to one read for each
//! write. An entry counts as a write even if it changes no row.
//!
//! A start reads each page only once. Many writes to a small part of a large store therefore need fewer checkpoints, each of
//! which halves their rate for a second.

use super::Engine;
use crate::limits::{PAGE_BYTES, REPLAY_CUT_INTERVAL};
use crate::runs::Version;
use rustc_hash::FxHashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// The written keys are sampled again when their number has grown by one part in this many of the limit.
const RESAMPLED_SHARE: u64 = 8;
/// The time after which many writes cause a checkpoint wherever they lie. Their entries may also have read rows that they have
/// not changed, which no sample shows.
const POSTPONED_TIME_MAX: Duration = Duration::from_secs(60);

/// A stored key, and the number of written keys that it stands for.
type KeySample = (Vec<u8>, u64);

impl Engine {
    /// Requests a checkpoint if a start after a crash could need `reads_max` reads of the disk.
    pub(crate) fn limit_replay(&self, reads_max: u64, now: Instant) {
        let cut = *self.checkpoints.last_cut.lock();
        let block_reads = self.block_reads().saturating_sub(cut.block_reads);
        let stored_pages = self.runs.shape().bytes / PAGE_BYTES;
        if block_reads.min(stored_pages) < reads_max || now < cut.at + REPLAY_CUT_INTERVAL {
            return;
        }
        if self.checkpoints.entries_since_cut.load(Ordering::Relaxed) >= reads_max {
            return self.want_cut();
        }
        let writes = self.active_size().entries;
        if writes >= reads_max && now >= cut.at + POSTPONED_TIME_MAX {
            return self.want_cut();
        }
        if writes < reads_max || writes <= cut.sampled_writes + reads_max / RESAMPLED_SHARE {
            return;
        }
        // A cut that has begun meanwhile must keep its own count.
        let mut last_cut = self.checkpoints.last_cut.lock();
        if last_cut.at == cut.at {
            last_cut.sampled_writes = writes;
        }
        drop(last_cut);
        let pages: u64 = (0..self.options.workers)
            .map(|worker| self.written_pages(worker))
            .sum();
        if pages >= reads_max {
            self.want_cut();
        }
    }

    /// Returns the number of blocks and hot rows that were read since the store has started.
    pub(super) fn block_reads(&self) -> u64 {
        self.cache_hits() + self.runs.misses.load(Ordering::Relaxed)
    }

    /// Estimates the number of stored pages that hold older rows of the keys in the active memtable of `worker`.
    fn written_pages(&self, worker: usize) -> u64 {
        let memory = self.unsettled_memory(worker);
        let mut samples = Vec::new();
        for (slot, pairs) in &memory.active.slots {
            let keys = pairs.layers().flat_map(|layer| layer.sample_keys());
            samples.extend(keys.map(|(key, count)| (slot.lookup_key(key).to_vec(), count as u64)));
        }
        let version = Arc::clone(memory.version());
        drop(memory);
        pages_of(&version, &samples)
    }
}

/// Estimates the number of pages of `version` that the keys which `samples` stand for may lie in.
fn pages_of(version: &Version, samples: &[KeySample]) -> u64 {
    // The number of keys in each extent, and the most pages that they can lie in.
    let mut extents: FxHashMap<u64, (u64, u64)> = FxHashMap::default();
    for (key, count) in samples {
        let runs = version.partition_of(key).runs.iter();
        for extent in runs.filter_map(|run| Some(&run.part_of(key)?.extent)) {
            let (keys, pages) = extents.entry(extent.object.id).or_default();
            *keys += count;
            // The keys of one sample may spread over several small extents.
            *pages = extent.bytes().div_ceil(PAGE_BYTES).max(*count).max(*pages);
        }
    }
    extents.into_values().map(|(keys, pages)| keys.min(pages)).sum()
}
