//! Where replicas and leaders belong: decided by whoever leads the meta group, carried out by the leaders of the ranges
//! (`ranges/replicate.rs`).
//!
//! `plan`, `orders` and `explain` are pure functions of a [`ClusterState`]. The command line asks any node for the picture and calls the same
//! functions, so that a dry run, an explanation and what is done cannot differ.
//!
//! Replicas that a range lacks are no matter of this room: the range's own leader adds them, without waiting for anybody.

pub mod cluster_state;
pub mod compose;
pub mod explain;
mod forecast;
pub mod health;
mod lost;
mod merge;
pub mod orders;
pub mod plan;
pub mod planner;
mod planning;
pub mod redundancy;
mod replica_count;
mod score;
pub mod steps;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod usage;
pub mod words;

pub use cluster_state::{ClusterState, Health, Node, Range};
pub use explain::{explain_node, explain_range};
pub use forecast::forecast;
pub use plan::{Blocked, Plan, plan};
pub use replica_count::wanted;

#[cfg(test)]
mod properties;
#[cfg(test)]
mod simulation;
#[cfg(test)]
mod tests;
