//! Unions, intersections and differences of sorted sets. A set counts as a sorted set whose scores are all 1.

use super::order::{Score, ScoredMember, nan_as_zero, score_in};
use crate::answer::Failure;
use crate::collection::{Collection, Context, Stop};
use crate::keyspace::head::Kind;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The rule that decides which members a combination has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SetOperator {
    /// The members of any input.
    Union,
    /// The members of all inputs.
    Intersection,
    /// The members of the first input that no other input has.
    Difference,
}

/// The rule that combines the scores that a member has in several inputs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Aggregate {
    /// Their sum. Opposite infinities add up to 0.
    Sum,
    /// The lowest score.
    Min,
    /// The highest score.
    Max,
    /// The sum of the weights of the inputs that have the member. It needs `ATOMIC_LEVEL`.
    Count,
}

/// The use of a combination's members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CombinedOutput {
    /// The answer holds their names.
    Names,
    /// The answer holds their names and their scores.
    NamesAndScores,
    /// They replace the value of the first key, which is not an input. The answer is their number.
    Stored,
    /// The answer is their number. An intersection stops counting at this limit, unless it is 0.
    Count(u64),
}

/// The arguments of ZUNION, ZINTER, ZDIFF and their variants.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Combination {
    /// The rule that selects the members.
    pub operator: SetOperator,
    /// The factor for the scores of each input. A missing factor is 1.
    pub weights: Vec<Score>,
    /// The rule that combines scores.
    pub aggregate: Aggregate,
    /// The use of the result.
    pub output: CombinedOutput,
}

/// An existing or missing input with its weight.
pub(super) struct Input<'c> {
    members: Collection<'c>,
    /// Whether the stored scores count. Otherwise they are all 1.
    has_scores: bool,
    weight: f64,
}

impl Input<'_> {
    /// Returns the weighted score for a stored value. It is NaN if an infinity is multiplied by 0.
    fn weigh(&self, value: &[u8]) -> f64 {
        self.weight * if self.has_scores { score_in(value) } else { 1.0 }
    }

    fn score(&self, name: &[u8]) -> Result<Option<f64>, Failure> {
        Ok(self.members.get_named(name)?.map(|value| self.weigh(&value)))
    }

    fn iter(&self) -> impl Iterator<Item = Result<ScoredMember, Failure>> {
        self.members
            .all_named()
            .map(|member| member.map(|(name, value)| (name, nan_as_zero(self.weigh(&value)))))
    }
}

/// Opens the keys from index `first` on. Fails if one holds neither a set nor a sorted set.
pub(super) fn open_inputs<'c>(
    context: &Context<'c>,
    first: usize,
    weights: &[Score],
) -> Result<Vec<Input<'c>>, Stop> {
    let mut inputs = Vec::new();
    for (at, key) in context.keys().iter().skip(first).enumerate() {
        let (kind, members) = match context.open_any(key.0)? {
            Some(found @ (Kind::Set | Kind::SortedSet, _)) => found,
            Some(_) => return Err(Failure::WrongType.into()),
            None => (Kind::Set, context.create(key.0, Kind::Set)),
        };
        let weight = weights.get(at).map_or(1.0, |weight| weight.get());
        inputs.push(Input {
            members,
            has_scores: kind == Kind::SortedSet,
            weight,
        });
    }
    Ok(inputs)
}

impl Aggregate {
    fn apply(self, total: f64, score: f64) -> f64 {
        match self {
            Aggregate::Sum | Aggregate::Count => nan_as_zero(total + score),
            Aggregate::Min if score < total => score,
            Aggregate::Max if score > total => score,
            Aggregate::Min | Aggregate::Max => total,
        }
    }
}

impl Combination {
    /// Returns the members of the combination, in no particular order.
    pub(super) fn members(&self, context: &Context<'_>) -> Result<Vec<ScoredMember>, Stop> {
        let mut inputs = open_inputs(
            context,
            usize::from(self.output == CombinedOutput::Stored),
            &self.weights,
        )?;
        for input in &mut inputs {
            input.has_scores &= self.aggregate != Aggregate::Count;
        }
        if self.operator != SetOperator::Difference {
            // Redis also starts with the smallest input, and the rounding of a sum depends on the order.
            inputs.sort_by_key(|input| input.members.length);
        }
        let (first, others) = inputs.split_first().ok_or(Failure::Undecodable)?;
        Ok(match self.operator {
            SetOperator::Union => self.union(&inputs)?,
            SetOperator::Intersection => self.intersection(first, others)?,
            SetOperator::Difference => difference(first, others)?,
        })
    }

    fn union(&self, inputs: &[Input<'_>]) -> Result<Vec<ScoredMember>, Failure> {
        let mut totals = BTreeMap::new();
        for member in inputs.iter().flat_map(Input::iter) {
            let (name, score) = member?;
            totals
                .entry(name)
                .and_modify(|total| *total = self.aggregate.apply(*total, score))
                .or_insert(score);
        }
        Ok(totals.into_iter().collect())
    }

    fn intersection(&self, smallest: &Input<'_>, others: &[Input<'_>]) -> Result<Vec<ScoredMember>, Failure> {
        let mut members = Vec::new();
        'members: for member in smallest.iter() {
            let (name, mut total) = member?;
            for other in others {
                let Some(score) = other.score(&name)? else {
                    continue 'members;
                };
                total = self.aggregate.apply(total, score);
            }
            members.push((name, total));
            if self.output == CombinedOutput::Count(members.len() as u64) {
                break;
            }
        }
        Ok(members)
    }
}

fn difference(first: &Input<'_>, others: &[Input<'_>]) -> Result<Vec<ScoredMember>, Failure> {
    let mut members = Vec::new();
    'members: for member in first.iter() {
        let member = member?;
        for other in others {
            if other.score(&member.0)?.is_some() {
                continue 'members;
            }
        }
        members.push(member);
    }
    Ok(members)
}
