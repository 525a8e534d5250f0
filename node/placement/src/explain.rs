//! Says why ranges are where they are, and what comes next. Nothing is decided here: it asks the functions that decide.

use crate::cluster_state::{ClusterState, Health, Node};
use crate::health::{RangeHealth, ReplicaState, Service, Verdict};
use crate::plan::even::MOVES_OF_A_RANGE_MAX;
use crate::plan::repair::{because, near, need, obstacle};
use crate::plan::{Plan, plan};
use crate::planning::{PlanningState, lacks};
use crate::redundancy::verdict;
use crate::score::is_worth_it;
use crate::words;
use flotilla_meta::{NodeState, OperationKind, Planned};
use multiraft::NodeId;
use serde::Serialize;
use std::collections::BTreeMap;

/// Why a range is where it is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct RangeStory {
    /// Its id.
    pub range: u64,
    /// Replicas that it should have.
    pub wanted: usize,
    /// Replicas that are there and have caught up.
    pub live: usize,
    /// The node that leads it, if one does.
    pub leader: Option<u64>,
    /// Nodes with a replica, and what speaks for or against each.
    pub homes: Vec<Reason>,
    /// All other nodes that did not leave, and why they have none.
    pub others: Vec<Reason>,
    /// What comes next.
    pub next: Next,
}

/// What is to become of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct NodeStory {
    /// Its id.
    pub node: u64,
    /// In words.
    pub outlook: String,
    /// Replicas that it has.
    pub replicas: usize,
    /// Replicas that nodes have on the average that are to stay.
    pub replicas_average: usize,
    /// Ranges that it leads.
    pub leaders: usize,
    /// Ranges that nodes lead on the average that are to stay.
    pub leaders_average: usize,
    /// What keeps it from leaving, if it is to: ranges with a replica on it, and what becomes of those.
    pub kept_by: Vec<Kept>,
}

/// Something about a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Reason {
    /// Which.
    pub node: u64,
    /// What speaks for or against it.
    pub why: String,
}

/// A range that still has a replica on a node that leaves.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Kept {
    /// Which.
    pub range: u64,
    /// What comes next for it.
    pub next: Next,
}

/// What comes next for a range.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Next {
    /// In one word.
    pub state: Outlook,
    /// In sentences.
    pub why: String,
}

/// How a range stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Outlook {
    /// Nothing is to be done.
    Settled,
    /// An operation is under way.
    Running,
    /// An operation begins within a second.
    Planned,
    /// Something is to be done once other operations have ended.
    Waiting,
    /// Something should be done and cannot.
    Blocked,
}

/// Why this range is where it is; None: there is none with this id.
pub fn explain_range(cluster_state: &ClusterState, range: u64) -> Option<RangeStory> {
    let view = View::of(cluster_state);
    let at = view.planning.find(range)?;
    let known = &cluster_state.ranges[&range];
    let nodes = cluster_state.nodes.iter();
    let others = nodes.filter(|(id, node)| !known.homes.contains(id) && node.state != NodeState::Left);
    let homes = known.homes.iter();
    Some(RangeStory {
        range,
        wanted: view.planning.wanted(at),
        live: view.verdict.range(range).map_or(0, |health| health.available),
        leader: view.leader(range),
        homes: homes.map(|id| reason(*id, view.why_here(at, *id))).collect(),
        others: others
            .map(|(id, node)| reason(*id, view.why_not(at, *id, node)))
            .collect(),
        next: view.next(at),
    })
}

/// What is to become of this node; None: there is none with this id.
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

