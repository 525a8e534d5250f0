//! Checks leases against the true clock, and checks that node leases keep no hung leader in office and that slow
//! disks wake no group.
//!
//! A stale read needs an election and a write within the last moments of a lease, so it would reveal few wrong leases.
//! The check here fails as soon as a lease would outlast the grants of a majority.

use super::bugs::Bug;
use super::clock::{MS, Nanos, SECOND};
use super::hazards::Hazards;
use super::options::{Options, Recurrence};
use super::schedule::WorldEvent;
use super::trouble::at;
use super::world::World;
use flotilla_history::rng::Rng;
use multiraft::{GroupId, NodeId, ReplicaId};
use raft_core::Message;
use std::collections::BTreeSet;
use std::time::Duration;

const GRANTED: &str = "a majority has granted a lease until it ends";
const REPLACED: &str = "a hung leader is replaced";
const STAYS_AT_REST: &str = "slow disks wake no group";

/// The leases are checked after one in this many turns.
const TURNS_PER_CHECK: u64 = 8;
/// A run with a sparse load lasts this many times as long.
const SPARSE_FACTOR: u64 = 8;
/// The time at which a worker or a disk hangs. The groups are at rest by then.
pub(super) const STALL_AT: Nanos = 3 * SECOND;
/// The number of election timeouts within which a hung leader must be replaced. A disk counts as hung after five.
const STALL_TIMEOUTS: u64 = 10;
/// The number of election timeouts for which `Stall::DiskAndMessages` loses messages, before `STALL_TIMEOUTS` begin.
const MUTED_TIMEOUTS: u64 = 8;

/// The part of the cluster that stops working.
#[derive(Clone, Copy, Debug)]
pub(super) enum Stall {
    /// The worker of a leader hangs until the faults end.
    Worker,
    /// The disk of a leader hangs until the faults end.
    Disk,
    /// The disk of a leader hangs, and the messages of its groups are lost until it has stepped down.
    DiskAndMessages,
    /// All disks pause for longer than two heartbeat intervals, but not for the longest election timeout.
    AllDisks,
    /// The machine of a leader is paused until the leader has been replaced, and its clock shows no gap.
    Machine,
}

/// The effects of a [`Stall`] on the network and on the check of leases.
#[derive(Clone, Copy, Debug)]
pub(super) struct StalledNode {
    node: NodeId,
    /// The time until which the messages of groups to and from the node are lost. Node heartbeats and lease
    /// grants still arrive.
    muted_until: Nanos,
    /// The time by which every lease ends that the node had before a pause of its clock, or 0 without a pause.
    old_leases_end: Nanos,
}

impl Options {
    /// Decides which nodes have node leases.
    pub(super) fn draw_node_leases(&mut self, seed: u64) {
        let mut rng = Rng::new(seed).fork("node leases");
        self.granting_nodes = rng.pick(&[0, self.nodes - 1, u64::MAX, u64::MAX, u64::MAX, u64::MAX]);
    }

    /// Gives some runs the library's default, with which a quiescent group wakes up for each write.
    pub(super) fn draw_commit_delay(&mut self, seed: u64) {
        let is_prompt = Rng::new(seed).fork("commit delay").chance(150);
        self.raft.commit_delay = is_prompt.then_some(Duration::from_millis(2));
    }

    /// Spreads the requests and the faults of some runs over a longer time. Groups otherwise hardly ever come to
    /// rest before the faults end.
    pub(super) fn draw_sparse_load(&mut self, seed: u64) {
        let mut rng = Rng::new(seed).fork("sparse load");
        if !self.raft.leases || self.granting_nodes == 0 || self.transactions.is_some() || !rng.chance(600) {
            return;
        }
        self.restless = 0;
        self.load.reads = self.load.reads.min(400);
        self.load.lease = rng.pick(&[900, 1000]);
        self.load.here = rng.pick(&[0, 0, 100]);
        self.load.clients = 2 * self.groups + 2;
        self.load.think = self.election_max() / 2;
        self.safety *= SPARSE_FACTOR;
        let faults = [&mut self.crashes, &mut self.partitions, &mut self.pauses];
        let orders = [
            &mut self.transfers,
            &mut self.changes,
            &mut self.splits,
            &mut self.merges,
        ];
        let Hazards {
            full_lanes,
            hangs,
            orders: controls,
            steps,
            old_disks,
            ..
        } = &mut self.hazards;
        let hazards = [full_lanes, hangs, controls, steps, old_disks];
        for recurrence in faults.into_iter().chain(orders).chain(hazards).flatten() {
            recurrence.gap *= SPARSE_FACTOR;
        }
    }

