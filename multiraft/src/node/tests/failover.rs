//! Tests in simulated time what requests and statuses show when a node dies, falls silent or shuts down.

use super::*;
use tokio::time::Instant;

const SEEDS: u64 = 8;

fn silence(cluster: &Cluster, id: u64) {
    cluster.isolate(id, true);
    cluster.network.hold_calls_to(NodeId(id));
}

/// Writes through `raft`, and returns the result and the time that it took.
async fn timed_write(raft: &Raft<Diary>) -> (Result<u64, Error>, Duration) {
    let began = Instant::now();
    (raft.write(note("word")).await, began.elapsed())
}

#[test]
fn a_change_that_needs_a_voter_that_has_just_died_is_refused() {
    for demotes in [false, true] {
        with_cluster(SEEDS, false, async |mut cluster| {
            cluster.stop(4);
            let raft = cluster.raft(2);
            let changed = if demotes {
                raft.demote(NodeId(3)).await
            } else {
                raft.remove(NodeId(3)).await
            };
            assert_error(changed, "would have no majority without");
            assert_eq!(raft.write(note("second")).await, Ok(2));
        });
    }
}

#[test]
fn a_silent_node_delays_no_request_for_the_groups_of_others() {
    with_cluster(SEEDS, false, async |cluster| {
        silence(&cluster, 1);
        let (written, took) = timed_write(&cluster.raft(5)).await;
        assert_eq!(written, Ok(2));
        assert!(took < AT_ONCE, "{took:?}");
    });
}

#[test]
fn a_node_without_a_replica_soon_leaves_a_silent_leader() {
    with_cluster(SEEDS, false, async |cluster| {
        cluster.note(5, "second").await;
        silence(&cluster, 2);
        let (written, took) = timed_write(&cluster.raft(5)).await;
        assert_eq!(written, Err(Error::Unknown));
        assert!(took < 3 * BRIEFLY, "{took:?}");
        assert_eq!(timed_write(&cluster.raft(5)).await.0, Ok(3));
    });
}

#[test]
fn no_write_is_sent_to_a_leader_that_has_not_just_responded() {
    with_cluster(SEEDS, false, async |cluster| {
        cluster.note(5, "second").await;
        pass(400).await;
        silence(&cluster, 2);
        assert_eq!(timed_write(&cluster.raft(5)).await.0, Ok(3));
    });
}

#[test]
fn a_shutdown_of_the_leader_fails_no_write_of_another_node() {
    with_cluster(SEEDS, false, async |cluster| {
        let writer = async |id| {
            for _ in 0..100 {
                let (written, took) = timed_write(&cluster.raft(id)).await;
                assert!(written.is_ok() && took < AT_ONCE, "{written:?} after {took:?}");
            }
        };
        let shutdown = async {
            pass(200).await;
            cluster.nodes[&2].shutdown(WAIT_TIMEOUT).await.unwrap();
        };
        tokio::join!(writer(3), writer(4), writer(5), shutdown);
    });
}

#[test]
fn a_silent_bystander_does_not_delay_the_transfers_of_a_shutdown() {
    with_cluster(SEEDS, true, async |cluster| {
        cluster.isolate(5, true);
        cluster.nodes[&2].shutdown(2 * AT_ONCE).await.unwrap();
        let (written, took) = timed_write(&cluster.raft(3)).await;
        assert!(
            written.is_ok() && took < AT_ONCE / 4,
            "{written:?} after {took:?}"
        );
    });
}

#[test]
fn all_nodes_can_shut_down_together_or_in_turn() {
    for are_together in [false, true] {
        with_cluster(SEEDS, false, async |cluster| {
            let began = Instant::now();
            let stop = async |id| cluster.nodes[&id].shutdown(WAIT_TIMEOUT).await.unwrap();
            if are_together {
                tokio::join!(stop(2), stop(3), stop(4));
            } else {
                for id in [2, 3, 4] {
                    stop(id).await;
                }
            }
            assert!(began.elapsed() < 2 * BRIEFLY, "{:?}", began.elapsed());
        });
    }
}

#[test]
fn a_resting_leader_reports_the_silence_of_a_dead_follower_only() {
    with_cluster(SEEDS, true, async |mut cluster| {
        cluster.stop(4);
        pass(60_000).await;
        let status = cluster.raft(2).status().await.unwrap();
        for peer in &status.peers {
            let is_dead = status.membership.nodes[&peer.id] == NodeId(4);
            let expected = if is_dead { 50..61 } else { 0..1 };
            assert!(expected.contains(&peer.silent.as_secs()), "{peer:?}");
        }
    });
}

#[test]
fn a_new_watch_of_a_resting_group_gets_its_first_status() {
    with_cluster(SEEDS, true, async |cluster| {
        let _others = [7, 8, 9].map(|group| cluster.nodes[&2].raft(GroupId(group)).watch());
        for _ in 0..5 {
            let mut watch = cluster.raft(2).watch();
            tokio::time::timeout(BRIEFLY, watch.changed())
                .await
                .unwrap()
                .unwrap();
        }
    });
}

#[test]
fn followers_apply_a_write_long_before_the_next_heartbeat() {
    for rests in [false, true] {
        with_cluster(SEEDS, rests, async |cluster| {
            for round in 0..5 {
                pass(500 + 37 * round).await;
                let count = cluster.raft(2).write(note("word")).await.unwrap();
                pass(20).await;
                for id in [3, 4] {
                    let found = cluster.raft(id).read_local(Some(String::new())).await;
                    assert_eq!(found.unwrap().count, count);
                }
            }
        });
    }
}
