//! The tables in the state file, and the checksums that seal their rows.

use crate::error::{OpenError, io_error};
use crate::format::codec::{Malformed, pair_checksum};
use bytes::Bytes;
use multiraft::{GroupId, Index};
use redb::{TableDefinition, WriteTransaction};
use std::io::ErrorKind;

/// One row: whose file this is; see `header::Remembered`.
pub(crate) const IDENTITY: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("identity");
/// The key of the identity row.
pub(crate) const IDENTITY_KEY: &[u8] = b"node";

/// Group id, big endian -> the group's row; see `GroupLog::encode_row`.
pub(crate) const GROUPS: TableDefinition<'_, &[u8; 8], &[u8]> = TableDefinition::new("groups");

/// (group id, index), big endian -> an entry that outlived its place in the ring.
pub(crate) const COLD: TableDefinition<'_, &[u8; 16], &[u8]> = TableDefinition::new("cold");

/// Group id, big endian -> the lowest replica id that may still be born here, as a varint.
pub(crate) const TOMBSTONES: TableDefinition<'_, &[u8; 8], &[u8]> = TableDefinition::new("tombstones");

/// The first stored key of a partition -> its runs; see `runs/manifest.rs`.
pub(crate) const PARTITIONS: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("partitions");

/// An object's ID, big endian -> the description of an extent or a large value; see `runs/extent.rs`.
pub(crate) const OBJECTS: TableDefinition<'_, &[u8; 8], &[u8]> = TableDefinition::new("objects");

/// An object's ID and the number of a page -> bytes of the object. These rows are not sealed, because the objects have
/// checksums of their own.
pub(crate) const PAGES: TableDefinition<'_, &[u8; 8], &[u8]> = TableDefinition::new("pages");

/// Formats 1 and 2: (slot, user key) -> a value, or the number of its chunks. Empty once they are converted.
pub(crate) const DATA: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("data");

/// Formats 1 and 2: (slot, user key, chunk number as 4 bytes big endian) -> part of a large value. Two keys of one length name the
/// same chunk only if they are the same key, and keys of different lengths have chunk keys of different lengths.
pub(crate) const CHUNKS: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("chunks");

/// Why something stored could not be read or written.
#[derive(Debug)]
pub(crate) enum StorageFailure {
    /// The bytes are not what was written.
    Corrupt(String),
    /// redb, or the disk under it, failed.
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
            // Not the system's word, but redb's or ours: a file that does not begin like one, a page that can not be.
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

/// Reads what `cold_key` wrote.
pub(crate) fn split_cold_key(key: &[u8; 16]) -> (GroupId, Index) {
    let number = |bytes: &[u8]| u64::from_be_bytes(bytes.try_into().expect("half of sixteen bytes"));
    (GroupId(number(&key[..8])), Index(number(&key[8..])))
}

/// Puts the checksum over key and value in front of the value.
pub(crate) fn seal(key: &[u8], value: &[u8]) -> Vec<u8> {
    let mut sealed = Vec::with_capacity(4 + value.len());
    sealed.extend_from_slice(&pair_checksum(key, value).to_le_bytes());
    sealed.extend_from_slice(value);
    sealed
}

/// Checks and removes what `seal` added.
pub(crate) fn unseal<'a>(key: &[u8], sealed: &'a [u8]) -> Result<&'a [u8], Malformed> {
    let (checksum, value) = sealed
        .split_first_chunk()
        .ok_or(Malformed("a row without checksum"))?;
    match u32::from_le_bytes(*checksum) == pair_checksum(key, value) {
        true => Ok(value),
        false => Err(Malformed("a row's checksum does not match")),
    }
}

/// The beginning of a value: its first KiB at least, or all of it if it is shorter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Head {
    /// Its first bytes.
    pub bytes: Bytes,
    /// How many the whole value has.
    pub length: usize,
}

/// All of it.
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
