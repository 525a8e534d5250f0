//! Decides what happens to each range in a recovery, so that every key belongs to exactly one range
//! afterwards.
//!
//! The planner does no I/O. It works in these steps:
//!
//! 1. A range without a majority continues with its best replica.
//! 2. Where ranges overlap, the newer one keeps the keys. The older one is trimmed, or deleted if it loses
//!    its first key.
//! 3. Keys without a range are split out of outdated replicas that still hold them. The remaining keys get
//!    empty ranges.
//! 4. Each changed range gets a generation above that of every range known to have held one of its keys.
//!    Otherwise the meta group's range map and the route tables would ignore it.
//!
//! A range that has its majority is recovered too if the plan depends on its log, for example to abort a
//! merge. That loses nothing, because its best replica has every committed entry. If some nodes have no
//! collected file and are not declared lost, only steps 1 and 4 are safe.

use crate::info::{Info, Replica, Unborn};
use crate::plan::{Host, IDS_PER_RANGE, Item, Loss, Missing, NewMeta, Plan, Seen, TERMS, Verdict};
use crate::replay::Absorb;
use crate::span::{Range, Span};
use crate::survey::Survey;
use crate::unused;
use flotilla_config::exit::{Code, Failure};
use flotilla_meta::Settings;
use flotilla_meta::limits::GRANT_IDS_MAX;
use multiraft::GroupId;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

const META: u64 = GroupId::META.0;

/// The gap between the highest known ID and the first new one, because lost nodes may have used IDs that no
/// file mentions. A meta group that has kept its majority skips the gap in whole blocks while it also grants
/// IDs to nodes. The extra half block keeps those grants away from the new IDs.
const ID_DISTANCE: u64 = 16 * GRANT_IDS_MAX + GRANT_IDS_MAX / 2;

/// The maximum number of generations that an outdated replica goes through while its data is split off and it
/// is deleted.
const LEAVING_GENERATIONS: u64 = 8;

/// Computes the recovery plan from the collected files. If `lost` is `None`, all known nodes without a file
/// count as lost.
pub(crate) fn plan(infos: &[Info], lost: Option<BTreeSet<u64>>, drop_merged: bool) -> Result<Plan, Failure> {
    let survey = Survey::of(infos, lost)?;
    let mut planner = Planner {
        survey: &survey,
        items: BTreeMap::new(),
        revived: BTreeSet::new(),
        ending: BTreeSet::new(),
        next_id: survey.next_id().saturating_add(ID_DISTANCE),
    };
    if planner.next_id > u64::MAX / 2 {
        return Err(
            Failure::new(Code::Usage, "the files contain IDs that are too large").hint("collect them again"),
        );
    }
    planner.judge()?;
    planner.resolve_overlaps(drop_merged)?;
    let mut gaps = None;
    if survey.is_complete {
        planner.salvage()?;
        gaps = Some(planner.fill_gaps());
        planner.end_merges()?;
    } else {
        planner.check_uncollected_owners()?;
    }
    planner.list_gone_ranges(gaps.as_deref());
    if !drop_merged {
        planner.check_merged()?;
    }
    let history = History::of(&planner);
    if survey.is_complete {
        planner.recover_dependent(&history)?;
    }
    planner.mark_undone_merges();
    let losses = planner.losses(&history);
    let unused_copies = unused::copies(&survey, &planner.items, &losses);
    let new_meta = planner.replace_meta();
    planner.raise_generations(&history);
    let nodes = infos.iter().map(|info| Seen {
        node: info.node,
        file: info.file.clone(),
        last_record: info.last_record,
    });
    let uses_ids = |item: &Item| item.host.is_some() || item.trim_id.is_some();
    let skips_ids = planner.verdict(META) != Some(Verdict::Works) || planner.items.values().any(uses_ids);
    Ok(Plan {
        cluster: infos[0].cluster.clone(),
        lost: survey.lost.clone(),
        nodes: nodes.collect(),
        gaps,
        losses,
        next_id: if skips_ids {
            planner.next_id
        } else {
            survey.next_id()
        },
        new_meta,
        has_old_files: false,
        unused_copies,
        may_miss_ranges: !survey.has_current_map(),
        items: planner.items.into_values().collect(),
    })
}

