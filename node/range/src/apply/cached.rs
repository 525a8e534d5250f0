//! Reads that never wait for the disk, for `Loads::try_apply`, `prepare`, `try_query` and `try_query_ahead`.
//!
//! [`CachedRows`] shows a row that is not in memory as absent, and queues a load for it. The reader continues, so one pass queues
//! the loads of all rows that it names. Whatever it computed is then discarded, and the worker repeats the pass after the loads.

use super::rows::{Rows, borders, prefetch_keys};
use super::{LocalGroup, Machine, Pass, is_command, is_of_the_range};
use crate::audit::Step;
use crate::seams;
use bytes::Bytes;
use flotilla_kv::clock_repair::Repair;
use flotilla_kv::pending::{has_deadline, point_keys};
use flotilla_kv::prefetch::Prefetch;
use flotilla_kv::state::{Visit, VisitHeads};
use flotilla_kv::trial::CachedState;
use flotilla_kv::{Slice, State};
use multiraft::{Entry, GroupId, LoadId, Payload, Queried, Timestamp, Unapplied};
use std::cell::{Cell, RefCell};
use std::ops::{Bound, ControlFlow};
use std::time::Duration;
use store_redb::internal::WorkerState;

/// The maximum bytes of large values for which one pass over the cached rows queues loads. The size limit of
/// a query or command has no effect in such a pass, because rows that are not loaded appear absent.
const LARGE_BYTES_MAX: usize = 16 << 20;

/// The maximum bytes of the meta group's rows that are loaded before its entries are applied.
const META_BYTES_MAX: usize = 1 << 20;
/// With more ranges than this, a pass over the meta group's rows costs more than the rare read of the disk that it
/// saves. The next pass then waits for `META_INTERVAL`.
const META_RANGES_SMALL: usize = 512;
const META_INTERVAL: Duration = Duration::from_secs(1);

/// The exclusive upper bound of a group's internal rows, such as its counters and the state of a merge.
const OWN_ROWS_END: &[u8] = &[0x01];

const READ_ONLY: &str = "cached rows are only read";

/// A read-only view of those rows of one group that are in memory.
pub(super) struct CachedRows<'s> {
    state: &'s WorkerState,
    group: GroupId,
    /// The background loads of the rows that were not in memory.
    missed: RefCell<Vec<LoadId>>,
    /// The bytes of large values that were requested since the first cache miss.
    large_bytes: Cell<usize>,
    accessed_rows: Cell<usize>,
}

impl<'s> CachedRows<'s> {
    pub(super) fn new(state: &'s WorkerState, group: GroupId) -> Self {
        CachedRows {
            state,
            group,
            missed: RefCell::default(),
            large_bytes: Cell::new(0),
            accessed_rows: Cell::new(0),
        }
    }

    /// Finishes this pass over the cached rows. If any row was not in memory, returns the ID that completes
    /// with the loads of all such rows as the error.
    pub(super) fn finish(self) -> Result<(), LoadId> {
        let missed = self.missed.into_inner();
        self.state.join_loads(&missed).map_or(Ok(()), Err)
    }

    fn has_missed(&self) -> bool {
        !self.missed.borrow().is_empty()
    }

    fn count_access(&self) {
        self.accessed_rows.set(self.accessed_rows.get() + 1);
    }

    fn or_absent<T: Default>(&self, read: Result<T, LoadId>) -> T {
        self.count_access();
        read.unwrap_or_else(|load| {
            self.missed.borrow_mut().push(load);
            T::default()
        })
    }

    /// Reads the rows from `start` to `end`, and stops at the first row after `bytes` bytes.
    fn prefetch(&self, start: &[u8], end: Option<&[u8]>, bytes: usize) {
        let mut passed = 0;
        self.or_absent(self.state.try_scan(self.group, start, end, &mut |key, value| {
            if passed > bytes {
                return ControlFlow::Break(());
            }
            passed += key.len() + value.len();
            ControlFlow::Continue(())
        }));
    }
}

impl State for CachedRows<'_> {
    fn write_count(&self, key: &[u8]) -> Option<u64> {
        Some(self.state.write_count(key))
    }

    fn prefetch(&self, keys: &[&[u8]]) {
        prefetch_keys(self.state, self.group, keys);
    }

    fn get(&self, key: &[u8]) -> Option<Bytes> {
        if self.has_missed() {
            // Read only the first bytes of the row, which show how large its value is without loading it.
            let (head, length) = self.head(key)?;
            if head.len() == length {
                return Some(head);
            }
            if self.large_bytes.replace(self.large_bytes.get() + length) >= LARGE_BYTES_MAX {
                return None;
            }
        }
        self.or_absent(self.state.try_get(self.group, key))
    }

    fn head(&self, key: &[u8]) -> Option<(Bytes, usize)> {
        let head = self.or_absent(self.state.try_head(self.group, key))?;
        Some((head.bytes, head.length))
    }

    fn scan(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, visit: Visit<'_>) {
        let (start, end) = borders(start, end);
        let visit = &mut |key: &[u8], value: &[u8]| {
            self.count_access();
            visit(key, &Bytes::copy_from_slice(value))
        };
        self.or_absent(self.state.try_scan(self.group, &start, end.as_deref(), visit));
    }

    fn scan_back(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, visit: Visit<'_>) {
        let (start, end) = borders(start, end);
        let visit = &mut |key: &[u8], value: &[u8]| {
            self.count_access();
            visit(key, &Bytes::copy_from_slice(value))
        };
        self.or_absent(
            self.state
                .try_scan_back(self.group, &start, end.as_deref(), visit),
        );
    }

    fn scan_heads(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, visit: VisitHeads<'_>) {
        let (start, end) = borders(start, end);
        let visit = &mut |key: &[u8], head: &store_redb::internal::Head| {
            self.count_access();
            visit(key, &head.bytes, head.length)
        };
        self.or_absent(
            self.state
                .try_scan_heads(self.group, &start, end.as_deref(), visit),
        );
    }

    fn put(&mut self, _key: Bytes, _value: Bytes) {
        unreachable!("{READ_ONLY}");
    }

    fn replace(&mut self, _key: &[u8], _value: Bytes) -> Option<Bytes> {
        unreachable!("{READ_ONLY}");
    }

    fn delete(&mut self, _key: &[u8]) {
        unreachable!("{READ_ONLY}");
    }
}

