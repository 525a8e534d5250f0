//! Tracks the checkpoint in progress: which workers have frozen their memtables, and whether another
//! checkpoint must follow. `engine/checkpoint.rs` writes the checkpoint.

use multiraft::{CutId, GroupRow};
use std::sync::atomic::AtomicU64;
use std::sync::{Condvar, Mutex};

/// The checkpoint state that the workers and the checkpoint thread share.
#[derive(Debug)]
pub(crate) struct Checkpoints {
    pub(crate) cuts: Mutex<Cuts>,
    /// Every worker froze, or the store stops.
    pub(crate) cut_ready: Condvar,
    /// Log bytes since the last checkpoint looked at the log.
    pub(crate) log_bytes_since_cut: AtomicU64,
}

impl Checkpoints {
    /// Returns the state at a start, when `log_bytes` of the ring are in use.
    pub(crate) fn new(log_bytes: u64) -> Checkpoints {
        Checkpoints {
            cuts: Mutex::new(Cuts::default()),
            cut_ready: Condvar::new(),
            log_bytes_since_cut: AtomicU64::new(log_bytes),
        }
    }
}

/// The cut under way.
#[derive(Debug, Default)]
pub(crate) struct Cuts {
    /// The newest cut.
    pub(crate) id: CutId,
    pub(crate) state: CutState,
    /// Somebody who waits for room wants another one as soon as the running one is done.
    pub(crate) again: bool,
}

#[derive(Debug, Default)]
pub(crate) enum CutState {
    #[default]
    Idle,
    /// Workers freeze; each one's rows once it did.
    Wanted(Vec<Option<Vec<GroupRow>>>),
    /// All froze; redb is being written.
    Running,
}

impl Cuts {
    /// As `begin`. A cut that is running may have looked at the log already and free nothing of what was written
    /// since, so a wish that arrives meanwhile is kept: whoever wishes may be the only one still awake.
    pub(crate) fn want(&mut self, workers: usize) -> bool {
        self.again |= matches!(self.state, CutState::Running);
        self.begin(workers)
    }

    /// The running cut is durable. True: another one begins.
    pub(crate) fn finish(&mut self, workers: usize) -> bool {
        self.state = CutState::Idle;
        std::mem::take(&mut self.again) && self.begin(workers)
    }

    /// False: one is under way.
    pub(crate) fn begin(&mut self, workers: usize) -> bool {
        if !matches!(self.state, CutState::Idle) {
            return false;
        }
        self.id.0 += 1;
        self.state = CutState::Wanted((0..workers).map(|_| None).collect());
        true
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

    /// The committer waits for room, the workers wait for the committer: nobody would ask again.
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
        let CutState::Wanted(rows) = &mut cuts.state else {
            panic!("a cut is wanted")
        };
        rows[0] = Some(Vec::new());
        assert!(cuts.take_ready().is_some());
        assert!(!cuts.finish(1), "and granted once");
    }
}
