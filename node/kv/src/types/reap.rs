//! Deletes the rows of a collection that clients can no longer see, in bounded steps.
//!
//! The leader sends these operations for the collections that are due (`keyspace/due.rs`). They are ordinary
//! writes, so they wait for locks and reservations, and feeds record them.

use super::hash::deadlines;
use super::sorted_set::removal::reap_names;
use crate::collection::{Context, Effect, HasEffect, Operate, Outcome};
use crate::keyspace::event::Event;
use crate::keyspace::head::{Kind, has_due_time};
use crate::tree::Tree;
use serde::{Deserialize, Serialize};

/// One step of reaping. New variants must be appended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReapOperation {
    /// Deletes rows that a clean-up has hidden.
    HiddenRows,
    /// Deletes expired fields of a hash.
    ExpiredFields,
}

impl HasEffect for ReapOperation {
    fn effect(&self) -> Effect {
        Effect::Shrinks
    }

    fn event(&self, _now: u64) -> Event {
        match self {
            Self::HiddenRows => Event::NONE,
            Self::ExpiredFields => Event::hash("hexpired"),
        }
    }
}

impl Operate for ReapOperation {
    fn run(&self, context: &Context<'_>) -> Outcome {
        let Some((kind, mut collection)) = context.open_any(context.key(0)?)? else {
            return Ok(Tree::Done);
        };
        match (self, kind) {
            (Self::ExpiredFields, Kind::Hash) => deadlines::reap(context, &mut collection),
            (Self::ExpiredFields, _) => {}
            (Self::HiddenRows, Kind::SortedSet) => {
                let rows = collection.reap_hidden();
                reap_names(&mut collection, rows);
            }
            (Self::HiddenRows, _) => drop(collection.reap_hidden()),
        }
        // A restored head may claim work that it does not have. Saving it corrects its due time.
        collection.is_changed |= collection.due().is_none()
            && has_due_time(
                &context
                    .record(context.key(0)?)?
                    .map(|record| record.value)
                    .unwrap_or_default(),
            );
        context.save(collection);
        Ok(Tree::Done)
    }
}
