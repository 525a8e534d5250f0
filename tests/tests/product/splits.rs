//! Tests that a cluster under load splits ranges by itself: those that grow too large, and busy ones whose
//! load a key can divide. The clients are real Redis clients, and must see no error.

use flotilla_tests::cluster::{Cluster, Node, ask, flotilla, wait_until};
use redis::{Connection, RedisResult};
use serde_json::Value;
use std::collections::BTreeSet;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;

mod sizes;

const RANGES: usize = 4;
/// The number of keys per request. It is large because a busy machine answers few requests.
const AT_ONCE: u64 = 64;
/// The number of keys in the first range, which is ten times what a range may hold.
const KEYS: u64 = 10 * 1024;

/// Clients on all nodes, each of which works on its own range.
struct Clients {
    stop: Arc<AtomicBool>,
    answered: Arc<AtomicU64>,
    threads: Vec<JoinHandle<RedisResult<()>>>,
}

impl Clients {
    fn new() -> Clients {
        Clients {
            stop: Arc::default(),
            answered: Arc::default(),
            threads: Vec::new(),
        }
    }

    /// Starts a client that repeats a request until all clients are stopped, or until it fails.
    fn start(&mut self, node: &Node, ask: impl Fn(&mut Connection, u64) -> RedisResult<()> + Send + 'static) {
        let stop = Arc::clone(&self.stop);
        let answered = Arc::clone(&self.answered);
        let address = format!("redis://127.0.0.1:{}/", node.resp_port);
        self.threads.push(std::thread::spawn(move || {
            let mut connection = redis::Client::open(address)?.get_connection()?;
            for number in 0.. {
                if stop.load(Ordering::Relaxed) {
                    break;
                }
                ask(&mut connection, number)?;
                answered.fetch_add(1, Ordering::Relaxed);
            }
            Ok(())
        }));
    }

    /// Stops the clients, and returns the number of answered requests. Fails the test if any client saw an
    /// error.
    fn finish(self) -> u64 {
        self.stop.store(true, Ordering::Relaxed);
        for thread in self.threads {
            let ended = thread.join().expect("no client panics");
            ended.expect("no client is told of a split");
        }
        self.answered.load(Ordering::Relaxed)
    }
}

fn set(connection: &mut Connection, key: String, value: &[u8]) -> RedisResult<()> {
    redis::cmd("SET").arg(key).arg(value).query(connection)
}

fn get(connection: &mut Connection, key: String) -> RedisResult<()> {
    let _: Option<Vec<u8>> = redis::cmd("GET").arg(key).query(connection)?;
    Ok(())
}

/// Returns the items of a command's JSON output.
fn items(cluster: &Cluster, line: &str) -> Vec<Value> {
    let path = |name: &str| cluster.dir.path().join(name).display().to_string();
    let output = Command::new(flotilla())
        .args(line.split_whitespace())
        .args([
            "-o",
            "json",
            "--endpoints",
            &format!("127.0.0.1:{}", cluster.nodes[0].quic_port),
        ])
        .args([
            "--ca",
            &path("ca.crt"),
            "--cert",
            &path("client.crt"),
            "--key",
            &path("client.key"),
        ])
        .output()
        .expect("the binary runs");
    let text = String::from_utf8_lossy(&output.stdout);
    let found: Value = serde_json::from_str(&text).unwrap_or_else(|error| {
        panic!(
            "{line}: {error}: {text}{}",
            String::from_utf8_lossy(&output.stderr)
        )
    });
    found["items"].as_array().expect("a list").clone()
}

/// Pauses balancing, so that leaders stay where splits put them.
fn pause_balancing(cluster: &Cluster) {
    wait_until("the meta group takes orders", || {
        let told = ask(cluster.dir.path(), &cluster.nodes[0], &["balance", "pause"]);
        told.status.success()
    });
}

fn count(cluster: &Cluster, series: &str) -> f64 {
    cluster.nodes.iter().map(|node| node.metric(series)).sum()
}

