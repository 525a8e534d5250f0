//! What a split or a merge does to the rows that a group keeps for itself. User keys stay where they are; which of them are whose is decided
//! elsewhere.
//!
//! The child goes on with its parent's clock and versions: no key comes back to life, and no version comes twice.
//!
//! After a split, neither group knows how many keys and bytes it has, and the child has no index of deadlines. Finding out in the
//! entry that splits would mean to look at all keys, and would stop the group for as long. So both count their keys anew, some
//! with every empty `Batch`, which the node proposes as long as there is something to do (`ranges/upkeep.rs`). Meanwhile a key exists or not as
//! always, by its own deadline. Expired keys are purged a little later, and whoever asks how many keys there are waits until all
//! are counted.

use crate::keyspace::answer_rows::answer_rows;
use crate::keyspace::applier::Applier;
use crate::keyspace::span::Span;
use crate::keyspace::state::{Counters, State, deadline_row, user_key, user_row, user_rows};
use crate::limits::COUNTED_KEYS_MAX;
use crate::record::Record;
use bytes::Bytes;
use multiraft::Stamp;
use serde::{Deserialize, Serialize};
use std::ops::{Bound, ControlFlow};

/// By so much a merge may shorten the life of a key.
const CLOCKS_APART_MS_MAX: u64 = 5000;

/// What a child begins with.
#[derive(Clone, Debug)]
pub struct Inherited(Counters);

impl Inherited {
    /// Of a group that has just lost keys to a child.
    pub fn of<S: State + ?Sized>(parent: &mut S) -> Inherited {
        let uncounted = Counters {
            keys: 0,
            bytes: 0,
            uncounted: Some(Bytes::new()),
            ..Counters::load(parent)
        };
        uncounted.save(parent);
        Inherited(Counters {
            next_expiry: u64::MAX,
            ..uncounted
        })
    }

    /// The child's first rows.
    pub fn leave<S: State + ?Sized>(&self, child: &mut S) {
        self.0.save(child);
    }
}

/// The rows that belong to the keys of a span: their own, and the answers of commands about them. Each from the first one up to
/// the second, which is not among them.
pub fn rows_of(span: Span<'_>) -> [(Bytes, Bytes); 2] {
    let (_, end) = user_rows();
    let end = match (span.end, end) {
        (Some(end), _) => user_row(end),
        (None, Bound::Excluded(end)) => Bytes::copy_from_slice(end),
        (None, _) => unreachable!("user rows have an end"),
    };
    [(user_row(span.start), end), answer_rows(span)]
}

/// Keys that `counters` does not count yet; None: more than `most`.
pub(crate) fn left_to_count<S: State + ?Sized>(
    state: &S,
    counters: &Counters,
    span: Span<'_>,
    most: usize,
) -> Option<u64> {
    let Some(from) = &counters.uncounted else {
        return Some(0);
    };
    let (start, mut keys) = (user_row(from), 0);
    let [(_, end), _] = rows_of(span); // behind it there may be rows of a neighbour that the range is about to absorb
    state.scan_heads(Bound::Included(&start), Bound::Excluded(&end), &mut |_, _, _| {
        keys += 1;
        match keys > most {
            true => ControlFlow::Break(()),
            false => ControlFlow::Continue(()),
        }
    });
    (keys <= most).then_some(keys as u64)
}

impl<S: State + ?Sized> Applier<'_, S> {
    /// A key's row is there now, with a record of so many bytes.
    pub(crate) fn count(&mut self, row: &[u8], record_bytes: usize) {
        if self.is_counted(row) {
            self.counters.keys += 1;
            self.counters.bytes += (row.len() + record_bytes) as u64;
        }
    }

    /// It is not there any more.
    pub(crate) fn uncount(&mut self, row: &[u8], record_bytes: usize) {
        if self.is_counted(row) {
            self.counters.keys -= 1;
            self.counters.bytes -= (row.len() + record_bytes) as u64;
        }
    }

    /// True if the counters include this key, if it exists.
    fn is_counted(&self, row: &[u8]) -> bool {
        let uncounted = self.counters.uncounted.as_ref();
        uncounted.is_none_or(|from| user_key(row) < Some(&from[..]))
    }

    /// Counts the next keys that a split left uncounted, and puts them into the index of deadlines.
    pub(crate) fn count_some(&mut self) {
        let Some(from) = self.counters.uncounted.take() else {
            return;
        };
        let (mut keys, mut size, mut deadlines) = (0, 0, Vec::new());
        let (mut next, start) = (None, user_row(&from));
        // Behind the range's end there may be rows of a neighbour that it is about to absorb.
        let end = self.span.end.map(user_row);
        let end = end
            .as_ref()
            .map_or(user_rows().1, |end| Bound::Excluded(&end[..]));
        self.state
            .scan_heads(Bound::Included(&start), end, &mut |row, head, length| {
                let key = user_key(row).expect("only user rows lie between the bounds");
                if keys == COUNTED_KEYS_MAX {
                    next = Some(Bytes::copy_from_slice(key));
                    return ControlFlow::Break(());
                }
                keys += 1;
                size += (row.len() + length) as u64;
                let record = Record::decode(head.clone()).expect("rows are checked when they are read");
                let deadline = record.deadline;
                deadlines.extend(deadline.map(|deadline| (deadline, deadline_row(deadline, key))));
                ControlFlow::Continue(())
            });
        self.counters.keys += keys as u64;
        self.counters.bytes += size;
        self.counters.uncounted = next;
        for (deadline, row) in deadlines {
            self.counters.next_expiry = self.counters.next_expiry.min(deadline);
            if self.state.get(&row).is_none() {
                self.state.put(row, Bytes::new());
            }
        }
    }
}

/// What a range knows besides its rows, and whoever takes its keys must know, too.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Totals {
    clock: u64,
    version: u64,
    answers_until: u64,
    /// Something in it waits for its clock.
    has_deadlines: bool,
}

impl Totals {
    /// As of now.
    pub fn of<S: State + ?Sized>(state: &S) -> Totals {
        let counters = Counters::load(state);
        Totals {
            clock: counters.clock,
            version: counters.version,
            answers_until: counters.answers_until,
            has_deadlines: counters.next_stamp_due().is_some(),
        }
    }

    /// Whether a range whose time is `stamp` may take these keys. The later clock counts for all keys then, and those that went by the
    /// other one end early by the difference. The taker may get keys with deadlines at any time, so it never takes a clock far ahead.
    pub fn agrees_with(&self, stamp: Stamp) -> bool {
        self.clock.abs_diff(stamp.0) <= CLOCKS_APART_MS_MAX || (self.clock < stamp.0 && !self.has_deadlines)
    }
}

/// A group has the keys from `start` on, too, which were another one's. No key comes back to life, and no version comes twice. They are
/// counted as after a split.
pub fn absorb<S: State + ?Sized>(state: &mut S, start: &[u8], other: &Totals) {
    let mut counters = Counters::load(state);
    counters.clock = counters.clock.max(other.clock);
    counters.version = counters.version.max(other.version);
    counters.answers_until = counters.answers_until.max(other.answers_until);
    let start = Bytes::copy_from_slice(start);
    counters.uncounted = Some(counters.uncounted.map_or(start.clone(), |from| from.min(start)));
    counters.save(state);
}
