//! Tests starting nodes, writes and reads, and the rejection of invalid requests.

use super::*;
use crate::room::{Room, Space};

#[tokio::test]
async fn any_node_takes_writes_and_reads_also_without_a_replica() {
    let cluster = Cluster::founded(4).await;
    for id in 2..=4 {
        cluster.note(id, &format!("from {id}")).await;
    }
    let lease = cluster
        .raft(4)
        .read_as(Some("from".to_owned()), ReadPolicy::Lease)
        .await;
    assert_eq!(lease.unwrap().words, ["from 2", "from 3", "from 4"]);
    assert_eq!(cluster.raft(4).status().await, None);
    let nowhere = cluster.nodes[&1].raft(GroupId(9)).with_timeout(BRIEFLY);
    assert_eq!(nowhere.read(None).await, Err(Error::NoSuchGroup(GroupId(9))));
}

#[tokio::test]
async fn memory_and_rows_survive_a_cut_log_and_a_restart_of_all() {
    let mut cluster = Cluster::founded(3).await;
    let words: Vec<String> = (0..200).map(|number| format!("w{number:03}")).collect();
    for (number, word) in words.iter().enumerate() {
        cluster.note(1, word).await;
        if number == 150 {
            for id in 1..=3 {
                cluster.raft(id).compact().await.unwrap();
            }
        }
    }
    let before = cluster.raft(1).read(Some("w".to_owned())).await.unwrap();
    assert_eq!(before.words, words, "a scan of several pages");
    cluster.nodes.clear();
    (1..=3).for_each(|id| cluster.start(id));
    cluster.raft(2).found(ids([1, 2, 3])).await.unwrap();
    assert_eq!(cluster.raft(2).read(Some("w".to_owned())).await.unwrap(), before);
    assert!(cluster.raft(2).status().await.unwrap().truncated.0 > 0);
}

#[tokio::test]
async fn calls_wait_through_an_election_and_report_a_missing_majority() {
    let mut cluster = Cluster::founded(3).await;
    cluster.raft(2).transfer_leadership(NodeId(3)).await.unwrap();
    let outlives = cluster.raft(3);
    cluster.stop(3);
    assert_error(outlives.write(note("late")).await, "the node has stopped");
    cluster.note(1, "second").await;
    assert_error(
        cluster
            .raft(1)
            .with_timeout(BRIEFLY)
            .transfer_leadership(NodeId(3))
            .await,
        "unavailable",
    );
    cluster.stop(2);
    cluster
        .until(1, |status| status.is_some_and(|status| status.leader.is_none()))
        .await;
    assert_error(
        cluster.raft(1).with_timeout(BRIEFLY).write(note("never")).await,
        "no leader is known",
    );
    cluster.start(2);
    assert_eq!(cluster.words(2).await, ["first", "second"]);
}

#[test]
fn a_write_whose_answer_is_lost_is_not_sent_again() {
    deterministic(1, async {
        let cluster = Cluster::founded(4).await;
        // Node 4 sends a write only to a leader that has just responded.
        let before = cluster.raft(4).write(note("second")).await.unwrap();
        (1..=3).for_each(|id| cluster.network.set_cut(NodeId(id), NodeId(4), true));
        assert_eq!(cluster.raft(4).write(note("once")).await, Err(Error::Unknown));
        assert_error(cluster.raft(4).write(note("never")).await, "unavailable");
        assert_eq!(cluster.raft(1).read(None).await.unwrap().count, before + 1);
    });
}

#[tokio::test]
async fn undecodable_or_oversized_commands_are_rejected_and_stop_no_node() {
    let cluster = Cluster::founded(3).await;
    let most = cluster.nodes[&2].command_bytes_max();
    let large = cluster.raft(2).write(note(&"x".repeat(most))).await;
    assert!(
        matches!(large, Err(Error::TooLarge { most: told, .. }) if told == most),
        "{large:?}"
    );
    assert_error(
        cluster.raft(2).write(Command::Broken { _field: 1 }).await,
        "missing field",
    );
    for disk in cluster.disks.values() {
        disk.set_room(Room {
            space: Space::Short,
            ..Room::UNBOUNDED
        });
    }
    assert_eq!(cluster.raft(2).write(note("more")).await, Err(Error::NoSpace));
    cluster
        .raft(2)
        .write(Command::Erase("first".to_owned()))
        .await
        .unwrap();
    assert_eq!(cluster.words(3).await, [""; 0]);
}

