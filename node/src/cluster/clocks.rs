//! Whether the wall clocks of the nodes agree. A deadline that is given as a date is as right as the clock of the node that leads
//! the range. So a node whose clock is far from those of most others reports it, lets the others lead (`ranges/step_aside.rs`), and goes by
//! their time meanwhile. Of two clocks nobody can say which one is right, so the difference is only reported. The time that a node
//! uses when it starts is decided in `pace/confirmation.rs`.
//!
//! When most clocks are set at once, the nodes follow only after a while. A range's time never goes back: one that went an hour forward
//! with them would stay ahead for days, and no clock could tell its next leader how much time has passed since its last entry.

use crate::apply::Expiries;
use crate::cluster::cluster_file::ClusterFile;
use crate::cluster::fitness::Fitness;
use crate::cluster::heartbeats::Heartbeats;
use crate::cluster::{expiry, live_peers};
use crate::meta::fault::Fault;
use crate::range_clock::confirmation::{Confidence, Confirmation, Evidence};
use crate::range_clock::shown_ahead;
use crate::service::Service;
use crate::telemetry::metrics::Metrics;
use crate::view::View;
use flotilla_client::{ClockRow, ClockVerdict};
use multiraft::host::HostClock;
use multiraft::{Clock, GroupId, NodeId, Refusal, Stamp};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;
use transport_quic::Transport;

/// A clock is wrong that is further than this from the middle one, in milliseconds: machines that nobody synchronises differ by as much
/// after a few days.
pub(super) const WRONG_MS: i64 = 10_000;
/// It is right again when it is as near as this.
const RIGHT_MS: i64 = WRONG_MS / 2;
/// What most wall clocks were set to is believed when it has lasted so long.
const LASTING: Duration = Duration::from_secs(60);
/// A node changes its mind about its clock after so many looks in a row.
const LOOKS: u32 = 3;
/// How often the clocks are compared.
const INTERVAL: Duration = Duration::from_secs(1);
/// What a node said longer ago does not count.
const FRESH: Duration = Duration::from_secs(5);
/// An answer that took longer tells the time only roughly. It is used only to confirm the time after a start.
const TOOK_MAX: Duration = Duration::from_secs(1);
/// How often a node that waits for a confirmed time checks its timeout.
const CONFIRMATION_INTERVAL: Duration = Duration::from_millis(100);

/// Returns the number of nodes in the cluster as far as `node` knows, including itself.
pub(crate) fn cluster_size(cluster_file: &ClusterFile, node: NodeId) -> usize {
    let others = cluster_file.nodes().into_keys();
    1 + others
        .filter(|other| *other != node && !cluster_file.has_left(*other))
        .count()
}

/// Returns `true` if a request must wait because this node has no usable time yet, and leads `group` or may be elected.
pub(crate) fn must_wait(expiries: &Expiries, view: &View, group: GroupId) -> bool {
    expiries.wall.is_doubtful() && view.of(group).is_some() && !view.is_led_elsewhere(group)
}

/// Returns the refusal for a request that [must wait](must_wait). Both refusals make `requests.rs` retry until
/// the time is known or the client's deadline passes.
pub(crate) fn refusal_while_waiting(view: &View, group: GroupId) -> Refusal {
    match view.leads(group) {
        Some(_) => Refusal::Overloaded,
        None => Refusal::NotLeader(None),
    }
}

/// Compares the clocks of the nodes that are linked.
pub(crate) struct Clocks {
    pub(crate) node: NodeId,
    pub(crate) clock: HostClock,
    /// What the other nodes said last.
    pub(crate) heartbeats: watch::Receiver<Heartbeats>,
    /// What goes by this node's clock.
    pub(crate) expiries: Arc<Expiries>,
    pub(crate) view: View,
    pub(crate) fitness: Arc<Fitness>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) service: Arc<dyn Service>,
    pub(crate) cluster_file: Arc<ClusterFile>,
    pub(crate) transport: Weak<Transport>,
    pub(crate) confirmation: Mutex<Confirmation>,
    /// As of the last look.
    pub(crate) compared: Mutex<Compared>,
    pub(crate) step: Mutex<Step>,
}

/// Since when most wall clocks show another time than most nodes go by.
#[derive(Debug, Default)]
pub(crate) struct Step(Option<Instant>);

