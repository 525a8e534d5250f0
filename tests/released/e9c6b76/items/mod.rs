//! A program that uses every public item of the library crates exactly as e9c6b76 defined it. It is only
//! compiled, and it is never edited: if it stops compiling, the change breaks programs of that release.
//!
//! The files were generated from rustdoc's JSON output for that commit.
//!
//! * Every public path is imported, and every function is called with its types.
//! * `variants_*` matches an enum and `fields_*` destructures a struct. They use `_` or `..` only if the type is
//!   `#[non_exhaustive]` or has private fields, so a new member of an exhaustive type fails to compile.
//! * `traits_*` requires the traits that a type implemented.
//! * [`Own`] implements every trait with only its required methods, so a new required method fails to compile.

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
