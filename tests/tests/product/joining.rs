//! Tests founding and joining as automation does it, with real processes: `init` on every node, one name for all nodes,
//! copied configuration, and secrets that end with a line break.

use flotilla_tests::cluster::{Cluster, Node, ask, free_ports, get, wait_until};
use serde_json::Value;
use std::path::Path;
use std::process::Command;

fn address(node: &Node) -> String {
    format!("127.0.0.1:{}", node.quic_port)
}

fn log(node: &Node) -> String {
    std::fs::read_to_string(&node.log).expect("a log")
}

/// Starts the node, and waits until it exits. Returns the exit code.
fn exit_code(node: &mut Node) -> Option<i32> {
    node.spawn();
    let mut status = None;
    wait_until("the node exits", || {
        status = node.ended();
        status.is_some()
    });
    status?.code()
}

/// Returns a running cluster that node 1 has founded, and in which only the first `started` nodes were started.
fn founded(count: usize, started: usize) -> Cluster {
    let mut cluster = Cluster::unformed(count, 1);
    cluster.nodes[..started].iter_mut().for_each(Node::spawn);
    let init = ask(
        cluster.dir.path(),
        &cluster.nodes[0],
        &["init", "--timeout", "60s"],
    );
    assert!(init.status.success(), "{init:?}");
    cluster.wait_ready();
    cluster
}

#[test]
fn init_on_every_node_at_once_founds_one_cluster() {
    let mut cluster = Cluster::unformed(5, 1);
    let all: Vec<String> = cluster.nodes.iter().map(address).collect();
    for node in &mut cluster.nodes {
        node.forget("--join");
        node.add_flags(&["--join", &all.join(",")]);
        node.spawn();
    }
    for node in &cluster.nodes {
        wait_until("the node waits", || get(node.http_port, "/livez").is_ok());
    }
    let init = |node| {
        ask(
            cluster.dir.path(),
            node,
            &["init", "-o", "json", "--timeout", "60s"],
        )
    };
    let outputs: Vec<_> = std::thread::scope(|scope| {
        let inits: Vec<_> = cluster
            .nodes
            .iter()
            .map(|node| scope.spawn(move || init(node)))
            .collect();
        inits
            .into_iter()
            .map(|init| init.join().expect("init runs"))
            .collect()
    });
    assert!(
        outputs.iter().all(|output| output.status.success()),
        "{outputs:?}"
    );
    let answers = outputs
        .iter()
        .map(|output| serde_json::from_slice::<Value>(&output.stdout).expect("JSON"));
    assert_eq!(
        answers
            .filter(|answer| answer["items"][0]["isNew"] == true)
            .count(),
        1
    );
    cluster.wait_ready();
    wait_until("one cluster has all nodes", || {
        let nodes = ask(cluster.dir.path(), &cluster.nodes[4], &["node", "ls"]).stdout;
        all.iter()
            .all(|address| String::from_utf8_lossy(&nodes).contains(address))
    });
}

#[test]
fn init_waits_for_a_silent_majority_and_may_be_repeated_on_another_node() {
    let mut cluster = Cluster::unformed(2, 1);
    let second = address(&cluster.nodes[1]);
    cluster.nodes[0].add_flags(&["--join", &second]);
    cluster.nodes.iter_mut().for_each(Node::spawn);
    for node in &cluster.nodes {
        wait_until("the node waits", || get(node.http_port, "/livez").is_ok());
    }
    cluster.nodes[1].freeze();
    let refused = ask(
        cluster.dir.path(),
        &cluster.nodes[0],
        &["init", "--timeout", "5s"],
    );
    assert!(!refused.status.success(), "{refused:?}");
    cluster.nodes[1].thaw();
    let repeated = ask(
        cluster.dir.path(),
        &cluster.nodes[1],
        &["init", "--timeout", "60s"],
    );
    assert!(repeated.status.success(), "{repeated:?}");
    cluster.wait_ready();
}

