//! Tests the library over the real store in cases where size matters: large writes, many workers, and large
//! in-memory states.

use bytes::Bytes;
use multiraft::host::{Failure, Host, Intake, WorkerParts};
use multiraft::node::Adapter;
use multiraft::testing::MemNetwork;
use multiraft::{
    Birth, Builder, Context, Control, EntryId, Error, GroupId, InboxLimits, Machine, Membership, Node,
    NodeId, Options, Refusal, ReplicaId, RoleKind, StartError, WorkerOptions,
};
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use store_redb::Directory;
use store_redb::internal::{ClusterId, Identity, Store};

const GROUP: GroupId = GroupId(1);

/// A state machine that keeps the last text in memory.
#[derive(Default, Serialize, Deserialize)]
struct Last(String);

impl Machine for Last {
    type Command = String;
    type Answer = ();
    type Query = ();
    type Found = String;

    fn apply(&mut self, text: String, _: &mut Context<'_>) {
        self.0 = text;
    }

    fn query(&self, (): (), _: &Context<'_>) -> String {
        self.0.clone()
    }
}

fn start(
    id: u64,
    directory: Directory,
    network: &MemNetwork,
    workers: usize,
) -> Result<Node<Last>, StartError> {
    let mut options = Options::default();
    options.workers = workers;
    options.timeout = Duration::from_secs(60);
    let builder = Builder::new(NodeId(id), directory, network.clone(), |_| Last::default());
    builder.options(options).start()
}

fn with_ring(path: &Path, bytes: u64) -> Directory {
    Directory::new(path).options(store_redb::Options::small().with_ring(bytes))
}

#[tokio::test]
async fn a_host_put_together_by_hand_asks_its_store_for_the_largest_write() {
    let dir = tempfile::tempdir().unwrap();
    let identity = Identity {
        cluster: ClusterId([1; 16]),
        node: NodeId(1),
    };
    let store = Store::open(&dir.path().join("node"), identity, store_redb::Options::small());
    let store = store.unwrap().store;
    let intake = Intake::new(1, InboxLimits::default());
    let link = Arc::new(MemNetwork::new().link(NodeId(1)));
    store.start(vec![intake.sink(0, link.clone())]);
    for _ in 0..2 {
        intake.order(Control::Create(Box::new(Birth {
            group: GROUP,
            replica: ReplicaId(1),
            membership: Membership::of_voters([(ReplicaId(1), NodeId(1))]),
            base: EntryId::ZERO,
            split: None,
            descriptor: Bytes::new(),
        })));
    }
    let parts = WorkerParts {
        storage: store.storage(0),
        machine: Adapter::new(Box::new(store.state(0)), |_| Last::default()),
        restored: Vec::new(),
    };
    let host = Host::start(intake, link, vec![parts], &WorkerOptions::default(), Arc::new(()));
    let raft = host.raft(GROUP);
    let mut metrics = raft.metrics();
    let leads = metrics.wait_for(|status| {
        status
            .as_ref()
            .is_some_and(|status| status.role == RoleKind::Leader)
    });
    drop(leads.await.unwrap());
    let write = |mib: usize| raft.write(Adapter::<Last>::command(&"x".repeat(mib << 20)).unwrap());
    assert_eq!(write(9).await, Err(Failure::Refused(Refusal::TooLarge)));
    write(7).await.unwrap();
    host.stop();
}

#[tokio::test]
async fn the_largest_command_is_taken_again_and_again_by_as_many_workers_as_may_start() {
    let dir = tempfile::tempdir().unwrap();
    let network = MemNetwork::new();
    let directory = || with_ring(dir.path(), 8 << 20);
    let refused = start(1, directory(), &network, 5).unwrap_err().to_string();
    assert!(refused.contains("too small for 5 workers"), "{refused}");
    let node = start(1, directory(), &network, 4).unwrap();
    let raft = node.raft(GROUP);
    raft.found([NodeId(1)]).await.unwrap();
    // The longest text is the command limit minus 6 bytes, for the entry's kind and the text's length prefix.
    let most = node.command_bytes_max() - 6;
    for round in 0..20 {
        raft.write("x".repeat(most / (1 + round % 3))).await.unwrap();
    }
    assert!(matches!(
        raft.write("x".repeat(most + 1)).await,
        Err(Error::TooLarge { .. })
    ));

    // Save a state so large that it is stored in several pieces, and then one that fits into a single piece.
    // No piece of the first may be left over.
    for text in ["y".repeat(most), "z".to_owned()] {
        raft.write(text).await.unwrap();
        raft.compact().await.unwrap();
    }
    drop(node);
    let node = start(1, directory(), &network, 1).unwrap();
    assert_eq!(node.raft(GROUP).read(()).await.unwrap(), "z");
}

#[tokio::test]
async fn the_smallest_log_of_the_cluster_bounds_commands() {
    let dir = tempfile::tempdir().unwrap();
    let network = MemNetwork::new();
    let large = start(1, with_ring(&dir.path().join("1"), 16 << 20), &network, 1).unwrap();
    let alone = large.command_bytes_max();
    let small = start(2, with_ring(&dir.path().join("2"), 4 << 20), &network, 1).unwrap();
    let raft = large.raft(GROUP);
    raft.found([large.id(), small.id()]).await.unwrap();
    let refused = raft.write("x".repeat(alone / 2)).await;
    assert!(
        matches!(refused, Err(Error::TooLarge { most, .. }) if most < 1 << 19),
        "{refused:?}"
    );
}

#[tokio::test]
async fn a_node_reports_the_figures_of_its_store_until_it_is_closed() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(1, Directory::new(dir.path()), &MemNetwork::new(), 1).unwrap();
    let written = || {
        let metrics = node.io_metrics().into_iter();
        let mut bytes = metrics.filter(|metric| metric.name == "store_log_written_bytes_total");
        bytes.next().map(|metric| metric.value)
    };
    let raft = node.raft(GROUP);
    raft.found([NodeId(1)]).await.unwrap();
    let before = written().unwrap();
    raft.write("x".repeat(100_000)).await.unwrap();
    assert!(written().unwrap() >= before + 100_000.0);
    node.shutdown(Duration::from_secs(60)).await.unwrap();
    assert_eq!(written(), None);
}
