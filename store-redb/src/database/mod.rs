//! The state file as a redb database.
//!
//! redb provides atomic commits and allocates pages, but it does not verify the pages that it reads. The
//! store therefore adds a checksum to its rows and checks the order of keys. The rows of users are not redb
//! rows. They are in the sorted runs of `runs/`, which are stored in these tables.
//!
//! * `file.rs` is the storage backend through which redb reads and writes the file, and `held.rs` combines
//!   the writes of a commit.
//! * `tables.rs` defines the tables and the checksums of their rows.
//! * `reading.rs` tracks the open read transactions.
//! * `order.rs` checks that keys ascend, so that a walk over a damaged table terminates.
//! * `pages.rs` parses redb's own file format, and `free_pages.rs` its allocator state.
//! * `dead_leaves.rs` keeps redb from reading the leaves that it deletes.
//! * `holes.rs` tracks which pages the sweep may punch, in the sets of `page_set.rs`.

pub(crate) mod dead_leaves;
pub(crate) mod file;
pub(crate) mod free_pages;
mod held;
mod holes;
pub(crate) mod order;
mod page_set;
pub(crate) mod pages;
pub(crate) mod reading;
pub(crate) mod tables;
