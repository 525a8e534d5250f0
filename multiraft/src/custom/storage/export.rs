//! Reads a group's rows as of one checkpoint, while later checkpoints overwrite them.
//!
//! Before a checkpoint first changes a row that an export has not read yet, it copies the row's *pre-image*
//! into a keyspace of the export. The export prefers pre-images to current rows. They are kept in the store,
//! so a slow receiver costs no memory. A pre-image is the byte 1 and the old value, or empty if there was no
//! row.
//!
//! Exports run on the writer's thread, so no write is in flight while they read.

use super::backend::Backend;
use super::cursor::Cursor;
use super::format;
use super::jobs::{Frozen, Keyspace};
use super::store::{Change, Pair};
use crate::parts::FatalError;
use std::ops::Bound;
use std::sync::Arc;

/// The bytes and the number of rows after which one read ends, so that waiting batches get their turn.
const READ_BYTES: usize = 1 << 20;
const READ_ROWS: usize = if cfg!(test) { 4 } else { 4096 };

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

    /// Adds the pre-images that the export needs to `changes`, which are about to store `frozen`.
    pub(super) fn preserve(
        &self,
        backend: &Backend,
        frozen: &Frozen,
        changes: &mut Vec<Change>,
    ) -> Result<(), FatalError> {
        let keyspace = frozen.keyspace.id;
        if self.rows.as_ref().is_none_or(|rows| rows.id != keyspace) {
            return Ok(());
        }
        let mut current = Cursor::rows(backend, keyspace, &self.position);
        let mut preserved = Cursor::rows(backend, self.pre_images.id, &self.position);
        let unread = (Bound::Included(&self.position[..]), Bound::Unbounded);
        for (key, _) in frozen.changes.range::<[u8], _>(unread) {
            let copy = format::row_key(self.pre_images.id, key);
            if preserved.seek(&copy)?.is_none() {
                let old = current.seek(&format::row_key(keyspace, key))?;
                let pre_image = old.map(|old| [&[1], old].concat()).unwrap_or_default();
                changes.push(format::put(copy, &pre_image));
            }
        }
        Ok(())
    }

    /// Returns the next rows with the program's keys, or none at the end.
    pub(super) fn read(&mut self, backend: &Backend) -> Result<Vec<Pair>, FatalError> {
        let Some(keyspace) = &self.rows else {
            return Ok(Vec::new());
        };
        let mut current = Cursor::rows(backend, keyspace.id, &self.position);
        let mut preserved = Cursor::rows(backend, self.pre_images.id, &self.position);
        let (mut rows, mut bytes) = (Vec::new(), 0);
        while bytes < READ_BYTES && rows.len() < READ_ROWS {
            let next = [current.peek()?, preserved.peek()?].into_iter().flatten().min();
            let Some(key) = next.map(<[u8]>::to_vec) else {
                break;
            };
            let value = match (take(&mut current, &key)?, take(&mut preserved, &key)?) {
                (_, Some(pre_image)) => pre_image.get(1..).map(<[u8]>::to_vec),
                (value, None) => value,
            };
            self.position = [&key[..], &[0]].concat();
            if let Some(value) = value {
                bytes += key.len() + value.len();
                rows.push((key, value));
            }
        }
        Ok(rows)
    }
}

/// Consumes the cursor's next row and returns its value, if that row has the program's key `key`.
fn take(cursor: &mut Cursor<'_>, key: &[u8]) -> Result<Option<Vec<u8>>, FatalError> {
    match cursor.peek()? == Some(key) {
        true => Ok(cursor.pop()?.map(|(_, value)| value)),
        false => Ok(None),
    }
}
