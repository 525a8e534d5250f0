//! The operations from which all commands are built: find, write and remove a key.
//!
//! These operations keep the index of deadlines and the range's counters in step with its rows, so a command
//! never accesses the rows directly.

use super::span::Span;
use super::state::{
    Counters, RangeStats, State, deadline_row, deadline_rows, read_deadline_row, user_key, user_row,
};
use crate::answer::Failure;
use crate::limits::{DEADLINE_MAX, PURGE_KEYS_MAX, VALUE_BYTES_MAX};
use crate::operands::Lifetime;
use crate::record::Record;
use bytes::Bytes;
use std::ops::ControlFlow;

/// Applies one batch of entries of one group. The group's counters are read once and written once.
pub struct Applier<'s, S: State + ?Sized> {
    pub(crate) state: &'s mut S,
    pub(crate) counters: Counters,
    pub(crate) loaded: Counters,
    pub(crate) span: Span<'s>,
    /// Of transactions.
    pub(crate) steps: u64,
}

impl<'s, S: State + ?Sized> Applier<'s, S> {
    /// Begins a batch of a group that serves every key.
    pub fn begin(state: &'s mut S) -> Self {
        Applier::begin_within(state, Span::ALL)
    }

    /// Begins a batch of a group that serves these keys; commands that name others change nothing but the clock.
    pub fn begin_within(state: &'s mut S, span: Span<'s>) -> Self {
        let counters = Counters::load(state);
        Applier {
            state,
            loaded: counters.clone(),
            counters,
            span,
            steps: 0,
        }
    }

    /// Ends the batch. Without it the counters are lost. Returns what `outlook` would say now.
    pub fn finish(self) -> RangeStats {
        if self.counters != self.loaded {
            self.counters.save(self.state);
        }
        RangeStats {
            steps: self.steps,
            ..self.counters.range_stats()
        }
    }

    /// Removes keys whose deadline has come, no more than `PURGE_KEYS_MAX`.
    pub(crate) fn purge(&mut self) {
        if self.counters.next_expiry > self.counters.clock {
            return;
        }
        let (start, end) = deadline_rows();
        let clock = self.counters.clock;
        let (mut due, mut next) = (Vec::new(), u64::MAX);
        self.state.scan(start, end, &mut |row, _| {
            let (deadline, _) = read_deadline_row(row).expect("only index rows lie between the bounds");
            if deadline > clock || due.len() == PURGE_KEYS_MAX {
                next = deadline;
                return ControlFlow::Break(());
            }
            due.push((Bytes::copy_from_slice(row), deadline));
            ControlFlow::Continue(())
        });
        for (index_row, deadline) in due {
            self.state.delete(&index_row);
            let (_, key) = read_deadline_row(&index_row).expect("it was read before");
            // A split takes keys away and leaves their index. A merge brings them back, perhaps with other deadlines, or not at all.
            let found = self.span.contains(key).then(|| self.find_head(key));
            if let Some(found) = found.filter(|found| found.stored_deadline == Some(deadline)) {
                self.uncount(&found.row, found.stored_bytes.expect("it has a deadline"));
                self.counters.version += 1;
                self.state.delete(&found.row);
            }
        }
        self.counters.next_expiry = next;
    }

    /// The version of a key that exists.
    pub(crate) fn version(&self, key: &[u8]) -> Option<u64> {
        self.find_head(key).live.map(|live| live.version)
    }

    pub(crate) fn find(&self, key: &[u8]) -> Found {
        let row = user_row(key);
        let bytes = self.state.get(&row);
        Found::new(row, bytes.map(whole), self.counters.clock)
    }

    /// The same for whoever does not look at the value, which may be long: only the beginning of it is there.
    pub(crate) fn find_head(&self, key: &[u8]) -> Found {
        let row = user_row(key);
        let head = self.state.head(&row);
        Found::new(row, head, self.counters.clock)
    }

    /// Finds a key, and reads its whole value only if it `is_needed`. A transaction is charged for the whole row either way.
    pub(crate) fn find_charged(&self, key: &[u8], is_needed: bool) -> Found {
        if is_needed {
            return self.find(key);
        }
        let row = user_row(key);
        let head = self.state.charged_head(&row);
        Found::new(row, head, self.counters.clock)
    }

