//! Describes why a write is slow after a fault. The logs of a run that passes are deleted, so the report itself
//! must explain a slow recovery.

use super::orders::{Range, number, ranges, say};
use super::redis::connect;
use super::serving::show_range;
use crate::cluster::Node;
use std::path::Path;
use std::time::Duration;

/// The timeout for reading a node's slow log.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The number of entries of the slow log that are shown for one key.
const WRITES_MAX: usize = 5;

/// An entry of `SLOWLOG GET`: its ID, time, duration in microseconds, arguments, client address and client name.
type SlowRequest = (u64, u64, u64, Vec<String>, String, String);

/// Describes the range that holds `key`, with its running and most recent operations, as `node` reports them now.
pub(super) fn describe_range(dir: &Path, node: &Node, key: &str) -> String {
    let describe = || {
        let listing = ranges(dir, node).map_err(|refusal| refusal.why)?;
        let range = Range::holding(&listing, key).ok_or("no range holds the key")?.id;
        let state = show_range(dir, node, range);
        let operations = say(dir, node, "ops ls").map_or_else(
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
    format!(
        "the range of {key} during the wait, according to node {}: {description}",
        node.id
    )
}

/// Describes the last slow writes of `key` through `node`. Each names its outcome, the range and the leader to which
/// the node sent it last, and the stages in which it spent its time.
pub(super) fn describe_writes(node: &Node, key: &str) -> String {
    let log = connect(node.resp_port, TIMEOUT).and_then(|mut connection| {
        redis::cmd("SLOWLOG")
            .arg("GET")
            .arg(-1)
            .query::<Vec<SlowRequest>>(&mut connection)
    });
    let describe = |(_, _, micros, words, ..): &SlowRequest| match &words[..] {
        [_, written, details] if written == key => Some(format!("{} ms {details}", micros / 1000)),
        _ => None,
    };
    let writes = match log {
        Ok(log) => log.iter().filter_map(describe).take(WRITES_MAX).collect(),
        Err(error) => vec![error.to_string()],
    };
    format!(
        "slow writes of {key} on node {}, newest first: [{}]",
        node.id,
        writes.join(", ")
    )
}
