//! Drives the store for the benchmark, as one worker with the default memtable size.
//!
//! The worker appends batches, applies them once they are durable, takes part in checkpoints, and truncates
//! the log after each checkpoint.

use crate::Slice;
use crate::device::Device;
use crate::load::{self, BATCH, Batch, GROUPS, Load, Write};
use bytes::Bytes;
use multiraft::{
    BatchId, Birth, Completion, CompletionSink, Entry, EntryId, GroupId, GroupRow, GroupWrite, Index, Life,
    LogBatch, Membership, NodeId, Payload, RaftStorage, ReplicaId, Stamp, WriteId,
};
use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use store_redb::{ClusterId, Identity, Options, Stats, Store, WorkerState, WorkerStorage};

/// The size of the log ring. It is large enough that the memtable limit triggers the checkpoints, and small
/// enough to wrap around early.
const RING_BYTES: u64 = 256 << 20;
/// The number of batches in flight while the store is preloaded.
const PRELOAD_OUTSTANDING: usize = 32;

/// The number of checkpoints before the measurement. After these, redb only reuses pages that it has written
/// before.
const WARM_UP_CHECKPOINTS: usize = 4;

/// A completion sink that timestamps each completion on the thread that delivers it.
struct Sink(Mutex<Sender<(Completion, Instant)>>);

impl CompletionSink for Sink {
    fn complete(&self, completion: Completion) {
        let sender = self.0.lock().expect("no completion panics");
        // The channel's receiver is dropped when the benchmark finishes, so ignore a failed send.
        let _ = sender.send((completion, Instant::now()));
    }
}

/// A batch that was submitted to the log and is not durable yet.
struct Submitted {
    /// The time at which the batch was scheduled to be submitted.
    due: Instant,
    /// Whether a checkpoint was running when the batch was submitted.
    is_beside_checkpoint: bool,
    writes: Batch,
}

/// The measured latency of one batch's append.
pub(crate) struct Sample {
    pub(crate) latency: Duration,
    /// Whether a checkpoint was running when the append started or completed.
    pub(crate) is_beside_checkpoint: bool,
}

pub(crate) struct Node {
    path: PathBuf,
    store: Store,
    storage: WorkerStorage,
    state: WorkerState,
    events: Receiver<(Completion, Instant)>,
    load: Load,
    lasts: Vec<u64>,
    applied: Vec<u64>,
    batches: u64,
    applied_batches: u64,
    in_flight: VecDeque<Submitted>,
    /// For each running checkpoint, the number of batches that it includes and its start time. There can be
    /// two, because a checkpoint may start before the completion of the previous one is received.
    freezing: VecDeque<(u64, Instant)>,
    /// The number of batches that the last completed checkpoint includes.
    frozen_batches: u64,
    pub(crate) samples: Vec<Sample>,
    pub(crate) checkpoints: Vec<Duration>,
    /// The total time for which no batch could be submitted, because the memtables or the ring were full.
    pub(crate) refused: Duration,
}

impl Node {
    /// Creates a store in which every key is written and checkpointed.
    pub(crate) fn open(path: &Path) -> Node {
        crate::fresh(path);
        let identity = Identity {
            cluster: ClusterId([1; 16]),
            node: NodeId(1),
        };
        let options = Options {
            cache_bytes: load::CACHE_BYTES,
            ..Options::new(1).with_ring(RING_BYTES)
        };
        let opened = Store::open(path, identity, options).expect("the directory is writable");
        let (sender, events) = channel();
        opened.store.start(vec![Arc::new(Sink(Mutex::new(sender)))]);
        let mut node = Node {
            path: path.to_path_buf(),
            storage: opened.store.storage(0),
            state: opened.store.state(0),
            store: opened.store,
            events,
            load: Load::uniform(),
            lasts: vec![0; GROUPS as usize],
            applied: vec![0; GROUPS as usize],
            batches: 0,
            applied_batches: 0,
            in_flight: VecDeque::new(),
            freezing: VecDeque::new(),
            frozen_batches: 0,
            samples: Vec::new(),
            checkpoints: Vec::new(),
            refused: Duration::ZERO,
        };
        node.bear();
        node.preload();
        node
    }

