//! What `collect` says of a stopped node: each of its replicas as a start would find it, and the keys that it has once its whole log is
//! applied. Reads only.

use crate::cli::debug::failure;
use crate::cli::output::json_bytes;
use crate::descriptor::RangeDescriptor;
use crate::exit::{Code, Failure};
use crate::merge::is_merge;
use crate::merge::steps::{BEHIND, FROZEN, Frozen, Merging, Neighbour};
use crate::meta;
use crate::options::values::{hex, unhex};
use crate::split::{NewRange, Split, is_split};
use bytes::Bytes;
use multiraft::{Entry, EntryId, GroupId, Index, Membership, Payload, Restored, RestoredGroup, Stamp};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use store_redb::Offline;

/// The row by which a replica knows that it is barred (`apply/audits.rs`).
const BARRED: &[u8] = &[0x00, 0x02];

/// A node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Info {
    pub(super) cluster: String,
    pub(super) node: u64,
    /// The uuid of its state file.
    pub(super) file: String,
    /// The newest record of its log: whatever changes a replica adds one.
    pub(super) last_record: u64,
    /// By range: the lowest replica that may still come to live there.
    pub(super) tombstones: BTreeMap<u64, u64>,
    pub(super) items: Vec<Replica>,
}

/// One of its replicas.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Replica {
    /// The range.
    pub(super) id: u64,
    pub(super) replica: u64,
    pub(super) term: u64,
    pub(super) last: Place,
    pub(super) commit: u64,
    pub(super) applied: u64,
    /// Who is in the group, as the end of the log says.
    pub(super) members: Members,
    /// False: it was only asked for its vote so far.
    pub(super) has_state: bool,
    /// Its state differed from that of most others: it does nothing.
    pub(super) is_barred: bool,
    /// None: it has no state.
    pub(super) range: Option<Range>,
    /// Ranges that its log splits off, and that begin to exist on this node when that is applied.
    pub(super) unborn: Vec<Unborn>,
    /// Neighbours that its log absorbs behind the last checkpoint.
    pub(super) absorbs: Vec<Absorb>,
    /// Of the meta group: the newest generation that it knows of each range; None: that was merged away.
    pub(super) generations: BTreeMap<u64, Option<u64>>,
}

/// An entry by which a range takes the keys of its right neighbour.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Absorb {
    pub(super) index: u64,
    /// The range before it.
    pub(super) left: Range,
    /// The neighbour, and what it was when it froze.
    pub(super) id: u64,
    pub(super) right: Range,
}

/// An entry of a log. The one that is further by Raft's rule is greater.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Place {
    pub(super) term: u64,
    pub(super) index: u64,
}

impl From<EntryId> for Place {
    fn from(id: EntryId) -> Place {
        let (term, index) = (id.term.0, id.index.0);
        Place { term, index }
    }
}

/// A membership.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Members {
    pub(super) voters: BTreeSet<u64>,
    /// Not empty: most of these must agree, too.
    pub(super) outgoing: BTreeSet<u64>,
    pub(super) learners: BTreeSet<u64>,
    /// Where each of them lives.
    pub(super) nodes: BTreeMap<u64, u64>,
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

/// The keys of a range.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Range {
    pub(super) start: Key,
    /// None: to the end of the key space.
    pub(super) end: Option<Key>,
    pub(super) generation: u64,
}

impl Range {
    pub(super) fn of(range: &RangeDescriptor) -> Range {
        Range {
            start: Key(range.start.to_vec()),
            end: range.end.as_ref().map(|end| Key(end.to_vec())),
            generation: range.generation,
        }
    }
}

/// A range that is about to begin.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Unborn {
    pub(super) id: u64,
    pub(super) range: Range,
}

/// A key, written as everywhere in our JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "Value", into = "Value")]
pub(super) struct Key(pub(super) Vec<u8>);

impl From<Key> for Value {
    fn from(key: Key) -> Value {
        json_bytes(&key.0)
    }
}

impl TryFrom<Value> for Key {
    type Error = &'static str;

    fn try_from(value: Value) -> Result<Key, &'static str> {
        let text = |name: &str| value.get(name).and_then(Value::as_str);
        let bytes = match (text("utf8"), text("hex")) {
            (Some(text), _) => Some(text.as_bytes().to_vec()),
            (None, digits) => digits.and_then(unhex).map(|bytes| bytes.to_vec()),
        };
        bytes.map(Key).ok_or("a key is {\"utf8\":...} or {\"hex\":...}")
    }
}

impl Info {
    /// Of an open file.
    pub(super) fn of(offline: &Offline) -> Result<Info, Failure> {
        let identity = offline.identity();
        let tombstones = offline.tombstones();
        let may_come = |new: &NewRange| {
            let here = new.range.replica_on(identity.node);
            let lowest = tombstones.get(&new.range.group);
            let is_known = |group: &RestoredGroup| group.group == new.range.group && has_state(group);
            here.is_some_and(|replica| lowest.is_none_or(|lowest| replica >= *lowest))
                && !offline.groups().iter().any(is_known)
        };
        let mut items = Vec::new();
        for found in offline.groups() {
            let barred = offline.value(found.group, BARRED).map_err(failure)?;
            let mut item = Replica {
                is_barred: barred.is_some(),
                ..Replica::of(found)
            };
            if item.has_state {
                let Unrolled {
                    range,
                    parts,
                    absorbs,
                    ..
                } = Unrolled::of(offline, found)?;
                let unborn = parts.iter().filter(|new| may_come(new)).map(|new| Unborn {
                    id: new.range.group.0,
                    range: Range::of(&new.range),
                });
                item.unborn = unborn.collect();
                item.range = Some(Range::of(&range));
                item.absorbs = absorbs;
                if found.group == GroupId::META {
                    item.generations = generations(offline, &found.restored)?;
                }
            }
            items.push(item);
        }
        Ok(Info {
            cluster: identity.cluster.to_string(),
            node: identity.node.0,
            file: hex(&offline.file_uuid()),
            last_record: offline.last_record(),
            tombstones: tombstones
                .iter()
                .map(|(group, lowest)| (group.0, lowest.0))
                .collect(),
            items,
        })
    }
}

