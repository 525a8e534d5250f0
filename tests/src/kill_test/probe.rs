//! Measures the recovery after a fault: first until every process responds, and then until every range
//! accepts a write through every node. The two are measured separately, because startup time also depends on
//! the machine and the disk.

use super::diagnosis::{describe_range, describe_waits, describe_writes};
use super::merge_pauses::{LogPositions, unexplained};
use super::orders::{self, Range};
use super::record::Record;
use super::redis::connect;
use crate::cluster::{Cluster, Node, get};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, OnceLock};
use std::time::{Duration, Instant, SystemTime};

/// The timeout of one attempt.
const ATTEMPT: Duration = Duration::from_millis(1000);
/// The timeout for all processes to be up after a fault, and separately for all ranges to accept writes. If
/// it expires, the kill test fails.
pub(super) const GIVEN_UP: Duration = Duration::from_secs(60);
/// The time from which a recovery counts as slow, and is diagnosed.
pub(super) const SLOW: Duration = Duration::from_secs(2);
/// The pause between attempts.
const PAUSE: Duration = Duration::from_millis(20);

/// The recovery times of a cluster, not counting the time in which the test process itself was stalled.
#[derive(Clone, Debug)]
pub(super) struct RecoveryTimes {
    /// The time from the end of the fault until every process was up, or `None` if one never was.
    pub(super) up: Option<Duration>,
    /// The time from `up` until every range accepted a write through every node, or `None` if that never
    /// happened.
    pub(super) served: Option<Duration>,
    /// The longest time until a key accepted a write, not counting the time that a merge of its range justifies.
    pub(super) unexplained: Duration,
    /// The delay and the last error of each node that did not serve at once, and the diagnosis of a slow recovery.
    pub(super) obstacles: Vec<String>,
}

/// The result of waiting for one node.
struct Attempts {
    /// The time at which an attempt succeeded, or `None` if none did.
    succeeded: Option<Duration>,
    /// The description of the last failed attempt.
    obstacle: Option<String>,
}

/// The state that the probes of all nodes share.
#[derive(Default)]
struct Probes {
    /// The time at which a key accepted a write, for each key and node.
    served: Mutex<Vec<(String, Duration)>>,
    /// Whether a probe has started the inspection of a slow range.
    is_inspected: AtomicBool,
    /// The ranges at the time of that inspection.
    listing: OnceLock<Vec<Range>>,
}

/// Waits until the service is back.
pub(super) fn wait_for_recovery(record: &Record, cluster: &Cluster, ranges: usize) -> RecoveryTimes {
    let mut back = RecoveryTimes {
        up: None,
        served: None,
        unexplained: Duration::ZERO,
        obstacles: Vec::new(),
    };
    let clock = Clock::start(record);
    for node in &cluster.nodes {
        let attempts = repeat(&clock, node, || match get(node.http_port, "/livez") {
            Ok((200, _)) => Ok(()),
            other => Err(format!("/livez: {other:?}")),
        });
        back.obstacles.extend(attempts.obstacle);
        if attempts.succeeded.is_none() {
            return back;
        }
    }
    back.up = Some(clock.spent());
    // All nodes are probed at once. In turns, the result would be the sum of their unrelated delays.
    let clock = Clock::start(record);
    let probes = Probes::default();
    let probe = |node| wait_for_writes(&clock, (cluster, node), ranges, &probes);
    let logs = LogPositions::now(&cluster.nodes);
    back.served = Some(Duration::ZERO);
    std::thread::scope(|scope| {
        let start = |node| scope.spawn(move || probe(node));
        for thread in cluster.nodes.iter().map(start).collect::<Vec<_>>() {
            let (attempts, diagnosis) = thread.join().expect("no client panics");
            back.served = back
                .served
                .zip(attempts.succeeded)
                .map(|(one, other)| one.max(other));
            back.obstacles
                .extend(attempts.obstacle.into_iter().chain(diagnosis));
        }
    });
    let served = probes.served.into_inner().expect("no client panics");
    let listing = probes.listing.into_inner().unwrap_or_default();
    back.unexplained = unexplained(&served, &listing, &logs.added());
    back
}

/// Waits until every range has accepted a write through `node`. If that takes longer than `SLOW`, also returns a
/// diagnosis. Only the first node that is slow inspects the range, because that adds to the machine's load.
fn wait_for_writes(
    clock: &Clock<'_>,
    (cluster, node): (&Cluster, &Node),
    ranges: usize,
    probes: &Probes,
) -> (Attempts, Vec<String>) {
    let since = SystemTime::now();
    let on_written = |key: &str| {
        let mut served = probes.served.lock().expect("no client panics");
        served.push((key.to_owned(), clock.spent()));
    };
    std::thread::scope(|scope| {
        let mut pending = probe_keys(ranges);
        let mut slow_key = None;
        let mut inspection = None;
        let attempts = repeat(clock, node, || {
            let written = write_pending(node.resp_port, &mut pending, &on_written);
            if let Some(key) = pending.first().filter(|_| clock.spent() >= SLOW).cloned() {
                slow_key = Some(key.clone());
                if !probes.is_inspected.swap(true, Ordering::Relaxed) {
                    inspection = Some(scope.spawn(move || inspect(clock, (cluster, node), &key, probes)));
                }
            }
            written
        });
        let writes = slow_key.map(|key| describe_writes(node, &key, since));
        let range = inspection.map(|thread| thread.join().expect("no client panics"));
        (attempts, writes.into_iter().chain(range).collect())
    })
}

