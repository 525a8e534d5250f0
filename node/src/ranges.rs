//! What this node does for the ranges that it leads: gives them the replicas that they lack, splits them, compares their replicas, and
//! tells the meta group of them.

pub(crate) mod audit;
mod backlog;
pub(crate) mod kept_log;
pub mod local;
pub mod merge;
pub(crate) mod meta_sync;
pub mod replicas;
pub mod replicate;
mod slow_disk;
pub(crate) mod split;
pub(crate) mod split_auto;
pub(crate) mod split_journal;
pub(crate) mod step_aside;
pub(crate) mod upkeep;
