//! Runs disk reads for the workers on a pool of threads, so that a worker never waits for the disk.
//!
//! Such a read is called a *load*. A load only fills the cache, and the worker then repeats its read. No
//! result depends on the pool.
//!
//! The number of active threads follows the average duration of a load. Pages that the system has cached cost
//! only CPU time, which more threads would take from the workers. A slow disk needs many reads in flight.

use super::Engine;
use crate::database::file::READS_SCATTERED;
use crate::database::tables::StorageFailure;
use crate::limits::LOAD_THREADS;
use crate::locks::lock;
use crate::runs::{Access, Cursor, Depth};
use crate::seeded::{self, RunBug};
use crate::state::loads::{Load, Loads};
use multiraft::{Completion, LoadId};
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};
use std::time::Instant;

/// The smoothing factor for the average duration of a load. A new measurement has a weight of
/// `1 / AVERAGE_OVER`.
const AVERAGE_OVER: u32 = 16;

impl Engine {
    /// Queues a background read (a load) for `worker`, and returns its ID at once.
    pub(crate) fn request_load(&self, worker: usize, load: Load) -> LoadId {
        let mut loads = lock(&self.loads);
        loads.last.0 += 1;
        let id = loads.last;
        loads.waiting.push_back((id, load));
        loads.workers[worker].last = id;
        self.wake_loader(loads);
        id
    }

    fn wake_loader(&self, mut loads: std::sync::MutexGuard<'_, Loads>) {
        let wakes = loads.add_thread();
        drop(loads);
        if wakes {
            self.load_work.notify_one();
        }
    }

    /// Returns the highest ID up to which all background reads (loads) have completed, and records that
    /// `worker` has seen it. See [`WorkerState::loaded`](crate::WorkerState::loaded).
    pub(crate) fn loaded(&self, worker: usize) -> LoadId {
        let mut loads = lock(&self.loads);
        let ended = loads.ended();
        loads.workers[worker].seen = ended;
        loads.workers[worker].is_woken = false;
        ended
    }

    /// Runs the oldest queued background read (load). Returns `false` if there is none.
    pub(crate) fn load_once(&self) -> bool {
        let mut loads = lock(&self.loads);
        let Some((id, load)) = loads.waiting.pop_front() else {
            return false;
        };
        loads.running.insert(id);
        self.wake_loader(loads);
        let began = Instant::now();
        READS_SCATTERED.set(matches!(load, Load::Key { .. }));
        // Ignore errors, because the worker repeats the read and reports any damage then.
        let _ = self.load(load);
        READS_SCATTERED.set(false);
        self.counters.loads.fetch_add(1, Ordering::Relaxed);
        let mut loads = lock(&self.loads);
        loads.running.remove(&id);
        loads.average = (loads.average * (AVERAGE_OVER - 1) + began.elapsed()) / AVERAGE_OVER;
        let ended = loads.ended();
        let mut woken = Vec::new();
        for (worker, client) in loads.workers.iter_mut().enumerate() {
            if client.seen < client.last.min(ended) && !client.is_woken {
                client.is_woken = true;
                woken.push(worker);
            }
        }
        drop(loads);
        for worker in woken {
            self.complete(worker, Completion::Checkpointed { rows: Vec::new() });
        }
        true
    }

    fn load(&self, load: Load) -> Result<(), StorageFailure> {
        let version = Arc::clone(&self.runs.view()?.version);
        match load {
            Load::Key { key, depth } => drop(self.runs.get(&version, &key, depth, Access::Blocking)?),
            Load::Scan {
                range,
                direction,
                depth,
                bytes,
            } => {
                let mut cursor = Cursor::new(&version, range, direction, Access::Blocking);
                let mut large = 0;
                let mut is_first = true;
                while cursor.advance(&self.runs)? && !self.is_stopping() {
                    // The load ends after a step, because the scan may have missed the step past a large value that a
                    // memtable hides. It does not read the next value, which could evict the one that the scan needs.
                    if !is_first && cursor.passed_bytes + large >= bytes {
                        break;
                    }
                    if depth == Depth::Whole && matches!(cursor.value(), crate::runs::Value::Large(_)) {
                        large += cursor
                            .read(&self.runs, depth)?
                            .map_or(0, |value| value.length as u64);
                    }
                    if seeded::is_on(RunBug::LoadEndsAtFirstRow) && large >= bytes {
                        break;
                    }
                    is_first = false;
                }
            }
        }
        Ok(())
    }

    /// Runs the first thread of the read pool. This thread starts the others when the first read is queued.
    pub(crate) fn load_until_stopped(&self) {
        if !self.wait_for_load() {
            return;
        }
        std::thread::scope(|scope| {
            for _ in 1..LOAD_THREADS {
                let thread = std::thread::Builder::new().name("read".to_owned());
                let started = thread.spawn_scoped(scope, || self.contain(|| self.serve_loads()));
                // Ignore a failure to start a thread. With fewer threads, reads from a slow disk only take
                // longer.
                drop(started);
            }
            // Each thread contains its own panic, because the scope would pass it on only after all the other
            // threads have exited.
            self.contain(|| {
                self.work_off_loads();
                self.serve_loads();
            });
        });
    }

    fn serve_loads(&self) {
        while self.wait_for_load() {
            self.work_off_loads();
        }
    }

    /// Sleeps until the pool needs this thread. Returns `false` if the store is stopping.
    fn wait_for_load(&self) -> bool {
        let is_idle = |loads: &mut Loads| loads.wakeups == 0 && !self.is_stopping();
        let mut loads = self
            .load_work
            .wait_while(lock(&self.loads), is_idle)
            .unwrap_or_else(PoisonError::into_inner);
        loads.wakeups = loads.wakeups.saturating_sub(1);
        !self.is_stopping()
    }

    fn work_off_loads(&self) {
        while !self.is_stopping() {
            self.load_once();
            let mut loads = lock(&self.loads);
            if loads.waiting.is_empty() || loads.awake > loads.threads_wanted() {
                loads.awake -= 1;
                return;
            }
        }
    }
}
