//! Describes why a write is slow after a fault. The logs of a run that passes are deleted, so the report itself
//! must explain a slow recovery.

use super::orders::{Range, Refusal, number, run_command};
use super::redis::connect;
use super::serving::show_range;
use crate::cluster::{Node, threads};
use std::cmp::Reverse;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The timeout for reading a node's slow log.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The number of entries of the slow log that are shown for one key.
const WRITES_MAX: usize = 3;

/// An entry of `SLOWLOG GET`: its ID, time, duration in microseconds, arguments, client address and client name.
type SlowRequest = (u64, u64, u64, Vec<String>, String, String);

/// Describes the range that holds `key`, with its running and most recent operations, as `node` reports them now.
pub(super) fn describe_range(
    dir: &Path,
    node: &Node,
    listing: &Result<Vec<Range>, Refusal>,
    key: &str,
) -> String {
    let describe = || {
        let listing = listing.as_ref().map_err(|refusal| refusal.why.clone())?;
        let range = Range::holding(listing, key).ok_or("no range holds the key")?.id;
        let state = show_range(dir, node, range);
        let operations = run_command(dir, node, "ops ls").map_or_else(
            |refusal| vec![refusal.why],
            |all| {
                let own = all.iter().filter(|operation| number(operation, "range") == range);
                own.map(ToString::to_string).collect()
            },
        );
        Ok(format!(
            "`range show {range}`: {state}, operations: [{}]",
            operations.join(", ")
        ))
    };
    let description = describe().unwrap_or_else(|why: String| why);
    format!("the range of {key} according to node {}: {description}", node.id)
}

/// Describes the slowest writes of `key` through `node` that have ended since `since`. Each names its
/// outcome, the range and the leader to which the node sent it last, and the stages in which it spent its
/// time.
pub(super) fn describe_writes(node: &Node, key: &str, since: SystemTime) -> String {
    let log = connect(node.resp_port, TIMEOUT).and_then(|mut connection| {
        redis::cmd("SLOWLOG")
            .arg("GET")
            .arg(-1)
            .query::<Vec<SlowRequest>>(&mut connection)
    });
    let writes = log.map_or_else(|error| vec![error.to_string()], |log| slowest(log, key, since));
    format!(
        "the slowest writes of {key} on node {}: [{}]",
        node.id,
        writes.join(", ")
    )
}

/// Selects the entries for [`describe_writes`]. The newest entries would say little, because they belong to
/// the writes that arrived as the stall ended.
fn slowest(mut log: Vec<SlowRequest>, key: &str, since: SystemTime) -> Vec<String> {
    let since = since.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    log.sort_by_key(|(_, _, micros, ..)| Reverse(*micros));
    let describe = |(_, ended, micros, words, ..): &SlowRequest| match &words[..] {
        [_, written, details] if written == key && *ended >= since => {
            Some(format!("{} ms {details}", micros / 1000))
        }
        _ => None,
    };
    log.iter().filter_map(describe).take(WRITES_MAX).collect()
}

/// Lists the threads of `nodes` that wait for a disk now, which the kernel reports as the state `D`. Also lists the
/// running threads that load rows or apply a long entry, because a range applies nothing while it waits for them.
pub(super) fn describe_waits(nodes: &[Node]) -> String {
    let delays_a_range = |line: &&str| {
        let is_awaited = matches!(line.split_whitespace().next(), Some("read" | "long-entry"));
        line.contains("(disk sleep)") || (is_awaited && line.contains("(running)"))
    };
    let mut waits = Vec::new();
    for node in nodes {
        let all = node.pid().map(threads::of).unwrap_or_default();
        for line in all.lines().filter(delays_a_range) {
            let words: Vec<&str> = line.split_whitespace().collect();
            waits.push(format!("node {}: {}", node.id, words.join(" ")));
        }
    }
    format!("threads that may delay a range: [{}]", waits.join(", "))
}

#[test]
fn the_slowest_writes_of_the_key_since_the_fault_are_shown() {
    let entry = |(ended, millis, key): (u64, u64, &str)| {
        let words = ["SET", key, "(ok)"].map(str::to_owned).to_vec();
        (0, ended, millis * 1000, words, String::new(), String::new())
    };
    let newest_first = [
        (17, 300, "k"),
        (17, 400, "k"),
        (16, 6000, "other"),
        (16, 2000, "k"),
        (16, 4000, "k"),
        (9, 5000, "k"),
    ];
    let since = UNIX_EPOCH + Duration::from_secs(10);
    assert_eq!(
        slowest(newest_first.map(entry).to_vec(), "k", since),
        ["4000 ms (ok)", "2000 ms (ok)", "400 ms (ok)"]
    );
}
