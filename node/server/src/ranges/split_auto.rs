//! Automatically splits the ranges that this node leads when they exceed the size or request limit.
//!
//! Splits run one at a time, and those for size are spread over time (`split_pace.rs`). A split that
//! would be rejected is not attempted. The meta group does not approve splits and only records them
//! afterwards (`split_journal.rs`), so growing ranges are split even while it has no majority.
//!
//! Every border turns some commands and pipelines into transactions, so a split for load must gain something.
//! The range's worker must be the limit, and another core must be able to take a part. That is an idle worker
//! of this node, or else a follower with spare CPU time.
//!
//! A range's requests are sampled before it is split, so that the split does not separate keys that are used
//! together (`node/range/src/split/crossings.rs`). Only a range far above the size limit is split regardless.
//!
//! This module also finds the split key for a manual split by load, and spreads the leadership of the parts
//! of all splits across the nodes.

use crate::meta_client::MetaClient;
use crate::ranges::replicas::{STATUS_TIMEOUT, await_status};
use crate::ranges::split::{SplitJob, SplitPoints, Splitter};
use crate::ranges::split_journal::Reason;
use crate::ranges::split_pace::{SplitPace, is_paced};
use crate::scheduler::cpu_load::{CpuLoad, CpuMeter};
use crate::scheduler::gather::Gatherer;
use bytes::Bytes;
use flotilla_client::Error;
use flotilla_client::internal::protocol::{self, Rejection};
use flotilla_config::options::SplitOptions;
use flotilla_kv::Touch;
use flotilla_meta::descriptor::RangeDescriptor;
use flotilla_placement::clients::PERIOD;
use flotilla_placement::contention::is_kept_together;
use flotilla_placement::relief::follower_can_share_load;
use flotilla_placement::words;
use flotilla_range::apply::{Expiries, Load, Loads};
use flotilla_range::split::crossings::RequestSpans;
use flotilla_range::split::halves::{ENOUGH, SplitObstacle, halve};
use flotilla_range::time::{every, wall_clock};
use flotilla_range::view::View;
use flotilla_telemetry::metrics::{Metrics, SplitWhy};
use multiraft::host::Intake;
use multiraft::internal::Rafts;
use multiraft::{GroupId, NodeId, ReplicaId, Sending, Status};
use parking_lot::Mutex;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The interval between two checks of all ranges.
const LOOK: Duration = Duration::from_secs(1);
/// The time for which a range must be hot before it is split for load.
const SUSTAINED: Duration = Duration::from_secs(10);
/// The cooldown after a split for load, and after an attempt that delayed transactions. `SHORT_REST` follows
/// other splits and temporary obstacles.
const REST: Duration = Duration::from_secs(30);
const SHORT_REST: Duration = Duration::from_secs(5);
/// The cooldown after finding that a range cannot usefully be split.
const LONG_REST: Duration = Duration::from_secs(120);
/// The timeout for one split, which may scan all keys of the range in batches. A scan of 2 GiB takes two
/// minutes if the disk needs a millisecond for each block.
const SPLIT_TIMEOUT: Duration = Duration::from_secs(240);
/// The longest time for which a manual split by load samples the requests of a range that is not hot.
const LISTEN: Duration = Duration::from_secs(2);
/// The multiple of the size limit up to which a range may grow while requests cross all of its split keys.
/// Pipelines of random keys always do, so this bounds the time that a move or a repair usually takes.
const OVERSIZE: u64 = 2;
/// The polling interval while waiting for an election, a recount or sampled requests.
const SOON: Duration = Duration::from_millis(20);
/// The number of ranges that are sampled while they wait for their turn to be split for size. Sampling slows
/// a range's requests, and thousands of ranges may be waiting.
const SAMPLED_WAITING_MAX: usize = 8;
/// The reason that operators see for a range that exceeds the request limit without being hot.
const WORKER_HAS_TIME: &str = "its worker has spare CPU time, so a split would not make it faster";

