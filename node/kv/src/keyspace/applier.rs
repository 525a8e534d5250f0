//! The operations from which all commands are built: find, write and remove a key.
//!
//! These operations keep the index of deadlines, the history of feeds and the range's counters in step with its
//! rows, so a command never accesses the rows directly.

use super::absence;
use super::budget::Budget;
use super::due;
use super::head::{Kind, Summary, weight};
use super::notices::{News, Notices};
use super::row_key::RowKey;
use super::span::Span;
use super::state::{
    Counters, RangeStats, State, deadline_row, deadline_rows, read_deadline_row, user_key, user_row_key,
};
use crate::answer::Failure;
use crate::keyspace::segments::Spans;
use crate::limits::{
    DEADLINE_MAX, PIECE_BYTES, POSTPONED_EXPIRY_MS, STRING_BYTES_MAX, VALUE_BYTES_MAX, WHOLE_BYTES_MAX,
};
use crate::operands::Lifetime;
use crate::record::Record;
use bytes::Bytes;
use std::ops::ControlFlow;
use std::rc::Rc;

/// The value of a row of the deadline index that lies after its key's deadline, because the key was mirrored
/// then.
const POSTPONED: &[u8] = &[1];

/// Applies one batch of entries of one group. The group's counters are read and written at most once.
pub struct Applier<'s, S: State + ?Sized> {
    pub(crate) state: &'s mut S,
    pub(crate) counters: Counters,
    pub(crate) loaded: Counters,
    pub(crate) span: Span<'s>,
    /// The number of transaction steps in this batch so far.
    pub(crate) steps: u64,
    /// The range's feeds and fences. `None` if it has neither those nor a history.
    pub(crate) spans: Option<Rc<Spans>>,
    pub(crate) loaded_spans: Option<Rc<Spans>>,
    /// The changes of the current entry that belong in the history.
    pub(crate) recorded: Vec<RecordedChange>,
    /// The size of the largest change that this batch has added to the history.
    pub(crate) largest_change: u64,
    /// The work on collections that the current entry may still do.
    pub(crate) budget: Budget,
    /// The original time of a command that is replayed from another server. The group clock is then 0.
    pub(crate) replayed_at: Option<u64>,
    /// The lists, sorted sets and streams that this batch has changed or deleted. Blocked clients may wait for them.
    pub changed_collections: Vec<Bytes>,
    /// The changes of this batch, for keyspace notifications and for the caches of clients.
    pub notices: Notices,
}

/// A change that the current entry has made. It is stored when the entry ends, so that it does not count against
/// the size limit of a transaction, which must not depend on feeds.
pub(crate) struct RecordedChange {
    pub(super) key: Bytes,
    pub(super) version: u64,
    /// The value of the history row.
    pub(super) row: Bytes,
}

impl<'s, S: State + ?Sized> Applier<'s, S> {
    /// Begins a batch of a group that serves every key.
    pub fn begin(state: &'s mut S) -> Self {
        Applier::begin_within(state, Span::ALL)
    }

    /// Begins a batch of a group that serves the keys in `span`. A command that names any other key is
    /// rejected, and only its timestamp takes effect.
    pub fn begin_within(state: &'s mut S, span: Span<'s>) -> Self {
        Applier::resume(state, span, None)
    }

    /// Begins a batch as [`Self::begin_within`] does, but does not read the counters if they are `kept`. They must
    /// come from [`Self::finish_and_keep`], and their row must not have been written since.
    pub fn resume(state: &'s mut S, span: Span<'s>, kept: Option<Counters>) -> Self {
        let counters = kept.unwrap_or_else(|| Counters::load(state));
        let spans = Spans::load(state, &counters).map(Rc::new);
        Applier {
            state,
            loaded: counters.clone(),
            counters,
            span,
            steps: 0,
            loaded_spans: spans.clone(),
            spans,
            recorded: Vec::new(),
            largest_change: 0,
            budget: Budget::none(),
            replayed_at: None,
            changed_collections: Vec::new(),
            notices: Notices::default(),
        }
    }

    /// Finishes the batch, and returns the range's statistics. The caller must call this, because it saves
    /// the counters.
    pub fn finish(self) -> RangeStats {
        self.finish_and_keep().0
    }

    /// Finishes the batch as [`Self::finish`] does, and also returns the saved counters.
    pub fn finish_and_keep(mut self) -> (RangeStats, Counters) {
        if self.spans != self.loaded_spans {
            Spans::save(self.spans.as_deref(), self.state);
        }
        Spans::summarize(self.spans.as_deref(), &mut self.counters);
        if self.counters != self.loaded {
            self.counters.save(self.state);
        }
        let stats = RangeStats {
            steps: self.steps,
            largest_change: self.largest_change,
            feeds: self.spans.as_deref().and_then(Spans::usage),
            ..self.counters.range_stats()
        };
        (stats, self.counters)
    }

