//! The seeded bugs of transactions. Each rewrites the entries that the product's state machine applies, or its
//! answers. The checkers see the original entry with the rewritten answer, as they would with a faulty machine.
//!
//! A rewrite depends only on the entry and the state, so the replicas of a range still agree. The bug of renewals
//! rewrites the reads of programs instead, on their way to a router.

use super::indexed::{BOARD, SKETCH};
use super::operation::is_list;
use crate::bugs::Bug;
use bytes::Bytes;
use flotilla_kv::answer::failed;
use flotilla_kv::record::Record;
use flotilla_kv::txn::locks::Locks;
use flotilla_kv::txn::protocol::{Message, Reply, Resolve};
use flotilla_kv::window_rows::{WINDOWS, WINDOWS_END};
use flotilla_kv::{self as kv, Applier, Command, Failure, Query, Slice};
use flotilla_range::apply::Machine;
use flotilla_range::merge::Merge;
use flotilla_range::split::is_split;
use multiraft::{Entry, GroupId, Payload, Queried, StateMachine, Timestamp};
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use store_redb::internal::WorkerState;

/// A bug that could affect most transactions affects only one in this many, so that the others still commit.
const ONE_IN: u64 = 8;
/// The size of the key of a window's floor. The keys of slots are longer.
const FLOOR_KEY_BYTES: usize = WINDOWS.len() + size_of::<u64>();

/// One range of a state machine with a seeded bug.
pub(crate) struct FaultyRange<'m> {
    pub(crate) bug: Bug,
    pub(crate) group: GroupId,
    pub(crate) machine: &'m mut Machine,
    pub(crate) rows: &'m mut WorkerState,
}

