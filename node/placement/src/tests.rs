//! Tests of the planner's priorities and of the messages for operators.

use crate::cluster_state::{ClusterState, Health, Node, Range};
use crate::compose::{add_usage, hold};
use crate::explain::PlanStatus;
use crate::plan::{Plan, plan};
use crate::properties::check;
use crate::usage::{Usage, Used};
use crate::wanted;
use crate::{explain_node, explain_range, forecast};
use flotilla_meta::fault::{Fault, described};
use flotilla_meta::{NodeState, Operation, OperationKind, OperationState, Planned};
use multiraft::{GroupId, NodeId};
use multiraft_planner::planning::{COMING_MAX, GOING_MAX};
use std::collections::BTreeMap;

/// Returns a cluster of live nodes, numbered from 1, in these zones.
pub(crate) fn cluster(zones: &[&str]) -> ClusterState {
    let node = |zone: &&str| Node {
        state: NodeState::Joined,
        health: Health::Live,
        unfit: String::new(),
        labels: BTreeMap::from([("zone".to_owned(), (*zone).to_owned())]),
    };
    ClusterState {
        nodes: (1..).zip(zones.iter().map(node)).collect(),
        ..ClusterState::default()
    }
}

/// Adds ranges with IDs from 2 on and replicas on the given nodes. The first node of each range leads it.
fn with(mut cluster_state: ClusterState, ranges: &[&[u64]]) -> ClusterState {
    for (id, homes) in (2..).zip(ranges) {
        let range = Range {
            generation: 7,
            homes: homes.to_vec(),
            leader: homes.first().copied(),
            ..Range::default()
        };
        cluster_state.ranges.insert(id, range);
    }
    cluster_state
}

/// Adds `count` ranges on nodes 1, 2 and 3.
pub(crate) fn with_equal(cluster_state: ClusterState, count: usize) -> ClusterState {
    let homes: &[u64] = &[1, 2, 3];
    with(cluster_state, &vec![homes; count])
}

fn node(cluster_state: &mut ClusterState, id: u64) -> &mut Node {
    cluster_state.nodes.get_mut(&id).expect("it is there")
}

pub(crate) fn running(kind: OperationKind, range: u64, node: u64) -> Operation {
    let planned = Planned {
        kind,
        group: GroupId(range),
        generation: 7,
        node: NodeId(node),
        inputs: String::new(),
        reason: "it must be".to_owned(),
    };
    Operation {
        id: range,
        planned,
        state: OperationState::Running,
        step: "it catches up".to_owned(),
        begun: 0,
        changed: 0,
    }
}

/// Formats steps for comparison. `2: 3 -> 4` moves range 2's replica from node 3 to node 4, `2: -3` removes
/// it, and `2: 3 leads` transfers leadership to node 3.
fn format_steps(steps: &[Planned]) -> Vec<String> {
    let told = steps.iter().map(|step| {
        let range = step.group.0;
        let node = step.node.0;
        match step.kind {
            OperationKind::MoveReplica { from } => format!("{range}: {} -> {node}", from.0),
            OperationKind::RemoveReplica => format!("{range}: -{node}"),
            OperationKind::TransferLeader => format!("{range}: {node} leads"),
            other => panic!("{other}"),
        }
    });
    told.collect()
}

/// Returns the formatted repairs of the next plan, after checking the plan's invariants.
fn repairs(cluster_state: &ClusterState) -> Vec<String> {
    let plan = plan(cluster_state);
    check(cluster_state, &plan);
    format_steps(&plan.steps[..plan.repairs])
}

fn blocked(cluster_state: &ClusterState) -> String {
    let blocked = plan(cluster_state).blocked;
    let told = blocked
        .iter()
        .map(|blocked| format!("{}: {}", blocked.range, blocked.why));
    told.collect::<Vec<_>>().join("\n")
}

