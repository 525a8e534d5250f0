//! The summary at the end of an extent: the index of its blocks, and its filter.
//!
//! ```text
//! summary = count (separator(length bytes) block-length)* filter crc32
//! ```
//!
//! A separator is greater than every key of the block before it, and not greater than any key of its own
//! block. The prefix that all keys of the extent share is left out.
//!
//! In memory, each separator also omits the bytes that it shares with the one before it. The blocks of one
//! collection, or of similar keys, then store their common name once.
//!
//! ```text
//! entry = shared suffix(length bytes) block-length
//! ```

use super::addresses::Addresses;
use super::block::{append_checksum, verified};
use super::filter::Filter;
use super::range::{KeyRange, shared_bytes};
use crate::format::codec::{Malformed, Reader, put_bytes, put_varint};
use std::cmp::Ordering;
use std::ops::Range;

/// One entry in this many holds its whole separator, so that a search can start there.
const RESTART_INTERVAL: usize = 32;

#[derive(Debug)]
pub(super) struct Summary {
    pub(super) filter: Filter,
    pub(super) index: BlockIndex,
}

/// Maps the keys of an extent to its blocks, and the blocks to their bytes.
#[derive(Debug)]
pub(super) struct BlockIndex {
    /// The length of the prefix that all keys of the extent share.
    prefix: usize,
    entries: Box<[u8]>,
    restarts: Box<[Restart]>,
    pub(super) addresses: Addresses,
}

/// The offset of an entry with a whole separator, and the offset of its block in the extent.
#[derive(Clone, Copy, Debug)]
struct Restart {
    entry: u32,
    block: u32,
}

struct Entry<'i> {
    shared: usize,
    suffix: &'i [u8],
    place: Range<usize>,
}

/// Returns the length of the prefix that all keys in an extent with these `keys` share.
fn prefix_of(keys: &KeyRange) -> usize {
    shared_bytes(&keys.start, &keys.end)
}

impl Summary {
    /// Appends a summary to the `object` with this `id`. Each block is given by its separator and its length.
    pub(super) fn append(
        id: u64,
        keys: &KeyRange,
        blocks: &[(Vec<u8>, usize)],
        filter: &Filter,
        object: &mut Vec<u8>,
    ) {
        let offset = object.len();
        let prefix = prefix_of(keys);
        put_varint(object, blocks.len() as u64);
        for (separator, length) in blocks {
            put_bytes(object, separator.get(prefix..).unwrap_or_default());
            put_varint(object, *length as u64);
        }
        object.extend_from_slice(filter.bytes());
        append_checksum(id, offset, object);
    }

    /// Verifies and decodes the summary that was read at `offset` of the extent `id`.
    pub(super) fn decode(
        id: u64,
        keys: &KeyRange,
        offset: usize,
        stored: &[u8],
    ) -> Result<Summary, Malformed> {
        const MALFORMED: Malformed = Malformed("the index of an extent does not match its blocks");
        let mut reader = Reader::new(verified(id, offset, stored)?);
        let mut entries = Vec::new();
        let mut restarts = Vec::new();
        let mut block = 0_u32;
        let mut last = &[][..];
        for number in 0..reader.count()? {
            let separator = reader.count().and_then(|length| reader.take(length))?;
            let length = u32::try_from(reader.varint()?).map_err(|_| MALFORMED)?;
            if separator < last || number == 0 && !separator.is_empty() {
                return Err(MALFORMED);
            }
            if number.is_multiple_of(RESTART_INTERVAL) {
                let entry = u32::try_from(entries.len()).map_err(|_| MALFORMED)?;
                restarts.push(Restart { entry, block });
                last = &[];
            }
            let shared = shared_bytes(last, separator);
            put_varint(&mut entries, shared as u64);
            put_bytes(&mut entries, &separator[shared..]);
            put_varint(&mut entries, u64::from(length));
            block = block.checked_add(length).ok_or(MALFORMED)?;
            last = separator;
        }
        if block as usize != offset || restarts.is_empty() {
            return Err(MALFORMED);
        }
        let index = BlockIndex {
            prefix: prefix_of(keys),
            // Copy the entries, because shrinking an allocation in place may keep its memory.
            entries: entries[..].into(),
            restarts: restarts.into(),
            addresses: Addresses::default(),
        };
        let filter = Filter::decode(reader.rest())?;
        Ok(Summary { filter, index })
    }
}

impl BlockIndex {
    /// Returns the memory that the index takes without its addresses.
    pub(super) fn memory_bytes(&self) -> usize {
        self.entries.len() + size_of_val(&*self.restarts)
    }

