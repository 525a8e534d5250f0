//! Turns a verdict into text: its problems, its notes, the `replicas` and `zones` lines of `flotilla status`,
//! and the reasons why a node must not stop.

use super::{FROZEN_SECONDS, Verdict};
use crate::health::facts::{Impairment, META, NodeFacts, NodeReport, ReplicaState, Response};
use crate::health::problem::{Cause, Problem};
use crate::health::range::{RangeHealth, Service};
use crate::words::{counted, named};
use flotilla_meta::NodeState;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of broken links that are listed individually.
const CUTS_NAMED: usize = 8;
const UNCONFIRMED: &str = "the meta group has not confirmed the states of the nodes";
const NO_RANGES: &str = "no range is known yet";
const START_AGAIN: &str =
    "start each stopped node again, or replace it if it is lost (`flotilla node replace`)";
const REPAIR_LINKS: &str = "check the network links between the nodes";
const AWAIT_CATCH_UP: &str = "wait until the replicas have caught up";

/// Returns everything that makes the cluster unhealthy, the worst first.
pub(crate) fn problems(verdict: &Verdict) -> Vec<Problem> {
    let mut problems = range_problems(verdict);
    problems.extend(isolation(verdict));
    let settled = || {
        verdict
            .facts
            .members()
            .filter(|(id, _)| !is_joining(verdict, *id))
    };
    let troubled = troubled_replicas(verdict);
    for (id, node) in settled() {
        match &node.response {
            Response::Report(report) => problems.extend(node_problems(&troubled, id, report)),
            _ if verdict.facts.is_hidden(id) => {
                let observer = verdict.facts.observer;
                let text = format!(
                    "node {id} cannot be reached from node {observer}, although other nodes reach it"
                );
                problems.push(Cause::cut_link(observer, id).described(text));
            }
            Response::Unreachable => {
                problems.push(Cause::Down(id).described(format!("node {id} cannot be reached")));
            }
            Response::NoAnswer => {
                problems.push(Cause::Down(id).described(format!("node {id} does not answer")))
            }
        }
    }
    // A node that is down explains the missing replicas, and its advice is the one to follow first.
    let short = problems.iter().position(|it| it.cause == Cause::FewReplicas);
    let down = problems.iter().rposition(|it| matches!(it.cause, Cause::Down(_)));
    if let (Some(short), Some(down)) = (short, down) {
        problems[short..=down].rotate_left(1);
    }
    let cuts = verdict.cut_links();
    let cut = |&(one, other): &(u64, u64)| {
        Cause::cut_link(one, other).described(format!("nodes {one} and {other} cannot reach each other"))
    };
    problems.extend(cuts.iter().take(CUTS_NAMED).map(cut));
    if let more @ 1.. = cuts.len().saturating_sub(CUTS_NAMED) {
        let text = format!(
            "the links between {} of nodes are cut too",
            counted(more, "more pair")
        );
        problems.push(Cause::MoreCutLinks.described(text));
    }
    if !verdict.facts.is_confirmed && problems.is_empty() {
        problems.push(Cause::MetaGroup.described(UNCONFIRMED));
    }
    problems
}

/// Returns a problem for each cause that has a text.
fn present(causes: impl IntoIterator<Item = (Cause, Option<String>)>) -> Vec<Problem> {
    let described = |(cause, text): (Cause, Option<String>)| Some(cause.described(text?));
    causes.into_iter().filter_map(described).collect()
}

