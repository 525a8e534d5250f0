//! Explains the placement of a range or the state of a node, for `flotilla range explain` and
//! `flotilla node explain`.
//!
//! This module makes no decisions of its own. It calls the planner's functions and describes their results.

use crate::cluster_state::{ClusterState, Health, Node, is_up};
use crate::health::{RangeHealth, ReplicaState, Service, Verdict};
use crate::plan::reasons::{because, near, obstacle};
use crate::plan::{Plan, follow, plan};
use crate::planning::{Planning, state_of};
use crate::redundancy::verdict;
use crate::words;
use flotilla_meta::{NodeState, OperationKind, Planned};
use multiraft::NodeId;
use multiraft_planner::PlanningState;
use multiraft_planner::balance::MOVES_OF_A_GROUP_MAX;
use multiraft_planner::repair::need;
use multiraft_planner::score::is_worth_it;
use serde::Serialize;
use std::collections::BTreeMap;

/// The explanation of a range's placement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct RangeStory {
    /// The range's ID.
    pub range: u64,
    /// The number of replicas that the range should have.
    pub wanted: usize,
    /// The number of replicas that are available and have caught up.
    pub live: usize,
    /// The node that leads the range, if there is one.
    pub leader: Option<u64>,
    /// The nodes that have a replica, each with an assessment of that placement.
    pub homes: Vec<Reason>,
    /// All nodes without a replica of the range that have not left the cluster, each with the reason why it
    /// has none.
    pub others: Vec<Reason>,
    /// The next thing that will happen to the range.
    pub next: Next,
}

/// The explanation of a node's state and load.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct NodeStory {
    /// The node's ID.
    pub node: u64,
    /// A sentence that says what will happen to the node and its replicas.
    pub outlook: String,
    /// The number of replicas on the node.
    pub replicas: usize,
    /// The average number of replicas on the nodes that should hold replicas.
    pub replicas_average: usize,
    /// The number of ranges that the node leads.
    pub leaders: usize,
    /// The average number of ranges led by the nodes that should hold replicas.
    pub leaders_average: usize,
    /// The ranges that still have a replica on the node, if it is leaving. Empty for other nodes.
    pub kept_by: Vec<Kept>,
}

/// The reason why one node has, or does not have, a replica of a range.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Reason {
    /// The node's ID.
    pub node: u64,
    /// The reason, as text for the operator.
    pub why: String,
}

/// A range that still has a replica on a leaving node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Kept {
    /// The range's ID.
    pub range: u64,
    /// The next thing that will happen to the range.
    pub next: Next,
}

/// The next thing that will happen to a range.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Next {
    /// The range's placement status.
    pub state: PlanStatus,
    /// The explanation of the status, as text for the operator.
    pub why: String,
}

/// The placement status of a range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum PlanStatus {
    /// The range needs no operation.
    Settled,
    /// An operation is in flight.
    Running,
    /// An operation is planned, and starts within a second.
    Planned,
    /// The range is waiting, for example for other operations to finish or for a replica to catch up.
    Waiting,
    /// The range needs an operation that cannot start.
    Blocked,
}

/// Explains the placement of a range. Returns `None` if there is no range with this ID.
pub fn explain_range(cluster_state: &ClusterState, range: u64) -> Option<RangeStory> {
    let view = View::of(cluster_state);
    let at = view.state.find(range)?;
    let known = &cluster_state.ranges[&range];
    let nodes = cluster_state.nodes.iter();
    let others = nodes.filter(|(id, node)| !known.homes.contains(id) && node.state != NodeState::Left);
    let homes = known.homes.iter();
    let reason = |node: u64, placement: String| {
        let why = match follow::explain(&view.planning(), at, node) {
            Some(clients) => format!("{placement}; {clients}"),
            None => placement,
        };
        Reason { node, why }
    };
    Some(RangeStory {
        range,
        wanted: view.state.wanted(at),
        live: view.verdict.range(range).map_or(0, |health| health.available),
        leader: view.leader(range),
        homes: homes.map(|id| reason(*id, view.why_here(at, *id))).collect(),
        others: others
            .map(|(id, node)| reason(*id, view.why_not(at, *id, node)))
            .collect(),
        next: view.next(at),
    })
}

