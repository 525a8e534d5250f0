//! Requests that one node forwards to another, while the leader fails or links are cut.

use flotilla_tests::cluster::{Cluster, Links, Node, WAIT_TIMEOUT, ask, wait_until};
use flotilla_tests::proxy::Faults;
use redis::{Commands, Connection, RedisResult};
use serde_json::Value;
use std::time::{Duration, Instant};

const NODES: usize = 5;

/// Five nodes behind proxies, with one range. Nodes are named by their index.
struct Rig {
    cluster: Cluster,
    links: Links,
    range: u64,
    replicas: Vec<usize>,
    /// A node without a replica.
    gateway: usize,
}

impl Rig {
    fn start(flags: &[&str]) -> Rig {
        let (cluster, links) = Cluster::start_behind_links(NODES, 1, |node| node.add_flags(flags), 1);
        order(&cluster, 0, "balance pause");
        wait_until("the moves that began before the pause have ended", || {
            let operations = items(&cluster, 0, "ops ls");
            operations.iter().all(|operation| operation["state"] != "running")
        });
        // The voters that another node reports can lag behind a move, so ask the range's leader.
        let mut range = Value::Null;
        wait_until("the leader reports three voters", || {
            let leader = index_of(&items(&cluster, 0, "range ls")[0]["leader"]);
            range = items(&cluster, leader.unwrap_or(0), "range ls").remove(0);
            let voters = range["voters"].as_array().map_or(0, Vec::len);
            leader.is_some() && index_of(&range["leader"]) == leader && voters == 3
        });
        let voters = range["voters"].as_array().expect("a list of nodes").iter();
        let replicas: Vec<usize> = voters.filter_map(index_of).collect();
        let gateway = (0..NODES).find(|node| !replicas.contains(node));
        Rig {
            range: range["id"].as_u64().expect("an ID"),
            gateway: gateway.expect("three replicas leave two nodes"),
            cluster,
            links,
            replicas,
        }
    }

    /// Transfers the leadership of `range` to `node`.
    fn lead(&self, range: u64, node: usize) {
        let line = format!("range transfer-leader {range} --to {} --wait=10s", node + 1);
        order(&self.cluster, self.replicas[2], &line);
    }

    fn connect(&self, node: usize) -> Connection {
        let address = format!("redis://127.0.0.1:{}/", self.cluster.nodes[node].resp_port);
        let connection = redis::Client::open(address).and_then(|client| client.get_connection());
        let connection = connection.expect("the node accepts clients");
        connection
            .set_read_timeout(Some(WAIT_TIMEOUT))
            .expect("a valid timeout");
        connection
    }

    fn cut(&self, one: usize, other: usize) {
        self.links.set(one, other, &Faults::cut());
        self.links.set(other, one, &Faults::cut());
    }
}

fn index_of(id: &Value) -> Option<usize> {
    usize::try_from(id.as_u64()? - 1).ok()
}

/// Runs a command against `node` until it succeeds, and returns its output.
fn order(cluster: &Cluster, node: usize, line: &str) -> Vec<u8> {
    let words = line.split(' ').collect::<Vec<_>>();
    let mut printed = Vec::new();
    wait_until(line, || {
        let output = ask(cluster.dir.path(), &cluster.nodes[node], &words);
        printed = output.stdout;
        output.status.success()
    });
    printed
}

fn items(cluster: &Cluster, node: usize, line: &str) -> Vec<Value> {
    let printed = order(cluster, node, &format!("{line} -o json"));
    let list: Value = serde_json::from_slice(&printed).expect("JSON");
    list["items"].as_array().cloned().expect("a list")
}

/// Repeats a write until it is acknowledged, and returns when that happened.
fn write(connection: &mut Connection, key: &str, value: &str) -> Instant {
    wait_until("a write is acknowledged", || {
        connection.set::<_, _, ()>(key, value).is_ok()
    });
    Instant::now()
}

/// Repeats a read until it is answered, and returns the value.
fn read(connection: &mut Connection, key: &str) -> Option<String> {
    let mut value = None;
    wait_until("a read is answered", || {
        connection.get(key).map(|found| value = found).is_ok()
    });
    value
}

