//! Periodically samples the statistics that need a history: request rates and latencies, follower lag, the load
//! on each part of the key space, and changes of leadership.

use super::Overview;
use super::heat::{Heat, Span};
use super::inquiry::{IDLE, Question, Used};
use super::leaders::Leaders;
use super::stats::Mark;
use super::traffic::{Curve, TrafficMeter};
use crate::meta::descriptor::RangeDescriptor;
use crate::ranges::replicas::{STATUS_TIMEOUT, told};
use crate::telemetry::checks::Kind;
use crate::time::{every, wall_clock};
use multiraft::{GroupId, Status};
use rustix::fs::StatVfs;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// The target of this module's log lines. Users name it in `log.level`, so it must not change.
const LOG_TARGET: &str = "flotilla::admin::past";

/// Between two looks; so many of them are a minute.
const LOOK: Duration = Duration::from_secs(5);
const MARKS: usize = 12;
/// So many leaders are asked for their followers at a look.
const ASKED_MAX: usize = 512;

/// See the module.
pub(crate) struct History {
    /// The oldest first.
    pub(super) marks: VecDeque<Mark>,
    /// The most entries that each other node lacks of a range that is led here.
    pub(super) behind: BTreeMap<u64, u64>,
    /// Size of the state file's file system; 0: the system does not say.
    pub(super) disk_bytes: u64,
    /// What `/readyz` finds fault with in the files.
    pub(super) failed_checks: Vec<String>,
    /// A quarter of an hour, and six hours.
    pub(super) minutes: Heat,
    pub(super) hours: Heat,
    /// The cluster's traffic over the same two spans of time.
    pub(super) minutes_curve: Curve,
    pub(super) hours_curve: Curve,
    /// This node's own traffic.
    pub(super) meter: TrafficMeter,
}

impl Default for History {
    fn default() -> History {
        History {
            marks: VecDeque::new(),
            behind: BTreeMap::new(),
            disk_bytes: 0,
            failed_checks: Vec::new(),
            minutes: Heat::new(10),
            hours: Heat::new(240),
            minutes_curve: Curve::new(10),
            hours_curve: Curve::new(240),
            meter: TrafficMeter::default(),
        }
    }
}

impl Overview {
    /// Runs until it is dropped.
    pub(crate) async fn keep_history(self: Arc<Self>) {
        tokio::join!(
            self.each_second(),
            self.each_look(),
            self.look_at_files(),
            self.sample_traffic()
        );
    }

    pub(super) fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn each_second(&self) {
        let (mut interval, mut leaders) = (every(Duration::from_secs(1)), Leaders::default());
        loop {
            interval.tick().await;
            self.top.tick(Instant::now());
            leaders.look(self.view.led(), Instant::now()).tell(self.node);
        }
    }

    async fn each_look(self: &Arc<Self>) {
        let (mut interval, mut lagging) = (every(LOOK), BTreeSet::new());
        loop {
            interval.tick().await;
            let mark = self.mark();
            let (behind, used) = tokio::join!(self.behind(&mut lagging), self.all_used(false));
            let this = self.clone();
            // An error: the node stops.
            let _ = tokio::task::spawn_blocking(move || this.remember(mark, behind, &used)).await;
        }
    }

    async fn sample_traffic(self: &Arc<Self>) {
        let mut interval = every(LOOK);
        loop {
            interval.tick().await;
            self.history().meter.sample(Instant::now(), self.metrics.tally());
            let traffic = self.cluster_traffic().await;
            let mut history = self.history();
            history.minutes_curve.add(wall_clock(), traffic);
            history.hours_curve.add(wall_clock(), traffic);
        }
    }

