//! Lets an import stage a large collection, and then make it appear at once (`keyspace/staged.rs`).
//!
//! A program ends with an `Install`, which checks versions and has a mark. An import replaces any value and
//! repeats its requests freely, so it ends with an [`Adoption`], whose generation identifies a repetition.

use super::protocol::{Adoption, Body, Refusal};
use crate::answer::Failure;
use crate::keyspace::applier::Applier;
use crate::keyspace::change::CollectionChange;
use crate::keyspace::head::Summary;
use crate::keyspace::staged::Stage;
use crate::keyspace::state::State;
use crate::limits::DEADLINE_MAX;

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
            applier.adopt(&found, self.deadline, self.head.0);
        } else if found.generation() != Some(summary.generation) {
            return Body::Refused(Refusal::PiecesMissing);
        }
        Body::Done
    }
}

/// Applies an `Action::Stage`, and returns its result.
pub(super) fn stage<S: State + ?Sized>(
    applier: &mut Applier<'_, S>,
    piece: &Stage<'_>,
) -> Result<Body<'static>, Failure> {
    Ok(match piece.write(applier)? {
        Some((generation, _)) => Body::Staged { generation },
        None => Body::Refused(Refusal::PiecesMissing),
    })
}
