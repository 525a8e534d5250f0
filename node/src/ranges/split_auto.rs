//! Splits ranges unasked: those that this node leads and that have outgrown their size, or take more requests than one range
//! should. One at a time, so that many that are due together do not make a storm, and never where a split would be refused. The
//! meta group is not asked for leave but told afterwards (`split_journal.rs`), so ranges that grow are split while it has no
//! quorum, too.
//!
//! In a new cluster, a range that holds most of the data is split early: nobody knows beforehand how keys begin, and those of
//! most applications lie in one of the ranges that a cluster begins with.
//!
//! Also finds the halves of a range's load for whoever orders a split by load, and spreads the parts of all splits over nodes.

use crate::apply::{Load, Loads};
use crate::meta::descriptor::RangeDescriptor;
use crate::options::SplitOptions;
use crate::range_ops::split::halves::{ENOUGH, Indivisible, halve};
use crate::ranges::replicas::{STATUS_TIMEOUT, told};
use crate::ranges::split::{At, Order, Splitter};
use crate::ranges::split_journal::Reason;
use crate::telemetry::metrics::{Metrics, SplitWhy};
use crate::view::View;
use bytes::Bytes;
use flotilla_client::protocol::{Rejection, SplitReport};
use multiraft::host::Rafts;
use multiraft::{GroupId, NodeId, ReplicaId, Sending, Status};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// How often to look at all ranges.
const LOOK: Duration = Duration::from_secs(1);
/// A range is hot when it took too many requests for so long.
const SUSTAINED: Duration = Duration::from_secs(10);
/// After a split for load, and where something was in the way that passes.
const REST: Duration = Duration::from_secs(30);
const SHORT_REST: Duration = Duration::from_secs(5);
/// Where no split helps.
const LONG_REST: Duration = Duration::from_secs(120);
/// How long one split may take: it looks at all keys of the range, some at a time.
const SPLIT_TIMEOUT: Duration = Duration::from_secs(60);
/// Whoever orders a split by load waits so long for requests of a range that is not hot.
const LISTEN: Duration = Duration::from_secs(2);
/// A range that holds more than half of all data is split early, if it is so much at least. What grows at one end only is so
/// split each time that the data has doubled.
const NOTICEABLE: u64 = 4 << 10;
/// In a cluster with so many ranges: fewer were asked for, and with more there is enough to spread.
const FEW_RANGES: RangeInclusive<usize> = 8..=64;
/// Into so many parts.
const QUARTERS: u64 = 4;
/// Between two looks at what is about to happen.
const SOON: Duration = Duration::from_millis(20);

/// Looks after the ranges that this node leads.
pub(crate) struct AutoSplit {
    pub(crate) node: NodeId,
    pub(crate) options: SplitOptions,
    pub(crate) view: View,
    pub(crate) loads: Arc<Loads>,
    pub(crate) rafts: Rafts,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) splitter: Splitter,
    pub(crate) known: Mutex<BTreeMap<GroupId, Known>>,
    /// Whether ranges are split early: not in clusters that began before this was so.
    pub(crate) spreads: bool,
}

/// What is remembered of a range from one look to the next.
#[derive(Clone, Debug, Default)]
pub(crate) struct Known {
    hot_since: Option<Instant>,
    rests_until: Option<Instant>,
    /// Why it is not split, though it should be; empty: it should not, or nobody tried yet.
    obstacle: String,
}

/// Why a range should be split.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Need {
    /// It has so many bytes.
    Size(u64),
    /// It takes so many requests per second.
    Load(f64),
    /// It has most of all bytes: so many.
    Share(u64),
}

/// Finds the ranges that splits make.
#[derive(Debug, Default)]
struct NewRanges {
    /// As of the last look.
    known: Option<BTreeSet<GroupId>>,
    /// New since the first look, and nobody is known to lead them yet.
    waiting: BTreeSet<GroupId>,
}

