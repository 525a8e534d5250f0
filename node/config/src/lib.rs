//! The configuration of a node: its options, its certificates, and the errors with which a command exits.
//!
//! - [`options`] has the table of options, and reads them from flags, variables and a file.
//! - [`tls`] creates and loads certificates.
//! - [`exit`] defines the exit codes, and the failures that lead to them.
//! - [`build`] identifies the build of this program.
//!
//! No request passes through this crate, so it is built without optimization.

pub mod build;
pub mod exit;
pub mod options;
pub mod tls;
