//! The queue of requests to read old entries back from disk. `engine/fetcher.rs` serves them.

use multiraft::FetchRequest;
use std::collections::VecDeque;

/// A fetch that waits.
#[derive(Debug)]
pub(crate) struct PendingFetch {
    pub(crate) worker: usize,
    /// It sees everything its worker submitted before: so many batches.
    pub(crate) after: u64,
    pub(crate) request: FetchRequest,
}

/// Fetches that wait, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Fetches {
    pub(crate) asked: VecDeque<PendingFetch>,
}

impl Fetches {
    /// Somebody waits for entries.
    pub(crate) fn are_asked(&self) -> bool {
        !self.asked.is_empty()
    }
}