    /// Deletes up to `most` expired keys, and returns `true` if the deadline index has shrunk. A large
    /// collection stays if `is_locked` returns `true` for its key, because its transaction may extend its
    /// life, and carries only the members that change.
    pub(crate) fn purge_unless(&mut self, most: usize, is_locked: impl Fn(&S, &[u8]) -> bool) -> bool {
        if self.counters.next_expiry > self.counters.clock {
            return false;
        }
        let (start, end) = deadline_rows();
        let clock = self.counters.clock;
        let mut due = Vec::new();
        let mut next = u64::MAX;
        self.state.scan(start, end, &mut |row, mark| {
            let (deadline, _) = read_deadline_row(row).expect("only index rows lie between the bounds");
            if deadline > clock || due.len() == most {
                next = deadline;
                return ControlFlow::Break(());
            }
            due.push((Bytes::copy_from_slice(row), deadline, mark == POSTPONED));
            ControlFlow::Continue(())
        });
        let mut has_shrunk = false;
        for (index_row, deadline, is_postponed) in due {
            let (_, key) = read_deadline_row(&index_row).expect("it was read before");
            // The index row may be stale. A split moves keys away but leaves their index rows, and a later
            // merge may bring the keys back with other deadlines, or not at all.
            let found = self.span.contains(key).then(|| self.find_head(key));
            let is_due = |stored: u64| stored == deadline || (is_postponed && stored < deadline);
            let found = found.filter(|found| found.stored_deadline.is_some_and(is_due));
            if found.as_ref().and_then(KeyLookup::generation).is_some() && is_locked(self.state, key) {
                next = next.min(deadline);
                continue;
            }
            self.state.delete(&index_row);
            has_shrunk = true;
            if found.is_some() && self.is_mirrored(key) {
                let later = clock.saturating_add(POSTPONED_EXPIRY_MS);
                self.state
                    .put(deadline_row(later, key), Bytes::from_static(POSTPONED));
                next = next.min(later);
            } else if let Some(found) = found {
                self.uncount(&found.row, found.weight().expect("it has a deadline"));
                self.move_due(&found, None);
                self.discard_members(&found);
                self.counters.version += 1;
                self.state.delete(&found.row);
                self.record_removal(key, true);
                self.notices.add(key, News::Expired);
            }
        }
        self.counters.next_expiry = next;
        has_shrunk
    }

    /// Returns the version of `key`, or `None` if the key does not exist.
    pub(crate) fn version(&self, key: &[u8]) -> Option<u64> {
        self.find_head(key).live.map(|live| live.version)
    }

    pub(crate) fn find(&self, key: &[u8]) -> KeyLookup {
        let row = user_row_key(key);
        let bytes = self.state.get(&row);
        KeyLookup::new(row, bytes.map(whole), self.counters.clock)
    }

    /// Finds a key without loading its whole value, which may be large. The result may hold only a prefix of
    /// the value.
    pub(crate) fn find_head(&self, key: &[u8]) -> KeyLookup {
        let row = user_row_key(key);
        let head = self.state.head(&row);
        KeyLookup::new(row, head, self.counters.clock)
    }

    /// Looks up `key`, and reads its whole value only if `is_needed` is set. In either case, the whole row
    /// counts against the limit on the bytes that a transaction may access.
    pub(crate) fn find_charged(&self, key: &[u8], is_needed: bool) -> KeyLookup {
        if is_needed {
            return self.find(key);
        }
        let row = user_row_key(key);
        let head = self.state.charged_head(&row);
        KeyLookup::new(row, head, self.counters.clock)
    }

    /// Converts `lifetime` to a deadline at the current group clock. `old` is the key's current deadline.
    pub(crate) fn deadline(&self, lifetime: Lifetime, old: Option<u64>) -> Result<Option<u64>, Failure> {
        lifetime.deadline(self.now(), old).ok_or(Failure::InvalidLifetime)
    }

    /// Returns the time from which lifetimes are counted, which is normally the group clock.
    pub(crate) fn now(&self) -> u64 {
        self.replayed_at.unwrap_or(self.counters.clock)
    }

    /// Returns `true` if `key` mirrors a key of another server, which alone decides when it expires.
    fn is_mirrored(&self, key: &[u8]) -> bool {
        self.spans.as_ref().is_some_and(|spans| spans.is_mirrored(key))
    }

    /// Returns `true` if a write of `key` with this `deadline` deletes the key.
    pub(crate) fn is_too_late(&self, key: &[u8], deadline: Option<u64>) -> bool {
        deadline.is_some_and(|deadline| deadline <= self.counters.clock && !self.is_mirrored(key))
    }

