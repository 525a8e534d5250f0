//! The path of a request, from the gateway that accepted it to the state machine of its range.
//!
//! - [`requests`] routes each request to the leader of its range, forwarding and retrying as needed. It also
//!   coordinates transactions and cuts across ranges.
//! - [`view`] holds this node's knowledge of every range: its bounds, members and leader.
//! - [`apply`] is the state machine to which the workers apply committed entries.
//! - [`range_ops`] defines the log entries for splits, merges and audits.
//! - [`range_clock`] is the clock by which the keys of a range expire.
//! - [`call_kind`] lists the kinds of calls between nodes.
//! - [`seams`] lets the simulator interrupt an entry, and seed bugs into leased reads.
//! - [`time`] reads the wall clock, and paces periodic tasks.
//!
//! This crate opens no port and reads no option. `flotilla-server` connects it to the gateways.

pub mod apply;
pub mod call_kind;
pub mod range_clock;
pub mod range_ops;
pub mod requests;
pub mod seams;
pub mod time;
pub mod view;
