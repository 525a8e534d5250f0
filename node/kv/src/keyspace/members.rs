//! The rows of large collections: installs their changes, and sweeps those of deleted collections.
//!
//! | row key | value |
//! |---|---|
//! | `13 key* generation part` | A *member row* holds the value of one part. |
//! | `14 key* generation` | A *garbage row* names a deleted collection, and holds the part at which its sweep
//! continues. For staged rows, it holds `ff` and a time (`staged.rs`). |
//! | `14 key* generation 11 id` | This garbage row covers only the staged pieces of one long value. |
//!
//! Both kinds sort by key, so they follow their keys in a split or a merge. Deleting a collection only writes a
//! garbage row, so it takes the same time at any size. Upkeep entries then delete the member rows in steps.

use super::absence;
use super::applier::{Applier, KeyLookup};
use super::change::{Change, CollectionChange, Content};
use super::escaped;
use super::head::{Kind, Summary, body_of};
use super::long_value::ValueId;
use super::row_key::{RowKey, join};
use super::span::Span;
use super::state::State;
use crate::limits::{STAGED_KEPT_MS_MAX, SWEPT_MEMBERS_MAX};
use crate::record::Record;
use bytes::Bytes;
use std::ops::{Bound, ControlFlow};

/// The first byte of the key of a member row.
const MEMBER: u8 = 0x13;
/// The first byte of the key of a garbage row.
const GARBAGE: u8 = 0x14;

/// Returns the start (inclusive) and the end (exclusive) of the member rows of the keys in `span`.
pub fn member_rows(span: Span<'_>) -> (Bytes, Bytes) {
    escaped::rows(MEMBER, span)
}

/// Returns the start (inclusive) and the end (exclusive) of the garbage rows of the keys in `span`.
pub fn garbage_rows(span: Span<'_>) -> (Bytes, Bytes) {
    escaped::rows(GARBAGE, span)
}

/// Returns `true` if `row` is the key of a member row.
pub(crate) fn is_member(row: &[u8]) -> bool {
    row.first() == Some(&MEMBER)
}

/// Returns `true` if `row` is the key of a member row or of a garbage row.
pub fn is_of_collection(row: &[u8]) -> bool {
    matches!(row.first(), Some(&(MEMBER | GARBAGE)))
}

/// Returns the bytes that precede the part in the keys of a collection's member rows.
pub fn prefix(key: &[u8], generation: u64) -> Bytes {
    Bytes::copy_from_slice(&prefix_key(key, generation))
}

/// Returns the same bytes as [`prefix`], for a caller that does not keep them.
pub(crate) fn prefix_key(key: &[u8], generation: u64) -> RowKey {
    escaped::row(MEMBER, key, &generation.to_be_bytes())
}

/// Returns the key of the garbage row for one generation of `key`.
pub(crate) fn garbage_row(key: &[u8], generation: u64) -> RowKey {
    escaped::row(GARBAGE, key, &generation.to_be_bytes())
}

/// Returns the key of the garbage row for the staged pieces of the long value `id`.
pub(super) fn value_mark_row(key: &[u8], generation: u64, id: ValueId) -> RowKey {
    join(&garbage_row(key, generation), &id.prefix())
}

/// Returns the value of the garbage row for staged rows that are kept `until` that time.
pub(super) fn staged_mark(until: u64) -> Bytes {
    [&[0xff], &until.to_be_bytes()[..]].concat().into()
}

/// Returns the time in the value of a garbage row, if its rows are staged.
pub fn staged_until(value: &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(value.strip_prefix(&[0xff])?.try_into().ok()?))
}

/// Returns the exclusive end of the member rows that begin with `prefix`. No family byte is `ff`.
pub fn end_of(prefix: &[u8]) -> Bytes {
    [prefix, &[0xff]].concat().into()
}

