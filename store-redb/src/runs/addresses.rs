//! Remembers the offsets in the state file at which the pages of an object were last found. `by_address.rs`
//! finds and uses them.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

/// Marks a page whose address is unknown. No page has the address 0, because redb's header is there.
pub(super) const UNKNOWN: u64 = 0;

/// The offsets in the state file at which the pages of an object were last found.
#[derive(Debug, Default)]
pub(super) struct Addresses {
    pub(super) pages: OnceLock<Box<[AtomicU64]>>,
    /// The value of `RedbHeader::changes` at the last search. Only a durable commit can change its result.
    pub(super) searched_at: AtomicU64,
}

impl Addresses {
    pub(super) fn get(&self, page: usize) -> Option<u64> {
        Some(self.pages.get()?.get(page)?.load(Ordering::Relaxed)).filter(|address| *address != UNKNOWN)
    }
}
