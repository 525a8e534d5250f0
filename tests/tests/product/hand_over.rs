//! Tests leadership transfers to a real process that stores its log but cannot apply it.

use flotilla_tests::cluster::{Cluster, Node, Preload, Wrong, ask, wait_until};
use serde_json::Value;
use std::process::Output;

/// The ID of the only range.
const RANGE: u64 = 2;

fn run(cluster: &Cluster, line: &str) -> Output {
    let words: Vec<&str> = line.split(' ').collect();
    ask(cluster.dir.path(), &cluster.nodes[0], &words)
}

/// Returns the node that leads the range, if one is known.
fn leader(cluster: &Cluster) -> Option<u64> {
    let output = run(cluster, &format!("range show {RANGE} -ojson"));
    serde_json::from_slice::<Value>(&output.stdout).ok()?["items"][0]["leader"].as_u64()
}

/// Appends `bytes` bytes to a key through `node`. Returns `true` if the write was acknowledged.
fn append(node: &Node, bytes: usize) -> bool {
    let client = redis::Client::open(format!("redis://127.0.0.1:{}/", node.resp_port)).expect("an address");
    let mut connection = client.get_connection().expect("a ready node takes connections");
    let mut command = redis::cmd("APPEND");
    command
        .arg("key")
        .arg("x".repeat(bytes))
        .exec(&mut connection)
        .is_ok()
}

#[test]
fn leadership_goes_to_a_replica_only_after_it_has_applied_its_log() {
    let Ok(disks) = Preload::new().map_err(|why| eprintln!("NOT RUN: {why}")) else {
        return;
    };
    let mut cluster = Cluster::start_prepared(3, 1, |node| {
        disks.equip(node);
        // Long timeouts keep a busy machine from causing an election, which node 3 could win.
        node.tell(&["--raft-election-timeout-min=4s", "--raft-election-timeout-max=6s"]);
    });
    wait_until("balancing is paused", || {
        run(&cluster, "balance pause").status.success()
    });
    wait_until("a large value is written", || append(&cluster.nodes[0], 600_000));
    let transfer = format!("range transfer-leader {RANGE} --to 3 --wait=30s");
    wait_until("node 3 has applied the write", || {
        run(&cluster, &transfer);
        leader(&cluster) == Some(3) && append(&cluster.nodes[2], 1)
    });

    // After a restart, the value is only on the disk. It is too large to be read together with other rows, so
    // the next append needs a background read.
    assert!(cluster.nodes[2].stop().success());
    wait_until("another node leads", || matches!(leader(&cluster), Some(1 | 2)));
    cluster.nodes[2].spawn();
    cluster.nodes[2].wait_ready();
    let (first, behind) = (&cluster.nodes[0], &cluster.nodes[2]);
    disks.set(behind, Wrong::Loads, 1);
    wait_until("the value is changed", || append(first, 1));
    wait_until("the read hangs", || disks.met(behind, Wrong::Loads) > 0);

    wait_until("the transfer fails", || {
        let output = run(&cluster, &transfer);
        assert_ne!(leader(&cluster), Some(3), "{output:?}");
        String::from_utf8_lossy(&output.stderr).contains("did not apply its log")
    });
    wait_until("the range accepts writes", || append(first, 1));

    disks.set(behind, Wrong::Loads, 0);
    wait_until("node 3 leads", || {
        run(&cluster, &transfer);
        leader(&cluster) == Some(3)
    });
}
