//! Tracks the groups that a node leads and the peers that respond to it, and reports changes to the program.
//!
//! A subscriber has no queue of events. It has a set of the groups and nodes that have changed, and compares
//! each with the state that it has last reported. A program that reads slowly therefore misses no final state,
//! and cannot make the node run out of memory.

use super::catalog::META;
use super::signals::Signals;
use crate::types::{GroupId, NodeId, Term};
use crate::worker::Turn;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::{Arc, Weak};
use tokio::sync::Notify;

/// The number of heartbeats in a row without a response from which a node counts as down. The newest of them
/// was only just sent.
const UNANSWERED_MAX: u32 = 3;

/// A change of the groups that a node leads, or of the nodes that it can reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum NodeEvent {
    /// This node has become the leader of `group`.
    Elected {
        /// The group that this node leads.
        group: GroupId,
        /// The term of the leadership, which is higher for each later leader of the group.
        term: Term,
    },
    /// This node no longer leads the group.
    Deposed(GroupId),
    /// The node responds to this one.
    NodeUp(NodeId),
    /// The node has not responded to this one for about three seconds, or was forgotten.
    NodeDown(NodeId),
}

/// A stream of [`NodeEvent`]s, which [`Node::events`](super::Node::events) returns.
///
/// It begins with the current state, as one event for each group that the node leads and for each peer that is
/// up. After that, the events of one group or node alternate. Changes that cancel each other before they are
/// read are left out.
pub struct NodeEvents {
    tracker: Arc<Tracker>,
    signals: Arc<Signals>,
    subscriber: Arc<Subscriber>,
    /// The subjects that this stream has reported as led or as up, with their values.
    reported: BTreeMap<Subject, Term>,
    /// The start of the search for the next changed subject.
    position: Bound<Subject>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    Node(NodeId),
    Group(GroupId),
}

#[derive(Default)]
struct Subscriber {
    /// The subjects that may have changed.
    changed: Mutex<BTreeSet<Subject>>,
    added: Notify,
}

/// The leaders of a node's groups, and the responses of its peers.
#[derive(Default)]
pub(super) struct Tracker(Mutex<TrackedState>);

#[derive(Default)]
struct TrackedState {
    /// The local replicas that know a leader, with their term if they lead themselves.
    leaders: BTreeMap<GroupId, Option<Term>>,
    peers: BTreeMap<NodeId, Responsiveness>,
    subscribers: Vec<Weak<Subscriber>>,
}

/// The recent responses of one peer. Heartbeats are counted instead of seconds, so that a pause of this process
/// does not make all peers look dead.
#[derive(Clone, Copy, Default)]
struct Responsiveness {
    unanswered: u32,
    is_up: bool,
}

impl TrackedState {
    /// Returns the term of a group that this node leads, or a constant for a node that is up.
    fn value(&self, subject: Subject) -> Option<Term> {
        match subject {
            Subject::Group(group) => *self.leaders.get(&group)?,
            Subject::Node(node) => self.peers.get(&node)?.is_up.then_some(Term(0)),
        }
    }

    fn announce(&mut self, subject: Subject) {
        if subject == Subject::Group(META) {
            return;
        }
        self.subscribers.retain(|subscriber| {
            let Some(subscriber) = subscriber.upgrade() else {
                return false;
            };
            subscriber.changed.lock().insert(subject);
            subscriber.added.notify_one();
            true
        });
    }
}

impl Tracker {
    pub(super) fn on_turn(&self, turn: &Turn) {
        if turn.leadership.is_empty() && turn.gone.is_empty() {
            return;
        }
        let mut state = self.0.lock();
        for (group, change) in &turn.leadership {
            match change.leader {
                Some(_) => state
                    .leaders
                    .insert(*group, change.is_self.then_some(change.term)),
                None => state.leaders.remove(group),
            };
            state.announce(Subject::Group(*group));
        }
        for group in &turn.gone {
            state.leaders.remove(group);
            state.announce(Subject::Group(*group));
        }
    }

    /// Records that a heartbeat is sent to each of `nodes`, which are all peers.
    pub(super) fn on_heartbeats(&self, nodes: &[NodeId]) {
        let mut state = self.0.lock();
        let mut before = std::mem::take(&mut state.peers);
        for node in nodes {
            let mut peer = before.remove(node).unwrap_or_default();
            peer.unanswered = peer.unanswered.saturating_add(1);
            if peer.is_up && peer.unanswered >= UNANSWERED_MAX {
                peer.is_up = false;
                state.announce(Subject::Node(*node));
            }
            state.peers.insert(*node, peer);
        }
        for forgotten in before.into_keys() {
            state.announce(Subject::Node(forgotten));
        }
    }

