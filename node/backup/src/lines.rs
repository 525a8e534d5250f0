//! JSON lines, the text form in which keys are exported and imported.
//!
//! docs/reference/json-lines.md defines the form. `Entry::write_line` and `plain.rs` produce it, and
//! [`read`] parses it.

mod assembler;
mod data;
mod decode;
mod elements;
pub(crate) mod plain;

#[cfg(feature = "fuzzing")]
pub mod fuzzing;

mod reader;

#[cfg(test)]
mod tests;

pub use assembler::Assembler;
pub use assembler::Item;
pub use reader::{Place, ReadError, read};

use crate::pieces;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use flotilla_client::internal::protocol::collections::Piece;
use flotilla_client::internal::protocol::spans::Record;
use flotilla_kv::database::{self, TenantId};
use flotilla_kv::limits::WHOLE_BYTES_MAX;
use std::io::Write;

/// The content of one line: a key with its string, or with one piece of its collection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The number of the key's database.
    pub database: u16,
    /// The key as the clients of that database know it.
    pub key: Bytes,
    /// The string, or the head of the collection.
    pub value: Bytes,
    /// The time at which the key expires, in milliseconds since 1970.
    pub deadline: Option<u64>,
    /// A piece of the key's collection, or `None` if the key holds a string.
    pub collection: Option<Piece>,
}

impl Entry {
    /// Returns the number of keys that the entry counts as, which is 0 if it continues a collection, and otherwise 1.
    pub fn keys(&self) -> u64 {
        u64::from(self.collection.as_ref().is_none_or(|piece| piece.from.is_empty()))
    }

    /// Returns the size of the key, the value and the members. A collection's key and head count only once.
    pub fn bytes(&self) -> u64 {
        pieces::size(&self.key, &self.value, self.collection.as_ref())
    }

    /// Returns the record that stores the entry as a key of `tenant`.
    pub fn into_record(self, tenant: TenantId) -> Record {
        Record {
            key: database::key(tenant.database(self.database), &self.key)
                .into_owned()
                .into(),
            value: self.value,
            version: 0,
            deadline: self
                .deadline
                .map(|deadline| deadline.min(i64::MAX.cast_unsigned())),
            collection: self.collection,
        }
    }

    /// Appends the line of a string to `out`, including the line feed. `plain.rs` writes collections.
    pub(crate) fn write_line(&self, out: &mut Vec<u8>) {
        assert!(self.collection.is_none(), "the entry must hold a string");
        write!(out, r#"{{"database":{}"#, self.database).expect("a vector accepts all bytes");
        write_field(out, "key", &self.key);
        write_field(out, "value", &self.value);
        if let Some(deadline) = self.deadline {
            write!(out, r#","deadline":{deadline}"#).expect("a vector accepts all bytes");
        }
        out.extend_from_slice(b"}\n");
    }
}

/// Converts a record of any tenant. The entry does not name the tenant.
impl From<Record> for Entry {
    fn from(record: Record) -> Entry {
        let (database, key) = database::split(&record.key);
        Entry {
            database: database.number(),
            key: record.key.slice_ref(key),
            value: record.value,
            deadline: record.deadline,
            collection: record.collection,
        }
    }
}

/// Appends a comma and the field `name`. Bytes that are not UTF-8 go into the field with the suffix `Base64`. So does a
/// long string, because escapes could make its line six times as long.
fn write_field(out: &mut Vec<u8>, name: &str, bytes: &[u8]) {
    let written = match std::str::from_utf8(bytes) {
        Ok(text) if text.len() <= WHOLE_BYTES_MAX => {
            write!(out, r#","{name}":"#).and_then(|()| Ok(serde_json::to_writer(out, text)?))
        }
        _ => write!(out, r#","{name}Base64":"{}""#, STANDARD.encode(bytes)),
    };
    written.expect("a vector accepts all bytes");
}
