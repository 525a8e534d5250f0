//! Tests whole nodes in simulated time.

use super::*;
use tokio::time::Instant;

/// Runs a partition, a crash and a snapshot. Returns the leader, the time and the group clock after each.
async fn history() -> Vec<(NodeId, Duration, Option<u64>)> {
    let began = Instant::now();
    let mut cluster = Cluster::founded(3).await;
    let mut events = Vec::new();
    let mut record = async |raft: Raft<Diary>| {
        let leader = raft.members().await.unwrap().leader;
        let clock = raft.read(None).await.unwrap().clock;
        events.push((leader, began.elapsed(), clock));
    };

    cluster.raft(1).transfer_leadership(NodeId(1)).await.unwrap();
    cluster.isolate(1, true);
    cluster.note(2, "second").await;
    record(cluster.raft(2)).await;
    assert_error(cluster.raft(1).read(None).await, "unavailable");
    assert!(
        began.elapsed() >= WAIT_TIMEOUT,
        "the timeout is in simulated time"
    );

    cluster.stop(1);
    cluster.isolate(1, false);
    cluster.note(3, "third").await;
    for id in [2, 3] {
        assert_eq!(cluster.words(id).await, ["first", "second", "third"]);
        cluster.raft(id).compact().await.unwrap();
    }
    cluster.start(1);
    // pace: The snapshot arrives during this simulated time.
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert!(cluster.nodes[&1].metrics()[0].snapshots_installed > 0);
    assert_eq!(cluster.words(1).await, ["first", "second", "third"]);
    record(cluster.raft(1)).await;

    cluster.nodes[&1].shutdown(Duration::ZERO).await.unwrap();
    events
}

#[test]
fn the_seed_determines_a_run_with_a_partition_a_crash_and_a_snapshot() {
    let first = deterministic(1, history());
    assert_eq!(deterministic(1, history()), first);
    assert_ne!(deterministic(2, history()), first);
}

#[test]
fn a_task_may_own_the_nodes_when_the_test_ends() {
    deterministic(1, async {
        let cluster = Cluster::founded(3).await;
        tokio::spawn(async move {
            std::future::pending::<()>().await;
            drop(cluster);
        });
    });
}

#[test]
fn the_tasks_that_wait_for_a_stop_wake_in_a_fixed_order() {
    let order = async || {
        let cluster = Cluster::of(1);
        let mut tasks = tokio::task::JoinSet::new();
        for number in 0..16 {
            let signals = std::sync::Arc::clone(&cluster.nodes[&1].shared.signals);
            tasks.spawn(async move {
                signals.ended().await;
                number
            });
        }
        // pace: All tasks begin to wait during this simulated time.
        tokio::time::sleep(BRIEFLY).await;
        drop(cluster);
        tasks.join_all().await
    };
    assert_eq!(deterministic(1, order()), deterministic(1, order()));
}
