//! Injects bugs into the store, to show that the checks of the crash proof can fail.
//!
//! Each bug breaks one guarantee. It is injected by a wrapper around the disk, or by changing the store's
//! in-memory state, so the production code needs no hooks for it.

use crate::disk::Disk;
use crate::format::header::Slot;
use crate::format::span::Piece;
use crate::limits::{LOG_AT, LOG_RING_AT};
use crate::log::file::read_header;
use crate::log::index::{GroupLog, LogIndex};
use crate::log::record::{HEADER_BYTES, OpId, RecordHeader, seal_record_header};
use crate::seeded::RunBug;
use crate::snapshot::incoming::Staging;
use crate::store::Store;
use multiraft::{GroupId, Index, LogBatch, ReplicaId};
use parking_lot::Mutex;
use std::fmt;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// A deliberate bug that breaks one guarantee of the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// Records are acknowledged before they are durable.
    AcknowledgesEarly,
    /// Syncs do nothing, so checkpoints are treated as durable before they are.
    SyncsNothing,
    /// Recovery accepts a record's payload without verifying its checksum.
    SkipsPayloadChecksum,
    /// Space in the log ring is released before the checkpoint that frees it is durable.
    ReleasesRoomEarly,
    /// The log's tail moves past live entries that were not copied to the cold table.
    LeavesEntriesBehind,
    /// A group's log is truncated beyond the last entry that the state file includes.
    TruncatesUnreflected,
    /// A checkpoint commits its data and its group rows in two separate transactions.
    HalvesCheckpoints,
    /// Log records omit the commit count of the state file, so an outdated state file is accepted with a
    /// newer log.
    TakesAnyState,
    /// Recovery syncs the state file but not the log, so it trusts log records that are only in the page
    /// cache.
    TrustsCachedLog,
    /// Recovery syncs neither file, so it trusts data that is only in the page cache.
    TrustsCaches,
    /// A start does not increase the incarnation on disk.
    KeepsIncarnation,
    /// The first log record after a start reuses the number of the last record before it.
    ReusesRecordNumbers,
    /// Terms and votes are acknowledged without being written to the log.
    ForgetsVotes,
    /// Commit indexes are acknowledged without being written to the log.
    ForgetsCommitMarks,
    /// A snapshot's install record is written before its staged rows are durable.
    InstallsUnstaged,
    /// A snapshot is staged into the slot of the state that it will replace, before its install record is
    /// written.
    StagesOverLiveState,
    /// A checkpoint omits the group rows of newly installed snapshots, although the tail moves past their
    /// install records.
    PassesInstalls,
    /// Group rows do not record the operation with which their log began.
    ForgetsBeginnings,
    /// A checkpoint omits tombstones, although the tail moves past their records.
    ForgetsTombstones,
    /// A checkpoint stores a parent's state after a split, but omits the row of a child whose creation is not
    /// durable yet.
    ForgetsNewborns,
    /// A checkpoint stores the row of a split's child, but the parent's row still claims the child's keys.
    ForgetsSplits,
    /// The record that creates a split's child does not carry the parent's commit index.
    ForgetsParentsMark,
    /// Rows that one group gives up are deleted, even if another group that shares the slot still uses them.
    FreesSharedSlots,
}

impl Bug {
    /// All variants of this enum.
    pub const ALL: [Bug; 23] = [
        Bug::AcknowledgesEarly,
        Bug::SyncsNothing,
        Bug::SkipsPayloadChecksum,
        Bug::ReleasesRoomEarly,
        Bug::LeavesEntriesBehind,
        Bug::TruncatesUnreflected,
        Bug::HalvesCheckpoints,
        Bug::TakesAnyState,
        Bug::TrustsCachedLog,
        Bug::TrustsCaches,
        Bug::KeepsIncarnation,
        Bug::ReusesRecordNumbers,
        Bug::ForgetsVotes,
        Bug::ForgetsCommitMarks,
        Bug::InstallsUnstaged,
        Bug::StagesOverLiveState,
        Bug::PassesInstalls,
        Bug::ForgetsBeginnings,
        Bug::ForgetsTombstones,
        Bug::ForgetsNewborns,
        Bug::ForgetsSplits,
        Bug::ForgetsParentsMark,
        Bug::FreesSharedSlots,
    ];

