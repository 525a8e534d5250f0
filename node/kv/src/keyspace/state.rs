//! The storage interface of the state machine, and the row that holds a group's clock and counters.
//!
//! The implementation of [`State`] decides where rows are stored: in memtables and redb, or in a map in
//! tests.
//!
//! The key and byte counts are exact, because every write knows the row that it replaces. The leader
//! therefore notices immediately when a range is too large. Systems built on LSM trees usually estimate the
//! size from samples and file properties instead.

use super::row_key::{RowKey, join};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use multiraft::Timestamp;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, ControlFlow};

/// The order in which a scan visits rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Direction {
    /// Ascending order.
    Forward,
    /// Descending order.
    Backward,
}

/// A scan callback. It receives a row's key and value, and returns whether the scan continues.
pub type Visit<'v> = &'v mut (dyn FnMut(&[u8], &Bytes) -> ControlFlow<()> + 'v);

/// A scan callback that receives a row's key, its head (see [`State::head`]) and its full length, and returns
/// whether the scan continues.
pub type VisitHeads<'v> = &'v mut (dyn FnMut(&[u8], &Bytes, usize) -> ControlFlow<()> + 'v);

/// The rows of one group, ordered by key.
///
/// Reads see earlier writes. The methods return no errors, because the process exits if a row cannot be read.
pub trait State {
    /// Returns the row at `key`, if there is one.
    fn get(&self, key: &[u8]) -> Option<Bytes>;
    /// Writes a row, replacing any existing row at `key`.
    fn put(&mut self, key: Bytes, value: Bytes);
    /// Writes a row, and returns the previous row at `key`. A store should do that in one lookup.
    fn replace(&mut self, key: &[u8], value: Bytes) -> Option<Bytes> {
        let old = self.get(key);
        self.put_borrowed(key, value);
        old
    }
    /// Deletes the row at `key`, if there is one.
    fn delete(&mut self, key: &[u8]);
    /// Calls `visit` for each row between the bounds, in key order, until it returns `Break`.
    fn scan(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, visit: Visit<'_>);

    /// Returns a number that changes whenever the row at `key` is written, if the state keeps one. It differs between
    /// replicas, so no log entry may depend on it.
    fn write_count(&self, _key: &[u8]) -> Option<u64> {
        None
    }

    /// Announces that the rows of these user keys are about to be read, so that a store can load them together. It changes no
    /// result.
    fn prefetch(&self, _keys: &[&[u8]]) {}

    /// Announces that a read is about to scan this many rows, so that a state with a lower limit can fail at once.
    fn expect_rows(&self, _rows: usize) {}

    /// Writes a row as `put` does. A state that copies its keys overrides this, which saves an allocation.
    fn put_borrowed(&mut self, key: &[u8], value: Bytes) {
        self.put(Bytes::copy_from_slice(key), value);
    }

    /// Writes the row of the counters as `put` does. Nearly every batch overwrites that row, so a state may have a
    /// cheaper way for it.
    fn put_counters(&mut self, key: &'static [u8], value: &[u8]) {
        self.put(Bytes::from_static(key), Bytes::copy_from_slice(value));
    }

    /// Deletes all rows in the given intervals, each of which includes its start and excludes its end. They must be
    /// disjoint and not empty. The default visits each row, so only a small state may use it.
    fn delete_intervals(&mut self, intervals: &[(Bytes, Bytes)]) {
        let mut rows = Vec::new();
        for (start, end) in intervals {
            self.scan_heads(Bound::Included(start), Bound::Excluded(end), &mut |row, _, _| {
                rows.push(row.to_vec());
                ControlFlow::Continue(())
            });
        }
        rows.iter().for_each(|row| self.delete(row));
    }

    /// Returns `true` if the current command has missed the cache, so that its result will be discarded (`trial.rs`).
    fn has_missed(&self) -> bool {
        false
    }

    /// Scans as `scan` does, but in descending order. The default reads all rows between the bounds, so only a small
    /// state may use it.
    fn scan_back(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, visit: Visit<'_>) {
        let mut rows = Vec::new();
        self.scan(start, end, &mut |key, value| {
            rows.push((key.to_vec(), value.clone()));
            ControlFlow::Continue(())
        });
        let _ = rows.iter().rev().try_for_each(|(key, value)| visit(key, value));
    }

    /// Visits the member rows from an inclusive to an exclusive bound, of which there may be millions. A
    /// program does not keep them in memory.
    fn pass(&self, (start, end): (&[u8], &[u8]), direction: Direction, visit: Visit<'_>) {
        match direction {
            Direction::Forward => self.scan(Bound::Included(start), Bound::Excluded(end), visit),
            Direction::Backward => self.scan_back(Bound::Included(start), Bound::Excluded(end), visit),
        }
    }

    /// Makes the member rows with the prefix `to` a copy of those with the prefix `from`, without reading
    /// them (`staged.rs`).
    fn share(&mut self, _from: &[u8], _to: &[u8]) {
        unreachable!("only the budget of a program allows it");
    }

    /// Charges a program for the memory of a new member row of `bytes`, which its current request is about to
    /// write. Returns `false` if the program must end.
    fn admit_row(&self, _bytes: usize) -> bool {
        true
    }

    /// Charges a program in advance for `rows` rows of `bytes` in total, which must then each pass `admit_row`.
    /// Returns `false` if the program must end.
    fn reserve_rows(&self, _rows: usize, _bytes: usize) -> bool {
        true
    }

    /// Returns the random part of the ID of a program's new long value, or `None` if some node cannot read such a
    /// value yet. The default suits a state whose rows are never staged in an existing collection.
    fn random_for_value(&self) -> Option<u64> {
        Some(0)
    }

    /// Returns the head of the row at `key`, which is a prefix of the row, and the row's full length.
    ///
    /// This avoids loading a large value that the caller does not need. For a user key, the head contains
    /// every field of the record except the value. For a stored answer, it contains everything before the answer.
    fn head(&self, key: &[u8]) -> Option<(Bytes, usize)> {
        self.get(key).map(|row| (row.clone(), row.len()))
    }

    /// Returns the start of the row at `key` and the row's full length, as `head` does, but counts the whole
    /// row against the limit on the bytes that a transaction may access. Nodes of every version must agree on
    /// which transactions exceed that limit, so reading less of a row must not lower the count.
    fn charged_head(&self, key: &[u8]) -> Option<(Bytes, usize)> {
        self.head(key)
    }

    /// Writes a row, and returns the start and the full length of the row that it replaces, as `charged_head`
    /// does.
    fn replace_head(&mut self, key: &[u8], value: Bytes) -> Option<(Bytes, usize)> {
        self.replace(key, value).map(|row| (row.clone(), row.len()))
    }

    /// Scans as `scan` does, but passes only the start of each row (see [`State::head`]) and its full length
    /// to `visit`.
    fn scan_heads(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, visit: VisitHeads<'_>) {
        self.scan(start, end, &mut |key, row| visit(key, row, row.len()));
    }
}

/// Passes the user `keys` of an entry to [`State::prefetch`], unless they are too few to gain from it.
pub(crate) fn announce<'k>(state: &(impl State + ?Sized), keys: impl Iterator<Item = &'k [u8]>) {
    const KEYS_MIN: usize = 3;
    /// The rows of further keys would displace the first ones from the processor's cache.
    const KEYS_MAX: usize = 256;
    let mut keys: SmallVec<&[u8], 32> = keys.take(KEYS_MAX).collect();
    keys.dedup();
    if keys.len() >= KEYS_MIN {
        state.prefetch(&keys);
    }
}

impl State for BTreeMap<Bytes, Bytes> {
    fn get(&self, key: &[u8]) -> Option<Bytes> {
        self.get(key).cloned()
    }

    fn put(&mut self, key: Bytes, value: Bytes) {
        self.insert(key, value);
    }

    fn replace(&mut self, key: &[u8], value: Bytes) -> Option<Bytes> {
        self.insert(Bytes::copy_from_slice(key), value)
    }

    fn delete(&mut self, key: &[u8]) {
        self.remove(key);
    }

    fn scan(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, visit: Visit<'_>) {
        if is_empty(start, end) {
            return;
        }
        for (key, value) in self.range::<[u8], _>((start, end)) {
            if visit(key, value).is_break() {
                return;
            }
        }
    }

    fn scan_back(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, visit: Visit<'_>) {
        if !is_empty(start, end) {
            let mut rows = self.range::<[u8], _>((start, end)).rev();
            let _ = rows.try_for_each(|(key, value)| visit(key, value));
        }
    }
}

/// A view of any state that can be used as `dyn State`, by code that only reads.
pub(crate) struct ReadOnly<'s, S: ?Sized>(pub(crate) &'s S);

impl<S: State + ?Sized> State for ReadOnly<'_, S> {
    fn get(&self, key: &[u8]) -> Option<Bytes> {
        self.0.get(key)
    }

    fn scan(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, visit: Visit<'_>) {
        self.0.scan(start, end, visit);
    }

    fn scan_back(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, visit: Visit<'_>) {
        self.0.scan_back(start, end, visit);
    }

    fn pass(&self, bounds: (&[u8], &[u8]), direction: Direction, visit: Visit<'_>) {
        self.0.pass(bounds, direction, visit);
    }

    fn expect_rows(&self, rows: usize) {
        self.0.expect_rows(rows);
    }

    fn admit_row(&self, bytes: usize) -> bool {
        self.0.admit_row(bytes)
    }

    fn reserve_rows(&self, rows: usize, bytes: usize) -> bool {
        self.0.reserve_rows(rows, bytes)
    }

    fn random_for_value(&self) -> Option<u64> {
        self.0.random_for_value()
    }

    fn put(&mut self, _key: Bytes, _value: Bytes) {
        unreachable!("the view is only read");
    }

    fn delete(&mut self, _key: &[u8]) {
        unreachable!("the view is only read");
    }
}

