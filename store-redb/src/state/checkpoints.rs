//! Tracks the checkpoint in progress, and whether another checkpoint must follow it.
//!
//! A checkpoint starts with a *cut*, in which each worker freezes its memtable. Once all workers have done
//! so, `engine/checkpoint.rs` writes the checkpoint.

use multiraft::{CutId, GroupId, GroupRow};
use parking_lot::{Condvar, Mutex};
use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::time::Instant;

/// The checkpoint state that the workers and the checkpoint thread share.
#[derive(Debug)]
pub(crate) struct Checkpoints {
    pub(crate) cuts: Mutex<Cuts>,
    /// Notified when all workers have frozen their memtables, or when the store stops.
    pub(crate) cut_ready: Condvar,
    /// The number of bytes written to the log since the last cut. The cut of a lazy checkpoint counts only
    /// while that checkpoint runs.
    pub(crate) log_bytes_since_cut: AtomicU64,
    /// The number of entries in `log_bytes_since_cut`, without those from before the start of the store.
    pub(crate) entries_since_cut: AtomicU64,
    /// The memory in bytes that a start after a crash would spend on the entries in `entries_since_cut`.
    pub(crate) entry_memory_since_cut: AtomicU64,
    /// The moment of the last cut, or of the start of the store. No other lock is taken while this one is held.
    pub(crate) last_cut: Mutex<CutMoment>,
}

/// A time, and the number of blocks that had been read by then, whether they were cached or not.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CutMoment {
    pub(crate) at: Instant,
    pub(crate) block_reads: u64,
    /// The number of keys that had been written since then when they were last sampled (`engine/replay_limit.rs`).
    pub(crate) sampled_writes: u64,
}

impl CutMoment {
    pub(crate) fn now(block_reads: u64) -> CutMoment {
        let at = Instant::now();
        CutMoment {
            at,
            block_reads,
            sampled_writes: 0,
        }
    }
}

impl Checkpoints {
    /// Returns the initial state for a store that opens with `log_bytes` of its ring in use.
    pub(crate) fn new(log_bytes: u64) -> Checkpoints {
        Checkpoints {
            cuts: Mutex::new(Cuts::default()),
            cut_ready: Condvar::new(),
            log_bytes_since_cut: AtomicU64::new(log_bytes),
            entries_since_cut: AtomicU64::new(0),
            entry_memory_since_cut: AtomicU64::new(0),
            last_cut: Mutex::new(CutMoment::now(0)),
        }
    }
}

/// The state of the current cut, which is the step of a checkpoint in which the workers freeze their
/// memtables.
#[derive(Debug, Default)]
pub(crate) struct Cuts {
    /// The ID of the newest cut, which identifies the checkpoint for which the workers freeze their
    /// memtables.
    pub(crate) id: CutId,
    pub(crate) state: CutState,
    /// Whether another checkpoint was requested while this one was running, for example by a thread that
    /// waits for space in the ring.
    pub(crate) again: bool,
    /// Whether a caller has asked for the current checkpoint, which must then be durable.
    pub(crate) is_requested: bool,
    /// The value that `Checkpoints::log_bytes_since_cut` had just before the current cut.
    pub(crate) log_bytes: u64,
    /// The value that `Checkpoints::entries_since_cut` had just before the current cut.
    pub(crate) entries: u64,
    /// The value that `Checkpoints::entry_memory_since_cut` had just before the current cut.
    pub(crate) entry_memory: u64,
    pub(crate) lazy: LazyCheckpoints,
    /// The cost of a durable commit that a test assumes, so that a small store writes lazy checkpoints.
    pub(crate) simulated_commit_bytes: u64,
}

