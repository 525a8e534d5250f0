//! The index that converts between the ordered parts of a large list or sorted set and their ranks in logarithmic
//! time. The code calls both a *set*, and the elements of a list its members.
//!
//! The index is a B-tree whose entries count the members below them. A *leaf* is only an entry, which stands
//! for a few hundred consecutive ordered parts. The root lies in the set's head, and each other node is a
//! part of family 2. Nodes are divided when they grow, and removed when they are empty.
//!
//! **A set gets its index when a command first walks far into it** (`program/cache.rs`), so queues pay
//! nothing. The index begins as one leaf, from which each `Index` operation cuts a few others.
//! Writes keep the counts up to date meanwhile.
//!
//! **An index belongs to one generation of one key.** A copy, such as a restored set, may have passed through
//! a release that does not maintain it. Its index is therefore ignored, and built again when it is needed.

use crate::answer::Failure;
use crate::collection::{Collection, Interval};
use crate::keyspace::head::{Kind, decode_head};
use crate::keyspace::members;
use crate::keyspace::row_key::{RowKey, join};
use crate::keyspace::state::Direction;
use crate::limits::{BUILT_LEAVES_MAX, INDEX_NODE_BYTES, LEAF_MEMBERS};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::ops::Range;
use xxhash_rust::xxh3::xxh3_64;

const FAMILY: u8 = 2;
const LEAF_MEMBERS_MAX: u64 = 2 * LEAF_MEMBERS;
/// The number that an entry has instead of a node if it is a leaf.
const LEAF: u64 = 0;
/// A depth that only a damaged index reaches.
const DEPTH_MAX: usize = 64;
/// The number of nodes of an ignored index that one entry deletes.
const DELETED_NODES_MAX: usize = 256;

#[derive(Serialize, Deserialize)]
struct Entry<'a> {
    /// The lower bound of the entry's ordered parts. The first entry of a node has its parent's bound
    /// instead.
    #[serde(borrow, serialize_with = "as_bytes")]
    start: Cow<'a, [u8]>,
    members: u64,
    node: u64,
}

fn as_bytes<S: serde::Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}

/// The root of an index.
#[derive(Serialize, Deserialize)]
pub(in crate::types) struct Index<'a> {
    /// The hash of the prefix of the set's member rows.
    owner: u64,
    /// Whether the last leaf is as small as the others.
    is_complete: bool,
    last_node: u64,
    #[serde(borrow)]
    entries: Vec<Entry<'a>>,
}

/// Returns the inclusive and the exclusive bound of all ordered parts of `set`.
fn bounds(set: &Collection<'_>) -> (&'static [u8], &'static [u8]) {
    match set.kind {
        Kind::List => (&[0], &[1]),
        _ => (&[1], &[FAMILY]),
    }
}

fn part_of(node: u64) -> RowKey {
    join(&[FAMILY], &node.to_be_bytes())
}

/// Decodes a node. It has no entries if its row is not loaded yet.
fn decode(node: Option<&Bytes>) -> Vec<Entry<'_>> {
    node.and_then(|node| postcard::from_bytes(node).ok())
        .unwrap_or_default()
}

fn encode(value: &(impl Serialize + ?Sized)) -> Bytes {
    crate::buffer::serialize(&[], &value)
}

