//! The public face: opens a store, starts its threads, hands out the workers' parts, stops cleanly.

use crate::database::tables::open_error;
use crate::disk::{Disk, Disks};
use crate::engine::Engine;
use crate::engine::committer::CommitStep;
use crate::engine::statistics::RunStats;
use crate::error::OpenError;
use crate::limits::{GRACE, GRACE_LOOK, MARKER_AT};
use crate::locks::lock;
use crate::log::file::length_of;
use crate::options::{Identity, Options};
use crate::recovery::convert::{convert, rehearse};
use crate::recovery::files::Files;
use crate::recovery::one_disk::split;
use crate::recovery::pair::remember_stop;
use crate::recovery::replay::Recovery;
use crate::snapshot::incoming::Staging;
use crate::snapshot::outgoing::{NoSnapshot, Snapshot};
use crate::snapshot::stream::StagingHandle;
use crate::worker::raft_storage::WorkerStorage;
use crate::worker::state::WorkerState;
use multiraft::{CompletionSink, GroupId, RestoredGroup, SnapshotStaging, Space};
use redb::Database;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// The open files of a node.
#[derive(Debug)]
pub struct Store {
    pub(crate) engine: Arc<Engine>,
    threads: Mutex<Vec<JoinHandle<()>>>,
    /// Watches the disk until everything else ended, which a disk that hangs could keep from ending.
    guard: Mutex<Option<JoinHandle<()>>>,
}

/// What opening found.
#[derive(Debug)]
pub struct Opened {
    /// The open store; nothing is committed before [`Store::start`].
    pub store: Store,
    /// Every group of this node, in id order.
    pub groups: Vec<RestoredGroup>,
    /// Counts the starts of this node; already durable.
    pub incarnation: u64,
    /// [`Store::last_record`] as it was found.
    pub last_record: u64,
    /// Made at random with the file; tells copies of a data directory apart from a new one.
    pub file_uuid: [u8; 16],
}

/// How a clean stop ended. Either way both files are closed, and any redb tool opens the state file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Closed {
    /// The state file holds everything that was applied.
    Plain,
    /// The next start applies again what came after the last checkpoint. Nothing is lost.
    WithLog,
}

/// Counters since the file was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// Group commits: durable log writes.
    pub commits: u64,
    /// Worker batches made durable.
    pub batches: u64,
    /// Entries made durable.
    pub entries: u64,
    /// Bytes written to the log, padding included.
    pub log_bytes: u64,
    /// Checkpoints committed.
    pub checkpoints: u64,
    /// Entries read back for lagging peers.
    pub fetched: u64,
    /// Entries copied to the cold table because they outlived their place in the ring.
    pub spilled: u64,
    /// Bytes of the ring that hold records not yet released.
    pub ring_used_bytes: u64,
    /// Bytes of the ring in total.
    pub ring_bytes: u64,
    /// Applied bytes that no checkpoint holds yet.
    pub memtable_bytes: u64,
    /// Length of the state file.
    pub redb_bytes: u64,
    /// Disk space: whether the state may grow.
    pub space: Space,
    /// Bytes free on the disk; `u64::MAX`: not known.
    pub free_bytes: u64,
    /// An estimate of the bytes in free pages of the state file that are not yet returned to the file system.
    pub reusable_bytes: u64,
    /// Bytes that must be free on the disk for the state to grow.
    pub needed_bytes: u64,
    /// Passes of the scrubber over both files.
    pub scrub_passes: u64,
    /// Bytes the scrubber read and verified.
    pub scrub_bytes: u64,
    /// Damage the scrubber found: a header slot that was written again, or what ends the process.
    pub scrub_errors: u64,
    /// When the scrubber's last pass ended, in seconds since 1970; 0: none did.
    pub scrub_ended: u64,
}

