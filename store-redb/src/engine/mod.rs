//! The state that all threads of an open store share, and the steps that those threads run.
//!
//! [`Engine`] owns the two files and the data structures of `log/`, `state/` and `runs/`, which do not depend
//! on it. The files in this folder add the methods that need several of those parts. This file constructs the
//! engine and stops its threads.
//!
//! * `committer.rs` writes the log, and `fetcher.rs` reads old entries back.
//! * `lifecycle.rs` prepares the log events that create replicas and install snapshots.
//! * `checkpoint.rs` runs checkpoints, and `lazy_checkpoint.rs` decides which of them are durable.
//!   `replay_limit.rs` requests those that keep a start short, and `flush.rs` writes rows from memory as extents.
//! * `merge_thread.rs` schedules background work: merges (`merge.rs`, `merge_batch.rs`), incoming snapshots
//!   (`staging.rs`), and the return of free pages to the file system (`sweep.rs`).
//! * `transaction.rs` serializes the write transactions on the state file.
//! * `read_pool.rs` reads from disk for the workers, and `lookups.rs` passes the lookups of keys to it.
//! * `hot_rows.rs` chooses the stored rows that the workers keep beside their memtables.
//! * `warm_up.rs` reads the filters when the store starts.
//! * `readers.rs` aborts outgoing snapshots and pins.
//! * `backpressure.rs` slows or rejects writes, and `disk_space.rs` keeps the disk from filling up.
//! * `scrubber.rs` verifies checksums in the background.
//! * `failure.rs` exits the process or halts the store after a fatal error.
//! * `counters.rs` and `statistics.rs` provide the figures for metrics.

mod backpressure;
mod checkpoint;
pub(crate) mod committer;
mod counters;
mod disk_space;
mod failure;
mod fetcher;
mod flush;
mod hot_rows;
mod lazy_checkpoint;
mod lifecycle;
pub(crate) mod lookups;
mod merge;
mod merge_batch;
mod merge_thread;
mod read_pool;
mod readers;
mod replay_limit;
pub(crate) mod scrubber;
mod staging;
pub(crate) mod statistics;
mod sweep;
pub(crate) mod transaction;
mod warm_up;

use crate::database::file::StateFile;
use crate::database::reading::ReadHolds;
use crate::disk::guard::Guard;
use crate::format::header::IdentityRow;
use crate::format::slot::Slot;
use crate::log::Log;
use crate::log::file::LogFile;
use crate::log::index::LogIndex;
use crate::log::ring::Ring;
use crate::options::Options;
use crate::runs::Runs;
use crate::scrub::Scrub;
use crate::state::Snapshots;
use crate::state::checkpoints::Checkpoints;
use crate::state::cold_keys::ColdKeys;
use crate::state::loads::Loads;
use crate::state::memtable::totals::Memtables;
use crate::state::memtable::{Size, WorkerMemtables};
use crate::state::merge_work::MergeWork;
use crate::state::space_ledger::SpaceLedger;
use counters::Counters;
use hot_rows::HotPolicy;
use multiraft::parts::{FatalError, FatalHandler};
use multiraft::{Completion, CompletionSink};
use parking_lot::{Condvar, FairMutex, Mutex, MutexGuard, RwLock};
use redb::Database;
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

