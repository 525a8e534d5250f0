//! Judges the health of the cluster.
//!
//! [`judge`] turns the [`Facts`] of a health report (`node/server/src/admin/health.rs`) into a [`Verdict`].
//! `status`, `node stats`, `node safe-to-stop`, the safety checks of admin requests, `range explain`,
//! `/readyz`, the status page and the metrics all read that verdict. This module only reports, and never
//! repairs anything.

mod facts;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod problem;
mod progress;
#[cfg(test)]
mod properties;
mod range;
pub mod readiness;
#[cfg(test)]
mod scenarios;
pub mod settling;
mod verdict;

pub(crate) use facts::group_by;
pub use facts::{
    Facts, Impairment, LedRanges, NodeFacts, NodeReport, RangeHomes, ReplicaState, Replicas, Response,
};
pub use facts::{impairment, zone_of};
pub use problem::{Cause, Problem};
pub use progress::Progress;
pub use range::{RangeHealth, Service};
pub use verdict::{Counts, TROUBLES};
pub use verdict::{Verdict, judge};
