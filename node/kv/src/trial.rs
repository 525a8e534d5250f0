//! Applies a command in one pass if its rows are cached, and otherwise leaves no trace of it.
//!
//! A worker must not wait for the disk, but only running a command shows which rows it reads. So the command runs as a
//! *trial*, in which reads use only the cache. The first of two events decides the trial:
//!
//! * **A read misses the cache.** From then on all rows appear absent, and all writes are dropped. The applier restores its
//!   counters, and the worker applies the entry again after it has loaded the rows (`prefetch.rs`).
//! * **The command writes.** From then on reads may wait for the disk, because the write cannot be undone.
//!
//! A command therefore either writes nothing or sees only true rows, so its effect does not depend on the cache.
//!
//! Most commands read all their rows before they write, and so never wait. If their entry first deletes expired keys, it runs
//! on a draft. The others, such as a write of several keys, first look their rows up with a [`Prefetch`].

use crate::answer::{self, Failure};
use crate::command::{Command, DecodedStep};
use crate::decoded::DecodedWrite;
use crate::info::Keys;
use crate::keyspace::applier::Applier;
use crate::keyspace::members::is_member;
use crate::keyspace::span::Span;
use crate::keyspace::state::{Counters, State, Visit, VisitHeads, read_deadline_row};
use crate::prefetch::Prefetch;
use crate::txn::Place;
use crate::txn::locks::Locks;
use bytes::Bytes;
use multiraft::Timestamp;
use std::cell::Cell;
use std::ops::Bound;

/// The size of a value that takes about as long to copy as one row takes to access, in bytes.
const BYTES_PER_ACCESS: usize = 4 << 10;

/// Rows of which only some are in memory.
pub trait CachedState: State {
    /// Runs `read` on the rows that are in memory. Returns `None` if it has needed any other row.
    fn read_cached<T>(&self, read: impl FnOnce(&dyn State) -> T) -> Option<T>;

    /// Writes a row as [`State::replace_head`] does. Writes nothing and returns `None` if the row that it would replace is
    /// not in memory.
    fn try_replace_head(&mut self, key: &[u8], value: Bytes) -> Option<Option<(Bytes, usize)>> {
        let old = self.read_cached(|rows| rows.head(key))?;
        self.put_borrowed(key, value);
        Some(old)
    }
}

/// The rows of a group, on which commands can run as trials. Outside a trial, they behave as the rows that they wrap.
pub struct TrialRows<'s, S> {
    rows: &'s mut S,
    phase: Cell<Phase>,
    cleanable_rows: u64,
    accessed_rows: Cell<usize>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// No trial runs, or its command has written. Reads may wait for the disk.
    Direct,
    /// The trial has found all its rows in the cache, and has not written.
    Undecided,
    /// The trial has missed the cache.
    Missed,
}

impl<'s, S: CachedState> TrialRows<'s, S> {
    /// Wraps the rows of a group.
    pub fn new(rows: &'s mut S) -> Self {
        let phase = Cell::new(Phase::Direct);
        TrialRows {
            rows,
            phase,
            cleanable_rows: 0,
            accessed_rows: Cell::new(0),
        }
    }

    /// Returns the number of deadlines and members of collections that were written. `Command::CleanUp` may
    /// have to delete each of them later. Every entry writes through these rows, so none is left out.
    pub fn cleanable_rows(&self) -> u64 {
        self.cleanable_rows
    }

    fn count_if_cleanable(&mut self, row: &[u8]) {
        let is_cleanable = is_member(row) || read_deadline_row(row).is_some();
        self.cleanable_rows += u64::from(is_cleanable && !self.has_missed());
    }

    fn count_access(&self) {
        self.accessed_rows.set(self.accessed_rows.get() + 1);
    }

    /// Counts a long value as several accesses, because a command as short as SETBIT copies all of it.
    fn count_value(&self, value: &[u8]) {
        self.accessed_rows
            .set(self.accessed_rows.get() + value.len() / BYTES_PER_ACCESS);
    }

    fn begin_trial(&self) {
        self.phase.set(Phase::Undecided);
    }