/// The parts of an open store that all threads share.
///
/// A thread that holds several locks takes them in this order:
///
/// 1. one of `scrub`, `state_writer`, `snapshots.readers`, `checkpoints.cuts` and `space.reported`
/// 2. the locks in `log`, in the order of its fields
/// 3. the memtables of one worker, and never those of two workers at once
/// 4. `database`, or the `cold_keys` of one worker
/// 5. `snapshots.stagings`, `merge_work`, `loads`, `remembered`, `space.hurry`, `scrub_sleep`,
///    `scrub_bookmark`, and the locks in `runs`, `read_holds` and `snapshots.pins`
///
/// The log thread holds `log.writing` while it delivers completions. No other lock is held during a delivery.
pub(crate) struct Engine {
    pub(crate) guard: Arc<Guard>,
    pub(crate) log: Log,
    pub(crate) state: Arc<StateFile>,
    pub(crate) options: Options,
    pub(crate) incarnation: u64,
    /// The scrubber's progress. The lock is held while a slice is scrubbed.
    pub(crate) scrub: Mutex<Scrub>,
    /// The lock with which the scrubber sleeps. It is separate from `scrub`, which is held during disk calls,
    /// so that stopping the store never waits for the disk.
    pub(crate) scrub_sleep: Mutex<()>,
    /// The scrubber's position, if the next durable commit should store it.
    scrub_bookmark: Mutex<Option<Vec<u8>>>,
    /// Wakes the scrubber when the store stops.
    pub(crate) scrub_wake: Condvar,
    /// Held during a transaction that writes to the state file.
    ///
    /// The lock is fair, because the merge thread takes it again at once, and would starve a checkpoint.
    pub(crate) state_writer: FairMutex<()>,
    pub(crate) runs: Runs,
    pub(crate) read_holds: ReadHolds,
    /// The redb database, or `None` once the store is closed.
    pub(crate) database: RwLock<Option<Database>>,
    pub(crate) checkpoints: Checkpoints,
    pub(crate) snapshots: Snapshots,
    memtables: Memtables,
    hot: HotPolicy,
    pub(crate) merge_work: Mutex<MergeWork>,
    /// Signalled when the merge thread may have work, or the store stops.
    pub(crate) merge_wake: Condvar,
    /// The keys that each worker is loading or has just loaded.
    cold_keys: Vec<Mutex<ColdKeys>>,
    pub(crate) loads: Mutex<Loads>,
    /// Signalled when the read pool needs another thread, or the store stops.
    pub(crate) load_work: Condvar,
    /// The number of filters that the start still has to read.
    pub(crate) unread_filters: AtomicU64,
    /// The identity row, as last committed.
    pub(crate) remembered: Mutex<IdentityRow>,
    pub(crate) stopping: AtomicBool,
    /// Whether the background threads run. If not, a caller that waits for background work runs the steps
    /// itself.
    pub(crate) has_threads: AtomicBool,
    pub(crate) sinks: OnceLock<Vec<Arc<dyn CompletionSink>>>,
    /// The receiver of fatal errors. If it is not set, they go to `Options::fatal`.
    handler: OnceLock<FatalHandler>,
    /// The error that halted the store. Only a store with a `handler` can halt.
    halted_by: OnceLock<FatalError>,
    /// Whether a thread has panicked. Another thread may have reported the resulting error of redb first.
    pub(crate) has_panicked: AtomicBool,
    slots: AtomicU32,
    pub(crate) counters: Counters,
    pub(crate) space: SpaceLedger,
}

/// The recovered parts from which an `Engine` is constructed.
pub(crate) struct Parts {
    pub(crate) guard: Arc<Guard>,
    pub(crate) log: LogFile,
    pub(crate) state: Arc<StateFile>,
    pub(crate) database: Database,
    pub(crate) remembered: IdentityRow,
    pub(crate) options: Options,
    pub(crate) index: LogIndex,
    pub(crate) ring: Ring,
    pub(crate) memories: Vec<WorkerMemtables>,
    pub(crate) runs: Runs,
    pub(crate) read_holds: ReadHolds,
    pub(crate) merge_work: MergeWork,
}

impl Engine {
    pub(crate) fn new(parts: Parts) -> Engine {
        let workers = parts.options.workers;
        assert_eq!(parts.memories.len(), workers, "one memory per worker");
        let read_threads_max = parts.options.read_threads_max();
        let used = parts.ring.used();
        let header = parts.log.header();
        let hot = HotPolicy::new(&parts.memories, parts.options.cache_bytes);
        let mut runs = parts.runs;
        runs.set_aside(hot.bytes());
        Engine {
            guard: parts.guard,
            log: Log::new(parts.log, parts.index, parts.ring, workers),
            state: parts.state,
            remembered: Mutex::new(parts.remembered),
            incarnation: header.incarnation,
            scrub: Mutex::default(),
            scrub_sleep: Mutex::default(),
            scrub_bookmark: Mutex::default(),
            scrub_wake: Condvar::new(),
            state_writer: FairMutex::default(),
            runs,
            read_holds: parts.read_holds,
            merge_work: Mutex::new(parts.merge_work),
            merge_wake: Condvar::new(),
            cold_keys: (0..workers).map(|_| Mutex::default()).collect(),
            loads: Mutex::new(Loads::new(workers, read_threads_max)),
            load_work: Condvar::new(),
            unread_filters: AtomicU64::new(0),
            database: RwLock::new(Some(parts.database)),
            checkpoints: Checkpoints::new(used),
            snapshots: Snapshots::default(),
            memtables: Memtables::new(parts.memories),
            hot,
            stopping: AtomicBool::new(false),
            has_threads: AtomicBool::new(false),
            sinks: OnceLock::new(),
            handler: OnceLock::new(),
            halted_by: OnceLock::new(),
            has_panicked: AtomicBool::new(false),
            slots: AtomicU32::new(0),
            counters: Counters::default(),
            space: SpaceLedger::default(),
            options: parts.options,
        }
    }