    pub(super) fn on_response(&self, node: NodeId) {
        let mut state = self.0.lock();
        let peer = Responsiveness {
            unanswered: 0,
            is_up: true,
        };
        if !state.peers.insert(node, peer).is_some_and(|before| before.is_up) {
            state.announce(Subject::Node(node));
        }
    }

    /// Returns the term in which this node leads `group`, if it does.
    pub(super) fn term_as_leader(&self, group: GroupId) -> Option<Term> {
        self.0.lock().value(Subject::Group(group))
    }

    /// Returns the groups that this node leads, with their terms.
    pub(super) fn led(&self) -> BTreeMap<GroupId, Term> {
        let state = self.0.lock();
        let led = state
            .leaders
            .iter()
            .filter_map(|(group, term)| Some((*group, (*term)?)));
        led.collect()
    }

    pub(super) fn knows_leader(&self, group: GroupId) -> bool {
        self.0.lock().leaders.contains_key(&group)
    }

    /// Returns the number of heartbeats in a row to which `node` has not responded.
    pub(super) fn unanswered(&self, node: NodeId) -> u32 {
        self.0.lock().peers.get(&node).map_or(0, |peer| peer.unanswered)
    }

    /// Returns `true` if `node` has missed enough heartbeats that no call should wait for it.
    pub(super) fn is_down(&self, node: NodeId) -> bool {
        self.unanswered(node) >= UNANSWERED_MAX
    }

    pub(super) fn subscribe(self: &Arc<Self>, signals: Arc<Signals>) -> NodeEvents {
        let subscriber = Arc::new(Subscriber::default());
        let mut state = self.0.lock();
        let groups = state.leaders.keys().filter(|group| **group != META);
        let nodes = state.peers.keys().copied().map(Subject::Node);
        let subjects = nodes.chain(groups.copied().map(Subject::Group));
        subscriber.changed.lock().extend(subjects);
        state.subscribers.retain(|other| other.strong_count() > 0);
        state.subscribers.push(Arc::downgrade(&subscriber));
        NodeEvents {
            tracker: Arc::clone(self),
            signals,
            subscriber,
            reported: BTreeMap::new(),
            position: Bound::Unbounded,
        }
    }
}

impl NodeEvents {
    /// Waits for the next event. Returns `None` once the node has stopped, and therefore leads no group.
    ///
    /// Dropping the future loses no event, so it can be a branch of `select!`.
    pub async fn recv(&mut self) -> Option<NodeEvent> {
        while self.signals.runs().is_ok() {
            if let Some(event) = self.next_change() {
                return Some(event);
            }
            tokio::select! {
                biased;
                () = self.subscriber.added.notified() => {}
                _ = self.signals.ended() => {}
            }
        }
        None
    }

    /// Takes the changed subjects in a circle, so that those which change often cannot starve the others.
    fn take_changed(&mut self) -> Option<Subject> {
        let mut changed = self.subscriber.changed.lock();
        let later = changed.range((self.position, Bound::Unbounded)).next();
        let subject = *later.or(changed.first())?;
        changed.remove(&subject);
        self.position = Bound::Excluded(subject);
        Some(subject)
    }

    fn next_change(&mut self) -> Option<NodeEvent> {
        loop {
            let subject = self.take_changed()?;
            let current = self.tracker.0.lock().value(subject);
            match (self.reported.get(&subject), current) {
                (None, Some(term)) => {
                    self.reported.insert(subject, term);
                    return Some(match subject {
                        Subject::Group(group) => NodeEvent::Elected { group, term },
                        Subject::Node(node) => NodeEvent::NodeUp(node),
                    });
                }
                (Some(reported), current) if Some(*reported) != current => {
                    self.reported.remove(&subject);
                    // The node may lead the group again in a later term, which needs another event.
                    self.subscriber.changed.lock().insert(subject);
                    return Some(match subject {
                        Subject::Group(group) => NodeEvent::Deposed(group),
                        Subject::Node(node) => NodeEvent::NodeDown(node),
                    });
                }
                _ => {}
            }
        }
    }
}

impl std::fmt::Debug for NodeEvents {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NodeEvents").finish_non_exhaustive()
    }
}
