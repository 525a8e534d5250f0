//! Decides which nodes hold the replicas of each range and which replica leads it, checks admin requests, and
//! judges the health of the cluster.
//!
//! # How placement works
//!
//! The scheduler (`node/server/src/scheduler.rs`) runs on the leader of the meta group. In each round, it builds a
//! [`ClusterState`] from the meta group's records and the nodes' usage reports, and passes it to the
//! [`planner`]. The planner computes a [`Plan`] and records each step as an operation in the meta group. The
//! leader of the affected range then carries out the operation, one membership change at a time (see
//! [`steps`]). Operations are replicated, so they survive a change of either leader.
//!
//! A plan puts repairs first. It replaces replicas that are lost, quarantined, on a leaving node or in breach
//! of the placement rules, and it removes surplus replicas. Only then does it move leaders to their clients,
//! and rebalance replicas and the other leaders.
//!
//! The plan does not add replicas to a range that simply has too few. The range's own leader adds those,
//! without waiting for the scheduler.
//!
//! Planning, the checks of admin requests and the explanations are pure functions of a [`ClusterState`]. The
//! command line fetches that state from any node and calls the same functions. So for the same state, a dry
//! run, an explanation and the real decision cannot differ.
//!
//! # Modules
//!
//! | Module | Purpose |
//! |---|---|
//! | [`cluster_state`] | The input of every decision: nodes, ranges, operations and settings. |
//! | [`compose`], [`usage`] | Build that input from the meta group's records and the nodes' reports. |
//! | [`clients`] | Finds the node at which most commands of each range enter. |
//! | [`relief`] | Decides whether a follower could take a part of a busy range. |
//! | [`mod@plan`] | Chooses the next repairs and rebalancing steps. |
//! | `planning` | Translates the cluster state for `multiraft_planner`, which the library's placement uses too. |
//! | `replica_count` | The number of replicas that a group should have. |
//! | `merge` | Chooses small, idle ranges to merge. |
//! | [`planner`] | Runs one round of the scheduler, with backoff and cleanup. |
//! | [`steps`] | Turns an operation into Raft membership changes. |
//! | [`admin`] | Checks and submits admin requests, such as a drain or a manual move. |
//! | [`explain`], `forecast` | Explain the current placement, and predict the result of all plans. |
//! | [`health`], [`redundancy`] | Judge whether ranges serve, and which nodes may stop. |
//! | [`pace`] | Slows periodic work down in large clusters. |
//! | `lost`, [`words`] | Advice and formatting for messages. |
//!
//! # Terms
//!
//! A *home* of a range is a node that has one of its replicas. A *barred* replica is one that an audit has
//! quarantined. A node is *lost* once it has been unreachable for `placement.dead_after`.

pub mod admin;
pub mod clients;
pub mod cluster_state;
pub mod compose;
pub mod contention;
pub mod explain;
mod forecast;
pub mod health;
mod lost;
mod merge;
pub mod pace;
pub mod plan;
pub mod planner;
mod planning;
pub mod redundancy;
pub mod relief;
mod replica_count;
pub mod steps;
pub mod succession;
pub mod tenants;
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
mod scale_tests;
#[cfg(test)]
mod simulation;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod visit_counter;