    /// Locks the memtables of one worker, and returns them after it has moved the deferred rows into them.
    pub(crate) fn memory(&self, worker: usize) -> MutexGuard<'_, WorkerMemtables> {
        let mut memory = self.unsettled_memory(worker);
        memory.settle();
        memory
    }

    /// Locks the memtables of one worker, and leaves the deferred rows beside them. The caller may access rows only
    /// through lookups, writes and scans (`state/memtable/deferred.rs`).
    pub(crate) fn unsettled_memory(&self, worker: usize) -> MutexGuard<'_, WorkerMemtables> {
        self.memtables.workers[worker].lock()
    }

    /// Locks the memtables as `unsettled_memory` does, but without waiting. Returns `None` unless they are released.
    pub(crate) fn try_memory(&self, worker: usize) -> Option<MutexGuard<'_, WorkerMemtables>> {
        self.memtables.workers[worker].try_lock()
    }

    /// Delivers a completion to a worker. The sinks must have been set.
    ///
    /// Reports a fatal error instead if any earlier write to the disk failed, because the code that made that
    /// write may not have seen the error (see `disk/guard.rs`). A halted store delivers nothing.
    pub(crate) fn complete(&self, worker: usize, completion: Completion) {
        if let Err(error) = self.guard.check() {
            return self.report_failure("write to the store", &error);
        }
        let sinks = self
            .sinks
            .get()
            .expect("sinks are given before anything is submitted");
        sinks[worker].complete(completion);
    }

    /// Returns a slot (a key prefix) that has never been used.
    pub(crate) fn new_slot(&self) -> Slot {
        Slot {
            incarnation: self.incarnation,
            counter: self.slots.fetch_add(1, Ordering::Relaxed),
        }
    }

    pub(crate) fn memtable_grew(&self, size: Size) {
        self.memtables.active.add(size);
    }

    pub(crate) fn memtable_shrank(&self, size: Size) {
        self.memtables.active.subtract(size);
    }

    pub(crate) fn memtable_froze(&self, size: Size) {
        self.memtables.active.subtract(size);
        self.memtables.frozen.add(size);
    }

    pub(crate) fn memtable_stored(&self, size: Size) {
        self.memtables.frozen.subtract(size);
    }

    /// Returns the total size of the active memtables.
    pub(crate) fn active_size(&self) -> Size {
        self.memtables.active.get()
    }

    /// Returns the number of bytes in the active memtables.
    pub(crate) fn active_bytes(&self) -> u64 {
        self.memtables.active.get().bytes
    }

    /// Returns the total size of the active and the frozen memtables.
    pub(crate) fn memtable_size(&self) -> Size {
        let mut size = self.memtables.active.get();
        size += self.memtables.frozen.get();
        size
    }

    /// Returns the number of bytes in the active and the frozen memtables.
    pub(crate) fn memtable_bytes(&self) -> u64 {
        self.memtable_size().bytes
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Acquire)
    }

    /// Signals all background threads to exit. Each condition's lock is taken before it is notified, so no
    /// thread can miss the signal. None of those locks is held during a disk call or a fatal error.
    pub(crate) fn stop(&self) {
        self.stopping.store(true, Ordering::Release);
        drop(self.scrub_sleep.lock());
        self.scrub_wake.notify_all();
        drop(self.checkpoints.cuts.lock());
        self.checkpoints.cut_ready.notify_all();
        drop(self.snapshots.stagings.lock());
        self.snapshots.staged.notify_all();
        self.log.wake_all();
        self.wake_upkeep();
        drop(self.loads.lock());
        self.load_work.notify_all();
    }
}

impl fmt::Debug for Engine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Engine")
            .field("incarnation", &self.incarnation)
            .finish_non_exhaustive()
    }
}
