//! Maintains the range map from the reports of range leaders.
//!
//! A reported descriptor is accepted only if it is newer than every other range that it overlaps. So the map
//! never holds two ranges for one key, and a group's generation never decreases. The map may have gaps.

use crate::answer::KnownRange;
use crate::descriptor::RangeDescriptor;
use crate::encoding::Described;
use crate::limits::REPLICAS_MAX;
use crate::record::{NodeRecord, Settings};
use crate::rows::{self, GroupRow, Ledger, Table};
use bytes::Bytes;
use flotilla_kv::State;
use multiraft::{GroupId, NodeId};
use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};

/// The result of applying one reported descriptor to the map.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The descriptor was stored in the map.
    Accepted,
    /// The map already has this descriptor and leader.
    Known,
    /// The map has newer information about this group or its keys.
    Stale,
    /// The descriptor is invalid. The text is stored in the journal, so existing texts must not change.
    Impossible(String),
}

/// The placeholder leader of a range for which no leader has reported yet.
pub(crate) const NOBODY: NodeId = NodeId(0);

/// Checks that a descriptor is valid, given that only IDs below `next_id` have been allocated. The error
/// texts are stored in the journal, so they must not change.
pub(crate) fn check(range: &RangeDescriptor, next_id: u64) -> Result<(), String> {
    let group = range.group;
    let is_meta = group == GroupId::META;
    let is_empty = range.end.as_ref().is_some_and(|end| *end <= range.start);
    let ids = range.replicas.keys().map(|replica| replica.0).chain([group.0]);
    let highest = ids.max().expect("the group's own id at least");
    let replicas = range.replicas.len();
    if group < GroupId::META {
        Err(format!("{group} is no group"))
    } else if is_meta != is_empty {
        Err(format!("the span of {group} is not what it may be"))
    } else if replicas == 0 || replicas > REPLICAS_MAX {
        Err(format!("{group} has {replicas} replicas"))
    } else if highest >= next_id {
        Err(format!(
            "{group} names the id {highest}, and none from {next_id} on was given out"
        ))
    } else {
        Ok(())
    }
}

/// Applies a descriptor to the map. `leader` reported it while leading the range in `term`.
pub(crate) fn accept<S: State + ?Sized>(
    state: &mut S,
    ledger: &mut Ledger,
    range: &RangeDescriptor,
    leader: NodeId,
    term: u64,
) -> Verdict {
    match check(range, ledger.next_id) {
        Err(why) => Verdict::Impossible(why),
        Ok(()) if range.group == GroupId::META => accept_meta(state, ledger, range, leader, term),
        Ok(()) => accept_range(state, ledger, range, leader, term),
    }
}

/// Stores the meta group's own descriptor. It is kept outside the map, because the group has no keys.
fn accept_meta<S: State + ?Sized>(
    state: &mut S,
    ledger: &mut Ledger,
    range: &RangeDescriptor,
    leader: NodeId,
    term: u64,
) -> Verdict {
    let key = rows::single(Table::Meta);
    let known: Option<KnownRange> = rows::get(state, &key);
    let new = match judge(
        known.as_ref(),
        known.as_ref().map(generation),
        range,
        leader,
        term,
    ) {
        Ok(new) => new,
        Err(verdict) => return verdict,
    };
    rows::put(state, key, &new);
    ledger.fleet_version += 1;
    Verdict::Accepted
}

fn accept_range<S: State + ?Sized>(
    state: &mut S,
    ledger: &mut Ledger,
    range: &RangeDescriptor,
    leader: NodeId,
    term: u64,
) -> Verdict {
    let group: Option<GroupRow> = rows::get(state, &rows::group(range.group));
    let row = group.as_ref().and_then(|group| group.row.as_deref());
    let known: Option<KnownRange> = row.and_then(|row| rows::get(state, row));
    let highest = group.as_ref().map(|group| group.generation);
    let new = match judge(known.as_ref(), highest, range, leader, term) {
        Ok(new) => new,
        Err(verdict) => return verdict,
    };
    let overlapped = overlapped(state, range);
    let is_newer = |(_, other): &(Bytes, KnownRange)| {
        other.range.group == range.group || generation(other) < range.generation
    };
    if !overlapped.iter().all(is_newer) {
        return Verdict::Stale;
    }
    // Delete the group's previous entry in the map explicitly, because it may lie outside the group's new
    // span, for example after a merge with its left neighbour was undone.
    if let Some(row) = row {
        state.delete(row);
        ledger.ranges -= 1;
    }
    displace(state, ledger, range.group, &overlapped);
    let row = rows::range_ending_at(range.end.as_deref());
    let group = GroupRow {
        generation: range.generation,
        row: Some(row.to_vec()),
    };
    put_group(state, range.group, &group);
    rows::put(state, row, &new);
    ledger.ranges += 1;
    ledger.map_version += 1;
    assert_alone(state, range);
    Verdict::Accepted
}

