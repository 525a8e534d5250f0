//! What the threads of a store, the workers' parts and its public face (`store.rs`) share, and how a failure ends the process.
//! The steps themselves are in `committer`, `fetcher`, `checkpoint`, `upkeep`, `loads` and `recover`.

use crate::checkpoint::Cuts;
use crate::commit::ReadHolds;
use crate::committer::Queue;
use crate::error::ExitReason;
use crate::fetcher::Fetches;
use crate::group_log::LogIndex;
use crate::guard::Guard;
use crate::header::{Position, Remembered};
use crate::install::Stagings;
use crate::limits::HANG_STEPS;
use crate::loads::Loads;
use crate::log_file::LogFile;
use crate::memory::{Memory, Size};
use crate::options::Options;
use crate::pair::Pair;
use crate::ring::Ring;
use crate::runs::Runs;
use crate::scrub::Scrub;
use crate::slot::Slot;
use crate::snapshot::Readers;
use crate::space::Watch;
use crate::state_file::StateFile;
use crate::tables::Broken;
use crate::upkeep::Upkeep;
use multiraft::{Completion, CompletionSink};
use redb::Database;
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError, RwLock};

/// The ring, and how often room was released in it.
#[derive(Debug)]
pub(crate) struct RingState {
    pub(crate) ring: Ring,
    pub(crate) releases: u64,
    /// Up to here room was given back.
    tail: Position,
}

impl RingState {
    pub(crate) fn new(ring: Ring, tail: Position) -> RingState {
        RingState {
            ring,
            releases: 0,
            tail,
        }
    }

    /// Gives back what lies before `bound`. A checkpoint of a log that stood still has the same bound as the one before
    /// it: when that was the end of a lap, the offset says nothing any more, so it is not given to the ring twice.
    pub(crate) fn release(&mut self, bound: Position) {
        if bound.sequence > self.tail.sequence {
            self.ring.release(bound.offset);
            self.tail = bound;
        }
        self.releases += 1;
    }

    /// Everything before may be overwritten, nothing behind it.
    pub(crate) fn tail(&self) -> Position {
        self.tail
    }
}

/// Plain counters; see `store::Stats`.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub(crate) commits: AtomicU64,
    pub(crate) batches: AtomicU64,
    pub(crate) entries: AtomicU64,
    pub(crate) log_bytes: AtomicU64,
    pub(crate) checkpoints: AtomicU64,
    pub(crate) fetched: AtomicU64,
    pub(crate) spilled: AtomicU64,
    pub(crate) flushed_bytes: AtomicU64,
    pub(crate) merged_bytes: AtomicU64,
    pub(crate) staged_bytes: AtomicU64,
    pub(crate) merges: AtomicU64,
    pub(crate) sweeps: AtomicU64,
    pub(crate) swept_bytes: AtomicU64,
    pub(crate) loads: AtomicU64,
    pub(crate) throttled_micros: AtomicU64,
    pub(crate) scrub_passes: AtomicU64,
    pub(crate) scrub_bytes: AtomicU64,
    pub(crate) scrub_errors: AtomicU64,
    /// When the last pass ended, in seconds since 1970; 0: none did.
    pub(crate) scrub_ended: AtomicU64,
}

/// The shared parts of an open store. Locks are taken in the order of the fields, and never two memories at once;
/// completions are delivered without any lock held.
pub(crate) struct Engine {
    pub(crate) guard: Arc<Guard>,
    pub(crate) log: LogFile,
    pub(crate) state: Arc<StateFile>,
    pub(crate) options: Options,
    pub(crate) incarnation: u64,
    pub(crate) salt: u64,
    /// Held while a slice is scrubbed.
    pub(crate) scrub: Mutex<Scrub>,
    /// The store stops.
    pub(crate) scrub_wake: Condvar,
    /// Held during a transaction that writes to the state file.
    pub(crate) state_writer: Mutex<()>,
    pub(crate) readers: Mutex<Readers>,
    pub(crate) runs: Runs,
    pub(crate) read_holds: ReadHolds,
    /// `None` once closed.
    pub(crate) database: RwLock<Option<Database>>,
    pub(crate) cuts: Mutex<Cuts>,
    /// Every worker froze, or the store stops.
    pub(crate) cut_ready: Condvar,
    pub(crate) stagings: Mutex<Stagings>,
    /// Staged rows became durable, or the store stops.
    pub(crate) staged: Condvar,
    /// Held while a record is taken from the queue, written and acknowledged: records keep their order.
    pub(crate) writing: Mutex<()>,
    pub(crate) queue: Mutex<Queue>,
    /// A batch waits, or the store stops.
    pub(crate) work: Condvar,
    pub(crate) fetches: Mutex<Fetches>,
    /// A fetch may have become possible, or the store stops.
    pub(crate) fetch_work: Condvar,
    pub(crate) index: Mutex<LogIndex>,
    /// Held while a segment is filled.
    pub(crate) filling: Mutex<()>,
    pub(crate) ring: Mutex<RingState>,
    /// Room was released, or the ring wants to grow, or the store stops.
    pub(crate) ring_changed: Condvar,
    memories: Vec<Mutex<Memory>>,
    pub(crate) upkeep: Mutex<Upkeep>,
    /// The merge thread may have work, or the store stops.
    pub(crate) upkeep_wake: Condvar,
    pub(crate) loads: Mutex<Loads>,
    /// Another thread of the pool is wanted, or the store stops.
    pub(crate) load_work: Condvar,
    /// The identity row, as last committed.
    pub(crate) remembered: Mutex<Remembered>,
    /// Batches of each worker acknowledged so far.
    pub(crate) acknowledged: Vec<AtomicU64>,
    pub(crate) stopping: AtomicBool,
    /// The store stops, and waits for no checkpoint that takes long.
    pub(crate) is_hurried: AtomicBool,
    /// False: whoever waits for something takes the steps that bring it.
    pub(crate) has_threads: AtomicBool,
    pub(crate) sinks: OnceLock<Vec<Arc<dyn CompletionSink>>>,
    slots: AtomicU32,
    active: Held,
    frozen: Held,
    /// Log bytes since the last checkpoint looked at the log.
    pub(crate) log_bytes_since_cut: AtomicU64,
    pub(crate) counters: Counters,
    pub(crate) space: Watch,
}

