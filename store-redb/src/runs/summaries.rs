//! Caches the filters and indexes of extents, and divides the cache's budget among its users.
//!
//! The *catalogue*, which describes all extents and large values, cannot be evicted and is deducted first.
//! Filters come next, because even a write checks one in each run, whereas an index serves only the run that
//! has the key. Large values, hot rows and blocks get the rest, and at least an eighth of the budget. The hot
//! rows belong to the workers, and are only counted here.

use super::Runs;
use super::access::{Access, ReadError};
use super::cache::ENTRY_OVERHEAD;
use super::extent::Extent;
use super::filter::Filter;
use super::geometry::ZSTD_BLOCK_BYTES_MAX;
use super::index::{BlockIndex, Summary};
use super::objects::CACHE_SHARDS;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

/// The least memory for filters and indexes, which lets one lookup keep all that it needs.
const SUMMARY_BYTES_MIN: usize = 2 << 20;
/// Each user of the cache leaves one part in this many to the next one.
const RESERVED_SHARE: usize = 8;
/// Hot rows leave one part in this many to the blocks, which scans and the lookups of other keys need.
const BLOCK_SHARE: usize = 4;
/// The approximate memory of one large block in each shard. A full cache of blocks may leave this much
/// unused, and the blocks keep this much however small their capacity is.
const BLOCK_SLACK_BYTES: usize = CACHE_SHARDS * (ZSTD_BLOCK_BYTES_MAX / 2 * 3);

impl Extent {
    /// Returns the memory that the extent's filter takes in the cache.
    pub(super) fn filter_bytes(&self) -> usize {
        Filter::bytes_for(self.rows as usize) + ENTRY_OVERHEAD
    }
}

impl Runs {
    /// Returns the extents of the newest version, as far as their filters fit into the cache together. The newest
    /// come first. The references are weak, so that merges can delete the extents meanwhile.
    pub(crate) fn extents_whose_filters_fit(&self) -> Vec<Weak<Extent>> {
        let Ok(view) = self.view() else {
            return Vec::new();
        };
        let parts = view.version.parts();
        let extents = BTreeMap::from_iter(parts.map(|part| (part.extent.object.id, &part.extent)));
        let mut room = self.filter_capacity();
        let fitting = extents.into_values().rev().map_while(|extent| {
            room = room.checked_sub(extent.filter_bytes())?;
            Some(Arc::downgrade(extent))
        });
        fitting.collect()
    }

    /// Reads the filter and the index of `extent` into the cache, unless the filter is already there.
    pub(crate) fn cache_summary(&self, extent: &Extent) -> Result<(), ReadError> {
        if self.filters.with((extent.object.id, 0), |_| ()).is_none() {
            let Summary { filter, index } = self.read_summary(extent, Access::Bulk)?;
            self.keep_index(extent, index);
            self.keep_filter(extent, filter);
        }
        Ok(())
    }

    /// Returns `false` if `extent` has no key with this `hash`.
    pub(super) fn may_contain(&self, extent: &Extent, hash: u64, access: Access) -> Result<bool, ReadError> {
        if let Some(found) = self
            .filters
            .with((extent.object.id, 0), |filter| filter.may_contain(hash))
        {
            return Ok(found);
        }
        let Summary { filter, index } = self.read_summary(extent, access)?;
        let found = filter.may_contain(hash);
        if found {
            self.keep_index(extent, index);
        }
        self.keep_filter(extent, filter);
        Ok(found)
    }

    /// Returns `true` if the filter of the extent `id` is cached, and has no key with this `hash`.
    pub(super) fn is_filtered_out(&self, id: u64, hash: u64) -> bool {
        self.filters.with((id, 0), |filter| filter.may_contain(hash)) == Some(false)
    }

    pub(super) fn index(&self, extent: &Extent, access: Access) -> Result<Arc<BlockIndex>, ReadError> {
        match self.indexes.get((extent.object.id, 0)) {
            Some(index) => Ok(index),
            None => Ok(self.keep_index(extent, self.read_summary(extent, access)?.index)),
        }
    }

    fn read_summary(&self, extent: &Extent, access: Access) -> Result<Summary, ReadError> {
        self.begin_read(access)?;
        self.summary_reads.fetch_add(1, Ordering::Relaxed);
        let object = &extent.object;
        let offset = extent.summary_at;
        let stored = self.read(object, offset..object.bytes as usize)?;
        Ok(Summary::decode(object.id, &extent.keys, offset, &stored)?)
    }

    pub(super) fn keep_filter(&self, extent: &Extent, filter: Filter) {
        let bytes = filter.bytes().len();
        let capacity = self.summary_capacity();
        let capacity = capacity - self.indexes.bytes().min(capacity / RESERVED_SHARE);
        self.filters
            .insert((extent.object.id, 0), filter, bytes, capacity);
        self.indexes.shrink_to(self.index_capacity());
        self.shrink_rows();
    }

    pub(super) fn keep_index(&self, extent: &Extent, index: BlockIndex) -> Arc<BlockIndex> {
        let bytes = index.memory_bytes() + extent.object.pages() * size_of::<u64>();
        let index = Arc::new(index);
        self.indexes.insert(
            (extent.object.id, 0),
            Arc::clone(&index),
            bytes,
            self.index_capacity(),
        );
        self.filters
            .shrink_to(self.summary_capacity().saturating_sub(self.indexes.bytes()));
        self.shrink_rows();
        index
    }

