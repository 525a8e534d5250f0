//! Collections: the storage that hashes, sets, lists, sorted sets, streams and arrays share.
//!
//! A collection is an ordered map from *parts* to values. Each data type decides what its parts mean, and begins
//! each part with a *family* byte. The key's own row holds the collection's *head* (`keyspace/head.rs`). A small
//! collection is *packed* into its head. A large one has a row for each part (`keyspace/members.rs`). A
//! [`Collection`] hides this difference.
//!
//! **Operations only read.** An operation opens its keys in a [`Context`], changes the handles, and saves them. The
//! context collects the changes, and the caller installs them only if the operation succeeds. So the same code
//! serves reads, log entries, prefetching and programs, and a failed operation changes nothing. Rows may appear
//! absent while they are prefetched, so an operation must never panic if a part is missing.
//!
//! **Budget.** Every replica applies an entry without interruption. An operation is therefore charged for each part
//! that it accesses, and stops with `Failure::NeedsProgram` when its budget is spent (`program.rs`).

mod context;
mod hiding;
mod long_values;
mod map;
pub(crate) mod named;
mod neighbours;
mod operate;
mod sample;
mod stored;
pub(crate) mod string;

pub(crate) use context::{Context, Outcome, SavedChanges, Stop};
pub(crate) use map::{Collection, Interval, TIMED_FAMILY, time_in};
pub use operate::Effect;
pub(crate) use operate::{HasEffect, Operate, declared_event, operations};
pub(crate) use sample::Random;
