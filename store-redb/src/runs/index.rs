//! The summary at the end of an extent: the index of its blocks, and its filter.
//!
//! ```text
//! summary = count (separator(length bytes) block-length)* filter crc32
//! ```
//!
//! A separator is greater than every key of the block before it, and not greater than any key of its own
//! block. The prefix that all keys of the extent share is left out.

use super::block::{append_checksum, verified};
use super::filter::Filter;
use super::range::{KeyRange, shared_bytes};
use crate::format::codec::{Malformed, Reader, put_bytes, put_varint};
use std::ops::Range;

#[derive(Debug)]
pub(super) struct Summary {
    pub(super) filter: Filter,
    /// The length of the prefix that all keys of the extent share.
    prefix: usize,
    separators: Box<[u8]>,
    blocks: Box<[Entry]>,
}

#[derive(Debug)]
struct Entry {
    separator: Range<u32>,
    /// The offset at which the block ends in the extent.
    end: u32,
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
        let (offset, prefix) = (object.len(), prefix_of(keys));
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
        let (mut separators, mut blocks, mut end) = (Vec::new(), Vec::new(), 0_u32);
        for _ in 0..reader.count()? {
            let (start, length) = (separators.len() as u32, reader.count()?);
            separators.extend_from_slice(reader.take(length)?);
            let length = u32::try_from(reader.varint()?).map_err(|_| MALFORMED)?;
            end = end.checked_add(length).ok_or(MALFORMED)?;
            blocks.push(Entry {
                separator: start..separators.len() as u32,
                end,
            });
        }
        if end as usize != offset || blocks.first().is_none_or(|first| !first.separator.is_empty()) {
            return Err(MALFORMED);
        }
        Ok(Summary {
            filter: Filter::decode(reader.rest())?,
            prefix: prefix_of(keys),
            separators: separators.into(),
            blocks: blocks.into(),
        })
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        (self.filter.bytes().len() + self.separators.len() + size_of_val(&*self.blocks)) as u64
    }

    /// Returns the block that would hold `key`, which must lie in the extent's range or at its end.
    pub(super) fn block_of(&self, key: &[u8]) -> usize {
        let suffix = key.get(self.prefix..).unwrap_or_default();
        let separator =
            |entry: &Entry| &self.separators[entry.separator.start as usize..entry.separator.end as usize];
        self.blocks
            .partition_point(|entry| separator(entry) <= suffix)
            .saturating_sub(1)
    }

    /// Returns the blocks that may hold keys of `range`, which must lie in the extent's range.
    pub(super) fn blocks_of(&self, range: &KeyRange) -> Range<usize> {
        self.block_of(&range.start)..self.block_of(&range.end) + 1
    }

    /// Returns the bytes of the extent that these blocks occupy.
    pub(super) fn place(&self, blocks: &Range<usize>) -> Range<usize> {
        let end_of = |count: usize| {
            count
                .checked_sub(1)
                .map_or(0, |last| self.blocks[last].end as usize)
        };
        end_of(blocks.start)..end_of(blocks.end)
    }
}