/// Returns `true` if the bounds are inverted or enclose no key. `BTreeMap::range` panics on some such bounds.
pub(crate) fn is_empty(start: Bound<&[u8]>, end: Bound<&[u8]>) -> bool {
    match (start, end) {
        (Bound::Included(start), Bound::Included(end)) => start > end,
        (Bound::Included(start) | Bound::Excluded(start), Bound::Included(end) | Bound::Excluded(end)) => {
            start >= end
        }
        _ => false,
    }
}

/// Returns the group clock, which is the largest timestamp that the group has applied.
pub fn clock<S: State + ?Sized>(state: &S) -> Timestamp {
    Timestamp(Counters::load(state).clock)
}

/// Returns a lower bound for the time at which the next key or stored answer expires, in milliseconds
/// since 1970. Returns `None` if nothing has a deadline.
///
/// Once that time has passed, the leader proposes an entry with a new timestamp, so that expired keys are
/// deleted even if the range has no traffic.
pub fn next_expiry<S: State + ?Sized>(state: &S) -> Option<u64> {
    Counters::load(state).next_timestamp_due()
}

/// The statistics of a range that the node reads after each batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RangeStats {
    /// The earliest time at which a key may expire. See [`next_expiry`].
    pub next_expiry: Option<u64>,
    /// A lower bound for the deadlines in the deadline index, or `None` if the index is empty.
    pub first_deadline: Option<u64>,
    /// A lower bound for the due times of collections, or `None` if none has one.
    pub first_due: Option<u64>,
    /// The total size of the range's user keys and values in bytes, or `None` while they are being recounted.
    pub bytes: Option<u64>,
    /// The number of the range's keys, which is too low while `bytes` is `None`.
    pub keys: u64,
    /// The average size of a key with its value, in bytes.
    pub row_bytes: u64,
    /// The number of commands and queries that the batch ran as steps of transactions.
    pub steps: u64,
    /// An upper bound for the versions of the changes that feeds have kept, or 0 if they have kept none.
    pub last_change: u64,
    /// The size in bytes of the largest change that the batch has added to the history.
    pub largest_change: u64,
    /// Whether a restore has fenced some of the range's keys.
    pub is_fenced: bool,
    /// The range's feeds and their changes, or `None` if it has neither.
    pub feeds: Option<FeedUsage>,
}

