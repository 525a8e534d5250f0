//! Translates between the cluster state and the types of the planner (`multiraft_planner`), whose groups are
//! the ranges.

use crate::cluster_state::{ClusterState, Health, Node, Rest};
use crate::replica_count::rules;
use flotilla_meta::limits::{NODES_MAX, REPLICAS_MAX, SPREAD_MAX};
use flotilla_meta::{NodeState, OperationKind, Planned, Settings};
use multiraft::NodeId;
use multiraft_planner::score::{self, Place};
use multiraft_planner::{self as planner, Backoff, Change, Fitness, Group, Liveness, PlanningState, Step};
use std::collections::BTreeMap;
use std::ops::Deref;

// A `Place` has a 16-bit number for each label. Each node may have values of its own.
const _: () = assert!(SPREAD_MAX <= score::SPREAD_MAX && REPLICAS_MAX < 1 << 16);
const _: () = assert!(NODES_MAX * SPREAD_MAX as u64 <= 1 << 16);

/// The placeholder for a node that has replicas but is not recorded in the meta group.
static UNKNOWN: Node = Node {
    state: NodeState::Left,
    health: Health::Dead,
    unfit: String::new(),
    labels: BTreeMap::new(),
};

/// A planning state together with the cluster state from which it was built.
#[derive(Clone, Copy)]
pub(crate) struct Planning<'a> {
    pub(crate) state: &'a PlanningState,
    pub(crate) cluster: &'a ClusterState,
}

impl Deref for Planning<'_> {
    type Target = PlanningState;

    fn deref(&self) -> &PlanningState {
        self.state
    }
}

impl<'a> Planning<'a> {
    /// Returns the ID of the node with the index `site`.
    pub(crate) fn id(&self, site: usize) -> u64 {
        self.nodes[site].node.id
    }

    /// Returns the record of the node with the index `site`.
    pub(crate) fn node(&self, site: usize) -> &'a Node {
        self.cluster.nodes.get(&self.id(site)).unwrap_or(&UNKNOWN)
    }
}

/// Returns the planning state of `cluster`, with its operations in flight.
pub(crate) fn state_of(cluster: &ClusterState) -> PlanningState {
    let mut values = BTreeMap::new();
    let nodes = cluster.nodes.iter();
    let nodes = nodes.map(|(id, node)| node_of(*id, node, &cluster.settings, &mut values));
    let groups = cluster.ranges.iter().map(|(id, range)| Group {
        id: *id,
        homes: &range.homes,
        learners: &range.learners,
        barred: &range.barred,
        leader: range.leader,
        bytes: range.bytes,
        requests: range.requests,
        moves: range.moves,
        backoff: match range.rest {
            Rest::None => Backoff::None,
            Rest::FromBalancing => Backoff::Balancing,
            Rest::FromAll => Backoff::All,
        },
    });
    let mut state = PlanningState::new(rules(cluster.settings.replicas.into()), nodes, groups);
    for planned in cluster.running.iter().map(|operation| &operation.planned) {
        let group = planned.group.0;
        match change_of(planned) {
            Some(change) => state.begin(Step { group, change }),
            None => state.exclude(group),
        }
        if let OperationKind::MergeRange { into } = planned.kind {
            state.exclude(into.0);
        }
    }
    state
}

/// Describes a node for the planner. `values` holds the numbers of the spread labels' values.
fn node_of<'a>(
    id: u64,
    node: &'a Node,
    settings: &Settings,
    values: &mut BTreeMap<(usize, &'a str), u16>,
) -> planner::Node {
    let mut place = Place::default();
    for (at, label) in settings.spread.iter().take(SPREAD_MAX).enumerate() {
        if let Some(value) = node.labels.get(label) {
            let next = u16::try_from(values.len() + 1).unwrap_or_default();
            place.set(at, *values.entry((at, value)).or_insert(next));
        }
    }
    planner::Node {
        id,
        state: match node.state {
            NodeState::Expected => planner::NodeState::Expected,
            NodeState::Joined => planner::NodeState::Joined,
            NodeState::Draining => planner::NodeState::Draining,
            NodeState::Leaving => planner::NodeState::Leaving,
            NodeState::Left => planner::NodeState::Left,
        },
        liveness: match node.health {
            Health::Live => Liveness::Live,
            Health::Silent(_) => Liveness::Silent,
            Health::Dead => Liveness::Lost,
        },
        fitness: match node {
            _ if node.unfit.is_empty() => Fitness::Fit,
            _ if node.is_fit_for_replicas() => Fitness::Slow,
            _ if node.is_full() => Fitness::Full,
            _ => Fitness::Unfit,
        },
        has_required_labels: settings.missing_label(&node.labels).is_none(),
        place,
    }
}

/// Returns the change that an operation makes, or `None` for a split or a merge.
pub(crate) fn change_of(planned: &Planned) -> Option<Change> {
    let node = planned.node.0;
    match planned.kind {
        OperationKind::AddReplica => Some(Change::Add(node)),
        OperationKind::RemoveReplica => Some(Change::Remove(node)),
        OperationKind::MoveReplica { from } => Some(Change::Move {
            from: from.0,
            to: node,
        }),
        OperationKind::TransferLeader => Some(Change::Lead(node)),
        OperationKind::SplitRange | OperationKind::MergeRange { .. } => None,
    }
}

/// Returns the kind and the target of the operation that makes `change`.
pub(crate) fn operation_of(change: Change) -> (OperationKind, NodeId) {
    match change {
        Change::Add(to) => (OperationKind::AddReplica, NodeId(to)),
        Change::Remove(from) => (OperationKind::RemoveReplica, NodeId(from)),
        Change::Move { from, to } => (OperationKind::MoveReplica { from: NodeId(from) }, NodeId(to)),
        Change::Lead(to) => (OperationKind::TransferLeader, NodeId(to)),
    }
}
