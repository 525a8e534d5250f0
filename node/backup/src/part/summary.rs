//! Derives a part's entry in the index from its records. The writer stores the entry, and the reader compares it.

use crate::format::{Counts, Key, Part, Record, State, StoredFile};
use bytes::Bytes;

/// The bounds and sizes of the records of a part so far.
#[derive(Debug, Default)]
pub(super) struct Summary {
    first: Key,
    last: Key,
    /// Whether the last record belongs to a collection, so that members may follow it.
    is_in_collection: bool,
    counts: Counts,
    key_bytes_max: u64,
    value_bytes_max: u64,
}

impl Summary {
    /// Returns `true` if `record` may follow the records so far. It must sort after them, and a member must follow
    /// another record of its collection.
    pub(super) fn precedes(&self, record: &Record) -> bool {
        let is_same_key = || (self.last.database, &self.last.key) == (record.database, &record.key);
        let has_owner = record.part().is_none() || (self.is_in_collection && is_same_key());
        self.is_empty() || (self.last.sort_key() < record.sort_key() && has_owner)
    }

    /// Returns `true` if the first record is that of a member.
    pub(super) fn is_continuation(&self) -> bool {
        !self.first.part.is_empty()
    }

    /// Returns the database of the last record.
    pub(super) fn database(&self) -> u16 {
        self.last.database
    }

    pub(super) fn is_empty(&self) -> bool {
        self.counts.records == 0 && self.counts.members == 0
    }

    pub(super) fn add(&mut self, record: &Record) {
        self.last = Key {
            database: record.database,
            key: record.key.clone(),
            part: record.part().cloned().unwrap_or_default(),
        };
        let is_member = record.part().is_some();
        let is_collection = matches!(record.state, State::Collection { .. });
        self.is_in_collection = is_member || is_collection;
        if self.is_empty() {
            self.first = detached(&self.last);
        }
        self.counts.add(Counts {
            records: u64::from(!is_member),
            deletions: u64::from(matches!(record.state, State::Deleted)),
            bytes: record.bytes(),
            collections: u64::from(is_collection),
            members: u64::from(is_member),
        });
        self.key_bytes_max = self.key_bytes_max.max(record.key.len() as u64);
        if !self.is_in_collection {
            self.value_bytes_max = self.value_bytes_max.max(record.value_bytes() as u64);
        }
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
        part: Bytes::copy_from_slice(&key.part),
    }
}
