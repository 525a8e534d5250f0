//! Derives a part's entry in the index from its records. The writer stores the entry, and the reader compares it.

use crate::format::{Counts, Key, Part, Record, State, StoredFile};
use bytes::Bytes;

/// The bounds and sizes of the records of a part so far.
#[derive(Debug, Default)]
pub(super) struct Summary {
    first: Key,
    last: Key,
    counts: Counts,
    key_bytes_max: u64,
    value_bytes_max: u64,
}

impl Summary {
    /// Returns `true` if `record` sorts after all records so far.
    pub(super) fn precedes(&self, record: &Record) -> bool {
        self.is_empty() || (self.last.database, &self.last.key[..]) < record.sort_key()
    }

    /// Returns the database of the last record.
    pub(super) fn database(&self) -> u16 {
        self.last.database
    }

    pub(super) fn is_empty(&self) -> bool {
        self.counts.records == 0
    }

    pub(super) fn add(&mut self, record: &Record) {
        self.last = Key {
            database: record.database,
            key: record.key.clone(),
        };
        if self.is_empty() {
            self.first = detached(&self.last);
        }
        self.counts.add(Counts {
            records: 1,
            deletions: u64::from(matches!(record.state, State::Deleted)),
            bytes: record.bytes(),
        });
        self.key_bytes_max = self.key_bytes_max.max(record.key.len() as u64);
        self.value_bytes_max = self.value_bytes_max.max(record.value_bytes() as u64);
    }

    /// Returns the entry for a part with these records in `file`.
    pub(super) fn to_part(&self, file: StoredFile) -> Part {
        Part {
            file,
            first: self.first.clone(),
            last: detached(&self.last),
            counts: self.counts,
            key_bytes_max: self.key_bytes_max,
            value_bytes_max: self.value_bytes_max,
        }
    }
}

/// Copies a key, so that the index does not keep the whole page or block alive that the key is a slice of.
fn detached(key: &Key) -> Key {
    Key {
        database: key.database,
        key: Bytes::copy_from_slice(&key.key),
    }
}