impl CachedState for Rows<'_> {
    fn read_cached<T>(&self, read: impl FnOnce(&dyn State) -> T) -> Option<T> {
        let rows = CachedRows::new(self.state, self.group);
        let found = read(&rows);
        (!rows.has_missed()).then_some(found)
    }

    fn try_replace_head(&mut self, key: &[u8], value: Bytes) -> Option<Option<(Bytes, usize)>> {
        seams::before_write();
        let old = self.state.try_replace_head(self.group, key, value).ok()?;
        Some(old.map(|head| (head.bytes, head.length)))
    }
}

impl Machine {
    /// Applies the leading commands of `entries` in a `pass` that reads only the cache.
    pub(super) fn apply_cached(
        &mut self,
        group: GroupId,
        entries: &[Entry],
        pass: &mut Pass,
        answers: &mut Vec<Bytes>,
    ) {
        if self.state.may_miss() && self.groups[&group].serves_keys() {
            let commands = entries.iter().take_while(|entry| is_command(entry)).count();
            self.apply_timestamped(group, &entries[..commands], pass, answers);
        }
    }

    /// Starts the loads for as many of the first `entries` as read about `rows_soft` rows. Returns the number of those
    /// entries if they need no load. It is 0 if the first entry is long and its rows may be on the disk.
    pub(super) fn load_rows(
        &mut self,
        group: GroupId,
        entries: &[Entry],
        rows_soft: usize,
    ) -> Result<usize, LoadId> {
        let Some(local) = self.groups.get(&group).filter(|_| self.state.may_miss()) else {
            return Ok(entries.len());
        };
        let is_large_meta =
            group == GroupId::META && self.watch.view.routes().descriptors().count() > META_RANGES_SMALL;
        if is_large_meta && self.now < self.meta_cached_until {
            return Ok(entries.len());
        }
        let rows = CachedRows::new(&self.state, group);
        let short = self.long_entries.short_batch(entries, local);
        let covered = local.prefetch(&rows, short, rows_soft);
        rows.finish()?;
        if is_large_meta {
            self.meta_cached_until = self.now + META_INTERVAL;
        }
        Ok(covered)
    }
}

impl LocalGroup {
    /// Answers a read if the `unapplied` entries cannot change its answer (`node/kv/src/pending.rs`).
    pub(super) fn evaluate_ahead(
        &mut self,
        rows: &CachedRows<'_>,
        query: &[u8],
        timestamp: Timestamp,
        unapplied: Unapplied<'_>,
    ) -> Option<Bytes> {
        if !self.serves_keys() {
            return None;
        }
        let keys = point_keys(query)?;
        if !self.pending.get_or_insert_default().spares(&keys, unapplied) {
            return None;
        }
        let span = self.range.span();
        // The timestamp of an unapplied entry can expire a key that the entry does not name.
        let may_expire = |key: &Slice<'_>| span.contains(key.0) && has_deadline(rows, *key);
        if keys.iter().any(may_expire) {
            return None;
        }
        match self.evaluate(rows, query, timestamp) {
            Queried::Answer(answer) => Some(answer),
            Queried::AdvanceClock => None,
        }
    }

    /// Reads the rows that applying `entries` will read, and stops after the entry that exceeds `rows_soft` row
    /// accesses. Returns the number of entries that it has covered.
    pub(super) fn prefetch(&self, rows: &CachedRows<'_>, entries: &[Entry], rows_soft: usize) -> usize {
        if self.range.group == GroupId::META {
            // Load the whole meta group. It is small, and the rows that a command reads depend on other rows.
            rows.prefetch(&[], None, META_BYTES_MAX);
            return entries.len();
        }
        let span = self.range.span();
        let mut keys = Prefetch::begin(rows, span);
        keys.locks(&self.locks);
        let mut reads_own_rows = false;
        let mut repairs = self.repairs.is_unfinished();
        let serves = self.serves_keys();
        let mut covered = 0;
        for entry in entries {
            if covered > 0 && rows.accessed_rows.get() > rows_soft {
                break;
            }
            covered += 1;
            let (Payload::Command(timestamp, _) | Payload::Noop(timestamp)) = entry.payload else {
                continue;
            };
            keys.timestamp(self.repairs.time(timestamp));
            let Payload::Command(_, payload) = &entry.payload else {
                continue;
            };
            if is_of_the_range(entry) {
                reads_own_rows = true;
                if let Some(Step::Sum { from, bytes, .. }) = Step::decode(payload) {
                    rows.prefetch(from.0, None, bytes as usize);
                }
            } else if Repair::decode(payload).is_some() {
                reads_own_rows = true;
                repairs = true;
            } else if serves {
                keys.command(payload);
            }
        }
        if serves {
            keys.finish();
        }
        if reads_own_rows {
            rows.prefetch(&[], Some(OWN_ROWS_END), usize::MAX);
        }
        if repairs {
            self.repairs.prefetch(rows, span);
        }
        covered
    }
}