impl Replica {
    fn of(found: &RestoredGroup) -> Replica {
        let restored = &found.restored;
        Replica {
            id: found.group.0,
            replica: found.replica.0,
            term: restored.hard_state.term.0,
            last: last(restored).into(),
            commit: restored.commit.0,
            applied: restored.applied.0,
            members: Members::of(in_force(restored)),
            has_state: has_state(found),
            is_barred: false,
            range: None,
            unborn: Vec::new(),
            absorbs: Vec::new(),
            generations: BTreeMap::new(),
        }
    }
}

/// The end of the log.
pub(super) fn last(restored: &Restored) -> EntryId {
    restored
        .entries
        .last()
        .map_or(restored.truncated, |entry| entry.id)
}

/// The last membership in the log.
pub(super) fn in_force(restored: &Restored) -> &Membership {
    membership_at(restored, Index(u64::MAX))
}

fn membership_at(restored: &Restored, index: Index) -> &Membership {
    let upto = restored.entries.iter().rev();
    let mut upto = upto.skip_while(|entry| entry.id.index > index);
    let found = upto.find_map(|entry| match &entry.payload {
        Payload::Membership(membership) => Some(&**membership),
        _ => None,
    });
    found.unwrap_or(&restored.membership)
}

/// False: a message made it, and it waits for a snapshot.
pub(super) fn has_state(found: &RestoredGroup) -> bool {
    !found.descriptor.is_empty()
}

/// The entries that a start applies, if all of the log counts.
fn unapplied(restored: &Restored) -> impl Iterator<Item = &Entry> {
    let entries = restored.entries.iter();
    entries.filter(|entry| entry.id.index > restored.applied)
}

/// What the meta group knows of generations once its whole log is applied.
fn generations(offline: &Offline, restored: &Restored) -> Result<BTreeMap<u64, Option<u64>>, Failure> {
    let mut rows = offline.rows(GroupId::META, (&[], None)).map_err(failure)?;
    let mut applier = meta::Applier::begin(&mut rows);
    for entry in unapplied(restored) {
        if let Payload::Command(stamp, payload) = &entry.payload {
            applier.command(*stamp, payload);
        }
    }
    applier.finish();
    Ok(meta::generations(&rows))
}

/// A range while its log is applied, as far as its keys go: as `apply.rs` does it.
struct Unrolled<'a> {
    range: RangeDescriptor,
    members: &'a Membership,
    /// The rows by which merges are decided.
    rows: BTreeMap<Bytes, Bytes>,
    /// What is split off it.
    parts: Vec<NewRange>,
    absorbs: Vec<Absorb>,
}

impl<'a> Unrolled<'a> {
    /// The range once the whole log is applied.
    fn of(offline: &Offline, found: &'a RestoredGroup) -> Result<Unrolled<'a>, Failure> {
        let restored = &found.restored;
        let range = RangeDescriptor::decode(&found.descriptor);
        let range = range.map_err(|error| Failure::new(Code::Corruption, error.to_string()))?;
        let mut unrolled = Unrolled {
            range,
            members: membership_at(restored, restored.applied),
            rows: offline
                .rows(found.group, (FROZEN, Some(BEHIND)))
                .map_err(failure)?,
            parts: Vec::new(),
            absorbs: Vec::new(),
        };
        for entry in unapplied(restored) {
            match &entry.payload {
                Payload::Membership(membership) => {
                    unrolled.members = membership;
                    unrolled.range.replicas.clone_from(&membership.nodes);
                    unrolled.range.generation += u64::from(!unrolled.is_frozen());
                }
                Payload::Command(stamp, payload) if found.group != GroupId::META => {
                    unrolled.command(entry.id.index.0, *stamp, payload);
                }
                Payload::Command(..) | Payload::Noop(_) => {}
            }
        }
        Ok(unrolled)
    }

    fn is_frozen(&self) -> bool {
        Frozen::load(&self.rows).is_some()
    }

    fn command(&mut self, index: u64, stamp: Stamp, payload: &[u8]) {
        if is_split(payload) && !self.is_frozen() {
            let split = Split::decode(payload);
            if let Ok((stays, others)) = split.and_then(|split| split.cut(&self.range, self.members)) {
                self.range = stays;
                self.parts.extend(others);
            }
        } else if is_merge(payload) {
            let left = Range::of(&self.range);
            let (rows, range) = (&mut self.rows, &mut self.range);
            let done = Merging { rows, range }.apply(index, crate::kv::clock_repair::time_of(stamp), payload);
            if let Ok((_, Some(Neighbour::Absorbed(right)))) = done {
                self.absorbs.push(Absorb {
                    index,
                    left,
                    id: right.group.0,
                    right: Range::of(&right),
                });
            }
        }
    }
}
