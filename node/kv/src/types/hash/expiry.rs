//! The operations that read and change the deadlines of a hash's fields.

use super::{deadlines, order, values};
use crate::answer::Failure;
use crate::collection::{Collection, Context, Effect, HasEffect, Operate, Outcome, Stop};
use crate::encoding::Slice;
use crate::keyspace::event::Event;
use crate::keyspace::head::Kind;
use crate::limits::FIELD_DEADLINE_MAX;
use crate::operands::Lifetime;
use crate::tree::Tree;
use crate::types::keys::{ExpireCondition, permits};
use crate::types::string::Condition;
use serde::{Deserialize, Serialize};

const NO_FIELD: Tree = Tree::Integer(-2);
const NO_DEADLINE: Tree = Tree::Integer(-1);
const DELETED: Tree = Tree::Integer(2);

/// An operation on some fields of one hash.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FieldOperation<'a> {
    /// The action for each field.
    #[serde(borrow)]
    pub action: FieldAction<'a>,
    /// The new expiry of the fields. A deadline in the past deletes them.
    pub lifetime: Lifetime,
    /// The names of the fields.
    pub fields: Vec<Slice<'a>>,
}

/// The action of a [`FieldOperation`]. New variants must be appended, because their order defines the log's
/// format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FieldAction<'a> {
    /// Changes the deadlines that meet a condition, and answers with the code that Redis has for each
    /// outcome.
    Expire(ExpireCondition),
    /// Changes the deadlines, and answers with the values.
    Get,
    /// Sets these values if all fields meet a condition, and answers whether they did.
    Set(Condition, #[serde(borrow)] Vec<Slice<'a>>),
    /// Changes nothing, and answers with the deadlines.
    Inspect {
        /// Whether the answer has the remaining times instead.
        is_relative: bool,
        /// Whether the times are rounded up to seconds.
        in_seconds: bool,
    },
}

impl HasEffect for FieldOperation<'_> {
    fn effect(&self) -> Effect {
        match (&self.action, self.lifetime) {
            (FieldAction::Inspect { .. }, _) | (FieldAction::Get, Lifetime::Keep) => Effect::Reads,
            (FieldAction::Set(..), _) | (_, Lifetime::After(1..) | Lifetime::Until(1..)) => Effect::Grows,
            _ => Effect::Shrinks,
        }
    }

    fn event(&self, now: u64) -> Event {
        let of_deadline = match self.lifetime.deadline(now, None).flatten() {
            Some(deadline) if deadline <= now => Some(Event::hash("hdel")),
            Some(_) => Some(Event::hash("hexpire")),
            None => None,
        };
        match self.action {
            FieldAction::Set(..) => Event::hash("hset").then(of_deadline.unwrap_or(Event::NONE)),
            FieldAction::Expire(_) | FieldAction::Get => of_deadline.unwrap_or(Event::hash("hpersist")),
            FieldAction::Inspect { .. } => Event::NONE,
        }
    }
}

impl Operate for FieldOperation<'_> {
    fn run(&self, context: &Context<'_>) -> Outcome {
        let mut hash = context.open(context.key(0)?, Kind::Hash)?;
        let deadline = self
            .lifetime
            .deadline(context.now(), None)
            .filter(|deadline| *deadline <= Some(FIELD_DEADLINE_MAX))
            .ok_or(Failure::InvalidLifetime)?;
        deadlines::require_live_field(context, &hash)?;
        let fields = || self.fields.iter().map(|field| field.0);
        deadlines::drop_expired(context, &mut hash, fields())?;
        let answer = match &self.action {
            FieldAction::Set(condition, _) if !self.all_meet(&hash, *condition)? => false.into(),
            FieldAction::Set(_, values) => {
                for (field, value) in fields().zip(values) {
                    order::put(&mut hash, field, value.0)?;
                    self.expire(context, &mut hash, field, deadline)?;
                }
                true.into()
            }
            _ => Tree::Array(
                fields()
                    .map(|field| self.visit(context, &mut hash, field, deadline))
                    .collect::<Result<_, _>>()?,
            ),
        };
        deadlines::update_due(&hash);
        context.save(hash);
        Ok(answer)
    }
}

impl FieldOperation<'_> {
    fn all_meet(&self, hash: &Collection<'_>, condition: Condition) -> Result<bool, Failure> {
        for field in self.fields.iter().filter(|_| condition != Condition::Always) {
            if hash.get_named(field.0)?.is_some() != (condition == Condition::Present) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Applies an action other than `Set` to one field, and returns its part of the answer.
    fn visit(
        &self,
        context: &Context<'_>,
        hash: &mut Collection<'_>,
        field: &[u8],
        new: Option<u64>,
    ) -> Outcome {
        let Some(value) = hash.get_named(field)? else {
            return Ok(if self.action == FieldAction::Get {
                Tree::Nil
            } else {
                NO_FIELD
            });
        };
        let old = deadlines::get(hash, field)?;
        Ok(match self.action {
            FieldAction::Inspect {
                is_relative,
                in_seconds,
            } => old.map_or(NO_DEADLINE, |deadline| {
                let ms = deadline.saturating_sub(if is_relative { context.now() } else { 0 });
                Tree::count(if in_seconds { ms.div_ceil(1000) } else { ms })
            }),
            FieldAction::Expire(_) if old.or(new).is_none() => NO_DEADLINE,
            FieldAction::Expire(condition) if !permits(condition, old, new) => false.into(),
            FieldAction::Expire(_) => {
                if self.expire(context, hash, field, new)? {
                    true.into()
                } else {
                    DELETED
                }
            }
            FieldAction::Get | FieldAction::Set(..) => {
                let value = values::whole(hash, field, value)?;
                self.expire(context, hash, field, new)?;
                value.into()
            }
        })
    }

    /// Gives an existing field the operation's `deadline`. Returns `false` if that has deleted it.
    fn expire(
        &self,
        context: &Context<'_>,
        hash: &mut Collection<'_>,
        field: &[u8],
        deadline: Option<u64>,
    ) -> Result<bool, Stop> {
        let has_passed = context.has_passed(deadline)?;
        if has_passed {
            deadlines::remove(hash, field)?;
        } else if self.lifetime != Lifetime::Keep {
            deadlines::set(hash, field, deadline)?;
        }
        Ok(!has_passed)
    }
}