impl NewRanges {
    /// Ranges that there were not before, and that are led here now, if the one that they were part of is led here, too: another node's
    /// parts are its own to hand over, and this one may have got some from there. `ranges` are all, in the order of their keys; `led` has
    /// those whose leader is known, and whether it is here.
    fn look(&mut self, ranges: Vec<GroupId>, led: &BTreeMap<GroupId, bool>) -> Vec<GroupId> {
        let all: BTreeSet<GroupId> = ranges.iter().copied().collect();
        if let Some(before) = &self.known {
            self.waiting.extend(all.difference(before));
        }
        let (mut here, mut is_whole_here) = (Vec::new(), false);
        for group in ranges {
            let is_here = led.get(&group) == Some(&true);
            match self.waiting.contains(&group) {
                true if is_here && is_whole_here => here.push(group),
                true => {}
                false => is_whole_here = is_here,
            }
        }
        self.waiting
            .retain(|group| !led.contains_key(group) && all.contains(group));
        self.known = Some(all);
        here
    }
}

/// What was in the way.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
enum Obstacle {
    #[error("{0}")]
    Passing(String),
    #[error("{0}")]
    Lasting(String),
    #[error(transparent)]
    Indivisible(#[from] Indivisible),
}

impl Known {
    fn need(&mut self, options: SplitOptions, load: &Load, now: Instant) -> Option<Need> {
        let requests = load.reads + load.writes;
        let is_hot = options.requests > 0 && requests > options.requests as f64;
        let large = load
            .bytes
            .filter(|&bytes| options.bytes > 0 && bytes > options.bytes);
        self.hot_since = self.hot_since.or(Some(now)).filter(|_| is_hot);
        if !is_hot && large.is_none() {
            self.obstacle.clear();
        }
        if self.rests_until > Some(now) {
            return None;
        }
        let is_sustained = self.hot_since.is_some_and(|since| now >= since + SUSTAINED);
        let load = is_sustained.then_some(Need::Load(requests));
        large.map(Need::Size).or(load)
    }

    /// The same for a range that may hold most of all bytes.
    fn share(&self, bytes: u64, all: u64, now: Instant) -> Option<Need> {
        let is_most = bytes >= NOTICEABLE && bytes > all / 2;
        (is_most && self.rests_until <= Some(now)).then_some(Need::Share(bytes))
    }
}

impl AutoSplit {
    /// Runs until it is dropped.
    pub(crate) async fn run(&self) {
        let mut interval = tokio::time::interval(LOOK);
        interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let (mut newborn, mut shared) = (NewRanges::default(), BTreeMap::from([(self.node, 1)]));
        loop {
            interval.tick().await;
            let led = self.view.led().into_iter().filter(|(_, led)| led.by.is_some());
            let led = led.map(|(group, led)| (group, led.here)).collect();
            self.share_out(&newborn.look(self.ranges(), &led), &mut shared)
                .await;
            for (group, need) in self.look(Instant::now()) {
                let relieved = self.relieve(group, need).await;
                self.remember(group, need, relieved);
            }
        }
    }

    /// Why a range is not split, though it should be; empty: it should not, or nobody tried yet.
    pub(crate) fn obstacle(&self, group: GroupId) -> String {
        let known = self.known();
        known
            .get(&group)
            .map(|known| known.obstacle.clone())
            .unwrap_or_default()
    }

    /// Carries out an order. One by load needs the leader of the range.
    pub(crate) async fn obey(&self, mut order: Order) -> Result<SplitReport, Rejection> {
        if let (At::Load, Some(range)) = (&order.at, order.range) {
            let key = self.find_half(range, order.until).await?;
            order.at = At::Keys(BTreeSet::from([key]));
        }
        self.splitter.run(order).await
    }

    /// The ranges that should be split now. From those that are hot, requests are drawn until the next look.
    fn look(&self, now: Instant) -> Vec<(GroupId, Need)> {
        let loads = self.loads.rates();
        let led: BTreeSet<GroupId> = self.view.led_here().into_iter().collect();
        let spreads = self.spreads && self.options.bytes > 0 && FEW_RANGES.contains(&self.ranges().len());
        // Of all ranges with a replica here, whoever leads them. None: one is being counted, as after a split.
        let data = loads.iter().filter(|(group, _)| **group != GroupId::META);
        let all: Option<u64> = data.map(|(_, load)| load.bytes).sum();
        let all = all.filter(|_| spreads);
        let mut known = self.known();
        known.retain(|group, _| led.contains(group));
        let mut due = Vec::new();
        for &group in led.iter().filter(|group| **group != GroupId::META) {
            let Some(load) = loads.get(&group) else { continue };
            let known = known.entry(group).or_default();
            let need = known.need(self.options, load, now);
            let need = need.or_else(|| known.share(load.bytes?, all?, now));
            if known.hot_since.is_some() {
                self.loads.draw(group, now + LOOK * 3);
            }
            due.extend(need.map(|need| (group, need)));
        }
        due
    }

