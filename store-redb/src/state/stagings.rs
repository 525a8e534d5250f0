//! Tracks the incoming snapshots that are being staged, and the rows that wait to be written for them.

use crate::format::slot::Slot;
use crate::limits::{GROUP_STAGING_PAUSE, STAGED_BYTES_MAX, STAGING_PAUSE, STAGINGS_MAX};
use crate::runs::NewExtent;
use crate::seeded::{self, RunBug};
use bytes::Bytes;
use multiraft::{GroupId, StagingId};
use std::collections::{BTreeMap, VecDeque};
use std::time::Instant;

/// A list of the keys and values in one piece of a snapshot.
pub type Rows = Vec<(Bytes, Bytes)>;

/// The incoming snapshots that are being staged, and their rows that wait to be written.
#[derive(Debug, Default)]
pub(crate) struct Stagings {
    begun: u64,
    pub(crate) open: BTreeMap<StagingId, Stage>,
    waiting: VecDeque<StagedRows>,
    waiting_bytes: usize,
    /// The time at which a snapshot last failed to fit on the disk.
    overflowed: Option<Instant>,
    /// The groups whose snapshots recently failed to fit on the disk, with the time of each failure.
    overflowed_groups: BTreeMap<GroupId, Instant>,
}

#[derive(Debug)]
pub(crate) struct Stage {
    pub(crate) slot: Slot,
    /// The group whose state the snapshot replaces, if that is known.
    replaced: Option<GroupId>,
    /// The disk space that the snapshot's written pieces take, in bytes.
    written_bytes: u64,
    /// The number of the snapshot's pieces that are not written yet.
    pub(crate) pieces: usize,
    /// The number of the snapshot's pieces that are written, but not durable yet.
    pub(crate) unsynced: usize,
    /// Whether written pieces are made durable at once.
    wants_sync: bool,
    /// Whether a piece did not fit on the disk. If so, the snapshot never becomes durable.
    pub(crate) has_overflowed: bool,
    /// Whether the receiver has handed over the complete snapshot, so that an install may use it.
    pub(crate) is_handed_over: bool,
}

/// One piece of an incoming snapshot that waits to be written to redb.
#[derive(Debug)]
pub(crate) struct StagedRows {
    staging: StagingId,
    pub(crate) slot: Slot,
    pub(crate) rows: Rows,
}

impl Stagings {
    pub(crate) fn is_full(&self) -> bool {
        self.open.len() >= STAGINGS_MAX
    }

    /// Returns `true` if new snapshots must be refused, because any snapshot has just failed to fit on the
    /// disk, or one of `group` has done so recently.
    pub(crate) fn is_paused(&mut self, group: Option<GroupId>) -> bool {
        self.overflowed_groups
            .retain(|_, at| at.elapsed() < GROUP_STAGING_PAUSE);
        self.overflowed.is_some_and(|at| at.elapsed() < STAGING_PAUSE)
            || group.is_some_and(|group| self.overflowed_groups.contains_key(&group))
    }

    pub(crate) fn begin(&mut self, slot: Slot, replaced: Option<GroupId>) -> Option<StagingId> {
        if self.is_full() {
            return None;
        }
        self.begun += 1;
        let id = StagingId(self.begun);
        let stage = Stage {
            slot,
            replaced,
            written_bytes: 0,
            pieces: 0,
            unsynced: 0,
            wants_sync: true,
            has_overflowed: false,
            is_handed_over: false,
        };
        self.open.insert(id, stage);
        Some(id)
    }

    pub(crate) fn has_room(&self) -> bool {
        self.waiting_bytes < STAGED_BYTES_MAX
    }

    pub(crate) fn offer(&mut self, staging: StagingId, rows: Rows) -> Result<(), Rows> {
        if !self.has_room() {
            return Err(rows);
        }
        let stage = self
            .open
            .get_mut(&staging)
            .expect("a staging is open while it is held");
        if stage.has_overflowed {
            return Ok(());
        }
        stage.pieces += 1;
        let slot = stage.slot;
        self.waiting_bytes += bytes_of(&rows);
        self.waiting.push_back(StagedRows { staging, slot, rows });
        Ok(())
    }

    pub(crate) fn is_durable(&self, staging: StagingId) -> bool {
        !self.is_pending(staging) && !self.open[&staging].has_overflowed
    }

