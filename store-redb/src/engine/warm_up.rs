//! Reads the filters and indexes of the stored runs into the cache when the store starts.
//!
//! A lookup checks one filter in each run, so even the write of a new key would otherwise wait for up to a dozen
//! reads in turn. The threads are separate from the read pool, whose queue would put the loads of the workers behind
//! half a million filters on a large node.

use super::Engine;
use crate::database::file::READS_SCATTERED;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The number of filters that are read at the same time. It saturates a network disk with 16,000 reads a second.
const THREADS: usize = 16;
/// The number of filters for which one more thread is worth starting.
const FILTERS_PER_THREAD: usize = 16;

impl Engine {
    /// Reads as many filters as fit into the cache, and counts `unread_filters` down to 0.
    pub(crate) fn read_filters(&self) {
        let extents = self.runs.extents_whose_filters_fit();
        let next = AtomicUsize::new(0);
        let unread = AtomicUsize::new(extents.len());
        let read = || {
            READS_SCATTERED.set(true);
            while !self.is_stopping()
                && let Some(extent) = extents.get(next.fetch_add(1, Ordering::Relaxed))
            {
                if let Some(extent) = extent.upgrade() {
                    // Ignore errors, because the first lookup repeats the read and reports any damage then.
                    let _ = self.runs.cache_summary(&extent);
                }
                let left = unread.fetch_sub(1, Ordering::Relaxed) - 1;
                self.unread_filters.fetch_min(left as u64, Ordering::Relaxed);
            }
        };
        std::thread::scope(|scope| {
            for _ in 1..THREADS.min(extents.len() / FILTERS_PER_THREAD) {
                let thread = std::thread::Builder::new().name("filters".to_owned());
                // Ignore a failure to start a thread, because the others read its share.
                drop(thread.spawn_scoped(scope, || self.contain(read)));
            }
            read();
        });
        self.unread_filters.store(0, Ordering::Relaxed);
    }
}
