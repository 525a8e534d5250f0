//! The queue of requests to read old entries back from disk. `engine/fetcher.rs` serves them.

use multiraft::FetchRequest;
use std::collections::VecDeque;

/// A queued request to read old log entries from disk.
#[derive(Debug)]
pub(crate) struct PendingFetch {
    pub(crate) worker: usize,
    /// The number of batches that the worker had submitted before this request. The request waits until all
    /// of them are durable, so that it sees their entries.
    pub(crate) after: u64,
    pub(crate) request: FetchRequest,
}

/// The queued requests to read old log entries, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Fetches {
    pub(crate) asked: VecDeque<PendingFetch>,
}

impl Fetches {
    /// Returns `true` if any request for entries is queued.
    pub(crate) fn are_asked(&self) -> bool {
        !self.asked.is_empty()
    }
}
