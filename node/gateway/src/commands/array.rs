//! The commands on arrays.

use super::call::{Call, Handler, Outcome, SYNTAX, commands, wrong_arity};
use crate::protocol::reply::Refused;
use flotilla_kv::Direction;
use flotilla_kv::types::array::{
    Aggregate, ArrayOperation, Grep, INDEX_MAX, INVALID_INDEX, Indexes, Predicate,
};

/// The commands on arrays, and their handlers. The macro `commands!` explains the columns.
pub(crate) const COMMANDS: &[Handler] = commands! {
    "arcount" 2 [readonly fast] (1 1 1 Read) array "Return the number of elements."
        => |call| call.operate(ArrayOperation::Count);
    "ardel" -3 [write fast] (1 1 1 Write) array "Remove the elements at some indexes." => ardel;
    "ardelrange" -4 [write] (1 1 1 Write) array "Remove the elements between pairs of indexes." => ardelrange;
    "arget" 3 [readonly fast] (1 1 1 Read) array "Return the element at an index."
        => |call| call.operate(ArrayOperation::Get(index(call, 2).ok()));
    "argetrange" 4 [readonly] (1 1 1 Read) array "Return the element at each index between two indexes."
        => |call| call.operate(ArrayOperation::GetRange(indexes(call, 2)?));
    "argrep" -6 [readonly] (1 1 1 Read) array "Return the indexes of the elements that match some patterns." => argrep;
    "arinfo" -2 [readonly] (1 1 1 Read) array "Describe an array." => arinfo;
    "arinsert" -3 [write denyoom fast] (1 1 1 Write) array "Add elements at the cursor."
        => |call| call.operate(ArrayOperation::Insert(call.rest(2)));
    "arlastitems" -3 [readonly] (1 1 1 Read) array "Return the elements before the cursor." => arlastitems;
    "arlen" 2 [readonly fast] (1 1 1 Read) array "Return the highest index plus one."
        => |call| call.operate(ArrayOperation::Span);
    "armget" -3 [readonly fast] (1 1 1 Read) array "Return the elements at some indexes." => armget;
    "armset" -4 [write denyoom fast] (1 1 1 Write) array "Set the elements at some indexes." => armset;
    "arnext" 2 [readonly fast] (1 1 1 Read) array "Return the cursor."
        => |call| call.operate(ArrayOperation::Cursor);
    "arop" -5 [readonly] (1 1 1 Read) array "Combine or count the elements between two indexes." => arop;
    "arring" -4 [write denyoom] (1 1 1 Write) array "Add elements to a ring of a given size." => arring;
    "arscan" -4 [readonly] (1 1 1 Read) array "Return the used indexes between two indexes, with their elements." => arscan;
    "arseek" 3 [write fast] (1 1 1 Write) array "Move the cursor."
        => |call| call.operate(ArrayOperation::Seek(unsigned(call, 2)?));
    "arset" -4 [write denyoom fast] (1 1 1 Write) array "Set consecutive elements." => arset;
};

/// The limits of ARGREP, which are those of Redis.
const PREDICATES_MAX: usize = 250;
const REGEX_BYTES_MAX: usize = 2048;

const PREDICATES: [(&str, Predicate); 4] = [
    ("exact", Predicate::Equals),
    ("match", Predicate::Contains),
    ("glob", Predicate::Glob),
    ("re", Predicate::Regex),
];

fn unsigned(call: &Call<'_>, at: usize) -> Result<u64, Refused> {
    let text = str::from_utf8(call.argument(at)).ok();
    // Redis also accepts leading spaces and a negative zero.
    text.and_then(|text| text.trim_ascii_start().parse::<i128>().ok()?.try_into().ok())
        .ok_or(INVALID_INDEX.into())
}

fn index(call: &Call<'_>, at: usize) -> Result<u64, Refused> {
    let index = unsigned(call, at)?;
    (index <= INDEX_MAX).then_some(index).ok_or(INVALID_INDEX.into())
}

/// Parses the two indexes from the argument at `at` on.
fn indexes(call: &Call<'_>, at: usize) -> Result<Indexes, Refused> {
    Ok(Indexes(index(call, at)?, index(call, at + 1)?))
}

/// Parses each pair of the arguments that follow the key, given the position of its first one.
fn pairs<T>(call: &Call<'_>, parse: impl Fn(usize) -> Result<T, Refused>) -> Result<Vec<T>, Refused> {
    if !call.arguments.len().is_multiple_of(2) {
        return Err(wrong_arity(call.spec.name));
    }
    (2..call.arguments.len()).step_by(2).map(parse).collect()
}

fn limit(call: &Call<'_>, at: usize) -> Result<u64, Refused> {
    match call.integer(at)? {
        ..1 => Err("ERR LIMIT must be positive".into()),
        count => Ok(count.unsigned_abs()),
    }
}

fn arset(call: &mut Call<'_>) -> Outcome {
    let first = index(call, 2)?;
    let values = call.rest(3);
    // Redis reports this before a wrong type.
    if first.checked_add(values.len() as u64).is_none() {
        return Err("ERR array index overflow".into());
    }
    call.operate(ArrayOperation::Set(first, values))
}