/// Decodes the key of a member row or of a garbage row into its user key, its generation and its part.
pub fn split(row: &[u8]) -> Option<(Vec<u8>, u64, &[u8])> {
    let (key, suffix) = escaped::split(row).filter(|_| is_of_collection(row))?;
    let (generation, part) = suffix.split_first_chunk()?;
    Some((key, u64::from_be_bytes(*generation), part))
}

/// The rows that one upkeep entry changes in order to sweep deleted collections.
#[derive(Default)]
pub(crate) struct Sweep {
    deleted: Vec<Bytes>,
    /// The garbage row whose sweep is unfinished, and the part at which it continues.
    unfinished: Option<(Bytes, Bytes)>,
    /// Whether staged rows were left alone.
    has_staged: bool,
}

impl Sweep {
    /// Reads the rows of the next step.
    pub(crate) fn next<S: State + ?Sized>(
        state: &S,
        span: Span<'_>,
        clock: u64,
        is_locked: impl Fn(&S, &[u8]) -> bool,
    ) -> Sweep {
        let mut sweep = Sweep::default();
        let (start, end) = garbage_rows(span);
        let mut start = Bound::Included(start);
        while sweep.unfinished.is_none() {
            let mut first = None;
            let from = start.as_ref().map(|row| &row[..]);
            state.scan(from, Bound::Excluded(&end), &mut |row, part| {
                first = Some((Bytes::copy_from_slice(row), part.clone()));
                ControlFlow::Break(())
            });
            let Some((garbage, part)) = first else { break };
            match staged_until(&part) {
                None => sweep.add(state, &garbage, &part),
                Some(until)
                    if (1..=STAGED_KEPT_MS_MAX).contains(&until.saturating_sub(clock))
                        || split(&garbage).is_some_and(|(key, ..)| is_locked(state, &key)) =>
                {
                    sweep.has_staged = true
                }
                Some(_) => sweep.add(state, &garbage, &Bytes::new()),
            }
            start = Bound::Excluded(garbage);
        }
        sweep
    }

    fn add<S: State + ?Sized>(&mut self, state: &S, garbage: &Bytes, from: &Bytes) {
        if self.deleted.len() >= SWEPT_MEMBERS_MAX {
            self.unfinished = Some((garbage.clone(), from.clone()));
            return;
        }
        let prefix = [&[MEMBER], &garbage[1..]].concat();
        let start = [&prefix[..], from].concat();
        let end = end_of(&prefix);
        state.scan_heads(
            Bound::Included(&start),
            Bound::Excluded(&end),
            &mut |row, _, _| {
                let row = Bytes::copy_from_slice(row);
                if self.deleted.len() >= SWEPT_MEMBERS_MAX {
                    self.unfinished = Some((garbage.clone(), row.slice(prefix.len()..)));
                    return ControlFlow::Break(());
                }
                self.deleted.push(row);
                ControlFlow::Continue(())
            },
        );
        self.deleted
            .extend(self.unfinished.is_none().then(|| garbage.clone()));
    }
}

