//! Collects the facts for a verdict on the cluster's health: asks every node for its report, and adds the members and ranges that this node
//! knows. It works without the meta group.

use super::Overview;
use super::inquiry::{Question, Silence};
use crate::cluster::route_repair;
use flotilla_meta::descriptor::RangeDescriptor;
use flotilla_meta::{Failed, NodeList, NodeRecord, NodeState, Settings};
use flotilla_placement::health::{
    Cause, Facts, LedRanges, NodeFacts, NodeReport, RangeHomes, Response, Verdict, judge, zone_of,
};
use flotilla_placement::pace::health_pause;
use flotilla_range::time::wall_clock;
use multiraft::GroupId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The timeout for a node's report. A node needs up to a second, because it waits for its peers and its
/// followers.
const REPORT_TIMEOUT: Duration = Duration::from_millis(1600);
/// The pause before a collection is repeated to confirm a new problem. No repetition starts later than
/// `CONFIRM_WITHIN` after the first one began. A large cluster adds the time of about two collections.
const CONFIRM_PAUSE: Duration = Duration::from_millis(150);
const CONFIRM_WITHIN: Duration = Duration::from_millis(1200);
/// The timeout for reading the announced maintenance windows from the meta group. It is
/// short because the windows only add notes to the verdict.
const MAINTENANCE_TIMEOUT: Duration = Duration::from_millis(300);
/// For this many milliseconds after its join, a node may still lack links.
const JOINING_MS: u64 = 15_000;

/// The node list and the placement rules, or `None` if the meta group has not provided them.
type Membership = Option<(NodeList, Settings)>;

impl Overview {
    /// Collects a health report, and accepts node reports that are up to `max_age` old. With an age of zero,
    /// the meta group is asked too.
    ///
    /// The nodes do not answer at the same instant, so a range that is being split or handed over may have no leader in any report. A problem
    /// that the previous verdict did not have is therefore only believed if it persists for about a second.
    pub(super) async fn collect_health(self: &Arc<Self>, max_age: Duration, confirm: bool) -> Arc<Verdict> {
        let begun = Instant::now();
        let previous = self.monitor.verdict();
        let list = || self.listed_ids();
        let collect =
            |listed: BTreeSet<u64>| async move { judged(self.collect(max_age, None, &listed).await).await };
        let (mut verdict, listed) = if max_age.is_zero() {
            judge_all_listed(list, collect).await
        } else {
            let listed = list();
            (collect(listed.clone()).await, listed)
        };
        // Two problems are checked again even if the time is up. All nodes seem silent if this process was paused
        // during the collection. A link seems cut if a node has failed between the reports of two others.
        let mut findings = verdict.findings.iter();
        let mut is_doubtful =
            findings.any(|problem| matches!(problem.cause, Cause::Isolated(_) | Cause::CutLink(..)));
        while confirm
            && !verdict.is_healthy()
            && verdict.problems != previous.problems
            && (is_doubtful || begun.elapsed() < CONFIRM_WITHIN + health_pause(&verdict) / 10)
        {
            is_doubtful = false;
            // pace: An election or a leadership transfer normally completes within this pause.
            tokio::time::sleep(CONFIRM_PAUSE).await;
            // All nodes repeat their background collections after a failure. They share the reports that were
            // begun during the pause, because each new report calls every node.
            let max_age = max_age.min(CONFIRM_PAUSE);
            let mut facts = self.collect(max_age, Some(&verdict), &listed).await;
            keep_leaders(&mut facts, &verdict);
            verdict = judged(facts).await;
        }
        unreported(&verdict).for_each(|group| self.view.miss(group));
        let verdict = Arc::new(verdict);
        self.record_outages(begun, &verdict, confirm);
        self.monitor
            .publish(begun, &verdict, self.started.elapsed(), self.excluded_nodes());
        verdict
    }

    /// Returns the nodes that lack a label that the placement rules require.
    fn excluded_nodes(&self) -> BTreeSet<u64> {
        let settings = self.known_settings().unwrap_or_default();
        let node_list = self.node_list.borrow();
        let members = node_list.nodes().map(|record| &record.member);
        let excluded = members.filter(|member| settings.missing_label(&member.labels).is_some());
        excluded.map(|member| member.node.0).collect()
    }

    /// Returns the latest placement rules, or `None` until the meta group has responded.
    fn known_settings(&self) -> Option<Settings> {
        Some(self.placement.borrow().as_ref()?.settings.clone())
    }

