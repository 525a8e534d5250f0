//! Rebuilds the in-memory state of a store from its last checkpoint and its log.
//!
//! Recovery loads the group rows, the cold entries and the tombstones from the state file. It then replays
//! every log record from the tail onward. The first record that does not verify is normally a write that a
//! crash tore, and the log ends there. If there is evidence that the record was acknowledged, the store is
//! damaged and recovery fails. See section 5 of `DESIGN.md`.
//!
//! A running node holds few entries in memory, whereas its log can have gigabytes. A start must hold the
//! entries that it applies again. Only lagging peers need the older ones, so the start holds the newest of those
//! in the memory that is left, and truncates the rest.

use super::pair::{Pair, identity_row, write_tables};
use crate::database::order::each_row;
use crate::database::reading::ReadHolds;
use crate::database::tables::{COLD, GROUPS, StorageFailure, TOMBSTONES, open_error, split_cold_key, unseal};
use crate::disk::{Disk, Disks};
use crate::engine::{Engine, Parts};
use crate::error::{OpenError, io_error};
use crate::format::codec::{Malformed, Reader, read_entry};
use crate::format::header::{Header, IdentityRow, Position, has_runs};
use crate::format::span::Piece;
use crate::limits::{BLOCK_BYTES, CUT_SHARE, LOOKAHEAD_BYTES};
use crate::log::file::LogFile;
use crate::log::index::groups::GroupLogs;
use crate::log::index::lifecycle::{Lifecycle, is_known, is_progress};
use crate::log::index::{EntryLocation, GroupLog, LogIndex, Row};
use crate::log::record::{
    BirthEvent, Event, HEADER_BYTES, InstallEvent, Op, OpId, ParsedWrite, RecordHeader, parse,
};
use crate::log::ring::Ring;
use crate::options::{Identity, Options};
use crate::runs::Runs;
use crate::seeded::{self, RunBug};
use crate::state::assignment::worker_of;
use crate::state::memtable::WorkerMemtables;
use crate::state::merge_work::MergeWork;
use multiraft::{
    Entry, GroupId, Index, Install, Payload, ReplicaId, Restored, RestoredGroup, Split, Tombstone,
};
use redb::ReadTransaction;
use std::cmp::Ordering;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// The recovered state of a store, before the start is recorded on disk.
pub(crate) struct Recovery {
    memories: Vec<WorkerMemtables>,
    runs: Runs,
    read_holds: ReadHolds,
    merge_work: MergeWork,
    pair: Pair,
    index: LogIndex,
    ring: Ring,
    groups: Vec<RestoredGroup>,
}

impl Recovery {
    /// Opens both files, loads the last checkpoint and replays the log.
    pub(crate) fn find(disks: &Disks, identity: Identity, options: &Options) -> Result<Recovery, OpenError> {
        let mut pair = Pair::open(disks, identity, options)?;
        let header = pair.log.header();
        let read_holds = ReadHolds::default();
        let transaction = read_holds.begin_read(&pair.database).map_err(open_error)?;
        let has_runs = has_runs(&identity_row(&pair.database).map_err(open_error)?);
        let runs = Runs::load(&pair.state, transaction, has_runs, options.cache_bytes).map_err(open_error)?;
        let entry_bytes_max = options.restored_bytes_max(header.is_closed, runs.shape().bytes);
        let mut scan = Scan::new(&pair.log, &header, &pair.remembered, entry_bytes_max)?;
        let reading = read_holds.begin_read(&pair.database).map_err(open_error)?;
        scan.load(&reading)?;
        drop(reading);
        scan.run()?;
        let memories = open_memories(&runs, &scan.groups, options.workers)?;
        let rows = std::mem::take(&mut scan.rows);
        let (mut index, ring, groups) = scan.finish()?;
        let merge_work = MergeWork::at_start(&mut index, &rows, header.incarnation + 1);
        if pair.remembered.is_format_1() {
            // Upgrade the identity row, so that the version that wrote format 1 rejects the file. That
            // version would otherwise assume that the store has no log.
            pair.remembered.commits = 1;
            write_tables(&pair.database, &pair.remembered)?;
        }
        Ok(Recovery {
            memories,
            runs,
            read_holds,
            merge_work,
            pair,
            index,
            ring,
            groups,
        })
    }

