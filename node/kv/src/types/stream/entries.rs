//! Adds, reads, deletes and trims the entries of a stream.

use super::id::{Id, IdRange};
use super::storage::{AccessResult, ENTRIES, Stream, at_most, decode, encode};
use crate::collection::{Outcome, Stop};
use crate::encoding::Slice;
use crate::keyspace::state::Direction;
use crate::legacy::Dialect;
use crate::limits::{STREAM_TRIM_STEP, STREAM_TRIM_STEP_BYTES};
use crate::tree::Tree;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The rule that gives a new entry its ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NewId {
    /// The range's time, or the ID after the last one if that is greater.
    Automatic,
    /// The given time, with the next free sequence number.
    At(u64),
    /// The given ID.
    Exactly(Id),
}

/// The condition that a stream meets after it has been trimmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Threshold {
    /// It has at most this many entries.
    MaxLength(u64),
    /// It has no entry with a lesser ID.
    MinId(Id),
    /// It has at most this many entries, apart from less than one step of about `STREAM_TRIM_STEP_BYTES`.
    RoughMaxLength(u64),
    /// It has no entry with a lesser ID, apart from less than one step of about `STREAM_TRIM_STEP_BYTES`.
    RoughMinId(Id),
}

/// The rule by which a stream's oldest entries are deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trim {
    /// The condition that selects the entries.
    pub threshold: Threshold,
    /// For approximate trimming, the maximum number of entries to delete. It deletes whole steps of at most
    /// `STREAM_TRIM_STEP` entries, unless it empties the stream.
    pub limit: Option<u64>,
}

impl Threshold {
    /// Returns `true` if the steps of approximate trimming depend on the size of the entries.
    pub(super) fn is_rough(self) -> bool {
        matches!(self, Threshold::RoughMaxLength(_) | Threshold::RoughMinId(_))
    }
}

/// The ID of an entry, and the array of its fields and values.
pub(super) type Entry = (Id, Tree);

/// Returns the form that `entry` has in an answer.
pub(super) fn pair((id, fields): Entry) -> Tree {
    Tree::Array(vec![id.into(), fields])
}

/// Returns the form that `entries` have in an answer.
pub(super) fn list(entries: Vec<Entry>) -> Tree {
    Tree::Array(entries.into_iter().map(pair).collect())
}

