//! Tests what a node reports to systemd, by listening on the socket that a unit with `Type=notify` provides.

use flotilla_tests::cluster::{Cluster, WAIT_TIMEOUT, ask, get, run, wait_until};
use rustix::process::{Pid, Signal, kill_process};
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::time::{Duration, Instant};

/// Receives messages until one contains `wanted`, and returns that one.
fn receive(socket: &UnixDatagram, wanted: &str) -> String {
    let mut buffer = [0; 512];
    let begun = Instant::now();
    loop {
        let length = socket.recv(&mut buffer).expect("the node sends a message");
        let message = String::from_utf8_lossy(&buffer[..length]);
        if message.contains(wanted) {
            return message.into_owned();
        }
        assert!(begun.elapsed() < WAIT_TIMEOUT, "the node did not send {wanted}");
    }
}

#[test]
fn a_node_reports_its_life_cycle_and_serves_during_its_stop_delay() {
    let mut cluster = Cluster::unformed(1, 1);
    let dir = cluster.dir.path();
    let node = &mut cluster.nodes[0];
    let socket = UnixDatagram::bind(dir.join("notify")).unwrap();
    socket.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    node.set("NOTIFY_SOCKET", &dir.join("notify"));
    node.set("WATCHDOG_USEC", Path::new("4000000"));
    node.add_flags(&["--stop-delay=5s"]);
    node.spawn();
    assert!(receive(&socket, "READY=1").contains("STATUS=waiting"));
    assert_eq!(get(node.http_port, "/livez").unwrap().0, 200);
    receive(&socket, "WATCHDOG=1");

    assert!(ask(dir, node, &["init", "--timeout", "8s"]).status.success());
    assert!(receive(&socket, "READY=1").contains("STATUS=running"));
    receive(&socket, "WATCHDOG=1");
    node.wait_ready();

    let pid = Pid::from_raw(node.pid().unwrap().cast_signed()).unwrap();
    let signalled = Instant::now();
    kill_process(pid, Signal::TERM).unwrap();
    assert!(receive(&socket, "STOPPING=1").contains("EXTEND_TIMEOUT_USEC=65000000"));
    wait_until("the node is unready", || {
        get(node.http_port, "/readyz").unwrap().0 == 503
    });
    let client = redis::Client::open(format!("redis://127.0.0.1:{}/", node.resp_port)).unwrap();
    let mut connection = client.get_connection().unwrap();
    redis::cmd("SET").arg("k").arg("v").exec(&mut connection).unwrap();
    assert!(node.wait_for_exit().success());
    assert!(signalled.elapsed() >= Duration::from_secs(5));
}

#[test]
fn the_long_version_names_the_commit() {
    let short = run(&["-V"]);
    assert!(run(&["--version"]).starts_with(&format!("{} (commit ", short.trim_end())));
}