impl Store {
    /// Opens or creates the store whose state file is `path`; see [`Files::beside`] for its log. Where there is no such file a new
    /// store begins, and a `path.log` that is left over becomes `path.log.old`.
    pub fn open(path: &Path, identity: Identity, options: Options) -> Result<Opened, OpenError> {
        let files = Files::beside(path);
        files.set_orphan_aside()?;
        Store::open_files(&files, identity, options)
    }

    /// Opens or creates a store, and converts one of format 1. When it returns, the new incarnation is durable.
    pub fn open_files(files: &Files, identity: Identity, options: Options) -> Result<Opened, OpenError> {
        options.check().map_err(OpenError::Options)?;
        Store::begin(files.recover(identity, &options)?, options)
    }

    /// The same on any two disks. The log keeps the size that it was made with.
    pub fn open_disks(disks: &Disks, identity: Identity, options: Options) -> Result<Opened, OpenError> {
        options.check().map_err(OpenError::Options)?;
        convert(disks, identity, &options)?;
        Store::begin(Recovery::find(disks, identity, &options)?, options)
    }

    /// The same on one disk, which must be able to have holes: the log lies at 1 TiB, and the state may not grow beyond that.
    /// No redb tool opens such a disk.
    pub fn open_on(disk: Arc<dyn Disk>, identity: Identity, options: Options) -> Result<Opened, OpenError> {
        options.check().map_err(OpenError::Options)?;
        if (1..MARKER_AT).contains(&length_of(&*disk)?) {
            rehearse(&disk, identity, &options)?;
        }
        Store::open_disks(&split(disk)?, identity, options)
    }

    fn begin(recovered: Recovery, options: Options) -> Result<Opened, OpenError> {
        let (engine, groups) = recovered.begin(options)?;
        engine.look_at_space();
        let incarnation = engine.incarnation;
        let file_uuid = engine.log.file.header().file_uuid;
        let last_record = engine.last_record();
        let store = Store {
            engine: Arc::new(engine),
            threads: Mutex::default(),
            guard: Mutex::default(),
        };
        Ok(Opened {
            store,
            groups,
            incarnation,
            last_record,
            file_uuid,
        })
    }

    /// Starts the threads; `sinks[w]` hears worker w's completions. To be called once, before anything is submitted.
    pub fn start(&self, sinks: Vec<Arc<dyn CompletionSink>>) {
        self.connect(sinks);
        self.engine.has_threads.store(true, Ordering::Relaxed);
        let threads = [
            self.spawn("log", Engine::commit_until_stopped),
            self.spawn("fetch", Engine::fetch_until_stopped),
            self.spawn("fill", Engine::fill_until_stopped),
            self.spawn("scrub", Engine::scrub_until_stopped),
            self.spawn("read", Engine::load_until_stopped),
            // These two write to redb, and are the last to be waited for.
            self.spawn("merge", Engine::tidy_until_stopped),
            self.spawn("checkpoint", Engine::checkpoint_until_stopped),
        ];
        lock(&self.threads).extend(threads);
        *lock(&self.guard) = Some(self.spawn("guard", Engine::guard_until_closed));
    }

    /// Instead of `start`: no threads; the caller takes the steps below.
    pub fn connect(&self, sinks: Vec<Arc<dyn CompletionSink>>) {
        assert_eq!(sinks.len(), self.engine.options.workers, "one sink per worker");
        assert!(self.engine.sinks.set(sinks).is_ok(), "a store is started once");
    }

    /// The record that gathers is being written from now on: what is submitted next goes into another one.
    pub fn seal(&self) {
        lock(&self.engine.log.queue).seal();
    }

    /// Makes the oldest waiting record durable. False: nothing waits, or the ring is full.
    pub fn commit_once(&self) -> bool {
        self.engine.commit_once() == CommitStep::One
    }

    /// Writes the checkpoint for which all workers froze. False: there is none.
    pub fn checkpoint_once(&self) -> bool {
        self.engine.checkpoint_once()
    }