impl Step {
    /// The time to go by: `shown` by the middle wall clock, or the one that most nodes have `kept`, if they agree on one.
    fn believed(&mut self, shown: i64, kept: Option<i64>, now: Instant) -> i64 {
        let Some(kept) = kept.filter(|kept| (kept - shown).abs() > RIGHT_MS) else {
            self.0 = None;
            return shown;
        };
        match now < *self.0.get_or_insert(now) + LASTING {
            true => kept,
            false => shown,
        }
    }
}

/// Returns the median of three or more clocks, if the clocks near it belong to a majority of the cluster's `nodes`.
fn agreed(clocks: &BTreeMap<NodeId, i64>, nodes: usize) -> Option<i64> {
    let (middle, compared) = compare(clocks).filter(|_| clocks.len() > 2)?;
    let right = compared
        .values()
        .filter(|(_, verdict)| *verdict == ClockVerdict::Right);
    (right.count() * 2 > nodes).then_some(middle)
}

/// Estimates another node's clock from an answer that was slow. The clock may differ from `measured` by half of the
/// round trip, so this returns the value in that interval that is nearest to this node's `own` clock.
fn nearest_possible(own: i64, measured: i64, round_trip: Duration) -> i64 {
    let error = i64::try_from(round_trip.as_millis() / 2).unwrap_or(i64::MAX);
    own.clamp(measured.saturating_sub(error), measured.saturating_add(error))
}

/// How far each clock is ahead of the middle one, in milliseconds, and what is to be thought of it.
type Compared = BTreeMap<NodeId, (i64, ClockVerdict)>;

/// Compares clocks, each known by how far it is ahead of the same other one. None: there is none.
fn compare(clocks: &BTreeMap<NodeId, i64>) -> Option<(i64, Compared)> {
    let mut sorted: Vec<i64> = clocks.values().copied().collect();
    sorted.sort_unstable();
    let middle = *sorted.get(sorted.len() / 2)?;
    let is_near = |clock: i64| (clock - middle).abs() <= WRONG_MS;
    let near = sorted.iter().filter(|clock| is_near(**clock)).count();
    let verdict = |clock| match (near * 2 > sorted.len(), is_near(clock)) {
        (false, _) => ClockVerdict::Unclear,
        (true, true) => ClockVerdict::Right,
        (true, false) => ClockVerdict::Wrong,
    };
    let compared = clocks
        .iter()
        .map(|(&node, &clock)| (node, (clock - middle, verdict(clock))));
    Some((middle, compared.collect()))
}

/// What this node thinks of its own clock: it changes its mind when it has seen the same a few times.
#[derive(Debug, Default, PartialEq, Eq)]
struct Standing {
    is_wrong: bool,
    is_unclear: bool,
    /// Looks in a row that spoke against it.
    against: u32,
}

impl Standing {
    /// True: it changed.
    fn look(&mut self, ahead_ms: i64, verdict: ClockVerdict) -> bool {
        let now = match verdict {
            ClockVerdict::Wrong => (true, false),
            // It stays wrong until it is near again, and while nobody can say.
            ClockVerdict::Right => (self.is_wrong && ahead_ms.abs() > RIGHT_MS, false),
            ClockVerdict::Unclear => (self.is_wrong, true),
        };
        if now == (self.is_wrong, self.is_unclear) {
            self.against = 0;
            return false;
        }
        self.against += 1;
        let changes = self.against >= LOOKS;
        if changes {
            (self.is_wrong, self.is_unclear, self.against) = (now.0, now.1, 0);
        }
        changes
    }
}

impl Clocks {
    /// What there is to tell, by node.
    pub(crate) fn rows(&self) -> Vec<ClockRow> {
        let compared = self.compared.lock().unwrap_or_else(PoisonError::into_inner);
        let row = |(node, &(ahead_ms, verdict)): (&NodeId, _)| ClockRow {
            node: node.0,
            ahead_ms,
            verdict,
        };
        compared.iter().map(row).collect()
    }

    /// Returns the node's time in milliseconds since 1970: its wall clock, corrected by those of the other nodes.
    pub(crate) fn time(&self) -> u64 {
        self.expiries.time(self.clock)
    }

    /// Returns how far the node can rely on its time.
    pub(super) fn confidence(&self) -> Confidence {
        let confirmation = self.confirmation.lock().unwrap_or_else(PoisonError::into_inner);
        confirmation.confidence()
    }

    /// Compares the clocks, and lets keys expire by them. Runs until it is dropped.
    pub(crate) async fn run(&self) {
        self.wait_for_time().await;
        tokio::select! {
            () = self.watch() => {}
            () = expiry::expire(&self.expiries, self.clock, &self.view, &self.service) => {}
        }
    }

