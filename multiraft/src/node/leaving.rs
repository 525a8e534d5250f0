//! Transfers the leadership of all groups before a node shuts down, so that they need no election.

use super::calls::{Request, pack};
use super::deadlines::now;
use super::routing::Pauses;
use super::shared::Shared;
use crate::host::departure::{Departure, TargetNodes};
use crate::types::{GroupId, NodeId};
use parking_lot::Mutex;
use raft_core::RoleKind;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// For each peer, whether its last completed probe has got a response.
type Probes = Arc<Mutex<BTreeMap<NodeId, bool>>>;

impl Shared {
    /// Transfers the groups that this node leads to voters on the nodes that respond.
    pub(super) async fn leave(&self) {
        self.fitness.lock().is_stopping = true;
        let timeouts = &self.options.raft;
        let peers = Vec::from_iter(self.roster.peers().into_keys());
        let probes = Probes::default();
        let began = now();
        let mut next_probe = began;
        let mut departure = Departure::new(self.rafts.clone(), timeouts.election_timeout_max);
        // This includes the groups that other stopping nodes transfer to this one meanwhile.
        let mut ever_led = BTreeSet::new();
        loop {
            // The heartbeats need seconds to notice a peer that has shut down, so the node probes more often.
            if now() >= next_probe {
                next_probe = now() + timeouts.heartbeat_interval;
                self.probe(&peers, &probes);
            }
            let mut responses = probes.lock().clone();
            let may_grow = responses.len() < peers.len() && now() - began < timeouts.election_timeout_min;
            responses.retain(|_, has_responded| *has_responded);
            let live = BTreeSet::from_iter(responses.into_keys());
            let nodes = TargetNodes {
                fit: live.clone(),
                live,
                may_grow,
            };
            let led = self.tracker.led();
            ever_led.extend(led.keys().copied());
            if !departure.pass(led, &nodes) {
                break;
            }
            self.background.after(Departure::INTERVAL).await;
        }
        let has_moved = |group: &GroupId| self.tracker.term_as_leader(*group).is_none();
        let moved: Vec<GroupId> = ever_led.into_iter().filter(has_moved).collect();
        if !moved.is_empty() {
            self.within(timeouts.election_timeout_max, self.follows(moved))
                .await;
            // Calls that were on their way to the old leader still get a refusal, after which they are retried.
            self.background.after(timeouts.heartbeat_interval).await;
        }
    }

    fn probe(&self, peers: &[NodeId], probes: &Probes) {
        for &node in peers {
            let probes = Arc::clone(probes);
            let record = move |reply: Result<_, _>| _ = probes.lock().insert(node, reply.is_ok());
            self.network
                .call(node, pack(&Request::LastRecord, &[]), Box::new(record));
        }
    }

    /// Waits until the local replicas of `groups` follow other leaders, and have answered the writes that they had
    /// accepted.
    async fn follows(&self, groups: Vec<GroupId>) {
        let mut accepted = Vec::new();
        let mut pauses = Pauses::new();
        loop {
            let statuses = self.rafts.statuses(&groups).await;
            if accepted.is_empty() {
                // These replicas have stopped leading, so their first statuses include all writes.
                accepted.extend(
                    statuses
                        .iter()
                        .map(|status| status.as_ref().map(|status| status.last.index)),
                );
            }
            let are_done = statuses.iter().zip(&accepted).all(|(status, accepted)| {
                status.as_ref().is_none_or(|status| {
                    status.role == RoleKind::Follower
                        && status.leader.is_some()
                        && Some(status.applied) >= *accepted
                })
            });
            if are_done || pauses.wait(self).await.is_err() {
                return;
            }
        }
    }
}
