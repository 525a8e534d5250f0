//! Blocks: about 4 KiB of rows in key order, or 16 KiB if zstd compresses them. A block is the unit of checksums,
//! compression and caching.
//!
//! ```text
//! block = row* 0 crc32  |  lz4(row*) length(u32) 1 crc32  |  zstd(row*) length(u32) 2 crc32
//! row   = shared unshared (length << 2 | kind) key-suffix bytes    three varints; kind 0 tombstone, 1 value
//! bytes of kind 2, a large value    = ID(u64) bytes(u64) crc32 head
//! bytes of kind 3, a compressed one = ID(u64) bytes(u64) crc32 rest-length(u64) head-length(u32) head frame-start
//! ```
//!
//! A block's checksum also covers the object's ID and the offset. Only format 4 has zstd and rows of kind 3.

use super::compression::{compress, decompress_after};
use super::geometry::ZSTD_BLOCK_BYTES_MAX;
use super::large::{CompressedRest, LargeValue};
use super::range::{KeyRange, shared_bytes};
use crate::format::codec::{Malformed, Reader, pair_checksum, put_varint};
use bytes::Buf;
use multiraft::internal::layout::prefetch;
use std::ops::Range;

const TOMBSTONE: u8 = 0;
const INLINE: u8 = 1;
const LARGE: u8 = 2;
const COMPRESSED: u8 = 3;
const LARGE_HEADER_BYTES: usize = 20;
const COMPRESSED_HEADER_BYTES: usize = LARGE_HEADER_BYTES + 12;

const PLAIN: u8 = 0;
const LZ4: u8 = 1;
const ZSTD: u8 = 2;
/// lz4 cannot shrink its input by more than this factor.
const LZ4_RATIO_MAX: usize = 256;
/// The most bytes of rows in a block of zstd. The ratio of zstd has no useful bound, so this limits the memory that
/// a malformed block can claim. Only a block with a huge key is longer.
const ZSTD_ROWS_BYTES_MAX: usize = 128 << 10;
/// After a block that a codec compressed poorly, this many blocks are stored without an attempt to use it.
const BLOCKS_SKIPPED: u32 = 7;

/// The number of rows, and the size of their keys, that a lookup loads into the processor's cache before its search.
const PREFETCHED_ROWS_MAX: usize = 64;
const PREFETCHED_KEY_BYTES_MAX: usize = 2 << 10;

/// The content of a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Value<'a> {
    Tombstone,
    Inline(&'a [u8]),
    Large(LargeValue<'a>),
}

impl Value<'_> {
    /// Returns the length of the whole value.
    pub(crate) fn length(&self) -> u64 {
        match self {
            Value::Tombstone => 0,
            Value::Inline(value) => value.len() as u64,
            Value::Large(large) => large.length(),
        }
    }

    /// Returns the number of bytes of the value that its row holds.
    pub(super) fn row_bytes(&self) -> u64 {
        match self {
            Value::Large(large) => large.row_bytes() as u64,
            _ => self.length(),
        }
    }

    /// Returns the length of the value's own object, or 0 if it has none.
    pub(super) fn object_bytes(&self) -> u64 {
        match self {
            Value::Large(large) => large.bytes,
            _ => 0,
        }
    }
}

/// Returns the checksum of `bytes` at `offset` of the object `id`. It covers the ID and the offset, so it
/// also detects bytes that were read from the wrong place.
pub(super) fn checksum(id: u64, offset: usize, bytes: &[u8]) -> u32 {
    pair_checksum(&(u128::from(id) << 64 | offset as u128).to_le_bytes(), bytes)
}

/// Appends the checksum of the bytes of `object` from `offset` on.
pub(super) fn append_checksum(id: u64, offset: usize, object: &mut Vec<u8>) {
    let checksum = checksum(id, offset, &object[offset..]);
    object.extend_from_slice(&checksum.to_le_bytes());
}

/// Verifies and removes the checksum that [`append_checksum`] added.
pub(super) fn verified(id: u64, offset: usize, stored: &[u8]) -> Result<&[u8], Malformed> {
    match stored.split_last_chunk() {
        Some((bytes, found)) if u32::from_le_bytes(*found) == checksum(id, offset, bytes) => Ok(bytes),
        _ => Err(Malformed("the checksum of a block does not match")),
    }
}

