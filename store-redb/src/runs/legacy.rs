//! Reads and deletes the rows of formats 1 and 2.
//!
//! Those formats have one row in the table `data` for each key, and split values above 2 KiB over the table
//! `chunks`. Nothing is added to these tables. Merges move their rows into runs in key order, and delete the
//! rows that they have moved.

use super::Runs;
use super::access::{Access, Depth, ReadError};
use super::range::{Direction, KeyRange};
use crate::database::order::Order;
use crate::database::reading::{HeldRead, ReadHold};
use crate::database::tables::{CHUNKS, DATA, Head, StorageFailure, unseal};
use crate::format::codec::{Malformed, Reader};
use crate::locks::lock;
use bytes::Bytes;
use redb::{ReadOnlyTable, ReadableTable, WriteTransaction};
use std::sync::Arc;

const INLINE: u8 = 0;
const CHUNKED: u8 = 1;

/// The tables of format 2 as of one commit. They contain at least one unconverted row.
pub(crate) struct Legacy {
    /// The first key that has not been converted.
    pub(crate) start: Bytes,
    data: ReadOnlyTable<&'static [u8], &'static [u8]>,
    chunks: ReadOnlyTable<&'static [u8], &'static [u8]>,
    _hold: ReadHold,
}

/// The content of a row of `data`.
pub(super) enum LegacyValue<'a> {
    Inline(&'a [u8]),
    Chunked { length: usize, chunks: u32 },
}

pub(super) fn stored<'a>(key: &[u8], row: &'a [u8]) -> Result<LegacyValue<'a>, Malformed> {
    let mut reader = Reader::new(unseal(key, row)?);
    match reader.byte()? {
        INLINE => Ok(LegacyValue::Inline(reader.rest())),
        CHUNKED => Ok(LegacyValue::Chunked {
            length: usize::try_from(reader.varint()?)
                .map_err(|_| Malformed("the length of a value is too large"))?,
            chunks: u32::try_from(reader.varint()?).map_err(|_| Malformed("a value has too many chunks"))?,
        }),
        _ => Err(Malformed("a value has an unknown kind")),
    }
}

impl Legacy {
    /// Opens the tables. Returns `None` if no row is left.
    pub(crate) fn open(transaction: &HeldRead) -> Result<Option<Arc<Legacy>>, StorageFailure> {
        let data = transaction.open_table(DATA)?;
        let Some((key, row)) = data.first()? else {
            return Ok(None);
        };
        let start = Bytes::copy_from_slice(key.value());
        unseal(&start, row.value())?;
        drop((key, row));
        let chunks = transaction.open_table(CHUNKS)?;
        Ok(Some(Arc::new(Legacy {
            start,
            data,
            chunks,
            _hold: transaction.hold(),
        })))
    }

    /// Deletes the rows before `end`, and returns the number of bytes deleted. A chunk of such a row may sort
    /// after `end`, in which case a later call deletes it.
    pub(crate) fn delete_before(transaction: &WriteTransaction, end: &[u8]) -> Result<u64, StorageFailure> {
        let mut bytes = 0;
        for table in [DATA, CHUNKS] {
            transaction
                .open_table(table)?
                .retain_in::<&[u8], _>(..end, |key, row| {
                    bytes += (key.len() + row.len()) as u64;
                    false
                })?;
        }
        if transaction.open_table(DATA)?.first()?.is_none() {
            transaction.open_table(CHUNKS)?.retain(|_, _| false)?;
        }
        Ok(bytes)
    }

    pub(super) fn get(&self, key: &[u8], depth: Depth) -> Result<Option<Head>, StorageFailure> {
        match self.data.get(key)? {
            None => self.check_absent(key).map(|()| None),
            Some(row) => self.value(key, row.value(), depth).map(Some),
        }
    }