/// The checkpoints since the last durable one. See `engine/lazy_checkpoint.rs`.
#[derive(Debug, Default)]
pub(crate) struct LazyCheckpoints {
    /// The time of the first lazy checkpoint, or `None` if the last checkpoint was durable.
    pub(crate) since: Option<Instant>,
    /// The size of the memtables that the lazy checkpoints have flushed.
    pub(crate) bytes: u64,
    /// The newest row of each group, with the worker to notify when it is durable.
    pub(crate) rows: BTreeMap<GroupId, (usize, GroupRow)>,
}

#[derive(Debug, Default)]
pub(crate) enum CutState {
    #[default]
    Idle,
    /// The workers are freezing their memtables. Holds the group rows of each worker that has done so.
    Wanted(Vec<Option<Vec<GroupRow>>>),
    /// All workers have frozen their memtables, and the checkpoint is being written to redb.
    Running,
}

impl Cuts {
    /// Starts a cut as `begin` does, but remembers the request if a checkpoint is running.
    ///
    /// The running checkpoint may already have read the log index, in which case it frees nothing that was
    /// written since. The request must not be lost, because the caller may be the only thread that is not
    /// blocked.
    pub(crate) fn want(&mut self, workers: usize) -> bool {
        self.is_requested = true;
        self.again |= matches!(self.state, CutState::Running);
        self.begin(workers)
    }

    /// Records that the running checkpoint has ended. Returns `true` if this starts another cut that was
    /// requested in the meantime.
    pub(crate) fn finish(&mut self, workers: usize) -> bool {
        self.state = CutState::Idle;
        self.is_requested = self.again;
        if !self.again {
            return false;
        }
        self.again = false;
        self.begin(workers)
    }

    /// Starts a new cut. Returns `false` if a cut or its checkpoint is already in progress.
    pub(crate) fn begin(&mut self, workers: usize) -> bool {
        if !matches!(self.state, CutState::Idle) {
            return false;
        }
        self.id.0 += 1;
        self.state = CutState::Wanted((0..workers).map(|_| None).collect());
        true
    }

    /// Returns `true` if the checkpoint of `cut` has been written.
    pub(crate) fn has_finished(&self, cut: CutId) -> bool {
        self.id.0 > cut.0 || self.id == cut && matches!(self.state, CutState::Idle)
    }

    pub(crate) fn is_ready(&self) -> bool {
        matches!(&self.state, CutState::Wanted(rows) if rows.iter().all(Option::is_some))
    }

    pub(crate) fn take_ready(&mut self) -> Option<Vec<Vec<GroupRow>>> {
        if !self.is_ready() {
            return None;
        }
        match std::mem::replace(&mut self.state, CutState::Running) {
            CutState::Wanted(rows) => Some(rows.into_iter().flatten().collect()),
            CutState::Idle | CutState::Running => unreachable!("is_ready saw Wanted"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A checkpoint that is requested while another one is running must start afterwards. If the request were
    /// lost, the store would deadlock. The log thread waits for space in the ring and the workers wait for
    /// the log thread, so no thread would request a checkpoint again.
    #[test]
    fn a_cut_wanted_while_one_is_running_begins_after_it() {
        let mut cuts = Cuts::default();
        assert!(cuts.want(1), "idle: begins at once");
        assert!(
            !cuts.want(1),
            "it has not looked at the log yet: the same one will do"
        );
        let CutState::Wanted(rows) = &mut cuts.state else {
            panic!("a cut is wanted")
        };
        rows[0] = Some(Vec::new());
        assert!(cuts.take_ready().is_some());
        assert!(!cuts.want(1), "running");
        assert!(cuts.finish(1), "the wish was kept");
        assert_eq!(cuts.id, CutId(2));
        assert!(cuts.has_finished(CutId(1)) && !cuts.has_finished(CutId(2)));
        let CutState::Wanted(rows) = &mut cuts.state else {
            panic!("a cut is wanted")
        };
        rows[0] = Some(Vec::new());
        assert!(cuts.take_ready().is_some());
        assert!(!cuts.finish(1), "and granted once");
        assert!(cuts.has_finished(CutId(2)));
    }
}
