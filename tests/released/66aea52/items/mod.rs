//! A program that uses the public items of the library crates exactly as 66aea52 defined them. It is only
//! compiled, and it is never edited: if it stops compiling, the change breaks programs of that release.
//!
//! The files were generated from rustdoc's JSON output for that commit. They omit every item that
//! `e9c6b76/items` already uses in the same form, so only both programs together cover the release. That
//! folder's `mod.rs` explains the functions. In addition:
//!
//! * `fields_*` builds a struct from a literal, unless the struct is `#[non_exhaustive]` or has private fields.
//! * `dyn_*` requires that a trait can be used as a trait object.
//! * A `const fn` is called from a `const fn`.

mod flotilla_client_items;
mod multiraft_items;
mod raft_core_items;
mod store_redb_items;
mod transport_quic_items;

use bytes::Bytes;
use std::fmt::{Debug, Display};
use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;

/// A type of another program. It takes its associated types from `It`.
struct Own<It>(It);
