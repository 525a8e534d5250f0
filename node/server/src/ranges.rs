//! The background tasks that maintain this node's ranges.
//!
//! For the ranges that it leads, a node adds and moves replicas, splits, merges and audits the ranges, and
//! reports them to the meta group. Other tasks transfer leadership away from an unhealthy node, remove expired
//! keys and those of removed tenants, and truncate logs when disk space is short.

mod apply_lag;
pub(crate) mod audit;
mod backlog;
pub(crate) mod campaign_delays;
mod debounce;
pub(crate) mod expiry;
pub(crate) mod kept_log;
pub mod local;
pub mod merge;
pub(crate) mod meta_sync;
mod outlier;
pub(crate) mod replicas;
pub mod replicate;
mod slow_disk;
pub(crate) mod snapshot_pace;
pub(crate) mod split;
pub(crate) mod split_auto;
pub(crate) mod split_journal;
mod split_pace;
pub(crate) mod statuses;
pub(crate) mod step_aside;
pub(crate) mod tenants;
pub(crate) mod upkeep;
