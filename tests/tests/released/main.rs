//! Checks this build against what the releases 0.1.0 (c145072), 0.1.1 (e9c6b76), 0.1.2 (66aea52), 0.1.3
//! (f5ec6cca) and 0.1.4 (20c068c0) promised: their interfaces, programs that use their crates, and the data of their
//! clusters. The files are in `tests/released` and are never changed.
//!
//! Additions are allowed, except for members of exhaustive types. A test names each thing that is missing or
//! different. A compile error in the `items` modules or in `program.rs` means that a public item changed in a
//! way that breaks other programs. Keep the old form, and mark it as deprecated if there is a better one.

mod aliases;
mod backups;
mod breaks;
mod command_line;
mod data;
mod gateways;
mod json;
mod library_export;
mod native;
mod old_nodes;
mod program;
mod surface;

use flotilla_tests::cluster::dev;

/// Uses every public item that the crates had in 0.1.0. It is only compiled.
#[allow(clippy::all, dead_code, deprecated, elided_lifetimes_in_paths, unused)]
#[allow(unused_qualifications)]
#[path = "../../released/c145072/items.rs"]
mod items_c145072;

#[allow(clippy::all, clippy::pedantic, deprecated, elided_lifetimes_in_paths, unused)]
#[allow(unused_qualifications)]
#[path = "../../released/e9c6b76/items/mod.rs"]
mod items_e9c6b76;

#[allow(clippy::all, clippy::pedantic, deprecated, elided_lifetimes_in_paths, unused)]
#[allow(unused_qualifications)]
#[path = "../../released/66aea52/items/mod.rs"]
mod items_66aea52;

#[allow(clippy::all, clippy::pedantic, deprecated, elided_lifetimes_in_paths, unused)]
#[allow(unused_qualifications)]
#[path = "../../released/f5ec6cca/items/mod.rs"]
mod items_f5ec6cca;