#[tokio::test]
async fn a_query_sees_time_pass_in_an_idle_group() {
    let cluster = Cluster::founded(3).await;
    let first = cluster.raft(2).read(None).await.unwrap().clock;
    // pace: Real time must pass, so that the second read sees a later clock.
    tokio::time::sleep(Duration::from_millis(20)).await;
    let later = cluster
        .raft(2)
        .read_as(None, ReadPolicy::Here)
        .await
        .unwrap()
        .clock;
    assert!(later.unwrap() >= first.unwrap() + 19, "{first:?} {later:?}");
}

#[tokio::test]
async fn many_groups_quiesce_on_several_workers_and_each_has_its_own_state() {
    let mut cluster = Cluster::of(0);
    cluster.options.workers = 3;
    cluster.options.raft.rests = true;
    (1..=3).for_each(|id| cluster.start(id));
    let groups = || (1..=60).map(GroupId);
    for group in groups() {
        let raft = cluster.nodes[&1].raft(group);
        raft.found(ids([1, 2, 3])).await.unwrap();
        raft.write(note(&group.to_string())).await.unwrap();
    }
    cluster.options.workers = 2;
    cluster.start(1);
    assert_eq!(cluster.nodes[&1].groups(), groups().collect::<Vec<_>>());
    for group in groups() {
        let raft = cluster.nodes[&1].raft(group);
        let found = raft.read_as(Some(String::new()), ReadPolicy::Here).await;
        assert_eq!(found.unwrap().words, [group.to_string()]);
    }
}

#[tokio::test]
async fn status_and_metrics_are_json() {
    let cluster = Cluster::founded(3).await;
    let status = cluster.raft(1).status().await.unwrap();
    let json = serde_json::to_value(&status).unwrap();
    assert_eq!(json["membership"]["nodes"]["3"], 3);
    assert_eq!(serde_json::from_value::<Status>(json).unwrap(), status);
    let metrics = serde_json::to_value(cluster.nodes[&1].metrics()).unwrap();
    assert!(metrics[0]["turns"].as_u64() > Some(0), "{metrics}");
}

#[test]
fn all_invalid_options_are_reported_at_once() {
    let mut options = Options {
        workers: 0,
        ..Options::default()
    };
    options.raft.heartbeat_interval = Duration::MAX;
    let builder = Builder::new(NodeId(0), MemDisk::default(), MemNetwork::new(), |_| {
        Diary::default()
    });
    let Err(StartError::Options(faults)) = builder.options(options).start() else {
        panic!("it started");
    };
    assert_eq!(faults.len(), 3, "{faults:?}");
}

/// The state of `Diary` in a later version of the application, with an additional field.
#[derive(Serialize, Deserialize)]
struct Later<T> {
    more: T,
    count: u64,
}

impl<T: Serialize + serde::de::DeserializeOwned + Send + 'static> Machine for Later<T> {
    type Command = ();
    type Answer = ();
    type Query = ();
    type Found = u64;

    fn apply(&mut self, (): (), _: &mut Context<'_>) {}

    fn query(&self, (): (), _: &Context<'_>) -> u64 {
        self.count
    }
}

#[tokio::test]
async fn a_state_may_get_a_field_and_one_that_cannot_be_loaded_is_an_error() {
    let mut cluster = Cluster::of(1);
    cluster.raft(1).found(ids([1])).await.unwrap();
    cluster.note(1, "first").await;
    cluster.raft(1).compact().await.unwrap();
    cluster.stop(1);
    let disk = || cluster.disks[&1].clone();
    let needed = Builder::new(NodeId(1), disk(), MemNetwork::new(), |_| Later {
        more: 0,
        count: 0,
    })
    .start();
    assert!(
        matches!(needed, Err(StartError::Load { group: GROUP, .. })),
        "{needed:?}"
    );
    let optional = Builder::new(NodeId(1), disk(), MemNetwork::new(), |_| Later {
        more: Some(0),
        count: 0,
    });
    let node = optional.start().unwrap();
    assert_eq!(node.raft(GROUP).read(()).await, Ok(1));
}
