//! Checks the protocol of transactions across ranges against an independent model.
//!
//! The model receives every entry with its answer when the first replica applies it, so it sees all ranges in
//! the order of true time. After each such batch, the replica's rows must equal the model's.
//!
//! | invariant | what holds |
//! |---|---|
//! | `changes_fit` | When a committed participant ends, its keys have the values that its `Lock` returned. |
//! | `one_outcome` | Changes are installed once if their attempt committed, and never otherwise. No commit follows an abort. |
//! | `once_per_mark` | At most one copy of a request takes effect, and none does if all copies were rejected. |
//! | `record_outlives` | A commit record exists until all intents that it names are resolved. |
//! | `locks_exclude` | A key has at most one intent, and no other entry reads or changes the key meanwhile. |
//! | `drained` | A range has no intent and no record when it splits, freezes or repairs its clock. |
//! | `nothing_left` | After all faults have ended, every intent and every record is deleted. |
//! | `members_exact` | A queue holds exactly the elements that its committed changes give, and a pop returns the right ones. |
//! | `no_orphans` | Each member row belongs to a key or to a garbage row, and a range with garbage rows asks for upkeep. |
//! | `indexes_exact` | The ranks of a sorted set agree with its rows, and a collection with rows to reap is
//! in the index of due times. |

mod indexes;
mod queues;
mod values;

use super::{Verdict, require};
use crate::machine::{ExecutedCommand, State};
use crate::report::Totals;
use crate::transactions::operation::{LONG_ANSWER_BYTES, is_list_or_account};
use bytes::Bytes;
use flotilla_kv::clock_repair::Repair;
use flotilla_kv::record::Record;
use flotilla_kv::txn::locks::Locks;
use flotilla_kv::txn::protocol::{Attempt, Commit, Lock, Message, RangeLock, Reply, Resolve, Row};
use flotilla_kv::{Answer, Command, Failure, Slice};
use flotilla_range::merge::{self, Merge};
use flotilla_range::split;
use multiraft::GroupId;
use std::collections::{BTreeMap, BTreeSet};
use values::{Changes, ExpectedResult, Values};

const CHANGES_FIT: &str = "changes_fit";
const ONE_OUTCOME: &str = "one_outcome";
const ONCE_PER_MARK: &str = "once_per_mark";
const RECORD_OUTLIVES: &str = "record_outlives";
const LOCKS_EXCLUDE: &str = "locks_exclude";
const DRAINED: &str = "drained";
pub(crate) const NOTHING_LEFT: &str = "nothing_left";

/// The locks of one participant.
#[derive(Debug)]
struct Intent {
    group: GroupId,
    number: u64,
    attempt: Attempt,
    /// The locked keys, each with the value that the `Lock` returned.
    read: BTreeMap<Bytes, Option<Bytes>>,
    /// Whether the attempt is a program's `Install`, whose `Lock` returns versions without values.
    is_install: bool,
    /// Whether the intent belongs to a flush, and locks its whole range. `read` then has only the range's first key.
    is_flush: bool,
    /// The participant's changes, once the attempt has committed with this intent.
    committed: Option<Changes>,
}

/// The model of all intents and commit records, and the rows that the ranges really hold.
#[derive(Debug, Default)]
pub(super) struct Transactions {
    intents: Vec<Intent>,
    /// The home of each attempt that has a commit record.
    records: BTreeMap<Attempt, GroupId>,
    committed: BTreeSet<Attempt>,
    /// The attempts for which the home has answered `Aborted`.
    aborted: BTreeSet<Attempt>,
    values: Values,
    /// The operations of the marks that markers have chosen, by client and number. The number of any other mark is
    /// the ID of its operation.
    pub(super) marks: BTreeMap<(u128, u64), u64>,
    pub(super) queues: queues::Queues,
    /// The groups that have applied new entries since their rows were last compared with the model.
    advanced: BTreeSet<GroupId>,
    /// The values of the lists and accounts in the latest rows of their ranges.
    pub(super) stored: BTreeMap<Bytes, Bytes>,
    /// The intents and records in the latest rows of each range.
    stored_locks: BTreeMap<GroupId, Locks>,
    /// The entries that were rejected because of a lock, by which the splits and merges that waited are counted.
    locked_out: BTreeSet<Bytes>,
    /// The counts of the protocol's events.
    pub(super) totals: Totals,
}

