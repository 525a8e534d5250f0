//! Reads a group's rows as of one checkpoint, while later checkpoints overwrite them.
//!
//! Before a checkpoint first changes a row that an export has not read yet, it copies the row's *pre-image*
//! into a keyspace of the export. The export prefers pre-images to current rows. They are kept in the store,
//! so a slow receiver costs no memory. A pre-image is the byte 1 and the old value, or empty if there was no
//! row.
//!
//! Exports run on the writer's thread, so no write is in flight while they read.

use super::backend::Backend;
use super::cursor::{Cursor, Slice};
use super::format;
use super::jobs::{FrozenChanges, Keyspace};
use super::store::{Change, Pair};
use crate::parts::FatalError;
use std::ops::Bound;
use std::sync::Arc;

/// The most changed rows for which one step finds pre-images. Each of them may need two scans.
const PRESERVE_ROWS: usize = if cfg!(test) { 4 } else { 64 };

pub(super) struct Export {
    /// The group's rows. Holding the keyspace keeps them if the replica is replaced or removed.
    rows: Option<Arc<Keyspace>>,
    pre_images: Arc<Keyspace>,
    /// The lowest key that is not read yet.
    position: Vec<u8>,
}

impl Export {
    pub(super) fn new(rows: Option<Arc<Keyspace>>, pre_images: Arc<Keyspace>) -> Export {
        Export {
            rows,
            pre_images,
            position: Vec::new(),
        }
    }

    /// Returns `true` if storing `frozen` changes the rows that this export reads.
    pub(super) fn is_affected_by(&self, frozen: &FrozenChanges) -> bool {
        self.rows
            .as_ref()
            .is_some_and(|rows| rows.id == frozen.keyspace.id)
    }

    /// Adds pre-images to `changes` for some of the rows of `frozen`, starting at the key `from`. Returns the
    /// key at which to continue, or `None` if no rows are left.
    pub(super) fn preserve(
        &self,
        backend: &Backend,
        frozen: &FrozenChanges,
        from: &[u8],
        changes: &mut Vec<Change>,
    ) -> Result<Option<Vec<u8>>, FatalError> {
        let keyspace = frozen.keyspace.id;
        let from = from.max(&self.position[..]);
        let mut current = Cursor::rows(backend, keyspace, from);
        let mut preserved = Cursor::rows(backend, self.pre_images.id, from);
        let mut unread = frozen
            .changes
            .range::<[u8], _>((Bound::Included(from), Bound::Unbounded));
        for (key, _) in unread.by_ref().take(PRESERVE_ROWS) {
            let copy = format::row_key(self.pre_images.id, key);
            if preserved.seek(&copy)?.is_none() {
                let old = current.seek(&format::row_key(keyspace, key))?;
                let pre_image = old.map(|old| [&[1], old].concat()).unwrap_or_default();
                changes.push(format::put(copy, &pre_image));
            }
        }
        Ok(unread.next().map(|(key, _)| key.clone()))
    }

    /// Returns the next rows with the program's keys, or `None` at the end. The list is empty if the whole
    /// slice consists of rows that were created after the export began.
    pub(super) fn read(&mut self, backend: &Backend) -> Result<Option<Vec<Pair>>, FatalError> {
        let Some(keyspace) = &self.rows else {
            return Ok(None);
        };
        let mut current = Cursor::rows(backend, keyspace.id, &self.position);
        let mut preserved = Cursor::rows(backend, self.pre_images.id, &self.position);
        let mut rows = Vec::new();
        let mut slice = Slice::default();
        while !slice.is_full() {
            let next = [current.peek()?, preserved.peek()?].into_iter().flatten().min();
            let Some(key) = next.map(<[u8]>::to_vec) else {
                return Ok((!rows.is_empty()).then_some(rows));
            };
            let value = take(&mut current, &key)?;
            let pre_image = take(&mut preserved, &key)?;
            slice.count(key.len() + value.iter().chain(&pre_image).map(Vec::len).sum::<usize>());
            self.position = [&key[..], &[0]].concat();
            let value = pre_image.map_or(value, |pre_image| pre_image.get(1..).map(<[u8]>::to_vec));
            rows.extend(value.map(|value| (key, value)));
        }
        Ok(Some(rows))
    }
}

/// Consumes the cursor's next row and returns its value, if that row has the program's key `key`.
fn take(cursor: &mut Cursor<'_>, key: &[u8]) -> Result<Option<Vec<u8>>, FatalError> {
    if cursor.peek()? == Some(key) {
        Ok(cursor.pop()?.map(|(_, value)| value))
    } else {
        Ok(None)
    }
}
