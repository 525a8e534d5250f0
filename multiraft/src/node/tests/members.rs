//! Tests adding, promoting, replacing and removing the members of a group.

use super::*;

#[tokio::test]
async fn a_node_is_learner_voter_learner_and_gone_and_every_step_can_be_repeated() {
    let cluster = Cluster::founded(4).await;
    let raft = cluster.raft(2);
    let four = NodeId(4);
    assert_error(raft.promote(four).await, "add it first");
    for _ in 0..2 {
        raft.add_learner(four).await.unwrap();
        assert_eq!(cluster.members(1).await, [vec![1, 2, 3], vec![4]]);
    }
    assert_eq!(cluster.words(4).await, ["first"]);
    assert_error(raft.transfer_leadership(four).await, "not a voter");
    for _ in 0..2 {
        raft.promote(four).await.unwrap();
        raft.add_learner(four).await.unwrap();
        assert_eq!(cluster.members(1).await, [vec![1, 2, 3, 4], vec![]]);
    }
    for _ in 0..2 {
        raft.demote(four).await.unwrap();
        assert_eq!(cluster.members(1).await, [vec![1, 2, 3], vec![4]]);
    }
    for _ in 0..2 {
        raft.remove(four).await.unwrap();
        assert_eq!(cluster.members(1).await, [vec![1, 2, 3], vec![]]);
    }
}

#[tokio::test]
async fn a_leader_removes_itself_stays_out_at_its_next_start_and_can_be_added_again() {
    let mut cluster = Cluster::founded(3).await;
    cluster.raft(1).transfer_leadership(NodeId(1)).await.unwrap();
    cluster.raft(1).remove(NodeId(1)).await.unwrap();
    cluster.until(1, |status| status.is_none()).await;
    cluster.start(1);
    cluster.raft(1).found(ids([1, 2, 3])).await.unwrap();
    cluster.raft(1).join().await.unwrap();
    assert_eq!(cluster.members(1).await, [vec![2, 3], vec![]]);
    assert_eq!(cluster.nodes[&1].groups(), []);
    cluster.note(1, "second").await;
    cluster.raft(1).add_voter(NodeId(1)).await.unwrap();
    assert_eq!(cluster.words(1).await, ["first", "second"]);
}

#[tokio::test]
async fn a_group_of_one_grows_by_joins_and_keeps_its_last_voter() {
    let mut cluster = Cluster::of(1);
    cluster.raft(1).found(ids([1])).await.unwrap();
    assert_error(cluster.raft(1).remove(NodeId(1)).await, "voter");
    assert_error(
        cluster.raft(1).with_timeout(BRIEFLY).add_voter(NodeId(2)).await,
        "never connected",
    );
    (2..=3).for_each(|id| cluster.start(id));
    assert_error(
        cluster.nodes[&2].forget(NodeId(1)).await,
        "remove or replace it first",
    );
    let second = cluster.raft(2);
    let third = cluster.raft(3);
    assert_eq!(tokio::join!(second.join(), third.join()), (Ok(()), Ok(())));
    cluster.stop(1);
    cluster.note(3, "without the founder").await;
    assert_eq!(cluster.members(2).await, [vec![1, 2, 3], vec![]]);
}

#[tokio::test]
async fn a_dead_node_is_replaced_and_forgotten_and_stops_if_it_comes_back() {
    let mut cluster = Cluster::founded(4).await;
    cluster.stop(3);
    assert_error(
        cluster.nodes[&4].forget(NodeId(3)).await,
        "remove or replace it first",
    );
    assert_error(cluster.nodes[&4].forget(NodeId(33)).await, "not known");
    assert_error(
        cluster.raft(4).replace(NodeId(33), NodeId(4)).await,
        "n33 is not a member",
    );
    for _ in 0..2 {
        cluster.raft(4).replace(NodeId(3), NodeId(4)).await.unwrap();
    }
    assert_eq!(cluster.members(1).await, [vec![1, 2, 4], vec![]]);
    assert_eq!(cluster.words(4).await, ["first"]);
    cluster.nodes[&4].forget(NodeId(3)).await.unwrap();
    cluster.start(3);
    assert!(cluster.stopped(3).await.contains("was forgotten"));
    assert_eq!(
        cluster.nodes[&4].peers().into_keys().collect::<Vec<_>>(),
        ids([1, 2])
    );
}

