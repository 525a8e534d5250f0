//! The answer to an operation on a collection, which is a tree of values.
//!
//! The kinds of nodes carry enough meaning for a gateway to write the answer in any version of its protocol.

use crate::limits::WHOLE_BYTES_MAX;
use bytes::{Buf, BufMut, Bytes};

/// The deepest nesting that a tree may have.
const DEPTH_MAX: usize = 12;
/// The number of items for which the decoder reserves memory before it has seen them.
const RESERVED_ITEMS_MAX: u64 = 256;

/// A value in an answer.
#[derive(Clone, Debug, PartialEq)]
pub enum Tree {
    /// The operation has succeeded, and has no result.
    Done,
    /// A missing value.
    Nil,
    /// A missing array.
    NilArray,
    /// An integer.
    Integer(i64),
    /// A floating-point number, such as a score.
    Double(f64),
    /// A string.
    Bulk(Bytes),
    /// A stored key, which the gateway shows without the prefix of its database.
    Key(Bytes),
    /// The operation has changed nothing. The text begins with an error code.
    Error(Bytes),
    /// A sequence.
    Array(Vec<Tree>),
    /// Values without an order.
    Set(Vec<Tree>),
    /// A map, which is a flat array in RESP2.
    Map(Vec<(Tree, Tree)>),
    /// An array of pairs, which is a flat array in RESP2.
    Pairs(Vec<(Tree, Tree)>),
    /// A map, which is an array of pairs in RESP2.
    Table(Vec<(Tree, Tree)>),
    /// An integer that is too large for `Integer`. Only the indexes of arrays can be.
    Unsigned(u64),
}

impl Tree {
    /// Returns an integer for a count or a length.
    pub fn count(count: impl TryInto<i64>) -> Tree {
        Tree::Integer(count.try_into().unwrap_or(i64::MAX))
    }

    /// Returns an integer that may need all 64 bits.
    pub(crate) fn unsigned(number: u64) -> Tree {
        number.try_into().map_or(Tree::Unsigned(number), Tree::Integer)
    }

    /// Returns a string, or `Nil` for `None`.
    pub fn optional(value: Option<Bytes>) -> Tree {
        value.map_or(Tree::Nil, Tree::Bulk)
    }

    /// Returns the length of the tree's encoding, without building it.
    pub fn encoded_bytes(&self) -> usize {
        let of_pair = |(name, value): &(Tree, Tree)| name.encoded_bytes() + value.encoded_bytes();
        let contents = match self {
            Tree::Done
            | Tree::Nil
            | Tree::NilArray
            | Tree::Integer(_)
            | Tree::Double(_)
            | Tree::Unsigned(_) => 0,
            Tree::Bulk(bytes) | Tree::Key(bytes) | Tree::Error(bytes) => bytes.len(),
            Tree::Array(items) | Tree::Set(items) => items.iter().map(Tree::encoded_bytes).sum(),
            Tree::Map(pairs) | Tree::Pairs(pairs) | Tree::Table(pairs) => pairs.iter().map(of_pair).sum(),
        };
        let (_, number) = self.header();
        let varint_bytes = (number | 1).ilog2() as usize / 7 + 1;
        1 + varint_bytes + contents
    }

    /// Returns the total length of the strings that exceed `WHOLE_BYTES_MAX`.
    pub(crate) fn long_bytes(&self) -> usize {
        match self {
            Tree::Bulk(bytes) if bytes.len() > WHOLE_BYTES_MAX => bytes.len(),
            Tree::Array(items) | Tree::Set(items) => items.iter().map(Tree::long_bytes).sum(),
            Tree::Map(pairs) | Tree::Pairs(pairs) | Tree::Table(pairs) => {
                pairs.iter().map(|(_, value)| value.long_bytes()).sum()
            }
            _ => 0,
        }
    }

    /// Returns the tag and the number with which the tree's encoding begins.
    #[inline]
    fn header(&self) -> (u8, u64) {
        match self {
            Tree::Done => (0, 0),
            Tree::Nil => (1, 0),
            Tree::NilArray => (2, 0),
            Tree::Integer(number) => (3, number.cast_unsigned()),
            Tree::Double(number) => (4, number.to_bits()),
            Tree::Bulk(bytes) => (5, bytes.len() as u64),
            Tree::Key(bytes) => (6, bytes.len() as u64),
            Tree::Error(bytes) => (7, bytes.len() as u64),
            Tree::Array(items) => (8, items.len() as u64),
            Tree::Set(items) => (9, items.len() as u64),
            Tree::Map(pairs) => (10, pairs.len() as u64),
            Tree::Pairs(pairs) => (11, pairs.len() as u64),
            Tree::Table(pairs) => (12, pairs.len() as u64),
            Tree::Unsigned(number) => (13, *number),
        }
    }