    fn bear(&mut self) {
        let births = (0..GROUPS).map(|group| Birth {
            group: GroupId(group),
            replica: ReplicaId(group + 1),
            membership: membership(group),
            base: EntryId::ZERO,
            split: None,
            descriptor: Bytes::new(),
        });
        let births = births.collect();
        self.storage.submit(LogBatch {
            births,
            ..LogBatch::default()
        });
        self.note(Instant::now(), Vec::new());
        self.drain();
    }

    /// Writes every key, and continues until the ring has wrapped around, so that the measurement sees the
    /// steady state in which the log reuses space.
    fn preload(&mut self) {
        for batch in crate::preload() {
            self.wait_for_slot(PRELOAD_OUTSTANDING);
            self.submit(Instant::now(), batch);
        }
        let first_lap = |stats: Stats| stats.log_bytes < stats.ring_bytes + stats.ring_bytes / 16;
        while first_lap(self.store.stats()) {
            self.wait_for_slot(PRELOAD_OUTSTANDING);
            let batch = self.load.next_batch();
            self.submit(Instant::now(), batch);
        }
        for _ in 0..WARM_UP_CHECKPOINTS {
            self.run_to_checkpoint(PRELOAD_OUTSTANDING);
        }
        self.settle();
        self.samples.clear();
        self.checkpoints.clear();
        self.refused = Duration::ZERO;
    }

    /// Writes for at least `time`, with `outstanding` batches in flight.
    ///
    /// The measurement runs from the end of one checkpoint to the end of another. It therefore includes
    /// exactly the checkpoint work that its writes cause, whatever its length.
    pub(crate) fn run_for(&mut self, device: &Device, time: Duration, outstanding: usize) -> Slice {
        self.run_to_checkpoint(outstanding);
        let begun = device.begin();
        let before = self.applied_batches;
        while begun.started.elapsed() < time {
            self.run_to_checkpoint(outstanding);
        }
        let slice = begun.end((self.applied_batches - before) * BATCH as u64);
        self.settle();
        slice
    }

    /// Writes batches until a checkpoint completes.
    fn run_to_checkpoint(&mut self, outstanding: usize) {
        let done = self.checkpoints.len();
        while self.checkpoints.len() == done {
            self.wait_for_slot(outstanding);
            let batch = self.load.next_batch();
            self.submit(Instant::now(), batch);
        }
    }

    /// Submits one batch every `period`, without waiting for earlier ones. Latencies are measured from the
    /// scheduled time. Returns the number of batches that were skipped because the memtables or the ring were
    /// full.
    pub(crate) fn run_paced(&mut self, time: Duration, period: Duration) -> u64 {
        let mut due = Instant::now();
        let end = due + time;
        let mut refused = 0;
        while due < end {
            while let Some(wait) = due
                .checked_duration_since(Instant::now())
                .filter(|wait| !wait.is_zero())
            {
                if let Ok(event) = self.events.recv_timeout(wait) {
                    self.take(event);
                }
            }
            while let Ok(event) = self.events.try_recv() {
                self.take(event);
            }
            if self.is_full() {
                refused += 1;
            } else {
                let batch = self.load.next_batch();
                self.submit(due, batch);
            }
            due += period;
        }
        self.settle();
        refused
    }

    /// Returns `true` if another batch may not fit into the ring or the memtables.
    fn is_full(&self) -> bool {
        let room = self.storage.room();
        room.log_bytes.min(room.memory_bytes) < 1 << 20
    }

    fn wait_for_slot(&mut self, outstanding: usize) {
        if self.is_full() {
            let started = Instant::now();
            while self.is_full() {
                self.take_next();
            }
            self.refused += started.elapsed();
        }
        while self.in_flight.len() >= outstanding {
            self.take_next();
        }
    }

    fn drain(&mut self) {
        while !self.in_flight.is_empty() {
            self.take_next();
        }
    }

    /// Waits until a checkpoint includes all submitted batches.
    fn settle(&mut self) {
        self.drain();
        while self.frozen_batches < self.batches {
            self.store.want_checkpoint();
            self.take_next();
        }
    }

