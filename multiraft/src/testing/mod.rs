//! In-memory storage and network for tests, simulators and examples, and conformance suites for your own
//! implementations.
//!
//! Do not use these parts in production. The disk exists only in memory and loses unsynced writes in a
//! simulated crash, and the network drops messages on request.

mod bulk_suite;
#[cfg(feature = "node")]
mod ledger;
#[cfg(feature = "node")]
mod links_suite;
mod machine_suite;
mod mem_disk;
mod mem_links;
mod mem_network;
mod mem_rows;
#[cfg(feature = "node")]
mod mem_store;
#[cfg(feature = "node")]
mod mem_transport;
mod network_suite;
#[cfg(feature = "node")]
mod paused;
#[cfg(feature = "node")]
pub(crate) mod probe;
#[cfg(feature = "node")]
pub(crate) mod simulation;
mod snapshot_suite;
mod storage_suite;
#[cfg(feature = "node")]
mod store_suite;
#[cfg(feature = "node")]
mod survival_suite;
mod tally;
#[cfg(test)]
mod tests;
#[cfg(feature = "node")]
mod transport_suite;

pub use bulk_suite::{BulkRecorder, BulkRun, BulkSeen, BulkWatch, bulk_suite};
#[cfg(feature = "node")]
pub use links_suite::links_suite;
pub use machine_suite::{MachineHarness, machine_suite};
pub use mem_disk::{MemDisk, MemStorage, SyncMode};
pub use mem_network::{BulkFault, MemLink, MemNetwork, Receive};
pub use mem_rows::MemRows;
#[cfg(feature = "node")]
pub use mem_store::{Crash, MemStore};
#[cfg(feature = "node")]
pub use mem_transport::{MemTransport, TransportFaults};
pub use network_suite::{NetworkHarness, network_suite};
#[cfg(feature = "node")]
pub use paused::deterministic;
#[cfg(feature = "node")]
pub use simulation::{Counts, Simulation};
pub use snapshot_suite::{SnapshotHarness, snapshot_suite};
pub use storage_suite::{StorageHarness, storage_suite};
#[cfg(feature = "node")]
pub use store_suite::store_suite;
#[cfg(feature = "node")]
pub use survival_suite::{rows_suite, survival_suite};
pub use tally::Tally;
#[cfg(feature = "node")]
pub use transport_suite::transport_suite;
