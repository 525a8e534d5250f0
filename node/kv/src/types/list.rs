//! Lists, which are sequences of elements.
//!
//! The part of an element is its *position*, a 64-bit number. A push leaves a gap after the previous position, so that
//! LINSERT can usually place an element between two others without moving any. Pushes take the outermost positions
//! from the collection's extent, and therefore read no element.
//!
//! Positions say nothing about indexes, so a list gets the index of ranks (`ranks/index.rs`) when a command first walks far
//! into it. Only `ListOperation::Index` creates one, so entries of earlier releases keep their effect.

use super::ranks::{Row, index, ranks_between};
use crate::answer::Failure;
use crate::collection::{Collection, Context, Effect, Interval, Operate, Outcome, Stop, operations};
use crate::encoding::Slice;
use crate::keyspace::event::Event;
use crate::keyspace::head::Kind;
use crate::keyspace::rows::continue_if;
use crate::keyspace::state::Direction;
use crate::limits::LEAF_MEMBERS;
use crate::tree::Tree;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::ops::{ControlFlow, Range};

/// The family of the elements' parts.
pub(super) const FAMILY: u8 = 0;
/// The position of the first element of a new list.
const MIDDLE: u64 = 1 << 63;
/// The distance between the positions of elements that were pushed one after the other.
const GAP: u64 = 1 << 16;
/// The distance from `MIDDLE` at which a list is renumbered, so that positions never overflow. A queue reaches it after
/// 2^46 pushes.
const DRIFT_MAX: u64 = 1 << 62;
/// The number of neighbours that an insertion first tries to move if it finds no gap.
const MOVED_MIN: usize = 8;

const NOT_AN_INTEGER: &str = "ERR value is not an integer or out of range";

/// One end of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum End {
    /// The head, whose element has the index 0.
    Left,
    /// The tail.
    Right,
}

impl End {
    /// Returns the direction of a walk that starts at this end.
    fn inwards(self) -> Direction {
        match self {
            End::Left => Direction::Forward,
            End::Right => Direction::Backward,
        }
    }
}

/// The arguments of LPOS.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Search<'a> {
    /// The element to find.
    #[serde(borrow)]
    pub element: Slice<'a>,
    /// The end at which the search starts.
    pub from: End,
    /// The number of matches to skip.
    pub skipped: u64,
    /// The maximum number of indexes in the answer, or `None` to answer with one index instead of an array.
    pub count: Option<u64>,
    /// The maximum number of elements to compare.
    pub compared_max: u64,
}