/// Encodes rows into blocks, one block after another.
#[derive(Debug, Default)]
pub(super) struct BlockBuilder {
    rows: Vec<u8>,
    last_key: Vec<u8>,
    /// The size that the rows of the current block have without prefix compression of their keys.
    decoded_bytes: usize,
    compressed: Vec<u8>,
    lz4_skips: u32,
    /// Whether zstd may compress the current block.
    pub(super) may_use_zstd: bool,
    zstd_skips: u32,
    /// Whether zstd saved enough at its last attempt.
    has_zstd_paid: bool,
}

impl BlockBuilder {
    pub(super) fn decoded_bytes(&self) -> usize {
        self.decoded_bytes
    }

    /// Returns `true` if the current block should get the larger size that suits zstd. Blocks stay small until
    /// zstd has paid off, because a large uncompressed block would only slow down reads.
    pub(super) fn expects_zstd(&self) -> bool {
        self.may_use_zstd && self.has_zstd_paid
    }

    /// Returns the last key that was pushed, which may belong to an earlier block.
    pub(super) fn last_key(&self) -> &[u8] {
        &self.last_key
    }

    pub(super) fn push(&mut self, key: &[u8], value: Value<'_>) {
        assert!(self.last_key.as_slice() < key, "rows are written in key order");
        let shared = if self.rows.is_empty() {
            0
        } else {
            shared_bytes(&self.last_key, key)
        };
        let (kind, header) = match value {
            Value::Tombstone => (TOMBSTONE, 0),
            Value::Inline(_) => (INLINE, 0),
            Value::Large(LargeValue { compressed: None, .. }) => (LARGE, LARGE_HEADER_BYTES),
            Value::Large(_) => (COMPRESSED, COMPRESSED_HEADER_BYTES),
        };
        let length = header as u64 + value.row_bytes();
        let before = self.rows.len();
        put_varint(&mut self.rows, shared as u64);
        put_varint(&mut self.rows, (key.len() - shared) as u64);
        put_varint(&mut self.rows, length << 2 | u64::from(kind));
        self.rows.extend_from_slice(&key[shared..]);
        match value {
            Value::Tombstone => {}
            Value::Inline(bytes) => self.rows.extend_from_slice(bytes),
            Value::Large(large) => put_large(&mut self.rows, large),
        }
        self.decoded_bytes += shared + self.rows.len() - before;
        self.last_key.clear();
        self.last_key.extend_from_slice(key);
    }

    /// Appends the block to the `object` with this `id`, and begins the next one.
    pub(super) fn finish(&mut self, id: u64, object: &mut Vec<u8>) {
        let offset = object.len();
        let decoded = u32::try_from(self.rows.len()).expect("a row is shorter than 4 GiB");
        if let Some(frame) = self.compress_with_zstd() {
            object.extend_from_slice(&frame);
            object.extend_from_slice(&decoded.to_le_bytes());
            object.push(ZSTD);
        } else if let Some(length) = self.compress_with_lz4() {
            object.extend_from_slice(&self.compressed[..length]);
            object.extend_from_slice(&decoded.to_le_bytes());
            object.push(LZ4);
        } else {
            object.extend_from_slice(&self.rows);
            object.push(PLAIN);
        }
        append_checksum(id, offset, object);
        self.rows.clear();
        self.decoded_bytes = 0;
    }

    /// Returns the compressed rows, if zstd may be used and saves a third. A smaller gain is not worth the time
    /// that every read of the block would take.
    fn compress_with_zstd(&mut self) -> Option<Vec<u8>> {
        if !self.may_use_zstd || self.rows.len() > ZSTD_ROWS_BYTES_MAX {
            return None;
        }
        if self.zstd_skips > 0 {
            self.zstd_skips -= 1;
            return None;
        }
        let frame = compress(&self.rows, self.rows.len() / 3 * 2);
        self.has_zstd_paid = frame.is_some();
        self.zstd_skips = if frame.is_some() { 0 } else { BLOCKS_SKIPPED };
        frame
    }

    /// Returns the length of the compressed rows, if lz4 saves an eighth.
    fn compress_with_lz4(&mut self) -> Option<usize> {
        if self.lz4_skips > 0 {
            self.lz4_skips -= 1;
            return None;
        }
        let needed = lz4_flex::block::get_maximum_output_size(self.rows.len());
        self.compressed.resize(needed.max(self.compressed.len()), 0);
        let length = lz4_flex::block::compress_into(&self.rows, &mut self.compressed).ok();
        let length = length.filter(|length| length + 4 <= self.rows.len() / 8 * 7);
        self.lz4_skips = if length.is_some() { 0 } else { BLOCKS_SKIPPED };
        length
    }
}

