//! Proves that a test fails if one of its nodes has crashed, even though the other nodes keep serving.

use flotilla_tests::cluster::dev::Dev;
use flotilla_tests::cluster::{Cluster, Node, wait_until};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use std::panic::{AssertUnwindSafe, catch_unwind};

/// Ends the child process `pid` with `signal`, and waits for its exit without collecting the status.
fn crash(pid: u32, signal: Signal) {
    let pid = Pid::from_raw(pid.cast_signed()).expect("a process ID");
    kill_process(pid, signal).expect("the signal is delivered");
    waitid(WaitId::Pid(pid), WaitIdOptions::EXITED | WaitIdOptions::NOWAIT).expect("our own child");
}

/// Starts a cluster whose nodes write no core dumps, which would be left in the repository.
fn start(count: usize) -> Cluster {
    Cluster::start_prepared(count, 1, |node| node.limit("ulimit -c 0"))
}

/// Checks that `step` fails the test because a process has ended by `signal`.
#[track_caller]
fn require_failure(signal: &str, step: impl FnOnce()) {
    let panic = catch_unwind(AssertUnwindSafe(step)).expect_err("the crash was not noticed");
    let message = panic.downcast_ref::<String>().expect("a message");
    assert!(
        message.contains("has ended without being asked to") && message.contains(signal),
        "{message}"
    );
}

#[test]
fn a_crash_that_a_majority_hides_fails_the_test() {
    let cluster = start(3);
    crash(cluster.nodes[2].pid().expect("the node runs"), Signal::ABORT);
    let client = redis::Client::open(("127.0.0.1", cluster.nodes[0].resp_port)).expect("an address");
    let mut connection = client.get_connection().expect("the node listens");
    wait_until("the majority accepts a write", || {
        redis::cmd("SET").arg("a").arg("b").exec(&mut connection).is_ok()
    });
    require_failure("SIGABRT", || drop(cluster));
}

#[test]
fn killing_or_stopping_a_node_that_has_crashed_fails_the_test() {
    let mut cluster = start(1);
    let node = &mut cluster.nodes[0];
    let stop: fn(&mut Node) = |node| {
        node.stop();
    };
    for end in [Node::kill, stop] {
        for (signal, name) in [(Signal::ABORT, "SIGABRT"), (Signal::KILL, "SIGKILL")] {
            crash(node.pid().expect("the node runs"), signal);
            require_failure(name, || end(node));
            node.spawn();
            node.wait_ready();
        }
    }
}

#[test]
fn a_crash_of_the_dev_cluster_fails_the_test() {
    let stop: fn(Dev) = |dev| {
        dev.stop();
    };
    for end in [drop, stop] {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let dev = Dev::start(folder.path(), &["--nodes", "1", "--ranges", "1"]);
        crash(dev.pid(), Signal::ABORT);
        require_failure("SIGABRT", || end(dev));
    }
}
