//! Tools for the store of a stopped node, which `flotilla debug` uses.
//!
//! Both tools open the store with the same recovery code as a normal start, so they see the state that the
//! node would see.
//!
//! * `offline.rs` lists and verifies the contents of a store without writing to it.
//! * `amend.rs` appends one record to the log, for disaster recovery.

pub(crate) mod amend;
pub(crate) mod offline;
