//! Writes files and payloads of DUMP in version 9, with the plainest encodings and without compression.
//!
//! Version 9 has no room for the counters from which a consumer group's lag is computed, so Redis estimates
//! them. A hash whose fields have deadlines gets the encoding of Redis 7.4, which that version and later ones
//! accept in a file of any version. A transaction stores its answers on all replicas, so the payload for a
//! given value must never change. A file with libraries of functions needs Redis 7.0 or later, and an array
//! needs Redis 8.8.

use crate::model::{Element, EntryId, Group, Key, Kind};
use crate::numbers;
use crate::packed::ListpackWriter;
use crate::{array, functions};
use bytes::{BufMut, Bytes};
use crc_fast::{CrcAlgorithm, Digest};

const VERSION: u16 = 9;

/// The number of a stream's entries in one listpack. It is the default of Redis.
const LISTPACK_ENTRIES: usize = 100;

/// The encoder of one file or one payload.
pub struct Writer {
    out: Vec<u8>,
    /// The checksum of the bytes that were taken from `out`.
    digest: Digest,
    is_file: bool,
    database: Option<u16>,
    kind: Kind,
    has_deadlines: bool,
    /// Whether the current key holds the libraries of functions, which a file has as records of their own.
    is_libraries: bool,
    /// The number of the current key's elements that were announced, and that were written.
    counts: (u64, u64),
    /// The entries of a stream that do not fill a listpack yet.
    entries: Vec<(EntryId, Vec<Bytes>)>,
    /// The groups of a stream, which must follow their number.
    groups: Vec<Group>,
}

impl Writer {
    /// Begins a payload, which has exactly one key and omits its name.
    pub fn of_payload() -> Writer {
        Writer {
            out: Vec::new(),
            digest: Digest::new(CrcAlgorithm::Crc64Redis),
            is_file: false,
            database: None,
            kind: Kind::String,
            has_deadlines: false,
            is_libraries: false,
            counts: (0, 0),
            entries: Vec::new(),
            groups: Vec::new(),
        }
    }

    /// Begins a file.
    pub fn of_file() -> Writer {
        Writer {
            out: format!("REDIS{VERSION:04}").into(),
            is_file: true,
            ..Writer::of_payload()
        }
    }

    /// Begins a key that has `length` elements, apart from a stream's counters and groups and an array's cursor. `has_deadlines`
    /// must be set for a hash whose fields have any.
    pub fn begin(&mut self, key: &Key, length: u64, has_deadlines: bool) {
        self.kind = key.kind;
        self.counts = (length, 0);
        self.has_deadlines = has_deadlines;
        self.is_libraries =
            self.is_file && key.kind == Kind::Hash && functions::is_key(key.database, &key.name);
        if self.is_libraries {
            return;
        }
        if self.is_file && self.database != Some(key.database) {
            self.database = Some(key.database);
            self.out.put_u8(numbers::DATABASE);
            self.number(key.database.into());
        }
        if let Some(deadline) = key.deadline.filter(|_| self.is_file) {
            self.out.put_u8(numbers::DEADLINE_MS);
            self.out.put_u64_le(deadline);
        }
        let (encoding, count) = match key.kind {
            Kind::String => (numbers::STRING, None),
            Kind::List => (numbers::LIST, Some(length)),
            Kind::Set => (numbers::SET, Some(length)),
            Kind::SortedSet => (numbers::SORTED_SET, Some(length)),
            Kind::Hash if has_deadlines => (numbers::HASH_EXPIRING, Some(length)),
            Kind::Hash => (numbers::HASH, Some(length)),
            Kind::Array => (numbers::ARRAY, Some(length)),
            Kind::Stream => (numbers::STREAM, Some(length.div_ceil(LISTPACK_ENTRIES as u64))),
        };
        self.out.put_u8(encoding);
        if self.is_file {
            self.string(&key.name);
        }
        if has_deadlines {
            // Deadlines are stored as their distance from this time, plus 1.
            self.out.put_u64_le(1);
        }
        if let Some(count) = count {
            self.number(count);
        }
    }

    /// Adds the next element of the current key.
    pub fn add(&mut self, element: Element) {
        self.counts.1 += u64::from(!matches!(
            element,
            Element::Counters(_) | Element::Group(_) | Element::Cursor(_)
        ));
        match element {
            Element::Item(string) => self.string(&string),
            Element::Scored(name, score) => {
                self.string(&name);
                self.out.put_f64_le(score);
            }
            Element::Field(_, source, _) if self.is_libraries => self.library(&source),
            Element::Field(name, value, deadline) => {
                if self.has_deadlines {
                    self.number(deadline.map_or(0, |deadline| deadline.max(1)));
                }
                self.string(&name);
                self.string(&value);
            }
            Element::Entry(id, fields) => {
                self.entries.push((id, fields));
                if self.entries.len() == LISTPACK_ENTRIES || self.counts.1 == self.counts.0 {
                    self.listpack();
                }
            }
            Element::Counters(counters) => {
                self.number(self.counts.0);
                self.id(counters.last);
            }
            Element::Group(group) => self.groups.push(group),
            Element::Cursor(0) => self.number(0),
            Element::Cursor(cursor) => {
                self.number(1);
                self.number(cursor - 1);
            }
            Element::Indexed(index, value) => {
                self.number(index);
                self.number(array::STRING);
                self.string(&value);
            }
        }
    }

