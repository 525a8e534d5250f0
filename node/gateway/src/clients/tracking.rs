//! Remembers which of this node's clients may have cached which keys, for CLIENT TRACKING.
//!
//! A key is noted before it is read, so every later change finds it. `connection/invalidator.rs` makes sure that
//! an invalidation follows every reply with the old value. As in Redis, the name of a key stands for that key
//! in all databases.
//!
//! With NOLOOP, a client gets no invalidation for a change that carries the mark of one of its own writes. A
//! transaction across ranges has no such mark, and neither has a batch of programs from several clients. Their
//! invalidations are sent, which costs the client a read but never leaves it a stale value.
//!
//! Redis sends the invalidation of all keys only for a flush, and some clients ignore it. Keys whose changes may
//! have been lost are therefore invalidated by name, if their names are known.

mod prefixes;

use crate::clients::client::Client;
use crate::limits::TRACKED_SHARE;
use crate::memory::{Charge, ClientMemory};
use bytes::Bytes;
use flotilla_kv::Span;
use flotilla_kv::database::{self, DatabaseId};
use parking_lot::Mutex;
use prefixes::Prefixes;
use smallvec::SmallVec;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The memory that a noted key uses in addition to its name and its clients, in bytes.
const KEY_BYTES: usize = 96;
/// The most keys that are noted for one command. Other connections wait for the table meanwhile.
const READ_KEYS_MAX: usize = 1 << 17;
/// The number of keys that one step of `Trackers::invalidate_span` invalidates. Connections run between the
/// steps, so they can use the table, and can send their invalidations before too many are waiting.
const KEYS_PER_STEP: usize = 256;

/// The rule that selects the keys of which a client is told.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Mode {
    /// All keys that it reads.
    #[default]
    Reads,
    /// The keys of the reads that follow CLIENT CACHING YES.
    OptIn,
    /// The keys of the reads that do not follow CLIENT CACHING NO.
    OptOut,
    /// All keys with one of its prefixes.
    Broadcast,
}

/// The options of CLIENT TRACKING ON.
#[derive(Clone, Default)]
pub(crate) struct TrackingOptions {
    pub(crate) mode: Mode,
    /// The connection that gets the invalidations instead.
    pub(crate) redirect: Option<Arc<Client>>,
    pub(crate) prefixes: BTreeSet<Bytes>,
    /// Whether the client needs no invalidations for its own writes (NOLOOP).
    pub(crate) knows_own_writes: bool,
}

struct Tracker {
    client: Arc<Client>,
    options: TrackingOptions,
    /// Whether the client has got the reply to CLIENT TRACKING ON.
    is_confirmed: bool,
}

impl Tracker {
    /// Invalidates `key`, unless the `write` with this number is one that the client skips. Returns `true` if it has
    /// done so.
    fn report_change(&self, key: &[u8], write: Option<u64>) -> bool {
        let is_wanted = !write.is_some_and(|number| self.client.skips_write(number));
        if is_wanted {
            self.tell(Some(key));
        }
        is_wanted
    }

    fn tell(&self, key: Option<&[u8]>) {
        self.client.invalidations.post(&self.client.wake, |waiting| {
            waiting.add(key);
            waiting.has_read_keys |= self.options.mode != Mode::Broadcast;
        });
    }
}

#[derive(Default)]
struct Table {
    trackers: BTreeMap<u64, Tracker>,
    /// The sorted IDs of the clients that have read each key. Some may have gone.
    keys: BTreeMap<Bytes, SmallVec<u64, 2>>,
    /// The databases in which those keys were read.
    databases: BTreeSet<DatabaseId>,
    charge: Charge,
    prefixes: Prefixes,
}

impl Table {
    /// Invalidates `key` for the clients that have read it. `write` is the number of the write that has changed it,
    /// if this node has sent that.
    fn invalidate_reads(&mut self, key: &[u8], write: Option<u64>) {
        let Some(ids) = self.keys.get_mut(key) else {
            return;
        };
        let mut freed = size_of_val(&ids[..]);
        // A client that skips the write may have read the key again since then, so it stays noted.
        ids.retain(|id| {
            let tracker = self.trackers.get(id);
            tracker.is_some_and(|tracker| !tracker.report_change(key, write))
        });
        freed -= size_of_val(&ids[..]);
        if ids.is_empty() {
            self.keys.remove(key);
            freed += KEY_BYTES + key.len();
        }
        self.charge.resize(self.charge.bytes() - freed);
    }

    /// Invalidates the first noted keys among `names`. Returns the rest of `names` if it has further keys.
    fn invalidate_step(&mut self, mut names: Names) -> Option<Names> {
        let end = names.end.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let found = self
            .keys
            .range::<[u8], _>((Bound::Included(&names.start[..]), end));
        let keys: Vec<Bytes> = found
            .take(KEYS_PER_STEP + 1)
            .map(|(key, _)| key.clone())
            .collect();
        for key in keys.iter().take(KEYS_PER_STEP) {
            self.invalidate_reads(key, None);
        }
        names.start = keys.get(KEYS_PER_STEP)?.clone();
        Some(names)
    }

    /// Invalidates the whole cache of each client that has a prefix of a stored key in `span`.
    fn invalidate_prefixes(&self, span: Span<'_>) {
        // Such a client may read through any connection, so it may have cached keys of any database.
        let (first, after) = database::numbered();
        let has_other_databases = span.start < &after[..] && span.end.is_none_or(|end| end > &first[..]);
        let names = if has_other_databases { Span::ALL } else { span };
        for id in self.prefixes.clients_within(names) {
            let tracker = &self.trackers[&id];
            if tracker.is_confirmed {
                tracker.tell(None);
            }
        }
    }
}

