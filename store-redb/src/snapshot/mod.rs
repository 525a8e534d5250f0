//! The handles for sending and receiving the snapshot of a group.
//!
//! An outgoing snapshot reads the rows of a group as of one checkpoint. An incoming snapshot is staged in a
//! slot that no group uses, and an install record in the log then assigns that slot to the group. Both
//! directions work in chunks, so memory use does not depend on the size of the snapshot.
//!
//! * `outgoing.rs` has `Snapshot`, which reads the rows.
//! * `pin.rs` has `Pin`, which reads the rows of a group as of any moment, including those in the memtables.
//! * `incoming.rs` has `Staging`, which stages the rows.
//! * `stream.rs` encodes the rows as the byte stream that nodes exchange.

pub(crate) mod incoming;
pub(crate) mod outgoing;
pub(crate) mod pin;
pub(crate) mod stream;
