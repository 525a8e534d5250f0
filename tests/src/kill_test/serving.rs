//! Checks that every range accepts a write through given nodes, also while a fault holds.

use super::orders::{self, Range};
use super::redis::connect;
use crate::cluster::Node;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

/// The time within which every range must accept a write through every node. It is longer than a link needs
/// to time out.
const SERVED_MAX: Duration = Duration::from_secs(15);
/// The timeout of one response.
const ATTEMPT: Duration = Duration::from_secs(1);
/// The pause between two attempts.
const PAUSE: Duration = Duration::from_millis(50);

/// A range that did not accept a write.
#[derive(Debug)]
pub(super) struct Unserved {
    pub(super) range: Range,
    /// The node that was asked, and its last error.
    pub(super) why: String,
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
pub(super) fn unserved(ranges: &[Range], nodes: &[&Node]) -> Vec<Unserved> {
    std::thread::scope(|scope| {
        let start = |node: &&Node| {
            let (id, port) = (node.id, node.resp_port);
            scope.spawn(move || unserved_through(ranges, id, port))
        };
        let threads: Vec<_> = nodes.iter().map(start).collect();
        let found = threads
            .into_iter()
            .map(|thread| thread.join().expect("no client panics"));
        found.flatten().collect()
    })
}

fn unserved_through(ranges: &[Range], node: usize, port: u16) -> Vec<Unserved> {
    let begin = Instant::now();
    let mut pending: BTreeMap<usize, String> = (0..ranges.len()).map(|at| (at, String::new())).collect();
    loop {
        let attempted = write_to_pending(ranges, port, &mut pending);
        if pending.is_empty() || begin.elapsed() > SERVED_MAX {
            let broken = attempted.err().map(|error| error.to_string()).unwrap_or_default();
            let unserved = |(at, error): (usize, String)| Unserved {
                range: ranges[at].clone(),
                why: format!(
                    "through node {node} after {SERVED_MAX:?}: {}",
                    if error.is_empty() { &broken } else { &error }
                ),
            };
            return pending.into_iter().map(unserved).collect();
        }
        std::thread::sleep(PAUSE); // pace: Retry the writes until `SERVED_MAX` expires.
    }
}

/// Sends one write to each pending range, in one pipeline. Removes those that succeed, and notes the error of the others.
fn write_to_pending(
    ranges: &[Range],
    port: u16,
    pending: &mut BTreeMap<usize, String>,
) -> redis::RedisResult<()> {
    let mut connection = connect(port, ATTEMPT)?;
    let asked: Vec<usize> = pending.keys().copied().collect();
    let mut packed = Vec::new();
    for at in &asked {
        redis::cmd("DEL")
            .arg(ranges[*at].spare_key("served"))
            .write_packed_command(&mut packed);
    }
    connection.send_packed_command(&packed)?;
    for at in asked {
        match connection.recv_response()?.extract_error() {
            Ok(_) => pending.remove(&at),
            Err(error) => pending.insert(at, error.to_string()),
        };
    }
    Ok(())
}

/// Describes the first of these ranges, and says how many there are.
pub(super) fn describe(unserved: &[Unserved]) -> Option<String> {
    let Unserved { range, why } = unserved.first()?;
    let count = unserved.len();
    Some(format!(
        "{count} writes failed; range {} on nodes {:?} accepts none {why}",
        range.id, range.voters
    ))
}
