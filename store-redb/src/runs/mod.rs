//! The applied state on disk: sorted runs whose bytes lie in pages of redb.
//!
//! A B-tree copies one page for each random write. Sorted runs are only ever written in order, so a write costs a few
//! sequential copies, and their number grows with the logarithm of the data.
//!
//! * An **extent** is an immutable byte string of about a MiB: blocks of rows in key order, then an index and a filter.
//! * A **part** is a range of keys in one extent. Narrowing a part hides rows without rewriting them. That is how
//!   partitions split, and how the rows of a removed replica are deleted.
//! * A **run** is a list of parts in key order that do not overlap.
//! * A **partition** is a range of stored keys with its runs, newest first. Partitions are independent of Raft groups.
//! * A **version** is the immutable list of all partitions. Each durable commit publishes a new one.
//!
//! Extents and large values are **objects**. They are written in small transactions that need not be durable, and count
//! only once a durable version names them. An object is deleted when its last reference in memory is dropped, so a reader
//! keeps its rows by holding a version. A start drops the objects that the stored version does not name.
//!
//! This module has the data structures and the readers. `flush.rs` and `merge.rs` in the parent module write them.

mod addresses;
mod block;
mod cache;
mod cursor;
mod edit;
mod extent;
mod filter;
#[cfg(feature = "fuzzing")]
pub(crate) mod fuzzing;
mod geometry;
mod index;
mod legacy;
mod lookup;
mod manifest;
mod objects;
mod policy;
mod range;
mod recent;
mod version;
mod writer;

pub(crate) use block::Value;
pub(crate) use cursor::{Cursor, Direction};

pub(crate) use filter::hash_of;
pub(crate) use geometry::Geometry;
pub(crate) use legacy::Legacy;
pub(crate) use lookup::Depth;
pub(crate) use manifest::write_partitions;
pub(crate) use objects::{Access, ReadError, Runs, View, delete_objects};
pub(crate) use policy::{Choice, Eagerness};
pub(crate) use range::{KeyRange, key_after};
pub(crate) use version::Version;
pub(crate) use writer::{Batch, NewExtent, RunWriter};
