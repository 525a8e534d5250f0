//! Unions, intersections and differences of sorted sets. A set counts as a sorted set whose scores are all 1.

use super::order::{Score, ScoredMember, nan_as_zero, score_in};
use crate::answer::Failure;
use crate::collection::named::{Finder, StoredMember, member};
use crate::collection::{Collection, Context, Stop};
use crate::keyspace::head::Kind;
use serde::{Deserialize, Serialize};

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

    /// Iterates over the members in the order of their parts, each with its weighted score.
    fn iter(&self) -> impl Iterator<Item = Result<(StoredMember, f64), Failure>> {
        self.members.all_stored().map(|member| {
            let (part, stored) = member?;
            // The score follows a long name.
            let score = self.weigh(&stored[stored.len().saturating_sub(size_of::<f64>())..]);
            Ok(((part, stored), nan_as_zero(score)))
        })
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
        // A log entry must keep the charges of its lookups, and a limit usually ends them early.
        let is_whole = !context.is_entry() && !matches!(self.output, CombinedOutput::Count(1..));
        let lookups = if is_whole { first.members.length } else { 0 };
        first.members.expect_parts(lookups)?;
        let members = match self.operator {
            SetOperator::Union => self.union(&inputs)?,
            SetOperator::Intersection => self.intersection(first, others, lookups)?,
            SetOperator::Difference => difference(first, others, lookups)?,
        };
        let named = members
            .into_iter()
            .map(|(stored, score)| (member(stored).0, score));
        Ok(named.collect())
    }

    fn union(&self, inputs: &[Input<'_>]) -> Result<Vec<(StoredMember, f64)>, Failure> {
        let mut members = inputs
            .iter()
            .flat_map(Input::iter)
            .collect::<Result<Vec<_>, _>>()?;
        // A stable sort only has to merge the inputs, and keeps their order among the scores of one member.
        members.sort_by(|((one, _), _), ((other, _), _)| one.cmp(other));
        members.dedup_by(|((later, _), score), ((first, _), total)| {
            let is_same = later == first;
            if is_same {
                *total = self.aggregate.apply(*total, *score);
            }
            is_same
        });
        Ok(members)
    }

    fn intersection(
        &self,
        smallest: &Input<'_>,
        others: &[Input<'_>],
        lookups: u64,
    ) -> Result<Vec<(StoredMember, f64)>, Failure> {
        let mut finders = finders(others, lookups)?;
        let mut members = Vec::new();
        'members: for member in smallest.iter() {
            let (stored, mut total) = member?;
            for (other, finder) in others.iter().zip(&mut finders) {
                let Some(value) = finder.find(&stored)? else {
                    continue 'members;
                };
                total = self.aggregate.apply(total, other.weigh(&value));
            }
            members.push((stored, total));
            if self.output == CombinedOutput::Count(members.len() as u64) {
                break;
            }
        }
        Ok(members)
    }
}

/// Returns a finder for each of `inputs`, in which about `lookups` members will be searched.
fn finders<'i, 'c>(inputs: &'i [Input<'c>], lookups: u64) -> Result<Vec<Finder<'i, 'c>>, Failure> {
    let finder = |input: &'i Input<'c>| match lookups {
        0 => Ok(Finder::by_lookups(&input.members)),
        _ => Finder::new(&input.members, lookups),
    };
    inputs.iter().map(finder).collect()
}

fn difference(
    first: &Input<'_>,
    others: &[Input<'_>],
    lookups: u64,
) -> Result<Vec<(StoredMember, f64)>, Failure> {
    let mut finders = finders(others, lookups)?;
    let mut members = Vec::new();
    'members: for member in first.iter() {
        let member = member?;
        for finder in &mut finders {
            if finder.find(&member.0)?.is_some() {
                continue 'members;
            }
        }
        members.push(member);
    }
    Ok(members)
}
