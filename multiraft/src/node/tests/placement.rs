//! Tests in simulated time that a cluster places, heals and balances its groups.

use super::*;
use crate::node::Members;
use crate::node::catalog::{Catalog, CatalogCommand, META};
use std::cell::Cell;
use std::collections::BTreeSet;
use tokio::task::JoinSet;

const DEAD_AFTER: Duration = Duration::from_secs(5);

type Layout = BTreeMap<GroupId, Members>;

fn placement() -> Placement {
    Placement::new(3, ids([1, 2, 3])).dead_after(DEAD_AFTER)
}

/// Starts nodes 1 to `nodes`, and creates the groups 1 to `groups`.
async fn placed(nodes: u64, groups: u64) -> Cluster {
    let mut cluster = Cluster {
        placement: Some(placement()),
        ..Cluster::default()
    };
    (1..=nodes).for_each(|id| cluster.start(id));
    create(&cluster, 1..=groups).await;
    cluster
}

/// Creates each group through two nodes at once.
async fn create(cluster: &Cluster, groups: impl IntoIterator<Item = u64>) {
    let mut creations = JoinSet::new();
    for group in groups {
        for node in cluster.nodes.values().rev().take(2) {
            let raft = node.raft(GroupId(group));
            creations.spawn(async move { raft.create().await });
        }
    }
    for created in creations.join_all().await {
        created.unwrap();
    }
}

/// Returns the numbers of replicas and of leaders on each node that has any.
fn loads(layout: &Layout) -> BTreeMap<u64, [usize; 2]> {
    let mut loads = BTreeMap::<u64, [usize; 2]>::new();
    for members in layout.values() {
        for node in members.voters.iter().chain(&members.learners) {
            loads.entry(node.0).or_default()[0] += 1;
        }
        loads.entry(members.leader.0).or_default()[1] += 1;
    }
    loads
}

/// Waits until there are `groups` groups with three voters each, which `nodes` share about evenly.
async fn until_even(cluster: &Cluster, groups: usize, nodes: &[u64]) -> Layout {
    let asked = &cluster.nodes[&nodes[0]];
    let mut layout = Layout::new();
    for _ in 0..60 {
        layout = asked.all_groups().await;
        let loads = loads(&layout);
        let is_whole = |members: &Members| members.voters.len() == 3 && members.learners.is_empty();
        let is_even = |kind: usize| {
            let counts = loads.values().map(|load| load[kind]);
            // The meta group counts for the planner, which also tolerates 2 %.
            counts.clone().max().unwrap() - counts.min().unwrap() <= 2 + groups / 50
        };
        if layout.len() == groups
            && layout.values().all(is_whole)
            && loads.keys().eq(nodes)
            && is_even(0)
            && is_even(1)
        {
            return layout;
        }
        pass(3000).await;
    }
    panic!("{} groups, with the loads {:?}", layout.len(), loads(&layout));
}

async fn drain(node: &Node<Diary>, id: u64) {
    for _ in 0..20 {
        match node.drain(NodeId(id)).await {
            Err(Error::Unavailable(_)) => {}
            drained => return drained.unwrap(),
        }
    }
    panic!("node {id} is not drained");
}

async fn meta_members(node: &Node<Diary>) -> Members {
    node.raft(META).members().await.unwrap()
}

/// Writes new words to the groups in turn through `rafts`, until `is_over`. Returns the acknowledged ones.
async fn write_until(rafts: &[Raft<Diary>], is_over: &Cell<bool>) -> Vec<(usize, String)> {
    let mut acknowledged = Vec::new();
    for (number, (at, raft)) in rafts.iter().enumerate().cycle().enumerate() {
        let word = number.to_string();
        match raft.write(note(&word)).await {
            Ok(_) => acknowledged.push((at, word)),
            Err(Error::Unknown) => {}
            Err(error) => panic!("a majority is up, but a write has failed: {error}"),
        }
        if is_over.get() {
            break;
        }
        pass(100).await;
    }
    acknowledged
}

