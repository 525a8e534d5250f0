//! Reads blocks directly from their addresses in the state file, bypassing redb.
//!
//! Such a read copies 4 KiB instead of a page of 16 KiB, and it can fail instead of waiting for the disk. A
//! worker can therefore read the blocks in the page cache on its own thread.
//!
//! Addresses are only hints. They are found in redb's branch pages at first use, and cached with the index.
//! redb moves a row when it rewrites a leaf that the row shares with others, and the old address may then
//! hold anything. The reader detects this, because the checksum of a block covers its object and its offset.
//! It then reads through redb, and only that read can report damage.

use super::Runs;
use super::access::Access;
use super::addresses::{Addresses, UNKNOWN};
use super::block::Block;
use super::extent::{Object, PAGE_NUMBER_BITS};
use crate::database::pages::Commit;
use crate::database::tables::{PAGES, StorageFailure};
use crate::format::codec::Malformed;
use crate::seeded::{self, RunBug};
use redb::TableHandle;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

/// The bytes that redb puts between two full pages of an object whose leaves are neighbours, as most are.
const LEAF_HEADER_BYTES: usize = 16;

impl Runs {
    /// Returns the block at `place` of an object, or `None` if the caller must read it through redb. With
    /// [`Access::CacheOnly`], it does not wait for the disk. It fails only on an I/O error.
    pub(super) fn read_direct(
        &self,
        object: &Object,
        addresses: &Addresses,
        place: Range<usize>,
        access: Access,
    ) -> Result<Option<Block>, StorageFailure> {
        let block = unless_corrupt(self.read_at_addresses(object, addresses, place.clone(), access))?;
        if block.is_some() || access == Access::CacheOnly {
            return Ok(block);
        }
        if !seeded::is_on(RunBug::TrustsAddresses) || addresses.pages.get().is_none() {
            unless_corrupt(self.locate(object, addresses).map(Some))?;
        }
        unless_corrupt(self.read_at_addresses(object, addresses, place, access))
    }

    /// Reads a block at the known addresses of its pages. Returns `None` if an address is unknown, or if
    /// `access` forbids waiting and the data is not cached.
    fn read_at_addresses(
        &self,
        object: &Object,
        addresses: &Addresses,
        place: Range<usize>,
        access: Access,
    ) -> Result<Option<Block>, StorageFailure> {
        let mut stored: Vec<u8> = Vec::with_capacity(place.len() + LEAF_HEADER_BYTES);
        let mut pieces = object.pieces(place.clone()).peekable();
        while let Some((page, within, at)) = pieces.next() {
            let Some(address) = addresses.get(page) else {
                return Ok(None);
            };
            // Up to a third of the blocks continue in the next page. Read both pieces at once if possible,
            // because a network volume limits the number of reads.
            let neighbour = address + (object.page_bytes + LEAF_HEADER_BYTES) as u64;
            let next = pieces.next_if(|_| addresses.get(page + 1) == Some(neighbour));
            let end = at + within.len();
            let next_bytes = next.map_or(0, |(_, rest, _)| LEAF_HEADER_BYTES + rest.len());
            stored.resize(end + next_bytes, 0);
            let offset = address + within.start as u64;
            let out = &mut stored[at..];
            if access != Access::CacheOnly {
                self.file.read_at(offset, out)?;
            } else if !self.file.read_cached(offset, out) {
                return Ok(None);
            }
            if next_bytes > 0 {
                stored.drain(end..end + LEAF_HEADER_BYTES);
            }
        }
        Ok(Some(Block::decode_owned(object.id, place.start, stored)?))
    }

    /// Finds the addresses of all pages of an object in the last durable commit. A newer object has none yet.
    fn locate(&self, object: &Object, addresses: &Addresses) -> Result<(), StorageFailure> {
        // redb may reuse the pages of this commit meanwhile, which their checksums then show.
        let header = self.file.head();
        if addresses.searched_at.swap(header.changes, Ordering::Relaxed) == header.changes {
            return Ok(());
        }
        let commit = Commit::decode(&header.bytes.ok_or(Malformed("redb's header is being written"))?)?;
        let bytes = object.bytes as usize;
        let first = object.id << PAGE_NUMBER_BITS;
        let pages = object.pages();
        let length_of = |key: u64| {
            object
                .page_bytes
                .min(bytes - (key - first) as usize * object.page_bytes)
        };
        let read = |offset: u64, out: &mut [u8]| Ok(self.file.read_at(offset, out)?);
        let table = commit.table::<StorageFailure>(commit.tables, PAGES.name(), &read)?;
        let found = commit.locate_values(table, first..first + pages as u64, length_of, &read)?;
        let unknown = || (0..pages).map(|_| AtomicU64::new(UNKNOWN)).collect();
        let addresses = addresses.pages.get_or_init(unknown);
        for (key, address) in found {
            addresses[(key - first) as usize].store(address, Ordering::Relaxed);
        }
        Ok(())
    }
}

/// Converts a corruption error, including a read past the end of the file, into `None`, because it may only
/// mean that an address is stale.
fn unless_corrupt<T>(read: Result<Option<T>, StorageFailure>) -> Result<Option<T>, StorageFailure> {
    match read {
        Err(StorageFailure::Corrupt(_)) => Ok(None),
        other => other,
    }
}