fn put_large(row: &mut Vec<u8>, large: LargeValue<'_>) {
    row.extend_from_slice(&large.id.to_le_bytes());
    row.extend_from_slice(&large.bytes.to_le_bytes());
    row.extend_from_slice(&large.checksum.to_le_bytes());
    if let Some(rest) = large.compressed {
        row.extend_from_slice(&rest.length.to_le_bytes());
        row.extend_from_slice(&(large.head.len() as u32).to_le_bytes());
        row.extend_from_slice(large.head);
        row.extend_from_slice(rest.frame_start);
    } else {
        row.extend_from_slice(large.head);
    }
}

/// Decodes the `bytes` of a row of this `kind`. Returns `None` if they are too short for it.
fn decode_value(kind: u8, mut bytes: &[u8]) -> Option<Value<'_>> {
    let header = match kind {
        TOMBSTONE => return Some(Value::Tombstone),
        INLINE => return Some(Value::Inline(bytes)),
        LARGE => LARGE_HEADER_BYTES,
        _ => COMPRESSED_HEADER_BYTES,
    };
    if bytes.len() < header {
        return None;
    }
    let mut large = LargeValue {
        id: bytes.get_u64_le(),
        bytes: bytes.get_u64_le(),
        checksum: bytes.get_u32_le(),
        head: bytes,
        compressed: None,
    };
    if kind == COMPRESSED {
        let length = bytes.get_u64_le();
        let head_length = bytes.get_u32_le() as usize;
        let (head, frame_start) = bytes.split_at_checked(head_length)?;
        large.head = head;
        large.compressed = Some(CompressedRest { length, frame_start });
    }
    Some(Value::Large(large))
}

/// A verified block, decoded so that its rows can be searched and read in both directions.
#[derive(Debug, Default)]
pub(super) struct Block {
    bytes: Vec<u8>,
    /// The uncompressed keys of all rows, concatenated.
    keys: Vec<u8>,
    rows: Vec<Row>,
}

#[derive(Debug)]
struct Row {
    key: Range<u32>,
    value: Range<u32>,
    kind: u8,
}

fn slice<'a>(bytes: &'a [u8], range: &Range<u32>) -> &'a [u8] {
    &bytes[range.start as usize..range.end as usize]
}

impl Block {
    /// Verifies and decodes the block that was read at `offset` of the object `id`.
    pub(super) fn decode(id: u64, offset: usize, stored: &[u8]) -> Result<Block, Malformed> {
        Block::decode_owned(id, offset, stored.to_vec())
    }

    /// Decodes a block as [`Block::decode`] does, but reuses the buffer `stored` instead of copying it,
    /// unless the block is compressed.
    pub(super) fn decode_owned(id: u64, offset: usize, mut stored: Vec<u8>) -> Result<Block, Malformed> {
        const MALFORMED_ROW: Malformed = Malformed("a row of a block is malformed");
        let bytes = match verified(id, offset, &stored)?.split_last() {
            Some((&PLAIN, rows)) => {
                stored.truncate(rows.len());
                stored
            }
            Some((codec @ (&LZ4 | &ZSTD), rest)) => {
                decompress(*codec, rest).ok_or(Malformed("a block cannot be decompressed"))?
            }
            _ => return Err(Malformed("a block has an unknown codec")),
        };
        // Limit the total size of the decoded keys. `BlockBuilder` closes a block once its rows reach the
        // block size without prefix compression, so only the last key can exceed that size.
        let keys_max = bytes.len() + 2 * ZSTD_BLOCK_BYTES_MAX;
        if u32::try_from(keys_max).is_err() {
            return Err(Malformed("a block is too long"));
        }
        let mut keys = Vec::with_capacity(256);
        let mut rows = Vec::with_capacity(8);
        let mut reader = Reader::new(&bytes);
        let mut previous = 0;
        while !reader.is_empty() {
            let shared = reader.varint()?;
            let unshared = reader.count()?;
            let tag = reader.varint()?;
            let start = keys.len();
            let kind = (tag & 3) as u8;
            let length = usize::try_from(tag >> 2).unwrap_or(usize::MAX);
            if shared > (start - previous) as u64 || start + shared as usize + unshared > keys_max {
                return Err(MALFORMED_ROW);
            }
            keys.extend_from_within(previous..previous + shared as usize);
            keys.extend_from_slice(reader.take(unshared)?);
            let value_start = reader.offset();
            decode_value(kind, reader.take(length)?).ok_or(MALFORMED_ROW)?;
            let key = start as u32..keys.len() as u32;
            let value = value_start as u32..reader.offset() as u32;
            rows.push(Row { key, value, kind });
            previous = start;
        }
        Ok(Block { bytes, keys, rows })
    }

