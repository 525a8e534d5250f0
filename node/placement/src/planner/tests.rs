//! Tests of the state that the planner keeps between rounds, and of the operations that it aborts.

use super::*;
use crate::tests::{cluster, running, with_equal};
use std::cell::RefCell;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

fn four(ranges: usize) -> ClusterState {
    with_equal(cluster(&["a"; 4]), ranges)
}

#[test]
fn a_move_to_a_node_that_is_full_or_leaves_is_given_up() {
    let mut cluster_state = four(1);
    let from = NodeId(3);
    let operation = running(OperationKind::MoveReplica { from }, 2, 4);
    let mut is_given_up = |state, unfit: &str| {
        let node = cluster_state.nodes.get_mut(&4).unwrap();
        node.state = state;
        node.unfit = unfit.to_owned();
        abort_reason(&cluster_state, &operation, Duration::ZERO).is_some()
    };
    assert!(!is_given_up(NodeState::Joined, "its disk is slow"));
    assert!(is_given_up(NodeState::Joined, "its disk is nearly full"));
    assert!(is_given_up(NodeState::Leaving, ""));
}

/// A meta group that records the IDs of the operations that the planner ends.
#[derive(Default)]
struct EndedOperations(RefCell<Vec<u64>>);

impl MetaGroup for EndedOperations {
    async fn propose(&self, command: &Command) -> Result<Answer, Failed> {
        if let Command::Conditional { request, .. } = command
            && let Ok(Command::End { id, .. }) = Command::decode(request)
        {
            self.0.borrow_mut().push(id);
        }
        Ok(Answer::Done)
    }
}

#[test]
fn an_operation_fails_after_ten_monotonic_minutes_without_a_report() {
    let mut memory = PlannerMemory::default();
    let start = Instant::now();
    let mut is_ended = |changed: u64, minutes: u64| {
        let mut cluster_state = four(1);
        let operation = running(OperationKind::MoveReplica { from: NodeId(3) }, 2, 4);
        cluster_state.running.push(Operation { changed, ..operation });
        let client = EndedOperations::default();
        let planner = Planner { client };
        let now = start + Duration::from_secs(60 * minutes);
        let round = pin!(planner.run_round(cluster_state, &mut memory, now));
        let result = round.poll(&mut Context::from_waker(Waker::noop()));
        assert!(matches!(result, Poll::Ready(Ok(()))));
        !planner.client.0.take().is_empty()
    };
    assert!(!is_ended(1, 0));
    assert!(!is_ended(1, 9));
    assert!(!is_ended(2, 11), "a new report has arrived");
    assert!(!is_ended(2, 20));
    assert!(is_ended(2, 22));
}

#[test]
fn ranges_in_backoff_do_not_count_against_the_limits() {
    let mut cluster_state = four(12);
    let mut begun = PlannerMemory::default();
    let now = Instant::now();
    let first = plan(&cluster_state).steps;
    let first = &first[..4];
    for step in first {
        begun.history.on_balancing(step.group.0, false, now);
    }
    begun.mark(&mut cluster_state, now);
    let next = plan(&cluster_state).steps;
    assert!(next.len() >= 4 && next.iter().all(|step| !begun.history.was_balanced(step.group.0)));
}

#[test]
fn a_repair_that_fails_again_and_again_waits_longer_each_time() {
    let waits = |count| {
        let mut begun = PlannerMemory::default();
        let start = Instant::now();
        (0..count).for_each(|_| begun.history.on_failure(2, start));
        (0..100).find(|seconds| {
            let mut cluster_state = four(1);
            cluster_state.nodes.get_mut(&3).unwrap().health = Health::Dead;
            begun.mark(&mut cluster_state, start + Duration::from_secs(*seconds));
            plan(&cluster_state).repairs == 1
        })
    };
    assert_eq!([1, 2, 4, 99].map(waits), [0, 1, 7, 30].map(Some));
}

