//! The keys, the time and the budget of one operation, and the changes that it has saved.

use super::map::Collection;
use super::stored::StoredCollection;
use super::string::{OpenString, StringChange, assembled};
use crate::answer::Failure;
use crate::encoding::Slice;
use crate::keyspace::applier::{Applier, check_length};
use crate::keyspace::budget::Budget;
use crate::keyspace::head::{Kind, collection_kind};
use crate::keyspace::notices::News;
use crate::keyspace::row_key::RowKey;
use crate::keyspace::state::{Counters, State, user_row_key};
use crate::record::Record;
use crate::tree::Tree;
use bytes::Bytes;
use smallvec::SmallVec;
use std::cell::{Cell, RefCell};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The reason why an operation ends without a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Stop {
    /// The operation answers `Failed`.
    Failed(Failure),
    /// The operation answers `Tree::Error` with this text, which begins with an error code.
    Error(Bytes),
    /// A read has met a deadline that the group clock must pass first.
    AdvanceClock,
}

impl From<Failure> for Stop {
    fn from(failure: Failure) -> Stop {
        Stop::Failed(failure)
    }
}

impl From<&'static str> for Stop {
    fn from(text: &'static str) -> Stop {
        Stop::Error(text.into())
    }
}

/// The result of an operation.
pub(crate) type Outcome = Result<Tree, Stop>;

#[expect(
    clippy::large_enum_variant,
    reason = "a box would cost an allocation for each write"
)]
enum SavedState {
    Deleted,
    String(Bytes),
    Collection(StoredCollection),
}

/// The changes that an operation has saved, each with its key and its deadline.
#[derive(Default)]
pub(crate) struct SavedChanges(SmallVec<(RowKey, Option<u64>, SavedState), 1>);

impl SavedChanges {
    /// Returns `true` if the operation has saved a change of `key`.
    pub(crate) fn changes(&self, key: &[u8]) -> bool {
        self.0.iter().any(|(saved, ..)| saved[..] == *key)
    }

    /// Installs the changes in the order in which they were saved.
    pub(crate) fn install<S: State + ?Sized>(mut self, applier: &mut Applier<'_, S>) {
        for (key, deadline, saved) in &mut self.0 {
            let found = applier.find_head(key);
            match saved {
                SavedState::Deleted => applier.remove(&found),
                SavedState::String(value) => applier.write_until(&found, *deadline, value),
                SavedState::Collection(stored) => stored.install(applier, &found, *deadline),
            }
        }
    }
}

/// The environment of one operation.
///
/// Opening a key shows its state before the operation. So an operation whose keys may be equal must compare them,
/// and use one handle for both.
pub(crate) struct Context<'c> {
    state: &'c dyn State,
    budget: &'c Budget,
    keys: &'c [Slice<'c>],
    clock: u64,
    timestamp: u64,
    now: u64,
    random: Cell<u64>,
    orders_whole_names: bool,
    saved: RefCell<SavedChanges>,
    /// The results of [`Self::note_event`], or `None` if no client wants events.
    events: Option<&'c RefCell<Vec<(Bytes, News)>>>,
}

