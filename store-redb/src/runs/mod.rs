//! The applied state on disk: sorted runs whose bytes lie in pages of redb.
//!
//! A B-tree copies one page for each random write. Sorted runs are only ever written in order, so a write
//! costs a few sequential copies, and their number grows with the logarithm of the data.
//!
//! * An **extent** is an immutable byte string of about a MiB: blocks of rows in key order, then an index and
//!   a filter.
//! * A **part** is a range of keys in one extent. Narrowing a part hides rows without rewriting them. That is
//!   how partitions split, and how the rows of a removed replica are deleted.
//! * A **run** is a list of parts in key order that do not overlap.
//! * A **partition** is a range of stored keys with its runs, newest first. Partitions are independent of
//!   Raft groups.
//! * A **version** is the immutable list of all partitions. Each publication commits a new one.
//!
//! Extents and large values are **objects**. They are written in small transactions that need not be durable,
//! and count only once a version references them. An object is deleted when its last reference in
//! memory is dropped, so a reader keeps its rows by holding a version. A start drops the objects that the
//! stored version does not reference.
//!
//! This module has the data structures and the readers. `engine/flush.rs` and `engine/merge.rs` write new
//! runs.
//!
//! * `block.rs`, `index.rs`, `filter.rs` and `extent.rs` define the format of an extent, and `writer.rs`
//!   encodes one. `large.rs` divides large values, and `compression.rs` wraps zstd.
//! * `version.rs` describes the runs, `edit.rs` derives the next version, and `manifest.rs` stores it.
//! * `policy.rs` chooses merges, and `geometry.rs` chooses sizes.
//! * `lookup.rs` finds one key with the help of `guide.rs`, and `cursor.rs` walks a range. `range.rs` and
//!   `access.rs` have their arguments.
//! * `objects.rs` reads objects through redb and `cache.rs`. `by_address.rs` reads blocks directly from the
//!   file, at the offsets in `addresses.rs`. `summaries.rs` caches filters and indexes.
//! * `deletion.rs` deletes the objects that were dropped.
//! * `fuzzing.rs` exposes the decoders to fuzzers.

mod access;
mod addresses;
mod block;
mod by_address;
mod cache;
mod compression;
mod cursor;
mod deletion;
mod edit;
mod estimate;
mod extent;
mod filter;
#[cfg(feature = "fuzzing")]
pub(crate) mod fuzzing;
mod geometry;
mod guide;
mod index;
mod large;
mod lookup;
mod manifest;
mod objects;
mod policy;
mod range;
mod sizes;
mod summaries;
mod version;
mod writer;

pub(crate) use access::{Access, Depth, ReadError};
pub(crate) use block::Value;
pub(crate) use cursor::Cursor;
pub(crate) use filter::hash_of;
pub(crate) use geometry::Geometry;
pub(crate) use manifest::write_partitions;
pub(crate) use policy::{Choice, GarbageThreshold, is_cold};
pub use range::Direction;
pub(crate) use range::{KeyRange, key_after, shared_bytes};
pub(crate) use version::Version;
pub(crate) use writer::{Batch, NewExtent, RunWriter};

use crate::database::file::StateFile;
use crate::database::reading::HeldRead;
use crate::database::tables::{PAGES, StorageFailure};
use block::Block;
use bytes::Bytes;
use cache::Cache;
use extent::Ledger;
use filter::Filter;
use index::BlockIndex;
use parking_lot::Mutex;
use redb::{ReadOnlyTable, TableError};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use version::Shape;

/// A read-only view of one publication of the state file.
pub(crate) struct View {
    pub(crate) version: Arc<Version>,
    /// The table `pages`, or `None` until the first commit in format 3 has created it.
    pages: Option<ReadOnlyTable<&'static [u8; 8], &'static [u8]>>,
    pub(crate) transaction: HeldRead,
}

impl View {
    pub(crate) fn new(transaction: HeldRead, version: Arc<Version>) -> Result<View, StorageFailure> {
        let pages = match transaction.open_table(PAGES) {
            Err(TableError::TableDoesNotExist(_)) => None,
            opened => Some(opened?),
        };
        Ok(View {
            version,
            pages,
            transaction,
        })
    }
}

/// The state that all readers and writers of runs share.
pub(crate) struct Runs {
    file: Arc<StateFile>,
    /// The view of the newest publication, or `None` once the store is closed.
    view: Mutex<Option<Arc<View>>>,
    shape: Mutex<Shape>,
    pub(crate) ledger: Arc<Ledger>,
    next_id: AtomicU64,
    cache_bytes: usize,
    /// The part of the cache that the engine uses to choose hot rows.
    set_aside_bytes: usize,
    /// The memory of the workers' hot rows, which counts against the cache.
    hot_bytes: AtomicUsize,
    filters: Cache<Filter>,
    indexes: Cache<Arc<BlockIndex>>,
    blocks: Cache<Arc<Block>>,
    large_values: Cache<Bytes>,
    pub(crate) hits: AtomicU64,
    pub(crate) misses: AtomicU64,
    pub(crate) summary_reads: AtomicU64,
}
