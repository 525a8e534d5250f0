//! The commands on sorted sets.

use super::call::{Call, Handler, Outcome, SYNTAX, commands, wrong_arity};
use super::collection::parse_score;
use super::pop::POSITIVE;
use crate::protocol::reply::Refused;
use crate::protocol::shape::Shape;
use flotilla_kv::Direction::{self, Backward, Forward};
use flotilla_kv::Slice;
use flotilla_kv::types::sorted_set::{
    AddOptions, Aggregate, Combination, CombinedOutput, NameBound, ScoreBound, Selection, SetOperator,
    SortedSetOperation as Operation, Window, parse_lenient,
};

/// The commands on sorted sets, and their handlers. The macro `commands!` explains the columns.
pub(crate) const COMMANDS: &[Handler] = commands! {
    "bzmpop" -5 [write blocking movablekeys] (0 0 0 ReadWrite) sorted_set "Pop members from the first sorted set that has any, or wait for one." => bzmpop;
    "bzpopmax" -3 [write blocking fast] (1 -2 1 ReadWrite) sorted_set "Pop the member with the highest score, or wait for one."
        => |call| call.blocking_pop(Operation::PopFirst(Backward, None), call.arguments.len() - 1);
    "bzpopmin" -3 [write blocking fast] (1 -2 1 ReadWrite) sorted_set "Pop the member with the lowest score, or wait for one."
        => |call| call.blocking_pop(Operation::PopFirst(Forward, None), call.arguments.len() - 1);
    "zadd" -4 [write denyoom fast] (1 1 1 Write) sorted_set "Add members, or change their scores."
        => |call| add(call, false);
    "zcard" 2 [readonly fast] (1 1 1 Metadata) sorted_set "Return the number of members."
        => |call| call.operate(Operation::Length);
    "zcount" 4 [readonly fast] (1 1 1 Read) sorted_set "Count the members between two scores."
        => |call| call.operate(Operation::Count(window(call, Bounds::Scores, 2, 3)?));
    "zdiff" -3 [readonly movablekeys] (0 0 0 Read) sorted_set "Return the difference of sorted sets."
        => |call| combine(call, SetOperator::Difference, CombinedOutput::Names);
    "zdiffstore" -4 [write denyoom movablekeys] (1 1 1 Write Read) sorted_set "Store the difference of sorted sets."
        => |call| combine(call, SetOperator::Difference, CombinedOutput::Stored);
    "zincrby" 4 [write denyoom fast] (1 1 1 ReadWrite) sorted_set "Add a number to the score of a member."
        => |call| add(call, true);
    "zinter" -3 [readonly movablekeys] (0 0 0 Read) sorted_set "Return the intersection of sorted sets."
        => |call| combine(call, SetOperator::Intersection, CombinedOutput::Names);
    "zintercard" -3 [readonly movablekeys] (0 0 0 Read) sorted_set "Count the members of the intersection of sorted sets."
        => |call| combine(call, SetOperator::Intersection, CombinedOutput::Count(0));
    "zinterstore" -4 [write denyoom movablekeys] (1 1 1 Write Read) sorted_set "Store the intersection of sorted sets."
        => |call| combine(call, SetOperator::Intersection, CombinedOutput::Stored);
    "zlexcount" 4 [readonly fast] (1 1 1 Read) sorted_set "Count the members between two names."
        => |call| call.operate(Operation::Count(window(call, Bounds::Names, 2, 3)?));
    "zmpop" -4 [write movablekeys] (0 0 0 ReadWrite) sorted_set "Pop members from the first sorted set that has any." => zmpop;
    "zmscore" -3 [readonly fast] (1 1 1 Read) sorted_set "Return the scores of several members."
        => |call| call.operate(Operation::Scores(call.rest(2)));
    "zpopmax" -2 [write fast] (1 1 1 ReadWrite) sorted_set "Remove and return the members with the highest scores."
        => |call| pop(call, Backward);
    "zpopmin" -2 [write fast] (1 1 1 ReadWrite) sorted_set "Remove and return the members with the lowest scores."
        => |call| pop(call, Forward);
    "zrandmember" -2 [readonly] (1 1 1 Read) sorted_set "Return random members." => zrandmember;
    "zrange" -4 [readonly] (1 1 1 Read) sorted_set "Return the members between two ranks, scores or names."
        => |call| range(call, None, false);
    "zrangebylex" -4 [readonly] (1 1 1 Read) sorted_set "Return the members between two names."
        => |call| range(call, Some((Bounds::Names, Forward)), false);
    "zrangebyscore" -4 [readonly] (1 1 1 Read) sorted_set "Return the members between two scores."
        => |call| range(call, Some((Bounds::Scores, Forward)), false);
    "zrangestore" -5 [write denyoom] (1 2 1 Write Read) sorted_set "Store the members between two ranks, scores or names."
        => |call| range(call, None, true);
    "zrank" -3 [readonly fast] (1 1 1 Read) sorted_set "Return the rank of a member, counted from the lowest score."
        => |call| rank(call, Forward);
    "zrem" -3 [write fast] (1 1 1 Write) sorted_set "Remove members."
        => |call| call.operate(Operation::Remove(call.rest(2)));
    "zremrangebylex" 4 [write] (1 1 1 Write) sorted_set "Remove the members between two names."
        => |call| call.operate(Operation::RemoveRange(window(call, Bounds::Names, 2, 3)?));
    "zremrangebyrank" 4 [write] (1 1 1 Write) sorted_set "Remove the members between two ranks."
        => |call| call.operate(Operation::RemoveRange(window(call, Bounds::Ranks, 2, 3)?));
    "zremrangebyscore" 4 [write] (1 1 1 Write) sorted_set "Remove the members between two scores."
        => |call| call.operate(Operation::RemoveRange(window(call, Bounds::Scores, 2, 3)?));
    "zrevrange" -4 [readonly] (1 1 1 Read) sorted_set "Return the members between two ranks, in descending order."
        => |call| range(call, Some((Bounds::Ranks, Backward)), false);
    "zrevrangebylex" -4 [readonly] (1 1 1 Read) sorted_set "Return the members between two names, in descending order."
        => |call| range(call, Some((Bounds::Names, Backward)), false);
    "zrevrangebyscore" -4 [readonly] (1 1 1 Read) sorted_set "Return the members between two scores, in descending order."
        => |call| range(call, Some((Bounds::Scores, Backward)), false);
    "zrevrank" -3 [readonly fast] (1 1 1 Read) sorted_set "Return the rank of a member, counted from the highest score."
        => |call| rank(call, Backward);
    "zscan" -3 [readonly] (1 1 1 Read) sorted_set "Iterate over the members and their scores." => zscan;
    "zscore" 3 [readonly fast] (1 1 1 Read) sorted_set "Return the score of a member."
        => |call| call.operate(Operation::Score(call.slice(2)));
    "zunion" -3 [readonly movablekeys] (0 0 0 Read) sorted_set "Return the union of sorted sets."
        => |call| combine(call, SetOperator::Union, CombinedOutput::Names);
    "zunionstore" -4 [write denyoom movablekeys] (1 1 1 Write Read) sorted_set "Store the union of sorted sets."
        => |call| combine(call, SetOperator::Union, CombinedOutput::Stored);
};

