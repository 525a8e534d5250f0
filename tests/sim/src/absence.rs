//! Simulates a long outage of one node, during which one of its groups moves to nodes that its replica does not know. Also
//! checks that no range stays frozen, and no removed replica remains, once the faults have ended.

use super::bugs::Bug;
use super::clock::MS;
use super::options::{Options, Recurrence};
use super::trouble::Phase;
use super::world::World;
use multiraft::{GroupId, MemberChange, Membership, NodeId, ReplicaId};
use std::collections::BTreeSet;

const UNSTUCK: &str = "once faults end, no range stays frozen and no removed replica remains";

/// The share of runs, in permille, in which one node has a long outage. Only runs with membership changes and
/// a meta group can have one.
const SHARE: u64 = 400;

/// The state of the long outage of one node, which happens at most once in a simulation run.
#[derive(Debug, Default)]
pub(super) enum Absence {
    #[default]
    Undecided,
    /// The absence begins as soon as a group can tolerate the loss of one of its nodes.
    Planned,
    Running {
        node: NodeId,
        group: GroupId,
        /// The nodes of the group when `node` went down.
        known: BTreeSet<NodeId>,
    },
    Finished,
    Omitted,
}

impl Absence {
    /// Returns `true` if a node is or was absent in this run.
    pub(super) fn has_begun(&self) -> bool {
        matches!(self, Absence::Running { .. } | Absence::Finished)
    }
}

impl Options {
    /// Switches on the faults that expose `bug`, if it leaves a range or a replica stuck.
    pub(super) fn provoke_stuck(&mut self, bug: Option<Bug>) {
        let every = |millis| {
            let gap = millis * MS;
            let length = millis * MS;
            Some(Recurrence { gap, length })
        };
        match bug {
            Some(Bug::FreezeWakesNobody) => {
                self.groups = self.groups.max(4);
                self.merges = every(60);
            }
            Some(Bug::RemovedReplicaAsksOnlyMembers) => {
                self.nodes = 5;
                self.founders = 3;
                self.changes = every(60);
            }
            Some(Bug::UnbornChildIsKept) => {
                self.nodes = 4;
                self.founders = 3;
                self.changes = every(60);
                self.splits = every(100);
            }
            Some(Bug::VotersLeaveBeforeSplit) => {
                self.nodes = 5;
                self.founders = 3;
                self.replaces_splitting_voters = true;
                self.changes = every(30);
                self.splits = every(150);
                self.crashes = None;
                self.partitions = None;
                self.pauses = None;
            }
            _ => {}
        }
    }
}

impl World {
    /// Takes the next step of the scenario in which a node has a long outage. Returns `false` if there is no
    /// step, so that the caller makes a random membership change instead.
    pub(super) fn advance_absence(&mut self) -> bool {
        match &self.members.absence {
            Absence::Undecided => {
                // Skip the outage in runs that roll disks back. A node that stays down would often prevent
                // the rollback, which would make the run invalid.
                let faults_of = self.options.faults_of;
                let is_possible = faults_of.is_none() && self.options.hazards.old_disks.is_none();
                let is_drawn = is_possible && self.rng.fork("absence").chance(SHARE);
                let is_wanted = is_drawn || faults_of == Some(Bug::RemovedReplicaAsksOnlyMembers);
                self.members.absence = if is_wanted && self.options.has_meta() {
                    Absence::Planned
                } else {
                    Absence::Omitted
                };
                false
            }
            Absence::Planned => self.begin_absence(),
            Absence::Running { node, group, known } => {
                let node = *node;
                let group = *group;
                let known = known.clone();
                self.move_away(node, group, &known);
                true
            }
            Absence::Finished | Absence::Omitted => false,
        }
    }

