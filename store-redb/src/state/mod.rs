//! The part of the applied state that is in memory, and the bookkeeping for writing it to disk.
//!
//! A worker applies entries to its memtables. A checkpoint freezes the memtables of all workers and flushes
//! them to the sorted runs in `runs/`. The types here only hold data. The threads in `engine/` lock them and
//! do the writing.
//!
//! * `memtable/` holds the rows that no checkpoint has stored yet.
//! * `assignment.rs` assigns groups to workers.
//! * `checkpoints.rs` tracks the checkpoint in progress.
//! * `merge_work.rs` holds pending work for the merge thread.
//! * `loads.rs` queues the reads that a worker must not wait for, and `cold_keys.rs` holds the keys that they look up.
//! * `recent_keys.rs` remembers the keys that were recently looked up in the runs.
//! * `readers.rs` and `stagings.rs` track outgoing and incoming snapshots.
//! * `pins.rs` holds the rows that pins have captured.
//! * `space_ledger.rs` holds the figures about disk space.

pub(crate) mod assignment;
pub(crate) mod checkpoints;
pub(crate) mod cold_keys;
pub(crate) mod loads;
pub(crate) mod memtable;
pub(crate) mod merge_work;
pub(crate) mod pins;
pub(crate) mod readers;
pub(crate) mod recent_keys;
pub(crate) mod space_ledger;
pub(crate) mod stagings;

use parking_lot::{Condvar, Mutex};
use pins::Pins;
use readers::Readers;
use stagings::Stagings;

/// The snapshots that are being read or staged, and the pins.
#[derive(Debug, Default)]
pub(crate) struct Snapshots {
    pub(crate) readers: Mutex<Readers>,
    pub(crate) pins: Pins,
    pub(crate) stagings: Mutex<Stagings>,
    /// Notified when staged rows become durable, or when the store stops.
    pub(crate) staged: Condvar,
}
