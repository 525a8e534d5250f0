//! Adds one record to the log of a node that is stopped, in the place where its own next one would go. It is written and replayed as
//! those of the committer, so a crash leaves all of it or nothing. What it says is the caller's business; as for any batch, a start
//! must find it possible. `flotilla debug recover` gives groups that lost their majority new members in this way.

use super::offline::{CACHE_BYTES, Medium, Offline};
use crate::database::tables::{StorageFailure, open_error};
use crate::disk::Disks;
use crate::engine::Engine;
use crate::error::{AmendError, OpenError};
use crate::format::slot::Slot;
use crate::format::span::{Piece, Places, Span};
use crate::limits::AMEND_RING_BYTES;
use crate::locks::lock;
use crate::options::{Identity, Options};
use crate::recovery::files::{self, Access, Files};
use crate::runs::{Access as Reading, Cursor, Depth, Direction, KeyRange};
use crate::store::{Opened, Store};
use crate::worker::state::KeySpan;
use bytes::Bytes;
use multiraft::{GroupId, LogBatch, ReplicaId, RestoredGroup};
use std::collections::BTreeMap;
use std::sync::Arc;

/// What a start would go by.
impl Offline {
    /// As [`Offline::open_files`], for [`Offline::amend`]: nobody else looks at the files meanwhile.
    pub fn open_to_amend(files: &Files) -> Result<Offline, OpenError> {
        drop(Offline::open_files(files)?); // it says what is missing, and makes nothing
        Offline::open_medium(Medium::Two(Disks {
            state: files::open(&files.find_state()?, Access::Write)?,
            log: files::open(&files.log, Access::Write)?,
        }))
    }

    /// Whose file it is.
    pub fn identity(&self) -> Identity {
        self.engine.log.file.header().identity
    }

    /// As [`Opened::file_uuid`].
    pub fn file_uuid(&self) -> [u8; 16] {
        self.engine.log.file.header().file_uuid
    }

    /// As [`Store::last_record`].
    pub fn last_record(&self) -> u64 {
        lock(&self.engine.log.index).durable.sequence - 1
    }

    /// Every group of the node, in id order.
    pub fn groups(&self) -> &[RestoredGroup] {
        &self.groups
    }

    /// The lowest replica ids that may still come to live here, of groups of which some may not.
    pub fn tombstones(&self) -> BTreeMap<GroupId, ReplicaId> {
        lock(&self.engine.log.index).lifecycle.tombstones.clone()
    }

    /// The value of a key that a group has, as of the last checkpoint.
    pub fn value(&self, group: GroupId, key: &[u8]) -> Result<Option<Bytes>, OpenError> {
        let slot = {
            let index = lock(&self.engine.log.index);
            index.groups.get(&group).and_then(|log| log.places.slot_of(key))
        };
        let Some(slot) = slot else { return Ok(None) };
        let version = Arc::clone(self.engine.memory(0).version());
        let value = self
            .engine
            .runs
            .get(&version, &slot.key(key), Depth::Whole, Reading::Blocking);
        Ok(value.map_err(open_error)?.map(|value| value.bytes))
    }

    /// All keys of a span that a group has, with their values, as of the last checkpoint. For spans that hold little.
    pub fn rows(
        &self,
        group: GroupId,
        (start, end): KeySpan<'_>,
    ) -> Result<BTreeMap<Bytes, Bytes>, OpenError> {
        let span = Span::between(Bytes::copy_from_slice(start), end.map(Bytes::copy_from_slice));
        let places = lock(&self.engine.log.index)
            .groups
            .get(&group)
            .map(|log| Arc::clone(&log.places));
        let mut rows = BTreeMap::new();
        if let (Some(span), Some(places)) = (span, places) {
            for piece in places.within(&span) {
                read_piece(&self.engine, &piece, &mut rows).map_err(open_error)?;
            }
        }
        Ok(rows)
    }

    /// Writes the batch's births, writes and tombstones to the file, as one record, durably. The next start finds the groups with
    /// them. A birth may name a split that its parent has not applied yet, if the parent's log holds that entry.
    pub fn amend(self, batch: &LogBatch) -> Result<(), AmendError> {
        let options = Options {
            cache_bytes: CACHE_BYTES,
            ..Options::new(1).with_ring(AMEND_RING_BYTES)
        };
        self.amend_by(batch, options)
    }

    pub(crate) fn amend_by(self, batch: &LogBatch, options: Options) -> Result<(), AmendError> {
        let identity = self.identity();
        let Offline { medium, engine, .. } = self;
        drop(engine);
        let Opened { store, .. } = match medium {
            Medium::One(disk) => Store::open_on(disk, identity, options),
            Medium::Two(disks) => Store::open_disks(&disks, identity, options),
        }?;
        let written = store.engine.commit_whole(batch);
        store.engine.close_files();
        written
    }
}

impl Engine {
    /// Gives a slot to each child whose split has not been applied. The next start replays the parent up to the split, and maps the
    /// child's keys to the parent's slots then (`WorkerState::split`).
    pub(crate) fn place_unsplit_children(&self, batch: &LogBatch) {
        for birth in batch.births.iter().filter(|birth| birth.split.is_some()) {
            let places = Arc::new(Places::whole(self.new_slot()));
            self.memory(0).places.insert(birth.group, places);
        }
    }
}

fn read_piece(
    engine: &Engine,
    piece: &Piece,
    rows: &mut BTreeMap<Bytes, Bytes>,
) -> Result<(), StorageFailure> {
    let runs = &engine.runs;
    let mut cursor = Cursor::new(
        &runs.view()?.version,
        KeyRange::of(piece),
        Direction::Forward,
        Reading::Bulk,
    );
    while cursor.advance(runs)? {
        if let Some(value) = cursor.read(runs, Depth::Whole)? {
            rows.insert(Bytes::copy_from_slice(Slot::user_key(cursor.key())?), value.bytes);
        }
    }
    Ok(())
}
