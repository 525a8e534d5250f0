//! Group commit: the batches of all workers that wait are one record, one write, one fsync. While a record is being written the
//! next one gathers; there is no timer. Acknowledgements leave in submit order, after the index of the log in memory
//! (`group_log.rs`) is up to date.

use crate::amend::AmendError;
use crate::engine::{Engine, lock};
use crate::group_log::LogIndex;
use crate::header::Position;
use crate::limits::{BLOCK_BYTES, RECORD_BYTES_MAX, RECORD_BYTES_SOFT, SPARE_BUFFERS_MAX};
use crate::options::CommitSample;
use crate::record::{Acknowledgement, Change, Event, OpId, PlacedWrite, Record};
use crate::ring::Place;
use multiraft::{Completion, GroupWrite, LogBatch};
use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// Records that gather or wait to be written.
#[derive(Debug)]
pub(crate) struct Queue {
    /// The last one gathers; the others are sealed.
    records: VecDeque<Record>,
    spare: Vec<Record>,
    /// The last record takes nothing more.
    is_sealed: bool,
    /// Batches of each worker so far.
    pub(crate) submitted: Vec<u64>,
    /// Ring bytes of the record that is being placed and written.
    placing: u64,
    /// Since when a batch has waited without any record becoming durable.
    pub(crate) waiting_since: Option<Instant>,
}

/// What one step of the committer did.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Committed {
    /// Nothing waits.
    Idle,
    /// One record is durable and acknowledged.
    One,
    /// The ring has no room; this many releases were seen.
    Full(u64),
}