    /// Stops a voter or a learner of some group until the faults end, if there are other nodes for the group to move to.
    fn begin_absence(&mut self) -> bool {
        let group = self.plan.rng().pick(&self.members.groups());
        let homes = self.homes(group);
        let node = self.plan.rng().pick(&homes);
        let mut others: BTreeSet<NodeId> = self.remaining_nodes().into_iter().collect();
        others.remove(&node);
        if homes.len() > others.len() || !self.is_quorum(&others) || !self.node(node).is_up() {
            return false;
        }
        self.transcript.note(self.now, "absence", &[node.0, group.0], || {
            format!("{node} stays down while {group} leaves {homes:?}")
        });
        self.crash_one(node);
        self.node(node).hung_until = self.options.safety;
        let known = homes.into_iter().collect();
        self.members.absence = Absence::Running { node, group, known };
        true
    }

    /// Orders the next change that moves `group` off the `known` nodes. When it has left them all, its new nodes restart,
    /// so that they forget which replicas were removed.
    fn move_away(&mut self, absent: NodeId, group: GroupId, known: &BTreeSet<NodeId>) {
        let homes = self.homes(group);
        let has_moved = homes.iter().all(|home| !known.contains(home));
        if has_moved || !self.members.groups().contains(&group) {
            self.members.absence = Absence::Finished;
            self.totals.absences += 1;
            for home in homes {
                if self.node(home).is_up() {
                    self.crash_one(home);
                }
            }
            return;
        }
        let Some(leader) = self.leader(group) else { return };
        let mut fresh = self.remaining_nodes();
        fresh.retain(|node| !known.contains(node));
        let changes = next_changes(&self.members.latest(group).1, absent, &fresh);
        self.request_change(leader, group, changes);
    }

    /// Reports that the cluster has stopped making progress, under the invariant `name` with the reason `text`. If a range
    /// is frozen or a removed replica remains, that is reported first.
    pub(super) fn fail_liveness(&mut self, name: &'static str, text: String) {
        let text = match self.progress.restarting_snapshot() {
            Some(restarts) => format!("{text}; {restarts}"),
            None => text,
        };
        let frozen = self.checkers.frozen();
        let frozen = frozen.map(|(group, into)| format!("{group} is frozen for {into}"));
        // Check for removed replicas only in these last phases. Earlier, the node of a removed replica may
        // still be down or may just have come back.
        let is_due = matches!(self.phase, Phase::Agreement { .. } | Phase::Settling { .. });
        let removed = self.removed_replica().filter(|_| is_due);
        let removed = removed.map(|(group, node)| format!("{node} keeps a removed replica of {group}"));
        match frozen.or(removed) {
            Some(stuck) => self.checkers.fail(UNSTUCK, format!("{stuck}; {name}: {text}")),
            None => self.checkers.fail(name, text),
        }
    }

    /// Returns the group and the node of some replica that was removed, or whose range was merged away.
    pub(super) fn removed_replica(&self) -> Option<(GroupId, NodeId)> {
        let mut groups = self.members.groups().into_iter();
        let removed = groups.find_map(|group| Some((group, self.leftover(group)?.1)));
        removed.or_else(|| self.remnant())
    }
}

/// Returns the next changes that move a group to the `fresh` nodes. The replica on `absent` is removed first, so that the
/// new replicas do not see it leave.
fn next_changes(membership: &Membership, absent: NodeId, fresh: &[NodeId]) -> Vec<MemberChange> {
    let on = |node: &NodeId| -> Option<ReplicaId> {
        let mut replicas = membership.nodes.iter();
        replicas.find_map(|(replica, home)| (home == node).then_some(*replica))
    };
    if let Some(replica) = on(&absent) {
        return vec![MemberChange::Remove(replica)];
    }
    if fresh.iter().all(|node| on(node).is_none()) {
        let add = |node: &NodeId| MemberChange::Add(super::members::unnamed(*node), *node);
        return fresh.iter().map(add).collect();
    }
    let change = |(replica, home): (&ReplicaId, &NodeId)| {
        if fresh.contains(home) {
            (!membership.is_voter(*replica)).then_some(MemberChange::Promote(*replica))
        } else {
            Some(MemberChange::Remove(*replica))
        }
    };
    membership.nodes.iter().filter_map(change).collect()
}