    /// Collects the facts for one verdict. A range without a leader is included only if it is in `listed`,
    /// because the others were split off during the collection. `doubted` is the verdict that a repetition
    /// checks.
    async fn collect(
        self: &Arc<Self>,
        max_age: Duration,
        doubted: Option<&Verdict>,
        listed: &BTreeSet<u64>,
    ) -> Facts {
        let (mut responses, confirmed) =
            tokio::join!(self.responses(max_age), self.membership(max_age, doubted));
        let is_confirmed = confirmed.is_some();
        let (node_list, settings) = confirmed.unwrap_or_else(|| {
            let settings = self.known_settings().unwrap_or_default();
            (self.node_list.borrow().clone(), settings)
        });
        let maintenance = self.maintenance(&node_list, is_confirmed).await;
        let mut nodes = BTreeMap::new();
        for record in node_list.nodes() {
            let id = record.member.node.0;
            let response = responses.remove(&id).unwrap_or(Response::Unreachable);
            let mut node = self.node_facts(record, &settings, response);
            if let Some(seconds) = maintenance.get(&id) {
                node.maintenance_seconds = Some(*seconds);
                node.replaced_in_seconds = None;
            }
            nodes.insert(id, node);
        }
        // Until the meta group has responded, only the addresses of the nodes are known.
        for (id, response) in responses {
            let node = NodeFacts {
                response,
                ..NodeFacts::default()
            };
            nodes.insert(id, node);
        }
        let ranges = self.listed_ranges().into_iter();
        Facts {
            observer: self.node.0,
            nodes,
            ranges: RangeHomes::group(ranges.filter(|(id, _)| listed.contains(id) || listed.is_empty())),
            replicas: settings.replicas,
            is_paused: settings.is_paused,
            is_confirmed,
        }
    }

    fn node_facts(&self, record: &NodeRecord, settings: &Settings, response: Response) -> NodeFacts {
        let heard = self
            .gatherer
            .heartbeats
            .borrow()
            .get(&record.member.node)
            .map(|it| it.asked);
        let silent = heard.unwrap_or(self.started).elapsed();
        let is_down = !matches!(response, Response::Report(_));
        let has_just_joined =
            record.state == NodeState::Joined && wall_clock().abs_diff(record.since) < JOINING_MS;
        NodeFacts {
            state: record.state,
            zone: zone_of(&record.member.labels, settings),
            http: record.member.addresses.http.clone(),
            // A node that has answered a heartbeat before and is silent now has failed, however new it is.
            is_new: has_just_joined && !(is_down && heard.is_some()),
            replaced_in_seconds: is_down.then(|| self.gatherer.dead_after.saturating_sub(silent).as_secs()),
            maintenance_seconds: None,
            response,
        }
    }

    /// Returns the seconds that are left of each announced maintenance. Only a drained node can have one.
    async fn maintenance(&self, node_list: &NodeList, may_ask: bool) -> BTreeMap<u64, u64> {
        let mut records = node_list.nodes();
        if !records.any(|record| record.state == NodeState::Draining) {
            return BTreeMap::new();
        }
        let read = async { tokio::try_join!(self.meta.maintenance(), self.meta.clock()) };
        if may_ask && let Ok(Ok((ends, clock))) = tokio::time::timeout(MAINTENANCE_TIMEOUT, read).await {
            let left = |(id, end): (u64, u64)| (id, end.saturating_sub(clock).div_ceil(1000));
            return ends.into_iter().map(left).collect();
        }
        let previous = self.monitor.verdict();
        let members = previous.facts.members();
        members
            .filter_map(|(id, node)| Some((id, node.maintenance_seconds?)))
            .collect()
    }

    /// Returns the keys of [`Overview::listed_ranges`].
    fn listed_ids(&self) -> BTreeSet<u64> {
        let routes = self.view.routes();
        let meta = (!routes.nodes(GroupId::META).is_empty()).then_some(GroupId::META.0);
        routes
            .descriptors()
            .map(|range| range.group.0)
            .chain(meta)
            .collect()
    }

    /// Returns the nodes of each range in the route table, and of the meta group.
    fn listed_ranges(&self) -> BTreeMap<u64, BTreeSet<u64>> {
        let routes = self.view.routes();
        let homes = |range: &RangeDescriptor| range.replicas.values().map(|node| node.0).collect();
        let meta: BTreeSet<u64> = routes.nodes(GroupId::META).iter().map(|node| node.0).collect();
        let meta = (!meta.is_empty()).then_some((GroupId::META.0, meta));
        routes
            .descriptors()
            .map(|range| (range.group.0, homes(range)))
            .chain(meta)
            .collect()
    }

    /// Reads the node list and the placement rules from the meta group, so that a recent admin request is not
    /// missed. A collection that accepts older reports uses the copy that this node refreshes every second,
    /// unless it checks a `doubted` verdict.
    async fn membership(&self, max_age: Duration, doubted: Option<&Verdict>) -> Membership {
        if !max_age.is_zero() && doubted.is_none() {
            let settings = self.known_settings()?;
            return Some((self.node_list.borrow().clone(), settings));
        }
        let read = async {
            let (node_list, placement) = tokio::join!(self.meta.node_list(0), self.meta.placement());
            let node_list = node_list.ok().filter(|node_list| node_list.news.is_some())?;
            // After a merge, the route table may still list the range that was absorbed.
            let is_outdated = node_list.ranges != self.view.routes().descriptors().count() as u64;
            match doubted {
                _ if is_outdated && max_age.is_zero() => self.learn_map().await.ok()?,
                Some(doubted) => self.refresh_unreported(doubted).await.ok()?,
                None => {}
            }
            // If the query for the placement rules failed, use the last known rules.
            let known = || self.known_settings();
            Some((node_list, placement.ok().map(|it| it.settings).or_else(known)?))
        };
        tokio::time::timeout(REPORT_TIMEOUT, read).await.ok()?
    }