    /// Appends the encoded tree to `out`.
    pub(crate) fn encode(&self, out: &mut impl BufMut) {
        let (tag, number) = self.header();
        out.put_u8(tag);
        put_varint(out, number);
        match self {
            Tree::Done
            | Tree::Nil
            | Tree::NilArray
            | Tree::Integer(_)
            | Tree::Double(_)
            | Tree::Unsigned(_) => {}
            Tree::Bulk(bytes) | Tree::Key(bytes) | Tree::Error(bytes) => out.put_slice(bytes),
            Tree::Array(items) | Tree::Set(items) => items.iter().for_each(|item| item.encode(out)),
            Tree::Map(pairs) | Tree::Pairs(pairs) | Tree::Table(pairs) => {
                pairs
                    .iter()
                    .flat_map(|(name, value)| [name, value])
                    .for_each(|item| item.encode(out));
            }
        }
    }

    /// Decodes the tree at the start of `bytes`, and removes it. Returns `None` if it is malformed.
    pub(crate) fn decode(bytes: &mut Bytes, depth: usize) -> Option<Tree> {
        let tag = bytes.try_get_u8().ok()?;
        let number = get_varint(bytes)?;
        let next =
            |bytes: &mut Bytes| Tree::decode(bytes, Some(depth + 1).filter(|depth| *depth <= DEPTH_MAX)?);
        let block =
            |bytes: &mut Bytes| (number <= bytes.len() as u64).then(|| bytes.split_to(number as usize));
        let items = |bytes: &mut Bytes| decode_many(bytes, number, next);
        let pairs =
            |bytes: &mut Bytes| decode_many(bytes, number, |bytes| Some((next(bytes)?, next(bytes)?)));
        Some(match (tag, number) {
            (0, 0) => Tree::Done,
            (1, 0) => Tree::Nil,
            (2, 0) => Tree::NilArray,
            (3, _) => Tree::Integer(number.cast_signed()),
            (4, _) => Tree::Double(Some(f64::from_bits(number)).filter(|number| !number.is_nan())?),
            (5, _) => Tree::Bulk(block(bytes)?),
            (6, _) => Tree::Key(block(bytes)?),
            (7, _) => Tree::Error(block(bytes)?),
            (8, _) => Tree::Array(items(bytes)?),
            (9, _) => Tree::Set(items(bytes)?),
            (10, _) => Tree::Map(pairs(bytes)?),
            (11, _) => Tree::Pairs(pairs(bytes)?),
            (12, _) => Tree::Table(pairs(bytes)?),
            (13, _) => Tree::Unsigned(number),
            _ => return None,
        })
    }
}

/// A decoded tree never holds NaN, so every tree equals itself.
impl Eq for Tree {}

impl From<Bytes> for Tree {
    fn from(bytes: Bytes) -> Tree {
        Tree::Bulk(bytes)
    }
}

impl From<&'static str> for Tree {
    fn from(text: &'static str) -> Tree {
        Tree::Bulk(text.into())
    }
}

impl From<bool> for Tree {
    fn from(flag: bool) -> Tree {
        Tree::Integer(flag.into())
    }
}

/// Calls `decode` for `count` items at the start of `bytes`. Returns `None` if one is malformed.
fn decode_many<T>(bytes: &mut Bytes, count: u64, decode: impl Fn(&mut Bytes) -> Option<T>) -> Option<Vec<T>> {
    // The count is not trusted, and an item has at least two bytes.
    let mut items = Vec::with_capacity(count.min(RESERVED_ITEMS_MAX).min(bytes.len() as u64 / 2) as usize);
    for _ in 0..count {
        items.push(decode(bytes)?);
    }
    Some(items)
}

fn put_varint(out: &mut impl BufMut, mut number: u64) {
    while number >= 0x80 {
        out.put_u8(number as u8 | 0x80);
        number >>= 7;
    }
    out.put_u8(number as u8);
}

fn get_varint(bytes: &mut Bytes) -> Option<u64> {
    let (number, rest) = postcard::take_from_bytes(bytes).ok()?;
    bytes.advance(bytes.len() - rest.len());
    Some(number)
}
