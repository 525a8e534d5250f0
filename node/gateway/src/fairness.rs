//! Keeps one client or user from taking the whole node. The budget for memory and the record of what each user
//! takes are in the router (`flotilla_router::memory` and `sharing`), because its programs count against them too.
//!
//! * `workload.rs` sums up the work that each tenant has in flight, and notices when tenants compete.
//! * `large_values.rs` runs the commands with large values one at a time.
//! * `log_limit.rs` limits the rate of log lines that clients can cause.

pub(crate) mod large_values;
pub(crate) mod log_limit;
pub(crate) mod workload;

pub(crate) use flotilla_router::long_work;