/// Lists the ranges for `probes`, and describes the nodes' disk waits and the range of `key`. The text gives the
/// times of the inspection, because a stalled node may delay it until the stall is over.
fn inspect(clock: &Clock<'_>, (cluster, node): (&Cluster, &Node), key: &str, probes: &Probes) -> String {
    let began = clock.spent();
    let waits = describe_waits(&cluster.nodes);
    // A merge excuses no key without a listing, so the other nodes are asked if this one fails.
    let dir = cluster.dir.path();
    let others = cluster.nodes.iter().filter(|other| other.id != node.id);
    let listing = others.fold(orders::ranges(dir, node), |listing, other| {
        listing.or_else(|_| orders::ranges(dir, other))
    });
    let range = describe_range(dir, node, &listing, key);
    probes.listing.get_or_init(|| listing.unwrap_or_default());
    format!("from {began:.2?} to {:.2?}: {waits}, {range}", clock.spent())
}

/// Repeats `attempt` until it succeeds, `GIVEN_UP` expires or the node exits.
fn repeat(clock: &Clock<'_>, node: &Node, mut attempt: impl FnMut() -> Result<(), String>) -> Attempts {
    let mut last = None;
    let succeeded = loop {
        match attempt() {
            Ok(()) => break Some(clock.spent()),
            Err(why) => last = Some(why),
        }
        if clock.spent() > GIVEN_UP || node.has_ended() {
            break None;
        }
        std::thread::sleep(PAUSE); // pace: Retry the attempt until `GIVEN_UP` expires.
    };
    Attempts {
        succeeded,
        obstacle: last.map(|why| format!("node {} until {:.2?}: {why}", node.id, clock.spent())),
    }
}

/// A stopwatch that counts only the time in which this process was running.
struct Clock<'a> {
    record: &'a Record,
    begin: Instant,
    held_up: Duration,
}

impl Clock<'_> {
    fn start(record: &Record) -> Clock<'_> {
        Clock {
            record,
            begin: Instant::now(),
            held_up: record.held_up(),
        }
    }

    fn spent(&self) -> Duration {
        let held_up = self.record.held_up() - self.held_up;
        self.begin.elapsed().saturating_sub(held_up)
    }
}

/// Checks that every range accepts a write through `port`.
pub(super) fn takes_writes(port: u16, ranges: usize) -> Result<(), String> {
    write_pending(port, &mut probe_keys(ranges), &|_| {})
}

/// Returns one key of each founding range.
fn probe_keys(ranges: usize) -> Vec<String> {
    (0..ranges)
        .map(|range| format!("{:02x}:probe", range * 256 / ranges))
        .collect()
}

/// Writes the `pending` keys through `port`, and removes those that succeed. Calls `on_written` at the moment
/// of each success. Fails if any key remains.
///
/// Each write has its own connection. A pipeline would add up the delays of its writes whenever a split or a
/// merge makes the node order them, and one slow range would hide the responses of the others.
fn write_pending(
    port: u16,
    pending: &mut Vec<String>,
    on_written: &(dyn Fn(&str) + Sync),
) -> Result<(), String> {
    let write = |key: &String| {
        redis::cmd("SET")
            .arg(key)
            .arg(1)
            .exec(&mut connect(port, ATTEMPT)?)
            .inspect(|()| on_written(key))
    };
    let failed: Vec<(String, redis::RedisError)> = std::thread::scope(|scope| {
        let start = |key| scope.spawn(move || write(key).err().map(|error| (key.clone(), error)));
        let threads: Vec<_> = pending.iter().map(start).collect();
        threads
            .into_iter()
            .filter_map(|thread| thread.join().expect("no client panics"))
            .collect()
    });
    *pending = failed.iter().map(|(key, _)| key.clone()).collect();
    match failed.first() {
        None => Ok(()),
        Some((_, error)) if error.is_timeout() => {
            Err(format!("writing {pending:?}: no response within {ATTEMPT:?}"))
        }
        Some((_, error)) => Err(format!("writing {pending:?}: {error}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{BufRead, BufReader, Write};
    use std::net::{TcpListener, TcpStream};

    /// Acknowledges every command, except that it never responds to a write of `00:probe`.
    fn serve(stream: &TcpStream) {
        for line in BufReader::new(stream).lines().map_while(Result::ok) {
            if line == "CLIENT" || line.ends_with(":probe") && line != "00:probe" {
                let _ = (&*stream).write_all(b"+OK\r\n");
            }
        }
    }

    #[test]
    fn only_a_range_that_does_not_respond_stays_pending() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        std::thread::spawn(move || {
            for stream in listener.incoming().map(Result::unwrap) {
                std::thread::spawn(move || serve(&stream));
            }
        });
        let mut pending = probe_keys(4);
        let written = Mutex::new(Vec::new());
        let on_written = |key: &str| written.lock().unwrap().push(key.to_owned());
        let failure = write_pending(port, &mut pending, &on_written).unwrap_err();
        assert!(failure.contains("00:probe"));
        assert_eq!(written.into_inner().unwrap().len(), 3);
        assert_eq!(pending, ["00:probe"]);
    }
}