    /// Ends the current key. Returns `false` if it had another length than announced, which makes the output
    /// invalid.
    #[must_use]
    pub fn end(&mut self) -> bool {
        if self.kind == Kind::Stream {
            self.number(self.groups.len() as u64);
            std::mem::take(&mut self.groups)
                .iter()
                .for_each(|group| self.group(group));
        }
        self.counts.0 == self.counts.1
    }

    /// Returns the number of bytes that [`Self::take`] would return.
    pub fn buffered(&self) -> usize {
        self.out.len()
    }

    /// Returns the output since the previous call.
    pub fn take(&mut self) -> Vec<u8> {
        self.digest.update(&self.out);
        std::mem::take(&mut self.out)
    }

    /// Returns the rest of the output, which ends with the checksum.
    pub fn finish(self) -> Vec<u8> {
        self.finish_as(VERSION)
    }

    /// Returns the rest of the output as [`Self::finish`] does. A payload gets this `version`.
    pub(crate) fn finish_as(mut self, version: u16) -> Vec<u8> {
        if self.is_file {
            self.out.put_u8(numbers::END);
        } else {
            self.out.put_u16_le(version);
        }
        let mut rest = self.take();
        rest.put_u64_le(self.digest.finalize());
        rest
    }

    /// Writes the record of a library of functions.
    pub(crate) fn library(&mut self, source: &[u8]) {
        self.out.put_u8(numbers::FUNCTIONS);
        self.string(source);
    }

    fn number(&mut self, number: u64) {
        match number {
            0..0x40 => self.out.put_u8(number as u8),
            0x40..0x4000 => self.out.put_u16(0x4000 | number as u16),
            0x4000..=0xffff_ffff => self.out.put_uint(0x80 << 32 | number, 5),
            _ => {
                self.out.put_u8(0x81);
                self.out.put_u64(number);
            }
        }
    }

    fn string(&mut self, string: &[u8]) {
        self.number(string.len() as u64);
        self.out.put_slice(string);
    }

    fn id(&mut self, id: EntryId) {
        self.number(id.0);
        self.number(id.1);
    }

    /// Writes the buffered entries. The fields of the first one are the common fields (see `stream.rs`).
    fn listpack(&mut self) {
        let entries = std::mem::take(&mut self.entries);
        let mut list = ListpackWriter::default();
        let base = entries[0].0;
        let common = entries[0].1.iter().step_by(2);
        for count in [entries.len(), 0, common.len()] {
            list.integer(count as i64);
        }
        common.clone().for_each(|name| list.string(name));
        list.integer(0);
        for (id, fields) in &entries {
            let is_common = fields.iter().step_by(2).eq(common.clone());
            let count = fields.len() as i64 / 2;
            list.integer(if is_common { numbers::HAS_COMMON_FIELDS } else { 0 });
            list.integer(id.0.wrapping_sub(base.0).cast_signed());
            list.integer(id.1.wrapping_sub(base.1).cast_signed());
            if is_common {
                fields
                    .iter()
                    .skip(1)
                    .step_by(2)
                    .for_each(|value| list.string(value));
            } else {
                list.integer(count);
                fields.iter().for_each(|string| list.string(string));
            }
            // An entry ends with the number of its items, so that it can be read backwards.
            list.integer(if is_common { 3 + count } else { 4 + 2 * count });
        }
        self.string(&raw(base));
        self.string(&list.finish());
    }

    fn group(&mut self, group: &Group) {
        self.string(&group.name);
        self.id(group.last_delivered);
        let mut pending: Vec<_> = group
            .consumers
            .iter()
            .flat_map(|consumer| &consumer.pending)
            .collect();
        pending.sort_by_key(|delivery| delivery.id);
        self.number(pending.len() as u64);
        for delivery in pending {
            self.out.put_slice(&raw(delivery.id));
            self.out.put_u64_le(delivery.time);
            self.number(delivery.count);
        }
        self.number(group.consumers.len() as u64);
        for consumer in &group.consumers {
            self.string(&consumer.name);
            self.out.put_u64_le(consumer.seen);
            self.number(consumer.pending.len() as u64);
            self.out
                .extend(consumer.pending.iter().flat_map(|delivery| raw(delivery.id)));
        }
    }
}

fn raw(id: EntryId) -> [u8; 16] {
    (u128::from(id.0) << 64 | u128::from(id.1)).to_be_bytes()
}
