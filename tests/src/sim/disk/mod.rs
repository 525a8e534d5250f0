//! What lies under a simulated node: the seam between the world, which decides when things happen, and a medium, which
//! says what they are. There are two: a model of a store, which is quick, and store-redb itself on a disk in memory.
//! Whatever it is, the books of what was submitted and what is durable are kept here, for the checkers.

mod ledger;
mod model;
mod node_file;
mod tables;

pub(super) use ledger::{GroupLog, Held, Ledger};
pub(super) use model::Model;
pub(super) use node_file::{NodeFile, Sizes};

use super::machine::Played;
use super::rng::Rng;
use bytes::Bytes;
use flotilla::view::View;
use multiraft::{
    Completion, CutId, FetchRequest, GroupId, GroupRow, Index, LogBatch, RaftStorage, ReplicaId,
    RestoredGroup, Room, SnapshotHead, SnapshotReader, SnapshotStaging,
};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// A piece of a stream: small, so that streams break off in the middle.
const PIECE_BYTES: usize = 48;

/// What takes time on a disk. It begins when something waits for it, and takes effect when it ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Work {
    /// What was submitted becomes durable.
    Sync,
    /// What the workers froze becomes durable.
    Checkpoint,
    /// Cold entries are read.
    Fetch,
    /// Rows that a worker waits for are read into the cache.
    Load,
    /// The store takes one step of merging, converting, deleting or sweeping.
    Tidy,
}

/// A node's disk with the store on it. Survives its processes.
pub(super) trait Medium: fmt::Debug {
    /// A process of so many workers starts on what survived.
    fn open(&mut self, workers: usize, sizes: Sizes) -> Found;
    /// The disk as a power cut would leave it now, with these books.
    fn copy(&self, ledgers: &[Ledger], rng: &mut Rng) -> Box<dyn Medium>;
    /// The process ended in the middle of whatever was under way; `survivors`: some of that may be there all the same.
    fn crash(&mut self, rng: &mut Rng, survivors: bool);
    /// What begins now because a worker asked for it, or because there is more of it than the last one took.
    fn begin(&mut self, worker: usize) -> Vec<Work>;
    /// The step's time is over: it happens. False: it can not yet.
    fn end(&mut self, worker: usize, step: Work) -> bool;
    /// What a worker hears next. Everything durable is in the books before it is told, and nothing later is.
    fn tell(&mut self) -> Option<(usize, Completion)>;
    /// Returns the figures of the store's sorted runs, if it has any.
    fn run_stats(&self) -> Option<store_redb::RunStats> {
        None
    }
}

/// What a start found.
pub(super) struct Found {
    /// By worker.
    pub(super) parts: Vec<Part>,
    /// The way in for snapshots.
    pub(super) staging: Arc<dyn SnapshotStaging>,
    /// What was durable and is not there.
    pub(super) missing: Option<String>,
    /// What the product's state machines tell of their ranges.
    pub(super) view: Option<View>,
}

/// One worker's part of a start.
pub(super) struct Part {
    pub(super) restored: Vec<RestoredGroup>,
    pub(super) storage: Box<dyn RaftStorage>,
    pub(super) machine: Box<dyn Played>,
}

/// What a worker owns of its node's disk: everything it says is written down on its way.
pub(super) struct Log {
    ledger: Ledger,
    storage: Box<dyn RaftStorage>,
    is_full: Arc<AtomicBool>,
}

impl Log {
    /// `is_full`: nothing more is taken while it says so.
    pub(super) fn new(ledger: Ledger, storage: Box<dyn RaftStorage>, is_full: Arc<AtomicBool>) -> Log {
        Log {
            ledger,
            storage,
            is_full,
        }
    }
}

impl fmt::Debug for Log {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Log")
    }
}

impl RaftStorage for Log {
    fn submit(&mut self, batch: LogBatch) {
        self.ledger.lock().note(&batch);
        self.storage.submit(batch);
    }

    fn fetch(&mut self, request: FetchRequest) {
        self.storage.fetch(request);
    }

    fn truncate(&mut self, group: GroupId, index: Index) {
        self.ledger.lock().truncate(group, index);
        self.storage.truncate(group, index);
    }

    fn want_checkpoint(&mut self) {
        self.storage.want_checkpoint();
    }

    fn cut_wanted(&mut self) -> Option<CutId> {
        self.storage.cut_wanted()
    }

    fn freeze(&mut self, cut: CutId, rows: Vec<GroupRow>) {
        self.storage.freeze(cut, rows);
    }

    fn room(&self) -> Room {
        match self.is_full.load(Ordering::Relaxed) {
            true => Room::NONE,
            false => self.storage.room(),
        }
    }

    fn may_bear(&self, group: GroupId, replica: ReplicaId) -> bool {
        self.storage.may_bear(group, replica)
    }

    fn is_settled(&self, group: GroupId) -> bool {
        self.storage.is_settled(group)
    }

    fn snapshot(&mut self, group: GroupId) -> Box<dyn SnapshotReader> {
        Box::new(Crumbs {
            whole: self.storage.snapshot(group),
            rest: Bytes::new(),
        })
    }
}

/// Cuts a snapshot's pieces into smaller ones.
struct Crumbs {
    whole: Box<dyn SnapshotReader>,
    rest: Bytes,
}

impl SnapshotReader for Crumbs {
    fn open(&mut self) -> Result<SnapshotHead, String> {
        self.whole.open()
    }

    fn next(&mut self) -> Result<Option<Bytes>, String> {
        if self.rest.is_empty() {
            self.rest = self.whole.next()?.unwrap_or_default();
        }
        let piece = self.rest.split_to(self.rest.len().min(PIECE_BYTES));
        Ok(Some(piece).filter(|piece| !piece.is_empty()))
    }
}
