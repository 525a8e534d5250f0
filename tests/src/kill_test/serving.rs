//! Checks that every range accepts a write through given nodes, also while a fault holds.

use super::orders::{self, Range};
use super::redis::connect;
use crate::cluster::{Node, ask};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::{Duration, Instant};

/// The time within which every range must accept a write through every node. It is longer than a link needs
/// to time out.
const SERVED_MAX: Duration = Duration::from_secs(15);
/// The timeout of one response. It exceeds the node's own timeout of five seconds, so that the node reports why
/// a write failed. A write may first wait for earlier ones, if the node's routes change while it reads them.
const RESPONSE_MAX: Duration = Duration::from_secs(15);
/// The pause between two attempts.
const PAUSE: Duration = Duration::from_millis(50);

/// A range that did not accept a write.
#[derive(Debug)]
pub(super) struct UnservedRange {
    pub(super) range: Range,
    /// The node that was asked.
    node: usize,
    /// The last error.
    why: String,
}

/// Lists the ranges through any of the nodes, and retries until one responds.
pub(super) fn list_ranges(dir: &Path, nodes: &[&Node]) -> Result<Vec<Range>, String> {
    let begin = Instant::now();
    let mut nodes = nodes.iter().cycle();
    loop {
        match orders::ranges(dir, nodes.next().expect("some node runs")) {
            Ok(ranges) => return Ok(ranges),
            Err(refusal) if begin.elapsed() > SERVED_MAX => return Err(refusal.why),
            Err(_) => std::thread::sleep(PAUSE), // pace: Retry the listing until `SERVED_MAX` expires.
        }
    }
}

/// Returns the ranges that accept no write through one of the nodes within `SERVED_MAX`.
pub(super) fn unserved(ranges: &[Range], nodes: &[&Node]) -> Vec<UnservedRange> {
    std::thread::scope(|scope| {
        let start = |node: &&Node| {
            let id = node.id;
            let port = node.resp_port;
            scope.spawn(move || unserved_through(ranges, id, port, SERVED_MAX))
        };
        let threads: Vec<_> = nodes.iter().map(start).collect();
        let found = threads
            .into_iter()
            .map(|thread| thread.join().expect("no client panics"));
        found.flatten().collect()
    })
}

fn unserved_through(ranges: &[Range], node: usize, port: u16, limit: Duration) -> Vec<UnservedRange> {
    let begin = Instant::now();
    let mut pending: BTreeMap<usize, String> = (0..ranges.len()).map(|at| (at, String::new())).collect();
    loop {
        let attempted = write_to_pending(ranges, port, begin + limit, &mut pending);
        if pending.is_empty() || begin.elapsed() > limit {
            let broken = attempted.err().map(|error| error.to_string()).unwrap_or_default();
            let unserved = |(at, error): (usize, String)| UnservedRange {
                range: ranges[at].clone(),
                node,
                why: if error.is_empty() { broken.clone() } else { error },
            };
            return pending.into_iter().map(unserved).collect();
        }
        std::thread::sleep(PAUSE); // pace: Retry the writes until `limit` expires.
    }
}

/// Sends one write to each pending range, in one pipeline. Removes those that succeed, and notes the error of
/// the others.
///
/// The node responds in the order of the writes. Every response is therefore awaited, even after `deadline`, so that a range
/// that is slow does not hide the outcomes of those behind it. A success
/// counts as late only if all earlier responses had arrived by the deadline.
fn write_to_pending(
    ranges: &[Range],
    port: u16,
    deadline: Instant,
    pending: &mut BTreeMap<usize, String>,
) -> redis::RedisResult<()> {
    let mut connection = connect(port, RESPONSE_MAX)?;
    let asked: Vec<usize> = pending.keys().copied().collect();
    let mut packed = Vec::new();
    for at in &asked {
        redis::cmd("DEL")
            .arg(ranges[*at].spare_key("served"))
            .write_packed_command(&mut packed);
    }
    connection.send_packed_command(&packed)?;
    for at in asked {
        let awaited = Instant::now();
        let response = connection.recv_response().inspect_err(|error| {
            pending.insert(at, format!("the node did not respond: {error}"));
        })?;
        let late = Instant::now().checked_duration_since(deadline);
        match (response.extract_error(), late.filter(|_| awaited <= deadline)) {
            (Ok(_), None) => pending.remove(&at),
            (Ok(_), Some(late)) => pending.insert(at, format!("it succeeded {late:.2?} too late")),
            (Err(error), _) => pending.insert(at, error.to_string()),
        };
    }
    Ok(())
}

