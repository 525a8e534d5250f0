//! Programs, which run commands outside the ranges and then install their changes.
//!
//! A log entry must be short, deterministic and confined to one range. A script is none of these, and neither is a
//! command that reads a million members or moves an element to another range. Such a request runs as a *program* on
//! the node that received it, or on the leader to which that node [delegates](delegation) it:
//!
//! 1. Its commands run against a [`Workspace`], with the same code that applies them in a range. The workspace
//!    fetches rows from the leaders as they are needed (`Query::Heads` and `Query::Members`), and buffers all writes.
//! 2. One `Command::Install` checks that every fetched key still has its version, and installs the changes. It runs
//!    as a transaction if the keys lie in several ranges.
//! 3. If a key has changed, the program runs again.
//!
//! **Safety rests on the check alone.** To keep a busy key from changing every time, a program also *reserves* its keys
//! at their leaders, which then hold back other writes. Reservations exist only in memory, and may be lost at any time
//! (`node/router/src/requests/txn/reservations.rs`).

mod cache;
pub mod delegation;
mod field_expiry;
mod gaps;
mod history;
mod listing;
mod routing;
mod rows;
mod staging;
mod stretches;
#[cfg(test)]
mod tests;
mod workspace;

pub use crate::command::DecodedStep;
pub use crate::keyspace::budget::BulkSizes;
pub use cache::{FetchedHead, Source};
pub use history::EarlierChanges;
pub use routing::{ReservationEffect, awaited, is_install, is_marked, pipelined_commands, reserving};
pub use workspace::{Allowance, Workspace};
