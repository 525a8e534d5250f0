//! The planner's output. A `usize` is the index of a node or a group in the planning state.

use crate::score::Weight;

/// A change of one group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step {
    /// The group's ID.
    pub group: u64,
    /// The change.
    pub change: Change,
}

/// A change of a group's replicas or of its leader. Nodes are named by their IDs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// Adds a replica on this node, or promotes its learner.
    Add(u64),
    /// Removes the replica on this node.
    Remove(u64),
    /// Replaces a replica with one on another node.
    Move {
        /// The node that loses its replica.
        from: u64,
        /// The node that gets a replica.
        to: u64,
    },
    /// Transfers the leadership to this node.
    Lead(u64),
}

impl Change {
    /// Returns the node that gains a replica.
    pub fn comes(self) -> Option<u64> {
        match self {
            Change::Add(to) | Change::Move { to, .. } => Some(to),
            Change::Remove(_) | Change::Lead(_) => None,
        }
    }

    /// Returns the node that loses a replica.
    pub fn goes(self) -> Option<u64> {
        match self {
            Change::Remove(from) | Change::Move { from, .. } => Some(from),
            Change::Add(_) | Change::Lead(_) => None,
        }
    }

    /// Returns the node to which the leadership is transferred.
    pub fn leads(self) -> Option<u64> {
        match self {
            Change::Lead(to) => Some(to),
            Change::Add(_) | Change::Remove(_) | Change::Move { .. } => None,
        }
    }

    /// Applies the change to a group's `homes` and `leader`, in which `name` gives the name of a node. If the
    /// leader's replica is removed, its replacement becomes the leader, or else the first remaining replica.
    pub fn apply<T: Copy + PartialEq>(
        self,
        homes: &mut Vec<T>,
        leader: &mut Option<T>,
        name: impl Fn(u64) -> T,
    ) {
        let comes = self.comes().map(&name);
        let goes = self.goes().map(&name);
        homes.retain(|home| Some(*home) != goes);
        if let Some(comes) = comes.filter(|comes| !homes.contains(comes)) {
            homes.push(comes);
        }
        if leader.is_some() && *leader == goes {
            *leader = comes.or(homes.first().copied());
        }
        *leader = self.leads().map(name).or(*leader);
    }
}

/// A result of a phase of the planner.
#[derive(Clone, Copy, Debug)]
pub enum Decision {
    /// The step should start now.
    Begin(Step, Reason),
    /// The group with this index needs a step that cannot start.
    Block(usize, Obstacle),
}

/// The reason for a step.
#[derive(Clone, Copy, Debug)]
pub enum Reason {
    /// A replica must move or be removed.
    Repair(Need),
    /// A learner is on a node that is not live.
    AbsentLearner,
    /// The group has too few voters.
    Shortage,
    /// The step improves the balance. The weight is the average of the nodes' replicas for a move, and of their
    /// leaders for a transfer.
    Balance(Weight),
}

/// The reason why a step cannot start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// No more than half of the group's replicas are available.
    NoMajority,
    /// The replica on this node is surplus, but another replica is unavailable and may be lost.
    Unsure(usize),
    /// The replica on this node has a flaw, but no other node can take it.
    NoTarget(usize, Flaw),
    /// The group has been rebalanced too often.
    Restless,
}

/// The reason why a replica cannot stay on its node. The variants are ordered by urgency, the most urgent
/// first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Flaw {
    /// The node is lost.
    Dead,
    /// The replica is quarantined. The node itself may be healthy.
    Barred,
    /// The node is leaving the cluster or has left it.
    Leaving,
    /// The node lacks a required label.
    Misplaced,
}

/// The reason why a replica must move or be removed. The variants are ordered by urgency, the most urgent
/// first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    /// The replica cannot stay on its node.
    Flaw(Flaw),
    /// The group has more replicas than it should.
    Surplus,
    /// Moving the replica would spread the group over more failure domains.
    Crowded,
}

/// A replica that must move or be removed. Sorting puts the most urgent needs first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Need {
    /// The reason why the replica cannot stay.
    pub cause: Cause,
    /// The number of further replica failures that the group tolerates.
    pub spare: usize,
    /// The index of the group.
    pub at: usize,
    /// The index of the node that has the replica.
    pub from: usize,
    /// Whether the replica is removed without a replacement.
    pub ends: bool,
}
