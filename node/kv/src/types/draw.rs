//! The fair draws of SRANDMEMBER, SPOP, HRANDFIELD and ZRANDMEMBER (`collection/sample.rs`).
//!
//! Each data type also has older operations for these commands, which return neighbouring members. Their effect and
//! their answers must not change, so a gateway replaces them with a [`DrawOperation`] once all nodes know it.

use super::sorted_set::order::score_in;
use super::{hash, set};
use crate::collection::{Context, Effect, HasEffect, Operate, Outcome, Random};
use crate::feature_level::ATOMIC_LEVEL;
use crate::keyspace::event::Event;
use crate::keyspace::head::Kind;
use crate::tree::Tree;
use serde::{Deserialize, Serialize};

/// A draw of random members from one collection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrawOperation {
    /// The type of the collection, and the use of the members.
    pub purpose: DrawPurpose,
    /// The number of members, which may repeat if it is negative. Without a number, the answer is one member or `Nil`.
    pub count: Option<i64>,
    /// The seed of the choices. `Typed::seed` has too few values for a large collection.
    pub seed: u64,
}

/// The command that a draw serves. New variants must be appended, because their order defines the log's format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DrawPurpose {
    /// Removes members of a set.
    Pop,
    /// Reads members of a set.
    Members,
    /// Reads fields of a hash, with their values if the flag is set.
    Fields(bool),
    /// Reads members of a sorted set, with their scores if the flag is set.
    ScoredMembers(bool),
}

impl HasEffect for DrawOperation {
    fn effect(&self) -> Effect {
        if self.purpose == DrawPurpose::Pop {
            Effect::Shrinks
        } else {
            Effect::Reads
        }
    }

    fn event(&self, _now: u64) -> Event {
        Event::set("spop")
    }
}

impl Operate for DrawOperation {
    fn level(&self) -> u16 {
        ATOMIC_LEVEL
    }

    fn run(&self, context: &Context<'_>) -> Outcome {
        let mut collection = match self.purpose {
            DrawPurpose::Pop | DrawPurpose::Members => context.open(context.key(0)?, Kind::Set)?,
            DrawPurpose::Fields(_) => hash::open_without_expired(context)?,
            DrawPurpose::ScoredMembers(_) => context.open(context.key(0)?, Kind::SortedSet)?,
        };
        let mut count = self.count.unwrap_or(1);
        if self.purpose == DrawPurpose::Pop {
            // A member that repeats would be subtracted from the length twice.
            count = count.max(0);
        }
        let members = collection.draw(count, &mut Random(self.seed))?.into_iter();
        let mut names: Vec<Tree> = match self.purpose {
            DrawPurpose::Fields(true) => {
                let pairs = hash::values::pairs(&collection, members.collect())?;
                return Ok(Tree::Pairs(pairs.collect()));
            }
            DrawPurpose::ScoredMembers(true) => {
                let pairs = members.map(|(name, value)| (name.into(), Tree::Double(score_in(&value))));
                return Ok(Tree::Pairs(pairs.collect()));
            }
            DrawPurpose::Pop => {
                for member in members.as_slice() {
                    collection.remove_drawn(member);
                }
                set::save_after_pop(context, collection, members.map(|(name, _)| name).collect())
            }
            _ => members.map(|(name, _)| name.into()).collect(),
        };
        Ok(match (self.count, self.purpose) {
            (None, _) => names.pop().unwrap_or(Tree::Nil),
            (Some(_), DrawPurpose::Pop) => Tree::Set(names),
            (Some(_), _) => Tree::Array(names),
        })
    }
}