    /// Writes a value with the given deadline, or deletes the key if that deadline has already passed.
    pub(crate) fn write_until(&mut self, found: &KeyLookup, deadline: Option<u64>, value: &[u8]) {
        if self.is_too_late(found.key(), deadline) {
            self.remove(found);
        } else {
            self.write(found, deadline, &[value]);
        }
    }

    pub(crate) fn write(&mut self, found: &KeyLookup, deadline: Option<u64>, parts: &[&[u8]]) {
        debug_assert!(deadline.is_none_or(|deadline| deadline <= DEADLINE_MAX));
        if self.needs_pieces(parts.iter().map(|part| part.len()).sum()) {
            return self.write_pieces(found, deadline, parts);
        }
        self.record_expiry(found);
        self.counters.version += 1;
        self.discard_members(found);
        let record = Record::encode(self.counters.version, deadline, parts);
        self.record_put(found.key(), &record);
        self.replace(found, deadline, record);
    }

    /// Returns `true` if a string of `length` bytes is written in pieces. Gateways run the command for such a string as a
    /// program, so no log entry changes its effect.
    fn needs_pieces(&self, length: usize) -> bool {
        length > WHOLE_BYTES_MAX && self.budget.is_program()
    }

    /// Fails if `value` is too long to be written as a key's string, or if a program has no memory for its pieces.
    pub(crate) fn check_value(&self, value: &[u8]) -> Result<(), Failure> {
        if !self.needs_pieces(value.len()) || value.len() as u64 > STRING_BYTES_MAX {
            return check_length(value.len() as u64, VALUE_BYTES_MAX);
        }
        if self.state.reserve_rows(value.len() / PIECE_BYTES, value.len()) {
            Ok(())
        } else {
            Err(self.budget.exhaust())
        }
    }

    /// Records in the feeds that a key which is about to be written has expired, if it is not purged yet. It would
    /// otherwise seem to have lived until now.
    pub(super) fn record_expiry(&mut self, found: &KeyLookup) {
        if found.stored_bytes.is_some() && found.live.is_none() && self.is_in_feed(found.key()) {
            self.counters.version += 1;
            self.record_removal(found.key(), true);
        }
    }

    /// Replaces a key's row with `record`, which has this `deadline`.
    pub(super) fn replace(&mut self, found: &KeyLookup, deadline: Option<u64>, record: Bytes) {
        if found.live.is_none() {
            absence::end(self.state, &self.counters, found.key());
        }
        self.retire(found, deadline);
        self.move_due(found, due::time_in(&record));
        if self.notices.is_on {
            self.notices.add(found.key(), found.news(&record));
        }
        self.count(&found.row, weight(&record, record.len()));
        self.state.put_borrowed(&found.row, record);
    }

    /// Finds a key with its whole string, even if that is stored in pieces. Fails if it holds a collection.
    pub(crate) fn find_string(&self, key: &[u8]) -> Result<KeyLookup, Failure> {
        self.assemble(self.find(key))?.into_string()
    }

    /// Writes a value without a deadline, replacing any existing value.
    pub(crate) fn overwrite(&mut self, key: &[u8], value: &[u8]) {
        if self.notices.is_on || self.is_in_feed(key) || self.needs_pieces(value.len()) {
            return self.write(&self.find_charged(key, false), None, &[value]);
        }
        self.counters.version += 1;
        let record = Record::encode(self.counters.version, None, &[value]);
        let row = user_row_key(key);
        self.count(&row, record.len());
        let mut is_created = true;
        if let Some(old) = self.state.replace_head(&row, record) {
            let old = KeyLookup::new(row, Some(old), self.counters.clock);
            is_created = old.live.is_none();
            self.retire(&old, None);
            self.move_due(&old, None);
            self.discard_members(&old);
        }
        if is_created {
            absence::end(self.state, &self.counters, key);
        }
    }

    /// Updates the counters and the deadline index for the replacement of the row `old` by a row with
    /// `deadline`.
    fn retire(&mut self, old: &KeyLookup, deadline: Option<u64>) {
        if let Some(bytes) = old.weight() {
            self.uncount(&old.row, bytes);
            if old.live.is_none() && !self.is_mirrored(old.key()) {
                self.notices.add(old.key(), News::Expired);
            }
        }
        if old.stored_deadline != deadline {
            self.move_deadline(old, deadline);
        }
    }

    pub(crate) fn remove(&mut self, found: &KeyLookup) {
        if let Some(bytes) = found.weight() {
            self.counters.version += 1;
            self.discard_members(found);
            self.uncount(&found.row, bytes);
            self.move_deadline(found, None);
            self.move_due(found, None);
            self.state.delete(&found.row);
            self.record_removal(found.key(), found.live.is_none());
            self.notices.add(
                found.key(),
                if found.live.is_some() {
                    News::Deleted
                } else {
                    News::Expired
                },
            );
        }
    }