/// The feeds of one or more ranges, and the changes that these ranges keep.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FeedUsage {
    /// The names of the feeds.
    pub names: BTreeSet<String>,
    /// The size of the changes in bytes.
    pub bytes: u64,
    /// The time of the change that is deleted next, in milliseconds since 1970. It is `None` without changes, and
    /// until the next upkeep entry after a split or a merge.
    pub oldest_ms: Option<u64>,
}

impl FeedUsage {
    /// Adds the feeds and the changes of other ranges.
    pub fn add(&mut self, other: &FeedUsage) {
        self.names.extend(other.names.iter().cloned());
        self.bytes = self.bytes.saturating_add(other.bytes);
        self.oldest_ms = self.oldest_ms.into_iter().chain(other.oldest_ms).min();
    }
}

/// The first byte of the row key of every user key.
pub(crate) const USER: u8 = 0x10;
/// The first byte of a row key in the deadline index. It is followed by the big-endian deadline and the user
/// key.
pub(super) const DEADLINE: u8 = 0x01;
/// The key of the row that holds the group's clock and counters.
pub const COUNTERS: &[u8] = &[0x00, 0x00];
/// The valid format bytes of the counters row.
///
/// In the even formats, the first uncounted key follows the counters. Formats 1 and 2 come from versions that
/// did not count bytes, so such a range must be recounted. Formats 5 and 6 add `answers_until`.
const COUNTERS_FORMATS: std::ops::RangeInclusive<u8> = 1..=6;
/// The format of the counters row when the group stores no answers and has counted all keys.
const COUNTERS_FORMAT: u8 = 3;
/// The byte that begins the counters row of a range that has a [`SpanSummary`]. The summary follows, and then
/// the row in one of the other formats.
const WITH_SPANS: u8 = 0x80;
/// The length of `WITH_SPANS` and the summary.
const SUMMARY_BYTES: usize = 3 + 2 * 8;
/// The byte that begins the counters row of a range that has had member rows. A byte for `has_garbage` follows, and
/// then the row in one of the other formats.
const WITH_MEMBERS: u8 = 0x81;
/// The byte that begins the counters row of a range with due times. `first_due` follows, and then the row in
/// one of the other formats.
const WITH_DUE: u8 = 0x82;

