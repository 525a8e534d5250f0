//! Tests real processes whose checkpoints hang or fail, using a small preloaded library. Writes to the log
//! still succeed.

use flotilla_tests::cluster::{Cluster, InjectedFault, Node, Preload, ask, wait_until};
use std::collections::BTreeMap;

const RANGES: usize = 8;

/// Starts a cluster with the preloaded library.
fn start(count: usize) -> (Cluster, Preload) {
    let disks = Preload::compile();
    let cluster = Cluster::start_prepared(count, RANGES, |node| {
        disks.equip(node);
        node.add_flags(&["--storage-memtable-bytes", "1MiB"]);
    });
    (cluster, disks)
}

fn connect(node: &Node) -> redis::Connection {
    let client = redis::Client::open(format!("redis://127.0.0.1:{}/", node.resp_port)).expect("an address");
    client.get_connection().expect("a ready node takes connections")
}

/// Fills memtables, and remembers what was acknowledged.
struct Writer {
    connection: redis::Connection,
    written: BTreeMap<String, Vec<u8>>,
    rounds: usize,
}

impl Writer {
    fn new(node: &Node) -> Writer {
        Writer {
            connection: connect(node),
            written: BTreeMap::new(),
            rounds: 0,
        }
    }

    /// Writes a new key to every range. Returns `false` if a write failed.
    fn round(&mut self) -> bool {
        self.rounds += 1;
        (0..RANGES).all(|range| {
            let key = format!("{:02x}:{}", range * 256 / RANGES + 1, self.rounds);
            let value = key.repeat(50_000 / key.len()).into_bytes();
            let set = redis::cmd("SET").arg(&key).arg(&value).exec(&mut self.connection);
            set.map(|()| self.written.insert(key, value)).is_ok()
        })
    }

    fn finds_all_through(&self, node: &Node) {
        let mut connection = connect(node);
        for (key, value) in &self.written {
            let found: Vec<u8> = redis::cmd("GET")
                .arg(key)
                .query(&mut connection)
                .expect("an answer");
            assert!(found == *value, "{key} is lost");
        }
    }
}

#[test]
fn a_node_whose_checkpoints_hang_transfers_its_leadership_and_logs_why() {
    let (cluster, disks) = start(3);
    let node = &cluster.nodes[0];
    let leads = || node.metric("flotilla_raft_groups{role=\"leader\"}");
    wait_until("it leads some ranges", || leads() >= 2.0);
    let mut writer = Writer::new(&cluster.nodes[1]);
    disks.set(node, InjectedFault::Syncs, -1);
    let says = |words| std::fs::read_to_string(&node.log).expect("a log").contains(words);
    wait_until("it says that it is behind", || {
        writer.round();
        says("its checkpoints fall behind")
    });
    wait_until("others take all writes", || leads() == 0.0 && writer.round());
    let answer = ask(
        cluster.dir.path(),
        &cluster.nodes[1],
        &["node", "safe-to-stop", "3"],
    );
    let reasons = String::from_utf8_lossy(&answer.stderr);
    assert!(
        reasons.contains("node 1 has a disk that does not finish its writes"),
        "{reasons}"
    );
    disks.set(node, InjectedFault::Syncs, 0);
    wait_until("it leads again", || leads() > 0.0);
    writer.finds_all_through(node);
}

#[test]
fn a_sync_that_fails_ends_the_node_and_loses_nothing() {
    let (mut cluster, disks) = start(1);
    let node = &mut cluster.nodes[0];
    let mut writer = Writer::new(node);
    assert!(writer.round());
    disks.set(node, InjectedFault::Syncs, 1);
    wait_until("a checkpoint is tried", || !writer.round());
    assert_eq!(node.wait_for_exit().code(), Some(70));
    disks.set(node, InjectedFault::Syncs, 0);
    node.spawn();
    node.wait_ready();
    writer.finds_all_through(node);
}
