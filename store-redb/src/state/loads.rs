//! The queue of loads, which are reads that a pool of threads makes for a worker. `engine/read_pool.rs` runs
//! them.

use crate::limits::LOAD_THREADS;
use crate::runs::{Depth, Direction, KeyRange};
use multiraft::LoadId;
use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

/// One more thread works for each such time that a load takes on average.
const TIME_PER_THREAD: Duration = Duration::from_micros(30);

#[derive(Debug)]
pub(crate) enum Load {
    Key {
        key: Vec<u8>,
        depth: Depth,
    },
    /// About `bytes` of rows from one end of `range`.
    Scan {
        range: KeyRange,
        direction: Direction,
        depth: Depth,
        bytes: u64,
    },
}

/// The loads of all workers.
#[derive(Debug)]
pub(crate) struct Loads {
    pub(crate) waiting: VecDeque<(LoadId, Load)>,
    pub(crate) running: BTreeSet<LoadId>,
    pub(crate) last: LoadId,
    /// The threads that are not asleep, or that have been told to wake.
    pub(crate) awake: usize,
    /// The wake-ups that no thread has taken yet.
    pub(crate) wakeups: usize,
    pub(crate) average: Duration,
    pub(crate) workers: Vec<Client>,
}

/// A worker as the pool sees it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Client {
    /// Its newest load.
    pub(crate) last: LoadId,
    /// The value of `Loads::ended` that it saw last.
    pub(crate) seen: LoadId,
    /// Whether it was woken since it last looked.
    pub(crate) is_woken: bool,
}

impl Loads {
    pub(crate) fn new(workers: usize) -> Loads {
        Loads {
            waiting: VecDeque::new(),
            running: BTreeSet::new(),
            last: LoadId(0),
            awake: 0,
            wakeups: 0,
            average: Duration::ZERO,
            workers: vec![Client::default(); workers],
        }
    }

    pub(crate) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// Returns the newest load that has ended together with all older ones.
    pub(crate) fn ended(&self) -> LoadId {
        let oldest = self.running.first().or(self.waiting.front().map(|(id, _)| id));
        oldest.map_or(self.last, |oldest| LoadId(oldest.0 - 1))
    }

    pub(crate) fn threads_wanted(&self) -> usize {
        ((self.average.as_micros() / TIME_PER_THREAD.as_micros()) as usize).clamp(2, LOAD_THREADS)
    }

    /// Returns `true` if the caller must wake one more thread.
    pub(crate) fn add_thread(&mut self) -> bool {
        // A thread that is awake without a load is about to take one.
        let is_needed = !self.waiting.is_empty()
            && self.awake <= self.running.len()
            && self.awake < self.threads_wanted();
        self.awake += usize::from(is_needed);
        self.wakeups += usize::from(is_needed);
        is_needed
    }
}
