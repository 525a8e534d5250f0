//! Tests nodes of multiraft's builder whose `Quic` runs on the program's runtime.

use crate::logs;
use crate::parts::{Ca, DEADLINE, run, within};
use base64::prelude::{BASE64_STANDARD, Engine};
use multiraft::custom::CustomStorage;
use multiraft::parts::{Arrivals, Caller, Cause, Network, OpenNetwork};
use multiraft::testing::{MemDisk, MemStore};
use multiraft::{Builder, Context, GroupId, Machine, Node, NodeId, StartError};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::{SocketAddr, UdpSocket};
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::time::Duration;
use tokio::runtime::{Handle, Runtime};
use transport_quic::{Credentials, Quic};

const GROUP: GroupId = GroupId(1);

#[derive(Serialize, Deserialize)]
struct Counter(u64);

impl Machine for Counter {
    type Command = u64;
    type Answer = u64;
    type Query = ();
    type Found = u64;

    fn apply(&mut self, more: u64, _: &mut Context<'_>) -> u64 {
        self.0 += more;
        self.0
    }

    fn query(&self, (): (), _: &Context<'_>) -> u64 {
        self.0
    }
}

/// A `Quic` with which a bootstrap does not first wait five seconds for unknown nodes to connect.
struct PromptQuic(Quic);

impl Network for PromptQuic {
    fn cluster(&self) -> [u8; 16] {
        self.0.cluster()
    }

    fn address(&self, node: NodeId) -> Result<String, Cause> {
        self.0.address(node)
    }

    fn peers(&self) -> BTreeMap<NodeId, String> {
        Network::peers(&self.0)
    }

    fn calling_time(&self) -> Duration {
        Duration::ZERO
    }

    fn open(self, caller: Caller, arrivals: Arc<dyn Arrivals>) -> Result<Arc<dyn OpenNetwork>, Cause> {
        self.0.open(caller, arrivals)
    }

    fn shares_runtime(&self) -> bool {
        self.0.shares_runtime()
    }
}

/// The certificates, addresses and disks of some nodes, which outlive restarts.
struct Cluster {
    ca: Ca,
    addresses: BTreeMap<NodeId, SocketAddr>,
    disks: BTreeMap<NodeId, MemDisk>,
}

impl Cluster {
    fn new(ids: &[NodeId]) -> Cluster {
        logs::start();
        let bind = |id: &NodeId| (*id, UdpSocket::bind("127.0.0.1:0").unwrap());
        let sockets: BTreeMap<NodeId, UdpSocket> = ids.iter().map(bind).collect();
        Cluster {
            ca: Ca::new(),
            addresses: ids
                .iter()
                .map(|id| (*id, sockets[id].local_addr().unwrap()))
                .collect(),
            disks: ids.iter().map(|id| (*id, MemDisk::default())).collect(),
        }
    }

    /// Returns a builder for a node whose transport runs on `runtime`, and whose worker has its own thread.
    fn builder(&self, id: NodeId, runtime: &Handle) -> Builder<MemDisk, PromptQuic, Counter> {
        let quic = Quic::new(self.ca.node(id.0), self.addresses[&id]).peers(self.addresses.clone());
        let network = PromptQuic(quic.runtime(runtime.clone()));
        Builder::new(id, self.disks[&id].clone(), network, |_| Counter(0))
    }

    /// Starts a node whose transport and worker run on the current runtime.
    fn start(&self, id: NodeId) -> Node<Counter> {
        let runtime = Handle::current();
        self.builder(id, &runtime).runtime(runtime).start().unwrap()
    }

    fn assert_port_is_free(&self, id: NodeId) {
        UdpSocket::bind(self.addresses[&id]).expect("the port is free");
    }
}

fn current_thread() -> Runtime {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_all().build().unwrap()
}

fn multi_thread(workers: usize) -> Runtime {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    builder.worker_threads(workers).enable_all().build().unwrap()
}

