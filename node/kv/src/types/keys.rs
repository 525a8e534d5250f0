//! The commands that work on keys of any type: they delete, rename, copy and expire keys.

use crate::answer::{self, Failure};
use crate::encoding::{Slice, commands};
use crate::feature_level::{ATOMIC_LEVEL, BASE_LEVEL};
use crate::info::Access::{Read, Update, Write};
use crate::info::AnswerSize::Short;
use crate::info::{CommandInfo, Growth, Keys};
use crate::keyspace::applier::{Applier, KeyLookup};
use crate::keyspace::change::CollectionChange;
use crate::keyspace::database;
use crate::keyspace::event::Event;
use crate::keyspace::head::{Summary, body_of, omissible_intervals};
use crate::keyspace::hidden::HiddenIntervals;
use crate::keyspace::long_value::StagedPieces;
use crate::keyspace::members;
use crate::keyspace::rows::{continue_if, key_rows};
use crate::keyspace::span::Span;
use crate::keyspace::state::{State, Visit};
use crate::limits::{
    FLUSH_KEYS_MAX, PROGRAM_CHANGED_ROWS_MAX, RENEWED_BYTES_MAX, SKIMMED_PER_BYTE, STAGED_BYTES_MIN,
    WHOLE_BYTES_MAX,
};
use crate::operands::Lifetime;
use crate::record::Record;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::ops::{Bound, ControlFlow};
use std::slice;

/// The number of `KeyCommand::Rename`.
pub(crate) const RENAME: u32 = 15;
/// The number of `KeyCommand::Copy`.
pub(crate) const COPY: u32 = 19;

commands! {
    /// A write that works on keys of any type.
    pub enum KeyCommand<'a> {
        /// Deletes keys. Answers `Integer` with the number of keys that existed.
        Delete {
            /// The keys to delete.
            keys: Vec<Slice<'a>>,
        } = 2 => {
            growth: Growth::None,
            keys: Keys::list(keys, Write),
            answer: Short,
            level: BASE_LEVEL,
            event: Event::DELETE,
        },
        /// Deletes keys of a cache as `Delete` does, but with the event `evicted`.
        Evict {
            /// The keys to delete.
            keys: Vec<Slice<'a>>,
        } = 61 => {
            growth: Growth::None,
            keys: Keys::list(keys, Write),
            answer: Short,
            level: ATOMIC_LEVEL,
            event: Event::EVICTED,
        },
        /// Sets or removes a key's deadline. Answers `Integer`: 1 if the deadline was changed, and 0
        /// otherwise.
        Expire {
            /// The key whose deadline changes.
            key: Slice<'a>,
            /// The key's new expiry.
            lifetime: Lifetime,
            /// The condition under which the deadline changes.
            condition: ExpireCondition,
        } = 10 => {
            growth: Growth::Rewrite,
            keys: Keys::one(*key, Update),
            answer: Short,
            level: BASE_LEVEL,
            event: Event::of_lifetime(*lifetime),
        },
        /// Changes a deadline as `Expire` does. If it replaces the deadline of a long string, it also divides that
        /// string into pieces, so that further renewals do not rewrite it.
        Renew {
            /// The key whose deadline changes.
            key: Slice<'a>,
            /// The key's new expiry.
            lifetime: Lifetime,
            /// The condition under which the deadline changes.
            condition: ExpireCondition,
        } = 60 => {
            growth: Growth::Rewrite,
            keys: Keys::one(*key, Update),
            answer: Short,
            level: ATOMIC_LEVEL,
            event: Event::of_lifetime(*lifetime),
        },
        /// Deletes up to `limits::FLUSH_KEYS_MAX` keys of the range. Answers `Integer` with the number of
        /// remaining keys. The caller repeats the command until that number is 0.
        Flush = 13 => {
            growth: Growth::None,
            keys: Keys::All,
            answer: Short,
            level: BASE_LEVEL,
            event: Event::FLUSH,
        },
        /// Renames a key, keeping its value and deadline. Answers `Integer`: 1 on success, or 0 if `absent`
        /// is set and the destination exists. Answers `Nil` if the source does not exist.
        Rename {
            /// The source key.
            key: Slice<'a>,
            /// The destination key. Any existing value is overwritten.
            to: Slice<'a>,
            /// Whether to rename only if the destination does not exist.
            absent: bool,
        } = 15 => {
            growth: Growth::Rewrite,
            keys: Keys::one_and((*key, Update), (slice::from_ref(to), Write)),
            answer: Short,
            level: BASE_LEVEL,
            event: rename_event(key.0, to.0),
        },
        /// Deletes up to `limits::FLUSH_KEYS_MAX` keys of a span. Answers `Integer`: 1 if more keys may
        /// remain, and 0 otherwise. The caller repeats the command until it answers 0.
        FlushSpan {
            /// The inclusive lower bound of the span.
            start: Slice<'a>,
            /// The exclusive upper bound of the span, or `None` for the end of the key space.
            end: Option<Slice<'a>>,
        } = 16 => {
            growth: Growth::None,
            keys: Keys::Within(Span::new(*start, *end)),
            answer: Short,
            level: BASE_LEVEL,
            event: Event::FLUSH,
        },
        /// Copies a key's value and deadline to another key. Answers `Integer`: 1 on success, or 0 if the
        /// source does not exist, or the destination exists and may not be replaced.
        Copy {
            /// The source key.
            key: Slice<'a>,
            /// The destination key.
            to: Slice<'a>,
            /// Whether to overwrite the destination if it exists.
            replace: bool,
        } = 19 => {
            growth: Growth::Extend(0),
            keys: Keys::one_and((*key, Read), (slice::from_ref(to), Write)),
            answer: Short,
            level: BASE_LEVEL,
            event: Event::generic("copy_to").transferring(),
        },
    }
}