    /// Verifies the two rows next to a `key` that was not found. redb does not verify what it reads, so one
    /// of them may be the missing row with a damaged key.
    fn check_absent(&self, key: &[u8]) -> Result<(), StorageFailure> {
        if let Some(row) = self.data.range(..key)?.next_back() {
            let (found, row) = row?;
            Order::within(&[], Some(key)).pass(found.value())?;
            unseal(found.value(), row.value())?;
        }
        if let Some(row) = self.data.range(key..)?.next() {
            let (found, row) = row?;
            let mut order = Order::of_all();
            order.pass(key)?;
            order.pass(found.value())?;
            unseal(found.value(), row.value())?;
        }
        Ok(())
    }

    /// Verifies a row of `data`, and returns its value. Reads the value's chunks if it has any.
    fn value(&self, key: &[u8], row: &[u8], depth: Depth) -> Result<Head, StorageFailure> {
        let (length, chunks) = match stored(key, row)? {
            LegacyValue::Inline(value) => return Ok(Bytes::copy_from_slice(value).into()),
            LegacyValue::Chunked { length, chunks } if depth == Depth::Head => (length, chunks.min(1)),
            LegacyValue::Chunked { length, chunks } => (length, chunks),
        };
        let mut value = Vec::new();
        for number in 0..chunks {
            let chunk_key = [key, &number.to_be_bytes()].concat();
            let row = self
                .chunks
                .get(chunk_key.as_slice())?
                .ok_or(Malformed("a chunk is missing"))?;
            value.extend_from_slice(unseal(&chunk_key, row.value())?);
        }
        if depth == Depth::Head || value.len() == length {
            Ok(Head {
                bytes: value.into(),
                length,
            })
        } else {
            Err(Malformed("the chunks of a value have the wrong total length").into())
        }
    }
}

/// A cursor over a range of the unconverted rows of format 2.
pub(super) struct LegacyCursor {
    /// redb's iterator. It is created by the first step, because creating it already reads pages.
    rows: Option<redb::Range<'static, &'static [u8], &'static [u8]>>,
    legacy: Arc<Legacy>,
    /// The keys that the cursor has not visited yet. Each key is checked against this range, because on a
    /// damaged page redb's iterator may leave it or move backwards.
    rest: KeyRange,
    pub(super) key: Bytes,
    pub(super) value: Bytes,
}

impl LegacyCursor {
    pub(super) fn new(legacy: &Arc<Legacy>, range: &KeyRange) -> LegacyCursor {
        LegacyCursor {
            rows: None,
            legacy: Arc::clone(legacy),
            rest: range.clone(),
            key: Bytes::new(),
            value: Bytes::new(),
        }
    }

    /// Moves to the next row. Returns `false` at the end.
    pub(super) fn step(
        &mut self,
        runs: &Runs,
        direction: Direction,
        access: Access,
    ) -> Result<bool, ReadError> {
        if self.rest.is_empty() {
            return Ok(false);
        }
        if access == Access::CacheOnly && !lock(&runs.recent_scans).covers(&self.rest, direction) {
            return Err(ReadError::Miss);
        }
        let mut passed = self.rest.clone();
        let has_row = self.read_next(direction)?;
        match direction {
            _ if !has_row => {}
            Direction::Forward => passed.end = self.rest.start.clone(),
            Direction::Backward => passed.start = self.rest.end.clone(),
        }
        if access == Access::Blocking {
            lock(&runs.recent_scans).record(passed, self.key.len() + self.value.len());
        }
        Ok(has_row)
    }

    fn read_next(&mut self, direction: Direction) -> Result<bool, StorageFailure> {
        let rows = match &mut self.rows {
            Some(rows) => rows,
            unopened => unopened.insert(self.legacy.data.range(&self.rest.start[..]..&self.rest.end[..])?),
        };
        let Some((key, row)) = direction.next(rows).transpose()? else {
            return Ok(false);
        };
        let after = super::range::key_after(key.value());
        self.key = after.slice(..after.len() - 1);
        if self.key < self.rest.start || self.key >= self.rest.end {
            return Err(Malformed("rows are out of order").into());
        }
        match direction {
            Direction::Forward => self.rest.start = after,
            Direction::Backward => self.rest.end = self.key.clone(),
        }
        self.value = self.legacy.value(&self.key, row.value(), Depth::Whole)?.bytes;
        Ok(true)
    }
}
