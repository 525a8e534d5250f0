//! The counters behind the statistics of a store.

use std::sync::atomic::AtomicU64;

/// Counters since the store was opened. `Stats` and `RunStats` document them.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub(crate) commits: AtomicU64,
    pub(crate) batches: AtomicU64,
    pub(crate) entries: AtomicU64,
    pub(crate) log_bytes: AtomicU64,
    pub(crate) checkpoints: AtomicU64,
    pub(crate) fetched: AtomicU64,
    pub(crate) spilled: AtomicU64,
    pub(crate) flushed_bytes: AtomicU64,
    pub(crate) merged_bytes: AtomicU64,
    pub(crate) staged_bytes: AtomicU64,
    pub(crate) merges: AtomicU64,
    pub(crate) sweeps: AtomicU64,
    pub(crate) swept_bytes: AtomicU64,
    pub(crate) loads: AtomicU64,
    pub(crate) throttled_micros: AtomicU64,
    pub(crate) scrub_passes: AtomicU64,
    pub(crate) scrub_bytes: AtomicU64,
    pub(crate) scrub_errors: AtomicU64,
    /// The time at which the last scrub pass completed, in seconds since the Unix epoch, or 0 if none has.
    pub(crate) scrub_ended: AtomicU64,
}
