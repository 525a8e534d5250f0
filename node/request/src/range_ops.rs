//! The log entries that change or inspect a whole range: splits, merges and audits. `capture.rs` adds the read
//! with which a cut inspects a range.
//!
//! This module defines the entries and their encoding. `ranges/` proposes them, and `apply/` applies them.

pub mod audit;
pub mod capture;
pub mod drain;
pub mod encoding;
pub mod merge;
pub mod split;