/// Runs `test` on another thread, and panics if it does not return in time. A timer of the test's own runtime
/// would not fire during a deadlock.
fn without_deadlock(test: impl FnOnce() + Send + 'static) {
    let (sender, done) = mpsc::channel();
    std::thread::spawn(move || {
        test();
        sender.send(()).unwrap();
    });
    done.recv_timeout(2 * DEADLINE).expect("the test returns");
}

/// Panics if a transport has its own thread. No other test in this program starts a `Quic` that has one.
fn assert_no_transport_thread() {
    if cfg!(target_os = "linux") {
        for thread in std::fs::read_dir("/proc/self/task").unwrap() {
            // The thread of another test may have ended meanwhile.
            let name = std::fs::read_to_string(thread.unwrap().path().join("comm")).unwrap_or_default();
            assert_ne!(name.trim_end(), "transport-quic");
        }
    }
}

/// Writes through each of three nodes, and restarts all of them without yielding to the runtime in between.
async fn write_and_restart(ids: [NodeId; 3]) {
    let cluster = Cluster::new(&ids);
    let nodes = ids.map(|id| cluster.start(id));
    nodes[0].raft(GROUP).found(ids).await.unwrap();
    for (count, node) in (1..).zip(&nodes) {
        assert_eq!(node.raft(GROUP).write(1).await, Ok(count));
    }
    assert_no_transport_thread();

    // Handles that outlive their nodes must not keep the ports open.
    let _handles = nodes.each_ref().map(|node| node.raft(GROUP));
    drop(nodes);
    let nodes = ids.map(|id| cluster.start(id));
    assert_eq!(nodes[1].raft(GROUP).read(()).await, Ok(3));
    drop(nodes);
    ids.into_iter().for_each(|id| cluster.assert_port_is_free(id));
}

fn write_and_restart_in_a_task(runtime: Runtime) {
    without_deadlock(move || {
        let task = runtime.spawn(write_and_restart([1, 2, 3].map(NodeId)));
        runtime.block_on(task).unwrap();
    });
}

#[test]
fn a_cluster_works_and_restarts_in_a_task_of_a_current_thread_runtime() {
    write_and_restart_in_a_task(current_thread());
}

#[test]
fn a_cluster_works_and_restarts_in_a_task_of_a_runtime_with_one_worker() {
    write_and_restart_in_a_task(multi_thread(1));
}

#[test]
fn a_cluster_works_and_restarts_in_a_task_of_a_runtime_with_two_workers() {
    write_and_restart_in_a_task(multi_thread(2));
}

#[test]
fn a_node_that_is_dropped_on_its_runtime_notifies_its_peer() {
    without_deadlock(|| {
        run(async {
            // The IDs identify the nodes in the log, so no other test may use them.
            let ids = [7501, 7502].map(NodeId);
            let cluster = Cluster::new(&ids);
            let [one, _two] = ids.map(|id| cluster.start(id));
            one.raft(GROUP).found(ids).await.unwrap();
            drop(one);
            logs::expect(&["link lost", "peer=7501", "the node is stopping"]).await;
        });
    });
}

#[test]
fn a_node_stops_if_the_runtime_of_its_transport_shuts_down_first() {
    without_deadlock(|| {
        let ids = [1, 2].map(NodeId);
        for runtime in [current_thread(), multi_thread(2)] {
            let cluster = Cluster::new(&ids);
            let nodes = ids.map(|id| cluster.builder(id, runtime.handle()).start().unwrap());
            runtime.block_on(within(nodes[0].raft(GROUP).found(ids))).unwrap();
            drop(runtime);
            for node in nodes {
                let why = run(node.stopped()).to_string();
                assert!(why.contains("the runtime of its network has shut down"), "{why}");
                let id = node.id();
                drop(node);
                cluster.assert_port_is_free(id);
            }
        }
    });
}

