//! The ranges (H7): those of all groups, each as of the last entry that anybody applied, have every key once; a write takes
//! effect where its key is; no two groups of a node have a key in common. Each change of a range raises its generation, which
//! names one range, whoever looks. What a split announces comes to life, as it says and once.
//!
//! A merge ends a group: when its left neighbour says that it has its keys, it must be frozen for just that, and it never goes on. Its
//! replicas are nobody's from then on, however long they stay. Of a frozen range the members may change while its generation stays.

use super::{Verdict, View, require};
use crate::sim::keys;
use crate::sim::machine::{Applied, Merging, State};
use flotilla::meta::descriptor::RangeDescriptor;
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
struct Announced {
    by: (GroupId, Index),
    range: Range,
}

/// All that is known of ranges.
#[derive(Debug)]
pub(super) struct Ranges {
    /// As of the last entry that anybody applied.
    latest: BTreeMap<GroupId, (Index, Range)>,
    generations: BTreeMap<(GroupId, u64), Range>,
    /// What each replica with a state has.
    held: BTreeMap<(NodeId, GroupId), Range>,
    /// Up to where each replica has applied its log.
    applied: BTreeMap<(NodeId, GroupId), Index>,
    /// Replicas that a restart threw back, and up to where: until then they have again what they had lost to others.
    thrown_back: BTreeMap<(NodeId, GroupId), Index>,
    announced: BTreeMap<GroupId, Announced>,
    /// Which neighbour each frozen range is frozen for.
    frozen: BTreeMap<GroupId, GroupId>,
    /// Groups that were merged away, and who took their keys.
    over: BTreeMap<GroupId, GroupId>,
    /// The keys that they had.
    given: Vec<Range>,
    /// Since the last look.
    absorbed: Vec<GroupId>,
    /// Up to which entry the merges of each group are known.
    merged: BTreeMap<GroupId, Index>,
    /// How often a merge was given up.
    pub(super) thawed: u64,
    /// Since the last look.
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

    /// A group's range as of the last entry that anybody applied.
    pub(super) fn latest(&self, group: GroupId) -> &Range {
        &self.latest[&group].1
    }

    /// The group whose range has a key by then.
    pub(super) fn group_of(&self, key: u8) -> GroupId {
        let key = keys::name(key);
        let mut ranges = self.latest.values().map(|(_, range)| range);
        let found = ranges.find(|range| range.span().contains(&key));
        found.expect("every key is in one range").group
    }

    /// An entry was applied for the first time anywhere.
    pub(super) fn on_applied(&self, applied: &Applied) -> Verdict {
        let Some(command) = applied.command else {
            return Ok(());
        };
        let (group, key) = (applied.group, keys::name(command.key));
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

    /// An entry split a range into these, the first of which keeps the group.
    pub(super) fn on_split(&mut self, id: EntryId, ranges: &[RangeDescriptor]) -> Verdict {
        let parent = ranges[0].group;
        self.advance(parent, id.index, &Arc::new(ranges[0].clone()));
        for range in &ranges[1..] {
            let news = Announced {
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

    /// An entry of a merge had an effect. The first replica that applies it tells of all.
    pub(super) fn on_merge(
        &mut self,
        node: NodeId,
        (group, id): (GroupId, EntryId),
        step: &Merging,
    ) -> Verdict {
        let known = self.merged.entry(group).or_default();
        if id.index <= *known {
            // What it took may have gone to others since: it has it until it applies that, too.
            let latest = self.latest.get(&group).map_or(id.index, |latest| latest.0);
            if let Merging::Absorbed(_) = step
                && latest > id.index
            {
                let until = self.thrown_back.entry((node, group)).or_default();
                *until = latest.max(*until);
            }
            return Ok(());
        }
        *known = id.index;
        match step {
            Merging::Frozen(into) if !self.over.contains_key(&group) => {
                self.frozen.insert(group, *into);
            }
            Merging::Frozen(_) => {}
            Merging::Thawed => {
                self.thawed += u64::from(self.frozen.remove(&group).is_some());
                let over = self.over.get(&group);
                return require(over.is_none(), OVER, || {
                    format!("{node}: {group} goes on by {id}, and {over:?} has its keys")
                });
            }
            Merging::Absorbed(range) => return self.absorb((group, id), range),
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

    /// Groups that were merged away since the last look.
    pub(super) fn take_absorbed(&mut self) -> Vec<GroupId> {
        std::mem::take(&mut self.absorbed)
    }

    /// A range that serves nothing, and for whom.
    pub(super) fn frozen(&self) -> Option<(GroupId, GroupId)> {
        self.frozen.iter().next().map(|(group, into)| (*group, *into))
    }

    /// True once its neighbour has the group's keys.
    pub(super) fn is_over(&self, group: GroupId) -> bool {
        self.over.contains_key(&group)
    }

    /// A replica's state is this now. After a restart or a snapshot nothing is said of what it was before.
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

    /// A replica begins to exist.
    pub(super) fn on_born(&mut self, node: NodeId, birth: &Birth) {
        self.births.push((node, birth.clone()));
    }

    /// Everything that a turn did was seen.
    pub(super) fn on_looked(&mut self, view: &View, node: NodeId) -> Verdict {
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
        let is_so = announced.is_some_and(|Announced { by, range }| {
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
        // A replica that lags may absorb keys of which its node has a newer range already, until it comes to the split that made that one.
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

    pub(super) fn on_buried(&mut self, node: NodeId, group: GroupId) {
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
