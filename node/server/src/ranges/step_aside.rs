//! Transfers leadership away from this node while it should not lead.
//!
//! That is the case while its disk is nearly full, is slow or stalls, its checkpoints fall behind, its
//! network is slow, its clock is wrong, or an operator drains or decommissions it. The node remains a
//! follower, and keeps leading the ranges that no other node can take over.
//!
//! A replica that has not applied its log lets the others campaign first. If the node is slow to apply its
//! log, it transfers only the ranges that lag. One hot range or a general overload has that effect on one
//! node after another, and the last of them would otherwise receive the leaderships of the whole cluster.

use crate::cluster::catch_up;
use crate::cluster::fitness::{Condition, Fitness};
use crate::cluster::heartbeats::Heartbeats;
use crate::ranges::apply_lag::{ApplyLag, Samples};
use crate::ranges::backlog::Backlog;
use crate::ranges::campaign_delays::CampaignDelays;
use crate::ranges::debounce::Debounce;
use crate::ranges::outlier::Outlier;
use crate::ranges::replicas::{STATUS_TIMEOUT, await_status};
use crate::ranges::slow_disk::SlowDisk;
use crate::ranges::statuses::statuses;
use dashmap::DashSet;
use flotilla_meta::fault::{self, Fault, described};
use flotilla_meta::{NodeList, NodeState};
use flotilla_range::view::View;
use flotilla_range::workers::turns::Turns;
use flotilla_telemetry::metrics::Metrics;
use futures_util::{StreamExt, stream};
use multiraft::host::GroupHandle;
use multiraft::internal::{Rafts, successors};
use multiraft::{GroupId, NodeId, ReplicaId, Space};
use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use store_redb::internal::Store;
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;
use transport_quic::internal::Transport;

/// The interval between two checks of this node's condition.
const INTERVAL: Duration = Duration::from_secs(1);
/// A node is considered for leadership only if its last heartbeat is more recent than this.
const FRESH: Duration = Duration::from_secs(5);
/// The time from the start to the first check. A short replay has ended by then, but no election timeout has.
const FIRST_CHECK: Duration = Duration::from_millis(100);
/// A check finds a stall if a read from the disk has been in flight for this long. A disk that is merely at
/// its limit stays below that, because the store's 128 concurrent reads take 1.3 s even at 100 IOPS.
const READ_WAIT_MAX: Duration = Duration::from_secs(2);
/// The number of checks that must find a stalled read, and the number for which an entry may stay unapplied.
/// With both, the transfers begin after three to four seconds. Requests time out after five by default.
const READ_CHECKS: u32 = 2;
const APPLY_CHECKS: u32 = 3;
/// The number of checks without a stall after which the node leads again. A disk that stalls tends to do so
/// repeatedly.
const RECOVERY_CHECKS: u32 = 10;
/// The maximum number of leadership transfers in flight.
const AT_ONCE: usize = 64;

/// The task that checks whether this node should lead, and transfers its leaderships if not.
pub(crate) struct StepAside {
    pub(crate) node: NodeId,
    pub(crate) view: View,
    pub(crate) rafts: Rafts,
    pub(crate) store: Weak<Store>,
    pub(crate) transport: Weak<Transport>,
    pub(crate) fitness: Arc<Fitness>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) turns: Arc<Turns>,
    pub(crate) node_list: watch::Receiver<NodeList>,
    pub(crate) heartbeats: watch::Receiver<Heartbeats>,
    pub(crate) delays: CampaignDelays,
}

/// The scope of a round of leadership transfers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Handover {
    /// Only the ranges that lag move, and only to replicas that have applied their logs.
    LaggingRanges,
    /// All ranges move, but only to replicas that have applied their logs.
    Cautious,
    /// All ranges move, if need be to a replica that lags or to a node with a mild fault.
    Urgent,
}