    /// Returns the checks that are meant to detect this bug. The failure message contains one of them.
    ///
    /// If the bug makes the log inconsistent, recovery rejects the store as damaged before anything can be
    /// compared with the model.
    pub fn found_by(self) -> &'static [&'static str] {
        match self {
            Bug::ForgetsVotes | Bug::ForgetsCommitMarks | Bug::ForgetsParentsMark => &["[logs]"],
            Bug::AcknowledgesEarly
            | Bug::TrustsCachedLog
            | Bug::ReusesRecordNumbers
            | Bug::PassesInstalls
            | Bug::ForgetsTombstones => &["[logs]", "the store is damaged"],
            Bug::ForgetsBeginnings | Bug::ForgetsNewborns => &["[logs]", "[state]"],
            Bug::HalvesCheckpoints
            | Bug::InstallsUnstaged
            | Bug::StagesOverLiveState
            | Bug::ForgetsSplits
            | Bug::FreesSharedSlots => &["[state]"],
            Bug::TakesAnyState => &["[pair]"],
            Bug::KeepsIncarnation => &["[incarnation]", "it is from an earlier start"],
            Bug::SyncsNothing
            | Bug::SkipsPayloadChecksum
            | Bug::ReleasesRoomEarly
            | Bug::LeavesEntriesBehind
            | Bug::TruncatesUnreflected
            | Bug::TrustsCaches => &["the store is damaged"],
        }
    }

    /// Returns the bug with this name, as it is printed.
    ///
    /// # Errors
    ///
    /// Fails with a list of all names if no bug has this one.
    pub fn parse(name: &str) -> Result<Bug, String> {
        let found = Bug::ALL.into_iter().find(|bug| bug.to_string() == name);
        found.ok_or_else(|| {
            let names = Bug::ALL.map(|bug| bug.to_string()).join(", ");
            format!("no such bug; there are {names}")
        })
    }
}

impl fmt::Display for Bug {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// A deliberate bug of either kind: a [`Bug`] or a [`RunBug`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum AnyBug {
    /// A bug in the log, in checkpoints or in the lifecycle of groups.
    Store(Bug),
    /// A bug in memtables, flushes, merges, sweeps, pins or the conversion.
    Runs(RunBug),
}

impl AnyBug {
    /// Returns all seeded bugs that the crash proof is meant to find.
    pub fn all() -> impl Iterator<Item = AnyBug> {
        let runs = [
            RunBug::PublishesUnwritten,
            RunBug::DropsTombstones,
            RunBug::DeletesPinned,
            RunBug::PunchesLivePages,
            RunBug::ConversionSkipsRows,
            RunBug::PinSkipsFrozen,
            RunBug::LosesParallelMerges,
            RunBug::KeyOrderSkipsTombstones,
            RunBug::SyncsBeforeHeldWrites,
            RunBug::CountsLazyCommits,
            RunBug::InstallsUnsynced,
            RunBug::LazyCheckpointFreesRing,
            RunBug::PunchesReusedPages,
            RunBug::ConversionRevivesRows,
            RunBug::ConversionDeletesFirst,
            RunBug::DeleteUncoversOlderRow,
        ];
        Bug::ALL
            .map(AnyBug::Store)
            .into_iter()
            .chain(runs.map(AnyBug::Runs))
    }

    /// Returns the checks that are meant to find the bug. The message of the failure contains one of them.
    pub fn found_by(self) -> &'static [&'static str] {
        match self {
            AnyBug::Store(bug) => bug.found_by(),
            AnyBug::Runs(RunBug::PublishesUnwritten) => &["missing"],
            AnyBug::Runs(
                RunBug::DropsTombstones
                | RunBug::ConversionSkipsRows
                | RunBug::ConversionRevivesRows
                | RunBug::ConversionDeletesFirst
                | RunBug::LosesParallelMerges
                | RunBug::ReleaseDropsWrites
                | RunBug::ForkSkipsFrozen
                | RunBug::JoinKeepsGaps
                | RunBug::FreezeDropsDeferredRows
                | RunBug::LoadEndsAtFirstRow
                | RunBug::LoadedRowOutlivesVersion
                | RunBug::DeleteKeepsHotRow
                | RunBug::AdoptionKeepsHotRows
                | RunBug::HotRowOutlivesEpoch
                | RunBug::DeleteUncoversOlderRow
                | RunBug::KeyOrderSkipsTombstones,
            ) => &["[state]"],
            AnyBug::Runs(RunBug::DeletesPinned) => &["[snapshot]"],
            AnyBug::Runs(RunBug::PunchesLivePages) => &["[integrity]"],
            AnyBug::Runs(RunBug::PinSkipsFrozen) => &["[pin]"],
            AnyBug::Runs(RunBug::SyncsBeforeHeldWrites) => &["[integrity]", "the store is damaged"],
            AnyBug::Runs(RunBug::CountsLazyCommits) => &["the state file is older than the log"],
            AnyBug::Runs(RunBug::InstallsUnsynced) => &["[state]"],
            AnyBug::Runs(RunBug::LazyCheckpointFreesRing) => &["[logs]", "the store is damaged"],
            AnyBug::Runs(RunBug::LazyCheckpointSettlesSplits) => &["[state]", "[logs]"],
            AnyBug::Runs(RunBug::PunchesReusedPages) => &["[integrity]", "Invalid page type byte 0"],
            AnyBug::Runs(RunBug::SkipsInstallAtBeginning) => &["[logs]"],
            AnyBug::Runs(RunBug::SkipsLiveLeaves) => &["the checksum of a large value"],
            AnyBug::Runs(RunBug::TrustsAddresses) => &["not at its address"],
        }
    }

    /// Returns the bug with this name, as it is printed.
    ///
    /// # Errors
    ///
    /// Fails with a list of all names if no bug has this one.
    pub fn parse(name: &str) -> Result<AnyBug, String> {
        AnyBug::all().find(|bug| bug.to_string() == name).ok_or_else(|| {
            let names: Vec<String> = AnyBug::all().map(|bug| bug.to_string()).collect();
            format!("no such bug; there are {}", names.join(", "))
        })
    }
}