/// Returns the row key under which the user key `key` is stored.
pub fn user_row(key: &[u8]) -> Bytes {
    let mut row = BytesMut::with_capacity(1 + key.len());
    row.put_u8(USER);
    row.put_slice(key);
    row.freeze()
}

/// Returns the same key as [`user_row`], for a caller that does not keep it.
pub(crate) fn user_row_key(key: &[u8]) -> RowKey {
    join(&[USER], key)
}

/// Returns the user key within a row key, or `None` if the row does not hold a user key.
pub fn user_key(row: &[u8]) -> Option<&[u8]> {
    row.split_first()
        .and_then(|(first, key)| (*first == USER).then_some(key))
}

/// Returns the bounds that enclose the rows of all user keys.
pub(crate) fn user_rows() -> (Bound<&'static [u8]>, Bound<&'static [u8]>) {
    (Bound::Included(&[USER]), Bound::Excluded(&[USER + 1]))
}

/// Returns the row key of the entry for `key` in the deadline index.
pub(crate) fn deadline_row(deadline: u64, key: &[u8]) -> Bytes {
    let mut row = BytesMut::with_capacity(9 + key.len());
    row.put_u8(DEADLINE);
    row.put_u64(deadline);
    row.put_slice(key);
    row.freeze()
}

/// Decodes a row key of the deadline index into its deadline and its user key.
pub(crate) fn read_deadline_row(row: &[u8]) -> Option<(u64, &[u8])> {
    let (first, rest) = row.split_first()?;
    let (deadline, key) = rest.split_first_chunk::<8>()?;
    (*first == DEADLINE).then(|| (u64::from_be_bytes(*deadline), key))
}

/// Returns the bounds that enclose all rows of the deadline index.
pub(crate) fn deadline_rows() -> (Bound<&'static [u8]>, Bound<&'static [u8]>) {
    (Bound::Included(&[DEADLINE]), Bound::Excluded(&[DEADLINE + 1]))
}

