//! Finds the leaders that an operator has chosen, so that they do not return to their clients a second later.

use super::BY_HAND;
use crate::cluster_state::ClusterState;
use flotilla_meta::{Operation, OperationKind};
use std::collections::BTreeSet;
use std::time::Duration;

/// The time after a manual transfer for which the leader does not follow its clients.
const RESPECTED: Duration = Duration::from_secs(600);

/// Returns the ranges whose current leader was the target of a recent manual transfer among the meta group's
/// `operations`. `now` is the time in milliseconds since 1970.
pub fn manual_leaders(cluster_state: &ClusterState, operations: &[Operation], now: u64) -> BTreeSet<u64> {
    let manual = operations.iter().filter(|operation| {
        let planned = &operation.planned;
        let range = cluster_state.ranges.get(&planned.group.0);
        // The reason is the only record of an operation's author, and the user's name follows it.
        planned.kind == OperationKind::TransferLeader
            && planned.reason.starts_with(BY_HAND)
            && range.is_some_and(|range| range.leader == Some(planned.node.0))
            && Duration::from_millis(now.abs_diff(operation.changed)) < RESPECTED
    });
    manual.map(|operation| operation.planned.group.0).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{cluster, running, with_equal};

    #[test]
    fn a_manual_transfer_counts_for_ten_minutes_while_its_target_leads() {
        let cluster_state = with_equal(cluster(&["a"; 3]), 1);
        let counts = |reason: &str, target: u64, now: u64| {
            let mut transfer = running(OperationKind::TransferLeader, 2, target);
            transfer.planned.reason = reason.to_owned();
            manual_leaders(&cluster_state, &[transfer], now).contains(&2)
        };
        // Released command lines send this text.
        let manual = "requested by an operator [by alice]";
        assert!(counts(manual, 1, 599_999));
        assert!(!counts(manual, 1, 600_000));
        assert!(!counts(manual, 2, 0));
        assert!(!counts("leaders: node 2 has 9, node 1 has 3", 1, 0));
    }
}
