//! The directed steps in which one range has no majority, while the others keep working.

use super::background::beside;
use super::testbed::{HASTY, PATIENT, Testbed, connect_to, script};
use super::verdict::Finding;
use crate::kill_test::redis::fate_of;
use redis::{Cmd, Commands, Connection, RedisResult, Value, cmd};
use std::time::Duration;

const INCREMENT: &str = "return redis.call('INCR', KEYS[1])";
/// The number of workers that give up a blocking pop, and of the jobs in their queue.
const WORKERS: usize = 3;
/// The time for which an outage lasts after the workers have disconnected. A node honours a disconnect after 0.1 s.
const CLOSED_FOR: Duration = Duration::from_millis(400);
/// The number of reads that look for a late pop after an outage, and the pause before each.
const LATE_READS: (usize, Duration) = (10, Duration::from_millis(50));
/// The time between two scripts on one key. The second has only so much time left when the first times out.
const SCRIPT_GAP: Duration = Duration::from_millis(250);
/// The number of scripts that wait for the unavailable range. A node has 64 threads for scripts.
const STALLED_SCRIPTS: usize = 70;

/// Sends `command` on a new connection to the node at `index`, and returns the connection without the response.
fn send(testbed: &Testbed, index: usize, command: &Cmd) -> RedisResult<Connection> {
    let mut connection = connect_to(testbed.node(index))?;
    connection.send_packed_command(&command.get_packed_command())?;
    Ok(connection)
}

/// Checks that `BRPOP` takes no element if its connection was closed while the range was still unavailable.
pub(super) fn closed_connection_pops_nothing(testbed: &Testbed) -> Result<(), Finding> {
    let queue = testbed.fragile_key("jobs");
    let node = testbed.node(PATIENT);
    let mut connection = connect_to(node)?;
    let () = connection.rpush(&queue, &["job"; WORKERS])?;
    testbed.during_outage(|| {
        for _ in 0..WORKERS {
            drop(send(testbed, PATIENT, cmd("BRPOP").arg(&queue).arg(0))?);
        }
        std::thread::sleep(CLOSED_FOR); // pace: Keep the outage active well beyond the disconnects.
        // These responses show that the node has had the time to notice the disconnects.
        beside(node, &[cmd("PING")], |progress| progress.wait_for(30))
    })?;
    for _ in 0..LATE_READS.0 {
        std::thread::sleep(LATE_READS.1); // pace: Spread the reads over the time in which a pop would be retried.
        let left: usize = connection.llen(&queue)?;
        if left != WORKERS {
            return Err(Finding::Suspicion(format!(
                "BRPOP took an element for a closed connection: {left} of {WORKERS} are left"
            )));
        }
    }
    Ok(())
}

/// Checks that a short script which needs an unavailable range fails with an error that clients retry, also if it has
/// fetched another key and spent most of its time behind another script.
pub(super) fn error_invites_retry(testbed: &Testbed) -> Result<(), Finding> {
    let available = testbed.stable_key("count");
    let unavailable = testbed.fragile_key("count");
    let increment = script(INCREMENT, &[&available, &unavailable]);
    testbed.during_outage(|| {
        let first = send(testbed, HASTY, &increment)?;
        std::thread::sleep(SCRIPT_GAP); // pace: Give the second script a later deadline than the first.
        let second = send(testbed, HASTY, &increment)?;
        [first, second].into_iter().try_for_each(|mut connection| {
            match connection.recv_response().map(Value::extract_error)? {
                Ok(_) => Err(Finding::Inconclusive("the range was still available".into())),
                Err(error) if fate_of(&error).is_some() => Ok(()),
                Err(error) => Err(Finding::Suspicion(format!(
                    "an outage was reported as a permanent error ({error})"
                ))),
            }
        })
    })
}

/// Checks that scripts on an available range finish while others wait for an unavailable one. Those are more than the
/// node has threads, and one of them also declares the available key.
pub(super) fn healthy_range_runs_scripts(testbed: &Testbed) -> Result<(), Finding> {
    let key = testbed.stable_key("count");
    let node = testbed.node(PATIENT);
    let mut connection = connect_to(node)?;
    let write = cmd("INCR").arg(testbed.stable_key("other")).take();
    testbed.during_outage(|| {
        let both = script(INCREMENT, &[&key, &testbed.fragile_key("count")]);
        let mut stalled = vec![send(testbed, PATIENT, &both)?];
        for number in 1..STALLED_SCRIPTS {
            let increment = script(INCREMENT, &[&testbed.fragile_key(&number.to_string())]);
            stalled.push(send(testbed, PATIENT, &increment)?);
        }
        beside(node, &[write], |progress| {
            (0..3).try_for_each(|_| {
                progress.wait_for(5)?;
                let increment = || script(INCREMENT, &[&key]).exec(&mut connection);
                progress.expect_served("a script waited for a range that it does not use", increment)
            })
        })
    })
}