    /// Ends the trial. Returns `None` if it has missed the cache.
    fn end_trial(&self) -> Option<()> {
        (self.phase.replace(Phase::Direct) != Phase::Missed).then_some(())
    }

    fn read<T: Default>(&self, read: impl FnOnce(&dyn State) -> T) -> T {
        self.count_access();
        match self.phase.get() {
            Phase::Direct => read(&*self.rows),
            Phase::Undecided => self.rows.read_cached(read).unwrap_or_else(|| {
                self.phase.set(Phase::Missed);
                T::default()
            }),
            Phase::Missed => T::default(),
        }
    }

    fn write(&mut self, write: impl FnOnce(&mut S)) {
        if !self.has_missed() {
            self.phase.set(Phase::Direct);
            self.count_access();
            write(self.rows);
        }
    }
}

impl<S: CachedState> State for TrialRows<'_, S> {
    fn get(&self, key: &[u8]) -> Option<Bytes> {
        self.read(|rows| rows.get(key))
            .inspect(|value| self.count_value(value))
    }

    fn head(&self, key: &[u8]) -> Option<(Bytes, usize)> {
        self.read(|rows| rows.head(key))
    }

    fn scan(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, visit: Visit<'_>) {
        let mut counted = |key: &[u8], value: &Bytes| {
            self.count_access();
            visit(key, value)
        };
        self.read(|rows| rows.scan(start, end, &mut counted));
    }

    fn scan_back(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, visit: Visit<'_>) {
        let mut counted = |key: &[u8], value: &Bytes| {
            self.count_access();
            visit(key, value)
        };
        self.read(|rows| rows.scan_back(start, end, &mut counted));
    }

    fn scan_heads(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, visit: VisitHeads<'_>) {
        let mut counted = |key: &[u8], head: &Bytes, length: usize| {
            self.count_access();
            visit(key, head, length)
        };
        self.read(|rows| rows.scan_heads(start, end, &mut counted));
    }

    fn put(&mut self, key: Bytes, value: Bytes) {
        self.count_if_cleanable(&key);
        self.count_value(&value);
        self.write(|rows| rows.put(key, value));
    }

    fn put_borrowed(&mut self, key: &[u8], value: Bytes) {
        self.count_if_cleanable(key);
        self.count_value(&value);
        self.write(|rows| rows.put_borrowed(key, value));
    }

    fn put_counters(&mut self, key: &'static [u8], value: &[u8]) {
        self.write(|rows| rows.put_counters(key, value));
    }

    fn delete(&mut self, key: &[u8]) {
        self.write(|rows| rows.delete(key));
    }

    fn delete_intervals(&mut self, intervals: &[(Bytes, Bytes)]) {
        self.write(|rows| rows.delete_intervals(intervals));
    }

    fn replace_head(&mut self, key: &[u8], value: Bytes) -> Option<(Bytes, usize)> {
        self.count_access();
        self.count_value(&value);
        match self.phase.get() {
            Phase::Direct => self.rows.replace_head(key, value),
            Phase::Undecided => {
                let Some(old) = self.rows.try_replace_head(key, value) else {
                    self.phase.set(Phase::Missed);
                    return None;
                };
                self.phase.set(Phase::Direct);
                old
            }
            Phase::Missed => None,
        }
    }

    fn has_missed(&self) -> bool {
        self.phase.get() == Phase::Missed
    }

    fn prefetch(&self, keys: &[&[u8]]) {
        self.rows.prefetch(keys);
    }
}

impl<'s, 'r, S: CachedState> Applier<'s, TrialRows<'r, S>> {
    /// Begins a batch as [`Applier::resume`] does. Returns `None` if it needs an internal row that is not cached.
    pub fn try_resume(
        rows: &'s mut TrialRows<'r, S>,
        span: Span<'s>,
        kept: Option<Counters>,
    ) -> Option<Self> {
        rows.begin_trial();
        let applier = Applier::resume(rows, span, kept);
        applier.state.end_trial().map(|()| applier)
    }

    /// Returns how many times the batch has read, scanned or written a row. A long value counts several times.
    pub fn accessed_rows(&self) -> usize {
        self.state.accessed_rows.get()
    }

