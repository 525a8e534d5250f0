//! The head of a collection, which is the value of its key's row.
//!
//! A head begins with a short [`Summary`], so that deleting or counting a key reads only the start of its
//! row. A [`Body`] in postcard follows. If the collection has a due time, a flag in the summary says so, that
//! time ends the summary, and the hidden intervals follow the body. Release 0.1.2 rejects such a head.
//! If the collection has long values, one more byte ends the head. Release 0.1.4 rejects that byte, because it would
//! take those values as empty.

use super::hidden::HiddenIntervals;
use crate::buffer;
use crate::encoding::Slice;
use crate::limits::PIECE_BYTES;
use crate::record::Record;
use bytes::{Buf, BufMut, Bytes};
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

/// The byte that stands for [`Body::has_long_values`].
pub(crate) const HAS_LONG_VALUES: u8 = 1;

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
    /// A string in pieces (`collection/string.rs`). It needs `ATOMIC_LEVEL`.
    String = 6,
    /// A map from indexes to values. It needs `ATOMIC_LEVEL`.
    Array = 7,
}

impl Kind {
    /// All data types that users know as collections.
    pub const ALL: [Kind; 6] = [
        Kind::Hash,
        Kind::Set,
        Kind::List,
        Kind::SortedSet,
        Kind::Stream,
        Kind::Array,
    ];

    /// Returns the name by which users know the data type.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Hash => "hash",
            Kind::Set => "set",
            Kind::List => "list",
            Kind::SortedSet => "zset",
            Kind::Stream => "stream",
            Kind::String => "string",
            Kind::Array => "array",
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
    /// The number of fields, members, elements or entries, or the bytes of a string.
    pub length: u64,
    /// The time from which the collection has rows to reap, if it will have any (`keyspace/due.rs`).
    pub due: Option<u64>,
}

impl Summary {
    /// The size of an encoded summary without a due time.
    const BYTES: usize = 1 + 3 * 8;
    /// The bit of the stored `member_bytes` that announces a due time.
    const HAS_DUE: u64 = 1 << 63;

