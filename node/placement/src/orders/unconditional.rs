//! Recovers the order from a command that an older command line sends without a condition, so that the node can
//! check it again and submit it with one.
//!
//! The command alone does not always show the order. `Configure` holds all settings, not only the changed ones,
//! and `undrain` sends the same command as `decommission --cancel`. The picture that the client last received
//! resolves both.

use super::{Change, Order, Rules, Wish};
use crate::picture::Picture;
use flotilla_meta::{Command, NodeState, OperationKind, Planned, Settings};
use std::collections::BTreeSet;

/// The parts of a picture that are needed to interpret a client's command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Baseline {
    settings: Settings,
    leaving: BTreeSet<u64>,
}

impl Baseline {
    pub fn of(picture: &Picture) -> Baseline {
        let nodes = picture.nodes.iter();
        let leaving = nodes.filter(|(_, node)| node.state == NodeState::Leaving);
        Baseline {
            settings: picture.settings.clone(),
            leaving: leaving.map(|(id, _)| *id).collect(),
        }
    }

    /// Returns the order that leads to `command` in this baseline, or `None` if no order does.
    pub fn order_of(&self, command: &Command) -> Option<Order> {
        Some(match command {
            Command::SetNode { node, state, .. } => {
                let wish = match state {
                    NodeState::Draining => Wish::Drain,
                    NodeState::Leaving => Wish::Decommission,
                    NodeState::Joined if self.leaving.contains(&node.0) => Wish::Stay,
                    NodeState::Joined => Wish::Undrain,
                    NodeState::Expected | NodeState::Left => return None,
                };
                Order::Node { node: node.0, wish }
            }
            Command::Label { node, labels } => Order::Label {
                node: node.0,
                labels: labels.clone(),
            },
            Command::Configure(settings) => Order::Rules(self.changes_to(settings)),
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

/// Returns the order for exactly this operation. It keeps the chosen node, which the client reports to its user.
fn range_order(planned: &Planned) -> Option<Order> {
    let (node, to) = (planned.node.0, Some(planned.node.0));
    let change = match planned.kind {
        OperationKind::AddReplica => Change::Add { to },
        OperationKind::RemoveReplica => Change::Remove { from: node },
        OperationKind::MoveReplica { from } => Change::Move { from: from.0, to },
        OperationKind::TransferLeader => Change::Lead { to },
        OperationKind::MergeRange { into } => {
            return Some(Order::Range {
                range: into.0,
                generation: None,
                change: Change::MergeWith {
                    right: planned.group.0,
                },
            });
        }
        OperationKind::SplitRange => return None,
    };
    Some(Order::Range {
        range: planned.group.0,
        generation: Some(planned.generation),
        change,
    })
}
