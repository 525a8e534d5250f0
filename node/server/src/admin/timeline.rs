//! The recent outages, restarts, elections and changes of the cluster, for the status page.
//!
//! Each node records what it observes, and periodically copies the entries and the outages (`outages.rs`) of the other
//! nodes. Entries never change, so a copy is a union of sets. The timeline therefore needs no majority, and survives
//! as long as any node keeps running. It is kept only in memory. Splits, merges and moves are not observed, because
//! the meta group records them with their results (`operations.rs`).

mod borders;
mod event;
mod operations;
mod outages;

use super::Overview;
use super::heat::border_text;
use super::inquiry::Question;
use crate::cluster::ANSWER_TIMEOUT;
use borders::Borders;
use event::{TimelineEvent, Topic};
use flotilla_access::{Event, EventKind, EventSink, KeyNames};
use flotilla_meta::NodeState;
use flotilla_placement::health::Verdict;
use flotilla_placement::words::named;
use flotilla_range::leaders::Changes;
use flotilla_range::time::{every, wall_clock};
use flotilla_range::view::Routes;
use multiraft::{GroupId, NodeId};
use operations::{KnownOperations, is_operation_request};
use outages::{Outage, Outages};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The number of entries that a node keeps of each topic, so that a flood of one does not displace the others.
const ENTRIES_MAX: usize = 256;
/// The maximum length of an entry's text, in characters.
const TEXT_CHARS_MAX: usize = 200;
/// Equal texts within this many milliseconds describe one event.
const SAME_EVENT_MS: u64 = 10_000;
/// The interval at which a node copies the latest entries of the others.
const COPY_INTERVAL: Duration = Duration::from_secs(15);
/// The interval at which a node that has just started tries to copy all entries.
const FIRST_COPY_INTERVAL: Duration = Duration::from_millis(500);
/// The age in milliseconds up to which an entry is among the latest.
const LATEST_MS: u64 = 60_000;
/// The number of copies after which a node copies all entries again, in case it was cut off for a while.
const COPIES_PER_FULL_COPY: u64 = 40;
/// The time after its start for which a node that is not ready records no outages, because its links are not up yet.
const CONNECTING: Duration = Duration::from_secs(10);

/// One observation of one node. Entries are ordered by their time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct TimelineEntry {
    /// The time by the observer's clock, in milliseconds since 1970.
    at: u64,
    observer: u64,
    topic: Topic,
    text: String,
}

/// The entries, outages and operations that one node knows.
pub(crate) struct Timeline {
    node: NodeId,
    entries: Mutex<BTreeMap<Topic, BTreeSet<TimelineEntry>>>,
    outages: Mutex<Outages>,
    operations: Mutex<KnownOperations>,
    borders: Mutex<Borders>,
}

impl Timeline {
    /// Creates the timeline of a node that is starting.
    pub(crate) fn new(node: NodeId) -> Timeline {
        let timeline = Timeline {
            node,
            entries: Mutex::default(),
            outages: Mutex::new(Outages::new(node.0)),
            operations: Mutex::default(),
            borders: Mutex::default(),
        };
        let version = env!("CARGO_PKG_VERSION");
        timeline.record(
            Topic::Node,
            &format!("node {} started with version {version}", node.0),
        );
        timeline
    }

    /// Records an observation of this node, unless it only repeats the last entry.
    fn record(&self, topic: Topic, text: &str) {
        let entry = TimelineEntry {
            at: wall_clock(),
            observer: self.node.0,
            topic,
            text: text.chars().take(TEXT_CHARS_MAX).collect(),
        };
        let last = self
            .entries
            .lock()
            .get(&topic)
            .and_then(|all| all.last().cloned());
        if last.is_none_or(|last| last.observer != entry.observer || !last.is_same_event(&entry)) {
            self.add(entry);
        }
    }

    fn add(&self, entry: TimelineEntry) {
        let mut topics = self.entries.lock();
        let entries = topics.entry(entry.topic).or_default();
        entries.insert(entry);
        if entries.len() > ENTRIES_MAX {
            entries.pop_first();
        }
    }

    /// Returns the entries from the time `since_ms` on, oldest first.
    pub(super) fn since(&self, since_ms: u64) -> Vec<TimelineEntry> {
        let topics = self.entries.lock();
        let recent = topics.values().flatten().filter(|entry| entry.at >= since_ms);
        let mut entries: Vec<TimelineEntry> = recent.cloned().collect();
        drop(topics);
        entries.sort_unstable();
        entries
    }

    /// Records that `node` has announced its stop.
    pub(super) fn record_stop(&self, node: u64) {
        self.record(Topic::Node, &format!("node {node} was asked to stop"));
        self.outages.lock().expect_absence(node, wall_clock());
    }

    /// Remembers where the ranges in `routes` start, so that a split keeps its keys when its parts are merged again.
    pub(super) fn record_borders(&self, routes: &Routes) {
        self.borders.lock().update(routes.descriptors());
    }

