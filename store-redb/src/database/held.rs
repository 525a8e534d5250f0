//! Holds back the pages that redb writes during a durable commit, so that each reaches the disk once.
//!
//! A commit passes over the allocator state three times, to reserve it, fill it and checksum it. That state
//! outgrows redb's cache in a file of about 128 GiB, and redb then writes it in every pass. A larger cache
//! would avoid that, but its size is fixed when the file is opened, and it would stay allocated.

use std::collections::BTreeMap;
use std::ops::Range;

/// Writes that have not been passed to the disk yet. They do not overlap.
#[derive(Debug, Default)]
pub(super) struct HeldWrites {
    pages: BTreeMap<u64, Vec<u8>>,
    bytes: u64,
    /// The most bytes that may be held, which is 0 outside of a commit.
    pub(super) capacity: u64,
}

impl HeldWrites {
    /// Returns the held write that has exactly this offset and length.
    pub(super) fn get_mut(&mut self, offset: u64, length: usize) -> Option<&mut [u8]> {
        let page = self.pages.get_mut(&offset)?;
        (page.len() == length).then_some(page)
    }

    /// Holds a write, which must not overlap a held one. Returns `false` if it does not fit.
    pub(super) fn hold(&mut self, offset: u64, page: &[u8]) -> bool {
        let fits = self.bytes + page.len() as u64 <= self.capacity;
        if fits {
            self.bytes += page.len() as u64;
            self.pages.insert(offset, page.to_vec());
        }
        fits
    }

    /// Removes the first held write that overlaps `range`, and returns it with its offset.
    pub(super) fn take_within(&mut self, range: &Range<u64>) -> Option<(u64, Vec<u8>)> {
        let before = self.pages.range(..range.start).next_back();
        let before = before.filter(|(offset, page)| *offset + page.len() as u64 > range.start);
        let offset = *before.or_else(|| self.pages.range(range.clone()).next())?.0;
        let page = self.pages.remove(&offset)?;
        self.bytes -= page.len() as u64;
        Some((offset, page))
    }
}
