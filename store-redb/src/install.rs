//! Snapshots on their way in: rows are staged, durably and in bounded pieces, into a slot that nobody maps. An install
//! in the log then makes the slot a group's. The merge thread writes staged rows, also in the middle of a merge.
//!
//! A snapshot must normally leave enough disk space for clients to go on writing. It may use the reserve, however, as long as
//! it is no larger than the state that it replaces. A follower with a full disk rejects the writes that precede the deletes in
//! its leader's log, so such a snapshot is the only way for the deletes to reach it.

use crate::commit::WriteError;
use crate::engine::{Engine, lock};
use crate::limits::{GROUP_STAGING_PAUSE, STAGED_BYTES_MAX, STAGING_PAUSE, STAGINGS_MAX};
use crate::runs::{KeyRange, NewExtent};
use crate::slot::Slot;
use crate::span::{Piece, Span};
use crate::tables::Broken;
use bytes::Bytes;
use multiraft::{GroupId, Space, StagingId};
use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};
use std::time::Instant;

/// A snapshot of this size may replace any state that has stored rows, because even an empty range has a few rows.
const REPLACED_BYTES_MIN: u64 = 1024;

/// Keys and values of a snapshot.
pub type Rows = Vec<(Bytes, Bytes)>;

/// Snapshots that are being staged.
#[derive(Debug, Default)]
pub(crate) struct Stagings {
    begun: u64,
    open: BTreeMap<StagingId, Stage>,
    waiting: VecDeque<StagedRows>,
    waiting_bytes: usize,
    /// When a snapshot last did not fit on the disk.
    overflowed: Option<Instant>,
    /// The groups whose snapshots recently did not fit, and when.
    overflowed_groups: BTreeMap<GroupId, Instant>,
}

#[derive(Debug)]
struct Stage {
    slot: Slot,
    /// The group whose state the snapshot replaces, if that is known.
    replaced: Option<GroupId>,
    /// The disk space that the durable pieces take.
    written_bytes: u64,
    /// Pieces that are not durable yet.
    pieces: usize,
    /// A piece did not fit on the disk, so the snapshot never becomes durable.
    has_overflowed: bool,
    /// An install may use it: nobody holds it any more.
    is_handed_over: bool,
}

/// One piece of a snapshot, on its way to redb.
#[derive(Debug)]
pub(crate) struct StagedRows {
    staging: StagingId,
    pub(crate) slot: Slot,
    pub(crate) rows: Rows,
}

/// A snapshot that is being staged. Dropped before [`Staging::hand_over`], it is abandoned and its rows are deleted;
/// so it is at the next start unless a durable install used it.
pub struct Staging {
    engine: Arc<Engine>,
    id: StagingId,
    is_handed_over: bool,
}

impl Staging {
    /// Returns `None` if too many snapshots are being staged, or if disk space is short and the snapshot replaces no state.
    pub(crate) fn begin(engine: Arc<Engine>, replaced: Option<GroupId>) -> Option<Staging> {
        let is_short = engine.disk_space() != Space::Ample;
        // Without a pause, a snapshot that is too large would fill the disk again and again.
        let is_paused = lock(&engine.stagings).is_paused(replaced.filter(|_| is_short));
        if is_short && replaced.is_none() || is_paused && engine.has_threads.load(Ordering::Relaxed) {
            return None;
        }
        let slot = engine.new_slot();
        let id = lock(&engine.stagings).begin(slot, replaced)?;
        Some(Staging {
            engine,
            id,
            is_handed_over: false,
        })
    }

    /// Queues a piece of the snapshot, in any order of keys; of equal keys the last one counts. Gives the rows back
    /// when too much is waiting for redb: [`Staging::wait_for_room`].
    pub fn offer(&mut self, rows: Rows) -> Result<(), Rows> {
        lock(&self.engine.stagings).offer(self.id, rows)?;
        self.engine.wake_upkeep();
        Ok(())
    }

    /// Returns `true` if the snapshot did not fit on the disk. Further rows are discarded, and it never becomes durable.
    pub fn has_overflowed(&self) -> bool {
        lock(&self.engine.stagings).open[&self.id].has_overflowed
    }