#[test]
fn repairs_come_in_the_order_of_urgency() {
    let mut cluster_state = cluster(&["a", "b", "c", "a", "b", "c", "a", "b", "c", "d"]);
    cluster_state.settings.replicas = 3;
    cluster_state.settings.require = BTreeMap::from([("disk".to_owned(), "ssd".to_owned())]);
    for (id, node) in &mut cluster_state.nodes {
        let disk = if *id == 3 { "hdd" } else { "ssd" };
        node.labels.insert("disk".to_owned(), disk.to_owned());
    }
    node(&mut cluster_state, 1).health = Health::Dead;
    node(&mut cluster_state, 2).state = NodeState::Leaving;
    let ranges: [&[u64]; 6] = [
        &[4, 7, 8],       // two replicas in one zone
        &[4, 5, 6, 7],    // a surplus replica
        &[3, 4, 5],       // a replica on a node without the required label
        &[2, 4, 6],       // a replica on a leaving node
        &[1, 5, 6, 7, 8], // a lost replica; tolerates one more failure
        &[1, 5, 6],       // a lost replica; tolerates no more failures
    ];
    let cluster_state = with(cluster_state, &ranges);
    let order: Vec<String> = repairs(&cluster_state)
        .iter()
        .map(|step| step[..1].to_owned())
        .collect();
    assert_eq!(order, ["7", "6", "5", "4", "3", "2"]);
}

#[test]
fn a_replica_goes_to_an_unused_zone_and_then_to_the_emptiest_node() {
    let mut cluster_state = with(cluster(&["a", "b", "c", "c", "c"]), &[&[1, 2, 3], &[1, 2, 4]]);
    node(&mut cluster_state, 3).health = Health::Dead;
    assert_eq!(repairs(&cluster_state), ["2: 3 -> 5"]);
    node(&mut cluster_state, 5).unfit = "its disk is nearly full".to_owned();
    assert_eq!(repairs(&cluster_state), ["2: 3 -> 4"]);
    node(&mut cluster_state, 4).state = NodeState::Draining;
    assert_eq!(repairs(&cluster_state), [""; 0]);
    let why = blocked(&cluster_state);
    let words = [
        "start node 3 again",
        "node 4 is drained",
        "node 5 cannot take more load: its disk is nearly full",
    ];
    assert!(words.iter().all(|words| why.contains(words)), "{why}");
}

#[test]
fn a_silent_node_is_waited_for() {
    let mut cluster_state = with(cluster(&["a", "b", "c", "d"]), &[&[1, 2, 3]]);
    node(&mut cluster_state, 3).health = Health::Silent(100);
    assert_eq!(plan(&cluster_state), Plan::default());
}

#[test]
fn the_plan_skips_a_range_without_a_majority_and_names_the_nodes_to_start() {
    let mut cluster_state = with(cluster(&["a", "b", "c", "d"]), &[&[1, 2, 3]]);
    node(&mut cluster_state, 1).health = Health::Dead;
    node(&mut cluster_state, 2).health = Health::Silent(9);
    assert_eq!(repairs(&cluster_state), [""; 0]);
    assert!(
        blocked(&cluster_state).contains("Start nodes 1 and 2 again"),
        "{}",
        blocked(&cluster_state)
    );
}

#[test]
fn no_live_replica_is_given_up_for_a_lost_one() {
    let mut cluster_state = with(cluster(&["a", "b", "c"]), &[&[1, 2, 3]]);
    node(&mut cluster_state, 3).health = Health::Dead;
    node(&mut cluster_state, 2).state = NodeState::Leaving;
    assert_eq!(
        repairs(&cluster_state),
        ["2: -3"],
        "two replicas are enough for two nodes"
    );
    let cluster_state = with(cluster_state, &[&[1, 2]]);
    assert_eq!(
        repairs(&cluster_state),
        [""; 0],
        "node 3 may come back, and node 2 stays until then"
    );
    assert!(
        blocked(&cluster_state).contains("node 2 is leaving"),
        "{}",
        blocked(&cluster_state)
    );
}

