//! Arrays, which map indexes from 0 to 2^64 - 2 to values. Most indexes may be unused.
//!
//! The part of an element is its index, and the collection's length is the number of elements. The head holds the
//! *cursor*, which is the index at which ARINSERT and ARRING write next. The *span* is the highest index plus one.

mod aggregate;
mod grep;
mod ring;

pub use aggregate::Aggregate;
pub use grep::{Grep, Predicate};

use crate::answer::Failure;
use crate::collection::{Collection, Context, Effect, Interval, Operate, Outcome, Stop, operations};
use crate::encoding::Slice;
use crate::keyspace::event::Event;
use crate::keyspace::head::Kind;
use crate::keyspace::state::Direction;
use crate::tree::Tree;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::ops::ControlFlow;

/// The highest index. The span of an array that uses it still fits into 64 bits.
pub const INDEX_MAX: u64 = u64::MAX - 1;
/// The error for an argument that is not an index.
pub const INVALID_INDEX: &str = "ERR invalid array index";

const FAMILY: u8 = 0;
/// The maximum number of indexes in the answer to `GetRange`. It is the limit of Redis.
const RANGE_INDEXES_MAX: u64 = 1_000_000;
/// The memory that is charged for each index of such an answer. It is part of the meaning of log entries.
const POSITION_BYTES: usize = 40;

/// The indexes between two inclusive bounds. They are visited backwards if the first bound is the higher one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Indexes(pub u64, pub u64);

impl Indexes {
    fn low(self) -> u64 {
        self.0.min(self.1)
    }

    /// Returns the number of indexes, minus one.
    fn distance(self) -> u64 {
        self.0.abs_diff(self.1)
    }

    fn direction(self) -> Direction {
        if self.0 <= self.1 {
            Direction::Forward
        } else {
            Direction::Backward
        }
    }

    fn interval(self) -> Interval {
        Interval {
            start: part_at(self.low()).into(),
            end: Interval::after(&part_at(self.0.max(self.1))),
        }
    }
}

