//! The store: durable log and state of all groups of a node in two files, a redb database and a ring for the log, one fsync
//! per batch. It never interprets an entry's payload, knows no sockets, and decides nothing about consensus. Layout, invariants
//! and assumptions about the medium: `DESIGN.md` beside this crate's manifest.
//!
//! [`Directory`] is all that `multiraft::node::Builder` needs of it.

mod amend;
mod checkpoint;
mod codec;
mod commit;
mod committer;
mod convert;
mod direct;
mod directory;
mod disk;
mod engine;
mod error;
mod fetcher;
mod files;
mod flush;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod gaps;
mod group_log;
mod guard;
mod header;
mod install;
mod lifecycle;
mod limits;
mod loads;
mod log_file;
mod memory;
mod merge;
mod offline;
mod one_disk;
mod options;
mod order;
mod overlay;
mod pages;
mod pair;
mod record;
mod recover;
mod ring;
mod room;
mod runs;
mod scan;
mod scrub;
mod seeded;
mod slot;
mod snapshot;
mod space;
mod span;
mod state;
mod state_file;
mod statistics;
mod storage;
mod store;
mod stream;
mod sweep;
mod system;
mod tables;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
mod upkeep;

pub use amend::AmendError;
pub use directory::Directory;
pub use disk::{Disk, DiskSpace, Disks, FileDisk};
pub use error::{ExitReason, Fatal, OpenError, StoreFile, exit_process};
pub use files::Files;
pub use install::{Rows, Staging};
pub use offline::{Cell, Cells, Offline, Section, Take};
pub use options::{
    ClusterId, CommitSample, CommitTap, Entropy, Identity, Options, ScrubTap, Scrubbed, SpaceTap,
    system_entropy,
};
pub use snapshot::{Aborted, NoSnapshot, Snapshot};
#[allow(deprecated)]
pub use state::Child;
pub use state::{KeySpan, SplitOutcome, Visit, VisitHeads, WorkerState};
pub use statistics::RunStats;
pub use storage::WorkerStorage;
pub use store::{Closed, Opened, Stats, Store, divide, worker_of};
pub use tables::Head;
#[cfg(any(test, feature = "testing"))]
pub use testing::SimDisk;
