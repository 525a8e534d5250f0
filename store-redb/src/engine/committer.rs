//! Writes the log with group commit.
//!
//! The waiting batches of all workers become one record, which takes one write and one fsync. While a record
//! is being written, new batches collect in the next one, so no timer is needed. Batches are acknowledged in
//! the order in which they were submitted, after the in-memory log index (`log/index/`) has been updated.
//!
//! Only one record is in flight at a time, because a second one lowers the put rate by 4 to 9 %. Delaying a
//! leader's write so that its followers sync first does not help either.

use super::Engine;
use crate::error::AmendError;
use crate::format::header::Position;
use crate::limits::{BLOCK_BYTES, RECORD_BYTES_MAX, RESTORED_ENTRY_OVERHEAD};
use crate::log::queue::ring_bytes;
use crate::log::record::RECORD_OVERHEAD_MAX;
use crate::log::record::{Acknowledgement, Event, Record};
use crate::log::ring::Place;
use crate::options::CommitSample;
use multiraft::{Completion, LogBatch};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// The number of bytes that a log must have written since its start before it fills segments early.
const EARLY_FILL_FROM_BYTES: u64 = 64 << 20;
/// A log is quiet if it writes at most [`QUIET_BYTES_MAX`] in this time.
const QUIET_TIME: Duration = Duration::from_millis(500);
const QUIET_BYTES_MAX: u64 = 64 << 10;

/// The outcome of one call of `Engine::commit_once`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CommitStep {
    /// No record was waiting.
    Idle,
    /// One record was made durable, and its batches were acknowledged.
    One,
    /// The record did not fit into the ring. The value counts how often the ring has released space, so that
    /// the caller can wait for the next release.
    Full(u64),
}

impl Engine {
    /// Queues a worker's batch for the log thread, without blocking.
    pub(crate) fn submit(&self, worker: usize, batch: LogBatch) {
        let events = self.events(worker, &batch);
        let bytes_max = self.record_bytes_max();
        let mut queue = self.log.queue.lock();
        if self.is_stopping() {
            return;
        }
        events
            .into_iter()
            .for_each(|event| queue.put_event(event, bytes_max));
        batch
            .writes
            .iter()
            .for_each(|write| queue.put_write(write, bytes_max));
        for tombstone in batch.tombstones {
            queue.put_event(Event::Removed(tombstone), bytes_max);
        }
        let entries = batch.writes.iter().flat_map(|write| write.entries.iter());
        let appended = entries.map(|entry| entry.cost() as u64).sum();
        self.space.appended.fetch_add(appended, Ordering::Relaxed);
        queue.submitted[worker] += 1;
        queue.waiting_since.get_or_insert_with(Instant::now);
        queue.last().acknowledgements.push(Acknowledgement {
            worker,
            batch: batch.id,
            writes: batch
                .writes
                .iter()
                .map(|write| (write.group, write.epoch, write.write))
                .collect(),
            then_send: batch.then_send,
        });
        let is_awaited = std::mem::take(&mut queue.is_awaited);
        drop(queue);
        if is_awaited {
            self.log.work.notify_one();
        }
    }

    /// Returns the size of the largest record that this ring accepts, which is a whole number of blocks.
    pub(crate) fn record_bytes_max(&self) -> usize {
        let share = self.options.ring_bytes / 8 / BLOCK_BYTES * BLOCK_BYTES;
        usize::try_from(RECORD_BYTES_MAX.min(share)).expect("at most RECORD_BYTES_MAX")
    }

    /// Makes the oldest waiting record durable, and acknowledges its batches.
    pub(crate) fn commit_once(&self) -> CommitStep {
        let _writing = self.log.writing.lock();
        let Some(mut record) = self.log.queue.lock().take() else {
            return CommitStep::Idle;
        };
        if !record.has_no_payload() {
            match self.place(record.bytes.len()) {
                Err(releases) => {
                    self.log.queue.lock().put_back(record);
                    return CommitStep::Full(releases);
                }
                Ok(offset) => self.write(&mut record, offset),
            }
        }
        self.acknowledge(&mut record);
        self.log.queue.lock().recycle(record);
        CommitStep::One
    }

