//! The span of keys that a group serves.
//!
//! A command or query that names a key outside the span fails with `WrongRange`. The check is deterministic,
//! because the bounds are part of the replicated state.
//!
//! A read is checked only once, when it is evaluated. Its answer is sent in the same worker turn, and no
//! entry is applied in between. If a read obtained its read index after a split committed, it is evaluated
//! after the split is applied. An earlier read may still see the old bounds, which is linearizable because
//! that read is concurrent with every write to the child range.

use crate::encoding::Slice;
use bytes::Bytes;

/// A half-open interval of user keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span<'a> {
    /// The inclusive lower bound of the span.
    pub start: &'a [u8],
    /// The exclusive upper bound of the span, or `None` for the end of the key space.
    pub end: Option<&'a [u8]>,
}

impl<'a> From<&'a (Bytes, Option<Bytes>)> for Span<'a> {
    fn from((start, end): &'a (Bytes, Option<Bytes>)) -> Span<'a> {
        let end = end.as_deref();
        Span { start, end }
    }
}

impl<'a> Span<'a> {
    /// Creates the span from `start` (inclusive) to `end` (exclusive).
    pub(crate) fn new(start: Slice<'a>, end: Option<Slice<'a>>) -> Span<'a> {
        Span {
            start: start.0,
            end: end.map(|end| end.0),
        }
    }

    /// The span that contains every key.
    pub const ALL: Span<'static> = Span {
        start: &[],
        end: None,
    };

    /// Returns `true` if `key` lies within the span.
    pub fn contains(&self, key: &[u8]) -> bool {
        // An empty slice has no valid address, and `memcmp` is very slow for one on processors with AVX-512.
        (self.start.is_empty() || self.start <= key) && self.end.is_none_or(|end| key < end)
    }

    /// Returns `true` if the span contains no key.
    pub fn is_empty(&self) -> bool {
        self.end.is_some_and(|end| end <= self.start)
    }

    /// Returns `true` if this span contains every key of `other`.
    pub(crate) fn covers(&self, other: Span<'_>) -> bool {
        let ends_within = match (self.end, other.end) {
            (None, _) => true,
            (Some(_), None) => false,
            (Some(end), Some(other)) => other <= end,
        };
        other.is_empty() || (self.start <= other.start && ends_within)
    }

    /// Returns the keys that are in both spans, or `None` if there are none.
    pub fn overlap(self, other: Span<'a>) -> Option<Span<'a>> {
        let both = Span {
            start: self.start.max(other.start),
            end: self.end.into_iter().chain(other.end).min(),
        };
        (!both.is_empty()).then_some(both)
    }

    /// Returns the part of `wanted` that lies within this span, or `None` if it does not start there.
    pub fn clip(self, wanted: Span<'a>) -> Option<Span<'a>> {
        self.overlap(wanted).filter(|_| self.contains(wanted.start))
    }

    /// Clips a scan that runs up to `end` to this span. Returns the key at which the scan continues in the
    /// next range, if it extends beyond this span, and the end of the scan within this span.
    pub(crate) fn cut<'k>(&self, end: Option<&'k [u8]>) -> (Option<&'k [u8]>, Option<&'k [u8]>)
    where
        'a: 'k,
    {
        match self.end {
            Some(border) if end.is_none_or(|end| border < end) => (Some(border), Some(border)),
            _ => (None, end),
        }
    }
}
