//! An in-process cluster of replicas for tests.
//!
//! Its disks sync on command, and its links can lose and reorder messages. A script language drives it (see
//! `testscripts/README.md`). The global safety properties are checked after every event. This module is not
//! part of the product's binary.

mod checker;
mod cluster;
mod commands;
mod host;
mod script;

pub use crate::bugs::{Bug, ExtraBug, with as with_bug, with_extra as with_extra_bug};
pub use checker::Checker;
pub use cluster::{Cluster, Link, Parcel};
pub use host::{Arriving, Disk, Host};
pub use script::{run_script, verify_scripts};
