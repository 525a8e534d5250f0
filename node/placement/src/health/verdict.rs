//! Computes the verdict on the cluster's health. [`judge`] is a pure function, and everything that shows
//! health reads its result.
//!
//! Only positive evidence counts. A replica is relied on if its leader has just confirmed its progress, its
//! node has just answered, and the two nodes have just completed calls in both directions. So missing
//! information can only make the verdict worse.

mod summary;

use super::facts::{Facts, META, RangeHomes, Replicas, group_by};
use super::problem::Problem;
use super::range::{RangeHealth, Service};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The number of seconds after which a range that is frozen for a merge is reported as a problem. An ordinary
/// merge takes less.
pub(super) const FROZEN_SECONDS: u64 = flotilla_meta::limits::LONG_FREEZE.as_secs();

/// The names of the conditions of a range, in the order of [`Verdict::troubles`]. They are used as metric
/// labels and on the status page.
pub const TROUBLES: [&str; 8] = [
    "no_leader",
    "no_majority",
    "short",
    "at_risk",
    "lagging",
    "frozen",
    "wrong_clock",
    "unknown",
];

/// The health of the cluster.
#[derive(Clone, Debug, Default)]
pub struct Verdict {
    /// The health report from which this verdict was computed.
    pub facts: Facts,
    /// The reasons why the cluster is not healthy, the worst first.
    pub findings: Vec<Problem>,
    /// The texts of `findings`.
    pub problems: Vec<String>,
    /// Conditions that an operator has requested or that resolve by themselves, such as a drain or a join.
    pub notes: Vec<String>,
    /// The health of all ranges, including the meta group.
    pub ranges: Vec<RangeHealth>,
    /// For each zone, the ranges that would not serve without its nodes. Empty if no node has a zone.
    pub zones: BTreeMap<String, Vec<u64>>,
    /// The ranges that have been frozen for a merge for at least `FROZEN_SECONDS`.
    pub frozen: BTreeSet<u64>,
    /// The ranges whose group clock is far from the nodes' clocks.
    pub wrong_clocks: BTreeSet<u64>,
    /// The position of each range in `ranges`.
    index: BTreeMap<u64, usize>,
    // The remaining fields summarize `ranges`, because callers ask for them once for each node.
    /// For each node, the sorted IDs of the ranges that need it. Nodes that no range needs are omitted.
    needing: BTreeMap<u64, Vec<u64>>,
    trouble_counts: [u64; TROUBLES.len()],
    all_serve: bool,
}

/// The number of ranges in each health condition, without the meta group. Sent as JSON, so fields may be
/// added.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Counts {
    pub total: u64,
    pub no_leader: u64,
    pub no_majority: u64,
    pub short: u64,
    pub at_risk: u64,
    pub lagging: u64,
    pub frozen: u64,
    pub wrong_clock: u64,
    pub unknown: u64,
}

/// The best available source of information about a range.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Source<'a> {
    /// No node reports that it leads the range. The range map lists its replicas on these nodes.
    Listed(&'a BTreeSet<u64>),
    /// The ID of the node that leads the range, and its report on the replicas.
    Leader(u64, &'a Replicas),
}

/// Judges the health of the cluster.
pub fn judge(facts: Facts) -> Verdict {
    let sources = sources(&facts);
    let barred = |id: u64| {
        let barring = facts.reports().filter(|(_, report)| report.barred.contains(&id));
        barring.map(|(node, _)| node).collect::<BTreeSet<u64>>()
    };
    let any_barred: BTreeSet<u64> = facts.reports().flat_map(|(_, it)| &it.barred).copied().collect();
    let keyed = sources.iter().map(|(id, source)| {
        let barred = any_barred.contains(id).then(|| barred(*id));
        (*id, (*source, barred.unwrap_or_default()))
    });
    let mut verdict = Verdict::default();
    for ((source, barred), ids) in group_by(keyed) {
        let mut range = match source {
            Source::Listed(homes) => RangeHealth::leaderless(&facts, homes, &barred),
            Source::Leader(leader, replicas) => RangeHealth::led(&facts, leader, replicas, &barred),
        };
        range.ids = ids;
        verdict.ranges.push(range);
    }
    for (_, report) in facts.reports() {
        let frozen = report
            .frozen
            .iter()
            .filter(|(_, seconds)| **seconds >= FROZEN_SECONDS);
        verdict.frozen.extend(frozen.map(|(id, _)| *id));
        verdict.wrong_clocks.extend(&report.wrong_clocks);
    }
    verdict.frozen.retain(|id| sources.contains_key(id));
    verdict.wrong_clocks.retain(|id| sources.contains_key(id));
    verdict.facts = facts;
    verdict.summarize();
    verdict.zones = verdict.weigh_zones();
    verdict.findings = summary::problems(&verdict);
    verdict.problems = verdict
        .findings
        .iter()
        .map(|problem| problem.text.clone())
        .collect();
    verdict.notes = summary::notes(&verdict);
    verdict
}

/// Returns the best source of information about each range, which is its leader's report or else the range
/// map. If two nodes claim to lead a range, the report with the higher term is used.
fn sources(facts: &Facts) -> BTreeMap<u64, Source<'_>> {
    let mut sources = BTreeMap::new();
    for RangeHomes { homes, ids } in &facts.ranges {
        sources.extend(ids.iter().map(|id| (*id, Source::Listed(homes))));
    }
    let mut terms = BTreeMap::new();
    for (node, report) in facts.reports() {
        for led in &report.led {
            for (id, term) in &led.ranges {
                // Ignore a range that was merged away. It stays frozen, and keeps a leader until its replicas
                // are deleted.
                let is_merged = report.frozen.contains_key(id) && !sources.contains_key(id);
                if !is_merged && terms.get(id).is_none_or(|known| known < term) {
                    terms.insert(*id, *term);
                    sources.insert(*id, Source::Leader(node, &led.replicas));
                }
            }
        }
    }
    sources
}