    /// Every node keeps the use of all ranges: what it showed of the past must not change when another one is lost.
    fn remember(&self, mark: Mark, behind: BTreeMap<u64, u64>, used: &BTreeMap<u64, Used>) {
        let hottest = self.top.hottest(Instant::now());
        let hottest = [hottest.keys, hottest.tags, hottest.clients];
        for (gauge, hottest) in self.metrics.own.hottest.iter().zip(hottest) {
            gauge.set(hottest.first().map_or(0.0, |hot| hot.requests()));
        }
        let span = |range: &RangeDescriptor| {
            Some(Span {
                rates: used.get(&range.group.0)?.1,
                start: range.start.clone(),
                end: range.end.clone(),
            })
        };
        let spans: Vec<Span> = self.view.routes().descriptors().filter_map(span).collect();
        let mut history = self.history();
        if history.marks.len() == MARKS {
            history.marks.pop_front();
        }
        history.marks.push_back(mark);
        history.behind = behind;
        history.minutes.add(wall_clock(), &spans);
        history.hours.add(wall_clock(), &spans);
    }

    /// One look at a time, and not for whoever asks: a file system may hang.
    async fn look_at_files(self: &Arc<Self>) {
        let mut interval = every(LOOK);
        loop {
            interval.tick().await;
            let this = self.clone();
            let look = move || {
                let disk = rustix::fs::statvfs(&this.options.data_dir);
                let failures = this.health.report(Kind::Ready).failures;
                let failed = failures.iter().filter(|(name, _)| *name == "data");
                let mut history = this.history();
                // Without what is reserved for others, so that it is as full as `df` says.
                let blocks = |disk: &StatVfs| {
                    disk.f_blocks
                        .saturating_sub(disk.f_bfree)
                        .saturating_add(disk.f_bavail)
                };
                history.disk_bytes = disk.map_or(0, |disk| blocks(&disk).saturating_mul(disk.f_frsize));
                let before = std::mem::replace(
                    &mut history.failed_checks,
                    failed
                        .map(|(name, why)| format!("{name} failed: {why}"))
                        .collect(),
                );
                let new = history
                    .failed_checks
                    .iter()
                    .filter(|check| !before.contains(check));
                new.for_each(|check| tracing::error!(target: LOG_TARGET, node = this.node.0, "{check}"));
            };
            let _ = tokio::task::spawn_blocking(look).await; // an error: the node stops
        }
    }

    /// Asks the ranges in which somebody lagged at the last look, and those that are written to most.
    async fn behind(&self, lagging: &mut BTreeSet<GroupId>) -> BTreeMap<u64, u64> {
        let mut written = self.used(false);
        written
            .retain(|(id, [_, writes, _], _)| f64::from(*writes) >= IDLE && !lagging.contains(&GroupId(*id)));
        written.sort_by(|(_, one, _), (_, other, _)| other[1].total_cmp(&one[1]));
        let written = written.into_iter().map(|(id, ..)| GroupId(id));
        let before = std::mem::take(lagging).into_iter().take(ASKED_MAX / 2);
        let asked = before.chain(written).take(ASKED_MAX);
        let asked: Vec<_> = asked
            .map(|group| (group, self.rafts.of(group).metrics()))
            .collect();
        let (mut behind, until) = (BTreeMap::new(), Instant::now() + STATUS_TIMEOUT);
        for (group, state) in asked {
            for (node, entries) in told(Some(state), until).await.iter().flat_map(lacking) {
                let most: &mut u64 = behind.entry(node).or_default();
                *most = entries.max(*most);
                lagging.extend((entries > 0).then_some(group));
            }
        }
        behind
    }

    /// By range, as their leaders tell.
    pub(super) async fn all_used(self: &Arc<Self>, idle: bool) -> BTreeMap<u64, Used> {
        let told = self.ask_all::<Vec<Used>>(&Question::Loads { idle }).await;
        let used = told.into_values().flatten().flatten();
        used.map(|used| (used.0, used)).collect()
    }
}

/// Committed entries that each other voter lacks, by its node. A learner is expected to.
fn lacking(status: &Status) -> impl Iterator<Item = (u64, u64)> {
    let voters = status
        .peers
        .iter()
        .filter(|peer| status.membership.voters.contains(&peer.id));
    voters.filter_map(|peer| {
        // One that has not answered this leader yet is taken to have what was cut from the log.
        let has = if peer.matched.0 == 0 {
            status.truncated
        } else {
            peer.matched
        };
        Some((
            status.membership.nodes.get(&peer.id)?.0,
            status.commit.0.saturating_sub(has.0),
        ))
    })
}