#[test]
fn init_founds_no_cluster_while_the_resolver_cannot_be_reached() {
    let mut cluster = Cluster::unformed(1, 1);
    let resolver = cluster.dir.path().join("resolv.conf");
    std::fs::write(
        &resolver,
        "nameserver 127.0.0.201\noptions timeout:1 attempts:1\n",
    )
    .expect("a file");
    let mount = format!("mount --bind {} /etc/resolv.conf", resolver.display());
    let tried = Command::new("unshare").args(["-rm", "sh", "-c", &mount]).output();
    assert!(
        tried.is_ok_and(|output| output.status.success()),
        "a process cannot have a resolver of its own, because `unshare -rm` is not permitted"
    );
    let node = &mut cluster.nodes[0];
    node.add_flags(&["--join", "second.test:7000,third.test:7000"]);
    node.limit(&format!(
        r#"exec unshare -rm sh -ec '{mount}; exec "$0" "$@"' "$0" "$@""#
    ));
    node.spawn();
    wait_until("the node waits", || get(node.http_port, "/livez").is_ok());
    let refused = ask(
        cluster.dir.path(),
        &cluster.nodes[0],
        &["init", "--timeout", "3s"],
    );
    let error = String::from_utf8_lossy(&refused.stderr);
    assert!(
        !refused.status.success() && error.contains("second.test"),
        "{refused:?}"
    );
}

#[test]
fn a_node_tries_every_address_of_a_name_and_resolves_it_again() {
    let mut cluster = Cluster::unformed(2, 1);
    let hosts = cluster.dir.path().join("hosts");
    std::fs::write(&hosts, "127.0.0.1 store\n").expect("a hosts file");
    let mount = format!("mount --bind {} /etc/hosts", hosts.display());
    let tried = Command::new("unshare").args(["-rm", "sh", "-c", &mount]).output();
    assert!(
        tried.is_ok_and(|output| output.status.success()),
        "a process cannot have a hosts file of its own, because `unshare -rm` is not permitted"
    );
    let [founder, joiner] = &mut cluster.nodes[..] else {
        unreachable!("two nodes")
    };
    // Both nodes use the same port, and the host name that they share resolves first to the joining node's
    // own address.
    let port = joiner.quic_port;
    founder.forget("--listen-quic");
    let listen = format!("127.0.0.200:{port}");
    founder.add_flags(&[
        "--listen-quic",
        &listen,
        "--initial-cluster",
        &format!("1={listen}"),
    ]);
    founder.spawn();
    joiner.forget("--join");
    joiner.add_flags(&["--join", &format!("store:{port}")]);
    joiner.limit(&format!(
        r#"exec unshare -rm sh -ec '{mount}; exec "$0" "$@"' "$0" "$@""#
    ));
    joiner.spawn();
    founder.wait_ready();
    wait_until("the node waits", || get(joiner.http_port, "/livez").is_ok());
    std::fs::write(&hosts, "127.0.0.1 store\n127.0.0.200 store\n").expect("the name gets another address");
    joiner.wait_ready();
}

#[test]
fn a_node_that_advertises_the_address_of_another_is_refused() {
    let mut cluster = founded(3, 2);
    let taken = address(&cluster.nodes[1]);
    cluster.nodes[2].add_flags(&["--advertise", &taken]);
    assert_eq!(exit_code(&mut cluster.nodes[2]), Some(75));
    let refusal = format!("node 3 advertises {taken}, but node 2 answers at that address");
    assert!(log(&cluster.nodes[2]).contains(&refusal));

    // Next, try to join while node 2, which owns the address, is down. First wait for node 1 to list node 2,
    // because it learns of a new member up to a second after the join.
    wait_until("node 1 lists node 2", || {
        let nodes = ask(cluster.dir.path(), &cluster.nodes[0], &["node", "ls"]).stdout;
        String::from_utf8_lossy(&nodes).contains(&taken)
    });
    cluster.nodes[1].kill();
    cluster.nodes[2].spawn();
    wait_until("the node says why it does not join", || {
        log(&cluster.nodes[2]).contains("which is the address of node 2")
    });
    cluster.nodes[2].kill();

    // Finally, restart a member with the address of another member, which must make it exit.
    let taken = address(&cluster.nodes[0]);
    cluster.nodes[1].add_flags(&["--advertise", &taken]);
    assert_eq!(exit_code(&mut cluster.nodes[1]), Some(75));
    assert!(log(&cluster.nodes[1]).contains("but node 1 answers at that address"));
}

