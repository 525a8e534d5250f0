//! The Redis commands.
//!
//! Each family of commands has one file, which holds the rows that describe its commands and the functions
//! that run them. A handler parses the arguments of a `Call`, and either writes the reply or returns the
//! requests that it needs. `table.rs` collects the rows of all families.
//!
//! `translator.rs` runs the handlers outside a node.

mod array;
pub(crate) mod bitfield;
pub(crate) mod bitmap;
pub(crate) mod call;
mod clients;
pub(crate) mod cluster;
pub(crate) mod collection;
pub(crate) mod connection;
mod direct;
pub(crate) mod direct_replies;
pub(crate) mod dump;
pub(crate) mod exec_program;
mod function;
mod geo;
pub(crate) mod hash;
pub(crate) mod help;
pub(crate) mod hyperloglog;
mod info;
mod isolation;
pub(crate) mod keys;
mod lifetime;
pub(crate) mod list;
pub(crate) mod listed;
pub(crate) mod members;
pub(crate) mod permission;
pub(crate) mod plan;
pub(crate) mod pop;
pub(crate) mod pubsub;
pub(crate) mod script;
mod security;
pub(crate) mod sentinel;
pub(crate) mod server;
pub(crate) mod set;
pub(crate) mod sort;
pub(crate) mod sorted_set;
mod statistics;
pub(crate) mod stream;
pub(crate) mod string;
pub(crate) mod table;
mod time;
pub(crate) mod tools;
mod tracking;
pub(crate) mod transaction;
pub(crate) mod translator;
pub(crate) mod users;
