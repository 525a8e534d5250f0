//! Tests in simulated time that any node can create and delete groups, and that a missing group fails at once.

use super::*;
use crate::node::entry::DELETE_ENTRY;
use crate::node::roster::Introduction;
use crate::node::{codec::encode_plain, decode};
use tokio::time::Instant;

const OTHER: GroupId = GroupId(2);

fn hosts(cluster: &Cluster, group: GroupId) -> Vec<u64> {
    let nodes = cluster.nodes.iter();
    let hosts = nodes.filter(|(_, node)| node.groups().contains(&group));
    hosts.map(|(id, _)| *id).collect()
}

/// Runs `work`, and checks that it has waited for no timeout.
async fn at_once<T>(work: impl Future<Output = T>) -> T {
    let began = Instant::now();
    let result = work.await;
    assert!(began.elapsed() < AT_ONCE, "{:?}", began.elapsed());
    result
}

#[test]
fn any_node_creates_a_group_without_waiting_for_an_election_timeout() {
    with_cluster(2, false, async |cluster| {
        let raft = cluster.nodes[&5].raft(OTHER);
        at_once(raft.create_on(ids([1, 2, 3]))).await.unwrap();
        assert_eq!(raft.write(note("word")).await, Ok(1));
        assert_eq!(hosts(&cluster, OTHER), [1, 2, 3]);

        raft.create_on(ids([3, 4, 5])).await.unwrap();
        assert_eq!(hosts(&cluster, OTHER), [1, 2, 3]);
        let third = cluster.nodes[&4].raft(GroupId(3));
        at_once(third.found(ids([2, 3, 4]))).await.unwrap();
        assert_error(
            cluster.nodes[&4].raft(GroupId(4)).create_on([]).await,
            "one voter",
        );
    });
}

#[test]
fn a_new_node_founds_a_group_only_while_most_peers_have_groups_and_respond() {
    with_cluster(2, false, async |mut cluster| {
        cluster.stop(1);
        cluster.start(6);
        cluster.nodes[&6].raft(OTHER).found(ids([2, 3, 6])).await.unwrap();

        // Node 7 has six peers, of which only nodes 2, 3 and 6 now have groups and respond.
        cluster.stop(4);
        cluster.start(7);
        let founded = cluster.nodes[&7].raft(GroupId(3)).found(ids([7])).await;
        assert!(matches!(founded, Err(Error::Unavailable(_))), "{founded:?}");
    });
}

#[test]
fn a_deleted_group_leaves_no_replica_and_fails_requests_at_once() {
    for rests in [false, true] {
        with_cluster(2, rests, async |mut cluster| {
            at_once(cluster.raft(5).delete()).await.unwrap();
            for _ in 0..2 {
                for id in 1..=5 {
                    let raft = cluster.raft(id);
                    assert_eq!(
                        at_once(raft.write(note("late"))).await,
                        Err(Error::NoSuchGroup(GROUP))
                    );
                    assert_eq!(at_once(raft.read(None)).await, Err(Error::NoSuchGroup(GROUP)));
                    assert_eq!(
                        raft.session().write(note("late")).await,
                        Err(Error::NoSuchGroup(GROUP))
                    );
                    assert_eq!(raft.delete().await, Ok(()));
                }
                assert_eq!(hosts(&cluster, GROUP), [0; 0]);
                (1..=5).for_each(|id| cluster.start(id));
            }
            assert_error(cluster.raft(1).create_on(ids([1, 5])).await, "was deleted");
            assert_eq!(cluster.raft(2).found(ids([2, 3, 4])).await, Ok(()));
            assert_eq!(cluster.raft(2).join().await, Ok(()));
            assert_eq!(hosts(&cluster, GROUP), [0; 0]);
        });
    }
}

#[test]
fn a_member_that_misses_the_deletion_destroys_its_replica_when_it_returns() {
    for (rests, is_learner, restarts) in [(false, false, true), (true, false, false), (true, true, false)] {
        with_cluster(2, rests, async |mut cluster| {
            if is_learner {
                cluster.raft(2).demote(NodeId(4)).await.unwrap();
            }
            cluster.isolate(4, true);
            cluster.raft(2).delete().await.unwrap();
            pass(20_000).await;
            assert_eq!(hosts(&cluster, GROUP), [4]);
            assert_eq!(
                at_once(cluster.raft(1).members()).await,
                Err(Error::NoSuchGroup(GROUP))
            );

            cluster.isolate(4, false);
            if restarts {
                cluster.start(4);
            }
            pass(if is_learner { 61_000 } else { 6000 }).await;
            assert_eq!(hosts(&cluster, GROUP), [0; 0]);
        });
    }
}

