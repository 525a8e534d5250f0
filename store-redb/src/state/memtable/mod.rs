//! Holds one worker's memtables, which contain the applied writes that no checkpoint has stored yet.
//!
//! The worker writes to the *active* memtable. When a checkpoint starts, the worker freezes that memtable and
//! starts a new one. The checkpoint thread then flushes the *frozen* memtable to the runs. A read looks at
//! the active memtable, the frozen memtable, the hot rows and the runs, in that order. This module does not
//! depend on the log.
//!
//! * `pairs.rs` holds the writes to one slot in layers. `layer.rs` uses `arena.rs`, `hash_index.rs` and `key_order.rs`.
//! * `cpu_cache.rs` loads entries and rows into the processor's cache before they are used.
//! * `deferred.rs` keeps the newest value of a frequently overwritten row beside the memtable.
//! * `forks.rs` shares a group's writes with another thread.
//! * `gaps.rs` remembers ranges in which every key was deleted, so that scans can skip them.
//! * `hot_rows.rs` caches the stored rows that the worker reads often.
//! * `relocation.rs` moves a group's writes to another worker.
//! * `totals.rs` holds the memtables of all workers and their total size.

mod arena;
pub(crate) mod cpu_cache;
mod deferred;
pub(crate) mod forks;
pub(crate) mod gaps;
mod hash_index;
pub(crate) mod hot_rows;
mod key_order;
pub(crate) mod layer;
mod pairs;
pub(crate) mod relocation;
pub(crate) mod totals;

pub(crate) use layer::Write;
pub(crate) use pairs::Pairs;

use crate::format::slot::Slot;
use crate::format::span::{Piece, Places};
use crate::limits::{KEY_BYTES_INLINE, MEMTABLE_ENTRY_OVERHEAD};
use crate::runs::Version;
use arena::RowId;
use bytes::Bytes;
use deferred::DeferredRows;
use gaps::Gaps;
use hot_rows::HotRows;
use multiraft::{CutId, EntryId, GroupId};
use rustc_hash::FxHashMap;
use smallvec::SmallVec;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::AddAssign;
use std::sync::Arc;

/// An owned copy of a key. Short keys are stored inline, because following a pointer for a comparison costs a
/// cache miss.
pub(crate) type Key = SmallVec<u8, KEY_BYTES_INLINE>;

/// The size of one or more memtables.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Size {
    /// The number of keys that were written or deleted.
    pub(crate) entries: u64,
    /// The approximate memory use, in bytes.
    pub(crate) bytes: u64,
    /// The total length of the keys, which is included in `bytes`.
    pub(crate) key_bytes: u64,
    /// The number of deletes.
    pub(crate) tombstones: u64,
}

impl AddAssign for Size {
    fn add_assign(&mut self, other: Size) {
        self.entries += other.entries;
        self.bytes += other.bytes;
        self.key_bytes += other.key_bytes;
        self.tombstones += other.tombstones;
    }
}

/// Tracks which log entries of one group a memtable reflects.
#[derive(Clone, Debug, Default)]
pub(crate) struct Progress {
    /// The last entry that the state machine has marked as applied.
    pub(crate) applied: Option<EntryId>,
    /// Whether the group has written anything since `applied` was last set.
    pub(crate) is_unmarked: bool,
    /// Whether the group has written anything to this memtable.
    pub(crate) is_written: bool,
}

/// The applied writes of all groups of one worker.
///
/// Writes are keyed by slot instead of by group, so the child of a split sees the earlier writes to its keys.
/// Every write looks up its slot and its group. With thousands of groups, a tree would cost several cache misses
/// for each lookup, so these are hash maps.
#[derive(Clone, Debug, Default)]
pub(crate) struct Memtable {
    pub(crate) slots: FxHashMap<Slot, Pairs>,
    pub(crate) groups: FxHashMap<GroupId, Progress>,
    /// The new key-to-slot mappings of the groups whose mapping has changed since the last freeze.
    pub(crate) moved: BTreeMap<GroupId, Arc<Places>>,
    /// The pieces that groups have discarded since the last freeze. No group row lists a piece that was also created in
    /// that time, but its writes are flushed like all others, so the checkpoint must have them deleted.
    pub(crate) discarded: Vec<Piece>,
    /// The groups that were removed or replaced. Their progress and mappings in older memtables are obsolete.
    dropped: BTreeSet<GroupId>,
    /// The groups that have joined a fork, and may therefore have very many rows here.
    joined: BTreeSet<GroupId>,
    /// The size of all writes to this memtable, including those of groups that were dropped later.
    pub(crate) size: Size,
}

