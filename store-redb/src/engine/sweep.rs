//! Returns the free pages of the state file to the file system, by punching holes. redb shortens its file
//! only if the end is free, which rewriting the data does not achieve.
//!
//! A page is punched only if nothing can read it any more. The sweep establishes that in four steps:
//!
//! 1. It starts to record which pages redb writes, and then makes a durable commit.
//! 2. It checks that no read transaction is older than that commit.
//! 3. It collects the pages that the commit can reach. A read transaction keeps redb from reusing them
//!    meanwhile. redb reuses the pages of its own tables regardless, so those are collected before any other
//!    writer may run.
//! 4. It punches all other pages, except those written since step 1. Any later commit reaches only pages of
//!    these two sets.

use super::Engine;
use super::transaction::WriteError;
use crate::database::pages::{Commit, PageSet};
use crate::database::tables::StorageFailure;
use crate::format::codec::Malformed;
use crate::seeded::{self, RunBug};
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The largest range that one call punches. It is limited because redb's writes wait for the call.
const PUNCH_BYTES_MAX: u64 = 16 << 20;
/// The maximum number of times that the sweep sleeps for `READER_PAUSE` while it waits for read transactions
/// that are older than its commit.
const READER_PAUSES: u32 = 20;
const READER_PAUSE: Duration = Duration::from_millis(5);

impl Engine {
    /// Returns the free pages of the state file to the file system. Returns `false` if it had to give up,
    /// because an old read transaction is open or the disk is too full to punch a hole.
    pub(crate) fn sweep(&self) -> Result<bool, WriteError> {
        let swept = self.find_and_punch();
        self.state.stop_recording();
        swept
    }

    fn find_and_punch(&self) -> Result<bool, WriteError> {
        let read = |offset: u64, out: &mut [u8]| Ok(self.state.read_at(offset, out)?);
        let mut live = PageSet::default();
        let writer = self.writer();
        self.state.start_recording();
        writer.sync()?;
        if !self.wait_for_old_readers() {
            return Ok(false);
        }
        let (freed, written) = (self.space.freed(), self.state.written());
        let (header, length) = (self.state.head().bytes, self.state.bytes());
        let commit = Commit::decode(&header.ok_or(Malformed("redb's header was not written"))?)?;
        let pinned = self.runs.view()?;
        commit.collect_pages::<StorageFailure>(commit.system, length, &read, &mut live)?;
        drop(writer);
        commit.collect_pages::<StorageFailure>(commit.tables, length, &read, &mut live)?;
        drop(pinned);
        self.read_free_space();
        let used = self.space.used();
        for mut range in commit.pages_not_in(&live, length) {
            if seeded::is_on(RunBug::PunchesLivePages) {
                range.end += crate::limits::PAGE_BYTES;
            }
            for start in range.clone().step_by(PUNCH_BYTES_MAX as usize) {
                if self.is_stopping() {
                    return Err(WriteError::Stopping);
                }
                match self
                    .state
                    .punch_unwritten(start..range.end.min(start + PUNCH_BYTES_MAX))
                {
                    Ok(()) => {}
                    Err(error) if error.kind() == std::io::ErrorKind::Unsupported => {
                        self.note_unpunched(live.bytes(), written);
                        self.space.note_returned(freed);
                        return Ok(true);
                    }
                    // The disk is too full to punch a hole. That is harmless, because the free page only
                    // keeps its disk space until the next sweep tries again.
                    Err(error) if error.kind() == std::io::ErrorKind::StorageFull => return Ok(false),
                    Err(error) => return Err(StorageFailure::from(error).into()),
                }
            }
        }
        self.read_free_space();
        self.space.note_returned(freed);
        self.counters.sweeps.fetch_add(1, Ordering::Relaxed);
        self.counters
            .swept_bytes
            .fetch_add(used.saturating_sub(self.space.used()), Ordering::Relaxed);
        Ok(true)
    }

    /// Returns `false` if a read transaction from before the last commit stays open.
    fn wait_for_old_readers(&self) -> bool {
        let pauses = if self.has_threads.load(Ordering::Relaxed) {
            READER_PAUSES
        } else {
            0
        };
        for _ in 0..pauses {
            if !self.read_holds.is_any_old() {
                break;
            }
            // pace: The sweep polls for old read transactions, because signalling their end would slow every
            // read.
            std::thread::sleep(READER_PAUSE);
        }
        !self.read_holds.is_any_old()
    }
}