fn total(entries: &[Entry<'_>]) -> u64 {
    entries
        .iter()
        .map(|entry| entry.members)
        .fold(0, u64::saturating_add)
}

/// Returns the position of the entry to which `part` belongs.
fn position(entries: &[Entry<'_>], part: &[u8]) -> usize {
    entries
        .get(1..)
        .map_or(0, |later| later.partition_point(|entry| *entry.start <= *part))
}

/// Returns `true` if the collection with this `head` at `key` has a complete index.
pub fn is_indexed(key: &[u8], head: &[u8]) -> bool {
    let index = decode_head(head).and_then(|(summary, body)| {
        Index::decode(body.meta.0, &members::prefix_key(key, summary.generation))
    });
    index.is_some_and(|index| index.is_complete)
}

impl<'a> Index<'a> {
    fn decode(meta: &'a [u8], row_prefix: &[u8]) -> Option<Index<'a>> {
        postcard::from_bytes(meta)
            .ok()
            .filter(|index: &Index<'_>| index.owner == xxh3_64(row_prefix))
    }

    /// Returns the complete index of `set`, if it has one. The operation must not have changed the set yet.
    pub(in crate::types) fn of(set: &'a Collection<'_>) -> Option<Index<'a>> {
        assert!(set.uncounted.is_empty(), "the index is out of date");
        Index::decode(set.meta(), set.row_prefix()).filter(|index| index.is_complete)
    }

    /// Returns the number of ordered parts that are less than `bound`.
    pub(in crate::types) fn rank(&self, set: &Collection<'_>, bound: &[u8]) -> Result<u64, Failure> {
        let (start, ranks) = self.descend(set, |entries, _| position(entries, bound));
        Ok(ranks
            .start
            .saturating_add(set.pass((&start, bound), LEAF_MEMBERS_MAX, |_, _| {})?))
    }

    /// Returns the interval of the ordered parts from `rank` on.
    pub(in crate::types) fn seek(&self, set: &Collection<'_>, rank: u64) -> Result<Interval, Failure> {
        let (start, ranks) = self.leaf_at(set, rank);
        let mut found = start.to_vec();
        let skipped = rank.saturating_sub(ranks.start).min(LEAF_MEMBERS_MAX);
        let (_, end) = bounds(set);
        set.pass((&start, end), skipped + 1, |at, part| {
            if at == skipped {
                found = part.to_vec()
            }
        })?;
        Ok(Interval {
            start: found,
            end: end.to_vec(),
        })
    }

    /// Returns the start and the ranks of the leaf that has `rank`.
    fn leaf_at(&self, set: &Collection<'_>, rank: u64) -> (RowKey, Range<u64>) {
        self.descend(set, |entries, mut end| {
            entries
                .iter()
                .take_while(|entry| {
                    end = end.saturating_add(entry.members);
                    end <= rank
                })
                .count()
        })
    }

    /// Returns the start and the ranks of a leaf. `choose` gets the entries of each
    /// node on the way and the number of members before them, and returns a position.
    fn descend(
        &self,
        set: &Collection<'_>,
        choose: impl Fn(&[Entry<'_>], u64) -> usize,
    ) -> (RowKey, Range<u64>) {
        let (lowest, _) = bounds(set);
        let mut start = RowKey::from(lowest);
        let mut before = 0;
        let mut members = 0;
        let mut enter = |entries: &[Entry<'_>]| {
            let at = choose(entries, before);
            let entry = entries.get(at)?;
            before = before.saturating_add(total(&entries[..at]));
            members = entry.members;
            if at > 0 && entry.start.starts_with(lowest) {
                start = RowKey::from(&entry.start[..]);
            }
            (entry.node != LEAF).then_some(entry.node)
        };
        let first = enter(&self.entries);
        std::iter::successors(first, |node| enter(&decode(set.peek(&part_of(*node)).as_ref())))
            .take(DEPTH_MAX)
            .for_each(drop);
        (start, before..before.saturating_add(members))
    }
}

/// Notes that `set` has gained (1) or lost (-1) an ordered part. [`update`] must follow before the set is
/// saved.
pub(in crate::types) fn note(set: &mut Collection<'_>, part: &[u8], change: i64) {
    if !set.meta().is_empty() {
        set.uncounted.push((RowKey::from(part), change));
    }
}

/// Notes that `set` is about to hide `count` ordered parts from `start` on, with one change for each of their
/// leaves. An incomplete index is dropped.
pub(in crate::types) fn note_hidden(
    set: &mut Collection<'_>,
    start: &[u8],
    count: u64,
) -> Result<(), Failure> {
    let Some(index) = Index::of(set) else {
        set.set_meta(Bytes::new());
        return Ok(());
    };
    let mut rank = index.rank(set, start)?;
    let mut changes = Vec::new();
    let end = rank.saturating_add(count);
    while rank < end {
        let (start, ranks) = index.leaf_at(set, rank);
        // A node is missing if the program has failed to fetch it.
        if ranks.end <= rank {
            break;
        }
        changes.push((start, -(ranks.end.min(end) - rank).cast_signed()));
        rank = ranks.end;
    }
    set.uncounted = changes;
    Ok(())
}

/// Counts the changes of an operation in the index of `set`, if it has one. Each node is written at most
/// once.
pub(in crate::types) fn update(set: &mut Collection<'_>) -> Result<(), Failure> {
    if set.uncounted.is_empty() {
        return Ok(());
    }
    let meta = set.meta().clone();
    let mut changes = std::mem::take(&mut set.uncounted);
    changes.sort_unstable();
    match Index::decode(&meta, set.row_prefix()) {
        Some(index) => Writer::run(set, index, &changes, 0).map(drop),
        None => Ok(()),
    }
}

/// Takes one step of building the index of `set`. Returns `true` if no further step is needed.
pub(in crate::types) fn build(set: &mut Collection<'_>) -> Result<bool, Failure> {
    let meta = set.meta().clone();
    let (start, end) = bounds(set);
    let index = match Index::decode(&meta, set.row_prefix()) {
        _ if set.is_packed() => return Ok(true),
        Some(index) if index.is_complete => return Ok(true),
        Some(index) => index,
        None => {
            let ignored = set.take(
                &Interval::prefixed(&[FAMILY]),
                Direction::Forward,
                DELETED_NODES_MAX,
            )?;
            if !ignored.is_empty() {
                ignored
                    .iter()
                    .for_each(|(part, node)| set.remove_seen(part, node));
                return Ok(false);
            }
            let whole = Entry {
                start: start.into(),
                members: set.length,
                node: LEAF,
            };
            Index {
                owner: xxh3_64(set.row_prefix()),
                is_complete: false,
                last_node: LEAF,
                entries: vec![whole],
            }
        }
    };
    Writer::run(set, index, &[(RowKey::from(end), 0)], BUILT_LEAVES_MAX)
}

/// One pass that changes an index from its root to its leaves.
struct Writer<'w, 'c> {
    set: &'w mut Collection<'c>,
    last_node: u64,
    /// The number of leaves to cut from the last one, while the index is not complete.
    built_leaves: u64,
    has_large_leaf: bool,
}

impl Writer<'_, '_> {
    /// Counts the sorted `changes`, and returns `true` if the index is complete.
    fn run(
        set: &mut Collection<'_>,
        mut index: Index<'_>,
        changes: &[(RowKey, i64)],
        built_leaves: u64,
    ) -> Result<bool, Failure> {
        let (start, _) = bounds(set);
        let mut writer = Writer {
            set,
            last_node: index.last_node,
            built_leaves,
            has_large_leaf: false,
        };
        writer.count(&mut index.entries, start, changes, 0)?;
        while share(&index.entries) < index.entries.len() {
            index.entries = writer.add_nodes(&index.entries, share(&index.entries));
        }
        index.is_complete |= built_leaves > 0 && !writer.has_large_leaf;
        index.last_node = writer.last_node;
        set.set_meta(encode(&index));
        Ok(index.is_complete)
    }

    /// Counts `changes` in the `entries` of a node that begins at `start`.
    fn count(
        &mut self,
        entries: &mut Vec<Entry<'_>>,
        start: &[u8],
        mut changes: &[(RowKey, i64)],
        depth: usize,
    ) -> Result<(), Failure> {
        while let Some(((last, _), earlier)) = changes
            .split_last()
            .filter(|_| !entries.is_empty() && depth < DEPTH_MAX)
        {
            let at = position(entries, last);
            let entry = &mut entries[at];
            let start = if at == 0 { start } else { &entry.start };
            let (others, own) = changes.split_at(earlier.partition_point(|(part, _)| part[..] < *start));
            let members = entry
                .members
                .saturating_add_signed(own.iter().map(|(_, change)| change).sum());
            let siblings = match entry.node {
                LEAF if entry.members > LEAF_MEMBERS_MAX => {
                    self.divide_leaf(start, members, self.built_leaves)?
                }
                LEAF => self.divide_leaf(start, members, u64::MAX)?,
                node => self.count_in_node(node, start, own, depth + 1)?,
            };
            entry.members = members.saturating_sub(total(&siblings));
            entries.splice(at + 1..at + 1, siblings);
            changes = others;
        }
        entries.retain(|entry| entry.members > 0);
        entries.dedup_by(|next, entry| {
            let joined = entry.members.saturating_add(next.members);
            let joins = entry.node == LEAF && joined <= LEAF_MEMBERS;
            if joins {
                entry.members = joined;
            }
            joins
        });
        Ok(())
    }

    /// Counts `changes` in a stored node. Returns the entries of the nodes that were divided from its end.
    fn count_in_node(
        &mut self,
        node: u64,
        start: &[u8],
        changes: &[(RowKey, i64)],
        depth: usize,
    ) -> Result<Vec<Entry<'static>>, Failure> {
        let old = self.set.peek(&part_of(node));
        let mut entries = decode(old.as_ref());
        self.count(&mut entries, start, changes, depth)?;
        let (kept, moved) = entries.split_at(share(&entries));
        let new = (!kept.is_empty()).then(|| encode(kept));
        if new != old {
            self.set.set(&part_of(node), old.as_ref(), new);
        }
        Ok(self.add_nodes(moved, kept.len().max(1)))
    }

    /// Stores `entries` in new nodes with `share` entries each, and returns the entries of those nodes.
    fn add_nodes(&mut self, entries: &[Entry<'_>], share: usize) -> Vec<Entry<'static>> {
        let add = |entries: &[Entry<'_>]| {
            self.last_node = self.last_node.saturating_add(1);
            self.set
                .set(&part_of(self.last_node), None, Some(encode(entries)));
            Entry {
                start: entries[0].start.to_vec().into(),
                members: total(entries),
                node: self.last_node,
            }
        };
        entries.chunks(share).map(add).collect()
    }

    /// Divides the leaf at `start` if it has too many `members`. Returns at most `most` leaves that follow
    /// its first piece.
    fn divide_leaf(&mut self, start: &[u8], members: u64, most: u64) -> Result<Vec<Entry<'static>>, Failure> {
        let mut leaves = Vec::new();
        let mut previous = RowKey::new();
        if members <= LEAF_MEMBERS_MAX || most == 0 {
            return Ok(leaves);
        }
        let last = most.min(members / LEAF_MEMBERS - 1) * LEAF_MEMBERS;
        self.has_large_leaf |= members - last > LEAF_MEMBERS_MAX;
        self.set.pass((start, bounds(self.set).1), last + 1, |at, part| {
            if (at + 1).is_multiple_of(LEAF_MEMBERS) {
                previous = RowKey::from(part);
            } else if at > 0 && at.is_multiple_of(LEAF_MEMBERS) {
                // The shortest bound between the two parts lets a node hold the most entries.
                let shared = previous
                    .iter()
                    .zip(part)
                    .take_while(|(one, other)| one == other)
                    .count();
                let members = if at == last { members - last } else { LEAF_MEMBERS };
                leaves.push(Entry {
                    start: part[..=shared].to_vec().into(),
                    members,
                    node: LEAF,
                });
            }
        })?;
        Ok(leaves)
    }
}

/// Returns the number of `entries` that one node should hold.
fn share(entries: &[Entry<'_>]) -> usize {
    const NUMBERS_BYTES: usize = 4;
    const ENTRIES_MIN: usize = 3;
    let bytes: usize = entries
        .iter()
        .map(|entry| entry.start.len() + NUMBERS_BYTES)
        .sum();
    entries.len().div_ceil(
        bytes
            .div_ceil(INDEX_NODE_BYTES)
            .min(entries.len() / ENTRIES_MIN)
            .max(1),
    )
}

#[cfg(test)]
mod tests;
