//! Whether there is room for more: in the ring, in the memtables, on the disk. What is queued counts as taken, so that
//! a turn which fills the room leaves the reserve to hard states and births that come later.
//!
//! Long before the memtables are full, the log's thread slows writes down. That needs no refusals, and it also slows the
//! leaders whose follower this node is.

use super::Engine;
use crate::limits::{
    BLOCK_BYTES, MEMTABLE_FULL_FACTOR, RECORD_BYTES_SOFT, THROTTLE_PAUSE_MAX, THROTTLED_RATE, THROTTLED_RUNS,
};
use crate::locks::lock;
use multiraft::Room;
use std::sync::atomic::Ordering;
use std::time::Duration;

impl Engine {
    /// What one worker may still take; each has an equal share, as all may take theirs at once.
    pub(crate) fn room(&self) -> Room {
        let share = self.options.workers as u64;
        let (space, disk_bytes) = self.disk_room();
        let memory =
            (MEMTABLE_FULL_FACTOR * self.options.memtable_bytes).saturating_sub(self.memtable_bytes());
        let memory = if self.run_pressure() < 1.0 { memory } else { 0 };
        Room {
            log_bytes: self.log_room() / share,
            // The disk limits a turn, but only `space` refuses for lack of it.
            memory_bytes: disk_bytes.map_or(0, |bytes| (memory / share).min((bytes / 2 / share).max(1))),
            space,
        }
    }

    /// Returns how far merges are behind: 0 if they keep up, and 1 if writes must be refused.
    fn run_pressure(&self) -> f64 {
        // Deletes must go on even if no merge fits, and without threads nothing promises a merge.
        if !self.has_threads.load(Ordering::Relaxed) || !self.is_space_ample() {
            return 0.0;
        }
        self.runs.shape().runs_max.saturating_sub(THROTTLED_RUNS) as f64 / THROTTLED_RUNS as f64
    }

    /// Returns how long the log should pause after it has written `bytes`.
    pub(crate) fn throttle_pause(&self, bytes: u64) -> Duration {
        let limit = self.options.memtable_bytes.max(1);
        let excess = self
            .memtable_bytes()
            .saturating_sub((MEMTABLE_FULL_FACTOR - 1) * limit);
        let pressure = (excess as f64 / limit as f64).max(self.run_pressure()).min(0.999);
        let seconds = bytes as f64 / THROTTLED_RATE * pressure / (1.0 - pressure);
        Duration::from_secs_f64(seconds).min(THROTTLE_PAUSE_MAX)
    }

    fn log_room(&self) -> u64 {
        let queued = lock(&self.log.queue).ring_bytes();
        self.less_padding(self.ring_room().saturating_sub(queued))
    }

    /// What entries may take of so many bytes: records are padded to whole blocks. Two records that follow each other
    /// hold more than one of full length would, so there are at most so many of them.
    fn less_padding(&self, bytes: u64) -> u64 {
        let full = (self.record_bytes_max() as u64).min(RECORD_BYTES_SOFT as u64);
        bytes.saturating_sub((2 * bytes / full + 2) * BLOCK_BYTES)
    }

    /// True when the next appends may find no room, so that a checkpoint must release some whatever was written since
    /// the last one.
    pub(crate) fn is_ring_crowded(&self) -> bool {
        self.ring_room() < lock(&self.log.ring).ring.reserve()
    }

    fn ring_room(&self) -> u64 {
        lock(&self.log.ring).ring.room(self.record_bytes_max() as u64)
    }
}
