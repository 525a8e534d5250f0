//! Checks admin requests, such as a drain, a manual move or a change of the placement rules.
//!
//! [`weigh`] checks a request against a cluster state, and returns either the command for the meta group or
//! the reason for refusing it. A dry run and the real request both use it, so they are refused for the same
//! reasons. [`submit()`] then sends the command with the condition that the checked state still holds, so two
//! concurrent requests cannot do together what neither may do after the other.

mod conditions;
mod error;
mod manual_leaders;
mod nodes;
mod ranges;
mod rules;
mod submit;

use crate::cluster_state::{ClusterState, Health, Node, is_up};
use crate::words;
use crate::words::counted;
pub use error::{AdminError, ErrorKind};
use flotilla_meta::{Command, JournalKind, NodeState, Refused, Settings};
use multiraft::GroupId;
use multiraft_planner::{META_REPLICAS, USUAL_REPLICAS};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

pub use conditions::condition_for;
pub use manual_leaders::manual_leaders;
pub use ranges::check_border;
pub use rules::Rules;
pub use submit::{Channel, SubmittedRequest, operation_of, submit};

/// The maximum number of reasons that one message lists.
const NAMED_MAX: usize = 8;
/// The reason that the journal records for a change that an operator requested.
const BY_HAND: &str = flotilla_meta::record::MANUAL_REASON;

/// A change that an operator requests.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AdminRequest {
    /// Changes the replicas or the leader of a range, or merges it with its neighbour.
    Range {
        /// The range's ID.
        range: u64,
        /// If set, the request is refused unless the range still has this generation.
        generation: Option<u64>,
        /// The change to make.
        change: Change,
    },
    /// Changes the membership state of a node.
    Node {
        /// The node's ID.
        node: u64,
        /// The action to take on the node.
        action: NodeAction,
    },
    /// Drains a node for a limited time, during which its replicas are not replaced.
    Maintain {
        /// The node's ID.
        node: u64,
        /// The length of the maintenance, counted from now.
        duration: Duration,
    },
    /// Sets or removes labels of a node.
    Label {
        /// The node's ID.
        node: u64,
        /// The new values by label name. `None` removes the operator's value, so that the node's own
        /// configuration applies again.
        labels: BTreeMap<String, Option<String>>,
    },
    /// Changes the placement rules, or pauses or resumes balancing.
    Rules(Rules),
}

/// A change to one range. If `to` is `None`, the best target node is chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Adds a replica.
    Add {
        /// The node that gets the replica.
        to: Option<u64>,
    },
    /// Removes a replica.
    Remove {
        /// The node whose replica is removed.
        from: u64,
    },
    /// Moves a replica to another node.
    Move {
        /// The node that has the replica.
        from: u64,
        /// The node that gets the replica.
        to: Option<u64>,
    },
    /// Transfers leadership to another replica.
    Lead {
        /// The node that becomes the leader.
        to: Option<u64>,
    },
    /// Merges the next range in key order into this range.
    Merge,
    /// Merges the next range in key order into this range, but only if that neighbour still has the ID
    /// `right`.
    MergeWith {
        /// The neighbour's ID.
        right: u64,
    },
}

/// A change to the membership state of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeAction {
    /// Transfers all leadership away from the node, so that it can be stopped for a while.
    Drain,
    /// Ends a drain, so that the node may lead ranges again.
    Undrain,
    /// Moves the node's replicas to other nodes, and then removes it from the cluster permanently.
    Decommission,
    /// Cancels a decommission.
    Stay,
    /// Removes a node that is down, without waiting for it to return or to count as lost.
    Replace,
}

/// The result of an admin request that passed its checks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    /// The command for the meta group, or `None` if the cluster is already in the requested state.
    pub command: Option<Command>,
    /// A description of the effect, for the operator.
    pub says: String,
}

impl Decision {
    fn already(says: String) -> Decision {
        Decision { command: None, says }
    }

    fn send(command: Command, says: String) -> Decision {
        Decision {
            command: Some(command),
            says,
        }
    }
}

/// Checks an admin request against `cluster_state`, and returns the command that carries it out.
///
/// # Errors
///
/// Fails if the request is invalid or unsafe. The error gives the reason, and often a hint for the operator.
pub fn weigh(cluster_state: &ClusterState, request: &AdminRequest) -> Result<Decision, AdminError> {
    match request {
        AdminRequest::Range {
            range,
            generation,
            change,
        } => ranges::weigh(cluster_state, *range, *generation, *change),
        AdminRequest::Node { node, action } => nodes::weigh(cluster_state, *node, *action),
        AdminRequest::Maintain { node, duration } => nodes::maintain(cluster_state, *node, *duration),
        AdminRequest::Label { node, labels } => nodes::label(cluster_state, *node, labels),
        AdminRequest::Rules(rules) => rules::weigh(cluster_state, rules),
    }
}