/// The task that splits the ranges that this node leads.
pub(crate) struct AutoSplit {
    pub(crate) node: NodeId,
    pub(crate) options: SplitOptions,
    pub(crate) view: View,
    pub(crate) loads: Arc<Loads>,
    pub(crate) expiries: Arc<Expiries>,
    pub(crate) rafts: Rafts,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) splitter: Splitter,
    pub(crate) meta: MetaClient,
    pub(crate) known: Mutex<BTreeMap<GroupId, RangeHistory>>,
    pub(crate) intake: Intake,
    pub(crate) gatherer: Arc<Gatherer>,
}

/// The state that is kept for a range between two checks.
#[derive(Clone, Debug, Default)]
pub(crate) struct RangeHistory {
    /// The time since which the range has been *hot*: it exceeds the request limit, and its worker is busy.
    hot_since: Option<Instant>,
    rests_until: Option<Instant>,
    /// The time until which the range's requests are sampled.
    sampled_until: Option<Instant>,
    /// The time until which a split for size is postponed because requests cross all split keys. The wait
    /// ends early if the range reaches `OVERSIZE` times the limit.
    size_waits_until: Option<Instant>,
    /// The reason why a necessary split has not happened. Empty if no split is needed or none has been
    /// attempted.
    obstacle: String,
    /// The range's size when its last split for size failed.
    failed_at_bytes: u64,
}

/// The reason why a range should be split.
#[derive(Clone, Copy, Debug, PartialEq)]
enum SplitCause {
    /// The range exceeds the size limit. Holds its size in bytes.
    Size(u64),
    /// The range is hot. Holds its requests per second.
    Load(f64),
}

impl SplitCause {
    /// Returns the range's size for a split for size, and 0 for a split for load, which is not paced.
    fn paced_bytes(self) -> u64 {
        match self {
            SplitCause::Size(bytes) => bytes,
            SplitCause::Load(_) => 0,
        }
    }
}

/// Detects the ranges that splits create.
#[derive(Debug, Default)]
struct NewRanges {
    /// The ranges that existed at the previous check, or `None` before the first check.
    known: Option<BTreeSet<GroupId>>,
    /// The ranges that appeared after the first check and have no known leader yet.
    waiting: BTreeSet<GroupId>,
}

impl NewRanges {
    /// Returns the new ranges that this node leads, if it also leads the range that they were split from.
    /// Other new ranges are excluded, because the parent's leader distributes them and may just have
    /// transferred them here.
    ///
    /// `ranges` lists all ranges in key order. `led` has each range with a known leader, and whether that is
    /// this node.
    fn select_ranges(&mut self, ranges: Vec<GroupId>, led: &BTreeMap<GroupId, bool>) -> Vec<GroupId> {
        let all: BTreeSet<GroupId> = ranges.iter().copied().collect();
        if let Some(before) = &self.known {
            self.waiting.extend(all.difference(before));
        }
        let mut here = Vec::new();
        let mut is_whole_here = false;
        for group in ranges {
            let is_here = led.get(&group) == Some(&true);
            if !self.waiting.contains(&group) {
                is_whole_here = is_here;
            } else if is_here && is_whole_here {
                here.push(group);
            }
        }
        self.waiting
            .retain(|group| !led.contains_key(group) && all.contains(group));
        self.known = Some(all);
        here
    }
}

/// The reason why a split failed, classified by whether it is temporary.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
enum Obstacle {
    #[error("{0}")]
    Passing(String),
    #[error("{0}")]
    Lasting(String),
    #[error(transparent)]
    Indivisible(#[from] SplitObstacle),
    /// Too many requests cross every suitable split key. Holds their percentage at the least crossed key.
    #[error("at least {0} % of its writes and pipelines have keys on both sides of each split key")]
    Crossed(usize),
    #[error("the range has open transactions that did not finish in time, or is overloaded")]
    Busy,
    #[error("its worker is busy, but no other worker or follower can take a part of its load")]
    NoCore,
}

impl RangeHistory {
    /// Returns `true` if the range has been hot for long enough to be split for load.
    fn is_hot(&self, now: Instant) -> bool {
        self.hot_since.is_some_and(|since| now >= since + SUSTAINED)
    }

