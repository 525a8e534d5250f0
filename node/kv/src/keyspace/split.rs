//! Updates a group's internal rows when its range splits or merges.
//!
//! User keys do not move here. The caller decides which range owns them. The child of a split inherits its
//! parent's clock and version counter, so an expired key never reappears and no version is used twice.
//!
//! After a split, neither group knows how many keys and bytes it holds, and the child has no deadline index.
//! Scanning all keys in the split entry would block the group for the whole scan. So both groups recount
//! their keys incrementally. Each empty `Batch` counts some keys, and the node proposes such batches until
//! the count is complete (`node/server/src/ranges/expiry.rs`).
//!
//! Meanwhile, each key's own deadline still decides whether it exists. Expired keys are purged slightly
//! later, and a request for the number of keys takes longer, because it must count the remaining keys.

use crate::keyspace::applier::Applier;
use crate::keyspace::due;
use crate::keyspace::head::weight;
use crate::keyspace::inheritance;
pub use crate::keyspace::rows::rows_of;
use crate::keyspace::rows::{continue_if, key_rows};
use crate::keyspace::segments::Spans;
use crate::keyspace::span::Span;
use crate::keyspace::state::{Counters, State, deadline_row, user_key, user_row};
use crate::keyspace::window_rows::WindowRows;
use crate::limits::COUNTED_KEYS_MAX;
use crate::record::Record;
use bytes::Bytes;
use multiraft::Timestamp;
use serde::{Deserialize, Serialize};
use std::ops::{Bound, ControlFlow};

/// The largest tolerated difference between the clocks of two merging ranges. A merge can shorten a key's
/// time to live by this much.
const CLOCKS_APART_MS_MAX: u64 = 5000;

/// The initial clock, counters, feeds, fences and windows of a range that is created by a split.
#[derive(Clone, Debug)]
pub struct InheritedState(Counters, Option<Spans>, WindowRows);

impl InheritedState {
    /// Returns the inheritance of the `children` of a split. Resets the key and byte counts of `parent` so that it
    /// recounts them, and restricts its feeds and fences to its new `bounds`.
    pub fn of<S: State + ?Sized>(parent: &mut S, bounds: Span<'_>, children: usize) -> InheritedState {
        let mut uncounted = Counters {
            keys: 0,
            bytes: 0,
            uncounted: Some(Bytes::new()),
            ..Counters::load(parent)
        };
        let spans = Spans::load(parent, &uncounted);
        if let Some(spans) = &spans {
            inheritance::divide(spans, (parent, &mut uncounted), bounds, false);
        }
        uncounted.save(parent);
        let counters = Counters {
            next_expiry: u64::MAX,
            first_due: None,
            ..uncounted
        };
        let windows = WindowRows::inherited(parent, counters.clock, children);
        InheritedState(counters, spans, windows)
    }

    /// Writes the inheritance into the rows of `child`, which has these `bounds`.
    pub fn leave<S: State + ?Sized>(&self, child: &mut S, bounds: Span<'_>) {
        let mut counters = self.0.clone();
        if let Some(spans) = &self.1 {
            inheritance::divide(spans, (child, &mut counters), bounds, true);
        }
        counters.save(child);
        self.2.save(child, &WindowRows::default());
    }
}

/// Counts the keys that `counters` does not include yet. Returns `None` if there are more than `most`.
pub(crate) fn left_to_count<S: State + ?Sized>(
    state: &S,
    counters: &Counters,
    span: Span<'_>,
    most: usize,
) -> Option<u64> {
    let Some(from) = &counters.uncounted else {
        return Some(0);
    };
    let start = user_row(from);
    let mut keys = 0;
    // Stop at the range's end, because later rows may belong to a neighbour that is being merged in.
    let (_, end) = key_rows(span);
    state.scan_heads(Bound::Included(&start), Bound::Excluded(&end), &mut |_, _, _| {
        keys += 1;
        continue_if(keys <= most)
    });
    (keys <= most).then_some(keys as u64)
}