impl<'c> Context<'c> {
    /// Creates the context of an operation on `keys`. `timestamp` is the time of a read, or else the group
    /// clock.
    pub(crate) fn new(
        state: &'c dyn State,
        budget: &'c Budget,
        keys: &'c [Slice<'c>],
        (counters, timestamp): (&Counters, u64),
        seed: u64,
    ) -> Context<'c> {
        #[cfg(test)]
        crate::counts::OPERATIONS.set(crate::counts::OPERATIONS.get() + 1);
        Context {
            state,
            budget,
            keys,
            clock: counters.clock,
            timestamp,
            now: timestamp,
            random: Cell::new(seed),
            orders_whole_names: false,
            saved: RefCell::default(),
            events: None,
        }
    }

    /// Returns the context with another result of [`Self::now`]. Keys still expire by the group clock.
    pub(crate) fn at(mut self, now: u64) -> Self {
        self.now = now;
        self
    }

    /// Returns the context with a list for [`Self::note_event`].
    pub(crate) fn with_events(mut self, events: Option<&'c RefCell<Vec<(Bytes, News)>>>) -> Self {
        self.events = events;
        self
    }

    /// Reports a keyspace event of `collection` that the command alone does not imply. It is dropped unless the
    /// operation changes that collection.
    pub(crate) fn note_event(&self, collection: &Collection<'_>, event: News) {
        if let Some(events) = self.events {
            events
                .borrow_mut()
                .push((Bytes::copy_from_slice(&collection.key), event));
        }
    }

    /// Returns the context with this value of `Typed::orders_whole_names`.
    pub(crate) fn with_whole_names(mut self, orders_whole_names: bool) -> Self {
        self.orders_whole_names = orders_whole_names;
        self
    }

    /// Returns the keys that the request names.
    pub(crate) fn keys(&self) -> &'c [Slice<'c>] {
        self.keys
    }

    /// Returns the key at `index` among those that the request names.
    pub(crate) fn key(&self, index: usize) -> Result<&'c [u8], Failure> {
        self.keys.get(index).map(|key| key.0).ok_or(Failure::Undecodable)
    }

    /// Returns the range's time in milliseconds since 1970.
    pub(crate) fn now(&self) -> u64 {
        self.now
    }

    /// Returns a pseudorandom number, which is the same on every replica.
    pub(crate) fn random(&self) -> u64 {
        self.random.set(xxh3_64_with_seed(b"next", self.random.get()));
        self.random.get()
    }

    /// Charges the budget for work that accesses no part, such as repeating members in an answer.
    pub(crate) fn spend(&self, parts: usize, bytes: usize) -> Result<(), Failure> {
        self.budget.spend(parts, bytes)
    }

    /// Returns `true` if `text` matches the glob `pattern`, and charges for the comparisons.
    pub(crate) fn matches(&self, pattern: &[u8], text: &[u8]) -> Result<bool, Failure> {
        self.budget.matches(pattern, text)
    }

    /// Charges for filling `bytes` of scratch memory. A program's share counts against the memory of clients.
    pub(crate) fn allocate(&self, bytes: usize) -> Result<(), Failure> {
        self.budget.spend(0, bytes)?;
        if self.budget.is_program() && !self.state.reserve_rows(0, bytes) {
            return Err(self.budget.exhaust());
        }
        Ok(())
    }

    /// Fails unless the operation runs in a program. Only then may it open keys that the request does not name.
    pub(crate) fn require_program(&self) -> Result<(), Failure> {
        self.budget
            .is_program()
            .then_some(())
            .ok_or(Failure::NeedsProgram)
    }

    /// Returns `true` if the operation is a read that belongs neither to a log entry nor to a program.
    pub(crate) fn is_outside_log(&self) -> bool {
        self.budget.is_outside_log
    }

    /// Returns `true` if the operation belongs to a log entry, whose charges must never change.
    pub(crate) fn is_entry(&self) -> bool {
        self.budget.is_of_entry()
    }

    /// Returns the row of `key`, or `None` if the key does not exist.
    pub(crate) fn record(&self, key: &[u8]) -> Result<Option<Record>, Stop> {
        self.budget.spend(1, 0)?;
        let row = self.state.get(&user_row_key(key));
        let record = row.map(|row| Record::decode(row).expect("rows are checked when they are read"));
        let has_expired = self.has_passed(record.as_ref().and_then(|record| record.deadline))?;
        Ok(record.filter(|_| !has_expired))
    }

    /// Returns `true` if there is a `deadline`, and the group clock has reached it.
    pub(crate) fn has_passed(&self, deadline: Option<u64>) -> Result<bool, Stop> {
        match deadline {
            Some(deadline) if deadline <= self.clock => Ok(true),
            Some(deadline) if deadline <= self.timestamp => Err(Stop::AdvanceClock),
            _ => Ok(false),
        }
    }

    /// Opens the collection at `key`, whatever its type is. Returns `None` if the key does not exist, and fails if
    /// it holds a string.
    pub(crate) fn open_any(&self, key: &[u8]) -> Result<Option<(Kind, Collection<'c>)>, Stop> {
        let Some((kind, record)) = self.collection_record(key)? else {
            return Ok(None);
        };
        let mut collection = Collection::empty(self.state, self.budget, key, kind);
        self.load(&mut collection, &record);
        Ok(Some((kind, collection)))
    }

    /// Opens the collection at `key`, which is empty if the key does not exist. Fails if it has another type.
    pub(crate) fn open(&self, key: &[u8], kind: Kind) -> Result<Collection<'c>, Stop> {
        // This does not call `open_any`, because each move of a handle copies about a kilobyte.
        let mut collection = Collection::empty(self.state, self.budget, key, kind);
        match self.collection_record(key)? {
            Some((found, record)) if found == kind => self.load(&mut collection, &record),
            Some(_) => return Err(Failure::WrongType.into()),
            None => {}
        }
        Ok(collection)
    }

    /// Returns the kind and the row of the collection at `key`, and charges for the row. Fails if the key holds a string.
    fn collection_record(&self, key: &[u8]) -> Result<Option<(Kind, Record)>, Stop> {
        let Some(record) = self.record(key)? else {
            return Ok(None);
        };
        let kind = collection_kind(&record).ok_or(Failure::WrongType)?;
        self.budget.spend(0, record.value.len())?;
        Ok(Some((kind, record)))
    }

    fn load(&self, collection: &mut Collection<'c>, record: &Record) {
        collection.load(&record.value);
        collection.deadline = record.deadline;
        collection.orders_whole_names = self.orders_whole_names;
    }

    /// Returns an empty collection without a deadline, which replaces any value of `key` when it is saved.
    pub(crate) fn create(&self, key: &[u8], kind: Kind) -> Collection<'c> {
        let mut collection = Collection::empty(self.state, self.budget, key, kind);
        collection.is_changed = true;
        collection
    }

    /// Returns a collection as [`Self::create`] does, but with the contents of a valid `head` if there is
    /// one.
    pub(crate) fn resume(&self, key: &[u8], kind: Kind, head: Option<&Bytes>) -> Collection<'c> {
        let mut collection = self.create(key, kind);
        if let Some(head) = head {
            collection.load(head);
        }
        collection
    }

    /// Replaces the deadline of the key that was saved last.
    pub(crate) fn set_saved_deadline(&self, deadline: Option<u64>) {
        if let Some(saved) = self.saved.borrow_mut().0.last_mut() {
            saved.1 = deadline;
        }
    }

    /// Saves the changes of `collection`. If it has none, its key keeps its version.
    pub(crate) fn save(&self, collection: Collection<'_>) {
        if collection.is_changed {
            let key = collection.key.clone();
            let deadline = collection.deadline;
            let saved = collection
                .into_stored()
                .map_or(SavedState::Deleted, SavedState::Collection);
            self.saved.borrow_mut().0.push((key, deadline, saved));
        }
    }

    /// Returns `record`, which is the row of `key`, with its whole value if that is a string in pieces.
    pub(crate) fn assembled(&self, key: &[u8], record: Record) -> Result<Record, Failure> {
        assembled(self.state, self.budget, key, record)
    }

    /// Returns the string at `key`, or `None` if the key does not exist. Fails if it holds a collection.
    pub(crate) fn string(&self, key: &[u8]) -> Result<Option<Bytes>, Stop> {
        let record = self.record(key)?.map(|record| self.assembled(key, record));
        match record.transpose()? {
            Some(record) if record.is_collection => Err(Failure::WrongType.into()),
            record => Ok(record.map(|record| record.value)),
        }
    }

    /// Saves a string at `key`, which keeps its deadline. Fails if it is longer than `bytes_max`.
    pub(crate) fn save_string(&self, key: &[u8], value: Bytes, bytes_max: u64) -> Result<(), Stop> {
        check_length(value.len() as u64, bytes_max)?;
        let deadline = self.record(key)?.and_then(|record| record.deadline);
        let change = (RowKey::from(key), deadline, SavedState::String(value));
        self.saved.borrow_mut().0.push(change);
        Ok(())
    }

    /// Opens the string at `key`, which is empty if the key does not exist. Fails if it holds a collection.
    pub(crate) fn open_string(&self, key: &[u8]) -> Result<OpenString<'c>, Stop> {
        Ok(OpenString::new(self.state, self.budget, key, self.record(key)?)?)
    }

    /// Saves the changes of `string`. If it has none, its key keeps its version.
    pub(crate) fn save_open_string(&self, string: OpenString<'_>) {
        match string.into_change() {
            None => {}
            Some((_, _, StringChange::Pieces(pieces))) => self.save(pieces),
            Some((key, deadline, StringChange::Whole(value))) => {
                self.saved
                    .borrow_mut()
                    .0
                    .push((key, deadline, SavedState::String(value)));
            }
        }
    }

    /// Replaces any value of `key` with a string that has no deadline. An empty `value` deletes the key instead.
    pub(crate) fn replace_string(&self, key: &[u8], value: Bytes) {
        let saved = if value.is_empty() {
            SavedState::Deleted
        } else {
            SavedState::String(value)
        };
        self.saved.borrow_mut().0.push((RowKey::from(key), None, saved));
    }

    /// Ends the operation, and returns the changes that it has saved.
    pub(crate) fn finish(self) -> SavedChanges {
        self.saved.into_inner()
    }
}
