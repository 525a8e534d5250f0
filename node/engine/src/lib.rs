//! The parts of a running node that work for each request, for each turn of a worker, or for each range.
//!
//! `flotilla-server` starts a node and runs its background tasks. That code mostly waits, so the tests' build does
//! not optimize it. This crate is always optimized. Rust compiles a generic function in the crate that calls
//! it, and the body of an async function in the crate that spawns it. The server therefore starts the workers,
//! the runtimes and the Redis gateway through functions of this crate that are neither generic nor async.
//!
//! - [`runtime`] runs tasks on threads of their own.
//! - [`workers`] starts the Raft workers, and connects them to the store and the network.
//! - [`turns`] passes the results of each turn to the metrics and the view, and [`transfers`] collects the
//!   progress of snapshots.
//! - [`routing`] connects the router of requests to the workers and to the other nodes.
//! - [`redis`] starts the Redis gateway.
//! - [`native`] is the gateway for native clients. [`rejection`] converts a range's refusal into their error,
//!   and [`attribution`] records the user of an admin request.
//! - [`usage`] reports the load of all ranges to the scheduler, and [`leaders`] logs the changes of their leaders.

pub mod attribution;
pub mod leaders;
pub mod native;
pub mod redis;
pub mod rejection;
pub mod routing;
pub mod runtime;
pub mod transfers;
pub mod turns;
pub mod usage;
pub mod workers;
