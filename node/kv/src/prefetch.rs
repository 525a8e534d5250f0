//! Reads the rows that a batch of entries will need, without applying the batch.
//!
//! The caller passes a state whose reads start background loads instead of waiting for the disk, so all rows
//! of the batch are fetched in parallel.
//!
//! The reads are only hints, so this module is not part of the deterministic behaviour. It sees the state
//! before the batch, in which rows that are not loaded yet appear absent. A row that it misses is read from
//! the disk when the entry is applied.

use crate::cleanup::lock_check;
use crate::command::{Command, DecodedStep};
use crate::cost::{BATCH_ROWS_SOFT, COPIED_BYTE, COST_MAX};
use crate::decoded::DecodedWrite;
use crate::encoding::Slice;
use crate::info::{Keys, NamedKeys};
use crate::keyspace::absence;
use crate::keyspace::answer_rows::{ANSWER, BEHIND, answer_row};
use crate::keyspace::applier::KeyLookup;
use crate::keyspace::budget::Budget;
use crate::keyspace::due;
use crate::keyspace::flush::{few_keys, flushed_spans, other_keys, staged_marks};
use crate::keyspace::head::{Kind, Summary};
use crate::keyspace::members::{self, Sweep};
use crate::keyspace::rows::{continue_if, count_down, heads};
use crate::keyspace::segments::Spans;
use crate::keyspace::span::Span;
use crate::keyspace::state::{
    Counters, State, announce, deadline_row, deadline_rows, read_deadline_row, user_row_key,
};
use crate::keyspace::window_rows::WindowRows;
use crate::limits::{
    CLEANED_KEYS_MAX, COUNTED_KEYS_MAX, FLUSH_KEYS_MAX, PURGE_KEYS_MAX, SKIMMED_PER_BYTE, SWEPT_MAX,
    WHOLE_BYTES_MAX,
};
use crate::operands::{Mark, Watched, WindowMark};
use crate::query::{Query, evaluate_now};
use crate::record::Record;
use crate::spans::protocol::{Action, Write};
use crate::txn::locks::{Intent, Locks, floor_row, record_row};
use crate::txn::once::SWEPT;
use crate::txn::protocol::{Commit, Message, RangeLock, Resolve};
use crate::txn::window::earlier_answer;
use crate::types::keys::KeyCommand;
use crate::types::typed::{Typed, TypedOperation};
use bytes::Bytes;
use multiraft::Timestamp;
use std::ops::{Bound, ControlFlow};
use std::sync::Arc;

/// The maximum number of scans that are prefetched for the commands and transaction steps of one batch.
/// Applying may reject a transaction early, so without a limit the prefetch could take much longer than the
/// batch itself.
const SCANS_MAX: usize = 16;

/// The number of full purges that end a batch. A purge accesses at least two rows for each key.
const PURGES_SOFT: usize = BATCH_ROWS_SOFT / (2 * PURGE_KEYS_MAX);

/// The prefetcher for one batch of a group's entries.
pub struct Prefetch<'s, S: ?Sized> {
    state: &'s S,
    span: Span<'s>,
    /// The group's counters as they are before the batch, except that the clock is advanced to the batch's
    /// timestamps.
    counters: Counters,
    /// The number of times that the batch may purge expired keys.
    purges: usize,
    /// The number of cleanup passes over the stored answers to `Command::Once` that the batch makes.
    sweeps: usize,
    scans: usize,
    /// The work on collections that the current entry may still do.
    budget: Budget,
    /// The work on the pieces of whole strings that the batch may still do.
    pieces: Budget,
    /// The intents of the flushes that hold the range before the batch, or that the batch may create.
    flushes: Vec<Arc<Intent>>,
}

impl<'s, S: State + ?Sized> Prefetch<'s, S> {
    /// Begins a batch of a group that serves the keys of `span`.
    pub fn begin(state: &'s S, span: Span<'s>) -> Self {
        Prefetch::with_counters(state, span, Counters::load(state))
    }

    /// Begins to prefetch in the middle of a batch, whose `counters` are not stored yet.
    pub(crate) fn with_counters(state: &'s S, span: Span<'s>, counters: Counters) -> Self {
        Prefetch {
            state,
            span,
            counters,
            purges: 0,
            sweeps: 0,
            scans: 0,
            budget: Budget::none(),
            pieces: Budget::of_request(0),
            flushes: Vec::new(),
        }
    }