    /// Records the range's current load, and returns the reason to split it now, if there is one.
    fn need(
        &mut self,
        options: SplitOptions,
        load: &Load,
        is_worker_busy: bool,
        now: Instant,
    ) -> Option<SplitCause> {
        let requests = load.reads + load.writes;
        let exceeds_limit = options.requests > 0 && requests > options.requests as f64;
        let is_hot = exceeds_limit && is_worker_busy;
        let large = load
            .bytes
            .filter(|&bytes| options.bytes > 0 && bytes > options.bytes);
        self.hot_since = self.hot_since.or(Some(now)).filter(|_| is_hot);
        if self.obstacle == WORKER_HAS_TIME || (!is_hot && large.is_none()) {
            self.obstacle.clear();
        }
        if exceeds_limit && !is_hot && large.is_none() {
            self.obstacle.push_str(WORKER_HAS_TIME);
        }
        if self.rests_until > Some(now) {
            return None;
        }
        let load = self.is_hot(now).then_some(SplitCause::Load(requests));
        let large = large.filter(|bytes| self.size_waits_until <= Some(now) || is_oversized(options, *bytes));
        large.map(SplitCause::Size).or(load)
    }

    /// Starts the cooldown after a split that `why` prevented, and keeps the reason for operators.
    fn postpone(&mut self, options: SplitOptions, need: SplitCause, why: &Obstacle, now: Instant) {
        if let SplitCause::Size(bytes) = need {
            self.failed_at_bytes = bytes;
        }
        match (need, why) {
            (SplitCause::Size(_), Obstacle::Crossed(_)) => {
                let most = words::size(options.bytes.saturating_mul(OVERSIZE));
                self.size_waits_until = Some(now + LONG_REST);
                self.obstacle = format!("{why}, so the range may grow to {most}");
                return;
            }
            (_, Obstacle::Passing(_)) => self.rests_until = Some(now + SHORT_REST),
            (_, Obstacle::Busy | Obstacle::NoCore) => self.rests_until = Some(now + REST),
            _ => self.rests_until = Some(now + LONG_REST),
        }
        self.obstacle = why.to_string();
    }
}

/// Returns the rank of a range among those that wait to be split for size. After a failure, only its growth
/// counts, so that it does not take all turns. That ends when it becomes oversized, which may remove the
/// cause.
fn urgency(options: SplitOptions, bytes: u64, failed_at_bytes: u64) -> u64 {
    if is_oversized(options, bytes) && !is_oversized(options, failed_at_bytes) {
        bytes
    } else {
        bytes.saturating_sub(failed_at_bytes)
    }
}

/// Returns `true` if a range of this size is split even where requests cross the split key.
fn is_oversized(options: SplitOptions, bytes: u64) -> bool {
    bytes > options.bytes.saturating_mul(OVERSIZE)
}

impl AutoSplit {
    /// Checks and splits ranges once per interval, until the future is dropped.
    pub(crate) async fn run(&self) {
        let mut interval = every(LOOK);
        let mut newborn = NewRanges::default();
        let mut shared = BTreeMap::from([(self.node, 1)]);
        let mut pace = SplitPace::new(Instant::now());
        let mut meter = CpuMeter::new();
        let mut cpu = CpuLoad::default();
        loop {
            if !pace.observe(Instant::now(), |part| self.expiries.is_counting(part)) {
                interval.tick().await;
            } else if tokio::time::timeout(SOON, interval.tick()).await.is_err() {
                continue;
            }
            let led = self.view.led().into_iter().filter(|(_, led)| led.by.is_some());
            let led = led.map(|(group, led)| (group, led.here)).collect();
            self.share_out(&newborn.select_ranges(self.ranges(), &led), &mut shared)
                .await;
            if meter.elapsed() >= PERIOD {
                cpu = meter.measure();
            }
            for (group, need) in self.select_ranges(&cpu, Instant::now()) {
                self.split_in_turn(group, need, &cpu, &mut pace).await;
            }
        }
    }

