//! Adds a copy of the program's database to the snapshots of the storage.
//!
//! The stream has a [`Preamble`], then the bytes of the copy, and then the storage's own pieces. While the copy
//! is being made, the sender sends [`WAITING`] pieces, because a network aborts a stream that stalls.

use super::{Databases, Direction, TemporaryFile, Transfer};
use crate::bulk::BULK_PIECE_BYTES_MAX;
use crate::node::catalog::META;
use crate::node::roster::Roster;
use crate::parts::Cause;
use crate::room::Room;
use crate::snapshot::{SnapshotHead, SnapshotReader, SnapshotStaging, SnapshotWriter, Staged};
use crate::storage::{CutId, FetchRequest, GroupRow, LogBatch, RaftStorage};
use crate::types::{GroupId, Index, ReplicaId};
use bytes::{Buf, Bytes};
use std::fs::File;
use std::io::{Read, Take, Write};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::sync::{Arc, Weak};
use std::time::Duration;

const STOPPED: &str = "the receiver of the snapshot has stopped";
const MAGIC: &[u8] = b"multiraft database 1";
/// A piece that only shows that the sender is alive.
const WAITING: &[u8] = b"waiting";
const WAITING_INTERVAL: Duration = Duration::from_secs(1);

/// The piece that precedes the copy of a database: `MAGIC`, followed by two big-endian numbers of 8 bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::node) struct Preamble {
    /// An index up to which the copy reflects the log.
    pub(in crate::node) index: u64,
    /// The size of the copy.
    pub(in crate::node) bytes: u64,
}

impl Preamble {
    pub(in crate::node) fn encode(self) -> Bytes {
        [MAGIC, &self.index.to_be_bytes(), &self.bytes.to_be_bytes()]
            .concat()
            .into()
    }

    pub(in crate::node) fn decode(piece: &[u8]) -> Option<Preamble> {
        let mut rest = piece.strip_prefix(MAGIC)?;
        let index = rest.try_get_u64().ok()?;
        let bytes = rest.try_get_u64().ok()?;
        rest.is_empty().then_some(Preamble { index, bytes })
    }
}

/// A worker's log, whose snapshots include the program's database if there is one.
pub(in crate::node) struct DatabaseLog<L> {
    pub(in crate::node) log: L,
    pub(in crate::node) databases: Option<Arc<Databases>>,
}

impl<L: RaftStorage> RaftStorage for DatabaseLog<L> {
    fn snapshot(&mut self, group: GroupId) -> Box<dyn SnapshotReader> {
        let stored = self.log.snapshot(group);
        match self.databases.clone().filter(|_| group != META) {
            None => stored,
            Some(databases) => Box::new(Reader {
                databases,
                group,
                export: None,
                copy: None,
                stored,
            }),
        }
    }

    fn submit(&mut self, batch: LogBatch) {
        self.log.submit(batch);
    }

    fn fetch(&mut self, request: FetchRequest) {
        self.log.fetch(request);
    }

    fn truncate(&mut self, group: GroupId, index: Index) {
        self.log.truncate(group, index);
    }

    fn want_checkpoint(&mut self) {
        self.log.want_checkpoint();
    }

    fn cut_wanted(&mut self) -> Option<CutId> {
        self.log.cut_wanted()
    }

    fn freeze(&mut self, cut: CutId, rows: Vec<GroupRow>) {
        self.log.freeze(cut, rows);
    }

    fn room(&self) -> Room {
        self.log.room()
    }

    fn payload_bytes_max(&self) -> usize {
        self.log.payload_bytes_max()
    }

    fn may_bear(&self, group: GroupId, replica: ReplicaId) -> bool {
        self.log.may_bear(group, replica)
    }

    fn is_settled(&self, group: GroupId) -> bool {
        self.log.is_settled(group)
    }

    fn checks_snapshot_space(&self) -> bool {
        self.log.checks_snapshot_space()
    }
}

/// The channel on which an export delivers the copy and its index.
type Export = Receiver<Result<(TemporaryFile, u64), Cause>>;

struct Reader {
    databases: Arc<Databases>,
    group: GroupId,
    /// The result of the export, once it has started.
    export: Option<Export>,
    /// The unsent part of the copy, once it has been made.
    copy: Option<(Take<File>, TemporaryFile)>,
    stored: Box<dyn SnapshotReader>,
}

impl Reader {
    /// Starts the export. Returns `None` if another one is still running after `WAITING_INTERVAL`.
    fn start_export(&self) -> Result<Option<Export>, Cause> {
        self.databases.await_other_export(self.group, WAITING_INTERVAL);
        let Ok(transfer) = Transfer::begin(Arc::clone(&self.databases), self.group, Direction::Out) else {
            return Ok(None);
        };
        let (done, export) = mpsc::channel();
        let thread = std::thread::Builder::new().name("multiraft-export".to_owned());
        // If the stream has ended by then, the copy is dropped with the message.
        thread.spawn(move || drop(done.send(transfer.databases.export(transfer.group))))?;
        Ok(Some(export))
    }

