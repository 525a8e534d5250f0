//! The Flotilla server, which connects the Raft workers, the store, the QUIC transport and the path of a
//! request into a running node.
//!
//! The key space is divided into ranges, each of which is a Raft group. One more group, the meta group,
//! stores the list of nodes, the ranges and the placement decisions.
//!
//! # Serving
//!
//! - [`start`] builds a node from all of its parts, and shuts it down.
//! - [`gateway`] accepts native and HTTP connections, and `flotilla-resp` serves those of Redis clients.
//! - `rejection` converts a range's refusal into the error that a native client receives.
//! - [`admin`] answers operators' queries and admin requests, and [`attribution`] records their user.
//! - `turns` passes the results of each worker's turn to the metrics and the view.
//!
//! # Background work
//!
//! - [`cluster`] handles membership: creating and joining a cluster, admitting nodes, and heartbeats.
//! - `access` keeps this node's copy of the users equal to the cluster's.
//! - [`ranges`] maintains the ranges that this node leads: it adds replicas, splits, merges and audits.
//! - `scheduler` places replicas and leaders while this node leads the meta group.
//! - [`meta_client`] sends requests to the meta group.

mod access;
pub mod admin;
pub mod attribution;
pub mod cluster;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
pub mod gateway;
pub mod meta_client;
pub mod ranges;
mod rejection;
mod scheduler;
pub mod start;
mod transfers;
mod turns;
