//! Deletes all keys that a database has in one range, with a bounded amount of work (`txn/flush.rs`).
//!
//! A few keys are deleted one by one. Of any larger number, the store drops whole intervals of rows without
//! reading them, and returns their space in the background. The range then no longer knows its counts, so it
//! recounts the keys of its other databases as after a split.
//!
//! The indexes of deadlines and due times cannot be cleaned selectively. They are dropped too if the same entry
//! can rebuild them. Otherwise they stay, so that the other keys keep expiring, and each stale row is deleted
//! when its time has come.
//!
//! A range with feeds keeps a [`FlushPoint`]. The history before that point stays readable, so a reader gets
//! every earlier change, even if the flush has recorded no deletion.

use super::applier::{Applier, KeyLookup};
use super::database::FlushScope;
use super::due;
use super::members::{self, garbage_rows, member_rows};
use super::rows::{heads, heads_with_lengths, rows_of};
use super::segments::{FlushPoint, KeySpan, Spans};
use super::span::Span;
use super::state::{DEADLINE, State, user_row_key};
use crate::limits::{COUNTED_KEYS_MAX, FLUSH_KEY_BYTES_MAX, FLUSH_KEYS_MAX, FLUSH_POINTS_MAX};
use bytes::Bytes;
use std::iter::once;
use std::ops::{Bound, ControlFlow};

/// Returns the keys within `bounds` that a flush of `scope` deletes.
pub(crate) fn flushed_spans(scope: FlushScope, bounds: Span<'_>) -> Vec<KeySpan> {
    let spans = scope.spans();
    let within = spans.iter().filter_map(|span| Span::from(span).overlap(bounds));
    within.map(KeySpan::from).collect()
}

impl FlushPoint {
    /// Returns the keys whose deletion the history lacks.
    pub(crate) fn unrecorded_spans(&self) -> Vec<KeySpan> {
        if self.is_recorded {
            Vec::new()
        } else {
            flushed_spans(self.scope, self.span.as_span())
        }
    }
}

impl Spans {
    /// Returns `true` if a feed covers a key of `span`.
    pub(crate) fn has_feed_in(&self, span: Span<'_>) -> bool {
        self.overlapping(span).any(|segment| !segment.feeds.is_empty())
    }

    /// Deletes the flush points that are too old or too many.
    pub(super) fn forget_flushes(&mut self, clock: u64) {
        let (keep_ms, _) = self.retention(clock);
        while let Some(oldest) = self.flushes.first()
            && (self.flushes.len() > FLUSH_POINTS_MAX || oldest.time_ms.saturating_add(keep_ms) < clock)
        {
            let point = self.flushes.remove(0);
            // Without the point, only a floor keeps an earlier reader from missing the deletions.
            for span in point.unrecorded_spans() {
                self.change(span.as_span(), |segment| {
                    if !segment.feeds.is_empty() {
                        segment.floor = segment.floor.max(point.version);
                    }
                });
            }
        }
    }
}

impl<S: State + ?Sized> Applier<'_, S> {
    /// Deletes the keys within `bounds` of `scope`. `id` identifies the flush.
    pub(crate) fn flush_database(&mut self, id: [u64; 3], scope: FlushScope, bounds: Span<'_>) {
        self.counters.version += 1;
        let version = self.counters.version;
        let flushed = flushed_spans(scope, bounds);
        let few = few_keys(self.state, &flushed, self.counters.clock);
        match &few {
            Some(keys) => keys.iter().for_each(|found| self.remove(found)),
            None => self.drop_rows(flushed),
        }
        if let Some(spans) = self.spans.as_deref().filter(|spans| spans.has_feed_in(bounds)) {
            let mut spans = spans.clone();
            spans.flushes.push(FlushPoint {
                span: bounds.into(),
                scope,
                version,
                time_ms: self.counters.clock,
                is_recorded: few.is_some(),
                id,
            });
            spans.forget_flushes(self.counters.clock);
            self.set_spans(spans);
            // The node wakes the readers that wait for a change.
            self.counters.spans.get_or_insert_default().last_change = version;
        }
    }

    /// Drops the rows of all keys in `spans`, and starts to recount the range's other keys.
    fn drop_rows(&mut self, spans: Vec<KeySpan>) {
        let mut intervals = Vec::new();
        if other_keys(self.state, self.span, &spans, |_, _| {}) <= COUNTED_KEYS_MAX {
            let index = |kind: u8| (Bytes::from(vec![kind]), Bytes::from(vec![kind + 1]));
            intervals.extend([index(DEADLINE), index(due::DUE)]);
            self.counters.next_expiry = u64::MAX;
            self.counters.first_due = None;
        }
        let mut staged = Vec::new();
        for span in spans.iter().map(KeySpan::as_span) {
            // The stored answers stay, so that the retry of an earlier write does not take effect again.
            let [keys, _answers] = rows_of(span);
            intervals.push(keys);
            if self.counters.has_garbage.is_some() {
                let marks = staged_marks(self.state, span);
                intervals.extend(members_except(span, &marks));
                intervals.push(garbage_rows(span));
                staged.extend(marks);
            }
        }
        intervals.retain(|(start, end)| start < end);
        self.state.delete_intervals(&intervals);
        for (row, mark) in staged {
            self.state.put(row, mark);
        }
        self.counters.keys = 0;
        self.counters.bytes = 0;
        self.counters.uncounted = Some(Bytes::new());
        self.count_some();
        self.notices.flushed.extend(spans);
    }
}

