//! Records when each problem of the verdict began and ended. Performs no I/O.
//!
//! Every verdict of a node passes through here, so the timeline has the problems that the page has shown, unless
//! the node was cut off. Only the observer changes an outage, and only by extending or ending it, so the
//! later of two copies is always the right one.

use super::event::{TimelineEvent, Topic};
use flotilla_placement::health::{Cause, Impairment, Verdict};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// The number of outages that a node keeps, of all observers together.
const OUTAGES_MAX: usize = 1024;
/// Outages with the same cause are one event if they are at most this many milliseconds apart, because the nodes do
/// not collect their verdicts at the same time.
const GAP_MS: u64 = 2000;
/// An outage that was not seen for this many milliseconds counts as over, because its observer has stopped.
const UNSEEN_MS: u64 = 60_000;

/// The period for which one node has seen one problem. It is sent as JSON, so fields may be added.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(in crate::admin) struct Outage {
    observer: u64,
    /// The ID of the problem's [`Cause`].
    cause: String,
    /// The text of the problem when it began.
    text: String,
    /// The start of the first health report with the problem, in milliseconds since 1970. A report can take seconds,
    /// so its end may follow the repair.
    began: u64,
    /// The time of the latest verdict with the problem, or of the first one without it.
    until: u64,
    is_over: bool,
    /// Whether the problem is a node that has announced its stop.
    is_planned: bool,
}

impl Outage {
    fn is_ongoing(&self, now: u64) -> bool {
        !self.is_over && now.saturating_sub(self.until) < UNSEEN_MS
    }
}

/// The outages that one node has seen or copied.
pub(super) struct Outages {
    node: u64,
    all: Vec<Outage>,
    /// Whether this node has been cut off since the last call of `take_isolation`.
    was_isolated: bool,
    /// The time at which each node has announced its stop, until it is back.
    stopping: BTreeMap<u64, u64>,
}

impl Outages {
    pub(super) fn new(node: u64) -> Outages {
        Outages {
            node,
            all: Vec::new(),
            was_isolated: false,
            stopping: BTreeMap::new(),
        }
    }

    /// Notes that `node` has announced its stop at the time `now`.
    pub(super) fn expect_absence(&mut self, node: u64, now: u64) {
        self.stopping.insert(node, now);
    }

    /// Extends or ends this node's outages according to `verdict`, and begins one for each new problem. `collected` is
    /// the period of its health report.
    pub(super) fn observe(&mut self, collected: RangeInclusive<u64>, verdict: &Verdict) {
        let (began, now) = collected.into_inner();
        let mut new: Vec<_> = verdict.findings.iter().collect();
        // A node of 0.1.4 announces nothing, but a health report may catch its stop, which is not an outage itself.
        new.retain(|problem| {
            let Cause::Impaired(node, Impairment::Stopping) = problem.cause else {
                return true;
            };
            self.stopping.insert(node, now);
            false
        });
        self.stopping.retain(|node, announced| {
            // The report of a node may be a second older than the health report, and so precede the announcement.
            let is_back = verdict.facts.report(*node).is_some() && began > announced.saturating_add(GAP_MS);
            verdict.facts.nodes.contains_key(node) && !is_back
        });
        for outage in &mut self.all {
            if outage.observer == self.node && outage.is_ongoing(now) {
                let count = new.len();
                new.retain(|problem| problem.cause.id() != outage.cause);
                outage.is_over = new.len() == count;
                outage.until = outage.until.max(now);
            }
        }
        // A node that is cut off finds all other nodes down and all ranges lost. The other nodes would list that as
        // outages that never happened.
        if verdict.is_isolated() {
            self.was_isolated = true;
            new.retain(|problem| matches!(problem.cause, Cause::Isolated(_)));
        }
        for problem in new {
            let stopped = match problem.cause {
                Cause::Down(node) => self.stopping.contains_key(&node).then_some(node),
                _ => None,
            };
            self.add(Outage {
                observer: self.node,
                cause: problem.cause.id(),
                text: stopped.map_or(problem.text.clone(), |node| format!("node {node} is stopped")),
                is_planned: stopped.is_some(),
                began,
                until: now,
                is_over: false,
            });
        }
    }