impl Queue {
    pub(crate) fn new(workers: usize) -> Queue {
        Queue {
            records: VecDeque::new(),
            spare: Vec::new(),
            is_sealed: false,
            submitted: vec![0; workers],
            placing: 0,
            waiting_since: None,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// Ring bytes that everything queued will take.
    pub(crate) fn ring_bytes(&self) -> u64 {
        let queued = self.records.iter().map(|record| ring_bytes(record.bytes.len()));
        self.placing + queued.sum::<u64>()
    }

    /// See `Store::seal`.
    pub(crate) fn seal(&mut self) {
        self.is_sealed = !self.records.is_empty();
    }

    /// Takes the oldest record out.
    fn take(&mut self) -> Option<Record> {
        let record = self.records.pop_front()?;
        self.placing = ring_bytes(record.bytes.len());
        Some(record)
    }

    /// There was no room for it.
    fn put_back(&mut self, record: Record) {
        self.placing = 0;
        self.records.push_front(record);
    }

    /// The record that gathers.
    fn gathering(&mut self) -> &mut Record {
        let last = self.records.back();
        if self.is_sealed || last.is_none_or(|record| record.bytes.len() >= RECORD_BYTES_SOFT) {
            self.begin();
        }
        self.records.back_mut().expect("begun above")
    }

    fn begin(&mut self) -> &mut Record {
        let mut record = self.spare.pop().unwrap_or_default();
        record.start();
        self.is_sealed = false;
        self.records.push_back(record);
        self.records.back_mut().expect("pushed above")
    }

    /// The record that holds what was put last; a new one when nothing waits.
    fn last(&mut self) -> &mut Record {
        if self.records.is_empty() || self.is_sealed {
            self.begin();
        }
        self.records.back_mut().expect("begun above")
    }

    fn put_event(&mut self, event: Event, bytes_max: usize) {
        let bytes = event.bytes_bound();
        let record = self.gathering();
        let fits = record.bytes.len() + bytes <= bytes_max || record.has_no_payload();
        let record = if fits { record } else { self.begin() };
        record.put_event(event);
    }

    /// A write that does not fit into one record goes on in the next: a prefix of an unacknowledged write that
    /// survives a crash does no harm, its commit mark goes with the last part.
    fn put_write(&mut self, write: &GroupWrite, bytes_max: usize) {
        let mut done = 0;
        loop {
            let record = self.gathering();
            let Some(taken) = record.put_write(write, done, bytes_max) else {
                assert!(
                    !record.has_no_payload(),
                    "an entry of {} is larger than a record",
                    write.group
                );
                self.begin();
                continue;
            };
            done += taken;
            if done == write.entries.len() {
                return;
            }
        }
    }

    fn recycle(&mut self, mut record: Record) {
        self.placing = 0;
        self.waiting_since = (!self.records.is_empty()).then(Instant::now);
        record.empty();
        if self.spare.len() < SPARE_BUFFERS_MAX && record.bytes.capacity() <= 2 * RECORD_BYTES_SOFT {
            self.spare.push(record);
        }
    }
}

impl Engine {
    /// Queues a worker's batch. Returns at once.
    pub(crate) fn submit(&self, worker: usize, batch: LogBatch) {
        let events = self.events(worker, &batch);
        let bytes_max = self.record_bytes_max();
        let mut queue = lock(&self.queue);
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
        self.work.notify_one();
    }

    /// The largest record of this ring: whole blocks.
    pub(crate) fn record_bytes_max(&self) -> usize {
        let share = self.options.ring_bytes / 8 / BLOCK_BYTES * BLOCK_BYTES;
        usize::try_from(RECORD_BYTES_MAX.min(share)).expect("at most RECORD_BYTES_MAX")
    }

    /// Makes the oldest waiting record durable and acknowledges what it holds.
    pub(crate) fn commit_once(&self) -> Committed {
        let _writing = lock(&self.writing);
        let Some(mut record) = lock(&self.queue).take() else {
            return Committed::Idle;
        };
        if !record.has_no_payload() {
            match self.place(record.bytes.len()) {
                Err(releases) => {
                    lock(&self.queue).put_back(record);
                    return Committed::Full(releases);
                }
                Ok(offset) => self.write(&mut record, offset),
            }
        }
        self.acknowledge(&mut record);
        lock(&self.queue).recycle(record);
        Committed::One
    }

    /// Makes a batch durable as one record, whole or not at all. For a file that no worker uses: nobody hears of it.
    pub(crate) fn commit_whole(&self, batch: &LogBatch) -> Result<(), AmendError> {
        let _writing = lock(&self.writing);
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
            let mut state = lock(&self.ring);
            match state.ring.place(length) {
                Place::At(offset) => {
                    if state.ring.grows_soon(self.options.segment_bytes) {
                        self.ring_changed.notify_all();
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
        let _filling = lock(&self.filling);
        if lock(&self.ring).ring.ready() != ready {
            return;
        }
        match self.log.fill_segment(is_needless) {
            Ok(Some(ready)) => lock(&self.ring).ring.grow(ready),
            Ok(None) => {}
            Err(error) => self.write_failed("extend the log", &error),
        }
    }

    /// One durable write; then the index knows what it held.
    fn write(&self, record: &mut Record, offset: u64) {
        let sequence = lock(&self.index).durable.sequence;
        let commits = lock(&self.remembered).commits;
        record.finish(self.salt, self.incarnation, sequence, commits);
        let started = Instant::now();
        if let Err(error) = self.log.write_ring(offset, &record.bytes) {
            self.write_failed("write the log", &error);
        }
        let took = started.elapsed();
        self.count(record, took);
        record.told = lock(&self.index).take(record, Position { offset, sequence });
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
        self.log_bytes_since_cut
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
            self.acknowledged[done.worker].fetch_add(1, Ordering::Release);
            self.complete(
                done.worker,
                Completion::Durable {
                    batch: done.batch,
                    writes: done.writes,
                    then_send: done.then_send,
                },
            );
        }
        if lock(&self.fetches).are_asked() {
            self.fetch_work.notify_one();
        }
    }

    /// The committer's thread: ends when the store stops and nothing waits, or nothing can be written any more.
    pub(crate) fn commit_until_stopped(&self) {
        let mut throttle = Throttle::default();
        loop {
            match self.commit_once() {
                Committed::One => throttle.after_record(self),
                Committed::Idle => {
                    let mut queue = lock(&self.queue);
                    while queue.is_empty() {
                        if self.is_stopping() {
                            return;
                        }
                        queue = self
                            .work
                            .wait(queue)
                            .unwrap_or_else(std::sync::PoisonError::into_inner);
                    }
                }
                Committed::Full(releases) => {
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
        let mut state = lock(&self.ring);
        while state.releases == releases {
            if self.is_stopping() {
                return false;
            }
            state = self
                .ring_changed
                .wait(state)
                .unwrap_or_else(std::sync::PoisonError::into_inner);
        }
        true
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
            self.exempt_records = lock(&engine.queue).records.len();
        } else if !pause.is_zero() {
            return;
        }
        self.paid_bytes = written;
    }
}

/// What a record takes in the ring: whole blocks.
fn ring_bytes(bytes: usize) -> u64 {
    (bytes as u64).next_multiple_of(BLOCK_BYTES)
}

impl LogIndex {
    /// Takes over what a durable record holds; returns what workers hear beside the acknowledgements.
    fn take(&mut self, record: &mut Record, at: Position) -> Vec<(usize, Completion)> {
        let mut told = Vec::new();
        let mut changes = std::mem::take(&mut record.changes);
        for change in changes.drain(..) {
            match change {
                Change::Write(write) => self.take_write(record, write, at),
                Change::Event(number, event) => {
                    let op = OpId {
                        sequence: at.sequence,
                        number,
                    };
                    told.extend(self.take_event(*event, op));
                }
            }
        }
        record.changes = changes;
        self.durable = Position {
            offset: at.offset + record.bytes.len() as u64,
            sequence: at.sequence + 1,
        };
        told
    }

    fn take_write(&mut self, record: &Record, write: PlacedWrite, at: Position) {
        let log = self
            .groups
            .get_mut(&write.group)
            .expect("a group is born before it writes");
        assert_eq!(
            log.replica, write.replica,
            "{} writes as another replica",
            write.group
        );
        log.mark(write.hard_state, write.commit);
        log.append(at, &record.entries[write.entries]);
        log.memberships.extend(write.memberships);
    }
}
