//! The scores of a sorted set, and the parts that keep its members in order.
//!
//! Such a part consists of the family 1, eight bytes that sort as the scores do, and the name in the form of
//! `named::part_with`. Members with equal scores are therefore stored in the order of the first 256 bytes of their
//! names, and `runs.rs` orders them by the rest. A score of -0 is stored as 0, as Redis stores it in a small sorted set.

use super::runs::{self, PREFIX_BYTES};
use crate::answer::Failure;
use crate::collection::{Collection, Interval, named};
use crate::keyspace::row_key::{RowKey, join};
use crate::keyspace::state::Direction;
use crate::limits::LEAF_MEMBERS;
use crate::types::ranks::Row;
use crate::types::ranks::index::{self, Index};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// The family of the ordered parts.
pub(in crate::types) const FAMILY: u8 = 1;
const SIGN: u64 = 1 << 63;

/// A member's name with its score.
pub(super) type ScoredMember = (Bytes, f64);

/// A floating-point argument of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Score([u8; 8]);

impl Score {
    /// Returns the number, or 0 if it is NaN.
    pub(in crate::types) fn get(self) -> f64 {
        nan_as_zero(f64::from_be_bytes(self.0))
    }
}

impl From<f64> for Score {
    fn from(number: f64) -> Score {
        Score(number.to_be_bytes())
    }
}

/// Parses a decimal number as Redis parses a bound of scores or a weight of SORT. It ignores leading white space, and
/// takes an empty text as 0. Returns `None` for NaN and for any other text.
pub fn parse_lenient(text: &[u8]) -> Option<f64> {
    if text.is_empty() {
        return Some(0.0);
    }
    str::from_utf8(text.trim_ascii_start())
        .ok()?
        .parse()
        .ok()
        .filter(|number: &f64| !number.is_nan())
}

/// Returns `number`, or 0 if it is NaN.
pub(super) fn nan_as_zero(number: f64) -> f64 {
    if number.is_nan() { 0.0 } else { number }
}

/// Returns an integer that sorts as `score` does. Both zeros have the same one.
pub(in crate::types) fn sortable(score: f64) -> u64 {
    if score < 0.0 {
        !score.to_bits()
    } else {
        score.to_bits() | SIGN
    }
}

/// Returns the score whose sortable form begins `bytes`, which are a value of family 0 or the rest of an ordered part.
pub(in crate::types) fn score_in(bytes: &[u8]) -> f64 {
    let sortable = bytes
        .first_chunk()
        .map_or(SIGN, |bytes| u64::from_be_bytes(*bytes));
    nan_as_zero(f64::from_bits(if sortable < SIGN {
        !sortable
    } else {
        sortable ^ SIGN
    }))
}

/// Returns the beginning of the ordered parts whose score has this sortable form.
pub(in crate::types) fn prefix(sortable: u64) -> Vec<u8> {
    [&[FAMILY], &sortable.to_be_bytes()[..]].concat()
}

/// Returns the ordered part of a member.
pub(super) fn part_of(score: f64, name: &[u8]) -> RowKey {
    named::part_with(&join(&[FAMILY], &sortable(score).to_be_bytes()), name)
}

/// Returns the member that an ordered part describes.
pub(in crate::types) fn scored(row: Row) -> ScoredMember {
    let score = score_in(row.0.get(1..).unwrap_or_default());
    (named::member_of(PREFIX_BYTES, row).0, score)
}

/// Returns the interval of all ordered parts.
pub(super) fn all() -> Interval {
    Interval::prefixed(&[FAMILY])
}

/// Sorts `members` by their scores, and then by their names.
pub(super) fn sort(members: &mut [ScoredMember]) {
    members.sort_unstable_by(|a, b| (sortable(a.1), &a.0).cmp(&(sortable(b.1), &b.0)));
}

/// Returns the score of the member `name`.
pub(in crate::types) fn score(set: &Collection<'_>, name: &[u8]) -> Result<Option<f64>, Failure> {
    Ok(set.get_named(name)?.map(|value| score_in(&value)))
}