impl FaultyRange<'_> {
    /// Applies an entry, and returns its answer.
    pub(crate) fn apply(&mut self, entry: &Entry) -> Bytes {
        let Payload::Command(timestamp, payload) = &entry.payload else {
            return self.apply_all(std::slice::from_ref(entry));
        };
        if let Ok(Command::Windowed { .. }) = Command::decode(payload) {
            return self.apply_windowed(entry);
        }
        let mut payloads = Vec::new();
        if self.bug == Bug::SplitDropsIntents && is_split(payload) {
            payloads = self.releases();
        }
        let rewritten = rewrite_entry(self.bug, payload).or_else(|| self.with_current_versions(payload));
        payloads.push(rewritten.unwrap_or_else(|| payload.clone()));
        let with_payload = |payload| Entry {
            id: entry.id,
            payload: Payload::Command(*timestamp, payload),
        };
        let before = matches!(
            self.bug,
            Bug::ReapDropsShadows
                | Bug::SweepTakesStagedRows
                | Bug::RanksMissWrites
                | Bug::DueTimesAreLost
                | Bug::PieceIsNotRewritten
                | Bug::InstalledValueKeepsMark
        )
        .then(|| self.copy());
        let answer = self.apply_all(&payloads.into_iter().map(with_payload).collect::<Vec<_>>());
        if let Some(before) = before {
            self.spoil_collections(&before);
        }
        if self.bug == Bug::SweepTakesStagedRows
            && matches!(Command::decode(payload), Ok(Command::Stage(piece)) if !piece.members.is_empty())
        {
            self.apply_all(&[with_payload(Command::CleanUp.encode())]);
        }
        if self.bug == Bug::DeleteOrphansMembers {
            let (start, end) = kv::members::garbage_rows(kv::Span::ALL);
            self.copy()
                .range(start..end)
                .for_each(|(row, _)| self.rows.delete(self.group, row));
        }
        let is_locked = answer == failed(Failure::Locked);
        if self.bug == Bug::WritesIgnoreLocks && is_locked && Command::decode(payload).is_ok() {
            let answer = self.write_unlocked(*timestamp, payload);
            // The repeated index makes the state machine read the counters again, which the write has changed.
            self.apply_all(&[Entry {
                id: entry.id,
                payload: Payload::Noop(*timestamp),
            }]);
            return answer;
        }
        let rewritten = rewrite_answer(self.bug, payload, &answer);
        if rewritten.is_some()
            && let Some(Message::Abort { attempt, home }) = Message::decode(payload)
        {
            // The record is deleted too, because no recovery would do that after this answer.
            self.apply_all(&[with_payload(Message::Forget { attempt, home }.encode())]);
        }
        rewritten.unwrap_or(answer)
    }

    /// Returns the answer to a read, for which the product's state machine returned `queried`.
    pub(crate) fn answer(&self, query: &[u8], timestamp: Timestamp, queried: Queried) -> Queried {
        let is_locked = matches!(&queried, Queried::Answer(answer) if *answer == failed(Failure::Locked));
        if self.bug == Bug::ReadsIgnoreLocks && is_locked {
            kv::evaluate(&self.copy(), query, timestamp)
        } else {
            queried
        }
    }

    /// Changes the rows that an entry has written, given the rows `before` it.
    fn spoil_collections(&mut self, before: &BTreeMap<Bytes, Bytes>) {
        let after = self.copy();
        if self.bug == Bug::InstalledValueKeepsMark {
            let (start, end) = kv::members::garbage_rows(kv::Span::ALL);
            let is_of_value =
                |row: &[u8]| kv::members::split(row).is_some_and(|(.., prefix)| !prefix.is_empty());
            for (row, mark) in before.range(start..end).filter(|(row, _)| is_of_value(row)) {
                self.rows.put(self.group, row, mark.clone());
            }
        }
        let is_moved = |value: &Bytes| {
            before.iter().any(|(row, old)| {
                old == value
                    && !after.contains_key(row)
                    && kv::members::split(row).is_some_and(|(.., part)| part.first() > Some(&0))
            })
        };
        for (row, value) in after
            .iter()
            .filter(|(row, value)| before.get(*row) != Some(value))
        {
            match self.bug {
                Bug::ReapDropsShadows if is_moved(value) => self.rows.delete(self.group, row),
                Bug::DueTimesAreLost if row[0] == kv::due::DUE => self.rows.delete(self.group, row),
                Bug::PieceIsNotRewritten
                    if kv::members::split(row).is_some_and(|(key, ..)| key.ends_with(SKETCH))
                        && let Some(old) = before.get(row) =>
                {
                    self.rows.put(self.group, row, old.clone());
                }
                Bug::SweepTakesStagedRows
                    if kv::members::is_of_collection(row) && kv::members::staged_until(value).is_some() =>
                {
                    self.rows
                        .put(self.group, row, [&value[..1], &[0; 8]].concat().into())
                }
                Bug::RanksMissWrites if row.ends_with(BOARD) && kv::state::user_key(row).is_some() => {
                    if let Some(spoiled) = before.get(row).and_then(|old| with_meta_of(old, value)) {
                        self.rows.put(self.group, row, spoiled);
                    }
                }
                _ => {}
            }
        }
    }

    /// Applies a write that has a slot, and returns its answer.
    fn apply_windowed(&mut self, entry: &Entry) -> Bytes {
        if self.bug == Bug::RangeIgnoresSlot {
            delete_windows(self.rows, self.group);
        }
        if self.bug == Bug::ReceiptIsNotStored
            && let Some(unmarked) = without_slot(entry)
        {
            return self.apply_all(&[unmarked]);
        }
        let answer = self.apply_all(std::slice::from_ref(entry));
        if self.bug == Bug::SweepKeepsFloor {
            // Runs with this bug have no splits or merges, so every floor comes from a sweep.
            let floors = window_keys(self.rows, self.group)
                .into_iter()
                .filter(|key| key.len() == FLOOR_KEY_BYTES);
            floors.for_each(|key| self.rows.delete(self.group, &key));
        }
        answer
    }

    /// Applies `entries`, and returns the last answer.
    fn apply_all(&mut self, entries: &[Entry]) -> Bytes {
        let mut answers = Vec::new();
        self.machine.apply(self.group, entries, &mut answers);
        answers.pop().expect("every entry has an answer")
    }

    /// Returns a copy of the range's rows.
    fn copy(&self) -> BTreeMap<Bytes, Bytes> {
        let mut copy = BTreeMap::new();
        self.rows.scan(self.group, &[], None, &mut |key, value| {
            copy.insert(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
            ControlFlow::Continue(())
        });
        copy
    }

    /// With `Bug::InstallIgnoresVersions`, rewrites an `Install` so that it expects the versions that its keys have.
    fn with_current_versions(&self, payload: &[u8]) -> Option<Bytes> {
        let Ok(Command::Once { mark, command }) = Command::decode(payload) else {
            return None;
        };
        if self.bug != Bug::InstallIgnoresVersions {
            return None;
        }
        let Ok(Command::Install(mut install)) = Command::decode(command.0) else {
            return None;
        };
        let rows = self.copy();
        for check in &mut install.checks {
            let row = rows
                .iter()
                .find(|(row, _)| kv::state::user_key(row) == Some(check.key.0));
            check.version = row.and_then(|(_, row)| Some(Record::decode(row.clone())?.version));
        }
        let command = Slice(&Command::Install(install).encode());
        Some(Command::Once { mark, command }.encode())
    }

    /// Returns the payloads that delete all intents and commit records of the range.
    fn releases(&self) -> Vec<Bytes> {
        let locks = Locks::load(&self.copy());
        let resolves = locks.intents().map(|intent| {
            Message::Resolve(Resolve {
                attempt: intent.attempt,
                key: Slice(&intent.keys[0]),
                number: None,
                changes: Vec::new(),
            })
        });
        let forgets = locks.records().map(|(attempt, home)| Message::Forget {
            attempt,
            home: Slice(home),
        });
        resolves.chain(forgets).map(|message| message.encode()).collect()
    }

    /// Applies a command as if the range had no locks, and returns its answer.
    fn write_unlocked(&mut self, timestamp: Timestamp, payload: &[u8]) -> Bytes {
        let before = self.copy();
        let mut after = before.clone();
        let mut applier = Applier::begin(&mut after);
        let answer = applier.command(timestamp, payload);
        applier.finish();
        for (key, value) in after {
            if before.get(&key) != Some(&value) {
                self.rows.put(self.group, &key, value);
            }
        }
        answer
    }
}

