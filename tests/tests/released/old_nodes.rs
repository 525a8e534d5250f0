//! Checks that this version refuses to run beside nodes of 0.1.0 and 0.1.1, and that the refusal harms neither
//! side. An [`OldNode`] stands in for their binaries, which only the long run builds.

use super::data::{promised, require_all, unpack};
use super::surface::E9C6B76;
use bytes::Bytes;
use flotilla_client::protocol::{Call, NodeRow, Request, Response, Status};
use flotilla_client::{ClientOptions, Tls};
use flotilla_tests::cluster::{Cluster, Node, free_ports, run, wait_until};
use multiraft::NodeId;
use redis::Commands;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::runtime::Runtime;
use transport_quic::{
    CallSink, Client, ClientSink, Config, Credentials, FrameSink, LinkState, MUST_END, Reply, Sinks,
    Transport,
};

/// The version that the binaries of both old releases report.
const OLD_VERSION: &str = "0.1.0";
/// The feature level of 0.1.1.
const OLD_LEVEL: u16 = 3;

/// The responses of an [`OldNode`], and counts of the messages that it must not receive.
struct OldSink {
    id: u64,
    /// The number of Raft frames, calls of other nodes and join requests.
    unwanted: AtomicUsize,
}

impl FrameSink for OldSink {
    fn deliver(&self, _: NodeId, _: Bytes) {
        self.unwanted.fetch_add(1, Ordering::Relaxed);
    }
}

impl CallSink for OldSink {
    fn call(&self, _: NodeId, _: Bytes, _: Reply) {
        self.unwanted.fetch_add(1, Ordering::Relaxed);
    }
}

impl ClientSink for OldSink {
    fn call(&self, _: &Arc<Client>, payload: Bytes, reply: Reply) {
        let (node, version) = (self.id, OLD_VERSION.to_owned());
        let response = match Call::decode(&payload).map(|call| call.request) {
            Ok(Request::Status) => Response::Status(Status {
                node,
                version,
                ..Status::default()
            }),
            Ok(Request::NodeLs) => Response::Nodes(vec![NodeRow {
                id: node,
                live: true,
                version,
                ..NodeRow::default()
            }]),
            Ok(Request::Join { .. }) => {
                self.unwanted.fetch_add(1, Ordering::Relaxed);
                Response::Done
            }
            _ => Response::Done,
        };
        reply.send(response.encode());
    }
}

/// A transport that introduces itself to nodes, and reports its version to clients, as a node of 0.1.1 does.
struct OldNode {
    transport: Arc<Transport>,
    sink: Arc<OldSink>,
    runtime: Runtime,
}

impl OldNode {
    /// Starts in the place of `node`, with its certificate in `dir`. `origin` identifies the cluster.
    fn start(node: &Node, dir: &Path, origin: u32) -> OldNode {
        let (id, unwanted) = (node.id as u64, AtomicUsize::new(0));
        let (sink, runtime) = (
            Arc::new(OldSink { id, unwanted }),
            Runtime::new().expect("a runtime"),
        );
        let (file, starts) = (7_u128, Vec::<u8>::new());
        let config = Config {
            credentials: Credentials::load(dir, NodeId(id)).expect("the test has made them"),
            incarnation: 1000,
            listen: ([127, 0, 0, 1], node.quic_port).into(),
            peers: BTreeMap::new(),
            secret: [7; 32],
            introduction: postcard::to_stdvec(&(origin, file, OLD_LEVEL, starts)).expect("plain data"),
            options: transport_quic::Options::default(),
        };
        let sinks = Sinks {
            frames: sink.clone(),
            calls: sink.clone(),
            clients: sink.clone(),
            bulk: Arc::new(multiraft::NoBulk),
            gate: Arc::new(transport_quic::OpenGate),
        };
        OldNode {
            transport: Transport::start(config, runtime.handle(), sinks).expect("the port is free"),
            sink,
            runtime,
        }
    }

    /// Closes the port, and checks that only questions about the version have arrived.
    fn stop(self) {
        self.runtime.block_on(self.transport.shutdown());
        assert_eq!(self.sink.unwanted.load(Ordering::Relaxed), 0);
    }
}

fn log(node: &Node) -> String {
    std::fs::read_to_string(&node.log).expect("a log")
}

fn redis(node: &Node) -> redis::Client {
    redis::Client::open(format!("redis://127.0.0.1:{}", node.resp_port)).expect("an address")
}

fn files(dir: &Path) -> BTreeMap<String, Vec<u8>> {
    let entries = std::fs::read_dir(dir)
        .expect("a directory")
        .map(|entry| entry.expect("an entry").path());
    let read = |path: &Path| (path.display().to_string(), std::fs::read(path).expect("a file"));
    entries.map(|path| read(&path)).collect()
}

