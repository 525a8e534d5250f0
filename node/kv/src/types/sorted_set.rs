//! Sorted sets, whose members are ordered by their scores, and by their names if the scores are equal.
//!
//! Each member has two parts. The one in family 0 maps its name to its score (`collection/named.rs`), and the one in
//! family 1 places it in the order (`sorted_set/order.rs`). Family 2 holds the index of ranks
//! (`ranks/index.rs`).

mod combine;
pub(super) mod order;
pub(super) mod removal;
mod runs;
mod selection;

pub use combine::{Aggregate, Combination, CombinedOutput, SetOperator};
pub(super) use order::names_at_ranks;
pub use order::{Score, parse_lenient};
pub use selection::{NameBound, ScoreBound, Selection, Window};

use super::ranks::index;
use crate::answer::Failure;
use crate::collection::named::Member;
use crate::collection::{Collection, Context, Effect, Operate, Outcome, Stop, operations};
use crate::encoding::Slice;
use crate::feature_level::{ATOMIC_LEVEL, BASE_LEVEL};
use crate::keyspace::event::Event;
use crate::keyspace::head::Kind;
use crate::keyspace::state::Direction;
use crate::limits::PACKED_PARTS_MAX;
use crate::tree::Tree;
use bytes::Bytes;
use order::{ScoredMember, score_in};
use serde::{Deserialize, Serialize};

/// The conditions under which ZADD sets a score. The default has none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::struct_excessive_bools, reason = "each field is one option of ZADD")]
pub struct AddOptions {
    /// Whether existing members keep their scores (NX).
    pub only_new: bool,
    /// Whether no member is added (XX).
    pub only_existing: bool,
    /// Whether a score may only rise (GT).
    pub only_greater: bool,
    /// Whether a score may only fall (LT).
    pub only_less: bool,
    /// Whether the answer also counts the existing members whose scores have changed (CH).
    pub counts_changed: bool,
    /// Whether the score is added to the old one, and the answer is the sum (INCR).
    pub increments: bool,
}