impl Verdict {
    /// Fills in the fields that summarize `ranges`.
    fn summarize(&mut self) {
        let mut index = Vec::new();
        for (at, range) in self.ranges.iter().enumerate() {
            for node in &range.needed {
                self.needing.entry(*node).or_default().extend(&range.ids);
            }
            for &id in &range.ids {
                index.push((id, at));
                let troubles = self.troubles_of(id, range);
                let each = self.trouble_counts.iter_mut().zip(troubles);
                each.for_each(|(count, has)| *count += u64::from(has && id != META));
            }
        }
        self.index = index.into_iter().collect();
        self.needing.values_mut().for_each(|ids| ids.sort_unstable());
        self.all_serve = self.ranges.iter().all(|range| range.service == Service::Serving);
    }

    /// Returns `true` if nothing is wrong and nothing is unknown.
    pub fn is_healthy(&self) -> bool {
        self.problems.is_empty()
    }

    /// Returns `true` if the node that collected the health report reaches no majority of the nodes, so that it
    /// cannot distinguish an outage of the cluster from its own isolation.
    pub fn is_isolated(&self) -> bool {
        let (reached, members) = self.live_nodes();
        2 * reached <= members && self.counts().no_majority > 0
    }

    /// Returns `true` if every range serves now, and is certain to serve without `node`.
    pub fn may_stop(&self, node: u64) -> bool {
        self.is_serving() && !self.has_lost_files(node) && !self.needing.contains_key(&node)
    }

    /// Returns the ranges with a replica on `node` that are not certain to serve without it.
    pub fn ranges_needing(&self, node: u64) -> Vec<u64> {
        self.needing.get(&node).cloned().unwrap_or_default()
    }

    /// Returns the health of one range.
    pub fn range(&self, id: u64) -> Option<&RangeHealth> {
        self.index.get(&id).map(|at| &self.ranges[*at])
    }

    /// Returns the number of arbitrary nodes that may stop at the same time while all ranges keep serving.
    pub fn spare(&self) -> usize {
        let has_lost_files = self.facts.reports().any(|(_, report)| report.has_lost_files);
        if !self.is_serving() || has_lost_files {
            return 0;
        }
        // Cap the result at the failures that the configured number of replicas tolerates, because replicas
        // beyond that number are about to be removed.
        let lasting = usize::from(self.facts.replicas.saturating_sub(1) / 2).max(1);
        let each = self.ranges.iter().map(|range| range.spare);
        each.fold(lasting, usize::min)
    }

    /// Returns `true` if the facts are complete, and every range is known to serve.
    pub(super) fn is_serving(&self) -> bool {
        self.facts.is_confirmed && self.has_ranges() && self.all_serve && self.frozen.is_empty()
    }

    /// Returns `true` if any range besides the meta group is known.
    pub(super) fn has_ranges(&self) -> bool {
        self.index.keys().any(|id| *id != META)
    }

