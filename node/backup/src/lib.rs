//! Backups.

pub mod cut;
