//! The path of a request, from the gateway that accepted it to the leader of its range.
//!
//! - [`Router`] has the entry points for the requests and the scripts of clients. It decides which requests run as
//!   programs (`way.rs`), and which writes get a mark. `combiner.rs` lets the writes of a gateway's turn ([`turn`]) share
//!   their log entries.
//! - [`programs`] runs scripts and long commands.
//! - [`service`] is the interface through which both of them send requests. Its [marker](service::marker) gives a
//!   write an ID, so that it is safe to repeat.
//! - [`requests`] routes each request to the leader of its range, forwarding and retrying as needed. It also
//!   confirms reads, and coordinates transactions and cuts across ranges. The route table is in
//!   `flotilla_range::view`, because the local replicas update it.
//! - [`wiring`] connects `requests` to the workers and to the other nodes.
//! - [`memory`] is the budget that programs and gateways share, and [`sharing`] records what each user takes.
//!   [`long_work`] keeps a long computation from delaying the other tasks of its thread.
//! - [`call_kind`] lists the kinds of calls between nodes, and [`peers`] records which nodes respond.
//! - [`slow`] is the slow log, and [`load`] measures the load of keys, clients and ranges.
//!
//! This crate opens no port, reads no option, and knows neither Lua nor the protocols of clients.
//! `flotilla-server` connects it to the gateways.

pub mod call_kind;
mod combiner;
pub mod load;
pub mod long_work;
pub mod memory;
pub mod peers;
pub mod programs;
pub mod requests;
mod router;
pub mod service;
pub mod sharing;
pub mod slow;
pub mod turn;
mod way;
pub mod wiring;

pub use combiner::pipeline_entry;
pub use router::{Router, RouterOptions};