/// Returns the stored keys of `spans`, or `None` if one entry cannot delete them all.
pub(crate) fn few_keys<S: State + ?Sized>(
    state: &S,
    spans: &[KeySpan],
    clock: u64,
) -> Option<Vec<KeyLookup>> {
    let mut keys = Vec::new();
    let mut key_bytes = 0;
    for span in spans {
        let most = FLUSH_KEYS_MAX + 1 - keys.len();
        heads_with_lengths(state, span.as_span(), most, |key, head, length| {
            key_bytes += key.len();
            let head = Some((head.clone(), length));
            keys.push(KeyLookup::new(user_row_key(key), head, clock));
        });
        if keys.len() > FLUSH_KEYS_MAX || key_bytes > FLUSH_KEY_BYTES_MAX {
            return None;
        }
    }
    Some(keys)
}

/// Returns the garbage rows of `span` that mark staged rows. Those must survive a flush, because a program or
/// an import relies on them until the time in the mark. The pieces of a long value need not, because their
/// `Install` fails once their collection is gone.
pub(crate) fn staged_marks<S: State + ?Sized>(state: &S, span: Span<'_>) -> Vec<(Bytes, Bytes)> {
    let (start, end) = garbage_rows(span);
    let mut marks = Vec::new();
    let mut visit = |row: &[u8], value: &Bytes| {
        let is_of_generation = || members::split(row).is_some_and(|(.., rest)| rest.is_empty());
        if members::staged_until(value).is_some() && is_of_generation() {
            marks.push((Bytes::copy_from_slice(row), value.clone()));
        }
        ControlFlow::Continue(())
    };
    state.scan(Bound::Included(&start), Bound::Excluded(&end), &mut visit);
    marks
}

/// Visits the first keys of `bounds` that lie outside the ascending spans `flushed`, and returns their number. Stops
/// after one key more than an entry recounts.
pub(crate) fn other_keys<S: State + ?Sized>(
    state: &S,
    bounds: Span<'_>,
    flushed: &[KeySpan],
    mut visit: impl FnMut(&[u8], &Bytes),
) -> usize {
    let starts = flushed.iter().filter_map(|span| span.end.as_deref());
    let ends = flushed.iter().map(|span| Some(&span.start[..]));
    let between = once(bounds.start).chain(starts).zip(ends.chain([bounds.end]));
    let mut count = 0;
    for (start, end) in between {
        let span = Span { start, end };
        if !span.is_empty() && count <= COUNTED_KEYS_MAX {
            heads(state, span, COUNTED_KEYS_MAX + 1 - count, |key, head| {
                count += 1;
                visit(key, head);
            });
        }
    }
    count
}

/// Returns the intervals of the member rows of `span`, without the rows that the garbage rows `marks` name.
fn members_except(span: Span<'_>, marks: &[(Bytes, Bytes)]) -> Vec<(Bytes, Bytes)> {
    let (mut start, end) = member_rows(span);
    let mut intervals = Vec::new();
    for (row, _) in marks {
        let (key, generation, _) = members::split(row).expect("only garbage rows lie between the bounds");
        let prefix = members::prefix(&key, generation);
        let after = members::end_of(&prefix);
        intervals.push((start, prefix));
        start = after;
    }
    intervals.push((start, end));
    intervals
}
