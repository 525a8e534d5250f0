//! Checks the invariants of ranges (H7).
//!
//! The ranges of all groups, each as of the last entry that any replica applied, cover every key exactly
//! once. A write takes effect in the range that owns its key. No two groups on a node share a key. Each
//! change of a range raises its generation, and a generation identifies the same range on every replica. Each
//! child that a split announces is created once, as announced.
//!
//! A merge deletes a group. When the left neighbour reports that it has absorbed the keys, the group must be
//! frozen for that merge, and it never resumes. From then on its replicas own no keys, however long they
//! remain. The members of a frozen range may change without a new generation.

use super::{Verdict, View, require};
use crate::keys;
use crate::machine::{AppliedEntry, MergeEffect, State};
use flotilla_meta::descriptor::RangeDescriptor;
use multiraft::{Birth, EntryId, GroupId, Index, NodeId, SplitChild};
use std::collections::BTreeMap;
use std::sync::Arc;

const TILES: &str = "H7 every key is in one range";
const PLACE: &str = "H7 a write takes effect where its key is";
const NODE: &str = "H7 a key is in one range of a node";
const GENERATION: &str = "H6 generations grow";
const AGREED: &str = "H8 a generation is one range";
const BIRTH: &str = "a child is what its split says";
const HOME: &str = "a group lives on one worker of a node";
const IDS: &str = "ids are used once";
const TAKEN: &str = "a range takes only what was frozen for it";
const OVER: &str = "a range that was merged away is over";

type Range = Arc<RangeDescriptor>;

/// A group that a split made.
#[derive(Debug, PartialEq, Eq)]
struct AnnouncedChild {
    by: (GroupId, Index),
    range: Range,
}

/// The checker's model of all ranges.
#[derive(Debug)]
pub(super) struct Ranges {
    /// Each group's range as of the last entry that any replica applied.
    latest: BTreeMap<GroupId, (Index, Range)>,
    generations: BTreeMap<(GroupId, u64), Range>,
    /// The range of each initialized replica.
    held: BTreeMap<(NodeId, GroupId), Range>,
    /// The applied index of each replica.
    applied: BTreeMap<(NodeId, GroupId), Index>,
    /// Replicas that a restart set back, with the index that they must reach again. Until then they may hold
    /// keys that they had handed to other ranges.
    thrown_back: BTreeMap<(NodeId, GroupId), Index>,
    announced: BTreeMap<GroupId, AnnouncedChild>,
    /// The neighbour that each frozen range is to merge into.
    frozen: BTreeMap<GroupId, GroupId>,
    /// Groups that were merged away, with the group that absorbed each.
    over: BTreeMap<GroupId, GroupId>,
    /// The ranges of the groups that were merged away.
    given: Vec<Range>,
    /// The groups merged away since the last call of `take_absorbed`.
    absorbed: Vec<GroupId>,
    /// The index up to which the merges of each group have been checked.
    merged: BTreeMap<GroupId, Index>,
    /// The number of merges that were abandoned.
    pub(super) thawed: u64,
    /// The replicas created since the last call of `after_turn`.
    births: Vec<(NodeId, Birth)>,
    changed: bool,
}

impl Ranges {
    pub(super) fn new(founded: impl Iterator<Item = RangeDescriptor>) -> Ranges {
        let founded = founded.map(|range| (range.group, (Index(0), Arc::new(range))));
        Ranges {
            latest: founded.collect(),
            generations: BTreeMap::new(),
            held: BTreeMap::new(),
            applied: BTreeMap::new(),
            thrown_back: BTreeMap::new(),
            announced: BTreeMap::new(),
            frozen: BTreeMap::new(),
            over: BTreeMap::new(),
            given: Vec::new(),
            absorbed: Vec::new(),
            merged: BTreeMap::new(),
            thawed: 0,
            births: Vec::new(),
            changed: false,
        }
    }

    /// Returns a group's range as of the last entry that any replica applied.
    pub(super) fn latest(&self, group: GroupId) -> &Range {
        &self.latest[&group].1
    }

    /// Returns the group whose latest range contains `key`.
    pub(super) fn group_of(&self, key: u8) -> GroupId {
        let key = keys::name(key);
        let mut ranges = self.latest.values().map(|(_, range)| range);
        let found = ranges.find(|range| range.span().contains(&key));
        found.expect("every key is in one range").group
    }

    /// Checks that a write takes effect in the range that owns its key. Called when the first replica applies
    /// the entry.
    pub(super) fn on_applied(&self, applied: &AppliedEntry) -> Verdict {
        let Some(command) = applied.command else {
            return Ok(());
        };
        let group = applied.group;
        let key = keys::name(command.key);
        let range = self.latest.get(&group).map(|(_, range)| range);
        let is_there = range.is_some_and(|range| range.span().contains(&key));
        require(is_there && !self.frozen.contains_key(&group), PLACE, || {
            let id = applied.id;
            format!(
                "{group}: write {} of {key:?} takes effect by {id}, the range is {range:?}",
                command.write
            )
        })
    }

