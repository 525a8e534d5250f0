//! Decides which nodes hold the replicas of each group, and which replica leads it.
//!
//! The library's scheduler (`multiraft/src/node/placement/`) and the server's (`node/placement`) both use this
//! crate. Its API may change in any release.
//!
//! A caller describes the cluster with [`Node`]s and [`Group`]s, builds a [`PlanningState`] from them, and adds
//! the [`Step`]s that are in flight. It then runs the phases in this order, and carries out the steps that they
//! report:
//!
//! 1. [`repair::repair`] replaces replicas that cannot stay on their nodes, and removes surplus ones.
//!    [`repair::remove_absent_learners`] may precede it.
//! 2. [`repair::replenish`] adds the replicas that a group lacks.
//! 3. [`balance::replicas`] and [`balance::leaders`] spread the load.
//!
//! *A plan never puts a majority at risk.* A live replica is removed only if another live node replaces it,
//! or if the group can spare it and all its other replicas are available. A group without a majority cannot
//! change at all, and is reported as blocked.
//!
//! A *home* of a group is a node that has one of its replicas. A *barred* replica is one that is quarantined.

pub mod balance;
mod cluster;
mod decision;
pub mod history;
pub mod planning;
pub mod repair;
pub mod score;
#[cfg(test)]
mod tests;

pub use cluster::{Backoff, Fitness, Group, Liveness, META_REPLICAS, Node, NodeState, Rules, USUAL_REPLICAS};
pub use decision::{Cause, Change, Decision, Flaw, Need, Obstacle, Reason, Step};
pub use planning::PlanningState;
