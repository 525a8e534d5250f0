//! Applies commands to one group's state. Deterministic: the same entries in the same order give the same rows and
//! answers on every replica, however they are cut into batches.
//!
//! Time is the **group clock**: the largest stamp applied. A key whose deadline is at or before it does not exist,
//! whether it was purged or not; every entry purges a bounded number of such keys before its command.

use crate::answer::{self, Failure};
use crate::command::{Command, Condition, Expect, ExpireCondition, Lifetime, Operation, Slice};
use crate::limits::{DEADLINE_MAX, FLUSH_KEYS_MAX, PURGE_KEYS_MAX, VALUE_BYTES_MAX};
use crate::record::Record;
use crate::span::Span;
use crate::state::{
    Counters, Outlook, State, deadline_row, deadline_rows, read_deadline_row, user_key, user_row, user_rows,
};
use crate::{float, number};
use bytes::Bytes;
use multiraft::Stamp;
use std::ops::{Bound, ControlFlow};

mod bits;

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

    /// An entry without a command: only its stamp counts.
    pub fn stamp(&mut self, stamp: Stamp) {
        self.counters.clock = self.counters.clock.max(stamp.0);
        self.purge();
        self.forget_answers();
    }

    /// An entry with a command: its answer. What cannot be decoded changes nothing but the clock.
    pub fn command(&mut self, stamp: Stamp, payload: &[u8]) -> Bytes {
        self.stamp(stamp);
        let outcome = match Command::decode(payload) {
            Ok(command) if !self.span.holds_command(&command) => Err(Failure::WrongRange),
            Ok(command) => self.run(&command),
            Err(_) => Err(Failure::Undecodable),
        };
        outcome.unwrap_or_else(answer::failed)
    }

    /// Ends the batch. Without it the counters are lost. Returns what `outlook` would say now.
    pub fn finish(self) -> Outlook {
        if self.counters != self.loaded {
            self.counters.save(self.state);
        }
        Outlook {
            steps: self.steps,
            ..self.counters.outlook()
        }
    }

    pub(crate) fn run(&mut self, command: &Command<'_>) -> Result<Bytes, Failure> {
        match command {
            Command::Put { key, value } => self.put(key.0, value.0),
            Command::Set {
                key,
                value,
                condition,
                lifetime,
                get,
            } => {
                let found = self.find_charged(key.0, *get);
                let old = found.live.as_ref().map(|old| old.value.clone());
                let written = self.set(found, value.0, *condition, *lifetime)?;
                Ok(match (get, old) {
                    (true, Some(old)) => answer::value(&old),
                    (false, _) if written => answer::done(),
                    _ => answer::nil(),
                })
            }
            Command::Delete { keys } => Ok(self.delete(keys)),
            Command::Take { key } => Ok(self.take(key.0)),
            Command::Touch { key, lifetime } => self.touch(key.0, *lifetime),
            Command::PutMany { pairs, absent } => self.put_many(pairs, *absent),
            Command::Add { key, delta } => self.add(key.0, *delta),
            Command::AddFloat { key, delta } => self.add_float(key.0, delta.0),
            Command::Append {
                key,
                value,
                bytes_max,
            } => self.append(key.0, value.0, *bytes_max),
            Command::SetRange {
                key,
                offset,
                value,
                bytes_max,
            } => self.set_range(key.0, *offset, value.0, *bytes_max),
            Command::Expire {
                key,
                lifetime,
                condition,
            } => self.expire(key.0, *lifetime, *condition),
            Command::CompareAndSet {
                key,
                expect,
                value,
                lifetime,
            } => self.compare_and_set(key.0, expect, value.map(|value| value.0), *lifetime),
            Command::Batch { operations } if operations.is_empty() => {
                self.count_some();
                Ok(answer::done())
            }
            Command::Batch { operations } => self.batch(operations),
            Command::Once { mark, command } => self.once(mark, *command),
            Command::Flush => Ok(self.flush_some()),
            Command::FlushSpan { start, end } => Ok(self.flush_span(start.0, end.map(|end| end.0))),
            Command::Transaction { watched, steps } => self.transaction(watched, steps),
            Command::Exec {
                watched,
                steps,
                bytes_max,
            } => self.exec(watched, steps, *bytes_max),
            later => self.run_later(later),
        }
    }

    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<Bytes, Failure> {
        check_length(value.len() as u64, VALUE_BYTES_MAX)?;
        self.overwrite(key, value);
        Ok(answer::done())
    }

    /// Writes under a condition; false: it did not hold.
    fn set(
        &mut self,
        found: Found,
        value: &[u8],
        condition: Condition,
        lifetime: Lifetime,
    ) -> Result<bool, Failure> {
        check_length(value.len() as u64, VALUE_BYTES_MAX)?;
        let deadline = self.deadline(lifetime, found.deadline())?;
        let holds = match condition {
            Condition::Always => true,
            Condition::Absent => found.live.is_none(),
            Condition::Present => found.live.is_some(),
        };
        if holds {
            self.write_until(&found, deadline, value);
        }
        Ok(holds)
    }

    fn delete(&mut self, keys: &[Slice<'_>]) -> Bytes {
        let mut count = 0;
        for key in keys {
            let found = self.find_head(key.0);
            if found.live.is_some() {
                count += 1;
                self.remove(&found);
            }
        }
        answer::integer(count)
    }

    fn take(&mut self, key: &[u8]) -> Bytes {
        let found = self.find(key);
        let Some(old) = &found.live else {
            return answer::nil();
        };
        let taken = answer::value(&old.value);
        self.remove(&found);
        taken
    }

    fn touch(&mut self, key: &[u8], lifetime: Lifetime) -> Result<Bytes, Failure> {
        let found = self.find(key);
        let Some(old) = &found.live else {
            return Ok(answer::nil());
        };
        let deadline = self.deadline(lifetime, old.deadline)?;
        if deadline != old.deadline {
            self.write_until(&found, deadline, &old.value);
        }
        Ok(answer::value(&old.value))
    }

    fn put_many(&mut self, pairs: &[(Slice<'_>, Slice<'_>)], absent: bool) -> Result<Bytes, Failure> {
        for (_, value) in pairs {
            check_length(value.0.len() as u64, VALUE_BYTES_MAX)?;
        }
        if absent
            && pairs
                .iter()
                .any(|(key, _)| self.find_charged(key.0, false).live.is_some())
        {
            return Ok(answer::integer(0));
        }
        for (key, value) in pairs {
            self.overwrite(key.0, value.0);
        }
        Ok(answer::integer(1))
    }

    fn add(&mut self, key: &[u8], delta: i64) -> Result<Bytes, Failure> {
        let found = self.find(key);
        let old = match &found.live {
            None => 0,
            Some(old) => number::parse(&old.value).ok_or(Failure::NotInteger)?,
        };
        let sum = old.checked_add(delta).ok_or(Failure::Overflow)?;
        self.write(&found, found.deadline(), &[number::Text::of(sum).as_bytes()]);
        Ok(answer::integer(sum))
    }

    fn add_float(&mut self, key: &[u8], delta: &[u8]) -> Result<Bytes, Failure> {
        let found = self.find(key);
        let old = found.live.as_ref().map_or(&b"0"[..], |old| &old.value);
        let sum = float::add(old, delta).map_err(|error| match error {
            float::Error::NotFloat => Failure::NotFloat,
            float::Error::NotFinite => Failure::NotFinite,
        })?;
        self.write(&found, found.deadline(), &[sum.as_bytes()]);
        Ok(answer::value(sum.as_bytes()))
    }

    fn append(&mut self, key: &[u8], value: &[u8], bytes_max: u64) -> Result<Bytes, Failure> {
        let found = self.find(key);
        let old = found.value();
        let length = (old.len() + value.len()) as u64;
        check_length(length, bytes_max)?;
        self.write(&found, found.deadline(), &[&old, value]);
        Ok(answer::integer(length.cast_signed()))
    }

    fn set_range(&mut self, key: &[u8], offset: u64, value: &[u8], bytes_max: u64) -> Result<Bytes, Failure> {
        let found = self.find(key);
        let mut bytes = found.value().to_vec();
        if !value.is_empty() {
            let end = offset.saturating_add(value.len() as u64);
            check_length(end, bytes_max)?;
            let start = usize::try_from(offset).map_err(|_| Failure::TooLong)?;
            let end = start + value.len();
            bytes.resize(bytes.len().max(end), 0);
            bytes[start..end].copy_from_slice(value);
            self.write(&found, found.deadline(), &[&bytes]);
        }
        Ok(answer::integer((bytes.len() as u64).cast_signed()))
    }

    fn expire(
        &mut self,
        key: &[u8],
        lifetime: Lifetime,
        condition: ExpireCondition,
    ) -> Result<Bytes, Failure> {
        let found = self.find(key);
        let old_deadline = found.deadline();
        let deadline = self.deadline(lifetime, old_deadline)?;
        let Some(old) = &found.live else {
            return Ok(answer::integer(0));
        };
        let unchanged = lifetime == Lifetime::Forever && old_deadline.is_none();
        if unchanged || !permits(condition, old_deadline, deadline) {
            return Ok(answer::integer(0));
        }
        self.write_until(&found, deadline, &old.value);
        Ok(answer::integer(1))
    }

    fn compare_and_set(
        &mut self,
        key: &[u8],
        expect: &Expect<'_>,
        value: Option<&[u8]>,
        lifetime: Lifetime,
    ) -> Result<Bytes, Failure> {
        check_length(value.map_or(0, <[u8]>::len) as u64, VALUE_BYTES_MAX)?;
        let found = self.find_charged(key, matches!(expect, Expect::Value(_)));
        let deadline = self.deadline(lifetime, found.deadline())?;
        let holds = match (expect, &found.live) {
            (Expect::Absent, old) => old.is_none(),
            (_, None) => false,
            (Expect::Present, Some(_)) => true,
            (Expect::Version(version), Some(old)) => old.version == *version,
            (Expect::Value(value), Some(old)) => old.value == value.0,
        };
        if !holds {
            return Ok(answer::mismatch(found.live.map(|old| old.version)));
        }
        match value {
            Some(value) => self.write_until(&found, deadline, value),
            None => self.remove(&found),
        }
        Ok(answer::integer(self.counters.version.cast_signed()))
    }

    fn batch(&mut self, operations: &[Operation<'_>]) -> Result<Bytes, Failure> {
        for operation in operations {
            if let Operation::Put(_, value) = operation {
                check_length(value.0.len() as u64, VALUE_BYTES_MAX)?;
            }
        }
        for operation in operations {
            match operation {
                Operation::Put(key, value) => self.overwrite(key.0, value.0),
                Operation::Delete(key) => {
                    let found = self.find_head(key.0);
                    self.remove(&found);
                }
            }
        }
        Ok(answer::done())
    }

    fn rename(&mut self, key: &[u8], to: &[u8], absent: bool) -> Bytes {
        let found = self.find(key);
        let Some(old) = &found.live else {
            return answer::nil();
        };
        let target = self.find_charged(to, false);
        if absent && target.live.is_some() {
            return answer::integer(0);
        }
        if key != to {
            self.remove(&found);
            self.write(&target, old.deadline, &[&old.value]);
        }
        answer::integer(1)
    }

    /// Removes some keys; how many are left, or 1 if that is not known.
    fn flush_some(&mut self) -> Bytes {
        let (start, end) = (user_row(self.span.start), self.span.end.map(user_row));
        let end = end
            .as_ref()
            .map_or(user_rows().1, |end| Bound::Excluded(&end[..]));
        let is_uncounted = self.flush(Bound::Included(&start), end) && self.counters.uncounted.is_some();
        if !is_uncounted {
            self.counters.uncounted = None;
        }
        let left = self.counters.keys.max(u64::from(is_uncounted));
        answer::integer(left.cast_signed())
    }

    fn flush_span(&mut self, start: &[u8], end: Option<&[u8]>) -> Bytes {
        let (start, end) = (user_row(start), end.map(user_row));
        let end = end
            .as_ref()
            .map_or(user_rows().1, |end| Bound::Excluded(&end[..]));
        answer::integer(i64::from(self.flush(Bound::Included(&start), end)))
    }

    /// Removes up to `FLUSH_KEYS_MAX` keys; true: there may be more.
    fn flush(&mut self, start: Bound<&[u8]>, end: Bound<&[u8]>) -> bool {
        let mut rows = Vec::new();
        self.state.scan_heads(start, end, &mut |row, head, length| {
            rows.push((Bytes::copy_from_slice(row), (head.clone(), length)));
            if rows.len() < FLUSH_KEYS_MAX {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        });
        let is_full = rows.len() == FLUSH_KEYS_MAX;
        for (row, head) in rows {
            let found = Found::new(row, Some(head), self.counters.clock);
            self.remove(&found);
        }
        is_full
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

    fn find(&self, key: &[u8]) -> Found {
        let row = user_row(key);
        let bytes = self.state.get(&row);
        Found::new(row, bytes.map(whole), self.counters.clock)
    }

    /// The same for whoever does not look at the value, which may be long: only the beginning of it is there.
    fn find_head(&self, key: &[u8]) -> Found {
        let row = user_row(key);
        let head = self.state.head(&row);
        Found::new(row, head, self.counters.clock)
    }

    /// Finds a key, and reads its whole value only if it `is_needed`. A transaction is charged for the whole row either way.
    fn find_charged(&self, key: &[u8], is_needed: bool) -> Found {
        if is_needed {
            return self.find(key);
        }
        let row = user_row(key);
        let head = self.state.charged_head(&row);
        Found::new(row, head, self.counters.clock)
    }

    /// The deadline that a lifetime means now.
    fn deadline(&self, lifetime: Lifetime, old: Option<u64>) -> Result<Option<u64>, Failure> {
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
    fn write_until(&mut self, found: &Found, deadline: Option<u64>, value: &[u8]) {
        match deadline {
            Some(deadline) if deadline <= self.counters.clock => self.remove(found),
            deadline => self.write(found, deadline, &[value]),
        }
    }

    fn write(&mut self, found: &Found, deadline: Option<u64>, parts: &[&[u8]]) {
        debug_assert!(deadline.is_none_or(|deadline| deadline <= DEADLINE_MAX));
        self.counters.version += 1;
        self.retire(found, deadline);
        let record = Record::encode(self.counters.version, deadline, parts);
        self.count(&found.row, record.len());
        self.state.put(found.row.clone(), record);
    }

    /// Writes a value without a deadline, whatever is there.
    fn overwrite(&mut self, key: &[u8], value: &[u8]) {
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

    fn remove(&mut self, found: &Found) {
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
struct Found {
    row: Bytes,
    /// A row of so many bytes is there, though perhaps past its deadline.
    stored_bytes: Option<usize>,
    /// That row's deadline.
    stored_deadline: Option<u64>,
    /// The row, if the key exists.
    live: Option<Record>,
}

/// A row where the beginning of one is enough.
fn whole(row: Bytes) -> (Bytes, usize) {
    let length = row.len();
    (row, length)
}

impl Found {
    /// By a row, or its beginning, and the length of the whole.
    fn new(row: Bytes, head: Option<(Bytes, usize)>, clock: u64) -> Found {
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
    fn deadline(&self) -> Option<u64> {
        self.live.as_ref()?.deadline
    }

    /// The value of a key that exists, or nothing.
    fn value(&self) -> Bytes {
        self.live
            .as_ref()
            .map_or_else(Bytes::new, |live| live.value.clone())
    }
}

fn check_length(length: u64, bytes_max: u64) -> Result<(), Failure> {
    if length > bytes_max.min(VALUE_BYTES_MAX) {
        Err(Failure::TooLong)
    } else {
        Ok(())
    }
}

/// Whether `Expire` may replace a deadline. No deadline counts as later than any.
fn permits(condition: ExpireCondition, old: Option<u64>, new: Option<u64>) -> bool {
    let new = new.unwrap_or(u64::MAX);
    !(condition.none && old.is_some()
        || condition.some && old.is_none()
        || condition.later && old.is_none_or(|old| new <= old)
        || condition.earlier && old.is_some_and(|old| new >= old))
}