/// Describes the first of these ranges, with its current state as the node that was asked reports it.
pub(super) fn describe(dir: &Path, nodes: &[&Node], unserved: &[UnservedRange]) -> Option<String> {
    let UnservedRange { range, node, why } = unserved.first()?;
    let ids: BTreeSet<u64> = unserved.iter().map(|other| other.range.id).collect();
    let same = unserved.iter().filter(|other| other.range.id == range.id);
    let through: Vec<usize> = same.map(|other| other.node).collect();
    let asked = nodes.iter().find(|asked| asked.id == *node);
    let state = show_range(dir, asked.expect("the node was asked"), range.id);
    Some(format!(
        "range {} on nodes {:?} accepted no write through nodes {through:?} within {SERVED_MAX:?} \
         (unserved ranges: {}); node {node}: {why}; `range show` afterwards: {state}",
        range.id,
        range.voters,
        ids.len()
    ))
}

/// Returns the output of `range show`, or its error, as one line.
pub(super) fn show_range(dir: &Path, node: &Node, range: u64) -> String {
    let output = ask(
        dir,
        node,
        &[
            "range",
            "show",
            &range.to_string(),
            "-o",
            "json",
            "--timeout",
            "3s",
        ],
    );
    let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    printed.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpListener;

    /// Checks the ranges 0, 1 and 2 against a mock node, and returns the unserved ones with their errors. The mock
    /// responds in order, as a node does. It sends `response` to each write to range 1, after `delay`.
    fn check(limit: Duration, delay: Duration, response: &'static str) -> Vec<(u64, String)> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        std::thread::spawn(move || {
            for stream in listener.incoming().map(Result::unwrap) {
                for line in BufReader::new(&stream).lines().map_while(Result::ok) {
                    let reply = match line.as_str() {
                        "CLIENT" => "+OK",
                        "0!served" | "2!served" => ":0",
                        "1!served" => {
                            std::thread::sleep(delay); // pace: The delay simulates a slow range.
                            response
                        }
                        _ => continue,
                    };
                    let _ = (&stream).write_all(format!("{reply}\r\n").as_bytes());
                }
            }
        });
        let range = |id: u64| Range {
            id,
            start: id.to_string(),
            leader: 1,
            voters: vec![1],
            learners: Vec::new(),
        };
        let unserved = unserved_through(&[0, 1, 2].map(range), 1, port, limit);
        unserved.into_iter().map(|one| (one.range.id, one.why)).collect()
    }

    #[test]
    fn a_slow_range_is_served() {
        assert_eq!(check(SERVED_MAX, Duration::from_millis(1200), ":0"), []);
    }

    #[test]
    fn only_the_range_that_fails_is_reported_with_the_error_of_the_node() {
        let found = check(
            Duration::from_secs(1),
            Duration::from_millis(1200),
            "-TRYAGAIN no leader",
        );
        assert!(
            matches!(&found[..], [(1, why)] if why.contains("no leader")),
            "{found:?}"
        );
    }

    #[test]
    fn a_write_that_succeeds_after_the_limit_is_reported() {
        let found = check(Duration::from_secs(1), Duration::from_millis(1200), ":0");
        assert!(
            matches!(&found[..], [(_, why)] if why.contains("too late")),
            "{found:?}"
        );
    }
}