const ENDS: [(&str, Direction); 2] = [("min", Forward), ("max", Backward)];
const AGGREGATES: [(&str, Aggregate); 4] = [
    ("sum", Aggregate::Sum),
    ("min", Aggregate::Min),
    ("max", Aggregate::Max),
    ("count", Aggregate::Count),
];

/// The meaning of the two bounds of a window.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Bounds {
    Ranks,
    Scores,
    Names,
}

fn add(call: &Call<'_>, increments: bool) -> Outcome {
    let mut options = AddOptions {
        increments,
        ..AddOptions::default()
    };
    let mut flags = [
        ("nx", &mut options.only_new),
        ("xx", &mut options.only_existing),
        ("gt", &mut options.only_greater),
        ("lt", &mut options.only_less),
        ("ch", &mut options.counts_changed),
        ("incr", &mut options.increments),
    ];
    let first = call.set_flags(2, &mut flags);
    let end = call.arguments.len();
    if first == end || !(end - first).is_multiple_of(2) {
        return Err(SYNTAX.into());
    } else if options.only_new && options.only_existing {
        return Err("ERR XX and NX options at the same time are not compatible".into());
    } else if u8::from(options.only_new) + u8::from(options.only_greater) + u8::from(options.only_less) > 1 {
        return Err("ERR GT, LT, and/or NX options at the same time are not compatible".into());
    } else if options.increments && end - first > 2 {
        return Err("ERR INCR option supports a single increment-element pair".into());
    }
    let members = (first..end)
        .step_by(2)
        .map(|at| Ok((call.double(at)?.into(), call.slice(at + 1))));
    call.operate(Operation::Add(options, members.collect::<Result<_, Refused>>()?))
}

