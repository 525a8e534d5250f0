//! The data types, with one file each.
//!
//! The file of a collection type declares its operations and runs them (`collection.rs`), and `typed.rs` joins them.
//!
//! Each of `keys.rs` and `string.rs` declares the commands of its type with their descriptions, and applies them to the
//! key space. A new command does not compile until it has a description, a keyspace event and an implementation.
//! CONTRIBUTING.md shows how to add one.

pub mod array;
pub mod bitfield;
pub mod bitmap;
pub mod draw;
pub mod dump;
pub mod elements;
pub mod geo;
pub mod hash;
pub mod hyperloglog;
pub(crate) mod keys;
pub mod list;
pub mod member_scan;
pub(crate) mod ranks;
pub mod reap;
pub mod set;
pub mod sort;
pub mod sorted_set;
pub mod stream;
pub(crate) mod string;
pub mod substring;
pub mod text;
pub(crate) mod typed;

pub use ranks::index::is_indexed;
