//! Measures for how long a client's cache holds a value after the write that replaced it was acknowledged.
//!
//! Each client caches its own counters, and increments them through a second connection. It leaves a stale counter
//! alone, because the invalidation of a second write would hide a lost one. Like real clients, it drops its
//! cache when its connection fails.

use super::record::Record;
use super::redis::connect;
use flotilla_history::rng::Rng;
use redis::{Connection, FromRedisValue, PushInfo, PushKind, RedisError, RedisResult};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

/// The options of CLIENT TRACKING ON, for each client.
pub(super) const MODES: [&[&str]; 2] = [&[], &["BCAST"]];
/// The number of counters of one client. Their names spread them over the ranges.
const KEYS: u64 = 16;
/// The longest time for which a value may be stale. A node that cannot read the journal of another one
/// invalidates all keys every ten seconds, and each failed poll takes up to three more.
const STALE_MAX: Duration = Duration::from_secs(20);
/// The limit on the median of those times. It is far above the usual milliseconds because the machine is
/// saturated, but below the time between two faults, which invalidate most keys anyway.
const MEDIAN_MAX: Duration = Duration::from_millis(500);
/// The pause between two rounds of one client.
const PAUSE: Duration = Duration::from_millis(40);
/// The timeout of one request.
const WAIT_TIMEOUT: Duration = Duration::from_secs(2);

/// The times for which cached values stayed stale until their invalidation arrived, in ascending order.
#[derive(Debug)]
pub(super) struct Staleness(Vec<Duration>);

impl Staleness {
    pub(super) fn new(mut times: Vec<Duration>) -> Staleness {
        times.sort_unstable();
        Staleness(times)
    }

    fn median(&self) -> Duration {
        self.0.get(self.0.len() / 2).copied().unwrap_or_default()
    }

    pub(super) fn failure(&self) -> Option<String> {
        (self.median() > MEDIAN_MAX).then(|| format!("invalidations are late: {self}"))
    }

    /// Describes the lack of invalidations in a run of this many `seconds`, if there were too few.
    pub(super) fn shortfall(&self, seconds: u64) -> Option<String> {
        let count = self.0.len() as u64;
        (count < seconds).then(|| format!("{count} cached values were invalidated: too few"))
    }
}

impl fmt::Display for Staleness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count = self.0.len();
        let median = self.median();
        let longest = self.0.last().copied().unwrap_or_default();
        write!(
            f,
            "{count} cached values were invalidated, {median:.2?} (median) to {longest:.2?} after their writes"
        )
    }
}

/// A cached value.
struct Entry {
    value: i64,
    /// The time at which a greater value was acknowledged, on the `clock`.
    stale_since: Option<Duration>,
}

/// A connection with tracking, and the values that it has read.
struct Cache {
    connection: Connection,
    pushes: Receiver<PushInfo>,
    entries: BTreeMap<String, Entry>,
}

impl Cache {
    fn connect(port: u16, mode: &[&str]) -> RedisResult<Cache> {
        let client = redis::Client::open(format!("redis://127.0.0.1:{port}/?protocol=resp3"))?;
        let mut connection = client.get_connection_with_timeout(WAIT_TIMEOUT)?;
        connection.set_read_timeout(Some(WAIT_TIMEOUT))?;
        let (sender, pushes) = channel();
        connection.set_push_sender(sender);
        redis::cmd("CLIENT")
            .arg(&["TRACKING", "ON"])
            .arg(mode)
            .exec(&mut connection)?;
        Ok(Cache {
            connection,
            pushes,
            entries: BTreeMap::new(),
        })
    }

    /// Applies the invalidations that have arrived, and reads `key` unless it is cached. Adds the times for which
    /// the invalidated values were stale to `times`.
    fn refresh(&mut self, record: &Record, key: &str, times: &mut Vec<Duration>) -> RedisResult<()> {
        let asked = clock(record);
        let value = if self.entries.contains_key(key) {
            redis::cmd("PING").exec(&mut self.connection)?;
            None
        } else {
            let found: Option<i64> = redis::cmd("GET").arg(key).query(&mut self.connection)?;
            Some(found.unwrap_or(0))
        };
        // These messages have preceded the reply, so they do not apply to its value.
        for mut push in self.pushes.try_iter() {
            if push.kind != PushKind::Invalidate {
                continue;
            }
            let keys = Option::<Vec<String>>::from_redis_value(push.data.remove(0)).expect("keys are text");
            let keys = keys.unwrap_or_else(|| self.entries.keys().cloned().collect());
            let removed = keys.iter().filter_map(|key| self.entries.remove(key));
            times.extend(removed.filter_map(|entry| Some(asked.saturating_sub(entry.stale_since?))));
        }
        if let Some(value) = value {
            let stale_since = None;
            self.entries.insert(key.to_owned(), Entry { value, stale_since });
        }
        self.entries.retain(|key, entry| {
            let is_overdue = entry.stale_since.is_some_and(|since| asked > since + STALE_MAX);
            if is_overdue {
                record.odd(format!(
                    "the cached value of {key} is still stale after {STALE_MAX:?}"
                ));
            }
            !is_overdue
        });
        Ok(())
    }

    /// Increments `key` through `writer` if the cache has a value for it that is not known to be stale.
    fn overwrite(&mut self, record: &Record, key: &str, writer: &mut Connection) -> RedisResult<()> {
        if let Some(entry) = self
            .entries
            .get_mut(key)
            .filter(|entry| entry.stale_since.is_none())
        {
            let sum: i64 = redis::cmd("INCR").arg(key).query(writer)?;
            entry.stale_since = (sum > entry.value).then(|| clock(record));
        }
        Ok(())
    }
}

/// Returns the time since the start of the run, without the stalls of the test process.
fn clock(record: &Record) -> Duration {
    Duration::from_nanos(record.now()).saturating_sub(record.held_up())
}

/// Returns `true` unless `error` is a reply of the node, after which the connection is still in step.
fn is_broken(error: RedisError) -> bool {
    error.code().is_none()
}

/// Runs the client with this index in `MODES` until the run stops. Returns the times for which values were stale.
pub(super) fn run(record: &Record, ports: &[u16], seed: u64, number: usize) -> Vec<Duration> {
    let mut rng = Rng::new(seed).fork(&format!("caches {number}"));
    let mut times = Vec::new();
    let mut cache: Option<Cache> = None;
    let mut writer = None;
    while !record.is_stopped() {
        std::thread::sleep(PAUSE); // pace: This pause limits the client's request rate.
        let port = ports[rng.index(ports.len())];
        let Some(open) = cache.as_mut() else {
            cache = Cache::connect(port, MODES[number]).ok();
            continue;
        };
        let key = format!("{:02x}:cached-{number}", rng.below(KEYS) * (256 / KEYS));
        if open.refresh(record, &key, &mut times).is_err_and(is_broken) {
            cache = None;
            continue;
        }
        let Some(link) = writer.as_mut() else {
            writer = connect(port, WAIT_TIMEOUT).ok();
            continue;
        };
        if open.overwrite(record, &key, link).is_err() {
            writer = None;
        }
    }
    times
}