    /// Records that entry `id` split a range into `ranges`. The first of them keeps the group.
    pub(super) fn on_split(&mut self, id: EntryId, ranges: &[RangeDescriptor]) -> Verdict {
        let parent = ranges[0].group;
        self.advance(parent, id.index, &Arc::new(ranges[0].clone()));
        for range in &ranges[1..] {
            let news = AnnouncedChild {
                by: (parent, id.index),
                range: Arc::new(range.clone()),
            };
            let group = range.group;
            let is_new = !self.latest.contains_key(&group);
            require(is_new || self.announced.get(&group) == Some(&news), IDS, || {
                format!("{news:?} where {:?} is known", self.latest.get(&group))
            })?;
            self.advance(group, SplitChild::BASE.index, &news.range);
            self.announced.insert(group, news);
        }
        Ok(())
    }

    /// Checks a step of a merge. The first replica that applies the step stands for all replicas.
    pub(super) fn on_merge(
        &mut self,
        node: NodeId,
        (group, id): (GroupId, EntryId),
        step: &MergeEffect,
    ) -> Verdict {
        let known = self.merged.entry(group).or_default();
        if id.index <= *known {
            // The absorbed keys may have moved to other ranges since. This replica holds them until it
            // applies that change too.
            let latest = self.latest.get(&group).map_or(id.index, |latest| latest.0);
            if let MergeEffect::Absorbed(_) = step
                && latest > id.index
            {
                let until = self.thrown_back.entry((node, group)).or_default();
                *until = latest.max(*until);
            }
            return Ok(());
        }
        *known = id.index;
        match step {
            MergeEffect::Frozen(into) if !self.over.contains_key(&group) => {
                self.frozen.insert(group, *into);
            }
            MergeEffect::Frozen(_) => {}
            MergeEffect::Thawed => {
                self.thawed += u64::from(self.frozen.remove(&group).is_some());
                let over = self.over.get(&group);
                return require(over.is_none(), OVER, || {
                    format!("{node}: {group} goes on by {id}, and {over:?} has its keys")
                });
            }
            MergeEffect::Absorbed(range) => return self.absorb((group, id), range),
        }
        Ok(())
    }

    fn absorb(&mut self, (group, id): (GroupId, EntryId), range: &Range) -> Verdict {
        let before = Arc::clone(self.latest(group));
        let taken: Vec<Range> = self
            .latest
            .values()
            .map(|(_, other)| other)
            .filter(|other| other.group != group && !other.span().is_empty())
            .filter(|other| before.end.as_ref().is_some_and(|end| other.start >= *end))
            .filter(|other| range.end.as_ref().is_none_or(|end| other.start < *end))
            .cloned()
            .collect();
        let right = match &taken[..] {
            [right] if right.end == range.end => self.frozen.get(&right.group).filter(|into| **into == group),
            _ => None,
        };
        require(right.is_some(), TAKEN, || {
            format!("{before:?} became {range:?} by {id}, and took {taken:?}")
        })?;
        let right = taken[0].group;
        let had = Arc::new(RangeDescriptor::clone(&taken[0]));
        self.frozen.remove(&right);
        self.latest.remove(&right);
        self.over.insert(right, group);
        self.given.push(had);
        self.absorbed.push(right);
        self.advance(group, id.index, range);
        Ok(())
    }

    /// Returns the groups that were merged away since the last call.
    pub(super) fn take_absorbed(&mut self) -> Vec<GroupId> {
        std::mem::take(&mut self.absorbed)
    }

    /// Returns some frozen range and the neighbour that it is to merge into.
    pub(super) fn frozen(&self) -> Option<(GroupId, GroupId)> {
        self.frozen.iter().next().map(|(group, into)| (*group, *into))
    }

    /// Returns `true` once a neighbour has absorbed the group's keys.
    pub(super) fn is_over(&self, group: GroupId) -> bool {
        self.over.contains_key(&group)
    }

    /// Checks a replica's new state. After a restart or a snapshot, it is not compared with the previous
    /// state.
    pub(super) fn on_state(&mut self, node: NodeId, state: &State, is_next: bool) -> Verdict {
        let State { group, range, .. } = state;
        let place = (node, *group);
        self.applied.insert(place, state.applied.index);
        let caught_up = |index: &Index| *index <= state.applied.index;
        if self.thrown_back.get(&place).is_some_and(caught_up) {
            self.thrown_back.remove(&place);
            self.changed = true;
        }
        let before = self.held.get(&place).cloned();
        if before.as_ref().is_some_and(|before| Arc::ptr_eq(before, range)) {
            return Ok(());
        }
        self.held.insert(place, Arc::clone(range));
        self.changed = true;
        self.advance(*group, state.applied.index, range);
        if state.is_frozen {
            return Ok(());
        }
        if let Some(before) = before.filter(|before| is_next && before != range) {
            require(before.generation < range.generation, GENERATION, || {
                format!("{node}: {before:?} became {range:?}")
            })?;
        }
        let first = self.generations.entry((*group, range.generation));
        let first = first.or_insert_with(|| Arc::clone(range));
        require(first == range, AGREED, || {
            format!("{node}: has {range:?}, others have {first:?}")
        })
    }