    /// Reduces a run to groups that stay at rest, and to the faults that expose `bug`.
    pub(super) fn provoke_node_leases(&mut self, bug: Bug) {
        let election = self.election_max() / 2;
        let every = |gap, length| Some(Recurrence { gap, length });
        self.heal();
        self.hazards = Hazards::default();
        self.placement = None;
        self.blackouts = 0;
        self.swizzles = 0;
        self.nodes = 3;
        self.founders = 3;
        self.granting_nodes = 3;
        self.restless = 0;
        self.workers = 2;
        self.groups = 2;
        self.raft.leases = true;
        self.load.lease = 1000;
        self.load.here = 0;
        self.load.bounded = 0;
        self.load.clients = 4;
        self.load.reads = 300;
        self.load.think = 100 * MS;
        self.load.timeout = 200 * MS;
        self.safety = STALL_AT + (STALL_TIMEOUTS + 1) * self.election_max();
        match bug {
            Bug::NodeGrantsRightAfterStart => {
                self.crashes = every(3 * election, MS);
                self.partitions = every(election, 10 * election);
            }
            Bug::ExpiredNodeGrantRevives => {
                self.partitions = every(3 * election, election);
                self.one_way = 1000;
                self.load.reads = 950;
            }
            Bug::NodeGrantsKeptInTransfer => self.transfers = every(4 * election, 0),
            Bug::NodeGrantIgnoresDrift => self.clock.drift_ppm = 100_000,
            Bug::NodeIgnoresHungWorker => {
                self.stall = Some(Stall::Worker);
                self.load.reads = 900;
            }
            Bug::LateWriteWakesLeader => {
                self.stall = Some(Stall::AllDisks);
                self.load.reads = 0;
                // With several workers, a node could acknowledge the delayed appends out of order.
                self.workers = 1;
            }
            Bug::RestingFollowerKeepsBacklog => {}
            Bug::NodeGrantIdIgnored => {
                self.stall = Some(Stall::Machine);
                self.load.reads = 0; // A read under the lease from before the pause may be stale.
            }
            Bug::HungReplicaWakesNobody => {
                self.stall = Some(Stall::DiskAndMessages);
                self.safety += MUTED_TIMEOUTS * self.election_max();
                // A follower that awaits a commit notices the failure by its own timer, so writes must be rare.
                self.load.think = 2 * self.election_max();
            }
            _ => self.stall = Some(Stall::Disk),
        }
    }
}

impl World {
    pub(super) fn plan_stall(&mut self) {
        if let Some(stall) = self.options.stall {
            self.schedule.push(STALL_AT, WorldEvent::Stall(stall));
        }
    }

    /// Makes a part of the node of a group's leader hang, or pauses all disks.
    pub(super) fn stall(&mut self, stall: Stall) {
        let group = self.rng.pick(&self.members.groups());
        let Some(node) = self.leader(group) else { return };
        let until = self.options.safety;
        let worker = self.node(node).home(group);
        let process = self.node(node);
        match stall {
            Stall::Worker => process.seats[worker].hung_until = until,
            Stall::Disk | Stall::DiskAndMessages => process.hung_until = until,
            Stall::AllDisks => return self.pause_disks(),
            Stall::Machine => return self.pause_machine(node),
        }
        self.transcript.note(self.now, "stall", &[node.0, group.0], || {
            format!("{node} {group}: {stall:?} hangs")
        });
        let mut due = self.now + STALL_TIMEOUTS * self.options.election_max();
        if matches!(stall, Stall::DiskAndMessages) {
            let muted = MUTED_TIMEOUTS * self.options.election_max();
            self.stalled = Some(StalledNode {
                node,
                muted_until: self.now + muted,
                old_leases_end: 0,
            });
            due += muted;
        }
        self.schedule.push(due, WorldEvent::Replaced { node, group });
    }

    /// Pauses the process and the clock of `node`. Its groups stay muted for a while afterwards, as if its replicas had
    /// been removed, so that only the lease grants can show its leaders that they were deposed.
    fn pause_machine(&mut self, node: NodeId) {
        let now = self.now;
        let timeout = self.options.election_max();
        let resumed = now + 4 * timeout;
        let drift = self.options.raft.clock_drift_percent;
        let lease = self.options.raft.election_timeout_min * (100 - drift) / (100 + drift);
        let process = self.node(node);
        let paused_at = process.clock.read(now);
        process.clock.halt(now, resumed);
        process.paused_until = resumed;
        let old_leases_end = process.clock.when(paused_at + lease);
        self.stalled = Some(StalledNode {
            node,
            muted_until: resumed + 2 * timeout,
            old_leases_end,
        });
        self.totals.halts += 1;
        self.transcript.note(now, "pause machine", &[node.0], || {
            format!("{node} pauses, and its clock stands still")
        });
    }