#[test]
fn a_runtime_that_shuts_down_can_drop_the_task_that_owns_the_nodes() {
    without_deadlock(|| {
        let ids = [1, 2].map(NodeId);
        for runtime in [current_thread(), multi_thread(2)] {
            let cluster = Cluster::new(&ids);
            let nodes = runtime.block_on(async { ids.map(|id| cluster.start(id)) });
            runtime.block_on(within(nodes[0].raft(GROUP).found(ids))).unwrap();
            runtime.spawn(async move {
                let _nodes = nodes;
                std::future::pending::<()>().await;
            });
            drop(runtime);
            ids.into_iter().for_each(|id| cluster.assert_port_is_free(id));
        }
    });
}

#[test]
fn a_start_fails_if_the_port_is_in_use_or_the_runtime_has_shut_down() {
    let id = NodeId(1);
    let runtime = current_thread();
    let handle = runtime.handle().clone();
    let assert_start_fails = |cluster: &Cluster| {
        let started = cluster.builder(id, &handle).start();
        assert!(matches!(started, Err(StartError::Network(_))), "{started:?}");
    };
    let cluster = Cluster::new(&[id]);
    let _occupant = UdpSocket::bind(cluster.addresses[&id]).unwrap();
    assert_start_fails(&cluster);

    drop(runtime);
    let cluster = Cluster::new(&[id]);
    assert_start_fails(&cluster);
    cluster.assert_port_is_free(id);
}

#[test]
fn a_custom_store_is_rejected_if_the_transport_shares_the_runtime() {
    let id = NodeId(1);
    let cluster = Cluster::new(&[id]);
    let runtime = current_thread();
    let quic = Quic::new(cluster.ca.node(id.0), cluster.addresses[&id]).runtime(runtime.handle().clone());
    let storage = CustomStorage::new(MemStore::default());
    let why = Builder::new(id, storage, quic, |_| Counter(0))
        .start()
        .unwrap_err();
    assert!(why.to_string().contains("`Quic::runtime`"), "{why}");
}

/// Writes the files that `Credentials::load` reads.
fn write_certificates(directory: &Path, ca: &Ca, id: NodeId) {
    let credentials = ca.node(id.0);
    let write = |name: String, label: &str, der: &[u8]| {
        let text = BASE64_STANDARD.encode(der);
        let pem = format!("-----BEGIN {label}-----\n{text}\n-----END {label}-----\n");
        std::fs::write(directory.join(name), pem).unwrap();
    };
    write("ca.crt".to_owned(), "CERTIFICATE", &ca.certificate);
    write(format!("node-{}.crt", id.0), "CERTIFICATE", &credentials.chain[0]);
    write(
        format!("node-{}.key", id.0),
        "PRIVATE KEY",
        credentials.key.secret_der(),
    );
}

#[test]
fn a_node_reloads_its_certificates_and_reports_its_links() {
    run(async {
        let ids = [1, 2].map(NodeId);
        let cluster = Cluster::new(&ids);
        let directory = tempfile::tempdir().unwrap();
        write_certificates(directory.path(), &Ca::named("the old CA"), ids[0]);
        let credentials = Credentials::load(&directory, ids[0]).unwrap();
        let quic = Quic::new(credentials, cluster.addresses[&ids[0]]).peers(cluster.addresses.clone());
        let network = PromptQuic(quic.runtime(Handle::current()));
        let builder = Builder::new(ids[0], MemDisk::default(), network, |_| Counter(0));
        let first = builder.start().unwrap();
        let _second = cluster.start(ids[1]);
        let link_up = || {
            let metric = first
                .io_metrics()
                .into_iter()
                .find(|metric| metric.name == "link_up");
            metric.map(|metric| (metric.peer, metric.value))
        };
        let raft = first.raft(GROUP);
        let impatient = raft.with_timeout(Duration::from_millis(500));
        impatient
            .found(ids)
            .await
            .expect_err("the nodes trust different CAs");
        assert_eq!(link_up(), Some((Some(ids[1]), 0.0)));

        write_certificates(directory.path(), &cluster.ca, ids[0]);
        raft.with_timeout(DEADLINE).found(ids).await.unwrap();
        assert_eq!(link_up(), Some((Some(ids[1]), 1.0)));
    });
}
