//! Stores the table of users on this node, and keeps it equal to the cluster's.
//!
//! The meta group holds the authoritative table, as bytes with a version. It never parses them. A node edits
//! the table by reading it, applying the edit, and writing the result if the version is unchanged
//! (`editor.rs`). It then sends the new table to all nodes, so that the change applies at once.
//!
//! Every node also polls the meta group, or its peers while the meta group does not respond (`sync.rs`), and
//! keeps its copy in `access.json` (`file.rs`). Logins therefore need no quorum. A table is only ever replaced
//! with one of a higher version, so the order in which copies arrive does not matter. `revocation.rs` keeps
//! the holders of revoked keys from linking as nodes.
//!
//! A node that has lost contact may have missed an edit, so it serves keys only under a lease (`renewal.rs`).
//! `upkeep.rs` makes the changes that no client sends: it stores the first table of a new cluster, and lists the nodes
//! that have left. `tenants.rs` prepares the ranges of the tenants that an edit creates.
//!
//! The crate `flotilla-access` defines the table and the checks.

mod editor;
pub(crate) mod exchange;
mod file;
mod renewal;
mod revocation;
mod sync;
mod tenants;
mod upkeep;

pub(crate) use file::LocalTable;
pub(crate) use revocation::{check_node_certificate, node_keys};
pub(crate) use sync::Synchronizer;

#[cfg(test)]
mod tests;
