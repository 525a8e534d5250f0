//! Deletes the rows of unused keyspaces, one slice in each of the writer's rounds.
//!
//! Most databases delete a range row by row. A single `DeleteRange` over gigabytes of rows would therefore
//! delay all log writes for minutes. The queue is only in memory, because a start deletes unused keyspaces.

use super::backend::Backend;
use super::cursor::{Cursor, Slice};
use super::format;
use super::store::Change;
use crate::parts::{FatalError, FatalKind};
use std::collections::VecDeque;

/// The key ranges that wait to be deleted, each as a start and an exclusive end.
#[derive(Default)]
pub(super) struct Garbage(VecDeque<(Vec<u8>, Vec<u8>)>);

impl Garbage {
    /// Deletes the keyspaces in `[first, end)` now, with one write for each slice, so that no write takes
    /// long enough to count as hung.
    pub(super) fn delete_now(backend: &Backend, first: u64, end: u64) -> Result<(), FatalError> {
        let mut garbage = Garbage([(format::row_key(first, &[]), format::row_key(end, &[]))].into());
        loop {
            match garbage.take_slice(backend) {
                Ok(Some(slice)) => backend.write(vec![slice])?,
                Ok(None) => return Ok(()),
                // A damaged row that is no longer used must not prevent a start.
                Err(error) if error.kind == FatalKind::Corrupt => {
                    return backend.write(vec![format::delete_keyspaces(first, end)]);
                }
                Err(error) => return Err(error),
            }
        }
    }

    pub(super) fn add(&mut self, keyspace: u64) {
        let range = (format::row_key(keyspace, &[]), format::row_key(keyspace + 1, &[]));
        self.0.push_back(range);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the change that deletes the next slice. Returns `None` if the queue is empty or if its first
    /// keyspace has no rows, which is common because most outgoing snapshots need no pre-images.
    pub(super) fn take_slice(&mut self, backend: &Backend) -> Result<Option<Change>, FatalError> {
        let Some((start, mut end)) = self.0.pop_front() else {
            return Ok(None);
        };
        let mut cursor = Cursor::new(backend, start.clone(), end.clone());
        if cursor.peek()?.is_none() {
            return Ok(None);
        }
        let mut slice = Slice::default();
        while let Some((key, value)) = cursor.pop()? {
            if slice.is_full() {
                self.0.push_front((key.clone(), end));
                end = key;
                break;
            }
            slice.count(key.len() + value.len());
        }
        Ok(Some(Change::DeleteRange { start, end }))
    }
}
