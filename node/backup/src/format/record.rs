//! Records, and the header that precedes them in a part.

use super::{DecodeError, FORMAT, check_format, json};
use bytes::{Buf, BufMut, Bytes};
use flotilla_client::protocol::spans::{split_stored_key, stored_key};
use serde::{Deserialize, Serialize};

/// The first bytes of a part's first block.
const MAGIC: &[u8] = b"FLOTPART";
/// The maximum length of a key in bytes. It is the highest limit that a node can be given.
pub(crate) const KEY_BYTES_MAX: usize = 64 << 10;
/// The maximum length of a value in bytes. It is the highest limit that a node can be given.
pub(crate) const VALUE_BYTES_MAX: usize = 16 << 20;

// The kinds of records. The specification reserves further numbers for collections.
const DELETED: u8 = 1;
const STRING: u8 = 2;
const STRING_WITH_DEADLINE: u8 = 3;

/// A key with its database. The derived order is the order of records.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Key {
    /// The number of the database.
    pub database: u16,
    /// The key as the clients of that database know it.
    #[serde(with = "json::base64")]
    pub key: Bytes,
}

/// The state of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The number of the database.
    pub database: u16,
    /// The key as the clients of that database know it.
    pub key: Bytes,
    /// The key's state.
    pub state: State,
}

/// The state that a record gives its key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum State {
    /// The key holds a string.
    String {
        /// The value.
        value: Bytes,
        /// The time at which the key expires, in milliseconds since 1970.
        deadline: Option<u64>,
    },
    /// The key does not exist. Only an incremental backup needs such records.
    Deleted,
}

impl Record {
    /// Creates the record for a key in the form in which the cluster stores it.
    pub fn of_stored_key(stored: &Bytes, state: State) -> Record {
        let (database, key) = split_stored_key(stored);
        Record {
            database,
            key: stored.slice(stored.len() - key.len()..),
            state,
        }
    }

    /// Returns the key in the form in which the cluster stores it.
    pub fn stored_key(&self) -> Bytes {
        stored_key(self.database, &self.key)
    }

    /// Returns the database and the key, by which records are sorted.
    pub fn sort_key(&self) -> (u16, &[u8]) {
        (self.database, &self.key)
    }

    /// Returns the length of the value in bytes, which is zero for a deletion.
    pub fn value_bytes(&self) -> usize {
        match &self.state {
            State::String { value, .. } => value.len(),
            State::Deleted => 0,
        }
    }

    /// Returns the size of the key and the value in bytes.
    pub fn bytes(&self) -> u64 {
        (self.key.len() + self.value_bytes()) as u64
    }

    /// Appends the record's encoding to `out`.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.push(match self.state {
            State::Deleted => DELETED,
            State::String { deadline: None, .. } => STRING,
            State::String { .. } => STRING_WITH_DEADLINE,
        });
        put_number(out, self.database.into());
        put_bytes(out, &self.key);
        if let State::String { value, deadline } = &self.state {
            if let Some(deadline) = deadline {
                put_number(out, *deadline);
            }
            put_bytes(out, value);
        }
    }

    /// Decodes the record at the start of `block`, and advances past it. The record shares the block's memory.
    pub(crate) fn decode(block: &mut Bytes) -> Result<Record, DecodeError> {
        let kind = block.try_get_u8().map_err(|_| truncated())?;
        match kind {
            DELETED | STRING | STRING_WITH_DEADLINE => {}
            0 => return Err(DecodeError::damaged("a record has kind 0")),
            _ => return Err(DecodeError::Newer(format!("a record of the unknown kind {kind}"))),
        }
        let database = u16::try_from(take_number(block)?);
        let database = database.map_err(|_| DecodeError::damaged("the number of a database is too high"))?;
        let key = take_bytes(block, KEY_BYTES_MAX)?;
        let deadline = (kind == STRING_WITH_DEADLINE)
            .then(|| take_number(block))
            .transpose()?;
        let state = match kind {
            DELETED => State::Deleted,
            _ => State::String {
                value: take_bytes(block, VALUE_BYTES_MAX)?,
                deadline,
            },
        };
        Ok(Record { database, key, state })
    }
}

/// Appends the header of the part with this `path` in its repository.
pub(crate) fn encode_header(path: &str, out: &mut Vec<u8>) {
    out.put_slice(MAGIC);
    put_number(out, FORMAT.into());
    put_bytes(out, path.as_bytes());
}

/// Decodes the header at the start of `block`, and advances past it. Returns the path that the part was written to.
pub(crate) fn decode_header(block: &mut Bytes) -> Result<Bytes, DecodeError> {
    if !block.starts_with(MAGIC) {
        return Err(DecodeError::damaged("it is not a part of a backup"));
    }
    block.advance(MAGIC.len());
    check_format(take_number(block)?)?;
    take_bytes(block, KEY_BYTES_MAX)
}

/// Appends `number` in unsigned LEB128.
fn put_number(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_number(out, bytes.len() as u64);
    out.put_slice(bytes);
}

/// Decodes a number in its shortest encoding in unsigned LEB128.
fn take_number(block: &mut Bytes) -> Result<u64, DecodeError> {
    let mut number = 0;
    for shift in (0..u64::BITS).step_by(7) {
        let byte = block.try_get_u8().map_err(|_| truncated())?;
        if (shift == 63 && byte > 1) || (shift > 0 && byte == 0) {
            break;
        }
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(number);
        }
    }
    Err(DecodeError::damaged("a number is malformed"))
}

fn take_bytes(block: &mut Bytes, limit: usize) -> Result<Bytes, DecodeError> {
    match take_number(block)? {
        length if length > limit as u64 => Err(DecodeError::Damaged(format!(
            "a field has {length} bytes, but the limit is {limit}"
        ))),
        length if length > block.len() as u64 => Err(truncated()),
        length => Ok(block.split_to(length as usize)),
    }
}

fn truncated() -> DecodeError {
    DecodeError::damaged("a record is truncated")
}