/// A memtable that was frozen for a checkpoint, and accepts no more writes.
#[derive(Clone, Debug)]
pub(crate) struct FrozenMemtable {
    pub(crate) cut: CutId,
    pub(crate) table: Memtable,
}

/// The memtables of one worker, together with everything else that its reads need.
#[derive(Default)]
pub(crate) struct WorkerMemtables {
    /// The key-to-slot mapping of each group.
    pub(crate) places: FxHashMap<GroupId, Arc<Places>>,
    pub(crate) active: Memtable,
    /// The memtable that a checkpoint is storing. It is cleared under the same lock that replaces `version`.
    pub(crate) frozen: Option<Arc<FrozenMemtable>>,
    /// The version of the runs that this worker reads, or `None` once the store is closed.
    pub(crate) version: Option<Arc<Version>>,
    /// The ranges of deleted keys that scans can skip.
    pub(crate) gaps: Gaps,
    /// The values that are newer than those in `active`.
    pub(crate) deferred: DeferredRows,
    /// Copies of rows in `version`. A fork has none.
    pub(crate) hot: HotRows,
}

impl std::fmt::Debug for WorkerMemtables {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Memory")
            .field("active_bytes", &self.active.size.bytes)
            .finish_non_exhaustive()
    }
}

/// The result of looking up a key in the memtables and the hot rows.
pub(crate) enum MemtableLookup {
    /// The newest value of the key, or `None` if the key was deleted.
    Known(Option<Bytes>),
    /// The key is not in memory, so the caller must look it up in the runs.
    Unknown,
}

/// The position at which a key is about to be written, in the top layer of the active memtable.
///
/// It stays valid while the lock is released, because only the worker itself replaces that layer.
pub(crate) struct ReservedRow {
    group: GroupId,
    pub(crate) slot: Slot,
    id: RowId,
    /// Whether the row already holds a write, which is then the newest one to its key.
    pub(crate) is_written: bool,
}

/// The result of a write to the active memtable.
pub(crate) struct WriteOutcome {
    /// The amount by which the memtable grew.
    pub(crate) grown: Size,
    /// The value that the write has replaced in its row. It is `None` for a tombstone and for a new row.
    pub(crate) replaced: Option<Bytes>,
}

impl WorkerMemtables {
    /// Returns the version of the runs that lies below the memtables.
    pub(crate) fn version(&self) -> &Arc<Version> {
        self.version
            .as_ref()
            .expect("the workers stop before the store is closed")
    }

    /// Returns the key-to-slot mapping of `group`.
    pub(crate) fn places(&self, group: GroupId) -> &Arc<Places> {
        self.places
            .get(&group)
            .expect("a group is born before anything is applied to it")
    }

    /// Sets the key-to-slot mapping of `group`, and records the change for the next checkpoint.
    pub(crate) fn place(&mut self, group: GroupId, places: Arc<Places>) {
        self.active.moved.insert(group, Arc::clone(&places));
        self.places.insert(group, places);
    }

    fn slot_for_write(&self, group: GroupId, key: &[u8]) -> Slot {
        let slot = self.places(group).slot_of(key);
        slot.expect("a group writes only keys that no split took away")
    }

    /// Sets `key` to `value` in the active memtable, or deletes the key if `value` is `None`.
    pub(crate) fn write(&mut self, group: GroupId, key: &[u8], value: Option<Bytes>) -> WriteOutcome {
        let row = self.reserve(group, key);
        self.fill(&row, key, value)
    }