    /// Answers the oldest fetch that can be answered. False: there is none.
    pub fn fetch_once(&self) -> bool {
        self.engine.fetch_once()
    }

    /// Takes one step of the merge thread: writes staged rows, removes rows that no group maps, merges runs, converts an older
    /// format, or returns disk space. Returns `false` if there is nothing to do.
    pub fn tidy_once(&self) -> bool {
        self.engine.tidy_once(true)
    }

    /// Runs the oldest load that a `try_` read of [`WorkerState`] has queued. Returns `false` if there is none.
    pub fn load_once(&self) -> bool {
        self.engine.load_once()
    }

    /// Returns the number of loads that have not begun.
    pub fn loads_waiting(&self) -> usize {
        lock(&self.engine.loads).waiting()
    }

    /// Returns figures about the sorted runs.
    pub fn run_stats(&self) -> RunStats {
        self.engine.run_stats()
    }

    /// Begins to stage a snapshot that arrives. `None`: too many are being staged already, or disk space is short.
    pub fn stage(&self) -> Option<Staging> {
        Staging::begin(Arc::clone(&self.engine), None)
    }

    /// The way in for snapshots that arrive as bytes, as [`WorkerStorage`] gives them out. It does not keep the store open.
    pub fn staging(&self) -> Arc<dyn SnapshotStaging> {
        Arc::new(StagingHandle(Arc::downgrade(&self.engine)))
    }

    /// Begins to read a group's state as of its last durable checkpoint.
    pub fn snapshot(&self, group: GroupId) -> Result<Snapshot, NoSnapshot> {
        Snapshot::begin(&self.engine, group)
    }

    /// Looks how much disk space there is, as the checkpoint's thread does every second.
    pub fn look_at_space(&self) {
        self.engine.look_at_space();
    }

    /// Asks for a checkpoint now, whatever the limits say.
    pub fn want_checkpoint(&self) {
        self.engine.want_cut();
    }

    /// For tests that look inside.
    #[cfg(test)]
    pub(crate) fn engine(&self) -> &Arc<Engine> {
        &self.engine
    }

    /// Worker w's log. To be taken once per worker.
    pub fn storage(&self, worker: usize) -> WorkerStorage {
        assert!(
            worker < self.engine.options.workers,
            "worker {worker} does not exist"
        );
        WorkerStorage::new(Arc::clone(&self.engine), worker)
    }

    /// Worker w's applied state. To be taken once per worker.
    pub fn state(&self, worker: usize) -> WorkerState {
        assert!(
            worker < self.engine.options.workers,
            "worker {worker} does not exist"
        );
        WorkerState::new(Arc::clone(&self.engine), worker)
    }

    /// Stops cleanly: makes queued batches durable, writes a last checkpoint, closes both files. Call it after the workers
    /// stopped; blocks.
    pub fn close(self) -> Closed {
        self.stop_threads();
        while self.engine.commit_once() == CommitStep::One {}
        let is_complete = self.engine.final_checkpoint();
        self.engine.close_files();
        if is_complete {
            Closed::Plain
        } else {
            Closed::WithLog
        }
    }

    /// As [`Store::close`], within a moment: a checkpoint that would take longer is not begun, or given up.
    pub fn close_soon(self) -> Closed {
        self.engine.is_hurried.store(true, Ordering::Relaxed);
        self.close()
    }

    /// The largest payload of an entry that this file's ring takes. Workers ask for it themselves.
    pub fn payload_bytes_max(&self) -> usize {
        self.engine.payload_bytes_max()
    }

    /// The number of the newest record of the log that is durable; 0: there was none yet. Records are numbered without
    /// gaps for the file's life, over clean stops too: a file that says less than was heard of it before is an older copy.
    pub fn last_record(&self) -> u64 {
        self.engine.last_record()
    }