impl fmt::Display for AnyBug {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            AnyBug::Store(bug) => write!(f, "{bug}"),
            AnyBug::Runs(bug) => write!(f, "{bug:?}"),
        }
    }
}

/// Injects a bug into one run of a node.
#[derive(Clone, Debug)]
pub(super) struct Sabotage {
    bug: Option<Bug>,
    is_open: Arc<AtomicBool>,
    /// The tombstones and unused key spans that the injected bug takes out of the log index while a
    /// checkpoint is written.
    aside: Arc<Mutex<Aside>>,
}

#[derive(Debug, Default)]
struct Aside {
    tombstones: Vec<(GroupId, ReplicaId)>,
    dying: Vec<Piece>,
}

impl Sabotage {
    pub(super) fn new(bug: Option<Bug>) -> Sabotage {
        Sabotage {
            bug,
            is_open: Arc::default(),
            aside: Arc::default(),
        }
    }

    /// Returns the disk that the node should use. If a bug is set, that is a faulty wrapper around `disk`.
    pub(super) fn disk(&self, disk: Arc<dyn Disk>) -> Arc<dyn Disk> {
        match self.bug {
            None => disk,
            Some(bug) => Arc::new(BrokenDisk {
                bug,
                is_new: disk.bytes().is_ok_and(|bytes| bytes == 0),
                is_open: Arc::clone(&self.is_open),
                disk,
            }),
        }
    }

    /// Injects the bugs that take effect once the store is open.
    pub(super) fn opened(&self, store: &Store) {
        self.is_open.store(true, Ordering::Relaxed);
        if self.bug == Some(Bug::ReusesRecordNumbers) {
            let mut index = store.engine.log.index.lock();
            index.durable.sequence = (index.durable.sequence - 1).max(1);
        }
    }

    /// Returns `batch` without the votes or commit indexes that the injected bug is meant to lose.
    pub(super) fn batch(&self, mut batch: LogBatch) -> LogBatch {
        for write in &mut batch.writes {
            match self.bug {
                Some(Bug::ForgetsVotes) => write.hard_state = None,
                Some(Bug::ForgetsCommitMarks) => write.commit = Index(0),
                _ => {}
            }
        }
        for split in batch.births.iter_mut().filter_map(|birth| birth.split.as_mut()) {
            if self.bug == Some(Bug::ForgetsParentsMark) {
                split.at = Index(0);
            }
        }
        batch
    }

    /// Injects the bug that takes effect when a snapshot begins to arrive.
    pub(super) fn begins_to_stage(&self, store: &Store, staging: &Staging, group: GroupId) {
        if self.bug == Some(Bug::StagesOverLiveState)
            && let Some(log) = store.engine.log.index.lock().groups.get(&group)
            && let Some(piece) = log.places.pieces().first()
        {
            staging.redirect(piece.slot);
        }
    }

    /// Returns `true` if the bug installs snapshots whose rows are not durable yet.
    pub(super) fn takes_unstaged(&self) -> bool {
        self.bug == Some(Bug::InstallsUnstaged)
    }

