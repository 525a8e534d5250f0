//! Runs admin commands through the CLI, as operators do. During faults, a refusal that gives its reason is
//! expected. Any other failure is a bug.

use crate::cluster::{Node, ask};
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::time::{Instant, UNIX_EPOCH};

/// The exit codes that name the obstacle (docs/reference/exit-codes.md): not found, a failed condition,
/// cluster health, no connection, and timeout.
const REASONS: [i32; 5] = [3, 4, 5, 6, 7];
/// The acceptable messages for exit code 1, which mean that the responsible node was unreachable or about to
/// stop.
const PASSING: [&str; 5] = [
    "the meta group cannot be reached",
    "the meta group may or may not have",
    "nothing was changed; try again",
    "was cancelled",
    " failed: ",
];

/// The reason why an admin command was not carried out.
#[derive(Clone, Debug)]
pub(super) struct Refusal {
    pub(super) why: String,
    /// Whether this is a failure that no user should ever see.
    pub(super) is_odd: bool,
}

/// Runs a command through `node`, and returns the items of its output. Commands other than listings are
/// logged next to the nodes' logs.
pub(super) fn run_command(dir: &Path, node: &Node, line: &str) -> Result<Vec<Value>, Refusal> {
    let begin = Instant::now();
    let said = ask_for_list(dir, node, line);
    let outcome = match &said {
        _ if line.ends_with(" ls") || line.ends_with(" members") => return said,
        Ok(items) => items.first().map_or_else(String::new, Value::to_string),
        Err(refusal) => refusal.why.replace('\n', " "),
    };
    let log = File::options()
        .create(true)
        .append(true)
        .open(dir.join("orders.log"));
    let at = UNIX_EPOCH.elapsed().unwrap_or_default();
    let took = begin.elapsed();
    let second = at.as_secs() % 86_400;
    let time = format!("{:02}:{:02}:{:02}", second / 3600, second / 60 % 60, second % 60);
    let at = at.subsec_millis();
    let id = node.id;
    // One write, so that lines of several threads stay whole.
    let line = format!("{time}.{at:03} after {took:.1?}, node {id}, {line}: {outcome}\n");
    log.and_then(|mut log| log.write_all(line.as_bytes()))
        .expect("the log is written");
    said
}

fn ask_for_list(dir: &Path, node: &Node, line: &str) -> Result<Vec<Value>, Refusal> {
    let more = ["-o", "json", "--timeout", "3s"];
    let words: Vec<&str> = line.split_whitespace().chain(more).collect();
    let output = ask(dir, node, &words);
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    let refusal = |why: String, is_odd| Refusal {
        why: format!("`{line}`, asked of node {}: {why}", node.id),
        is_odd,
    };
    if !output.status.success() {
        let why = text(&output.stderr);
        let has_reason = output.status.code().is_some_and(|code| {
            REASONS.contains(&code) || code == 1 && PASSING.iter().any(|passing| why.contains(passing))
        });
        return Err(refusal(format!("{}: {why}", output.status), !has_reason));
    }
    let said = text(&output.stdout);
    let found = serde_json::from_str::<Value>(&said).ok();
    let items = found.as_ref().and_then(|found| found["items"].as_array());
    items
        .cloned()
        .ok_or_else(|| refusal(format!("no list: {said}"), true))
}

/// A range as a node reports it.
#[derive(Clone, Debug)]
pub(super) struct Range {
    pub(super) id: u64,
    /// The range's first key.
    pub(super) start: String,
    /// The node that leads the range, or 0.
    pub(super) leader: u64,
    pub(super) voters: Vec<u64>,
    pub(super) learners: Vec<u64>,
}

impl Range {
    /// Returns the range of `listing`, which is in key order, that holds `key`.
    pub(super) fn holding<'a>(listing: &'a [Range], key: &str) -> Option<&'a Range> {
        // A start that is not UTF-8 is listed as empty, so the search must go from the left.
        listing
            .iter()
            .take_while(|range| range.start.as_str() <= key)
            .last()
    }

    /// Returns a key at the beginning of the range that no client uses.
    pub(super) fn spare_key(&self, name: &str) -> String {
        format!("{}!{name}", self.start)
    }

    /// Returns the nodes that have a replica.
    pub(super) fn homes(&self) -> BTreeSet<u64> {
        self.voters.iter().chain(&self.learners).copied().collect()
    }
}

/// Returns all ranges in key order.
pub(super) fn ranges(dir: &Path, node: &Node) -> Result<Vec<Range>, Refusal> {
    let range = |item: &Value| Range {
        id: number(item, "id"),
        start: item["start"]["utf8"].as_str().unwrap_or_default().to_owned(),
        leader: number(item, "leader"),
        voters: numbers(&item["voters"]),
        learners: numbers(&item["learners"]),
    };
    let ranges: Vec<Range> = run_command(dir, node, "range ls")?.iter().map(range).collect();
    match ranges.iter().find(|range| range.voters.is_empty()) {
        None => Ok(ranges),
        Some(range) => Err(Refusal {
            why: format!("node {} lists range {} without voters", node.id, range.id),
            is_odd: true,
        }),
    }
}

/// Returns the nodes with a replica of the meta group, the leader first.
pub(super) fn meta_members(dir: &Path, node: &Node) -> Result<Vec<u64>, Refusal> {
    let mut members = run_command(dir, node, "meta members")?;
    members.sort_by_key(|member| member["leads"] != true);
    Ok(members.iter().map(|member| number(member, "node")).collect())
}

/// Returns the numeric field `name` of an item, or 0 if there is none.
pub(super) fn number(item: &Value, name: &str) -> u64 {
    item[name].as_u64().unwrap_or_default()
}

fn numbers(list: &Value) -> Vec<u64> {
    let list = list.as_array().into_iter().flatten();
    list.filter_map(Value::as_u64).collect()
}
