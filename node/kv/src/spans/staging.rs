//! Lets an import stage a large collection, and then make it appear at once (`keyspace/staged.rs`).
//!
//! A program ends with an `Install`, which checks versions and has a mark. An import replaces any value and
//! repeats its requests freely, so it ends with an [`Adoption`], which takes effect only while its rows are
//! staged. A repetition succeeds even if a client has replaced the key since, because only an adoption can
//! take staged rows before the time that the range has promised.
//!
//! If a feed covers the key, the adoption reads the staged rows and records them as consecutive changes, each
//! of which fits into a reader's page. They belong to one entry, so no cut lies between them.

use super::protocol::{Action, Adoption, Body, Refusal, Write};
use crate::answer::Failure;
use crate::encoding::Slice;
use crate::keyspace::applier::Applier;
use crate::keyspace::change::CollectionChange;
use crate::keyspace::head::Summary;
use crate::keyspace::members;
use crate::keyspace::staged::Stage;
use crate::keyspace::state::State;
use crate::limits::{DEADLINE_MAX, RECORDED_BYTES_MAX, RECORDED_PIECE_BYTES_MAX, STAGED_KEPT_MS};
use bytes::Bytes;
use std::ops::{Bound, ControlFlow};

/// Returns the most bytes that a feed records for the adoption of a collection with this `head`, or `None` if
/// the collection is too large to be recorded.
pub fn recorded_bytes(head: &[u8]) -> Option<u64> {
    let member_bytes = Summary::decode(head)?.member_bytes;
    // Each change repeats the head, and any two consecutive changes together exceed the size of a piece.
    let changes = 2 * (member_bytes / RECORDED_PIECE_BYTES_MAX) + 1;
    let bytes = changes
        .checked_mul(head.len() as u64)?
        .checked_add(member_bytes)?;
    (bytes <= RECORDED_BYTES_MAX).then_some(bytes)
}

impl Write<'_> {
    /// Returns the most bytes that the write copies from staged rows into a feed.
    pub fn copied_bytes(&self) -> u64 {
        match &self.action {
            Action::Adopt(adoption) => recorded_bytes(adoption.head.0).unwrap_or(0),
            _ => 0,
        }
    }
}

impl Adoption<'_> {
    /// Returns `true` if the head is that of a collection with member rows, and the deadline is possible.
    pub(super) fn is_valid(&self) -> bool {
        let change = CollectionChange {
            head: self.head,
            is_new: false,
            members: Vec::new(),
        };
        change.is_valid() && self.deadline.is_none_or(|deadline| deadline <= DEADLINE_MAX)
    }

    /// Applies a valid adoption, and returns its result.
    pub(super) fn apply<S: State + ?Sized>(&self, applier: &mut Applier<'_, S>) -> Body<'static> {
        let summary = Summary::decode(self.head.0).expect("the head was checked");
        let found = applier.find_head(self.key.0);
        if applier.has_staged(self.key.0, summary.generation) {
            let changes = self.changes_for_feeds(applier, &summary);
            applier.adopt(&found, self.deadline, self.head.0, changes);
            // If the deadline has passed, `adopt` only deletes the key. A repetition must not delete it again.
            if applier.has_staged(self.key.0, summary.generation) {
                applier.discard_generation(self.key.0, summary.generation);
            }
            return Body::Done;
        }
        // A more distant time stems from a clock that was repaired since, so the rows may have been swept.
        let remaining_ms = self.kept_until.saturating_sub(applier.counters.clock);
        let is_promised = (1..=u64::from(STAGED_KEPT_MS)).contains(&remaining_ms);
        if is_promised || found.generation() == Some(summary.generation) {
            Body::Done
        } else {
            Body::Refused(Refusal::PiecesMissing)
        }
    }

    /// Returns the staged rows as encoded changes, or `None` if the key has no feed or the rows are too large.
    fn changes_for_feeds<S: State + ?Sized>(
        &self,
        applier: &Applier<'_, S>,
        summary: &Summary,
    ) -> Option<Vec<Vec<u8>>> {
        if !applier.is_in_feed(self.key.0) || recorded_bytes(self.head.0).is_none() {
            return None;
        }
        let prefix = members::prefix(self.key.0, summary.generation);
        let end = members::end_of(&prefix);
        let mut changes: Vec<Vec<u8>> = Vec::new();
        let mut piece: Vec<(Vec<u8>, Bytes)> = Vec::new();
        let mut piece_bytes = 0;
        let mut total_bytes = 0;
        applier.state.scan(
            Bound::Included(&prefix),
            Bound::Excluded(&end),
            &mut |row, value| {
                let bytes = (row.len() + value.len()) as u64;
                total_bytes += bytes;
                // The limits on time and memory rely on the size in the head, which a client has stated.
                if total_bytes > summary.member_bytes {
                    return ControlFlow::Break(());
                }
                if piece_bytes + bytes > RECORDED_PIECE_BYTES_MAX && !piece.is_empty() {
                    changes.push(self.encode_change(&piece, changes.is_empty()));
                    piece.clear();
                    piece_bytes = 0;
                }
                piece.push((row[prefix.len()..].to_vec(), value.clone()));
                piece_bytes += bytes;
                ControlFlow::Continue(())
            },
        );
        changes.push(self.encode_change(&piece, changes.is_empty()));
        (total_bytes <= summary.member_bytes).then_some(changes)
    }

    fn encode_change(&self, piece: &[(Vec<u8>, Bytes)], is_new: bool) -> Vec<u8> {
        let members = piece
            .iter()
            .map(|(part, value)| (Slice(part), Some(Slice(value))));
        let change = CollectionChange {
            head: self.head,
            is_new,
            members: members.collect(),
        };
        change.encode()
    }
}

/// Applies an `Action::Stage`, and returns its result.
pub(super) fn stage<S: State + ?Sized>(
    applier: &mut Applier<'_, S>,
    piece: &Stage<'_>,
) -> Result<Body<'static>, Failure> {
    Ok(match piece.write(applier)? {
        Some((generation, kept_until)) => Body::Staged {
            generation,
            kept_until,
        },
        None => Body::Refused(Refusal::PiecesMissing),
    })
}
