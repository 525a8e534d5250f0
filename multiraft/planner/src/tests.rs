//! Tests the decisions that only the library uses. `node/placement` tests the other phases, with properties and a
//! simulation.

use crate::score::Place;
use crate::{Change, Decision, Fitness, Group, Liveness, Node, NodeState, PlanningState, Rules, repair};

const RULES: Rules = Rules {
    replicas: 3,
    meta: 0,
    nodes_min: 3,
};

/// Returns live nodes with IDs from 1 on, one in each of the `zones`.
fn nodes(zones: &[u16]) -> Vec<Node> {
    let node = |(id, zone): (u64, &u16)| {
        let mut place = Place::default();
        place.set(0, *zone);
        Node {
            id,
            state: NodeState::Joined,
            liveness: Liveness::Live,
            fitness: Fitness::Fit,
            has_required_labels: true,
            place,
        }
    };
    (1..).zip(zones).map(node).collect()
}

fn empty(nodes: Vec<Node>) -> PlanningState {
    PlanningState::new(RULES, nodes.into_iter(), [].into_iter())
}

#[test]
fn new_groups_spread_their_replicas_and_leaders_evenly() {
    let mut planning = empty(nodes(&[0; 5]));
    for _ in 0..200 {
        planning.place_new_group().unwrap();
    }
    for site in &planning.nodes {
        assert_eq!((site.replicas.count, site.leaders.count), (120, 40));
    }
}

#[test]
fn a_new_group_gets_one_replica_in_each_zone() {
    let mut planning = empty(nodes(&[1, 1, 1, 2, 3]));
    for _ in 0..10 {
        let homes = planning.place_new_group().unwrap();
        assert!(homes.contains(&4) && homes.contains(&5), "{homes:?}");
    }
}

#[test]
fn a_new_group_needs_nodes_for_a_majority_of_its_replicas() {
    let mut nodes = nodes(&[0; 4]);
    nodes[0].liveness = Liveness::Silent;
    nodes[1].state = NodeState::Leaving;
    assert_eq!(empty(nodes.clone()).place_new_group(), Some(vec![3, 4]));
    nodes[2].fitness = Fitness::Full;
    assert_eq!(empty(nodes).place_new_group(), None);
}

#[test]
fn only_a_group_with_a_majority_gets_a_missing_replica() {
    let mut nodes = nodes(&[1, 2, 2, 3, 3]);
    nodes[4].liveness = Liveness::Silent;
    let homes: [&[u64]; 3] = [&[1, 2], &[1, 5], &[1, 2, 4]];
    let groups = (1..).zip(homes).map(|(id, homes)| Group {
        id,
        homes,
        ..Group::default()
    });
    let mut planning = PlanningState::new(RULES, nodes.into_iter(), groups);
    let mut steps = Vec::new();
    repair::replenish(&mut planning, &mut |_, decision| {
        if let Decision::Begin(step, _) = decision {
            steps.push((step.group, step.change));
        }
    });
    assert_eq!(steps, [(1, Change::Add(4))]);
}