impl<S: State + ?Sized> Applier<'_, S> {
    /// Adds a newly written row, whose record is `record_bytes` long, to the key and byte counts.
    pub(crate) fn count(&mut self, row: &[u8], record_bytes: usize) {
        if self.is_counted(row) {
            self.counters.keys += 1;
            // A restore supplies the size in the head of a collection, so the sum may be arbitrarily wrong.
            self.counters.bytes = self
                .counters
                .bytes
                .saturating_add((row.len() + record_bytes) as u64);
        }
    }

    /// Subtracts a deleted or replaced row from the key and byte counts.
    pub(crate) fn uncount(&mut self, row: &[u8], record_bytes: usize) {
        if self.is_counted(row) {
            self.counters.keys -= 1;
            self.counters.bytes = self
                .counters
                .bytes
                .saturating_sub((row.len() + record_bytes) as u64);
        }
    }

    /// Returns `true` if the key and byte counts include `row`. They do not while a recount after a split or
    /// a merge has not reached the row yet.
    fn is_counted(&self, row: &[u8]) -> bool {
        let uncounted = self.counters.uncounted.as_ref();
        uncounted.is_none_or(|from| user_key(row) < Some(&from[..]))
    }

    /// Counts the next keys that a split or a merge left uncounted, and adds them to the indexes of deadlines
    /// and due times.
    pub(crate) fn count_some(&mut self) {
        let Some(from) = self.counters.uncounted.take() else {
            return;
        };
        let mut keys = 0;
        let mut size = 0;
        let mut deadlines = Vec::new();
        let mut due_times = Vec::new();
        let mut next = None;
        let start = user_row(&from);
        // Stop at the range's end, because later rows may belong to a neighbour that is being merged in.
        let (_, end) = key_rows(self.span);
        let end = Bound::Excluded(&end[..]);
        self.state
            .scan_heads(Bound::Included(&start), end, &mut |row, head, length| {
                let key = user_key(row).expect("only user rows lie between the bounds");
                if keys == COUNTED_KEYS_MAX {
                    next = Some(Bytes::copy_from_slice(key));
                    return ControlFlow::Break(());
                }
                keys += 1;
                size += (row.len() + weight(head, length)) as u64;
                let record = Record::decode(head.clone()).expect("rows are checked when they are read");
                due_times.extend(due::time_in(head).map(|time| (time, key.to_vec())));
                let deadline = record.deadline;
                deadlines.extend(deadline.map(|deadline| (deadline, deadline_row(deadline, key))));
                ControlFlow::Continue(())
            });
        self.counters.keys += keys as u64;
        self.counters.bytes = self.counters.bytes.saturating_add(size);
        self.counters.uncounted = next;
        for (time, key) in due_times {
            due::change(self.state, &mut self.counters, &key, None, Some(time));
        }
        for (deadline, row) in deadlines {
            self.counters.next_expiry = self.counters.next_expiry.min(deadline);
            if self.state.get(&row).is_none() {
                self.state.put(row, Bytes::new());
            }
        }
    }
}

/// The clock and counters that a range passes to the surviving range of a merge, in addition to its rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Totals {
    clock: u64,
    version: u64,
    answers_until: u64,
    /// Whether the range may hold keys, stored answers or changes that expire.
    has_deadlines: bool,
}

impl Totals {
    /// Reads the current totals from a range's rows.
    pub fn of<S: State + ?Sized>(state: &S) -> Totals {
        let counters = Counters::load(state);
        Totals {
            clock: counters.clock,
            version: counters.version,
            answers_until: counters.answers_until,
            has_deadlines: counters.next_timestamp_due().is_some(),
        }
    }

    /// Returns `true` if a range whose time is `timestamp` may absorb the range that these totals describe.
    ///
    /// After the merge, the later of the two ranges' clocks applies to all keys, so the keys of the range
    /// with the earlier clock expire early by the difference. The surviving range can receive keys with
    /// deadlines at any time, so it never accepts a clock that is far ahead of its own.
    pub fn agrees_with(&self, timestamp: Timestamp) -> bool {
        self.clock.abs_diff(timestamp.0) <= CLOCKS_APART_MS_MAX
            || (self.clock < timestamp.0 && !self.has_deadlines)
    }
}

/// Updates a group's counters after it has absorbed the keys from `start` onwards in a merge.
///
/// The group takes the larger clock and version counter, so an expired key never reappears and no version is
/// used twice. The new keys are counted incrementally, as after a split.
pub fn absorb<S: State + ?Sized>(state: &mut S, start: &[u8], other: &Totals) {
    let mut counters = Counters::load(state);
    counters.clock = counters.clock.max(other.clock);
    counters.version = counters.version.max(other.version);
    counters.answers_until = counters.answers_until.max(other.answers_until);
    counters.has_garbage = counters.has_garbage.map(|_| true);
    inheritance::absorb(state, &mut counters, start);
    let start = Bytes::copy_from_slice(start);
    counters.uncounted = Some(counters.uncounted.map_or(start.clone(), |from| from.min(start)));
    counters.save(state);
}