impl Handover {
    /// Returns the scope for a node that should not lead. It is in `state`, and has the bits `faults`.
    fn of(state: Option<NodeState>, faults: u8) -> Handover {
        if state != Some(NodeState::Joined) || faults & !fault::MILD != 0 {
            Handover::Urgent
        } else if faults == Fault::SlowApply as u8 {
            Handover::LaggingRanges
        } else {
            Handover::Cautious
        }
    }
}

/// The state that the checks keep from one interval to the next.
#[derive(Default)]
struct Detectors {
    backlog: Backlog,
    disk: SlowDisk,
    network: Outlier,
    stalled_reads: Debounce<READ_CHECKS, RECOVERY_CHECKS>,
    lag: ApplyLag,
    slow_apply: Debounce<1, RECOVERY_CHECKS>,
}

impl StepAside {
    /// Checks this node's condition once per interval, until the future is dropped.
    pub(crate) async fn run(mut self) {
        let mut interval = tokio::time::interval_at((Instant::now() + FIRST_CHECK).into(), INTERVAL);
        interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut detectors = Detectors::default();
        let mut before = None;
        // The first check cannot know for how long an entry has been unapplied, so any such entry counts.
        let mut lag_checks = 0;
        loop {
            interval.tick().await;
            let local: Vec<GroupId> = self.view.led().into_keys().collect();
            self.check_backlog(&mut detectors.backlog);
            self.check_disk(&mut detectors.disk);
            self.check_network(&mut detectors.network);
            self.check_reads(&mut detectors);
            self.check_applying(&mut detectors, &local).await;
            let why = self.reason();
            if why != before {
                self.log_status(why.as_deref());
            }
            let lagging: Vec<GroupId> = detectors.lag.lagging(lag_checks).collect();
            let handover = why
                .is_some()
                .then(|| Handover::of(self.state_of(self.node), self.fitness.condition().faults));
            self.delays.update(match handover {
                None | Some(Handover::LaggingRanges) => &lagging,
                Some(Handover::Cautious | Handover::Urgent) => &local,
            });
            if let Some(handover) = handover {
                self.hand_over(handover, &lagging).await;
            }
            before = why;
            lag_checks = 1;
        }
    }

    /// Checks for stalled reads, which leave no entry unapplied if the clients only read.
    fn check_reads(&self, detectors: &mut Detectors) {
        let wait = self.store.upgrade().and_then(|store| store.read_wait());
        let is_stalled = wait.is_some_and(|wait| wait >= READ_WAIT_MAX);
        self.fitness
            .set(Fault::StalledReads, detectors.stalled_reads.check(is_stalled));
    }

    async fn check_applying(&self, detectors: &mut Detectors, local: &[GroupId]) {
        let (sampled, is_worker_stalled) = statuses(&self.rafts, detectors.lag.due(local)).await;
        if is_worker_stalled {
            // The samples are incomplete. A stalled worker sends no heartbeats, so it loses its groups
            // anyway.
            return;
        }
        // A learner is expected to lag after its snapshot, and cannot lead.
        let samples: Samples = sampled
            .into_iter()
            .filter(|(_, status)| status.membership.is_voter(status.id))
            .map(|(group, status)| (group, (status.applied, status.commit)))
            .collect();
        detectors.lag.update(&samples);
        let is_slow = detectors.lag.lagging(APPLY_CHECKS).next().is_some();
        self.fitness
            .set(Fault::SlowApply, detectors.slow_apply.check(is_slow));
    }

    fn check_backlog(&self, backlog: &mut Backlog) {
        let Some(store) = self.store.upgrade() else { return };
        let stats = store.stats();
        self.fitness.set(Fault::FullDisk, stats.space != Space::Ample);
        let is_behind = backlog.check(stats.checkpoints, self.turns.refused_as_full());
        let has_changed = self.fitness.set(Fault::Backlog, is_behind);
        if has_changed && is_behind {
            // Only a checkpoint clears the backlog fault, and none may become due while writes are rejected.
            store.want_checkpoint();
        }
    }

