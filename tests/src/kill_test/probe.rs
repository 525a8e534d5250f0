//! Measures the recovery after a fault: first until every process responds, and then until every range
//! accepts a write through every node. The two are measured separately, because startup time also depends on
//! the machine and the disk.

use super::record::Record;
use super::redis::connect;
use crate::cluster::{Node, get};
use std::time::{Duration, Instant};

/// The timeout of one attempt.
const ATTEMPT: Duration = Duration::from_millis(1000);
/// The timeout for all processes to be up after a fault, and separately for all ranges to accept writes. If
/// it expires, the kill test fails.
pub(super) const GIVEN_UP: Duration = Duration::from_secs(60);
/// The pause between attempts.
const PAUSE: Duration = Duration::from_millis(20);

/// The recovery times of a cluster, not counting the time in which the test process itself was stalled.
#[derive(Clone, Debug)]
pub(super) struct Comeback {
    /// The time from the end of the fault until every process was up, or `None` if one never was.
    pub(super) up: Option<Duration>,
    /// The time from `up` until every range accepted a write through every node, or `None` if that never
    /// happened.
    pub(super) served: Option<Duration>,
    /// The delay and the last error of each node that did not serve at once.
    pub(super) obstacles: Vec<String>,
}

/// Waits until the service is back.
pub(super) fn comeback(record: &Record, nodes: &[Node], ranges: usize) -> Comeback {
    let mut back = Comeback {
        up: None,
        served: None,
        obstacles: Vec::new(),
    };
    let clock = Clock::start(record);
    for node in nodes {
        let alive = || match get(node.http_port, "/livez") {
            Ok((200, _)) => Ok(()),
            other => Err(format!("/livez: {other:?}")),
        };
        if !back.wait(&clock, node, alive) {
            return back;
        }
    }
    back.up = Some(clock.spent());
    let clock = Clock::start(record);
    for node in nodes {
        let mut pending = probe_keys(ranges);
        if !back.wait(&clock, node, || write_pending(node.resp_port, &mut pending)) {
            return back;
        }
    }
    back.served = Some(clock.spent());
    back
}

impl Comeback {
    /// Repeats `attempt` until it succeeds. Returns `false` on a timeout.
    fn wait(
        &mut self,
        clock: &Clock<'_>,
        node: &Node,
        mut attempt: impl FnMut() -> Result<(), String>,
    ) -> bool {
        let mut last = None;
        let worked = loop {
            match attempt() {
                Ok(()) => break true,
                Err(why) => last = Some(why),
            }
            if clock.spent() > GIVEN_UP || node.has_ended() {
                break false;
            }
            std::thread::sleep(PAUSE); // pace: Retry the attempt until `GIVEN_UP` expires.
        };
        let told = last.map(|why| format!("node {} until {:.2?}: {why}", node.id, clock.spent()));
        self.obstacles.extend(told);
        worked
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
    write_pending(port, &mut probe_keys(ranges))
}

/// Returns one key of each founding range.
fn probe_keys(ranges: usize) -> Vec<String> {
    (0..ranges)
        .map(|range| format!("{:02x}:probe", range * 256 / ranges))
        .collect()
}

/// Writes the `pending` keys through `port`, and removes those that succeed. Fails if any remain.
///
/// Each write has its own connection. A pipeline would add up the delays of its writes whenever a split or a
/// merge makes the node order them, and one slow range would hide the responses of the others.
fn write_pending(port: u16, pending: &mut Vec<String>) -> Result<(), String> {
    let write = |key: &String| {
        redis::cmd("SET")
            .arg(key)
            .arg(1)
            .exec(&mut connect(port, ATTEMPT)?)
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
    failed
        .first()
        .map_or(Ok(()), |(_, error)| Err(format!("writing {pending:?}: {error}")))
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
        assert!(
            write_pending(port, &mut pending)
                .unwrap_err()
                .contains("00:probe")
        );
        assert_eq!(pending, ["00:probe"]);
    }
}
