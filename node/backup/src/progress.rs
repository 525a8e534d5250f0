//! The counters through which a long operation reports its progress.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The numbers of bytes and keys that an operation has processed. All clones share the counters.
#[derive(Clone, Debug, Default)]
pub struct Progress(Arc<Counters>);

#[derive(Debug, Default)]
struct Counters {
    bytes: AtomicU64,
    keys: AtomicU64,
    /// The expected number of bytes, or zero if it is unknown.
    total: AtomicU64,
}

impl Progress {
    /// Counts more bytes and keys as processed.
    pub fn add(&self, bytes: u64, keys: u64) {
        self.0.bytes.fetch_add(bytes, Relaxed);
        self.0.keys.fetch_add(keys, Relaxed);
    }

    /// Sets the number of bytes that the operation expects to process. It may be an estimate.
    pub fn set_total(&self, bytes: u64) {
        self.0.total.store(bytes, Relaxed);
    }

    /// Sets the counters to zero and the total to unknown, for the next stage of an operation.
    pub fn reset(&self) {
        for counter in [&self.0.bytes, &self.0.keys, &self.0.total] {
            counter.store(0, Relaxed);
        }
    }

    /// Returns the number of bytes processed.
    pub fn bytes(&self) -> u64 {
        self.0.bytes.load(Relaxed)
    }

    /// Returns the number of keys processed.
    pub fn keys(&self) -> u64 {
        self.0.keys.load(Relaxed)
    }

    /// Returns the expected number of bytes, if it is known.
    pub fn total(&self) -> Option<u64> {
        Some(self.0.total.load(Relaxed)).filter(|total| *total > 0)
    }
}