#[test]
fn a_surplus_replica_is_not_removed_while_a_node_is_silent() {
    let mut cluster_state = with(cluster(&["a", "b", "c", "d"]), &[&[1, 2, 3, 4]]);
    node(&mut cluster_state, 4).health = Health::Silent(9);
    assert_eq!(repairs(&cluster_state), [""; 0]);
    assert!(
        blocked(&cluster_state).contains("until every replica on node 4 is available again"),
        "{}",
        blocked(&cluster_state)
    );
    node(&mut cluster_state, 4).health = Health::Dead;
    assert_eq!(repairs(&cluster_state), ["2: -4"]);
}

#[test]
fn nodes_that_leave_take_no_replica_along_that_others_could_have() {
    let mut cluster_state = with(cluster(&["a", "b", "c", "d"]), &[&[1, 2, 3]]);
    node(&mut cluster_state, 3).state = NodeState::Leaving;
    assert_eq!(repairs(&cluster_state), ["2: 3 -> 4"]);
    node(&mut cluster_state, 4).state = NodeState::Left;
    assert_eq!(repairs(&cluster_state), ["2: -3"]);
    cluster_state
        .nodes
        .values_mut()
        .for_each(|node| node.state = NodeState::Leaving);
    assert_eq!(repairs(&cluster_state), [""; 0], "there is nowhere to go");
}

#[test]
fn a_required_label_that_no_node_has_removes_no_replica() {
    let mut cluster_state = with(cluster(&["a", "b", "c", "d"]), &[&[1, 2, 3]]);
    cluster_state.settings.require = BTreeMap::from([("disk".to_owned(), "sdd".to_owned())]);
    assert_eq!(plan(&cluster_state).steps, []);
    assert!(
        blocked(&cluster_state).contains("node 1 lacks the required label disk=sdd"),
        "{}",
        blocked(&cluster_state)
    );
}

#[test]
fn a_node_without_a_zone_is_no_better_place() {
    let mut cluster_state = with(cluster(&["a", "a", "b", "c"]), &[&[1, 2, 3]]);
    node(&mut cluster_state, 4).labels.clear();
    assert_eq!(repairs(&cluster_state), [""; 0]);
    node(&mut cluster_state, 4).labels = BTreeMap::from([("zone".to_owned(), "c".to_owned())]);
    assert_eq!(repairs(&cluster_state), ["2: 1 -> 4"]);
}

#[test]
fn the_meta_group_has_five_replicas_where_there_are_five_nodes() {
    let wanted = |group, nodes| wanted(GroupId(group), nodes, 3);
    assert_eq!(
        [wanted(1, 0), wanted(1, 2), wanted(1, 4), wanted(1, 5)],
        [1, 2, 3, 5]
    );
    assert_eq!(
        [wanted(2, 0), wanted(2, 2), wanted(2, 4), wanted(2, 5)],
        [1, 2, 3, 3]
    );
}

/// Returns a cluster with twelve ranges on three nodes, and a fourth node that is empty.
fn uneven() -> ClusterState {
    with_equal(cluster(&["a", "a", "a", "a"]), 12)
}

#[test]
fn a_new_node_gets_its_share_a_few_at_a_time() {
    let cluster_state = uneven();
    let first = plan(&cluster_state);
    check(&cluster_state, &first);
    let moves = first.steps.iter().filter(|step| step.node == NodeId(4)).count();
    assert_eq!((moves, first.repairs), (COMING_MAX, 0));
    let (_, then, left) = forecast(&cluster_state, 1000);
    assert_eq!(left, []);
    for id in 1..=4 {
        let found = explain_node(&then, id).unwrap();
        assert_eq!((found.replicas, found.leaders), (9, 3), "node {id}");
    }
}

