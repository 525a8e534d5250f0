//! Scans a range of a group's keys, by merging the memtables with the stored runs.
//!
//! A scan covers one *piece* at a time, which is a key range within one slot. It skips *gaps*, which are
//! ranges in which earlier scans found only deleted keys.
//!
//! The worker scans under the lock of its memtables. Other threads must not hold that lock for long, so they
//! copy a few writes at a time into an [`Excerpt`], and merge those with the runs after they have released
//! it.

use crate::database::tables::Head;
use crate::engine::Engine;
use crate::format::slot::SLOT_BYTES;
use crate::format::span::{Piece, Span};
use crate::limits::{LITTER_ROWS, LOAD_BYTES_MIN};
use crate::runs::{Access, Cursor, Depth, Direction, KeyRange, ReadError, Version, key_after};
use crate::state::loads::Load;
use crate::state::memtable::gaps::RemovedKeys;
use crate::state::memtable::{Pairs, WorkerMemtables, Write};
use bytes::Bytes;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

/// The read-ahead factor of a scan. After a cache miss, the load reads this many times the bytes that the
/// scan had passed, so a long scan needs few retries.
const LOAD_GROWTH: u64 = 8;

/// The room that an excerpt reserves for each key at first, in bytes.
const KEY_BYTES_TYPICAL: usize = 64;

/// The settings and the progress of one scan.
pub(crate) struct Scan<'s, 'v> {
    pub(crate) engine: &'s Engine,
    pub(crate) direction: Direction,
    pub(crate) depth: Depth,
    pub(crate) access: Access,
    pub(crate) visit: &'s mut VisitHeads<'v>,
    /// The stored bytes that the scan has passed so far.
    pub(crate) passed_bytes: u64,
    /// The number of deleted keys after which the scan fails as if it had missed the cache.
    pub(crate) deleted_keys_max: u64,
}

/// An iterator over the writes in one layer of a memtable that the scan has not reached yet.
struct Writes<'m, I> {
    next: Option<Write<'m>>,
    rest: I,
}

impl<'m, I: DoubleEndedIterator<Item = Write<'m>>> Writes<'m, I> {
    fn new(mut rest: I, direction: Direction) -> Writes<'m, I> {
        let next = direction.next(&mut rest);
        Writes { next, rest }
    }
}

/// Returns the writes of each layer of the active and the frozen memtable, newest first.
fn writes_in<'m>(
    memory: &'m WorkerMemtables,
    piece: &'m Piece,
    direction: Direction,
) -> Vec<Writes<'m, impl DoubleEndedIterator<Item = Write<'m>> + use<'m>>> {
    let tables = std::iter::once(&memory.active).chain(memory.frozen.as_ref().map(|frozen| &frozen.table));
    let writes = tables
        .filter_map(|table| table.slots.get(&piece.slot))
        .flat_map(Pairs::layers)
        .map(|layer| {
            Writes::new(
                layer.range(&piece.span.start, piece.span.end.as_deref()),
                direction,
            )
        });
    writes.collect()
}

/// Returns the newest write to the next key in `tables`.
fn next_write<'m, I>(tables: &[Writes<'m, I>], direction: Direction) -> Option<Write<'m>> {
    // If several layers have the key, `min_by` returns the first, which is the newest write.
    let heads = tables.iter().filter_map(|table| table.next);
    heads.min_by(|one, two| direction.order(one.0, two.0))
}

/// Advances each of `tables` whose next write is to `key`.
fn pass_key<'m>(
    tables: &mut [Writes<'m, impl DoubleEndedIterator<Item = Write<'m>>>],
    key: &[u8],
    direction: Direction,
) {
    for table in tables {
        // The key usually stems from this table, and then needs no comparison.
        if table
            .next
            .is_some_and(|(next, _)| std::ptr::eq(next, key) || next == key)
        {
            table.next = direction.next(&mut table.rest);
        }
    }
}

/// Everything that a scan needs to visit a range of keys without the lock of the memtables.
pub(crate) struct Excerpt {
    part: Piece,
    version: Arc<Version>,
    /// The newest write to each key of `part` in key order, with the position of its key in `keys`.
    writes: Vec<(Range<usize>, Option<Bytes>)>,
    keys: Vec<u8>,
}

impl Excerpt {
    /// Copies the range with which a scan of `piece` begins. It ends at the first gap, or after `writes_max`
    /// writes. Returns `None` if the whole piece is a gap. The store must be open.
    pub(crate) fn copy(
        memory: &mut WorkerMemtables,
        piece: &Piece,
        direction: Direction,
        writes_max: usize,
    ) -> Option<Excerpt> {
        memory.prepare_scan(piece);
        let (whole, _) = memory.gaps.between(piece, direction).next()?;
        let mut part = whole.clone();
        let mut tables = writes_in(memory, &whole, direction);
        let mut writes = Vec::with_capacity(writes_max);
        let mut keys = Vec::with_capacity(writes_max * KEY_BYTES_TYPICAL);
        while let Some((key, value)) = next_write(&tables, direction) {
            if writes.len() == writes_max {
                match direction {
                    Direction::Forward => part.span.end = Some(Bytes::copy_from_slice(key)),
                    Direction::Backward => part.span.start = key_after(key),
                }
                break;
            }
            writes.push((keys.len()..keys.len() + key.len(), value.clone()));
            keys.extend_from_slice(key);
            pass_key(&mut tables, key, direction);
        }
        if direction == Direction::Backward {
            writes.reverse();
        }
        Some(Excerpt {
            part,
            version: Arc::clone(memory.version()),
            writes,
            keys,
        })
    }

