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
use crate::keyspace::long_value::LongValue;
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
                    push(&mut list, *end, element.0)?;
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
            Self::Get(index) => match at_index(&list, *index)? {
                Some((part, stored)) => list.whole_value(&part, stored)?.into(),
                None => Tree::Nil,
            },
            Self::Set(index, element) => {
                let (part, stored) = at_index(&list, *index)?.ok_or("ERR index out of range")?;
                list.release_value(&part, &stored)?;
                Element::new(&mut list, element.0)?.put(&mut list, &part)?;
                Tree::Done
            }
            Self::Range(start, stop) => {
                let ranks = ranks_between(*start, *stop, list.length);
                array(values(&list, list.at_ranks(FAMILY, ranks, Direction::Forward)?)?)
            }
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

/// An element that is about to get a position.
enum Element {
    Whole(Bytes),
    /// The list already has the pieces of the element (`collection/long_values.rs`).
    Long(LongValue),
}

impl Element {
    fn new(list: &mut Collection<'_>, value: &[u8]) -> Result<Element, Failure> {
        let long = list.divide_value(value)?;
        Ok(long.map_or_else(|| Element::Whole(Bytes::copy_from_slice(value)), Element::Long))
    }

    fn put(self, list: &mut Collection<'_>, part: &[u8]) -> Result<(), Failure> {
        let stored = match self {
            Element::Whole(value) => value,
            Element::Long(long) => {
                list.attach_value(part, long);
                Bytes::new()
            }
        };
        list.put(part, stored).map(drop)
    }
}

/// Returns the values of the elements in `rows`.
pub(super) fn values(list: &Collection<'_>, rows: Vec<Row>) -> Result<Vec<Bytes>, Failure> {
    let mut values = Vec::with_capacity(rows.len());
    for (part, stored) in rows {
        values.push(list.whole_value(&part, stored)?);
    }
    Ok(values)
}