    /// Compares the clocks after each heartbeat, until the node has a time that it can use.
    async fn wait_for_time(&self) {
        let mut heartbeats = self.heartbeats.clone();
        self.look();
        while self.confidence() == Confidence::Waiting {
            // The sender outlives this task, and a timeout is one more reason to compare.
            let _ = tokio::time::timeout(CONFIRMATION_INTERVAL, heartbeats.changed()).await;
            self.look();
        }
    }

    async fn watch(&self) {
        let mut interval = tokio::time::interval(INTERVAL);
        interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut standing = Standing::default();
        loop {
            interval.tick().await;
            let (ahead_ms, verdict) = self.look()[&self.node];
            if standing.look(ahead_ms, verdict) {
                self.tell(&standing, ahead_ms);
                self.fitness.set(Fault::Clock, standing.is_wrong);
            }
        }
    }

    /// Compares the clocks as they are now.
    fn look(&self) -> Compared {
        let (now, shown) = (self.clock.now(), self.clock.stamp());
        let wall = &self.expiries.wall;
        let mut clocks = BTreeMap::from([(self.node, shown_ahead(now, shown))]);
        let mut times = BTreeMap::from([(self.node, wall.ahead(now, shown))]);
        let mut rough = Vec::new();
        for (&node, heard) in &*self.heartbeats.borrow() {
            let age = heard.asked.elapsed();
            let then = now.0.saturating_sub((age - heard.took / 2).as_nanos() as u64);
            let then = multiraft::Instant(then);
            if age < FRESH + heard.took && heard.took >= TOOK_MAX {
                let measured = shown_ahead(then, Stamp(heard.heartbeat.clock));
                rough.push(nearest_possible(shown_ahead(now, shown), measured, heard.took));
            } else if age < FRESH {
                wall.hear(node, then, Stamp(heard.heartbeat.time));
                times.insert(node, shown_ahead(then, Stamp(heard.heartbeat.time)));
                clocks.insert(node, shown_ahead(then, Stamp(heard.heartbeat.clock)));
            }
        }
        let nodes = cluster_size(&self.cluster_file, self.node);
        let confidence = self.confirm(now, clocks.values().copied().chain(rough).collect(), nodes);
        let mut step = self.step.lock().unwrap_or_else(PoisonError::into_inner);
        let middle = agreed(&clocks, nodes).filter(|_| confidence == Confidence::Confirmed);
        match middle.map(|middle| step.believed(middle, agreed(&times, nodes), Instant::now())) {
            Some(believed) => wall.believe(now, believed, RIGHT_MS),
            None => *step = Step::default(),
        }
        let (_, compared) = compare(&clocks).expect("this node has a clock");
        let (ahead_ms, _) = compared[&self.node];
        self.metrics.clock.ahead.set(ahead_ms as f64 / 1000.0);
        let mut told = self.compared.lock().unwrap_or_else(PoisonError::into_inner);
        told.clone_from(&compared);
        compared
    }

    /// Confirms the node's time if `clocks` allow it, and logs each change of the confidence.
    fn confirm(&self, now: multiraft::Instant, clocks: Vec<i64>, nodes: usize) -> Confidence {
        let before = self.confidence();
        if before == Confidence::Confirmed {
            return before;
        }
        let linked = self
            .transport
            .upgrade()
            .map_or(0, |transport| live_peers(&transport).len());
        let (node, compared) = (self.node.0, clocks.len());
        // A linked node will tell its time, so this node does not settle for its own clock meanwhile.
        let expects_a_clock = linked > 0 && compared == 1;
        let evidence = Evidence {
            clocks,
            nodes,
            could_serve: !expects_a_clock && (linked >= nodes / 2 || !self.view.led_here().is_empty()),
            passed: self.expiries.median_clock(now),
        };
        let mut confirmation = self.confirmation.lock().unwrap_or_else(PoisonError::into_inner);
        let after = confirmation.compare(&self.expiries.wall, now, &evidence);
        match (before, after) {
            (Confidence::Waiting, Confidence::Provisional) => tracing::warn!(
                node,
                compared,
                nodes,
                "no majority of the nodes has confirmed the time, so this node uses the earliest clock that it knows"
            ),
            (Confidence::Provisional, Confidence::Confirmed) => {
                tracing::info!(node, "a majority of the nodes has confirmed the time");
            }
            _ => {}
        }
        after
    }