    /// Returns the keys of `span` that a scan in `direction` reaches after this excerpt, if there are any.
    pub(crate) fn rest_of(&self, span: Span, direction: Direction) -> Option<Span> {
        match direction {
            Direction::Forward => Span::between(self.part.span.end.clone()?, span.end),
            Direction::Backward => Span::between(span.start, Some(self.part.span.start.clone())),
        }
    }
}

impl Scan<'_, '_> {
    /// Visits the keys of `piece`, which is a key range within one slot. If the scan must not block and
    /// misses the cache, the error describes the background read that lets it continue.
    pub(crate) fn piece(
        &mut self,
        memory: &mut WorkerMemtables,
        piece: &Piece,
    ) -> Result<ControlFlow<()>, Load> {
        memory.prepare_scan(piece);
        let mut removed = RemovedKeys::new(self.direction);
        let mut flow = Ok(ControlFlow::Continue(()));
        for (part, gap) in memory.gaps.between(piece, self.direction) {
            removed.step_over(gap);
            flow = self.part(memory, &part, &mut removed);
            if !matches!(flow, Ok(ControlFlow::Continue(()))) {
                break;
            }
        }
        // After a cache miss, extend the background read to the end of the scanned range. Otherwise the scan
        // would need one retry for each gap of deleted keys.
        match (&mut flow, self.direction) {
            (Err(Load::Scan { range, .. }), Direction::Forward) => range.end = KeyRange::of(piece).end,
            (Err(Load::Scan { range, .. }), Direction::Backward) => range.start = KeyRange::of(piece).start,
            _ => {}
        }
        memory
            .gaps
            .learn(piece, removed, matches!(flow, Ok(ControlFlow::Continue(()))));
        flow
    }

    /// Visits a part of a piece in which no gap is known.
    fn part(
        &mut self,
        memory: &WorkerMemtables,
        part: &Piece,
        removed: &mut RemovedKeys,
    ) -> Result<ControlFlow<()>, Load> {
        let mut range = KeyRange::of(part);
        let mut cursor = Cursor::new(memory.version(), range.clone(), self.direction, self.access);
        let mut last = Vec::new();
        let mut tables = writes_in(memory, part, self.direction);
        let flow = self.merge(&mut tables, &mut cursor, removed, &mut last);
        self.passed_bytes += cursor.passed_bytes;
        if cursor.dead_rows >= LITTER_ROWS {
            self.engine
                .report_litter(range.start.clone().max(Bytes::copy_from_slice(&last)));
        }
        flow.map_err(|error| {
            if let ReadError::Broken(broken) = error {
                self.engine.broken("scan the state", broken);
            }
            match self.direction {
                _ if last.is_empty() => {}
                Direction::Forward => range.start = last.into(),
                Direction::Backward => range.end = key_after(&last),
            }
            let bytes = LOAD_BYTES_MIN.max(LOAD_GROWTH * self.passed_bytes);
            Load::Scan {
                range,
                direction: self.direction,
                depth: self.depth,
                bytes,
            }
        })
    }

    /// Visits the keys of `excerpt`.
    pub(crate) fn excerpt(
        &mut self,
        excerpt: &Excerpt,
        removed: &mut RemovedKeys,
    ) -> Result<ControlFlow<()>, ReadError> {
        let range = KeyRange::of(&excerpt.part);
        let mut cursor = Cursor::new(&excerpt.version, range, self.direction, self.access);
        let writes = excerpt
            .writes
            .iter()
            .map(|(key, value)| (&excerpt.keys[key.clone()], value));
        let tables = &mut [Writes::new(writes, self.direction)];
        self.merge(tables, &mut cursor, removed, &mut Vec::new())
    }

    /// Walks the memtables and the cursor together. `last` is set to the last stored key that the cursor
    /// reached.
    fn merge<'m>(
        &mut self,
        tables: &mut [Writes<'m, impl DoubleEndedIterator<Item = Write<'m>>>],
        cursor: &mut Cursor,
        removed: &mut RemovedKeys,
        last: &mut Vec<u8>,
    ) -> Result<ControlFlow<()>, ReadError> {
        let runs = &self.engine.runs;
        let direction = self.direction;
        let mut has_row = cursor.advance(runs)?;
        loop {
            let stored = has_row.then(|| &cursor.key()[SLOT_BYTES..]);
            let written = next_write(tables, direction)
                .filter(|(key, _)| stored.is_none_or(|stored| direction.order(key, stored).is_le()));
            let Some(key) = written.map(|(key, _)| key).or(stored) else {
                return Ok(ControlFlow::Continue(()));
            };
            let is_stored = stored == Some(key);
            if is_stored {
                last.clear();
                last.extend_from_slice(cursor.key());
            }
            let value = match written {
                Some((_, value)) => value.clone().map(Head::from),
                None => cursor.read(runs, self.depth)?,
            };
            pass_key(tables, key, direction);
            if let Some(value) = value {
                removed.end(key);
                self.passed_bytes += if written.is_none() {
                    value.bytes.len() as u64 / LOAD_GROWTH
                } else {
                    0
                };
                if (self.visit)(key, &value).is_break() {
                    return Ok(ControlFlow::Break(()));
                }
            } else {
                removed.pass(key, written.is_none());
                if removed.count() > self.deleted_keys_max {
                    return Err(ReadError::Miss);
                }
            }
            if is_stored {
                has_row = cursor.advance(runs)?;
            }
        }
    }
}

/// A scan callback. It receives a key and its value, and returns whether the scan continues.
pub type Visit<'a> = dyn FnMut(&[u8], &[u8]) -> ControlFlow<()> + 'a;

/// A scan callback. It receives a key with the beginning and the length of its value, and returns whether the
/// scan continues.
pub type VisitHeads<'a> = dyn FnMut(&[u8], &Head) -> ControlFlow<()> + 'a;