/// Explains the state and load of a node. Returns `None` if there is no node with this ID.
pub fn explain_node(cluster_state: &ClusterState, id: u64) -> Option<NodeStory> {
    let node = cluster_state.nodes.get(&id)?;
    let ranges = || cluster_state.ranges.values();
    let staying = cluster_state
        .nodes
        .values()
        .filter(|node| node.state.serves())
        .count()
        .max(1);
    let replicas = ranges().filter(|range| range.homes.contains(&id)).count();
    let leaders = ranges().filter(|range| range.leader == Some(id)).count();
    let all_replicas: usize = ranges().map(|range| range.homes.len()).sum();
    let all_leaders = ranges().filter(|range| range.leader.is_some()).count();
    Some(NodeStory {
        node: id,
        outlook: outlook(cluster_state, node, replicas),
        replicas,
        replicas_average: all_replicas / staying,
        leaders,
        leaders_average: all_leaders / staying,
        kept_by: match node.state {
            NodeState::Leaving => kept_by(cluster_state, id),
            _ => Vec::new(),
        },
    })
}

/// A cluster state together with the plan and the health verdict that are derived from it.
struct View<'a> {
    cluster_state: &'a ClusterState,
    state: PlanningState,
    plan: Plan,
    verdict: Verdict,
    /// The index into `plan.steps` for each range that has a step.
    steps: BTreeMap<u64, usize>,
    /// The index into `plan.blocked` for each blocked range.
    blocked: BTreeMap<u64, usize>,
}

impl<'a> View<'a> {
    fn of(cluster_state: &'a ClusterState) -> View<'a> {
        let plan = plan(cluster_state);
        let steps = plan.steps.iter().zip(0..).map(|(step, at)| (step.group.0, at));
        let blocked = plan
            .blocked
            .iter()
            .zip(0..)
            .map(|(blocked, at)| (blocked.range, at));
        View {
            cluster_state,
            state: state_of(cluster_state),
            steps: steps.collect(),
            blocked: blocked.collect(),
            plan,
            verdict: verdict(cluster_state),
        }
    }

    fn planning(&self) -> Planning<'_> {
        Planning {
            state: &self.state,
            cluster: self.cluster_state,
        }
    }

    /// Returns the leader that the health report names or, without one, the last one reported to the
    /// meta group.
    fn leader(&self, range: u64) -> Option<u64> {
        match self.cluster_state.facts {
            Some(_) => self.verdict.leader(range),
            None => self.cluster_state.ranges[&range].leader,
        }
    }

    /// Describes what an unhealthy range is waiting for. Returns `None` if the range is healthy.
    fn trouble(&self, id: u64) -> Option<String> {
        let Some(health) = self.verdict.range(id) else {
            return Some("the range was split off or merged a moment ago".to_owned());
        };
        let missing = health.states.iter().filter(|(node, _)| health.votes(**node));
        let missing: Vec<String> = missing
            .filter_map(|(node, state)| {
                Some(format!(
                    "the replica on node {node} {}",
                    self.absence(id, *node, *state)?
                ))
            })
            .collect();
        match health.service {
            _ if self.verdict.frozen.contains(&id) => Some(
                "the range is frozen for a merge, and serves no keys until the merge finishes".to_owned(),
            ),
            Service::NoLeader => Some("the replicas have yet to elect a leader".to_owned()),
            Service::Unknown => Some("no leader has reported on the range: ask another node".to_owned()),
            _ if self.verdict.wrong_clocks.contains(&id) => {
                Some("the range's clock is wrong (`flotilla range repair-clock`)".to_owned())
            }
            _ => (!missing.is_empty()).then(|| missing.join("; ")),
        }
    }

    /// Describes why a replica in this state is unavailable, and what will happen to it. Returns `None` if it
    /// is available.
    fn absence(&self, range: u64, node: u64, state: ReplicaState) -> Option<String> {
        let transfer = self.transfer(range, node);
        let why = match state {
            ReplicaState::Current => return None,
            ReplicaState::Lagging => transfer.unwrap_or("is catching up"),
            ReplicaState::Snapshot => transfer.unwrap_or("waits for a snapshot"),
            ReplicaState::Silent => "does not answer the leader",
            ReplicaState::CutOff => "is cut off from the leader",
            ReplicaState::Barred => "is quarantined",
            ReplicaState::Unconfirmed => "is not known to have caught up",
            ReplicaState::Down => {
                let left = self
                    .verdict
                    .facts
                    .nodes
                    .get(&node)
                    .and_then(|node| node.replaced_in_seconds);
                return Some(match left {
                    Some(seconds @ 1..) => {
                        format!("is down, and is replaced if it is not back in {seconds} s")
                    }
                    _ => "is down".to_owned(),
                });
            }
        };
        Some(why.to_owned())
    }