fn rank(call: &Call<'_>, direction: Direction) -> Outcome {
    let name = call.slice(2);
    match call.arguments.len() {
        3 => call.operate(Operation::Rank(direction, name)),
        4 if call.is(3, "withscore") => call.operate(Operation::RankAndScore(direction, name)),
        4 => Err(SYNTAX.into()),
        _ => Err(wrong_arity(call.spec.name)),
    }
}

fn pop(call: &Call<'_>, direction: Direction) -> Outcome {
    let count = match call.arguments.len() {
        2 => None,
        3 => Some(call.at_least(2, 0, POSITIVE)?),
        _ => return Err(SYNTAX.into()),
    };
    call.operate(Operation::Pop(direction, count))
}

fn zmpop(call: &mut Call<'_>) -> Outcome {
    let (direction, count) = call.pop_options(1, ENDS)?;
    call.operate(Operation::PopFirst(direction, Some(count)))
}

fn bzmpop(call: &mut Call<'_>) -> Outcome {
    let (direction, count) = call.pop_options(2, ENDS)?;
    call.blocking_pop(Operation::PopFirst(direction, Some(count)), 1)
}

fn zrandmember(call: &mut Call<'_>) -> Outcome {
    call.operate(match call.draw_options("withscores")? {
        None => Operation::Random,
        Some((count, with_scores)) => Operation::Sample(count, with_scores),
    })
}

fn zscan(call: &mut Call<'_>) -> Outcome {
    let options = call.scan_options()?;
    let scan = Operation::Scan {
        cursor: options.cursor,
        pattern: options.pattern,
        count: options.count,
    };
    call.operate_as(scan.into(), Shape::ScoresAsStrings)
}

/// Runs a variant of ZRANGE. `implied` holds the options that the command's name determines.
fn range(call: &Call<'_>, implied: Option<(Bounds, Direction)>, stores: bool) -> Outcome {
    let (mut bounds, mut direction) = implied.unzip();
    let first = 2 + usize::from(stores);
    let mut with_scores = false;
    let mut offset = 0;
    let mut count = -1;
    let mut at = first + 2;
    while at < call.arguments.len() {
        if !stores && call.is(at, "withscores") {
            with_scores = true;
        } else if at + 2 < call.arguments.len() && call.is(at, "limit") {
            offset = call.integer(at + 1)?;
            count = call.integer(at + 2)?;
            at += 2;
        } else if direction.is_none() && call.is(at, "rev") {
            direction = Some(Backward);
        } else if bounds.is_none() {
            bounds = Some(call.one_of(at, [("byscore", Bounds::Scores), ("bylex", Bounds::Names)])?);
        } else {
            return Err(SYNTAX.into());
        }
        at += 1;
    }
    let bounds = bounds.unwrap_or(Bounds::Ranks);
    let direction = direction.unwrap_or(Forward);
    if count != -1 && bounds == Bounds::Ranks {
        return Err(
            "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX".into(),
        );
    } else if with_scores && bounds == Bounds::Names {
        return Err("ERR syntax error, WITHSCORES not supported in combination with BYLEX".into());
    }
    let selection = Selection {
        window: if direction == Backward && bounds != Bounds::Ranks {
            window(call, bounds, first + 1, first)?
        } else {
            window(call, bounds, first, first + 1)?
        },
        direction,
        // A negative offset skips all members, and a negative count is no limit.
        offset: offset.try_into().unwrap_or(u64::MAX),
        count: count.try_into().unwrap_or(u64::MAX),
    };
    call.operate(if stores {
        Operation::StoreRange(selection)
    } else {
        Operation::Range(selection, with_scores)
    })
}

