//! Options and errors that all readers of runs share.

use crate::database::tables::StorageFailure;
use crate::format::codec::Malformed;

/// The part of a value that a reader needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Depth {
    /// The beginning and the length. The object of a large value is not read.
    Head,
    Whole,
}

/// The way in which a reader gets the blocks that are not cached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    /// It reads those that the system has cached, and otherwise fails with [`ReadError::Miss`].
    CacheOnly,
    /// It reads them and caches them.
    Blocking,
    /// It reads ahead and bypasses the cache. For readers that pass each row once.
    Bulk,
}

#[derive(Debug)]
pub(crate) enum ReadError {
    /// The read would have to wait for the disk.
    Miss,
    Broken(StorageFailure),
}

impl From<StorageFailure> for ReadError {
    fn from(broken: StorageFailure) -> ReadError {
        ReadError::Broken(broken)
    }
}

impl From<Malformed> for ReadError {
    fn from(malformed: Malformed) -> ReadError {
        ReadError::Broken(malformed.into())
    }
}