    /// Returns the leader's description of the snapshot that it sends to `node`, if there is one.
    fn transfer(&self, range: u64, node: u64) -> Option<&str> {
        let mut transfers = self.verdict.facts.report(self.leader(range)?)?.transfers.iter();
        let (_, _, words) = transfers.find(|(of, to, _)| (*of, *to) == (range, node))?;
        Some(words)
    }

    /// Returns the step that is planned for the range, if there is one.
    fn step(&self, range: u64) -> Option<&Planned> {
        self.steps.get(&range).map(|step| &self.plan.steps[*step])
    }

    fn next(&self, at: usize) -> Next {
        let id = self.state.groups[at].id;
        let running = self.cluster_state.running.iter();
        let mut running = running.filter(|operation| operation.planned.group.0 == id);
        let moves = self
            .step(id)
            .filter(|step| step.kind != OperationKind::TransferLeader);
        let (state, why) = if let Some(operation) = running.next() {
            let why = format!(
                "{}. Now: {}",
                described(&operation.planned),
                operation.step_text()
            );
            (PlanStatus::Running, why)
        } else if !self.cluster_state.hold.is_empty() {
            let why = format!("all moves are suspended: {}", self.cluster_state.hold);
            (PlanStatus::Blocked, why)
        } else if let Some(step) = moves {
            (PlanStatus::Planned, described(step))
        } else if let Some(blocked) = self.blocked.get(&id) {
            (PlanStatus::Blocked, self.plan.blocked[*blocked].why.clone())
        } else {
            self.later(at)
        };
        Next { state, why }
    }

    /// Returns the status of a range that is not blocked and has no replica change running or planned.
    fn later(&self, at: usize) -> (PlanStatus, String) {
        let placed = &self.state.groups[at];
        let lacks = self.state.wanted(at).saturating_sub(placed.homes.len());
        if let Ok(Some(need)) = need(&self.state, at) {
            let why = because(&self.planning(), &need);
            let why = format!("{why}. The repair starts when fewer moves are in flight");
            (PlanStatus::Waiting, why)
        } else if let Some(why) = self.trouble(placed.id) {
            (PlanStatus::Waiting, why)
        } else if let Some(step) = self.step(placed.id) {
            (PlanStatus::Planned, described(step))
        } else if lacks > 0 {
            let lacks = words::counted(lacks, "replica");
            let why =
                format!("the range lacks {lacks}: its leader adds replicas as soon as nodes can take them");
            (PlanStatus::Waiting, why)
        } else {
            (PlanStatus::Settled, "no change is needed".to_owned())
        }
    }

    /// Assesses the placement of the range's replica on node `id`.
    fn why_here(&self, at: usize, id: u64) -> String {
        let Some(node) = self.cluster_state.nodes.get(&id) else {
            return "the meta group does not know this node".to_owned();
        };
        let range = self.state.groups[at].id;
        let state = |health: &RangeHealth| health.states.get(&id).copied().filter(|_| health.has_leader());
        let absence = self
            .verdict
            .range(range)
            .and_then(state)
            .and_then(|state| self.absence(range, id, state));
        let leads = if self.leader(range) == Some(id) {
            "it leads the range; "
        } else {
            ""
        };
        let site = self.state.site(id).expect("every node has a site");
        let why = match self.state.nodes[site].flaw {
            Some(_) => obstacle(node, &self.cluster_state.settings).map(|why| format!("it {why}")),
            None if absence.is_some() => absence.map(|why| format!("its replica {why}")),
            None if !is_up(self.cluster_state, id) => Some("it is unreachable, but may come back".to_owned()),
            None if node.is_full() => {
                Some("its disk is nearly full: free up space, or decommission the node".to_owned())
            }
            None => near(&self.planning(), at, site, site),
        };
        format!(
            "{leads}{}",
            why.unwrap_or_else(|| "it satisfies the placement rules".to_owned())
        )
    }

    /// Explains why node `id` has no replica of the range.
    fn why_not(&self, at: usize, id: u64, node: &Node) -> String {
        let site = self.state.site(id).expect("every node has a site");
        let placed = &self.state.groups[at];
        let step = self.step(placed.id);
        if let Some(why) = obstacle(node, &self.cluster_state.settings) {
            format!("it {why}")
        } else if placed.homes.contains(&site) {
            "a replica is moving to it".to_owned()
        } else if step.is_some_and(|step| step.node == NodeId(id)) {
            "it is the target of the next planned step".to_owned()
        } else {
            self.no_better(at, site)
        }
    }