struct Planner<'a> {
    survey: &'a Survey<'a>,
    items: BTreeMap<u64, Item>,
    /// Ranges that the meta group recorded as merged away, but that hold the last copy of their keys. See
    /// [`NewMeta::revived`].
    revived: BTreeSet<u64>,
    /// Ranges with a majority that have already been merged into a neighbour. The running cluster will delete
    /// them, so they must not be unfrozen.
    ending: BTreeSet<u64>,
    next_id: u64,
}

impl<'a> Planner<'a> {
    fn verdict(&self, id: u64) -> Option<Verdict> {
        self.items.get(&id).map(|item| item.verdict)
    }

    fn works(&self, id: u64) -> bool {
        self.verdict(id) == Some(Verdict::Works)
    }

    fn item(&mut self, id: u64) -> &mut Item {
        self.items.get_mut(&id).expect("the ID is from the items")
    }

    /// Returns the data ranges that serve after the recovery, as far as that is decided.
    fn served(&self) -> impl Iterator<Item = (u64, &Range)> {
        let items = self.items.values().filter(|item| item.id != META);
        items.filter_map(|item| Some((item.id, item.served()?)))
    }

    /// Returns the best replica of each range that has its majority and is not being deleted.
    fn working(&self) -> Vec<&'a Replica> {
        let survey = self.survey;
        let ids = self
            .items
            .keys()
            .filter(|id| self.works(**id) && !self.ending.contains(id));
        ids.filter_map(|id| Some(survey.best(*id)?.1)).collect()
    }

    /// Marks range `id` to continue with its best replica as the only voter. Does nothing if the range
    /// already has another verdict or is about to be deleted.
    fn recover(&mut self, id: u64) -> Result<(), Failure> {
        if self.works(id) && !self.ending.contains(&id) {
            let survivor = self.survey.survivor(id)?;
            let item = self.item(id);
            item.verdict = Verdict::Recovered;
            item.survivor = survivor;
        }
        Ok(())
    }

    fn take_id(&mut self) -> u64 {
        self.next_id += IDS_PER_RANGE;
        self.next_id - IDS_PER_RANGE
    }

    fn judge(&mut self) -> Result<(), Failure> {
        let survey = self.survey;
        for id in survey.ids() {
            let Some((_, best)) = survey.best(id) else {
                self.items.insert(id, Item::new(id, None, Verdict::Gone));
                continue;
            };
            self.items
                .insert(id, Item::new(id, best.range.clone(), Verdict::Works));
            // Detect an earlier plan that was applied on only some nodes. The replicas that it missed could
            // elect a second leader.
            let was_missed = |(_, other): (u64, &Replica)| {
                other.is_usable()
                    && !best.members.nodes.contains_key(&other.replica)
                    && other.last.term + TERMS / 2 < best.last.term
            };
            if !survey.has_majority(id) || (survey.is_complete && survey.replicas(id).any(was_missed)) {
                self.recover(id)?;
                let unplanned = best.unborn.iter().map(|unborn| unborn.id);
                self.item(id).unborn = unplanned.filter(|id| survey.best(*id).is_none()).collect();
            }
        }
        self.cut_declined();
        Ok(())
    }

    /// Drops an uncommitted `Absorb` entry if the lost nodes committed a `Decline` in its place. Otherwise
    /// keys would have two owners, and the writes that the neighbour accepted after it was unfrozen would be
    /// lost.
    fn cut_declined(&mut self) {
        let survey = self.survey;
        for id in survey.ids() {
            let survivor = self.items.get(&id).and_then(|item| item.survivor.as_ref());
            let Some(survivor) = survivor else {
                continue;
            };
            let Some((_, best)) = survey.best(id) else {
                continue;
            };
            let was_declined = |absorb: &&Absorb| {
                let mut others = self.served().filter(|(other, _)| *other != id);
                absorb.index > survivor.commit && others.any(|(id, range)| has_thawed(absorb, id, range))
            };
            let Some(absorb) = best.absorbs.iter().find(was_declined) else {
                continue;
            };
            let item = self.item(id);
            item.range = Some(absorb.left.clone());
            if let Some(survivor) = &mut item.survivor {
                survivor.cut = Some(absorb.index);
            }
            for dropped in best.unborn.iter().filter(|unborn| unborn.index > absorb.index) {
                self.items.remove(&dropped.id);
            }
        }
    }

    /// Returns the ranges that have been merged into a serving range. Their IDs cannot serve again, because a
    /// later merge would consider them merged already and delete them without copying their rows.
    fn absorbed(&self) -> BTreeSet<u64> {
        let mut all = BTreeSet::new();
        for (id, _) in self.served() {
            let Some((_, best)) = self.survey.best(id) else {
                continue;
            };
            let cut = self.items[&id]
                .survivor
                .as_ref()
                .and_then(|survivor| survivor.cut);
            let mut absorbed = best.absorbed.clone();
            for absorb in &best.absorbs {
                if cut.is_some_and(|cut| absorb.index >= cut) {
                    absorbed.remove(&absorb.id);
                } else {
                    absorbed.insert(absorb.id);
                };
            }
            all.extend(absorbed);
        }
        all
    }

    fn resolve_overlaps(&mut self, drop_merged: bool) -> Result<(), Failure> {
        let survey = self.survey;
        let absorbed = self.absorbed();
        let is_certain = survey.is_complete;
        let is_active = |id: u64| {
            let is_frozen = survey
                .best(id)
                .is_some_and(|(_, best)| best.frozen_into.is_some());
            self.works(id) && !is_frozen && !absorbed.contains(&id) && !survey.is_merged(id)
        };
        let ranges = self
            .served()
            .map(|(id, range)| (id, range.clone(), is_active(id)));
        let mut ranges: Vec<(u64, Range, bool)> = ranges.collect();
        ranges.sort_by_cached_key(|(_, range, is_active)| {
            Reverse((
                *is_active && is_certain,
                range.generation,
                range.span.start.clone(),
            ))
        });
        let mut taken: Vec<Span> = Vec::new();
        for (id, Range { span, .. }, is_active) in ranges {
            let own = span.without(&taken).into_iter().next();
            let is_covered = own.is_none();
            let own = own.filter(|own| own.start == span.start);
            let is_over = absorbed.contains(&id) || (survey.is_merged(id) && (drop_merged || !is_certain));
            match own {
                _ if is_active && (is_certain || own.is_some()) => taken.push(span),
                _ if is_covered && self.ends_by_itself(id) => drop(self.ending.insert(id)),
                Some(own) if !is_over && (own == span || survey.is_complete || self.works(id)) => {
                    if own != span && survey.is_complete {
                        self.trim(id, &own)?;
                    }
                    self.revived.extend(survey.is_merged(id).then_some(id));
                    taken.push(own);
                }
                Some(_) if is_over => self.retire(id, Verdict::MergedAway),
                _ => self.retire(id, Verdict::Outdated),
            }
        }
        Ok(())
    }

    /// Returns `true` if the range has its majority and the running cluster can finish its merge. It must not be deleted here, because
    /// the `Absorb` in its neighbour's log may not be committed.
    fn ends_by_itself(&self, id: u64) -> bool {
        let into = self.survey.best(id).and_then(|(_, best)| best.frozen_into);
        let left = into
            .filter(|into| self.works(*into))
            .and_then(|into| self.survey.best(into));
        let is_absorbed = left.is_some_and(|(_, left)| left.absorbed.contains(&id));
        self.works(id) && (is_absorbed || !self.survey.is_complete)
    }

    fn trim(&mut self, id: u64, own: &Span) -> Result<(), Failure> {
        self.recover(id)?;
        let trim_id = self.take_id();
        let item = self.item(id);
        item.verdict = Verdict::Trimmed;
        item.trim_id = Some(trim_id);
        item.range.iter_mut().for_each(|range| range.span.clone_from(own));
        Ok(())
    }

    fn retire(&mut self, id: u64, verdict: Verdict) {
        let is_deleted = self.survey.is_complete;
        let item = self.item(id);
        item.verdict = verdict;
        item.survivor = None;
        item.is_deleted = is_deleted;
        item.unborn.clear();
    }

    /// Fails if the plan would recover an outdated replica whose keys, according to the range map, are on a
    /// node without a file. That node may still serve them, and the raised generation would let the outdated
    /// copy replace its range in the map.
    fn check_uncollected_owners(&self) -> Result<(), Failure> {
        let survey = self.survey;
        for (id, range) in self.served().filter(|(id, _)| !self.works(*id)) {
            let map = survey.meta().into_iter().flat_map(|meta| &meta.map);
            let newer = map.filter(|mapped| is_newer((mapped.id, &mapped.range), (id, range)));
            let mut homes = newer.flat_map(|mapped| mapped.nodes.values());
            if let Some(node) = homes.find(|node| survey.is_unknown(**node)) {
                let message = format!(
                    "the remaining replica of range {id} is outdated, and node {node} may have a newer copy of its keys"
                );
                return Err(Failure::new(Code::Conflict, message).hint(
                    "stop that node and run `collect` there too, or list it in --lost if it is lost \
                     permanently",
                ));
            }
        }
        Ok(())
    }

    /// Returns the keys that no range serves.
    fn gaps(&self) -> Vec<Span> {
        let spans: Vec<&Span> = self.served().map(|(_, range)| &range.span).collect();
        Span::default().without(spans)
    }

    /// Creates ranges for unserved keys from the outdated replicas that still hold them, newest data first.
    /// Skips a part that starts at the replica's first key, because a split cannot move that key.
    fn salvage(&mut self) -> Result<(), Failure> {
        let survey = self.survey;
        let sources = survey.all().filter(|(node, found)| {
            let survivor = self.items.get(&found.id).and_then(|item| item.survivor.as_ref());
            // A source replica commits its whole log, so every split in that log must be one that takes
            // effect anyway.
            let takes_effect = |unborn: &Unborn| {
                let child = self.items.get(&unborn.id).and_then(|item| item.survivor.as_ref());
                let is_needed = child.is_some_and(|child| child.node == *node && child.parent.is_some());
                unborn.index <= found.commit || is_needed
            };
            let is_settled = found.parent.is_none()
                && found.unborn.iter().all(takes_effect)
                && found.absorbs.iter().all(|absorb| absorb.index <= found.commit);
            match survivor.filter(|survivor| survivor.node == *node) {
                Some(survivor) => survivor.cut.is_none(),
                None => found.is_usable() && is_settled && !self.ending.contains(&found.id),
            }
        });
        let sources = sources.filter_map(|(node, found)| Some((node, found, found.range.as_ref()?)));
        let mut sources: Vec<_> = sources.collect();
        sources.sort_by_key(|(_, found, range)| Reverse((range.generation, found.last, found.commit)));
        let mut gaps = self.gaps();
        for (node, found, range) in sources {
            let parts = gaps.iter().filter_map(|gap| gap.intersect(&range.span));
            let parts: Vec<Span> = parts.filter(|part| part.start != range.span.start).collect();
            if parts.is_empty() {
                continue;
            }
            self.recover(found.id)?;
            for part in parts {
                self.create(part, node, Some(found.id));
            }
            gaps = self.gaps();
        }
        Ok(())
    }

    /// Creates an empty range for each key span that no range serves, and returns those spans.
    fn fill_gaps(&mut self) -> Vec<Span> {
        let gaps = self.gaps();
        for (gap, node) in gaps.iter().zip(self.hosts().into_iter().cycle()) {
            self.create(gap.clone(), node, None);
        }
        gaps
    }

    /// Returns the nodes that can take a new range, those with the fewest replicas first.
    fn hosts(&self) -> Vec<u64> {
        let mut infos: Vec<&Info> = self.survey.infos.values().copied().collect();
        if infos.iter().any(|info| !self.survey.left.contains(&info.node)) {
            infos.retain(|info| !self.survey.left.contains(&info.node));
        }
        infos.sort_by_key(|info| info.items.len());
        infos.iter().map(|info| info.node).collect()
    }

    fn create(&mut self, span: Span, node: u64, source: Option<u64>) {
        let id = self.take_id();
        let host = Host {
            node,
            replica: id + 1,
            term: TERMS,
            source,
        };
        let item = Item::new(id, Some(Range { span, generation: 0 }), Verdict::Created);
        self.items.insert(
            id,
            Item {
                host: Some(host),
                ..item
            },
        );
    }

    /// Recovers each range with a majority whose merge partner is changed by the plan, so that `apply` can
    /// abort the merge in both logs.
    fn end_merges(&mut self) -> Result<(), Failure> {
        loop {
            let is_stuck = |best: &&Replica| {
                let is_frozen_into = |right| {
                    let right = self.survey.best(right);
                    right.is_some_and(|(_, right)| right.frozen_into == Some(best.id))
                };
                let mut uncommitted = best.absorbs.iter().filter(|absorb| absorb.index > best.commit);
                best.frozen_into.is_some_and(|left| !self.works(left))
                    || best
                        .receives
                        .is_some_and(|right| !self.works(right) || !is_frozen_into(right))
                    || uncommitted.any(|absorb| !self.works(absorb.id))
                    || self.revived.contains(&best.id)
            };
            let Some(stuck) = self.working().into_iter().find(is_stuck) else {
                return Ok(());
            };
            self.recover(stuck.id)?;
        }
    }

    /// Adds the ranges that only the meta group knows to the plan, and marks ranges without a usable replica
    /// for deletion.
    fn list_gone_ranges(&mut self, gaps: Option<&[Span]>) {
        let survey = self.survey;
        let Some(gaps) = gaps else { return };
        for mapped in survey.meta().iter().flat_map(|meta| &meta.map) {
            // An outdated range map may list a range that has since been merged into a newer one. Such a
            // range has lost no keys, so it is skipped.
            let newer = self
                .served()
                .filter(|(_, range)| range.generation > mapped.range.generation);
            let is_replaced = mapped
                .range
                .span
                .without(newer.map(|(_, range)| &range.span))
                .is_empty();
            if survey.best(mapped.id).is_none() && !is_replaced {
                let item = Item::new(mapped.id, Some(mapped.range.clone()), Verdict::Gone);
                self.items.insert(mapped.id, item);
            }
        }
        if survey.meta().is_none() {
            for (id, _) in survey
                .generations()
                .filter(|(_, generation)| generation.is_some())
            {
                self.items
                    .entry(id)
                    .or_insert_with(|| Item::new(id, None, Verdict::Gone));
            }
        }
        for item in self.items.values_mut() {
            item.is_deleted |= item.verdict == Verdict::Gone;
            let is_last_copy = |range: &Range| gaps.iter().any(|gap| gap.overlaps(&range.span));
            if item.verdict == Verdict::MergedAway && !item.range.as_ref().is_some_and(is_last_copy) {
                item.verdict = Verdict::Outdated;
            }
        }
    }

    /// Fails if the plan would delete a merged-away range that holds the last copy of some keys.
    fn check_merged(&self) -> Result<(), Failure> {
        let merged = self
            .items
            .values()
            .filter(|item| item.verdict == Verdict::MergedAway);
        let merged: Vec<String> = merged.map(|item| item.id.to_string()).collect();
        if merged.is_empty() {
            return Ok(());
        }
        let message = format!(
            "ranges {} were merged away, but no remaining replica of their neighbours has their keys, so the recovery would delete \
             the last copy",
            merged.join(", ")
        );
        let hint = if self.survey.is_complete {
            "copy the data directories, then add --drop-merged to give up these keys"
        } else {
            "collect on all remaining nodes, which may keep the keys; or add --drop-merged to give them up"
        };
        Err(Failure::new(Code::Conflict, message).hint(hint))
    }

    /// Recovers the ranges with a majority that the range map would ignore as outdated, and those that depend
    /// on a split in a changed log.
    fn recover_dependent(&mut self, history: &History) -> Result<(), Failure> {
        for best in self.working() {
            let range = best.range.as_ref().filter(|_| best.id != META);
            let is_hidden = |range: &Range| {
                let was_recovered = best.last.term >= TERMS;
                history
                    .newer(best.id, range)
                    .chain(history.leftovers(range))
                    .next()
                    .is_some()
                    || (was_recovered && history.unplaced >= range.generation)
            };
            if range.is_some_and(is_hidden) {
                self.recover(best.id)?;
            }
        }
        let survey = self.survey;
        let children = self
            .served()
            .filter_map(|(id, _)| Some((id, survey.best(id)?.1.parent?.id)));
        let children: Vec<(u64, u64)> = children.collect();
        // Make two passes, because recovering a child recovers its parent, which in turn recovers its
        // siblings.
        for (child, parent) in children.iter().chain(&children) {
            if !self.works(*child) || !self.works(*parent) {
                self.recover(*child)?;
                self.recover(*parent)?;
            }
        }
        Ok(())
    }

    /// Flags possible write loss for frozen ranges that the plan unfreezes, if lost replicas of the left
    /// neighbour may have completed the merge and accepted writes to their keys.
    fn mark_undone_merges(&mut self) {
        let survey = self.survey;
        for id in survey.ids() {
            let Some(left) = survey.best(id).and_then(|(_, best)| best.frozen_into) else {
                continue;
            };
            let survivor = self.items.get(&left).and_then(|item| item.survivor.as_ref());
            if self.works(left) || survivor.is_some_and(|survivor| !survivor.may_miss_writes) {
                continue;
            }
            if let Some(survivor) = self.items.get_mut(&id).and_then(|item| item.survivor.as_mut()) {
                survivor.may_miss_writes |= survivor.thaws;
            }
        }
    }

    fn losses(&self, history: &History) -> Vec<Loss> {
        let loss = |(id, range): (u64, &Range)| {
            let item = &self.items[&id];
            let missing = match (&item.host, &item.survivor) {
                (Some(Host { source: None, .. }), _) => Missing::Everything,
                (Some(_), _) => Missing::LaterWrites,
                _ if item.verdict == Verdict::Trimmed || self.revived.contains(&id) => Missing::LaterWrites,
                (None, Some(_)) if history.newer(id, range).next().is_some() => Missing::LaterWrites,
                (None, Some(survivor)) if survivor.may_miss_writes => Missing::LastWrites,
                _ => return None,
            };
            Some(Loss {
                span: range.span.clone(),
                missing,
                range: id,
            })
        };
        let mut losses: Vec<Loss> = self.served().filter_map(loss).collect();
        losses.sort_by(|one, other| one.span.start.cmp(&other.span.start));
        losses
    }

    /// Plans a new meta group if no replica of the old one is usable, or if the old one would make the nodes
    /// delete a merged-away range that the plan keeps.
    fn replace_meta(&mut self) -> Option<NewMeta> {
        let survey = self.survey;
        let exists = self.items.get(&META).is_some_and(|item| item.served().is_some());
        if !survey.is_complete || (exists && self.revived.is_empty()) {
            return None;
        }
        let host = Host {
            node: self.hosts()[0],
            // Use the last of the reserved IDs, because a new meta group grants the IDs above its replica ID.
            replica: self.take_id() + IDS_PER_RANGE - 1,
            term: survey.new_term(META),
            source: None,
        };
        let range = Range {
            span: Span::empty(),
            generation: 0,
        };
        let item = Item::new(META, Some(range), Verdict::Created);
        self.items.insert(
            META,
            Item {
                host: Some(host),
                ..item
            },
        );
        let old = survey.meta();
        Some(NewMeta {
            settings: old.map_or_else(|| self.guess_settings(), |old| old.settings.clone()),
            labels: old.map(|old| old.labels.clone()).unwrap_or_default(),
            left: survey.left.clone(),
            revived: self.revived.clone(),
        })
    }

    /// Returns placement rules under which the cluster deletes no replicas and merges no ranges.
    fn guess_settings(&self) -> Settings {
        let usual = Settings::default();
        let voters = self
            .served()
            .filter_map(|(id, _)| Some(self.survey.best(id)?.1.members.voters.len()));
        let voters = voters.max().unwrap_or_default();
        Settings {
            replicas: [7, 5]
                .into_iter()
                .find(|count| usize::from(*count) <= voters)
                .unwrap_or(usual.replicas),
            ranges: u32::try_from(self.served().count()).unwrap_or(u32::MAX),
            ..usual
        }
    }

    fn raise_generations(&mut self, history: &History) {
        for item in self.items.values_mut() {
            let Some(range) = &mut item.range else { continue };
            if let Some(survivor) = &mut item.survivor {
                survivor.behind = history
                    .highest(item.id, &range.span)
                    .saturating_sub(range.generation);
            } else if item.host.is_some() {
                range.generation = history.highest(item.id, &range.span) + LEAVING_GENERATIONS;
            }
        }
    }
}

