//! Reduces a key to hashes that depend neither on its encoding nor on the order of its members.
//!
//! A digest leaves out what a move may change (`docs/reference/redis.md`): the encoding of a HyperLogLog, the
//! sign of a zero score, and the times, delivery counts, lags and idle consumers of streams.

use crate::source::DumpedValue;
use bytes::Bytes;
use flotilla_kv::limits::FIELD_DEADLINE_MAX;
use flotilla_kv::types::hyperloglog;
use flotilla_rdb::{Element, EntryId, Event, Group, Kind};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The state of one key on one side.
#[derive(Clone, Copy, Debug)]
pub(super) struct KeyDigest {
    /// The type, or `None` if the value could not be read, so that it equals no other.
    kind: Option<Kind>,
    pub(super) deadline: Option<u64>,
    /// The time up to which deadlines count as passed.
    horizon_ms: u64,
    elements: u64,
    /// The sum of the hashes of the elements.
    contents: u64,
    /// The sum of the hashes of a stream's groups and pending entries.
    groups: u64,
}

/// Returns a hash of `parts`, which depends on their order and their bounds.
fn hash(parts: &[&[u8]]) -> u64 {
    parts.iter().fold(0, |seed, part| xxh3_64_with_seed(part, seed))
}

fn id_bytes((ms, sequence): EntryId) -> [u8; 16] {
    (u128::from(ms) << 64 | u128::from(sequence)).to_be_bytes()
}

impl KeyDigest {
    /// Returns the digest of a key without its elements.
    pub(super) fn new(kind: Option<Kind>, deadline: Option<u64>, horizon_ms: u64) -> KeyDigest {
        KeyDigest {
            kind,
            deadline,
            horizon_ms,
            elements: 0,
            contents: 0,
            groups: 0,
        }
    }

    /// Returns the digest of a key that holds the string `value`.
    pub(super) fn of_string(value: Bytes, deadline: Option<u64>, horizon_ms: u64) -> KeyDigest {
        let mut digest = KeyDigest::new(Some(Kind::String), deadline, horizon_ms);
        digest.add(&Element::Item(value));
        digest
    }

    pub(super) fn of_dump(value: &DumpedValue, horizon_ms: u64) -> KeyDigest {
        let mut digest = KeyDigest::new(None, value.deadline, horizon_ms);
        let read = flotilla_rdb::read_large_payload(&value.payload, &mut |event| {
            match event {
                Event::Begin(key) => digest.kind = Some(key.kind),
                Event::Element(element) => digest.add(&element),
                Event::End => {}
                Event::Unsupported(_) => return false,
            }
            true
        });
        digest.kind = digest.kind.filter(|_| read.is_ok());
        digest
    }

    pub(super) fn add(&mut self, element: &Element) {
        let hashed = match element {
            Element::Item(item) if self.kind == Some(Kind::List) => {
                hash(&[&self.elements.to_be_bytes(), item])
            }
            Element::Item(item) if self.kind == Some(Kind::String) => match hyperloglog::registers(item) {
                Some(registers) => hash(&[b"registers", &registers]),
                None => hash(&[item]),
            },
            Element::Item(member) => hash(&[member]),
            Element::Scored(name, score) => hash(&[name, &(score + 0.0).to_be_bytes()]),
            Element::Field(_, _, Some(deadline)) if *deadline <= self.horizon_ms => return,
            Element::Field(name, value, deadline) => {
                let deadline = deadline.map_or(0, |deadline| deadline.min(FIELD_DEADLINE_MAX));
                hash(&[name, value, &deadline.to_be_bytes()])
            }
            Element::Entry(id, fields) => {
                let start = hash(&[&id_bytes(*id)]);
                fields
                    .iter()
                    .fold(start, |seed, field| xxh3_64_with_seed(field, seed))
            }
            Element::Counters(counters) => hash(&[b"last", &id_bytes(counters.last)]),
            Element::Indexed(index, value) => hash(&[&index.to_be_bytes(), value]),
            // A file may leave out this cursor.
            Element::Cursor(0) => return,
            Element::Cursor(cursor) => hash(&[&cursor.to_be_bytes()]),
            Element::Group(group) => return self.add_group(group),
        };
        self.elements += 1;
        self.contents = self.contents.wrapping_add(hashed);
    }

    fn add_group(&mut self, group: &Group) {
        let own = hash(&[&group.name, &id_bytes(group.last_delivered)]);
        self.groups = self.groups.wrapping_add(own);
        for consumer in &group.consumers {
            for delivery in &consumer.pending {
                let pending = hash(&[&group.name, &consumer.name, &id_bytes(delivery.id)]);
                self.groups = self.groups.wrapping_add(pending);
            }
        }
    }

    /// Returns `false` if the key or all its fields expire before the horizon.
    pub(super) fn exists(&self) -> bool {
        let has_expired = self.deadline.is_some_and(|deadline| deadline <= self.horizon_ms);
        !has_expired && (self.elements > 0 || self.kind.is_none())
    }

    pub(super) fn has_value_of(&self, other: &KeyDigest) -> bool {
        self.kind.is_some() && self.kind == other.kind && self.contents == other.contents
    }

    pub(super) fn has_groups_of(&self, other: &KeyDigest) -> bool {
        self.groups == other.groups
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use flotilla_rdb::fuzzing::samples;

    fn digest(kind: Kind, elements: &[Element]) -> KeyDigest {
        let mut digest = KeyDigest::new(Some(kind), None, 100);
        elements.iter().for_each(|element| digest.add(element));
        digest
    }

    #[test]
    fn every_element_counts_and_only_a_list_has_an_order() {
        for (key, mut elements) in samples(3) {
            let whole = digest(key.kind, &elements);
            for at in 0..elements.len() {
                let fewer = digest(key.kind, &[&elements[..at], &elements[at + 1..]].concat());
                assert!(
                    !whole.has_value_of(&fewer) || !whole.has_groups_of(&fewer),
                    "{key:?} {at}"
                );
            }
            elements.reverse();
            assert_eq!(
                whole.has_value_of(&digest(key.kind, &elements)),
                key.kind != Kind::List
            );
        }
    }

    #[test]
    fn encodings_and_expired_fields_do_not_count() {
        let string = |parts: &[&[u8]]| digest(Kind::String, &[Element::Item(parts.concat().into())]);
        let sparse = string(&[b"HYLL\x01", &[0; 11], b"\x7f\xff"]);
        assert!(sparse.has_value_of(&string(&[b"HYLL\x00", &[0; 11], &[0; 12_288]])));
        assert!(!sparse.has_value_of(&string(&[b"HYLL\x00", &[0; 11], &[1; 12_288]])));

        let zero = |score| digest(Kind::SortedSet, &[Element::Scored("a".into(), score)]);
        assert!(zero(0.0).has_value_of(&zero(-0.0)));

        let field = |deadline| digest(Kind::Hash, &[Element::Field("a".into(), "b".into(), deadline)]);
        assert!(!field(Some(100)).exists() && field(Some(101)).exists());
        assert!(!field(Some(101)).has_value_of(&field(None)));
    }
}
