//! Checks an operator's order against the picture, so that a dry run and the order itself are refused alike.
//! `submit.rs` then sends the order with the condition that the checked state still holds.

mod conditions;
mod error;
mod nodes;
mod ranges;
mod rules;
mod submit;
mod unconditional;

use crate::cluster_state::{ClusterState, Health, Node, is_up};
use crate::planning::lacks;
use crate::replica_count::{META_REPLICAS, USUAL_REPLICAS};
use crate::words;
use crate::words::counted;
pub use error::{AdminError, ErrorKind};
use flotilla_meta::{Command, JournalKind, NodeState, Refused, Settings};
use multiraft::GroupId;
use std::collections::BTreeMap;
use std::time::Duration;

pub use conditions::condition_for;
pub use rules::Rules;
pub use submit::{Channel, Submitted, operation_of, submit};
pub use unconditional::Baseline;

/// Nodes or ranges that a sentence names.
const NAMED_MAX: usize = 8;
/// Why it is done, as the journal has it.
const BY_HAND: &str = "ordered by an operator";

/// What an operator wants.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AdminRequest {
    /// Replicas or the leader of a range move.
    Range {
        /// Its id.
        range: u64,
        /// Only if it is still of this generation.
        generation: Option<u64>,
        /// What moves.
        change: Change,
    },
    /// Something is to become of a node.
    Node {
        /// Its id.
        node: u64,
        /// What.
        action: NodeAction,
    },
    /// Drains a node for a limited time, during which its replicas are not replaced.
    Maintain {
        /// The node's ID.
        node: u64,
        /// The duration from now on.
        duration: Duration,
    },
    /// Labels of a node.
    Label {
        /// Its id.
        node: u64,
        /// By name; None: what the node says itself counts again.
        labels: BTreeMap<String, Option<String>>,
    },
    /// How replicas are placed, and whether they are moved to balance.
    Rules(Rules),
}

/// What moves in a range. Where no node is named, the best one is chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// One replica more.
    Add {
        /// On this node.
        to: Option<u64>,
    },
    /// One replica less.
    Remove {
        /// The one on this node.
        from: u64,
    },
    /// A replica goes to another node.
    Move {
        /// From this one.
        from: u64,
        /// To this one.
        to: Option<u64>,
    },
    /// Another replica leads.
    Lead {
        /// The one on this node.
        to: Option<u64>,
    },
    /// The range takes the keys of its right neighbour, which ends.
    Merge,
    /// Merges the right neighbour into the range, but only if the neighbour is still this one.
    MergeWith {
        /// The neighbour's ID.
        right: u64,
    },
}

/// What is to become of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeAction {
    /// It leads nothing, so that it can be stopped for a while.
    Drain,
    /// It leads again.
    Undrain,
    /// Its replicas go to other nodes, and it leaves for good.
    Decommission,
    /// It does not leave after all.
    Stay,
    /// It is down, and leaves without being waited for.
    Replace,
}

/// What comes of an order that is not refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    /// For the meta group; None: it is so already.
    pub command: Option<Command>,
    /// What will happen, in words.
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