    async fn relieve(&self, group: GroupId, need: Need) -> Result<Vec<GroupId>, Obstacle> {
        let range = self.check(group, need).await.map_err(Obstacle::Passing)?;
        let at = match need {
            Need::Size(_) => At::Bytes(self.part_bytes()),
            Need::Load(_) => At::Keys([halve(range.span(), &self.loads.take_drawn(group))?].into()),
            Need::Share(_) => At::Parts(QUARTERS),
        };
        let order = Order {
            range: Some(group),
            generation: Some(range.generation),
            at,
            is_dry: false,
            until: Instant::now() + SPLIT_TIMEOUT,
            reason: self.reason(need),
        };
        let report = self.splitter.run(order).await.map_err(|why| {
            let is_as_it_was = self.view.of(group).as_ref() == Some(&range);
            match (why, need) {
                (Rejection::BadRequest(why), Need::Size(_) | Need::Share(_)) if is_as_it_was => {
                    Obstacle::Lasting(why)
                }
                (why, _) => Obstacle::Passing(format!("the split did not succeed: {why:?}")),
            }
        })?;
        Ok(report.after.iter().map(|part| GroupId(part.id)).collect())
    }

    /// The range, unless a split would be refused or make replicas that somebody must catch up with first.
    async fn check(&self, group: GroupId, need: Need) -> Result<RangeDescriptor, String> {
        let range = self.view.of(group).ok_or("it is gone")?;
        let parts = match need {
            Need::Size(bytes) => bytes / self.part_bytes(),
            Need::Load(_) => 2,
            Need::Share(_) => QUARTERS,
        };
        if self.splitter.ids.left() < parts * (1 + range.replicas.len() as u64) {
            return Err("this node has too few ids for new ranges, and the meta group gives none".to_owned());
        }
        let status = self.status(group).await.ok_or("its worker does not answer")?;
        let copied = status.peers.iter().any(|peer| peer.sending == Sending::Snapshot);
        if status.membership.is_joint() || copied {
            return Err("its replicas are being changed, or one gets a snapshot".to_owned());
        }
        if matches!(need, Need::Share(_)) && status.membership.voters.len() < 2 {
            return Err("no other node could lead a part of it".to_owned());
        }
        Ok(range)
    }

    fn reason(&self, need: Need) -> Reason {
        let SplitOptions { bytes, requests } = self.options;
        let (why, inputs, text) = match need {
            Need::Size(size) => (
                SplitWhy::Size,
                format!("{size} bytes"),
                format!("split.bytes is {bytes}"),
            ),
            Need::Load(rate) => {
                let inputs = format!("{rate:.0} requests per second for {} s", SUSTAINED.as_secs());
                (SplitWhy::Load, inputs, format!("split.requests is {requests}"))
            }
            Need::Share(size) => (
                SplitWhy::Size,
                format!("{size} bytes"),
                "it holds most of all data, and other nodes can lead parts of it".to_owned(),
            ),
        };
        Reason { why, inputs, text }
    }

    /// What becomes of a range that is too large: parts that may double before they are.
    pub(crate) fn part_bytes(&self) -> u64 {
        match self.options.bytes {
            0 => u64::MAX,
            bytes => bytes / 2,
        }
    }