    /// Returns the number of blocks in the extent.
    pub(super) fn blocks(&self) -> usize {
        let last = self.restarts.len() - 1;
        last * RESTART_INTERVAL + self.entries_from(self.restarts[last]).count()
    }

    fn entries_from(&self, restart: Restart) -> impl Iterator<Item = Entry<'_>> {
        let mut reader = Reader::new(&self.entries[restart.entry as usize..]);
        let mut end = restart.block as usize;
        std::iter::from_fn(move || {
            let shared = reader.varint().ok()? as usize;
            let length = reader.varint().ok()? as usize;
            let suffix = reader.take(length).ok()?;
            let start = end;
            end += reader.varint().ok()? as usize;
            let place = start..end;
            Some(Entry {
                shared,
                suffix,
                place,
            })
        })
    }

    /// Returns the block that would hold `key`, which must lie in the extent's range or at its end.
    pub(super) fn block_of(&self, key: &[u8]) -> usize {
        let key = key.get(self.prefix..).unwrap_or_default();
        let is_reached = |restart: &Restart| {
            self.entries_from(*restart)
                .next()
                .is_some_and(|entry| entry.suffix <= key)
        };
        let restart = self.restarts.partition_point(is_reached) - 1;
        // `matched` is the number of bytes that the key shares with the last separator that it has reached. A
        // separator that shares more with that one is also smaller than the key, and one that shares less is
        // larger.
        let mut matched = 0;
        let entries = self.entries_from(self.restarts[restart]).take(RESTART_INTERVAL);
        let reached = entries.take_while(|entry| match entry.shared.cmp(&matched) {
            Ordering::Greater => true,
            Ordering::Less => false,
            Ordering::Equal => {
                let more = shared_bytes(entry.suffix, &key[matched..]);
                matched += more;
                entry.suffix.get(more) <= key.get(matched)
            }
        });
        restart * RESTART_INTERVAL + reached.count() - 1
    }

    /// Returns the blocks that may hold keys of `range`, which must lie in the extent's range.
    pub(super) fn blocks_of(&self, range: &KeyRange) -> Range<usize> {
        self.block_of(&range.start)..self.block_of(&range.end) + 1
    }

    /// Returns the bytes of the extent that this `block` occupies.
    pub(super) fn place(&self, block: usize) -> Range<usize> {
        let mut entries = self.entries_from(self.restarts[block / RESTART_INTERVAL]);
        entries
            .nth(block % RESTART_INTERVAL)
            .expect("the block exists")
            .place
    }

    /// Returns the size of the blocks that may hold keys of `range`, which must lie in the extent's range.
    pub(super) fn bytes_of(&self, range: &KeyRange) -> usize {
        self.place(self.block_of(&range.end)).end - self.place(self.block_of(&range.start)).start
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Random;
    use crate::tests::seeds::run_seed;
    use std::collections::BTreeSet;

    fn index_of(separators: &BTreeSet<Vec<u8>>) -> BlockIndex {
        let blocks = Vec::from_iter(separators.iter().map(|separator| (separator.clone(), 200)));
        let offset = 200 * blocks.len();
        let mut object = vec![0; offset];
        Summary::append(1, &KeyRange::all(), &blocks, &Filter::of(&[]), &mut object);
        Summary::decode(1, &KeyRange::all(), offset, &object[offset..])
            .unwrap()
            .index
    }

    #[test]
    fn a_key_belongs_to_the_last_separator_that_is_not_greater() {
        let mut random = Random::new(run_seed());
        let mut key = || Vec::from_iter((0..random.below(8)).map(|_| random.below(3) as u8));
        for count in 0..200 {
            let separators: BTreeSet<_> = (0..count).map(|_| key()).chain([Vec::new()]).collect();
            let index = index_of(&separators);
            assert_eq!(index.blocks(), separators.len());
            for key in (0..100).map(|_| key()) {
                let block = separators.iter().filter(|separator| **separator <= key).count() - 1;
                assert_eq!(index.block_of(&key), block);
                assert_eq!(index.place(block), 200 * block..200 * block + 200);
            }
        }
    }

    #[test]
    fn the_blocks_of_a_collection_share_its_name() {
        let separators = (0..=255).map(|block| [vec![block / 64; 100], vec![block]].concat());
        let bytes = index_of(&separators.chain([Vec::new()]).collect()).memory_bytes();
        assert!(bytes < 256 * 12, "{bytes}");
    }
}