impl Stream<'_> {
    /// Appends an entry, and returns its ID.
    pub(super) fn add(&mut self, id: NewId, fields: &[Slice<'_>]) -> Result<Id, Stop> {
        let last = self.meta.last;
        let next = last
            .next()
            .ok_or("ERR The stream has exhausted the last possible ID, unable to add more items")?;
        let id = match id {
            NewId::Automatic => next.max(Id {
                ms: self.context.now(),
                sequence: 0,
            }),
            NewId::At(ms) if ms == next.ms => next,
            NewId::At(ms) => Id { ms, sequence: 0 },
            NewId::Exactly(id) => id,
        };
        if id <= last {
            return Err(
                "ERR The ID specified in XADD is equal or smaller than the target stream top item".into(),
            );
        }
        self.parts.put(&id.part(&[ENTRIES]), encode(fields))?;
        if self.parts.length == 0 {
            self.meta.first = id;
        }
        self.parts.length += 1;
        self.meta.last = id;
        self.meta.added = self.meta.added.saturating_add(1);
        Ok(id)
    }

    /// Returns the first `count` entries of `ids` in `direction`.
    pub(super) fn entries(&self, ids: IdRange, direction: Direction, count: u64) -> AccessResult<Vec<Entry>> {
        let found = self
            .parts
            .take(&ids.interval(&[ENTRIES]), direction, at_most(count))?;
        found
            .iter()
            .map(|(part, value)| Ok((Id::in_part(part), self.fields(value)?)))
            .collect()
    }

    /// Returns the stored value of the entry `id`.
    pub(super) fn entry(&self, id: Id) -> AccessResult<Option<Bytes>> {
        self.parts.get(&id.part(&[ENTRIES]))
    }

    /// Returns the array of the fields and values in an entry's stored `value`, and charges for each field.
    pub(super) fn fields(&self, value: &Bytes) -> AccessResult<Tree> {
        let fields: Vec<Slice<'_>> = decode(value);
        self.context.spend(fields.len() / 2, 0)?;
        Ok(Tree::Array(
            fields
                .iter()
                .map(|field| value.slice_ref(field.0).into())
                .collect(),
        ))
    }

    /// Deletes the entries `ids`, and returns the number of those that existed.
    pub(super) fn delete(&mut self, ids: &[Id]) -> AccessResult<u64> {
        let mut deleted = 0;
        for id in ids {
            if self.parts.remove(&id.part(&[ENTRIES]))?.is_some() {
                deleted += 1;
                self.meta.max_deleted = self.meta.max_deleted.max(*id);
            }
        }
        self.parts.length = self.parts.length.saturating_sub(deleted);
        if deleted > 0 && ids.contains(&self.meta.first) {
            self.meta.first = self.edge(Direction::Forward)?;
        }
        Ok(deleted)
    }

    /// Deletes the oldest entries, and returns their number. Reads no entry if the head shows that none is due.
    pub(super) fn trim(&mut self, trim: &Trim) -> AccessResult<u64> {
        let length = self.parts.length;
        let step = if trim.threshold.is_rough() {
            // The size includes the entry's ID, which Redis stores in a few bytes.
            let entry_bytes = self
                .parts
                .mean_element_bytes()
                .saturating_sub(size_of::<Id>() as u64);
            (STREAM_TRIM_STEP_BYTES / entry_bytes.max(1)).clamp(1, STREAM_TRIM_STEP)
        } else {
            STREAM_TRIM_STEP
        };
        let allowed = |due: u64| match trim.limit.map(|limit| due.min(limit)) {
            Some(count) if count < length => count - count % step,
            _ => due,
        };
        let (last, due) = match trim.threshold {
            Threshold::MaxLength(kept) | Threshold::RoughMaxLength(kept) => {
                (Some(Id::MAX), length.saturating_sub(kept))
            }
            Threshold::MinId(kept) | Threshold::RoughMinId(kept) => {
                (kept.previous().filter(|_| self.meta.first < kept), length)
            }
        };
        let Some(last) = last else {
            return Ok(0);
        };
        let ids = IdRange { first: Id::MIN, last };
        if self.parts.should_hide(allowed(due)) {
            let mut interval = ids.interval(&[ENTRIES]);
            let matching = self
                .parts
                .count_far(&interval, due.min(trim.limit.unwrap_or(u64::MAX)));
            let deleted = allowed(due.min(matching));
            if self.parts.should_hide(deleted) {
                if !matches!((trim.threshold, trim.limit), (Threshold::MinId(_), None)) {
                    interval.end = self.parts.bound_at(ENTRIES, deleted);
                }
                self.parts.hide(&interval, deleted)?;
                self.meta.first = self.edge(Direction::Forward)?;
                return Ok(deleted);
            }
        }
        let mut found = self.parts.take(
            &ids.interval(&[ENTRIES]),
            Direction::Forward,
            at_most(allowed(due)),
        )?;
        found.truncate(at_most(allowed(found.len() as u64)));
        self.remove_entries(found)
    }

    /// Removes entries that a scan has just returned, and returns their number.
    pub(super) fn remove_entries(&mut self, found: Vec<(Bytes, Bytes)>) -> AccessResult<u64> {
        let deleted = found.len() as u64;
        if deleted > 0 {
            self.remove_all(found);
            self.parts.length = self.parts.length.saturating_sub(deleted);
            self.meta.first = self.edge(Direction::Forward)?;
        }
        Ok(deleted)
    }

    /// Returns the ID of the first entry in `direction`, or `Id::MIN` if there is none.
    fn edge(&self, direction: Direction) -> AccessResult<Id> {
        let found = self.parts.first(&IdRange::ALL.interval(&[ENTRIES]), direction)?;
        Ok(found.map_or(Id::MIN, |(part, _)| Id::in_part(&part)))
    }

    /// Runs XSETID.
    pub(super) fn set_id(&mut self, last: Id, added: Option<u64>, max_deleted: Id) -> Outcome {
        if self.dialect == Dialect::Current && last < self.meta.max_deleted {
            return Err("ERR The ID specified in XSETID is smaller than current max_deleted_entry_id".into());
        } else if last < self.edge(Direction::Backward)? {
            return Err("ERR The ID specified in XSETID is smaller than the target stream top item".into());
        } else if added.is_some_and(|added| added < self.parts.length) {
            return Err(
                "ERR The entries_added specified in XSETID is smaller than the target stream length".into(),
            );
        }
        self.meta.last = last;
        self.meta.added = added.unwrap_or(self.meta.added);
        if max_deleted != Id::MIN {
            self.meta.max_deleted = max_deleted;
        }
        Ok(Tree::Done)
    }

    /// Returns `true` if XDEL may have left a gap at or after `id`, so that counting entries from there is wrong.
    pub(super) fn has_gap_from(&self, id: Id) -> bool {
        let start = match self.dialect {
            Dialect::Redis7 => id.max(self.meta.first),
            Dialect::Current => id,
        };
        self.parts.length > 0 && self.meta.max_deleted != Id::MIN && self.meta.max_deleted >= start
    }

    /// Returns the number of entries that were ever added up to `id`, if the head is enough to determine it.
    pub(super) fn added_up_to(&self, id: Id) -> Option<u64> {
        let meta = &self.meta;
        let length = self.parts.length;
        if meta.added == 0 || (length == 0 && id <= meta.last) {
            return Some(meta.added);
        } else if self.dialect == Dialect::Current && id != Id::MIN && id < meta.max_deleted {
            return None;
        } else if id == meta.last {
            return Some(meta.added);
        }
        let is_known = id < meta.last && id <= meta.first && !self.has_gap_from(meta.first);
        is_known.then(|| {
            meta.added
                .saturating_sub(length)
                .saturating_add(u64::from(id == meta.first))
        })
    }
}
