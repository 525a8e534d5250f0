//! Flotilla's backups: their format, their repositories, and the procedures that create and restore them.
//!
//! A **backup** is the state that a cluster had at one moment. A *full* backup holds all keys of its scope, and
//! an *incremental* one holds the changes since its parent. A full backup with its descendants is a **chain**.
//! A **repository** is a directory or a prefix in S3, with one folder for each backup:
//!
//! * **Parts** hold the records, sorted, compressed and optionally encrypted ([`PartWriter`], [`PartReader`]).
//! * **Indexes** say which keys each part holds. They are encrypted like the parts, because they contain keys.
//! * The **manifest** names all other files with their hashes, and is never encrypted. So a machine without the
//!   secret key can list, verify, extend and prune backups.
//!
//! Three rules keep a repository sound:
//!
//! 1. No file of a backup is ever overwritten, and each file appears atomically.
//! 2. The manifest is written last and deleted first. A folder without one is not a backup, so a command that
//!    fails or is killed leaves nothing that looks complete.
//! 3. Every byte is covered by a checksum, which is checked before the byte is interpreted. So damage is never
//!    mistaken for data, or for a newer format.
//!
//! The format knows keys, strings and the opaque members of collections, but no ranges or nodes.
//! `docs/reference/backup-format.md` specifies it.
//!
//! [`export`] writes keys for other systems, as JSON lines or as an RDB file of Redis. `flotilla-migrate` imports them.
//!
//! This crate reaches a cluster only through `flotilla-client`, and prints nothing.
//!
//! The procedures that work on every key or byte return boxed futures, and are not generic. The body of an
//! `async fn` is compiled in the crate that awaits it, and the command line is compiled with little optimization.

mod backlog;
pub mod create;
pub mod cut;
mod disk_size;
mod encryption;
mod error;
pub mod export;
mod feed;
mod findings;
mod folder;
pub mod follow;
pub mod format;
mod full;
pub mod inspection;
mod job;
pub mod lines;
mod lock;
pub mod merge;
mod part;
pub mod pieces;
mod progress;
pub mod prune;
mod rate_limit;
pub mod repository;
pub mod restore;
mod roster;
pub mod share;
mod span_set;
mod stop;
pub mod target;
mod task;
#[cfg(test)]
mod testing;
pub mod verify;

pub use encryption::{Encryption, Identity, generate_key};
pub use error::{Error, ErrorKind, Result, TOO_OLD, TOO_OLD_HINT};
pub use findings::Findings;
pub use folder::Folder;
pub use job::{Job, TenantSource, UserSource};
pub use part::{PART_BYTES, PartReader, PartWriter};
pub use progress::Progress;
pub use rate_limit::RateLimit;
pub use repository::{Repository, S3Options};
pub use roster::Roster;
pub use stop::Stop;
