//! Tests wrong disks with real processes: a copy of a running node's disk, an older copy, and an empty one.
//! Peers that know the node's history reject them, and accept the right disk afterwards.

use flotilla_tests::cluster::{Cluster, Node, flotilla, free_ports, get, wait_until};
use std::path::Path;
use std::process::Command;

fn copy(from: &Path, to: &Path) {
    let copied = Command::new("cp").arg("-r").args([from, to]).status();
    assert!(copied.expect("cp runs").success());
}

/// Starts the node, and checks that it exits with the code for a wrong identity and logs `why`.
fn is_refused(node: &mut Node, why: &str) {
    let log = |node: &Node| std::fs::read_to_string(&node.log).expect("a log");
    let before = log(node).len();
    node.spawn();
    let mut status = None;
    wait_until("the node ends by itself", || {
        status = node.ended();
        status.is_some()
    });
    let said = &log(node)[before..];
    assert_eq!(status.expect("it ended").code(), Some(72), "{said}");
    assert!(said.contains(why), "{why}: {said}");
}

/// Runs `flotilla init`. Returns the error text, or `None` if it founded a cluster.
fn init(dir: &Path, node: &Node) -> Option<String> {
    let file = |name: &str| dir.join(name).display().to_string();
    let output = Command::new(flotilla())
        .args(["init", "--endpoints", &format!("127.0.0.1:{}", node.quic_port)])
        .args([
            "--ca",
            &file("ca.crt"),
            "--cert",
            &file("client.crt"),
            "--key",
            &file("client.key"),
        ])
        .output()
        .expect("the binary runs");
    let why = String::from_utf8_lossy(&output.stderr).into_owned();
    (!output.status.success()).then_some(why)
}

#[test]
fn copied_old_and_empty_disks_are_refused_and_the_right_one_is_not() {
    let mut cluster = Cluster::start(3, 2, &[]);
    let dir = cluster.dir.path().to_owned();
    let data = dir.join("data-3");
    let old = dir.join("old");
    let kept = dir.join("kept");

    // Start a copy of a running node elsewhere. The node is frozen so that the copy is atomic, like a volume
    // snapshot. With a checkpoint between the copies of the two files, they would be rejected as mismatched.
    cluster.nodes[2].freeze();
    wait_until("it stands still", || cluster.nodes[2].is_frozen());
    copy(&data, &dir.join("copy"));
    cluster.nodes[2].thaw();
    let mut copied = Node::alone(3, free_ports(1)[0], &dir, &[]);
    copied.forget("--data-dir");
    copied.add_flags(&["--data-dir", dir.join("copy").to_str().expect("UTF-8")]);
    is_refused(&mut copied, "copy of its disk");
    assert!(
        matches!(get(cluster.nodes[2].http_port, "/readyz"), Ok((200, _))),
        "the original stays"
    );

    // Use a disk from before the last start, while only one running node can detect the rollback.
    cluster.nodes[2].stop();
    copy(&data, &old);
    cluster.nodes[2].spawn();
    cluster.nodes[2].wait_ready();
    cluster.nodes[0].kill();
    cluster.nodes[2].kill();
    std::fs::rename(&data, &kept).expect("it is moved away");
    std::fs::rename(&old, &data).expect("the old one is put there");
    for _ in 0..2 {
        is_refused(&mut cluster.nodes[2], "copied or rolled back");
    }

    // Use an empty disk with the usual options. It is rejected at its first start, and again once it holds
    // some state.
    std::fs::remove_dir_all(&data).expect("it is there");
    for _ in 0..2 {
        is_refused(&mut cluster.nodes[2], "known with another node file");
    }

    // Use an empty disk without any option to join.
    std::fs::remove_dir_all(&data).expect("it is there");
    let node = &mut cluster.nodes[2];
    let log = node.log.clone();
    let said = std::fs::read_to_string(&log).expect("a log").len();
    node.forget("--initial-cluster");
    node.spawn();
    wait_until(
        "it hears of its cluster",
        || matches!(get(node.http_port, "/readyz"), Ok((503, why)) if why.contains("a cluster that knows this node")),
    );
    let refused = init(&dir, node).expect("a second cluster");
    assert!(refused.contains("No second cluster"), "{refused}");
    wait_until("its log says so, too", || {
        let log = std::fs::read_to_string(&log).expect("a log");
        assert!(!log[said..].contains("flotilla init"), "{log}");
        log[said..].contains("a cluster that knows this node")
    });
    node.stop();

    std::fs::remove_dir_all(&data).expect("it is there");
    std::fs::rename(&kept, &data).expect("the right one is put back");
    node.spawn();
    cluster.nodes[0].spawn();
    cluster.wait_ready();
}

/// The node that would have rejected the emptied disk is frozen while `init` founds a new cluster on it.
#[test]
fn a_cluster_begun_on_an_emptied_disk_is_given_up_when_the_old_one_calls() {
    let mut cluster = Cluster::start(2, 1, &[]);
    let dir = cluster.dir.path().to_owned();
    cluster.nodes[0].freeze();
    let node = &mut cluster.nodes[1];
    node.kill();
    std::fs::remove_dir_all(dir.join("data-2")).expect("it is there");
    node.forget("--initial-cluster");
    node.spawn();
    wait_until(
        "it belongs to no cluster",
        || matches!(get(node.http_port, "/readyz"), Ok((503, why)) if why.contains("flotilla init")),
    );
    assert_eq!(init(&dir, node), None);
    cluster.nodes[0].thaw();
    let node = &mut cluster.nodes[1];
    let mut status = None;
    wait_until("the node ends by itself", || {
        status = node.ended();
        status.is_some()
    });
    let log = std::fs::read_to_string(&node.log).expect("a log");
    assert_eq!(status.expect("it ended").code(), Some(72), "{log}");
    is_refused(node, "is given up");
}