    /// Drops what the cache holds of the object with this `id`.
    ///
    /// The blocks of an extent stay if its index is no longer cached. The cache is then full, and soon evicts them.
    pub(crate) fn uncache(&self, id: u64) {
        let blocks = self.indexes.with((id, 0), |index| index.blocks());
        for number in 0..blocks.unwrap_or(0) {
            self.blocks.remove((id, number as u64));
        }
        self.filters.remove((id, 0));
        self.indexes.remove((id, 0));
        self.large_values.remove((id, 0));
    }

    /// Returns the memory that the cached filters and indexes take, and the memory of the catalogue. The
    /// latter includes the cache's own entry for each filter and index.
    pub(crate) fn summary_and_catalogue_bytes(&self) -> (u64, u64) {
        let overhead = (self.filters.entries() + self.indexes.entries()) * ENTRY_OVERHEAD;
        let summaries = (self.filters.bytes() + self.indexes.bytes()).saturating_sub(overhead);
        (summaries as u64, (self.catalogue_bytes() + overhead) as u64)
    }

    /// Returns the bytes by which the cache must grow so that it holds all filters, or 0 if it is large enough.
    pub(crate) fn cache_shortage(&self) -> u64 {
        let filter_bytes = self.ledger.filter_bytes.load(Ordering::Relaxed);
        if filter_bytes <= self.filter_capacity() {
            return 0;
        }
        let with_reserve = |bytes: usize| bytes.saturating_add(bytes.div_ceil(RESERVED_SHARE - 1));
        let needed = with_reserve(with_reserve(filter_bytes).saturating_add(self.catalogue_bytes()));
        needed.saturating_sub(self.cache_bytes) as u64
    }

    fn catalogue_bytes(&self) -> usize {
        self.ledger.catalogue_bytes.load(Ordering::Relaxed)
    }

    fn summary_capacity(&self) -> usize {
        let reserved = self.cache_bytes / RESERVED_SHARE;
        let left = (self.cache_bytes - reserved).saturating_sub(self.catalogue_bytes());
        left.max(reserved).max(SUMMARY_BYTES_MIN)
    }

    /// Returns the capacity that filters have, however many indexes are cached.
    fn filter_capacity(&self) -> usize {
        let capacity = self.summary_capacity();
        capacity - capacity / RESERVED_SHARE
    }

    fn index_capacity(&self) -> usize {
        let capacity = self.summary_capacity();
        capacity
            .saturating_sub(self.filters.bytes())
            .max(capacity / RESERVED_SHARE)
    }

    /// Returns the capacity that large values, hot rows and blocks share.
    fn row_capacity(&self) -> usize {
        let taken =
            self.catalogue_bytes() + self.filters.bytes() + self.indexes.bytes() + self.set_aside_bytes;
        self.cache_bytes
            .saturating_sub(taken)
            .max(self.cache_bytes / RESERVED_SHARE)
    }

    pub(super) fn large_value_capacity(&self) -> usize {
        (self.cache_bytes / 4).min(self.row_capacity() / 2)
    }

    /// Returns the capacity that hot rows and blocks share.
    fn small_row_capacity(&self) -> usize {
        let capacity = self.row_capacity();
        capacity - self.large_values.bytes().min(capacity / 2)
    }

    pub(super) fn block_capacity(&self) -> usize {
        let capacity = self.small_row_capacity();
        capacity
            .saturating_sub(self.hot_bytes())
            .max(capacity / BLOCK_SHARE)
    }

    /// Deducts `bytes` from the memory for rows.
    pub(crate) fn set_aside(&mut self, bytes: usize) {
        self.set_aside_bytes += bytes;
    }

    /// Returns `true` if the cache is so far from full that a new row displaces nothing.
    pub(crate) fn has_spare_cache(&self) -> bool {
        let capacity = self.small_row_capacity();
        let margin = (capacity / RESERVED_SHARE).max(BLOCK_SLACK_BYTES);
        self.blocks.bytes() + self.hot_bytes() + margin < capacity
    }

    /// Returns `true` if the hot rows stay within their share after they grow by `bytes`.
    pub(crate) fn has_hot_room(&self, bytes: usize) -> bool {
        let capacity = self.small_row_capacity();
        let reserved = (capacity / BLOCK_SHARE).max(BLOCK_SLACK_BYTES);
        self.hot_bytes() + bytes <= capacity.saturating_sub(reserved)
    }

    pub(super) fn hot_bytes(&self) -> usize {
        self.hot_bytes.load(Ordering::Relaxed)
    }

    /// Counts the `bytes` of a new hot row, and evicts blocks to make room for it.
    pub(crate) fn add_hot_bytes(&self, bytes: usize) {
        self.hot_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.blocks.shrink_to(self.block_capacity());
    }

    pub(crate) fn subtract_hot_bytes(&self, bytes: usize) {
        self.hot_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    pub(super) fn shrink_rows(&self) {
        self.large_values.shrink_to(self.large_value_capacity());
        self.blocks.shrink_to(self.block_capacity());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::database::file::StateFile;
    use crate::disk::guard::Guard;
    use crate::internal::SimDisk;

    #[test]
    fn a_cache_that_grows_by_its_shortage_holds_all_filters() {
        let shortage = |cache_bytes| {
            let file = StateFile::new(Guard::new().over(Arc::new(SimDisk::new())), 0);
            let runs = Runs::new(file, cache_bytes);
            runs.ledger.catalogue_bytes.store(400 << 20, Ordering::Relaxed);
            runs.ledger.filter_bytes.store(750 << 20, Ordering::Relaxed);
            runs.cache_shortage() as usize
        };
        let enough = (256 << 20) + shortage(256 << 20);
        assert_eq!(shortage(enough), 0);
        assert!(shortage(enough - 1024) > 0);
    }
}
