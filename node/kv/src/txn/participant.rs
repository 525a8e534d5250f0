//! Applies the entries of transactions across ranges.

use crate::answer::{self, Failure};
use crate::collection::string::assembled;
use crate::encoding::Slice;
use crate::info::{Access, Keys};
use crate::keyspace::absence;
use crate::keyspace::applier::Applier;
use crate::keyspace::budget::Budget;
use crate::keyspace::flush::flushed_spans;
use crate::keyspace::head::length_in_pieces;
use crate::keyspace::rows::heads;
use crate::keyspace::span::Span;
use crate::keyspace::state::State;
use crate::limits::{EXEC_ROWS_BYTES_MAX, WHOLE_BYTES_MAX};
use crate::record::Record;
use crate::txn::locks::{Intent, Locks, Update, floor_row, intent_row, record_row};
use crate::txn::protocol::{
    Attempt, Change, Commit, Home, Lock, Message, RangeLock, Reply, Resolve, Row, is_message,
};
use bytes::Bytes;
use multiraft::Timestamp;
use std::sync::Arc;

/// The identity of the range that applies an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Place {
    /// The ID of the range's group.
    pub group: u64,
    /// The generation of the range when the entry is applied.
    pub generation: u64,
}

impl<S: State + ?Sized> Applier<'_, S> {
    /// Applies an entry with a command or a [`Message`] to a range that has these `locks`, and returns the
    /// encoded answer. If the entry is rejected, only its timestamp takes effect.
    pub fn command_with(
        &mut self,
        locks: &mut Locks,
        place: Place,
        timestamp: Timestamp,
        payload: &[u8],
    ) -> Bytes {
        self.timestamp(timestamp);
        let outcome = if is_message(payload) {
            self.message(locks, place, payload)
        } else {
            self.plain_command(locks, payload)
        };
        self.store_history();
        outcome.unwrap_or_else(answer::failed)
    }

    fn message(&mut self, locks: &mut Locks, place: Place, payload: &[u8]) -> Result<Bytes, Failure> {
        let message = Message::decode(payload).ok_or(Failure::Undecodable)?;
        if !self
            .span
            .contains(message.routing_key().ok_or(Failure::Undecodable)?)
        {
            return Err(Failure::WrongRange);
        }
        match message {
            Message::Lock(lock) => self.lock(locks, place, &lock, payload),
            Message::Commit(commit) => self.commit(locks, commit),
            Message::Resolve(resolve) => self.resolve(locks, &resolve).map(|_| Reply::Done.encode()),
            Message::Abort { attempt, home } => Ok(self.abort(locks, attempt, home)),
            Message::Forget { attempt, .. } => Ok(self.forget(locks, attempt)),
            Message::LockRange(lock) => self.lock_range(locks, place, &lock, payload),
        }
    }

    fn lock(
        &mut self,
        locks: &mut Locks,
        place: Place,
        lock: &Lock<'_>,
        payload: &[u8],
    ) -> Result<Bytes, Failure> {
        if !lock.keys.is_sorted_by(|(first, _), (second, _)| first < second) {
            return Err(Failure::Undecodable);
        }
        if !lock.keys.iter().all(|(key, _)| self.span.contains(key.0)) {
            return Err(Failure::WrongRange);
        }
        if let Some(home) = &lock.as_home
            && let Some(answer) = self.check_home(place, lock.attempt, home)?
        {
            return Ok(answer);
        }
        if lock.keys.iter().any(|(key, _)| locks.holder(key.0).is_some()) {
            return Err(Failure::Locked);
        }
        if lock
            .keys
            .iter()
            .any(|(key, _)| self.is_fenced(Keys::one(*key, Access::Write)))
        {
            return Err(Failure::Loading);
        }
        let found = self.read_locked(lock)?;
        self.counters.version += 1;
        let number = self.counters.version;
        let clock = self.counters.clock;
        self.state
            .put(intent_row(number), Bytes::copy_from_slice(payload));
        locks.update(Update::Locked(Intent::new(number, lock)));
        let rows = found.iter().map(|found| found.as_ref().map(row)).collect();
        let mut absences = Vec::new();
        for (at, (key, _)) in lock
            .keys
            .iter()
            .enumerate()
            .filter(|(at, _)| found[*at].is_none())
        {
            let version = absence::stored_version(self.state, &self.counters, key.0);
            absences.extend(version.map(|version| (at as u32, version)));
        }
        Ok(Reply::Granted {
            number,
            clock,
            rows,
            absences,
        }
        .encode())
    }

    fn lock_range(
        &mut self,
        locks: &mut Locks,
        place: Place,
        lock: &RangeLock<'_>,
        payload: &[u8],
    ) -> Result<Bytes, Failure> {
        // With exactly the planned bounds, the participants of a flush leave out no key, and no two lie in
        // one range.
        if self.span != Span::new(lock.start, lock.end) {
            return Err(Failure::WrongRange);
        }
        if let Some(home) = &lock.as_home
            && let Some(answer) = self.check_home(place, lock.attempt, home)?
        {
            return Ok(answer);
        }
        if locks.intents().next().is_some() {
            return Err(Failure::Locked);
        }
        let mut has_feed = false;
        let mut has_keys = false;
        for flushed in flushed_spans(lock.scope, self.span) {
            let flushed = flushed.as_span();
            if self.is_fenced(Keys::Within(flushed)) {
                return Err(Failure::Loading);
            }
            has_feed |= self
                .spans
                .as_ref()
                .is_some_and(|spans| spans.has_feed_in(flushed));
            heads(self.state, flushed, 1, |_, _| has_keys = true);
        }
        self.counters.version += 1;
        let number = self.counters.version;
        let clock = self.counters.clock;
        self.state
            .put(intent_row(number), Bytes::copy_from_slice(payload));
        locks.update(Update::Locked(Intent::of_range(number, lock)));
        let granted = Reply::RangeGranted {
            number,
            clock,
            has_feed,
            has_keys,
        };
        Ok(granted.encode())
    }

    /// Checks the conditions of the home's lock. Returns the answer if the lock must not be taken.
    fn check_home(&self, place: Place, attempt: Attempt, home: &Home<'_>) -> Result<Option<Bytes>, Failure> {
        if (home.group, home.generation) != (place.group, place.generation) {
            return Err(Failure::WrongRange);
        }
        if self.is_at_or_below_floor(attempt) {
            return Ok(Some(Reply::Aborted.encode()));
        }
        let Some(once) = home.once else { return Ok(None) };
        let kept = self.kept_answer(once.key.0, &once.mark)?;
        Ok(kept.map(|answer| Reply::Kept(Slice(&answer)).encode()))
    }

    /// Returns `true` if this attempt, or a later one of its coordinator, was aborted in this range.
    fn is_at_or_below_floor(&self, attempt: Attempt) -> bool {
        let floor = self.state.get(&floor_row(attempt));
        floor.is_some_and(|floor| record_row(attempt) <= floor)
    }

    /// Returns the record of each key that exists, and the length of its value. A value that the transaction
    /// does not need is left out.
    fn read_locked(&self, lock: &Lock<'_>) -> Result<Vec<Option<(Record, usize)>>, Failure> {
        let mut bytes = 0;
        let read = |&(key, needs_value): &(Slice<'_>, bool)| {
            let found = if needs_value {
                self.find(key.0)
            } else {
                self.find_head(key.0)
            };
            let mut length = found.value_length();
            let Some(mut record) = found.live else {
                return Ok(None);
            };
            // The coordinator has no member rows, so it gets a string in pieces as a whole one if possible.
            if let Some(whole) =
                length_in_pieces(&record).filter(|whole| !needs_value || *whole <= WHOLE_BYTES_MAX)
            {
                length = whole;
                if needs_value {
                    record = assembled(&*self.state, &Budget::of_request(0), key.0, record)?;
                }
                record.is_collection = false;
            }
            if needs_value {
                bytes += length;
            } else {
                record.value.clear();
            }
            if bytes as u64 > lock.values_max.min(EXEC_ROWS_BYTES_MAX as u64) {
                Err(Failure::TooMuch)
            } else {
                Ok(Some((record, length)))
            }
        };
        lock.keys.iter().map(read).collect()
    }

    fn commit(&mut self, locks: &mut Locks, mut commit: Commit<'_>) -> Result<Bytes, Failure> {
        let attempt = commit.home.attempt;
        if locks.has_record(attempt) {
            return Ok(Reply::Done.encode());
        }
        if commit
            .kept
            .is_some_and(|(once, _)| !self.span.contains(once.key.0))
        {
            return Err(Failure::WrongRange);
        }
        if !self.resolve(locks, &commit.home)? {
            return Ok(Reply::Aborted.encode());
        }
        if let Some((once, answer)) = commit.kept.take() {
            self.keep_answer(once.key.0, &once.mark, answer.0);
        }
        locks.update(Update::Committed(
            attempt,
            Bytes::copy_from_slice(commit.home.key.0),
        ));
        commit.home.changes.clear();
        self.state
            .put(record_row(attempt), Message::Commit(commit).encode());
        Ok(Reply::Done.encode())
    }

    /// Installs a participant's changes and deletes its intent. Returns `false` if the intent does not exist.
    fn resolve(&mut self, locks: &mut Locks, resolve: &Resolve<'_>) -> Result<bool, Failure> {
        let Some(intent) = find_intent(locks, resolve.attempt, resolve.key, resolve.number) else {
            return Ok(false);
        };
        let is_valid = |change: &Change<'_>| {
            let is_held = locks
                .holder(change.key.0)
                .is_some_and(|holder| holder.number == intent.number);
            is_held && self.span.contains(change.key.0) && change.is_valid()
        };
        if !resolve.changes.iter().all(is_valid) {
            return Err(Failure::Undecodable);
        }
        let mut changes = &resolve.changes[..];
        if let (Some(flush), [_, later @ ..]) = (&intent.flush, changes) {
            let start = &intent.keys[0][..];
            let end = flush.end.as_deref();
            let attempt = intent.attempt;
            let id = [attempt.node, attempt.incarnation, attempt.number];
            self.flush_database(id, flush.scope, Span { start, end });
            changes = later;
        }
        self.install_all(changes);
        self.unlock(locks, intent, !resolve.changes.is_empty());
        Ok(true)
    }

    fn unlock(&mut self, locks: &mut Locks, intent: Arc<Intent>, has_changes: bool) {
        self.state.delete(&intent_row(intent.number));
        locks.update(Update::Unlocked { intent, has_changes });
    }

    fn abort(&mut self, locks: &mut Locks, attempt: Attempt, home: Slice<'_>) -> Bytes {
        if let Some(record) = self.state.get(&record_row(attempt)) {
            return Reply::Committed(Slice(&record)).encode();
        }
        if let Some(intent) = find_intent(locks, attempt, home, None) {
            self.unlock(locks, intent, false);
        }
        // The home's `Lock` may still be on its way. One row for each coordinator rejects it, and needs no
        // expiry. The row also rejects that coordinator's earlier attempts, which are then retried.
        if !self.is_at_or_below_floor(attempt) {
            self.state.put(floor_row(attempt), record_row(attempt));
        }
        Reply::Aborted.encode()
    }

    fn forget(&mut self, locks: &mut Locks, attempt: Attempt) -> Bytes {
        if locks.has_record(attempt) {
            self.state.delete(&record_row(attempt));
            locks.update(Update::Forgotten(attempt));
        }
        Reply::Done.encode()
    }
}

/// Returns the intent of `attempt` that locks `key`, provided that it has the given number, if any.
fn find_intent(locks: &Locks, attempt: Attempt, key: Slice<'_>, number: Option<u64>) -> Option<Arc<Intent>> {
    let intent = locks.holder(key.0)?;
    // After a merge, a late copy of the neighbour's `Resolve` may name the same attempt and the same number.
    if intent.flush.is_some() && intent.keys[0] != key.0 {
        return None;
    }
    (intent.attempt == attempt && number.is_none_or(|number| number == intent.number)).then(|| intent.clone())
}

fn row((record, length): &(Record, usize)) -> Row<'_> {
    Row {
        version: record.version,
        deadline: record.deadline,
        is_collection: record.is_collection,
        length: *length as u64,
        value: Slice(&record.value),
    }
}
