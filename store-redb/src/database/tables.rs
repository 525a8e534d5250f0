//! Defines the tables of the state file, and the checksums that protect their rows.
//!
//! A *sealed* row starts with a checksum of its key and its value.

use crate::error::{OpenError, io_error};
use crate::format::codec::{Malformed, pair_checksum};
use bytes::Bytes;
use multiraft::{GroupId, Index};
use redb::{TableDefinition, WriteTransaction};
use std::io::ErrorKind;

/// The table with the row that identifies the state file (`header::IdentityRow`), and the scrubber's
/// bookmark.
pub(crate) const IDENTITY: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("identity");
/// The key of the identity row.
pub(crate) const IDENTITY_KEY: &[u8] = b"node";
/// The key of the position at which the scrubber continues after a start. The row is optional, and may be
/// empty.
pub(crate) const BOOKMARK_KEY: &[u8] = b"scrub";

/// Maps a group ID, in big endian, to the group's row. See `GroupLog::encode_row`.
pub(crate) const GROUPS: TableDefinition<'_, &[u8; 8], &[u8]> = TableDefinition::new("groups");

/// Maps a group ID and an index, in big endian, to a log entry that was still needed when its space in the
/// ring was freed.
pub(crate) const COLD: TableDefinition<'_, &[u8; 16], &[u8]> = TableDefinition::new("cold");

/// Maps a group ID, in big endian, to the lowest replica ID that may still be created on this node, as a
/// varint.
pub(crate) const TOMBSTONES: TableDefinition<'_, &[u8; 8], &[u8]> = TableDefinition::new("tombstones");

/// Maps the first stored key of a partition to the partition's runs. See `runs/manifest.rs`.
pub(crate) const PARTITIONS: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("partitions");

/// Maps an object's ID, in big endian, to the description of an extent or a large value. See
/// `runs/extent.rs`.
pub(crate) const OBJECTS: TableDefinition<'_, &[u8; 8], &[u8]> = TableDefinition::new("objects");

/// Maps an object's ID and a page number to that part of the object's bytes. These rows are not sealed,
/// because objects have checksums of their own.
pub(crate) const PAGES: TableDefinition<'_, &[u8; 8], &[u8]> = TableDefinition::new("pages");

/// In formats 1 and 2, maps a slot and a user key to a value, or to the number of its chunks. The table is
/// empty once the store is converted.
pub(crate) const DATA: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("data");

/// In formats 1 and 2, maps a slot, a user key and a chunk number (4 bytes, big endian) to a part of a large
/// value.
///
/// The chunk keys of two user keys cannot collide. User keys of the same length give different prefixes, and
/// user keys of different lengths give chunk keys of different lengths.
pub(crate) const CHUNKS: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("chunks");

/// An error from reading or writing stored data.
#[derive(Debug)]
pub(crate) enum StorageFailure {
    /// The stored data is damaged.
    Corrupt(String),
    /// redb or the underlying disk failed.
    Failed(redb::Error),
}

impl From<Malformed> for StorageFailure {
    fn from(malformed: Malformed) -> StorageFailure {
        StorageFailure::Corrupt(malformed.0.to_string())
    }
}

impl<E: Into<redb::Error>> From<E> for StorageFailure {
    fn from(error: E) -> StorageFailure {
        match error.into() {
            redb::Error::Corrupted(what) => StorageFailure::Corrupt(what),
            // I/O errors of the kinds `InvalidData` and `UnexpectedEof` come from redb or from this crate,
            // not from the operating system. They indicate damage, such as an invalid file header or an
            // impossible page.
            redb::Error::Io(source)
                if matches!(source.kind(), ErrorKind::InvalidData | ErrorKind::UnexpectedEof) =>
            {
                StorageFailure::Corrupt(source.to_string())
            }
            error => StorageFailure::Failed(error),
        }
    }
}

pub(crate) fn group_key(group: GroupId) -> [u8; 8] {
    group.0.to_be_bytes()
}

pub(crate) fn cold_key(group: GroupId, index: Index) -> [u8; 16] {
    let mut key = [0; 16];
    key[..8].copy_from_slice(&group.0.to_be_bytes());
    key[8..].copy_from_slice(&index.0.to_be_bytes());
    key
}

/// Decodes a key that `cold_key` encoded.
pub(crate) fn split_cold_key(key: &[u8; 16]) -> (GroupId, Index) {
    let number = |bytes: &[u8]| u64::from_be_bytes(bytes.try_into().expect("half of sixteen bytes"));
    (GroupId(number(&key[..8])), Index(number(&key[8..])))
}

/// Returns `value`, prefixed with a checksum of `key` and `value`.
pub(crate) fn seal(key: &[u8], value: &[u8]) -> Vec<u8> {
    let mut sealed = Vec::with_capacity(4 + value.len());
    sealed.extend_from_slice(&pair_checksum(key, value).to_le_bytes());
    sealed.extend_from_slice(value);
    sealed
}

/// Verifies the checksum that `seal` added, and returns the value without it.
pub(crate) fn unseal<'a>(key: &[u8], sealed: &'a [u8]) -> Result<&'a [u8], Malformed> {
    let (checksum, value) = sealed
        .split_first_chunk()
        .ok_or(Malformed("a row is too short to have a checksum"))?;
    if u32::from_le_bytes(*checksum) == pair_checksum(key, value) {
        Ok(value)
    } else {
        Err(Malformed("a row's checksum does not match"))
    }
}

/// A prefix of a value, together with the value's full length. The prefix has at least 1 KiB, unless the
/// whole value is shorter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Head {
    /// The first bytes of the value.
    pub bytes: Bytes,
    /// The length of the whole value, in bytes.
    pub length: usize,
}

/// Creates a `Head` that contains the whole value.
impl From<Bytes> for Head {
    fn from(bytes: Bytes) -> Head {
        let length = bytes.len();
        Head { bytes, length }
    }
}

/// Writes the identity row.
pub(crate) fn put_identity(transaction: &WriteTransaction, row: &[u8]) -> Result<(), StorageFailure> {
    let row = seal(IDENTITY_KEY, row);
    transaction
        .open_table(IDENTITY)?
        .insert(IDENTITY_KEY, row.as_slice())?;
    Ok(())
}

pub(crate) fn open_error(error: impl Into<StorageFailure>) -> OpenError {
    match error.into() {
        StorageFailure::Corrupt(what) => OpenError::Corrupt(what),
        StorageFailure::Failed(redb::Error::Io(source)) => io_error("open the state file", source),
        StorageFailure::Failed(error) => OpenError::Corrupt(error.to_string()),
    }
}
