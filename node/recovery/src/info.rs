//! The output of `collect`, which describes each replica of a stopped node as it would be after applying its
//! whole log. This module never modifies the store.

use crate::replay::{Absorb, MergeRows, Replay, has_state, in_force, last, needs_data, unapplied};
use crate::span::Range;
use crate::store::{failure, open};
use bytes::Bytes;
use flotilla_config::exit::Failure;
use flotilla_meta::{self as meta, NodeState, Settings};
use flotilla_range::merge::steps::{FROZEN, absorbed, incoming};
use flotilla_range::split::NewRange;
use flotilla_server::cluster::cluster_file::ClusterFile;
use multiraft::{EntryId, GroupId, Index, Membership, Payload, Restored, RestoredGroup};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use store_redb::internal::{Files, Offline};

/// The key of the row that marks a replica as quarantined (`apply/audits.rs`).
const BARRED: &[u8] = &[0x00, 0x02];

/// The exclusive upper bound of the keys of a group's internal rows.
const OWN_ROWS_END: &[u8] = &[0x01];

/// The state of one stopped node, as `collect` prints it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Info {
    pub(crate) cluster: String,
    pub(crate) node: u64,
    /// The UUID of the node's state file, in hexadecimal.
    pub(crate) file: String,
    /// The number of the last record in the node's log. Every change to a replica adds a record.
    pub(crate) last_record: u64,
    /// The lowest replica ID that may still be created on the node, by range ID.
    pub(crate) tombstones: BTreeMap<u64, u64>,
    pub(crate) items: Vec<Replica>,
    /// Information from the node's `cluster.json`. A file of a release before 0.1.2 lacks it, and is rejected.
    #[serde(default)]
    pub(crate) notes: Option<Notes>,
}

/// The contents of the node's `cluster.json` that matter to a plan.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Notes {
    /// The IDs of all nodes that this node knows.
    pub(crate) nodes: BTreeSet<u64>,
    pub(crate) left: BTreeSet<u64>,
    /// Nodes that an earlier recovery declared lost.
    pub(crate) lost: BTreeSet<u64>,
    /// The generation of the last descriptor of the meta group that this node received.
    pub(crate) meta_generation: u64,
}

/// The collected state of one replica.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Replica {
    /// The ID of the replica's range.
    pub(crate) id: u64,
    pub(crate) replica: u64,
    pub(crate) term: u64,
    pub(crate) last: Place,
    pub(crate) commit: u64,
    pub(crate) applied: u64,
    /// The last membership in the replica's log.
    pub(crate) members: Members,
    /// Whether the replica has data. `false` if it was created by a message, such as a vote request, and has
    /// not received a snapshot yet.
    pub(crate) has_state: bool,
    /// Whether the replica is quarantined, because its state differed from that of the majority. A
    /// quarantined replica is inactive.
    pub(crate) is_barred: bool,
    /// The replica's key span and generation, or `None` if it has no data.
    pub(crate) range: Option<Range>,
    /// The ranges that unapplied splits in the replica's log will create on this node.
    pub(crate) unborn: Vec<Unborn>,
    /// The merges of right neighbours that the replica's log contains after the last checkpoint.
    pub(crate) absorbs: Vec<Absorb>,
    /// For a replica of the meta group, the newest known generation of each range, or `None` if that range
    /// was merged away.
    pub(crate) generations: BTreeMap<u64, Option<u64>>,
    /// The last truncated entry, followed by the first entry of each later term in the log. It is empty in a
    /// file from release 0.1.2 or older.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) terms: Vec<Place>,
    /// The left neighbour, if this range is frozen for a merge.
    #[serde(default)]
    pub(crate) frozen_into: Option<u64>,
    /// The right neighbour whose rows this range has begun to receive.
    #[serde(default)]
    pub(crate) receives: Option<u64>,
    /// All ranges that were merged into this one, directly or through others.
    #[serde(default)]
    pub(crate) absorbed: BTreeSet<u64>,
    /// The state of the meta group, if this replica belongs to it.
    #[serde(default)]
    pub(crate) meta: Option<MetaState>,
    /// The split that will create this replica. Set only by the planner, for a replica that does not exist
    /// yet.
    #[serde(skip)]
    pub(crate) parent: Option<Parent>,
}

