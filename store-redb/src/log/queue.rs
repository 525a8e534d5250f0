//! The queue of records that wait for the committer. Batches from all workers are appended to the newest
//! record.

use super::record::{Event, Record};
use crate::limits::{BLOCK_BYTES, RECORD_BYTES_SOFT, SPARE_BUFFERS_MAX};
use multiraft::GroupWrite;
use std::collections::VecDeque;
use std::time::Instant;

/// Records that gather or wait to be written.
#[derive(Debug)]
pub(crate) struct Queue {
    /// The last one gathers; the others are sealed.
    pub(crate) records: VecDeque<Record>,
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
    pub(crate) fn take(&mut self) -> Option<Record> {
        let record = self.records.pop_front()?;
        self.placing = ring_bytes(record.bytes.len());
        Some(record)
    }

    /// There was no room for it.
    pub(crate) fn put_back(&mut self, record: Record) {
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
    pub(crate) fn last(&mut self) -> &mut Record {
        if self.records.is_empty() || self.is_sealed {
            self.begin();
        }
        self.records.back_mut().expect("begun above")
    }

    pub(crate) fn put_event(&mut self, event: Event, bytes_max: usize) {
        let bytes = event.bytes_bound();
        let record = self.gathering();
        let fits = record.bytes.len() + bytes <= bytes_max || record.has_no_payload();
        let record = if fits { record } else { self.begin() };
        record.put_event(event);
    }

    /// A write that does not fit into one record goes on in the next: a prefix of an unacknowledged write that
    /// survives a crash does no harm, its commit mark goes with the last part.
    pub(crate) fn put_write(&mut self, write: &GroupWrite, bytes_max: usize) {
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

    pub(crate) fn recycle(&mut self, mut record: Record) {
        self.placing = 0;
        self.waiting_since = (!self.records.is_empty()).then(Instant::now);
        record.empty();
        if self.spare.len() < SPARE_BUFFERS_MAX && record.bytes.capacity() <= 2 * RECORD_BYTES_SOFT {
            self.spare.push(record);
        }
    }
}

/// What a record takes in the ring: whole blocks.
pub(crate) fn ring_bytes(bytes: usize) -> u64 {
    (bytes as u64).next_multiple_of(BLOCK_BYTES)
}