/// An interval of the names of keys, which is not empty.
struct Names {
    start: Bytes,
    /// The exclusive upper bound, if there is one.
    end: Option<Bytes>,
}

/// Returns the names of the keys of the database `id` that are stored within `span`.
fn names_within(span: Span<'_>, id: DatabaseId) -> Vec<Names> {
    let name = |stored: &[u8]| Bytes::copy_from_slice(database::split(stored).1);
    let mut found = Vec::new();
    for (first, after) in database::spans(id) {
        let start = span.start.max(&first[..]);
        let end = span.end.into_iter().chain(after.as_deref()).min();
        if end.is_none_or(|end| start < end) {
            found.push(Names {
                start: name(start),
                end: end.filter(|end| database::split(end).0 == id).map(name),
            });
        }
    }
    found
}

/// The clients of one tenant on one node that track keys.
#[derive(Default)]
pub(crate) struct Trackers(Mutex<Table>);

impl Trackers {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.lock().trackers.is_empty()
    }

    /// Returns the number of clients, and that of the noted keys.
    pub(crate) fn counts(&self) -> (usize, usize) {
        let table = self.0.lock();
        (table.trackers.len(), table.keys.len())
    }

    /// Begins to track keys for `client`, or changes its options. These must include its earlier prefixes.
    pub(crate) fn add(&self, client: &Arc<Client>, options: TrackingOptions) {
        let mut table = self.0.lock();
        let is_confirmed = table.trackers.get(&client.id).is_some_and(|old| old.is_confirmed);
        client
            .skips_own_writes
            .store(options.knows_own_writes, Ordering::Relaxed);
        table.prefixes.add(client.id, &options.prefixes);
        let tracker = Tracker {
            client: client.clone(),
            options,
            is_confirmed,
        };
        table.trackers.insert(client.id, tracker);
    }

    /// Notes that the client `id` is about to get the reply to CLIENT TRACKING ON. With prefixes, it may then
    /// cache keys that it reads through any connection.
    pub(crate) fn confirm(&self, id: u64) {
        if let Some(tracker) = self.0.lock().trackers.get_mut(&id) {
            tracker.is_confirmed = true;
        }
    }

    pub(crate) fn options(&self, id: u64) -> Option<TrackingOptions> {
        Some(self.0.lock().trackers.get(&id)?.options.clone())
    }

    pub(crate) fn remove(&self, id: u64) {
        let mut table = self.0.lock();
        let Some(tracker) = table.trackers.remove(&id) else {
            return;
        };
        tracker.client.skips_own_writes.store(false, Ordering::Relaxed);
        table.prefixes.remove(id, &tracker.options.prefixes);
        if table.trackers.is_empty() {
            *table = Table::default();
        }
    }

    /// Notes that the client `id` is about to read `keys` in `database`. If they are too many, its whole
    /// cache is invalidated after the reply.
    pub(crate) fn note_read<'k>(
        &self,
        memory: &Arc<ClientMemory>,
        id: u64,
        database: DatabaseId,
        mut keys: impl Iterator<Item = &'k [u8]>,
    ) {
        let table = &mut *self.0.lock();
        if !table.trackers.contains_key(&id) {
            return;
        }
        if table.keys.is_empty() {
            table.charge = Charge::new(memory, 0);
            table.databases.clear();
        }
        table.databases.insert(database);
        for key in keys.by_ref().take(READ_KEYS_MAX) {
            while table.charge.bytes() > memory.limit() / TRACKED_SHARE
                && let Some(other) = table.keys.keys().next().cloned()
            {
                table.invalidate_reads(&other, None);
            }
            let ids = table.keys.entry(Bytes::copy_from_slice(key)).or_default();
            if let Err(at) = ids.binary_search(&id) {
                let bytes = size_of::<u64>() + if ids.is_empty() { KEY_BYTES + key.len() } else { 0 };
                table.charge.resize(table.charge.bytes() + bytes);
                ids.insert(at, id);
            }
        }
        if keys.next().is_some() {
            table.trackers[&id].tell(None);
        }
    }

    /// Tells the client `id` about those of its cached `keys` that it is about to write. It then reads its
    /// own writes without waiting for a journal.
    pub(crate) fn note_write<'k>(&self, id: u64, keys: impl Iterator<Item = &'k [u8]>) {
        let table = self.0.lock();
        let has_read = |key: &&[u8]| {
            table
                .keys
                .get(*key)
                .is_some_and(|ids| ids.binary_search(&id).is_ok())
        };
        if let Some(tracker) = table.trackers.get(&id)
            && !tracker.options.knows_own_writes
        {
            keys.filter(has_read).for_each(|key| tracker.tell(Some(key)));
        }
    }

    /// Tells the clients that may have cached `key` that it has changed. `write` is the number of the write that has
    /// changed it, if this node has sent that.
    pub(crate) fn invalidate(&self, key: &[u8], write: Option<u64>) {
        let mut table = self.0.lock();
        table.invalidate_reads(key, write);
        for id in table.prefixes.clients_of(key) {
            table.trackers[&id].report_change(key, write);
        }
    }

    /// Invalidates the cached keys that are stored within `span`, because any of them may have changed.
    pub(crate) async fn invalidate_span(&self, span: Span<'_>) {
        let mut intervals = Vec::new();
        {
            let table = self.0.lock();
            table.invalidate_prefixes(span);
            for id in &table.databases {
                intervals.extend(names_within(span, *id));
            }
        }
        while let Some(names) = intervals.pop() {
            let rest = self.0.lock().invalidate_step(names);
            intervals.extend(rest);
            tokio::task::yield_now().await;
        }
    }
}