/// Removes node 3 while it is down, and then replaces all members that it knew. Returns a cluster in which
/// the group runs only on node 4.
async fn left_behind(is_learner: bool) -> Cluster {
    let mut cluster = Cluster::founded(4).await;
    if is_learner {
        cluster.raft(1).demote(NodeId(3)).await.unwrap();
        let is_demoted =
            |status: &Status| status.membership.learners.len() == 1 && !status.membership.is_joint();
        cluster.until(3, |status| status.is_some_and(is_demoted)).await;
    }
    assert_eq!(cluster.words(3).await, ["first"]);
    cluster.stop(3);
    cluster.raft(1).remove(NodeId(3)).await.unwrap();
    // Node 4 gets a snapshot from after the removal, so it never sees node 3 leave.
    for id in [1, 2] {
        cluster.raft(id).compact().await.unwrap();
    }
    cluster.raft(4).join().await.unwrap();
    for id in [1, 2] {
        cluster.raft(4).remove(NodeId(id)).await.unwrap();
        cluster.until(id, |status| status.is_none()).await;
    }
    cluster.start(4);
    cluster.start(3);
    cluster
}

#[tokio::test]
async fn a_replica_that_was_removed_while_all_members_changed_ends_and_hides_nothing() {
    let check = async |is_learner| {
        let cluster = left_behind(is_learner).await;
        cluster.note(3, "second").await;
        cluster.until(3, |status| status.is_none()).await;
        cluster.nodes[&4].forget(NodeId(1)).await.unwrap();
        assert_eq!(cluster.members(3).await, [vec![4], vec![]]);
    };
    tokio::join!(check(false), check(true));
}

#[tokio::test]
async fn any_set_of_voters_is_reached_in_one_joint_change() {
    use crate::node::Removed;
    let mut cluster = Cluster::founded(6).await;
    let raft = cluster.raft(1);
    assert_error(raft.set_voters([], Removed::Leave).await, "at least one voter");
    // Node 1 stays a member, so it sees every membership. None may have a mixture of the two sets.
    let mut watch = raft.watch();
    let watching = async {
        while watch.changed().await.is_ok() {
            let Some(status) = watch.borrow().clone() else {
                continue;
            };
            let voters = status.membership.voters.iter();
            let voters: Vec<u64> = voters.map(|id| status.membership.nodes[id].0).collect();
            assert!(voters == [1, 2, 3] || voters == [4, 5, 6], "{voters:?}");
        }
    };
    tokio::select! {
        set = raft.set_voters(ids([4, 5, 6]), Removed::BecomeLearners) => set.unwrap(),
        () = watching => unreachable!("the node runs"),
    }
    assert_eq!(cluster.members(1).await, [vec![4, 5, 6], vec![1, 2, 3]]);
    raft.set_voters(ids([2, 6]), Removed::Leave).await.unwrap();
    assert_eq!(cluster.members(1).await, [vec![2, 6], vec![1, 3]]);
    assert_eq!(cluster.words(2).await, ["first"]);

    // A set without a running majority is refused, because the group could never leave the joint change.
    raft.set_voters(ids([1, 2, 6]), Removed::Leave).await.unwrap();
    cluster.stop(6);
    cluster.note(1, "second").await;
    assert_error(
        raft.with_timeout(BRIEFLY)
            .set_voters(ids([1, 6]), Removed::Leave)
            .await,
        "unavailable",
    );
    cluster.note(1, "third").await;
    assert_eq!(cluster.members(1).await, [vec![1, 2, 6], vec![3]]);
}