fn range_problems(verdict: &Verdict) -> Vec<Problem> {
    let counts = verdict.counts();
    let total = counted(counts.total as usize, "range");
    let some = |count: u64, what: &str| (count > 0).then(|| format!("{what} in {count} of {total}"));
    let listed = |ids: &BTreeSet<u64>, what: String| {
        let ids: Vec<u64> = ids.iter().copied().collect();
        (!ids.is_empty()).then(|| format!("{}: {what}", named("range", &ids)))
    };
    let meta = verdict.range(META).and_then(|meta| match meta.service {
        Service::NoLeader | Service::NoMajority => {
            Some("no leader in the meta group: nothing is moved or replaced")
        }
        Service::Unknown => Some("the state of the meta group is not known"),
        _ if verdict.is_short(meta) && counts.short == 0 => Some("too few replicas in the meta group"),
        _ => None,
    });
    let frozen = format!(
        "frozen by a merge for {FROZEN_SECONDS} s or more, and serving no keys (`flotilla range show`)"
    );
    let wrong_clock =
        "the range's clock is wrong, so keys expire at the wrong time (`flotilla range repair-clock`)";
    present([
        (
            Cause::NoRanges,
            (!verdict.has_ranges()).then(|| NO_RANGES.to_owned()),
        ),
        (Cause::NoMajority, some(counts.no_majority, "no majority")),
        (Cause::NoLeader, some(counts.no_leader, "no leader")),
        (Cause::Frozen, listed(&verdict.frozen, frozen)),
        (Cause::MetaGroup, meta.map(str::to_owned)),
        (
            Cause::WrongClock,
            listed(&verdict.wrong_clocks, wrong_clock.to_owned()),
        ),
        (
            Cause::UnknownState,
            some(counts.unknown, "the state is not known"),
        ),
        (Cause::FewReplicas, some(counts.short, "too few replicas")),
    ])
}

/// Returns a caveat if the node that collected the health report may be cut off.
fn isolation(verdict: &Verdict) -> Option<Problem> {
    let facts = &verdict.facts;
    let observer = facts.observer;
    let members = facts.members().map(|(id, _)| id);
    let missing: Vec<u64> = members.filter(|id| facts.report(*id).is_none()).collect();
    verdict.is_isolated().then(|| {
        Cause::Isolated(observer).described(format!(
            "node {observer} gets no response from {}, so it may be the one that is cut off: ask another node \
             before you act",
            named("node", &missing)
        ))
    })
}

/// The sorted IDs of ranges, by a node and the state of their replicas on it.
type RangesByReplica = BTreeMap<(u64, ReplicaState), Vec<u64>>;

/// Returns the replicas that are quarantined, and the voters that are catching up.
fn troubled_replicas(verdict: &Verdict) -> RangesByReplica {
    let mut troubled = RangesByReplica::new();
    for range in &verdict.ranges {
        for (&node, &state) in &range.states {
            if state == ReplicaState::Barred || range.is_catching_up(node) {
                troubled.entry((node, state)).or_default().extend(&range.ids);
            }
        }
    }
    troubled.values_mut().for_each(|ids| ids.sort_unstable());
    troubled
}

fn node_problems(troubled: &RangesByReplica, id: u64, report: &NodeReport) -> Vec<Problem> {
    let problems = [
        report
            .has_lost_files
            .then(|| Cause::LostFiles(id).described(lost_files(id))),
        (report.impairment)
            .map(|impairment| Cause::Impaired(id, impairment).described(impaired(id, impairment))),
        troubled.get(&(id, ReplicaState::Barred)).map(|barred| {
            Cause::Barred(id).described(format!(
                "node {id} has a quarantined replica of {} (`flotilla range check`)",
                named("range", barred)
            ))
        }),
    ];
    let behind = [
        (ReplicaState::Snapshot, "waits for a snapshot of"),
        (ReplicaState::Lagging, "is catching up with"),
        (ReplicaState::Silent, "does not answer the leader of"),
        (
            ReplicaState::Unconfirmed,
            "is not yet known to have caught up with",
        ),
    ];
    let behind = behind.into_iter().filter_map(|(state, what)| {
        let ranges = troubled.get(&(id, state))?;
        Some(Cause::Behind(id).described(format!("node {id} {what} {}", named("range", ranges))))
    });
    problems.into_iter().flatten().chain(behind).collect()
}

fn lost_files(id: u64) -> String {
    format!("node {id} has lost files, and must not stop")
}

fn impaired(id: u64, impairment: Impairment) -> String {
    match impairment {
        Impairment::FullDisk => format!("node {id} is short of disk space"),
        Impairment::StuckDisk => format!("node {id} has a disk that does not finish its writes"),
        Impairment::SlowDisk => format!("node {id} has a disk that is too slow to be relied on"),
        Impairment::StalledReads => format!("node {id} has a disk whose reads stall"),
        Impairment::SlowApply => format!("node {id} is slow to apply its log"),
        Impairment::Restarting => format!("node {id} has not caught up since its start"),
        Impairment::Stopping => format!("node {id} is stopping"),
        Impairment::Stalled => format!("node {id} has a worker that does not respond"),
    }
}