/// Returns `true` if `range` proves that the right neighbour in `absorb` was unfrozen instead of merged. A
/// frozen range keeps its generation, and a range that is split off after the merge has a higher generation
/// than the merged range.
fn has_thawed(absorb: &Absorb, id: u64, range: &Range) -> bool {
    let is_its_part =
        range.span.overlaps(&absorb.right.span) && range.generation <= absorb.left.generation + 1;
    range.generation > absorb.right.generation && (id == absorb.id || is_its_part)
}

/// Returns `true` if the meta group's range map rejects `range` as outdated while it holds `mapped`.
fn is_newer((mapped_id, mapped): (u64, &Range), (id, range): (u64, &Range)) -> bool {
    mapped.generation >= range.generation + u64::from(mapped_id == id) && mapped.span.overlaps(&range.span)
}

/// The range descriptors that the range map or a route table may hold after the restart. Recovered ranges
/// need higher generations than these.
struct History {
    /// The entries of the range maps of all collected replicas of the meta group.
    mapped: Vec<(u64, Range)>,
    /// The deleted ranges whose data is split off first, each with the generation that it reaches in the
    /// process.
    leftovers: Vec<Range>,
    /// The spans and generations of all collected replicas.
    stored: Vec<Range>,
    /// The highest known generation of each range, including the meta group, by range ID.
    generations: BTreeMap<u64, u64>,
    /// The highest generation among the ranges that have no replica left and whose keys are unknown. Their
    /// keys are unknown if no file has the range map.
    unplaced: u64,
}