    /// Decodes the start of a head. Returns `None` if it is malformed.
    pub fn decode(mut head: &[u8]) -> Option<Summary> {
        let kind = head.try_get_u8().ok()?;
        let generation = head.try_get_u64().ok()?;
        let flagged = head.try_get_u64().ok()?;
        Some(Summary {
            kind: Kind::ALL
                .into_iter()
                .chain([Kind::String])
                .find(|known| *known as u8 == kind)?,
            generation,
            member_bytes: flagged & !Summary::HAS_DUE,
            length: head.try_get_u64().ok()?,
            due: match flagged & Summary::HAS_DUE {
                0 => None,
                _ => Some(head.try_get_u64().ok()?),
            },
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

    /// Returns the number of elements, or an upper bound for the pieces of a long string.
    pub(crate) fn elements(&self) -> u64 {
        match self.kind {
            Kind::String => self.length.div_ceil(PIECE_BYTES as u64),
            _ => self.length,
        }
    }

    /// Returns the first deadline among the fields of a hash, if it has one.
    pub(crate) fn first_field_deadline(&self) -> Option<u64> {
        self.due.filter(|_| self.kind == Kind::Hash)
    }

    fn encoded_bytes(&self) -> usize {
        Summary::BYTES + 8 * usize::from(self.due.is_some())
    }

    /// Decodes the summary in the start of a key's row. Returns `None` if the row holds a string.
    pub(crate) fn in_row(start: &[u8]) -> Option<Summary> {
        Summary::decode(Record::head_in(start)?)
    }

    pub(crate) fn encode(&self) -> SmallVec<u8, 64> {
        let mut encoded = [0; 64];
        let mut bytes = &mut encoded[..];
        bytes.put_u8(self.kind as u8);
        bytes.put_u64(self.generation);
        bytes.put_u64(self.member_bytes | self.due.map_or(0, |_| Summary::HAS_DUE));
        bytes.put_u64(self.length);
        bytes.put_u64(self.due.unwrap_or_default());
        SmallVec::from(&encoded[..self.encoded_bytes()])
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
    /// The intervals whose rows a clean-up has left behind.
    #[serde(skip)]
    pub hidden: HiddenIntervals,
    /// Whether an element may have its value in pieces (`long_value.rs`). It needs `ATOMIC_LEVEL`.
    #[serde(skip)]
    pub has_long_values: bool,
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
    let summary = Summary::decode(head)?;
    let (mut body, mut rest) = postcard::take_from_bytes::<Body<'_>>(body_of(head)).ok()?;
    if summary.due.is_some() {
        (body.hidden, rest) = postcard::take_from_bytes(rest).ok()?;
    }
    body.has_long_values = rest == [HAS_LONG_VALUES];
    (rest.is_empty() || body.has_long_values).then_some((summary, body))
}

/// Returns `true` if only nodes of `ATOMIC_LEVEL` can store the collection with this `head`.
pub fn needs_atomic_level(head: &[u8]) -> bool {
    decode_head(head).is_some_and(|(summary, body)| {
        matches!(summary.kind, Kind::String | Kind::Array) || body.has_long_values
    })
}

/// Returns a copy of a valid `head` in which `change` has changed the summary.
pub fn with_summary(head: &[u8], change: impl FnOnce(&mut Summary)) -> Bytes {
    let Some(mut summary) = Summary::decode(head) else {
        return Bytes::copy_from_slice(head);
    };
    change(&mut summary);
    [&summary.encode()[..], body_of(head)].concat().into()
}

/// Returns `head` with the deadlines of all its fields moved by `by_ms`, or `None` if that changes nothing.
/// They are stored relative to the due time, so no member row changes.
pub fn with_shifted_fields(head: &[u8], by_ms: i64) -> Option<Bytes> {
    let due = Summary::decode(head)?
        .first_field_deadline()
        .filter(|_| by_ms != 0)?;
    Some(with_summary(head, |summary| {
        summary.due = Some(due.saturating_add_signed(by_ms))
    }))
}

/// Returns the hidden intervals of `head` whose rows a copy may omit. A sorted set needs its hidden rows,
/// because reaping finds the rows of their names through them.
pub(crate) fn omissible_intervals(head: &[u8]) -> HiddenIntervals {
    let is_omissible = Summary::decode(head).is_some_and(|summary| {
        summary.due.is_some() && matches!(summary.kind, Kind::List | Kind::Stream | Kind::Array)
    });
    if is_omissible && let Some((_, body)) = decode_head(head) {
        return body.hidden;
    }
    HiddenIntervals::default()
}

/// Returns the type of the collection in `record`, or `None` if the record holds a string in either form.
pub fn collection_kind(record: &Record) -> Option<Kind> {
    Some(Summary::of(record)?.kind).filter(|kind| *kind != Kind::String)
}

/// Returns the length of the string in `record`, or `None` unless that is a string in pieces.
pub fn length_in_pieces(record: &Record) -> Option<usize> {
    let head = Some(&record.value).filter(|head| record.is_collection && is_of_string(head))?;
    Some(Summary::decode(head)?.length as usize)
}

/// Returns `true` if `head` is that of a string in pieces.
pub fn is_of_string(head: &[u8]) -> bool {
    head.first() == Some(&(Kind::String as u8))
}

/// Returns `true` if `head` has a due time.
pub fn has_due_time(head: &[u8]) -> bool {
    Summary::decode(head).is_some_and(|summary| summary.due.is_some())
}

/// Returns the encoded body of a head.
pub(crate) fn body_of(head: &[u8]) -> &[u8] {
    Summary::decode(head).map_or(&[], |summary| &head[summary.encoded_bytes()..])
}

/// Returns the size that a key counts towards its range, without its row key. `start` is the start of its row, whose
/// full size is `length`.
pub(crate) fn weight(start: &[u8], length: usize) -> usize {
    length + Summary::in_row(start).map_or(0, |summary| summary.member_bytes as usize)
}
