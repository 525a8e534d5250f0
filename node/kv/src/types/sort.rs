//! SORT, which orders the elements of a list, a set or a sorted set.
//!
//! The patterns of BY and GET form the names of other keys from the elements. Those keys may lie in any range, so such
//! an operation always runs as a program. They belong to the database of the sorted key.

use super::hash::deadlines::has_expired;
use super::hash::values;
use super::list::{self, End};
use super::sorted_set::{names_at_ranks, parse_lenient};
use crate::answer::Failure;
use crate::collection::{Collection, Context, Effect, HasEffect, Operate, Outcome, Stop};
use crate::encoding::Slice;
use crate::keyspace::database;
use crate::keyspace::event::Event;
use crate::keyspace::head::Kind;
use crate::keyspace::state::Direction;
use crate::tree::Tree;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;
use std::ops::Range;

const NOT_A_NUMBER: &str = "ERR One or more scores can't be converted into double";

/// The options of SORT, whose first key is the one to sort.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SortOperation<'a> {
    /// The source of the weights by which the elements are ordered.
    #[serde(borrow)]
    pub weights: Weights<'a>,
    /// Whether weights are compared as bytes instead of as numbers.
    pub is_alphabetic: bool,
    /// The direction of the order.
    pub direction: Direction,
    /// The number of elements to skip.
    pub offset: u64,
    /// The maximum number of elements.
    pub count: u64,
    /// The patterns of the values that replace each element in the result. The pattern `#` is the element itself.
    pub outputs: Vec<Slice<'a>>,
    /// Whether the result replaces the second key as a list, and the answer is its length.
    pub stores: bool,
}

/// The source of the weights of SORT.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Weights<'a> {
    /// Each element is its own weight.
    Elements,
    /// This pattern names the weight of each element.
    Pattern(#[serde(borrow)] Slice<'a>),
    /// The elements keep their order. A set has none, so its members are ordered as bytes.
    None,
}

impl HasEffect for SortOperation<'_> {
    fn effect(&self) -> Effect {
        if self.stores { Effect::Grows } else { Effect::Reads }
    }

    fn event(&self, _now: u64) -> Event {
        Event::list("sortstore").storing()
    }
}

impl Operate for SortOperation<'_> {
    fn run(&self, context: &Context<'_>) -> Outcome {
        let mut values = Vec::new();
        let outputs: Vec<_> = self
            .outputs
            .iter()
            .map(|pattern| (pattern.0, star_in(pattern.0)))
            .collect();
        for element in self.selected(context)? {
            for pattern in &outputs {
                let value = look_up(context, *pattern, &element)?;
                context.spend(1, value.as_ref().map_or(0, Bytes::len))?;
                values.push(value);
            }
            values.extend(self.outputs.is_empty().then_some(Some(element)));
        }
        if !self.stores {
            return Ok(Tree::Array(values.into_iter().map(Tree::optional).collect()));
        }
        let mut stored = context.create(context.key(1)?, Kind::List);
        let length = values.len();
        stored.reserve_parts(values.iter().map(|value| value.as_ref().map_or(0, Bytes::len)))?;
        for value in values {
            list::push(&mut stored, End::Right, &value.unwrap_or_default())?;
        }
        context.save(stored);
        Ok(Tree::count(length))
    }
}