#[test]
fn running_operations_count_as_done_and_against_the_limits() {
    let mut cluster_state = uneven();
    let from = |node| OperationKind::MoveReplica { from: NodeId(node) };
    cluster_state.running = (2..5).map(|range| running(from(range - 1), range, 4)).collect();
    let next = plan(&cluster_state);
    check(&cluster_state, &next);
    assert_eq!(
        next.steps
            .iter()
            .filter(|step| step.node == NodeId(4) && step.kind != OperationKind::TransferLeader)
            .count(),
        1
    );
    let even = with(
        cluster(&["a", "a", "a", "a"]),
        &[&[1, 2, 3], &[2, 3, 4], &[3, 4, 1]],
    );
    let mut even = with(even, &[&[1, 2, 3], &[1, 2, 3], &[3, 4, 1]]);
    even.running = vec![running(from(1), 3, 4)];
    assert_eq!(plan(&even).steps, []);
}

#[test]
fn pausing_stops_rebalancing_but_not_repairs() {
    let mut cluster_state = uneven();
    cluster_state.settings.is_paused = true;
    assert_eq!(plan(&cluster_state).steps, []);
    node(&mut cluster_state, 1).health = Health::Dead;
    assert_eq!(plan(&cluster_state).steps.len(), COMING_MAX);
    cluster_state.hold = "only 1 of 4 nodes responded".to_owned();
    assert_eq!(plan(&cluster_state), Plan::default());
}

#[test]
fn a_range_that_was_moved_three_times_stays_and_is_reported() {
    let mut cluster_state = uneven();
    cluster_state
        .ranges
        .values_mut()
        .for_each(|range| range.moves = 3);
    let plan = plan(&cluster_state);
    assert!(
        plan.steps
            .iter()
            .all(|step| step.kind == OperationKind::TransferLeader)
    );
    assert!(
        plan.blocked[0].why.contains("moved 3 times"),
        "{:?}",
        plan.blocked
    );
    node(&mut cluster_state, 1).health = Health::Dead;
    assert_eq!(
        repairs(&cluster_state).len(),
        COMING_MAX,
        "repairs ignore the limit on moves"
    );
}

#[test]
fn a_busy_leader_hands_over_to_a_node_that_may_lead() {
    let mut cluster_state = with_equal(cluster(&["a", "b", "c"]), 3);
    cluster_state
        .ranges
        .values_mut()
        .for_each(|range| range.requests = 1000);
    node(&mut cluster_state, 2).unfit = "its clock is wrong".to_owned();
    assert_eq!(format_steps(&plan(&cluster_state).steps), ["2: 3 leads"]);
    node(&mut cluster_state, 3).state = NodeState::Draining;
    assert_eq!(plan(&cluster_state).steps, []);
}

#[test]
fn a_node_with_a_slow_network_gets_replicas_but_no_leaders() {
    let mut busy = with_equal(cluster(&["a", "b", "c"]), 3);
    busy.ranges.values_mut().for_each(|range| range.requests = 1000);
    node(&mut busy, 2).unfit = described(Fault::SlowNetwork as u8);
    assert_eq!(format_steps(&plan(&busy).steps), ["2: 3 leads"]);

    let mut damaged = with_a_lost_replica();
    node(&mut damaged, 2).unfit = described(Fault::SlowNetwork as u8);
    assert_eq!(format_steps(&plan(&damaged).steps), ["2: 4 -> 2"]);
}

/// Returns a cluster whose only range has lost its replica on node 4. Only node 2 can take a new one.
fn with_a_lost_replica() -> ClusterState {
    let mut cluster_state = with(cluster(&["a", "b", "c", "b"]), &[&[1, 3, 4]]);
    node(&mut cluster_state, 4).health = Health::Dead;
    cluster_state
}

