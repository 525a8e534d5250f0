//! Increments a number within bounds and sets its expiry in the same step, for INCREX.

use super::float::{self, Number};
use super::number;
use crate::answer::{self, Failure};
use crate::collection::Stop;
use crate::encoding::Slice;
use crate::keyspace::applier::Applier;
use crate::keyspace::event::Event;
use crate::keyspace::notices::News;
use crate::keyspace::state::State;
use crate::operands::Lifetime;
use crate::tree::Tree;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The arguments of INCREX.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BoundedIncrement<'a> {
    /// The amount and the bounds.
    #[serde(borrow)]
    pub increment: Increment<'a>,
    /// Whether a sum outside the bounds becomes the nearest bound. Otherwise the key stays unchanged.
    pub saturates: bool,
    /// The key's new expiry.
    pub lifetime: Lifetime,
    /// Whether a key that already has a deadline keeps it.
    pub keeps_deadline: bool,
}

/// An amount to add, with the bounds of the sum. The order of the variants is part of the log's format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Increment<'a> {
    /// An integer.
    Integer(i64, Bounds<i64>),
    /// A floating-point number. It and its bounds are given as text.
    Float(#[serde(borrow)] Slice<'a>, Bounds<Slice<'a>>),
}

/// The inclusive bounds of a sum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bounds<T> {
    /// The least sum, if there is one.
    pub lower: Option<T>,
    /// The greatest sum, if there is one.
    pub upper: Option<T>,
}

/// The result of an increment.
struct Sum {
    /// The key's new value, or `None` if the increment is rejected.
    text: Option<String>,
    /// The resulting number, and the amount that was added.
    answer: [Tree; 2],
}

impl BoundedIncrement<'_> {
    pub(super) fn event(&self) -> Event {
        Event::string(match self.increment {
            Increment::Integer(..) => "incrby",
            Increment::Float(..) => "incrbyfloat",
        })
    }

    fn add_integer(&self, old: &[u8], amount: i64, bounds: Bounds<i64>) -> Result<Sum, Stop> {
        let old = number::parse(old).ok_or(Failure::NotInteger)?;
        let new = old
            .saturating_add(amount)
            .min(bounds.upper.unwrap_or(i64::MAX))
            .max(bounds.lower.unwrap_or(i64::MIN));
        if !self.saturates && old.checked_add(amount) != Some(new) {
            return Ok(Sum {
                text: None,
                answer: [old, 0].map(Tree::Integer),
            });
        }
        let applied = new
            .checked_sub(old)
            .ok_or("ERR applied increment would overflow")?;
        Ok(Sum {
            text: Some(new.to_string()),
            answer: [new, applied].map(Tree::Integer),
        })
    }

    fn add_float(&self, old: &[u8], amount: Slice<'_>, bounds: Bounds<Slice<'_>>) -> Result<Sum, Stop> {
        let parse = |text: Slice<'_>| Number::parse(text.0).map_err(Failure::from);
        let old = parse(Slice(old))?;
        if !old.is_finite() {
            return Err("ERR value cannot be Infinity".into());
        }
        let sum = old.plus(parse(amount)?).map_err(Failure::from)?;
        let upper = bounds.upper.map(parse).transpose()?;
        let lower = bounds.lower.map(parse).transpose()?;
        let crossed = upper
            .filter(|upper| sum.exceeds(*upper))
            .or(lower.filter(|lower| lower.exceeds(sum)));
        let is_rejected = crossed.is_some() && !self.saturates;
        let new = if is_rejected { old } else { crossed.unwrap_or(sum) };
        let applied = new.plus(old.negated()).and_then(Number::text);
        let applied = applied.map_err(|_| "ERR applied increment would be Infinity")?;
        let text = new.text().map_err(Failure::from)?;
        Ok(Sum {
            text: (!is_rejected).then(|| text.clone()),
            answer: [text, applied].map(|text| Tree::Bulk(text.into())),
        })
    }
}

impl From<float::Error> for Failure {
    fn from(error: float::Error) -> Failure {
        match error {
            float::Error::NotFloat => Failure::NotFloat,
            float::Error::NotFinite => Failure::NotFinite,
        }
    }
}

impl<S: State + ?Sized> Applier<'_, S> {
    pub(super) fn add_bounded(
        &mut self,
        key: &[u8],
        options: &BoundedIncrement<'_>,
    ) -> Result<Bytes, Failure> {
        let found = self.find_string(key)?;
        let old_deadline = found.deadline();
        let wanted_deadline = self.deadline(options.lifetime, old_deadline)?;
        let old = if found.live.is_some() {
            found.value()
        } else {
            Bytes::from_static(b"0")
        };
        let sum = match options.increment {
            Increment::Integer(amount, bounds) => options.add_integer(&old, amount, bounds),
            Increment::Float(amount, bounds) => options.add_float(&old, amount, bounds),
        };
        let sum = match sum {
            Ok(sum) => sum,
            Err(Stop::Failed(failure)) => return Err(failure),
            Err(Stop::Error(text)) => return Ok(answer::tree(&Tree::Error(text))),
            Err(Stop::AdvanceClock) => unreachable!("adding numbers does not depend on the time"),
        };
        if let Some(text) = sum.text {
            let is_kept =
                options.lifetime == Lifetime::Keep || (options.keeps_deadline && old_deadline.is_some());
            let deadline = if is_kept { old_deadline } else { wanted_deadline };
            self.write_until(&found, deadline, text.as_bytes());
            // These events depend on the old deadline, so the command cannot declare them.
            match deadline {
                _ if is_kept || self.is_too_late(key, deadline) => {}
                Some(_) => self.notices.add(key, News::DEADLINE_SET),
                None if old_deadline.is_some() => self.notices.add(key, News::DEADLINE_REMOVED),
                None => {}
            }
        }
        Ok(answer::tree(&Tree::Array(sum.answer.into())))
    }
}