operations! {
    /// An operation on sorted sets. New variants must be appended, because their order defines the log's format.
    ///
    /// A `Direction` of `Forward` starts at the lowest score.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub enum SortedSetOperation<'a> {
        [BASE_LEVEL]
        /// Sets the scores of members, and answers with the number of new ones.
        Add(AddOptions, #[serde(borrow)] Vec<(Score, Slice<'a>)>) => Effect::Grows;
            event with (options, _) => Event::sorted_set(if options.increments { "zincr" } else { "zadd" }),
        /// Removes members, and answers with their number.
        Remove(Vec<Slice<'a>>) => Effect::Shrinks; event => Event::sorted_set("zrem"),
        /// Removes the members in a window, and answers with their number.
        RemoveRange(Window<'a>) => Effect::Shrinks; event with (window) => Event::sorted_set(match window {
            Window::Ranks(..) => "zremrangebyrank",
            Window::Scores(..) => "zremrangebyscore",
            Window::Names(..) => "zremrangebylex",
        }),
        /// Removes one member and answers with a flat array, or removes up to a number of members and answers with pairs.
        Pop(Direction, Option<u64>) => Effect::Shrinks; event with (direction, _) => pop_event(*direction),
        /// Pops from the first key that exists, and answers as BZPOPMIN does or, with a count, as ZMPOP does.
        PopFirst(Direction, Option<u64>) => Effect::Shrinks;
            event with (direction, _) => pop_event(*direction),
        /// Answers with the number of members.
        Length => Effect::Reads,
        /// Answers with the score of a member.
        Score(Slice<'a>) => Effect::Reads,
        /// Answers with the scores of several members.
        Scores(Vec<Slice<'a>>) => Effect::Reads,
        /// Answers with the number of members that precede a member.
        Rank(Direction, Slice<'a>) => Effect::Reads,
        /// Answers with the number of members in a window.
        Count(Window<'a>) => Effect::Reads,
        /// Answers with some members, and with their scores if the flag is set.
        Range(Selection<'a>, bool) => Effect::Reads,
        /// Replaces the first key with some members of the second key, and answers with their number.
        StoreRange(Selection<'a>) => Effect::Grows; event => Event::sorted_set("zrangestore").storing(),
        /// Answers with a random member.
        Random => Effect::Reads,
        /// Answers with random members, and with their scores if the flag is set. A negative count allows repetitions.
        Sample(i64, bool) => Effect::Reads,
        /// Answers with the next cursor, and with the members that it has passed.
        Scan {
            /// The position at which the scan continues.
            cursor: u64,
            /// The pattern that the returned names match.
            pattern: Option<Slice<'a>>,
            /// The approximate number of members to examine.
            count: u64,
        } => Effect::Reads,
        /// Computes a union, an intersection or a difference.
        Combine(Combination) with (combination) => {
            if combination.output == CombinedOutput::Stored { Effect::Grows } else { Effect::Reads }
        }; event with (combination) => Event::sorted_set(match combination.operator {
            SetOperator::Union => "zunionstore",
            SetOperator::Intersection => "zinterstore",
            SetOperator::Difference => "zdiffstore",
        }).storing(),
        /// Checks the types of the inputs of a `Combine`, and then answers with an error. Redis reports a wrong type before
        /// an invalid option.
        RejectCombine {
            /// The index of the first input among the keys.
            first: usize,
            /// The error for the invalid option.
            error: Slice<'a>,
        } => Effect::Reads,
        /// Takes one step of building the index of ranks, and answers whether that was the last one.
        Index => Effect::Grows; event => Event::NONE,
        /// Answers with the number of members that precede a member, and with its score.
        RankAndScore(Direction, Slice<'a>) => Effect::Reads,
        [ATOMIC_LEVEL]
    }
}

impl SortedSetOperation<'_> {
    /// Returns `true` if an index of its last key would spare the operation a walk through many members.
    pub(crate) fn uses_index(&self) -> bool {
        match self {
            Self::Rank(..) | Self::RankAndScore(..) | Self::Count(_) => true,
            Self::Range(selection, _) | Self::StoreRange(selection) => selection.skips_many(),
            Self::RemoveRange(window) => Selection::of(window.clone()).skips_many(),
            _ => false,
        }
    }
}

fn pop_event(direction: Direction) -> Event {
    Event::sorted_set(if direction == Direction::Forward {
        "zpopmin"
    } else {
        "zpopmax"
    })
}

impl Operate for SortedSetOperation<'_> {
    fn level(&self) -> u16 {
        match self {
            Self::Combine(combination) if combination.aggregate == Aggregate::Count => ATOMIC_LEVEL,
            _ => BASE_LEVEL,
        }
    }

    fn run(&self, context: &Context<'_>) -> Outcome {
        let open = || context.open(context.key(0)?, Kind::SortedSet);
        let update = |change: &dyn Fn(&mut Collection<'_>) -> Outcome| {
            let mut set = open()?;
            let answer = change(&mut set)?;
            index::update(&mut set)?;
            context.save(set);
            Ok(answer)
        };
        match self {
            Self::Add(options, members) => update(&|set| add(set, *options, members)),
            Self::Remove(names) => update(&|set| {
                let before = set.length;
                names.iter().try_for_each(|name| order::remove(set, name.0))?;
                Ok(Tree::count(before - set.length))
            }),
            Self::RemoveRange(window) => removal::remove_range(context, open()?, window),
            Self::Pop(direction, count) => update(&|set| {
                let popped = order::pop(set, *direction, count.unwrap_or(1))?;
                Ok(match count {
                    Some(_) => members_answer(popped, true),
                    None => Tree::Array(popped.into_iter().flat_map(pair).collect()),
                })
            }),
            Self::PopFirst(direction, count) => pop_first(context, *direction, *count),
            Self::Length => Ok(Tree::count(open()?.length)),
            Self::Score(name) => Ok(score_answer(&open()?, name)?),
            Self::Scores(names) => scores_answer(&open()?, names),
            Self::Rank(direction, name) => {
                Ok(order::rank(&open()?, name.0, *direction)?.map_or(Tree::Nil, Tree::count))
            }
            Self::RankAndScore(direction, name) => rank_and_score(&open()?, name, *direction),
            Self::Count(window) => Ok(Tree::count(window.count(&open()?)?)),
            Self::Range(selection, with_scores) => Ok(members_answer(
                selection.rows(&open()?)?.into_iter().map(order::scored),
                *with_scores,
            )),
            Self::StoreRange(selection) => {
                let source = context.open(context.key(1)?, Kind::SortedSet)?;
                let members = selection.rows(&source)?.into_iter().map(order::scored);
                store(context, members.collect())
            }
            Self::Random => Ok(Tree::optional(
                distinct_sample(context, &open()?, 1)?.pop().map(|(name, _)| name),
            )),
            Self::Sample(count, with_scores) => {
                let members = match u64::try_from(*count) {
                    Ok(count) => distinct_sample(context, &open()?, count)?,
                    Err(_) => repeating_sample(context, &open()?, count.unsigned_abs())?,
                };
                let members = members.into_iter().map(|(name, value)| (name, score_in(&value)));
                Ok(members_answer(members, *with_scores))
            }
            Self::Scan {
                cursor,
                pattern,
                count,
            } => scan(&open()?, *cursor, *pattern, *count),
            Self::Index => update(&|set| Ok(index::build(set)?.into())),
            Self::Combine(combination) => combined_answer(context, combination),
            Self::RejectCombine { first, error } => {
                combine::open_inputs(context, *first, &[])?;
                Err(Stop::Error(Bytes::copy_from_slice(error.0)))
            }
        }
    }
}

fn pair((name, score): ScoredMember) -> [Tree; 2] {
    [name.into(), Tree::Double(score)]
}

fn members_answer(members: impl IntoIterator<Item = ScoredMember>, with_scores: bool) -> Tree {
    if with_scores {
        Tree::Pairs(members.into_iter().map(|member| pair(member).into()).collect())
    } else {
        Tree::Array(members.into_iter().map(|(name, _)| name.into()).collect())
    }
}

fn score_answer(set: &Collection<'_>, name: &Slice<'_>) -> Result<Tree, Failure> {
    Ok(order::score(set, name.0)?.map_or(Tree::Nil, Tree::Double))
}

fn rank_and_score(set: &Collection<'_>, name: &Slice<'_>, direction: Direction) -> Outcome {
    Ok(match order::rank(set, name.0, direction)? {
        Some(rank) => Tree::Array(vec![Tree::count(rank), score_answer(set, name)?]),
        None => Tree::NilArray,
    })
}

fn scores_answer(set: &Collection<'_>, names: &[Slice<'_>]) -> Outcome {
    Ok(Tree::Array(
        names
            .iter()
            .map(|name| score_answer(set, name))
            .collect::<Result<_, _>>()?,
    ))
}

fn add(set: &mut Collection<'_>, options: AddOptions, members: &[(Score, Slice<'_>)]) -> Outcome {
    let mut counted = 0_u64;
    let mut last = Tree::Nil;
    for (score, name) in members {
        let old = order::score(set, name.0)?;
        let mut new = score.get();
        match old {
            None if options.only_existing => continue,
            Some(_) if options.only_new => continue,
            Some(old) if options.increments => new += old,
            _ => {}
        }
        if new.is_nan() {
            return Err("ERR resulting score is not a number (NaN)".into());
        } else if old
            .is_some_and(|old| (options.only_greater && new <= old) || (options.only_less && new >= old))
        {
            continue;
        } else if old != Some(new) {
            order::put(set, name.0, new)?;
            counted += u64::from(old.is_none() || options.counts_changed);
        }
        last = Tree::Double(new);
    }
    Ok(if options.increments {
        last
    } else {
        Tree::count(counted)
    })
}

fn pop_first(context: &Context<'_>, direction: Direction, count: Option<u64>) -> Outcome {
    for key in context.keys() {
        let mut set = context.open(key.0, Kind::SortedSet)?;
        if set.exists() {
            let popped = order::pop(&mut set, direction, count.unwrap_or(1))?
                .into_iter()
                .map(pair);
            index::update(&mut set)?;
            context.save(set);
            let mut answer = vec![Tree::Key(Bytes::copy_from_slice(key.0))];
            match count {
                Some(_) => answer.push(Tree::Array(popped.map(|pair| Tree::Array(pair.into())).collect())),
                None => answer.extend(popped.flatten()),
            }
            return Ok(Tree::Array(answer));
        }
    }
    Ok(Tree::NilArray)
}

/// Replaces the value of the first key with `members`, and answers with their number.
fn store(context: &Context<'_>, members: Vec<ScoredMember>) -> Outcome {
    let mut set = context.create(context.key(0)?, Kind::SortedSet);
    // A member has one part for its name and one for its order, and both hold the name and the score.
    set.reserve_parts(
        members
            .iter()
            .flat_map(|(name, _)| [name.len() + size_of::<f64>(); 2]),
    )?;
    for (name, score) in members {
        order::put(&mut set, &name, score)?;
    }
    let length = set.length;
    context.save(set);
    Ok(Tree::count(length))
}

/// Returns `true` if random members are better drawn from all members. That is uniform, but reads the whole set.
fn draws_from_all(set: &Collection<'_>, count: u64) -> bool {
    set.length <= count.saturating_mul(2).max(PACKED_PARTS_MAX as u64)
}

fn distinct_sample(context: &Context<'_>, set: &Collection<'_>, count: u64) -> Result<Vec<Member>, Failure> {
    if !draws_from_all(set, count) {
        return set.named_from(context.random(), count as usize);
    }
    let mut rest = set.read_named()?;
    let draw = |_| Some(rest.swap_remove(context.random().checked_rem(rest.len() as u64)? as usize));
    Ok((0..count).map_while(draw).collect())
}

fn repeating_sample(context: &Context<'_>, set: &Collection<'_>, count: u64) -> Result<Vec<Member>, Failure> {
    let mut drawn = Vec::new();
    if !draws_from_all(set, count) {
        for _ in 0..count {
            context.spend(1, 0)?;
            drawn.extend(set.named_from(context.random(), 1)?);
        }
    } else if let all @ [_, ..] = &set.read_named()?[..] {
        context.spend(count.try_into().unwrap_or(usize::MAX), 0)?;
        for _ in 0..count {
            let member = &all[(context.random() % all.len() as u64) as usize];
            context.spend(0, member.0.len())?;
            drawn.push(member.clone());
        }
    }
    Ok(drawn)
}

/// Answers with a page of a scan. Its scores are doubles, which the gateway must write as strings.
fn scan(set: &Collection<'_>, cursor: u64, pattern: Option<Slice<'_>>, count: u64) -> Outcome {
    let (next, members) = set.scan_named(cursor, pattern, count)?;
    let mut members: Vec<ScoredMember> = members
        .into_iter()
        .map(|(name, value)| (name, score_in(&value)))
        .collect();
    order::sort(&mut members);
    let members = Tree::Array(members.into_iter().flat_map(pair).collect());
    Ok(Tree::Array(vec![Tree::Bulk(next.to_string().into()), members]))
}

fn combined_answer(context: &Context<'_>, combination: &Combination) -> Outcome {
    let mut members = combination.members(context)?;
    match combination.output {
        CombinedOutput::Stored => store(context, members),
        CombinedOutput::Count(_) => Ok(Tree::count(members.len())),
        CombinedOutput::Names | CombinedOutput::NamesAndScores => {
            order::sort(&mut members);
            Ok(members_answer(
                members,
                combination.output == CombinedOutput::NamesAndScores,
            ))
        }
    }
}
