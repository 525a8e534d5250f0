//! The directed steps in which another client writes the keys of a script or of a long read.

use super::background::beside;
use super::testbed::{FRAGILE_LEADER, ORDINARY, PATIENT, Testbed, connect_to, script};
use super::verdict::Finding;
use crate::proxy::Faults;
use redis::{Commands, Value, cmd};
use std::time::{Duration, Instant};

/// The number of keys of a long read. One request reads at most 2,048.
const LONG_READ_KEYS: usize = 2_100;
/// The number of long reads in one attempt.
const LONG_READS: usize = 60;
/// The delay that lets a key be renamed between two requests of a long read.
const LONG_READ_DELAY: Duration = Duration::from_millis(5);
/// The number of times that a script walks the changing list in one attempt.
const WALKS: usize = 40;
/// The time to live of the keys whose deadlines are compared, in milliseconds.
const LIFETIME_MS: u64 = 600_000;
/// The delay with which a script's second key arrives. A longer one would make the node use a relay.
const SECOND_KEY_DELAY: Duration = Duration::from_millis(200);
/// The time after the start of that script at which its second key is written.
const WRITTEN_AFTER: Duration = Duration::from_millis(80);
/// The time by which a script's deadline may be early, in milliseconds. Two ranges' clocks count as equal up to it.
const SKEW_MS: i64 = 50;

/// Checks that a script finishes, although it computes for longer than the pause between two transactions across
/// ranges that write its key.
pub(super) fn script_gets_its_turn(testbed: &Testbed) -> Result<(), Finding> {
    let near = testbed.stable_key("count");
    let far = testbed.fragile_key("count");
    let rival = cmd("MSET").arg(&near).arg(0).arg(&far).arg(0).take();
    let slow = script(
        "for _ = 1, 2e7 do end return redis.call('INCR', KEYS[1])",
        &[&near],
    );
    let mut connection = connect_to(testbed.node(ORDINARY))?;
    beside(testbed.node(ORDINARY), &[rival], |progress| {
        (0..2).try_for_each(|_| {
            progress.wait_for(2)?;
            progress.expect_served("a script starved", || slow.exec(&mut connection))
        })
    })
}

/// Checks that an `MGET` of several requests finds a key under exactly one of the two names that it has in turn.
pub(super) fn long_read_finds_renamed_key(testbed: &Testbed) -> Result<(), Finding> {
    let name = |number| testbed.fragile_key(&format!("{{names}}{number:04}"));
    let names: Vec<String> = (0..LONG_READ_KEYS).map(name).collect();
    let first = &names[0];
    let last = &names[LONG_READ_KEYS - 1];
    let renames = [[first, last], [last, first]].map(|pair| cmd("RENAME").arg(&pair).take());
    let mut connection = connect_to(testbed.node(PATIENT))?;
    let () = connection.set(first, "value")?;
    (testbed.links).set(PATIENT, FRAGILE_LEADER, &Faults::delay(LONG_READ_DELAY));
    beside(testbed.node(FRAGILE_LEADER), &renames, |_| {
        let mut answered = 0;
        for _ in 0..LONG_READS {
            let values: Vec<Option<String>> = match cmd("MGET").arg(&names).query(&mut connection) {
                // On a busy machine, the read may time out while it waits for its locks.
                Err(error) if error.code() == Some("TRYAGAIN") => continue,
                values => values?,
            };
            let found = values.iter().flatten().count();
            if found != 1 {
                return Err(Finding::Violation(format!(
                    "an MGET of {LONG_READ_KEYS} keys found a renamed key under {found} names"
                )));
            }
            answered += 1;
        }
        (answered > 0)
            .then_some(())
            .ok_or_else(|| Finding::Inconclusive("no MGET was answered".into()))
    })
}

/// Checks that a script reaches the end of a linked list of two keys, which `MSET` keeps reversing. The script does not
/// declare the second key, and an old link together with a new one forms a cycle.
pub(super) fn script_ends_on_changing_list(testbed: &Testbed) -> Result<(), Finding> {
    const WALK: &str = "local at, length = KEYS[1], 0
        repeat
            at, length = redis.call('GET', at), length + 1
            for _ = 1, 5e5 do end
        until at == ''
        return length";
    let [one, other] = ["{list}1", "{list}2"].map(|name| testbed.stable_key(name));
    let link = |from: &str, to: &str| cmd("MSET").arg(from).arg(to).arg(to).arg("").take();
    let walk = cmd("EVAL_RO").arg(WALK).arg(1).arg(&one).take();
    let mut connection = connect_to(testbed.node(ORDINARY))?;
    let reversals = [link(&one, &other), link(&other, &one)];
    beside(testbed.node(ORDINARY), &reversals, |progress| {
        (0..WALKS).try_for_each(|_| {
            match progress.expect_served("a script did not reach the end of a list", || {
                walk.query(&mut connection)
            })? {
                1 | 2_u64 => Ok(()),
                length => Err(Finding::Violation(format!(
                    "a script found {length} keys in a list of two"
                ))),
            }
        })
    })
}

/// Checks that a time to live does not start while the script that sets it still waits for another key.
///
/// That key is written meanwhile, with the same time to live. The script follows the write that it sees, so its own key
/// must not expire before that one.
pub(super) fn lifetime_starts_after_reads(testbed: &Testbed) -> Result<(), Finding> {
    const LOCK: &str =
        "redis.call('SET', KEYS[1], '', 'PX', ARGV[1]) return redis.call('PEXPIRETIME', KEYS[2])";
    let lock = testbed.stable_key("lock");
    let second = testbed.fragile_key("second");
    let mut connection = connect_to(testbed.node(PATIENT))?;
    let mut writer = connect_to(testbed.node(FRAGILE_LEADER))?;
    (testbed.links).set(PATIENT, FRAGILE_LEADER, &Faults::delay(SECOND_KEY_DELAY));
    let begin = Instant::now();
    connection.send_packed_command(
        &script(LOCK, &[&lock, &second])
            .arg(LIFETIME_MS)
            .get_packed_command(),
    )?;
    std::thread::sleep(WRITTEN_AFTER); // pace: Write while the script's read of this key is in the slow link.
    let () = writer.pset_ex(&second, "", LIFETIME_MS)?;
    // A write that ends later can make the script run again, at a new time.
    let is_in_time = begin.elapsed() < SECOND_KEY_DELAY;
    let seen = match connection.recv_response()?.extract_error()? {
        Value::Int(seen) if seen > 0 => seen,
        other => return Err(Finding::Inconclusive(format!("the script returned {other:?}"))),
    };
    testbed.links.heal();
    let early = seen - cmd("PEXPIRETIME").arg(&lock).query::<i64>(&mut connection)?;
    if early > SKEW_MS {
        return Err(Finding::Violation(format!(
            "a script set a time to live that began {early} ms before a write that it had read"
        )));
    }
    is_in_time
        .then_some(())
        .ok_or_else(|| Finding::Inconclusive("the write came too late".into()))
}