/// Prepares the three members of the stopped sample cluster of 0.1.1 for `flotilla start`, on free ports.
fn members_of_0_1_1(folder: &Path) -> Vec<Node> {
    unpack(E9C6B76, folder);
    // The cluster was founded with four nodes, of which the last has left.
    let (dir, ports) = (folder.join("stopped"), free_ports(4));
    let members = (1..).zip(&ports);
    let members = members.map(|(id, ports)| format!("{id}=127.0.0.1:{}", ports[0]));
    let members = members.collect::<Vec<_>>().join(",");
    let member = |(id, ports): (usize, [u16; 3])| {
        std::fs::rename(dir.join(format!("node-{id}")), dir.join(format!("data-{id}")))
            .expect("it was unpacked");
        // The sample's certificates expire, so the nodes get new ones from its CA.
        for kind in ["crt", "key"] {
            std::fs::remove_file(dir.join(format!("node-{id}.{kind}"))).expect("it was unpacked");
        }
        let (at, number) = (dir.to_str().expect("temporary paths are text"), id.to_string());
        run(&[
            "cert",
            "node",
            "--dir",
            at,
            "--id",
            &number,
            "--host",
            "127.0.0.1",
        ]);
        let more = [
            "--storage-ring-bytes",
            "64MiB",
            "--storage-memtable-bytes",
            "16MiB",
        ];
        Node::new(id, ports, &dir, &members, 16, &more)
    };
    (1..=3).zip(ports).map(member).collect()
}

#[test]
fn a_member_keeps_its_data_unconverted_until_the_old_nodes_have_stopped() {
    let folder = tempfile::tempdir().unwrap();
    let (mut nodes, dir) = (members_of_0_1_1(folder.path()), folder.path().join("stopped"));
    let (old, before) = (OldNode::start(&nodes[2], &dir, 0), files(&dir.join("data-1")));
    nodes[0].spawn();
    wait_until("the upgraded node exits", || nodes[0].has_ended());
    let (status, said) = (nodes[0].wait_for_exit(), log(&nodes[0]));
    assert_eq!(status.code(), Some(75), "{said}");
    assert!(said.contains("node 3 runs flotilla 0.1.0 or 0.1.1"), "{said}");
    assert!(said.contains("upgrade all nodes to 0.1.2"), "{said}");
    assert!(
        files(&dir.join("data-1")) == before,
        "the data directory has changed"
    );
    old.stop();

    // Two nodes must not wait for the third, which they last saw with an old release, to use newer commands.
    nodes[..2].iter_mut().for_each(Node::spawn);
    wait_until("the majority serves", || {
        redis(&nodes[0])
            .mset::<_, _, ()>(&[("1:new", 1), ("e:new", 2)])
            .is_ok()
    });
    assert_eq!(redis(&nodes[1]).hset("hash:new", "field", 1), Ok(1));
    nodes[2].spawn();
    for node in &nodes {
        node.wait_ready();
        require_all(node.resp_port, &promised(folder.path()));
        assert_eq!(redis(node).hget("hash:new", "field"), Ok(1));
    }
}

#[test]
fn the_link_of_an_old_node_is_rejected_with_advice_for_both_sides() {
    let mut cluster = Cluster::start(3, 1, &[]);
    let dir = cluster.dir.path().to_owned();
    let [ca, cert, key] = ["ca.crt", "client.crt", "client.key"].map(|name| dir.join(name));
    let tls = Tls::from_files(&ca, &cert, &key);
    let address = format!("127.0.0.1:{}", cluster.nodes[1].quic_port);
    let client = flotilla_client::blocking::Client::connect(ClientOptions::new([&address], tls.unwrap()));
    let origin = client.unwrap().status().unwrap().origin;
    assert!(cluster.nodes[0].stop().success());

    let old = OldNode::start(&cluster.nodes[0], &dir, origin);
    old.transport.set_peer(NodeId(2), address);
    let has_advice =
        |text: &str| text.contains("node 1 runs flotilla 0.1.0 or 0.1.1") && text.contains("upgrade.md");
    wait_until("the old node has the advice, and is not asked to exit", || {
        matches!(&old.transport.links()[0].state, LinkState::Down { reason }
            if has_advice(reason) && !reason.contains(MUST_END))
    });
    wait_until("the new node logs the advice", || {
        has_advice(&log(&cluster.nodes[1]))
    });
    wait_until("the other nodes serve", || {
        redis(&cluster.nodes[1]).set::<_, _, ()>("key", 1).is_ok()
    });
    old.stop();

    // The rejected hello must have left no record that could keep the upgraded node out.
    cluster.nodes[0].spawn();
    cluster.wait_ready();
    assert_eq!(redis(&cluster.nodes[0]).get("key"), Ok(1));
}

#[test]
fn a_new_node_does_not_join_a_cluster_with_an_old_node() {
    let mut cluster = Cluster::unformed(2, 1);
    let old = OldNode::start(&cluster.nodes[0], cluster.dir.path(), 0);
    cluster.nodes[1].spawn();
    wait_until("the new node says why it waits", || {
        log(&cluster.nodes[1]).contains("node 1 runs flotilla 0.1.0 or 0.1.1")
    });
    old.stop();
}

#[test]
fn long_run_a_node_of_the_first_release_starts_again_after_a_refused_upgrade() {
    let released = std::env::var_os("FLOTILLA_TESTS_RELEASED_BINARY");
    let released = released.expect("set FLOTILLA_TESTS_RELEASED_BINARY to the binary of 0.1.0");
    let mut cluster = Cluster::start_prepared(3, 1, |node| node.binary = Some(released.clone().into()));
    let node = &mut cluster.nodes[0];
    assert!(node.stop().success());
    let released = node.binary.take();
    node.spawn();
    wait_until("the upgraded node exits", || node.has_ended());
    assert_eq!(node.wait_for_exit().code(), Some(75), "{}", log(node));
    node.binary = released;
    node.spawn();
    cluster.wait_ready();
}
