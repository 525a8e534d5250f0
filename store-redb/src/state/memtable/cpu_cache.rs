//! Loads the entries and the rows that a worker will soon use into the processor's cache. This changes no result.

use super::WorkerMemtables;
use super::hash_index::hash_of;
use crate::format::slot::Slot;
use multiraft::GroupId;
use multiraft::internal::layout::prefetch;
use smallvec::SmallVec;

/// The number of rows that are prefetched under one lock, which takes a few microseconds.
pub(crate) const PREFETCHED_ROWS_MAX: usize = 32;

/// The length of the beginning of a value that is prefetched. The processor detects longer reads by itself.
const PREFETCHED_BYTES_MAX: usize = 320;

pub(crate) fn prefetch_value(value: &[u8]) {
    prefetch(&value[..value.len().min(PREFETCHED_BYTES_MAX)]);
}

impl WorkerMemtables {
    /// Prefetches the mapping, the progress, the deferred row and the memtable's slots of each group. Each pass follows
    /// one pointer for all `groups`, so that their cache misses overlap.
    pub(crate) fn prefetch(&self, groups: &[GroupId]) {
        let mappings = || groups.iter().filter_map(|group| self.places.get(group));
        mappings().for_each(|places| prefetch(&**places));
        let progress = groups.iter().filter_map(|group| self.active.groups.get(group));
        progress.for_each(prefetch);
        mappings().for_each(|places| prefetch(places.pieces()));
        for piece in mappings().flat_map(|places| places.pieces()) {
            if let Some(pairs) = self.active.slots.get(&piece.slot) {
                prefetch(pairs);
            }
            self.deferred.prefetch(piece.slot);
        }
    }

    /// Prefetches the rows of `keys`. A lookup follows five pointers, and each is usually a cache miss. Here each pass follows
    /// them for all keys. It compares no keys, so it may load a row that merely has the same hash.
    pub(crate) fn prefetch_rows(&self, keys: impl Iterator<Item = (GroupId, impl AsRef<[u8]>)>) {
        let hashed = keys.filter_map(|(group, key)| {
            let slot = self.places.get(&group)?.slot_of(key.as_ref())?;
            Some((slot, hash_of(key.as_ref())))
        });
        let mut missing: SmallVec<(Slot, u32), PREFETCHED_ROWS_MAX> = hashed.collect();
        let frozen = self.frozen.as_ref().map(|frozen| &frozen.table);
        for table in std::iter::once(&self.active).chain(frozen) {
            let mut found = SmallVec::<_, PREFETCHED_ROWS_MAX>::new();
            missing.retain(|(slot, hash)| {
                let layer = table.slots.get(slot).and_then(|pairs| pairs.layers().next());
                let row = layer.and_then(|layer| Some((layer, layer.prefetch_row(*hash)?)));
                found.extend(row);
                row.is_none()
            });
            found.iter().for_each(|(layer, id)| layer.prefetch_contents(*id));
        }
        self.hot.prefetch_hashed(&missing);
    }
}