    /// Records the range's locks before the batch, because only they show that an entry ends a flush.
    pub fn locks(&mut self, locks: &Locks) {
        self.flushes.extend(locks.flush().cloned());
    }

    /// Records the timestamp of an entry. Call it once for each entry that has one.
    pub fn timestamp(&mut self, timestamp: Timestamp) {
        self.counters.clock = self.counters.clock.max(timestamp.0);
        self.add_purges(1);
    }

    /// Records that an entry may purge `count` times, unless the earlier purges would already end the batch.
    fn add_purges(&mut self, count: usize) {
        if self.purges <= PURGES_SOFT {
            self.purges += count;
        }
    }

    /// Reads the rows that an encoded command, or an entry of a transaction across ranges, names.
    pub fn command(&mut self, payload: &[u8]) {
        if let Ok(write) = DecodedWrite::decode(payload) {
            self.decoded(&write, payload.len());
        } else if let Some(message) = Message::decode(payload) {
            self.message(&message);
        } else if let Some(write) = Write::decode(payload) {
            self.write_span(&write);
        }
    }

    /// Reads the rows that a decoded command names.
    pub(crate) fn decoded(&mut self, write: &DecodedWrite<'_>, payload_bytes: usize) {
        if let Some(mark) = &write.mark {
            let kept = write
                .routing_key()
                .map(|key| self.state.get(&answer_row(key, mark)));
            if kept != Some(None) {
                return;
            }
            self.sweep_for(mark);
        }
        if let Some(mark) = &write.window {
            if write
                .routing_key()
                .map(|key| earlier_answer(self.state, key, mark))
                != Some(Ok(None))
            {
                return;
            }
            self.sweep_for_slot(mark);
        }
        self.budget = Budget::of_request(payload_bytes);
        match (write.command.info().keys, &write.steps) {
            (_, Err(_)) => {}
            (Keys::Steps(watched, _), Ok(steps)) => self.transaction(watched, steps),
            _ => self.write(&write.command),
        }
    }

    /// Records that an entry stores an answer under `mark`, and may therefore delete expired ones.
    pub(crate) fn sweep_for(&mut self, mark: &Mark) {
        self.sweeps += usize::from(mark.starts_sweep());
    }

    /// Reads the slots that an entry with this `mark` sweeps, and records that it may store a long answer.
    pub(crate) fn sweep_for_slot(&mut self, mark: &WindowMark) {
        if mark.sweeps {
            WindowRows::load(self.state);
        }
        if self.counters.answers_until > 0 {
            self.sweep_for(&mark.of_long_answer());
        }
    }

    /// Reads the range's feeds and fences, and the expired keys and answers that the batch will remove.
    pub fn finish(mut self) {
        Spans::load(self.state, &self.counters);
        let Counters {
            clock,
            next_expiry,
            answers_until,
            ..
        } = self.counters;
        if next_expiry <= clock {
            self.expired();
        }
        if answers_until > 0 && answers_until <= clock {
            self.answers(&[ANSWER], self.purges);
            WindowRows::load(self.state);
        }
        if self.sweeps > 0 {
            let from = self.state.get(SWEPT);
            self.answers(from.as_deref().unwrap_or(&[ANSWER]), self.sweeps);
        }
    }

    fn write(&mut self, command: &Command<'_>) {
        if let Command::Typed(typed) = command {
            return self.typed(typed);
        }
        if let Command::Stage(stage) = command
            && let Some(generation) = stage.generation
        {
            self.state.get(&stage.mark_row(generation));
        }
        if let Command::Watch { keys } = command {
            let own_keys = keys.iter().filter(|key| self.span.contains(key.0));
            return own_keys.for_each(|key| self.key(*key, false));
        }
        if let Command::FindDue = command {
            return drop(due::read(self.state, self.span, &self.counters));
        }
        if let Command::CleanUp = command {
            return self.clean_up();
        }
        if let Command::Key(KeyCommand::Rename { key, .. } | KeyCommand::Copy { key, .. }) = command {
            self.members(key.0);
        }
        if let Command::Key(KeyCommand::Expire { key, .. } | KeyCommand::Renew { key, .. }) = command {
            return drop(self.row(*key, true));
        }
        match command.info().keys {
            // A `StringCommand::Batch` without operations counts the keys that a split or a merge left
            // uncounted, and keeps up the history, so load the rows for both.
            Keys::Named(NamedKeys::Operations([])) => {
                self.uncounted();
                self.history();
                self.garbage();
            }
            Keys::Named(keys) => self.keys(keys),
            Keys::Within(span) | Keys::Exactly(span) | Keys::From(span) => self.flush(span),
            Keys::All => self.flush(self.span),
            Keys::Once(..) | Keys::Steps(..) => {
                unreachable!("`decoded` unwraps the commands that contain others")
            }
        }
    }

