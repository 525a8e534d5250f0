//! Moves keys into a cluster, from files or from a running Redis.
//!
//! [`import`] writes the keys of RDB files and of JSON lines. [`source`] reads a running Redis, [`follower`] keeps an
//! import up to date with it, and [`compare`] checks the result.
//!
//! This crate reaches a cluster only through `flotilla-client`, and prints nothing. It shares its errors, its progress
//! and the loading of keys with the restores of `flotilla-backup`.
//!
//! The procedures that work on every key or byte return boxed futures, and are not generic. The body of an
//! `async fn` is compiled in the crate that awaits it, and the command line is compiled with little optimization.

pub mod compare;
pub mod follower;
pub mod import;
mod mirror;
mod rows;
pub mod source;