    /// Returns `true` if a stall drops the messages of groups between these nodes.
    pub(super) fn is_muted(&self, from: NodeId, to: NodeId) -> bool {
        self.stalled
            .is_some_and(|stalled| [from, to].contains(&stalled.node) && self.now < stalled.muted_until)
    }

    /// Pauses all disks, unless a group is awake or lacks its lease, because it then has another reason for heartbeats.
    fn pause_disks(&mut self) {
        let timeout = self.options.election_max();
        let has_lease = |group: GroupId| {
            let Some(node) = self.leader(group) else {
                return false;
            };
            let process = &self.nodes[at(node)];
            let lease = process.seats[process.home(group)].worker.lease(group);
            lease.is_some_and(|lease| process.clock.when(lease.end()) > self.now)
        };
        if self.now - self.last_round < timeout || !self.members.groups().into_iter().all(has_lease) {
            return;
        }
        let since = self.now;
        for process in &mut self.nodes {
            process.hung_until = since + timeout * 5 / 8;
        }
        self.transcript
            .note(since, "pause disks", &[], || "all disks pause".to_owned());
        self.schedule
            .push(since + 2 * timeout, WorldEvent::StayedAtRest { since });
    }

    /// Records the time if `message` belongs to a round of heartbeats.
    pub(super) fn note_round(&mut self, message: &Message) {
        if matches!(message, Message::Heartbeat { .. }) && !message.is_commit_report() {
            self.last_round = self.now;
        }
    }

    pub(super) fn check_stayed_at_rest(&mut self, since: Nanos) {
        if self.last_round >= since {
            let text = format!(
                "a leader sent heartbeats {} ns after the disks paused",
                self.last_round - since
            );
            self.checkers.fail(STAYS_AT_REST, text);
        }
    }

    pub(super) fn check_replaced(&mut self, node: NodeId, group: GroupId) {
        if self.leader(group).is_none_or(|leader| leader == node) {
            self.checkers
                .fail(REPLACED, format!("{group} has no leader other than {node}"));
        }
    }

    /// Checks the published leases of all nodes. Other seeded bugs must be found by their own checkers.
    pub(super) fn check_leases(&mut self) {
        let is_sampled = self.bug.is_none() && self.totals.turns.is_multiple_of(TURNS_PER_CHECK);
        let is_due = is_sampled || self.options.faults_of.is_some_and(Bug::needs_node_leases);
        if !is_due || self.options.pauses_machines || self.nodes.iter().any(|node| self.is_strange(node.id)) {
            return;
        }
        for group in self.members.groups() {
            for node in (1..=self.options.nodes).map(NodeId) {
                if let Some(end) = self.ungranted_lease(node, group) {
                    let text = format!("{node} has a lease of {group} for another {} ns", end - self.now);
                    return self.checkers.fail(GRANTED, text);
                }
            }
        }
    }

    /// Returns the true time at which the lease of `node` ends, if a majority could vote before that. A lease
    /// from before a pause of the node's clock is exempt, but its extension is not.
    fn ungranted_lease(&self, node: NodeId, group: GroupId) -> Option<Nanos> {
        let worker = |node: NodeId| {
            let process = &self.nodes[at(node)];
            Some((&process.seats.get(process.home(group))?.worker, &process.clock))
        };
        let (leader, clock) = worker(node)?;
        let end = Some(clock.when(leader.lease(group)?.end())).filter(|end| *end > self.now)?;
        if self
            .stalled
            .is_some_and(|stalled| stalled.node == node && end <= stalled.old_leases_end)
        {
            return None;
        }
        let status = leader.status(group)?;
        // A replica that is not running does not vote.
        let free_at = |id: &ReplicaId| {
            let (voter, clock) = worker(status.membership.nodes[id]).filter(|_| *id != status.id)?;
            voter.status(group).filter(|status| status.id == *id)?;
            Some(clock.when(voter.lease_grant_end(group)?))
        };
        let has_majority = |voters: &BTreeSet<ReplicaId>| {
            let granting = voters
                .iter()
                .filter(|id| free_at(id).is_none_or(|free| free >= end));
            voters.is_empty() || 2 * granting.count() > voters.len()
        };
        (!has_majority(&status.membership.voters) || !has_majority(&status.membership.outgoing))
            .then_some(end)
    }
}