impl History {
    fn of(planner: &Planner<'_>) -> History {
        let survey = planner.survey;
        let maps = survey.replicas(META).filter_map(|(_, found)| found.meta.as_ref());
        let mapped = maps
            .flat_map(|meta| &meta.map)
            .map(|known| (known.id, known.range.clone()));
        let sources = planner
            .items
            .values()
            .filter_map(|item| Some((item.host?.node, item.host?.source?)));
        let leftovers = sources
            .filter(|(_, id)| planner.items.get(id).is_some_and(|item| item.is_deleted))
            .filter_map(|(node, id)| {
                let mut range = survey
                    .replicas(id)
                    .find(|(home, _)| *home == node)?
                    .1
                    .range
                    .clone()?;
                range.generation += LEAVING_GENERATIONS;
                Some(range)
            });
        let known = survey
            .generations()
            .filter_map(|(id, generation)| Some((id, generation?)));
        let mut generations: BTreeMap<u64, u64> = known.collect();
        let is_unplaced = |id: &u64| survey.meta().is_none() && survey.best(*id).is_none();
        let unplaced = generations.iter().filter(|(id, _)| is_unplaced(id));
        let unplaced = unplaced
            .map(|(_, generation)| *generation)
            .max()
            .unwrap_or_default();
        let heard = survey
            .infos
            .values()
            .filter_map(|info| Some(info.notes.as_ref()?.meta_generation));
        let own = survey
            .replicas(META)
            .filter_map(|(_, found)| Some(found.range.as_ref()?.generation));
        generations.insert(META, heard.chain(own).max().unwrap_or_default());
        History {
            mapped: mapped.collect(),
            leftovers: leftovers.collect(),
            stored: survey
                .all()
                .filter_map(|(_, found)| found.range.clone())
                .collect(),
            generations,
            unplaced,
        }
    }