    /// Returns `true` if the bug omits a group's row from the checkpoint. `is_new` means that the group has
    /// just installed a snapshot.
    pub(super) fn passes_over(&self, is_new: bool) -> bool {
        is_new && self.bug == Some(Bug::PassesInstalls)
    }

    /// Injects the bug that takes effect after every worker has had its turn.
    pub(super) fn turn(&self, store: &Store) {
        let engine = &store.engine;
        if self.bug == Some(Bug::ReleasesRoomEarly) && engine.frozen().len() == engine.options.workers {
            let captured = engine.log.index.lock().captured;
            engine.log.ring.lock().release(captured);
        }
    }

    /// Injects the bugs that take effect just before a checkpoint is written. `installed` lists the groups
    /// that have had no row since their snapshot install.
    pub(super) fn before_checkpoint(&self, store: &Store, installed: &[GroupId]) {
        let engine = &store.engine;
        let frozen = engine.frozen();
        if frozen.len() < engine.options.workers {
            return;
        }
        if self.bug == Some(Bug::HalvesCheckpoints) {
            // Ignore errors. If the power was cut, the next operation fails too.
            if let Ok(extents) = engine.flush(&frozen) {
                let _ = engine.writer().publish(redb::Durability::Immediate, |next| {
                    next.version.add(&extents);
                    Ok(())
                });
            }
        }
        drop(frozen);
        self.inject_bug(store, installed);
    }

    fn inject_bug(&self, store: &Store, installed: &[GroupId]) {
        let engine = &store.engine;
        match self.bug {
            Some(Bug::LeavesEntriesBehind) => leave_entries_behind(store),
            Some(Bug::TruncatesUnreflected) => {
                for log in engine.log.index.lock().groups.unordered_mut() {
                    log.checkpointed = log.commit;
                    log.truncate(log.commit);
                }
            }
            Some(Bug::PassesInstalls) => {
                let groups = &mut engine.log.index.lock().groups;
                for group in installed {
                    groups
                        .get_mut(group)
                        .into_iter()
                        .for_each(|log| log.is_dirty = false);
                }
            }
            Some(Bug::ForgetsBeginnings) => {
                let logs = &mut engine.log.index.lock().groups;
                logs.unordered_mut().for_each(|log| log.began = OpId::default());
            }
            Some(Bug::ForgetsTombstones) => self.hide_tombstones(store),
            Some(Bug::ForgetsNewborns) => forget_moved(store, |index, group| {
                !index.groups.get(&group).is_some_and(GroupLog::is_initialised)
            }),
            Some(Bug::ForgetsSplits) => forget_moved(store, |index, group| {
                index.groups.get(&group).is_some_and(GroupLog::is_initialised)
            }),
            Some(Bug::FreesSharedSlots) => self.aside.lock().dying = given_up(store),
            _ => {}
        }
    }

    fn hide_tombstones(&self, store: &Store) {
        let lives = &mut store.engine.log.index.lock().lifecycle;
        let aside = &mut self.aside.lock().tombstones;
        for group in &lives.unwritten {
            let lowest = lives.tombstones.insert(*group, ReplicaId(0));
            aside.extend(lowest.map(|lowest| (*group, lowest)));
        }
    }

    /// Puts back the tombstones that the injected bug hid during an attempt at a checkpoint. If the
    /// checkpoint was written, also marks the key spans that the bug held back for deletion.
    pub(super) fn after_checkpoint(&self, store: &Store, is_written: bool) {
        let lives = &mut store.engine.log.index.lock().lifecycle;
        let Aside { tombstones, dying } = std::mem::take(&mut *self.aside.lock());
        lives.tombstones.extend(tombstones);
        if is_written {
            lives.dead.extend(dying);
        }
    }
}

/// Returns all key spans, each with its slot, that some group gives up with the next checkpoint. This
/// includes the spans that another group still uses.
fn given_up(store: &Store) -> Vec<Piece> {
    let index = store.engine.log.index.lock();
    let mut given_up = index.lifecycle.dying.clone();
    for frozen in store.engine.frozen() {
        let split = frozen
            .table
            .moved
            .keys()
            .filter_map(|group| index.groups.get(group));
        given_up.extend(split.flat_map(|log| log.places.pieces().iter().cloned()));
    }
    given_up
}