/// Returns `entry` without its slot, if it holds an `Install` with a receipt.
fn without_slot(entry: &Entry) -> Option<Entry> {
    let Payload::Command(timestamp, payload) = &entry.payload else {
        return None;
    };
    let Ok(Command::Windowed { command, .. }) = Command::decode(payload) else {
        return None;
    };
    let has_receipt =
        matches!(Command::decode(command.0), Ok(Command::Install(install)) if install.receipt.is_some());
    has_receipt.then(|| Entry {
        id: entry.id,
        payload: Payload::Command(*timestamp, payload.slice_ref(command.0)),
    })
}

/// Returns the row `new` of a collection with the `meta` of the row `old`, if that has the same length.
fn with_meta_of(old: &Bytes, new: &Bytes) -> Option<Bytes> {
    let meta = |row: &Bytes| {
        Some(
            kv::head::decode_head(&Record::decode(row.clone())?.value)?
                .1
                .meta
                .0
                .to_vec(),
        )
    };
    let (old, own) = meta(old)
        .zip(meta(new))
        .filter(|(old, own)| !own.is_empty() && old.len() == own.len())?;
    let at = new.windows(own.len()).position(|window| window == own)?;
    Some([&new[..at], &old, &new[at + own.len()..]].concat().into())
}

/// Returns the keys of all slots and floors of a range.
fn window_keys(rows: &WorkerState, group: GroupId) -> Vec<Vec<u8>> {
    let mut keys = Vec::new();
    rows.scan(group, WINDOWS, Some(WINDOWS_END), &mut |key, _| {
        keys.push(key.to_vec());
        ControlFlow::Continue(())
    });
    keys
}

/// Deletes all slots and floors of a range.
pub(crate) fn delete_windows(rows: &mut WorkerState, group: GroupId) {
    for key in window_keys(rows, group) {
        rows.delete(group, &key);
    }
}

/// Returns the read that a router with `bug` handles instead of `query`, if it differs.
pub(super) fn rewrite_read(bug: Bug, query: &[u8]) -> Option<Bytes> {
    let mut query = Query::decode(query).ok()?;
    match (bug, &mut query) {
        (Bug::RenewalsAreIgnored, Query::Members(members)) => members.holder = None,
        _ => return None,
    }
    Some(query.encode())
}

/// Returns the payload that a machine with `bug` applies instead of `payload`, if it differs.
fn rewrite_entry(bug: Bug, payload: &[u8]) -> Option<Bytes> {
    if bug == Bug::MergeDropsWindows
        && let Some(Merge::Rows {
            attempt,
            number,
            mut rows,
        }) = Merge::decode(payload)
    {
        rows.retain(|(key, _)| !key.0.starts_with(WINDOWS));
        return Some(
            Merge::Rows {
                attempt,
                number,
                rows,
            }
            .encode(),
        );
    }
    let mut message = Message::decode(payload)?;
    match (bug, &mut message) {
        (Bug::ResolveDropsChanges, Message::Resolve(resolve)) if resolve.attempt.number % ONE_IN == 0 => {
            resolve.changes.clear();
        }
        (Bug::LockIgnoresKeptAnswer, Message::Lock(lock)) => lock.as_home.as_mut()?.once = None,
        (Bug::RecordOmitsParticipants, Message::Commit(commit)) => commit.others.clear(),
        (Bug::ForgetIsRejected, Message::Forget { attempt, .. }) if attempt.number % ONE_IN == 0 => {
            return Some(Bytes::new());
        }
        _ => return None,
    }
    Some(message.encode())
}

/// Returns the answer that a machine with `bug` gives to `payload` instead of `answer`, if it differs.
fn rewrite_answer(bug: Bug, payload: &[u8], answer: &[u8]) -> Option<Bytes> {
    let mut reply = Reply::decode(answer)?;
    match (bug, Message::decode(payload)?, &mut reply) {
        (Bug::LockReturnsOldRows, Message::Lock(lock), Reply::Granted { rows, .. })
            if lock.attempt.number % ONE_IN == 0 && is_list(lock.keys[0].0.0) =>
        {
            let row = rows[0].as_mut()?;
            let (older, _) = row.value.0.split_last_chunk::<8>()?;
            row.value = Slice(older);
            row.length = older.len() as u64;
        }
        (Bug::AbortIgnoresRecord, Message::Abort { .. }, Reply::Committed(_)) => reply = Reply::Aborted,
        (Bug::CommitIgnoresAbort, Message::Commit(_), Reply::Aborted) => reply = Reply::Done,
        _ => return None,
    }
    Some(reply.encode())
}