/// The group's clock and counters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Counters {
    /// The group clock: the largest applied timestamp, in milliseconds since 1970.
    pub clock: u64,
    /// A counter that increases by one whenever a key changes. The new value becomes that key's version.
    pub version: u64,
    /// The number of stored user keys, including expired keys that are not deleted yet. During a recount, it
    /// covers only the keys that sort before the key in `uncounted`.
    pub(crate) keys: u64,
    /// The total size in bytes of the rows that `keys` counts, including their row keys.
    pub(crate) bytes: u64,
    /// A lower bound for the deadlines in the deadline index, or `u64::MAX` if the index is empty.
    pub(crate) next_expiry: u64,
    /// The first key that has not been recounted since a split or a merge (`split.rs`). This key and later
    /// ones are missing from the counts, and may be missing from the deadline index. `None` if all keys are
    /// counted.
    pub(crate) uncounted: Option<Bytes>,
    /// The time by which all stored answers have expired (`txn/once.rs`), or 0 if none is stored.
    pub(crate) answers_until: u64,
    /// The summary of the range's feeds and fences. It is `None` until the range or one of its predecessors has
    /// had one (`inheritance.rs`).
    pub(crate) spans: Option<SpanSummary>,
    /// Whether the range may have member rows of deleted collections (`members.rs`). It is `None` until the range or
    /// one of its predecessors has had a member row (`inheritance.rs`).
    pub(crate) has_garbage: Option<bool>,
    /// A lower bound for the times in the index of `due.rs`, or `None` if that index is empty.
    pub(crate) first_due: Option<u64>,
}

/// The facts about a range's feeds and fences that save most requests from reading them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SpanSummary {
    /// Whether the range has segments or history.
    pub(crate) has_row: bool,
    pub(crate) has_fence: bool,
    /// The time at which the history needs an upkeep entry, or `u64::MAX`.
    pub(crate) upkeep_due: u64,
    /// An upper bound for the versions in the history.
    pub(crate) last_change: u64,
}

impl Default for SpanSummary {
    fn default() -> SpanSummary {
        SpanSummary {
            has_row: false,
            has_fence: false,
            upkeep_due: u64::MAX,
            last_change: 0,
        }
    }
}

impl Counters {
    /// Returns the counters for running commands on copies of rows. The counts are discarded, because each range keeps
    /// its own. They only must not overflow.
    pub(crate) fn of_copies(clock: u64, version: u64) -> Counters {
        Counters {
            clock,
            version,
            keys: u64::MAX / 2,
            bytes: u64::MAX / 2,
            ..Counters::default()
        }
    }

    /// Returns `true` if an entry with this `timestamp` deletes expired keys or stored answers before its
    /// command runs.
    pub(crate) fn is_cleanup_due(&self, timestamp: Timestamp) -> bool {
        let clock = self.clock.max(timestamp.0);
        self.next_expiry <= clock || (1..=clock).contains(&self.answers_until)
    }

    pub(crate) fn last_change(&self) -> u64 {
        self.spans.map_or(0, |summary| summary.last_change)
    }

    /// Returns the statistics that the counters hold, which exclude the feeds.
    pub(crate) fn range_stats(&self) -> RangeStats {
        RangeStats {
            next_expiry: self.next_timestamp_due(),
            first_deadline: (self.next_expiry != u64::MAX).then_some(self.next_expiry),
            first_due: self.first_due,
            bytes: self.uncounted.is_none().then_some(self.bytes),
            keys: self.keys,
            row_bytes: self.bytes / self.keys.max(1),
            steps: 0,
            last_change: self.last_change(),
            largest_change: 0,
            is_fenced: self.spans.is_some_and(|summary| summary.has_fence),
            feeds: None,
        }
    }

    /// Returns the time at which the group next needs a timestamp: when a key may expire, when all stored
    /// answers have expired, or when its history or a collection needs upkeep. Returns 0 during a recount,
    /// because some keys may be missing from the deadline index, and while deleted collections are not swept.
    pub(crate) fn next_timestamp_due(&self) -> Option<u64> {
        let answers = (self.answers_until > 0).then_some(self.answers_until);
        let keys = (self.next_expiry != u64::MAX).then_some(self.next_expiry);
        let history = self
            .spans
            .map(|summary| summary.upkeep_due)
            .filter(|due| *due != u64::MAX);
        match self.uncounted {
            Some(_) => Some(0),
            None if self.has_garbage == Some(true) => Some(0),
            None => keys
                .into_iter()
                .chain(answers)
                .chain(history)
                .chain(self.first_due)
                .min(),
        }
    }

    /// Loads the counters from a group's rows. A new group has the default counters.
    pub fn load<S: State + ?Sized>(state: &S) -> Counters {
        state
            .get(COUNTERS)
            .map_or_else(Counters::default, |row| Counters::decode(&row))
    }

