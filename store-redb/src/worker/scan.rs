//! Scans a range of a group's keys, by merging the memtables with the stored runs.
//!
//! A scan covers one *piece* at a time, which is a key range within one slot. It skips *gaps*, which are
//! ranges in which earlier scans found only deleted keys.

use crate::database::tables::Head;
use crate::engine::Engine;
use crate::format::slot::SLOT_BYTES;
use crate::format::span::Piece;
use crate::limits::{LITTER_ROWS, LOAD_BYTES_MIN};
use crate::runs::{Access, Cursor, Depth, Direction, KeyRange, ReadError};
use crate::state::loads::Load;
use crate::state::memtable::gaps::RemovedKeys;
use crate::state::memtable::{Pairs, WorkerMemtables, Write};
use bytes::Bytes;
use std::ops::ControlFlow;

/// The read-ahead factor of a scan. After a cache miss, the load reads this many times the bytes that the
/// scan had passed, so a long scan needs few retries.
const LOAD_GROWTH: u64 = 8;

/// The settings and the progress of one scan.
pub(crate) struct Scan<'s, 'v> {
    pub(crate) engine: &'s Engine,
    pub(crate) direction: Direction,
    pub(crate) depth: Depth,
    pub(crate) access: Access,
    pub(crate) visit: &'s mut VisitHeads<'v>,
    /// The stored bytes that the scan has passed so far.
    pub(crate) passed_bytes: u64,
}

/// An iterator over the writes in one layer of a memtable that the scan has not reached yet.
struct Writes<'m, I> {
    next: Option<Write<'m>>,
    rest: I,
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
        let flow = self.merge(self.writes(memory, part), &mut cursor, removed, &mut last);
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
                Direction::Backward => range.end = crate::runs::key_after(&last),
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

    /// Returns the writes of each layer of the active and the frozen memtable, newest first.
    fn writes<'m>(
        &self,
        memory: &'m WorkerMemtables,
        piece: &'m Piece,
    ) -> Vec<Writes<'m, impl DoubleEndedIterator<Item = Write<'m>> + use<'m>>> {
        let tables =
            std::iter::once(&memory.active).chain(memory.frozen.as_ref().map(|frozen| &frozen.table));
        let writes = tables
            .filter_map(|table| table.slots.get(&piece.slot))
            .flat_map(Pairs::layers)
            .map(|layer| {
                let mut rest = layer.range(&piece.span.start, piece.span.end.as_deref());
                Writes {
                    next: self.direction.next(&mut rest),
                    rest,
                }
            });
        writes.collect()
    }

    /// Walks the memtables and the cursor together. `last` is set to the last stored key that the cursor
    /// reached.
    fn merge<'m>(
        &mut self,
        mut tables: Vec<Writes<'m, impl DoubleEndedIterator<Item = Write<'m>>>>,
        cursor: &mut Cursor,
        removed: &mut RemovedKeys,
        last: &mut Vec<u8>,
    ) -> Result<ControlFlow<()>, ReadError> {
        let runs = &self.engine.runs;
        let direction = self.direction;
        let mut has_row = cursor.advance(runs)?;
        loop {
            let stored = has_row.then(|| &cursor.key()[SLOT_BYTES..]);
            // If several layers have the key, `min_by` returns the first, which is the newest write.
            let written = tables
                .iter()
                .filter_map(|table| table.next)
                .min_by(|one, two| direction.order(one.0, two.0));
            let written =
                written.filter(|(key, _)| stored.is_none_or(|stored| direction.order(key, stored).is_le()));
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
            for table in &mut tables {
                if table.next.is_some_and(|(next, _)| next == key) {
                    table.next = direction.next(&mut table.rest);
                }
            }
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
