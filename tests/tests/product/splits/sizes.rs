//! Tests where a node splits a range for size, and how much it reads to find the split keys.

use super::items;
use flotilla_tests::cluster::{Cluster, ask, get, wait_until};
use redis::Connection;

const MIB: u64 = 1 << 20;

fn start() -> Cluster {
    Cluster::start(
        1,
        1,
        &[
            "--split-bytes",
            "0",
            "--split-requests=0",
            "--storage-memtable-bytes=4MiB",
        ],
    )
}

fn connect(cluster: &Cluster) -> Connection {
    let client = redis::Client::open(format!("redis://127.0.0.1:{}/", cluster.nodes[0].resp_port));
    client
        .and_then(|client| client.get_connection())
        .expect("the node accepts clients")
}

/// Sends `command` with a value of 1 kB for `count` numbers, in a scattered order.
fn write(cluster: &Cluster, command: &str, count: u64, key: impl Fn(u64) -> String) {
    let mut connection = connect(cluster);
    for numbers in (0..count).collect::<Vec<_>>().chunks(200) {
        let mut pipeline = redis::pipe();
        for number in numbers {
            let noise = |at: u64| {
                (number * 125 + at)
                    .wrapping_mul(0x9e37_79b9_7f4a_7c15_u64)
                    .to_le_bytes()
            };
            let value: Vec<u8> = (0..125_u64).flat_map(noise).collect();
            pipeline.cmd(command).arg(key(number * 7919 % count)).arg(value);
        }
        pipeline.exec(&mut connection).expect("the writes succeed");
    }
}

/// Restarts the node with a size limit of 1 MiB. Returns the sizes of the parts of its first split.
fn split_by_size(cluster: &mut Cluster) -> Vec<u64> {
    let node = &mut cluster.nodes[0];
    node.stop();
    node.forget("--split-bytes");
    node.add_flags(&["--split-bytes=1MiB"]);
    node.spawn();
    node.wait_ready();
    let mut parts = 0;
    wait_until("the range is split", || {
        parts = 1 + node.metric("flotilla_range_splits_total{why=\"size\"}") as usize;
        parts > 1
    });
    let mut sizes = Vec::new();
    wait_until("all parts are counted", || {
        let ranges = items(cluster, "range hot --limit 1000");
        sizes = ranges
            .iter()
            .filter_map(|range| range["bytes"].as_u64())
            .collect();
        sizes.len() == parts
    });
    sizes.sort_unstable();
    sizes
}

/// Returns the number of reads that the node's own tasks have sent since its start.
fn internal_reads(cluster: &Cluster) -> u64 {
    let (_, text) = get(cluster.nodes[0].http_port, "/metrics").expect("the node responds");
    let is_wanted = |line: &&str| {
        line.starts_with("flotilla_requests_total{api=\"internal\"") && line.contains("op=\"read\"")
    };
    text.lines()
        .filter(is_wanted)
        .filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok())
        .sum()
}

#[test]
fn a_range_is_divided_evenly_without_a_scan_and_its_keys_are_counted_exactly() {
    let mut cluster = start();
    write(&cluster, "SET", 20_000, |number| format!("key:{number:05}"));
    let sizes = split_by_size(&mut cluster);
    assert!(
        sizes.iter().all(|size| (MIB / 4..MIB).contains(size)),
        "{sizes:?}"
    );
    // A scan takes 16 reads for each part.
    let reads = internal_reads(&cluster);
    assert!((1..12 * sizes.len() as u64).contains(&reads), "{reads} reads");
    assert_eq!(
        redis::cmd("DBSIZE").query::<u64>(&mut connect(&cluster)).unwrap(),
        20_000
    );
}

#[test]
fn a_range_that_ends_in_a_large_collection_is_split_before_it() {
    let mut cluster = start();
    write(&cluster, "SET", 200, |number| format!("key:{number:05}"));
    write(&cluster, "RPUSH", 2000, |_| "list".to_owned());
    assert_eq!(split_by_size(&mut cluster).len(), 2);
    let found = items(&cluster, "range locate key:00199 list");
    assert_ne!(found[0]["range"]["id"], found[1]["range"]["id"]);
}

#[test]
fn a_large_tag_gets_its_own_range_and_is_not_scanned_again() {
    let mut cluster = start();
    write(&cluster, "SET", 3000, |number| format!("{{tag}}{number}"));
    write(&cluster, "SET", 2, |number| {
        ["first", "~last"][number as usize].to_owned()
    });
    let sizes = split_by_size(&mut cluster);
    assert!(sizes.len() == 3 && sizes[0] > 0 && sizes[1] < 2000, "{sizes:?}");
    let id = items(&cluster, "range locate {tag}")[0]["range"]["id"].to_string();
    let before = internal_reads(&cluster);
    let output = ask(
        cluster.dir.path(),
        &cluster.nodes[0],
        &["range", "split", &id, "--parts", "100", "--dry-run"],
    );
    assert!(
        String::from_utf8_lossy(&output.stderr).contains("at most 1 part"),
        "{output:?}"
    );
    assert!(
        internal_reads(&cluster) - before < 500,
        "a scan takes a read for each key"
    );
}