    /// Finds or adds the row of `key`, which is the only search that a write needs. Until the row is filled, no
    /// lookup, scan, checkpoint or size changes. If it is not filled, the next write to `key` reuses it.
    pub(crate) fn reserve(&mut self, group: GroupId, key: &[u8]) -> ReservedRow {
        let slot = self.slot_for_write(group, key);
        self.settle_row(slot, key);
        let top = self.active.slots.entry(slot).or_default().top_mut();
        let id = top.reserve(key);
        ReservedRow {
            group,
            slot,
            id,
            is_written: top.is_written(id),
        }
    }

    /// Writes `value`, or a tombstone if it is `None`, to the `row` that was reserved for `key`.
    pub(crate) fn fill(&mut self, row: &ReservedRow, key: &[u8], value: Option<Bytes>) -> WriteOutcome {
        let slot = row.slot;
        match value {
            Some(_) => {
                let frozen = self.frozen.as_ref().map(|frozen| &frozen.table);
                self.gaps.fill(slot, key, [Some(&self.active), frozen]);
            }
            None => self.gaps.widen(slot, key),
        }
        self.active.note_write(row.group);
        let mut grown = Size {
            entries: 1,
            bytes: cost(key, value.as_ref()),
            key_bytes: key.len() as u64,
            tombstones: u64::from(value.is_none()),
        };
        let pairs = self.active.slots.get_mut(&slot);
        let pairs = pairs.expect("the slot of a reserved row is in the memtable");
        let old = pairs.top_mut().fill(row.id, value);
        // A value in a sealed layer stays allocated, so a write that hides one counts in full.
        if let Some(old) = &old {
            grown.entries = 0;
            grown.key_bytes = 0;
            grown.bytes = grown.bytes.saturating_sub(cost(key, old.as_ref()));
        }
        self.active.size += grown;
        let replaced = old.flatten();
        WriteOutcome { grown, replaced }
    }

    /// Deletes `key` without a tombstone, by discarding the write in its `row`. Nothing below the top layer may have a
    /// value for the key.
    pub(crate) fn unwrite(&mut self, row: &ReservedRow, key: &[u8]) {
        self.gaps.widen(row.slot, key);
        self.active.note_write(row.group);
        let pairs = self.active.slots.get_mut(&row.slot);
        let pairs = pairs.expect("the slot of a reserved row is in the memtable");
        pairs.top_mut().unwrite(row.id);
    }

    /// Records that the memtables reflect all entries of `group` up to and including `applied`.
    pub(crate) fn mark_applied(&mut self, group: GroupId, applied: EntryId) {
        assert!(
            self.places.contains_key(&group),
            "{group} is applied before its birth"
        );
        let progress = self.active.groups.entry(group).or_default();
        assert!(
            progress.applied <= Some(applied),
            "{group} applied {applied} after {:?}",
            progress.applied
        );
        progress.applied = Some(applied);
        progress.is_unmarked = false;
    }

    /// Looks up `key` in the deferred rows, the active memtable, the frozen one and the hot rows, in that
    /// order.
    pub(crate) fn find(&self, slot: Slot, key: &[u8]) -> MemtableLookup {
        if let Some(value) = self.deferred.find(slot, key) {
            return MemtableLookup::Known(Some(value));
        }
        match self.active.find(slot, key) {
            MemtableLookup::Unknown => self.find_below_active(slot, key),
            known => known,
        }
    }

    /// Looks up `key` in the sealed layers of the active memtable, and then in the frozen memtable and the
    /// hot rows.
    pub(crate) fn find_below_top(&self, slot: Slot, key: &[u8]) -> MemtableLookup {
        let pairs = self.active.slots.get(&slot);
        match pairs.and_then(|pairs| pairs.get_sealed(key)) {
            Some(value) => MemtableLookup::Known(value.clone()),
            None => self.find_below_active(slot, key),
        }
    }

