//! Property tests of the verdict, against a search through all majorities of a random cluster.

use super::*;
use crate::testing::Cluster;
use flotilla_meta::NodeState;
use proptest::collection::{btree_map, btree_set, vec};
use proptest::option::weighted;
use proptest::prelude::*;
use std::collections::BTreeSet;

const NODES: u64 = 6;

fn node() -> impl Strategy<Value = u64> {
    1..=NODES
}

fn range() -> impl Strategy<Value = (Option<u64>, Replicas)> {
    let state = prop_oneof![
        Just(ReplicaState::Lagging),
        Just(ReplicaState::Snapshot),
        Just(ReplicaState::Unconfirmed)
    ];
    let members = (
        btree_set(node(), 1..=5),
        weighted(0.2, btree_set(node(), 1..=4)),
        btree_set(node(), 0..=1),
    );
    let rest = (weighted(0.95, 0..5_usize), btree_map(node(), state, 0..=1));
    (members, rest).prop_map(|((voters, outgoing, learners), (leader, behind))| {
        let outgoing = outgoing.unwrap_or_default();
        let leader = leader.and_then(|at| voters.iter().copied().cycle().nth(at));
        let learners = &(&learners - &voters) - &outgoing;
        (
            leader,
            Replicas {
                voters,
                outgoing,
                learners,
                behind,
            },
        )
    })
}

fn cluster() -> impl Strategy<Value = Cluster> {
    let faults = (
        btree_set(node(), 0..=1),
        btree_set((node(), node()), 0..=3),
        weighted(0.2, node()),
    );
    (vec(range(), 2..=3), faults, node(), "[a-d]{6}").prop_map(
        |(ranges, (down, cuts, drained), observer, zones)| {
            let cluster = Cluster {
                observer,
                down,
                cuts,
                ranges: (1..).zip(ranges).collect(),
                ..Cluster::new(NODES, &[&[1]]).zones(&zones)
            };
            drained
                .into_iter()
                .fold(cluster, |cluster, node| cluster.state(node, NodeState::Draining))
        },
    )
}

/// Returns `true` if every range can commit without the nodes in `stopped`. Either its leader still reaches a
/// majority, or a majority is fully connected and so can elect one. If a range has a replica on a stopped
/// node, its majority must not include drained nodes or replicas whose progress is not reported.
fn serves_without(cluster: &Cluster, stopped: &BTreeSet<u64>) -> bool {
    cluster.ranges.values().all(|(leader, replicas)| {
        let homes = [&replicas.voters, &replicas.outgoing, &replicas.learners];
        let is_hit = homes.iter().any(|homes| !homes.is_disjoint(stopped));
        (0..1_u64 << NODES).any(|bits| {
            let set: BTreeSet<u64> = (1..=NODES).filter(|node| bits >> (node - 1) & 1 == 1).collect();
            let is_able = |node: &u64| {
                let is_drained = cluster.nodes[node].state == NodeState::Draining;
                !(stopped.contains(node) || (is_hit && is_drained) || replicas.behind.contains_key(node))
            };
            let is_majority =
                |of: &BTreeSet<u64>| of.is_empty() || of.intersection(&set).count() * 2 > of.len();
            let reaches_all = |one: &u64| set.iter().all(|other| cluster.are_linked(*one, *other));
            let is_led = leader.is_some_and(|leader| !stopped.contains(&leader) && reaches_all(&leader));
            set.iter().all(is_able)
                && is_majority(&replicas.voters)
                && is_majority(&replicas.outgoing)
                && (is_led || set.iter().all(reaches_all))
        })
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1000, ..ProptestConfig::default() })]

    #[test]
    fn every_range_serves_without_the_nodes_that_may_stop(cluster in cluster()) {
        let verdict = cluster.verdict();
        for node in 1..=NODES {
            prop_assert_eq!(verdict.may_stop(node), verdict.stop_blockers(node).is_empty());
            prop_assert!(!verdict.may_stop(node) || serves_without(&cluster, &[node].into()), "node {}", node);
            prop_assert!(verdict.may_stop(node) || verdict.spare() == 0);
        }
        for zone in verdict.zones.keys().filter(|zone| verdict.tolerates_loss_of(zone)) {
            let nodes = cluster.nodes.iter().filter(|(_, node)| node.zone.as_ref() == Some(zone));
            prop_assert!(serves_without(&cluster, &nodes.map(|(id, _)| *id).collect()), "zone {}", zone);
        }
        let verdict = judge(Facts { replicas: 5, ..cluster.facts() });
        for (one, other) in (1..=NODES).flat_map(|one| (1..one).map(move |other| (one, other))) {
            prop_assert!(verdict.spare() < 2 || serves_without(&cluster, &[one, other].into()));
        }
    }

    #[test]
    fn the_summaries_agree_with_the_single_ranges(cluster in cluster()) {
        let verdict = cluster.verdict();
        for node in 1..=NODES {
            prop_assert_eq!(verdict.ranges_needing(node), verdict.ids(|range| range.needed.contains(&node)));
        }
        for (zone, ids) in &verdict.zones {
            let is_lost = |node| cluster.nodes[&node].zone.as_ref() == Some(zone);
            prop_assert_eq!(ids, &verdict.ids(|range| !range.survives(&verdict.facts, is_lost)));
        }
        for (trouble, count) in verdict.trouble_counts().into_iter().enumerate() {
            let troubled = cluster.ranges.keys().skip(1).filter(|id| verdict.troubles(**id)[trouble]);
            prop_assert_eq!(count, troubled.count() as u64);
        }
    }

    #[test]
    fn with_all_links_up_a_node_may_stop_whenever_that_does_no_harm(mut cluster in cluster()) {
        cluster.cuts = BTreeSet::new();
        cluster.down = BTreeSet::new();
        let verdict = cluster.verdict();
        let are_led = cluster.ranges.values().all(|(leader, _)| leader.is_some());
        for node in 1..=NODES {
            prop_assert_eq!(verdict.may_stop(node), are_led && serves_without(&cluster, &[node].into()));
        }
    }

    #[test]
    fn a_healthy_cluster_has_no_fault_and_a_missing_report_allows_nothing_more(cluster in cluster(), silent in node()) {
        let verdict = cluster.verdict();
        let is_connected = (1..=NODES).all(|one| (1..=NODES).all(|other| cluster.are_linked(one, other)));
        prop_assert!(!verdict.is_healthy() || is_connected);
        let mut facts = cluster.facts();
        facts.nodes.get_mut(&silent).unwrap().response = Response::NoAnswer;
        let less = judge(facts);
        prop_assert!(!less.is_healthy());
        for node in (1..=NODES).filter(|node| less.may_stop(*node)) {
            prop_assert!(serves_without(&cluster, &[node].into()), "node {}", node);
        }
    }
}
