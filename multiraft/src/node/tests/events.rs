//! Tests in simulated time the stream of a node's events.

use super::*;
use crate::node::NodeEvent::{self, Deposed, Elected, NodeDown, NodeUp};
use crate::node::NodeEvents;

/// Returns the events that arrive until none has for five seconds.
async fn all(events: &mut NodeEvents) -> Vec<NodeEvent> {
    let mut all = Vec::new();
    while let Ok(Some(event)) = tokio::time::timeout(5 * BRIEFLY, events.recv()).await {
        all.push(event);
    }
    all
}

async fn elected(cluster: &Cluster, id: u64) -> NodeEvent {
    let term = cluster.raft(id).status().await.unwrap().hard_state.term;
    Elected { group: GROUP, term }
}

#[test]
fn the_stream_begins_with_the_current_state_and_follows_each_change() {
    with_cluster(2, true, async |mut cluster| {
        let mut events = cluster.nodes[&2].events();
        let mut expected = ids([1, 3, 4, 5]).map(NodeUp).to_vec();
        expected.push(elected(&cluster, 2).await);
        assert_eq!(all(&mut events).await, expected);

        cluster.stop(5);
        assert_eq!(all(&mut events).await, [NodeDown(NodeId(5))]);
        cluster.start(5);
        assert_eq!(all(&mut events).await, [NodeUp(NodeId(5))]);
        cluster.nodes[&2].forget(NodeId(5)).await.unwrap();
        assert_eq!(all(&mut events).await, [NodeDown(NodeId(5))]);

        let mut of_successor = cluster.nodes[&3].events();
        all(&mut of_successor).await;
        cluster.raft(2).transfer_leadership(NodeId(3)).await.unwrap();
        assert_eq!(all(&mut events).await, [Deposed(GROUP)]);
        assert_eq!(all(&mut of_successor).await, [elected(&cluster, 3).await]);
        cluster.raft(2).delete().await.unwrap();
        assert_eq!(all(&mut of_successor).await, [Deposed(GROUP)]);

        cluster.stop(2);
        assert_eq!(events.recv().await, None);
    });
}

#[test]
fn a_leader_that_is_cut_off_is_deposed() {
    with_cluster(2, true, async |cluster| {
        let mut events = cluster.nodes[&2].events();
        all(&mut events).await;
        cluster.isolate(2, true);
        assert_eq!(events.recv().await, Some(Deposed(GROUP)));
        assert_eq!(all(&mut events).await, ids([1, 3, 4, 5]).map(NodeDown));
    });
}

#[test]
fn a_slow_reader_learns_that_its_leadership_was_interrupted() {
    with_cluster(2, false, async |cluster| {
        let mut events = cluster.nodes[&2].events();
        all(&mut events).await;
        for id in [3, 2, 4, 2] {
            cluster.raft(2).transfer_leadership(NodeId(id)).await.unwrap();
        }
        assert_eq!(
            all(&mut events).await,
            [Deposed(GROUP), elected(&cluster, 2).await]
        );
    });
}