    /// Adds the whole range map to the route table. It does so in one step, because each change copies the table.
    async fn learn_map(&self) -> Result<(), Failed> {
        let map = self.meta.map().await?.into_iter();
        self.view
            .learn(&map.map(|known| known.range.0).collect::<Vec<_>>());
        Ok(())
    }

    /// Checks the routes of the ranges that no node reports leading, because they may have been merged away.
    async fn refresh_unreported(&self, verdict: &Verdict) -> Result<(), Failed> {
        let groups: Vec<GroupId> = unreported(verdict).collect();
        route_repair::refresh(&self.meta, &self.view, &groups).await
    }

    async fn responses(self: &Arc<Self>, max_age: Duration) -> BTreeMap<u64, Response> {
        let max_age_ms = u64::try_from(max_age.as_millis()).unwrap_or(u64::MAX);
        let answers = self
            .ask_within::<NodeReport>(&Question::Report { max_age_ms }, REPORT_TIMEOUT)
            .await;
        let response = |(id, answer): (u64, Result<NodeReport, Silence>)| match answer {
            Ok(report) => (id, Response::Report(report)),
            Err(Silence::Unreachable) => (id, Response::Unreachable),
            Err(Silence::NoAnswer | Silence::NotUnderstood) => (id, Response::NoAnswer),
        };
        answers.into_iter().map(response).collect()
    }
}

/// Returns the ranges that no node reports leading.
fn unreported(verdict: &Verdict) -> impl Iterator<Item = GroupId> {
    let ranges = verdict.ranges.iter().filter(|range| range.leader.is_none());
    ranges.flat_map(|range| &range.ids).map(|id| GroupId(*id))
}

/// Judges the ranges that `list` returns, and returns the verdict and those ranges. A fresh collection also
/// reads the meta group's range map. If the map adds a range for which no leader has reported, as on a node
/// that has just started, the collection is repeated once with the longer list.
async fn judge_all_listed<F: Future<Output = Verdict>>(
    list: impl Fn() -> BTreeSet<u64>,
    collect: impl Fn(BTreeSet<u64>) -> F,
) -> (Verdict, BTreeSet<u64>) {
    let before = list();
    let verdict = collect(before.clone()).await;
    let after = list();
    if after.iter().all(|id| verdict.range(*id).is_some()) {
        (verdict, before)
    } else {
        (collect(after.clone()).await, after)
    }
}

/// Computes the verdict in Tokio's blocking pool, because thousands of ranges take milliseconds.
async fn judged(facts: Facts) -> Verdict {
    // The blocking task is cancelled only when the node stops. The default verdict is safe then, because it
    // permits no action.
    tokio::task::spawn_blocking(move || judge(facts))
        .await
        .unwrap_or_default()
}

/// Copies the leaders from the `previous` verdict for ranges that have none in `facts`. While many
/// leaderships are being transferred, every repetition of a collection would otherwise find some range
/// between two leaders.
fn keep_leaders(facts: &mut Facts, previous: &Verdict) {
    let led = facts
        .nodes
        .keys()
        .filter_map(|id| facts.report(*id))
        .flat_map(|report| &report.led);
    let led: BTreeSet<u64> = led.flat_map(|led| &led.ranges).map(|(id, _)| *id).collect();
    let listed: BTreeSet<u64> = facts
        .ranges
        .iter()
        .flat_map(|homes| &homes.ids)
        .copied()
        .collect();
    for (id, node) in &mut facts.nodes {
        if let (Response::Report(report), Some(before)) = (&mut node.response, previous.facts.report(*id)) {
            let kept = before.led.iter().map(|before| {
                let ranges = before
                    .ranges
                    .iter()
                    .filter(|(id, _)| listed.contains(id) && !led.contains(id));
                LedRanges {
                    replicas: before.replicas.clone(),
                    ranges: ranges.copied().collect(),
                }
            });
            report.led.extend(kept.filter(|kept| !kept.ranges.is_empty()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use flotilla_placement::testing::Cluster;
    use std::cell::RefCell;

    #[tokio::test]
    async fn a_range_without_a_leader_counts_if_the_collection_itself_learns_of_it() {
        let routes = RefCell::new(BTreeSet::from([1, 2]));
        let collect = |listed: BTreeSet<u64>| {
            routes.borrow_mut().insert(3);
            let mut facts = Cluster::new(3, &[&[1, 2, 3]]).verdict().facts;
            facts.ranges = RangeHomes::group(listed.into_iter().map(|id| (id, [1, 2, 3].into())));
            std::future::ready(judge(facts))
        };
        let (verdict, listed) = judge_all_listed(|| routes.borrow().clone(), collect).await;
        assert!(listed.contains(&3) && !verdict.is_healthy() && !verdict.may_stop(1));
    }
}
