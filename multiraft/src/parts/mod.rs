//! Defines the [`Storage`] and [`Network`] traits, which `node::Builder` opens when it starts a node.
//!
//! store-redb implements the storage, transport-quic implements the network, and `testing` has in-memory
//! versions of both. To use your own, implement the two small traits of `custom`. Implement the traits of this
//! module only if you need full control over batching and threads.

mod fatal;
mod network;
mod storage;

#[cfg(all(test, feature = "node"))]
pub(crate) use fatal::park_forever;
pub use fatal::{FatalError, FatalHandler, FatalKind};
#[cfg(feature = "node")]
pub(crate) use fatal::{is_parked, panic_text};
pub use network::{Answer, Arrivals, CallFault, Caller, Network, OpenNetwork, Rejection};
pub use storage::{OpenStorage, Opened, Owner, Rows, Storage, Visit};

/// An error of any type from a storage, a network or a state machine.
pub type Cause = Box<dyn std::error::Error + Send + Sync>;