    /// Returns `true` if the last shutdown was clean.
    pub(crate) fn was_closed(&self) -> bool {
        self.pair.log.header().is_closed
    }

    /// Returns `true` if the log should be resized now: `options` asks for a different ring size, and the
    /// live records fill at most half of that size.
    pub(crate) fn wants_ring_of(&self, options: &Options) -> bool {
        options.ring_bytes != self.ring.capacity() && self.ring.used() <= options.ring_bytes / 2
    }

    /// Returns the options with which `move_log` sizes the new log. They are the requested ones, with a
    /// larger ring if the live records need it.
    pub(crate) fn next_sizes(&self, options: &Options) -> Options {
        let least = self.ring.capacity().min(2 * self.ring.used());
        if least <= options.ring_bytes {
            options.clone()
        } else {
            options.clone().with_ring(least)
        }
    }

    /// Copies the records from the tail onward into a new log on `to`, and closes both files.
    pub(crate) fn move_log(self, to: Arc<dyn Disk>, options: &Options) -> Result<(), OpenError> {
        let new = Header::first(&self.pair.remembered, &self.next_sizes(options));
        let header = Header {
            segment_bytes: new.segment_bytes,
            segments: new.segments,
            first: new.first,
            ..self.pair.log.header()
        };
        let guard = Arc::clone(&self.pair.guard);
        LogFile::create(guard.over(to), header, Some((&self.pair.log, self.ring.live())))?;
        drop(self);
        let closed = guard.check();
        closed.map_err(|source| io_error("close the state file", source))
    }

    /// Prepares the ring for writing, makes the new incarnation durable, and constructs the engine. The
    /// incarnation must be durable before the node sends any message.
    pub(crate) fn begin(mut self, mut options: Options) -> Result<(Engine, Vec<RestoredGroup>), OpenError> {
        let log = &self.pair.log;
        log.allocate();
        if self.ring.ready() == 0 {
            let filled = log.fill_segment(&|| false);
            filled.map_err(|source| io_error("fill the log's first segment", source))?;
            self.ring.grow(log.header().ready_bytes());
        }
        // This update also fails if redb ignored the error of an earlier write.
        log.update(|header| {
            header.incarnation += 1;
            header.is_closed = false;
        })
        .map_err(|source| io_error("record this start in the log's header", source))?;
        let header = log.header();
        self.pair.remember_start(header.incarnation)?;
        // Request checkpoints if the log is long. Restarts alone never move the tail, and the ring cannot
        // shrink until it has moved.
        let is_long = self.ring.used() >= options.ring_bytes.min(self.ring.capacity()) / CUT_SHARE;
        options.ring_bytes = self.ring.capacity();
        options.segment_bytes = header.segment_bytes;
        let engine = Engine::new(Parts {
            guard: self.pair.guard,
            log: self.pair.log,
            state: self.pair.state,
            database: self.pair.database,
            remembered: self.pair.remembered,
            options,
            index: self.index,
            ring: self.ring,
            memories: self.memories,
            runs: self.runs,
            read_holds: self.read_holds,
            merge_work: self.merge_work,
        });
        if is_long {
            engine.shorten_log();
        }
        Ok((engine, self.groups))
    }
}

fn older_state(record: u64) -> OpenError {
    OpenError::Corrupt(format!(
        "the state file is older than the log: log record {record} depends on a commit that the state file \
         lacks"
    ))
}

fn older_log(missing: u64, reflected: u64) -> OpenError {
    OpenError::Corrupt(format!(
        "log record {missing} is unreadable, or the log is older than the state file: the last checkpoint \
         includes all records before {reflected}"
    ))
}