/// The entry in another range's log that creates a range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Parent {
    pub(crate) id: u64,
    pub(crate) index: u64,
}

/// The state of the meta group once its whole log is applied.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct MetaState {
    pub(crate) map: Vec<MappedRange>,
    /// The lowest ID that the meta group has not granted yet.
    pub(crate) next_id: u64,
    /// All nodes, including those that have left.
    pub(crate) nodes: BTreeSet<u64>,
    pub(crate) left: BTreeSet<u64>,
    /// The labels that operators have set, by node.
    pub(crate) labels: BTreeMap<u64, BTreeMap<String, String>>,
    pub(crate) settings: Settings,
}

/// A range in the meta group's map.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MappedRange {
    pub(crate) id: u64,
    pub(crate) range: Range,
    /// The node ID of each replica, by replica ID.
    pub(crate) nodes: BTreeMap<u64, u64>,
}

/// The term and index of a log entry. Values are ordered by Raft's rule for which log is more up to date.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Place {
    pub term: u64,
    pub index: u64,
}

impl From<EntryId> for Place {
    fn from(id: EntryId) -> Place {
        let term = id.term.0;
        let index = id.index.0;
        Place { term, index }
    }
}

/// The membership of a Raft group, as replica IDs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Members {
    pub(crate) voters: BTreeSet<u64>,
    /// The outgoing voters of a joint membership. If there are any, decisions also need a majority of them.
    pub(crate) outgoing: BTreeSet<u64>,
    pub(crate) learners: BTreeSet<u64>,
    /// The node ID of each member, by replica ID.
    pub(crate) nodes: BTreeMap<u64, u64>,
}

impl Members {
    fn of(membership: &Membership) -> Members {
        let ids = |of: &BTreeSet<multiraft::ReplicaId>| of.iter().map(|id| id.0).collect();
        Members {
            voters: ids(&membership.voters),
            outgoing: ids(&membership.outgoing),
            learners: ids(&membership.learners),
            nodes: membership.nodes.iter().map(|(id, node)| (id.0, node.0)).collect(),
        }
    }
}

/// A range that a split in the log will create.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Unborn {
    pub(crate) id: u64,
    pub(crate) range: Range,
    /// The index of the split in the parent's log.
    #[serde(default)]
    pub(crate) index: u64,
    #[serde(default)]
    pub(crate) members: Members,
}

impl Info {
    /// Describes the stopped node that has these `files`.
    ///
    /// # Errors
    ///
    /// Fails if the node is running, or if its files are missing or damaged.
    pub fn collect(files: &Files) -> Result<Info, Failure> {
        let offline = open(files)?;
        let directory = files.state.parent().expect("an opened file lies in a directory");
        Info::of(&offline, &ClusterFile::open(directory, offline.identity().node)?)
    }

    /// Reads a node's store and its `cluster.json`.
    pub(crate) fn of(offline: &Offline, notes: &ClusterFile) -> Result<Info, Failure> {
        let identity = offline.identity();
        let items = offline.groups().iter().map(|found| Replica::of(offline, found));
        let tombstones = offline.tombstones().into_iter();
        Ok(Info {
            cluster: identity.cluster.to_string(),
            node: identity.node.0,
            file: hex::encode(offline.file_uuid()),
            last_record: offline.last_record(),
            tombstones: tombstones.map(|(group, lowest)| (group.0, lowest.0)).collect(),
            items: items.collect::<Result<_, _>>()?,
            notes: Some(Notes {
                nodes: notes.nodes().keys().map(|node| node.0).collect(),
                left: notes.left(),
                lost: notes.lost(),
                meta_generation: notes.meta().map_or(0, |meta| meta.generation),
            }),
        })
    }
}

