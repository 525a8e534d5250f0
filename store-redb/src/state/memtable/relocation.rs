//! Moves one group's part of the active memtable from one worker to another.

use super::{Key, Progress, Size, WorkerMemtables};
use crate::format::span::Places;
use crate::seeded::{self, RunBug};
use bytes::Bytes;
use multiraft::GroupId;
use std::fmt;
use std::sync::Arc;

/// The rows that a group has written since its last checkpoint, on their way to another worker. See
/// [`WorkerState::release`](crate::internal::WorkerState::release).
#[must_use = "the group cannot be read until a worker adopts its rows"]
pub struct ReleasedRows {
    group: GroupId,
    places: Arc<Places>,
    /// The writes, in key order. A value of `None` is a tombstone.
    writes: Vec<(Key, Option<Bytes>)>,
    progress: Option<Progress>,
}

impl fmt::Debug for ReleasedRows {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ReleasedRows({}, {} writes)", self.group, self.writes.len())
    }
}

impl WorkerMemtables {
    /// Returns `true` if the runs and the group's own keys in the active memtable hold all that `group` has
    /// written. Keys that it has given up since the last freeze would stay behind, and would be stored
    /// without its group row. The rows of a fork must be stored too, because moving them would hold both workers.
    pub(crate) fn may_release(&self, group: GroupId) -> bool {
        self.frozen.is_none()
            && !self.active.moved.contains_key(&group)
            && !self.active.joined.contains(&group)
    }

    /// Removes `group` with its writes. Also returns the amount by which the active memtable shrank. The
    /// keys still count, because they stay in the arena of a slot that another group shares.
    pub(crate) fn release(&mut self, group: GroupId) -> (ReleasedRows, Size) {
        assert!(
            self.may_release(group),
            "{group} is released before a checkpoint has stored it"
        );
        let places = Arc::clone(self.places(group));
        let mut writes = Vec::new();
        let mut size = Size::default();
        for piece in places.pieces() {
            for (key, value) in self.active.writes_in(piece) {
                size.bytes += value.as_ref().map_or(0, Bytes::len) as u64;
                size.tombstones += u64::from(value.is_none());
                writes.push((Key::from(key), value.clone()));
            }
        }
        if seeded::is_on(RunBug::ReleaseDropsWrites) {
            writes.clear();
        }
        let progress = self.active.groups.get(&group).cloned();
        self.drop_group(group);
        let total = &mut self.active.size;
        total.bytes -= size.bytes;
        total.tombstones -= size.tombstones;
        (
            ReleasedRows {
                group,
                places,
                writes,
                progress,
            },
            size,
        )
    }

    /// Adds a group that another worker has released. Returns the amount by which the active memtable grew.
    pub(crate) fn adopt(&mut self, rows: ReleasedRows) -> Size {
        let ReleasedRows {
            group,
            places,
            writes,
            progress,
        } = rows;
        // The group or an ancestor may have left gaps and hot rows here, whose keys were written on another
        // worker since.
        for piece in places.pieces() {
            self.gaps.forget(piece.slot);
            if !seeded::is_on(RunBug::AdoptionKeepsHotRows) {
                self.hot.forget(piece.slot);
            }
        }
        let before = self.places.insert(group, places);
        assert!(before.is_none(), "{group} exists on two workers");
        let mut grown = Size::default();
        for (key, value) in writes {
            grown += self.write(group, &key, value).grown;
        }
        self.active
            .groups
            .extend(progress.map(|progress| (group, progress)));
        grown
    }
}

#[cfg(test)]
mod tests {
    use super::super::MemtableLookup;
    use super::super::gaps::RemovedKeys;
    use super::*;
    use crate::format::slot::Slot;
    use crate::format::span::{Piece, Span};
    use crate::limits::GAP_KEYS_MIN;
    use crate::runs::Direction;
    use multiraft::{CutId, EntryId};

    const PARENT: GroupId = GroupId(2);
    const CHILD: GroupId = GroupId(3);
    const VALUE: Option<Bytes> = Some(Bytes::from_static(b"value"));

    fn slot(counter: u32) -> Slot {
        Slot {
            incarnation: 1,
            counter,
        }
    }

    /// Returns the memtables of a worker on which `CHILD` has just got the keys from `m` on.
    fn after_split() -> WorkerMemtables {
        let mut memory = WorkerMemtables::default();
        let whole = Places::whole(slot(0));
        let spans = [Span::between(Bytes::from_static(b"m"), None).unwrap()];
        memory.place(CHILD, Arc::new(whole.child(&spans, slot(1))));
        memory.place(PARENT, Arc::new(whole.without(&spans)));
        memory
    }

    fn after_checkpoint() -> WorkerMemtables {
        let mut memory = after_split();
        memory.freeze(CutId(1));
        memory.frozen = None;
        memory
    }

    fn written(memory: &WorkerMemtables, key: &[u8]) -> Option<Option<Bytes>> {
        match memory.find(slot(0), key) {
            MemtableLookup::Known(value) => Some(value),
            MemtableLookup::Unknown => None,
        }
    }

    #[test]
    fn a_group_stays_until_its_split_is_stored() {
        let mut memory = after_split();
        assert!(!memory.may_release(PARENT) && !memory.may_release(CHILD));
        memory.freeze(CutId(1));
        assert!(!memory.may_release(CHILD));
        assert!(after_checkpoint().may_release(CHILD));
    }

    #[test]
    fn a_group_takes_only_its_own_writes_from_a_shared_slot() {
        let mut old = after_checkpoint();
        let mut new = WorkerMemtables::default();
        old.write(PARENT, b"a", VALUE);
        let mut of_both = old.active.size;
        old.write(CHILD, b"m", VALUE);
        old.write(CHILD, b"z", None);
        old.mark_applied(CHILD, EntryId::new(2, 7));
        let before = old.active.size;
        let (rows, shrunk) = old.release(CHILD);
        of_both += new.adopt(rows);
        assert_eq!((shrunk.entries, shrunk.bytes, shrunk.tombstones), (0, 5, 1));
        old.active.size += shrunk;
        assert_eq!((of_both, old.active.size), (before, before));
        let keys = [b"a", b"m", b"z"];
        assert_eq!(keys.map(|key| written(&old, key)), [Some(VALUE), None, None]);
        assert_eq!(
            keys.map(|key| written(&new, key)),
            [None, Some(VALUE), Some(None)]
        );
        let progress = &new.active.groups[&CHILD];
        assert!(progress.is_written && !progress.is_unmarked && !old.active.groups.contains_key(&CHILD));
        assert_eq!(progress.applied, Some(EntryId::new(2, 7)));
    }

    #[test]
    fn an_old_gap_on_the_new_worker_hides_no_keys() {
        let mut new = WorkerMemtables::default();
        let mut removed = RemovedKeys::new(Direction::Forward);
        let piece = Piece {
            span: Span::whole(),
            slot: slot(0),
        };
        (0..GAP_KEYS_MIN).for_each(|key| removed.pass(format!("m{key:09}").as_bytes(), true));
        new.gaps.learn(&piece, removed, true);
        let parts = |memory: &WorkerMemtables| memory.gaps.between(&piece, Direction::Forward).count();
        assert_eq!(parts(&new), 2);
        new.adopt(after_checkpoint().release(CHILD).0);
        assert_eq!(parts(&new), 1);
    }
}