impl Transactions {
    /// Checks an entry that no replica has applied before.
    pub(super) fn on_executed(&mut self, executed: &ExecutedCommand) -> Verdict {
        let ExecutedCommand {
            group,
            payload,
            answer,
            ..
        } = executed;
        if let Some(Answer::Failed(failure)) = Answer::decode(answer.clone()) {
            self.totals.divided_copies += u64::from(failure == Failure::Divided);
            self.totals.expired_copies += u64::from(failure == Failure::Expired && is_windowed(payload));
            if failure == Failure::Locked {
                self.totals.entries_locked_out += 1;
                self.locked_out.insert(payload.clone());
            }
            return Ok(());
        }
        let verdict = match (Message::decode(payload), Reply::decode(answer)) {
            (Some(message), Some(reply)) => self.on_message(*group, &message, &reply),
            _ if is_reshaped(payload, answer) => self.on_reshaped(*group, payload),
            _ => self.on_plain(payload, answer),
        };
        verdict.map_err(|mut violation| {
            violation.text = format!("{group} {}: {}", executed.id, violation.text);
            violation
        })
    }

    /// Records that a replica of `group` was the first to apply an entry.
    pub(super) fn on_advanced(&mut self, group: GroupId) {
        if group != GroupId::META {
            self.advanced.insert(group);
        }
    }

    /// Records that every copy of an operation was rejected.
    pub(super) fn on_rejected(&mut self, id: u64) -> Verdict {
        self.queues.on_rejected(id)?;
        self.values.on_rejected(id)
    }

    fn on_message(&mut self, group: GroupId, message: &Message<'_>, reply: &Reply<'_>) -> Verdict {
        match (message, reply) {
            (Message::Lock(lock), Reply::Granted { number, rows, .. }) => {
                self.lock((group, *number), lock, rows)
            }
            (Message::Lock(lock), Reply::Kept(answer)) => self.on_kept(lock, answer.0),
            (Message::LockRange(lock), Reply::RangeGranted { number, .. }) => {
                self.lock_range((group, *number), lock)
            }
            (Message::Lock(_) | Message::LockRange(_), Reply::Aborted) => {
                self.totals.locks_below_floor += 1;
                Ok(())
            }
            (Message::Commit(commit), Reply::Done) => self.commit(group, commit),
            (Message::Commit(commit), Reply::Aborted) => {
                self.totals.commits_after_abort += 1;
                self.on_aborted(commit.home.attempt)
            }
            (Message::Resolve(resolve), Reply::Done) => self.resolve(resolve),
            (Message::Abort { attempt, home }, Reply::Aborted) => self.abort(*attempt, *home),
            (Message::Abort { attempt, .. }, Reply::Committed(_)) => {
                require(self.records.contains_key(attempt), ONE_OUTCOME, || {
                    format!("attempt {attempt} is reported as committed, but has no record")
                })
            }
            (Message::Forget { attempt, .. }, Reply::Done) => self.forget(*attempt),
            _ => require(false, ONE_OUTCOME, || {
                format!("{message:?} is answered with {reply:?}")
            }),
        }
    }