    fn move_due(&mut self, found: &KeyLookup, to: Option<u64>) {
        let old = found.stored_summary.and_then(|summary| summary.due);
        due::change(self.state, &mut self.counters, found.key(), old, to);
    }

    fn move_deadline(&mut self, found: &KeyLookup, to: Option<u64>) {
        let key = found.key();
        if let Some(old) = found.stored_deadline {
            self.state.delete(&deadline_row(old, key));
        }
        if let Some(new) = to {
            self.state.put(deadline_row(new, key), Bytes::new());
            self.counters.next_expiry = self.counters.next_expiry.min(new);
        }
    }
}

/// The result of looking up a key.
pub(crate) struct KeyLookup {
    row: RowKey,
    /// The size of the stored row in bytes, even if the key has expired. `None` if no row is stored.
    stored_bytes: Option<usize>,
    /// The deadline of the stored row, even if it has passed.
    stored_deadline: Option<u64>,
    /// The summary of the stored collection, even if it has expired.
    stored_summary: Option<Summary>,
    /// The decoded row, or `None` if the key is absent or has expired.
    pub(crate) live: Option<Record>,
}

/// Converts a complete row to the form that `State::head` returns: its bytes and its length.
pub(super) fn whole(row: Bytes) -> (Bytes, usize) {
    let length = row.len();
    (row, length)
}

impl KeyLookup {
    /// Creates a lookup result from the row key and from `head`, which holds the stored row or a prefix of
    /// it, and the row's full length.
    pub(crate) fn new(row: RowKey, head: Option<(Bytes, usize)>, clock: u64) -> KeyLookup {
        let stored_bytes = head.as_ref().map(|(_, length)| *length);
        let stored =
            head.map(|(bytes, _)| Record::decode(bytes).expect("rows are checked when they are read"));
        KeyLookup {
            row,
            stored_bytes,
            stored_deadline: stored.as_ref().and_then(|stored| stored.deadline),
            stored_summary: stored.as_ref().and_then(Summary::of),
            live: stored.filter(|stored| stored.deadline.is_none_or(|deadline| deadline > clock)),
        }
    }

    pub(crate) fn key(&self) -> &[u8] {
        user_key(&self.row).expect("a found row is a user key's")
    }

    /// Returns the news that replacing the key's row with `row` is.
    fn news(&self, row: &Bytes) -> News {
        let is_same = |old: &Record| {
            old.deadline.is_some()
                && !old.is_collection
                && self.stored_bytes == Some(row.len())
                && Record::decode(row.clone()).is_some_and(|new| {
                    Record {
                        version: old.version,
                        ..new
                    } == *old
                })
        };
        match &self.live {
            None => News::Created,
            Some(old) if is_same(old) => News::Rewritten,
            Some(_) => News::Updated,
        }
    }

    /// Returns the size of the stored row with its member rows, or `None` if no row is stored.
    fn weight(&self) -> Option<usize> {
        let members = self
            .stored_summary
            .map_or(0, |summary| summary.member_bytes as usize);
        Some(self.stored_bytes? + members)
    }

    /// Returns the kind of the stored collection, even if it has expired.
    pub(super) fn stored_kind(&self) -> Option<Kind> {
        self.stored_summary.map(|summary| summary.kind)
    }

    /// Returns the generation of the stored row's member rows, or `None` if it has none.
    pub(crate) fn generation(&self) -> Option<u64> {
        let summary = self.stored_summary.filter(|summary| !summary.is_packed())?;
        Some(summary.generation)
    }

    /// Returns the lookup result, or fails if the key holds a collection.
    pub(crate) fn into_string(self) -> Result<KeyLookup, Failure> {
        if self.live.as_ref().is_some_and(|live| live.is_collection) {
            Err(Failure::WrongType)
        } else {
            Ok(self)
        }
    }

    /// Returns the key's deadline, or `None` if the key has none or does not exist.
    pub(crate) fn deadline(&self) -> Option<u64> {
        self.live.as_ref()?.deadline
    }

    /// Returns the full length of the key's value, even if only a prefix was loaded. It is 0 if the key does
    /// not exist.
    pub(crate) fn value_length(&self) -> usize {
        match (&self.live, self.stored_bytes) {
            (Some(live), Some(bytes)) => bytes - Record::header_bytes(live.deadline),
            _ => 0,
        }
    }

    /// Returns the key's value, which is empty if the key does not exist.
    pub(crate) fn value(&self) -> Bytes {
        self.live
            .as_ref()
            .map_or_else(Bytes::new, |live| live.value.clone())
    }
}

pub(crate) fn check_length(length: u64, bytes_max: u64) -> Result<(), Failure> {
    if length > bytes_max.min(VALUE_BYTES_MAX) {
        Err(Failure::TooLong)
    } else {
        Ok(())
    }
}