fn open_memories(
    runs: &Runs,
    groups: &BTreeMap<GroupId, FoundGroup>,
    workers: usize,
) -> Result<Vec<WorkerMemtables>, OpenError> {
    let view = runs.view().map_err(open_error)?;
    let mut memories: Vec<WorkerMemtables> = (0..workers).map(|_| WorkerMemtables::default()).collect();
    memories
        .iter_mut()
        .for_each(|memory| memory.version = Some(Arc::clone(&view.version)));
    for (group, found) in groups {
        let places = Arc::clone(&found.log.places);
        memories[worker_of(oldest_ancestor(groups, *group), workers)]
            .places
            .insert(*group, places);
    }
    Ok(memories)
}

/// Returns the oldest ancestor, through splits, that must be replayed before `group`. Returns `group` itself
/// if there is none.
fn oldest_ancestor(groups: &BTreeMap<GroupId, FoundGroup>, group: GroupId) -> GroupId {
    let mut elder = group;
    while let Some(split) = groups.get(&elder).and_then(|found| found.log.parent) {
        elder = split.parent;
    }
    elder
}

/// A group whose log is being rebuilt during recovery.
struct FoundGroup {
    log: GroupLog,
    /// The last entries of `log`, without gaps. The checkpoint reflects all entries that are missing before them.
    entries: VecDeque<Entry>,
}

/// The memory that the entries of the replay take.
struct EntryMemory {
    /// The checkpointed entries, which may be dropped. Each element has the group, the last index and the memory
    /// of a sequence of entries, and the oldest comes first.
    droppable: VecDeque<(GroupId, Index, u64)>,
    /// The memory of all entries that were read and not dropped.
    bytes: u64,
    bytes_max: u64,
}

/// Returns the memory that a restored `entry` takes, in bytes.
fn memory_of(entry: &Entry) -> u64 {
    (size_of::<Entry>() + entry.cost()) as u64
}

/// The state of the replay of the log ring.
struct Scan<'a> {
    file: &'a LogFile,
    header: &'a Header,
    ring: Ring,
    tail: Position,
    /// The first record that the last checkpoint does not include. See `IdentityRow::reflected`.
    reflected: u64,
    /// The number of commits of the state file. See `IdentityRow::commits`.
    commits: u64,
    /// The end of the log at the last clean shutdown. See `IdentityRow::stopped_at`.
    stopped_at: u64,
    /// The expected position of the next record.
    at: Position,
    incarnation: u64,
    groups: BTreeMap<GroupId, FoundGroup>,
    memory: EntryMemory,
    lifecycle: Lifecycle,
    /// The key ranges and slots that the group rows in the state file refer to.
    rows: Vec<Piece>,
}

/// A verified record that was read from the ring.
struct FoundRecord {
    offset: u64,
    header: RecordHeader,
    payload: Vec<u8>,
}