/// The picture, and what follows from it.
struct View<'a> {
    cluster_state: &'a ClusterState,
    planning: PlanningState<'a>,
    plan: Plan,
    verdict: Verdict,
    /// Steps of the plan, by range.
    steps: BTreeMap<u64, usize>,
    /// What blocks ranges.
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
            planning: PlanningState::of(cluster_state),
            steps: steps.collect(),
            blocked: blocked.collect(),
            plan,
            verdict: verdict(cluster_state),
        }
    }

    /// Returns the leader that the survey found, or else the last one that the meta group heard of.
    fn leader(&self, range: u64) -> Option<u64> {
        match self.cluster_state.facts {
            Some(_) => self.verdict.leader(range),
            None => self.cluster_state.ranges[&range].leader,
        }
    }

    /// Says what an unhealthy range waits for. Returns `None` if it is healthy.
    fn trouble(&self, id: u64) -> Option<String> {
        let Some(health) = self.verdict.range(id) else {
            return Some("the range was split off or merged a moment ago".to_owned());
        };
        let missing = health.states.iter().filter(|(node, _)| health.votes(**node));
        let missing: Vec<String> = missing
            .filter_map(|(node, state)| {
                Some(format!(
                    "the replica on node {node} {}",
                    self.absence(*node, *state)?
                ))
            })
            .collect();
        match health.service {
            _ if self.verdict.frozen.contains(&id) => {
                Some("the range is frozen for a merge, and serves no keys until that ends".to_owned())
            }
            Service::NoLeader => Some("the replicas have yet to elect a leader".to_owned()),
            Service::Unknown => Some("no leader has reported on the range: ask another node".to_owned()),
            _ if self.verdict.wrong_clocks.contains(&id) => {
                Some("the range's clock is wrong (`flotilla range repair-clock`)".to_owned())
            }
            _ => (!missing.is_empty()).then(|| missing.join("; ")),
        }
    }

    /// Says why a replica in this state does not count, and what happens to it. Returns `None` if it counts.
    fn absence(&self, node: u64, state: ReplicaState) -> Option<String> {
        let why = match state {
            ReplicaState::Current | ReplicaState::Unreported => return None,
            ReplicaState::Lagging => "is catching up",
            ReplicaState::Snapshot => "waits for a snapshot",
            ReplicaState::Silent => "does not answer the leader",
            ReplicaState::CutOff => "is cut off from the leader",
            ReplicaState::Barred => "is barred",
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

    /// The step that is planned for the range.
    fn step(&self, range: u64) -> Option<&Planned> {
        self.steps.get(&range).map(|step| &self.plan.steps[*step])
    }

    fn next(&self, at: usize) -> Next {
        let id = self.planning.ranges[at].id;
        let running = self.cluster_state.running.iter();
        let mut running = running.filter(|operation| operation.planned.group.0 == id);
        let moves = self
            .step(id)
            .filter(|step| step.kind != OperationKind::TransferLeader);
        let (state, why) = if let Some(operation) = running.next() {
            let why = format!("{}. Now: {}", described(&operation.planned), operation.step);
            (Outlook::Running, why)
        } else if !self.cluster_state.hold.is_empty() {
            let why = format!("nothing is moved now: {}", self.cluster_state.hold);
            (Outlook::Blocked, why)
        } else if let Some(step) = moves {
            (Outlook::Planned, described(step))
        } else if let Some(blocked) = self.blocked.get(&id) {
            (Outlook::Blocked, self.plan.blocked[*blocked].why.clone())
        } else {
            self.later(at)
        };
        Next { state, why }
    }

    /// No replica moves next, and nothing is in the way.
    fn later(&self, at: usize) -> (Outlook, String) {
        let placed = &self.planning.ranges[at];
        let lacks = self.planning.wanted(at).saturating_sub(placed.homes.len());
        if let Ok(Some(need)) = need(&self.planning, at) {
            let why = because(&self.planning, &need);
            let why = format!("{why}. Its turn comes when fewer others are on their way");
            (Outlook::Waiting, why)
        } else if let Some(why) = self.trouble(placed.id) {
            (Outlook::Waiting, why)
        } else if let Some(step) = self.step(placed.id) {
            (Outlook::Planned, described(step))
        } else if lacks > 0 {
            let lacks = words::count(lacks, "replica");
            let why = format!("it lacks {lacks}: its leader adds them as soon as nodes can take them");
            (Outlook::Waiting, why)
        } else {
            (Outlook::Settled, "nothing is to be done".to_owned())
        }
    }

    /// What speaks for or against a node that has a replica.
    fn why_here(&self, at: usize, id: u64) -> String {
        let Some(node) = self.cluster_state.nodes.get(&id) else {
            return "it is unknown".to_owned();
        };
        let range = self.planning.ranges[at].id;
        let state = |health: &RangeHealth| health.states.get(&id).copied().filter(|_| health.has_leader());
        let absence = self
            .verdict
            .range(range)
            .and_then(state)
            .and_then(|state| self.absence(id, state));
        let leads = match self.leader(range) == Some(id) {
            true => "it leads the range; ",
            false => "",
        };
        let site = self.planning.site(id).expect("all nodes have one");
        let why = match self.planning.nodes[site].flaw {
            Some(_) => obstacle(node, &self.cluster_state.settings).map(|why| format!("it {why}")),
            None if absence.is_some() => absence.map(|why| format!("its replica {why}")),
            None if !is_live(self.cluster_state, id) => Some("it is silent, and may come back".to_owned()),
            None if node.is_full() => {
                Some("its disk is nearly full: give it space, or decommission it".to_owned())
            }
            None => near(&self.planning, at, site, site),
        };
        format!(
            "{leads}{}",
            why.unwrap_or_else(|| "it is as good as any".to_owned())
        )
    }

    /// Why a node has no replica of the range.
    fn why_not(&self, at: usize, id: u64, node: &Node) -> String {
        let site = self.planning.site(id).expect("all nodes have one");
        let placed = &self.planning.ranges[at];
        let step = self.step(placed.id);
        if let Some(why) = obstacle(node, &self.cluster_state.settings) {
            format!("it {why}")
        } else if placed.homes.contains(&site) {
            "a replica is on its way to it".to_owned()
        } else if step.is_some_and(|step| step.node == NodeId(id)) {
            "it gets one next".to_owned()
        } else {
            self.no_better(at, site)
        }
    }

    /// A node that could have a replica, beside those that have one.
    fn no_better(&self, at: usize, to: usize) -> String {
        let (planning, placed) = (&self.planning, &self.planning.ranges[at]);
        let (taker, homes) = (&planning.nodes[to], placed.homes.iter().copied());
        let as_far = |home: &usize| {
            let here = planning.crowd(at, *home, planning.nodes[*home].place);
            planning.crowd(at, *home, taker.place) <= here
        };
        let average = planning.average(|node| node.may_take, |node| node.replicas);
        let helps = |home: &usize| {
            let giver = &planning.nodes[*home].replicas.weight;
            is_worth_it(giver, &taker.replicas.weight, &placed.replica, &average)
        };
        let mut as_far = homes.filter(as_far).peekable();
        // If the node's zone has a replica, the node could only take that one's place.
        let zone = self.cluster_state.settings.spread.first().and_then(|name| {
            let value = taker.node.labels.get(name)?;
            let mut homes = placed.homes.iter().map(|home| &planning.nodes[*home]);
            let other = homes.find(|home| home.node.labels.get(name) == Some(value))?;
            Some(format!(
                "{name} {value} has a replica already (node {})",
                other.id
            ))
        });
        let why = if as_far.peek().is_none() {
            "a move to it would spread the replicas less widely"
        } else if !as_far.any(|home| helps(&home)) {
            "a move to it would not improve the balance"
        } else if self.cluster_state.settings.is_paused {
            "a move to it would improve the balance, but balancing is paused"
        } else if placed.range.moves >= MOVES_OF_A_RANGE_MAX {
            "a move to it would improve the balance, but the range was moved too often in the last hour"
        } else {
            "moving other ranges to it improves the balance more"
        };
        zone.map_or(why.to_owned(), |zone| format!("{zone}, and {why}"))
    }
}

fn reason(node: u64, why: String) -> Reason {
    Reason { node, why }
}

fn is_live(cluster_state: &ClusterState, node: u64) -> bool {
    let node = cluster_state.nodes.get(&node);
    node.is_some_and(|node| node.health == Health::Live)
}

/// An operation, and why.
fn described(step: &Planned) -> String {
    let node = step.node.0;
    let what = match step.kind {
        OperationKind::AddReplica => format!("node {node} gets a replica"),
        OperationKind::RemoveReplica => format!("the replica on node {node} ends"),
        OperationKind::MoveReplica { from } => format!("the replica on node {} moves to node {node}", from.0),
        OperationKind::TransferLeader => format!("node {node} is to lead"),
        OperationKind::MergeRange { into } => format!("its keys go to range {}", into.0),
        OperationKind::SplitRange => "the range is split".to_owned(),
    };
    format!("{what}: {}", step.reason)
}

fn outlook(cluster_state: &ClusterState, node: &Node, replicas: usize) -> String {
    let left = words::count(replicas, "replica");
    match (node.state, node.health) {
        (NodeState::Leaving, _) if replicas == 0 => {
            "it has no replicas any more, and may be switched off".to_owned()
        }
        (NodeState::Leaving, _) => format!("it is leaving: {left} must go to other nodes first"),
        (NodeState::Left, _) => "it has left the cluster, and cannot come back".to_owned(),
        (NodeState::Expected, _) => "it has not joined yet".to_owned(),
        (_, Health::Dead) if replicas == 0 => {
            "it counts as lost, and has no replicas: `flotilla node replace` takes it out".to_owned()
        }
        (_, Health::Dead) => format!("it counts as lost: its {left} are replaced on other nodes"),
        (_, Health::Silent(seconds)) => {
            format!("it has not been heard for {seconds} seconds: its replicas are replaced if it stays away")
        }
        _ if lacks(node, &cluster_state.settings).is_some() => {
            match obstacle(node, &cluster_state.settings) {
                Some(why) => format!("its {left} go to other nodes: it {why}"),
                None => "its replicas go to other nodes".to_owned(),
            }
        }
        _ => match obstacle(node, &cluster_state.settings) {
            Some(why) => format!("it keeps its replicas and gets no others: it {why}"),
            None => {
                "it stays, and has as many replicas and leaders as the rules and the load give it".to_owned()
            }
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