    /// Returns `true` while some rows of the snapshot wait to be written or synced.
    pub(crate) fn is_pending(&self, staging: StagingId) -> bool {
        self.open[&staging].pieces > 0 || self.open[&staging].unsynced > 0
    }

    pub(crate) fn set_wants_sync(&mut self, staging: StagingId, wants_sync: bool) {
        let stage = self.open.get_mut(&staging);
        stage.expect("a staging is open while it is held").wants_sync = wants_sync;
    }

    /// Returns `true` if a snapshot lacks only a durable commit.
    pub(crate) fn needs_sync(&self) -> bool {
        let mut stages = self.open.values();
        stages.any(|stage| stage.wants_sync && stage.unsynced > 0 && stage.pieces == 0)
    }

    /// Records that all written pieces are durable.
    pub(crate) fn synced(&mut self) {
        self.open.values_mut().for_each(|stage| stage.unsynced = 0);
    }

    /// Rejects the snapshots that need a durable commit, because the disk has no space for it.
    pub(crate) fn fail_unsynced(&mut self) {
        self.overflowed = Some(Instant::now());
        for stage in self.open.values_mut() {
            stage.has_overflowed |= stage.unsynced > 0;
            stage.unsynced = 0;
        }
    }

    pub(crate) fn hand_over(&mut self, staging: StagingId) {
        let stage = self
            .open
            .get_mut(&staging)
            .expect("a staging is open while it is held");
        assert!(
            stage.pieces == 0 && stage.unsynced == 0 && !stage.has_overflowed,
            "a snapshot is durable before an install names it"
        );
        stage.is_handed_over = true;
    }

    /// Removes a complete snapshot for its install, and returns the slot that holds its rows. Each snapshot
    /// can be taken only once.
    pub(crate) fn take(&mut self, staging: StagingId) -> Slot {
        let stage = self.open.remove(&staging).filter(|stage| stage.is_handed_over);
        stage.expect("an install names a complete snapshot, once").slot
    }

    pub(crate) fn abandon(&mut self, staging: StagingId) -> Slot {
        let stage = self
            .open
            .remove(&staging)
            .expect("a staging is open while it is held");
        self.waiting.retain(|piece| piece.staging != staging);
        self.waiting_bytes = self.waiting.iter().map(|piece| bytes_of(&piece.rows)).sum();
        stage.slot
    }

    /// Adds `extents` to the sizes of the snapshots that `pieces` belong to. For each of those snapshots,
    /// returns the group whose state it replaces and the bytes written for it so far.
    pub(crate) fn add_written(
        &mut self,
        pieces: &[StagedRows],
        extents: &[NewExtent],
    ) -> Vec<(Option<GroupId>, u64)> {
        let has_piece = |id: &StagingId| pieces.iter().any(|piece| piece.staging == *id);
        let stages = self.open.iter_mut().filter(|(id, _)| has_piece(id));
        let sizes = stages.map(|(_, stage)| {
            let prefix = stage.slot.key(&[]);
            let own = extents
                .iter()
                .filter(|new| new.extent.keys.start.starts_with(&prefix));
            stage.written_bytes += own.map(|new| new.extent.bytes()).sum::<u64>();
            (stage.replaced, stage.written_bytes)
        });
        sizes.collect()
    }

    /// Removes and returns all waiting pieces, which the caller writes in the next transaction.
    pub(crate) fn take_waiting(&mut self) -> Vec<StagedRows> {
        self.waiting_bytes = 0;
        self.waiting.drain(..).collect()
    }

    pub(crate) fn ended(&mut self, pieces: &[StagedRows], has_overflowed: bool) {
        if has_overflowed {
            self.overflowed = Some(Instant::now());
        }
        for piece in pieces {
            if let Some(stage) = self.open.get_mut(&piece.staging) {
                stage.pieces -= 1;
                stage.has_overflowed |= has_overflowed;
                stage.unsynced += usize::from(!has_overflowed && !seeded::is_on(RunBug::InstallsUnsynced));
                let group = stage.replaced.filter(|_| has_overflowed);
                self.overflowed_groups.extend(group.zip(self.overflowed));
            }
        }
    }
}

fn bytes_of(rows: &Rows) -> usize {
    rows.iter().map(|(key, value)| key.len() + value.len()).sum()
}
