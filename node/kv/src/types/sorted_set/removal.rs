//! Removes a window of any size from a sorted set.

use super::order::{self, score_in};
use super::runs;
use super::selection::{Selection, Window};
use crate::answer::Failure;
use crate::collection::{Collection, Context, Outcome};
use crate::keyspace::head::Kind;
use crate::keyspace::state::Direction;
use crate::limits::{HIDDEN_ELEMENTS_MIN, REWRITTEN_BYTES_MAX};
use crate::tree::Tree;
use crate::types::ranks::Row;
use crate::types::ranks::index::{self, Index};

/// Removes the members in `window`, and answers with their number.
pub(super) fn remove_range<'c>(
    context: &Context<'c>,
    mut set: Collection<'c>,
    window: &Window<'_>,
) -> Outcome {
    let before = set.length;
    if set.exists() && window.covers(&set)? {
        set = context.create(context.key(0)?, Kind::SortedSet);
    } else if !hide(&mut set, window)? {
        for row in Selection::of(window.clone()).rows(&set)? {
            order::remove_row(&mut set, row)?;
        }
    } else if set.length < HIDDEN_ELEMENTS_MIN && before - set.length >= HIDDEN_ELEMENTS_MIN {
        rewrite(&mut set)?;
    }
    let removed = before - set.length;
    index::update(&mut set)?;
    context.save(set);
    Ok(Tree::count(removed))
}

/// Hides the members in `window`. Changes nothing and returns `false` if they are too few for that.
fn hide(set: &mut Collection<'_>, window: &Window<'_>) -> Result<bool, Failure> {
    if !set.should_hide(set.length) {
        return Ok(false);
    }
    let count = if matches!(window, Window::Ranks(..)) || Index::of(set).is_some() {
        window.count(set)?
    } else {
        set.count_far(&window.interval(set)?, u64::MAX)
    };
    if !set.should_hide(count) {
        return Ok(false);
    }
    let mut interval = window.interval(set)?;
    // Some members of a run are no interval of its stored parts, so they are removed one by one.
    let scattered = runs::split_off(set, &mut interval)?;
    let count = count.saturating_sub(scattered.len() as u64);
    if count > 0 {
        index::note_hidden(set, &interval.start, count)?;
        set.hide(&interval, count)?;
    }
    for row in scattered {
        order::remove_row(set, row)?;
    }
    Ok(true)
}

/// Replaces the set with a copy of its members if they are small. A scan by names would otherwise have to
/// search for them among the hidden ones.
fn rewrite(set: &mut Collection<'_>) -> Result<(), Failure> {
    let mut copy = set.successor();
    let mut bytes = 0;
    for row in set.iter(order::all(), Direction::Forward) {
        let (name, score) = order::scored(row?);
        bytes += set.row_prefix().len() + name.len();
        if bytes > REWRITTEN_BYTES_MAX {
            return Ok(());
        }
        order::put(&mut copy, &name, score)?;
    }
    *set = copy;
    Ok(())
}

/// Deletes the names of the members whose hidden `rows` were reaped, unless they were added again with other
/// scores.
pub(in crate::types) fn reap_names(set: &mut Collection<'_>, rows: Vec<Row>) {
    for (name, score) in rows.into_iter().map(order::scored) {
        set.reap_named(&name, |value| score_in(value) == score);
    }
}