    /// Returns the number of keys and their size in bytes according to the `row` of the counters, or `None` while the
    /// range recounts them.
    pub fn totals_in(row: &Bytes) -> Option<(u64, u64)> {
        let counters = Counters::decode(row);
        counters
            .uncounted
            .is_none()
            .then_some((counters.keys, counters.bytes))
    }

    fn decode(row: &Bytes) -> Counters {
        if row.starts_with(&[WITH_DUE]) {
            return Counters {
                first_due: Some((&row[1..]).get_u64()),
                ..Counters::decode(&row.slice(1 + 8..))
            };
        }
        if let [WITH_MEMBERS, has_garbage, ..] = row[..] {
            return Counters {
                has_garbage: Some(has_garbage != 0),
                ..Counters::decode(&row.slice(2..))
            };
        }
        let [WITH_SPANS, has_row, has_fence, ..] = row[..] else {
            return Counters::decode_without_spans(row);
        };
        let mut numbers = &row[3..];
        Counters {
            spans: Some(SpanSummary {
                has_row: has_row != 0,
                has_fence: has_fence != 0,
                upkeep_due: numbers.get_u64(),
                last_change: numbers.get_u64(),
            }),
            ..Counters::decode_without_spans(&row.slice(SUMMARY_BYTES..))
        }
    }

    fn decode_without_spans(row: &Bytes) -> Counters {
        let format = row.first().copied().unwrap_or_default();
        let is_old = format < COUNTERS_FORMAT;
        let is_counting = format % 2 == 0;
        let length = 1 + 8 * (4 + usize::from(format.saturating_sub(1) / 2));
        assert!(
            COUNTERS_FORMATS.contains(&format) && row.len() >= length && (is_counting || row.len() == length),
            "the row of group counters has {} bytes and format {format}",
            row.len(),
        );
        let number =
            |at: usize| u64::from_be_bytes(row[1 + at * 8..9 + at * 8].try_into().expect("eight bytes"));
        let counters = Counters {
            clock: number(0),
            version: number(1),
            keys: number(2),
            next_expiry: number(3),
            bytes: 0,
            uncounted: is_counting.then(|| row.slice(length..)),
            answers_until: if format > 4 { number(5) } else { 0 },
            spans: None,
            has_garbage: None,
            first_due: None,
        };
        match (is_old, counters.keys) {
            (false, _) => Counters {
                bytes: number(4),
                ..counters
            },
            (true, 0) => counters,
            (true, _) => Counters {
                keys: 0,
                uncounted: Some(Bytes::new()),
                ..counters
            },
        }
    }

    /// Writes the counters to a group's rows.
    pub fn save<S: State + ?Sized>(&self, state: &mut S) {
        let uncounted = self.uncounted.as_deref();
        let keeps_answers = self.answers_until > 0;
        let mut row = SmallVec::<u8, 96>::new();
        if let Some(first_due) = self.first_due {
            row.push(WITH_DUE);
            row.extend_from_slice_copy(&first_due.to_be_bytes());
        }
        if let Some(has_garbage) = self.has_garbage {
            row.extend_from_slice_copy(&[WITH_MEMBERS, has_garbage.into()]);
        }
        if let Some(summary) = self.spans {
            row.extend_from_slice_copy(&[WITH_SPANS, summary.has_row.into(), summary.has_fence.into()]);
            row.extend_from_slice_copy(&summary.upkeep_due.to_be_bytes());
            row.extend_from_slice_copy(&summary.last_change.to_be_bytes());
        }
        row.push(COUNTERS_FORMAT + u8::from(uncounted.is_some()) + 2 * u8::from(keeps_answers));
        for number in [self.clock, self.version, self.keys, self.next_expiry, self.bytes] {
            row.extend_from_slice_copy(&number.to_be_bytes());
        }
        if keeps_answers {
            row.extend_from_slice_copy(&self.answers_until.to_be_bytes());
        }
        row.extend_from_slice_copy(uncounted.unwrap_or_default());
        state.put_counters(COUNTERS, &row);
    }
}

impl Default for Counters {
    fn default() -> Counters {
        Counters {
            clock: 0,
            version: 0,
            keys: 0,
            bytes: 0,
            next_expiry: u64::MAX,
            uncounted: None,
            answers_until: 0,
            spans: None,
            has_garbage: None,
            first_due: None,
        }
    }
}
