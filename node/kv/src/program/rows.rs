//! The rows of a workspace, which are its changes on top of the fetched rows.

use super::cache::{Cache, Source};
use super::gaps::Gaps;
use crate::keyspace::long_value::ValueId;
use crate::keyspace::overlay::{self, Changes};
use crate::keyspace::row_key::join;
use crate::keyspace::state::{Direction, State, Visit, user_key, user_row_key};
use crate::keyspace::{absence, members};
use crate::limits::{PROGRAM_CHANGED_BYTES_MAX, PROGRAM_CHANGED_ROWS_MAX};
use bytes::Bytes;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

/// The version from which a workspace counts. No range reaches it, so a key that a program has changed differs from
/// every watched version, and a new collection's generation differs from every stored one.
pub(super) const FIRST_VERSION: u64 = 1 << 63;
/// The memory that a changed row uses in addition to its key and its value, in bytes.
const CHANGED_ROW_BYTES: usize = 192;
/// The step in which the memory of changes is charged, in bytes. The first step is free.
const CHARGE_STEP_BYTES: usize = 1 << 20;

/// The number and the total size of some changed rows.
#[derive(Clone, Copy, Default)]
pub(super) struct ChangeSize {
    pub(super) rows: usize,
    pub(super) bytes: usize,
}

impl ChangeSize {
    /// Returns the size of the `entry` in [`Rows::changes`] for a row whose key has `key_bytes`.
    fn of(key_bytes: usize, entry: Option<&Option<Bytes>>) -> ChangeSize {
        entry.map_or_else(ChangeSize::default, |value| ChangeSize {
            rows: 1,
            bytes: key_bytes + value.as_ref().map_or(0, Bytes::len),
        })
    }

    fn replace(&mut self, old: ChangeSize, new: ChangeSize) {
        self.rows = self.rows + new.rows - old.rows;
        self.bytes = self.bytes + new.bytes - old.bytes;
    }

    pub(super) fn fits_one_entry(self) -> bool {
        self.rows <= PROGRAM_CHANGED_ROWS_MAX && self.bytes <= PROGRAM_CHANGED_BYTES_MAX
    }
}

pub(super) struct Rows<'s> {
    source: &'s dyn Source,
    pub(super) cache: RefCell<Cache<'s>>,
    pub(super) changes: Changes,
    /// The intervals in which `changes` leave no row.
    gaps: RefCell<Gaps>,
    /// The size of all `changes`.
    pub(super) changed: ChangeSize,
    /// The size of `changes` without the rows that can be staged, which are the member rows of new collections and
    /// the new pieces of long values.
    pub(super) unstageable: ChangeSize,
    /// The number of new pieces of long values in fetched collections.
    pub(super) new_pieces: usize,
    /// For each row that was changed since the last checkpoint, its entry in `changes` at that time. It is
    /// `None` if there were no changes then, which halves the memory for a large result.
    undo: Option<BTreeMap<Bytes, Option<Option<Bytes>>>>,
    /// The rows that have changed since the workspace last recorded its changes, or `None` if it records none.
    pub(super) unrecorded: Option<BTreeSet<Bytes>>,
    /// For the prefix of each large copy's member rows, the prefix of the fetched rows that it shares.
    pub(super) shared: BTreeMap<Bytes, Bytes>,
    /// The memory of the rows that the current request has announced with `admit_row`, in bytes.
    admitted_bytes: Cell<usize>,
    /// The memory that the changes may use without a further charge, in bytes.
    granted_bytes: Cell<usize>,
}

