//! Uses an array as a ring, whose newest element precedes the cursor.
//!
//! An array does not store the size of its ring. The span stands for it, so a command with another size first moves
//! the newest elements to the start.

use super::{Indexes, cursor_in, index_of, positions, put, set_cursor, span};
use crate::answer::Failure;
use crate::collection::{Collection, Context, Outcome, Stop};
use crate::encoding::Slice;
use crate::keyspace::state::Direction;
use crate::tree::Tree;
use bytes::Bytes;

/// Writes `values` into a ring of `size` indexes, and returns the index of the last one.
pub(super) fn insert(array: &mut Collection<'_>, size: u64, values: &[Slice<'_>]) -> Result<u64, Stop> {
    if size == 0 {
        return Err(Failure::Undecodable.into());
    }
    let span = span(array)?;
    let has_wrapped = (1..span).contains(&cursor_in(array.meta()));
    if size < span || (size > span && has_wrapped) {
        resize(array, span, size)?;
    }
    let mut cursor = cursor_in(array.meta());
    let mut last = 0;
    for value in values {
        last = cursor % size;
        put(array, last, Bytes::copy_from_slice(value.0))?;
        cursor = last + 1;
    }
    set_cursor(array, cursor);
    Ok(last)
}

/// Keeps up to `size` of the newest elements of a ring with this `span`, and moves them to the start, oldest first. An
/// unused index ends those elements.
fn resize(array: &mut Collection<'_>, span: u64, size: u64) -> Result<(), Stop> {
    let newest = newest_index(array, span) % span;
    let before_wrap = array.iter(Indexes(0, newest).interval(), Direction::Backward);
    let after_wrap = array.iter(Indexes(newest, span).interval(), Direction::Backward);
    let expected = (0..=newest).rev().chain((newest + 1..span).rev());
    let mut kept = Vec::new();
    for (index, row) in expected.zip(before_wrap.chain(after_wrap)) {
        let (part, value) = row?;
        if index_of(&part) != index || kept.len() as u64 == size {
            break;
        }
        kept.push(value);
    }
    *array = array.successor();
    set_cursor(array, kept.len() as u64);
    (0..)
        .zip(kept.into_iter().rev())
        .try_for_each(|(index, value)| put(array, index, value))
}

/// Returns the index before the cursor, or the highest index if the cursor is 0.
fn newest_index(array: &Collection<'_>, span: u64) -> u64 {
    let cursor = cursor_in(array.meta());
    if cursor == 0 { span } else { cursor }.saturating_sub(1)
}

/// Answers with the elements at up to `count` indexes before the cursor.
pub(super) fn latest(
    context: &Context<'_>,
    array: &Collection<'_>,
    count: u64,
    direction: Direction,
) -> Outcome {
    let span = span(array)?;
    let count = count.min(array.length).min(span);
    if count == 0 {
        return Ok(Tree::Array(Vec::new()));
    }
    let newest = newest_index(array, span);
    let mut found = positions(context, array, Indexes(newest, newest.saturating_sub(count - 1)))?;
    if let wrapped @ 1.. = count - found.len() as u64 {
        found.extend(positions(context, array, Indexes(span - 1, span - wrapped))?);
    }
    if direction == Direction::Forward {
        found.reverse();
    }
    Ok(Tree::Array(found))
}