    /// Writes a batch atomically and durably, as one record. No completion is delivered, so this is only for
    /// a store without workers.
    pub(crate) fn commit_whole(&self, batch: &LogBatch) -> Result<(), AmendError> {
        let _writing = self.log.writing.lock();
        let bytes_max = self.record_bytes_max();
        let mut record = Record::default();
        record.start();
        self.place_unsplit_children(batch);
        self.events(0, batch)
            .into_iter()
            .for_each(|event| record.put_event(event));
        for write in &batch.writes {
            if record.put_write(write, 0, bytes_max) != Some(write.entries.len()) {
                return Err(AmendError::TooLong);
            }
        }
        for tombstone in &batch.tombstones {
            record.put_event(Event::Removed(*tombstone));
        }
        if record.bytes.len() > bytes_max {
            return Err(AmendError::TooLong);
        }
        let offset = self
            .place(record.bytes.len())
            .map_err(|_releases| AmendError::Full)?;
        self.write(&mut record, offset);
        Ok(())
    }

    /// Reserves space for a record, and returns its offset in the ring. If the ring is full, the error holds
    /// the number of times that it has released space.
    fn place(&self, bytes: usize) -> Result<u64, u64> {
        let length = ring_bytes(bytes);
        loop {
            let mut state = self.log.ring.lock();
            match state.ring.place(length) {
                Place::At(offset) => {
                    if state.ring.grows_soon(self.options.segment_bytes) {
                        self.log.ring_changed.notify_all();
                    }
                    return Ok(offset);
                }
                Place::Full => return Err(state.releases),
                Place::Grow => {
                    let ready = state.ring.ready();
                    drop(state);
                    self.fill_once(ready, &|| false);
                }
            }
        }
    }

    /// Extends the usable part of the ring by filling one more segment with zeros.
    ///
    /// Does nothing if another thread has extended the ring beyond `ready`. Gives up as soon as `is_needless`
    /// returns `true`.
    pub(crate) fn fill_once(&self, ready: u64, is_needless: &dyn Fn() -> bool) {
        let _filling = self.log.filling.lock();
        if self.log.ring.lock().ring.ready() != ready {
            return;
        }
        match self.log.file.fill_segment(is_needless) {
            Ok(Some(ready)) => self.log.ring.lock().ring.grow(ready),
            Ok(None) => {}
            Err(error) => self.write_failed("extend the log", &error),
        }
    }

    /// Writes a record durably at `offset`, and then adds its contents to the log index.
    fn write(&self, record: &mut Record, offset: u64) {
        let sequence = self.log.index.lock().durable.sequence;
        let commits = self.remembered.lock().commits;
        record.finish(self.log.salt, self.incarnation, sequence, commits);
        let started = Instant::now();
        if let Err(error) = self.log.file.write_ring(offset, &record.bytes) {
            self.write_failed("write the log", &error);
        }
        let took = started.elapsed();
        self.count(record, took);
        record.told = self.log.index.lock().take(record, Position { offset, sequence });
    }

    fn count(&self, record: &Record, sync: Duration) {
        let counters = &self.counters;
        counters.commits.fetch_add(1, Ordering::Relaxed);
        counters
            .batches
            .fetch_add(record.acknowledgements.len() as u64, Ordering::Relaxed);
        counters
            .entries
            .fetch_add(record.entries.len() as u64, Ordering::Relaxed);
        counters
            .log_bytes
            .fetch_add(record.bytes.len() as u64, Ordering::Relaxed);
        self.checkpoints
            .log_bytes_since_cut
            .fetch_add(record.bytes.len() as u64, Ordering::Relaxed);
        self.checkpoints
            .entries_since_cut
            .fetch_add(record.entries.len() as u64, Ordering::Relaxed);
        let entry_memory: u64 = record
            .entries
            .iter()
            .map(|entry| u64::from(entry.length) + RESTORED_ENTRY_OVERHEAD)
            .sum();
        self.checkpoints
            .entry_memory_since_cut
            .fetch_add(entry_memory, Ordering::Relaxed);
        if let Some(tap) = &self.options.on_commit {
            tap(CommitSample {
                sync,
                batches: record.acknowledgements.len(),
                entries: record.entries.len(),
                fates: record.events(),
                bytes: record.bytes.len(),
            });
        }
    }