    /// Returns the entries of the range map that make the meta group reject `range` as outdated.
    fn newer(&self, id: u64, range: &Range) -> impl Iterator<Item = &Range> {
        let mapped = self.mapped.iter();
        let newer = mapped.filter(move |(other, theirs)| is_newer((*other, theirs), (id, range)));
        newer.map(|(_, theirs)| theirs)
    }

    /// Returns the deleted ranges that would hide this range in the route table of their node.
    fn leftovers(&self, range: &Range) -> impl Iterator<Item = &Range> {
        let leftovers = self.leftovers.iter();
        leftovers.filter(|theirs| theirs.generation >= range.generation && theirs.span.overlaps(&range.span))
    }

    /// Returns the highest known generation of range `id` and of all ranges that overlapped `span`.
    fn highest(&self, id: u64, span: &Span) -> u64 {
        let own = self.generations.get(&id).copied().unwrap_or_default();
        if id == META {
            return own;
        }
        let all = self.mapped.iter().map(|(_, range)| range);
        let all = all.chain(&self.leftovers).chain(&self.stored);
        let overlapping = all.filter(|range| range.span.overlaps(span));
        overlapping
            .map(|range| range.generation)
            .fold(own.max(self.unplaced), u64::max)
    }
}

#[cfg(test)]
mod tests;