    /// Returns `true` if this node has been cut off since the last call.
    pub(super) fn take_isolation(&mut self) -> bool {
        std::mem::take(&mut self.was_isolated)
    }

    /// Adds an outage, or replaces an earlier copy of it.
    pub(super) fn add(&mut self, outage: Outage) {
        let is_same = |known: &&mut Outage| {
            known.began == outage.began && known.observer == outage.observer && known.cause == outage.cause
        };
        match self.all.iter_mut().find(is_same) {
            Some(known) if (known.is_over, known.until) < (outage.is_over, outage.until) => *known = outage,
            Some(_) => {}
            None => self.all.push(outage),
        }
        if self.all.len() > OUTAGES_MAX
            && let Some(oldest) = (0..self.all.len()).min_by_key(|at| self.all[*at].until)
        {
            self.all.swap_remove(oldest);
        }
    }

    /// Returns the outages that lasted until `since_ms` or later.
    pub(super) fn since(&self, since_ms: u64) -> Vec<Outage> {
        let recent = self.all.iter().filter(|outage| outage.until >= since_ms);
        recent.cloned().collect()
    }

    /// Returns one event for each period in which any node has seen a problem.
    pub(super) fn events(&self, now: u64) -> Vec<TimelineEvent> {
        let mut sorted: Vec<&Outage> = self.all.iter().collect();
        sorted.sort_by_key(|outage| (&outage.cause, outage.began));
        let mut periods: Vec<Vec<&Outage>> = Vec::new();
        for outage in sorted {
            let continues = |earlier: &&Outage| {
                earlier.cause == outage.cause && outage.began <= earlier.until.saturating_add(GAP_MS)
            };
            match periods.last_mut() {
                Some(period) if period.iter().any(continues) => period.push(outage),
                _ => periods.push(vec![outage]),
            }
        }
        periods.iter().map(|period| self.event(period, now)).collect()
    }

