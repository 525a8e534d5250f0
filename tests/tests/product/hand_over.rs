//! Tests leadership and readiness with a real process that stores its log but cannot apply it.

use flotilla_tests::cluster::{Cluster, InjectedFault, Node, Preload, ask, get, wait_until};
use serde_json::Value;
use std::process::Output;

/// The ID of the only range.
const RANGE: u64 = 2;

fn run(cluster: &Cluster, line: &str) -> Output {
    let words: Vec<&str> = line.split(' ').collect();
    ask(cluster.dir.path(), &cluster.nodes[2], &words)
}

/// Returns the node that leads the range, if one is known.
fn leader(cluster: &Cluster) -> Option<u64> {
    let output = run(cluster, &format!("range show {RANGE} -ojson"));
    serde_json::from_slice::<Value>(&output.stdout).ok()?["items"][0]["leader"].as_u64()
}

/// Replaces the large value through `node`, which needs all of the old one. Returns `true` if the write was acknowledged.
fn replace(node: &Node) -> bool {
    exchange(node, "key", 600_000)
}

fn exchange(node: &Node, key: &str, bytes: usize) -> bool {
    let client = redis::Client::open(format!("redis://127.0.0.1:{}/", node.resp_port)).expect("an address");
    let mut connection = client.get_connection().expect("a ready node takes connections");
    let mut command = redis::cmd("GETSET");
    let result = command.arg(key).arg("x".repeat(bytes)).exec(&mut connection);
    result
        .inspect_err(|error| eprintln!("GETSET {key}: {error}"))
        .is_ok()
}

/// Orders a transfer of the range's leadership to node 1, and waits for the result.
fn transfer(cluster: &Cluster) -> Output {
    run(
        cluster,
        &format!("range transfer-leader {RANGE} --to 1 --wait=30s"),
    )
}

/// Returns all that a command has printed.
fn text(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr[..]].concat()).into_owned()
}

/// Starts three nodes, of which node 1 needs a background read for the next write of the large value.
fn cluster_with_a_cold_value(disks: &Preload) -> Cluster {
    let mut cluster = Cluster::start_prepared(3, 1, |node| {
        disks.equip(node);
        // Long timeouts keep a busy machine from causing an election, which node 1 could win.
        node.add_flags(&["--raft-election-timeout-min=4s", "--raft-election-timeout-max=6s"]);
    });
    wait_until("balancing is paused", || {
        run(&cluster, "balance pause").status.success()
    });
    wait_until("a large value is written", || replace(&cluster.nodes[0]));
    wait_until("node 1 has applied the write", || {
        transfer(&cluster);
        leader(&cluster) == Some(1) && replace(&cluster.nodes[0])
    });

    // After a restart, the value is only on the disk. It is too large to be read together with other rows, so
    // the next write needs a background read.
    assert!(cluster.nodes[0].stop().success());
    cluster.nodes[0].spawn();
    cluster.nodes[0].wait_ready();
    cluster
}

/// Starts three nodes, of which node 1 follows and has stored a write that it cannot apply, because its
/// background reads hang.
fn cluster_with_a_stalled_follower(disks: &Preload) -> Cluster {
    let cluster = cluster_with_a_cold_value(disks);
    let behind = &cluster.nodes[0];
    // The transfer at a stop can fail, and node 1 can then win the election after its restart.
    wait_until("node 1 follows node 2", || {
        run(
            &cluster,
            &format!("range transfer-leader {RANGE} --to 2 --wait=30s"),
        );
        exchange(behind, "other", 1) && leader(&cluster) == Some(2)
    });
    disks.set(behind, InjectedFault::Loads, 1);
    wait_until("the value is changed", || {
        assert_ne!(leader(&cluster), Some(1), "the stalled node leads again");
        replace(&cluster.nodes[2])
    });
    wait_until("the read hangs", || disks.met(behind, InjectedFault::Loads) > 0);
    cluster
}

#[test]
fn leadership_goes_to_a_replica_only_after_it_has_applied_its_log() {
    let disks = Preload::compile();
    let cluster = cluster_with_a_stalled_follower(&disks);
    wait_until("the transfer fails", || {
        let output = transfer(&cluster);
        assert_ne!(leader(&cluster), Some(1), "{output:?}");
        // The transfer times out, unless node 1 reports first that it is slow to apply its log.
        String::from_utf8_lossy(&output.stderr).contains("apply its log")
    });
    wait_until("the range accepts writes", || replace(&cluster.nodes[2]));

    disks.set(&cluster.nodes[0], InjectedFault::Loads, 0);
    wait_until("node 1 leads", || {
        transfer(&cluster);
        leader(&cluster) == Some(1)
    });
}

/// Without a check, the drain would always choose node 1, because the range's ID is even and node 1 has its
/// first replica.
#[test]
fn a_drain_prefers_a_replica_that_has_applied_its_log() {
    // A drain also chooses node 1 if the other follower needs more than 300 ms to respond, which can happen
    // on a busy machine. The test therefore has three attempts.
    for _ in 0..3 {
        let disks = Preload::compile();
        let cluster = cluster_with_a_stalled_follower(&disks);
        let drained = leader(&cluster).expect("the range has just accepted a write");
        let mut successor = None;
        wait_until("the drained node gives up the range", || {
            let output = run(&cluster, &format!("node drain {drained}"));
            // After a few seconds, node 1 reports the stall, and the drain is rejected for lack of a
            // majority.
            let is_rejected = !output.status.success() && text(&output).contains("(node 1 ");
            successor = leader(&cluster).filter(|leader| *leader != drained);
            successor.is_some() || is_rejected
        });
        if successor != Some(1) {
            return wait_until("the range accepts writes", || replace(&cluster.nodes[2]));
        }
    }
    panic!("each drain gave the range to the replica that cannot apply its log");
}

#[test]
fn long_run_a_leader_whose_reads_stall_gives_up_its_range_and_status_reports_it() {
    let disks = Preload::compile();
    let cluster = cluster_with_a_cold_value(&disks);
    wait_until("node 1 leads", || {
        transfer(&cluster);
        leader(&cluster) == Some(1)
    });
    disks.set(&cluster.nodes[0], InjectedFault::Loads, 1);
    wait_until("another node accepts writes", || replace(&cluster.nodes[2]));
    assert_ne!(leader(&cluster), Some(1));
    wait_until("status reports the stall", || {
        let output = run(&cluster, "status");
        !output.status.success() && text(&output).contains("it is slow to apply its log")
    });

    disks.set(&cluster.nodes[0], InjectedFault::Loads, 0);
    wait_until("the node has recovered", || {
        run(&cluster, "status").status.success()
    });
}

#[test]
fn long_run_a_restarted_node_is_not_ready_or_relied_on_until_it_has_applied_its_log() {
    let disks = Preload::compile();
    let mut cluster = cluster_with_a_stalled_follower(&disks);
    cluster.nodes[0].kill();
    cluster.nodes[0].spawn();
    wait_until("/readyz reports the replay", || {
        let (code, checks) = get(cluster.nodes[0].http_port, "/readyz").unwrap_or_default();
        assert_ne!(code, 200);
        checks.contains("this node is applying its log")
    });
    assert!(!run(&cluster, "node safe-to-stop 2").status.success());
    assert_ne!(leader(&cluster), Some(1));

    disks.set(&cluster.nodes[0], InjectedFault::Loads, 0);
    cluster.nodes[0].wait_ready();
    assert!(run(&cluster, "node safe-to-stop 2 --wait=60s").status.success());
}