impl<S: State + ?Sized> Applier<'_, S> {
    /// Installs valid `changes` in turn. The changes of one key must be adjacent.
    pub(crate) fn install_all(&mut self, changes: &[Change<'_>]) {
        self.install_found(changes, Vec::new());
    }

    /// Installs `changes` as `install_all` does. `found` has the current heads of any keys, in ascending order, and saves
    /// their lookups. A change of one key leaves the rows of the others as they are.
    pub(crate) fn install_found(&mut self, changes: &[Change<'_>], found: Vec<KeyLookup>) {
        let mut found = found.into_iter().peekable();
        for (at, change) in changes.iter().enumerate() {
            while found.next_if(|found| found.key() < change.key.0).is_some() {}
            let head = found.next_if(|found| found.key() == change.key.0);
            let is_earlier = changes.get(at + 1).is_some_and(|next| next.key == change.key);
            if is_earlier
                && matches!(change.content, Content::Collection(_))
                && self.is_too_late(change.key.0, change.deadline)
            {
                // The next change may keep the members and extend their life, so they must not expire in between.
                let deadline = Some(self.counters.clock + 1);
                self.install_over(
                    &Change {
                        deadline,
                        ..change.clone()
                    },
                    head,
                );
            } else {
                self.install_over(change, head);
            }
        }
    }

    /// Gives a key its new state. The change must be valid.
    pub(crate) fn install(&mut self, change: &Change<'_>) {
        self.install_over(change, None);
    }

    /// Installs `change`, and looks up its key unless its current `head` is known.
    fn install_over(&mut self, change: &Change<'_>, head: Option<KeyLookup>) {
        // Only the whole value shows whether the change is `News::Rewritten`.
        let found = if self.notices.is_on && change.deadline.is_some() {
            self.find(change.key.0)
        } else {
            head.unwrap_or_else(|| self.find_head(change.key.0))
        };
        let ends_absent =
            change.content == Content::Deleted || self.is_too_late(change.key.0, change.deadline);
        if found.live.is_none() && ends_absent {
            // The key came and went within the transaction or the programs that have made this change.
            absence::end(self.state, &self.counters, change.key.0);
        }
        match &change.content {
            Content::Deleted => self.remove(&found),
            Content::String(value) => self.write_until(&found, change.deadline, value.0),
            Content::Collection(collection) => self.write_collection(&found, change.deadline, collection),
            Content::Staged { head, .. } => self.adopt(&found, change.deadline, head.0, None),
            Content::StagedValues {
                collection, values, ..
            } => self.write_with_values(&found, change.deadline, collection, values),
        }
    }

    /// Returns `true` if rows are staged under this `generation` of `key`, and their sweep has not begun.
    pub(crate) fn has_staged(&self, key: &[u8], generation: u64) -> bool {
        let mark = self.state.get(&garbage_row(key, generation));
        mark.is_some_and(|mark| staged_until(&mark).is_some())
    }

    /// Gives a key the staged rows that `head` names. The key's feeds record `changes`, which are encoded
    /// `CollectionChange`s with those rows. Without them, the feeds get a gap.
    pub(crate) fn adopt(
        &mut self,
        found: &KeyLookup,
        deadline: Option<u64>,
        head: &[u8],
        changes: Option<Vec<Vec<u8>>>,
    ) {
        let summary = Summary::decode(head).expect("changes are checked before they are installed");
        if !self.has_staged(found.key(), summary.generation) || self.is_too_late(found.key(), deadline) {
            return self.remove(found);
        }
        self.state.delete(&garbage_row(found.key(), summary.generation));
        self.discard_members(found);
        if let Some(changes) = changes {
            self.record_expiry(found);
            for change in changes {
                self.counters.version += 1;
                self.record_encoded(found.key(), deadline, &change);
            }
        } else {
            self.counters.version += 1;
            self.record_gap(found.key());
        }
        self.write_head(
            found,
            summary.kind,
            deadline,
            Record::encode_as(true, self.counters.version, deadline, &[head]),
        );
    }

    /// Writes a collection with the given deadline, or deletes the key if that deadline has already passed.
    pub(crate) fn write_collection(
        &mut self,
        found: &KeyLookup,
        deadline: Option<u64>,
        change: &CollectionChange<'_>,
    ) {
        self.write_with_values(found, deadline, change, &[]);
    }

    /// Writes a collection as [`Self::write_collection`] does, which also gains the pieces of the `staged` values.
    fn write_with_values(
        &mut self,
        found: &KeyLookup,
        deadline: Option<u64>,
        change: &CollectionChange<'_>,
        staged: &[ValueId],
    ) {
        let summary = Summary::decode(change.head.0).expect("changes are checked before they are installed");
        let members = change.members.iter();
        let members =
            members.map(|(part, value)| (part.0, value.map(|value| Bytes::copy_from_slice(value.0))));
        if let Some(summary) = self.write_members(found, deadline, summary, change.is_new, members) {
            let head = [&summary.encode()[..], body_of(change.head.0)];
            let record = Record::encode_as(true, self.counters.version, deadline, &head);
            for id in staged {
                self.state
                    .delete(&value_mark_row(found.key(), summary.generation, *id));
            }
            if staged.is_empty() {
                self.record_collection(found.key(), deadline, change);
            } else {
                self.record_gap(found.key());
            }
            self.write_head(found, summary.kind, deadline, record);
        }
    }

    /// Begins the write of a collection: assigns its version and its generation, and changes its member rows.
    /// Returns the summary that the caller must store with [`Self::write_head`], or `None` if the key was
    /// deleted instead.
    pub(crate) fn write_members(
        &mut self,
        found: &KeyLookup,
        deadline: Option<u64>,
        mut summary: Summary,
        is_new: bool,
        members: impl Iterator<Item = (impl AsRef<[u8]>, Option<Bytes>)>,
    ) -> Option<Summary> {
        // The stored collection counts even if it has expired, because a transaction may have locked it before.
        let kept = found.generation().filter(|_| !is_new);
        if self.is_too_late(found.key(), deadline) || (kept.is_none() && !is_new) {
            self.remove(found);
            return None;
        }
        if is_new {
            self.record_expiry(found);
            self.discard_members(found);
        }
        self.counters.version += 1;
        let key = found.key();
        if !summary.is_packed() {
            summary.generation = kept.unwrap_or(self.counters.version);
            self.counters.has_garbage.get_or_insert(false);
            let prefix = prefix_key(key, summary.generation);
            for (part, value) in members {
                let row = join(&prefix, part.as_ref());
                match value {
                    Some(value) => self.state.put_borrowed(&row, value),
                    None => self.state.delete(&row),
                }
            }
        }
        Some(summary)
    }

    /// Finishes the write of a collection of this `kind` by storing `record`, which holds its head.
    pub(crate) fn write_head(&mut self, found: &KeyLookup, kind: Kind, deadline: Option<u64>, record: Bytes) {
        self.note_changed_collection(found.key(), kind);
        self.replace(found, deadline, record);
    }

    fn note_changed_collection(&mut self, key: &[u8], kind: Kind) {
        let may_be_awaited = matches!(kind, Kind::List | Kind::SortedSet | Kind::Stream);
        if may_be_awaited && self.changed_collections.last().is_none_or(|last| last != key) {
            self.changed_collections.push(Bytes::copy_from_slice(key));
        }
    }

    /// Leaves the member rows of a key that is deleted or replaced to the sweeper.
    pub(super) fn discard_members(&mut self, found: &KeyLookup) {
        if let Some(kind) = found.stored_kind() {
            self.note_changed_collection(found.key(), kind);
        }
        if let Some(generation) = found.generation() {
            self.discard_generation(found.key(), generation);
        }
    }

    /// Leaves the member rows of this `generation` of `key` to the sweeper, even if they are staged.
    pub(crate) fn discard_generation(&mut self, key: &[u8], generation: u64) {
        self.state
            .put_borrowed(&garbage_row(key, generation), Bytes::new());
        self.counters.has_garbage = Some(true);
    }

    /// Deletes some member rows of deleted collections, and returns `true` if more can be deleted at once.
    /// Staged rows stay if `is_locked` returns `true` for their key.
    pub(crate) fn sweep_unless(&mut self, is_locked: impl Fn(&S, &[u8]) -> bool) -> bool {
        if self.counters.has_garbage != Some(true) {
            return false;
        }
        let Sweep {
            deleted,
            unfinished,
            has_staged,
        } = Sweep::next(self.state, self.span, self.counters.clock, is_locked);
        deleted.iter().for_each(|row| self.state.delete(row));
        self.counters.has_garbage = Some(unfinished.is_some() || has_staged);
        let Some((garbage, part)) = unfinished else {
            return false;
        };
        self.state.put(garbage, part);
        true
    }
}
