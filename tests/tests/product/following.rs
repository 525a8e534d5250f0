//! Tests with real processes that leaders follow their Redis clients.

mod yielding;

use flotilla_tests::cluster::{Cluster, Node, ask, wait_until};
use redis::{Commands, Connection};
use serde_json::Value;
use std::time::{Duration, Instant};

const RANGES: usize = 16;
/// The time within which leaders must have followed their clients.
const DEADLINE: Duration = Duration::from_secs(30);
/// A part of the reason of each transfer to a range's clients.
const REASON: &str = "follows its clients";

/// Runs a command against the last node until it succeeds, and returns its output.
fn output_of(cluster: &Cluster, line: &str) -> String {
    let words: Vec<&str> = line.split(' ').collect();
    let mut printed = String::new();
    wait_until(line, || {
        let output = ask(cluster.dir.path(), &cluster.nodes[2], &words);
        printed = String::from_utf8_lossy(&output.stdout).into_owned();
        output.status.success()
    });
    printed
}

/// Returns the leader of each range in key order, or 0 where none is known.
fn leaders(cluster: &Cluster) -> Vec<u64> {
    let list: Value = serde_json::from_str(&output_of(cluster, "range ls -o json")).expect("JSON");
    let ranges = list["items"].as_array().expect("a list").iter();
    ranges
        .map(|range| range["leader"].as_u64().unwrap_or(0))
        .collect()
}

fn connect(node: &Node) -> Connection {
    let client = redis::Client::open(("127.0.0.1", node.resp_port));
    client
        .and_then(|client| client.get_connection())
        .expect("the node accepts clients")
}

/// Reads or writes a key of each range in rounds, for `duration`. `entry` gets the index of the range and the
/// number of the round, and returns the index of the node. Returns the share of the commands that were forwarded.
fn send(cluster: &Cluster, duration: Duration, entry: impl Fn(usize, usize) -> usize) -> f64 {
    let forwarded = || -> f64 {
        let nodes = cluster.nodes.iter();
        nodes
            .map(|node| node.metric("flotilla_requests_forwarded_total"))
            .sum()
    };
    let mut connections: Vec<Connection> = cluster.nodes.iter().map(connect).collect();
    let before = forwarded();
    let start = Instant::now();
    let mut rounds = 0;
    while start.elapsed() < duration {
        for range in 0..RANGES {
            let key = format!("{range:x}1:key");
            let connection = &mut connections[entry(range, rounds)];
            // The other ranges get only leased reads, which must count too.
            if range == 0 {
                connection.set::<_, _, ()>(key, 1).expect("the write succeeds");
            } else {
                connection.get::<_, ()>(key).expect("the read succeeds");
            }
        }
        rounds += 1;
        // pace: Limit the rate, so that no node is saturated.
        std::thread::sleep(Duration::from_millis(10));
    }
    (forwarded() - before) / (rounds * RANGES) as f64
}

#[test]
fn long_run_leaders_follow_one_application_and_yield_to_an_operator() {
    let cluster = Cluster::start(3, RANGES, &[]);
    let send_briefly = || send(&cluster, Duration::from_secs(4), |_, _| 0);
    std::thread::scope(|scope| {
        // If native requests counted, they would keep the leaders in place.
        scope.spawn(|| {
            output_of(
                &cluster,
                "bench --op get --request-rate 3000 --warmup 0s --duration 29s",
            )
        });
        send(&cluster, DEADLINE, |_, _| 0);
        assert_eq!(leaders(&cluster), [1; RANGES]);
    });
    let forwarded = send_briefly();
    assert!(forwarded <= 0.1, "{forwarded}");
    assert!(output_of(&cluster, "ops ls -o json").contains(REASON));
    let explanation = output_of(&cluster, "range explain 2");
    assert!(
        explanation.contains("so the leader belongs on it"),
        "{explanation}"
    );
    // `status` succeeds only if the cluster is healthy.
    output_of(&cluster, "status");

    output_of(&cluster, "range transfer-leader 2 --to 2 --wait=10s");
    send(&cluster, DEADLINE, |_, _| 0);
    assert_eq!(leaders(&cluster)[0], 2);
    let explanation = output_of(&cluster, "range explain 2");
    assert!(explanation.contains("an operator has recently"), "{explanation}");

    output_of(&cluster, "node drain 1 --wait=30s");
    send_briefly();
    assert!(!leaders(&cluster).contains(&1));
}

#[test]
fn long_run_following_yields_to_a_placement_rule() {
    // The rule needs three nodes besides the application's.
    let cluster = Cluster::start(4, RANGES, &[]);
    send(&cluster, DEADLINE, |_, _| 0);
    assert!(output_of(&cluster, "ops ls -o json").contains(REASON));
    assert!(leaders(&cluster).contains(&1));

    for node in 2..=4 {
        output_of(&cluster, &format!("node label {node} disk=ssd"));
    }
    output_of(&cluster, "balance rules --require disk=ssd");
    wait_until("node 1 leads no range", || {
        send(&cluster, Duration::from_secs(4), |_, _| 0);
        leaders(&cluster).iter().all(|leader| *leader > 1)
    });
    send(&cluster, DEADLINE, |_, _| 0);
    assert!(!leaders(&cluster).contains(&1));
}

#[test]
fn long_run_two_applications_get_their_own_leaders() {
    let cluster = Cluster::start(3, RANGES, &[]);
    send(&cluster, DEADLINE, |range, _| range / (RANGES / 2));
    assert_eq!(leaders(&cluster), [[1; RANGES / 2], [2; RANGES / 2]].concat());
}

#[test]
fn long_run_leaders_do_not_follow_clients_that_use_all_nodes() {
    let cluster = Cluster::start(3, RANGES, &[]);
    let start = Instant::now();
    // One application changes its node with each command, and the other every three seconds.
    send(&cluster, DEADLINE * 3 / 2, |range, round| {
        if range < RANGES / 2 {
            round % 3
        } else {
            start.elapsed().as_secs() as usize / 3 % 3
        }
    });
    let operations = output_of(&cluster, "ops ls -o json");
    assert!(!operations.contains(REASON), "{operations}");
}