    /// Returns how long a batch has been waiting without any write of the log finishing, or `None` if no batch waits. The time keeps
    /// growing while the disk hangs or the log stays full.
    pub fn log_wait(&self) -> Option<Duration> {
        lock(&self.engine.log.queue)
            .waiting_since
            .map(|since| since.elapsed())
    }

    /// Counters.
    pub fn stats(&self) -> Stats {
        let counters = &self.engine.counters;
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let (ring_used_bytes, ring_bytes) = {
            let state = lock(&self.engine.log.ring);
            (state.ring.used(), state.ring.capacity())
        };
        Stats {
            commits: read(&counters.commits),
            batches: read(&counters.batches),
            entries: read(&counters.entries),
            log_bytes: read(&counters.log_bytes),
            checkpoints: read(&counters.checkpoints),
            fetched: read(&counters.fetched),
            spilled: read(&counters.spilled),
            ring_used_bytes,
            ring_bytes,
            memtable_bytes: self.engine.memtable_bytes(),
            redb_bytes: self.engine.state.bytes(),
            space: self.engine.disk_space(),
            free_bytes: self.engine.space.free(),
            reusable_bytes: self.engine.reusable(),
            needed_bytes: self.engine.needed(),
            scrub_passes: read(&counters.scrub_passes),
            scrub_bytes: read(&counters.scrub_bytes),
            scrub_errors: read(&counters.scrub_errors),
            scrub_ended: read(&counters.scrub_ended),
        }
    }

    fn spawn(&self, name: &str, run: fn(&Engine)) -> JoinHandle<()> {
        let engine = Arc::clone(&self.engine);
        std::thread::Builder::new()
            .name(name.to_string())
            .spawn(move || run(&engine))
            .expect("the system starts a handful of threads")
    }

    /// A thread that panicked has told why already.
    fn stop_threads(&self) {
        self.engine.stop();
        let mut threads = std::mem::take(&mut *lock(&self.threads));
        let writers = threads.split_off(threads.len().saturating_sub(2));
        let until = Instant::now() + GRACE;
        threads.into_iter().for_each(|thread| drop(thread.join()));
        // The other threads would take a cut for a disk that fails.
        while self.engine.is_hurried.load(Ordering::Relaxed) && !writers.iter().all(JoinHandle::is_finished) {
            if Instant::now() >= until {
                self.engine.state.cut_off();
                break;
            }
            std::thread::sleep(GRACE_LOOK); // pace: a thread cannot be joined with a deadline
        }
        writers.into_iter().for_each(|thread| drop(thread.join()));
    }
}

impl Drop for Store {
    /// Not a clean stop: what was not committed is not committed, the next open replays the log.
    fn drop(&mut self) {
        self.stop_threads();
        self.engine.guard.end_watch();
        if let Some(guard) = lock(&self.guard).take() {
            let _ = guard.join();
        }
    }
}

impl Engine {
    fn last_record(&self) -> u64 {
        lock(&self.log.index).durable.sequence - 1
    }

    /// redb closes its file, then the log says so.
    pub(crate) fn close_files(&self) {
        for worker in 0..self.options.workers {
            self.memory(worker).version = None;
        }
        self.abort_snapshots(Duration::ZERO);
        self.runs.set_view(None);
        let database = self
            .database
            .write()
            .unwrap_or_else(PoisonError::into_inner)
            .take();
        // redb commits when it closes. Where that finds no space, the files are as after a crash.
        let is_short = !self.is_space_ample();
        if is_short {
            self.guard.end_watch();
        }
        let closed = match database.map_or(Ok(()), Database::close) {
            Err(error) if !self.state.is_cut_off() => Err(open_error(error)),
            _ => remember_stop(&self.state, self.last_record() + 1, &self.options),
        };
        match closed {
            Ok(()) => {}
            Err(_) if is_short => return,
            Err(error) => self.write_failed("close the state file", &error),
        }
        if let Err(error) = self.log.file.update(|header| header.is_closed = true) {
            self.write_failed("close the log", &error);
        }
    }
}
