//! The planner's input: nodes, groups and rules.

/// The number of replicas of the meta group in a cluster with at least this many nodes.
pub const META_REPLICAS: usize = 5;

/// The number of replicas of the meta group in a smaller cluster, even if other groups have fewer. Without the
/// meta group, no replica can move.
pub const USUAL_REPLICAS: usize = 3;

/// The rules that apply to all groups.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    /// The number of replicas of each group, provided that the cluster has enough nodes.
    pub replicas: usize,
    /// The ID of the meta group, on whose leader the scheduler runs.
    pub meta: u64,
    /// The least number of nodes that the cluster is assumed to have. With fewer, a leaving node keeps its
    /// replicas, instead of leaving groups with fewer voters.
    pub nodes_min: usize,
}

impl Rules {
    /// Returns the number of replicas that `group` should have if `nodes` nodes can hold one.
    pub fn wanted(self, group: u64, nodes: usize) -> usize {
        let nodes = nodes.max(self.nodes_min);
        let usual = self.replicas.min(nodes).max(1);
        if group != self.meta {
            usual
        } else if nodes >= META_REPLICAS {
            usual.max(META_REPLICAS)
        } else {
            usual.max(nodes.min(USUAL_REPLICAS))
        }
    }
}

/// The state of a node.
#[derive(Clone, Copy, Debug)]
pub struct Node {
    /// The node's ID.
    pub id: u64,
    /// The node's membership state.
    pub state: NodeState,
    /// Whether the node is reachable.
    pub liveness: Liveness,
    /// The work that the node's faults allow.
    pub fitness: Fitness,
    /// Whether the node has all labels that the placement rules require.
    pub has_required_labels: bool,
    /// The node's failure domain.
    pub place: crate::score::Place,
}

/// A node's membership state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeState {
    /// The node is known, but has not joined yet.
    Expected,
    /// The node has joined.
    Joined,
    /// The node keeps its replicas, but gets no new ones and no leaders, because it may stop for a while.
    Draining,
    /// The node's replicas move to other nodes.
    Leaving,
    /// The node is no longer part of the cluster.
    Left,
}

impl NodeState {
    /// Returns `true` unless a node in this state is leaving the cluster or has left it.
    pub(crate) fn stays(self) -> bool {
        !matches!(self, NodeState::Leaving | NodeState::Left)
    }
}

/// The reachability of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Liveness {
    /// The node is reachable.
    Live,
    /// The node is unreachable, but may come back.
    Silent,
    /// The node has been unreachable for so long that its replicas are replaced.
    Lost,
}

/// The work that a node's faults allow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fitness {
    /// The node has no faults.
    Fit,
    /// The node gets replicas, but no leaders.
    Slow,
    /// The node's disk is nearly full. It gets nothing, and its replicas may be rebalanced to other nodes.
    Full,
    /// The node gets nothing.
    Unfit,
}

/// The replicas, the leader and the load of a group. Nodes are named by their IDs.
#[derive(Clone, Copy, Debug, Default)]
pub struct Group<'a> {
    /// The group's ID.
    pub id: u64,
    /// The nodes that have a replica.
    pub homes: &'a [u64],
    /// The homes whose replicas are learners.
    pub learners: &'a [u64],
    /// The homes whose replicas are quarantined.
    pub barred: &'a [u64],
    /// The node that leads the group, if one is known.
    pub leader: Option<u64>,
    /// The size of the group's state in bytes, or 0 if it is not known.
    pub bytes: u64,
    /// The moving average of the group's requests per second.
    pub requests: u64,
    /// The number of rebalancing moves of the group within the last hour.
    pub moves: u32,
    /// The kinds of steps that the scheduler currently holds back.
    pub backoff: Backoff,
}

/// The kinds of steps that a scheduler holds back for a group, for example because its last step has failed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Backoff {
    /// Any step may start.
    #[default]
    None,
    /// Only repairs may start.
    Balancing,
    /// No step may start.
    All,
}
