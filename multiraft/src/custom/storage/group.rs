//! Tracks one replica's log and checkpoint on the writer's thread, and turns their updates into changes.

use super::format::{self, Base, Checkpoint, Progress, Record};
use super::jobs::Keyspace;
use super::store::Change;
use crate::storage::{Birth, GroupRow, GroupWrite, Install};
use crate::types::{Entry, EntryId, GroupId, HardState, Index, Membership, Payload, Term};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A replica as the store holds it once the changes that were returned so far are written.
pub(super) struct Group {
    id: GroupId,
    pub(super) base: Base,
    pub(super) progress: Progress,
    pub(super) keyspace: Option<Arc<Keyspace>>,
    /// The first index of each term in the log. With `memberships`, it lets a truncation avoid reading the
    /// log.
    terms: BTreeMap<Index, Term>,
    memberships: BTreeMap<Index, Membership>,
}

impl Group {
    pub(super) fn new(id: GroupId, base: Base, progress: Progress, entries: &[Entry]) -> Group {
        let mut group = Group {
            id,
            base,
            progress,
            keyspace: None,
            terms: BTreeMap::new(),
            memberships: BTreeMap::new(),
        };
        entries.iter().for_each(|entry| group.index(entry));
        group
    }

    /// Creates a replica with an empty log. If it replaces an uninitialized replica with the same ID, it
    /// keeps the term and vote of that one.
    pub(super) fn create(birth: Birth, before: Option<&Group>) -> Group {
        let fresh = HardState {
            term: birth.base.term,
            vote: None,
        };
        let same = before.filter(|before| before.base.replica == birth.replica);
        let kept = same.map(|before| before.progress.hard_state);
        let progress = Progress {
            hard_state: kept.filter(|kept| kept.term >= fresh.term).unwrap_or(fresh),
            commit: birth.base.index,
            last: birth.base.index,
        };
        let base = Base {
            replica: birth.replica,
            truncated: birth.base,
            membership: birth.membership,
            descriptor: birth.descriptor,
            checkpoint: None,
            keyspace: None,
        };
        Group::new(birth.group, base, progress, &[])
    }

    /// Creates the replica that results from installing the snapshot whose rows are in `keyspace`.
    pub(super) fn installed(install: Install, keyspace: Arc<Keyspace>) -> Group {
        let progress = Progress {
            hard_state: install.hard_state,
            commit: install.snapshot.index,
            last: install.snapshot.index,
        };
        let base = Base {
            replica: install.replica,
            truncated: install.snapshot,
            membership: install.membership.clone(),
            descriptor: install.descriptor,
            checkpoint: Some(Checkpoint {
                applied: install.snapshot,
                membership: install.membership,
            }),
            keyspace: Some(keyspace.id),
        };
        Group {
            keyspace: Some(keyspace),
            ..Group::new(install.group, base, progress, &[])
        }
    }

    /// Returns the last index that the stored rows reflect.
    pub(super) fn applied(&self) -> Index {
        let checkpoint = self.base.checkpoint.as_ref();
        checkpoint
            .map_or(self.base.truncated, |found| found.applied)
            .index
    }

    pub(super) fn commit(&self) -> Index {
        self.progress.commit.max(self.applied())
    }

    /// Applies a log write. The caller must also write [`put_progress`](Self::put_progress).
    pub(super) fn append(&mut self, write: &GroupWrite, changes: &mut Vec<Change>) {
        assert_eq!(
            write.replica, self.base.replica,
            "{}: another replica's write",
            self.id
        );
        self.progress.hard_state = write.hard_state.unwrap_or(self.progress.hard_state);
        self.progress.commit = self.progress.commit.max(write.commit);
        let Some(first) = write.entries.first().map(|entry| entry.id.index) else {
            return;
        };
        let fits = first > self.base.truncated.index && first <= self.progress.last.next();
        assert!(fits, "{}: entry {first} does not continue the log", self.id);
        if first <= self.progress.last {
            changes.extend(self.delete_entries(first, self.progress.last));
            self.terms.split_off(&first);
            self.memberships.split_off(&first);
        }
        for entry in write.entries.iter() {
            self.index(entry);
            self.progress.last = entry.id.index;
            changes.push(format::put(
                format::entry_key(self.id, entry.id.index),
                &entry.encode(),
            ));
        }
    }

    /// Deletes the log up to and including `index`, but never beyond the checkpoint.
    pub(super) fn truncate(&mut self, index: Index, changes: &mut Vec<Change>) {
        let index = index.min(self.applied());
        if index <= self.base.truncated.index {
            return;
        }
        changes.extend(self.delete_entries(self.base.truncated.index.next(), index));
        let (&since, &term) = self
            .terms
            .range(..=index)
            .next_back()
            .expect("the entry is in the log");
        self.terms = self.terms.split_off(&since);
        self.base.truncated = EntryId { term, index };
        let later = self.memberships.split_off(&index.next());
        if let Some((_, membership)) = std::mem::replace(&mut self.memberships, later).pop_last() {
            self.base.membership = membership;
        }
        changes.push(self.put_base());
    }

    /// Moves the checkpoint to `row`, and returns the change that stores it. `keyspace` is given if rows
    /// changed.
    pub(super) fn checkpoint(&mut self, row: GroupRow, keyspace: Option<&Arc<Keyspace>>) -> Change {
        if let Some(keyspace) = keyspace {
            self.base.keyspace = Some(keyspace.id);
            self.keyspace = Some(Arc::clone(keyspace));
        }
        self.base.descriptor = row.descriptor;
        self.base.checkpoint = Some(Checkpoint {
            applied: row.applied,
            membership: row.membership,
        });
        self.put_base()
    }

    pub(super) fn put_base(&self) -> Change {
        format::put(format::group_key(format::BASE, self.id), &self.base.encode())
    }

    pub(super) fn put_progress(&self) -> Change {
        format::put(
            format::group_key(format::PROGRESS, self.id),
            &self.progress.encode(),
        )
    }

    /// Deletes the replica's log and records. Its rows are deleted when their keyspace has no more users.
    pub(super) fn delete(self, changes: &mut Vec<Change>) {
        changes.extend(self.delete_entries(self.base.truncated.index.next(), self.progress.last));
        let keys = [format::BASE, format::PROGRESS].map(|kind| format::group_key(kind, self.id));
        changes.extend(keys.map(|key| Change::Delete { key }));
    }

    fn delete_entries(&self, first: Index, last: Index) -> Option<Change> {
        (first <= last).then(|| Change::DeleteRange {
            start: format::entry_key(self.id, first),
            end: format::entry_key(self.id, last.next()),
        })
    }

    fn index(&mut self, entry: &Entry) {
        if self.terms.values().next_back() != Some(&entry.id.term) {
            self.terms.insert(entry.id.index, entry.id.term);
        }
        if let Payload::Membership(membership) = &entry.payload {
            self.memberships.insert(entry.id.index, (**membership).clone());
        }
    }
}