impl<'a> Scan<'a> {
    fn new(
        file: &'a LogFile,
        header: &'a Header,
        remembered: &IdentityRow,
        entry_bytes_max: u64,
    ) -> Result<Scan<'a>, OpenError> {
        let tail = match remembered.tail.sequence.cmp(&header.first.sequence) {
            Ordering::Less => return Err(older_state(header.first.sequence)),
            // Take the position from the log's header, not from the identity row. Resizing or converting the
            // log moves its first record, and only the header has the new offset.
            Ordering::Equal => header.first,
            Ordering::Greater => remembered.tail,
        };
        if tail.offset > header.ready_bytes() {
            return Err(older_log(tail.sequence, remembered.reflected));
        }
        Ok(Scan {
            file,
            header,
            ring: Ring::new(header.ring_bytes(), header.ready_bytes(), tail.offset),
            tail,
            reflected: remembered.reflected,
            commits: remembered.commits,
            stopped_at: remembered.stopped_at,
            at: tail,
            incarnation: 0,
            groups: BTreeMap::new(),
            memory: EntryMemory {
                droppable: VecDeque::new(),
                bytes: 0,
                bytes_max: entry_bytes_max,
            },
            lifecycle: Lifecycle::default(),
            rows: Vec::new(),
        })
    }

    /// Loads the group rows, the cold entries and the tombstones from the state file.
    fn load(&mut self, transaction: &ReadTransaction) -> Result<(), OpenError> {
        self.load_rows(transaction)
            .and_then(|()| self.load_cold(transaction))
            .and_then(|()| self.load_tombstones(transaction))
            .map_err(open_error)
    }

    fn load_tombstones(&mut self, transaction: &ReadTransaction) -> Result<(), StorageFailure> {
        each_row(&transaction.open_table(TOMBSTONES)?, |key, row| {
            let lowest = ReplicaId(Reader::new(unseal(key, row)?).varint()?);
            let group = GroupId(u64::from_be_bytes(*key));
            self.apply_tombstone(Tombstone { group, lowest });
            Ok(())
        })?;
        self.lifecycle.unwritten.clear();
        Ok(())
    }

    fn load_rows(&mut self, transaction: &ReadTransaction) -> Result<(), StorageFailure> {
        each_row(&transaction.open_table(GROUPS)?, |key, row| {
            let log = Row::decode(unseal(key, row)?)?.into_log();
            self.rows.extend_from_slice(log.places.pieces());
            let found = FoundGroup {
                log,
                entries: VecDeque::new(),
            };
            self.groups.insert(GroupId(u64::from_be_bytes(*key)), found);
            Ok(())
        })
    }

    fn load_cold(&mut self, transaction: &ReadTransaction) -> Result<(), StorageFailure> {
        each_row(&transaction.open_table(COLD)?, |key, row| {
            let (group, index) = split_cold_key(key);
            let entry = read_entry(group, index, unseal(key, row)?)?;
            let found = self
                .groups
                .get_mut(&group)
                .ok_or(Malformed("the cold table has an entry of an unknown group"))?;
            let bytes = memory_of(&entry);
            found.push(entry, EntryLocation::COLD)?;
            let first = found.log.cold.map_or(index, |(first, _)| first);
            found.log.cold = Some((first, index));
            if index <= found.log.checkpointed {
                self.memory.droppable.push_back((group, index, bytes));
            }
            self.count_memory(bytes);
            Ok(())
        })?;
        // The stored rows already cover the cold entries.
        for found in self.groups.values_mut() {
            found.log.is_dirty = false;
        }
        Ok(())
    }

    /// Adds `bytes` to the memory of the entries, and drops the oldest checkpointed entries while it is too large.
    fn count_memory(&mut self, bytes: u64) {
        let memory = &mut self.memory;
        memory.bytes += bytes;
        while memory.bytes > memory.bytes_max
            && let Some((group, last, bytes)) = memory.droppable.pop_front()
        {
            memory.bytes -= bytes;
            if let Some(found) = self.groups.get_mut(&group) {
                found.drop_through(last);
            }
        }
    }

    /// Replays every record from the tail onward.
    fn run(&mut self) -> Result<(), OpenError> {
        while let Some(record) = self.next_record()? {
            if record.header.commits > self.commits {
                return Err(older_state(record.header.sequence));
            }
            self.ring.replay(record.offset, record.header.record_bytes());
            self.incarnation = record.header.incarnation;
            let at = Position {
                offset: record.offset,
                sequence: record.header.sequence,
            };
            self.replay(&record.payload, at).map_err(|malformed| {
                OpenError::Corrupt(format!("log record {}: {}", at.sequence, malformed.0))
            })?;
            self.at = Position {
                offset: self.ring.head(),
                sequence: at.sequence + 1,
            };
        }
        self.check_torn_tail()
    }

    /// Reads the next record, which is either directly after the previous one or at the start of the ring.
    /// Returns `None` if neither place has a valid record with the expected number.
    fn next_record(&self) -> Result<Option<FoundRecord>, OpenError> {
        for offset in [self.at.offset, 0] {
            let found = self
                .read_record(offset)
                .map_err(|source| io_error("read the log", source))?;
            if found.is_some() {
                return Ok(found);
            }
        }
        Ok(None)
    }

    fn read_record(&self, offset: u64) -> std::io::Result<Option<FoundRecord>> {
        let Some(header) = self.read_header(offset)? else {
            return Ok(None);
        };
        let is_next = header.sequence == self.at.sequence
            && (self.incarnation..=self.header.incarnation).contains(&header.incarnation)
            && offset + header.record_bytes() <= self.ring.ready();
        if !is_next {
            return Ok(None);
        }
        let mut payload = vec![0; header.payload_bytes as usize];
        self.file.read_ring(offset + HEADER_BYTES as u64, &mut payload)?;
        let is_whole = header.matches(&payload, self.header.salt);
        Ok(is_whole.then_some(FoundRecord {
            offset,
            header,
            payload,
        }))
    }

    fn read_header(&self, offset: u64) -> std::io::Result<Option<RecordHeader>> {
        if offset + BLOCK_BYTES > self.ring.ready() {
            return Ok(None);
        }
        let mut block = [0; HEADER_BYTES];
        self.file.read_ring(offset, &mut block)?;
        Ok(RecordHeader::decode(&block, self.header.salt))
    }

    /// Checks that the first invalid record can be a torn write, not the loss of acknowledged data.
    ///
    /// Only one write is in flight at a time, so no record with a higher number can follow a torn one. The
    /// record was acknowledged if such a record exists, if a checkpoint includes it, or if the log was longer
    /// at the last clean shutdown.
    fn check_torn_tail(&self) -> Result<(), OpenError> {
        let mut follower = None;
        for start in [self.at.offset, 0] {
            let end = self.ring.ready().min(start + LOOKAHEAD_BYTES);
            let mut offset = start;
            while offset < end {
                let header = self
                    .read_header(offset)
                    .map_err(|source| io_error("read the log", source))?;
                if let Some(newer) = header.filter(|header| header.sequence > self.at.sequence) {
                    if newer.commits > self.commits {
                        return Err(older_state(newer.sequence));
                    }
                    follower.get_or_insert(newer.sequence);
                }
                offset += BLOCK_BYTES;
            }
        }
        if let Some(follower) = follower {
            let missing = self.at.sequence;
            let what = format!("log record {missing} is unreadable, but record {follower} follows it");
            return Err(OpenError::Corrupt(what));
        }
        if self.at.sequence < self.reflected {
            return Err(older_log(self.at.sequence, self.reflected));
        }
        if self.at.sequence < self.stopped_at {
            return Err(OpenError::Corrupt(format!(
                "log record {} is unreadable, or the log is older than the state file: the log ended at \
                 record {} when the node stopped",
                self.at.sequence,
                self.stopped_at - 1
            )));
        }
        Ok(())
    }

    fn replay(&mut self, payload: &[u8], at: Position) -> Result<(), Malformed> {
        for (number, op) in parse(payload)?.into_iter().enumerate() {
            let id = OpId {
                sequence: at.sequence,
                number: u32::try_from(number).map_err(|_| Malformed("too many operations"))?,
            };
            match op {
                Op::Event(Event::Born(born)) => self.replay_birth(&born, id)?,
                Op::Event(Event::Installed(installed)) => self.replay_install(&installed, id)?,
                Op::Event(Event::Removed(tombstone)) => self.apply_tombstone(tombstone),
                Op::Write(write) => self.replay_write(&write, at, id)?,
            }
        }
        Ok(())
    }

    /// Replays the creation of a replica. The replica is not created if a tombstone forbids it, if it already
    /// has a group row, or if a later replica has replaced it (L5).
    fn replay_birth(&mut self, born: &BirthEvent, id: OpId) -> Result<(), Malformed> {
        let birth = &born.birth;
        if self.lifecycle.is_forbidden(birth.group, birth.replica) {
            return Ok(());
        }
        if let Some(known) = self.groups.get_mut(&birth.group)
            && is_known(&known.log, birth)
        {
            if let Some(split) = birth.split.filter(|_| known.log.replica == birth.replica) {
                known.log.keep_promises(split.hard_state);
            }
            return Ok(());
        }
        if let Some(split) = birth.split {
            self.mark_parent(split)?;
        }
        let mut log = GroupLog::born(born, id);
        if let Some(before) = self.groups.remove(&birth.group) {
            log.succeed(&before.log);
            self.lifecycle.discard(birth.group, &before.log);
        }
        let entries = VecDeque::new();
        self.groups.insert(birth.group, FoundGroup { log, entries });
        Ok(())
    }

    /// Raises the parent's commit index to the split entry, so that the parent is replayed past the split.
    /// That replay produces the child's state.
    fn mark_parent(&mut self, split: Split) -> Result<(), Malformed> {
        let parent = self.groups.get_mut(&split.parent).ok_or(Malformed(
            "a split creates a replica whose parent group does not exist",
        ))?;
        parent.log.mark(None, split.at);
        Ok(())
    }

    fn replay_install(&mut self, installed: &InstallEvent, id: OpId) -> Result<(), Malformed> {
        let Install {
            group,
            replica,
            snapshot,
            ..
        } = installed.install;
        let Some(found) = self.live(group, replica)? else {
            return Ok(());
        };
        // Skip an install before the operation that began the current log (L2). The install that began it is no
        // progress. Any other install at that place counts, because a row that was written in place of a birth
        // names the first operation of the next record, whatever that turns out to be (L6).
        let is_skipped = id == found.log.began && seeded::is_on(RunBug::SkipsInstallAtBeginning);
        if id >= found.log.began && !is_skipped && is_progress(&found.log, snapshot) {
            let log = GroupLog::installed(installed, id, &found.log);
            let before = std::mem::replace(&mut found.log, log);
            found.entries.clear();
            self.lifecycle.discard(group, &before);
        }
        Ok(())
    }

    fn apply_tombstone(&mut self, tombstone: Tombstone) {
        let Tombstone { group, lowest } = tombstone;
        let is_news = self.lifecycle.apply_tombstone(tombstone);
        let is_below = |found: &FoundGroup| found.log.replica < lowest;
        if is_news && self.groups.get(&group).is_some_and(is_below) {
            let found = self.groups.remove(&group).expect("just seen");
            self.lifecycle.discard(group, &found.log);
        }
    }

    /// Returns the replica that a log operation refers to. Returns `None` if that replica was removed or
    /// replaced, so the operation is obsolete.
    fn live(&mut self, group: GroupId, replica: ReplicaId) -> Result<Option<&mut FoundGroup>, Malformed> {
        if self.lifecycle.is_forbidden(group, replica) {
            return Ok(None);
        }
        let found = self
            .groups
            .get_mut(&group)
            .ok_or(Malformed("an operation refers to a group that was never created"))?;
        match replica.cmp(&found.log.replica) {
            Ordering::Less => Ok(None),
            Ordering::Equal => Ok(Some(found)),
            Ordering::Greater => Err(Malformed(
                "an operation refers to a replica that was never created",
            )),
        }
    }

    fn replay_write(&mut self, write: &ParsedWrite<'_>, at: Position, id: OpId) -> Result<(), Malformed> {
        let reflected = self.reflected;
        let Some(found) = self.live(write.group, write.replica)? else {
            return Ok(());
        };
        if id < found.log.began {
            return Ok(()); // The write belongs to a log that an install or a replica creation has replaced.
        }
        found.log.mark(write.hard_state, write.commit);
        let Some((first, _, _)) = write.entries.first() else {
            return Ok(());
        };
        let from = (*first).max(found.log.truncated.index.next());
        if from > found.log.last().next() {
            return if at.sequence < reflected {
                Ok(())
            } else {
                Err(Malformed("entries are missing in a group's log"))
            };
        }
        found.cut(from);
        let checkpointed = found.log.checkpointed;
        let mut checkpointed_bytes = 0;
        let mut all_bytes = 0;
        for (index, offset, bytes) in &write.entries {
            let entry = read_entry(write.group, *index, bytes)?;
            if *index >= from {
                let length = u32::try_from(bytes.len()).map_err(|_| Malformed("an entry is too long"))?;
                let placed = EntryLocation::in_ring(at.sequence, at.offset + u64::from(*offset), length);
                all_bytes += memory_of(&entry);
                if *index <= checkpointed {
                    checkpointed_bytes += memory_of(&entry);
                }
                found.push(entry, placed)?;
            }
        }
        if checkpointed_bytes > 0 {
            let last = found.log.last();
            self.memory
                .droppable
                .push_back((write.group, last, checkpointed_bytes));
        }
        self.count_memory(all_bytes);
        Ok(())
    }

    fn finish(self) -> Result<(LogIndex, Ring, Vec<RestoredGroup>), OpenError> {
        let mut index = LogIndex {
            groups: GroupLogs::default(),
            durable: self.at,
            captured: self.tail,
            cut: None,
            releases: 0,
            lifecycle: self.lifecycle,
        };
        let mut restored = Vec::with_capacity(self.groups.len());
        for (group, mut found) in self.groups {
            restored.push(found.restore(group)?);
            index.groups.insert(group, found.log);
        }
        Ok((index, self.ring, restored))
    }
}