    /// Looks up `key` in the frozen memtable, and then in the hot rows.
    fn find_below_active(&self, slot: Slot, key: &[u8]) -> MemtableLookup {
        let frozen = self.frozen.as_ref();
        if let Some(known @ MemtableLookup::Known(_)) = frozen.map(|frozen| frozen.table.find(slot, key)) {
            return known;
        }
        let hot = self.hot.get(slot, key);
        hot.map_or(MemtableLookup::Unknown, MemtableLookup::Known)
    }

    /// Freezes the active memtable for the checkpoint `cut`, and starts a new active memtable.
    pub(crate) fn freeze(&mut self, cut: CutId) {
        assert!(
            self.frozen.is_none(),
            "cut {} while another one is running",
            cut.0
        );
        let table = std::mem::take(&mut self.active);
        self.frozen = Some(Arc::new(FrozenMemtable { cut, table }));
        self.hot.begin_epoch();
    }

    /// Merges the frozen memtable back into the active one, whose newer writes take precedence. Called when a
    /// stop cancels the pending checkpoint.
    pub(crate) fn unfreeze(&mut self) {
        let Some(frozen) = self.frozen.take() else { return };
        // The memtable is copied only if a pin still shares it.
        let frozen = Arc::unwrap_or_clone(frozen);
        let newer = std::mem::replace(&mut self.active, frozen.table);
        self.active.absorb(newer);
    }

    /// Discards the writes of `group` from the active memtable, because its state was replaced or removed.
    ///
    /// The frozen memtable is not changed. The group's slots in it are dead, so the checkpoint ignores them.
    pub(crate) fn drop_group(&mut self, group: GroupId) {
        let Some(places) = self.places.remove(&group) else {
            return;
        };
        self.active.groups.remove(&group);
        self.active.moved.remove(&group);
        self.active.dropped.insert(group);
        for piece in places.pieces() {
            self.gaps.forget(piece.slot);
            if let Some(pairs) = self.active.slots.get_mut(&piece.slot) {
                pairs.discard(&piece.span.start, piece.span.end.as_deref());
                if pairs.is_empty() {
                    self.active.slots.remove(&piece.slot);
                }
            }
        }
    }
}

impl Memtable {
    /// Returns the writes to the keys of `piece`, in key order.
    pub(crate) fn writes_in(&self, piece: &Piece) -> impl Iterator<Item = Write<'_>> {
        let pairs = self.slots.get(&piece.slot).into_iter();
        pairs.flat_map(|pairs| pairs.range(&piece.span.start, piece.span.end.as_deref()))
    }

    fn note_write(&mut self, group: GroupId) {
        let progress = self.groups.entry(group).or_default();
        progress.is_unmarked = true;
        progress.is_written = true;
    }

    fn find(&self, slot: Slot, key: &[u8]) -> MemtableLookup {
        let value = self.slots.get(&slot).and_then(|pairs| pairs.get(key));
        value.map_or(MemtableLookup::Unknown, |value| {
            MemtableLookup::Known(value.clone())
        })
    }

    /// Merges `newer` into this memtable. The writes in `newer` take precedence.
    fn absorb(&mut self, newer: Memtable) {
        for group in &newer.dropped {
            self.groups.remove(group);
            self.moved.remove(group);
        }
        for (slot, pairs) in newer.slots {
            let older = self.slots.entry(slot).or_default();
            for (key, value) in pairs.iter() {
                older.insert(key, value.clone());
            }
        }
        for (group, progress) in newer.groups {
            self.groups.entry(group).or_default().absorb(&progress);
        }
        self.moved.extend(newer.moved);
        self.discarded.extend(newer.discarded);
        self.size += newer.size;
    }
}

impl Progress {
    fn absorb(&mut self, newer: &Progress) {
        self.applied = newer.applied.or(self.applied);
        self.is_written |= newer.is_written;
        self.is_unmarked = newer.is_unmarked || (self.is_unmarked && newer.applied.is_none());
    }
}

fn cost(key: &[u8], value: Option<&Bytes>) -> u64 {
    MEMTABLE_ENTRY_OVERHEAD + (key.len() + value.map_or(0, Bytes::len)) as u64
}