    /// Blocks until another piece would be taken, or the store stops.
    pub fn wait_for_room(&self) {
        self.wait_while(|stagings| !stagings.has_room());
    }

    /// True when every row that was offered is durable.
    pub fn is_durable(&self) -> bool {
        lock(&self.engine.stagings).is_durable(self.id)
    }

    /// Blocks until every row that was offered is durable. Returns `false` if the store stops, or if the rows do not fit on the disk.
    #[must_use]
    pub fn wait_until_durable(&self) -> bool {
        self.wait_while(|stagings| stagings.open[&self.id].pieces > 0);
        self.is_durable()
    }

    /// The snapshot is complete and durable: an install in a batch of this process run may name it, once.
    pub fn hand_over(mut self) -> StagingId {
        lock(&self.engine.stagings).hand_over(self.id);
        self.is_handed_over = true;
        self.id
    }

    fn wait_while(&self, holds: impl Fn(&Stagings) -> bool) {
        if !self.engine.has_threads.load(Ordering::Relaxed) {
            while holds(&lock(&self.engine.stagings)) && self.engine.stage_once() {}
            return;
        }
        let mut stagings = lock(&self.engine.stagings);
        while holds(&stagings) && !self.engine.is_stopping() {
            stagings = self
                .engine
                .staged
                .wait(stagings)
                .unwrap_or_else(PoisonError::into_inner);
        }
    }
}

/// For bugs that tests seed.
#[cfg(any(test, feature = "testing"))]
impl Staging {
    /// Takes it for durable, whether it is or not.
    pub(crate) fn believe(&self) {
        if let Some(stage) = lock(&self.engine.stagings).open.get_mut(&self.id) {
            stage.pieces = 0;
        }
    }

    /// Stages into another slot.
    pub(crate) fn redirect(&self, slot: Slot) {
        if let Some(stage) = lock(&self.engine.stagings).open.get_mut(&self.id) {
            stage.slot = slot;
        }
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        if !self.is_handed_over {
            self.engine.abandon(self.id);
        }
    }
}

impl fmt::Debug for Staging {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Staging({})", self.id.0)
    }
}

impl Stagings {
    pub(crate) fn is_full(&self) -> bool {
        self.open.len() >= STAGINGS_MAX
    }

    /// Returns `true` if any snapshot has just overflowed, or one of `group` has done so recently.
    fn is_paused(&mut self, group: Option<GroupId>) -> bool {
        self.overflowed_groups
            .retain(|_, at| at.elapsed() < GROUP_STAGING_PAUSE);
        self.overflowed.is_some_and(|at| at.elapsed() < STAGING_PAUSE)
            || group.is_some_and(|group| self.overflowed_groups.contains_key(&group))
    }