impl SortOperation<'_> {
    /// Returns the elements of the result in their order.
    fn selected(&self, context: &Context<'_>) -> Result<Vec<Bytes>, Stop> {
        let Some((kind, source)) = context.open_any(context.key(0)?)? else {
            return Ok(Vec::new());
        };
        let ranks = self.offset.min(source.length)..self.offset.saturating_add(self.count).min(source.length);
        if self.weights == Weights::None && kind != Kind::Set {
            return Ok(elements(kind, &source, ranks, self.direction)?);
        }
        let elements = elements(kind, &source, 0..source.length, Direction::Forward)?;
        let mut named_weights = Vec::new();
        let mut numbers = Vec::with_capacity(elements.len());
        let is_numeric = !self.is_alphabetic && self.weights != Weights::None;
        for (at, element) in elements.iter().enumerate() {
            let mut weight = &element[..];
            if let Weights::Pattern(pattern) = self.weights {
                named_weights.push(look_up(context, (pattern.0, star_in(pattern.0)), element)?);
                weight = named_weights[at].as_deref().unwrap_or_default();
            }
            numbers.push((if is_numeric { number(weight)? } else { 0.0 }, at));
        }
        // Equal numbers are ordered by their elements, and equal weights keep their order in both directions.
        let text = |at: usize| match named_weights.get(at) {
            Some(weight) if !is_numeric => weight.as_ref(),
            _ => Some(&elements[at]),
        };
        let compare = |(one, one_at): &(f64, usize), (other, other_at): &(f64, usize)| {
            let ordering = one.partial_cmp(other).unwrap_or(Ordering::Equal);
            let ordering = ordering.then_with(|| text(*one_at).cmp(&text(*other_at)));
            let directed = match self.direction {
                Direction::Forward => ordering,
                Direction::Backward => ordering.reverse(),
            };
            directed.then(one_at.cmp(other_at))
        };
        let end = ranks.end as usize;
        if end < numbers.len() {
            numbers.select_nth_unstable_by(end, compare);
            numbers.truncate(end);
        }
        numbers.sort_unstable_by(compare);
        let selected = numbers.into_iter().skip(ranks.start as usize);
        Ok(selected.map(|(_, at)| elements[at].clone()).collect())
    }
}

/// Returns the elements at `ranks`, counted in `direction`. For a set, it returns all members.
fn elements(
    kind: Kind,
    source: &Collection<'_>,
    ranks: Range<u64>,
    direction: Direction,
) -> Result<Vec<Bytes>, Failure> {
    match kind {
        Kind::List => list::values(source, source.at_ranks(list::FAMILY, ranks, direction)?),
        Kind::SortedSet => names_at_ranks(source, ranks, direction),
        Kind::Set => Ok(source.read_named()?.into_iter().map(|member| member.0).collect()),
        Kind::Hash | Kind::Stream | Kind::String | Kind::Array => Err(Failure::WrongType),
    }
}

/// Parses a weight. Rejects a finite number that is too large for a double.
fn number(text: &[u8]) -> Result<f64, Stop> {
    let number =
        parse_lenient(text).filter(|number| number.is_finite() || !text.iter().any(u8::is_ascii_digit));
    number.ok_or(NOT_A_NUMBER.into())
}

/// Returns the position of the first `*` in `pattern`.
fn star_in(pattern: &[u8]) -> Option<usize> {
    pattern.iter().position(|byte| *byte == b'*')
}

/// Returns the string or the field of a hash that `pattern` names for `element`. Returns `None` if it is missing, or if
/// its key has another type.
fn look_up(
    context: &Context<'_>,
    (pattern, star): (&[u8], Option<usize>),
    element: &Bytes,
) -> Result<Option<Bytes>, Stop> {
    let Some(star) = star else {
        return Ok((pattern == b"#").then(|| element.clone()));
    };
    context.require_program()?;
    let rest = &pattern[star + 1..];
    let (suffix, field) = match rest.windows(2).position(|bytes| bytes == b"->") {
        Some(arrow) if arrow + 2 < rest.len() => (&rest[..arrow], Some(&rest[arrow + 2..])),
        _ => (rest, None),
    };
    let name = [&pattern[..star], element, suffix].concat();
    let (own, _) = database::split(context.key(0)?);
    if own == database::DatabaseId::ZERO && database::is_reserved(&name) {
        return Ok(None);
    }
    let key = database::key(own, &name);
    let found = match field {
        None => context.string(&key),
        Some(field) => context.open(&key, Kind::Hash).and_then(|hash| {
            if has_expired(context, &hash, field)? {
                Ok(None)
            } else {
                Ok(values::get(&hash, field)?)
            }
        }),
    };
    let value = match found {
        Err(Stop::Failed(Failure::WrongType)) => None,
        found => found?,
    };
    context.spend(
        0,
        pattern.len() + element.len() + value.as_ref().map_or(0, Bytes::len),
    )?;
    Ok(value)
}