    fn message(&mut self, message: &Message<'_>) {
        match message {
            Message::Lock(lock) => {
                lock.keys
                    .iter()
                    .for_each(|(key, needs_value)| self.key(*key, *needs_value));
                if let Some(home) = lock.as_home {
                    self.state.get(&floor_row(lock.attempt));
                    if let Some(once) = home.once {
                        self.state.get(&answer_row(once.key.0, &once.mark));
                    }
                }
            }
            Message::Commit(Commit { home: resolve, .. }) | Message::Resolve(resolve) => {
                self.end_flush(resolve);
                resolve
                    .changes
                    .iter()
                    .for_each(|change| self.key(change.key, false));
            }
            Message::Abort { attempt, .. } => {
                self.state.get(&record_row(*attempt));
                self.state.get(&floor_row(*attempt));
            }
            Message::LockRange(lock) => self.lock_range(lock),
            Message::Forget { .. } => {}
        }
        if let Message::Commit(Commit {
            kept: Some((once, _)),
            ..
        }) = message
        {
            self.sweep_for(&once.mark);
        }
    }

    fn lock_range(&mut self, lock: &RangeLock<'_>) {
        self.state.get(&floor_row(lock.attempt));
        for span in flushed_spans(lock.scope, self.span) {
            heads(self.state, span.as_span(), 1, |_, _| {});
        }
        self.flushes.push(Intent::of_range(0, lock));
    }

    /// Reads the rows that `Applier::flush_database` reads, if `resolve` commits a participant of a flush.
    fn end_flush(&self, resolve: &Resolve<'_>) {
        let is_committed =
            |intent: &&Arc<Intent>| intent.attempt == resolve.attempt && !resolve.changes.is_empty();
        let intent = self.flushes.iter().find(is_committed);
        let Some(flush) = intent.and_then(|intent| intent.flush.as_ref()) else {
            return;
        };
        let locked = Span {
            end: flush.end.as_deref(),
            ..self.span
        };
        let flushed = flushed_spans(flush.scope, locked);
        if few_keys(self.state, &flushed, self.counters.clock).is_some() {
            return;
        }
        if self.counters.has_garbage.is_some() {
            for span in &flushed {
                staged_marks(self.state, span.as_span());
            }
        }
        let mut index = Vec::new();
        other_keys(self.state, self.span, &flushed, |key, head| {
            index.extend(Record::deadline_in(head).map(|deadline| deadline_row(deadline, key)));
        });
        for row in index {
            self.state.get(&row);
        }
    }

    fn write_span(&mut self, write: &Write<'_>) {
        if let Action::Import(pieces) = &write.action {
            for piece in pieces.iter().filter(|piece| self.span.contains(piece.key.0)) {
                self.state.head(&user_row_key(piece.key.0));
            }
        }
        if let Action::Put(changes)
        | Action::Mirror {
            changes: Some(changes),
            ..
        } = &write.action
        {
            for change in changes.iter().filter(|change| self.span.contains(change.key.0)) {
                self.state.head(&user_row_key(change.key.0));
            }
        }
        let staged = match &write.action {
            Action::Stage(piece) => piece.generation.map(|generation| (piece.key.0, generation)),
            Action::Adopt(adoption) => {
                Summary::decode(adoption.head.0).map(|summary| (adoption.key.0, summary.generation))
            }
            _ => None,
        };
        if let Some((key, generation)) = staged.filter(|(key, _)| self.span.contains(key)) {
            self.state.head(&user_row_key(key));
            self.state.get(&members::garbage_row(key, generation));
            self.copied_rows(key, generation, write.copied_bytes());
        }
        let reads_keys = matches!(
            write.action,
            Action::Fence { .. }
                | Action::FenceFor { .. }
                | Action::Mirror { changes: None, .. }
                | Action::Load { .. }
                | Action::LoadCollections { .. }
        );
        if let Some(span) = self
            .span
            .clip(write.span.as_span())
            .filter(|_| reads_keys && self.may_scan())
        {
            heads(self.state, span, FLUSH_KEYS_MAX + 1, |_, _| {});
        }
    }