    fn submit(&mut self, due: Instant, batch: Batch) {
        let of_one_group = batch.chunk_by(|write, next| write.group == next.group);
        let writes = of_one_group.map(|writes| {
            let last = &mut self.lasts[writes[0].group as usize];
            let first = *last + 1;
            *last += writes.len() as u64;
            group_write(writes, first)
        });
        let writes = writes.collect();
        self.storage.submit(LogBatch {
            id: BatchId(self.batches + 1),
            writes,
            ..LogBatch::default()
        });
        self.note(due, batch);
    }

    fn note(&mut self, due: Instant, writes: Batch) {
        self.batches += 1;
        self.in_flight.push_back(Submitted {
            due,
            is_beside_checkpoint: !self.freezing.is_empty(),
            writes,
        });
    }

    fn take_next(&mut self) {
        let event = self.events.recv().expect("the store lives");
        self.take(event);
    }

    fn take(&mut self, (completion, at): (Completion, Instant)) {
        match completion {
            Completion::Durable { .. } => self.apply(at),
            Completion::Checkpointed { rows } if !rows.is_empty() => {
                let rows = rows.iter();
                rows.for_each(|(group, _, index)| self.storage.truncate(*group, *index));
                let (batches, started) = self.freezing.pop_front().expect("a cut was frozen");
                self.frozen_batches = batches;
                self.checkpoints.push(at.duration_since(started));
            }
            _ => {}
        }
        self.freeze_if_wanted();
    }

    fn apply(&mut self, at: Instant) {
        let done = self.in_flight.pop_front().expect("one was in flight");
        self.applied_batches += 1;
        self.samples.push(Sample {
            latency: at.saturating_duration_since(done.due),
            is_beside_checkpoint: done.is_beside_checkpoint || !self.freezing.is_empty(),
        });
        for write in done.writes {
            let group = GroupId(write.group);
            let applied = &mut self.applied[write.group as usize];
            *applied += 1;
            self.state.put(group, write.key(), write.value());
            self.state.mark_applied(group, EntryId::new(1, *applied));
        }
    }

    fn freeze_if_wanted(&mut self) {
        let Some(cut) = self.storage.cut_wanted() else {
            return;
        };
        self.state.freeze(cut);
        let rows = (0..GROUPS).zip(&self.applied).map(|(group, applied)| GroupRow {
            group: GroupId(group),
            replica: ReplicaId(group + 1),
            life: Life(1),
            applied: EntryId::new(u64::from(*applied > 0), *applied),
            membership: membership(group),
            descriptor: Bytes::new(),
        });
        let rows = rows.collect();
        self.freezing.push_back((self.applied_batches, Instant::now()));
        self.storage.freeze(cut, rows);
    }

    pub(crate) fn entries_per_commit(&self) -> f64 {
        let stats = self.store.stats();
        stats.entries as f64 / stats.commits as f64
    }

    /// Compares the state with the model, shuts the store down cleanly, and deletes its files.
    pub(crate) fn close(mut self) {
        let state = &self.state;
        self.load.check(|group, key| state.get(GroupId(group), key));
        let Node {
            path,
            store,
            storage,
            state,
            ..
        } = self;
        drop((storage, state));
        assert_eq!(store.close(), store_redb::Closed::Plain);
        crate::fresh(&path);
    }
}

fn membership(group: u64) -> Membership {
    Membership::of_voters([(ReplicaId(group + 1), NodeId(1))])
}

fn group_write(writes: &[Write], first: u64) -> GroupWrite {
    let entry = |(index, write): (u64, &Write)| Entry {
        id: EntryId::new(1, index),
        payload: Payload::Command(Stamp(1_700_000_000_000), write.pair.clone()),
    };
    let group = writes[0].group;
    GroupWrite {
        group: GroupId(group),
        replica: ReplicaId(group + 1),
        life: Life(1),
        write: WriteId(first),
        hard_state: None,
        commit: Index(first - 1),
        entries: (first..).zip(writes).map(entry).collect(),
    }
}
