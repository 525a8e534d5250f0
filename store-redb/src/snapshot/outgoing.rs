//! Snapshots on their way out: one group's rows as of one checkpoint, in bounded chunks. A reader keeps the extents of its
//! group from being deleted, so readers are bounded in number and time.

use crate::database::tables::{GROUPS, StorageFailure, group_key, unseal};
use crate::engine::Engine;
use crate::limits::SNAPSHOTS_MAX;
use crate::locks::lock;
use crate::log::index::Row;
use crate::runs::KeyRange;
use crate::state::readers::{Reader, RemainingRows};
use crate::state::stagings::Rows;
use bytes::Bytes;
use multiraft::{EntryId, GroupId, Membership, ReplicaId};
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Instant;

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

/// A group's rows as of its row. Ends when dropped.
pub struct Snapshot {
    engine: Arc<Engine>,
    reader: Arc<Reader>,
    row: Row,
    group: GroupId,
}

impl Snapshot {
    pub(crate) fn begin(engine: &Arc<Engine>, group: GroupId) -> Result<Snapshot, NoSnapshot> {
        let reader = {
            // Read and registered under one lock, so that their number holds.
            let mut readers = lock(&engine.snapshots.readers);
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

/// The group's row and the rows of its state, as of the last durable commit.
fn read_row(engine: &Engine, group: GroupId) -> Result<Option<(Arc<Reader>, Row)>, StorageFailure> {
    let view = engine.runs.view()?;
    let key = group_key(group);
    let table = view.transaction.open_table(GROUPS)?;
    let Some(row) = table.get(&key)? else {
        return Ok(None);
    };
    let row = Row::decode(unseal(&key, row.value())?)?;
    let ranges: Vec<KeyRange> = row.places.pieces().iter().map(KeyRange::of).collect();
    let version = Arc::new(view.version.restricted_to(&ranges));
    let rest = RemainingRows {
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
