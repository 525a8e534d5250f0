//! Whether the wall clocks of the nodes agree. A deadline that is given as a date is as right as the clock of the node that leads
//! the range. So a node whose clock is far from those of most others reports it, lets the others lead (`ranges/step_aside.rs`), and goes by
//! their time meanwhile. Of two clocks nobody can say which one is right: the difference is reported, and nothing else is done.
//!
//! When most clocks are set at once, the nodes follow only after a while. A range's time never goes back: one that went an hour forward
//! with them would stay ahead for days, and no clock could tell its next leader how much time has passed since its last entry.

use crate::apply::Expiries;
use crate::cluster::fitness::{Fault, Fitness};
use crate::cluster::heartbeats::Heartbeats;
use crate::metrics::Metrics;
use crate::pace::shown_ahead;
use crate::ranges::upkeep;
use crate::service::Service;
use crate::view::View;
use flotilla_client::{ClockRow, ClockVerdict};
use multiraft::host::HostClock;
use multiraft::{Clock, NodeId, Stamp};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;

/// A clock is wrong that is further than this from the middle one, in milliseconds: machines that nobody synchronises differ by as much
/// after a few days.
const WRONG_MS: i64 = 10_000;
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
/// An answer that took longer does not tell the time.
const TOOK_MAX: Duration = Duration::from_secs(1);
/// How long a process waits after its start for others to tell their time, and how often it looks.
const DOUBT_MAX: Duration = Duration::from_secs(4);
const DOUBT_LOOK: Duration = Duration::from_millis(100);

/// Milliseconds since 1970; 0 before.
pub(crate) fn wall_clock() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).expect("millions of years from now")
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

/// The middle one of three clocks or more, if most are like it.
fn agreed(clocks: &BTreeMap<NodeId, i64>) -> Option<i64> {
    let (middle, compared) = compare(clocks).filter(|_| clocks.len() > 2)?;
    let mut verdicts = compared.into_values();
    verdicts
        .all(|(_, verdict)| verdict != ClockVerdict::Unclear)
        .then_some(middle)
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

    /// Compares the clocks, and lets keys expire by them. Runs until it is dropped.
    pub(crate) async fn run(&self, service: &Arc<dyn Service>) {
        self.ask_others().await;
        tokio::select! {
            () = self.watch() => {}
            () = upkeep::expire(&self.expiries, self.clock, &self.view, service) => {}
        }
    }

    /// A process that has just begun goes by its clock once another one is like it, or most nodes told theirs.
    async fn ask_others(&self) {
        let wall = &self.expiries.wall;
        let until = Instant::now() + DOUBT_MAX;
        while wall.is_doubtful() {
            let compared = self.look();
            let ours = compared[&self.node].0;
            let is_like = |(node, (theirs, _)): (&NodeId, &(i64, _))| {
                *node != self.node && (theirs - ours).abs() <= RIGHT_MS
            };
            if compared.len() > 2 || compared.iter().any(is_like) || Instant::now() >= until {
                wall.trust();
            } else {
                tokio::time::sleep(DOUBT_LOOK).await; // pace: others tell once a second
            }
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
        for (&node, heard) in &*self.heartbeats.borrow() {
            let age = heard.asked.elapsed();
            if age < FRESH && heard.took < TOOK_MAX {
                let then = now.0.saturating_sub((age - heard.took / 2).as_nanos() as u64);
                let then = multiraft::Instant(then);
                wall.hear(node, then, Stamp(heard.heartbeat.time));
                times.insert(node, shown_ahead(then, Stamp(heard.heartbeat.time)));
                clocks.insert(node, shown_ahead(then, Stamp(heard.heartbeat.clock)));
            }
        }
        let mut step = self.step.lock().unwrap_or_else(PoisonError::into_inner);
        match agreed(&clocks).map(|middle| step.believed(middle, agreed(&times), Instant::now())) {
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