/// Kills `victim`, replaces it with node 6, and drains `drained`, while node 5 writes to all groups.
async fn kill_replace_and_drain(groups: u64, victim: u64, drained: u64) {
    let mut cluster = placed(5, groups).await;
    let count = groups as usize;
    until_even(&cluster, count, &[1, 2, 3, 4, 5]).await;
    let rafts: Vec<_> = (1..=groups)
        .map(|group| cluster.nodes[&5].raft(GroupId(group)))
        .collect();
    let is_over = Cell::new(false);
    let operator = async {
        let without = |gone: &[u64], last| Vec::from_iter((1..=last).filter(|id| !gone.contains(id)));
        pass(1000).await;
        cluster.stop(victim);
        until_even(&cluster, count, &without(&[victim], 5)).await;
        cluster.start(6);
        until_even(&cluster, count, &without(&[victim], 6)).await;
        drain(&cluster.nodes[&6], drained).await;
        cluster.stop(drained);
        let nodes = without(&[victim, drained], 6);
        until_even(&cluster, count, &nodes).await;
        for gone in [victim, drained] {
            cluster.nodes[&6].forget(NodeId(gone)).await.unwrap();
        }
        let meta = meta_members(&cluster.nodes[&6]).await.voters;
        assert!(
            meta.len() >= 3 && meta.iter().all(|node| nodes.contains(&node.0)),
            "{meta:?}"
        );
        is_over.set(true);
    };
    let (acknowledged, ()) = tokio::join!(write_until(&rafts, &is_over), operator);

    assert!(acknowledged.len() > 2 * count, "{} writes", acknowledged.len());
    let mut stored = BTreeSet::new();
    for (at, raft) in rafts.iter().enumerate() {
        let found = raft.read(Some(String::new())).await.unwrap();
        assert_eq!(found.count, found.words.len() as u64, "no write is applied twice");
        stored.extend(found.words.into_iter().map(|word| (at, word)));
    }
    assert!(acknowledged.iter().all(|write| stored.contains(write)));
    let replicas: usize = cluster.nodes.values().map(|node| node.groups().len()).sum();
    assert_eq!(replicas, 3 * count, "removed replicas are destroyed");
}

#[test]
fn two_hundred_groups_lose_no_write_while_nodes_are_killed_replaced_and_drained() {
    deterministic(0, kill_replace_and_drain(200, 1, 2));
}

#[test]
fn the_leader_of_the_meta_group_may_be_killed_or_drained() {
    // Node 1 is its first leader.
    deterministic(1, kill_replace_and_drain(15, 1, 4));
    deterministic(2, kill_replace_and_drain(15, 3, 1));
}

#[test]
fn a_new_scheduler_completes_the_steps_of_one_that_was_killed() {
    for seed in 0..3 {
        deterministic(seed, async {
            let mut cluster = placed(4, 20).await;
            until_even(&cluster, 20, &[1, 2, 3, 4]).await;
            let leader = meta_members(&cluster.nodes[&4]).await.leader.0;
            cluster.start(5);
            while cluster.nodes[&5].groups().is_empty() {
                pass(2).await;
            }
            pass(10 * seed as u32).await;
            cluster.stop(leader);
            until_even(&cluster, 20, &Vec::from_iter((1..=5).filter(|id| *id != leader))).await;
        });
    }
}

#[test]
fn a_node_that_returns_in_time_keeps_its_replicas_and_an_idle_cluster_changes_nothing() {
    deterministic(0, async {
        let mut cluster = placed(5, 20).await;
        let voters = |layout: Layout| Vec::from_iter(layout.into_values().map(|members| members.voters));
        pass(60_000).await;
        let before = until_even(&cluster, 20, &[1, 2, 3, 4, 5]).await;
        pass(120_000).await;
        assert_eq!(cluster.nodes[&1].all_groups().await, before);
        cluster.stop(4);
        pass(3500).await;
        cluster.start(4);
        pass(60_000).await;
        assert_eq!(
            voters(until_even(&cluster, 20, &[1, 2, 3, 4, 5]).await),
            voters(before)
        );
    });
}

#[test]
fn a_group_is_created_while_one_of_three_nodes_is_down_and_completed_later() {
    for downtime in [0, 10_000] {
        deterministic(0, async {
            let mut cluster = placed(3, 1).await;
            cluster.stop(3);
            pass(downtime).await;
            create(&cluster, 2..=6).await;
            let missing = cluster.nodes[&1].raft(GroupId(7)).write(note("word")).await;
            assert_eq!(missing, Err(Error::NoSuchGroup(GroupId(7))));
            cluster.start(3);
            until_even(&cluster, 6, &[1, 2, 3]).await;
            pass(3000).await;
            assert_eq!(cluster.nodes[&3].groups().len(), 6);
        });
    }
}

