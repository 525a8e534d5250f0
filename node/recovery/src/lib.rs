//! Restores service after ranges have permanently lost most or all of their replicas. It works on the files of stopped
//! nodes, and prints nothing. `flotilla debug recover` has its three steps.
//!
//! `collect` describes a stopped node (`info.rs`), `plan` decides what happens to each range (`planner.rs`),
//! and `apply` writes those changes to a node's log (`change.rs`). The running nodes do the rest
//! (`node/server/src/cluster/recovery.rs`).
//!
//! # How it works
//!
//! `apply` appends a membership entry to the log of a surviving replica, in which that replica is the only
//! voter. Raft uses the last membership in the log, committed or not, so the replica elects itself at the
//! next start and commits its whole log. The server then adds replicas. Ordinary `Thaw`, `Decline`
//! and `Split` entries abort merges and trim ranges. Keys without any copy get a new range.
//!
//! The range's other remaining replicas get the same membership after their last committed entry, marked as
//! committed. They apply it at the next start and are deleted like any removed replica (multiraft's rules R5
//! and R7). A tombstone blocks a replica that has not been created yet.
//!
//! # Safety argument
//!
//! * *The change is atomic.* All changes to a node's replicas are one record of its log (`Offline::amend`). A
//!   second run recognises them.
//! * *The log could have arisen normally.* A leader of a new term could have written these entries, so a
//!   start needs no special rule for joint memberships, unapplied changes, splits or snapshots.
//! * *Old majorities cannot win.* The new term is a million above any known one, so no remaining replica
//!   votes for an old log.
//! * *The lost nodes are rejected*, and exit when a recovered node rejects them. The list of lost nodes is
//!   written first. This is not a guarantee, because lost nodes that are started together serve clients until
//!   they reach a recovered node.
//! * *No ID is used twice.* New ranges get IDs far above all known ones, and the meta group skips past them.
//! * *A plan applies only to the store that it was made from*, with the same last record.
//!
//! Writes that only the lost nodes had are gone. Entries at the end of a surviving log take effect, even if
//! no client got a reply.
//!
//! The running nodes resolve the intents and commit records that remain. They find a transaction's other ranges
//! by key, and a range that has lost the commit record reports the transaction as aborted, so it can be half
//! done. A range that the recovery splits has its intents and records deleted first, because they never move.

mod apply;
mod change;
mod check;
mod document;
pub mod explain;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod info;
pub mod plan;
mod planner;
mod replay;
mod span;
pub mod store;
mod survey;
#[cfg(test)]
mod tests;
mod unused;

pub use apply::PreparedChanges;
pub use change::{Change, Effect};
pub use document::checked_plan;
pub use info::{Info, Parent, Place};
pub use span::{Key, Range, Span};