impl<'s> Rows<'s> {
    pub(super) fn new(source: &'s dyn Source) -> Rows<'s> {
        Rows {
            source,
            cache: RefCell::new(Cache::new(source)),
            changes: Changes::new(),
            gaps: RefCell::default(),
            changed: ChangeSize::default(),
            unstageable: ChangeSize::default(),
            new_pieces: 0,
            undo: None,
            unrecorded: None,
            shared: BTreeMap::new(),
            admitted_bytes: Cell::new(0),
            granted_bytes: Cell::new(CHARGE_STEP_BYTES),
        }
    }

    fn set(&mut self, row: Bytes, value: Option<Bytes>) {
        if user_key(&row).is_some() || members::is_member(&row) {
            if let Some(unrecorded) = &mut self.unrecorded {
                unrecorded.insert(row.clone());
            }
            if value.is_some() {
                self.gaps.get_mut().fill(&row);
            }
            let undone_row = self.undo.is_some().then(|| row.clone());
            let old = self.set_entry(row, Some(value));
            if let (Some(undo), Some(row)) = (&mut self.undo, undone_row) {
                undo.entry(row).or_insert(old);
            }
        }
    }

    /// Sets or removes the entry of `row` in `changes`, and returns the old one.
    fn set_entry(&mut self, row: Bytes, entry: Option<Option<Bytes>>) -> Option<Option<Bytes>> {
        let member = members::is_member(&row).then(|| members::split(&row)).flatten();
        let is_new = member
            .as_ref()
            .is_some_and(|(_, generation, _)| *generation > FIRST_VERSION);
        let is_piece = member.is_some_and(|(.., part)| ValueId::of_piece(part).is_some());
        // No command changes a piece, so one that has a value is new. The deletion of a piece cannot be staged.
        let is_new_piece = |entry: &Option<Option<Bytes>>| is_piece && matches!(entry, Some(Some(_)));
        let gains_piece = is_new_piece(&entry);
        let key_bytes = row.len();
        let new_size = ChangeSize::of(key_bytes, entry.as_ref());
        let old = match entry {
            Some(value) => self.changes.insert(row, value),
            None => self.changes.remove(&row),
        };
        let old_size = ChangeSize::of(key_bytes, old.as_ref());
        self.changed.replace(old_size, new_size);
        if !is_new {
            let loses_piece = is_new_piece(&old);
            let unless = |is_staged: bool, size| if is_staged { ChangeSize::default() } else { size };
            self.unstageable
                .replace(unless(loses_piece, old_size), unless(gains_piece, new_size));
            self.new_pieces = self.new_pieces + usize::from(gains_piece) - usize::from(loses_piece);
        }
        old
    }

    /// Keeps the changes so far, so that [`Self::roll_back`] no longer undoes them.
    pub(super) fn checkpoint(&mut self) {
        self.undo = (!self.changes.is_empty()).then(BTreeMap::new);
    }

    /// Undoes the changes since the last checkpoint.
    pub(super) fn roll_back(&mut self) {
        self.gaps.take();
        if let Some(undo) = self.undo.take() {
            for (row, old) in undo {
                self.set_entry(row, old);
            }
        } else {
            self.changes.clear();
            self.changed = ChangeSize::default();
            self.unstageable = ChangeSize::default();
            self.new_pieces = 0;
        }
        if let Some(unrecorded) = &mut self.unrecorded {
            unrecorded.clear();
        }
        self.checkpoint();
    }

    /// Charges for the rows that a request has changed, in place of those that it has announced. The source
    /// remembers a failure.
    pub(super) fn end_request(&self) {
        self.admitted_bytes.set(0);
        self.charge();
    }

    /// Charges the source for the memory of the changes. Returns `false` if it refuses.
    fn charge(&self) -> bool {
        self.charge_with(0)
    }

    /// Charges the source for the changes and `more` bytes. Returns `false` if it refuses.
    fn charge_with(&self, more: usize) -> bool {
        let rows = self.changed.rows + self.undo.as_ref().map_or(0, BTreeMap::len);
        let needed = rows * CHANGED_ROW_BYTES + self.changed.bytes + self.admitted_bytes.get() + more;
        if needed > self.granted_bytes.get() {
            if !self.source.charge_changes(needed + CHARGE_STEP_BYTES) {
                return false;
            }
            self.granted_bytes.set(needed + CHARGE_STEP_BYTES);
        }
        true
    }

    /// Returns the absence row with this key, or `None` for any other row.
    fn absence(&self, row: &[u8]) -> Option<Bytes> {
        let key = absence::key_in(row)?;
        // An earlier program of the batch may have created the key, and another may have deleted it again.
        if self.changes.contains_key(&user_row_key(&key)[..]) {
            return None;
        }
        Some(absence::value(
            0,
            self.cache.borrow().keys.get(&key[..])?.absence?,
        ))
    }

    /// Returns the entry of `shared` for the collection of `row`, if it has one.
    fn sharing(&self, row: &[u8]) -> Option<(&Bytes, &Bytes)> {
        self.shared
            .range::<[u8], _>((Bound::Unbounded, Bound::Included(row)))
            .next_back()
            .filter(|(own, _)| row.starts_with(own))
    }

    /// Scans member rows. See [`Cache::scan`] for `is_passing`.
    fn scan_members(
        &self,
        bounds: (Bound<&[u8]>, Bound<&[u8]>),
        direction: Direction,
        is_passing: bool,
        visit: Visit<'_>,
    ) {
        let (Bound::Included(start), Bound::Excluded(end)) = bounds else {
            return;
        };
        let fetched = |(start, end): (&[u8], &[u8]), visit: Visit<'_>| {
            let mut cache = self.cache.borrow_mut();
            let Some((own, fetched)) = self.sharing(start) else {
                return cache.scan((start, end), direction, is_passing, visit);
            };
            let [start, end] = [start, end].map(|row| join(fetched, &row[own.len()..]));
            cache.scan((&start, &end), direction, is_passing, &mut |row, value| {
                visit(&join(own, &row[fetched.len()..]), value)
            });
        };
        if members::is_member(start) {
            let mut gaps = self.gaps.borrow_mut();
            gaps.scan((&self.changes, &fetched), (start, end), direction, visit);
        }
    }
}