#[test]
fn the_scheduler_completes_a_creation_whose_caller_has_failed() {
    deterministic(0, async {
        let cluster = placed(4, 1).await;
        pass(2000).await;
        let command = CatalogCommand::Create(GroupId(2), ids([2, 3, 4]).to_vec());
        let route = crate::node::routing::Route::new(cluster.nodes[&1].shared.clone(), META);
        let payload = crate::node::Adapter::<Catalog>::command(&command).unwrap();
        route.write_repeatable(payload).await.unwrap();
        pass(3000).await;
        assert_eq!(
            cluster.nodes[&1].raft(GroupId(2)).write(note("word")).await,
            Ok(1)
        );
    });
}

#[test]
fn an_id_is_used_only_once() {
    deterministic(0, async {
        let cluster = placed(6, 2).await;
        let raft = cluster.nodes[&6].raft(GROUP);
        raft.write(note("word")).await.unwrap();
        raft.create().await.unwrap();
        assert_eq!(raft.write(note("word")).await, Ok(2));
        raft.delete().await.unwrap();
        assert_error(raft.create().await, "was deleted");
        assert_error(cluster.nodes[&6].raft(META).create().await, "at least 1");
        assert_error(
            cluster.nodes[&6].raft(META).write(note("word")).await,
            "at least 1",
        );
        assert_error(cluster.nodes[&6].raft(META).delete().await, "at least 1");
    });
}

#[test]
fn concurrent_drains_leave_enough_nodes_and_can_be_cancelled() {
    deterministic(0, async {
        let cluster = placed(4, 8).await;
        let node = &cluster.nodes[&4];
        let (first, second) = tokio::join!(node.drain(NodeId(1)), cluster.nodes[&3].drain(NodeId(2)));
        let (drained, kept, refusal) = if first.is_ok() {
            (1, 2, second)
        } else {
            (2, 1, first)
        };
        assert_error(refusal, "add a node first");
        until_even(&cluster, 8, &[kept, 3, 4]).await;
        assert_error(node.drain(NodeId(9)).await, "not known");

        node.undrain(NodeId(drained)).await.unwrap();
        until_even(&cluster, 8, &[1, 2, 3, 4]).await;
    });
}

#[test]
fn replicas_are_spread_over_zones() {
    deterministic(0, async {
        let mut cluster = Cluster::default();
        for (id, zone) in (1..).zip(["a", "a", "a", "b", "c"]) {
            cluster.placement = Some(placement().zone(zone));
            cluster.start(id);
        }
        create(&cluster, 1..=6).await;
        cluster.nodes[&1]
            .raft(GroupId(7))
            .create_on(ids([1, 2, 3]))
            .await
            .unwrap();
        pass(20_000).await;
        let loads = loads(&cluster.nodes[&1].all_groups().await);
        assert_eq!([loads[&4][0], loads[&5][0]], [7, 7], "{loads:?}");
    });
}

#[test]
fn a_running_cluster_can_turn_placement_on() {
    deterministic(0, async {
        let mut cluster = Cluster::founded(4).await;
        assert_error(cluster.raft(1).create().await, "without placement");
        cluster.placement = Some(placement());
        for id in 1..=4 {
            cluster.start(id);
            pass(2000).await;
        }
        cluster.raft(4).create().await.unwrap();
        drain(&cluster.nodes[&4], 1).await;
        assert_eq!(cluster.members(4).await, [vec![2, 3, 4], vec![]]);
        assert_eq!(cluster.words(4).await, ["first"]);

        cluster.placement = Some(Placement::new(0, []));
        assert_error(
            cluster.try_start(5),
            "between 1 and 63 replicas; placement needs between 1 and 64 founders",
        );
    });
}

#[test]
fn no_group_is_created_twice_while_its_only_replica_is_down() {
    for is_older_than_placement in [false, true] {
        deterministic(0, async {
            let mut cluster = Cluster {
                placement: (!is_older_than_placement).then(placement),
                ..Cluster::default()
            };
            (1..=4).for_each(|id| cluster.start(id));
            pass(3000).await;
            cluster.raft(4).found(ids([4])).await.unwrap();
            cluster.note(4, "first").await;
            cluster.stop(4);
            cluster.placement = Some(placement());
            (1..=3).for_each(|id| cluster.start(id));
            pass(10_000).await;
            for result in [cluster.raft(1).create().await, cluster.raft(1).delete().await] {
                assert!(matches!(result, Err(Error::Unavailable(_))), "{result:?}");
            }
            cluster.start(4);
            cluster.raft(1).create().await.unwrap();
            assert_eq!(
                cluster.raft(1).read(Some(String::new())).await.unwrap().words,
                ["first"]
            );
        });
    }
}

