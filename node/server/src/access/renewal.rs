//! Renews the lease under which this node relies on its table of users.
//!
//! The first of these sources that responds gives the lease:
//!
//! 1. The meta group, which has every edit (`sync.rs`).
//! 2. A majority of the nodes that includes a majority of the meta group, because an edit is sent to all nodes that
//!    its editor reaches. So an election in the meta group interrupts no client.
//! 3. All linked nodes, if they and this node are the majority of a range, which must keep serving. They may all have
//!    missed an edit, so this lease ends when another node connects.

use super::Synchronizer;
use super::exchange::ExchangeResult;
use super::sync::EXCHANGE_TIMEOUT;
use flotilla_access::LEASE;
use flotilla_meta::descriptor::RangeDescriptor;
use multiraft::{GroupId, NodeId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// The age of the lease from which the peers are asked. It exceeds the interval at which the meta group is polled.
const AGE_MAX: Duration = Duration::from_millis(750);
/// The pause after which a peer that has no link is asked again.
const RETRY: Duration = Duration::from_millis(50);

impl Synchronizer {
    /// Renews the lease from the peers whenever the meta group is late, until the future is dropped.
    pub(super) async fn renew_from_peers(&self) {
        let lease = self.local.guard.lease();
        let mut calls = JoinSet::new();
        let mut in_flight = BTreeSet::new();
        // The time at which each peer was sent the last request that it has responded to.
        let mut compared: BTreeMap<NodeId, Duration> = BTreeMap::new();
        loop {
            // pace: The peers are needed only if the meta group has not renewed the lease in time.
            sleep(lease.remaining().saturating_sub(LEASE - AGE_MAX)).await;
            if lease.remaining() > LEASE - AGE_MAX {
                continue;
            }
            let peers = self.peers();
            let asked = lease.now();
            for peer in &peers {
                let is_recent = compared.get(peer).is_some_and(|at| asked < *at + AGE_MAX / 2);
                if !is_recent && in_flight.insert(*peer) {
                    let exchange = self.exchange(*peer, u64::MAX, EXCHANGE_TIMEOUT);
                    calls.spawn(async move { (asked, exchange.await) });
                }
            }
            // The timeout is the usual end of a round, because a peer that is down does not count.
            let _ = timeout(RETRY, async {
                while let Some(Ok((asked, (peer, result)))) = calls.join_next().await {
                    in_flight.remove(&peer);
                    if result != ExchangeResult::Failed {
                        compared.insert(peer, asked);
                        self.renew_from(&peers, &compared);
                    }
                }
                std::future::pending::<()>().await;
            })
            .await;
            self.renew_from(&peers, &compared);
        }
    }

    /// Renews the lease from a source that had all edits at the time `asked`.
    pub(super) fn renew(&self, asked: Duration) {
        if !self.has_left() {
            self.local.guard.lease().renew(asked);
        }
    }

    /// Renews the lease as far as the times at which the `peers` were `compared` permit.
    fn renew_from(&self, peers: &[NodeId], compared: &BTreeMap<NodeId, Duration>) {
        let lease = self.local.guard.lease();
        let mut times = compared.clone();
        times.insert(self.node, lease.now());
        let members: Vec<NodeId> = peers.iter().copied().chain([self.node]).collect();
        let mut asked = majority_time(&members, &times);
        // In a large cluster, a majority of the nodes can lack every voter that has committed an edit.
        let voters = self.view.routes().nodes(GroupId::META).to_vec();
        if !voters.is_empty() {
            asked = asked.min(majority_time(&voters, &times));
        }
        if let Some(asked) = asked {
            self.renew(asked);
        }
        if lease.remaining() > LEASE - AGE_MAX || self.has_left() {
            return;
        }
        let Some(transport) = self.transport.upgrade() else {
            return;
        };
        let mut linked: BTreeSet<NodeId> = self
            .peers()
            .into_iter()
            .filter(|peer| transport.is_up(*peer))
            .collect();
        // `None` is the least value, so the result is `None` if a linked node has never responded.
        let oldest = linked.iter().map(|peer| compared.get(peer).copied()).min();
        linked.insert(self.node);
        if let Some(asked) = oldest.unwrap_or(Some(lease.now()))
            && self
                .view
                .routes()
                .descriptors()
                .any(|range| is_majority(&linked, range))
        {
            lease.renew_in_minority(asked);
        }
    }

    /// Returns `true` if this node has left the cluster, and so gets no further edits.
    fn has_left(&self) -> bool {
        self.local.guard.policy().table().left.contains(&self.node.0)
    }
}

/// Returns the latest time that a majority of `nodes` has reached in `times`, or `None` if too few have a time.
fn majority_time(nodes: &[NodeId], times: &BTreeMap<NodeId, Duration>) -> Option<Duration> {
    let mut times: Vec<Duration> = nodes.iter().filter_map(|node| times.get(node).copied()).collect();
    times.sort_unstable_by(|a, b| b.cmp(a));
    times.get(nodes.len() / 2).copied()
}

/// Returns `true` if `nodes` may hold a majority of the voters of `range`. Half of its replicas can be enough, because
/// the descriptor also lists the learners.
fn is_majority(nodes: &BTreeSet<NodeId>, range: &RangeDescriptor) -> bool {
    let held = nodes.iter().filter(|node| range.replica_on(**node).is_some());
    2 * held.count() >= range.replicas.len()
}

#[test]
fn a_majority_of_the_nodes_need_not_be_one_of_the_meta_group() {
    let times = (4..=7).map(|id| (NodeId(id), Duration::from_secs(id))).collect();
    let nodes: Vec<NodeId> = (1..=7).map(NodeId).collect();
    assert_eq!(majority_time(&nodes, &times), Some(Duration::from_secs(4)));
    assert_eq!(majority_time(&nodes[..5], &times), None);
}
