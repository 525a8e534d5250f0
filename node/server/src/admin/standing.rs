//! Decides whether Redis clients should use this node, and when it must close their connections.
//!
//! The node is *cut off* if it has no contact with a majority of the nodes, and the check `leaders` of
//! `/readyz` fails. Contact is judged by packets, which still arrive if a node or a link is merely
//! overloaded. The check keeps the clients if a relay reaches the leaders, or if only a few ranges are
//! unavailable. Periodic surveys are too rare to precede the timeout of a request, so a loss of contact
//! starts one at once.

use super::Overview;
use flotilla_meta::NodeState;
use flotilla_resp::Standing;
use multiraft::NodeId;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

const TICK: Duration = Duration::from_millis(200);

/// The number of ticks without a packet after which a peer is out of contact. An idle link has one each
/// second.
const SILENT_TICKS: u32 = 6;

/// The number of ticks without a response to a heartbeat after which a peer is out of contact. It detects a
/// link that works in only one direction.
const UNANSWERED_TICKS: u32 = 15;

/// The time after its start for which a node lets requests wait for its first links.
const CONNECTING: Duration = Duration::from_secs(3);

/// A value, and the number of ticks for which it has not changed. Ticks do not count a pause of this process.
#[derive(Default)]
struct TrackedValue<T>(T, u32);

impl<T: PartialEq> TrackedValue<T> {
    /// Takes the value of this tick, and returns the number of ticks since it has changed.
    fn ticks(&mut self, value: T) -> u32 {
        let ticks = if value == self.0 {
            self.1.saturating_add(1)
        } else {
            0
        };
        *self = TrackedValue(value, ticks);
        ticks
    }
}

/// The bytes received from each peer, and the time of the last heartbeat that it has answered.
type Contacts = BTreeMap<NodeId, (TrackedValue<u64>, TrackedValue<Option<Instant>>)>;

impl Overview {
    /// Keeps the node's standing up to date. Runs until it is dropped.
    pub(crate) async fn keep_standing(self: Arc<Self>) {
        let mut contacts = Contacts::new();
        let mut had_majority = true;
        loop {
            // pace: The transport reports no event for a link that has become silent, so its counters are
            // polled.
            tokio::time::sleep(TICK).await;
            let has_majority = self.has_majority(&mut contacts) || self.started.elapsed() < CONNECTING;
            if had_majority && !has_majority {
                let this = self.clone();
                tokio::spawn(async move { this.survey(TICK, false).await });
            }
            had_majority = has_majority;
            self.publish_standing(self.standing(has_majority));
        }
    }

    /// Returns `true` if this node and the peers with which it has contact are a majority.
    fn has_majority(&self, contacts: &mut Contacts) -> bool {
        let links = self
            .transport
            .upgrade()
            .map(|transport| transport.links())
            .unwrap_or_default();
        let heartbeats = self.gatherer.heartbeats.borrow();
        let mut reached = 1;
        for link in &links {
            let (packets, answers) = contacts.entry(link.peer).or_default();
            let silent = packets.ticks(link.received_bytes);
            let unanswered = answers.ticks(heartbeats.get(&link.peer).map(|heartbeat| heartbeat.asked));
            reached += usize::from(silent < SILENT_TICKS && unanswered < UNANSWERED_TICKS);
        }
        2 * reached > links.len() + 1
    }

    fn standing(&self, has_majority: bool) -> Standing {
        let readiness = self.monitor.readiness();
        let node_list = self.node_list.borrow();
        let own = node_list
            .news
            .iter()
            .flat_map(|news| &news.nodes)
            .find(|record| record.member.node == self.node);
        let is_leaving = own.is_some_and(|own| matches!(own.state, NodeState::Draining | NodeState::Leaving));
        match (&readiness.member, &readiness.leaders) {
            (Err(reason), _) => Standing::CutOff(reason.clone()),
            (_, Err(reason)) if !has_majority => Standing::CutOff(reason.clone()),
            _ if is_leaving || self.health.is_stopping() || !readiness.is_ready() => Standing::Reserve,
            _ => Standing::Ready,
        }
    }

    fn publish_standing(&self, new: Standing) {
        self.monitor.standing.send_if_modified(|old| {
            match (&*old, &new) {
                (Standing::CutOff(_), Standing::CutOff(_)) => {}
                (_, Standing::CutOff(reason)) => tracing::warn!(
                    node = self.node.0,
                    reason,
                    "closing the connections of Redis clients, so that they use another node"
                ),
                (Standing::CutOff(_), _) => tracing::info!(node = self.node.0, "serving Redis clients again"),
                _ => {}
            }
            let has_changed = *old != new;
            *old = new;
            has_changed
        });
    }
}
