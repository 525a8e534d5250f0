//! The intents and commit records of one range.
//!
//! They are rows of the group, so snapshots, checkpoints and audits need no knowledge of them. Every replica
//! also keeps an index of them in memory, so that a request on a range without locks costs one comparison.
//!
//! | row key | value |
//! |---|---|
//! | `00 07 00 number` | An intent is stored as the `Lock` or `LockRange` that created it. |
//! | `00 07 01 attempt` | A commit record is its `Commit` without the home's changes and the kept answer. |
//! | `00 07 02 node` | A *floor* is the key of the greatest attempt of that node that was aborted here. |

use crate::answer::{self, Failure};
use crate::info::{Access, Keys};
use crate::keyspace::database::FlushScope;
use crate::keyspace::span::Span;
use crate::keyspace::state::State;
use crate::query::multi_get::MultiGet;
use crate::query::{Query, evaluate_within};
use crate::txn::footprint::Footprint;
use crate::txn::protocol::{Attempt, Lock, Message, RangeLock};
use bytes::Bytes;
use multiraft::{Queried, Timestamp};
use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};
use std::sync::Arc;

const INTENT: &[u8] = &[0x00, 0x07, 0];
const RECORD: &[u8] = &[0x00, 0x07, 1];
const FLOOR: &[u8] = &[0x00, 0x07, 2];

/// The byte that precedes a query that ignores locks.
const IGNORES_LOCKS: u8 = 5;

/// The locks that one participant of a transaction holds.
#[derive(Debug, PartialEq, Eq)]
pub struct Intent {
    /// The number of the intent, which is taken from the range's version counter.
    pub number: u64,
    /// The attempt that holds the locks.
    pub attempt: Attempt,
    /// The first key of the attempt's home.
    pub home: Bytes,
    /// The locked keys in ascending order. There is at least one. A flush lists only the first key of the range.
    pub keys: Vec<Bytes>,
    /// The keys that the intent deletes when it commits, if it belongs to a flush. It then locks all keys.
    pub flush: Option<LockedFlush>,
}

/// The keys that a flush deletes in one range, from the first key of its intent on.
#[derive(Debug, PartialEq, Eq)]
pub struct LockedFlush {
    /// The end that the range had when it was locked. It may absorb a neighbour that has already finished the flush.
    pub(crate) end: Option<Bytes>,
    /// The databases that the flush empties.
    pub(crate) scope: FlushScope,
}

impl Intent {
    pub(crate) fn new(number: u64, lock: &Lock<'_>) -> Arc<Intent> {
        Arc::new(Intent {
            number,
            attempt: lock.attempt,
            home: Bytes::copy_from_slice(lock.home.0),
            keys: lock
                .keys
                .iter()
                .map(|(key, _)| Bytes::copy_from_slice(key.0))
                .collect(),
            flush: None,
        })
    }

    pub(crate) fn of_range(number: u64, lock: &RangeLock<'_>) -> Arc<Intent> {
        Arc::new(Intent {
            number,
            attempt: lock.attempt,
            home: Bytes::copy_from_slice(lock.home.0),
            keys: vec![Bytes::copy_from_slice(lock.start.0)],
            flush: Some(LockedFlush {
                end: lock.end.map(|end| Bytes::copy_from_slice(end.0)),
                scope: lock.scope,
            }),
        })
    }
}

/// A change of a range's [`Locks`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Update {
    /// An intent was stored.
    Locked(Arc<Intent>),
    /// An intent was deleted.
    Unlocked {
        /// The deleted intent.
        intent: Arc<Intent>,
        /// Whether changes were installed in its place.
        has_changes: bool,
    },
    /// A commit record was stored for this attempt, whose home begins with this key.
    Committed(Attempt, Bytes),
    /// The commit record of this attempt was deleted.
    Forgotten(Attempt),
}

/// The index of a range's intents and commit records.
#[derive(Clone, Debug, Default)]
pub struct Locks {
    intents: BTreeMap<u64, Arc<Intent>>,
    by_key: BTreeMap<Bytes, Arc<Intent>>,
    /// The first key of the home of each attempt that has a commit record.
    records: BTreeMap<Attempt, Bytes>,
    /// The updates that applied entries have made since the last `take_updates`.
    updates: Vec<Update>,
}

impl Locks {
    /// Builds the index from a group's rows.
    pub fn load<S: State + ?Sized>(state: &S) -> Locks {
        let mut locks = Locks::default();
        state.scan(
            Bound::Included(INTENT),
            Bound::Excluded(FLOOR),
            &mut |row, value| {
                locks.apply(&read_row(row, value).expect("rows are checked when they are read"));
                ControlFlow::Continue(())
            },
        );
        locks
    }

    /// Returns `true` if the range has neither an intent nor a commit record.
    pub fn is_empty(&self) -> bool {
        self.intents.is_empty() && self.records.is_empty()
    }

    /// Returns the number of locked keys.
    pub(crate) fn key_count(&self) -> usize {
        self.by_key.len()
    }

    /// Returns all intents, oldest first.
    pub fn intents(&self) -> impl DoubleEndedIterator<Item = &Arc<Intent>> {
        self.intents.values()
    }

    /// Returns the attempts that have a commit record, each with the first key of its home.
    pub fn records(&self) -> impl Iterator<Item = (Attempt, &Bytes)> {
        self.records.iter().map(|(attempt, home)| (*attempt, home))
    }

    /// Returns the intent with this number.
    pub fn intent(&self, number: u64) -> Option<&Arc<Intent>> {
        self.intents.get(&number)
    }

    /// Returns the intent of the flush that locks the whole range. It is then the range's only intent.
    pub fn flush(&self) -> Option<&Arc<Intent>> {
        self.intents().next().filter(|intent| intent.flush.is_some())
    }

