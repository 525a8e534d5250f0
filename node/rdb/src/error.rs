//! The error type of the reader.

/// The reason why a file or a payload was not read to its end.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The input could not be read.
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// The input is malformed or incomplete.
    #[error("{problem} at byte {offset}")]
    Damaged {
        /// The number of bytes that had been read when the problem was found.
        offset: u64,
        /// A description of the problem.
        problem: &'static str,
    },
    /// The input shows no sign of damage, but has a type of record that the reader does not know. Release
    /// candidates and Redis Enterprise write such records.
    #[error("it has a record of the unknown type {record} at byte {offset}")]
    UnknownRecord {
        /// The number of bytes that had been read when the record was found.
        offset: u64,
        /// The first byte of the record.
        record: u8,
    },
    /// The file is the start of an append-only log, so it lacks the writes in the rest of that log.
    #[error("it is the base of an append-only log, which lacks the writes since the log's last rewrite")]
    LogBase,
    /// The input has this version, which the reader does not know.
    #[error("it has RDB version {0}, but only versions 1 to 14 and Valkey's version 80 can be read")]
    Version(u16),
    /// The caller's function has returned `false`.
    #[error("the caller has stopped the reader")]
    Stopped,
}