operations! {
    /// An operation on lists. New variants must be appended, because their order defines the log's format.
    ///
    /// A negative index counts from the tail. An index of `None` stands for an argument that is not an integer, which is
    /// an error only if the list exists.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
    pub enum ListOperation<'a> {
        [BASE_LEVEL]
        /// Adds elements one after the other, and answers with the new length.
        Push(End, #[serde(borrow)] Vec<Slice<'a>>) => Effect::Grows;
            event with (end, _) => end.push_event(),
        /// Adds elements as `Push` does, but only if the list exists.
        PushExisting(End, Vec<Slice<'a>>) => Effect::Grows; event with (end, _) => end.push_event(),
        /// Removes one element and answers with it, or removes up to a number of elements and answers with an array.
        Pop(End, Option<u64>) => Effect::Shrinks; event with (end, _) => end.pop_event(),
        /// Pops from the first key that exists, and answers with that key and the answer of `Pop`.
        PopFirst(End, Option<u64>) => Effect::Shrinks; event with (end, _) => end.pop_event(),
        /// Pops an element from the first key, pushes it to the second key, and answers with it.
        Move(End, End) => Effect::Grows;
            event with (from, to) => to.push_event().with_source(from.pop_event()),
        /// Answers with the number of elements.
        Length => Effect::Reads,
        /// Answers with the element at an index.
        Get(Option<i64>) => Effect::Reads,
        /// Replaces the element at an index.
        Set(Option<i64>, Slice<'a>) => Effect::Grows; event => Event::list("lset"),
        /// Answers with the elements between two inclusive indexes.
        Range(i64, i64) => Effect::Reads,
        /// Removes the elements outside two inclusive indexes.
        Trim(i64, i64) => Effect::Shrinks; event => Event::list("ltrim").even_if_unchanged(),
        /// Inserts an element next to another one. Answers with the new length, or with -1 if the pivot is missing.
        Insert {
            /// The side of the pivot on which the element is placed.
            side: End,
            /// The value whose first occurrence is the new element's neighbour.
            pivot: Slice<'a>,
            /// The new element.
            element: Slice<'a>,
        } => Effect::Grows; event => Event::list("linsert"),
        /// Removes up to a number of occurrences of an element, starting at one end. Answers with their number.
        Remove(End, u64, Slice<'a>) => Effect::Shrinks; event => Event::list("lrem"),
        /// Answers with the indexes of an element.
        Find(Search<'a>) => Effect::Reads,
        [ATOMIC_LEVEL]
        /// Takes one step of building the index of ranks, and answers whether that was the last one.
        Index => Effect::Grows; event => Event::NONE,
    }
}

impl End {
    fn push_event(self) -> Event {
        Event::list(if self == End::Left { "lpush" } else { "rpush" })
    }

    fn pop_event(self) -> Event {
        Event::list(if self == End::Left { "lpop" } else { "rpop" })
    }
}

impl ListOperation<'_> {
    /// Returns `true` if an index would spare the operation a walk through many elements.
    pub(crate) fn uses_index(&self) -> bool {
        let is_far = |index: i64| index.unsigned_abs() > LEAF_MEMBERS;
        match *self {
            Self::Get(Some(index)) | Self::Set(Some(index), _) => is_far(index),
            Self::Range(start, stop) => is_far(start) && is_far(stop),
            _ => false,
        }
    }
}

impl Operate for ListOperation<'_> {
    fn run(&self, context: &Context<'_>) -> Outcome {
        let mut key = context.key(0)?;
        let mut list = context.open(key, Kind::List)?;
        let answer = match self {
            Self::PushExisting(..) | Self::Insert { .. } if !list.exists() => Tree::Integer(0),
            Self::Get(_) if !list.exists() => Tree::Nil,
            Self::Set(..) if !list.exists() => return Err("ERR no such key".into()),
            Self::Push(end, elements) | Self::PushExisting(end, elements) => {
                for element in elements {
                    push(&mut list, *end, Bytes::copy_from_slice(element.0))?;
                }
                Tree::count(list.length)
            }
            Self::Pop(end, count) => pop_answer(&mut list, *end, *count)?,
            Self::PopFirst(end, count) => {
                let mut others = context.keys().iter().skip(1);
                while !list.exists() {
                    let Some(next) = others.next() else {
                        return Ok(Tree::NilArray);
                    };
                    key = next.0;
                    list = context.open(next.0, Kind::List)?;
                }
                Tree::Array(vec![
                    Tree::Key(Bytes::copy_from_slice(key)),
                    pop_answer(&mut list, *end, *count)?,
                ])
            }
            Self::Move(from, to) => move_element(context, &mut list, *from, *to)?,
            Self::Length => Tree::count(list.length),
            Self::Get(index) => Tree::optional(at_index(&list, *index)?.map(|(_, element)| element)),
            Self::Set(index, element) => {
                let (part, _) = at_index(&list, *index)?.ok_or("ERR index out of range")?;
                list.put(&part, Bytes::copy_from_slice(element.0))?;
                Tree::Done
            }
            Self::Range(start, stop) => elements(list.at_ranks(
                FAMILY,
                ranks_between(*start, *stop, list.length),
                Direction::Forward,
            )?),
            Self::Trim(start, stop) => {
                match ranks_between(*start, *stop, list.length) {
                    kept if kept.is_empty() && list.exists() => list = context.create(key, Kind::List),
                    kept => trim(&mut list, kept)?,
                }
                Tree::Done
            }
            Self::Insert { side, pivot, element } => insert(&mut list, *side, pivot.0, element.0)?,
            Self::Remove(from, count, element) => remove(&mut list, *from, *count, element.0)?,
            Self::Find(search) => find(&list, search)?,
            Self::Index => index::build(&mut list)?.into(),
        };
        save(context, list)?;
        Ok(answer)
    }
}

fn save(context: &Context<'_>, mut list: Collection<'_>) -> Result<(), Failure> {
    index::update(&mut list)?;
    context.save(list);
    Ok(())
}

fn all() -> Interval {
    Interval::prefixed(&[FAMILY])
}

fn part_at(position: u64) -> [u8; 9] {
    let mut part = [FAMILY; 9];
    part[1..].copy_from_slice(&position.to_be_bytes());
    part
}

fn position_of(part: &[u8]) -> u64 {
    part.last_chunk()
        .map_or(MIDDLE, |bytes| u64::from_be_bytes(*bytes))
}

fn elements(rows: Vec<Row>) -> Tree {
    Tree::Array(rows.into_iter().map(|(_, element)| element.into()).collect())
}

fn at_index(list: &Collection<'_>, index: Option<i64>) -> Result<Option<Row>, Stop> {
    let index = index.ok_or(NOT_AN_INTEGER)?;
    Ok(list
        .at_ranks(
            FAMILY,
            ranks_between(index, index, list.length),
            Direction::Forward,
        )?
        .pop())
}

/// Returns a free position beyond `end`.
fn position_beyond(list: &Collection<'_>, end: End) -> u64 {
    list.extent(FAMILY).map_or(MIDDLE, |(low, high)| match end {
        End::Left => position_of(&low).saturating_sub(GAP),
        End::Right => position_of(&high).saturating_add(GAP),
    })
}

/// Adds `element` at `end`.
pub(super) fn push(list: &mut Collection<'_>, end: End, element: Bytes) -> Result<(), Failure> {
    if position_beyond(list, end).abs_diff(MIDDLE) > DRIFT_MAX {
        let rows = list.take(&all(), Direction::Forward, usize::MAX)?;
        renumber(list, rows, MIDDLE, GAP)?;
        // The scan shrinks the extent to the new positions.
        list.first(&all(), end.inwards())?;
    }
    add(list, position_beyond(list, end), element)
}

fn add(list: &mut Collection<'_>, position: u64, element: Bytes) -> Result<(), Failure> {
    let part = part_at(position);
    list.put(&part, element)?;
    index::note(list, &part, 1);
    list.length += 1;
    Ok(())
}

/// Moves `rows` to the positions that follow `base` at distances of `step`.
fn renumber(list: &mut Collection<'_>, rows: Vec<Row>, base: u64, step: u64) -> Result<(), Failure> {
    discard(list, &rows);
    let mut position = base;
    for (_, element) in rows {
        position = position.saturating_add(step);
        add(list, position, element)?;
    }
    Ok(())
}

fn discard(list: &mut Collection<'_>, rows: &[Row]) {
    for (part, element) in rows {
        list.remove_seen(part, element);
        index::note(list, part, -1);
    }
    list.length = list.length.saturating_sub(rows.len() as u64);
}

fn pop(list: &mut Collection<'_>, end: End, count: u64) -> Result<Vec<Row>, Failure> {
    let rows = list.page(all(), end.inwards(), 0, count)?;
    discard(list, &rows);
    Ok(rows)
}

/// Removes the elements whose indexes are not among `kept`.
fn trim(list: &mut Collection<'_>, kept: Range<u64>) -> Result<(), Failure> {
    for (end, count) in [(End::Left, kept.start), (End::Right, list.length - kept.end)] {
        if !list.should_hide(count) {
            pop(list, end, count)?;
            continue;
        }
        // The index must count the changes at the other end before it is read.
        index::update(list)?;
        let mut hidden = all();
        match end {
            End::Left => hidden.end = list.bound_of_rank(FAMILY, count)?,
            End::Right => hidden.start = list.bound_of_rank(FAMILY, list.length - count)?,
        }
        index::note_hidden(list, &hidden.start, count)?;
        list.hide(&hidden, count)?;
    }
    Ok(())
}

fn pop_answer(list: &mut Collection<'_>, end: End, count: Option<u64>) -> Result<Tree, Failure> {
    Ok(match count {
        None => Tree::optional(pop(list, end, 1)?.pop().map(|(_, element)| element)),
        Some(_) if !list.exists() => Tree::NilArray,
        Some(count) => elements(pop(list, end, count)?),
    })
}

fn move_element(context: &Context<'_>, source: &mut Collection<'_>, from: End, to: End) -> Outcome {
    let Some((_, element)) = pop(source, from, 1)?.pop() else {
        return Ok(Tree::Nil);
    };
    if context.key(0)? == context.key(1)? {
        push(source, to, element.clone())?;
    } else {
        let mut destination = context.open(context.key(1)?, Kind::List)?;
        push(&mut destination, to, element.clone())?;
        save(context, destination)?;
    }
    Ok(element.into())
}

fn insert(list: &mut Collection<'_>, side: End, pivot: &[u8], element: &[u8]) -> Result<Tree, Failure> {
    let mut previous = None;
    let mut found = None;
    list.search(&all(), Direction::Forward, |part, value| {
        if value == pivot {
            found = Some(position_of(part));
            return ControlFlow::Break(());
        }
        previous = Some(position_of(part));
        ControlFlow::Continue(())
    })?;
    let element = Bytes::copy_from_slice(element);
    match (side, previous, found) {
        (_, _, None) => return Ok(Tree::Integer(-1)),
        (End::Left, None, _) => push(list, End::Left, element)?,
        (End::Left, Some(left), _) | (End::Right, _, Some(left)) => insert_after(list, left, element)?,
    }
    Ok(Tree::count(list.length))
}

/// Inserts `element` directly after the position `base`.
///
/// If no position is free there, the following elements are spread out evenly. Their number doubles until their new
/// distance is at least that number, so moving many elements makes room for many further insertions.
fn insert_after(list: &mut Collection<'_>, base: u64, element: Bytes) -> Result<(), Failure> {
    let mut following = all();
    let mut moved = 0;
    following.pass(&part_at(base), Direction::Forward);
    loop {
        let mut rows = list.take(&following, Direction::Forward, moved + 1)?;
        let step = match rows.get(moved) {
            Some((fixed, _)) => position_of(fixed).saturating_sub(base) / (moved as u64 + 2),
            None => GAP,
        };
        if step >= (moved as u64).clamp(1, GAP / 2) {
            rows.truncate(moved);
            let position = base.saturating_add(step);
            renumber(list, rows, position, step)?;
            return add(list, position, element);
        }
        moved = MOVED_MIN.max(2 * moved);
    }
}

fn remove(list: &mut Collection<'_>, from: End, count: u64, element: &[u8]) -> Result<Tree, Failure> {
    let mut rows = Vec::new();
    if count > 0 {
        list.search(&all(), from.inwards(), |part, value| {
            if value == element {
                rows.push((Bytes::copy_from_slice(part), value.clone()));
            }
            continue_if((rows.len() as u64) < count)
        })?;
    }
    discard(list, &rows);
    Ok(Tree::count(rows.len()))
}

fn find(list: &Collection<'_>, search: &Search<'_>) -> Result<Tree, Failure> {
    let mut indexes = Vec::new();
    let mut matches = 0;
    let mut walked = 0;
    if search.compared_max > 0 {
        list.search(&all(), search.from.inwards(), |_, value| {
            walked += 1;
            if value == search.element.0 {
                matches += 1;
                if matches > search.skipped {
                    indexes.push(Tree::count(match search.from {
                        End::Left => walked - 1,
                        End::Right => list.length.saturating_sub(walked),
                    }));
                }
            }
            continue_if(
                walked < search.compared_max && (indexes.len() as u64) < search.count.unwrap_or(1).max(1),
            )
        })?;
    }
    Ok(match search.count {
        Some(_) => Tree::Array(indexes),
        None => indexes.pop().unwrap_or(Tree::Nil),
    })
}