    fn check_disk(&self, disk: &mut SlowDisk) {
        let writes = &self.metrics.storage.commit_duration;
        let took = disk.measure(writes.get_sample_sum(), writes.get_sample_count());
        self.fitness.set_log_write(took);
        let is_other = yields(self.node, self.peer_conditions());
        let others = self
            .peer_conditions()
            .map(|(_, other)| Duration::from_micros(other.log_write_us.into()));
        let is_slow = disk.check(others.collect());
        self.fitness.set(Fault::SlowDisk, is_slow && !is_other);
    }

    fn check_network(&self, network: &mut Outlier) {
        let Some(transport) = self.transport.upgrade() else {
            return;
        };
        let own = majority_round_trip(transport.links().iter().map(|link| link.rtt).collect());
        self.fitness.set_round_trip(own);
        let heartbeats = self.heartbeats.borrow();
        let fresh = heartbeats.values().filter(|heard| heard.asked.elapsed() < FRESH);
        let others = fresh.map(|heard| heard.majority_round_trip).collect();
        self.fitness.set(Fault::SlowNetwork, network.check(own, others));
    }

    /// Returns the condition of each node with a recent heartbeat.
    fn peer_conditions(&self) -> impl Iterator<Item = (NodeId, Condition)> {
        let heartbeats = self.heartbeats.borrow();
        let fresh = heartbeats
            .iter()
            .filter(|(_, heard)| heard.asked.elapsed() < FRESH);
        let heard: Vec<_> = fresh.map(|(node, heard)| (*node, heard.condition)).collect();
        heard.into_iter()
    }

    /// Returns the reason why this node should lead no range, if there is one.
    fn reason(&self) -> Option<String> {
        match self.state_of(self.node) {
            Some(NodeState::Draining) => Some("it is being drained".to_owned()),
            Some(NodeState::Leaving | NodeState::Left) => Some("it is leaving the cluster".to_owned()),
            _ => Some(described(self.fitness.condition().faults)).filter(|why| !why.is_empty()),
        }
    }

    fn state_of(&self, node: NodeId) -> Option<NodeState> {
        self.node_list.borrow().state_of(node)
    }

    fn log_status(&self, why: Option<&str>) {
        let node = self.node.0;
        match why {
            // A check can coincide with a shutdown, which is logged elsewhere and is no fault.
            Some(_) if self.fitness.is_stopping() => {}
            Some(why) => tracing::warn!(
                node,
                why,
                "this node is transferring its leaderships to other nodes"
            ),
            None => tracing::info!(node, "this node can lead ranges again"),
        }
    }

    /// Returns the joined nodes that have a recent heartbeat and report no fault beyond the bits `tolerated`.
    fn others(&self, tolerated: u8) -> BTreeSet<NodeId> {
        let fit = self
            .peer_conditions()
            .filter(|(_, condition)| condition.faults & !tolerated == 0);
        fit.map(|(node, _)| node)
            .filter(|node| self.state_of(*node) == Some(NodeState::Joined))
            .collect()
    }

    /// Tries to transfer the groups that this node leads to other nodes. If a transfer fails, this node keeps
    /// leading and retries at the next check. `lagging` is sorted.
    async fn hand_over(&self, handover: Handover, lagging: &[GroupId]) {
        let is_urgent = handover == Handover::Urgent;
        let fit = self.others(0);
        let usable = self.others(if is_urgent { fault::MILD } else { 0 });
        let mut groups = self.view.led_here_with(&usable);
        if handover == Handover::LaggingRanges {
            groups.retain(|group| lagging.binary_search(group).is_ok());
        }
        let others = &Successors {
            reserves: &usable - &fit,
            fit,
            is_urgent,
            behind: DashSet::new(),
            transport: self.transport.clone(),
        };
        let transfer = |group| async move {
            let raft = self.rafts.of(group);
            if let Some(successor) = others.choose(&raft).await {
                let _ = raft.transfer_leadership(successor).await;
            }
        };
        stream::iter(groups).for_each_concurrent(AT_ONCE, transfer).await;
    }
}