    /// The deadline that a lifetime means now.
    pub(crate) fn deadline(&self, lifetime: Lifetime, old: Option<u64>) -> Result<Option<u64>, Failure> {
        let now = i64::try_from(self.counters.clock).map_err(|_| Failure::InvalidLifetime)?;
        let deadline = match lifetime {
            Lifetime::Forever => return Ok(None),
            Lifetime::Keep => return Ok(old),
            Lifetime::After(ms) => now.checked_add(ms).ok_or(Failure::InvalidLifetime)?,
            Lifetime::Until(ms) => ms,
        };
        Ok(Some(deadline.max(0).unsigned_abs()))
    }

    /// Writes, or removes if the deadline is past already.
    pub(crate) fn write_until(&mut self, found: &Found, deadline: Option<u64>, value: &[u8]) {
        match deadline {
            Some(deadline) if deadline <= self.counters.clock => self.remove(found),
            deadline => self.write(found, deadline, &[value]),
        }
    }

    pub(crate) fn write(&mut self, found: &Found, deadline: Option<u64>, parts: &[&[u8]]) {
        debug_assert!(deadline.is_none_or(|deadline| deadline <= DEADLINE_MAX));
        self.counters.version += 1;
        self.retire(found, deadline);
        let record = Record::encode(self.counters.version, deadline, parts);
        self.count(&found.row, record.len());
        self.state.put(found.row.clone(), record);
    }

    /// Writes a value without a deadline, whatever is there.
    pub(crate) fn overwrite(&mut self, key: &[u8], value: &[u8]) {
        self.counters.version += 1;
        let record = Record::encode(self.counters.version, None, &[value]);
        let row = user_row(key);
        self.count(&row, record.len());
        if let Some(old) = self.state.replace_head(&row, record) {
            let old = Found::new(row, Some(old), self.counters.clock);
            self.retire(&old, None);
        }
    }

    /// Its place is taken by a row with this deadline.
    fn retire(&mut self, old: &Found, deadline: Option<u64>) {
        if let Some(bytes) = old.stored_bytes {
            self.uncount(&old.row, bytes);
        }
        if old.stored_deadline != deadline {
            self.move_deadline(old, deadline);
        }
    }

    pub(crate) fn remove(&mut self, found: &Found) {
        if let Some(bytes) = found.stored_bytes {
            self.counters.version += 1;
            self.uncount(&found.row, bytes);
            self.move_deadline(found, None);
            self.state.delete(&found.row);
        }
    }

    fn move_deadline(&mut self, found: &Found, to: Option<u64>) {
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

/// A key's row as a command finds it.
pub(crate) struct Found {
    row: Bytes,
    /// A row of so many bytes is there, though perhaps past its deadline.
    stored_bytes: Option<usize>,
    /// That row's deadline.
    stored_deadline: Option<u64>,
    /// The row, if the key exists.
    pub(crate) live: Option<Record>,
}

/// A row where the beginning of one is enough.
fn whole(row: Bytes) -> (Bytes, usize) {
    let length = row.len();
    (row, length)
}

impl Found {
    /// By a row, or its beginning, and the length of the whole.
    pub(crate) fn new(row: Bytes, head: Option<(Bytes, usize)>, clock: u64) -> Found {
        let stored_bytes = head.as_ref().map(|(_, length)| *length);
        let stored =
            head.map(|(bytes, _)| Record::decode(bytes).expect("rows are checked when they are read"));
        Found {
            row,
            stored_bytes,
            stored_deadline: stored.as_ref().and_then(|stored| stored.deadline),
            live: stored.filter(|stored| stored.deadline.is_none_or(|deadline| deadline > clock)),
        }
    }

    fn key(&self) -> &[u8] {
        user_key(&self.row).expect("a found row is a user key's")
    }

    /// The deadline of a key that exists.
    pub(crate) fn deadline(&self) -> Option<u64> {
        self.live.as_ref()?.deadline
    }

    /// The value of a key that exists, or nothing.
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