    fn remember(&self, group: GroupId, need: Need, relieved: Result<Vec<GroupId>, Obstacle>) {
        let now = Instant::now();
        let mut known = self.known();
        let why = match relieved {
            Ok(parts) => {
                let rest = match need {
                    Need::Size(_) | Need::Share(_) => SHORT_REST, // until its new size is known
                    Need::Load(_) => REST,
                };
                let rested = Known {
                    rests_until: Some(now + rest),
                    ..Known::default()
                };
                return known.extend(parts.into_iter().map(|part| (part, rested.clone())));
            }
            Err(why) => why,
        };
        if let Obstacle::Indivisible(why) = &why {
            self.metrics.ranges.indivisible[why.place()].inc();
        }
        let rest = match &why {
            Obstacle::Passing(_) => SHORT_REST,
            Obstacle::Lasting(_) | Obstacle::Indivisible(_) => LONG_REST,
        };
        let known = known.entry(group).or_default();
        known.rests_until = Some(now + rest);
        let need = match need {
            Need::Size(bytes) => format!("{bytes} bytes"),
            Need::Load(requests) => format!("{requests:.0} requests per second"),
            // It need not be.
            Need::Share(_) => return tracing::debug!(range = group.0, %why, "a range is not split early"),
        };
        known.obstacle = why.to_string();
        tracing::info!(range = group.0, need, %why, "a range that should be split is not");
    }

    /// Parts of a range are led where it was. Each goes to the node that got the fewest so far, this one included: what else a node
    /// leads may be idle.
    async fn share_out(&self, parts: &[GroupId], counts: &mut BTreeMap<NodeId, usize>) {
        for &part in parts {
            let leader = self.pass_on(part, counts).await.unwrap_or(self.node);
            *counts.entry(leader).or_default() += 1;
        }
    }

    /// Another node leads this range from now on, if one has fewer than this node. None: this node goes on.
    async fn pass_on(&self, part: GroupId, counts: &BTreeMap<NodeId, usize>) -> Option<NodeId> {
        let until = Instant::now() + STATUS_TIMEOUT * 2;
        let count = |node| counts.get(&node).copied().unwrap_or_default();
        while Instant::now() < until {
            let status = self.status(part).await?;
            if status.membership.voters.len() < 2 {
                return None;
            }
            match successor(&status, counts, &self.leads()) {
                Some((_, home)) if count(home) >= count(self.node) => return None,
                Some((successor, home))
                    if self.rafts.of(part).transfer_leadership(successor).await.is_ok() =>
                {
                    tracing::debug!(
                        range = part.0,
                        to = home.0,
                        "a part of a split range is handed over"
                    );
                    return Some(home);
                }
                _ => tokio::time::sleep(SOON).await, // pace: it is about to be elected, and followed
            }
        }
        None
    }

    /// How many ranges each node leads.
    fn leads(&self) -> BTreeMap<NodeId, usize> {
        let routes = self.view.routes();
        let mut leads = BTreeMap::new();
        for range in routes.descriptors() {
            let leader = routes.leader(range.group);
            leader
                .into_iter()
                .for_each(|leader| *leads.entry(leader).or_default() += 1);
        }
        leads
    }

    /// In the order of their keys.
    fn ranges(&self) -> Vec<GroupId> {
        let routes = self.view.routes();
        routes.descriptors().map(|range| range.group).collect()
    }

    /// Where the load of a range falls into halves; draws some requests first if nobody did.
    async fn find_half(&self, group: GroupId, until: Instant) -> Result<Bytes, Rejection> {
        let bad = Rejection::BadRequest;
        let (Some(range), Some(_)) = (self.view.of(group), self.view.leads(group)) else {
            let (id, node) = (group.0, self.node.0);
            let why = format!(
                "node {node} does not lead range {id}, and only its leader knows its load: `flotilla range show {id}` names it"
            );
            return Err(bad(why));
        };
        let enough = until.min(Instant::now() + LISTEN);
        self.loads.draw(group, enough + LOOK);
        while self.loads.drawn(group) < ENOUGH && Instant::now() + SOON < enough {
            tokio::time::sleep(SOON).await; // pace: requests come
        }
        halve(range.span(), &self.loads.take_drawn(group)).map_err(|why| {
            let id = group.0;
            bad(format!(
                "no key divides the load of range {id}: {why}. Split it with `--by size`, or `--at` a key"
            ))
        })
    }

    async fn status(&self, group: GroupId) -> Option<Status> {
        let state = self.rafts.of(group).metrics();
        told(Some(state), Instant::now() + STATUS_TIMEOUT).await
    }