    /// Calls [`Applier::command_with`], and counts each key that the entry locks or unlocks as an accessed row.
    /// An intent is only one row, but each of its keys changes the index of `locks`.
    pub fn counted_command(
        &mut self,
        locks: &mut Locks,
        place: Place,
        timestamp: Timestamp,
        payload: &[u8],
    ) -> Bytes {
        let before = locks.key_count();
        let answer = self.command_with(locks, place, timestamp, payload);
        *self.state.accessed_rows.get_mut() += locks.key_count().abs_diff(before);
        answer
    }

    /// Applies an entry as [`Applier::command_with`] does. Changes nothing and returns `None` if the entry needs a row
    /// that is not cached, or if it does not hold a [`Command`].
    pub fn try_command(&mut self, locks: &Locks, timestamp: Timestamp, payload: &[u8]) -> Option<Bytes> {
        let write = DecodedWrite::decode(payload).ok()?;
        let run = |applier: &mut Self| {
            applier.timestamp(timestamp);
            applier.check_and_run(locks, &write, payload.len())
        };
        let outcome = if !reads_before_writing(&write) {
            self.look_up(timestamp, |prefetch| prefetch.decoded(&write, payload.len()))?;
            run(self)
        } else if self.counters.is_cleanup_due(timestamp) {
            self.trial(|applier| {
                applier.with_draft(|drafted| {
                    drafted.timestamp(timestamp);
                    let outcome = drafted.check_and_run(locks, &write, payload.len());
                    (!drafted.state.has_missed(), outcome)
                })
            })?
        } else {
            if let Some(mark) = write.mark.filter(|mark| mark.starts_sweep()) {
                self.look_up(timestamp, |prefetch| prefetch.sweep_for(&mark))?;
            }
            if let Some(mark) = write
                .window
                .filter(|mark| mark.sweeps || mark.of_long_answer().starts_sweep())
            {
                self.look_up(timestamp, |prefetch| prefetch.sweep_for_slot(&mark))?;
            }
            self.trial(run)?
        };
        self.store_history();
        Some(outcome.unwrap_or_else(answer::failed))
    }

    /// Prefetches an entry with this `timestamp`. Returns `None` if one of its rows is not cached.
    fn look_up(
        &self,
        timestamp: Timestamp,
        read: impl FnOnce(&mut Prefetch<'_, TrialRows<'r, S>>),
    ) -> Option<()> {
        self.state.begin_trial();
        let mut prefetch = Prefetch::with_counters(&*self.state, self.span, self.counters.clone());
        prefetch.timestamp(timestamp);
        read(&mut prefetch);
        prefetch.finish();
        self.state.end_trial()
    }

    /// Runs a command as a trial. Restores the applier and returns `None` if the trial misses the cache.
    fn trial(
        &mut self,
        run: impl FnOnce(&mut Self) -> Result<Bytes, Failure>,
    ) -> Option<Result<Bytes, Failure>> {
        let before = (self.counters.clone(), self.spans.clone(), self.steps);
        let changed = self.changed_collections.len();
        let noticed = self.notices.mark();
        self.state.begin_trial();
        let outcome = run(self);
        if self.state.end_trial().is_some() {
            return Some(outcome);
        }
        (self.counters, self.spans, self.steps) = before;
        self.changed_collections.truncate(changed);
        self.notices.roll_back(noticed);
        self.recorded.clear();
        None
    }
}

/// Returns `true` if the command reads all its rows before it writes one. If that is wrong, the worker may wait
/// for the disk, but the command still has the right effect.
fn reads_before_writing(write: &DecodedWrite<'_>) -> bool {
    let names_keys = |step: &DecodedStep<'_>| matches!(step.keys(), Keys::Named(keys) if keys.count() > 0);
    match &write.command {
        Command::Typed(_) | Command::Install(_) => true,
        // The steps write to a draft.
        Command::Exec { .. } | Command::Atomic { .. } => write.steps.iter().flatten().all(names_keys),
        command => matches!(command.info().keys, Keys::Named(keys) if keys.count() == 1),
    }
}

#[cfg(test)]
mod tests;
