//! Recovers the admin request from a command that an older command line sends without a condition, so that
//! the node can check the request again and submit it with one.
//!
//! The command alone does not always identify the request. `Configure` holds all settings, not only the
//! changed ones, and `undrain` sends the same command as `decommission --cancel`. The cluster state that the
//! client last received resolves both ambiguities.

use super::{AdminRequest, Change, NodeAction, Rules};
use crate::cluster_state::ClusterState;
use flotilla_meta::{Command, NodeState, OperationKind, Planned, Settings};
use std::collections::BTreeSet;

/// The parts of a cluster state that are needed to interpret a client's command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Baseline {
    settings: Settings,
    leaving: BTreeSet<u64>,
}

impl Baseline {
    /// Extracts the parts of `cluster_state` that are needed to interpret later commands of the client to
    /// which that state is sent.
    pub fn of(cluster_state: &ClusterState) -> Baseline {
        let nodes = cluster_state.nodes.iter();
        let leaving = nodes.filter(|(_, node)| node.state == NodeState::Leaving);
        Baseline {
            settings: cluster_state.settings.clone(),
            leaving: leaving.map(|(id, _)| *id).collect(),
        }
    }

    /// Returns the admin request that produces `command` in the cluster state that the client last received,
    /// or `None` if no request does.
    pub fn order_of(&self, command: &Command) -> Option<AdminRequest> {
        Some(match command {
            Command::SetNode { node, state, .. } => {
                let action = match state {
                    NodeState::Draining => NodeAction::Drain,
                    NodeState::Leaving => NodeAction::Decommission,
                    NodeState::Joined if self.leaving.contains(&node.0) => NodeAction::Stay,
                    NodeState::Joined => NodeAction::Undrain,
                    NodeState::Expected | NodeState::Left => return None,
                };
                AdminRequest::Node { node: node.0, action }
            }
            Command::Label { node, labels } => AdminRequest::Label {
                node: node.0,
                labels: labels.clone(),
            },
            Command::Configure(settings) => AdminRequest::Rules(self.changes_to(settings)),
            Command::Begin(planned) => range_order(planned)?,
            _ => return None,
        })
    }

    fn changes_to(&self, new: &Settings) -> Rules {
        fn changed<T: Clone + PartialEq>(old: &T, new: &T) -> Option<T> {
            (old != new).then(|| new.clone())
        }
        let old = &self.settings;
        Rules {
            replicas: changed(&old.replicas, &new.replicas),
            spread: changed(&old.spread, &new.spread),
            require: changed(&old.require, &new.require),
            is_paused: changed(&old.is_paused, &new.is_paused),
            ranges: changed(&old.ranges, &new.ranges),
        }
    }
}

/// Returns the admin request that starts exactly the operation `planned`. The request names the target node
/// that the client chose, because the client reports that node to its user.
fn range_order(planned: &Planned) -> Option<AdminRequest> {
    let node = planned.node.0;
    let to = Some(planned.node.0);
    let change = match planned.kind {
        OperationKind::AddReplica => Change::Add { to },
        OperationKind::RemoveReplica => Change::Remove { from: node },
        OperationKind::MoveReplica { from } => Change::Move { from: from.0, to },
        OperationKind::TransferLeader => Change::Lead { to },
        OperationKind::MergeRange { into } => {
            return Some(AdminRequest::Range {
                range: into.0,
                generation: None,
                change: Change::MergeWith {
                    right: planned.group.0,
                },
            });
        }
        OperationKind::SplitRange => return None,
    };
    Some(AdminRequest::Range {
        range: planned.group.0,
        generation: Some(planned.generation),
        change,
    })
}
