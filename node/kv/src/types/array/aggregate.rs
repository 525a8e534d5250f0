//! AROP, which combines the elements in an interval of an array.

use super::{Indexes, visit};
use crate::answer::Failure;
use crate::collection::{Collection, Context, Outcome};
use crate::encoding::Slice;
use crate::limits::FLOAT_TEXT_MAX;
use crate::tree::Tree;
use crate::types::string::float::Number;
use serde::{Deserialize, Serialize};
use std::ops::ControlFlow;

/// The bytes that a request is charged for each byte of a number, whose exact arithmetic is slow.
const CHARGE_PER_DIGIT: usize = 8;

/// The result that AROP computes. The first six ignore the elements that are no numbers, and answer `Nil` if none is
/// left. New variants must be appended, because their order defines the log's format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Aggregate<'a> {
    /// The sum, as text.
    Sum,
    /// The least number, as text.
    Min,
    /// The greatest number, as text.
    Max,
    /// The bits that all numbers have in their whole parts.
    And,
    /// The bits that any number has in its whole part.
    Or,
    /// The bits that an odd number of the numbers have in their whole parts.
    Xor,
    /// The number of elements with this value.
    Matches(#[serde(borrow)] Slice<'a>),
    /// The number of elements.
    Count,
}

impl Aggregate<'_> {
    pub(super) fn run(self, context: &Context<'_>, array: &Collection<'_>, indexes: Indexes) -> Outcome {
        let numbers = Numbers {
            context,
            array,
            indexes,
        };
        let text = |number: Option<Number>| Tree::optional(number.map(|number| number.short_text().into()));
        let bits = |combine| -> Outcome {
            let result = numbers.reduce(Number::truncated, combine)?;
            Ok(result.map_or(Tree::Nil, Tree::Integer))
        };
        match self {
            Self::Sum => Ok(match numbers.reduce(|number| Some(Some(number)), add)? {
                Some(None) => "nan".into(),
                sum => text(sum.flatten()),
            }),
            Self::Min => {
                Ok(text(numbers.reduce(Some, |min, next| {
                    if min.exceeds(next) { next } else { min }
                })?))
            }
            Self::Max => {
                Ok(text(numbers.reduce(Some, |max, next| {
                    if next.exceeds(max) { next } else { max }
                })?))
            }
            Self::And => bits(|one, other| one & other),
            Self::Or => bits(|one, other| one | other),
            Self::Xor => bits(|one, other| one ^ other),
            Self::Matches(wanted) => count(array, indexes, |value| value == wanted.0),
            Self::Count => count(array, indexes, |_| true),
        }
    }
}

/// The elements in an interval that are numbers.
struct Numbers<'n, 'c> {
    context: &'n Context<'c>,
    array: &'n Collection<'n>,
    indexes: Indexes,
}

impl Numbers<'_, '_> {
    /// Combines the numbers that `convert` accepts. Returns `None` if there are none.
    fn reduce<T: Copy>(
        &self,
        convert: fn(Number) -> Option<T>,
        combine: fn(T, T) -> T,
    ) -> Result<Option<T>, Failure> {
        let mut result = None;
        visit(self.array, self.indexes, |_, value| {
            self.context
                .spend(1, CHARGE_PER_DIGIT * value.len().min(FLOAT_TEXT_MAX))?;
            if let Some(next) = Number::parse(value).ok().and_then(convert) {
                result = Some(result.map_or(next, |so_far| combine(so_far, next)));
            }
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(result)
    }
}

/// Adds two numbers. `None` stands for NaN, which is the sum of opposite infinities.
fn add(one: Option<Number>, other: Option<Number>) -> Option<Number> {
    let (one, other) = one.zip(other)?;
    match (one.is_finite(), other.is_finite()) {
        (true, true) => one.plus(other).ok(),
        (true, false) => Some(other),
        (false, false) if one.exceeds(other) || other.exceeds(one) => None,
        (false, _) => Some(one),
    }
}

fn count(array: &Collection<'_>, indexes: Indexes, is_counted: impl Fn(&[u8]) -> bool) -> Outcome {
    let mut count = 0_u64;
    visit(array, indexes, |_, value| {
        count += u64::from(is_counted(value));
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(Tree::count(count))
}