impl State for Rows<'_> {
    fn get(&self, key: &[u8]) -> Option<Bytes> {
        // Each request looks for the range's counters, which a workspace does not have.
        if user_key(key).is_none() && !members::is_member(key) {
            return self.absence(key);
        }
        match (self.changes.get(key), self.sharing(key)) {
            (Some(value), _) => value.clone(),
            (None, Some((own, fetched))) => self.cache.borrow_mut().get(&join(fetched, &key[own.len()..])),
            (None, None) => self.cache.borrow_mut().get(key),
        }
    }

    fn put(&mut self, key: Bytes, value: Bytes) {
        self.set(key, Some(value));
    }

    fn delete(&mut self, key: &[u8]) {
        self.set(Bytes::copy_from_slice(key), None);
    }

    fn scan(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, visit: Visit<'_>) {
        self.scan_members((start, end), Direction::Forward, false, visit);
    }

    fn scan_back(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, visit: Visit<'_>) {
        self.scan_members((start, end), Direction::Backward, false, visit);
    }

    fn pass(&self, (start, end): (&[u8], &[u8]), direction: Direction, visit: Visit<'_>) {
        self.scan_members(
            (Bound::Included(start), Bound::Excluded(end)),
            direction,
            true,
            visit,
        );
    }

    fn share(&mut self, from: &[u8], to: &[u8]) {
        self.gaps.take();
        let fetched = self
            .shared
            .get(from)
            .cloned()
            .unwrap_or_else(|| Bytes::copy_from_slice(from));
        self.shared.insert(Bytes::copy_from_slice(to), fetched);
        for (part, value) in overlay::parts(&self.changes, from) {
            if !self.charge() {
                return;
            }
            self.set([to, &part[..]].concat().into(), value);
        }
    }

    fn admit_row(&self, bytes: usize) -> bool {
        self.admitted_bytes
            .set(self.admitted_bytes.get() + CHANGED_ROW_BYTES + bytes);
        self.charge()
    }

    fn reserve_rows(&self, rows: usize, bytes: usize) -> bool {
        self.charge_with(rows * CHANGED_ROW_BYTES + bytes)
    }

    fn random_for_value(&self) -> Option<u64> {
        self.source.random_for_value()
    }
}
