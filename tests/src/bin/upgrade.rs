//! `upgrade [--from RELEASE] BINARY`: replaces the nodes of an earlier release one by one under load, and checks
//! that no write and no second of service is lost. The command lines of both versions are used at every step.
//! The module `transactions` checks the commands that may only work once all nodes are upgraded.
//!
//! The test needs the release's own binary, which `tests/run --long` builds. A recorded exchange could not show
//! how that version handles this version's messages and files.

#[path = "upgrade/transactions.rs"]
mod transactions;

use clap::{Parser, ValueEnum};
use flotilla_tests::cluster::{Cluster, Node, ask_with, flotilla, wait_until};
use redis::Commands;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use transactions::{Bank, Rejections};

/// The number of writes between two steps of the upgrade.
const WRITES: u64 = 500;
/// The number of transfers across ranges after the upgrade.
const TRANSFERS: u64 = 200;

fn connect(port: u16) -> redis::RedisResult<redis::Connection> {
    redis::Client::open(format!("redis://127.0.0.1:{port}/"))?.get_connection()
}

/// Returns the key with this number. Consecutive keys are spread over all ranges.
fn key(number: u64) -> String {
    format!("{:x}:{number}", number % 16)
}

/// Writes consecutive keys, and retries each until some node acknowledges it. Returns the longest time that
/// one write took, not counting attempts through the nodes whose index is `excused`.
fn write(
    ports: &[u16],
    excused: impl Fn(usize) -> bool,
    written: &AtomicU64,
    is_over: &AtomicBool,
) -> Duration {
    let (mut longest, mut at) = (Duration::ZERO, 0);
    let mut connection = connect(ports[at]).ok();
    while !is_over.load(Ordering::Relaxed) {
        let (number, begun, mut excused_time) =
            (written.load(Ordering::Relaxed), Instant::now(), Duration::ZERO);
        let set = |open: &mut redis::Connection| open.set::<_, _, ()>(key(number), number).is_ok();
        loop {
            let (attempt, is_excused) = (Instant::now(), excused(at));
            let is_done = connection.as_mut().is_some_and(set);
            excused_time += attempt.elapsed() * u32::from(is_excused);
            if is_done {
                break;
            }
            assert!(begun.elapsed() < Duration::from_secs(30), "nobody takes {number}");
            at = (at + 1) % ports.len();
            connection = connect(ports[at]).ok();
        }
        longest = longest.max(begun.elapsed() - excused_time);
        written.store(number + 1, Ordering::Relaxed);
    }
    longest
}

fn log(node: &Node) -> String {
    std::fs::read_to_string(&node.log).expect("a log")
}

/// A guard that stops the clients, even if the test fails.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Release {
    E9c6b76,
    C145072,
}

/// Test a rolling upgrade under load.
#[derive(Parser)]
struct Arguments {
    /// The release at which the cluster starts.
    #[arg(long, value_enum, default_value = "e9c6b76")]
    from: Release,
    /// The `flotilla` binary of that release.
    binary: PathBuf,
}