    /// Splits a range, unless it is split for size and `pace` makes it wait.
    async fn split_in_turn(&self, group: GroupId, need: SplitCause, cpu: &CpuLoad, pace: &mut SplitPace) {
        let began = Instant::now();
        let drawn = self.loads.take_drawn(group);
        let is_hot = self
            .known
            .lock()
            .get(&group)
            .is_some_and(|known| known.is_hot(began));
        if !is_hot && !pace.allows(need.paced_bytes(), self.options.bytes, began) {
            return;
        }
        let relieved = self.split_for(group, need, cpu, &drawn).await;
        let replicas = self.view.of(group).map_or(1, |range| range.replicas.len());
        if !is_hot {
            pace.record(
                need.paced_bytes(),
                (began, Instant::now()),
                relieved.as_deref().unwrap_or_default(),
                replicas,
            );
        }
        self.remember(group, need, relieved);
    }

    /// Returns the reason why a necessary split of `group` has not happened. The text is empty if no split is
    /// needed or none has been attempted.
    pub(crate) fn obstacle(&self, group: GroupId) -> String {
        let known = self.known.lock();
        known
            .get(&group)
            .map(|known| known.obstacle.clone())
            .unwrap_or_default()
    }

    /// Splits a range that is about to be merged, so that it keeps only its first `bytes` or somewhat more. Returns
    /// `false` if it cannot be divided, because it holds a single collection or tag.
    pub(crate) async fn split_for_merge(&self, group: GroupId, bytes: u64) -> Result<bool, String> {
        let failure = |why: Rejection| format!("cannot split the range into parts: {}", Error::from(why));
        let mut job = SplitJob {
            range: Some(group),
            generation: self.view.of(group).map(|range| range.generation),
            at: SplitPoints::Bytes(bytes),
            worker: None,
            is_dry: false,
            timeout: SPLIT_TIMEOUT,
            until: Instant::now() + SPLIT_TIMEOUT,
            reason: Reason {
                why: SplitWhy::Size,
                inputs: format!("parts of {}", words::size(bytes)),
                text: "a large range is merged into its left neighbour one part at a time".to_owned(),
            },
        };
        let first = match self.splitter.divide(&job, &RequestSpans::default()).await {
            Ok(mut keys) => keys.pop_first(),
            Err(Rejection::BadRequest(_)) => None,
            Err(why) => return Err(failure(why)),
        };
        let Some(first) = first else { return Ok(false) };
        job.at = SplitPoints::Keys(BTreeSet::from([first]));
        self.splitter.run(job).await.map(|_| true).map_err(failure)
    }

    /// Returns the ranges that should be split now, with the most urgent one first. A range that is hot or
    /// needs a split is sampled until the next check, and is returned only once it has been sampled.
    fn select_ranges(&self, cpu: &CpuLoad, now: Instant) -> Vec<(GroupId, SplitCause)> {
        let loads = self.loads.rates();
        let led: BTreeSet<GroupId> = self.view.led_here().into_iter().collect();
        let mut known = self.known.lock();
        known.retain(|group, _| led.contains(group));
        let mut ranges: Vec<_> = loads
            .iter()
            .filter(|(group, _)| **group != GroupId::META && led.contains(group))
            .collect();
        ranges.sort_by_cached_key(|(group, load)| {
            let failed_at = known.get(group).map_or(0, |known| known.failed_at_bytes);
            Reverse(load.bytes.map(|bytes| urgency(self.options, bytes, failed_at)))
        });
        let mut due = Vec::new();
        let mut waiting = 0;
        for (&group, load) in ranges {
            let known = known.entry(group).or_default();
            let is_worker_busy = cpu.is_worker_busy(self.intake.worker_of(group), self.intake.workers());
            let need = known.need(self.options, load, is_worker_busy, now);
            if known.hot_since.is_none() && need.is_some_and(|need| is_paced(need.paced_bytes())) {
                waiting += 1;
                if waiting > SAMPLED_WAITING_MAX {
                    continue;
                }
            }
            let is_sampled = known.sampled_until > Some(now);
            if known.hot_since.is_some() || need.is_some() {
                known.sampled_until = Some(now + LOOK * 3);
                self.loads.draw(group, now + LOOK * 3);
            }
            let need = need.filter(|_| is_sampled);
            due.extend(need.map(|need| (group, need)));
        }
        due
    }