fn armset(call: &mut Call<'_>) -> Outcome {
    let elements = pairs(call, |at| Ok((index(call, at)?, call.slice(at + 1))))?;
    call.operate(ArrayOperation::SetMany(elements))
}

fn armget(call: &mut Call<'_>) -> Outcome {
    let indexes = (2..call.arguments.len()).map(|at| index(call, at).ok());
    call.operate(ArrayOperation::GetMany(indexes.collect()))
}

fn ardel(call: &mut Call<'_>) -> Outcome {
    let indexes = (2..call.arguments.len()).map(|at| index(call, at));
    call.operate(ArrayOperation::Delete(indexes.collect::<Result<_, _>>()?))
}

fn ardelrange(call: &mut Call<'_>) -> Outcome {
    call.operate(ArrayOperation::DeleteRanges(pairs(call, |at| indexes(call, at))?))
}

fn arring(call: &mut Call<'_>) -> Outcome {
    match call.integer(2).or(Err("ERR invalid size"))? {
        ..1 => Err("ERR size must be positive".into()),
        size => call.operate(ArrayOperation::InsertIntoRing(size.unsigned_abs(), call.rest(3))),
    }
}

fn arlastitems(call: &mut Call<'_>) -> Outcome {
    let count = call.integer(2).or(Err("ERR invalid COUNT"))?;
    if count <= 0 {
        call.reply().array(0);
        return Ok(None);
    }
    let direction = match call.arguments.len() {
        3 => Direction::Forward,
        4 => call.one_of(3, [("rev", Direction::Backward)])?,
        _ => return Err(wrong_arity(call.spec.name)),
    };
    call.operate(ArrayOperation::Latest(count.unsigned_abs(), direction))
}

fn arinfo(call: &mut Call<'_>) -> Outcome {
    match call.arguments.len() {
        2 => call.operate(ArrayOperation::Describe),
        3 if call.is(2, "full") => call.operate(ArrayOperation::Describe),
        _ => Err(SYNTAX.into()),
    }
}

fn arscan(call: &mut Call<'_>) -> Outcome {
    let indexes = indexes(call, 2)?;
    let count = match call.arguments.len() {
        4 => u64::MAX,
        6 if call.is(4, "limit") => limit(call, 5)?,
        6 => return Err(SYNTAX.into()),
        _ => return Err(wrong_arity(call.spec.name)),
    };
    call.operate(ArrayOperation::Scan(indexes, count))
}

fn arop(call: &mut Call<'_>) -> Outcome {
    let indexes = indexes(call, 2)?;
    if call.is(4, "match") {
        if call.arguments.len() != 6 {
            return Err("ERR MATCH requires a value argument".into());
        }
        return call.operate(ArrayOperation::Aggregate(
            indexes,
            Aggregate::Matches(call.slice(5)),
        ));
    }
    let aggregates = [
        ("sum", Aggregate::Sum),
        ("min", Aggregate::Min),
        ("max", Aggregate::Max),
        ("and", Aggregate::And),
        ("or", Aggregate::Or),
        ("xor", Aggregate::Xor),
        ("used", Aggregate::Count),
    ];
    let aggregate = call.one_of(4, aggregates).or(Err("ERR unknown operation"))?;
    if call.arguments.len() != 5 {
        return Err(wrong_arity(call.spec.name));
    }
    call.operate(ArrayOperation::Aggregate(indexes, aggregate))
}

fn argrep(call: &mut Call<'_>) -> Outcome {
    let bound = |at| match call.argument(at) {
        b"-" => Ok(Some(0)),
        b"+" => Ok(None),
        _ => index(call, at).map(Some),
    };
    let mut grep = Grep {
        bounds: [bound(2)?, bound(3)?],
        predicates: Vec::new(),
        needs_all: false,
        ignores_case: false,
        with_values: false,
        count: u64::MAX,
    };
    let mut places = 4..call.arguments.len();
    while let Some(at) = places.next() {
        if let Ok(predicate) = call.one_of(at, PREDICATES) {
            let pattern = call.slice(places.next().ok_or(SYNTAX)?);
            if grep.predicates.len() == PREDICATES_MAX {
                return Err(format!("ERR too many predicates, maximum is {PREDICATES_MAX}").into());
            } else if predicate == Predicate::Regex && pattern.0.len() > REGEX_BYTES_MAX {
                return Err(format!(
                    "ERR regular expression is too long, maximum is {REGEX_BYTES_MAX} bytes"
                )
                .into());
            }
            grep.predicates.push((predicate, pattern));
        } else if call.is(at, "limit") {
            grep.count = limit(call, places.next().ok_or(SYNTAX)?)?;
        } else if call.is(at, "withvalues") {
            grep.with_values = true;
        } else if call.is(at, "nocase") {
            grep.ignores_case = true;
        } else {
            grep.needs_all = call.one_of(at, [("and", true), ("or", false)])?;
        }
    }
    if grep.predicates.is_empty() {
        return Err(SYNTAX.into());
    }
    call.operate(ArrayOperation::Grep(grep))
}
