//! Opens a store: checks its owner, reads its groups, counts the start and deletes unused keyspaces.
//!
//! Nothing is written until everything has been read and found consistent.

use super::backend::Backend;
use super::cursor::{self, Cursor};
use super::format::{self, Base, Counts, Header, Progress, Record};
use super::garbage::Garbage;
use super::group::Group;
use super::jobs::{Job, Keyspace};
use crate::parts::{Cause, FatalError, Owner};
use crate::storage::RestoredGroup;
use crate::types::{GroupId, Index, ReplicaId};
use raft_core::Restored;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};
use std::sync::mpsc::Sender;

/// The contents of a store that was just opened.
pub(super) struct RecoveredStore {
    pub(super) header: Header,
    pub(super) roster: Vec<u8>,
    pub(super) batches: u64,
    pub(super) tombstones: BTreeMap<GroupId, ReplicaId>,
    pub(super) groups: BTreeMap<GroupId, Group>,
    pub(super) restored: Vec<RestoredGroup>,
    /// The lowest keyspace ID from which all are empty.
    pub(super) next_keyspace: u64,
}

pub(super) fn open(backend: &Backend, owner: Owner, jobs: &Sender<Job>) -> Result<RecoveredStore, Cause> {
    let mut header = match cursor::get(backend, format::HEADER)? {
        Some(contents) => check_header(&contents, owner)?,
        None => create(backend, owner)?,
    };
    let roster = required(backend, format::ROSTER)?;
    let counts = Counts::decode(format::COUNTS, &required(backend, format::COUNTS)?)?;
    let tombstones = read_table(backend, format::TOMBSTONE, counts.tombstones)?;
    let bases = read_table::<Base>(backend, format::BASE, counts.groups)?;
    let mut progresses = read_table(backend, format::PROGRESS, counts.groups)?;

    let mut groups = BTreeMap::new();
    let mut restored = Vec::new();
    let mut used = BTreeSet::new();
    for (id, base) in bases {
        let missing = || format::corrupt(&format::group_key(format::PROGRESS, id), "is missing");
        let progress = progresses.remove(&id).ok_or_else(missing)?;
        let (mut group, found) = read_group(backend, id, base, progress)?;
        used.extend(group.base.keyspace);
        group.keyspace = group.base.keyspace.map(|id| Keyspace::new(id, jobs));
        groups.insert(id, group);
        restored.push(found);
    }

    let mut next_keyspace = 0;
    for id in used {
        if next_keyspace < id {
            Garbage::delete_now(backend, next_keyspace, id)?;
        }
        next_keyspace = id + 1;
    }
    Garbage::delete_now(backend, next_keyspace, u64::MAX)?;
    header.incarnation += 1;
    backend.write(vec![format::put(format::HEADER.to_vec(), &header.encode())])?;
    Ok(RecoveredStore {
        header,
        roster,
        batches: counts.batches,
        tombstones,
        groups,
        restored,
        next_keyspace,
    })
}

/// Initializes an empty store for `owner`.
fn create(backend: &Backend, owner: Owner) -> Result<Header, Cause> {
    if !backend.scan(&[0], &[u8::MAX], 1)?.is_empty() {
        return Err(
            "the store has data but no header, so it is damaged or belongs to another program: give \
                    the node an empty store of its own"
                .into(),
        );
    }
    let random = || u128::from(RandomState::new().hash_one(()));
    let header = Header {
        version: [format::VERSION],
        cluster: owner.cluster,
        node: owner.node,
        disk: (random() << 64 | random()).to_be_bytes(),
        incarnation: 0,
    };
    backend.write(vec![
        format::put(format::HEADER.to_vec(), &header.encode()),
        format::put(format::COUNTS.to_vec(), &Counts::default().encode()),
        format::put(format::ROSTER.to_vec(), &[]),
    ])?;
    Ok(header)
}

fn check_header(contents: &[u8], owner: Owner) -> Result<Header, Cause> {
    if let Some(version) = contents.first().filter(|version| **version != format::VERSION) {
        let known = format::VERSION;
        let message =
            format!("the store has format version {version}, but this program reads version {known}");
        return Err(format!("{message}: start a newer version of the program").into());
    }
    let header = Header::decode(format::HEADER, contents)?;
    if header.cluster != owner.cluster {
        return Err(
            "the store belongs to another cluster: check the cluster ID, or use an empty store".into(),
        );
    }
    if header.node != owner.node {
        let found = header.node;
        let own = owner.node;
        return Err(
            format!("the store belongs to {found}, not to {own}: give each node its own store").into(),
        );
    }
    Ok(header)
}

fn required(backend: &Backend, key: &[u8]) -> Result<Vec<u8>, FatalError> {
    cursor::get(backend, key)?.ok_or_else(|| format::corrupt(key, "is missing"))
}

/// Reads the records of one kind for all groups. There must be exactly `count` of them.
fn read_table<T: Record>(
    backend: &Backend,
    kind: u8,
    count: u64,
) -> Result<BTreeMap<GroupId, T>, FatalError> {
    let mut cursor = Cursor::new(backend, vec![kind], vec![kind + 1]);
    let mut table = BTreeMap::new();
    while let Some((key, contents)) = cursor.pop()? {
        table.insert(GroupId::decode(&key, &key[1..])?, T::decode(&key, &contents)?);
    }
    if table.len() as u64 != count {
        let problem = format!(
            "is missing or unexpected (found {}, expected {count})",
            table.len()
        );
        return Err(format::corrupt(&[kind], &problem));
    }
    Ok(table)
}

fn read_group(
    backend: &Backend,
    id: GroupId,
    base: Base,
    progress: Progress,
) -> Result<(Group, RestoredGroup), FatalError> {
    let truncated = base.truncated;
    let last = progress.last;
    let first = Index(truncated.index.0.saturating_add(1));
    let entries = cursor::read_entries(backend, id, (first, last), usize::MAX)?;
    let group = Group::new(id, base, progress, &entries);
    if group.applied() < truncated.index || group.commit() > last {
        let key = format::group_key(format::BASE, id);
        return Err(format::corrupt(&key, "does not match the group's log"));
    }
    let found = RestoredGroup {
        group: id,
        replica: group.base.replica,
        restored: Restored {
            hard_state: group.progress.hard_state,
            truncated,
            membership: group.base.membership.clone(),
            entries,
            commit: group.commit(),
            applied: group.applied(),
            checkpointed: group.applied(),
        },
        descriptor: group.base.descriptor.clone(),
        after: None,
    };
    Ok((group, found))
}