/// What an order leads to, or why it is refused and what to do about that.
pub fn weigh(cluster_state: &ClusterState, order: &AdminRequest) -> Result<Decision, AdminError> {
    match order {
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

/// What puts it into the journal that an order was refused.
pub fn refusal(cluster_state: &ClusterState, order: &AdminRequest, why: &AdminError) -> Command {
    let to = |node: &Option<u64>| node.map_or("the best node".to_owned(), |node| format!("node {node}"));
    let (kind, what) = match order {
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
        AdminRequest::Label { node, .. } => (JournalKind::Node, format!("node {node}: other labels")),
        AdminRequest::Rules(_) => (
            JournalKind::Settings,
            format!("other rules than {}", cluster_state.settings),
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
        inputs: words::cut(format!("{what}, {BY_HAND}; heard: {}", words::nodes(up))),
        reason: words::cut(why.message.clone() + &hint.unwrap_or_default()),
    }
}

/// The picture as it is once the meta group has done this, as far as nodes and rules go.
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

/// What the node says itself is not known here: a label that is taken back is gone.
fn relabel(node: &mut Node, labels: &BTreeMap<String, Option<String>>) {
    for (name, value) in labels {
        match value {
            Some(value) => node.labels.insert(name.clone(), value.clone()),
            None => node.labels.remove(name),
        };
    }
}

/// Replicas that a range should have, in a cluster with as many nodes.
pub(crate) fn wanted(cluster_state: &ClusterState, range: u64) -> usize {
    let rule = usize::from(cluster_state.settings.replicas);
    let serving = cluster_state.nodes.values().filter(|node| node.state.serves());
    let serving = serving.filter(|node| lacks(node, &cluster_state.settings).is_none());
    match GroupId(range) {
        GroupId::META if serving.count() >= META_REPLICAS => rule.max(META_REPLICAS),
        GroupId::META => rule.max(USUAL_REPLICAS),
        _ => rule,
    }
}

/// Whether so many of a range's replicas can decide without the others.
pub fn is_majority(count: usize, of: usize) -> bool {
    count * 2 > of
}

/// Whether the node's disk is nearly full.
pub(crate) fn is_full(cluster_state: &ClusterState, node: u64) -> bool {
    cluster_state.nodes.get(&node).is_some_and(Node::is_full)
}

/// Formats a duration in its two largest units: `45s`, `1m 30s`, `2h`.
pub fn spoken(duration: Duration) -> String {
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

/// A node of the cluster that did not leave.
fn known(cluster_state: &ClusterState, id: u64) -> Result<&Node, AdminError> {
    match cluster_state.nodes.get(&id) {
        None => Err(
            AdminError::new(ErrorKind::NotFound, format!("there is no node {id}"))
                .hint("`flotilla node ls` lists them"),
        ),
        Some(node) if node.state == NodeState::Left => Err(conflict(Refused::Left { node: id }.to_string())),
        Some(node) => Ok(node),
    }
}

/// Who hears few nodes cannot judge what is safe.
fn check_view(cluster_state: &ClusterState) -> Result<(), AdminError> {
    match &cluster_state.hold[..] {
        "" => Ok(()),
        hold => Err(
            AdminError::new(ErrorKind::NotHealthy, format!("nothing is moved now: {hold}"))
                .hint("try again in a moment, or ask another node with --endpoints"),
        ),
    }
}

/// Why a node can have no replicas; None: it can.
fn obstacle(settings: &Settings, id: u64, node: &Node) -> Option<String> {
    let why = match node.state {
        NodeState::Expected => "has not joined yet".to_owned(),
        NodeState::Leaving => "is leaving".to_owned(),
        NodeState::Left => "has left".to_owned(),
        _ if node.health != Health::Live => "is down".to_owned(),
        _ => {
            let mut required = settings.require.iter();
            let (name, value) = required.find(|(name, value)| node.labels.get(*name) != Some(value))?;
            format!("has no label {name}={value}")
        }
    };
    Some(format!("node {id} {why}"))
}

/// Refuses what leaves fewer nodes for replicas than a range has.
fn check_room(now: &ClusterState, then: &ClusterState) -> Result<(), AdminError> {
    let rule = usize::from(then.settings.replicas);
    let data = now.ranges.iter().filter(|(id, _)| GroupId(**id) != GroupId::META);
    let most = data.map(|(_, range)| range.homes.len()).max().unwrap_or_default();
    // Ranges may still be growing onto the nodes that can have replicas, as just after `--replicas 5`.
    let can_host = |(id, node): &(&u64, &Node)| obstacle(&now.settings, **id, node).is_none();
    let most = most.max(now.nodes.iter().filter(can_host).count());
    let needed = match then.settings.replicas > now.settings.replicas {
        true => rule,
        false => rule.min(most),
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
    // The node that this order would take out is not leaving, because the order is refused.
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
    let hint = match then.settings.require.is_empty() {
        true => {
            "add a node first (`flotilla start --join`), or have fewer replicas (`flotilla balance rules --replicas`)"
        }
        false => {
            "give more nodes the required labels (`flotilla node label`), or add a node first that has them"
        }
    };
    Err(conflict(why + &aside(&obstacles)).hint(hint))
}

/// Reasons in parentheses, if there are any.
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
