//! Checks keys with a time to live against the clock. Within a margin, a value must exist until it expires,
//! must not be seen afterwards, and must never come back. Only the client that wrote a key reads it.

use super::record::Record;
use super::redis::connect;
use flotilla_history::rng::Rng;
use redis::{Connection, RedisResult};
use std::time::Duration;

/// The time by which a key may expire late or early. A range's clock falls behind by a second when its leader
/// changes, and drifts by 1 % while wall clocks are wrong (docs/concepts/guarantees.md).
pub(super) const MARGIN: Duration = Duration::from_secs(2);
/// The shortest and longest time to live, in milliseconds.
const TIMES: (u64, u64) = (500, 12_000);
/// The time for which a key is still read after it has expired.
const AFTERLIFE: Duration = Duration::from_secs(8);
/// The number of keys that one client tracks at a time.
const KEYS: usize = 24;
/// The pause between two requests of one client.
const PAUSE: Duration = Duration::from_millis(25);
/// The timeout of one request.
const WAIT_TIMEOUT: Duration = Duration::from_secs(2);

/// The statistics of all observed keys.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Lives {
    /// The number of reads that found a value, and the number that found it expired.
    pub(super) seen: (u64, u64),
    /// The longest time after its expiry at which a value was still seen. `early` is the longest time before
    /// its expiry at which a value was already gone.
    pub(super) late: Duration,
    pub(super) early: Duration,
}

/// One key with a time to live. Its times are nanoseconds since the start of the kill test.
#[derive(Clone, Debug)]
struct Life {
    name: String,
    /// The earliest and the latest time at which the key may expire.
    ends: (u64, u64),
    /// Whether a read has found the key expired.
    is_over: bool,
}

/// Writes keys and reads them back until the run stops.
pub(super) fn run(record: &Record, ports: &[u16], seed: u64, number: usize) -> Lives {
    let mut rng = Rng::new(seed).fork(&format!("lives {number}"));
    let (mut lives, mut keys): (Lives, Vec<Life>) = Default::default();
    let mut connection = None;
    let mut node = number;
    let mut written = 0;
    while !record.is_stopped() {
        std::thread::sleep(PAUSE); // pace: This pause limits the client's request rate.
        let Some(open) = connection.as_mut() else {
            node += 1;
            connection = connect(ports[node % ports.len()], WAIT_TIMEOUT).ok();
            continue;
        };
        keys.retain(|life| life.ends.1 + nanos(AFTERLIFE) > record.now());
        let asked = if keys.len() < KEYS {
            written += 1;
            let name = format!("{:02x}:life-{number}-{written}", rng.below(256));
            begin(record, open, name, rng.between(TIMES.0, TIMES.1)).map(|life| keys.push(life))
        } else {
            let at = rng.index(keys.len());
            check_key(record, open, &mut keys[at], &mut lives)
        };
        if asked.is_err_and(|error| error.is_io_error() || error.is_connection_dropped()) {
            connection = None;
        }
    }
    lives
}

/// Writes a key that expires after `millis` milliseconds. After an error the key may or may not exist, so it
/// is not read.
fn begin(record: &Record, connection: &mut Connection, name: String, millis: u64) -> RedisResult<Life> {
    let mut set = redis::cmd("SET");
    set.arg(&name).arg(&name).arg("PX").arg(millis);
    let called = record.now();
    let () = set.query(connection)?;
    let lasts = nanos(Duration::from_millis(millis));
    Ok(Life {
        name,
        ends: (called + lasts, record.now() + lasts),
        is_over: false,
    })
}

/// Reads a key, and checks the answer.
fn check_key(
    record: &Record,
    connection: &mut Connection,
    life: &mut Life,
    lives: &mut Lives,
) -> RedisResult<()> {
    let called = record.now();
    let found: Option<String> = redis::cmd("GET").arg(&life.name).query(connection)?;
    lives
        .judge(life, found.is_some(), (called, record.now()))
        .into_iter()
        .for_each(|why| record.odd(why));
    Ok(())
}

impl Lives {
    /// Checks a read between `called` and `answered`. Returns a description if its result is wrong.
    fn judge(&mut self, life: &mut Life, is_there: bool, (called, answered): (u64, u64)) -> Option<String> {
        let name = &life.name;
        if !is_there {
            life.is_over = true;
            self.seen.1 += 1;
            let early = Duration::from_nanos(life.ends.0.saturating_sub(answered));
            self.early = self.early.max(early);
            return (early > MARGIN).then(|| format!("{name} was gone {early:.2?} before its time"));
        }
        self.seen.0 += 1;
        let late = Duration::from_nanos(called.saturating_sub(life.ends.1));
        self.late = self.late.max(late);
        if life.is_over {
            return Some(format!("{name} had expired, and was there again"));
        }
        (late > MARGIN).then(|| format!("{name} was there {late:.2?} after its time"))
    }

    /// Combines the statistics of two clients.
    pub(super) fn and(self, other: Lives) -> Lives {
        Lives {
            seen: (self.seen.0 + other.seen.0, self.seen.1 + other.seen.1),
            late: self.late.max(other.late),
            early: self.early.max(other.early),
        }
    }
}

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).expect("a run shorter than centuries")
}

#[test]
fn keys_that_expire_late_or_early_or_reappear_are_reported() {
    const SECOND: u64 = 1_000_000_000;
    let judge = |answers: &[(u64, bool)]| {
        let mut life = Life {
            name: "key".into(),
            ends: (10 * SECOND, 11 * SECOND),
            is_over: false,
        };
        let mut lives = Lives::default();
        let judged = answers
            .iter()
            .filter_map(|(at, is_there)| lives.judge(&mut life, *is_there, (at * SECOND, at * SECOND + 1)));
        judged.collect::<Vec<_>>().join("; ")
    };
    assert_eq!(
        judge(&[(1, true), (9, true), (13, true), (14, false), (20, false)]),
        ""
    );
    assert_eq!(judge(&[(8, false)]), "");
    assert_eq!(judge(&[(7, false)]), "key was gone 3.00s before its time");
    assert_eq!(judge(&[(14, true)]), "key was there 3.00s after its time");
    assert_eq!(
        judge(&[(9, false), (10, true)]),
        "key had expired, and was there again"
    );
}