#[test]
fn a_drain_does_not_end_while_a_node_that_is_down_may_have_the_only_replicas() {
    deterministic(0, async {
        let mut cluster = Cluster {
            placement: Some(Placement::new(1, ids([1, 2, 3]))),
            ..Cluster::default()
        };
        (1..=4).for_each(|id| cluster.start(id));
        create(&cluster, 1..=8).await;
        pass(3000).await;
        cluster.stop(4);
        pass(5000).await;
        assert_error(cluster.nodes[&1].drain(NodeId(4)).await, "which are down");
        cluster.start(4);
        drain(&cluster.nodes[&1], 4).await;
        cluster.stop(4);
        assert_eq!(cluster.nodes[&1].all_groups().await.len(), 8);
    });
}

#[test]
fn a_learner_that_has_died_does_not_block_the_replacement_of_a_voter() {
    deterministic(0, async {
        let mut cluster = placed(6, 1).await;
        let voters = cluster.raft(1).members().await.unwrap().voters;
        let spare = (1..=6).rfind(|id| !voters.contains(&NodeId(*id))).unwrap();
        let victim = voters.last().unwrap().0;
        let asked = voters.first().unwrap().0;
        cluster.stop(spare);
        cluster.stop(victim);
        cluster.raft(asked).add_learner(NodeId(spare)).await.unwrap();
        pass(20_000).await;
        let [voters, learners] = cluster.members(asked).await;
        assert!(
            voters.len() == 3 && learners.is_empty(),
            "{voters:?} {learners:?}"
        );
        assert!(
            voters.iter().all(|id| cluster.nodes.contains_key(id)),
            "{voters:?}"
        );
    });
}

#[test]
fn a_drained_node_keeps_its_replicas_if_their_target_is_lost() {
    deterministic(0, async {
        let mut cluster = placed(3, 2).await;
        cluster.start(4);
        let drained =
            tokio::time::timeout(Duration::from_millis(50), cluster.nodes[&1].drain(NodeId(3))).await;
        assert!(drained.is_err(), "the drain has only begun");
        cluster.stop(4);
        pass(20_000).await;
        assert_error(cluster.nodes[&1].drain(NodeId(3)).await, "still a member");
        assert_eq!(cluster.members(1).await, [vec![1, 2, 3], vec![]]);
    });
}

#[test]
fn a_node_that_has_handed_a_slow_group_over_gets_no_leaders() {
    deterministic(0, async {
        let cluster = placed(3, 9).await;
        cluster.nodes[&3].shared.fitness.lock().handed_over_at = Some(crate::node::deadlines::now());
        pass(11_000).await;
        for group in 1..=9 {
            cluster.nodes[&1]
                .raft(GroupId(group))
                .transfer_leadership(NodeId(1))
                .await
                .unwrap();
        }
        pass(60_000).await;
        let loads = loads(&cluster.nodes[&1].all_groups().await);
        assert!(loads[&2][1] >= 4 && loads[&3][1] == 0, "{loads:?}");
    });
}

#[test]
fn a_drain_that_waits_for_another_node_names_it_and_ends_when_that_is_drained_too() {
    deterministic(0, async {
        let mut cluster = placed(5, 3).await;
        cluster.placement = Some(placement().dead_after(Duration::MAX));
        (1..=5).for_each(|id| cluster.start(id));
        pass(10_000).await;
        cluster.stop(3);
        pass(5000).await;
        let node = &cluster.nodes[&5];
        assert_error(
            node.drain(NodeId(2)).await,
            "the meta group; a group may wait for the nodes that are down (n3)",
        );
        node.drain(NodeId(3)).await.unwrap();
        node.drain(NodeId(2)).await.unwrap();
    });
}

#[test]
fn a_list_with_a_wrong_node_leaves_the_id_unused() {
    deterministic(0, async {
        let cluster = placed(3, 1).await;
        let raft = cluster.nodes[&1].raft(GroupId(2));
        assert_error(raft.create_on(ids([1, 2, 9])).await, "n9");
        pass(10_000).await;
        raft.create().await.unwrap();
    });
}

#[test]
fn placement_lets_groups_quiesce_and_refuses_the_id_of_the_grants() {
    deterministic(1, async {
        let cluster = placed(3, 2).await;
        let node = &cluster.nodes[&1];
        assert_error(node.raft(GroupId(u64::MAX)).create().await, "is reserved");
        pass(20_000).await;
        assert!(node.metrics()[0].resting >= 2);
    });
}
