//! The head of a collection, which is the value of its key's row.
//!
//! A head begins with a [`Summary`] of fixed size, so that deleting or counting a key reads only the start of its
//! row. A [`Body`] in postcard follows.

use crate::buffer;
use crate::encoding::{Slice, decode};
use crate::record::Record;
use bytes::{Buf, BufMut, Bytes};
use serde::{Deserialize, Serialize};

/// The data type of a collection. The numbers are stored, so they must never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    /// A map from fields to values.
    Hash = 1,
    /// A set of members.
    Set = 2,
    /// A sequence of elements.
    List = 3,
    /// A set of members that are ordered by their scores.
    SortedSet = 4,
    /// A log of entries, with consumer groups.
    Stream = 5,
}

impl Kind {
    /// All data types of collections.
    pub const ALL: [Kind; 5] = [Kind::Hash, Kind::Set, Kind::List, Kind::SortedSet, Kind::Stream];

    /// Returns the name by which users know the data type.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Hash => "hash",
            Kind::Set => "set",
            Kind::List => "list",
            Kind::SortedSet => "zset",
            Kind::Stream => "stream",
        }
    }
}

/// The start of a head.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Summary {
    /// The collection's data type.
    pub kind: Kind,
    /// The number in the keys of the member rows, or 0 if the collection is packed. It is the version that the key
    /// got when it became large, so a new collection never sees the rows of an old one.
    pub generation: u64,
    /// The total size of the member rows in bytes.
    pub member_bytes: u64,
    /// The number of fields, members, elements or entries.
    pub length: u64,
}

impl Summary {
    /// The size of an encoded summary.
    const BYTES: usize = 1 + 3 * 8;

    /// Decodes the start of a head. Returns `None` if it is malformed.
    pub fn decode(mut head: &[u8]) -> Option<Summary> {
        let kind = head.try_get_u8().ok()?;
        Some(Summary {
            kind: Kind::ALL.into_iter().find(|known| *known as u8 == kind)?,
            generation: head.try_get_u64().ok()?,
            member_bytes: head.try_get_u64().ok()?,
            length: head.try_get_u64().ok()?,
        })
    }

    /// Returns the summary of the collection in `record`, or `None` if the record holds a string.
    pub fn of(record: &Record) -> Option<Summary> {
        Summary::decode(&record.value).filter(|_| record.is_collection)
    }

    /// Returns `true` if the members are stored in the head.
    pub fn is_packed(&self) -> bool {
        self.generation == 0
    }

    pub(crate) fn encode(&self) -> [u8; Summary::BYTES] {
        let mut encoded = [0; Summary::BYTES];
        let mut bytes = &mut encoded[..];
        bytes.put_u8(self.kind as u8);
        bytes.put_u64(self.generation);
        bytes.put_u64(self.member_bytes);
        bytes.put_u64(self.length);
        encoded
    }
}

/// The rest of a head.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Body<'a> {
    /// Further fields of the data type, such as a stream's last ID.
    #[serde(borrow)]
    pub meta: Slice<'a>,
    /// For each family of a large collection, two parts between which all its parts lie, both inclusive. Scans stay
    /// within them. Otherwise each pop from a queue would pass the tombstones of all earlier pops.
    pub extents: Vec<(Slice<'a>, Slice<'a>)>,
    /// The parts of a packed collection in ascending order, each with its value.
    pub packed: Vec<(Slice<'a>, Slice<'a>)>,
}

/// Reads the fields of a stored [`Body`] in their order, without allocating. It panics if they are malformed.
pub(crate) struct BodyReader<'a>(&'a [u8]);

impl<'a> BodyReader<'a> {
    pub(crate) fn of(head: &'a [u8]) -> Self {
        BodyReader(body_of(head))
    }

    /// Returns the next field.
    pub(crate) fn field<T: Deserialize<'a>>(&mut self) -> T {
        let (field, rest) = postcard::take_from_bytes(self.0).expect("rows are checked when they are read");
        self.0 = rest;
        field
    }

    /// Iterates over the next field, which is a list of pairs. The caller must read all of them.
    pub(crate) fn pairs(&mut self) -> impl ExactSizeIterator<Item = (Slice<'a>, Slice<'a>)> {
        (0..self.field::<usize>()).map(|_| self.field())
    }
}

/// Encodes a head. `body` must serialize as a [`Body`] does.
pub(crate) fn encode(summary: &Summary, body: &impl Serialize) -> Bytes {
    buffer::serialize(&[&summary.encode()], body)
}

/// Encodes the row of a key whose value is the head that [`encode`] returns, with one allocation.
pub(crate) fn encode_row(
    version: u64,
    deadline: Option<u64>,
    summary: &Summary,
    body: &impl Serialize,
) -> Bytes {
    buffer::serialize(
        &[&Record::header(true, version, deadline), &summary.encode()],
        body,
    )
}

/// Decodes a whole head. Returns `None` if it is malformed.
pub fn decode_head(head: &[u8]) -> Option<(Summary, Body<'_>)> {
    Some((Summary::decode(head)?, decode(body_of(head)).ok()?))
}

/// Returns a copy of a valid `head` in which `change` has changed the summary.
pub fn with_summary(head: &[u8], change: impl FnOnce(&mut Summary)) -> Bytes {
    let Some(mut summary) = Summary::decode(head) else {
        return Bytes::copy_from_slice(head);
    };
    change(&mut summary);
    [&summary.encode()[..], body_of(head)].concat().into()
}

/// Returns the encoded body of a head.
pub(crate) fn body_of(head: &[u8]) -> &[u8] {
    head.get(Summary::BYTES..).unwrap_or_default()
}

/// Returns the size that a key counts towards its range, without its row key. `start` is the start of its row, whose
/// full size is `length`.
pub(crate) fn weight(start: &[u8], length: usize) -> usize {
    let summary = Record::head_in(start).and_then(Summary::decode);
    length + summary.map_or(0, |summary| summary.member_bytes as usize)
}