    fn begin(&mut self, slot: Slot, replaced: Option<GroupId>) -> Option<StagingId> {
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
            has_overflowed: false,
            is_handed_over: false,
        };
        self.open.insert(id, stage);
        Some(id)
    }

    fn has_room(&self) -> bool {
        self.waiting_bytes < STAGED_BYTES_MAX
    }

    fn offer(&mut self, staging: StagingId, rows: Rows) -> Result<(), Rows> {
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

    fn is_durable(&self, staging: StagingId) -> bool {
        self.open[&staging].pieces == 0 && !self.open[&staging].has_overflowed
    }

    fn hand_over(&mut self, staging: StagingId) {
        let stage = self
            .open
            .get_mut(&staging)
            .expect("a staging is open while it is held");
        assert!(
            stage.pieces == 0 && !stage.has_overflowed,
            "a snapshot is durable before an install names it"
        );
        stage.is_handed_over = true;
    }

    /// For an install: nobody else will name it.
    fn take(&mut self, staging: StagingId) -> Slot {
        let stage = self.open.remove(&staging).filter(|stage| stage.is_handed_over);
        stage.expect("an install names a complete snapshot, once").slot
    }

    fn abandon(&mut self, staging: StagingId) -> Slot {
        let stage = self
            .open
            .remove(&staging)
            .expect("a staging is open while it is held");
        self.waiting.retain(|piece| piece.staging != staging);
        self.waiting_bytes = self.waiting.iter().map(|piece| bytes_of(&piece.rows)).sum();
        stage.slot
    }

    /// Adds `extents` to the sizes of the snapshots that `pieces` belong to. Returns the replaced group and the size of each.
    fn add_written(&mut self, pieces: &[StagedRows], extents: &[NewExtent]) -> Vec<(Option<GroupId>, u64)> {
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

    /// What the next transaction writes.
    fn take_waiting(&mut self) -> Vec<StagedRows> {
        self.waiting_bytes = 0;
        self.waiting.drain(..).collect()
    }

    fn ended(&mut self, pieces: &[StagedRows], has_overflowed: bool) {
        if has_overflowed {
            self.overflowed = Some(Instant::now());
        }
        for piece in pieces {
            if let Some(stage) = self.open.get_mut(&piece.staging) {
                stage.pieces -= 1;
                stage.has_overflowed |= has_overflowed;
                let group = stage.replaced.filter(|_| has_overflowed);
                self.overflowed_groups.extend(group.zip(self.overflowed));
            }
        }
    }
}

impl Engine {
    /// The slot of a complete snapshot.
    pub(crate) fn take_staged(&self, staging: StagingId) -> Slot {
        lock(&self.stagings).take(staging)
    }

    /// Writes and publishes the pieces that wait. Returns `false` if there are none.
    pub(crate) fn stage_once(&self) -> bool {
        let pieces = lock(&self.stagings).take_waiting();
        if pieces.is_empty() {
            return false;
        }
        self.staged.notify_all(); // there is room for more
        let stored = self.write_within_space(&pieces).and_then(|extents| {
            Ok(self
                .writer()
                .publish(|next| next.version.add(&self.runs, &extents), |_| {})?)
        });
        let has_overflowed = matches!(stored, Err(WriteError::NoSpace));
        if self.outcome("write a snapshot", stored).is_some() || has_overflowed {
            lock(&self.stagings).ended(&pieces, has_overflowed);
            self.staged.notify_all();
        }
        true
    }

    /// Writes pieces of snapshots, unless they take disk space that they must leave free.
    fn write_within_space(&self, pieces: &[StagedRows]) -> Result<Vec<NewExtent>, WriteError> {
        let sizes = lock(&self.stagings).add_written(pieces, &[]);
        let may_use_reserve = self.are_replacements(&sizes)?;
        let keep_free = match may_use_reserve {
            true => self.needed_for_merge(),
            false => self.needed_beside_snapshot(),
        };
        let extents = self.write_staged(pieces, keep_free)?;
        let sizes = lock(&self.stagings).add_written(pieces, &extents);
        let has_used_reserve = may_use_reserve && self.read_free_space() < self.needed_beside_snapshot();
        match has_used_reserve && !self.are_replacements(&sizes)? {
            true => Err(WriteError::NoSpace),
            false => Ok(extents),
        }
    }

    /// Returns `true` if each snapshot, given by its group and its size, is no larger than the stored state of that group.
    fn are_replacements(&self, snapshots: &[(Option<GroupId>, u64)]) -> Result<bool, Broken> {
        let version = Arc::clone(&self.runs.view()?.version);
        for (group, size) in snapshots {
            let places =
                group.and_then(|group| Some(Arc::clone(&lock(&self.index).groups.get(&group)?.places)));
            let mut stored = 0;
            for piece in places.iter().flat_map(|places| places.pieces()) {
                stored += version.bytes_in(&self.runs, &KeyRange::of(piece))?;
            }
            if stored == 0 || *size > stored.max(REPLACED_BYTES_MIN) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// What was staged goes; a transaction that is being written may still bring rows of it, deletion comes later.
    fn abandon(&self, staging: StagingId) {
        let slot = lock(&self.stagings).abandon(staging);
        let span = Span::whole();
        lock(&self.index).lifecycle.dead.push(Piece { span, slot });
        self.staged.notify_all();
        self.wake_upkeep();
    }
}

fn bytes_of(rows: &Rows) -> usize {
    rows.iter().map(|(key, value)| key.len() + value.len()).sum()
}
