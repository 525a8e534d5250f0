//! Tests hosts that disagree on whether idle groups quiesce.

use super::*;
use tokio::sync::watch;

/// An observer that publishes the counters of a host with one worker.
struct CounterObserver(watch::Sender<Counters>);

impl Observer for CounterObserver {
    fn on_turn(&self, _worker: usize, _turn: &Turn, counters: &Counters) {
        self.0.send_replace(counters.clone());
    }
}

fn start_observed(
    network: &MemNetwork,
    node: u64,
    groups: u64,
    rests: bool,
) -> (Host, watch::Receiver<Counters>) {
    let mut options = WorkerOptions {
        seed: node,
        ..WorkerOptions::default()
    };
    options.replica.rests = rests;
    let (sender, counters) = watch::channel(Counters::default());
    let host = start_with(
        network,
        node,
        1,
        groups,
        &options,
        Arc::new(CounterObserver(sender)),
    );
    (host, counters)
}

/// The fourth node has no replica that could wake the leader, so only node heartbeats reveal its return.
#[test]
fn a_node_without_quiescence_gets_a_replica_that_was_added_while_it_was_down() {
    let network = MemNetwork::new();
    let founders = (1..=NODES).map(|node| start_observed(&network, node, 1, true));
    let (mut hosts, mut counters): (Vec<_>, Vec<_>) = founders.unzip();
    let group = GroupId(1);
    runtime().block_on(async {
        let raft = hosts[0].raft(group);
        raft.campaign();
        await_role(&raft, RoleKind::Leader).await;
        add_one(&raft).await;
        raft.add_learner(replica(group, 4), NodeId(4)).await.unwrap();
        let rests = counters[0].wait_for(|counters| counters.resting == 1);
        let rests = tokio::time::timeout(WAIT_TIMEOUT, rests).await.is_ok();
        assert!(rests, "the leader does not quiesce without the fourth node");

        let (fourth, mut counters) = start_observed(&network, 4, 0, false);
        hosts.push(fourth);
        let created = counters.wait_for(|counters| counters.created == 1);
        let is_created = tokio::time::timeout(WAIT_TIMEOUT, created).await.is_ok();
        assert!(is_created, "the fourth node gets no replica");
    });
    hosts.into_iter().for_each(Host::stop);
}