#[test]
fn no_command_takes_effect_behind_the_entry_that_deletes_its_group() {
    with_cluster(2, false, async |cluster| {
        let command = |word| crate::node::Adapter::<Diary>::command(&note(word)).unwrap();
        let entries = vec![command("before"), DELETE_ENTRY, command("behind")];
        let responses = cluster.nodes[&2].shared.rafts.of(GROUP).write_many(entries).await;
        let answer =
            |at: usize| crate::node::Adapter::<Diary>::answer::<u64>(responses[at].as_ref().unwrap());
        assert_eq!([answer(0), answer(2)], [Ok(2), Err(Error::NoSuchGroup(GROUP))]);
    });
}

#[test]
fn a_tombstone_of_an_earlier_group_with_the_same_id_destroys_no_replica() {
    with_cluster(2, false, async |mut cluster| {
        let earlier = cluster.nodes[&1].raft(OTHER);
        earlier.create_on(ids([1])).await.unwrap();
        earlier.delete().await.unwrap();
        pass(11_000).await; // The promises for the earlier group expire.
        cluster.stop(1);
        cluster.nodes[&2].raft(OTHER).found(ids([2, 3, 4])).await.unwrap();
        cluster.start(1);
        // The group has no leader, and node 1 reports it as deleted.
        cluster.stop(3);
        cluster.stop(4);
        pass(70_000).await;
        assert_eq!(hosts(&cluster, OTHER), [2]);
    });
}

#[test]
fn a_group_counts_as_missing_only_if_all_nodes_respond() {
    with_cluster(2, false, async |mut cluster| {
        let raft = cluster.nodes[&1].raft(OTHER);
        assert_eq!(
            at_once(raft.write(note("word"))).await,
            Err(Error::NoSuchGroup(OTHER))
        );
        raft.create_on(ids([5])).await.unwrap();
        pass(11_000).await; // Until the promises expire, they show the other nodes that the group may exist.
        cluster.stop(5);
        let read = raft.read(None).await;
        assert!(matches!(read, Err(Error::Unavailable(_))), "{read:?}");
    });
}

#[test]
fn a_join_waits_for_a_group_that_is_founded_later() {
    with_cluster(2, false, async |cluster| {
        let found = async {
            pass(2000).await;
            cluster.nodes[&2].raft(OTHER).found(ids([2])).await
        };
        let joining = cluster.nodes[&1].raft(OTHER);
        assert_eq!(tokio::join!(joining.join(), found), (Ok(()), Ok(())));
    });
}

#[test]
fn older_nodes_connect_until_the_first_deletion_and_prevent_it() {
    with_cluster(2, false, async |cluster| {
        let roster = &cluster.nodes[&2].shared.roster;
        let mut old: Introduction = decode(&roster.introduction()).unwrap();
        old.level = 1;
        roster.admit(NodeId(9), &encode_plain(&old)).unwrap();
        assert_error(cluster.raft(1).delete().await, "upgrade it");
        assert_eq!(cluster.raft(1).write(note("second")).await, Ok(2));

        cluster.nodes[&2].forget(NodeId(9)).await.unwrap();
        cluster.raft(2).delete().await.unwrap();
        let rejection = roster.admit(NodeId(10), &encode_plain(&old)).unwrap_err();
        assert!(rejection.words.contains("upgrade it"));
    });
}

#[test]
fn a_span_of_rows_is_deleted_across_pages() {
    with_cluster(2, false, async |cluster| {
        let raft = cluster.raft(2);
        let words = (0..2100).map(|number| note(&format!("log/{number:04}")));
        let others = ["log", "log0", "\u{ff}"].map(note);
        assert!(
            raft.session()
                .write_batch(words.chain(others))
                .await
                .iter()
                .all(Result::is_ok)
        );
        let range = |start: &str, end: &str| Command::EraseRange(start.into(), end.into());
        assert_eq!(raft.write(range("log/0001", "log/2049")).await, Ok(2048));
        assert_eq!(raft.write(range("z", "a")).await, Ok(0));
        assert_eq!(raft.write(Command::ErasePrefix(b"\xff".into())).await, Ok(0));
        assert_eq!(raft.write(Command::ErasePrefix(b"log/".into())).await, Ok(52));
        assert_eq!(cluster.words(3).await, ["first", "log", "log0", "\u{ff}"]);
        assert_eq!(raft.write(Command::ErasePrefix(Vec::new())).await, Ok(4));
    });
}
