//! The forms in which feeds, cuts and restores carry hashes, sets, lists, sorted sets and streams.
//!
//! A collection consists of a *head* and of *members*, each of which maps a *part* to a value. A small collection is
//! *packed* into its head, and has no members. Apart from the fields of [`Head`], all of these bytes are opaque. They
//! can be stored and loaded again, but only the Redis port interprets them.

use super::{Row, Slice, Version, blob, reader, writer};
use bytes::{Buf, Bytes, BytesMut};
use serde::{Deserialize, Serialize};

/// The start of a payload with a `Response::Page` in version 2.
const PAGE: [u8; 2] = [Version::Two as u8, 3];

/// The fields at the start of a collection's head.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Head {
    /// The data type, as the Redis command `TYPE` names it.
    pub kind: &'static str,
    /// The number of fields, members, elements or entries.
    pub length: u64,
    /// Whether the head holds the whole collection.
    pub is_packed: bool,
}

impl Head {
    /// Decodes the start of a head. Returns `None` if it is truncated, or if its data type is unknown.
    pub fn read(mut head: &[u8]) -> Option<Head> {
        let kinds = ["hash", "set", "list", "zset", "stream"];
        let kind = *kinds.get(usize::from(head.try_get_u8().ok()?).checked_sub(1)?)?;
        let is_packed = head.try_get_u64().ok()? == 0;
        let _reserved = head.try_get_u64().ok()?;
        let length = head.try_get_u64().ok()?;
        Some(Head {
            kind,
            length,
            is_packed,
        })
    }
}

/// One part of a large collection, with its value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The part, of 1 to 1,024 bytes.
    #[serde(with = "blob")]
    pub part: Bytes,
    /// The value, or `None` if a change removes the part.
    #[serde(with = "blob::optional")]
    pub value: Option<Bytes>,
}

impl Member {
    /// Returns the size of the part and the value.
    pub fn bytes(&self) -> usize {
        self.part.len() + self.value.as_ref().map_or(0, Bytes::len)
    }
}

/// The members of a collection whose parts lie in one interval. The default is a whole collection without members.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Piece {
    /// The inclusive start of the interval. It is empty in the first piece.
    #[serde(with = "blob")]
    pub from: Bytes,
    /// The exclusive end of the interval, at which the next piece starts. It is `None` in the last piece.
    #[serde(with = "blob::optional")]
    pub next: Option<Bytes>,
    /// The members in the order of their parts.
    pub members: Vec<Member>,
}

impl Piece {
    /// Returns `true` if `part` lies in the piece's interval.
    pub fn covers(&self, part: &[u8]) -> bool {
        self.from[..] <= *part && self.next.as_deref().is_none_or(|next| part < next)
    }

    /// Returns `true` if no other piece precedes or follows this one.
    pub fn is_whole(&self) -> bool {
        self.from.is_empty() && self.next.is_none()
    }

    /// Returns the size of the parts and their values.
    pub fn bytes(&self) -> usize {
        self.members.iter().map(Member::bytes).sum()
    }
}

/// The totals over the pieces of a collection that were already loaded. A range uses them to detect a gap.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PieceTotals {
    /// The number of members.
    pub members: u64,
    /// The size of their parts and values.
    pub bytes: u64,
}

impl PieceTotals {
    /// Returns the totals that precede `piece`, and then adds it. A first piece resets them.
    pub fn advance(&mut self, piece: &Piece) -> PieceTotals {
        let earlier = if piece.from.is_empty() {
            PieceTotals::default()
        } else {
            *self
        };
        self.members = earlier.members + piece.members.len() as u64;
        self.bytes = earlier.bytes + piece.bytes() as u64;
        earlier
    }
}

/// A `Response::Page` with one more field, which that variant cannot gain without breaking programs. Both have the
/// same encoding in version 2, so a client that does not know the field skips it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CountedPage<'a> {
    /// The keys in order.
    #[serde(borrow)]
    pub rows: Vec<Row<'a>>,
    /// The start key of the next page, or `None` if the scan is complete.
    pub next: Option<Slice<'a>>,
    /// The number of keys that were omitted because they hold collections.
    #[serde(default)]
    pub omitted: u32,
}

impl<'a> CountedPage<'a> {
    /// Decodes a response payload. Returns `None` unless it holds a page in version 2.
    pub fn read(payload: &'a [u8]) -> Option<CountedPage<'a>> {
        reader::read(payload.strip_prefix(&PAGE)?).ok()
    }

    /// Encodes the page as a payload in version 2, without a frame header.
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::from(&PAGE[..]);
        writer::write(self, &mut out);
        out.freeze()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::Response;

    #[test]
    fn a_page_is_readable_with_and_without_its_count() {
        let key = Slice(b"a");
        let value = Some(Slice(b"b"));
        let rows = vec![Row { key, value }];
        let next = Some(Slice(b"c"));
        let counted = CountedPage {
            rows: rows.clone(),
            next,
            omitted: 7,
        };
        let plain = Response::Page { rows, next };
        let encoded = counted.encode();
        assert_eq!(Response::read(&encoded).as_ref(), Ok(&plain));
        assert_eq!(CountedPage::read(&encoded).as_ref(), Some(&counted));
        let uncounted = CountedPage {
            omitted: 0,
            ..counted
        };
        assert_eq!(CountedPage::read(&plain.encode_in(Version::Two)), Some(uncounted));
    }
}
