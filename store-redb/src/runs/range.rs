//! Ranges of stored keys. A stored key is a slot followed by a user key.

use crate::format::slot::SLOT_BYTES;
use crate::format::span::Piece;
use bytes::Bytes;

/// A key that is greater than every stored key, because no slot has the largest incarnation.
pub(crate) const KEY_END: &[u8] = &[0xff; SLOT_BYTES + 1];

/// The stored keys from `start` up to, but not including, `end`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct KeyRange {
    pub(crate) start: Bytes,
    pub(crate) end: Bytes,
}

impl KeyRange {
    pub(crate) fn new(start: impl Into<Bytes>, end: impl Into<Bytes>) -> KeyRange {
        let start = start.into();
        let end = end.into();
        KeyRange { start, end }
    }

    pub(crate) fn all() -> KeyRange {
        KeyRange::new(Bytes::new(), KEY_END)
    }

    pub(crate) fn of(piece: &Piece) -> KeyRange {
        KeyRange::new(piece.span.lower(piece.slot), piece.span.upper(piece.slot))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.start >= self.end
    }

    /// Returns the keys that are in both ranges, or `None` if there are none.
    pub(crate) fn overlap(&self, other: &KeyRange) -> Option<KeyRange> {
        let start = (&self.start).max(&other.start);
        let end = (&self.end).min(&other.end);
        (start < end).then(|| KeyRange::new(start.clone(), end.clone()))
    }

    /// Returns the keys of this range that are in none of `taken`, in key order.
    pub(crate) fn without(&self, mut taken: Vec<KeyRange>) -> Vec<KeyRange> {
        taken.sort_by(|one, two| one.start.cmp(&two.start));
        let mut left = Vec::new();
        let mut from = self.start.clone();
        for range in taken {
            left.extend(self.overlap(&KeyRange::new(from.clone(), range.start)));
            from = from.max(range.end);
        }
        left.extend(self.overlap(&KeyRange::new(from, self.end.clone())));
        left
    }
}

/// Returns the smallest key that is greater than `key`.
pub(crate) fn key_after(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}

/// Returns the number of leading bytes that two keys have in common.
pub(crate) fn shared_bytes(one: &[u8], two: &[u8]) -> usize {
    one.iter().zip(two).take_while(|(one, two)| one == two).count()
}

/// The order in which a scan visits keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// From the smallest key to the greatest.
    Forward,
    /// From the greatest key to the smallest.
    Backward,
}

impl Direction {
    /// Takes the next item from the end at which a walk in this direction begins.
    pub(crate) fn next<I: DoubleEndedIterator>(self, items: &mut I) -> Option<I::Item> {
        match self {
            Direction::Forward => items.next(),
            Direction::Backward => items.next_back(),
        }
    }

    /// Compares two keys by the order in which a walk in this direction meets them.
    pub(crate) fn order(self, one: &[u8], two: &[u8]) -> std::cmp::Ordering {
        match self {
            Direction::Forward => one.cmp(two),
            Direction::Backward => two.cmp(one),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subtraction_handles_ranges_that_overlap_or_lie_outside() {
        let range = KeyRange::new;
        let taken = vec![range("x", "z"), range("d", "g"), range("a", "c"), range("e", "f")];
        assert_eq!(range("b", "m").without(taken), [range("c", "d"), range("g", "m")]);
    }
}