#[test]
fn a_loaded_cluster_splits_by_size_and_by_load_and_explains_skipped_splits() {
    let limits = ["--split-bytes", "1MiB", "--split-requests", "20"];
    let cluster = Cluster::start(3, RANGES, &limits);
    pause_balancing(&cluster);
    let mut clients = Clients::new();
    let value = vec![b'v'; 1024];
    clients.start(&cluster.nodes[0], move |connection, number| {
        let mut pipeline = redis::pipe();
        for key in number * AT_ONCE..(number + 1) * AT_ONCE {
            let key = format!("00:{:08}", key * 7919 % KEYS);
            pipeline.cmd("SET").arg(key).arg(&value).ignore();
        }
        pipeline.query(connection)
    });
    clients.start(&cluster.nodes[1], |connection, _| {
        get(connection, "50:one".to_owned())
    });
    for node in &cluster.nodes[1..] {
        clients.start(node, |connection, number| {
            let key = format!("90:{:03}", number * 37 % 100);
            match number % 2 {
                0 => set(connection, key, b"small"),
                _ => get(connection, key),
            }
        });
    }
    wait_until("the first range is split by size, again and again", || {
        count(&cluster, "flotilla_range_splits_total{why=\"size\"}") >= 6.0
    });
    wait_until("the third is split by load", || {
        count(&cluster, "flotilla_range_splits_total{why=\"load\"}") >= 1.0
    });
    wait_until("the second cannot be", || {
        count(&cluster, "flotilla_range_indivisible_total{why=\"one_key\"}") >= 1.0
    });
    check_reasons(&cluster);
    assert!(clients.finish() > 0);
    wait_until("all nodes know all ranges, and each knows its size", || {
        let found = items(&cluster, "range hot --limit 1000");
        found.len() >= RANGES + 7 && found.iter().all(|range| range["bytes"].is_u64())
    });
    let sizes = items(&cluster, "range hot --limit 1000");
    let largest = sizes.iter().filter_map(|range| range["bytes"].as_u64()).max();
    assert!(largest < Some(2 << 20), "{largest:?}");
}

/// Returns the nodes that lead the ranges of `keys`, as one node reports them.
fn leaders(cluster: &Cluster, keys: &str) -> BTreeSet<u64> {
    let found = items(cluster, &format!("range locate {keys}"));
    found
        .iter()
        .filter_map(|key| key["range"]["leader"].as_u64())
        .collect()
}

#[test]
fn ordinary_keys_are_soon_led_by_all_nodes_of_a_new_cluster() {
    let cluster = Cluster::start(3, 16, &[]);
    pause_balancing(&cluster);
    let address = format!("redis://127.0.0.1:{}/", cluster.nodes[0].resp_port);
    let mut connection = redis::Client::open(address).unwrap().get_connection().unwrap();
    let mut write = |kinds: &[&str]| {
        let mut pipeline = redis::pipe();
        for kind in kinds {
            for key in 0..1000 {
                pipeline.set(format!("{kind}:{key}"), "v").ignore();
            }
        }
        pipeline.query::<()>(&mut connection).expect("keys are written");
    };
    let kinds = ["session", "user", "order", "job"];
    write(&kinds);
    // Check a spread of keys, because the split points depend on how many keys had been written at the time
    // of each split.
    let some = kinds.map(|kind| [100, 300, 500, 700, 900].map(|key| format!("{kind}:{key}")));
    wait_until("each node leads some of them", || {
        leaders(&cluster, &some.concat().join(" ")).len() == 3
    });
    (0..5).for_each(|_| write(&kinds));
    let ranges = items(&cluster, "range ls").len();
    assert!(
        (19..=25).contains(&ranges),
        "{ranges} ranges: it goes on, or never began"
    );
    let range = items(&cluster, "range locate user:1")[0]["range"]["id"].clone();
    let parts = &items(&cluster, &format!("range split {range} --parts 4"))[0]["after"];
    let starts = parts.as_array().expect("a list").iter();
    let starts: Vec<&str> = starts.filter_map(|part| part["start"]["utf8"].as_str()).collect();
    wait_until("what was split by order is led by several nodes, too", || {
        leaders(&cluster, &starts.join(" ")).len() > 1
    });
}

/// Checks that completed splits are in the journal, and that a range that was not split shows the reason.
fn check_reasons(cluster: &Cluster) {
    wait_until("the meta group has heard of both", || {
        let splits = items(cluster, "ops ls");
        let has = |reason: &str| {
            let found = |split: &Value| {
                split["kind"] == "split-range"
                    && split["reason"].as_str().is_some_and(|why| why.contains(reason))
            };
            splits.iter().any(found)
        };
        has("split.bytes is 1 MiB") && has("split.requests is 20")
    });
    let hot = items(cluster, "range hot --limit 1000");
    let because = |range: &&Value| {
        range["notSplitBecause"]
            .as_str()
            .is_some_and(|why| why.contains("for one key"))
    };
    let stuck = hot.iter().find(because).expect("the range of the one key");
    assert_eq!(
        stuck["id"],
        items(cluster, "range locate 50:one")[0]["range"]["id"]
    );
    assert!(!stuck["notSplitBecause"].to_string().contains("50:one"));
    let shown = &items(cluster, &format!("range show {}", stuck["id"]))[0];
    assert_eq!(shown["load"]["notSplitBecause"], stuck["notSplitBecause"]);
}