    pub(super) fn has_lost_files(&self, node: u64) -> bool {
        self.facts
            .report(node)
            .is_some_and(|report| report.has_lost_files)
    }

    /// Returns the sorted IDs of the ranges for which `wanted` holds.
    pub(super) fn ids(&self, wanted: impl Fn(&RangeHealth) -> bool) -> Vec<u64> {
        #[cfg(test)]
        crate::visit_counter::add(self.ranges.len());
        let ranges = self.ranges.iter().filter(|range| wanted(range));
        let mut ids: Vec<u64> = ranges.flat_map(|range| &range.ids).copied().collect();
        ids.sort_unstable();
        ids
    }

    /// Returns `true` if the ranges in `range` have fewer available replicas than the placement rules ask
    /// for. The target is capped at the number of nodes that the cluster has ever had. That includes nodes
    /// that have left, so a cluster that was recovered from one node lacks replicas until it has grown again.
    pub(super) fn is_short(&self, range: &RangeHealth) -> bool {
        let wanted = usize::from(self.facts.replicas).min(self.facts.nodes.len());
        range.available < wanted && range.service != Service::Unknown
    }

    /// Returns which of [`TROUBLES`] a range has.
    pub fn troubles(&self, id: u64) -> [bool; TROUBLES.len()] {
        self.range(id)
            .map(|range| self.troubles_of(id, range))
            .unwrap_or_default()
    }

    fn troubles_of(&self, id: u64, range: &RangeHealth) -> [bool; TROUBLES.len()] {
        #[cfg(test)]
        crate::visit_counter::add(1);
        let is_lost = range.service == Service::NoMajority;
        [
            is_lost || range.service == Service::NoLeader,
            is_lost,
            self.is_short(range),
            range.has_leader() && range.spare == 0,
            range.states.keys().any(|node| range.is_catching_up(*node)),
            self.frozen.contains(&id),
            self.wrong_clocks.contains(&id),
            range.service == Service::Unknown,
        ]
    }

    /// Returns the number of ranges with each of [`TROUBLES`], without the meta group.
    pub fn trouble_counts(&self) -> [u64; TROUBLES.len()] {
        self.trouble_counts
    }

    /// Returns the number of ranges in total and in each condition, without the meta group.
    pub fn counts(&self) -> Counts {
        let count = |name| {
            let at = TROUBLES.iter().position(|trouble| *trouble == name);
            self.trouble_counts[at.expect("the name is one of `TROUBLES`")]
        };
        Counts {
            total: (self.index.len() - usize::from(self.index.contains_key(&META))) as u64,
            no_leader: count("no_leader"),
            no_majority: count("no_majority"),
            short: count("short"),
            at_risk: count("at_risk"),
            lagging: count("lagging"),
            frozen: count("frozen"),
            wrong_clock: count("wrong_clock"),
            unknown: count("unknown"),
        }
    }

    /// Returns the node that leads the range, provided that it reaches a majority.
    pub fn leader(&self, id: u64) -> Option<u64> {
        self.range(id).filter(|range| range.has_leader())?.leader
    }

    /// Returns the number of members that answered, and the number of all members.
    pub fn live_nodes(&self) -> (usize, usize) {
        (self.facts.reports().count(), self.facts.members().count())
    }

    /// Returns the value of [`Verdict::zones`].
    fn weigh_zones(&self) -> BTreeMap<String, Vec<u64>> {
        let members = self.facts.members();
        let zone_of: BTreeMap<u64, &str> = members
            .filter_map(|(id, node)| Some((id, node.zone.as_deref()?)))
            .collect();
        let mut zones: BTreeMap<&str, Vec<u64>> = zone_of.values().map(|zone| (*zone, Vec::new())).collect();
        for range in self.ranges.iter().filter(|_| !zone_of.is_empty()) {
            // If the range serves while all nodes run, only a zone that has one of its replicas can stop it.
            let suspects: BTreeSet<&str> = if range.survives(&self.facts, |_| false) {
                range
                    .states
                    .keys()
                    .filter_map(|node| zone_of.get(node).copied())
                    .collect()
            } else {
                zones.keys().copied().collect()
            };
            for zone in suspects {
                if !range.survives(&self.facts, |node| zone_of.get(&node) == Some(&zone)) {
                    zones.entry(zone).or_default().extend(&range.ids);
                }
            }
        }
        zones.values_mut().for_each(|ids| ids.sort_unstable());
        zones
            .into_iter()
            .map(|(zone, ids)| (zone.to_owned(), ids))
            .collect()
    }
}
