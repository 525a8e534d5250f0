//! Turns the meta group's operations into events, so that each split, merge and move appears once, with its result.
//! Performs no I/O.

use super::event::{TimelineEvent, Topic};
use crate::ranges::split_journal::new_ranges;
use flotilla_meta::record::MANUAL_REASON;
use flotilla_meta::{Operation, OperationKind, OperationState};
use std::collections::BTreeMap;

/// The number of operations that a node keeps.
const OPERATIONS_MAX: usize = 512;
/// The starts of the actions in the security log that only request or cancel an operation.
const REQUESTS: [&str; 3] = ["split ", "start ", "end operation "];

/// Returns `true` if the `action` of an administrative request leads to an operation, which has its own event.
pub(super) fn is_operation_request(action: &str) -> bool {
    REQUESTS.iter().any(|start| action.starts_with(start))
}

/// The latest operations by their ID, including some that the meta group has dropped.
#[derive(Default)]
pub(super) struct KnownOperations(BTreeMap<u64, Operation>);

impl KnownOperations {
    /// Adds `all` operations that the meta group keeps.
    pub(super) fn update(&mut self, all: Vec<Operation>) {
        // A running operation that the meta group no longer lists has ended with an unknown result.
        self.0.retain(|_, known| known.state != OperationState::Running);
        for operation in all {
            // The balancer transfers leadership all the time, and the new leaders are events already.
            let planned = &operation.planned;
            if planned.kind != OperationKind::TransferLeader || planned.reason.starts_with(MANUAL_REASON) {
                self.0.entry(operation.id).or_insert(operation);
            }
        }
        while self.0.len() > OPERATIONS_MAX {
            self.0.pop_first();
        }
    }

    /// Returns the events. `border_of` returns the first key of a range as text, if it is known.
    pub(super) fn events(&self, border_of: impl Fn(u64) -> Option<String>) -> Vec<TimelineEvent> {
        let event = |operation: &Operation| {
            let is_ongoing = operation.state == OperationState::Running;
            let planned = &operation.planned;
            let result = operation.state.to_string();
            let details = [
                operation.step_text(),
                planned.reason.clone(),
                planned.inputs.clone(),
            ];
            let details = details
                .into_iter()
                .filter(|text| !text.is_empty() && *text != result);
            TimelineEvent {
                ended_at: (!is_ongoing).then_some(operation.changed),
                is_ongoing,
                details: details.collect(),
                result: Some(result),
                ..TimelineEvent::new(operation.begun, Topic::Change, describe(operation, &border_of))
            }
        };
        self.0.values().map(event).collect()
    }
}

fn describe(operation: &Operation, border_of: impl Fn(u64) -> Option<String>) -> String {
    let range = operation.planned.group.0;
    let node = operation.planned.node.0;
    match operation.planned.kind {
        // The meta group stores no key, because every role may read its records.
        OperationKind::SplitRange => {
            let borders = Vec::from_iter(new_ranges(&operation.step).into_iter().filter_map(border_of));
            if borders.is_empty() {
                format!("split range {range}")
            } else {
                format!("split range {range} at {}", borders.join(", "))
            }
        }
        OperationKind::MergeRange { into } => format!("merge range {range} into range {}", into.0),
        OperationKind::MoveReplica { from } => {
            format!("move range {range} from node {} to node {node}", from.0)
        }
        OperationKind::AddReplica => format!("add a replica of range {range} on node {node}"),
        OperationKind::RemoveReplica => format!("remove the replica of range {range} from node {node}"),
        OperationKind::TransferLeader => format!("transfer the leadership of range {range} to node {node}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use flotilla_meta::{Command, Ending, NodeState, Planned};
    use multiraft::{GroupId, NodeId};

    fn operation(id: u64, kind: OperationKind, state: OperationState) -> Operation {
        let planned = Planned {
            kind,
            group: GroupId(5),
            generation: 1,
            node: NodeId(4),
            inputs: String::new(),
            reason: "balance".to_owned(),
        };
        Operation {
            id,
            planned,
            state,
            step: "the right part is range 9".to_owned(),
            begun: 10,
            changed: 30,
        }
    }

    #[test]
    fn an_operation_is_one_event_that_outlasts_its_record_in_the_meta_group() {
        let done = OperationState::Ended(Ending::Done);
        let kind = OperationKind::MoveReplica { from: NodeId(1) };
        let mut known = KnownOperations::default();
        known.update(vec![
            operation(1, OperationKind::SplitRange, done),
            operation(2, kind, OperationState::Running),
        ]);
        known.update(vec![
            operation(2, kind, OperationState::Ended(Ending::Failed)),
            operation(3, OperationKind::TransferLeader, done),
        ]);
        let events = known.events(|range| (range == 9).then(|| "cart:5".to_owned()));
        let rows: Vec<_> = events
            .iter()
            .map(|event| (&event.text[..], event.result.as_deref(), event.ended_at))
            .collect();
        let expected = [
            ("split range 5 at cart:5", Some("done"), Some(30)),
            ("move range 5 from node 1 to node 4", Some("failed"), Some(30)),
        ];
        assert_eq!(rows, expected);
    }

    #[test]
    fn only_the_requests_for_operations_are_left_out() {
        let is_left_out = |command: Command| is_operation_request(&command.summary().unwrap());
        let planned = operation(1, OperationKind::AddReplica, OperationState::Running).planned;
        assert!(is_left_out(Command::Begin(planned)));
        assert!(is_left_out(Command::End {
            id: 1,
            ending: Ending::Cancelled,
            reason: String::new(),
        }));
        assert!(!is_left_out(Command::SetNode {
            node: NodeId(1),
            state: NodeState::Draining,
            reason: String::new(),
        }));
    }
}
