//! Collects what the Redis gateway shows to operators.
//!
//! * `key_counts.rs` keeps the keyspace section of INFO.
//! * `monitor.rs` shows the commands of all connections to those that have sent MONITOR.
//! * `denials.rs` keeps the entries of ACL LOG, and counts them.

pub(crate) mod denials;
pub(crate) mod key_counts;
pub(crate) mod monitor;
