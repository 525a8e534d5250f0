//! The queue of loads, which are reads that a pool of threads makes for a worker. `engine/read_pool.rs` runs
//! them.
//!
//! Loads start in order, but complete in any order. A worker learns of them in two ways: the ID up to which all
//! loads have completed, and a list of its own loads that have completed beyond that ID. A worker that ignores the
//! list only waits longer.
//!
//! Callers read the clock before they lock the queue, which all workers and all threads of the pool share.

use super::cold_keys::KeyLoad;
use crate::runs::{Depth, Direction, KeyRange};
use multiraft::LoadId;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::{Duration, Instant};

/// The read pool keeps one thread active for each multiple of this time in the duration of a read. For example,
/// reads that take 300 µs get ten threads.
const TIME_PER_THREAD: Duration = Duration::from_micros(30);

/// The duration of a load that the pool assumes until it has measured some. It is that of a network disk.
const FIRST_AVERAGE: Duration = Duration::from_millis(1);

/// The smoothing factor for the average duration of a load. A new measurement has a weight of
/// `1 / AVERAGE_OVER`.
const AVERAGE_OVER: u32 = 16;

/// The period for which the pool keeps the threads that it has needed at once. A surplus thread exits after one or
/// two such periods.
pub(crate) const IDLE_PERIOD: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(crate) enum Load {
    Key(KeyLoad),
    /// A read of about `bytes` of rows from one end of `range`.
    Scan {
        range: KeyRange,
        direction: Direction,
        depth: Depth,
        bytes: u64,
    },
    /// A read of the first row of a scan in one run, which is given by its position in the partition.
    Seek {
        range: KeyRange,
        direction: Direction,
        run: usize,
    },
}

/// The queued and running background reads (loads) of all workers.
#[derive(Debug)]
pub(crate) struct Loads {
    pub(crate) waiting: VecDeque<(LoadId, Load)>,
    /// The running loads, each with the time at which it started.
    running: BTreeMap<LoadId, Instant>,
    /// The loads that wait or run, and the joins that wait for them.
    open: BTreeMap<LoadId, OpenLoad>,
    last: LoadId,
    /// The number of threads that the pool has, and its limit.
    threads: usize,
    threads_max: usize,
    /// The start of the current `IDLE_PERIOD`.
    period_began: Instant,
    /// The most threads that were awake at once in the current period, and in the previous one.
    peak: usize,
    previous_peak: usize,
    /// The number of pool threads that are awake or have been notified.
    pub(crate) awake: usize,
    /// The number of wake-up notifications that no thread has consumed yet.
    pub(crate) wakeups: usize,
    average: Duration,
    workers: Vec<Client>,
}

/// A load that has not completed. A *join* is a load that reads nothing, and completes with the last of its parts.
#[derive(Debug)]
struct OpenLoad {
    worker: usize,
    /// The number of open parts, if this load is a join.
    parts: usize,
    /// The joins of which this load is a part.
    joins: Vec<LoadId>,
}

/// The state that the read pool keeps for one worker.
#[derive(Clone, Debug, Default)]
struct Client {
    /// The ID of the worker's newest load.
    last: LoadId,
    /// The highest ID up to which all loads had completed when the worker last checked.
    seen: LoadId,
    /// The worker's loads that have completed before an older one, and that the worker has not taken yet.
    ahead: BTreeSet<LoadId>,
    /// Whether the worker has been woken since it last checked for completed loads.
    is_woken: bool,
}

impl Loads {
    pub(crate) fn new(workers: usize, threads_max: usize) -> Loads {
        Loads {
            waiting: VecDeque::new(),
            running: BTreeMap::new(),
            open: BTreeMap::new(),
            last: LoadId(0),
            threads: 1,
            threads_max,
            period_began: Instant::now(),
            peak: 0,
            previous_peak: 0,
            awake: 0,
            wakeups: 0,
            average: FIRST_AVERAGE,
            workers: vec![Client::default(); workers],
        }
    }

    pub(crate) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// Queues `load` for `worker`, and returns its ID.
    pub(crate) fn push(&mut self, worker: usize, load: Load) -> LoadId {
        let id = self.next_id(worker);
        self.add_open(id, worker, 0);
        self.waiting.push_back((id, load));
        id
    }

    /// Returns the ID of a new load of `worker` that completes once all `parts` have completed.
    pub(crate) fn join(&mut self, worker: usize, parts: &[LoadId]) -> LoadId {
        let id = self.next_id(worker);
        let mut open_parts = 0;
        for part in parts {
            if let Some(part) = self.open.get_mut(part) {
                part.joins.push(id);
                open_parts += 1;
            }
        }
        self.add_open(id, worker, open_parts);
        if open_parts == 0 {
            // The worker needs no wake-up, because it checks its loads before it sleeps.
            self.close(id);
        }
        id
    }

    fn next_id(&mut self, worker: usize) -> LoadId {
        self.last.0 += 1;
        self.workers[worker].last = self.last;
        self.last
    }

    fn add_open(&mut self, id: LoadId, worker: usize, parts: usize) {
        let joins = Vec::new();
        self.open.insert(id, OpenLoad { worker, parts, joins });
    }

    /// Marks the oldest queued load as running, and returns it with its ID and its worker.
    pub(crate) fn start(&mut self, now: Instant) -> Option<(LoadId, usize, Load)> {
        let (id, load) = self.waiting.pop_front()?;
        self.running.insert(id, now);
        Some((id, self.open[&id].worker, load))
    }