    fn acknowledge(&self, record: &mut Record) {
        for (worker, completion) in record.told.drain(..) {
            self.complete(worker, completion);
        }
        for done in record.acknowledgements.drain(..) {
            self.log.acknowledged[done.worker].fetch_add(1, Ordering::Release);
            self.complete(
                done.worker,
                Completion::Durable {
                    batch: done.batch,
                    writes: done.writes,
                    then_send: done.then_send,
                },
            );
        }
        if !self.log.fetches.lock().is_empty() {
            self.log.fetch_work.notify_one();
        }
    }

    /// Runs the log thread. Returns when the store is stopping and either the queue is empty or the ring is
    /// full.
    pub(crate) fn commit_until_stopped(&self) {
        let mut throttle = Throttle::default();
        loop {
            match self.commit_once() {
                CommitStep::One => throttle.after_record(self),
                CommitStep::Idle => {
                    let mut queue = self.log.queue.lock();
                    while queue.is_empty() {
                        if self.is_stopping() {
                            return;
                        }
                        queue.is_awaited = true;
                        self.log.work.wait(&mut queue);
                    }
                }
                CommitStep::Full(releases) => {
                    self.want_cut();
                    if !self.wait_for_room(releases) {
                        return;
                    }
                }
            }
        }
    }

    /// Blocks until the ring releases space again. Returns `false` if the store is stopping.
    fn wait_for_room(&self, releases: u64) -> bool {
        let mut state = self.log.ring.lock();
        while state.releases == releases {
            if self.is_stopping() {
                return false;
            }
            self.log.ring_changed.wait(&mut state);
        }
        true
    }

    pub(crate) fn payload_bytes_max(&self) -> usize {
        self.record_bytes_max() - RECORD_OVERHEAD_MAX
    }

    /// Runs the thread that fills the ring's next segment with zeros before the log reaches it.
    ///
    /// Filling doubles the bytes that a burst of writes sends to the disk. A log that has had such a burst therefore uses its
    /// quiet moments to keep as much space ready as it has used.
    pub(crate) fn fill_until_stopped(&self) {
        // A start must not fill early, because a sparse log on a full disk would then end each start.
        let early_from = self.log.ring.lock().ring.head() + EARLY_FILL_FROM_BYTES;
        loop {
            let ready = {
                let mut state = self.log.ring.lock();
                while !state.ring.grows_soon(self.options.segment_bytes) {
                    if self.is_stopping() {
                        return;
                    }
                    let Some(head) = state.ring.head_past_middle().filter(|head| *head > early_from) else {
                        self.log.ring_changed.wait(&mut state);
                        continue;
                    };
                    let has_waited = self.log.ring_changed.wait_for(&mut state, QUIET_TIME).timed_out();
                    let written = state.ring.head_past_middle().map(|later| later.abs_diff(head));
                    if has_waited && written.is_some_and(|written| written <= QUIET_BYTES_MAX) {
                        break;
                    }
                }
                state.ring.ready()
            };
            if self.is_stopping() {
                return;
            }
            self.fill_once(ready, &|| self.is_stopping());
        }
    }
}

/// Slows the log down while flushes or merges are behind. After a pause, all records that wait are written
/// without another one, so a vote waits for one pause at most.
#[derive(Debug, Default)]
struct Throttle {
    /// The number of bytes written to the log that need no further throttling, because the log thread has
    /// already paused for them or no pause was needed.
    paid_bytes: u64,
    /// The number of records that were queued at the end of the last pause and are not written yet.
    exempt_records: usize,
}

impl Throttle {
    /// The shortest pause. Shorter ones are accumulated, because the system cannot sleep that precisely.
    const PAUSE_MIN: Duration = Duration::from_micros(500);

    fn after_record(&mut self, engine: &Engine) {
        self.exempt_records = self.exempt_records.saturating_sub(1);
        if self.exempt_records > 0 {
            return;
        }
        let written = engine.counters.log_bytes.load(Ordering::Relaxed);
        let pause = engine.throttle_pause(written - self.paid_bytes);
        if pause >= Throttle::PAUSE_MIN && !engine.is_stopping() {
            // pace: The log thread pauses to slow writes down, so that flushes and merges can catch up.
            std::thread::sleep(pause);
            engine
                .counters
                .throttled_micros
                .fetch_add(pause.as_micros() as u64, Ordering::Relaxed);
            self.exempt_records = engine.log.queue.lock().records.len();
        } else if !pause.is_zero() {
            return;
        }
        self.paid_bytes = written;
    }
}