fn array(values: Vec<Bytes>) -> Tree {
    Tree::Array(values.into_iter().map(Tree::Bulk).collect())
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

/// Adds an element with this `value` at `end`.
pub(super) fn push(list: &mut Collection<'_>, end: End, value: &[u8]) -> Result<(), Failure> {
    if position_beyond(list, end).abs_diff(MIDDLE) > DRIFT_MAX {
        let rows = list.take(&all(), Direction::Forward, usize::MAX)?;
        renumber(list, rows, MIDDLE, GAP)?;
        // The scan shrinks the extent to the new positions.
        list.first(&all(), end.inwards())?;
    }
    let element = Element::new(list, value)?;
    add(list, position_beyond(list, end), element)
}

fn add(list: &mut Collection<'_>, position: u64, element: Element) -> Result<(), Failure> {
    let part = part_at(position);
    element.put(list, &part)?;
    index::note(list, &part, 1);
    list.length += 1;
    Ok(())
}

/// Moves `rows` to the positions that follow `base` at distances of `step`.
fn renumber(list: &mut Collection<'_>, rows: Vec<Row>, base: u64, step: u64) -> Result<(), Failure> {
    let detach = |(part, stored): &Row| {
        let long = list.detach_value(part, stored);
        long.map_or_else(|| Element::Whole(stored.clone()), Element::Long)
    };
    let elements: Vec<_> = rows.iter().map(detach).collect();
    discard(list, &rows)?;
    let mut position = base;
    for element in elements {
        position = position.saturating_add(step);
        add(list, position, element)?;
    }
    Ok(())
}

fn discard(list: &mut Collection<'_>, rows: &[Row]) -> Result<(), Failure> {
    for (part, stored) in rows {
        list.remove_seen(part, stored);
        list.release_value(part, stored)?;
        index::note(list, part, -1);
    }
    list.length = list.length.saturating_sub(rows.len() as u64);
    Ok(())
}

fn pop(list: &mut Collection<'_>, end: End, count: u64) -> Result<Vec<Bytes>, Failure> {
    let rows = list.page(all(), end.inwards(), 0, count)?;
    let mut values = Vec::with_capacity(rows.len());
    for row in rows {
        values.push(list.whole_value(&row.0, row.1.clone())?);
        discard(list, &[row])?;
    }
    Ok(values)
}

/// Removes the elements whose indexes are not among `kept`.
fn trim(list: &mut Collection<'_>, kept: Range<u64>) -> Result<(), Failure> {
    for (end, count) in [(End::Left, kept.start), (End::Right, list.length - kept.end)] {
        if !list.should_hide(count) {
            let rows = list.page(all(), end.inwards(), 0, count)?;
            discard(list, &rows)?;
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
        None => Tree::optional(pop(list, end, 1)?.pop()),
        Some(_) if !list.exists() => Tree::NilArray,
        Some(count) => array(pop(list, end, count)?),
    })
}

fn move_element(context: &Context<'_>, source: &mut Collection<'_>, from: End, to: End) -> Outcome {
    let Some(element) = pop(source, from, 1)?.pop() else {
        return Ok(Tree::Nil);
    };
    if context.key(0)? == context.key(1)? {
        push(source, to, &element)?;
    } else {
        let mut destination = context.open(context.key(1)?, Kind::List)?;
        push(&mut destination, to, &element)?;
        save(context, destination)?;
    }
    Ok(element.into())
}

/// Visits the rows of the elements from one end on, until `visit` breaks. That function also gets whether the element equals
/// `wanted`.
fn compare(
    list: &Collection<'_>,
    from: End,
    wanted: &[u8],
    mut visit: impl FnMut(&[u8], &Bytes, bool) -> ControlFlow<()>,
) -> Result<(), Failure> {
    // A scan cannot read other rows, so the long values are compared first.
    let long = list.compare_long_values(wanted)?;
    list.search(&all(), from.inwards(), |part, stored| {
        visit(
            part,
            stored,
            long.get(part).copied().unwrap_or_else(|| stored == wanted),
        )
    })
}

fn insert(list: &mut Collection<'_>, side: End, pivot: &[u8], element: &[u8]) -> Result<Tree, Failure> {
    let mut previous = None;
    let mut found = None;
    compare(list, End::Left, pivot, |part, _, is_equal| {
        if is_equal {
            found = Some(position_of(part));
            return ControlFlow::Break(());
        }
        previous = Some(position_of(part));
        ControlFlow::Continue(())
    })?;
    match (side, previous, found) {
        (_, _, None) => return Ok(Tree::Integer(-1)),
        (End::Left, None, _) => push(list, End::Left, element)?,
        (End::Left, Some(left), _) | (End::Right, _, Some(left)) => insert_after(list, left, element)?,
    }
    Ok(Tree::count(list.length))
}

/// Inserts an element with this `value` directly after the position `base`.
///
/// If no position is free there, the following elements are spread out evenly. Their number doubles until their new
/// distance is at least that number, so moving many elements makes room for many further insertions.
fn insert_after(list: &mut Collection<'_>, base: u64, value: &[u8]) -> Result<(), Failure> {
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
            let element = Element::new(list, value)?;
            return add(list, position, element);
        }
        moved = MOVED_MIN.max(2 * moved);
    }
}

fn remove(list: &mut Collection<'_>, from: End, count: u64, element: &[u8]) -> Result<Tree, Failure> {
    let mut rows = Vec::new();
    if count > 0 {
        compare(list, from, element, |part, stored, is_equal| {
            if is_equal {
                rows.push((Bytes::copy_from_slice(part), stored.clone()));
            }
            continue_if((rows.len() as u64) < count)
        })?;
    }
    discard(list, &rows)?;
    Ok(Tree::count(rows.len()))
}

fn find(list: &Collection<'_>, search: &Search<'_>) -> Result<Tree, Failure> {
    let mut indexes = Vec::new();
    let mut matches = 0;
    let mut walked = 0;
    if search.compared_max > 0 {
        compare(list, search.from, search.element.0, |_, _, is_equal| {
            walked += 1;
            if is_equal {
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