#[test]
fn a_node_that_has_left_is_not_ready_and_logs_it() {
    let cluster = founded(4, 4);
    let dir = cluster.dir.path();
    let leaving = &cluster.nodes[3];
    wait_until("the order is accepted", || {
        ask(dir, &cluster.nodes[0], &["node", "decommission", "4"])
            .status
            .success()
    });
    wait_until(
        "the node is not ready",
        || matches!(get(leaving.http_port, "/readyz"), Ok((503, why)) if why.contains("has left the cluster")),
    );
    wait_until("the node logs it", || {
        log(leaving).contains("this node has left the cluster")
    });
}

#[test]
fn a_password_with_a_line_break_is_reported_from_every_source() {
    let mut cluster = Cluster::unformed(3, 1);
    let file = cluster.dir.path().join("flotilla.toml");
    std::fs::write(&file, "resp.password = \"\"\"\nhunter2\n\"\"\"\n").expect("a configuration file");
    cluster.nodes[0].add_flags(&["--config", file.to_str().expect("UTF-8")]);
    cluster.nodes[1].add_flags(&["--resp-password", "hunter2\r\n"]);
    cluster.nodes[2].set("FLOTILLA_RESP_PASSWORD", Path::new("hunter2\n"));
    cluster.nodes.iter_mut().for_each(Node::spawn);
    for node in &cluster.nodes {
        wait_until("the node warns", || {
            log(node).contains("resp.password ends with a line break")
        });
        assert!(!log(node).contains("hunter2"));
    }
}

/// Sends a Redis command through `node`, and returns its reply if it succeeds.
fn command(node: &Node, words: &[&str]) -> Option<String> {
    let client = redis::Client::open(format!("redis://127.0.0.1:{}/", node.resp_port)).ok()?;
    let mut connection = client.get_connection().ok()?;
    redis::cmd(words[0]).arg(&words[1..]).query(&mut connection).ok()
}

/// Returns a cluster in which node 4 has taken over the replica of node 2 while node 3 was down. Only node 4 runs.
fn turned_over() -> Cluster {
    let mut cluster = Cluster::unformed(4, 1);
    cluster.nodes[..3].iter_mut().for_each(Node::spawn);
    let succeeds = |cluster: &Cluster, line: &str| {
        let words: Vec<&str> = line.split(' ').collect();
        ask(cluster.dir.path(), &cluster.nodes[0], &words)
            .status
            .success()
    };
    wait_until("the cluster is founded", || succeeds(&cluster, "init --if-new"));
    cluster.nodes[..3].iter().for_each(Node::wait_ready);
    wait_until("the range has three voters", || {
        succeeds(&cluster, "node safe-to-stop 1")
    });
    wait_until("the key is written", || {
        command(&cluster.nodes[0], &["SET", "key", "value"]).is_some()
    });
    wait_until("balancing is paused", || succeeds(&cluster, "balance pause"));
    assert!(cluster.nodes[2].stop().success());
    cluster.nodes[3].spawn();
    cluster.nodes[3].wait_ready();
    wait_until("node 4 has the replica of node 2", || {
        succeeds(&cluster, "range move-replica 2 --from 2 --to 4 --wait=30s")
    });
    cluster.nodes[..2].iter_mut().for_each(Node::kill);
    cluster
}

#[test]
fn long_run_a_returning_node_serves_with_a_member_that_it_has_never_met() {
    let mut cluster = turned_over();
    // After a restart, node 4 has no list of nodes that it could pass on.
    cluster.nodes[3].kill();
    cluster.nodes[2..].iter_mut().for_each(Node::spawn);
    for node in &cluster.nodes[2..] {
        // A node also serves in its first seconds, before it has decided whether it is cut off.
        node.wait_ready();
        wait_until("nodes 3 and 4 serve the range", || {
            command(node, &["GET", "key"]).as_deref() == Some("value")
        });
    }
}

#[test]
fn long_run_a_node_that_returns_at_a_new_address_finds_a_newer_member_through_join() {
    let mut cluster = turned_over();
    let newcomer = address(&cluster.nodes[3]);
    let returning = &mut cluster.nodes[2];
    returning.move_to(free_ports(1)[0]);
    returning.forget("--join");
    returning.add_flags(&["--join", &newcomer]);
    returning.spawn();
    wait_until("nodes 3 and 4 serve the range", || {
        command(&cluster.nodes[3], &["GET", "key"]).as_deref() == Some("value")
    });
}
