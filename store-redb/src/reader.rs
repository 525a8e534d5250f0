//! Lets other threads read the rows of a worker's groups, without waiting for the worker or the disk.

use crate::database::tables::Head;
use crate::engine::Engine;
use crate::engine::lookups::LookupError;
use crate::format::span::Span;
use crate::runs::{Access, Depth, Direction};
use crate::state::memtable::cpu_cache::PREFETCHED_ROWS_MAX;
use crate::state::memtable::gaps::RemovedKeys;
use crate::state::memtable::{MemtableLookup, WorkerMemtables};
use crate::store::Store;
use crate::worker::scan::{Excerpt, Scan};
use bytes::Bytes;
use multiraft::GroupId;
use parking_lot::MutexGuard;
use std::fmt;
use std::ops::ControlFlow;
use std::sync::Arc;

/// The number of attempts to lock the memtables. Spinning this often takes longer than a lookup, but less than a scan.
const LOCK_ATTEMPTS_MAX: usize = 256;

/// The number of writes that a scan copies from the memtables at first. Many scans need only one row.
const COPIED_WRITES_MIN: usize = 16;

/// The number of writes that a scan copies under one lock at most, which takes a few microseconds.
const COPIED_WRITES_MAX: usize = 128;

/// The number of deleted keys that a scan may pass. The worker's scan then records them as gaps, which later
/// scans skip.
const DELETED_KEYS_MAX: u64 = 256;

/// A handle through which any thread can read those rows of one worker that are in memory.
///
/// The reader sees each write at once, even in the middle of an entry. The caller must therefore check that the
/// group has not changed during the read, which `LeasedReads::set_lease` reports.
#[derive(Clone)]
pub struct RowReader {
    engine: Arc<Engine>,
    worker: usize,
}

/// The error of a [`RowReader`] that cannot read a row at once. The group's worker must read it instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the row cannot be read without its worker")]
pub struct RowUnavailable;

impl Store {
    /// Returns a handle through which other threads read the rows of `worker`.
    ///
    /// # Panics
    ///
    /// Panics if the worker does not exist.
    pub fn reader(&self, worker: usize) -> RowReader {
        let engine = self.engine_for(worker);
        RowReader { engine, worker }
    }
}

impl RowReader {
    /// Returns the value of a key, or `None` if the key does not exist. Reads only the memtables, the cache
    /// and the page cache. If the row is not cached, this may start the load that the worker's read will need.
    ///
    /// # Errors
    ///
    /// Fails if the row is not cached, is damaged or is longer than `bytes_max`, if the worker does not hold the
    /// key or keeps its memtables locked, or if the store has failed or is closed.
    pub fn get(&self, group: GroupId, key: &[u8], bytes_max: usize) -> Result<Option<Bytes>, RowUnavailable> {
        let found = self.read(group, key, Depth::Whole, bytes_max)?;
        Ok(found.map(|value| value.bytes))
    }

    /// Returns the beginning and the length of a key's value, or `None` if the key does not exist.
    ///
    /// # Errors
    ///
    /// Fails as [`get`](Self::get) does, except that a value may have any length.
    pub fn head(&self, group: GroupId, key: &[u8]) -> Result<Option<Head>, RowUnavailable> {
        self.read(group, key, Depth::Head, usize::MAX)
    }

    /// Loads the rows of the first few dozen `keys` into the processor's cache, as `WorkerState::prefetch_rows` does. It ignores the groups of
    /// other workers.
    pub fn prefetch_rows(&self, keys: impl Iterator<Item = (GroupId, impl AsRef<[u8]>)>) {
        if let Ok(memory) = self.try_lock() {
            memory.prefetch_rows(keys.take(PREFETCHED_ROWS_MAX));
        }
    }