/// The conditions under which `Expire` changes a deadline. If no flag is set, the change is unconditional.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "four flags of the protocol, each free of the others"
)]
pub struct ExpireCondition {
    /// Requires that the key has no deadline (NX).
    pub none: bool,
    /// Requires that the key has a deadline (XX).
    pub some: bool,
    /// Requires that the new deadline is later than the current one (GT). No deadline counts as later than
    /// any other.
    pub later: bool,
    /// Requires that the new deadline is earlier than the current one (LT).
    pub earlier: bool,
}

impl<'a> KeyCommand<'a> {
    /// Returns the command that changes a deadline. It is `Renew` if the cluster `allows_pieces`, and otherwise `Expire`.
    pub fn set_lifetime(
        key: Slice<'a>,
        lifetime: Lifetime,
        condition: ExpireCondition,
        allows_pieces: bool,
    ) -> Self {
        if allows_pieces {
            Self::Renew {
                key,
                lifetime,
                condition,
            }
        } else {
            Self::Expire {
                key,
                lifetime,
                condition,
            }
        }
    }

    /// Applies the command, and returns its encoded answer.
    #[rustfmt::skip]
    pub(crate) fn apply<S: State + ?Sized>(&self, applier: &mut Applier<'_, S>) -> Result<Bytes, Failure> {
        match *self {
            Self::Delete { ref keys } | Self::Evict { ref keys } => Ok(applier.delete(keys)),
            Self::Expire { key, lifetime, condition } => applier.expire(key.0, lifetime, condition, false),
            Self::Renew { key, lifetime, condition } => applier.expire(key.0, lifetime, condition, true),
            Self::Flush => Ok(applier.flush_some()),
            Self::Rename { key, to, absent } => applier.rename(key.0, to.0, absent),
            Self::FlushSpan { start, end } => Ok(answer::integer(applier.flush(Span::new(start, end)).into())),
            Self::Copy { key, to, replace } => applier.copy(key.0, to.0, replace),
        }
    }
}