/// What recovery hands to a new engine.
pub(crate) struct Parts {
    pub(crate) pair: Pair,
    pub(crate) options: Options,
    pub(crate) index: LogIndex,
    pub(crate) ring: Ring,
    pub(crate) memories: Vec<Memory>,
    pub(crate) runs: Runs,
    pub(crate) read_holds: ReadHolds,
    pub(crate) upkeep: Upkeep,
}

/// What the memtables of all workers hold.
#[derive(Debug, Default)]
struct Held([AtomicU64; 4]);

impl Held {
    fn get(&self) -> Size {
        let [entries, bytes, key_bytes, tombstones] =
            self.0.each_ref().map(|count| count.load(Ordering::Relaxed));
        Size {
            entries,
            bytes,
            key_bytes,
            tombstones,
        }
    }

    fn change(&self, size: Size, change: impl Fn(&AtomicU64, u64, Ordering) -> u64) {
        let amounts = [size.entries, size.bytes, size.key_bytes, size.tombstones];
        for (count, amount) in self.0.iter().zip(amounts).filter(|(_, amount)| *amount > 0) {
            change(count, amount, Ordering::Relaxed);
        }
    }

    fn add(&self, size: Size) {
        self.change(size, AtomicU64::fetch_add);
    }

    fn subtract(&self, size: Size) {
        self.change(size, AtomicU64::fetch_sub);
    }
}

impl Engine {
    pub(crate) fn new(parts: Parts) -> Engine {
        let workers = parts.options.workers;
        assert_eq!(parts.memories.len(), workers, "one memory per worker");
        let used = parts.ring.used();
        let tail = parts.index.captured;
        let (header, pair) = (parts.pair.log.header(), parts.pair);
        Engine {
            guard: pair.guard,
            log: pair.log,
            state: pair.state,
            remembered: Mutex::new(pair.remembered),
            incarnation: header.incarnation,
            salt: header.salt,
            scrub: Mutex::default(),
            scrub_wake: Condvar::new(),
            state_writer: Mutex::default(),
            readers: Mutex::default(),
            runs: parts.runs,
            read_holds: parts.read_holds,
            upkeep: Mutex::new(parts.upkeep),
            upkeep_wake: Condvar::new(),
            loads: Mutex::new(Loads::new(workers)),
            load_work: Condvar::new(),
            database: RwLock::new(Some(pair.database)),
            cuts: Mutex::new(Cuts::default()),
            cut_ready: Condvar::new(),
            stagings: Mutex::default(),
            staged: Condvar::new(),
            writing: Mutex::default(),
            queue: Mutex::new(Queue::new(workers)),
            work: Condvar::new(),
            fetches: Mutex::default(),
            fetch_work: Condvar::new(),
            index: Mutex::new(parts.index),
            filling: Mutex::default(),
            ring: Mutex::new(RingState::new(parts.ring, tail)),
            ring_changed: Condvar::new(),
            memories: parts.memories.into_iter().map(Mutex::new).collect(),
            acknowledged: (0..workers).map(|_| AtomicU64::new(0)).collect(),
            stopping: AtomicBool::new(false),
            is_hurried: AtomicBool::new(false),
            has_threads: AtomicBool::new(false),
            sinks: OnceLock::new(),
            slots: AtomicU32::new(0),
            active: Held::default(),
            frozen: Held::default(),
            log_bytes_since_cut: AtomicU64::new(used),
            counters: Counters::default(),
            space: Watch::default(),
            options: parts.options,
        }
    }

