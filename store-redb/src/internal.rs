//! The items that Flotilla's server and its other crates need. They may change in any release.

pub use crate::database::tables::Head;
pub use crate::disk::{Disk, DiskSpace, Disks, FileDisk};
pub use crate::engine::statistics::RunStats;
pub use crate::error::{AmendError, ExitReason, Fatal, OpenError, StoreFile, exit_process};
pub use crate::inspect::offline::{Cell, Cells, Offline, Section, Take};
pub use crate::log::index::lifecycle::SplitOutcome;
pub use crate::options::{
    ClusterId, CommitSample, CommitTap, Entropy, Identity, ScrubTap, Scrubbed, SpaceTap, system_entropy,
};
pub use crate::probe::{Probe, SpanSize};
pub use crate::reader::{RowReader, RowUnavailable};
pub use crate::recovery::files::Files;
pub use crate::runs::Direction;
pub use crate::sizes::SizeSample;
pub use crate::snapshot::incoming::Staging;
pub use crate::snapshot::outgoing::{Aborted, NoSnapshot, Snapshot};
pub use crate::snapshot::pin::Pin;
pub use crate::state::assignment::{divide, worker_of};
pub use crate::state::memtable::forks::ForkWrites;
pub use crate::state::memtable::relocation::ReleasedRows;
pub use crate::state::stagings::Rows;
pub use crate::store::{Closed, Opened, Stats, Store};
#[cfg(any(test, feature = "testing"))]
pub use crate::testing::SimDisk;
pub use crate::worker::fork::Fork;
pub use crate::worker::raft_storage::WorkerStorage;
pub use crate::worker::scan::{Visit, VisitHeads};
pub use crate::worker::state::{KeySpan, WorkerState};
