//! The basic encodings and key types that the log and the state file share.
//!
//! Nothing here does I/O. Every decoder treats its input as untrusted, and returns `Malformed` for bytes that
//! it cannot decode. `DESIGN.md` shows the layouts.
//!
//! * `codec.rs` encodes varints, entries and memberships.
//! * `header.rs` encodes the header of the log and the identity row of the state file.
//! * `slot.rs` defines slots, the key spaces in which groups store their rows.
//! * `span.rs` defines spans of user keys, and maps each span of a group to a slot.

pub(crate) mod codec;
pub(crate) mod header;
pub(crate) mod slot;
pub(crate) mod span;