fn remedy_for(impairment: Impairment) -> &'static str {
    match impairment {
        Impairment::FullDisk => "free up disk space",
        Impairment::StuckDisk | Impairment::SlowDisk | Impairment::StalledReads => {
            "repair or replace the disk"
        }
        Impairment::SlowApply | Impairment::Restarting => AWAIT_CATCH_UP,
        Impairment::Stopping => START_AGAIN,
        Impairment::Stalled => "check the log of the node that does not respond",
    }
}

/// Returns `true` if the node has just joined and no range depends on it. Missing links to such a node are
/// not reported as a problem.
fn is_joining(verdict: &Verdict, id: u64) -> bool {
    let is_new = verdict.facts.nodes.get(&id).is_some_and(|node| node.is_new);
    is_new && !verdict.ranges.iter().any(|range| range.votes(id))
}

/// Returns the conditions that are not problems, such as a drain, but that an operator should know about
/// before changing the cluster.
pub(crate) fn notes(verdict: &Verdict) -> Vec<String> {
    let note = |(id, node): (u64, &NodeFacts)| match (node.state, node.maintenance_seconds) {
        (NodeState::Draining, Some(seconds)) => Some(format!(
            "node {id} is drained for maintenance, and is not replaced for another {seconds} s (`flotilla node undrain {id}`)"
        )),
        (NodeState::Draining, None) => Some(format!(
            "node {id} is drained, so no range relies on it (`flotilla node undrain {id}`)"
        )),
        (NodeState::Leaving, _) => {
            let left = verdict.ids(|range| range.states.contains_key(&id)).len();
            Some(format!(
                "node {id} is being decommissioned, and has {} left (`flotilla node explain {id}`)",
                counted(left, "replica")
            ))
        }
        _ => is_joining(verdict, id).then(|| format!("node {id} has just joined")),
    };
    let paused = "balancing is paused (`flotilla balance resume`)";
    let paused = verdict.facts.is_paused.then(|| paused.to_owned());
    verdict.facts.members().filter_map(note).chain(paused).collect()
}

impl Verdict {
    /// Returns the reasons why node `id` must not stop. The list is empty exactly if [`Verdict::may_stop`] holds.
    pub fn stop_blockers(&self, id: u64) -> Vec<String> {
        let in_state = |service: Service, what: &str| {
            let ranges = self.ids(|range| range.service == service);
            (!ranges.is_empty()).then(|| format!("{what} {}", named("range", &ranges)))
        };
        let frozen: Vec<u64> = self.frozen.iter().copied().collect();
        let needing = self.ids(|range| range.has_leader() && range.needed.contains(&id));
        let causes = match self.unreliable_nodes(id) {
            causes if causes.is_empty() => "there are too few replicas".to_owned(),
            causes => causes.join(", "),
        };
        let blockers = [
            (!self.has_ranges()).then(|| NO_RANGES.to_owned()),
            self.has_lost_files(id).then(|| lost_files(id)),
            in_state(Service::NoMajority, "there is no majority in"),
            in_state(Service::NoLeader, "there is no leader in"),
            in_state(Service::Unknown, "no leader has reported on"),
            (!frozen.is_empty()).then(|| format!("a merge has frozen {}", named("range", &frozen))),
            (!needing.is_empty()).then(|| {
                format!(
                    "{} would have no majority without node {id} ({causes})",
                    named("range", &needing)
                )
            }),
            in_state(Service::CatchingUp, "a majority has not caught up in"),
            (!self.facts.is_confirmed).then(|| UNCONFIRMED.to_owned()),
        ];
        blockers.into_iter().flatten().collect()
    }

    /// Returns the pairs of running nodes that do not reach each other. Each pair is in ascending order of
    /// IDs.
    ///
    /// A node that did not respond has no report, but the reports of the others show which of them
    /// reach it. Its link to the collecting node is left out, because that is reported as a separate problem.
    pub(crate) fn cut_links(&self) -> Vec<(u64, u64)> {
        let facts = &self.facts;
        let runs = |id: &u64| facts.report(*id).is_some() || facts.is_hidden(*id);
        let nodes = facts.members().map(|(id, _)| id).filter(runs);
        let nodes: Vec<u64> = nodes.filter(|id| !is_joining(self, *id)).collect();
        let misses = |from: u64, to: u64| {
            let is_named = from == facts.observer && facts.report(to).is_none();
            !is_named
                && facts
                    .report(from)
                    .is_some_and(|report| !report.links.contains(&to))
        };
        let pairs = nodes
            .iter()
            .flat_map(|one| nodes.iter().map(|other| (*one, *other)));
        pairs
            .filter(|&(one, other)| one < other && (misses(one, other) || misses(other, one)))
            .collect()
    }

