//! Tracks which pages of the state file are holes, and which the running sweep may still punch.

use super::page_set::PageSet;
use crate::seeded::{self, RunBug};
use std::ops::Range;

/// The largest range that one call punches. It is limited because redb's writes wait for the call.
const PUNCH_BYTES_MAX: u64 = 16 << 20;

#[derive(Debug, Default)]
pub(super) struct Holes {
    /// The pages that this process has punched and has not written since.
    punched: PageSet,
    /// The pages that were written since a sweep began to look for free pages, or `None` at other times.
    written: Option<PageSet>,
    /// The free pages that the sweep has found, except those that were written since.
    due: PageSet,
}

impl Holes {
    pub(super) fn note_write(&mut self, bytes: &Range<u64>) {
        self.punched.remove(bytes);
        if !seeded::is_on(RunBug::PunchesReusedPages) {
            self.due.remove(bytes);
        }
        if let Some(written) = &mut self.written {
            written.insert(bytes);
        }
    }

    pub(super) fn start_recording(&mut self) {
        self.written = Some(PageSet::default());
    }

    pub(super) fn set_free(&mut self, mut free: PageSet) {
        free.subtract(&self.written.take().expect("the sweep records writes"));
        // Old holes beside a new one are punched again, because a file system with large blocks frees a block
        // only if one call covers all of it.
        free.subtract_coarsely(&self.punched);
        self.due = free;
    }

    pub(super) fn end_sweep(&mut self) {
        self.written = None;
        self.due = PageSet::default();
    }

    pub(super) fn next_due(&self, from: u64) -> Option<Range<u64>> {
        self.due.next_range(from, PUNCH_BYTES_MAX)
    }

    pub(super) fn note_punch(&mut self, bytes: &Range<u64>) {
        self.punched.insert(bytes);
    }
}
