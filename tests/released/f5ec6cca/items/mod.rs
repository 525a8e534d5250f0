//! A program that uses the public items of the library crates exactly as f5ec6cca defined them. It is only
//! compiled, and it is never edited: if it stops compiling, the change breaks programs of that release.
//!
//! The files were generated from rustdoc's JSON output for that commit. They omit every item that 66aea52 had
//! in the same form, so they cover the release only together with `e9c6b76/items` and `66aea52/items`. The
//! `mod.rs` files of those folders explain the functions. Items with `#[doc(hidden)]` are not promised.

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