/// Removes a merged group from the map, and marks it so that all later reports of it count as stale.
pub(crate) fn end<S: State + ?Sized>(state: &mut S, ledger: &mut Ledger, group: GroupId) {
    let known: Option<GroupRow> = rows::get(state, &rows::group(group));
    if let Some(row) = known.and_then(|known| known.row) {
        state.delete(&row);
        ledger.ranges -= 1;
        ledger.map_version += 1;
    }
    let over = GroupRow {
        generation: u64::MAX,
        row: None,
    };
    put_group(state, group, &over);
}

/// Returns the lowest generation that the map still accepts for each group that was ever reported. The value
/// is `None` if the group was merged away.
pub fn generations<S: State + ?Sized>(state: &S) -> BTreeMap<u64, Option<u64>> {
    let mut found = BTreeMap::new();
    let first = rows::single(Table::Groups);
    rows::scan(
        state,
        Table::Groups,
        Bound::Included(&first),
        |key, row: GroupRow| {
            let id = u64::from_be_bytes(*key.last_chunk().expect("these rows are numbered"));
            found.insert(id, (row.generation != u64::MAX).then_some(row.generation));
            ControlFlow::Continue(())
        },
    );
    found
}

/// The part of the meta group's state that `flotilla debug recover` plans from.
pub struct Contents {
    /// The range map, in key order.
    pub ranges: Vec<KnownRange>,
    /// The lowest group or replica ID that has not been allocated.
    pub next_id: u64,
    pub nodes: Vec<NodeRecord>,
    /// The labels that operators have set, by node.
    pub labels: BTreeMap<u64, rows::Labels>,
    pub settings: Settings,
}

/// Reads the map, the nodes and the placement rules.
pub fn contents<S: State + ?Sized>(state: &S) -> Contents {
    let nodes = rows::nodes(state);
    let labels = nodes.iter().filter_map(|record| {
        let id = record.member.node.0;
        Some((id, rows::get(state, &rows::numbered(Table::Labels, id))?))
    });
    Contents {
        ranges: rows::all(state, Table::Ranges),
        next_id: rows::ledger(state).next_id,
        labels: labels.collect(),
        nodes,
        settings: rows::settings(state),
    }
}

/// Compares a report with what the map knows of the same group. Returns the row to write, or the verdict if
/// there is nothing to write.
fn judge(
    known: Option<&KnownRange>,
    highest: Option<u64>,
    range: &RangeDescriptor,
    leader: NodeId,
    term: u64,
) -> Result<KnownRange, Verdict> {
    if highest.is_some_and(|highest| range.generation < highest) {
        return Err(Verdict::Stale);
    }
    let mut new = KnownRange {
        range: Described(range.clone()),
        leader,
        term,
    };
    let Some(known) = known else { return Ok(new) };
    if generation(known) == range.generation && known.range.0 != *range {
        return Err(Verdict::Impossible(format!(
            "{} has two descriptors of generation {}",
            range.group, range.generation
        )));
    }
    // Keep the known leader unless the report has a higher term. A term has only one leader, and a report
    // from an older term does not show the current one.
    if known.leader != NOBODY && term <= known.term {
        new.leader = known.leader;
        new.term = known.term;
    }
    if new == *known {
        Err(Verdict::Known)
    } else {
        Ok(new)
    }
}

/// Returns the row keys and entries of all ranges that share a key with `range`.
fn overlapped<S: State + ?Sized>(state: &S, range: &RangeDescriptor) -> Vec<(Bytes, KnownRange)> {
    let mut found = Vec::new();
    rows::ranges_behind(state, &range.start, |row, other| {
        if range.end.as_ref().is_some_and(|end| other.range.start >= *end) {
            return ControlFlow::Break(());
        }
        found.push((Bytes::copy_from_slice(row), other));
        ControlFlow::Continue(())
    });
    found
}

fn assert_alone<S: State + ?Sized>(state: &S, range: &RangeDescriptor) {
    let there = overlapped(state, range);
    assert!(
        matches!(&there[..], [(_, only)] if only.range.0 == *range),
        "G2: {range:?} is not alone: {there:?}"
    );
}

/// Removes the `overlapped` ranges of other groups from the map, because a newer range has taken their keys.
/// Their generations stay recorded.
fn displace<S: State + ?Sized>(
    state: &mut S,
    ledger: &mut Ledger,
    by: GroupId,
    overlapped: &[(Bytes, KnownRange)],
) {
    for (row, other) in overlapped.iter().filter(|(_, other)| other.range.group != by) {
        state.delete(row);
        ledger.ranges -= 1;
        let group = GroupRow {
            generation: generation(other),
            row: None,
        };
        put_group(state, other.range.group, &group);
    }
}

fn put_group<S: State + ?Sized>(state: &mut S, group: GroupId, new: &GroupRow) {
    let key = rows::group(group);
    let before: Option<GroupRow> = rows::get(state, &key);
    assert!(
        before
            .as_ref()
            .is_none_or(|before| before.generation <= new.generation),
        "G3: {group} goes back from {before:?} to {new:?}"
    );
    rows::put(state, key, new);
}

fn generation(known: &KnownRange) -> u64 {
    known.range.generation
}
