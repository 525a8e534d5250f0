//! Property tests of the invariants that every plan must keep, in any cluster state.

use crate::cluster_state::{ClusterState, Health, Node, Range};
use crate::plan::{Plan, plan};
use crate::tests::{cluster, running};
use crate::{explain_node, explain_range, forecast};
use flotilla_meta::{NodeState, Operation, OperationKind, Planned, Settings};
use multiraft::NodeId;
use multiraft_planner::planning::{COMING_MAX, GOING_MAX, MOVES_MAX, SMALL_PER_REPLICA, TRANSFERS_MAX, cost};
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};

/// Asserts that `plan` endangers no range's majority, and respects all limits on concurrent moves and all
/// placement rules.
pub(crate) fn check(cluster_state: &ClusterState, plan: &Plan) {
    let mut busy: BTreeSet<u64> = cluster_state
        .running
        .iter()
        .map(|other| other.planned.group.0)
        .collect();
    for step in &plan.steps {
        let range = step.group.0;
        assert!(busy.insert(range), "two operations in range {range}");
        check_step(cluster_state, step);
    }
    check_limits(cluster_state, plan);
}

fn is_live(cluster_state: &ClusterState, node: u64) -> bool {
    let node = cluster_state.nodes.get(&node);
    node.is_some_and(|node| node.health == Health::Live)
}

fn check_step(cluster_state: &ClusterState, step: &Planned) {
    let range = &cluster_state.ranges[&step.group.0];
    let node = step.node.0;
    let (comes, goes) = step.kind.changes(step.node);
    let before: BTreeSet<u64> = range.homes.iter().copied().collect();
    let mut after = before.clone();
    after.retain(|home| Some(NodeId(*home)) != goes);
    after.extend(comes.map(|node| node.0));
    for homes in [&before, &after] {
        let live = homes.iter().filter(|home| is_live(cluster_state, **home)).count();
        assert!(live * 2 > homes.len(), "{step:?} needs a majority: {range:?}");
    }
    assert!(
        goes.is_none_or(|node| before.contains(&node.0)),
        "{step:?}: {range:?}"
    );
    assert_eq!(before.contains(&node), comes.is_none(), "{step:?}: {range:?}");
    assert_eq!(step.generation, range.generation);
    for text in [&step.inputs, &step.reason] {
        assert!(!text.is_empty() && text.len() < 1000, "{text}");
    }
    if step.kind == OperationKind::RemoveReplica {
        let are_there = after.iter().all(|home| is_live(cluster_state, *home));
        assert!(
            are_there || !is_live(cluster_state, node),
            "a live replica goes while another may be lost: {step:?}"
        );
    } else {
        check_host(cluster_state, step);
    }
}

/// Asserts that the target node of `step` is eligible for the replica or the leadership that it gets.
fn check_host(cluster_state: &ClusterState, step: &Planned) {
    let node = &cluster_state.nodes[&step.node.0];
    let is_fit = node.unfit.is_empty() && node.health == Health::Live && node.state == NodeState::Joined;
    assert!(is_fit, "{step:?} to {node:?}");
    let mut required = cluster_state.settings.require.iter();
    let has_labels = required.all(|(name, value)| node.labels.get(name) == Some(value));
    assert!(
        has_labels || step.kind == OperationKind::TransferLeader,
        "{step:?} to {node:?}"
    );
}

/// Asserts that no new step starts beyond a concurrency limit. Operations that were already in flight may
/// exceed the limits.
fn check_limits(cluster_state: &ClusterState, plan: &Plan) {
    let running = cluster_state
        .running
        .iter()
        .map(|operation| (false, &operation.planned));
    let new = plan.steps.iter().map(|step| (true, step));
    let mut counts: BTreeMap<(&str, u64), usize> = BTreeMap::new();
    for (is_new, step) in running.chain(new) {
        let (comes, goes) = step.kind.changes(step.node);
        let goes = goes.filter(|node| is_live(cluster_state, node.0));
        let is_move = step.kind.changes(step.node) != (None, None);
        let is_transfer = step.kind == OperationKind::TransferLeader;
        let cost = cost(
            cluster_state
                .ranges
                .get(&step.group.0)
                .map_or(0, |range| range.bytes),
        );
        let limits = [
            (
                comes.map(|node| ("to a node", node.0)),
                cost,
                COMING_MAX * SMALL_PER_REPLICA,
            ),
            (
                goes.map(|node| ("from a node", node.0)),
                cost,
                GOING_MAX * SMALL_PER_REPLICA,
            ),
            (is_move.then_some(("moves", 0)), 1, MOVES_MAX),
            (is_transfer.then_some(("transfers", 0)), 1, TRANSFERS_MAX),
        ];
        for (what, cost, most) in limits
            .into_iter()
            .filter_map(|(what, cost, most)| Some((what?, cost, most)))
        {
            let count = counts.entry(what).or_default();
            assert!(*count < most || !is_new, "{count} {what:?}");
            *count += cost;
        }
    }
}

/// Generates nodes in arbitrary states.
fn nodes() -> impl Strategy<Value = Vec<Node>> {
    let state = prop_oneof![
        8 => Just(NodeState::Joined),
        1 => Just(NodeState::Draining),
        1 => Just(NodeState::Leaving),
        1 => Just(NodeState::Left),
        1 => Just(NodeState::Expected),
    ];
    let health = prop_oneof![
        8 => Just(Health::Live),
        1 => Just(Health::Silent(7)),
        1 => Just(Health::Dead),
    ];
    let unfit = prop_oneof![9 => Just(""), 1 => Just("its disk is slow")];
    let labels = prop::collection::btree_map("zone|rack", "[abc]", 0..3);
    let node = (state, health, unfit, labels).prop_map(|(state, health, unfit, labels)| Node {
        state,
        health,
        unfit: unfit.to_owned(),
        labels,
    });
    prop::collection::vec(node, 1..12)
}