    /// Reads the `bytes` of staged rows that an entry copies into the feed of `key`, if it has one. A long entry
    /// needs no prefetch, because its thread may wait for the disk.
    fn copied_rows(&self, key: &[u8], generation: u64, bytes: u64) {
        if bytes == 0 || bytes * COPIED_BYTE > COST_MAX {
            return;
        }
        if Spans::load(self.state, &self.counters).is_none_or(|spans| spans.feed_position(key).is_none()) {
            return;
        }
        let start = members::prefix_key(key, generation);
        let end = members::end_of(&start);
        let mut passed = 0;
        self.state.scan(
            Bound::Included(&start),
            Bound::Excluded(&end),
            &mut |row, value| {
                passed += (row.len() + value.len()) as u64;
                continue_if(passed <= bytes)
            },
        );
    }

    fn clean_up(&mut self) {
        if self.may_scan() {
            self.add_purges(CLEANED_KEYS_MAX / PURGE_KEYS_MAX);
        }
        self.history();
        self.garbage();
    }

    fn garbage(&mut self) {
        if self.counters.has_garbage == Some(true) && self.may_scan() {
            Sweep::next(self.state, self.span, self.counters.clock, lock_check());
        }
    }

    fn history(&mut self) {
        if let Some(spans) = Spans::load(self.state, &self.counters).filter(|_| self.may_scan()) {
            spans.prefetch(self.state, self.span, self.counters.clock);
        }
    }

    /// Runs an operation without installing its changes, because only that shows which parts it reads.
    fn typed(&mut self, typed: &Typed<'_>) {
        if let TypedOperation::Bitfield(_) | TypedOperation::HyperLogLog(_) = typed.operation {
            // These operations read only their keys. Running them would copy each value, which no budget limits.
            typed.keys.iter().for_each(|key| self.key(*key, true));
        } else if typed.info().keys.are_within(self.span) {
            if typed.keys.len() > 1 || self.counters.answers_until > 0 {
                // Installing a change reads the key's head even if the operation does not, and a new key's absence row.
                typed.keys.iter().for_each(|key| self.key(*key, false));
            }
            if !matches!(typed.keys[..], [key] if self.has_only_head(key)) {
                typed.evaluate(self.state, &self.budget, (&self.counters, self.counters.clock));
            }
        }
    }

    /// Reads the row of `key`, and returns `true` if the key has no member rows.
    fn has_only_head(&self, key: Slice<'_>) -> bool {
        let record = self.state.get(&user_row_key(key.0)).and_then(Record::decode);
        let summary = record.as_ref().and_then(Summary::of);
        summary.is_none_or(|summary| summary.is_packed())
    }

    /// Reads the member rows of `key`, as far as the entry's budget allows a command to copy them.
    fn members(&self, key: &[u8]) {
        let row = user_row_key(key);
        let head = self.state.head(&row);
        let Some(generation) = KeyLookup::new(row, head, 0).generation() else {
            return;
        };
        let start = members::prefix_key(key, generation);
        let end = members::end_of(&start);
        self.state
            .scan(Bound::Included(&start), Bound::Excluded(&end), &mut |_, value| {
                self.budget
                    .spend(1, value.len())
                    .map_or(ControlFlow::Break(()), ControlFlow::Continue)
            });
    }

    fn read(&mut self, query: &Query<'_>) {
        if let Query::Typed(typed) = query {
            return self.typed(typed);
        }
        match query.info().keys {
            keys if matches!(query, Query::Range { key, .. } if !self.has_only_head(*key)) => {
                if keys.are_within(self.span) {
                    evaluate_now(self.state, query, &self.counters, self.span, &self.budget);
                }
            }
            Keys::Named(keys) => self.keys(keys),
            keys if keys.are_within(self.span) && self.may_scan() => {
                evaluate_now(self.state, query, &self.counters, self.span, &self.budget);
            }
            _ => {}
        }
    }