    async fn split_for(
        &self,
        group: GroupId,
        need: SplitCause,
        cpu: &CpuLoad,
        drawn: &[Touch],
    ) -> Result<Vec<GroupId>, Obstacle> {
        let range = self.check(group, need).await.map_err(Obstacle::Passing)?;
        let (at, worker) = match need {
            SplitCause::Size(_) => (SplitPoints::Bytes(self.part_bytes()), None),
            SplitCause::Load(_) => {
                self.check_merges(group).await?;
                let key = halve(range.span(), drawn)?;
                (SplitPoints::Keys([key].into()), self.find_core(group, cpu).await?)
            }
        };
        let mut job = SplitJob {
            range: Some(group),
            generation: Some(range.generation),
            at,
            worker,
            is_dry: false,
            timeout: SPLIT_TIMEOUT,
            until: Instant::now() + SPLIT_TIMEOUT,
            reason: self.reason(need),
        };
        let obstacle = |why| {
            let is_as_it_was = self.view.of(group).as_ref() == Some(&range);
            match (why, need) {
                (Rejection::BadRequest(why), SplitCause::Size(_)) if is_as_it_was => Obstacle::Lasting(why),
                (Rejection::Refused(protocol::Reason::Overloaded), _) => Obstacle::Busy,
                (why, _) => Obstacle::Passing(format!("the split failed: {}", Error::from(why))),
            }
        };
        if let SplitCause::Size(bytes) = need {
            let spans = RequestSpans::of(drawn);
            let keys = self.splitter.divide(&job, &spans).await.map_err(obstacle)?;
            let is_forced = is_oversized(self.options, bytes);
            job.at = SplitPoints::Keys(accept(keys, &spans, is_forced, &mut job.reason)?);
        }
        let report = self.splitter.run(job).await.map_err(obstacle)?;
        Ok(report.after.iter().map(|part| GroupId(part.id)).collect())
    }

    /// Returns the idle worker of this node that should take a part of a hot range, or `None` if a follower
    /// should lead the part. Fails if neither can.
    async fn find_core(&self, group: GroupId, cpu: &CpuLoad) -> Result<Option<usize>, Obstacle> {
        if let Some(worker) = cpu.idle_worker(self.intake.workers()) {
            return Ok(Some(worker));
        }
        match tokio::time::timeout(SUSTAINED, self.gatherer.cluster_state()).await {
            Ok(Ok(cluster_state)) if follower_can_share_load(&cluster_state, group.0) => Ok(None),
            _ => Err(Obstacle::NoCore),
        }
    }

    /// Fails if a split would undo a recent merge. Succeeds if the meta group does not respond quickly, because splits
    /// must not depend on it.
    async fn check_merges(&self, group: GroupId) -> Result<(), Obstacle> {
        let Ok(Ok(operations)) = tokio::time::timeout(STATUS_TIMEOUT, self.meta.operations()).await else {
            return Ok(());
        };
        let now = wall_clock();
        if is_kept_together(group, &operations, now) {
            return Err(SplitObstacle::Merged.into());
        }
        // `flotilla range merge` merges a large range in many operations, with short pauses between them.
        let is_merging = operations.iter().any(|operation| {
            operation.planned.kind == flotilla_meta::OperationKind::MergeRange { into: group }
                && Duration::from_millis(now.saturating_sub(operation.changed)) < SUSTAINED
        });
        if is_merging {
            Err(Obstacle::Passing(
                "another range is being merged into this one".to_owned(),
            ))
        } else {
            Ok(())
        }
    }

