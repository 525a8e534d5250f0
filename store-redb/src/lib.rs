//! Durable storage for the logs and the applied state of all Raft groups on a node.
//!
//! Pass a [`Directory`] to `multiraft::Builder`. Its [`Options`] set the sizes of the log and the caches.
//!
//! ```
//! use store_redb::{Directory, Options};
//!
//! let small = Directory::new("data");
//! let large = Directory::new("data").options(Options::large());
//! ```
//!
//! # Design
//!
//! A store consists of two files. The *log* is a ring buffer that all groups share, so a batch of writes from
//! any number of groups costs one fsync. The *state file* is a redb database that holds the applied state.
//! Entries are applied to memtables, which a checkpoint periodically flushes to the state file. The
//! checkpoint then frees old records of the log.
//!
//! The store never interprets the payload of an entry, does not use the network, and makes no consensus
//! decisions. `DESIGN.md`, next to this crate's manifest, describes the file formats, the invariants and the
//! assumptions about the disk.

// The layout of the source. Each module depends only on modules that are listed before it.
//
// 1. `limits`, `error`, `options` and `seeded` have constants, settings and small helpers.
// 2. `disk` abstracts the medium, and `format` has the basic encodings.
// 3. `database` is the redb file, and `runs` stores the applied state in it.
// 4. `log` and `state` have the data structures of the log and of the state in memory.
// 5. `scrub` verifies stored bytes against their checksums.
// 6. `engine` owns all of these parts and runs the background work.
// 7. `snapshot` and `worker` have the handles that callers use.
// 8. `recovery` opens the files, and `store` starts and stops the threads. `shutdown` closes a store that
//    must not exit the process. `reader` lets any thread read rows,
//    and `probe` lets it estimate what a group holds.
// 9. `directory` adapts the store to multiraft's builder, and `inspect` works on a stopped store.

mod database;
mod directory;
mod disk;
mod engine;
mod error;
mod format;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
mod inspect;
#[doc(hidden)]
pub mod internal;
mod limits;
mod log;
mod options;
mod probe;
mod reader;
mod recovery;
mod runs;
mod scrub;
mod seeded;
mod shutdown;
mod sizes;
mod snapshot;
mod state;
mod store;
#[cfg(any(test, feature = "testing"))]
#[doc(hidden)]
pub mod testing;
#[cfg(test)]
mod tests;
mod worker;

pub use directory::Directory;
pub use options::Options;