    /// Returns the intent that locks `key`.
    pub fn holder(&self, key: &[u8]) -> Option<&Arc<Intent>> {
        self.by_key.get(key).or_else(|| self.flush())
    }

    /// Returns the intent of each locked key of `footprint`.
    pub fn holders<'l>(&'l self, footprint: &'l Footprint) -> impl Iterator<Item = &'l Arc<Intent>> {
        let flush = self.flush().filter(|_| footprint.touches(Span::ALL));
        footprint.select(&self.by_key).chain(flush)
    }

    pub(crate) fn has_record(&self, attempt: Attempt) -> bool {
        self.records.contains_key(&attempt)
    }

    /// Returns `true` if one of `keys` is locked.
    pub(crate) fn blocks(&self, keys: Keys<'_, '_>) -> bool {
        match keys {
            _ if self.by_key.is_empty() => false,
            Keys::Named(keys) => keys.iter().any(|(key, _)| self.holder(key.0).is_some()),
            keys => self.holders(&Footprint::of(keys)).next().is_some(),
        }
    }

    /// Evaluates a read as [`evaluate_within`] does, but never shows a locked key. Its transaction may have
    /// committed in another range, so its row may be outdated. A page of keys ends before the first locked one.
    pub fn evaluate<S: State + ?Sized>(
        &self,
        state: &S,
        query: &[u8],
        timestamp: Timestamp,
        span: Span<'_>,
    ) -> Queried {
        if let Some(query) = query.strip_prefix(&[IGNORES_LOCKS]) {
            return evaluate_within(state, query, timestamp, span);
        }
        if self.by_key.is_empty() {
            return evaluate_within(state, query, timestamp, span);
        }
        let decoded = Query::decode(query);
        let (is_blocked, end) = match decoded.as_ref().map(|query| query.info().keys) {
            Ok(Keys::From(page)) if matches!(decoded, Ok(Query::Scan(_) | Query::ScanKind(..))) => {
                let locked = self.first_locked_from(page.start);
                (locked == Some(page.start), locked.or(span.end))
            }
            Ok(keys) => (self.blocks(keys), span.end),
            Err(_) => {
                let read = MultiGet::decode(query);
                (
                    read.is_ok_and(|read| self.blocks(Keys::list(&read.keys, Access::Read))),
                    span.end,
                )
            }
        };
        if is_blocked {
            Queried::Answer(answer::failed(Failure::Locked))
        } else {
            evaluate_within(state, query, timestamp, Span { end, ..span })
        }
    }

    fn first_locked_from<'k>(&'k self, start: &'k [u8]) -> Option<&'k [u8]> {
        if self.flush().is_some() {
            return Some(start);
        }
        let mut later = self
            .by_key
            .range::<[u8], _>((Bound::Included(start), Bound::Unbounded));
        later.next().map(|(key, _)| &key[..])
    }

    /// Changes the index. A copy of an index stays equal to it if it receives all of its updates.
    pub fn apply(&mut self, update: &Update) {
        match update {
            Update::Locked(intent) => {
                for key in &intent.keys {
                    let other = self.by_key.insert(key.clone(), intent.clone());
                    assert!(other.is_none(), "a key has at most one intent");
                }
                self.intents.insert(intent.number, intent.clone());
            }
            Update::Unlocked { intent, .. } => {
                for key in &intent.keys {
                    self.by_key.remove(key);
                }
                self.intents.remove(&intent.number);
            }
            Update::Committed(attempt, home) => {
                self.records.insert(*attempt, home.clone());
            }
            Update::Forgotten(attempt) => {
                self.records.remove(attempt);
            }
        }
    }

    /// Applies an update, and keeps it for `take_updates`.
    pub(crate) fn update(&mut self, update: Update) {
        self.apply(&update);
        self.updates.push(update);
    }

    /// Returns the updates that applied entries have made since the last call.
    pub fn take_updates(&mut self) -> Vec<Update> {
        std::mem::take(&mut self.updates)
    }
}

/// Returns a form of the encoded `query` that ignores locks. A count uses it once the intents that existed at its
/// arrival have ended, because it then includes every transaction that was acknowledged before it began.
pub fn ignoring_locks(query: &[u8]) -> Bytes {
    [&[IGNORES_LOCKS], query].concat().into()
}

fn read_row(row: &[u8], value: &[u8]) -> Option<Update> {
    let number = || Some(u64::from_be_bytes(row.strip_prefix(INTENT)?.try_into().ok()?));
    match Message::decode(value)? {
        Message::Lock(lock) => Some(Update::Locked(Intent::new(number()?, &lock))),
        Message::LockRange(lock) => Some(Update::Locked(Intent::of_range(number()?, &lock))),
        Message::Commit(commit) => {
            let home = Bytes::copy_from_slice(commit.home.key.0);
            Some(Update::Committed(commit.home.attempt, home))
        }
        _ => None,
    }
}

/// Returns the key of the row that stores the intent with this number.
pub fn intent_row(number: u64) -> Bytes {
    [INTENT, &number.to_be_bytes()].concat().into()
}

/// Returns the key of the row that stores the commit record of `attempt`. The keys sort as the attempts do.
pub fn record_row(attempt: Attempt) -> Bytes {
    let numbers = [attempt.node, attempt.incarnation, attempt.number].map(u64::to_be_bytes);
    [RECORD, numbers.as_flattened()].concat().into()
}

/// Returns the key of the row that stores the floor of the coordinator of `attempt`.
pub(crate) fn floor_row(attempt: Attempt) -> Bytes {
    [FLOOR, &attempt.node.to_be_bytes()].concat().into()
}