/// Adds the member `name`, or changes its score.
pub(in crate::types) fn put(set: &mut Collection<'_>, name: &[u8], score: f64) -> Result<(), Failure> {
    if let Some(old) = set.put_named(name, &sortable(score).to_be_bytes())? {
        remove_part(set, &part_of(score_in(&old), name), &named::value_with(name, &[]));
    }
    let part = part_of(score, name);
    index::note(set, &part, 1);
    set.put(&part, named::value_with(name, &[])).map(drop)
}

fn remove_part(set: &mut Collection<'_>, part: &[u8], value: &Bytes) {
    index::note(set, part, -1);
    set.remove_seen(part, value);
}

/// Removes the member `name`, if it exists.
pub(super) fn remove(set: &mut Collection<'_>, name: &[u8]) -> Result<(), Failure> {
    if let Some(old) = set.remove_named(name)? {
        remove_part(set, &part_of(score_in(&old), name), &named::value_with(name, &[]));
    }
    Ok(())
}

/// Removes the member whose ordered part a scan has returned, and returns that member.
pub(super) fn remove_row(set: &mut Collection<'_>, row: Row) -> Result<ScoredMember, Failure> {
    let member = scored(row.clone());
    // The name goes first, because in a hidden interval it counts only while its ordered part exists.
    set.remove_named(&member.0)?;
    remove_part(set, &row.0, &row.1);
    Ok(member)
}

/// Removes and returns the first `count` members in `direction`.
pub(super) fn pop(
    set: &mut Collection<'_>,
    direction: Direction,
    count: u64,
) -> Result<Vec<ScoredMember>, Failure> {
    runs::sort(set, set.page(all(), direction, 0, count)?, direction)?
        .into_iter()
        .map(|row| remove_row(set, row))
        .collect()
}

/// Returns the number of members that precede `name` in `direction`, or `None` if it is not a member.
pub(super) fn rank(set: &Collection<'_>, name: &[u8], direction: Direction) -> Result<Option<u64>, Failure> {
    let Some(score) = score(set, name)? else {
        return Ok(None);
    };
    let part = part_of(score, name).into_vec();
    let (end, lower_in_run) = match runs::around(set, &part) {
        Some(run) => (run.start.clone(), runs::count(set, &run, |other| other < name)?),
        None => (part, 0),
    };
    let lower = count(set, Interval { end, ..all() })? + lower_in_run;
    Ok(Some(match direction {
        Direction::Forward => lower,
        Direction::Backward => set.length.saturating_sub(lower + 1),
    }))
}

/// Returns the number of ordered parts in `interval`.
pub(super) fn count(set: &Collection<'_>, interval: Interval) -> Result<u64, Failure> {
    match Index::of(set) {
        Some(index) => Ok(index
            .rank(set, &interval.end)?
            .saturating_sub(index.rank(set, &interval.start)?)),
        None => set.count(interval),
    }
}

/// Returns the ordered parts that have the given `ranks` when they are counted in `direction`, in that order.
pub(super) fn at_ranks(
    set: &Collection<'_>,
    ranks: Range<u64>,
    direction: Direction,
) -> Result<Vec<Row>, Failure> {
    runs::sort(set, set.at_ranks(FAMILY, ranks, direction)?, direction)
}

/// Returns up to `count` ordered parts of `interval` in `direction`, after skipping `offset` parts.
pub(super) fn page(
    set: &Collection<'_>,
    interval: Interval,
    direction: Direction,
    offset: u64,
    count: u64,
) -> Result<Vec<Row>, Failure> {
    let Some(index) = Index::of(set).filter(|_| offset > LEAF_MEMBERS) else {
        return runs::sort(set, set.page(interval, direction, offset, count)?, direction);
    };
    let low = index.rank(set, &interval.start)?;
    let high = index.rank(set, &interval.end)?;
    let (start, end) = match direction {
        Direction::Forward => (low, high),
        Direction::Backward => (set.length.saturating_sub(high), set.length.saturating_sub(low)),
    };
    let start = start.saturating_add(offset).min(end);
    at_ranks(set, start..start.saturating_add(count).min(end), direction)
}

/// Returns the names of the members that have the given `ranks` when they are counted in `direction`.
pub(in crate::types) fn names_at_ranks(
    set: &Collection<'_>,
    ranks: Range<u64>,
    direction: Direction,
) -> Result<Vec<Bytes>, Failure> {
    Ok(at_ranks(set, ranks, direction)?
        .into_iter()
        .map(|row| scored(row).0)
        .collect())
}
