//! Periodically samples the statistics that need a history: request rates and latencies, follower lag, the load
//! on each part of the key space, the growth of the disk, and changes of leadership and of the members.

use super::Overview;
use super::disk_growth::DiskGrowth;
use super::heat::{Heat, Span};
use super::inquiry::{IDLE, Question, RangeLoad};
use super::stats::{Mark, room_bytes};
use super::timeline::MemberWatch;
use super::traffic::Traffic;
use crate::ranges::replicas::{STATUS_TIMEOUT, await_status};
use flotilla_gateway::CommandFigures;
use flotilla_meta::descriptor::RangeDescriptor;
use flotilla_range::leaders::Leaders;
use flotilla_range::time::{every, wall_clock};
use flotilla_telemetry::checks::Kind;
use multiraft::{GroupId, Status};
use rustix::fs::StatVfs;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

/// The interval between two samples. `MARKS` samples cover one minute.
const LOOK: Duration = Duration::from_secs(5);
const MARKS: usize = 12;
/// The maximum number of groups whose follower progress is queried in one sample.
const ASKED_MAX: usize = 512;
/// The interval at which a lasting warning of `/readyz` is logged again.
const WARNING_INTERVAL: Duration = Duration::from_secs(600);

/// The statistics that this node samples periodically.
#[derive(Default)]
pub(crate) struct History {
    /// The counter snapshots of the last minute, oldest first.
    pub(super) marks: VecDeque<Mark>,
    /// The counts of the commands between each two of these marks, oldest first.
    commands: VecDeque<CommandFigures>,
    /// For each other node, the largest number of entries that it lacks in any range that this node leads.
    pub(super) behind: BTreeMap<u64, u64>,
    /// The size of the file system that holds the state file, or 0 if it is unknown.
    pub(super) disk_bytes: u64,
    /// The failures of the `/readyz` check of the data files.
    pub(super) failed_checks: Vec<String>,
    /// The time at which the warnings of `/readyz` were last logged, or `None` if there are none.
    warned: Option<Instant>,
    /// The heat map of the last 15 minutes. `hours` covers the last six hours.
    pub(super) minutes: Heat<10>,
    pub(super) hours: Heat<240>,
    pub(super) disk_growth: DiskGrowth,
}

impl History {
    /// Ends an interval at `mark`. `counts` are its commands.
    fn end_interval(&mut self, mark: Mark, counts: CommandFigures) {
        if self.marks.len() == MARKS {
            self.marks.pop_front();
            self.commands.pop_front();
        }
        // The first mark only starts an interval.
        if !self.marks.is_empty() {
            self.commands.push_back(counts);
        }
        self.marks.push_back(mark);
    }

    /// Returns the figures of this node's commands in the last minute, per second.
    pub(super) fn command_rates(&self) -> CommandFigures {
        let mut rates = CommandFigures::default();
        if let (Some(first), Some(last)) = (self.marks.front(), self.marks.back()) {
            let seconds = (last.at - first.at).as_secs_f64().max(1.0);
            self.commands
                .iter()
                .for_each(|counts| rates.add(counts, 1.0 / seconds));
        }
        rates
    }

    /// Returns this node's traffic in the last complete interval.
    pub(super) fn traffic(&self) -> Traffic {
        let mut marks = self.marks.iter().rev();
        match (marks.next(), marks.next()) {
            (Some(last), Some(before)) => Traffic::between(before, last),
            _ => Traffic::default(),
        }
    }
}

impl Overview {
    /// Runs all periodic sampling until the future is dropped.
    pub(crate) async fn keep_history(self: Arc<Self>) {
        tokio::join!(
            self.each_second(),
            self.each_look(),
            self.check_files(),
            self.share_timeline()
        );
    }

    async fn each_second(&self) {
        let mut interval = every(Duration::from_secs(1));
        let mut leaders = Leaders::default();
        let mut members = MemberWatch::default();
        let mut routes = Weak::new();
        loop {
            interval.tick().await;
            self.top.tick(Instant::now());
            let changes = leaders.update(self.view.led(), Instant::now());
            changes.log_changes(self.node);
            self.record_members(&mut members);
            // The routes are replaced whenever a range changes, so an idle cluster copies no borders.
            let latest = Arc::clone(&self.view.routes());
            if !Weak::ptr_eq(&routes, &Arc::downgrade(&latest)) {
                self.timeline.record_borders(&latest);
                routes = Arc::downgrade(&latest);
            }
            self.timeline.record_elections(&changes);
        }
    }