/// Returns the command that records a refused admin request in the journal.
pub fn refusal(cluster_state: &ClusterState, request: &AdminRequest, why: &AdminError) -> Command {
    let to = |node: &Option<u64>| node.map_or("the best node".to_owned(), |node| format!("node {node}"));
    let (kind, what) = match request {
        AdminRequest::Range { range, change, .. } => {
            let what = match change {
                Change::Add { to: node } => format!("add-replica on {}", to(node)),
                Change::Remove { from } => format!("remove-replica on node {from}"),
                Change::Move { from, to: node } => format!("move-replica from node {from} to {}", to(node)),
                Change::Lead { to: node } => format!("transfer-leader to {}", to(node)),
                Change::Merge | Change::MergeWith { .. } => "merge".to_owned(),
            };
            (JournalKind::Operation, format!("range {range}: {what}"))
        }
        AdminRequest::Node { node, action } => {
            let action = format!("{action:?}").to_lowercase();
            (JournalKind::Node, format!("node {node}: {action}"))
        }
        AdminRequest::Maintain { node, .. } => {
            (JournalKind::Node, format!("node {node}: drain for maintenance"))
        }
        AdminRequest::Label { node, .. } => (JournalKind::Node, format!("node {node}: change labels")),
        AdminRequest::Rules(_) => (
            JournalKind::Settings,
            format!("change the placement rules from {}", cluster_state.settings),
        ),
    };
    let up = cluster_state
        .nodes
        .keys()
        .copied()
        .filter(|node| is_up(cluster_state, *node));
    let hint = why.hint.as_ref().map(|hint| format!("; {hint}"));
    Command::Decline {
        kind,
        inputs: words::cut(format!("{what}, {BY_HAND}; reachable: {}", words::nodes(up))),
        reason: words::cut(why.message.clone() + &hint.unwrap_or_default()),
    }
}

/// Returns the cluster state after the meta group has applied `command`. Only changes to nodes and settings
/// are applied.
pub fn after(cluster_state: &ClusterState, command: &Command) -> ClusterState {
    let mut then = cluster_state.clone();
    match command {
        Command::SetNode { node, state, .. } => {
            then.nodes.entry(node.0).and_modify(|node| node.state = *state);
        }
        Command::Maintain { node, .. } => {
            then.nodes
                .entry(node.0)
                .and_modify(|node| node.state = NodeState::Draining);
        }
        Command::Stay { node } => {
            then.nodes
                .entry(node.0)
                .and_modify(|node| node.state = NodeState::Joined);
        }
        Command::Label { node, labels } => {
            then.nodes.entry(node.0).and_modify(|node| relabel(node, labels));
        }
        Command::Configure(settings) => then.settings = settings.clone(),
        _ => {}
    }
    then
}

/// Applies label changes to `node`. A removed label is simply dropped, because the value from the node's own
/// configuration is not known here.
fn relabel(node: &mut Node, labels: &BTreeMap<String, Option<String>>) {
    for (name, value) in labels {
        match value {
            Some(value) => node.labels.insert(name.clone(), value.clone()),
            None => node.labels.remove(name),
        };
    }
}

/// Returns the number of replicas that `range` should have if there are enough nodes.
pub(crate) fn wanted(cluster_state: &ClusterState, range: u64) -> usize {
    let rule = usize::from(cluster_state.settings.replicas);
    let serving = cluster_state.nodes.values().filter(|node| node.state.serves());
    let serving = serving.filter(|node| cluster_state.settings.missing_label(&node.labels).is_none());
    match GroupId(range) {
        GroupId::META if serving.count() >= META_REPLICAS => rule.max(META_REPLICAS),
        GroupId::META => rule.max(USUAL_REPLICAS),
        _ => rule,
    }
}

/// Returns `true` if `count` replicas are a majority of `of` replicas.
pub fn is_majority(count: usize, of: usize) -> bool {
    count * 2 > of
}

/// Returns `true` if the node's disk is nearly full.
pub(crate) fn is_full(cluster_state: &ClusterState, node: u64) -> bool {
    cluster_state.nodes.get(&node).is_some_and(Node::is_full)
}

