//! Reads and writes RDB, the format of Redis's snapshots and of the commands DUMP and RESTORE.
//!
//! A file is a sequence of keys, and each key is a sequence of [`Element`]s. Both directions stream, so their
//! memory does not depend on the size of a file or of a collection. The exception is a stream's consumer
//! group, which is one element.
//!
//! The reader accepts versions 1 to 14 (Redis 8.8), and Valkey's version 80. The two projects give different
//! meanings to the numbers that they added after version 11. The writer uses version 9, which is the first
//! that has streams, because Redis and Valkey both load it.
//!
//! No published crate reads all these versions with their streams, unless it wraps a library in C.
//!
//! * `model.rs` defines keys and elements, independently of any encoding.
//! * `reader.rs` reads the structure of a file or a payload, and `value.rs` and `stream.rs` read the values.
//! * `input.rs` reads numbers and strings, and `packed.rs` the compact lists inside such strings.
//! * `writer.rs` writes files and payloads, and `payload_file.rs` joins payloads into a file.
//! * `functions.rs` presents the libraries of functions as one key.
//! * `slots.rs` hashes keys as Redis Cluster does.

mod array;
mod error;
pub mod functions;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzzing;
mod input;
mod model;
mod numbers;
mod packed;
mod payload_file;
mod reader;
pub mod slots;
mod stream;
#[cfg(test)]
mod tests;
mod value;
mod writer;

pub use error::Error;
pub use model::{Consumer, Delivery, Element, EntryId, Event, Group, Key, Kind, StreamCounters, Visit};
pub use payload_file::PayloadFile;
pub use reader::{has_valid_footer, is_rdb, read_file, read_large_payload, read_payload};
pub use writer::Writer;
