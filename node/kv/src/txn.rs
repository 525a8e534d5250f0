//! The commands that contain other commands: transactions, and commands that take effect only once.

pub(crate) mod once;
mod transaction;