#[test]
fn a_cluster_whose_nodes_are_all_slow_to_apply_still_repairs_and_uses_a_new_node() {
    for mut overloaded in [with_a_lost_replica(), uneven()] {
        for id in 1..=3 {
            node(&mut overloaded, id).unfit = described(Fault::SlowApply as u8);
        }
        assert!(!plan(&overloaded).steps.is_empty());
    }
}

/// Returns two nodes that lead `count` ranges each. Node 1's ranges get 20 % more requests, and it leads one
/// additional range.
fn busier(count: u64) -> ClusterState {
    let mut cluster_state = cluster(&["a", "b"]);
    for id in 0..=count * 2 {
        let (leader, all) = match id {
            0 => (1, 100_000 * count),
            id if id <= count => (1, 1_200_000),
            _ => (2, 1_000_000),
        };
        let range = Range {
            homes: vec![1, 2],
            leader: Some(leader),
            requests: all / count,
            ..Range::default()
        };
        cluster_state.ranges.insert(id + 2, range);
    }
    cluster_state
}

#[test]
fn a_fifth_more_requests_is_noise_for_few_ranges_and_not_for_many() {
    assert_eq!(plan(&busier(4)).steps, []);
    assert_ne!(plan(&busier(400)).steps, []);
}

#[test]
fn reasons_fit_into_the_journal_however_long_labels_are() {
    let mut cluster_state = with(cluster(&["a", "b", "c", "d"]), &[&[1, 2, 3]]);
    for (id, node) in &mut cluster_state.nodes {
        node.labels = BTreeMap::from([("zone".to_owned(), format!("{id}{}", "ö".repeat(2000)))]);
    }
    node(&mut cluster_state, 1).health = Health::Dead;
    assert_eq!(repairs(&cluster_state), ["2: 1 -> 4"]);
}

#[test]
fn a_forecast_lists_the_moves_of_a_decommission() {
    let mut cluster_state = with(
        cluster(&["a", "b", "c", "a", "b", "c"]),
        &[&[1, 2, 3], &[4, 5, 6], &[1, 5, 6], &[4, 2, 3]],
    );
    node(&mut cluster_state, 3).state = NodeState::Leaving;
    let (steps, then, left) = forecast(&cluster_state, 100);
    assert_eq!(format_steps(&steps[..2]), ["2: 3 -> 6", "5: 3 -> 6"]);
    assert_eq!((left, explain_node(&then, 3).unwrap().replicas), (vec![], 0));
    assert_eq!(forecast(&cluster_state, 1).0.len(), 1);
    for zone in [2, 5] {
        node(&mut cluster_state, zone).state = NodeState::Leaving;
    }
    node(&mut cluster_state, 6).state = NodeState::Leaving;
    let (_, then, left) = forecast(&cluster_state, 100);
    assert_eq!(left, []);
    assert!(
        then.ranges.values().all(|range| range.homes == [1, 4]),
        "{then:?}"
    );
}

#[test]
fn the_explanation_of_a_range_gives_the_reasons_for_its_placement() {
    let mut cluster_state = with(
        cluster(&["a", "b", "c", "c", "a", "b"]),
        &[&[1, 2, 3], &[4, 5, 6]],
    );
    node(&mut cluster_state, 6).state = NodeState::Draining;
    let told = explain_range(&cluster_state, 2).unwrap();
    assert_eq!((told.wanted, told.live, told.leader), (3, 3, Some(1)));
    assert_eq!(told.next.state, PlanStatus::Settled);
    assert!(
        told.homes[0]
            .why
            .starts_with("it leads the range; zone a has no other"),
        "{told:?}"
    );
    let why = |node: u64| &told.others.iter().find(|other| other.node == node).unwrap().why;
    assert!(
        why(4).starts_with("zone c has a replica already (node 3)"),
        "{}",
        why(4)
    );
    assert!(why(6).contains("is drained"), "{}", why(6));
    let next = |cluster_state: &ClusterState, range| explain_range(cluster_state, range).unwrap().next;
    node(&mut cluster_state, 3).health = Health::Silent(9);
    assert_eq!(next(&cluster_state, 2).why, "the replica on node 3 is down");
    node(&mut cluster_state, 3).health = Health::Dead;
    assert_eq!(next(&cluster_state, 2).state, PlanStatus::Planned);
    cluster_state.running = vec![running(OperationKind::MoveReplica { from: NodeId(3) }, 2, 4)];
    let now = next(&cluster_state, 2);
    assert_eq!(now.state, PlanStatus::Running);
    assert!(
        now.why.contains("moves to node 4") && now.why.contains("it catches up"),
        "{}",
        now.why
    );
    cluster_state.hold = "only 2 of 6 nodes responded recently".to_owned();
    assert_eq!(next(&cluster_state, 3).state, PlanStatus::Blocked);
    assert_eq!(explain_range(&cluster_state, 99), None);
}

