//! Corrupts a real node's file while it runs. The scrubber must make the node exit with code 71 and a reason,
//! although no client reads the damaged data. Before that, its passes over the intact file must be counted.

use flotilla_tests::cluster::{Cluster, wait_until};
use std::fs::OpenOptions;
use std::hash::{DefaultHasher, Hasher};
use std::os::unix::fs::FileExt;
use std::path::Path;

/// The number of keys. They exceed a memtable, so that a checkpoint writes some of them to the state file.
const KEYS: usize = 3_000;
const VALUE_BYTES: usize = 1_000;

/// Returns random bytes, which the store cannot compress, so they can be found in its file.
fn value(key: usize) -> Vec<u8> {
    let mut hasher = DefaultHasher::new();
    let next = |_| {
        hasher.write_usize(key);
        hasher.finish() as u8
    };
    (0..VALUE_BYTES).map(next).collect()
}

fn fill(port: u16) {
    let client = redis::Client::open(format!("redis://127.0.0.1:{port}/")).expect("an address");
    let mut connection = client.get_connection().expect("a ready node takes connections");
    for keys in (0..KEYS).collect::<Vec<_>>().chunks(100) {
        let mut pipe = redis::pipe();
        for key in keys {
            pipe.cmd("SET").arg(format!("{key:06}")).arg(value(*key)).ignore();
        }
        pipe.query::<()>(&mut connection).expect("writes are taken");
    }
}

/// Flips a bit in every copy of a value in the state file. Returns how many there were.
fn damage(path: &Path, value: &[u8]) -> usize {
    let file = OpenOptions::new()
        .read(true)
        .write(true)
        .open(path)
        .expect("the state file");
    let part = std::fs::read(path).expect("the state file");
    let found: Vec<usize> = part
        .windows(value.len())
        .enumerate()
        .filter(|(_, window)| *window == value)
        .map(|(at, _)| at + value.len() / 2)
        .collect();
    for at in &found {
        file.write_all_at(&[part[*at] ^ 4], *at as u64).expect("one byte");
    }
    found.len()
}

#[test]
fn the_scrubber_stops_a_node_whose_unread_data_is_damaged() {
    let more = [
        "--storage-ring-bytes=16MiB",
        "--storage-memtable-bytes=1MiB",
        "--storage-scrub-rate=64MiB",
        "--storage-scrub-interval=1s",
    ];
    let mut cluster = Cluster::start(1, 1, &more);
    let path = cluster.dir.path().join("data-1/state.redb");
    let node = &mut cluster.nodes[0];
    fill(node.resp_port);
    wait_until("a checkpoint", || {
        node.metric("flotilla_storage_checkpoints_total") > 0.0
    });
    let passes = node.metric("flotilla_storage_scrub_passes_total");
    wait_until("whole passes", || {
        node.metric("flotilla_storage_scrub_passes_total") > passes + 1.0
    });
    assert_eq!(node.metric("flotilla_storage_scrub_errors_total"), 0.0);
    assert!(node.metric("flotilla_storage_scrub_last_pass_seconds") > 0.0);

    // A value may lie across two pages, so its start and its end are searched separately.
    let value = value(7);
    assert!(
        damage(&path, &value[..32]) + damage(&path, &value[VALUE_BYTES - 32..]) > 0,
        "INVALID: the first keys are not in the state file yet"
    );
    let mut status = None;
    wait_until("the scrubber finds it", || {
        status = node.ended();
        status.is_some()
    });
    assert_eq!(status.and_then(|status| status.code()), Some(71));
    let log = std::fs::read_to_string(&node.log).expect("the node's log");
    let told = log
        .lines()
        .filter(|line| line.contains("cannot scrub: the store is damaged"));
    assert_eq!(told.count(), 1, "{log}");

    // A supervisor that ignores the exit code must not bring the node back.
    let marker = path.with_file_name("damaged");
    let reason = std::fs::read_to_string(&marker).expect("the node left a marker");
    assert!(reason.contains("the store is damaged"), "{reason}");
    node.spawn();
    assert_eq!(node.wait_for_exit().code(), Some(71));
    let log = std::fs::read_to_string(&node.log).expect("the node's log");
    assert!(log.contains(&format!("delete {}", marker.display())), "{log}");
    assert_eq!(std::fs::read_to_string(&marker).ok(), Some(reason));
}