    /// Records that the running load `id` has completed. Returns the workers that the caller must wake.
    pub(crate) fn finish(&mut self, id: LoadId, now: Instant) -> Vec<usize> {
        let began = self.running.remove(&id).expect("the load was started");
        self.average = (self.average * (AVERAGE_OVER - 1) + now.duration_since(began)) / AVERAGE_OVER;
        let owner = self.close(id);
        let ended = self.ended();
        let mut woken = Vec::new();
        for (worker, client) in self.workers.iter_mut().enumerate() {
            while client.ahead.first().is_some_and(|load| *load <= ended) {
                client.ahead.pop_first();
            }
            let has_news = worker == owner || client.seen < client.last.min(ended);
            if has_news && !client.is_woken {
                client.is_woken = true;
                woken.push(worker);
            }
        }
        woken
    }

    /// Completes the open load `id`, and the joins whose last part it is. Returns the load's worker.
    fn close(&mut self, id: LoadId) -> usize {
        let load = self.open.remove(&id).expect("a load completes once");
        if id > self.ended() {
            self.workers[load.worker].ahead.insert(id);
        }
        for join in load.joins {
            let open = self.open.get_mut(&join).expect("a join outlasts its parts");
            open.parts -= 1;
            if open.parts == 0 {
                self.close(join);
            }
        }
        load.worker
    }

    /// Returns the highest load ID up to which all loads have completed.
    fn ended(&self) -> LoadId {
        let oldest = self.open.first_key_value();
        oldest.map_or(self.last, |(oldest, _)| LoadId(oldest.0 - 1))
    }

    /// Returns the highest ID up to which all loads have completed, and lets the next completion wake `worker`.
    pub(crate) fn check(&mut self, worker: usize) -> LoadId {
        let ended = self.ended();
        let client = &mut self.workers[worker];
        client.seen = ended;
        client.is_woken = false;
        ended
    }

    /// Removes and returns the loads of `worker` that have completed before an older one.
    pub(crate) fn take_ahead(&mut self, worker: usize) -> Vec<LoadId> {
        Vec::from_iter(std::mem::take(&mut self.workers[worker].ahead))
    }

    /// Returns the number of threads that should be awake. A running load counts as soon as it has become slow,
    /// because a few such loads would otherwise occupy all threads of a disk that is usually fast.
    pub(crate) fn threads_wanted(&self, now: Instant) -> usize {
        let oldest = self.running.first_key_value();
        let running = oldest.map_or(Duration::ZERO, |(_, began)| now.duration_since(*began));
        let threads = self.average.max(running).as_micros() / TIME_PER_THREAD.as_micros();
        (threads as usize).clamp(2, self.threads_max)
    }

    /// Returns `true` if the queued reads need one more thread of the read pool, which the caller must then
    /// wake.
    pub(crate) fn add_thread(&mut self, now: Instant) -> bool {
        // A thread that is awake but has no load is about to take one, so no other thread is needed.
        let is_needed = !self.waiting.is_empty()
            && self.awake <= self.running.len()
            && self.awake < self.threads_wanted(now);
        self.awake += usize::from(is_needed);
        self.wakeups += usize::from(is_needed);
        self.peak = self.peak.max(self.awake);
        is_needed
    }

    /// Returns `true` if no thread is left for the next wake-up, so that the caller must start one.
    pub(crate) fn add_spare_thread(&mut self) -> bool {
        let is_needed = self.threads <= self.awake && self.threads < self.threads_max;
        self.threads += usize::from(is_needed);
        is_needed
    }

    /// Records that the thread which `add_spare_thread` has counted could not be started.
    pub(crate) fn cancel_spare_thread(&mut self) {
        self.threads -= 1;
    }

    /// Returns `true` if the calling thread, which is idle, must exit. The pool keeps one thread more than it has
    /// recently needed. A thread's own idle time would not do, because a few loads wake all threads in turn.
    pub(crate) fn remove_idle_thread(&mut self, now: Instant) -> bool {
        if now.duration_since(self.period_began) >= IDLE_PERIOD {
            self.period_began = now;
            self.previous_peak = self.peak;
            self.peak = self.awake;
        }
        let is_surplus = self.threads > self.peak.max(self.previous_peak) + 1;
        self.threads -= usize::from(is_surplus);
        is_surplus
    }
}

#[test]
fn the_pool_grows_to_its_limit_and_shrinks_to_one_thread() {
    let mut loads = Loads::new(1, 8);
    let began = loads.period_began;
    let mut running = Vec::new();
    for run in 0..20 {
        let load = Load::Seek {
            range: KeyRange::default(),
            direction: Direction::Forward,
            run,
        };
        loads.push(0, load);
        if loads.add_thread(began) {
            loads.add_spare_thread();
            running.push(loads.start(began).unwrap().0);
        }
    }
    assert_eq!(loads.threads, 8);
    for id in running {
        loads.finish(id, began);
        loads.awake -= 1;
    }
    let exits = [0, 1, 2].map(|periods| {
        let now = began + IDLE_PERIOD * periods;
        (0..8).filter(|_| loads.remove_idle_thread(now)).count()
    });
    assert_eq!(exits, [0, 0, 7]);
}