#[test]
fn repairs_that_succeed_hold_up_no_other() {
    let mut cluster_state = four(1);
    let mut begun = PlannerMemory::default();
    cluster_state.nodes.get_mut(&3).unwrap().health = Health::Dead;
    let repair = plan(&cluster_state).steps.remove(0);
    let (_, healed, _) = crate::forecast(&cluster_state, 1);
    let now = Instant::now();
    // Only the second failure in a row causes a wait.
    let rounds = [
        (&healed, Backoff::None),
        (&healed, Backoff::None),
        (&cluster_state, Backoff::None),
        (&cluster_state, Backoff::All),
    ];
    for (after, backoff) in rounds {
        begun.repairs.insert(7, repair.clone());
        begun.count_failures(after, now);
        assert_eq!(begun.history.backoff(repair.group.0, now), backoff);
    }
}

#[test]
fn blocked_ranges_are_journaled_once() {
    let mut cluster_state = with_equal(cluster(&["a"; 3]), 100);
    let mut begun = PlannerMemory::default();
    cluster_state.nodes.get_mut(&3).unwrap().health = Health::Dead;
    let mut entries = || begun.newly_blocked(&plan(&cluster_state).blocked, Instant::now());
    let first = entries();
    assert!(matches!(&first[..], [Command::Decline { reason, .. }] if reason.contains("start node 3 again")));
    assert_eq!(entries(), []);
}

#[test]
fn a_reachable_node_has_left_once_it_reports_no_replicas() {
    let mut cluster_state = four(1);
    let mut begun = PlannerMemory::default();
    let now = Instant::now();
    cluster_state.nodes.get_mut(&4).unwrap().state = NodeState::Leaving;
    cluster_state.held.insert(4, 1);
    assert_eq!(begun.gone(&cluster_state, now), []);
    assert!(
        begun.gone(&cluster_state, now + CLEAN_UP)[0]
            .1
            .contains("has not confirmed")
    );
    cluster_state.held.insert(4, 0);
    assert_eq!(PlannerMemory::default().gone(&cluster_state, now).len(), 1);
}

#[test]
fn a_node_has_not_left_while_a_replica_is_on_its_way_there() {
    let mut cluster_state = four(1);
    let from = NodeId(3);
    assert!(is_empty(&cluster_state, 4) && !is_empty(&cluster_state, 3));
    cluster_state
        .running
        .push(running(OperationKind::MoveReplica { from }, 2, 4));
    assert!(!is_empty(&cluster_state, 4));
}

#[test]
fn a_node_that_was_just_killed_gets_no_leaders() {
    let mut cluster_state = with_equal(cluster(&["a"; 3]), 12);
    for (id, range) in &mut cluster_state.ranges {
        range.leader = Some(id % 2 + 1);
    }
    let goes_to_3 = |cluster_state: &ClusterState| {
        plan(cluster_state)
            .steps
            .iter()
            .any(|step| step.node == NodeId(3))
    };
    assert!(goes_to_3(&cluster_state));
    // Node 3's link is still up, but only the other nodes have reported their usage.
    cluster_state.held.extend([(1, 12), (2, 12)]);
    crate::compose::mark_unresponsive(&mut cluster_state);
    assert!(!goes_to_3(&cluster_state));
}

#[test]
fn the_end_of_maintenance_is_checked_by_the_clock_of_the_meta_group() {
    let mut cluster_state = four(1);
    assert_eq!(maintenance_to_check(&cluster_state), []);
    let ahead = u64::MAX / 2; // This meta group time is far ahead of any wall clock.
    cluster_state.maintenance = BTreeMap::from([(1, ahead + 9), (2, ahead), (3, ahead + 5)]);
    assert_eq!(maintenance_to_check(&cluster_state), [NodeId(2)]);
    cluster_state.meta_clock = ahead + 5;
    assert_eq!(maintenance_to_check(&cluster_state), [NodeId(2), NodeId(3)]);
}