    /// Returns the reasons why the ranges that need node `id` for their majority cannot rely on their other
    /// voters. The list is empty if those ranges simply have too few voters.
    pub(crate) fn unreliable_nodes(&self, id: u64) -> Vec<String> {
        self.causes(id).into_keys().collect()
    }

    /// Returns what an operator can do about the reasons that `unreliable_nodes` returns, without duplicates.
    pub(crate) fn remedies(&self, id: u64) -> Vec<&'static str> {
        let remedies: BTreeSet<&str> = self.causes(id).into_values().collect();
        remedies.into_iter().collect()
    }

    /// Returns each reason for `unreliable_nodes` with its remedy.
    fn causes(&self, id: u64) -> BTreeMap<String, &'static str> {
        let mut causes = BTreeMap::new();
        let cuts = self.cut_links();
        for range in self.ranges.iter().filter(|range| range.needed.contains(&id)) {
            let others = range
                .states
                .keys()
                .filter(|node| **node != id && range.votes(**node));
            causes.extend(others.filter_map(|node| self.unreliable(range, *node)));
            let cuts = cuts
                .iter()
                .filter(|(one, other)| range.votes(*one) && range.votes(*other));
            causes.extend(cuts.map(|(one, other)| {
                (
                    format!("nodes {one} and {other} cannot reach each other"),
                    REPAIR_LINKS,
                )
            }));
        }
        causes
    }

    /// Returns the reason why `range` cannot rely on node `id`, and the remedy. Returns `None` if it can.
    fn unreliable(&self, range: &RangeHealth, id: u64) -> Option<(String, &'static str)> {
        let is_drained = self.facts.has_state(id, NodeState::Draining);
        let (why, remedy) = match (range.states[&id], self.facts.report(id)) {
            (ReplicaState::Down, _) => ("is down", START_AGAIN),
            (_, None) => ("cannot be reached from the node that was asked", REPAIR_LINKS),
            (ReplicaState::Barred, _) => ("has a quarantined replica", "run `flotilla range check`"),
            (
                _,
                Some(NodeReport {
                    impairment: Some(impairment),
                    ..
                }),
            ) => return Some((impaired(id, *impairment), remedy_for(*impairment))),
            _ if is_drained => (
                "is draining",
                "end the other drain first (`flotilla node undrain`)",
            ),
            (ReplicaState::Current | ReplicaState::CutOff, _) => return None,
            (ReplicaState::Lagging, _) => ("is catching up", AWAIT_CATCH_UP),
            (ReplicaState::Snapshot, _) => ("waits for a snapshot", AWAIT_CATCH_UP),
            (ReplicaState::Silent, _) => ("does not answer its leader", REPAIR_LINKS),
            (ReplicaState::Unconfirmed, _) => ("is not known to have caught up", AWAIT_CATCH_UP),
        };
        Some((format!("node {id} {why}"), remedy))
    }

    /// Returns the number of ranges for each number of available replicas, without the meta group and ranges
    /// of unknown state.
    fn replica_counts(&self) -> BTreeMap<usize, usize> {
        let mut counts = BTreeMap::new();
        for range in self
            .ranges
            .iter()
            .filter(|range| range.service != Service::Unknown)
        {
            if let count @ 1.. = range.ids.iter().filter(|id| **id != META).count() {
                *counts
                    .entry(range.available.min(self.facts.replicas.into()))
                    .or_default() += count;
            }
        }
        counts
    }

    /// Returns the nodes that have replicas and are down.
    pub(crate) fn nodes_down(&self) -> Vec<u64> {
        let down = self
            .ranges
            .iter()
            .flat_map(|range| range.nodes(|state| state == ReplicaState::Down));
        down.collect::<BTreeSet<u64>>().into_iter().collect()
    }

    fn nodes_short_of_space(&self) -> Vec<u64> {
        let members = self.facts.members().map(|(id, _)| id);
        members.filter(|id| self.facts.is_full(*id)).collect()
    }

    /// Returns the line `replicas` of `flotilla status`: how many replicas are available, and which nodes may
    /// stop.
    pub fn replicas_text(&self) -> String {
        let counts = self.replica_counts();
        let mut counts = counts.iter().rev();
        let Some((most, count)) = counts.next() else {
            return if self.has_ranges() { "not known" } else { NO_RANGES }.to_owned();
        };
        let mut text = format!(
            "{} with {most} of {}",
            counted(*count, "range"),
            counted(self.facts.replicas.into(), "replica")
        );
        counts.for_each(|(replicas, count)| text.push_str(&format!(", {count} with {replicas}")));
        if let unknown @ 1.. = self.counts().unknown {
            text.push_str(&format!(", {unknown} not known"));
        }
        let down = self.nodes_down();
        let full = self.nodes_short_of_space();
        if !down.is_empty() {
            let verb = if down.len() == 1 { "is" } else { "are" };
            text.push_str(&format!("; {} {verb} down", named("node", &down)));
        }
        if !full.is_empty() {
            text.push_str(&format!("; disk space is short on {}", named("node", &full)));
        }
        format!("{text}; {}", self.tolerance())
    }

    fn tolerance(&self) -> String {
        let lost = self.ids(|range| range.service == Service::NoMajority);
        let live = self.facts.reports().map(|(id, _)| id);
        let (free, needed): (Vec<u64>, Vec<u64>) = live.partition(|id| self.may_stop(*id));
        match self.spare() {
            _ if !lost.is_empty() => format!("no majority in {}", named("range", &lost)),
            0 if free.is_empty() || needed.is_empty() => "no node may stop".to_owned(),
            0 => format!("{} must not stop", named("node", &needed)),
            1 => "any one node may stop".to_owned(),
            spare => format!("any {spare} nodes may stop"),
        }
    }

    /// Returns the JSON form of the `replicas` line of `flotilla status`.
    pub fn replicas_json(&self) -> Value {
        let wanted = usize::from(self.facts.replicas);
        json!({
            "wanted": wanted,
            "completeRanges": self.replica_counts().get(&wanted).copied().unwrap_or_default(),
            "rangesWithoutMajority": self.ids(|range| range.service == Service::NoMajority),
            "nodesThatMayStop": self.spare(),
            "nodesDown": self.nodes_down(),
            "nodesShortOfSpace": self.nodes_short_of_space(),
        })
    }

    /// Returns `true` if every range is certain to serve without the nodes of `zone`.
    pub fn tolerates_loss_of(&self, zone: &str) -> bool {
        self.is_serving() && self.zones.get(zone).is_some_and(Vec::is_empty)
    }

    /// Returns the line `zones` of `flotilla status`, or `None` if no node has a zone.
    pub fn zones_text(&self) -> Option<String> {
        let critical = self.zones.iter().filter(|(_, ranges)| !ranges.is_empty());
        let critical: Vec<String> = critical
            .map(|(zone, ranges)| format!("the loss of zone {zone} would stop {}", named("range", ranges)))
            .collect();
        let unlabelled = self.facts.members().filter(|(_, node)| node.zone.is_none());
        let unlabelled: Vec<u64> = unlabelled.map(|(id, _)| id).collect();
        let text = match () {
            () if self.zones.is_empty() => return None,
            () if !self.is_serving() => {
                "no zone may stop, because not every range is known to serve".to_owned()
            }
            () if critical.is_empty() => "any one zone may stop".to_owned(),
            () => critical.join("; "),
        };
        Some(if unlabelled.is_empty() {
            text
        } else {
            format!("{text}; no zone is set on {}", named("node", &unlabelled))
        })
    }

    /// Returns the JSON form of the `zones` line of `flotilla status`, with one object for each zone.
    pub fn zones_json(&self) -> Value {
        let zone = |(zone, ranges): (&String, &Vec<u64>)| json!({ "zone": zone, "mayStop": self.tolerates_loss_of(zone), "rangesNeedingIt": ranges });
        self.zones.iter().map(zone).collect()
    }
}