    async fn each_look(self: &Arc<Self>) {
        let mut interval = every(LOOK);
        let mut lagging = BTreeSet::new();
        loop {
            interval.tick().await;
            let mark = self.mark();
            let counts = self.meters.take_interval();
            self.tenant_meter.sample();
            self.history.lock().end_interval(mark, counts);
            let (behind, used, traffic) = tokio::join!(
                self.behind(&mut lagging),
                self.all_used(false),
                self.ask_all::<Traffic>(&Question::Traffic)
            );
            let traffic = traffic.into_values().flatten();
            let traffic = traffic.fold(Traffic::default(), Traffic::combine);
            let this = self.clone();
            // The result is ignored, because the blocking task fails only if the node is stopping.
            let _ = tokio::task::spawn_blocking(move || this.remember(traffic, behind, &used)).await;
        }
    }

    /// Adds one sample to the history. Every node stores the load of all ranges, so that its history does not
    /// change when another node is lost.
    fn remember(&self, traffic: Traffic, behind: BTreeMap<u64, u64>, used: &BTreeMap<u64, RangeLoad>) {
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
        let room = self.store.upgrade().and_then(|store| room_bytes(&store.stats()));
        let mut history = self.history.lock();
        if let Some(room) = room.filter(|_| history.disk_bytes > 0) {
            let used = history.disk_bytes.saturating_sub(room);
            history.disk_growth.sample(Instant::now(), used);
        }
        history.behind = behind;
        history.minutes.add(wall_clock(), &spans, traffic);
        history.hours.add(wall_clock(), &spans, traffic);
    }

    /// Periodically checks the disk size, the data files and the certificate. A file system may hang, so only one
    /// check runs at a time and requests never trigger one.
    async fn check_files(self: &Arc<Self>) {
        let mut interval = every(LOOK);
        loop {
            interval.tick().await;
            let this = self.clone();
            let look = move || {
                let disk = rustix::fs::statvfs(&this.options.data_dir);
                let report = this.health.report(Kind::Ready);
                this.log_warnings(&report.warnings);
                let failed = report.failures.iter().filter(|(name, _)| *name == "data");
                let mut history = this.history.lock();
                // Exclude reserved blocks, so that the usage matches `df`.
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
                new.for_each(|check| tracing::error!(node = this.node.0, "{check}"));
            };
            // The result is ignored, because the blocking task fails only if the node is stopping.
            let _ = tokio::task::spawn_blocking(look).await;
        }
    }

    /// Logs the `warnings` of `/readyz` as errors, unless they were logged recently.
    fn log_warnings(&self, warnings: &[String]) {
        let mut history = self.history.lock();
        if warnings.is_empty() {
            history.warned = None;
        } else if history.warned.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            history.warned = Some(Instant::now());
            for warning in warnings {
                tracing::error!(node = self.node.0, "{warning}");
            }
        }
    }

    /// Returns the largest lag of each follower node, in entries. Samples the ranges that were `lagging` last
    /// time and those with the most writes, and updates `lagging`.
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
        let mut behind = BTreeMap::new();
        let until = Instant::now() + STATUS_TIMEOUT;
        for (group, state) in asked {
            for (node, entries) in await_status(Some(state), until).await.iter().flat_map(lacking) {
                let most: &mut u64 = behind.entry(node).or_default();
                *most = entries.max(*most);
                lagging.extend((entries > 0).then_some(group));
            }
        }
        behind
    }

    /// Collects the load of each range from its leader, by range ID. Idle ranges are included only if `idle`
    /// is set.
    pub(super) async fn all_used(self: &Arc<Self>, idle: bool) -> BTreeMap<u64, RangeLoad> {
        let told = self.ask_all::<Vec<RangeLoad>>(&Question::Loads { idle }).await;
        let used = told.into_values().flatten().flatten();
        used.map(|used| (used.0, used)).collect()
    }
}

/// Returns the node ID of each other voter with the number of committed entries that it lacks. Learners are
/// skipped, because they are expected to lag.
fn lacking(status: &Status) -> impl Iterator<Item = (u64, u64)> {
    let voters = status
        .peers
        .iter()
        .filter(|peer| status.membership.voters.contains(&peer.id));
    voters.filter_map(|peer| {
        // The progress of a follower is unknown until it responds to this leader. Assume that such a follower
        // has all entries that the leader has truncated, and none after them.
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

#[cfg(test)]
mod tests {
    use super::*;
    use flotilla_telemetry::metrics::tally::Tally;
    use serde_json::json;

    #[test]
    fn the_rates_of_commands_cover_the_last_minute() {
        let started = Instant::now();
        let mut history = History::default();
        assert_eq!(history.command_rates(), CommandFigures::default());
        for number in 0..=30 {
            let name = if number <= 10 { "set" } else { "get" };
            let counts = serde_json::from_value(json!({ "commands": { name: { "calls": 50.0 } } })).unwrap();
            let mark = Mark {
                at: started + LOOK * number,
                cpu: Duration::ZERO,
                tally: Tally::default(),
            };
            history.end_interval(mark, counts);
        }
        let rates = history.command_rates().commands;
        assert_eq!(rates.len(), 1, "{rates:?}");
        assert!((rates["get"].calls - 10.0).abs() < 1e-9, "{rates:?}");
    }
}