    /// One worker's memtables.
    pub(crate) fn memory(&self, worker: usize) -> MutexGuard<'_, Memory> {
        lock(&self.memories[worker])
    }

    /// Delivers a completion. Nothing completes before the sinks are known, nor after a change of the disk failed: who made
    /// it may not have been told, see `guard`.
    pub(crate) fn complete(&self, worker: usize, completion: Completion) {
        if let Err(error) = self.guard.check() {
            self.write_failed("write to the store", &error);
        }
        let sinks = self
            .sinks
            .get()
            .expect("sinks are given before anything is submitted");
        sinks[worker].complete(completion);
    }

    /// A slot that no group ever had.
    pub(crate) fn new_slot(&self) -> Slot {
        Slot {
            incarnation: self.incarnation,
            counter: self.slots.fetch_add(1, Ordering::Relaxed),
        }
    }

    pub(crate) fn memtable_grew(&self, size: Size) {
        self.active.add(size);
    }

    pub(crate) fn memtable_froze(&self, size: Size) {
        self.active.subtract(size);
        self.frozen.add(size);
    }

    pub(crate) fn memtable_stored(&self, size: Size) {
        self.frozen.subtract(size);
    }

    /// What active memtables hold.
    pub(crate) fn active_size(&self) -> Size {
        self.active.get()
    }

    /// Bytes in active memtables.
    pub(crate) fn active_bytes(&self) -> u64 {
        self.active.get().bytes
    }

    /// What all memtables hold.
    pub(crate) fn memtable_size(&self) -> Size {
        let mut size = self.active.get();
        size += self.frozen.get();
        size
    }

    /// Bytes in all memtables.
    pub(crate) fn memtable_bytes(&self) -> u64 {
        self.memtable_size().bytes
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Acquire)
    }

    /// Tells every thread to end. Each condition is signalled under its lock, so no thread can miss it.
    pub(crate) fn stop(&self) {
        self.stopping.store(true, Ordering::Release);
        drop(lock(&self.scrub));
        self.scrub_wake.notify_all();
        drop(lock(&self.cuts));
        self.cut_ready.notify_all();
        drop(lock(&self.stagings));
        self.staged.notify_all();
        drop(lock(&self.queue));
        self.work.notify_all();
        drop(lock(&self.fetches));
        self.fetch_work.notify_all();
        drop(lock(&self.ring));
        self.ring_changed.notify_all();
        self.wake_upkeep();
        drop(lock(&self.loads));
        self.load_work.notify_all();
    }

    /// The guard's thread: ends the process when a change of the disk failed and nobody else says so, or when a call hangs.
    pub(crate) fn guard_until_closed(&self) {
        let step = self.options.hang_time / u32::try_from(HANG_STEPS).expect("a handful");
        while let Some(found) = self.guard.watch(step) {
            if let Err(error) = found {
                self.write_failed("use the store", &error);
            }
        }
    }

    /// A write, fsync or commit failed: what reached the disk is unknown.
    pub(crate) fn write_failed(&self, action: &str, error: &dyn fmt::Display) -> ! {
        let message =
            format!("cannot {action}: {error}; what reached the disk is unknown, so this node stops");
        (self.options.fatal)(ExitReason::WriteFailed, message)
    }

    /// Something stored is not what was written.
    pub(crate) fn corrupt(&self, action: &str, what: &str) -> ! {
        // Once a change of the disk failed, all reads are refused: that says nothing about what is stored.
        if let Err(error) = self.guard.check() {
            self.write_failed(action, &error);
        }
        let message = format!(
            "cannot {action}: the store is damaged ({what}); do not restart this node: move its data directory \
             away and let the cluster replace it"
        );
        (self.options.fatal)(ExitReason::Corrupt, message)
    }

    /// Either of the two.
    pub(crate) fn broken(&self, action: &str, broken: Broken) -> ! {
        match broken {
            Broken::Corrupt(what) => self.corrupt(action, &what),
            Broken::Failed(error) => self.write_failed(action, &error),
        }
    }
}

impl fmt::Debug for Engine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Engine")
            .field("incarnation", &self.incarnation)
            .finish_non_exhaustive()
    }
}

/// Locks. A poisoned lock only occurs in tests, whose fatal hook panics: production aborts on a panic.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ring::Place;

    #[test]
    fn the_end_of_a_lap_is_given_back_once() {
        let start = Position::default();
        let mut state = RingState::new(Ring::new(8, 8, 0), start);
        let end = Position {
            offset: 8,
            sequence: 2,
        };
        assert_eq!(
            (state.ring.place(4), state.ring.place(4)),
            (Place::At(0), Place::At(4))
        );
        state.release(Position {
            offset: 4,
            sequence: 1,
        });
        assert_eq!(
            state.ring.place(2),
            Place::At(0),
            "the next lap begins before this one is given back"
        );
        state.release(end);
        state.release(end); // a checkpoint while the log stood still
        assert_eq!((state.ring.used(), state.releases), (2, 3));
    }
}
