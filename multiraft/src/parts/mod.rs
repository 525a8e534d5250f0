//! What `node::Builder` takes: a [`Storage`] and a [`Network`] that are not open yet. store-redb and transport-quic have one each, and
//! `testing` has both in memory. Only who brings a disk or a network of their own needs this module.

mod network;
mod storage;

pub use network::{Answer, Arrivals, CallFault, Caller, Network, OpenNetwork, Rejection};
pub use storage::{OpenStorage, Opened, Owner, Rows, Storage, Visit};

/// Why a part did not open, in its own terms.
pub type Cause = Box<dyn std::error::Error + Send + Sync>;
