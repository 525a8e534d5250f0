//! Counts the keys of a database, for DBSIZE and INFO.
//!
//! A range knows how many keys it holds, but not in which databases they are. If only a part of a range
//! belongs to the database, the gateway has the range count the keys of that part. If they are many, and the
//! rest of the range has few, it subtracts the rest from the range's total instead. So DBSIZE stays cheap
//! unless two large databases share a range. The rest is counted before and after the total is read, because an
//! import may be filling it.

use super::part::{NextAction, Part, count_part, weigh_part};
use crate::database::{Database, piece_of};
use crate::protocol::reply::Reply;
use crate::slots::SlotSet;
use bytes::Bytes;
use flotilla_kv::{Answer, Failure};
use flotilla_service::RangeRoute;
use std::slice;

/// The number of keys up to which a database's part of a range is always counted directly. A subtraction
/// takes several requests, so a key that another database gains and loses meanwhile can make it wrong.
const DIRECT_KEYS_MAX: u32 = 1024;

/// The state of a count of one database's keys in one range.
pub(crate) struct Tally {
    range: RangeRoute,
    /// The parts of the range that belong to the database and are not counted yet.
    own: Vec<RangeRoute>,
    /// The parts of the range that belong to other databases.
    others: Vec<RangeRoute>,
    stage: Stage,
    /// The number of the database's keys that are counted so far.
    pub(crate) keys: u64,
    /// The number of other databases' keys that are counted so far.
    other_keys: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// Counts the first keys of the database, which may be all.
    First,
    /// Counts the first keys in this part of the other databases, which may be all.
    Others(usize),
    /// Reads the range's number of keys.
    Total,
    /// Counts the part of the other databases at `index` again. They should still have `other_keys` keys, of
    /// which the earlier parts have `counted`.
    Recount { index: usize, counted: u64, total: u64 },
    /// Counts the remaining keys of the database page by page.
    Pages,
}

/// Returns the number at index `at` of the answer to a `Weigh` or `Expiring` query.
pub(crate) fn number_at(values: &[Option<Bytes>], at: usize) -> u64 {
    let bytes = values.get(at).and_then(|value| value.as_deref()?.try_into().ok());
    bytes.map_or(0, u64::from_le_bytes)
}

impl Tally {
    /// Returns the state of a new count, or `None` if no part of `range` belongs to `database`.
    pub(crate) fn new(range: &RangeRoute, database: Database) -> Option<Tally> {
        let own = database.pieces(slice::from_ref(range));
        let mut others = Vec::new();
        let mut start = Some(&range.start);
        for piece in &own {
            others.extend(start.and_then(|start| piece_of(range, start, Some(&piece.start))));
            start = piece.end.as_ref();
        }
        others.extend(start.and_then(|start| piece_of(range, start, None)));
        (!own.is_empty()).then(|| Tally {
            range: range.clone(),
            stage: if others.is_empty() {
                Stage::Total
            } else {
                Stage::First
            },
            own,
            others,
            keys: 0,
            other_keys: 0,
        })
    }

    /// Returns the next request of an incomplete count.
    pub(crate) fn part(&self) -> Part {
        match self.stage {
            Stage::First => weigh_part(&self.own[0], DIRECT_KEYS_MAX),
            Stage::Others(index) | Stage::Recount { index, .. } => weigh_part(&self.others[index], u32::MAX),
            Stage::Total => count_part(&self.range),
            Stage::Pages => weigh_part(&self.own[0], u32::MAX),
        }
    }

    /// Handles the answer to the latest request, and returns the next request, if any.
    pub(crate) fn take(&mut self, answer: Answer) -> NextAction {
        self.stage = match answer {
            Answer::Integer(total) if self.others.is_empty() => {
                self.keys = total.cast_unsigned();
                return NextAction::Done;
            }
            Answer::Integer(total) => Stage::Recount {
                index: 0,
                counted: 0,
                total: total.cast_unsigned(),
            },
            Answer::Values(weight) => {
                match self.add_page(number_at(&weight, 0), weight.get(2).cloned().flatten()) {
                    Some(stage) => stage,
                    None => return NextAction::Done,
                }
            }
            other => unreachable!("{other:?}"),
        };
        NextAction::More(self.part())
    }

    /// Records a page with so many `keys`, whose part continues at `next`. Returns the next stage, or `None` if
    /// the count is complete.
    fn add_page(&mut self, keys: u64, next: Option<Bytes>) -> Option<Stage> {
        let is_last = |index: usize| index + 1 == self.others.len();
        match self.stage {
            Stage::Others(_) | Stage::Recount { .. } if next.is_some() => Some(Stage::Pages),
            Stage::Others(index) => {
                let stage = if is_last(index) {
                    Stage::Total
                } else {
                    Stage::Others(index + 1)
                };
                self.other_keys += keys;
                Some(stage)
            }
            Stage::Recount {
                index,
                counted,
                total,
            } if !is_last(index) => Some(Stage::Recount {
                index: index + 1,
                counted: counted + keys,
                total,
            }),
            Stage::Recount { counted, .. } if counted + keys != self.other_keys => Some(Stage::Pages),
            Stage::Recount { total, .. } => {
                self.keys = self.keys.max(total.saturating_sub(self.other_keys));
                None
            }
            Stage::First | Stage::Total | Stage::Pages => {
                self.keys += keys;
                let Some(next) = next else {
                    self.own.remove(0);
                    return (!self.own.is_empty()).then_some(self.stage);
                };
                self.own[0].start = next;
                Some(if self.stage == Stage::First {
                    Stage::Others(0)
                } else {
                    Stage::Pages
                })
            }
        }
    }

    /// Returns a fallback request after the latest one failed with `failure`, or `None` if there is no
    /// fallback.
    pub(crate) fn instead(&mut self, failure: Failure) -> Option<Part> {
        // After a split, the range does not know its number of keys yet, so count them page by page.
        (failure == Failure::AnswerTooLong).then(|| {
            self.stage = Stage::Pages;
            self.part()
        })
    }
}

/// The state of one DBSIZE command.
pub(crate) struct Count {
    /// The count in each range, indexed by the number of its request (`Part`).
    tallies: Vec<Tally>,
    /// The slots for which the reply stands. It is their share of all keys, because an exact count would have to
    /// read every key.
    slots: SlotSet,
}

impl Count {
    /// Returns the state of a new DBSIZE command, and the first request to each range of `database`.
    pub(crate) fn new(database: Database, slots: SlotSet, ranges: &[RangeRoute]) -> (Count, Vec<Part>) {
        let tallies: Vec<Tally> = ranges
            .iter()
            .filter_map(|range| Tally::new(range, database))
            .collect();
        let parts = tallies.iter().map(Tally::part).collect();
        (Count { tallies, slots }, parts)
    }

    pub(crate) fn take(&mut self, part: usize, answer: Answer) -> NextAction {
        self.tallies[part].take(answer)
    }

    /// Returns a fallback request after the request with index `part` failed with `failure`, or `None` if
    /// there is no fallback.
    pub(crate) fn instead(&mut self, part: usize, failure: Failure) -> Option<Part> {
        self.tallies[part].instead(failure)
    }

    pub(crate) fn write(&self, reply: &mut Reply<'_>) {
        let keys: u64 = self.tallies.iter().map(|tally| tally.keys).sum();
        reply.integer(self.slots.share_of(keys).cast_signed());
    }
}
