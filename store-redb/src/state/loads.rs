//! The queue of loads, which are reads that a pool of threads makes for a worker. `engine/read_pool.rs` runs
//! them.

use crate::limits::LOAD_THREADS;
use crate::runs::{Depth, Direction, KeyRange};
use multiraft::LoadId;
use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

/// The read pool keeps one thread active for each multiple of this time in the average duration of a read.
/// For example, reads that take 300 µs get ten threads.
const TIME_PER_THREAD: Duration = Duration::from_micros(30);

#[derive(Debug)]
pub(crate) enum Load {
    Key {
        key: Vec<u8>,
        depth: Depth,
    },
    /// A read of about `bytes` of rows from one end of `range`.
    Scan {
        range: KeyRange,
        direction: Direction,
        depth: Depth,
        bytes: u64,
    },
}

/// The queued and running background reads (loads) of all workers.
#[derive(Debug)]
pub(crate) struct Loads {
    pub(crate) waiting: VecDeque<(LoadId, Load)>,
    pub(crate) running: BTreeSet<LoadId>,
    pub(crate) last: LoadId,
    /// The number of pool threads that are awake or have been notified.
    pub(crate) awake: usize,
    /// The number of wake-up notifications that no thread has consumed yet.
    pub(crate) wakeups: usize,
    pub(crate) average: Duration,
    pub(crate) workers: Vec<Client>,
}

/// The state that the read pool keeps for one worker.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Client {
    /// The ID of the newest background read (load) that the worker has queued.
    pub(crate) last: LoadId,
    /// The highest ID up to which all background reads (loads) had completed when the worker last checked.
    pub(crate) seen: LoadId,
    /// Whether the worker has been woken since it last checked for completed loads.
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

    /// Returns the highest load ID up to which all loads have completed.
    pub(crate) fn ended(&self) -> LoadId {
        let oldest = self.running.first().or(self.waiting.front().map(|(id, _)| id));
        oldest.map_or(self.last, |oldest| LoadId(oldest.0 - 1))
    }

    pub(crate) fn threads_wanted(&self) -> usize {
        ((self.average.as_micros() / TIME_PER_THREAD.as_micros()) as usize).clamp(2, LOAD_THREADS)
    }

    /// Returns `true` if the queued reads need one more thread of the read pool, which the caller must then
    /// wake.
    pub(crate) fn add_thread(&mut self) -> bool {
        // A thread that is awake but has no load is about to take one, so no other thread is needed.
        let is_needed = !self.waiting.is_empty()
            && self.awake <= self.running.len()
            && self.awake < self.threads_wanted();
        self.awake += usize::from(is_needed);
        self.wakeups += usize::from(is_needed);
        is_needed
    }
}