operations! {
    /// An operation on one array. New variants must be appended, because their order defines the log's format.
    ///
    /// An index of `None` stands for an argument that is not an index, which is an error only if the key has no other type.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub enum ArrayOperation<'a> {
        [ATOMIC_LEVEL]
        /// Sets consecutive elements from an index on, and answers with the number of new ones.
        Set(u64, #[serde(borrow)] Vec<Slice<'a>>) => Effect::Grows; event => Event::array("arset"),
        /// Sets the elements at some indexes, and answers with the number of new ones.
        SetMany(Vec<(u64, Slice<'a>)>) => Effect::Grows; event => Event::array("armset"),
        /// Sets consecutive elements from the cursor on, and answers with the last index.
        Insert(Vec<Slice<'a>>) => Effect::Grows; event => Event::array("arinsert"),
        /// Sets elements as `Insert` does, in a ring of this size (`array/ring.rs`).
        InsertIntoRing(u64, Vec<Slice<'a>>) => Effect::Grows; event => Event::array("arring"),
        /// Moves the cursor, and answers whether the array exists.
        Seek(u64) => Effect::Shrinks; event => Event::array("arseek"),
        /// Removes the elements at some indexes, and answers with their number.
        Delete(Vec<u64>) => Effect::Shrinks; event => Event::array("ardel"),
        /// Removes the elements in some intervals, and answers with their number.
        DeleteRanges(Vec<Indexes>) => Effect::Shrinks; event => Event::array("ardelrange"),
        /// Answers with the element at an index.
        Get(Option<u64>) => Effect::Reads,
        /// Answers with the element at each index.
        GetMany(Vec<Option<u64>>) => Effect::Reads,
        /// Answers with the element at each index of an interval, which is `Nil` for an unused one.
        GetRange(Indexes) => Effect::Reads,
        /// Answers with the indexes and the values of up to a number of elements.
        Scan(Indexes, u64) => Effect::Reads,
        /// Answers with the elements that match some predicates.
        Grep(Grep<'a>) => Effect::Reads,
        /// Answers with one result for all elements of an interval.
        Aggregate(Indexes, Aggregate<'a>) => Effect::Reads,
        /// Answers with up to a number of the elements before the cursor. `Forward` begins with the oldest.
        Latest(u64, Direction) => Effect::Reads,
        /// Answers with the span.
        Span => Effect::Reads,
        /// Answers with the number of elements.
        Count => Effect::Reads,
        /// Answers with the cursor, or with `Nil` if it has passed the highest index.
        Cursor => Effect::Reads,
        /// Answers with the number of elements, the span and the cursor.
        Describe => Effect::Reads,
    }
}

impl Operate for ArrayOperation<'_> {
    fn run(&self, context: &Context<'_>) -> Outcome {
        // Redis reports an invalid regular expression before a wrong type.
        if let Self::Grep(grep) = self {
            return grep.run(context);
        }
        let mut array = context.open(context.key(0)?, Kind::Array)?;
        let before = array.length;
        let answer = match self {
            Self::Set(first, values) => {
                put_consecutive(&mut array, *first, values, "ERR array index overflow")?;
                Tree::count(array.length - before)
            }
            Self::SetMany(elements) => {
                for (index, value) in elements {
                    put(&mut array, *index, Bytes::copy_from_slice(value.0))?;
                }
                Tree::count(array.length - before)
            }
            Self::Insert(values) => {
                let first = cursor_in(array.meta());
                let last = put_consecutive(&mut array, first, values, "ERR insert index overflow")?;
                set_cursor(&mut array, last + 1);
                Tree::unsigned(last)
            }
            Self::InsertIntoRing(size, values) => Tree::unsigned(ring::insert(&mut array, *size, values)?),
            Self::Seek(_) if !array.exists() => false.into(),
            Self::Seek(cursor) => {
                set_cursor(&mut array, *cursor);
                true.into()
            }
            Self::Delete(indexes) => {
                for index in indexes {
                    let old = array.remove(&part_at(*index))?;
                    array.length = array.length.saturating_sub(old.is_some().into());
                }
                removal_answer(&array, before)
            }
            Self::DeleteRanges(intervals) => {
                for indexes in disjoint(intervals) {
                    remove_all(&mut array, &indexes.interval())?;
                }
                removal_answer(&array, before)
            }
            read => read.read(context, &array)?,
        };
        context.save(array);
        Ok(answer)
    }
}

impl ArrayOperation<'_> {
    /// Runs an operation that only reads `array`.
    fn read(&self, context: &Context<'_>, array: &Collection<'_>) -> Outcome {
        let get = |index: &Option<u64>| -> Outcome {
            Ok(Tree::optional(array.get(&part_at(index.ok_or(INVALID_INDEX)?))?))
        };
        let cursor = Some(cursor_in(array.meta())).filter(|cursor| *cursor <= INDEX_MAX);
        Ok(match self {
            Self::Get(index) => get(index)?,
            Self::GetMany(indexes) => Tree::Array(indexes.iter().map(get).collect::<Result<_, _>>()?),
            Self::GetRange(indexes) if indexes.distance() >= RANGE_INDEXES_MAX => {
                return Err("ERR range exceeds maximum of 1000000 items".into());
            }
            Self::GetRange(indexes) => Tree::Array(positions(context, array, *indexes)?),
            Self::Scan(indexes, count) => {
                let count = usize::try_from(*count).unwrap_or(usize::MAX);
                let rows = array.take(&indexes.interval(), indexes.direction(), count)?;
                Tree::Array(
                    rows.into_iter()
                        .map(|(part, value)| pair(index_of(&part), value))
                        .collect(),
                )
            }
            Self::Aggregate(indexes, aggregate) => aggregate.run(context, array, *indexes)?,
            Self::Latest(count, direction) => ring::latest(context, array, *count, *direction)?,
            Self::Span => Tree::unsigned(span(array)?),
            Self::Count => Tree::count(array.length),
            Self::Cursor => cursor.map_or(Tree::Nil, Tree::unsigned),
            Self::Describe if !array.exists() => return Err("ERR no such key".into()),
            Self::Describe => Tree::Map(vec![
                ("count".into(), Tree::count(array.length)),
                ("len".into(), Tree::unsigned(span(array)?)),
                ("next-insert-index".into(), Tree::unsigned(cursor.unwrap_or(0))),
            ]),
            _ => unreachable!("the caller runs all other operations"),
        })
    }
}

fn part_at(index: u64) -> [u8; 9] {
    let mut part = [FAMILY; 9];
    part[1..].copy_from_slice(&index.to_be_bytes());
    part
}

/// Returns the index of the element with this `part`. It is at most `INDEX_MAX`, whatever an import has stored.
pub(super) fn index_of(part: &[u8]) -> u64 {
    let index = part.last_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes));
    index.min(INDEX_MAX)
}

/// Returns the cursor of the array with this `meta`.
pub(super) fn cursor_in(meta: &[u8]) -> u64 {
    meta.first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes))
}