    /// Returns the preamble if the copy is ready after a short wait, and a `WAITING` piece otherwise.
    fn await_copy(&mut self) -> Result<Bytes, Cause> {
        if self.export.is_none() {
            self.export = self.start_export()?;
        }
        let Some(export) = &self.export else {
            return Ok(WAITING.into());
        };
        let (path, index) = match export.recv_timeout(WAITING_INTERVAL) {
            Ok(exported) => exported?,
            Err(RecvTimeoutError::Timeout) => return Ok(WAITING.into()),
            Err(RecvTimeoutError::Disconnected) => return Err("the export panicked".into()),
        };
        let file = File::open(&path.0)?;
        let bytes = file.metadata()?.len();
        self.copy = Some((file.take(bytes), path));
        Ok(Preamble { index, bytes }.encode())
    }

    /// Returns the next piece that precedes those of the storage, or `None` once the whole copy was returned.
    fn next_of_copy(&mut self) -> Result<Option<Bytes>, Cause> {
        let Some((file, _)) = &mut self.copy else {
            return self.await_copy().map(Some);
        };
        let mut piece = vec![0; file.limit().min(BULK_PIECE_BYTES_MAX as u64) as usize];
        file.read_exact(&mut piece)?;
        Ok((!piece.is_empty()).then(|| piece.into()))
    }
}

impl SnapshotReader for Reader {
    fn open(&mut self) -> Result<SnapshotHead, String> {
        self.stored.open()
    }

    fn next(&mut self) -> Result<Option<Bytes>, String> {
        match self.next_of_copy() {
            Ok(None) => self.stored.next(),
            piece => piece.map_err(|why| failure("export", self.group, &why)),
        }
    }
}

/// Logs an error of the program's database, which would otherwise only show as a member that stays behind.
fn failure(action: &str, group: GroupId, why: &Cause) -> String {
    tracing::warn!(group = group.0, %why, "cannot {action} the database for a snapshot");
    format!("cannot {action} the database: {why}")
}

/// The storage's staging area, extended by the program's database.
pub(in crate::node) struct DatabaseStaging {
    pub(in crate::node) staging: Arc<dyn SnapshotStaging>,
    /// The reference is weak, because a closed network may still hold the staging area.
    pub(in crate::node) databases: Weak<Databases>,
    pub(in crate::node) roster: Weak<Roster>,
}

impl SnapshotStaging for DatabaseStaging {
    fn stage(&self, group: GroupId) -> Result<Box<dyn SnapshotWriter>, String> {
        if group == META {
            return self.staging.stage(group);
        }
        let databases = self.databases.upgrade().ok_or(STOPPED)?;
        Ok(Box::new(Writer {
            transfer: Transfer::begin(databases, group, Direction::In)?,
            roster: Weak::clone(&self.roster),
            copy: None,
            stored: self.staging.stage(group)?,
        }))
    }
}

struct Writer {
    transfer: Transfer,
    roster: Weak<Roster>,
    /// The copy, once its preamble has arrived.
    copy: Option<IncomingCopy>,
    stored: Box<dyn SnapshotWriter>,
}

struct IncomingCopy {
    file: File,
    path: TemporaryFile,
    index: u64,
    /// The bytes that have not arrived yet.
    missing: u64,
}

impl Writer {
    fn write_copy(&mut self, piece: &[u8]) -> Result<(), Cause> {
        let Some(copy) = &mut self.copy else {
            let preamble = Preamble::decode(piece).ok_or("the sender was built without a database")?;
            let path = self.transfer.databases.temporary_file();
            self.copy = Some(IncomingCopy {
                file: File::create(&path.0)?,
                path,
                index: preamble.index,
                missing: preamble.bytes,
            });
            return Ok(());
        };
        copy.missing = (copy.missing.checked_sub(piece.len() as u64)).ok_or("the copy is too long")?;
        Ok(copy.file.write_all(piece)?)
    }
}

impl SnapshotWriter for Writer {
    fn piece(&mut self, piece: Bytes) -> Result<(), String> {
        match &self.copy {
            None if piece == WAITING => Ok(()),
            Some(copy) if copy.missing == 0 => self.stored.piece(piece),
            _ => self
                .write_copy(&piece)
                .map_err(|why| failure("receive", self.transfer.group, &why)),
        }
    }

    fn finish(self: Box<Self>) -> Result<Box<dyn Staged>, String> {
        let copy = self.copy.filter(|copy| copy.missing == 0);
        let copy = copy.ok_or("the copy of the database is incomplete")?;
        let staged = self.stored.finish()?;
        let databases = &self.transfer.databases;
        let group = self.transfer.group;
        // A forced removal must know that the database may not match this node's log, even after a crash. The
        // exact index of the copy is known only after the import.
        let record = |index| self.roster.upgrade().ok_or(STOPPED)?.record_import(group, index);
        record(u64::MAX)?;
        let imported = databases.import(group, &copy.path, copy.index);
        let position = databases.position(group).lock().unwrap_or(0);
        record(position)?;
        imported.map_err(|why| failure("import", group, &why))?;
        Ok(staged)
    }
}