impl FoundGroup {
    fn cut(&mut self, from: Index) {
        self.log.cut(from);
        let kept = self.entries.partition_point(|entry| entry.id.index < from);
        self.entries.truncate(kept);
    }

    /// Drops the entries up to `last` from memory, as far as the checkpoint reflects them. The log is truncated only
    /// at the end of the replay, because a later record may still replace these entries with those of another term.
    fn drop_through(&mut self, last: Index) {
        let last = last.min(self.log.checkpointed);
        let dropped = self.entries.partition_point(|entry| entry.id.index <= last);
        self.entries.drain(..dropped);
        if self.entries.len() < self.entries.capacity() / 4 {
            self.entries.shrink_to_fit();
        }
    }

    fn push(&mut self, entry: Entry, placed: EntryLocation) -> Result<(), Malformed> {
        if entry.id.index != self.log.last().next() {
            return Err(Malformed("entries are missing in a group's log"));
        }
        self.log.push(entry.id, placed);
        if let Payload::Membership(membership) = &entry.payload {
            self.log
                .memberships
                .push_back((entry.id.index, (**membership).clone()));
        }
        self.entries.push_back(entry);
        Ok(())
    }

    fn restore(&mut self, group: GroupId) -> Result<RestoredGroup, OpenError> {
        let log = &mut self.log;
        if log.applied.index > log.last() {
            return Err(OpenError::Corrupt(format!(
                "{group} has applied entry {}, but its log ends at index {}",
                log.applied,
                log.last()
            )));
        }
        log.commit = log.commit.max(log.applied.index).min(log.last());
        let first = self.entries.front().map(|entry| entry.id.index);
        let last_dropped = first.map_or(log.last(), Index::previous);
        log.truncate(last_dropped);
        Ok(RestoredGroup {
            group,
            replica: log.replica,
            restored: Restored {
                hard_state: log.hard_state,
                truncated: log.truncated,
                membership: log.membership.clone(),
                entries: std::mem::take(&mut self.entries).into(),
                commit: log.commit,
                applied: log.applied.index,
                checkpointed: log.applied.index,
            },
            descriptor: log.descriptor.clone(),
            after: log.parent.map(|split| split.parent),
        })
    }
}