    /// Returns the outages that lasted until `since_ms` or later.
    pub(super) fn outages_since(&self, since_ms: u64) -> Vec<Outage> {
        self.outages.lock().since(since_ms)
    }

    /// Records the ranges that have lost their leader, and those that this node now leads. The other new leaders
    /// record their ranges themselves.
    pub(super) fn record_elections(&self, changes: &Changes) {
        let ids = |groups: &[GroupId]| groups.iter().map(|group| group.0).collect::<Vec<u64>>();
        let lost = ids(changes.lost());
        if !lost.is_empty() {
            self.record(
                Topic::Election,
                &format!("no leader for {}", named("range", &lost)),
            );
        }
        let won = ids(&changes.won_by(self.node));
        if !won.is_empty() {
            let text = format!(
                "node {} became the leader of {}",
                self.node.0,
                named("range", &won)
            );
            self.record(Topic::Election, &text);
        }
    }

    /// Returns a sink that records the administrative changes among the security events, and passes all events on to
    /// the security `log`.
    pub(crate) fn observing(self: &Arc<Self>, log: Arc<dyn EventSink>) -> Arc<dyn EventSink> {
        Arc::new(ChangeRecorder {
            timeline: self.clone(),
            log,
        })
    }

    /// Returns the entries as events, oldest first. Each lists all nodes that have observed it.
    fn observed_events(&self) -> Vec<TimelineEvent> {
        let mut events: Vec<TimelineEvent> = Vec::new();
        for entry in self.since(0) {
            let recent = events.iter_mut().rev();
            let mut recent = recent.take_while(|event| entry.at - event.at <= SAME_EVENT_MS);
            match recent.find(|event| event.text == entry.text && !event.observers.contains(&entry.observer))
            {
                Some(event) => {
                    event.observers.insert(entry.observer);
                }
                None => events.push(TimelineEvent {
                    observers: [entry.observer].into(),
                    ..TimelineEvent::new(entry.at, entry.topic, entry.text)
                }),
            }
        }
        events
    }
}

impl TimelineEntry {
    fn is_same_event(&self, other: &TimelineEntry) -> bool {
        self.text == other.text && self.at.abs_diff(other.at) <= SAME_EVENT_MS
    }
}

struct ChangeRecorder {
    timeline: Arc<Timeline>,
    log: Arc<dyn EventSink>,
}

impl EventSink for ChangeRecorder {
    fn record(&self, event: Event) {
        let is_change = match event.kind {
            EventKind::Order => !is_operation_request(&event.action),
            EventKind::Flush | EventKind::Restore => true,
            EventKind::AccessChange => event.result == "ok",
            EventKind::LoginFailed | EventKind::Denied | EventKind::Snapshot => false,
        };
        if is_change {
            // The cluster may still reject a request that a gateway has accepted.
            let text = format!("{} requested: {}", event.actor.user, event.action);
            self.timeline.record(Topic::Change, &text);
        }
        self.log.record(event);
    }
}

/// The membership states that a node has last observed.
#[derive(Default)]
pub(super) struct MemberWatch {
    states: BTreeMap<NodeId, NodeState>,
}

impl MemberWatch {
    /// Returns a description of each change, given the current `states`. These are empty until the meta group has
    /// responded.
    fn update(&mut self, states: BTreeMap<NodeId, NodeState>) -> Vec<String> {
        let mut changes = Vec::new();
        for (node, state) in &states {
            if !self.states.is_empty() && self.states.get(node) != Some(state) {
                changes.push(format!("node {} changed its state to {state}", node.0));
            }
        }
        self.states = states;
        changes
    }
}

impl Overview {
    /// Records how the members have changed since the last call with this `watch`.
    pub(super) fn record_members(&self, watch: &mut MemberWatch) {
        let states = {
            let node_list = self.node_list.borrow();
            let records = node_list.nodes();
            records.map(|record| (record.member.node, record.state)).collect()
        };
        for change in watch.update(states) {
            self.timeline.record(Topic::Node, &change);
        }
    }

    /// Records which problems begin and end with `verdict`, whose collection has `begun` at that time. `is_confirmed` is
    /// `true` if new problems were checked twice, which a node omits while it is not ready.
    pub(super) fn record_outages(&self, begun: Instant, verdict: &Verdict, is_confirmed: bool) {
        if (is_confirmed || self.started.elapsed() >= CONNECTING) && !self.monitor.is_superseded(begun) {
            let now = wall_clock();
            let begun_ms = now.saturating_sub(begun.elapsed().as_millis() as u64);
            self.timeline.outages.lock().observe(begun_ms..=now, verdict);
        }
    }

    /// Reports to the other nodes that this one is about to stop, so that they do not list its absence as a failure.
    pub(crate) async fn announce_stop(self: &Arc<Self>) {
        self.ask_all::<()>(&Question::Stopping { node: self.node.0 })
            .await;
    }

    /// Reads the operations from the meta group. The known ones are kept if it does not respond.
    async fn read_operations(&self) {
        if let Ok(Ok(all)) = tokio::time::timeout(ANSWER_TIMEOUT, self.meta.operations()).await {
            self.timeline.operations.lock().update(all);
        }
    }