    /// Returns the event for the outages of one `period`, which must not be empty.
    fn event(&self, period: &[&Outage], now: u64) -> TimelineEvent {
        // This node's own verdict decides if it has seen the problem, because the copy of another may be outdated.
        let is_own = period.iter().any(|outage| outage.observer == self.node);
        let mut deciding = period
            .iter()
            .filter(|outage| !is_own || outage.observer == self.node);
        let is_ongoing = deciding.any(|outage| outage.is_ongoing(now));
        let until = period.iter().map(|outage| outage.until).max();
        // Some nodes may have missed the announcement of a stop.
        let planned = period.iter().find(|outage| outage.is_planned);
        let topic = planned.map_or(Topic::Problem, |_| Topic::Node);
        let first = period[0];
        TimelineEvent {
            ended_at: until.filter(|_| !is_ongoing),
            is_ongoing,
            cause: Some(first.cause.clone()),
            observers: period.iter().map(|outage| outage.observer).collect(),
            ..TimelineEvent::new(first.began, topic, planned.unwrap_or(&first).text.clone())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use flotilla_placement::testing::Cluster;

    fn three() -> Cluster {
        Cluster::new(3, &[&[1, 2, 3], &[1, 2, 3]])
    }

    /// Returns the start, the end and the observers of each event in which node 3 was down.
    fn downtimes(outages: &Outages, now: u64) -> Vec<(u64, Option<u64>, Vec<u64>)> {
        let events = outages.events(now).into_iter();
        let events = events.filter(|event| event.cause == Some(Cause::Down(3).id()));
        events
            .map(|event| (event.at, event.ended_at, event.observers.into_iter().collect()))
            .collect()
    }

    #[test]
    fn an_outage_that_two_nodes_see_is_one_event_with_a_start_and_an_end() {
        let mut first = Outages::new(1);
        let mut second = Outages::new(2);
        first.observe(1000..=1000, &three().down(3).verdict());
        second.observe(1500..=1500, &three().down(3).asking(2).verdict());
        let early_copy = second.since(0);
        early_copy.iter().for_each(|outage| first.add(outage.clone()));
        assert_eq!(downtimes(&first, 2000), [(1000, None, vec![1, 2])]);

        first.observe(5000..=5000, &three().verdict());
        assert_eq!(downtimes(&first, 5000), [(1000, Some(5000), vec![1, 2])]);
        second.observe(5400..=5400, &three().asking(2).verdict());
        for outage in [second.since(0), early_copy].concat() {
            first.add(outage);
        }
        first.observe(9000..=9000, &three().down(3).verdict());
        assert_eq!(
            downtimes(&first, 9000),
            [(1000, Some(5400), vec![1, 2]), (9000, None, vec![1])]
        );
    }

    #[test]
    fn an_outage_ends_when_its_only_observer_has_stopped() {
        let mut observer = Outages::new(2);
        observer.observe(1000..=1000, &three().down(3).asking(2).verdict());
        let mut copier = Outages::new(1);
        observer
            .since(0)
            .into_iter()
            .for_each(|outage| copier.add(outage));
        assert_eq!(downtimes(&copier, 2000), [(1000, None, vec![2])]);
        assert_eq!(
            downtimes(&copier, 1000 + UNSEEN_MS),
            [(1000, Some(1000), vec![2])]
        );
    }

    #[test]
    fn an_outage_begins_with_the_health_report_that_has_found_it() {
        let mut outages = Outages::new(1);
        outages.observe(1000..=4000, &three().down(3).verdict());
        outages.observe(4000..=4100, &three().verdict());
        assert_eq!(downtimes(&outages, 5000), [(1000, Some(4100), vec![1])]);
    }

    #[test]
    fn an_announced_stop_is_no_problem_but_a_later_crash_is() {
        let mut outages = Outages::new(1);
        outages.expect_absence(3, 1000);
        outages.observe(1100..=1200, &three().verdict());
        outages.observe(4000..=4000, &three().down(3).verdict());
        outages.observe(9000..=9000, &three().verdict());
        outages.observe(20_000..=20_000, &three().down(3).verdict());
        let mut events = outages.events(20_000);
        events.retain(|event| event.cause == Some(Cause::Down(3).id()));
        let rows = Vec::from_iter(events.iter().map(|event| (event.topic, &event.text[..])));
        assert_eq!(
            rows,
            [
                (Topic::Node, "node 3 is stopped"),
                (Topic::Problem, "node 3 cannot be reached")
            ]
        );
    }

    #[test]
    fn a_node_that_is_cut_off_records_only_that() {
        let mut outages = Outages::new(1);
        outages.observe(1000..=1000, &three().cut(2, 1).cut(3, 1).verdict());
        let events = outages.events(1000);
        assert_eq!(events.len(), 1, "{events:?}");
        assert!(
            events[0]
                .text
                .starts_with("node 1 gets no response from nodes 2, 3")
        );
    }

    #[test]
    fn many_short_outages_do_not_displace_one_that_lasts() {
        let mut outages = Outages::new(1);
        let down = three().down(3).verdict();
        for second in 0..2 * OUTAGES_MAX as u64 {
            outages.observe(second * 1000..=second * 1000, &down);
            outages.add(Outage {
                began: second * 1000,
                until: second * 1000,
                is_over: true,
                ..Outage::default()
            });
        }
        assert_eq!(outages.all.len(), OUTAGES_MAX);
        assert_eq!(
            downtimes(&outages, 2000 * OUTAGES_MAX as u64),
            [(0, None, vec![1])]
        );
    }
}