#[test]
fn the_explanation_of_a_leaving_node_lists_its_remaining_replicas() {
    let mut cluster_state = with_equal(cluster(&["a", "b", "c", "d"]), 6);
    node(&mut cluster_state, 3).state = NodeState::Leaving;
    cluster_state.settings.is_paused = true;
    let told = explain_node(&cluster_state, 3).unwrap();
    assert!(told.outlook.contains("6 replicas must move"), "{}", told.outlook);
    let states = told.kept_by.iter().map(|kept| kept.next.state);
    let planned = [PlanStatus::Planned; GOING_MAX].into_iter();
    assert!(states.eq(planned.chain([PlanStatus::Waiting; 2])), "{told:?}");
    node(&mut cluster_state, 4).state = NodeState::Left;
    node(&mut cluster_state, 2).health = Health::Silent(3);
    let told = explain_node(&cluster_state, 3).unwrap();
    assert!(
        told.kept_by
            .iter()
            .all(|kept| kept.next.state == PlanStatus::Blocked),
        "{told:?}"
    );
}

fn range(cluster_state: &mut ClusterState, id: u64) -> &mut Range {
    cluster_state.ranges.get_mut(&id).expect("it is there")
}

/// Adds the meta group with replicas on `homes`.
fn with_meta(cluster_state: ClusterState, homes: &[u64]) -> ClusterState {
    let mut cluster_state = with(cluster_state, &[homes]);
    let meta = cluster_state.ranges.remove(&2).expect("just made");
    cluster_state.ranges.insert(1, meta);
    cluster_state
}

#[test]
fn nodes_that_were_lost_and_replaced_hold_nothing_up() {
    let mut cluster_state = with(cluster(&["a"; 6]), &[&[1, 4, 5]]);
    (1..=3).for_each(|id| node(&mut cluster_state, id).health = Health::Dead);
    assert_eq!(hold(&cluster_state.nodes, &cluster_state.ranges), "");
    node(&mut cluster_state, 4).health = Health::Silent(9);
    assert!(hold(&cluster_state.nodes, &cluster_state.ranges).contains("only 2 of 4"));
}

#[test]
fn a_lost_voter_makes_way_for_the_learner_that_is_there() {
    let mut cluster_state = with_meta(cluster(&["a"; 5]), &[1, 2, 4, 5]);
    (3..=4).for_each(|id| node(&mut cluster_state, id).health = Health::Dead);
    assert_eq!(repairs(&cluster_state), ["1: -4"]);
}

#[test]
fn the_meta_group_counts_the_nodes_that_can_have_it_and_keeps_three_replicas() {
    let mut cluster_state = with_meta(cluster(&["a", "a", "a", "b", "b", "b"]), &[1, 2, 3, 4, 5]);
    cluster_state.settings.require = BTreeMap::from([("zone".to_owned(), "a".to_owned())]);
    assert_eq!(forecast(&cluster_state, 10).1.ranges[&1].homes, [1, 2, 3]);
    assert_eq!([1, 3, 4].map(|nodes| wanted(GroupId::META, nodes, 1)), [1, 3, 3]);
}

