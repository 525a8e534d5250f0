//! Selects consecutive members of a sorted set by their ranks, their scores or their names.

use super::order::{self, FAMILY, Score};
use super::runs;
use crate::answer::Failure;
use crate::collection::{Collection, Interval};
use crate::encoding::Slice;
use crate::keyspace::state::Direction;
use crate::limits::LEAF_MEMBERS;
use crate::types::ranks::{Row, ranks_between};
use serde::{Deserialize, Serialize};

/// One end of a window of scores.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScoreBound {
    /// The score at which the window ends.
    pub score: Score,
    /// Whether members with exactly that score lie outside the window.
    pub is_exclusive: bool,
}

/// One end of a window of names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NameBound<'a> {
    /// A bound below all names.
    Lowest,
    /// A bound above all names.
    Highest,
    /// A bound directly below a name.
    Below(#[serde(borrow)] Slice<'a>),
    /// A bound directly above a name.
    Above(Slice<'a>),
}

/// Consecutive members, which lie between a lower and an upper bound.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Window<'a> {
    /// The members between two inclusive ranks. A negative rank counts from the end.
    Ranks(i64, i64),
    /// The members between two scores.
    Scores(ScoreBound, ScoreBound),
    /// The members between two names. It is meant for sets whose order of scores agrees with that of the names.
    Names(#[serde(borrow)] NameBound<'a>, NameBound<'a>),
}

/// The members that a command such as ZRANGE selects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Selection<'a> {
    /// The window in which the members lie.
    #[serde(borrow)]
    pub window: Window<'a>,
    /// The order in which members are counted and returned.
    pub direction: Direction,
    /// The number of members to skip. A window of ranks ignores it.
    pub offset: u64,
    /// The maximum number of members. A window of ranks ignores it.
    pub count: u64,
}

impl<'a> Selection<'a> {
    /// Returns the selection of all members of `window`, in ascending order.
    pub(in crate::types) fn of(window: Window<'a>) -> Selection<'a> {
        Selection {
            window,
            direction: Direction::Forward,
            offset: 0,
            count: u64::MAX,
        }
    }

    /// Returns `true` if many members may have to be skipped to reach the selected ones.
    pub(super) fn skips_many(&self) -> bool {
        LEAF_MEMBERS
            < match self.window {
                Window::Ranks(start, stop) => start.unsigned_abs().min(stop.unsigned_abs()),
                _ => self.offset,
            }
    }

    /// Returns the ordered parts of the selected members.
    pub(super) fn rows(&self, set: &Collection<'_>) -> Result<Vec<Row>, Failure> {
        let interval = match self.window {
            Window::Ranks(start, stop) => {
                return order::at_ranks(set, ranks_between(start, stop, set.length), self.direction);
            }
            _ => self.window.interval(set)?,
        };
        order::page(set, interval, self.direction, self.offset, self.count)
    }
}

impl Window<'_> {
    /// Returns the number of members in the window.
    pub(super) fn count(&self, set: &Collection<'_>) -> Result<u64, Failure> {
        match *self {
            Window::Ranks(start, stop) => {
                let ranks = ranks_between(start, stop, set.length);
                Ok(ranks.end - ranks.start)
            }
            _ => order::count(set, self.interval(set)?),
        }
    }

    /// Returns the interval of the window's ordered parts. Without an index, it may walk through half of the
    /// set. If it cuts a run, its parts there only have the ranks of the window's members (`runs.rs`).
    pub(super) fn interval(&self, set: &Collection<'_>) -> Result<Interval, Failure> {
        let bound = |rank| set.bound_of_rank(FAMILY, rank);
        match *self {
            Window::Ranks(start, stop) => {
                let ranks = ranks_between(start, stop, set.length);
                Ok(Interval {
                    start: bound(ranks.start)?,
                    end: bound(ranks.end)?,
                })
            }
            Window::Scores(min, max) => Ok(between_scores(min, max)),
            Window::Names(min, max) => between_names(set, min, max),
        }
    }

    /// Returns `true` if the extent of the set shows that all its members lie in the window.
    pub(super) fn covers(&self, set: &Collection<'_>) -> Result<bool, Failure> {
        let interval = match *self {
            Window::Ranks(..) => return Ok(self.count(set)? == set.length),
            _ => self.interval(set)?,
        };
        Ok(set
            .extent(FAMILY)
            .is_some_and(|(low, high)| interval.start[..] <= low[..] && high[..] < interval.end[..]))
    }
}

fn between_scores(min: ScoreBound, max: ScoreBound) -> Interval {
    Interval {
        start: order::prefix(order::sortable(min.score.get()) + u64::from(min.is_exclusive)),
        end: order::prefix(order::sortable(max.score.get()) + u64::from(!max.is_exclusive)),
    }
}

impl NameBound<'_> {
    /// Returns the least ordered part above the bound, if all members have this `score`.
    fn part(self, score: f64) -> Vec<u8> {
        match self {
            NameBound::Lowest => order::prefix(order::sortable(score)),
            NameBound::Highest => order::prefix(order::sortable(score) + 1),
            NameBound::Below(name) => order::part_of(score, name.0).into_vec(),
            NameBound::Above(name) => Interval::after(&order::part_of(score, name.0)),
        }
    }

    /// Returns `true` if the member `name` lies below the bound.
    fn exceeds(self, name: &[u8]) -> bool {
        match self {
            NameBound::Lowest => false,
            NameBound::Highest => true,
            NameBound::Below(bound) => name < bound.0,
            NameBound::Above(bound) => name <= bound.0,
        }
    }

    /// Returns the stored position that has the rank of the bound, given a `part` in the same run or at that position.
    fn position(self, set: &Collection<'_>, part: Vec<u8>) -> Result<Vec<u8>, Failure> {
        match runs::around(set, &part) {
            Some(run) => runs::bound(set, &run, |name| self.exceeds(name)),
            None => Ok(part),
        }
    }

    /// Returns the first ordered part whose name lies above the bound, or a part above all others. It compares the
    /// members one by one.
    fn search(self, set: &Collection<'_>) -> Result<Vec<u8>, Failure> {
        if self != NameBound::Highest {
            // A long name is hashed, so do that only once.
            let name = self.part(0.0).split_off(runs::PREFIX_BYTES);
            for row in set.iter(order::all(), Direction::Forward) {
                let row = row?;
                let part = row.0.to_vec();
                let (member, score) = order::scored(row);
                let is_above = if set.orders_whole_names {
                    !self.exceeds(&member)
                } else {
                    part >= [&order::prefix(order::sortable(score))[..], &name].concat()
                };
                if is_above {
                    return self.position(set, part);
                }
            }
        }
        Ok(order::prefix(u64::MAX))
    }
}

fn between_names(set: &Collection<'_>, min: NameBound<'_>, max: NameBound<'_>) -> Result<Interval, Failure> {
    let outermost = |direction| {
        set.first(&order::all(), direction)
            .map(|row| row.map_or(0.0, |row| order::scored(row).1))
    };
    let score = outermost(Direction::Forward)?;
    let (start, end) = if score == outermost(Direction::Backward)? {
        (
            min.position(set, min.part(score))?,
            max.position(set, max.part(score))?,
        )
    } else {
        (min.search(set)?, max.search(set)?)
    };
    Ok(Interval { start, end })
}