    /// Copies the entries of the other nodes until the future is dropped.
    pub(super) async fn share_timeline(self: &Arc<Self>) {
        // A rolling restart may stop the next node within seconds, so the first copy must not wait.
        let mut interval = every(FIRST_COPY_INTERVAL);
        while self.started.elapsed() < COPY_INTERVAL {
            interval.tick().await;
            if self.copy_timeline(true).await {
                break;
            }
        }
        let mut interval = every(COPY_INTERVAL);
        let mut read_version = None;
        for round in (0..COPIES_PER_FULL_COPY).cycle() {
            interval.tick().await;
            // Round 0 follows the first copy at once, and a new node may not know all members before round 1.
            let is_full = round == 1;
            self.copy_timeline(is_full).await;
            // The meta group keeps few operations, so transfers of leadership soon displace a split or a move.
            let version = self
                .placement
                .borrow()
                .as_ref()
                .map(|placement| placement.map_version);
            if version != read_version {
                read_version = version;
                self.read_operations().await;
            }
        }
    }

    /// Copies the latest entries of the other nodes, or all their entries if `is_full` is set. Returns `true` if
    /// another node has responded, or if there is none.
    async fn copy_timeline(self: &Arc<Self>, is_full: bool) -> bool {
        let since_ms = if is_full {
            0
        } else {
            wall_clock().saturating_sub(LATEST_MS)
        };
        let of_entries = Question::Timeline { since_ms };
        let of_outages = Question::Outages { since_ms };
        let (responses, outages) = tokio::join!(
            self.ask_all::<Vec<TimelineEntry>>(&of_entries),
            self.ask_all::<Vec<Outage>>(&of_outages)
        );
        for outage in outages.into_values().flatten().flatten() {
            self.timeline.outages.lock().add(outage);
        }
        let has_other = responses
            .iter()
            .any(|(node, response)| *node != self.node.0 && response.is_ok());
        let is_alone = responses.len() == 1;
        for entry in responses.into_values().flatten().flatten() {
            self.timeline.add(entry);
        }
        has_other || is_alone
    }

    /// Returns the events that are still going on, and then the others, newest first. Only the keys that `names`
    /// shows are named.
    pub(crate) async fn timeline_json(self: Arc<Self>, names: KeyNames) -> Value {
        // A node that was cut off returns with an outage that no other node has seen, and has missed theirs.
        let was_isolated = self.timeline.outages.lock().take_isolation();
        let is_full = was_isolated || self.started.elapsed() < 2 * COPY_INTERVAL;
        tokio::join!(self.copy_timeline(is_full), self.read_operations());
        self.timeline.record_borders(&self.view.routes());
        let borders = self.timeline.borders.lock();
        let border_of = |range: u64| Some(border_text(borders.start_of(GroupId(range))?, &names));
        let mut events = self.timeline.observed_events();
        events.extend(self.timeline.outages.lock().events(wall_clock()));
        events.extend(self.timeline.operations.lock().events(border_of));
        events.sort_by_key(|event| Reverse((event.is_ongoing, event.at)));
        json!({ "events": events })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(at: u64, observer: u64, topic: Topic, text: &str) -> TimelineEntry {
        TimelineEntry {
            at,
            observer,
            topic,
            text: text.to_owned(),
        }
    }

    #[test]
    fn an_event_that_several_nodes_observe_is_listed_once() {
        let timeline = Timeline::new(NodeId(1));
        for (at, observer) in [(1000, 1), (1700, 2), (1700, 2), (5000, 1)] {
            timeline.add(entry(
                at,
                observer,
                Topic::Node,
                "node 3 changed its state to left",
            ));
        }
        let events = timeline.observed_events();
        let observers: Vec<Vec<u64>> = events
            .iter()
            .map(|event| event.observers.iter().copied().collect())
            .collect();
        assert_eq!(observers, [vec![1, 2], vec![1], vec![1]]);
        assert!(events[2].text.starts_with("node 1 started"));
    }

    #[test]
    fn a_flood_of_one_topic_displaces_only_its_own_oldest_entries() {
        let timeline = Timeline::new(NodeId(1));
        (0..3).for_each(|_| timeline.record(Topic::Change, "admin requested: slowlog reset"));
        (0..1000).for_each(|at| timeline.add(entry(at, 2, Topic::Election, "no leader for range 2")));
        let entries = timeline.since(0);
        assert_eq!(entries.len(), ENTRIES_MAX + 2);
        assert_eq!(entries[0].at, 1000 - ENTRIES_MAX as u64);
    }

    #[test]
    fn only_changes_of_the_members_are_reported() {
        let mut watch = MemberWatch::default();
        let mut update = |state| watch.update([(NodeId(2), state)].into());
        assert!(update(NodeState::Joined).is_empty());
        assert!(update(NodeState::Joined).is_empty());
        assert_eq!(
            update(NodeState::Draining),
            ["node 2 changed its state to draining"]
        );
    }
}
