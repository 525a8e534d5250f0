//! Passes the lookup of a key that is not cached from one thread to the next, so that each run is searched once.
//!
//! The first reader searches the runs until it misses the cache. The key's load continues at that run, and leaves
//! the row here for the reader's retry. Other readers of the key share the load, so a popular key on a slow block
//! occupies only one thread of the pool.
//!
//! A version never changes, so a position or a row is valid for every reader of the same version, and is ignored
//! by all others. The references to versions are weak, because they must not keep replaced extents on the disk.

use crate::database::tables::Head;
use crate::runs::{Depth, Version};
use crate::seeded::{self, RunBug};
use multiraft::LoadId;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

/// The most memory for one worker's loaded rows. Rows stay behind if their request was abandoned.
const LOADED_BYTES_MAX: usize = 1 << 20;
/// The memory that a loaded row takes in addition to its key and value.
const ROW_OVERHEAD_BYTES: usize = 128;

/// The run at which a lookup has missed the cache. No newer run of that version has the key.
#[derive(Clone, Debug)]
pub(crate) struct MissedRun {
    pub(crate) version: Weak<Version>,
    pub(crate) run: usize,
}

impl MissedRun {
    /// Returns the position of the first run that a lookup of the key in `version` must search.
    pub(crate) fn first_run_in(&self, version: &Arc<Version>) -> usize {
        if is_same(&self.version, version) {
            self.run
        } else {
            0
        }
    }
}

/// A lookup that the read pool must continue.
#[derive(Debug)]
pub(crate) struct KeyLoad {
    pub(crate) key: Vec<u8>,
    pub(crate) depth: Depth,
    pub(crate) missed: MissedRun,
}

/// The result of a lookup in one version.
#[derive(Debug)]
pub(crate) struct LoadedRow {
    pub(crate) version: Weak<Version>,
    /// The value, or `None` if the key does not exist.
    pub(crate) value: Option<Head>,
}

impl LoadedRow {
    fn bytes(&self, key: &[u8]) -> usize {
        ROW_OVERHEAD_BYTES + key.len() + self.value.as_ref().map_or(0, |value| value.bytes.len())
    }
}

/// The stored keys of one worker that are being loaded, or that were loaded and not read since.
#[derive(Debug, Default)]
pub(crate) struct ColdKeys {
    pub(crate) loading: BTreeMap<Vec<u8>, (LoadId, MissedRun)>,
    loaded: BTreeMap<Vec<u8>, LoadedRow>,
    loaded_bytes: usize,
}

impl ColdKeys {
    /// Keeps the `row` of `key` for its next reader. Drops all other rows if it does not fit, because their
    /// readers still find them in the cache.
    pub(crate) fn keep(&mut self, key: Vec<u8>, row: LoadedRow) {
        self.remove(&key);
        let bytes = row.bytes(&key);
        if bytes > LOADED_BYTES_MAX {
            return;
        }
        if self.loaded_bytes + bytes > LOADED_BYTES_MAX {
            self.loaded.clear();
            self.loaded_bytes = 0;
        }
        self.loaded_bytes += bytes;
        self.loaded.insert(key, row);
    }

    /// Removes the loaded row of `key`, and returns it if it answers a read of `version` with this `depth`.
    pub(crate) fn take(&mut self, key: &[u8], version: &Arc<Version>, depth: Depth) -> Option<LoadedRow> {
        let row = self.remove(key)?;
        let is_current = is_same(&row.version, version) || seeded::is_on(RunBug::LoadedRowOutlivesVersion);
        let is_whole = row
            .value
            .as_ref()
            .is_none_or(|value| value.bytes.len() == value.length);
        (is_current && (is_whole || depth == Depth::Head)).then_some(row)
    }

    fn remove(&mut self, key: &[u8]) -> Option<LoadedRow> {
        let row = self.loaded.remove(key)?;
        self.loaded_bytes -= row.bytes(key);
        Some(row)
    }
}

/// Returns `true` if both refer to one version. A weak reference keeps its address from being reused.
fn is_same(known: &Weak<Version>, version: &Arc<Version>) -> bool {
    std::ptr::eq(known.as_ptr(), Arc::as_ptr(version))
}
