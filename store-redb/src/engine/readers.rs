//! Aborts the snapshots that are being read, so that their extents can be deleted.

use super::Engine;
use crate::locks::lock;
use crate::log::index::Row;
use multiraft::GroupId;
use std::sync::Weak;
use std::time::Duration;

impl Engine {
    /// A row that was frozen before the log it belongs to was replaced is of no use to anybody: what follows it is gone.
    pub(crate) fn is_usable(&self, group: GroupId, row: &Row) -> bool {
        let index = lock(&self.log.index);
        let log = index.groups.get(&group);
        log.is_some_and(|log| log.replica == row.replica && log.truncated.index <= row.applied.index)
    }

    /// Ends the snapshots that are read for too long.
    pub(crate) fn abort_overdue_snapshots(&self) {
        self.abort_snapshots(self.options.snapshot_time);
    }

    /// Ends the snapshots that are read for this long.
    pub(crate) fn abort_snapshots(&self, age: Duration) {
        let readers = lock(&self.snapshots.readers);
        let open = readers.open.iter().filter_map(Weak::upgrade);
        open.filter(|reader| reader.begun.elapsed() >= age)
            .for_each(|reader| reader.abort());
    }
}