impl<S: State + ?Sized> Applier<'_, S> {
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

    fn expire(
        &mut self,
        key: &[u8],
        lifetime: Lifetime,
        condition: ExpireCondition,
        may_divide: bool,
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
        let is_renewal = old_deadline.is_some() && deadline.is_some() && !self.is_too_late(key, deadline);
        let is_long = (RENEWED_BYTES_MAX + 1..=WHOLE_BYTES_MAX).contains(&old.value.len());
        if may_divide && is_renewal && is_long && !old.is_collection {
            self.budget.spend(1, old.value.len() / SKIMMED_PER_BYTE)?;
            self.write_pieces(&found, deadline, &[&old.value]);
        } else {
            self.budget.spend(old.is_collection.into(), 0)?;
            self.write_deadline(&found, old, deadline);
        }
        Ok(answer::integer(1))
    }

    /// Gives another deadline to the key `found`, whose stored row is `record`.
    pub(super) fn write_deadline(&mut self, found: &KeyLookup, record: &Record, deadline: Option<u64>) {
        if !record.is_collection {
            return self.write_until(found, deadline, &record.value);
        }
        let change = CollectionChange {
            head: Slice(&record.value),
            is_new: found.generation().is_none(),
            members: Vec::new(),
        };
        self.write_collection(found, deadline, &change);
    }

    fn rename(&mut self, key: &[u8], to: &[u8], absent: bool) -> Result<Bytes, Failure> {
        let found = self.find(key);
        let Some(old) = &found.live else {
            return Ok(answer::nil());
        };
        let target = self.find_charged(to, false);
        if absent && target.live.is_some() {
            return Ok(answer::integer(0));
        }
        if key != to {
            let members = self.members_of(&found, old, to)?;
            self.remove(&found);
            self.write_copy(&target, (&found, old), members.as_deref());
        }
        Ok(answer::integer(1))
    }

    fn copy(&mut self, key: &[u8], to: &[u8], replace: bool) -> Result<Bytes, Failure> {
        let found = self.find(key);
        let target = self.find_head(to);
        let is_free = key != to && (replace || target.live.is_none());
        let Some(old) = found.live.as_ref().filter(|_| is_free) else {
            return Ok(answer::integer(0));
        };
        let members = self.members_of(&found, old, to)?;
        self.write_copy(&target, (&found, old), members.as_deref());
        Ok(answer::integer(1))
    }

    /// Returns the parts and values in the member rows of a key that exists with this `record`, and charges for
    /// copying them to the key `to`. Returns `None` if they are so many that a program stages them.
    fn members_of(
        &self,
        found: &KeyLookup,
        record: &Record,
        to: &[u8],
    ) -> Result<Option<Vec<(Bytes, Bytes)>>, Failure> {
        let is_staged = |rows: u64, bytes: u64| {
            self.budget
                .bulk
                .is_some_and(|sizes| rows >= sizes.staged_rows || bytes >= STAGED_BYTES_MIN)
        };
        // A log entry copies hidden rows too, because its effect must never change.
        let omitted = if record.is_collection && self.budget.bulk.is_some() {
            omissible_intervals(&record.value)
        } else {
            HiddenIntervals::default()
        };
        let is_large = |summary: Summary| {
            // The size in the head includes hidden rows, so only the scan shows the size without them.
            let known_bytes = if omitted.is_empty() {
                summary.member_bytes
            } else {
                0
            };
            !summary.is_packed() && is_staged(summary.elements(), known_bytes)
        };
        if Summary::of(record).is_some_and(is_large) {
            // Sharing visits the changed rows, which a transaction must not repeat once memory is refused.
            self.admit_copied_row(to.len())?;
            return Ok(None);
        }
        let new_prefix = members::prefix_key(to, 0).len();
        let mut bytes = 0;
        let is_too_long = |summary: Summary| summary.elements() > PROGRAM_CHANGED_ROWS_MAX as u64;
        if self.replayed_at.is_none() && Summary::of(record).is_some_and(is_too_long) {
            return Err(self.budget.exhaust());
        }
        let mut rows = Vec::new();
        let mut spent = self.budget.spend(record.is_collection.into(), 0);
        self.scan_parts(found, &omitted, &mut |part, value| {
            spent = self.budget.spend(1, to.len() + part.len() + value.len());
            rows.push((Bytes::copy_from_slice(part), value.clone()));
            bytes += (new_prefix + part.len() + value.len()) as u64;
            continue_if(spent.is_ok() && !is_staged(rows.len() as u64, bytes))
        });
        spent?;
        if is_staged(rows.len() as u64, bytes) {
            return Ok(None);
        }
        for (part, value) in &rows {
            self.admit_copied_row(new_prefix + part.len() + value.len())?;
        }
        Ok(Some(rows))
    }

    /// Visits the stored part and the value of each member row of a key, except in the `omitted` intervals and
    /// except staged pieces.
    fn scan_parts(&self, found: &KeyLookup, omitted: &HiddenIntervals, visit: Visit<'_>) {
        let Some(generation) = found.generation() else {
            return;
        };
        let prefix = members::prefix_key(found.key(), generation);
        let mut flow = ControlFlow::Continue(());
        let mut staged = StagedPieces::default();
        for (start, end) in omitted.rows_outside(&prefix) {
            self.state.scan(
                Bound::Included(&start[..]),
                Bound::Excluded(&end[..]),
                &mut |row, value| {
                    let part = &row[prefix.len()..];
                    if !staged.contains(part, value) {
                        flow = visit(part, value);
                    }
                    flow
                },
            );
            if flow.is_break() {
                return;
            }
        }
    }

    /// Charges a program for the memory of a row of `bytes`. It never fails for a log entry.
    fn admit_copied_row(&self, bytes: usize) -> Result<(), Failure> {
        if self.budget.is_program() && !self.state.admit_row(bytes) {
            return Err(self.budget.exhaust());
        }
        Ok(())
    }

    /// Gives the key `target` the value and the deadline of `record`, and these `members`. Without them, it
    /// shares the rows of `source`.
    fn write_copy(
        &mut self,
        target: &KeyLookup,
        (source, record): (&KeyLookup, &Record),
        members: Option<&[(Bytes, Bytes)]>,
    ) {
        let Some(mut summary) = Summary::of(record) else {
            return self.write(target, record.deadline, &[&record.value]);
        };
        let Some(members) = members else {
            let change = CollectionChange {
                head: Slice(&record.value),
                is_new: true,
                members: Vec::new(),
            };
            self.write_collection(target, record.deadline, &change);
            return self.state.share(
                &members::prefix_key(source.key(), summary.generation),
                &members::prefix_key(target.key(), self.counters.version),
            );
        };
        let prefix = members::prefix(target.key(), 0).len();
        let sizes = members
            .iter()
            .map(|(part, value)| prefix + part.len() + value.len());
        summary.member_bytes = sizes.sum::<usize>() as u64;
        let head = [&summary.encode()[..], body_of(&record.value)].concat();
        let change = CollectionChange {
            head: Slice(&head),
            is_new: true,
            members: members
                .iter()
                .map(|(part, value)| (Slice(part), Some(Slice(value))))
                .collect(),
        };
        self.write_collection(target, record.deadline, &change);
    }

    /// Deletes up to `FLUSH_KEYS_MAX` keys of the range. Answers with the number of remaining keys, or with
    /// at least 1 if a recount leaves that number unknown.
    fn flush_some(&mut self) -> Bytes {
        let is_uncounted = self.flush(self.span) && self.counters.uncounted.is_some();
        if !is_uncounted {
            self.counters.uncounted = None;
        }
        let left = self.counters.keys.max(u64::from(is_uncounted));
        answer::integer(left.cast_signed())
    }

    /// Deletes up to `FLUSH_KEYS_MAX` keys of `span`. Returns `true` if more may remain.
    fn flush(&mut self, span: Span<'_>) -> bool {
        let (start, end) = key_rows(span);
        let start = Bound::Included(&start[..]);
        let end = Bound::Excluded(&end[..]);
        let mut rows = Vec::new();
        self.state.scan_heads(start, end, &mut |row, head, length| {
            rows.push((row.into(), (head.clone(), length)));
            continue_if(rows.len() < FLUSH_KEYS_MAX)
        });
        let is_full = rows.len() == FLUSH_KEYS_MAX;
        for (row, head) in rows {
            let found = KeyLookup::new(row, Some(head), self.counters.clock);
            self.remove(&found);
        }
        is_full
    }
}

/// Returns the event of renaming the stored key `from`, which is that of MOVE if `to` lies in another database.
fn rename_event(from: &[u8], to: &[u8]) -> Event {
    let (source, destination) = if database::split(from).0 == database::split(to).0 {
        ("rename_from", "rename_to")
    } else {
        ("move_from", "move_to")
    };
    Event::generic(destination)
        .with_source(Event::generic(source))
        .transferring()
}

/// Returns `true` if `condition` allows replacing the deadline `old` with `new`. No deadline counts as later
/// than any other.
pub(super) fn permits(condition: ExpireCondition, old: Option<u64>, new: Option<u64>) -> bool {
    let new = new.unwrap_or(u64::MAX);
    !(condition.none && old.is_some()
        || condition.some && old.is_none()
        || condition.later && old.is_none_or(|old| new <= old)
        || condition.earlier && old.is_some_and(|old| new >= old))
}
