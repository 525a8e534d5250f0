//! The forms in which feeds, cuts and restores carry hashes, sets, lists, sorted sets and streams.
//!
//! A collection consists of a *head* and of *members*, each of which maps a *part* to a value. A small collection is
//! *packed* into its head, and has no members. Apart from the fields of [`Head`], all of these bytes are opaque. They
//! can be stored and loaded again, but only Redis commands interpret them.

use super::blob;
use bytes::{Buf, Bytes};
use serde::{Deserialize, Serialize};

/// The fields at the start of a collection's head.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Head {
    /// The data type, as the Redis command `TYPE` names it.
    pub kind: &'static str,
    /// The number of fields, members, elements or entries, or the bytes of a string in pieces.
    pub length: u64,
    /// Whether the head holds the whole collection.
    pub is_packed: bool,
}

impl Head {
    /// Decodes the start of a head. Returns `None` if it is truncated, or if its data type is unknown.
    pub fn read(mut head: &[u8]) -> Option<Head> {
        let kinds = ["hash", "set", "list", "zset", "stream", "string", "array"];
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