    /// Returns the range's descriptor, unless a split would be rejected or would create replicas that first
    /// have to catch up.
    async fn check(&self, group: GroupId, need: SplitCause) -> Result<RangeDescriptor, String> {
        let range = self
            .view
            .of(group)
            .ok_or("the range no longer has a replica on this node")?;
        let parts = match need {
            SplitCause::Size(bytes) => bytes / self.part_bytes(),
            SplitCause::Load(_) => 2,
        };
        if self.splitter.ids.left() < parts * (1 + range.replicas.len() as u64) {
            return Err(
                "this node has too few IDs for new ranges, and is waiting for more from the meta group"
                    .to_owned(),
            );
        }
        let status = self
            .status(group)
            .await
            .ok_or("the range's worker did not respond")?;
        let copied = status.peers.iter().any(|peer| peer.sending == Sending::Snapshot);
        if status.membership.is_joint() || copied {
            return Err(
                "the range's membership is changing, or a replica is receiving a snapshot".to_owned(),
            );
        }
        Ok(range)
    }

    fn reason(&self, need: SplitCause) -> Reason {
        let SplitOptions { bytes, requests } = self.options;
        let (why, inputs, text) = match need {
            SplitCause::Size(size) => (
                SplitWhy::Size,
                words::size(size),
                format!("split.bytes is {}", words::size(bytes)),
            ),
            SplitCause::Load(rate) => {
                let inputs = format!("{rate:.0} requests per second for {} s", SUSTAINED.as_secs());
                (
                    SplitWhy::Load,
                    inputs,
                    format!("split.requests is {requests}, and the range's worker is the limit"),
                )
            }
        };
        Reason { why, inputs, text }
    }

    /// Returns the target size of the parts of an oversized range. It is half the limit, so each part can
    /// double before it is split again.
    pub(crate) fn part_bytes(&self) -> u64 {
        match self.options.bytes {
            0 => u64::MAX,
            bytes => bytes / 2,
        }
    }

    fn remember(&self, group: GroupId, need: SplitCause, relieved: Result<Vec<GroupId>, Obstacle>) {
        let now = Instant::now();
        let mut known = self.known.lock();
        let why = match relieved {
            Ok(parts) => {
                let rest = match need {
                    // The cooldown only has to last until the new size of each part is known.
                    SplitCause::Size(_) => SHORT_REST,
                    SplitCause::Load(_) => REST,
                };
                let rested = RangeHistory {
                    rests_until: Some(now + rest),
                    ..RangeHistory::default()
                };
                return known.extend(parts.into_iter().map(|part| (part, rested.clone())));
            }
            Err(why) => why,
        };
        if let Obstacle::Indivisible(why) = &why {
            self.metrics.ranges.indivisible[why.place()].inc();
        }
        known
            .entry(group)
            .or_default()
            .postpone(self.options, need, &why, now);
        let need = match need {
            SplitCause::Size(bytes) => words::size(bytes),
            SplitCause::Load(requests) => format!("{requests:.0} requests per second"),
        };
        tracing::info!(range = group.0, need, %why, "cannot split a range that exceeds a limit");
    }

    /// Spreads the leadership of a split's parts, which all start out led by this node. Each goes to the node
    /// that has received the fewest parts so far, including this one. Other ranges do not count, because they
    /// may be idle.
    async fn share_out(&self, parts: &[GroupId], counts: &mut BTreeMap<NodeId, usize>) {
        if parts.is_empty() {
            return;
        }
        let mut leads = self.leads();
        for &part in parts {
            let leader = self.pass_on(part, counts, &leads).await.unwrap_or(self.node);
            *counts.entry(leader).or_default() += 1;
            *leads.entry(leader).or_default() += 1;
        }
    }

    /// Transfers the leadership of `part` to a node that has received fewer parts than this one, and returns
    /// that node. Returns `None` if this node remains the leader.
    async fn pass_on(
        &self,
        part: GroupId,
        counts: &BTreeMap<NodeId, usize>,
        leads: &BTreeMap<NodeId, usize>,
    ) -> Option<NodeId> {
        let until = Instant::now() + STATUS_TIMEOUT * 2;
        let count = |node| counts.get(&node).copied().unwrap_or_default();
        while Instant::now() < until {
            let status = self.status(part).await?;
            if status.membership.voters.len() < 2 {
                return None;
            }
            match successor(&status, counts, leads) {
                Some((_, home)) if count(home) >= count(self.node) => return None,
                Some((successor, home))
                    if self.rafts.of(part).transfer_leadership(successor).await.is_ok() =>
                {
                    tracing::debug!(
                        range = part.0,
                        to = home.0,
                        "transferred the leadership of a new range after a split"
                    );
                    return Some(home);
                }
                // pace: The new range needs time to elect a leader, and its followers need time to respond.
                _ => tokio::time::sleep(SOON).await,
            }
        }
        None
    }