fn main() {
    let Arguments { from, binary } = Arguments::parse();
    // With more nodes than replicas, requests are forwarded between the two versions in both directions.
    let mut cluster = Cluster::start_prepared(5, 16, |node| node.binary = Some(binary.clone()));
    let ports: Vec<u16> = cluster.nodes.iter().map(|node| node.resp_port).collect();
    let (written, is_over) = (AtomicU64::new(0), AtomicBool::new(false));
    let go_on = || {
        let wanted = written.load(Ordering::Relaxed) + WRITES;
        wait_until("writes go on", || written.load(Ordering::Relaxed) >= wanted);
    };
    // A node of 0.1.0 waits for seconds if it has forwarded a write to a node that was killed. So the time
    // spent on nodes that still run 0.1.0 does not count as lost service.
    let upgraded = AtomicUsize::new(0);
    let excused = |at| from == Release::C145072 && at >= upgraded.load(Ordering::Relaxed);
    let (tagged, spread) = (Bank::in_one_range(), Bank::across_ranges());
    let rejections = (from == Release::E9c6b76).then(|| Rejections::record(ports[0]));
    let longest = std::thread::scope(|scope| {
        let (writer, over) = (
            scope.spawn(|| write(&ports, excused, &written, &is_over)),
            StopOnDrop(&is_over),
        );
        for bank in [&tagged, &spread] {
            scope.spawn(|| bank.run(&ports, &is_over));
        }
        for at in 0..cluster.nodes.len() {
            let transfers = tagged.transfers();
            go_on();
            wait_until("transfers in one range go on", || tagged.transfers() > transfers);
            if let Some(rejections) = &rejections {
                ports.iter().for_each(|port| rejections.check(*port));
            }
            if from == Release::E9c6b76 {
                operate(&cluster, &binary);
                let id = cluster.nodes[at].id.to_string();
                let words = ["node", "safe-to-stop", &id, "--wait=60s"];
                succeed(&flotilla(), &cluster, at, &words);
            }
            spread.check_untouched(ports[at]);
            upgrade(&mut cluster.nodes[at], from);
            upgraded.store(at + 1, Ordering::Relaxed);
        }
        go_on();
        transactions::check_accepted(&ports);
        wait_until("transfers cross ranges", || spread.transfers() >= TRANSFERS);
        drop(over);
        writer.join().expect("it wrote until the end")
    });
    let written = written.into_inner();
    println!("{written} writes, the slowest took {longest:?}");
    let transfers = [&tagged, &spread].map(Bank::transfers);
    println!("transfers in one range and across ranges: {transfers:?}");
    for port in ports {
        let mut connection = connect(port).expect("a ready node");
        let is_kept = |number: &u64| connection.get(key(*number)) == Ok(Some(*number));
        assert_eq!((0..written).filter(is_kept).count() as u64, written);
        for bank in [&tagged, &spread] {
            bank.check_sum(&mut connection).expect("the balances can be read");
        }
    }
    if from == Release::E9c6b76 {
        operate(&cluster, &binary);
    }
    is_refused_by(from, binary, &mut cluster.nodes[0]);
    assert!(longest < Duration::from_secs(1), "a write took {longest:?}");
}

fn upgrade(node: &mut Node, from: Release) {
    // One node is upgraded after a crash, so that the new version has to replay the old one's log.
    match node.id {
        3 => node.kill(),
        _ => assert!(node.stop().success()),
    }
    node.binary = None;
    node.spawn();
    node.wait_ready();
    let has_converted = log(node).contains("converted the node file");
    assert_eq!(has_converted, from == Release::C145072, "{}", log(node));
}

/// Repeats a command through the node at index `at` until it succeeds.
fn succeed(binary: &Path, cluster: &Cluster, at: usize, words: &[&str]) {
    wait_until(&format!("{} {words:?} succeeds", binary.display()), || {
        let output = ask_with(binary, cluster.dir.path(), &cluster.nodes[at], words);
        eprint!("{}", String::from_utf8_lossy(&output.stderr));
        output.status.success()
    });
}

/// Inspects the cluster and sends admin requests with the command lines of both versions, through the nodes
/// that are upgraded first and last.
fn operate(cluster: &Cluster, released: &Path) {
    let commands = [
        "status",
        "range ls",
        "range check",
        "node stats",
        "balance pause",
        "balance resume",
    ];
    for binary in [released, &flotilla()] {
        for at in [0, cluster.nodes.len() - 1] {
            for command in commands {
                succeed(binary, cluster, at, &command.split(' ').collect::<Vec<_>>());
            }
        }
    }
}

/// Checks that the earlier release refuses the upgraded data directory, and leaves it usable.
fn is_refused_by(release: Release, binary: PathBuf, node: &mut Node) {
    assert!(node.stop().success());
    node.binary = Some(binary);
    node.spawn();
    wait_until("the earlier release exits", || node.has_ended());
    assert_eq!(node.wait_for_exit().code(), Some(73), "{}", log(node));
    let reason = match release {
        Release::E9c6b76 => "has format 3, this version reads up to 2",
        Release::C145072 => "has format 3, this version reads up to 1",
    };
    assert!(log(node).contains(reason), "{}", log(node));
    node.binary = None;
    node.spawn();
    node.wait_ready();
}