    fn advance(&mut self, group: GroupId, index: Index, range: &Range) {
        let latest = self.latest.get(&group);
        if latest.is_none_or(|latest| latest.0 < index) && !self.over.contains_key(&group) {
            self.latest.insert(group, (index, Arc::clone(range)));
            self.changed = true;
        }
    }

    /// Records that a replica was created.
    pub(super) fn on_created(&mut self, node: NodeId, birth: &Birth) {
        self.births.push((node, birth.clone()));
    }

    /// Runs the checks that need all effects of a node's turn.
    pub(super) fn after_turn(&mut self, view: &View, node: NodeId) -> Verdict {
        for (node, birth) in std::mem::take(&mut self.births) {
            self.check_birth(node, &birth)?;
            let workers = view.workers(node, birth.group);
            require(workers <= 1, HOME, || {
                format!("{node}: {} lives on {workers} workers", birth.group)
            })?;
        }
        if std::mem::take(&mut self.changed) {
            self.check_tiles()?;
            self.check_node(node)?;
        }
        Ok(())
    }

    fn check_birth(&self, node: NodeId, birth: &Birth) -> Verdict {
        let Some(split) = birth.split else {
            return Ok(());
        };
        let announced = self.announced.get(&birth.group);
        let is_so = announced.is_some_and(|AnnouncedChild { by, range }| {
            *by == (split.parent, split.at)
                && range.replica_on(node) == Some(birth.replica)
                && range.replicas == birth.membership.nodes
                && range.encode() == birth.descriptor
        });
        require(is_so, BIRTH, || {
            format!("{node}: {birth:?}, announced was {announced:?}")
        })
    }

    fn check_tiles(&self) -> Verdict {
        let ranges = self.latest.values().map(|(_, range)| range);
        let mut ranges: Vec<&Range> = ranges.filter(|range| !range.span().is_empty()).collect();
        ranges.sort_by(|one, other| one.start.cmp(&other.start));
        let ends = ranges.iter().map(|range| range.end.as_ref());
        let starts = ranges
            .iter()
            .skip(1)
            .map(|range| Some(&range.start))
            .chain([None]);
        let is_tiled = ranges[0].start.is_empty() && ends.eq(starts);
        require(is_tiled, TILES, || format!("{ranges:?}"))
    }

    fn check_node(&self, node: NodeId) -> Verdict {
        let held = self.held.range((node, GroupId(0))..=(node, GroupId(u64::MAX)));
        let held = held
            .filter(|(place, _)| !self.thrown_back.contains_key(place) && !self.over.contains_key(&place.1));
        let held = held.map(|(_, range)| range);
        let mut held: Vec<&Range> = held.filter(|range| !range.span().is_empty()).collect();
        held.sort_by(|one, other| one.start.cmp(&other.start));
        // A lagging replica may absorb keys for which its node already has a newer range. The overlap lasts
        // until the replica applies the split that created that range.
        let is_late = |pair: &&[&Range]| {
            let were_merged = self
                .given
                .iter()
                .any(|right| right.span().contains(&pair[1].start));
            were_merged && pair[0].generation != pair[1].generation
        };
        let mut pairs = held.windows(2).filter(|pair| !is_late(pair));
        let overlaps = pairs.find(|pair| pair[0].end.as_ref().is_none_or(|end| *end > pair[1].start));
        require(overlaps.is_none(), NODE, || format!("{node}: {overlaps:?}"))
    }

    pub(super) fn on_destroyed(&mut self, node: NodeId, group: GroupId) {
        let place = (node, group);
        self.held.remove(&place);
        self.applied.remove(&place);
        self.thrown_back.remove(&place);
    }

    pub(super) fn on_crashed(&mut self, node: NodeId) {
        self.held.retain(|(other, _), _| *other != node);
        let (lost, kept) = std::mem::take(&mut self.applied)
            .into_iter()
            .partition(|((other, _), _)| *other == node);
        self.applied = kept;
        let lost: BTreeMap<(NodeId, GroupId), Index> = lost;
        for (place, index) in lost {
            let furthest = self.thrown_back.entry(place).or_insert(index);
            *furthest = index.max(*furthest);
        }
        self.births.clear();
    }
}
