//! Tests in simulated time that the writes for one node share calls, and still have outcomes of their own.

use super::*;
use crate::node::calls::BODY_BYTES_MAX;
use crate::node::write_lists::Outcomes;
use bytes::Bytes;
use std::collections::VecDeque;
use tokio::task::JoinSet;
use tokio::time::Instant;

const OTHER: GroupId = GroupId(2);

/// Starts one write to each of `groups` through node 3. Returns their results and durations, in that order.
async fn write_at_once(cluster: &Cluster, groups: &[GroupId]) -> Vec<(Result<u64, Error>, Duration)> {
    let began = Instant::now();
    let mut writes = JoinSet::new();
    for (at, group) in groups.iter().enumerate() {
        let raft = cluster.nodes[&3].raft(*group);
        writes.spawn(async move { (at, (raft.write(note(&at.to_string())).await, began.elapsed())) });
    }
    BTreeMap::from_iter(writes.join_all().await)
        .into_values()
        .collect()
}

/// Adds a second group that node 2 leads. It needs node 5 for a majority, and node 3 is its learner.
async fn add_other(cluster: &Cluster) {
    let raft = cluster.nodes[&2].raft(OTHER);
    raft.found(ids([2, 5])).await.unwrap();
    raft.add_learner(NodeId(3)).await.unwrap();
    raft.write(note("first")).await.unwrap();
    pass(1000).await;
}

#[test]
fn concurrent_writes_share_calls_and_each_gets_its_own_answer() {
    with_cluster(2, false, async |cluster| {
        add_other(&cluster).await;
        let before = cluster.network.calls();
        let results = write_at_once(&cluster, &[GROUP, OTHER].repeat(600)).await;
        let calls = cluster.network.calls() - before;
        assert!(calls < 60, "{calls} calls");
        for first in [0, 1] {
            let of_group = results.iter().skip(first).step_by(2);
            let mut counts: Vec<u64> = of_group.map(|(result, _)| result.clone().unwrap()).collect();
            counts.sort_unstable();
            assert!(counts.into_iter().eq(2..602));
        }
    });
}

#[test]
fn a_group_without_a_majority_delays_no_other_write_of_its_call() {
    with_cluster(2, false, async |mut cluster| {
        add_other(&cluster).await;
        cluster.stop(5);
        let results = write_at_once(&cluster, &[GROUP, OTHER].repeat(10)).await;
        for pair in results.chunks(2) {
            assert!(pair[0].0.is_ok() && pair[0].1 < AT_ONCE, "{pair:?}");
            assert_eq!(pair[1].0, Err(Error::Unknown));
        }
    });
}

#[test]
fn writes_whose_shared_reply_is_lost_are_unknown_and_take_effect_once() {
    with_cluster(2, false, async |cluster| {
        cluster.network.set_cut(NodeId(2), NodeId(3), true);
        let results = write_at_once(&cluster, &[GROUP; 10]).await;
        assert!(
            results.iter().all(|(result, _)| *result == Err(Error::Unknown)),
            "{results:?}"
        );
        assert_eq!(cluster.raft(2).write(note("last")).await, Ok(12));
    });
}

#[test]
fn a_node_of_an_older_version_gets_each_write_in_a_call_of_its_own() {
    with_cluster(1, false, async |cluster| {
        let roster = &cluster.nodes[&3].shared.roster;
        roster.known.lock().met.get_mut(&NodeId(2)).unwrap().level = 1;
        let before = cluster.network.calls();
        let results = write_at_once(&cluster, &[GROUP; 100]).await;
        assert!(results.iter().all(|(result, _)| result.is_ok()));
        assert!(cluster.network.calls() - before >= 100);
    });
}

#[test]
fn large_answers_are_divided_among_replies() {
    let answer = |bytes| Ok(Bytes::from(vec![7; bytes]));
    let sizes = [
        BODY_BYTES_MAX,
        1,
        BODY_BYTES_MAX / 4,
        BODY_BYTES_MAX / 2,
        BODY_BYTES_MAX + 1,
    ];
    let mut ready: VecDeque<_> = (0..).zip(sizes.map(answer)).collect();
    let mut replies = Vec::new();
    while !ready.is_empty() {
        let reply = Bytes::from(Outcomes::encode(&mut ready));
        assert!(reply.len() < BODY_BYTES_MAX + 64);
        let outcomes = Outcomes::decode(&reply).unwrap().outcomes.into_iter();
        replies.push(Vec::from_iter(
            outcomes.map(|(_, outcome)| outcome.ok().map(|answer| answer.len())),
        ));
    }
    let [most, tiny, quarter, half, _] = sizes.map(Some);
    assert_eq!(replies, [vec![most], vec![tiny, quarter], vec![half], vec![None]]);
}
