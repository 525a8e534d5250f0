//! Remembers which of this node's clients may have cached which keys, for CLIENT TRACKING.
//!
//! A key is noted before it is read, so every later change finds it. The invalidation follows the replies of
//! all commands that have started by then, so it never overtakes an old value. As in Redis, the name of a key
//! stands for that key in all databases.

use crate::client::Client;
use crate::limits::TRACKED_SHARE;
use bytes::Bytes;
use flotilla_service::memory::{Charge, ClientMemory};
use smallvec::SmallVec;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The memory that a noted key uses in addition to its name and its clients, in bytes.
const KEY_BYTES: usize = 96;
/// The most keys that are noted for one command. Other connections wait for the table meanwhile.
const READ_KEYS_MAX: usize = 1 << 17;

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
    /// Whether the client may have cached a key since it was last told to drop all.
    has_cache: bool,
}

impl Tracker {
    fn tell(&self, key: Option<&[u8]>) {
        self.client
            .invalidations
            .post(&self.client.wake, |waiting| waiting.add(key));
    }
}

#[derive(Default)]
struct Table {
    trackers: BTreeMap<u64, Tracker>,
    /// The sorted IDs of the clients that have read each key. Some may have gone.
    keys: BTreeMap<Bytes, SmallVec<[u64; 2]>>,
    charge: Charge,
    /// The IDs of the trackers that have prefixes.
    broadcast: BTreeSet<u64>,
}

impl Table {
    fn invalidate_reads(&mut self, key: &[u8]) {
        if let Some(ids) = self.keys.remove(key) {
            let bytes = KEY_BYTES + key.len() + size_of_val(&ids[..]);
            self.charge.resize(self.charge.bytes() - bytes);
            ids.iter()
                .filter_map(|id| self.trackers.get(id))
                .for_each(|tracker| tracker.tell(Some(key)));
        }
    }
}

/// The clients of one node that track keys.
#[derive(Default)]
pub(crate) struct Trackers(Mutex<Table>);

impl Trackers {
    fn table(&self) -> MutexGuard<'_, Table> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.table().trackers.is_empty()
    }

    /// Returns the number of clients, and that of the noted keys.
    pub(crate) fn counts(&self) -> (usize, usize) {
        let table = self.table();
        (table.trackers.len(), table.keys.len())
    }

    /// Begins to track keys for `client`, or changes its options.
    pub(crate) fn add(&self, client: &Arc<Client>, options: TrackingOptions) {
        let mut table = self.table();
        let has_cache = table.trackers.get(&client.id).is_some_and(|old| old.has_cache);
        table
            .broadcast
            .extend((options.mode == Mode::Broadcast).then_some(client.id));
        table.trackers.insert(
            client.id,
            Tracker {
                client: client.clone(),
                options,
                has_cache,
            },
        );
    }

    /// Notes that the client `id` is about to get the reply to CLIENT TRACKING ON. With prefixes, it may then
    /// cache keys that it reads through any connection.
    pub(crate) fn confirm(&self, id: u64) {
        if let Some(tracker) = self.table().trackers.get_mut(&id) {
            tracker.has_cache |= tracker.options.mode == Mode::Broadcast;
        }
    }

    pub(crate) fn options(&self, id: u64) -> Option<TrackingOptions> {
        Some(self.table().trackers.get(&id)?.options.clone())
    }

    pub(crate) fn remove(&self, id: u64) {
        let mut table = self.table();
        table.broadcast.remove(&id);
        let was_tracking = table.trackers.remove(&id).is_some();
        if was_tracking && table.trackers.is_empty() {
            *table = Table::default();
        }
    }

    /// Notes that the client `id` is about to read `keys`. If they are too many, its whole cache is
    /// invalidated after the reply.
    pub(crate) fn note_read<'k>(
        &self,
        memory: &Arc<ClientMemory>,
        id: u64,
        mut keys: impl Iterator<Item = &'k [u8]>,
    ) {
        let table = &mut *self.table();
        let Some(tracker) = table.trackers.get_mut(&id) else {
            return;
        };
        tracker.has_cache = true;
        if table.keys.is_empty() {
            table.charge = Charge::new(memory, 0);
        }
        for key in keys.by_ref().take(READ_KEYS_MAX) {
            while table.charge.bytes() > memory.limit() / TRACKED_SHARE
                && let Some(other) = table.keys.keys().next().cloned()
            {
                table.invalidate_reads(&other);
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
        let table = self.table();
        if let Some(tracker) = table
            .trackers
            .get(&id)
            .filter(|tracker| !tracker.options.knows_own_writes)
        {
            keys.filter(|key| {
                table
                    .keys
                    .get(*key)
                    .is_some_and(|ids| ids.binary_search(&id).is_ok())
            })
            .for_each(|key| tracker.tell(Some(key)));
        }
    }

    /// Tells the clients that may have cached `key` that it has changed.
    pub(crate) fn invalidate(&self, key: &[u8]) {
        let mut table = self.table();
        table.invalidate_reads(key);
        let trackers = table.broadcast.iter().map(|id| &table.trackers[id]);
        trackers
            .filter(|tracker| {
                tracker
                    .options
                    .prefixes
                    .iter()
                    .any(|prefix| key.starts_with(prefix))
            })
            .for_each(|tracker| tracker.tell(Some(key)));
    }

    /// Tells all clients to drop their caches.
    pub(crate) fn invalidate_all(&self) {
        let mut table = self.table();
        for tracker in table.trackers.values_mut().filter(|tracker| tracker.has_cache) {
            tracker.tell(None);
            tracker.has_cache = tracker.options.mode == Mode::Broadcast;
        }
        table.keys = BTreeMap::new();
        table.charge.resize(0);
    }
}
