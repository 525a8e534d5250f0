//! `upgrade BINARY`: nodes of c145072 are replaced one by one under load, and no write and no second of service is lost.
//!
//! It takes that version's own binary, which `tests/run --long` builds: a recorded
//! exchange would show what it said once, and not what it makes of our answers, nor of our files.

use flotilla_tests::cluster::{Cluster, Node, wait_until};
use redis::Commands;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Writes between two steps.
const WRITES: u64 = 500;

fn connect(port: u16) -> redis::RedisResult<redis::Connection> {
    redis::Client::open(format!("redis://127.0.0.1:{port}/"))?.get_connection()
}

/// Spread over all ranges.
fn key(number: u64) -> String {
    format!("{:x}:{number}", number % 16)
}

/// Writes keys in a row, each until some node acknowledges it. Returns the longest time that one took.
fn write(ports: &[u16], written: &AtomicU64, is_over: &AtomicBool) -> Duration {
    let (mut longest, mut connection, mut ports) = (Duration::ZERO, None, ports.iter().cycle());
    while !is_over.load(Ordering::Relaxed) {
        let (number, begun) = (written.load(Ordering::Relaxed), Instant::now());
        let set = |open: &mut redis::Connection| open.set::<_, _, ()>(key(number), number).is_ok();
        while !connection.as_mut().is_some_and(set) {
            assert!(begun.elapsed() < Duration::from_secs(30), "nobody takes {number}");
            connection = connect(*ports.next().expect("a cycle")).ok();
        }
        longest = longest.max(begun.elapsed());
        written.store(number + 1, Ordering::Relaxed);
    }
    longest
}

fn log(node: &Node) -> String {
    std::fs::read_to_string(&node.log).expect("a log")
}

/// Ends the writer, also when the test fails.
struct Over<'a>(&'a AtomicBool);

impl Drop for Over<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn main() {
    let released = PathBuf::from(
        std::env::args_os()
            .nth(1)
            .expect("usage: upgrade BINARY-OF-c145072"),
    );
    let mut cluster = Cluster::start_prepared(3, 16, |node| node.binary = Some(released.clone()));
    let ports: Vec<u16> = cluster.nodes.iter().map(|node| node.resp_port).collect();
    let (written, is_over) = (AtomicU64::new(0), AtomicBool::new(false));
    let go_on = || {
        let wanted = written.load(Ordering::Relaxed) + WRITES;
        wait_until("writes go on", || written.load(Ordering::Relaxed) >= wanted);
    };
    let longest = std::thread::scope(|scope| {
        let (writer, over) = (scope.spawn(|| write(&ports, &written, &is_over)), Over(&is_over));
        for node in &mut cluster.nodes {
            go_on();
            // The last one leaves its log in the node file, as after a crash.
            match node.id {
                3 => node.kill(),
                _ => assert!(node.stop().success()),
            }
            node.binary = None;
            node.spawn();
            node.wait_ready();
            assert!(log(node).contains("converted the node file"), "{}", log(node));
        }
        go_on();
        drop(over);
        writer.join().expect("it wrote until the end")
    });
    let written = written.into_inner();
    println!("{written} writes, the slowest took {longest:?}");
    assert!(longest < Duration::from_secs(1), "{longest:?}");
    for port in ports {
        let mut connection = connect(port).expect("a ready node");
        let is_kept = |number: &u64| connection.get(key(*number)) == Ok(Some(*number));
        assert_eq!((0..written).filter(is_kept).count() as u64, written);
    }

    is_refused_by(released, &mut cluster.nodes[0]);
}

/// The version before names the format that it does not know, and leaves the files usable.
fn is_refused_by(released: PathBuf, node: &mut Node) {
    assert!(node.stop().success());
    node.binary = Some(released);
    node.spawn();
    assert_eq!(node.bury().code(), Some(73));
    assert!(log(node).contains("has format 2, this version reads up to 1"));
    node.binary = None;
    node.spawn();
    node.wait_ready();
}
