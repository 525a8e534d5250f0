//! Snapshots on their way out: one group's rows as of one checkpoint, in bounded chunks. A reader keeps the extents of its
//! group from being deleted, so readers are bounded in number and time.

use crate::engine::{Engine, lock};
use crate::group_log::Row;
use crate::install::Rows;
use crate::limits::SNAPSHOTS_MAX;
use crate::runs::{Access, Cursor, Depth, Direction, KeyRange, Runs, Version};
use crate::slot::Slot;
use crate::tables::{Broken, GROUPS, group_key, unseal};
use bytes::Bytes;
use multiraft::{EntryId, GroupId, Membership, ReplicaId};
use std::collections::VecDeque;
use std::fmt;
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

/// Why a snapshot can not be read now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoSnapshot {
    /// The group has no row, or its row is older than its log: a checkpoint, which is now wanted, brings one.
    #[error("no checkpoint holds the group yet")]
    NotYet,
    /// As many as may be are being read.
    #[error("too many snapshots are being read")]
    TooMany,
}

/// The snapshot was read for too long, or the store needs its room: begin again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the snapshot was aborted: it was read for too long")]
pub struct Aborted;

/// Everyone who reads a snapshot.
#[derive(Debug, Default)]
pub(crate) struct Readers {
    open: Vec<Weak<Reader>>,
}

/// A group's rows as of its row. Ends when dropped.
pub struct Snapshot {
    engine: Arc<Engine>,
    reader: Arc<Reader>,
    row: Row,
    group: GroupId,
}

struct Reader {
    begun: Instant,
    /// `None` once the snapshot is aborted.
    rest: Mutex<Option<Rest>>,
}

/// The rows that are still to be read.
struct Rest {
    version: Arc<Version>,
    ranges: VecDeque<KeyRange>,
    cursor: Option<Cursor>,
    /// A row that was read, but did not fit into the last chunk.
    next: Option<(Bytes, Bytes)>,
}

impl Rest {
    fn next_row(&mut self, runs: &Runs) -> Result<Option<(Bytes, Bytes)>, Broken> {
        while self.next.is_none() {
            if let Some(cursor) = &mut self.cursor
                && cursor.advance(runs)?
            {
                let key = Bytes::copy_from_slice(Slot::user_key(cursor.key())?);
                self.next = cursor.read(runs, Depth::Whole)?.map(|value| (key, value.bytes));
            } else if let Some(range) = self.ranges.pop_front() {
                self.cursor = Some(Cursor::new(
                    &self.version,
                    range,
                    Direction::Forward,
                    Access::Bulk,
                ));
            } else {
                break;
            }
        }
        Ok(self.next.take())
    }
}

impl Snapshot {
    pub(crate) fn begin(engine: &Arc<Engine>, group: GroupId) -> Result<Snapshot, NoSnapshot> {
        let reader = {
            // Read and registered under one lock, so that their number holds.
            let mut readers = lock(&engine.readers);
            readers.open.retain(|reader| reader.strong_count() > 0);
            if readers.open.len() >= SNAPSHOTS_MAX {
                return Err(NoSnapshot::TooMany);
            }
            let found = match read_row(engine, group) {
                Ok(found) => found,
                Err(_) if engine.is_stopping() => return Err(NoSnapshot::NotYet),
                Err(broken) => engine.broken("begin a snapshot", broken),
            };
            found.inspect(|(reader, _)| readers.open.push(Arc::downgrade(reader)))
        };
        let Some((reader, row)) = reader.filter(|(_, row)| engine.is_usable(group, row)) else {
            engine.want_cut();
            return Err(NoSnapshot::NotYet);
        };
        Ok(Snapshot {
            engine: Arc::clone(engine),
            reader,
            row,
            group,
        })
    }

    /// The last entry that the rows reflect.
    pub fn applied(&self) -> EntryId {
        self.row.applied
    }

    /// The replica whose state this is.
    pub fn replica(&self) -> ReplicaId {
        self.row.replica
    }

    /// The membership as of `applied`.
    #[expect(
        clippy::misnamed_getters,
        reason = "of the two memberships of a row this is the one meant"
    )]
    pub fn membership(&self) -> &Membership {
        &self.row.applied_membership
    }

    /// The descriptor as of `applied`; opaque here.
    pub fn descriptor(&self) -> &Bytes {
        &self.row.descriptor
    }

    /// The next rows, in key order: as many as have `bytes_max` bytes of keys and values together, but at least one.
    /// Empty at the end.
    pub fn next_rows(&mut self, bytes_max: usize) -> Result<Rows, Aborted> {
        if self.reader.begun.elapsed() >= self.engine.options.snapshot_time {
            self.reader.abort();
        }
        let mut rest = lock(&self.reader.rest);
        let rest = rest.as_mut().ok_or(Aborted)?;
        let (mut rows, mut bytes) = (Rows::new(), 0);
        loop {
            let row = match rest.next_row(&self.engine.runs) {
                Ok(Some(row)) => row,
                Ok(None) => return Ok(rows),
                // A stop closes redb, and does not wait for the senders of snapshots.
                Err(_) if self.engine.is_stopping() => return Err(Aborted),
                Err(broken) => self.engine.broken("read a snapshot", broken),
            };
            bytes += row.0.len() + row.1.len();
            if bytes > bytes_max && !rows.is_empty() {
                rest.next = Some(row);
                return Ok(rows);
            }
            rows.push(row);
        }
    }
}

impl fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Snapshot({} at {})", self.group, self.row.applied)
    }
}

impl Reader {
    fn abort(&self) {
        *lock(&self.rest) = None;
    }
}

impl Engine {
    /// A row that was frozen before the log it belongs to was replaced is of no use to anybody: what follows it is gone.
    fn is_usable(&self, group: GroupId, row: &Row) -> bool {
        let index = lock(&self.index);
        let log = index.groups.get(&group);
        log.is_some_and(|log| log.replica == row.replica && log.truncated.index <= row.applied.index)
    }

    /// Ends the snapshots that are read for too long.
    pub(crate) fn abort_overdue_snapshots(&self) {
        self.abort_snapshots(self.options.snapshot_time);
    }

    /// Ends the snapshots that are read for this long.
    pub(crate) fn abort_snapshots(&self, age: Duration) {
        let readers = lock(&self.readers);
        let open = readers.open.iter().filter_map(Weak::upgrade);
        open.filter(|reader| reader.begun.elapsed() >= age)
            .for_each(|reader| reader.abort());
    }
}

/// The group's row and the rows of its state, as of the last durable commit.
fn read_row(engine: &Engine, group: GroupId) -> Result<Option<(Arc<Reader>, Row)>, Broken> {
    let view = engine.runs.view()?;
    let key = group_key(group);
    let table = view.transaction.open_table(GROUPS)?;
    let Some(row) = table.get(&key)? else {
        return Ok(None);
    };
    let row = Row::decode(unseal(&key, row.value())?)?;
    let ranges: Vec<KeyRange> = row.places.pieces().iter().map(KeyRange::of).collect();
    let version = Arc::new(view.version.restricted_to(&ranges));
    let rest = Rest {
        version,
        ranges: ranges.into(),
        cursor: None,
        next: None,
    };
    let reader = Reader {
        begun: Instant::now(),
        rest: Mutex::new(Some(rest)),
    };
    Ok(Some((Arc::new(reader), row)))
}
