//! The log entries that change or inspect a whole range: splits, merges and audits.
//!
//! This module defines the entries and their encoding. `ranges/` proposes them, and `apply/` applies them.

pub mod audit;
pub mod drain;
mod encoding;
pub mod merge;
pub mod split;
