//! Loads collections in pieces, for restores and imports.
//!
//! Every piece carries the head of the whole collection. The range counts `member_bytes` itself, because that depends
//! on the length of the key. The count also shows how many pieces the key holds. A piece states the totals of its
//! predecessors, so a repeated piece is harmless, and a gap is detected instead of leaving members out.

use super::protocol::{Piece, Refusal};
use crate::encoding::Slice;
use crate::keyspace::applier::{Applier, KeyLookup};
use crate::keyspace::change::CollectionChange;
use crate::keyspace::head::{Summary, with_summary};
use crate::keyspace::members;
use crate::keyspace::span::Span;
use crate::keyspace::state::State;
use crate::limits::{DEADLINE_MAX, LOADED_KEYS_MAX, LOADED_MEMBERS_MAX, MEMBER_BYTES_MAX, VALUE_BYTES_MAX};
use bytes::Bytes;

/// Returns a head without the numbers that depend on its range and its key, so that equal collections are equal in
/// backups and exports.
pub fn portable_head(head: &[u8]) -> Bytes {
    with_summary(head, |summary| {
        summary.generation = u64::from(!summary.is_packed());
        summary.member_bytes = 0;
    })
}

/// Returns `true` if one entry for `span` may hold these pieces.
pub(super) fn are_valid(pieces: &[Piece<'_>], span: Span<'_>) -> bool {
    let members: usize = pieces.iter().map(|piece| piece.change.members.len()).sum();
    pieces.len() <= LOADED_KEYS_MAX
        && members <= LOADED_MEMBERS_MAX
        && pieces.is_sorted_by(|one, next| one.key < next.key)
        && pieces.iter().all(|piece| piece.is_valid(span))
}

impl Piece<'_> {
    /// Returns `true` if the piece is both the first and the last one.
    pub(super) fn is_whole(&self) -> bool {
        self.change.is_new && self.is_last
    }

    fn is_valid(&self, span: Span<'_>) -> bool {
        let key = self.key.0;
        let members = &self.change.members;
        let is_only_key = span.start == key && span.end.and_then(|end| end.strip_prefix(key)) == Some(&[0]);
        // The sweeper would not find a part of the family `ff`.
        let is_member = |(part, value): &(Slice<'_>, Option<Slice<'_>>)| {
            !part.0.starts_with(&[0xff]) && value.is_some_and(|value| value.0.len() as u64 <= VALUE_BYTES_MAX)
        };
        span.contains(key)
            && (self.is_whole() || is_only_key)
            && (!self.change.is_new || (self.earlier_members, self.earlier_bytes) == (0, 0))
            && self.deadline.is_none_or(|deadline| deadline <= DEADLINE_MAX)
            && self.change.is_valid()
            && members.is_sorted_by(|one, next| one.0 < next.0)
            && members.iter().all(is_member)
            && self.member_bytes()[1] <= MEMBER_BYTES_MAX
    }

    /// Returns the size of the collection's member rows before and after this piece.
    fn member_bytes(&self) -> [u64; 2] {
        let prefix = members::prefix(self.key.0, 0).len();
        let before = self
            .earlier_members
            .saturating_mul(prefix as u64)
            .saturating_add(self.earlier_bytes);
        let members = self.change.members.iter();
        let own = members.map(|(part, value)| prefix + part.0.len() + value.map_or(0, |value| value.0.len()));
        [before, before.saturating_add(own.sum::<usize>() as u64)]
    }

    /// Returns `true` if the key holds the earlier pieces, and possibly this one.
    fn continues(&self, found: &KeyLookup) -> bool {
        let stored = found.live.as_ref().and_then(Summary::of);
        stored
            .zip(Summary::decode(self.change.head.0))
            .is_some_and(|(stored, own)| {
                !stored.is_packed()
                    && (stored.kind, stored.length) == (own.kind, own.length)
                    && self.member_bytes().contains(&stored.member_bytes)
            })
    }
}

impl<S: State + ?Sized> Applier<'_, S> {
    /// Writes a valid piece. A refusal changes nothing.
    pub(super) fn write_piece(&mut self, piece: &Piece<'_>) -> Result<(), Refusal> {
        let found = self.find_head(piece.key.0);
        let has_expired = piece
            .deadline
            .is_some_and(|deadline| deadline <= self.counters.clock);
        if !piece.change.is_new && !piece.continues(&found) {
            return has_expired.then_some(()).ok_or(Refusal::PiecesMissing);
        }
        let head = with_summary(piece.change.head.0, |summary| {
            summary.member_bytes = piece.member_bytes()[1]
        });
        let change = CollectionChange {
            head: Slice(&head),
            ..piece.change.clone()
        };
        self.write_collection(&found, piece.deadline, &change);
        Ok(())
    }
}