#[test]
fn an_abandoned_write_does_not_replace_a_later_one() {
    let rig = Rig::start(&["--limits-request-timeout", "500ms"]);
    // Send the writes through a follower, because it learns of a new leader before its link to the old one
    // times out.
    let leader = rig.replicas[0];
    let gateway = rig.replicas[1];
    let successor = rig.replicas[2];
    let mut client = rig.connect(gateway);
    // On a busy machine the link can be idle when it is cut. The write is then never sent, and the scenario starts again.
    wait_until("a write is abandoned in the link", || {
        rig.links.heal();
        rig.lead(rig.range, leader);
        write(&mut client, "key", "old");
        rig.links.set(gateway, leader, &Faults::cut());
        let first: RedisResult<()> = client.set("key", "first");
        first.is_err_and(|error| error.code() == Some("UNKNOWN"))
    });
    rig.lead(rig.range, successor);
    write(&mut client, "key", "second");
    rig.lead(rig.range, leader);
    // Leave the forwarding node only its direct link to the leader, so that the next write arrives behind the
    // abandoned one.
    for other in (0..NODES).filter(|node| ![gateway, leader].contains(node)) {
        rig.cut(gateway, other);
    }
    rig.links.set(gateway, leader, &Faults::default());
    write(&mut client, "barrier", "1");
    assert_eq!(read(&mut client, "key").as_deref(), Some("second"));
}

#[test]
fn writes_of_strings_get_their_replies_although_their_leader_dies_before_it_responds() {
    let mut rig = Rig::start(&["--limits-request-timeout", "30s"]);
    let leader = rig.replicas[0];
    let follower = rig.replicas[1];
    let gateway = rig.gateway;
    rig.lead(rig.range, leader);
    let mut client = rig.connect(gateway);
    let mut observer = rig.connect(follower);
    write(&mut client, "b", "10");
    rig.links.set(leader, gateway, &Faults::cut());
    let writer = std::thread::spawn(move || redis::pipe().incr("a", 1).incr("b", 1).query(&mut client));
    wait_until("the writes take effect", || read(&mut observer, "a").is_some());
    rig.cluster.nodes[leader].kill();
    assert_eq!(writer.join().expect("the writer does not panic"), Ok((1, 11)));
    assert_eq!(read(&mut observer, "b").as_deref(), Some("11"));
}

#[test]
fn a_node_without_a_replica_fails_over_almost_as_fast_as_a_replica() {
    // The most by which a node without a replica may fail over later than a replica. If it waited for its
    // link to time out, it would be more than four seconds later.
    const LAG_MAX: Duration = Duration::from_millis(2500);
    let mut rig = Rig::start(&[]);
    let leader = rig.replicas[0];
    for fail in [|node: &mut Node| node.freeze(), Node::kill] {
        rig.lead(rig.range, leader);
        let [mut writer, mut reader, mut near] =
            [rig.gateway, rig.gateway, rig.replicas[1]].map(|node| rig.connect(node));
        write(&mut writer, "key", "before");
        let node = &mut rig.cluster.nodes[leader];
        fail(node);
        wait_until("the leader has stopped", || {
            !node.is_running() || node.is_frozen()
        });
        std::thread::scope(|threads| {
            let written = threads.spawn(|| write(&mut writer, "other", "after"));
            let found = threads.spawn(|| (read(&mut reader, "key"), Instant::now()));
            let elected = write(&mut near, "near", "after");
            let written = written.join().unwrap();
            let (value, found) = found.join().unwrap();
            assert_eq!(value.as_deref(), Some("before"));
            let lags = [written, found].map(|served| served.saturating_duration_since(elected));
            assert!(lags.iter().all(|lag| *lag < LAG_MAX), "write and read: {lags:?}");
        });
        if node.is_running() {
            node.thaw();
        }
    }
}

#[test]
fn a_node_that_is_cut_from_the_leader_serves_through_a_relay() {
    let rig = Rig::start(&["--limits-request-timeout", "1s"]);
    let leader = rig.replicas[0];
    let follower = rig.replicas[1];
    rig.lead(rig.range, leader);
    rig.lead(1, leader);
    rig.links.set(leader, rig.gateway, &Faults::cut());
    rig.cut(leader, follower);
    for node in [rig.gateway, follower] {
        let mut client = rig.connect(node);
        let value = node.to_string();
        write(&mut client, "key", &value);
        assert_eq!(read(&mut client, "key"), Some(value));
        order(&rig.cluster, node, &format!("node label {} rack=a", node + 1));
    }
    // The gateway now reaches only a replica that is itself cut from the leader.
    for other in (0..NODES).filter(|node| ![rig.gateway, follower].contains(node)) {
        rig.cut(rig.gateway, other);
    }
    write(&mut rig.connect(rig.gateway), "key", "through two relays");
    assert!(rig.links.affected_packets() > 0);
}