    fn known(&self) -> MutexGuard<'_, BTreeMap<GroupId, Known>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Of the voters elsewhere that follow, the one whose node has the fewest parts, then the one that leads the fewest ranges.
fn successor(
    status: &Status,
    parts: &BTreeMap<NodeId, usize>,
    leads: &BTreeMap<NodeId, usize>,
) -> Option<(ReplicaId, NodeId)> {
    let follows = |voter: &&ReplicaId| {
        let peer = status.peers.iter().find(|peer| peer.id == **voter);
        peer.is_some_and(|peer| peer.sending == Sending::Pipeline)
    };
    let voters = status.membership.voters.iter().filter(follows);
    let homes = voters.filter_map(|voter| Some((*voter, *status.membership.nodes.get(voter)?)));
    homes.min_by_key(|(_, home)| [parts, leads].map(|counts| counts.get(home).copied().unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const OPTIONS: SplitOptions = SplitOptions {
        bytes: 1000,
        requests: 100,
    };

    fn load(requests: f64, bytes: Option<u64>) -> Load {
        Load {
            reads: requests / 2.0,
            writes: requests / 2.0,
            bytes,
            ..Load::default()
        }
    }

    #[test]
    fn a_range_must_be_hot_for_a_while_and_large_only_once() {
        let (mut known, start) = (Known::default(), Instant::now());
        let mut need = |load: Load, seconds| known.need(OPTIONS, &load, start + Duration::from_secs(seconds));
        assert_eq!(need(load(500.0, None), 0), None);
        assert_eq!(need(load(500.0, Some(1000)), 9), None);
        assert_eq!(need(load(500.0, Some(1000)), 10), Some(Need::Load(500.0)));
        assert_eq!(
            need(load(500.0, Some(1001)), 11),
            Some(Need::Size(1001)),
            "size comes first"
        );
        assert_eq!(need(load(100.0, None), 12), None, "not hot any more");
        assert_eq!(need(load(500.0, None), 13), None, "hot again, for no time yet");
        assert_eq!(need(load(500.0, None), 23), Some(Need::Load(500.0)));
    }

    #[test]
    fn a_range_that_holds_most_of_the_data_is_split_early() {
        let (mut known, now) = (Known::default(), Instant::now());
        let share = |known: &Known, bytes, all| known.share(bytes, all, now);
        assert_eq!(share(&known, 60_000, 100_000), Some(Need::Share(60_000)));
        assert_eq!(share(&known, 50_000, 100_000), None, "the others hold as much");
        assert_eq!(share(&known, 1_000, 1_000), None, "hardly anything");
        known.rests_until = Some(now + SHORT_REST);
        assert_eq!(share(&known, 60_000, 100_000), None);
    }

    #[test]
    fn only_what_a_split_made_and_is_led_here_is_newborn() {
        let groups = |ids: &[u64]| ids.iter().copied().map(GroupId).collect::<Vec<_>>();
        let led = |led: &[(u64, bool)]| led.iter().map(|(id, here)| (GroupId(*id), *here)).collect();
        let mut newborn = NewRanges::default();
        assert_eq!(newborn.look(groups(&[2, 3]), &led(&[(2, true)])), []);
        let all = groups(&[2, 90, 91, 3, 92]);
        let then = led(&[(2, true), (3, false), (91, false)]);
        assert_eq!(newborn.look(all.clone(), &then), [], "nobody leads 90 and 92 yet");
        let later = led(&[(2, true), (3, false), (90, true), (91, true), (92, true)]);
        let parts = newborn.look(all.clone(), &later);
        assert_eq!(
            parts,
            [GroupId(90)],
            "91 was led elsewhere, and 92 is a part of 3"
        );
        assert_eq!(newborn.look(all, &later), [], "once");
    }

    #[test]
    fn a_range_that_rests_is_left_alone_and_zero_means_never() {
        let now = Instant::now();
        let mut known = Known {
            rests_until: Some(now + REST),
            obstacle: "why".to_owned(),
            ..Known::default()
        };
        let large = load(0.0, Some(5000));
        assert_eq!(known.need(OPTIONS, &large, now), None);
        assert_eq!(known.obstacle, "why");
        assert_eq!(known.need(OPTIONS, &large, now + REST), Some(Need::Size(5000)));
        assert_eq!(known.need(SplitOptions::default(), &large, now + REST), None);
        assert_eq!(known.obstacle, "", "nothing is wanted, so nothing is in the way");
    }
}