/// Formats a duration in its two largest units: `45s`, `1m 30s`, `2h`.
pub fn format_duration(duration: Duration) -> String {
    let seconds = duration.as_millis().div_ceil(1000);
    match (seconds / 3600, seconds / 60 % 60, seconds % 60) {
        (0, 0, seconds) => format!("{seconds}s"),
        (0, minutes, 0) => format!("{minutes}m"),
        (0, minutes, seconds) => format!("{minutes}m {seconds}s"),
        (hours, 0, _) => format!("{hours}h"),
        (hours, minutes, _) => format!("{hours}h {minutes}m"),
    }
}

fn conflict(why: impl Into<String>) -> AdminError {
    AdminError::new(ErrorKind::Conflict, why)
}

/// Returns the node with this ID, or an error if it is unknown or has left the cluster.
fn known(cluster_state: &ClusterState, id: u64) -> Result<&Node, AdminError> {
    match cluster_state.nodes.get(&id) {
        None => Err(
            AdminError::new(ErrorKind::NotFound, format!("there is no node {id}"))
                .hint("`flotilla node ls` lists the nodes"),
        ),
        Some(node) if node.state == NodeState::Left => {
            Err(conflict(Refused::Left { node: id }.explanation()))
        }
        Some(node) => Ok(node),
    }
}

/// Refuses a request while moves are suspended. A node that reaches only a minority of the cluster cannot
/// judge what is safe.
fn check_view(cluster_state: &ClusterState) -> Result<(), AdminError> {
    match &cluster_state.hold[..] {
        "" => Ok(()),
        hold => Err(
            AdminError::new(ErrorKind::NotHealthy, format!("all moves are suspended: {hold}"))
                .hint("try again in a moment, or ask another node with --endpoints"),
        ),
    }
}

/// Returns the reason why the node cannot hold replicas, or `None` if it can.
fn obstacle(settings: &Settings, id: u64, node: &Node) -> Option<String> {
    let why = match node.state {
        NodeState::Expected => "has not joined yet".to_owned(),
        NodeState::Leaving => "is leaving".to_owned(),
        NodeState::Left => "has left".to_owned(),
        _ if node.health != Health::Live => "is down".to_owned(),
        _ => {
            let (name, value) = settings.missing_label(&node.labels)?;
            format!("has no label {name}={value}")
        }
    };
    Some(format!("node {id} {why}"))
}

/// Refuses a change from `now` to `then` that leaves fewer eligible nodes than a range needs replicas.
fn check_room(now: &ClusterState, then: &ClusterState) -> Result<(), AdminError> {
    let rule = usize::from(then.settings.replicas);
    let data = now.ranges.iter().filter(|(id, _)| GroupId(**id) != GroupId::META);
    let most = data.map(|(_, range)| range.homes.len()).max().unwrap_or_default();
    // Count the eligible nodes as well as the existing replicas, because ranges may still be adding replicas
    // on those nodes, as they do just after `--replicas 5`.
    let can_host = |(id, node): &(&u64, &Node)| obstacle(&now.settings, **id, node).is_none();
    let most = most.max(now.nodes.iter().filter(can_host).count());
    let needed = if then.settings.replicas > now.settings.replicas {
        rule
    } else {
        rule.min(most)
    };
    let present = then
        .nodes
        .iter()
        .filter(|(_, node)| node.state != NodeState::Left);
    let unfit: Vec<(&u64, &Node)> = present
        .clone()
        .filter(|(id, node)| obstacle(&then.settings, **id, node).is_some())
        .collect();
    let hosts = present.count() - unfit.len();
    if hosts >= needed {
        return Ok(());
    }
    // List only the nodes whose state the request does not change. The request is refused, so the node that
    // it would remove must not be described as leaving.
    let others = unfit
        .into_iter()
        .filter(|(id, node)| now.nodes[*id].state == node.state);
    let obstacles: Vec<String> = others
        .filter_map(|(id, node)| obstacle(&then.settings, *id, node))
        .collect();
    let why = format!(
        "{} would be left for {}",
        counted(hosts, "node"),
        counted(needed, "replica")
    );
    let hint = if then.settings.require.is_empty() {
        "add a node first (`flotilla start --join`), or lower the replica count (`flotilla balance \
             rules --replicas`)"
    } else {
        "give more nodes the required labels (`flotilla node label`), or first add a node that has them"
    };
    Err(conflict(why + &aside(&obstacles)).hint(hint))
}

/// Formats the first few `reasons` in parentheses. Returns an empty string if there are none.
fn aside(reasons: &[String]) -> String {
    match reasons {
        [] => String::new(),
        reasons => format!(" ({})", reasons[..reasons.len().min(NAMED_MAX)].join(", ")),
    }
}

#[cfg(test)]
mod race_tests;
#[cfg(test)]
mod tests;
