//! Options and errors that all readers of runs share.

use crate::database::tables::StorageFailure;
use crate::format::codec::Malformed;

/// The part of a value that a reader needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Depth {
    /// Only a prefix of the value and its full length. The object of a large value is not read.
    Head,
    Whole,
}

/// Determines how a reader gets the blocks that are not in the store's cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    /// Reads a block only if it is in the page cache, and otherwise fails with [`ReadError::Miss`].
    CacheOnly,
    /// Reads a block from the disk, and adds it to the store's cache.
    Blocking,
    /// Reads ahead, and does not add blocks to the cache. This suits readers that visit each row once.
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
