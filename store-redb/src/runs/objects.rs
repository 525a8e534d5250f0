//! Reads the bytes of objects.
//!
//! Pages are read through redb's newest published transaction, so a reader that holds an old version pins
//! only its own objects. A read of a single block first tries to bypass redb (see `by_address.rs`).

use super::access::{Access, ReadError};
use super::block::{Block, checksum};
use super::cache::Cache;
use super::extent::{Extent, Object, PAGE_NUMBER_BITS};
use super::index::BlockIndex;
use super::large::LargeValue;
use super::version::Shape;
use super::{Runs, View};
use crate::database::file::StateFile;
use crate::database::tables::StorageFailure;
use crate::format::codec::Malformed;
use crate::seeded::{self, RunBug};
use bytes::Bytes;
use parking_lot::Mutex;
use redb::ReadableTable;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

pub(super) const CACHE_SHARDS: usize = 16;

/// Converts the error of a reader that may wait for the disk, and therefore never gets [`ReadError::Miss`].
impl From<ReadError> for StorageFailure {
    fn from(error: ReadError) -> StorageFailure {
        match error {
            ReadError::Broken(broken) => broken,
            ReadError::Miss => unreachable!("only `Access::CacheOnly` misses"),
        }
    }
}

pub(super) fn page_key(id: u64, page: usize) -> [u8; 8] {
    (id << PAGE_NUMBER_BITS | page as u64).to_be_bytes()
}

impl Runs {
    pub(super) fn new(file: Arc<StateFile>, cache_bytes: usize) -> Runs {
        Runs {
            file,
            view: Mutex::default(),
            shape: Mutex::default(),
            ledger: Arc::default(),
            next_id: AtomicU64::new(1),
            cache_bytes,
            set_aside_bytes: 0,
            hot_bytes: AtomicUsize::new(0),
            filters: Cache::new(CACHE_SHARDS),
            indexes: Cache::new(CACHE_SHARDS),
            blocks: Cache::new(CACHE_SHARDS),
            large_values: Cache::new(1),
            hits: AtomicU64::new(0),
            misses: AtomicU64::new(0),
            summary_reads: AtomicU64::new(0),
        }
    }

    /// Returns the newest publication. Fails once the store is closed.
    pub(crate) fn view(&self) -> Result<Arc<View>, StorageFailure> {
        Ok(self.view.lock().clone().ok_or(redb::Error::DatabaseClosed)?)
    }

    /// Replaces the view of the newest commit. Passing `None` closes the runs for reading.
    pub(crate) fn set_view(&self, view: Option<View>) {
        if let Some(shape) = view.as_ref().map(|view| view.version.shape()) {
            *self.shape.lock() = shape;
        }
        let old = std::mem::replace(&mut *self.view.lock(), view.map(Arc::new));
        // Drop the old view after the lock is released, because dropping it ends a redb transaction.
        drop(old);
    }

    /// Returns the totals of the sorted runs as of the newest commit, such as their size and the number of
    /// partitions.
    pub(crate) fn shape(&self) -> Shape {
        *self.shape.lock()
    }

    /// Returns the key of the table `pages` that follows all objects that exist now.
    pub(crate) fn pages_end(&self) -> [u8; 8] {
        page_key(self.next_id.load(Ordering::Relaxed), 0)
    }

    pub(crate) fn cached_bytes(&self) -> u64 {
        (self.blocks.bytes() + self.large_values.bytes() + self.hot_bytes()) as u64
    }

    /// Reads a range of an object's bytes.
    pub(super) fn read(&self, object: &Object, range: Range<usize>) -> Result<Vec<u8>, StorageFailure> {
        const MISSING: Malformed = Malformed("a page of an object is missing or has the wrong length");
        let view = self.view()?;
        let pages = view.pages.as_ref().ok_or(MISSING)?;
        let mut bytes = Vec::with_capacity(range.len());
        for (page, within, _) in object.pieces(range) {
            let page = pages.get(&page_key(object.id, page))?.ok_or(MISSING)?;
            bytes.extend_from_slice(page.value().get(within).ok_or(MISSING)?);
        }
        Ok(bytes)
    }

    /// Returns the block with this `number`, from the cache if it is there.
    pub(super) fn block(
        &self,
        extent: &Extent,
        index: &BlockIndex,
        number: usize,
        access: Access,
    ) -> Result<Arc<Block>, ReadError> {
        let key = (extent.object.id, number as u64);
        if let Some(block) = self.blocks.get(key) {
            self.hits.fetch_add(1, Ordering::Relaxed);
            return Ok(block);
        }
        let block = Arc::new(self.read_block(&extent.object, index, number, access)?);
        if access != Access::Bulk {
            self.blocks.insert(
                key,
                Arc::clone(&block),
                block.memory_bytes(),
                self.block_capacity(),
            );
        }
        Ok(block)
    }

    fn read_block(
        &self,
        object: &Object,
        index: &BlockIndex,
        number: usize,
        access: Access,
    ) -> Result<Block, ReadError> {
        let place = index.place(number);
        if let Some(block) = self.read_direct(object, &index.addresses, place.clone(), access)? {
            self.misses
                .fetch_add(u64::from(access != Access::Bulk), Ordering::Relaxed);
            return Ok(block);
        }
        self.begin_read(access)?;
        if seeded::is_on(RunBug::TrustsAddresses) {
            return Err(Malformed("a block is not at its address").into());
        }
        let stored = self.read(object, place.clone())?;
        Ok(Block::decode_owned(object.id, place.start, stored)?)
    }

    /// Returns the complete value for a large value that a row of `extent` references.
    pub(super) fn large_value(
        &self,
        extent: &Extent,
        large: LargeValue<'_>,
        access: Access,
    ) -> Result<Bytes, ReadError> {
        if let Some(value) = self.large_values.get((large.id, 0)) {
            self.hits.fetch_add(1, Ordering::Relaxed);
            return Ok(value);
        }
        self.begin_read(access)?;
        let object = extent.large_value(large.id)?;
        let rest = self.read(object, 0..object.bytes as usize)?;
        if object.bytes != large.bytes || checksum(large.id, 0, &rest) != large.checksum {
            return Err(Malformed("the checksum of a large value does not match").into());
        }
        let value = Bytes::from(large.assemble(&rest)?);
        if access != Access::Bulk {
            let capacity = self.large_value_capacity();
            self.large_values
                .insert((large.id, 0), value.clone(), value.len(), capacity);
            self.shrink_rows();
        }
        Ok(value)
    }

    /// Counts a miss of the cache, or fails if the reader must not wait.
    pub(super) fn begin_read(&self, access: Access) -> Result<(), ReadError> {
        match access {
            Access::CacheOnly => return Err(ReadError::Miss),
            Access::Blocking => drop(self.misses.fetch_add(1, Ordering::Relaxed)),
            Access::Bulk => {}
        }
        Ok(())
    }
}
