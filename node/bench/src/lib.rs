//! The load of `flotilla bench`. The command line has its flags, opens its connections and prints its results.
//!
//! By default the load is a closed loop, in which each client sends its next request when it receives a
//! response. With `--request-rate` it is an open loop: requests are scheduled at fixed times, and latency is measured
//! from the scheduled time. A server stall therefore shows up in the latencies even while all clients are
//! blocked.
//!
//! The load is either a mix of puts and gets, or a YCSB workload ([`workload`]) with a load phase ([`fill`]).
//!
//! The load shares its machine with the server in many measurements, so this crate is fully optimized, unlike
//! the command line. The body of an async function is compiled in the crate that awaits it, so [`load::run`]
//! and [`fill::fill`] return boxed futures.

pub mod delete;
pub mod distribution;
pub mod fill;
pub mod load;
pub mod operation;
pub mod plan;
mod records;
pub mod report;
pub mod resp;
pub mod target;
pub mod temporary;
pub mod value;
pub mod workload;

/// A future that runs on the thread of its caller.
pub type LocalFuture<'a, T> = std::pin::Pin<Box<dyn Future<Output = T> + 'a>>;