/// Moves the cursor of `array`.
pub(super) fn set_cursor(array: &mut Collection<'_>, cursor: u64) {
    array.set_meta(cursor.to_be_bytes().to_vec());
}

fn span(array: &Collection<'_>) -> Result<u64, Failure> {
    let last = array.first(&Interval::prefixed(&[FAMILY]), Direction::Backward)?;
    Ok(last.map_or(0, |(part, _)| index_of(&part) + 1))
}

fn pair(index: u64, value: Bytes) -> Tree {
    Tree::Array(vec![Tree::unsigned(index), value.into()])
}

/// Sets the element at `index`.
pub(super) fn put(array: &mut Collection<'_>, index: u64, value: Bytes) -> Result<(), Stop> {
    if index > INDEX_MAX {
        return Err(INVALID_INDEX.into());
    }
    let old = array.put(&part_at(index), value)?;
    array.length += u64::from(old.is_none());
    Ok(())
}

/// Sets the elements from the index `first` on, and returns the last index. Fails with `overflow` if that is too high.
fn put_consecutive(
    array: &mut Collection<'_>,
    first: u64,
    values: &[Slice<'_>],
    overflow: &'static str,
) -> Result<u64, Stop> {
    let last = first.saturating_add((values.len() as u64).saturating_sub(1));
    if last > INDEX_MAX {
        return Err(overflow.into());
    }
    for (index, value) in (first..=last).zip(values) {
        put(array, index, Bytes::copy_from_slice(value.0))?;
    }
    Ok(last)
}

/// Returns the same indexes as ascending intervals that do not overlap. A repeated interval would pass the removed
/// elements again, for which nothing is charged.
fn disjoint(intervals: &[Indexes]) -> Vec<Indexes> {
    let mut sorted: Vec<_> = intervals
        .iter()
        .map(|it| Indexes(it.low(), it.0.max(it.1)))
        .collect();
    sorted.sort_unstable_by_key(|indexes| indexes.0);
    sorted.dedup_by(|next, kept| {
        let overlaps = next.0 <= kept.1;
        if overlaps {
            kept.1 = kept.1.max(next.1);
        }
        overlaps
    });
    sorted
}

fn remove_all(array: &mut Collection<'_>, interval: &Interval) -> Result<(), Failure> {
    if array.should_hide(array.length) {
        let count = array.count_far(interval, u64::MAX);
        if array.should_hide(count) {
            return array.hide(interval, count);
        }
    }
    for (part, value) in array.take(interval, Direction::Forward, usize::MAX)? {
        array.remove_seen(&part, &value);
        array.length = array.length.saturating_sub(1);
    }
    Ok(())
}

/// Returns the number of elements that `array` has lost, given its length `before` that.
fn removal_answer(array: &Collection<'_>, before: u64) -> Tree {
    // Later reads would otherwise pass the tombstones at both ends.
    if array.is_changed {
        array.shrink_extent(FAMILY, Direction::Forward);
        array.shrink_extent(FAMILY, Direction::Backward);
    }
    Tree::count(before - array.length)
}

/// Returns the element at each of `indexes`, or `Nil` for an unused index.
fn positions(context: &Context<'_>, array: &Collection<'_>, indexes: Indexes) -> Result<Vec<Tree>, Failure> {
    let count = usize::try_from(indexes.distance().saturating_add(1)).unwrap_or(usize::MAX);
    context.allocate(count.saturating_mul(POSITION_BYTES))?;
    let mut found = vec![Tree::Nil; count];
    for (part, value) in array.take(&indexes.interval(), Direction::Forward, count)? {
        if let Some(place) = found.get_mut(index_of(&part).abs_diff(indexes.0) as usize) {
            *place = value.into();
        }
    }
    Ok(found)
}

/// Visits the index and the value of each element at `indexes`, until `visit` breaks or fails.
fn visit(
    array: &Collection<'_>,
    indexes: Indexes,
    mut visit: impl FnMut(u64, &Bytes) -> Result<ControlFlow<()>, Failure>,
) -> Result<(), Failure> {
    let mut result = Ok(ControlFlow::Continue(()));
    array.search(&indexes.interval(), indexes.direction(), |part, value| {
        result = visit(index_of(part), value);
        result.unwrap_or(ControlFlow::Break(()))
    })?;
    result.map(drop)
}
