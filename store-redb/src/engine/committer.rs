//! Group commit: the batches of all workers that wait are one record, one write, one fsync. While a record is being written the
//! next one gathers; there is no timer. Acknowledgements leave in submit order, after the index of the log in memory
//! (`log/index/`) is up to date.

use super::Engine;
use crate::error::AmendError;
use crate::format::header::Position;
use crate::limits::{BLOCK_BYTES, RECORD_BYTES_MAX};
use crate::locks::lock;
use crate::log::queue::ring_bytes;
use crate::log::record::RECORD_OVERHEAD_MAX;
use crate::log::record::{Acknowledgement, Event, Record};
use crate::log::ring::Place;
use crate::options::CommitSample;
use multiraft::{Completion, LogBatch};
use std::sync::PoisonError;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// What one step of the committer did.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CommitStep {
    /// Nothing waits.
    Idle,
    /// One record is durable and acknowledged.
    One,
    /// The ring has no room; this many releases were seen.
    Full(u64),
}

impl Engine {
    /// Queues a worker's batch. Returns at once.
    pub(crate) fn submit(&self, worker: usize, batch: LogBatch) {
        let events = self.events(worker, &batch);
        let bytes_max = self.record_bytes_max();
        let mut queue = lock(&self.log.queue);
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
                .map(|write| (write.group, write.life, write.write))
                .collect(),
            then_send: batch.then_send,
        });
        drop(queue);
        self.log.work.notify_one();
    }

    /// The largest record of this ring: whole blocks.
    pub(crate) fn record_bytes_max(&self) -> usize {
        let share = self.options.ring_bytes / 8 / BLOCK_BYTES * BLOCK_BYTES;
        usize::try_from(RECORD_BYTES_MAX.min(share)).expect("at most RECORD_BYTES_MAX")
    }

    /// Makes the oldest waiting record durable and acknowledges what it holds.
    pub(crate) fn commit_once(&self) -> CommitStep {
        let _writing = lock(&self.log.writing);
        let Some(mut record) = lock(&self.log.queue).take() else {
            return CommitStep::Idle;
        };
        if !record.has_no_payload() {
            match self.place(record.bytes.len()) {
                Err(releases) => {
                    lock(&self.log.queue).put_back(record);
                    return CommitStep::Full(releases);
                }
                Ok(offset) => self.write(&mut record, offset),
            }
        }
        self.acknowledge(&mut record);
        lock(&self.log.queue).recycle(record);
        CommitStep::One
    }

    /// Makes a batch durable as one record, whole or not at all. For a file that no worker uses: nobody hears of it.
    pub(crate) fn commit_whole(&self, batch: &LogBatch) -> Result<(), AmendError> {
        let _writing = lock(&self.log.writing);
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

    /// Room for a record in the ring, or how many releases were seen when there was none.
    fn place(&self, bytes: usize) -> Result<u64, u64> {
        let length = ring_bytes(bytes);
        loop {
            let mut state = lock(&self.log.ring);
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

    /// Adds a segment to the ring, unless somebody did since `ready` was read, or it `is_needless` meanwhile.
    pub(crate) fn fill_once(&self, ready: u64, is_needless: &dyn Fn() -> bool) {
        let _filling = lock(&self.log.filling);
        if lock(&self.log.ring).ring.ready() != ready {
            return;
        }
        match self.log.file.fill_segment(is_needless) {
            Ok(Some(ready)) => lock(&self.log.ring).ring.grow(ready),
            Ok(None) => {}
            Err(error) => self.write_failed("extend the log", &error),
        }
    }

    /// One durable write; then the index knows what it held.
    fn write(&self, record: &mut Record, offset: u64) {
        let sequence = lock(&self.log.index).durable.sequence;
        let commits = lock(&self.remembered).commits;
        record.finish(self.log.salt, self.incarnation, sequence, commits);
        let started = Instant::now();
        if let Err(error) = self.log.file.write_ring(offset, &record.bytes) {
            self.write_failed("write the log", &error);
        }
        let took = started.elapsed();
        self.count(record, took);
        record.told = lock(&self.log.index).take(record, Position { offset, sequence });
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
        if lock(&self.log.fetches).are_asked() {
            self.log.fetch_work.notify_one();
        }
    }

    /// The committer's thread: ends when the store stops and nothing waits, or nothing can be written any more.
    pub(crate) fn commit_until_stopped(&self) {
        let mut throttle = Throttle::default();
        loop {
            match self.commit_once() {
                CommitStep::One => throttle.after_record(self),
                CommitStep::Idle => {
                    let mut queue = lock(&self.log.queue);
                    while queue.is_empty() {
                        if self.is_stopping() {
                            return;
                        }
                        queue = self.log.work.wait(queue).unwrap_or_else(PoisonError::into_inner);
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

    /// False: the store stops.
    fn wait_for_room(&self, releases: u64) -> bool {
        let mut state = lock(&self.log.ring);
        while state.releases == releases {
            if self.is_stopping() {
                return false;
            }
            state = self
                .log
                .ring_changed
                .wait(state)
                .unwrap_or_else(PoisonError::into_inner);
        }
        true
    }

    pub(crate) fn payload_bytes_max(&self) -> usize {
        self.record_bytes_max() - RECORD_OVERHEAD_MAX
    }

    /// The filler's thread: the ring's next segment is filled before the head reaches it.
    pub(crate) fn fill_until_stopped(&self) {
        loop {
            let ready = {
                let mut state = lock(&self.log.ring);
                while !state.ring.grows_soon(self.options.segment_bytes) {
                    if self.is_stopping() {
                        return;
                    }
                    state = self
                        .log
                        .ring_changed
                        .wait(state)
                        .unwrap_or_else(PoisonError::into_inner);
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

/// Slows the log down while flushes or merges are behind. After a pause, all records that wait are written without another
/// one, so a vote waits for one pause at most.
#[derive(Debug, Default)]
struct Throttle {
    /// The bytes of the log for which the thread has paused, or did not have to.
    paid_bytes: u64,
    /// The records that are still to be written after the last pause.
    exempt_records: usize,
}

impl Throttle {
    /// A shorter pause is saved up, because the system cannot sleep that precisely.
    const PAUSE_MIN: Duration = Duration::from_micros(500);

    fn after_record(&mut self, engine: &Engine) {
        self.exempt_records = self.exempt_records.saturating_sub(1);
        if self.exempt_records > 0 {
            return;
        }
        let written = engine.counters.log_bytes.load(Ordering::Relaxed);
        let pause = engine.throttle_pause(written - self.paid_bytes);
        if pause >= Throttle::PAUSE_MIN && !engine.is_stopping() {
            std::thread::sleep(pause); // pace: back-pressure
            engine
                .counters
                .throttled_micros
                .fetch_add(pause.as_micros() as u64, Ordering::Relaxed);
            self.exempt_records = lock(&engine.log.queue).records.len();
        } else if !pause.is_zero() {
            return;
        }
        self.paid_bytes = written;
    }
}
