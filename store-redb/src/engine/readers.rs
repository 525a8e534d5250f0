//! Aborts the snapshots that are being read, so that their extents can be deleted.

use super::Engine;
use crate::locks::lock;
use crate::log::index::Row;
use multiraft::GroupId;
use std::sync::Weak;
use std::time::Duration;

impl Engine {
    /// Returns `true` if a snapshot can be made from this group row.
    ///
    /// A row is unusable if it belongs to another replica, or if it was frozen before the group's log was
    /// replaced, because the entries that follow the row are then gone.
    pub(crate) fn is_usable(&self, group: GroupId, row: &Row) -> bool {
        let index = lock(&self.log.index);
        let log = index.groups.get(&group);
        log.is_some_and(|log| log.replica == row.replica && log.truncated.index <= row.applied.index)
    }

    /// Aborts the outgoing snapshots that have been open for `Options::snapshot_time` or longer.
    pub(crate) fn abort_overdue_snapshots(&self) {
        self.abort_snapshots(self.options.snapshot_time);
    }

    /// Aborts the outgoing snapshots that have been open for at least `age`.
    pub(crate) fn abort_snapshots(&self, age: Duration) {
        let readers = lock(&self.snapshots.readers);
        let open = readers.open.iter().filter_map(Weak::upgrade);
        open.filter(|reader| reader.begun.elapsed() >= age)
            .for_each(|reader| reader.abort());
    }
}