    fn lock(
        &mut self,
        (group, number): (GroupId, u64),
        lock: &Lock<'_>,
        rows: &[Option<Row<'_>>],
    ) -> Verdict {
        lock.keys.iter().try_for_each(|(key, _)| self.check_free(key.0))?;
        let flush = self
            .intents
            .iter()
            .find(|intent| intent.group == group && intent.is_flush);
        require(flush.is_none(), LOCKS_EXCLUDE, || {
            format!("a transaction locks keys in spite of {flush:?}")
        })?;
        let keys = lock.keys.iter().map(|(key, _)| copy(*key));
        let values = rows.iter().map(|row| row.map(|row| copy(row.value)));
        self.intents.push(Intent {
            group,
            number,
            attempt: lock.attempt,
            read: keys.zip(values).collect(),
            is_install: lock.is_install,
            is_flush: false,
            committed: None,
        });
        Ok(())
    }

    fn lock_range(&mut self, (group, number): (GroupId, u64), lock: &RangeLock<'_>) -> Verdict {
        let other = self.intents.iter().find(|intent| intent.group == group);
        require(other.is_none(), LOCKS_EXCLUDE, || {
            format!("a flush locks the range in spite of {other:?}")
        })?;
        self.intents.push(Intent {
            group,
            number,
            attempt: lock.attempt,
            read: BTreeMap::from([(copy(lock.start), None)]),
            is_install: false,
            is_flush: true,
            committed: None,
        });
        Ok(())
    }

    fn on_kept(&mut self, lock: &Lock<'_>, answer: &[u8]) -> Verdict {
        let mark = lock.as_home.and_then(|home| Some(home.once?.mark));
        let id = mark.map(|mark| {
            *self
                .marks
                .get(&(mark.client, mark.number))
                .unwrap_or(&mark.number)
        });
        if let Some(id) = id.filter(|id| self.queues.has(*id)) {
            return self.queues.on_logged(id, answer).map(drop);
        }
        self.totals.kept_answers += 1;
        let is_kept = id.is_some_and(|id| self.values.is_kept(id, answer));
        require(is_kept, ONCE_PER_MARK, || {
            format!("operation {id:?} gets the stored answer {answer:?}, which no copy of it produced")
        })
    }

    fn commit(&mut self, group: GroupId, commit: &Commit<'_>) -> Verdict {
        let attempt = commit.home.attempt;
        if self.records.insert(attempt, group).is_some() {
            return Ok(()); // a copy of the entry that committed
        }
        let is_undecided = !self.aborted.contains(&attempt) && self.committed.insert(attempt);
        require(is_undecided, ONE_OUTCOME, || {
            format!("attempt {attempt} commits after it has ended")
        })?;
        self.totals.commits_across_ranges += 1;
        let mut all = Changes::new();
        for participant in commit.others.iter().chain([&commit.home]) {
            let found = self.find(attempt, participant.key, participant.number);
            require(found.is_some(), ONE_OUTCOME, || {
                format!(
                    "attempt {attempt} commits without its lock on {:?}",
                    copy(participant.key)
                )
            })?;
            self.intents[found.expect("just checked")].committed = Some(changes_of(participant));
            all.extend(changes_of(participant));
            self.totals.staged_across_ranges += u64::from(
                participant
                    .changes
                    .iter()
                    .any(|change| change.content.staged_until().is_some()),
            );
        }
        if let Some((once, answer)) = commit.kept.filter(|(once, _)| self.queues.has(once.mark.number)) {
            self.totals.queues_across_ranges += u64::from(self.queues.on_logged(once.mark.number, answer.0)?);
        }
        // The first change of a flush's participant only names the range, and the others lie in another
        // database.
        let is_flush = self
            .intents
            .iter()
            .any(|intent| intent.attempt == attempt && intent.is_flush);
        let id = if is_flush { None } else { self.values.writer(&all) };
        self.resolve(&commit.home)?;
        let kept = commit.kept.map(|(_, answer)| copy(answer));
        id.map_or(Ok(()), |id| self.values.on_effect(id, kept))
    }

    fn resolve(&mut self, resolve: &Resolve<'_>) -> Verdict {
        match self.find(resolve.attempt, resolve.key, resolve.number) {
            Some(at) => self.end_intent(at, changes_of(resolve)),
            None => Ok(()),
        }
    }

    /// Deletes the intent at position `at`, and installs `changes`.
    fn end_intent(&mut self, at: usize, changes: Changes) -> Verdict {
        let intent = self.intents.swap_remove(at);
        let attempt = intent.attempt;
        let committed = intent.committed.as_ref();
        let is_right = committed.map_or(changes.is_empty(), |committed| *committed == changes);
        require(is_right, ONE_OUTCOME, || {
            format!("attempt {attempt} installs {changes:?}, but has committed {committed:?}")
        })?;
        if intent.is_flush {
            return Ok(());
        }
        let strings = intent.read.iter().filter(|(key, _)| is_list_or_account(key));
        for (key, read) in strings.filter(|_| committed.is_some() && !intent.is_install) {
            let value = self.values.expected.get(key);
            require(value == read.as_ref(), CHANGES_FIT, || {
                format!("attempt {attempt} has read {key:?} as {read:?}, but it is {value:?}")
            })?;
        }
        let strings = changes.into_iter().filter(|(key, _)| is_list_or_account(key));
        self.values.expected.extend(strings);
        Ok(())
    }

    fn abort(&mut self, attempt: Attempt, home: Slice<'_>) -> Verdict {
        self.on_aborted(attempt)?;
        let found = self.find(attempt, home, None);
        found.map_or(Ok(()), |at| self.end_intent(at, Changes::new()))
    }

    fn on_aborted(&mut self, attempt: Attempt) -> Verdict {
        self.aborted.insert(attempt);
        require(!self.records.contains_key(&attempt), ONE_OUTCOME, || {
            format!("attempt {attempt} is reported as aborted, but has a commit record")
        })
    }

    fn forget(&mut self, attempt: Attempt) -> Verdict {
        self.records.remove(&attempt);
        let mut intents = self.intents.iter();
        let left = intents.find(|intent| intent.attempt == attempt && intent.committed.is_some());
        require(left.is_none(), RECORD_OUTLIVES, || {
            format!("the record of attempt {attempt} is deleted before {left:?}")
        })
    }

    /// Checks a command that succeeded within one range.
    fn on_plain(&mut self, payload: &[u8], answer: &Bytes) -> Verdict {
        if let Ok(Command::Once { mark, .. }) = Command::decode(payload)
            && self.queues.has(mark.number)
        {
            return self.queues.on_logged(mark.number, answer).map(drop);
        }
        // An `Install` whose check has failed, or whose substitute has come first, changes nothing.
        if Answer::decode(answer.clone()) == Some(Answer::Nil) {
            return Ok(());
        }
        let mut plain = ExpectedResult::default();
        self.values.run(payload, &mut plain);
        let Some(id) = self.values.writer(&plain.changes) else {
            return Ok(());
        };
        if plain.is_marked && self.values.is_kept(id, answer) {
            if is_windowed(payload) {
                self.totals.slot_answers += 1;
                self.totals.long_slot_answers += u64::from(answer.len() > LONG_ANSWER_BYTES);
            } else {
                self.totals.kept_answers += 1;
            }
            return Ok(());
        }
        self.totals.windowed_writes += u64::from(is_windowed(payload));
        plain.keys.iter().try_for_each(|key| self.check_free(key))?;
        self.values.expected.extend(plain.changes);
        self.values.on_effect(id, plain.is_marked.then(|| answer.clone()))
    }

    /// Returns the position of the attempt's intent on `key`, provided that it has the given number, if any.
    fn find(&self, attempt: Attempt, key: Slice<'_>, number: Option<u64>) -> Option<usize> {
        self.intents.iter().position(|intent| {
            let has_number = number.is_none_or(|number| number == intent.number);
            intent.attempt == attempt && has_number && intent.read.contains_key(key.0)
        })
    }

    fn check_free(&self, key: &[u8]) -> Verdict {
        let holder = self.intents.iter().find(|intent| intent.read.contains_key(key));
        require(holder.is_none(), LOCKS_EXCLUDE, || {
            format!("the entry uses {:?} in spite of {holder:?}", copy(Slice(key)))
        })
    }

    /// Checks an entry that has split or frozen its range, or repaired its clock.
    fn on_reshaped(&mut self, group: GroupId, payload: &Bytes) -> Verdict {
        if self.locked_out.remove(payload) {
            self.totals.splits_waited += u64::from(split::is_split(payload));
            self.totals.merges_waited += u64::from(merge::is_merge(payload));
        }
        let (intents, records) = self.locks_of(group);
        require(intents.is_empty() && records.is_empty(), DRAINED, || {
            format!("the range changes with the intents {intents:?} and the records {records:?}")
        })
    }

    /// Returns the numbers of a range's intents, and the attempts that have a record there.
    fn locks_of(&self, group: GroupId) -> (BTreeSet<u64>, BTreeSet<Attempt>) {
        let intents = self.intents.iter().filter(|intent| intent.group == group);
        let records = self.records.iter().filter(|(_, home)| **home == group);
        (
            intents.map(|intent| intent.number).collect(),
            records.map(|(attempt, _)| *attempt).collect(),
        )
    }

    /// Compares a replica's rows with the model, if the replica was the first to reach this state. The keys of
    /// a frozen range are left out, because its neighbour may already serve them.
    pub(super) fn on_state(&mut self, state: &State) -> Verdict {
        let group = state.group;
        let span = state.range.span();
        if !self.advanced.remove(&group) {
            return Ok(());
        }
        self.stored_locks.insert(group, Locks::load(&state.rows));
        if state.is_frozen {
            return Ok(());
        }
        self.stored.retain(|key, _| !span.contains(key));
        let rows = state.rows.iter().map(|(row, record)| (row.slice(1..), record));
        for (key, record) in rows.filter(|(key, _)| is_list_or_account(key) && span.contains(key)) {
            let record = Record::decode(record.clone()).expect("a key's row is a record");
            self.stored.insert(key, record.value);
        }
        let is_locked = |key: &[u8]| self.stored_locks[&group].holder(key).is_some();
        self.queues.on_state(state, is_locked)?;
        indexes::check(state, &mut self.totals)?;
        self.compare(state)
    }

    fn compare(&self, state: &State) -> Verdict {
        let group = state.group;
        let id = state.applied;
        let span = state.range.span();
        let locks = &self.stored_locks[&group];
        let (intents, records) = self.locks_of(group);
        let has_intents = locks
            .intents()
            .map(|intent| intent.number)
            .eq(intents.iter().copied());
        require(has_intents, LOCKS_EXCLUDE, || {
            format!("{group} {id}: the intents should be {intents:?}, but the range has {locks:?}")
        })?;
        let has_records = locks
            .records()
            .map(|(attempt, _)| attempt)
            .eq(records.iter().copied());
        require(has_records, RECORD_OUTLIVES, || {
            format!("{group} {id}: the records should be {records:?}, but the range has {locks:?}")
        })?;
        let keys = self.stored.keys().chain(self.values.expected.keys());
        keys.filter(|key| span.contains(key)).try_for_each(|key| {
            let stored = self.stored.get(key);
            let expected = self.values.expected.get(key);
            require(stored == expected, ONE_OUTCOME, || {
                format!("{group} {id}: {key:?} is {stored:?}, but the committed writes give {expected:?}")
            })
        })
    }

    /// Describes a range that still has an intent or a commit record.
    pub(super) fn left(&self) -> Option<String> {
        let (group, locks) = self.stored_locks.iter().find(|(_, locks)| !locks.is_empty())?;
        let intents: Vec<_> = locks.intents().collect();
        let records: Vec<_> = locks.records().collect();
        Some(format!(
            "{group} keeps the intents {intents:?} and the records {records:?}"
        ))
    }
}

/// Returns `true` if the entry is a write with a slot in a window.
fn is_windowed(payload: &[u8]) -> bool {
    matches!(Command::decode(payload), Ok(Command::Windowed { .. }))
}

/// Returns `true` if the entry split its range, froze it, or repaired its clock.
fn is_reshaped(payload: &[u8], answer: &[u8]) -> bool {
    let is_split = matches!(split::Answer::decode(answer), Some(split::Answer::Done(_)));
    let is_frozen = matches!(Merge::decode(payload), Some(Merge::Freeze { .. }))
        && matches!(merge::Answer::decode(answer), Some(merge::Answer::Frozen { .. }));
    is_split || is_frozen || Repair::decode(payload).is_some()
}

/// Returns the changes of a participant. Only strings have a value here.
fn changes_of(participant: &Resolve<'_>) -> Changes {
    let changes = participant.changes.iter();
    let changes = changes.map(|change| match change.content {
        flotilla_kv::Content::String(value) => (copy(change.key), copy(value)),
        _ => (copy(change.key), Bytes::new()),
    });
    changes.collect()
}

fn copy(slice: Slice<'_>) -> Bytes {
    Bytes::copy_from_slice(slice.0)
}