    fn read(
        &self,
        group: GroupId,
        key: &[u8],
        depth: Depth,
        bytes_max: usize,
    ) -> Result<Option<Head>, RowUnavailable> {
        let memory = self.try_lock()?;
        let slot = memory.places.get(&group).and_then(|places| places.slot_of(key));
        let slot = slot.ok_or(RowUnavailable)?;
        let version = match memory.find(slot, key) {
            MemtableLookup::Known(Some(value)) if value.len() > bytes_max => return Err(RowUnavailable),
            MemtableLookup::Known(value) => return Ok(value.map(Head::from)),
            MemtableLookup::Unknown => Arc::clone(memory.version()),
        };
        let epoch = memory.hot.epoch();
        drop(memory);
        let stored = slot.lookup_key(key);
        let read = |depth| {
            self.engine
                .look_up(self.worker, &version, &stored, depth, Access::CacheOnly)
        };
        let found = match read(Depth::Head) {
            Ok(Some(head)) if head.length > bytes_max => return Err(RowUnavailable),
            Ok(Some(head)) if head.length > head.bytes.len() && depth == Depth::Whole => read(Depth::Whole),
            found => found,
        };
        if let Ok(found) = &found
            && version.has_runs()
        {
            self.engine
                .offer_hot_row(self.worker, epoch, (slot, key), found.as_ref());
        }
        found.map_err(|error| {
            // No limit on pending requests applies to this read, so it must not lengthen a long queue.
            if let LookupError::Miss(load) = error
                && self.engine.may_read_ahead()
            {
                self.engine.request_key(self.worker, load);
            }
            RowUnavailable
        })
    }

    /// Visits the group's keys in `[start, end)` in `direction`, until the visitor breaks. An `end` of `None`
    /// is unbounded. Like the worker's scan, this skips the keys that a split has removed from the group.
    ///
    /// No lock is held while the visitor runs, so it may read other rows.
    ///
    /// # Errors
    ///
    /// Fails if a row is not cached, is damaged or is longer than `bytes_max`, if the scan has passed several
    /// hundred deleted keys, if the worker does not hold the group or keeps its memtables locked, or if the
    /// store has failed or is closed. The visitor may have seen some keys already.
    #[expect(clippy::too_many_arguments)] // These are the arguments of the worker's scans, and two options.
    pub fn scan(
        &self,
        group: GroupId,
        start: &[u8],
        end: Option<&[u8]>,
        direction: Direction,
        bytes_max: usize,
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), RowUnavailable> {
        let mut outcome = Ok(());
        let mut scan = Scan {
            engine: &self.engine,
            direction,
            // This never reads much, because a large value is either shared with the cache or missed.
            depth: Depth::Whole,
            access: Access::CacheOnly,
            visit: &mut |key, value| {
                if value.length > bytes_max {
                    outcome = Err(RowUnavailable);
                    return ControlFlow::Break(());
                }
                visit(key, &value.bytes)
            },
            passed_bytes: 0,
            deleted_keys_max: DELETED_KEYS_MAX,
        };
        // The gaps that this collects are dropped, because the worker may fill them before the scan ends.
        let mut removed = RemovedKeys::new(direction);
        let mut writes_max = COPIED_WRITES_MIN;
        let mut rest = Span::copied(start, end);
        while let Some(span) = rest
            && let Some(excerpt) = self.copy_excerpt(group, &span, direction, writes_max)?
        {
            if scan
                .excerpt(&excerpt, &mut removed)
                .or(Err(RowUnavailable))?
                .is_break()
            {
                break;
            }
            rest = excerpt.rest_of(span, direction);
            writes_max = COPIED_WRITES_MAX;
        }
        outcome
    }

    /// Returns the excerpt with which a scan of `span` begins, or `None` if the group has no keys in the
    /// span.
    fn copy_excerpt(
        &self,
        group: GroupId,
        span: &Span,
        direction: Direction,
        writes_max: usize,
    ) -> Result<Option<Excerpt>, RowUnavailable> {
        let mut memory = self.try_lock()?;
        let places = memory.places.get(&group).ok_or(RowUnavailable)?;
        let mut pieces = places.within(span).into_iter();
        let mut pieces = std::iter::from_fn(|| direction.next(&mut pieces));
        Ok(pieces.find_map(|piece| Excerpt::copy(&mut memory, &piece, direction, writes_max)))
    }

    /// Locks the memtables. Fails if they stay locked, or if the store has failed or is closed.
    fn try_lock(&self) -> Result<MutexGuard<'_, WorkerMemtables>, RowUnavailable> {
        self.engine.guard.check().or(Err(RowUnavailable))?;
        for _ in 0..LOCK_ATTEMPTS_MAX {
            if let Some(memory) = self.engine.try_memory(self.worker) {
                return memory.version.is_some().then_some(memory).ok_or(RowUnavailable);
            }
            std::hint::spin_loop();
        }
        Err(RowUnavailable)
    }
}

impl fmt::Debug for RowReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RowReader({})", self.worker)
    }
}
