//! The keys that a group serves. Commands and queries that name other keys are answered `WrongRange`: deterministic, because the
//! bounds are part of the replicated state.
//!
//! A read is checked once, when it is evaluated, and not again before its answer leaves: both are in one turn, and nothing is
//! applied in between. A read whose index was taken after a split committed is evaluated after the split was applied. One from
//! before may still see the old range, for it is concurrent with every write of the child.

use crate::encoding::Slice;

/// A span of user keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span<'a> {
    /// First key, included.
    pub start: &'a [u8],
    /// First key after it; None: to the end of the key space.
    pub end: Option<&'a [u8]>,
}

impl<'a> Span<'a> {
    /// From `start` up to `end`, which is not in it.
    pub(crate) fn new(start: Slice<'a>, end: Option<Slice<'a>>) -> Span<'a> {
        Span {
            start: start.0,
            end: end.map(|end| end.0),
        }
    }

    /// Every key.
    pub const ALL: Span<'static> = Span {
        start: &[],
        end: None,
    };

    /// True for a key of this span.
    pub fn contains(&self, key: &[u8]) -> bool {
        self.start <= key && self.end.is_none_or(|end| key < end)
    }

    /// True when it holds no key.
    pub fn is_empty(&self) -> bool {
        self.end.is_some_and(|end| end <= self.start)
    }

    /// True when it holds every key of the other one.
    pub(crate) fn covers(&self, other: Span<'_>) -> bool {
        let ends_within = match (self.end, other.end) {
            (None, _) => true,
            (Some(_), None) => false,
            (Some(end), Some(other)) => other <= end,
        };
        other.is_empty() || (self.start <= other.start && ends_within)
    }

    /// Where a walk up to `end` must leave this span, if it goes beyond it, and where it ends within.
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