/// Generates ranges with arbitrary loads on arbitrary nodes, including unknown ones.
fn ranges() -> impl Strategy<Value = Vec<Range>> {
    let load = || prop_oneof![9 => 0..1_u64 << 28, 1 => any::<u64>()];
    let homes = prop::collection::btree_set(1..12_u64, 0..7);
    let range = (homes, any::<prop::sample::Index>(), load(), load(), 0..5_u32);
    let range = range.prop_map(|(homes, leader, bytes, requests, moves)| {
        let homes: Vec<u64> = homes.into_iter().collect();
        Range {
            leader: (!homes.is_empty()).then(|| *leader.get(&homes)),
            homes,
            bytes,
            requests,
            moves,
            ..Range::default()
        }
    });
    prop::collection::vec(range, 0..40)
}

fn operations() -> impl Strategy<Value = Vec<Operation>> {
    let nodes = || 1..12_u64;
    let operations = prop::collection::btree_map(1..40_u64, (nodes(), nodes(), 0..5_usize), 0..6);
    operations.prop_map(|operations| {
        let operations = operations.into_iter().map(|(range, (node, from, kind))| {
            let from = NodeId(from);
            let kinds = [
                OperationKind::AddReplica,
                OperationKind::SplitRange,
                OperationKind::RemoveReplica,
                OperationKind::MoveReplica { from },
                OperationKind::TransferLeader,
            ];
            running(kinds[kind], range, node)
        });
        operations.collect()
    })
}

fn settings() -> impl Strategy<Value = Settings> {
    let replicas = prop::sample::select(vec![1, 3, 5, 7]);
    let settings = (replicas, 0..3_usize, prop::bool::weighted(0.1), any::<bool>());
    settings.prop_map(|(replicas, spread, requires, is_paused)| Settings {
        replicas,
        spread: ["zone", "rack"]
            .into_iter()
            .take(spread)
            .map(str::to_owned)
            .collect(),
        require: requires
            .then(|| ("rack".to_owned(), "a".to_owned()))
            .into_iter()
            .collect(),
        is_paused,
        ranges: 0,
    })
}

fn pictures() -> impl Strategy<Value = ClusterState> {
    (nodes(), ranges(), operations(), settings()).prop_map(|(nodes, ranges, running, settings)| {
        ClusterState {
            nodes: (1..).zip(nodes).collect(),
            ranges: (1..).zip(ranges).collect(),
            running,
            settings,
            ..ClusterState::default()
        }
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    #[test]
    fn no_plan_breaks_a_majority_a_limit_or_a_rule(cluster_state in pictures()) {
        let found = plan(&cluster_state);
        check(&cluster_state, &found);
        prop_assert_eq!(found, plan(&cluster_state), "equal states must give equal plans");
    }

    #[test]
    fn every_plan_comes_to_an_end_and_never_has_two_replicas_on_one_node(cluster_state in pictures()) {
        let (steps, then, _) = forecast(&cluster_state, 10_000);
        prop_assert!(steps.len() < 2000, "{} steps", steps.len());
        for range in then.ranges.values() {
            prop_assert!(range.homes.windows(2).all(|pair| pair[0] < pair[1]), "{:?}", range);
        }
        prop_assert_eq!(plan(&then).steps, []);
    }
}

// These tests plan many times for each cluster state, so they run fewer cases.
proptest! {
    #![proptest_config(ProptestConfig::with_cases(60))]

    #[test]
    fn a_load_error_of_20_percent_causes_no_oscillation(
        loads in prop::collection::vec((0..1_u64 << 28, 0..2000_u64), 8..60),
        nodes in 3..9_u64,
        zones in 1..4_u64,
        noise in prop::collection::vec(prop::collection::vec(80..=120_u64, 60), 20),
    ) {
        let zones: Vec<String> = (0..nodes).map(|node| (node % zones).to_string()).collect();
        let mut cluster_state = cluster(&zones.iter().map(|zone| &zone[..]).collect::<Vec<_>>());
        for (id, (bytes, _)) in (2..).zip(&loads) {
            let homes: BTreeSet<u64> = (0..3).map(|at| (id + at) % nodes + 1).collect();
            let homes = homes.into_iter().collect::<Vec<_>>();
            let bytes = *bytes;
            cluster_state.ranges.insert(id, Range { leader: Some(homes[0]), homes, bytes, ..Range::default() });
        }
        let mut gone: BTreeSet<(u64, u64, u64)> = BTreeSet::new();
        for (round, noise) in noise.into_iter().enumerate() {
            for ((range, (_, requests)), noise) in cluster_state.ranges.values_mut().zip(&loads).zip(noise) {
                range.requests = requests * noise / 100;
                range.moves = 0;
            }
            let (steps, then, _) = forecast(&cluster_state, 10_000);
            cluster_state = then;
            // Skip the first round, in which the cluster reaches its initial balance.
            for step in steps.iter().filter(|_| round > 0) {
                if let OperationKind::MoveReplica { from } = step.kind {
                    let range = step.group.0;
                    let from = from.0;
                    let to = step.node.0;
                    prop_assert!(!gone.contains(&(range, to, from)), "range {range}: {from} -> {to} again");
                    gone.insert((range, from, to));
                }
            }
        }
    }

    #[test]
    fn everything_can_be_explained(cluster_state in pictures()) {
        for range in cluster_state.ranges.keys() {
            prop_assert!(explain_range(&cluster_state, *range).is_some());
        }
        for node in cluster_state.nodes.keys() {
            prop_assert!(explain_node(&cluster_state, *node).is_some());
        }
    }
}