    /// Returns roughly how much memory the block takes. Allocators round a size up to one of four size
    /// classes per power of two.
    pub(super) fn memory_bytes(&self) -> usize {
        let allocated = |bytes: usize| bytes.next_multiple_of((bytes.next_power_of_two() / 8).max(8));
        let rows = self.rows.capacity() * size_of::<Row>();
        allocated(self.bytes.capacity()) + allocated(self.keys.capacity()) + allocated(rows)
    }

    /// Returns the size of all rows before compression.
    pub(super) fn bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Returns the size of one row before compression.
    pub(super) fn row_bytes(&self, row: usize) -> usize {
        let start = row.checked_sub(1).map_or(0, |before| self.rows[before].value.end);
        (self.rows[row].value.end - start) as usize
    }

    pub(super) fn key(&self, row: usize) -> &[u8] {
        slice(&self.keys, &self.rows[row].key)
    }

    pub(super) fn value(&self, row: usize) -> Value<'_> {
        let row = &self.rows[row];
        decode_value(row.kind, slice(&self.bytes, &row.value)).expect("`decode_owned` has checked the row")
    }

    /// Returns the position of the row with this `key`, or `None` if the block does not contain it.
    pub(super) fn find(&self, key: &[u8]) -> Option<usize> {
        // Each step of the search would otherwise miss the processor's cache twice, one after the other.
        prefetch(&self.rows[..self.rows.len().min(PREFETCHED_ROWS_MAX)]);
        prefetch(&self.keys[..self.keys.len().min(PREFETCHED_KEY_BYTES_MAX)]);
        self.rows
            .binary_search_by(|row| slice(&self.keys, &row.key).cmp(key))
            .ok()
    }

    /// Returns the positions of the rows whose keys lie in `range`.
    pub(super) fn rows_in(&self, range: &KeyRange) -> Range<usize> {
        let before = |key: &[u8]| self.rows.partition_point(|row| slice(&self.keys, &row.key) < key);
        before(&range.start)..before(&range.end)
    }
}

fn decompress(codec: u8, stored: &[u8]) -> Option<Vec<u8>> {
    let (compressed, length) = stored.split_last_chunk()?;
    let length = u32::from_le_bytes(*length) as usize;
    if codec == ZSTD {
        return (length <= ZSTD_ROWS_BYTES_MAX).then(|| decompress_after(&[], compressed, length))?;
    }
    if length / LZ4_RATIO_MAX > compressed.len() {
        return None;
    }
    lz4_flex::block::decompress(compressed, length)
        .ok()
        .filter(|rows| rows.len() == length)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Random;

    #[test]
    fn rows_survive_with_and_without_compression_and_only_at_their_place() {
        let repeated = vec![7; 3000];
        let mut random = Random::new(1);
        let varied = Vec::from_iter((0..3000).map(|_| random.any() as u8));
        let cases = [
            (&repeated, false, LZ4),
            (&repeated, true, ZSTD),
            (&varied, true, PLAIN),
        ];
        for (value, may_use_zstd, codec) in cases {
            let large = LargeValue {
                id: 9,
                bytes: 1 << 20,
                checksum: 5,
                head: b"head",
                compressed: None,
            };
            let compressed = Some(CompressedRest {
                length: 1 << 22,
                frame_start: b"frame",
            });
            let rows = [
                (&b"a"[..], Value::Tombstone),
                (b"ab", Value::Inline(value)),
                (b"b", Value::Large(large)),
                (b"c", Value::Large(LargeValue { compressed, ..large })),
            ];
            let mut builder = BlockBuilder {
                may_use_zstd,
                ..BlockBuilder::default()
            };
            let mut stored = Vec::new();
            rows.iter().for_each(|(key, value)| builder.push(key, *value));
            builder.finish(3, &mut stored);
            assert_eq!(stored[stored.len() - 5], codec);
            assert_eq!(stored.len() < value.len(), codec != PLAIN);
            assert_eq!(builder.expects_zstd(), codec == ZSTD);
            let block = Block::decode(3, 0, &stored).unwrap();
            assert_eq!([0, 1, 2, 3].map(|row| (block.key(row), block.value(row))), rows);
            assert_eq!((block.find(b"ab"), block.find(b"aa")), (Some(1), None));
            assert_eq!(block.rows_in(&KeyRange::new("aa", "b")), 1..2);
            assert!(Block::decode(4, 0, &stored).is_err() && Block::decode(3, 1, &stored).is_err());
        }
    }
}