impl Replica {
    fn of(offline: &Offline, found: &RestoredGroup) -> Result<Replica, Failure> {
        let restored = &found.restored;
        let mut item = Replica {
            id: found.group.0,
            replica: found.replica.0,
            term: restored.hard_state.term.0,
            last: last(restored).into(),
            commit: restored.commit.0,
            applied: restored.applied.0,
            members: Members::of(in_force(restored)),
            has_state: has_state(found),
            is_barred: offline.value(found.group, BARRED).map_err(failure)?.is_some(),
            ..Replica::default()
        };
        if !item.has_state {
            return Ok(item);
        }
        let ids = restored.entries.iter().map(|entry| entry.id);
        item.terms = std::iter::once(restored.truncated)
            .chain(ids)
            .map(Place::from)
            .collect();
        item.terms.dedup_by_key(|place| place.term);
        let replay = Replay::of(found, merge_rows(offline, found)?, Index(u64::MAX))?;
        let children = replay
            .children
            .iter()
            .filter(|(_, child)| may_be_created(offline, child));
        let unborn = children.map(|(index, child)| Unborn {
            id: child.range.group.0,
            range: Range::of(&child.range),
            index: index.0,
            members: Members::of(&child.membership),
        });
        item.unborn = unborn.collect();
        item.range = Some(Range::of(&replay.range));
        item.frozen_into = replay.frozen().map(|frozen| frozen.into);
        item.receives = incoming(&replay.rows).map(|(right, _)| right);
        item.absorbed = replay
            .rows
            .iter()
            .filter_map(|(key, row)| absorbed(key, row))
            .collect();
        item.absorbs = replay.absorbs;
        if found.group == GroupId::META {
            let rows = meta_rows(offline, restored)?;
            item.generations = meta::generations(&rows);
            item.meta = Some(MetaState::of(&rows));
        }
        Ok(item)
    }
}

/// Returns `true` if applying the split would create a replica of the child on this node.
fn may_be_created(offline: &Offline, child: &NewRange) -> bool {
    let group = child.range.group;
    let Some(replica) = child.range.replica_on(offline.identity().node) else {
        return false;
    };
    let exists =
        |found: &RestoredGroup| found.group == group && (has_state(found) || found.replica > replica);
    !offline.groups().iter().any(exists)
        && offline
            .tombstones()
            .get(&group)
            .is_none_or(|lowest| replica >= *lowest)
}

impl MetaState {
    fn of(rows: &BTreeMap<Bytes, Bytes>) -> MetaState {
        let contents = meta::contents(rows);
        let map = contents.ranges.iter().map(|known| MappedRange {
            id: known.range.group.0,
            range: Range::of(&known.range),
            nodes: Members::of(&known.range.membership()).nodes,
        });
        let left = contents
            .nodes
            .iter()
            .filter(|record| record.state == NodeState::Left);
        MetaState {
            map: map.collect(),
            next_id: contents.next_id,
            nodes: contents.nodes.iter().map(|record| record.member.node.0).collect(),
            left: left.map(|record| record.member.node.0).collect(),
            labels: contents.labels,
            settings: contents.settings,
        }
    }
}

/// Reads the rows that the replay of a range needs, as of the last checkpoint.
pub(crate) fn merge_rows(offline: &Offline, found: &RestoredGroup) -> Result<MergeRows, Failure> {
    let rows = offline
        .rows(found.group, (FROZEN, Some(OWN_ROWS_END)))
        .map_err(failure)?;
    if needs_data(found, &rows) {
        all_rows(offline, found)
    } else {
        Ok(rows)
    }
}

/// Reads all rows of a range. A range that was split off after the last checkpoint gets them from its parent's log.
fn all_rows(offline: &Offline, found: &RestoredGroup) -> Result<MergeRows, Failure> {
    let is_parent = |parent: &&RestoredGroup| found.after == Some(parent.group) && has_state(parent);
    if let Some(parent) = offline.groups().iter().find(is_parent) {
        let mut replay = Replay::with_data(parent, all_rows(offline, parent)?)?;
        if let Some(rows) = replay.child_rows.remove(&found.group) {
            return Ok(rows);
        }
    }
    offline.rows(found.group, (&[], None)).map_err(failure)
}

/// Returns the rows of the meta group once its whole log is applied.
pub(crate) fn meta_rows(offline: &Offline, restored: &Restored) -> Result<BTreeMap<Bytes, Bytes>, Failure> {
    let mut rows = offline.rows(GroupId::META, (&[], None)).map_err(failure)?;
    let mut applier = meta::Applier::begin(&mut rows);
    for entry in unapplied(restored) {
        if let Payload::Command(timestamp, payload) = &entry.payload {
            applier.command(*timestamp, payload);
        }
    }
    applier.finish();
    Ok(rows)
}
