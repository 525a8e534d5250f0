//! The data types, with one file each.
//!
//! A file declares the commands of its type, describes each of them with a `CommandInfo`, and applies them to
//! the key space. Both matches are exhaustive, so a new command does not compile until it has a description
//! and an implementation. CONTRIBUTING.md shows how to add one.

pub(crate) mod keys;
pub(crate) mod string;
