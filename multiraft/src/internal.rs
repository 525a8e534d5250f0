//! The items that Flotilla's server and its other crates need. They may change in any release.

pub use crate::event::Event;
pub use crate::failure_detector::{FailureDetector, Liveness, NodeHeartbeat, Presence, Sight};
#[cfg(feature = "host")]
pub use crate::host::{
    departure::{Departure, TargetNodes, successors},
    homes::Homes,
    raft::Rafts,
};
pub use crate::inbox::{Doorbell, Inbox, InboxSender, SilentBell};
pub use crate::machine::{LeasedReads, Loads, Quarantine, Relocations, Splits};
pub use crate::receiving::{Incoming, Question, Way};
pub use crate::relocation::Relocation;
pub use crate::snapshot::{Arrival, HEAD_BYTES_MAX, Offer, Sent, SnapshotEvent};
pub use crate::terms::{Electorate, Terms};
pub use crate::worker::Worker;
pub use raft_core::internal::layout;

pub mod disk_history {
    pub use crate::disk_history::*;
}

pub mod limits {
    pub use crate::limits::*;
}

pub mod wire {
    pub use crate::wire::*;
}