    fn transaction(&mut self, watched: &[Watched<'_>], steps: &[DecodedStep<'_>]) {
        watched.iter().for_each(|one| self.key(one.key, false));
        self.add_purges(steps.len() / PURGE_KEYS_MAX);
        announce(
            self.state,
            steps.iter().filter_map(|step| step.keys().routing_key()),
        );
        for step in steps {
            match step {
                DecodedStep::Write(command) => self.write(command),
                DecodedStep::Read(query) => self.read(query),
            }
        }
    }

    fn keys(&mut self, keys: NamedKeys<'_, '_>) {
        keys.iter()
            .for_each(|(key, access)| self.key(key, access.reads_value()));
    }

    /// Reads the row of `key`. If the value is needed, it also reads the pieces of a string that a request may assemble.
    fn key(&self, key: Slice<'_>, needs_value: bool) {
        let row = self.row(key, needs_value).filter(|_| needs_value);
        let summary = row.and_then(|row| Summary::in_row(&row));
        if let Some(string) = summary.filter(|summary| summary.kind == Kind::String && !summary.is_packed())
            && string.length <= WHOLE_BYTES_MAX as u64
            && self
                .pieces
                .spend(0, string.member_bytes as usize / SKIMMED_PER_BYTE)
                .is_ok()
        {
            let start = members::prefix_key(key.0, string.generation);
            let end = members::end_of(&start);
            let visit = &mut |_: &[u8], _: &Bytes| ControlFlow::Continue(());
            self.state
                .scan(Bound::Included(&start), Bound::Excluded(&end), visit);
        }
    }

    /// Reads and returns the row of `key`, or only its start unless it `needs_value`.
    fn row(&self, key: Slice<'_>, needs_value: bool) -> Option<Bytes> {
        let row = user_row_key(key.0);
        let stored = if needs_value {
            self.state.get(&row)
        } else {
            self.state.head(&row).map(|(head, _)| head)
        };
        if stored.is_none() {
            absence::stored_version(self.state, &self.counters, key.0);
        }
        stored
    }

    /// Counts one more prefetched scan. Returns `false` if the current batch exceeds `SCANS_MAX`, so that the
    /// scan must be skipped.
    fn may_scan(&mut self) -> bool {
        self.scans += 1;
        self.scans <= SCANS_MAX
    }

    fn flush(&mut self, span: Span<'_>) {
        if self.may_scan() {
            heads(self.state, span, FLUSH_KEYS_MAX, |_, _| {});
        }
    }

    /// Reads the next keys that a split or a merge left uncounted, and their rows in the index of deadlines.
    fn uncounted(&mut self) {
        let Some(from) = self.counters.uncounted.clone().filter(|_| self.may_scan()) else {
            return;
        };
        let span = Span {
            start: &from,
            ..self.span
        };
        let mut index = Vec::new();
        heads(self.state, span, COUNTED_KEYS_MAX + 1, |key, head| {
            let deadline = Record::decode(head.clone()).and_then(|record| record.deadline);
            index.extend(deadline.map(|deadline| deadline_row(deadline, key)));
        });
        for row in index {
            self.state.get(&row);
        }
    }

    fn expired(&mut self) {
        let most = self.purges * PURGE_KEYS_MAX;
        let mut keys = Vec::new();
        let (start, end) = deadline_rows();
        self.state
            .scan(start, end, &mut |row, _| match read_deadline_row(row) {
                Some((deadline, key)) if deadline <= self.counters.clock && keys.len() < most => {
                    keys.push(key.to_vec());
                    ControlFlow::Continue(())
                }
                _ => ControlFlow::Break(()),
            });
        keys.iter().for_each(|key| self.key(Slice(key), false));
    }

    /// Reads the stored answers to `Command::Once` that `sweeps` cleanup passes will examine, starting at the
    /// row `from`.
    fn answers(&self, from: &[u8], sweeps: usize) {
        let mut left = sweeps * SWEPT_MAX + 1;
        let start = Bound::Included(from);
        let end = Bound::Excluded(BEHIND);
        self.state
            .scan_heads(start, end, &mut |_, _, _| count_down(&mut left));
    }
}

#[cfg(test)]
mod tests;
