//! Tests in simulated time the node leases of quiescent groups.

use super::*;

/// Returns three nodes with quiescence, whose group is led by node 1 and has come to rest.
async fn at_rest(leases: bool) -> Cluster {
    let mut cluster = Cluster::default();
    cluster.options.timeout = BRIEFLY;
    cluster.options.raft.rests = true;
    cluster.options.raft.leases = leases;
    (1..=3).for_each(|id| cluster.start(id));
    let raft = cluster.raft(1).with_timeout(WAIT_TIMEOUT);
    raft.found(ids([1, 2, 3])).await.unwrap();
    raft.transfer_leadership(NodeId(1)).await.unwrap();
    cluster.note(1, "first").await;
    pass(5000).await;
    assert_eq!(cluster.nodes[&1].metrics()[0].resting, 1);
    cluster
}

async fn lease_read(cluster: &Cluster) -> Result<Found, Error> {
    cluster
        .raft(1)
        .read_as(Some(String::new()), ReadPolicy::Lease)
        .await
}

#[test]
fn a_quiescent_leader_serves_lease_reads_until_its_grants_expire() {
    deterministic(1, async {
        let cluster = at_rest(true).await;
        cluster.isolate(1, true);
        assert_eq!(lease_read(&cluster).await.unwrap().words, ["first"]);
        pass(300).await;
        assert_error(lease_read(&cluster).await, "unavailable");
    });
}

#[test]
fn no_read_relies_on_the_grants_unless_leases_are_on() {
    deterministic(1, async {
        let cluster = at_rest(false).await;
        cluster.isolate(1, true);
        assert_error(lease_read(&cluster).await, "unavailable");
    });
}

#[test]
fn the_id_of_the_grants_is_refused_only_with_quiescence() {
    deterministic(1, async {
        let mut cluster = Cluster::of(1);
        let found = async |cluster: &Cluster, id| {
            let raft = cluster.nodes[&id].raft(GroupId(u64::MAX));
            raft.found(ids([id])).await
        };
        found(&cluster, 1).await.unwrap();
        cluster.options.raft.rests = true;
        assert_error(cluster.try_start(1), "is reserved");
        cluster.start(2);
        assert_error(found(&cluster, 2).await, "is reserved");
    });
}