    /// Explains why no replica of the range moves to node `to`, although that node is eligible.
    fn no_better(&self, at: usize, to: usize) -> String {
        let planning = &self.planning();
        let placed = &self.state.groups[at];
        let taker = &planning.nodes[to];
        let homes = placed.homes.iter().copied();
        let as_far = |home: &usize| {
            let here = planning.crowd(at, *home, planning.nodes[*home].node.place);
            planning.crowd(at, *home, taker.node.place) <= here
        };
        let average = planning.average(|node| node.may_take, |node| node.replicas);
        let helps = |home: &usize| {
            let giver = &planning.nodes[*home].replicas.weight;
            is_worth_it(giver, &taker.replicas.weight, &placed.replica, &average)
        };
        let mut as_far = homes.filter(as_far).peekable();
        let preferred = follow::preferred_leader(planning, at);
        // If the target node's zone already has a replica of the range, the target could only replace that
        // replica.
        let zone = self.cluster_state.settings.spread.first().and_then(|name| {
            let value = planning.node(to).labels.get(name)?;
            let mut homes = placed.homes.iter();
            let other = homes.find(|home| planning.node(**home).labels.get(name) == Some(value))?;
            Some(format!(
                "{name} {value} has a replica already (node {})",
                planning.id(*other)
            ))
        });
        let why = if as_far.peek().is_none() {
            "a move to it would spread the replicas less widely"
        } else if !as_far.clone().any(|home| helps(&home)) {
            "a move to it would not improve the balance"
        } else if as_far.filter(helps).all(|home| Some(home) == preferred) {
            "a move to it would take the replica away from the range's clients"
        } else if self.cluster_state.settings.is_paused {
            "a move to it would improve the balance, but balancing is paused"
        } else if self.cluster_state.ranges[&placed.id].moves >= MOVES_OF_A_GROUP_MAX {
            "a move to it would improve the balance, but the range was moved too often in the last hour"
        } else {
            "moving other ranges to it improves the balance more"
        };
        zone.map_or(why.to_owned(), |zone| format!("{zone}, and {why}"))
    }
}

/// Describes an operation and its reason.
fn described(step: &Planned) -> String {
    let node = step.node.0;
    let what = match step.kind {
        OperationKind::AddReplica => format!("node {node} gets a replica"),
        OperationKind::RemoveReplica => format!("the replica on node {node} is removed"),
        OperationKind::MoveReplica { from } => format!("the replica on node {} moves to node {node}", from.0),
        OperationKind::TransferLeader => format!("leadership moves to node {node}"),
        OperationKind::MergeRange { into } => format!("the range is merged into range {}", into.0),
        OperationKind::SplitRange => "the range is split".to_owned(),
    };
    format!("{what}: {}", step.reason)
}

fn outlook(cluster_state: &ClusterState, node: &Node, replicas: usize) -> String {
    let left = words::counted(replicas, "replica");
    match (node.state, node.health) {
        (NodeState::Leaving, _) if replicas == 0 => {
            "it has no replicas left, and can be shut down".to_owned()
        }
        (NodeState::Leaving, _) => format!("it is leaving: {left} must move to other nodes first"),
        (NodeState::Left, _) => "it has left the cluster, and cannot come back".to_owned(),
        (NodeState::Expected, _) => "it has not joined yet".to_owned(),
        (_, Health::Dead) if replicas == 0 => {
            "it counts as lost, and has no replicas: remove it with `flotilla node replace`".to_owned()
        }
        (_, Health::Dead) => format!("it counts as lost: its {left} will be replaced on other nodes"),
        (_, Health::Silent(seconds)) => {
            format!(
                "it has been unreachable for {seconds} s: its replicas are replaced if it does not come back"
            )
        }
        _ => match obstacle(node, &cluster_state.settings) {
            Some(why) if cluster_state.settings.missing_label(&node.labels).is_some() => {
                format!("its {left} will move to other nodes, because it {why}")
            }
            Some(why) => format!("it keeps its replicas but gets no new ones, because it {why}"),
            None => "it stays, and gets replicas and leaders according to the placement rules and the load"
                .to_owned(),
        },
    }
}

fn kept_by(cluster_state: &ClusterState, id: u64) -> Vec<Kept> {
    let view = View::of(cluster_state);
    let ranges = cluster_state.ranges.iter().enumerate();
    let kept = ranges.filter(|(_, (_, range))| range.homes.contains(&id));
    let kept = kept.map(|(at, (range, _))| Kept {
        range: *range,
        next: view.next(at),
    });
    kept.collect()
}