/// Removes the new key locations of the selected groups from the frozen memtables, so that the checkpoint
/// does not store them.
fn forget_moved(store: &Store, is_forgotten: impl Fn(&LogIndex, GroupId) -> bool) {
    let engine = &store.engine;
    for worker in 0..engine.options.workers {
        let index = engine.log.index.lock();
        let mut memory = engine.memory(worker);
        let frozen = memory.frozen.as_mut().map(Arc::make_mut);
        if let Some(frozen) = frozen {
            frozen
                .table
                .moved
                .retain(|group, _| !is_forgotten(&index, *group));
        }
    }
}

fn leave_entries_behind(store: &Store) {
    let mut index = store.engine.log.index.lock();
    let captured = index.captured;
    for log in index.groups.unordered_mut() {
        let Some(range) = log.before(captured) else {
            continue;
        };
        for index in (range.start().0..=range.end().0).map(Index) {
            let placed = log.placed(index).expect("live");
            log.spilled(index, placed);
        }
    }
}

/// A disk wrapper that injects a bug into the node's reads, writes and syncs.
#[derive(Debug)]
struct BrokenDisk {
    disk: Arc<dyn Disk>,
    bug: Bug,
    is_new: bool,
    is_open: Arc<AtomicBool>,
}

impl BrokenDisk {
    /// Rewrites the checksums in the header of the record at `offset`, so that they match whatever payload is
    /// on disk.
    fn rewrite_checksums(&self, offset: u64, header: &mut [u8]) -> io::Result<()> {
        let Some(salt) = self.salt() else {
            return Ok(());
        };
        if let Some(found) = RecordHeader::decode(header, salt) {
            let mut payload = vec![0; found.payload_bytes as usize];
            self.disk.read_at(offset + HEADER_BYTES as u64, &mut payload)?;
            header[28..32].copy_from_slice(&salted(salt, &payload).to_le_bytes());
            let checksum = salted(salt, &header[8..]);
            header[4..8].copy_from_slice(&checksum.to_le_bytes());
        }
        Ok(())
    }

    fn salt(&self) -> Option<u64> {
        let (header, _) = read_header(&*self.disk, LOG_AT).ok()??;
        Some(header.salt)
    }

    /// Returns a log header or a record as the bug changes it before it is written.
    fn altered(&self, data: &[u8]) -> Vec<u8> {
        let mut data = data.to_vec();
        if self.bug == Bug::KeepsIncarnation
            && let Slot::Valid(mut header) = Slot::decode(&data)
        {
            header.incarnation = header.incarnation.min(1);
            return header.encode();
        }
        if self.bug == Bug::TakesAnyState
            && let Some(salt) = self
                .salt()
                .filter(|salt| RecordHeader::decode(&data, *salt).is_some())
        {
            data[32..40].fill(0);
            seal_record_header(&mut data, salt);
        }
        data
    }
}

/// Returns the salted CRC-32 that log records use. See `DESIGN.md`.
fn salted(salt: u64, bytes: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&salt.to_le_bytes());
    hasher.update(bytes);
    hasher.finalize()
}

impl Disk for BrokenDisk {
    fn bytes(&self) -> io::Result<u64> {
        self.disk.bytes()
    }

    fn read_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.disk.read_at(offset, out)?;
        let is_header = offset >= LOG_RING_AT && out.len() == HEADER_BYTES;
        match self.bug {
            Bug::SkipsPayloadChecksum if is_header => self.rewrite_checksums(offset, out),
            _ => Ok(()),
        }
    }

    fn write_at(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.disk.write_at(offset, data)
    }

    fn write_durable(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        match self.bug {
            Bug::AcknowledgesEarly if offset >= LOG_RING_AT => self.disk.write_at(offset, data),
            _ => self.disk.write_durable(offset, &self.altered(data)),
        }
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.disk.set_len(len)
    }

    fn clear(&self, range: Range<u64>) -> io::Result<()> {
        self.disk.clear(range)
    }

    fn punch(&self, range: Range<u64>) -> io::Result<()> {
        self.disk.punch(range)
    }

    fn sync(&self) -> io::Result<()> {
        self.sync_range(0..u64::MAX)
    }

    fn sync_range(&self, range: Range<u64>) -> io::Result<()> {
        let recovers = !self.is_new && !self.is_open.load(Ordering::Relaxed);
        match self.bug {
            Bug::SyncsNothing => Ok(()),
            Bug::TrustsCaches if recovers => Ok(()),
            Bug::TrustsCachedLog if recovers => self.disk.sync_range(0..LOG_AT),
            _ => self.disk.sync_range(range),
        }
    }

    fn write_out(&self) -> io::Result<()> {
        self.disk.write_out()
    }

    fn forget(&self, range: Range<u64>) {
        self.disk.forget(range);
    }
}
