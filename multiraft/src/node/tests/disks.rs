//! Tests that a group is bootstrapped only once, even if disks are wiped or replaced by older copies.

use super::*;

#[tokio::test]
async fn all_founders_may_call_at_once_and_wait_for_the_last() {
    let mut cluster = Cluster::of(2);
    let all = ids([1, 2, 3]);
    assert_error(
        cluster.raft(1).with_timeout(BRIEFLY).found(all).await,
        "n3 cannot be reached",
    );
    assert_error(cluster.raft(1).found(ids([2, 3])).await, "not among the founders");
    assert_eq!(cluster.nodes[&2].groups(), []);
    cluster.start(3);
    let [one, two, three] = [1, 2, 3].map(|id| cluster.raft(id));
    let founded = tokio::join!(three.found(all), two.found(all), one.found(all));
    assert_eq!(founded, (Ok(()), Ok(()), Ok(())));
    assert_eq!(cluster.members(1).await, [vec![1, 2, 3], vec![]]);
}

#[tokio::test]
async fn different_founder_lists_create_no_second_group() {
    let cluster = Cluster::founded(4).await;
    assert_error(
        cluster.raft(4).found(ids([1, 2, 3, 4])).await,
        "exists, founded by n1, n2, n3",
    );
    assert_error(
        cluster.raft(4).found(ids([4])).await,
        "exists, founded by n1, n2, n3",
    );

    let [one, three] = [1, 3].map(|id| cluster.nodes[&id].raft(GroupId(2)).with_timeout(BRIEFLY));
    assert_error(one.found(ids([1, 2, 9])).await, "n9 cannot be reached");
    assert_error(three.found(ids([2, 3])).await, "the same list");
}

#[tokio::test]
async fn a_node_with_an_emptied_disk_founds_no_group_and_is_stopped() {
    let mut cluster = Cluster::founded(3).await;
    cluster.nodes.clear();
    // Wipe two disks, which together would form a majority.
    for id in [2, 3] {
        cluster.disks.remove(&id);
        cluster.start(id);
    }
    for founders in [&ids([1, 2, 3])[..], &ids([2, 3]), &ids([2])] {
        let founded = cluster
            .raft(2)
            .with_timeout(BRIEFLY)
            .found(founders.to_vec())
            .await;
        assert_error(founded, "n1 cannot be reached");
    }
    cluster.start(1);
    for id in [2, 3] {
        assert!(cluster.stopped(id).await.contains("emptied or replaced"));
        assert_error(
            cluster.raft(id).found(ids([1, 2, 3])).await,
            "the node has stopped",
        );
        assert_eq!(cluster.nodes[&id].groups(), []);
    }
}

#[tokio::test]
async fn an_older_copy_is_refused_for_good_and_the_right_disk_is_not() {
    let mut cluster = Cluster::founded(3).await;
    cluster.stop(3);
    let old = cluster.disks[&3].copy();
    cluster.start(3);
    cluster.note(3, "second").await;
    cluster.stop(3);
    let right = cluster.disks.insert(3, old).unwrap();
    cluster.start(3);
    assert!(cluster.stopped(3).await.contains("older copy"));
    assert_error(cluster.try_start(3), "refused before");
    cluster.disks.insert(3, right);
    cluster.start(3);
    assert_eq!(cluster.words(3).await, ["first", "second"]);
}

#[tokio::test]
async fn a_node_learns_the_disks_of_unlinked_nodes_from_its_peers() {
    let mut cluster = Cluster::founded(3).await;
    cluster.stop(3);
    cluster.start(4);
    cluster.raft(4).join().await.unwrap();
    cluster.nodes.retain(|id, _| *id == 4);
    cluster.disks.remove(&3);
    cluster.start(3);
    assert!(cluster.stopped(3).await.contains("emptied or replaced"));
}

#[tokio::test]
async fn a_node_that_missed_a_start_learns_of_it_from_its_peers() {
    let mut cluster = Cluster::founded(3).await;
    (2..=3).for_each(|id| cluster.stop(id));
    let old = cluster.disks[&3].copy();
    cluster.start(3);
    cluster.stop(3);
    cluster.start(2);
    while cluster.nodes[&2].shared.roster.known().met[&NodeId(3)]
        .starts
        .len()
        < 2
    {
        cluster.note(2, "meanwhile").await;
    }
    cluster.stop(1);
    cluster.disks.insert(3, old);
    cluster.start(3);
    assert!(cluster.stopped(3).await.contains("older copy"));
}

#[tokio::test]
async fn only_one_of_two_disjoint_founder_lists_founds_the_group() {
    let cluster = Cluster::of(2);
    let (one, two) = (cluster.raft(1), cluster.raft(2));
    let (first, second) = tokio::join!(one.found(ids([1])), two.found(ids([2])));
    assert!(first.is_ok() != second.is_ok(), "{first:?} {second:?}");
    assert_error(first.and(second), "exists");
}

#[tokio::test]
async fn unobserved_starts_do_not_hide_an_older_copy() {
    let mut cluster = Cluster::founded(3).await;
    cluster.stop(3);
    let old = cluster.disks[&3].copy();
    cluster.start(3);
    cluster.nodes.clear();
    cluster.disks.insert(3, old);
    (0..20).for_each(|_| cluster.start(3));
    cluster.start(1);
    assert!(cluster.stopped(3).await.contains("older copy"));
}

#[tokio::test]
async fn a_copy_from_the_last_start_is_rejected_once_a_peer_knows_of_later_writes() {
    let mut cluster = Cluster::founded(3).await;
    cluster.words(3).await;
    let old = cluster.disks[&3].copy();
    cluster.note(1, "after the copy").await;
    cluster.words(3).await;
    let written = cluster.nodes[&3].shared.roster.last_record();
    let one = &cluster.nodes[&1].shared;
    while one.roster.known().heard.get(&NodeId(3)) < Some(&written) {
        one.send_heartbeat(NodeId(3));
        cluster.members(3).await;
        one.roster.persist_positions();
    }
    // Node 1 remembers the position across its own restart.
    cluster.nodes.clear();
    cluster.start(1);
    let newest = cluster.disks.insert(3, old).unwrap();
    cluster.start(3);
    assert!(cluster.stopped(3).await.contains("had already reported record"));
    cluster.disks.insert(3, newest);
    cluster.start(3);
    assert_eq!(cluster.words(3).await, ["after the copy", "first"]);
}