/// Parses the arguments at the indexes `min` and `max` as the bounds of a window.
fn window<'a>(call: &Call<'a>, bounds: Bounds, min: usize, max: usize) -> Result<Window<'a>, Refused> {
    let low = call.argument(min);
    let high = call.argument(max);
    Ok(match bounds {
        Bounds::Ranks => Window::Ranks(call.integer(min)?, call.integer(max)?),
        Bounds::Scores => Window::Scores(score_bound(low)?, score_bound(high)?),
        Bounds::Names => Window::Names(name_bound(low, true)?, name_bound(high, false)?),
    })
}

fn score_bound(text: &[u8]) -> Result<ScoreBound, Refused> {
    let exclusive = text.strip_prefix(b"(");
    Ok(ScoreBound {
        score: parse_lenient(exclusive.unwrap_or(text))
            .ok_or("ERR min or max is not a float")?
            .into(),
        is_exclusive: exclusive.is_some(),
    })
}

fn name_bound(text: &[u8], is_lower: bool) -> Result<NameBound<'_>, Refused> {
    match (text, is_lower) {
        (b"-", _) => Ok(NameBound::Lowest),
        (b"+", _) => Ok(NameBound::Highest),
        ([b'[', name @ ..], true) | ([b'(', name @ ..], false) => Ok(NameBound::Below(Slice(name))),
        ([b'(', name @ ..], true) | ([b'[', name @ ..], false) => Ok(NameBound::Above(Slice(name))),
        _ => Err("ERR min or max not valid string range item".into()),
    }
}

fn combine(call: &Call<'_>, operator: SetOperator, output: CombinedOutput) -> Outcome {
    let first = usize::from(output == CombinedOutput::Stored);
    let inputs = match usize::try_from(call.integer(first + 1)?) {
        Ok(0) | Err(_) => {
            return Err(format!(
                "ERR at least 1 input key is needed for '{}' command",
                call.spec.name
            )
            .into());
        }
        Ok(inputs) if inputs > call.arguments.len() - first - 2 => return Err(SYNTAX.into()),
        Ok(inputs) => inputs,
    };
    let mut combination = Combination {
        operator,
        weights: Vec::new(),
        aggregate: Aggregate::Sum,
        output,
    };
    match combination_options(call, first + 2 + inputs, inputs, &mut combination) {
        Ok(()) => call.operate(Operation::Combine(combination)),
        Err(error) => call.operate(Operation::RejectCombine {
            first,
            error: Slice(&error.0),
        }),
    }
}

/// Parses the options from index `at` on into `combination`, which has this number of `inputs`.
fn combination_options(
    call: &Call<'_>,
    mut at: usize,
    inputs: usize,
    combination: &mut Combination,
) -> Result<(), Refused> {
    let counts = matches!(combination.output, CombinedOutput::Count(_));
    let has_weights = combination.operator != SetOperator::Difference && !counts;
    while at < call.arguments.len() {
        let is = |option, values| at + values < call.arguments.len() && call.is(at, option);
        if has_weights && is("weights", inputs) {
            let weights = (at + 1..=at + inputs).map(|at| parse_score(call.argument(at)).map(Into::into));
            combination.weights = weights
                .collect::<Option<_>>()
                .ok_or("ERR weight value is not a float")?;
            at += inputs;
        } else if has_weights && is("aggregate", 1) {
            at += 1;
            combination.aggregate = call.one_of(at, AGGREGATES)?;
        } else if !counts && combination.output != CombinedOutput::Stored && is("withscores", 0) {
            combination.output = CombinedOutput::NamesAndScores;
        } else if counts && is("limit", 1) {
            at += 1;
            combination.output =
                CombinedOutput::Count(call.at_least(at, 0, "ERR LIMIT can't be negative")?);
        } else {
            return Err(SYNTAX.into());
        }
        at += 1;
    }
    Ok(())
}