#[test]
fn a_learner_is_the_surplus_replica_and_never_a_transfer_target() {
    let mut cluster_state = with(cluster(&["a"; 4]), &[&[1, 2, 3, 4], &[1, 2, 3]]);
    range(&mut cluster_state, 2).learners = vec![4];
    assert_eq!(repairs(&cluster_state), ["2: -4"]);
    let mut two = with(cluster(&["a"; 2]), &[&[1_u64, 2][..]; 8]);
    two.ranges.values_mut().for_each(|range| range.learners = vec![2]);
    assert_eq!(plan(&two).steps, []);
}

#[test]
fn a_barred_replica_is_replaced_where_another_node_can_have_it() {
    let mut cluster_state = with_equal(cluster(&["a"; 4]), 1);
    range(&mut cluster_state, 2).barred = vec![2];
    assert_eq!(repairs(&cluster_state), ["2: 2 -> 4"]);
    cluster_state.nodes.remove(&4);
    assert!(blocked(&cluster_state).contains("an audit has quarantined the replica on node 2"));
}

#[test]
fn more_small_ranges_move_at_a_time() {
    let mut cluster_state = with_equal(cluster(&["a"; 4]), 100);
    cluster_state
        .ranges
        .values_mut()
        .for_each(|range| range.bytes = 1 << 20);
    node(&mut cluster_state, 3).state = NodeState::Leaving;
    assert_eq!(repairs(&cluster_state).len(), 16);
}

#[test]
fn a_move_names_the_nodes_that_it_did_not_choose() {
    let mut cluster_state = with(cluster(&["a", "b", "c", "c", "a", "c"]), &[&[1, 2, 3]]);
    node(&mut cluster_state, 3).health = Health::Dead;
    node(&mut cluster_state, 6).state = NodeState::Leaving;
    let inputs = &plan(&cluster_state).steps[0].inputs;
    let others = "alternatives: node 5 would spread the replicas less widely, node 6 is leaving the cluster";
    assert!(inputs.ends_with(others), "{inputs}");
}

#[test]
fn usage_reports_sum_the_moves_of_all_nodes_and_supply_replica_roles() {
    let mut cluster_state = with_equal(cluster(&["a"; 3]), 1);
    let moved = |count| Usage {
        moves: BTreeMap::from([(2, count)]),
        ..Usage::default()
    };
    let led = vec![Used {
        range: 2,
        learners: vec![3, 9],
        ..Used::default()
    }];
    let told = vec![
        (NodeId(1), Usage { led, ..moved(1) }),
        (
            NodeId(2),
            Usage {
                barred: vec![2],
                ..moved(2)
            },
        ),
    ];
    add_usage(
        &mut cluster_state,
        &mut BTreeMap::new(),
        told,
        std::time::Instant::now(),
    );
    let found = &cluster_state.ranges[&2];
    assert_eq!(
        (found.moves, &found.learners[..], &found.barred[..]),
        (3, &[3][..], &[2][..])
    );
}

#[test]
fn a_node_that_joins_relieves_one_whose_disk_is_full() {
    let mut cluster_state = with_equal(cluster(&["a"; 4]), 16);
    node(&mut cluster_state, 3).unfit = described(Fault::FullDisk as u8);
    let (_, end, _) = forecast(&cluster_state, 1000);
    let held = end.ranges.values().filter(|range| range.homes.contains(&3));
    assert!(held.count() <= 13);
}

#[test]
fn the_scheduler_does_not_hand_its_own_work_over() {
    let mut cluster_state = with_equal(cluster(&["a"; 3]), 8);
    cluster_state.ranges.insert(1, cluster_state.ranges[&2].clone());
    let (steps, end, _) = forecast(&cluster_state, 1000);
    assert!(!steps.is_empty());
    assert_eq!(end.ranges[&1].leader, Some(1));
}