    fn tell(&self, standing: &Standing, ahead_ms: i64) {
        self.metrics.clock.wrong.set(i64::from(standing.is_wrong));
        let node = self.node.0;
        match standing {
            Standing { is_unclear: true, .. } => tracing::warn!(
                node,
                "the wall clocks of the nodes differ, and too few are alike to say which ones are right: see `flotilla status`"
            ),
            Standing { is_wrong: true, .. } => tracing::warn!(
                node,
                ahead_ms,
                "this node's wall clock is wrong by those of most others: it lets them lead until it is set right"
            ),
            _ => tracing::info!(
                node,
                ahead_ms,
                "this node's wall clock agrees with those of most others again"
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ClockVerdict::{Right, Unclear, Wrong};

    fn verdicts(clocks: &[i64]) -> Vec<ClockVerdict> {
        let clocks = clocks
            .iter()
            .enumerate()
            .map(|(at, &clock)| (NodeId(at as u64), clock));
        let (_, compared) = compare(&clocks.collect()).unwrap();
        compared.into_values().map(|(_, verdict)| verdict).collect()
    }

    #[test]
    fn a_clock_is_wrong_that_most_others_are_far_from() {
        const HOUR: i64 = 3_600_000;
        assert_eq!(verdicts(&[5]), [Right]);
        assert_eq!(verdicts(&[0, 9000]), [Right, Right]);
        assert_eq!(verdicts(&[0, HOUR]), [Unclear, Unclear], "nobody can say");
        assert_eq!(verdicts(&[HOUR, 0, -300]), [Wrong, Right, Right]);
        assert_eq!(verdicts(&[7, -HOUR, 0]), [Right, Wrong, Right]);
        assert_eq!(verdicts(&[-HOUR, 0, HOUR]), [Unclear; 3]);
        assert_eq!(verdicts(&[HOUR, 0, 1, HOUR]), [Unclear; 4]);
        assert_eq!(verdicts(&[HOUR, 0, 1, 2]), [Wrong, Right, Right, Right]);
    }

    #[test]
    fn a_slow_answer_corrects_a_wrong_clock_and_leaves_a_right_one() {
        let round_trip = Duration::from_secs(3);
        assert_eq!(nearest_possible(0, -1200, round_trip), 0);
        assert_eq!(nearest_possible(240_000, -1200, round_trip), 300);
        assert_eq!(nearest_possible(-240_000, -1200, round_trip), -2700);
    }

    #[test]
    fn only_a_majority_of_the_whole_cluster_overrules_a_clock() {
        let clocks = BTreeMap::from([(NodeId(1), 0), (NodeId(2), 60_000), (NodeId(3), 60_000)]);
        assert_eq!((agreed(&clocks, 3), agreed(&clocks, 5)), (Some(60_000), None));
    }

    #[test]
    fn what_most_clocks_are_set_to_is_believed_when_it_lasts() {
        const HOUR: i64 = 3_600_000;
        let (mut step, begun) = (Step::default(), Instant::now());
        assert_eq!(step.believed(HOUR, Some(0), begun), 0);
        assert_eq!(step.believed(7, Some(0), begun + LASTING / 2), 7, "set back");
        assert_eq!(
            step.believed(HOUR, Some(0), begun + LASTING),
            0,
            "it begins again"
        );
        assert_eq!(step.believed(HOUR, Some(0), begun + 2 * LASTING), HOUR);
        assert_eq!(
            Step::default().believed(HOUR, None, begun),
            HOUR,
            "there is no other"
        );
    }

    #[test]
    fn a_node_changes_its_mind_after_a_few_looks_and_not_at_the_border() {
        let mut standing = Standing::default();
        let mut look = |ahead_ms, verdict| standing.look(ahead_ms, verdict);
        assert!(!look(WRONG_MS + 1, Wrong) && !look(WRONG_MS + 1, Wrong));
        assert!(!look(0, Right), "it begins again");
        assert!(!look(WRONG_MS + 1, Wrong) && !look(WRONG_MS + 1, Wrong) && look(WRONG_MS + 1, Wrong));
        assert!((0..9).all(|_| !look(WRONG_MS - 1, Right)), "not near enough");
        assert!(!look(RIGHT_MS, Right) && !look(RIGHT_MS, Right) && look(RIGHT_MS, Right));
        assert!(!look(0, Unclear) && !look(0, Unclear) && look(0, Unclear));
        assert!(standing.is_unclear && !standing.is_wrong);
    }
}