/// The nodes that can take over groups during one round of leadership transfers.
struct Successors {
    /// The nodes without faults.
    fit: BTreeSet<NodeId>,
    /// The nodes with mild faults, which come second.
    reserves: BTreeSet<NodeId>,
    /// Whether a group moves even if no other replica has applied its log.
    is_urgent: bool,
    /// The nodes that have not confirmed that a replica is current. They are not asked again in this round,
    /// because each question to such a node takes at least 300 ms.
    behind: DashSet<NodeId>,
    transport: Weak<Transport>,
}

impl Successors {
    /// Chooses the next leader of a group. It prefers a replica that has applied the committed entries,
    /// because any other would serve no request until it has. If none confirms that, an urgent transfer still
    /// goes to a fit node, because this node may be unable to serve the group itself.
    async fn choose(&self, raft: &GroupHandle) -> Option<ReplicaId> {
        let status = await_status(Some(raft.metrics()), Instant::now() + STATUS_TIMEOUT).await?;
        let group = raft.group();
        let index = status.commit;
        let mut candidates = successors(group, &status, &self.fit);
        let fallback = candidates.first().copied().filter(|_| self.is_urgent);
        candidates.extend(successors(group, &status, &self.reserves));
        if candidates.len() > 1 || fallback.is_none() {
            let request = catch_up::Request { group, index };
            let transport = self.transport.upgrade()?;
            for &(replica, node) in &candidates {
                if !self.behind.contains(&node) && request.ask(&transport, node).await {
                    return Some(replica);
                }
                self.behind.insert(node);
            }
        }
        fallback.map(|(replica, _)| replica)
    }
}

/// Returns the time in which a node with these round trips gets responses from a majority of the linked
/// nodes, itself included. That time delays each of its writes, whereas a single slow link delays none. A
/// link that is down has a round trip of zero, and the result is zero if all are down.
fn majority_round_trip(mut round_trips: Vec<Duration>) -> Duration {
    round_trips.retain(|round_trip| !round_trip.is_zero());
    round_trips.sort_unstable();
    let slowest_needed = round_trips.len().saturating_sub(1) / 2;
    round_trips.get(slowest_needed).copied().unwrap_or_default()
}

/// Returns `true` if another node, whose ID is lower than `node`, already reports a slow disk.
///
/// Only one node at a time gives up its leaderships for a slow disk, because some nodes must lead. The IDs
/// break the tie. Otherwise two nodes could give up and resume leading together forever.
fn yields(node: NodeId, mut heard: impl Iterator<Item = (NodeId, Condition)>) -> bool {
    heard.any(|(other, condition)| other < node && condition.has(Fault::SlowDisk))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_is_only_slow_to_apply_keeps_the_ranges_that_do_not_lag() {
        let slow = Fault::SlowApply as u8;
        let joined = |faults| Handover::of(Some(NodeState::Joined), faults);
        assert_eq!(joined(slow), Handover::LaggingRanges);
        assert_eq!(joined(slow | Fault::SlowNetwork as u8), Handover::Cautious);
        assert_eq!(joined(slow | Fault::StalledReads as u8), Handover::Urgent);
        assert_eq!(Handover::of(Some(NodeState::Draining), slow), Handover::Urgent);
    }

    #[test]
    fn the_round_trip_to_a_majority_ignores_a_distant_minority_and_links_that_are_down() {
        let of = |links: &[u64]| {
            let round_trips = links.iter().copied().map(Duration::from_millis);
            majority_round_trip(round_trips.collect()).as_millis()
        };
        assert_eq!(of(&[160, 1]), 1);
        assert_eq!(of(&[160, 170]), 160);
        assert_eq!(of(&[160, 1, 170, 180]), 160);
        assert_eq!(of(&[0, 160]), 160);
        assert_eq!(of(&[]), 0);
    }

    #[test]
    fn of_two_slow_disks_always_the_same_one_steps_aside() {
        let slow = Condition {
            faults: Fault::SlowDisk as u8,
            log_write_us: 400_000,
        };
        let yields = |node, other| yields(NodeId(node), [(NodeId(other), slow)].into_iter());
        assert_eq!([yields(1, 2), yields(2, 1)], [false, true]);
    }
}