    /// Returns the number of ranges that each node leads.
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

    /// Returns all known ranges in key order.
    fn ranges(&self) -> Vec<GroupId> {
        let routes = self.view.routes();
        routes.descriptors().map(|range| range.group).collect()
    }

    /// Returns the key that divides the range's load in half. Samples requests first if there are too few
    /// samples.
    pub(crate) async fn find_half(&self, group: GroupId, within: Duration) -> Result<Bytes, Rejection> {
        let bad = Rejection::BadRequest;
        let Some((range, _)) = self.view.of(group).zip(self.view.leads(group)) else {
            let id = group.0;
            let node = self.node.0;
            let why = format!("node {node} no longer leads range {id}: nothing was changed, so try again");
            return Err(bad(why));
        };
        let enough = Instant::now() + within.min(LISTEN);
        self.loads.draw(group, enough + LOOK);
        while self.loads.drawn(group) < ENOUGH && Instant::now() + SOON < enough {
            // pace: There are too few samples, so wait for more requests to arrive.
            tokio::time::sleep(SOON).await;
        }
        halve(range.span(), &self.loads.take_drawn(group)).map_err(|why| {
            let id = group.0;
            bad(format!(
                "no key divides the load of range {id}: {why}. Split it with `--by size` or `--at-key KEY`"
            ))
        })
    }

