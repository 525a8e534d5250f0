//! Stores the rows of one slot of a memtable, in the order in which their keys were first written.
//!
//! The rows are kept in chunks of limited size, so growth never copies more than one chunk. Each key is stored
//! once. Values keep their own allocations, so an overwrite frees the old value and leaves no garbage.

use bytes::Bytes;
use std::sync::atomic::{AtomicU8, Ordering};

/// The maximum number of rows in a chunk. A memtable may have thousands of slots, and the last chunk of each
/// is partly empty.
const CHUNK_ROWS: usize = 128;
/// The total length of a chunk's keys at which the chunk accepts no more rows.
const CHUNK_KEY_BYTES: usize = 1 << u16::BITS;

/// The number of reads and overwrites from which a row counts as reused. One command that reads and then
/// writes a new key stays below it, and so does a value that is read once.
const REUSED_FROM: u8 = 2;

/// The position of a row in its arena, which never changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RowId(u32);

impl RowId {
    fn new(chunk: usize, row: usize) -> RowId {
        RowId(u32::try_from(chunk * CHUNK_ROWS + row).expect("a memtable has fewer than 2^32 rows"))
    }

    fn chunk(self) -> usize {
        self.0 as usize / CHUNK_ROWS
    }

    fn row(self) -> usize {
        self.0 as usize % CHUNK_ROWS
    }
}

/// The number of reads and overwrites of a row, up to [`REUSED_FROM`]. It is atomic because forks share rows,
/// and losing a count does no harm.
#[derive(Debug, Default)]
pub(super) struct UseCount(AtomicU8);

impl UseCount {
    pub(super) fn increment(&self) {
        let uses = self.0.load(Ordering::Relaxed);
        if uses < REUSED_FROM {
            self.0.store(uses + 1, Ordering::Relaxed);
        }
    }

    pub(super) fn is_reused(&self) -> bool {
        self.0.load(Ordering::Relaxed) >= REUSED_FROM
    }
}

impl Clone for UseCount {
    fn clone(&self) -> UseCount {
        UseCount(AtomicU8::new(self.0.load(Ordering::Relaxed)))
    }
}

/// The newest write to one key.
#[derive(Clone, Debug)]
pub(super) struct Row {
    /// The value, or `None` for a tombstone.
    pub(super) value: Option<Bytes>,
    /// Whether the row holds a write. This is false while the row is only reserved, after a delete that needs no
    /// tombstone, and after the key's group has left the worker.
    pub(super) is_written: bool,
    pub(super) uses: UseCount,
    key_start: u16,
    key_length: u32,
}

#[derive(Clone, Debug, Default)]
struct Chunk {
    rows: Vec<Row>,
    /// The keys of all rows, concatenated.
    keys: Vec<u8>,
}

impl Chunk {
    fn key(&self, row: &Row) -> &[u8] {
        &self.keys[usize::from(row.key_start)..][..row.key_length as usize]
    }

    fn is_full(&self) -> bool {
        self.rows.len() == CHUNK_ROWS || self.keys.len() >= CHUNK_KEY_BYTES
    }

    /// Frees the spare capacity of this full chunk, and returns an empty chunk with room for similar rows.
    fn close(&mut self) -> Chunk {
        self.rows.shrink_to_fit();
        if self.keys.capacity() > self.keys.len() {
            // Copy the keys, because mimalloc does not shrink an allocation by a small share.
            self.keys = self.keys.clone();
        }
        Chunk {
            rows: Vec::with_capacity(self.rows.len().next_power_of_two()),
            keys: Vec::with_capacity(self.keys.len().min(CHUNK_KEY_BYTES)),
        }
    }
}

/// An append-only list of rows with their keys.
#[derive(Clone, Debug, Default)]
pub(super) struct Arena {
    chunks: Vec<Chunk>,
}

impl Arena {
    /// Adds a row for `key` that holds no write yet, and returns its ID.
    pub(super) fn push(&mut self, key: &[u8]) -> RowId {
        if self.chunks.last().is_none_or(Chunk::is_full) {
            let next = self.chunks.last_mut().map(Chunk::close);
            self.chunks.push(next.unwrap_or_default());
        }
        let last = self.chunks.len() - 1;
        let Chunk { rows, keys } = &mut self.chunks[last];
        rows.push(Row {
            value: None,
            is_written: false,
            uses: UseCount::default(),
            key_start: u16::try_from(keys.len()).expect("the chunk is not full"),
            key_length: u32::try_from(key.len()).expect("a key is shorter than 4 GiB"),
        });
        keys.extend_from_slice(key);
        RowId::new(last, rows.len() - 1)
    }

    pub(super) fn key(&self, id: RowId) -> &[u8] {
        self.chunks[id.chunk()].key(self.row(id))
    }

    /// Returns all rows with their keys, in the order in which they were added.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&[u8], &Row)> {
        let chunks = self.chunks.iter();
        chunks.flat_map(|chunk| chunk.rows.iter().map(|row| (chunk.key(row), row)))
    }

    /// Returns one key of each chunk, with the number of that chunk's rows.
    pub(super) fn sample_keys(&self) -> impl Iterator<Item = (&[u8], usize)> {
        self.chunks.iter().enumerate().filter_map(|(number, chunk)| {
            // The position varies, because commands write their kinds of rows in a fixed order.
            let count = chunk.rows.len();
            let position = count / 2 + (number.wrapping_mul(0x9e37_79b9) >> 16);
            let row = &chunk.rows[position.checked_rem(count)?];
            Some((chunk.key(row), count))
        })
    }

    pub(super) fn row(&self, id: RowId) -> &Row {
        &self.chunks[id.chunk()].rows[id.row()]
    }

    pub(super) fn row_mut(&mut self, id: RowId) -> &mut Row {
        &mut self.chunks[id.chunk()].rows[id.row()]
    }
}