    async fn status(&self, group: GroupId) -> Option<Status> {
        let state = self.rafts.of(group).metrics();
        await_status(Some(state), Instant::now() + STATUS_TIMEOUT).await
    }
}

/// Returns those of the split `keys` that few requests cross, or all of them if the split `is_forced`. Adds
/// the effect of the requests to `reason`.
fn accept(
    mut keys: BTreeSet<Bytes>,
    spans: &RequestSpans,
    is_forced: bool,
    reason: &mut Reason,
) -> Result<BTreeSet<Bytes>, Obstacle> {
    let crossed = keys.iter().filter(|key| spans.cross(key));
    let Some(percent) = crossed.map(|key| spans.percent(key)).min() else {
        return Ok(keys);
    };
    if is_forced {
        reason.text += &format!(
            ", and the range has grown to {OVERSIZE} times that, so it is split although requests cross the split keys"
        );
        return Ok(keys);
    }
    keys.retain(|key| !spans.cross(key));
    reason.text += "; split keys that requests cross were left out";
    if keys.is_empty() {
        Err(Obstacle::Crossed(percent))
    } else {
        Ok(keys)
    }
}

/// Chooses the transfer target among the other voters that are replicating normally. Prefers the node with
/// the fewest parts, and then the node that leads the fewest ranges.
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
        let mut known = RangeHistory::default();
        let start = Instant::now();
        let mut need =
            |load: Load, seconds| known.need(OPTIONS, &load, true, start + Duration::from_secs(seconds));
        assert_eq!(need(load(500.0, None), 0), None);
        assert_eq!(need(load(500.0, Some(1000)), 9), None);
        assert_eq!(need(load(500.0, Some(1000)), 10), Some(SplitCause::Load(500.0)));
        assert_eq!(
            need(load(500.0, Some(1001)), 11),
            Some(SplitCause::Size(1001)),
            "size comes first"
        );
        assert_eq!(need(load(100.0, None), 12), None, "not hot any more");
        assert_eq!(need(load(500.0, None), 13), None, "hot again, for no time yet");
        assert_eq!(need(load(500.0, None), 23), Some(SplitCause::Load(500.0)));
    }

    #[test]
    fn a_range_is_hot_only_while_its_worker_is_busy() {
        let mut known = RangeHistory::default();
        let start = Instant::now();
        let many = load(500.0, Some(10));
        let mut need = |is_worker_busy, seconds| {
            let need = known.need(
                OPTIONS,
                &many,
                is_worker_busy,
                start + Duration::from_secs(seconds),
            );
            (need, known.obstacle == WORKER_HAS_TIME)
        };
        assert_eq!(need(false, 0), (None, true));
        assert_eq!(need(false, 60), (None, true));
        assert_eq!(need(true, 61), (None, false));
        assert_eq!(need(true, 71), (Some(SplitCause::Load(500.0)), false));
        assert_eq!(need(false, 72), (None, true));
    }

    #[test]
    fn only_children_of_a_split_that_this_node_leads_count_as_new() {
        let groups = |ids: &[u64]| ids.iter().copied().map(GroupId).collect::<Vec<_>>();
        let led = |led: &[(u64, bool)]| led.iter().map(|(id, here)| (GroupId(*id), *here)).collect();
        let mut newborn = NewRanges::default();
        assert_eq!(newborn.select_ranges(groups(&[2, 3]), &led(&[(2, true)])), []);
        let all = groups(&[2, 90, 91, 3, 92]);
        let then = led(&[(2, true), (3, false), (91, false)]);
        assert_eq!(
            newborn.select_ranges(all.clone(), &then),
            [],
            "nobody leads 90 and 92 yet"
        );
        let later = led(&[(2, true), (3, false), (90, true), (91, true), (92, true)]);
        let parts = newborn.select_ranges(all.clone(), &later);
        assert_eq!(
            parts,
            [GroupId(90)],
            "91 was led elsewhere, and 92 is a part of 3"
        );
        assert_eq!(newborn.select_ranges(all, &later), [], "once");
    }

    #[test]
    fn a_range_in_backoff_is_not_split_and_a_limit_of_zero_disables_splits() {
        let now = Instant::now();
        let mut known = RangeHistory {
            rests_until: Some(now + REST),
            obstacle: "why".to_owned(),
            ..RangeHistory::default()
        };
        let large = load(0.0, Some(5000));
        assert_eq!(known.need(OPTIONS, &large, true, now), None);
        assert_eq!(known.obstacle, "why");
        assert_eq!(
            known.need(OPTIONS, &large, true, now + REST),
            Some(SplitCause::Size(5000))
        );
        assert_eq!(
            known.need(SplitOptions::default(), &large, true, now + REST),
            None
        );
        assert_eq!(known.obstacle, "", "nothing is wanted, so nothing is in the way");
    }

    #[test]
    fn a_range_whose_split_keys_are_all_crossed_grows_to_twice_the_limit() {
        let mut known = RangeHistory::default();
        let now = Instant::now();
        known.postpone(OPTIONS, SplitCause::Size(1001), &Obstacle::Crossed(40), now);
        assert_eq!(known.need(OPTIONS, &load(0.0, Some(2000)), true, now), None);
        assert!(known.obstacle.contains("40 %") && known.obstacle.contains("may grow to"));
        assert_eq!(
            known.need(OPTIONS, &load(0.0, Some(2001)), true, now),
            Some(SplitCause::Size(2001))
        );
        let later = known.need(OPTIONS, &load(0.0, Some(1001)), true, now + LONG_REST);
        assert_eq!(later, Some(SplitCause::Size(1001)), "the writes may have changed");
    }

    #[test]
    fn crossed_split_keys_are_left_out_unless_the_split_is_forced() {
        let spans = RequestSpans::of(&[Touch {
            first: "a".into(),
            end: None,
            extent: Some(("a".into(), "m".into())),
            number: 0,
        }]);
        let keys = |keys: &[&'static str]| keys.iter().copied().map(Bytes::from).collect::<BTreeSet<_>>();
        let accepted = |of, is_forced| accept(keys(of), &spans, is_forced, &mut Reason::by_hand("", ""));
        assert_eq!(accepted(&["g", "t"], false), Ok(keys(&["t"])));
        assert_eq!(accepted(&["g"], false), Err(Obstacle::Crossed(100)));
        assert_eq!(accepted(&["g"], true), Ok(keys(&["g"])));
    }
}
