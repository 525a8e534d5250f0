//! The slow log, which holds the most recent client requests that took longer than `log.slow`.
//!
//! Each entry records the time that the request spent in each stage. `flotilla slow` and SLOWLOG read the
//! entries. At most one entry per second is also written to the node's log, without its key.

use flotilla_kv::database::{self, DatabaseId, TenantId};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// The number of entries that the slow log keeps, as in Redis.
pub const KEPT: usize = 128;
/// The maximum number of bytes of a key that are shown.
const KEY_BYTES: usize = 48;
/// The minimum interval between two log lines, because one stall makes thousands of requests slow.
const PAUSE: Duration = Duration::from_secs(1);

/// An entry of the slow log. It is sent as JSON, so fields can be added compatibly.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Slow {
    /// The entry's sequence number, counted from 0 since the node started.
    pub id: u64,
    /// The time at which the request completed, in milliseconds since 1970.
    pub at: u64,
    pub micros: u64,
    pub command: String,
    /// The request's first key, truncated for display.
    pub key: Option<String>,
    /// The request's outcome, with the same values as the metrics label `code`.
    pub outcome: String,
    pub range: u64,
    /// The ID of the node that measured the request.
    pub node: u64,
    /// The node to which the request was last sent, or `None` if it was waiting for a retry when it
    /// completed.
    pub leader: Option<u64>,
    /// The client's address, or `None` if another node forwarded the request.
    pub client: Option<String>,
    pub client_name: Option<String>,
    /// The name of each stage with the microseconds spent in it, in order.
    pub stages: Vec<(String, u64)>,
}

impl Slow {
    /// Formats the time spent in each stage, for example `queue 0.1ms, durable 212.0ms`.
    pub fn stages_text(&self) -> String {
        let stages = self.stages.iter();
        let stages = stages.map(|(name, micros)| format!("{name} {}", milliseconds(*micros)));
        stages.collect::<Vec<_>>().join(", ")
    }
}

/// Formats a number of microseconds as milliseconds, for example `212.0ms`.
pub fn milliseconds(micros: u64) -> String {
    format!("{:.1}ms", micros as f64 / 1000.0)
}

/// Returns a stored key as [`escape_key`] does, but truncated to the first 48 bytes within its database.
pub fn shortened(stored: &[u8]) -> String {
    let prefix_bytes = stored.len() - database::split(stored).1.len();
    match stored.split_at_checked(prefix_bytes + KEY_BYTES) {
        Some((first, [_, ..])) => format!("{}...", escape_key(first)),
        _ => escape_key(stored),
    }
}

/// Returns a stored key as escaped text. The prefix of a database `N` above 0 is shown as `\dbN:`, and that of
/// tenant `T` as `\dbT.N:`. This is unambiguous, because [`escape`] doubles every backslash of a key.
pub fn escape_key(stored: &[u8]) -> String {
    match database::split(stored) {
        (DatabaseId::ZERO, _) => escape(stored),
        (database, key) => format!("\\db{database}:{}", escape(key)),
    }
}

/// Returns the start of the stored key for which [`shortened`] has returned `text`, up to the first escaped byte.
/// Also returns whether that is the whole key.
pub fn known_start(text: &str) -> (Vec<u8>, bool) {
    let numbered = text.strip_prefix("\\db").and_then(|rest| {
        let (number, name) = rest.split_once(':')?;
        Some((number.parse().ok()?, name))
    });
    let (number, name) = numbered.unwrap_or((DatabaseId::ZERO, text));
    let uncut = name.strip_suffix("...").unwrap_or(name);
    let literal = uncut.split_once('\\').map_or(uncut, |(literal, _)| literal);
    let stored = database::key(number, literal.as_bytes()).into_owned();
    (stored, literal == name)
}

/// Returns the tenant of the key of an entry. An entry without a key belongs to the default tenant.
fn tenant_of(slow: &Slow) -> TenantId {
    slow.key
        .as_ref()
        .map(|key| TenantId::of(&known_start(key).0))
        .unwrap_or_default()
}

/// The slow log of one node. In `SlowLog::default()`, no request counts as slow.
#[derive(Debug, Default)]
pub struct SlowLog {
    /// The duration from which a request counts as slow. Zero disables the slow log.
    limit: Duration,
    kept: Mutex<SlowEntries>,
}

#[derive(Debug, Default)]
struct SlowEntries {
    /// The retained entries, newest first.
    requests: VecDeque<Slow>,
    next: u64,
    /// The time at which a slow request was last written to the node's log, and the ID of the slow log entry
    /// after that request.
    told: Option<(Instant, u64)>,
}

impl SlowLog {
    /// Creates a slow log for requests that take at least `limit`. A zero `limit` disables it.
    pub fn new(limit: Duration) -> SlowLog {
        SlowLog {
            limit,
            kept: Mutex::default(),
        }
    }

    /// Returns `true` if a request of duration `took` belongs in the slow log.
    pub fn is_slow(&self, took: Duration) -> bool {
        took >= self.limit && !self.limit.is_zero()
    }

    /// Assigns an ID to a slow request and records it. Also logs it, unless another was logged in the last
    /// second.
    pub fn note(&self, mut slow: Slow) {
        let mut kept = self.kept.lock();
        slow.id = kept.next;
        kept.next += 1;
        if kept.told.is_none_or(|(at, _)| at.elapsed() >= PAUSE) {
            let told = kept.told.replace((Instant::now(), slow.id + 1));
            self.log_request(&slow, slow.id - told.map_or(0, |(_, next)| next));
        }
        kept.requests.truncate(KEPT - 1);
        kept.requests.push_front(slow);
    }

    /// Returns the retained entries, newest first.
    pub fn requests(&self) -> Vec<Slow> {
        self.kept.lock().requests.iter().cloned().collect()
    }

    /// Returns the entries of `tenant`, newest first. Their keys have the text that they would have in the default tenant.
    pub fn requests_of(&self, tenant: TenantId) -> Vec<Slow> {
        let mut requests = self.requests();
        requests.retain(|slow| tenant_of(slow) == tenant);
        let prefix = format!("\\db{tenant}.");
        for key in requests.iter_mut().filter_map(|slow| slow.key.as_mut()) {
            if let Some(rest) = key.strip_prefix(&prefix) {
                *key = rest
                    .strip_prefix("0:")
                    .map_or_else(|| format!("\\db{rest}"), str::to_owned);
            }
        }
        requests
    }

    /// Removes the entries of `tenant`.
    pub fn clear(&self, tenant: TenantId) {
        self.kept.lock().requests.retain(|slow| tenant_of(slow) != tenant);
    }

    /// Removes and returns all entries, newest first.
    pub fn take(&self) -> Vec<Slow> {
        self.kept.lock().requests.drain(..).collect()
    }

    fn log_request(&self, slow: &Slow, not_logged: u64) {
        tracing::warn!(
            node = slow.node,
            took = %milliseconds(slow.micros),
            command = slow.command,
            outcome = slow.outcome,
            range = slow.range,
            leader = slow.leader,
            client = slow.client.as_deref(),
            stages = slow.stages_text(),
            not_logged = (not_logged > 0).then_some(not_logged),
            "slow request"
        );
    }
}

/// Converts bytes to printable text, escaping control characters, backslashes and invalid UTF-8.
pub fn escape(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            match c {
                '\\' => text.push_str("\\\\"),
                '\n' => text.push_str("\\n"),
                '\r' => text.push_str("\\r"),
                '\t' => text.push_str("\\t"),
                c if c.is_control() => escape_bytes(c.encode_utf8(&mut [0; 4]).as_bytes(), &mut text),
                c => text.push(c),
            }
        }
        escape_bytes(chunk.invalid(), &mut text);
    }
    text
}

fn escape_bytes(bytes: &[u8], text: &mut String) {
    for byte in bytes {
        text.push_str(&format!("\\x{byte:02x}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_entries_are_kept_and_ids_continue_after_a_reset() {
        let log = SlowLog::new(Duration::from_millis(5));
        assert!(log.is_slow(Duration::from_millis(5)) && !log.is_slow(Duration::from_millis(4)));
        assert!(!SlowLog::default().is_slow(Duration::MAX));
        (0..200).for_each(|_| log.note(Slow::default()));
        let ids: Vec<u64> = log.take().iter().map(|slow| slow.id).collect();
        assert_eq!(ids, (72..200).rev().collect::<Vec<_>>());
        log.note(Slow::default());
        assert_eq!((log.requests().len(), log.requests()[0].id), (1, 200));
    }

    #[test]
    fn keys_are_short_and_cannot_break_a_line() {
        assert_eq!(shortened(&database::key(3, b"k")), r"\db3:k");
        assert_eq!(shortened(b"a\nb"), "a\\nb");
        let expected = format!("\\db3:{}...", "k".repeat(KEY_BYTES));
        assert_eq!(shortened(&database::key(3, &[b'k'; 4000])), expected);
        assert_eq!(shortened(&[b'k'; KEY_BYTES]), "k".repeat(KEY_BYTES));
        assert_eq!(shortened(&[b'k'; 4000]), "k".repeat(KEY_BYTES) + "...");
    }
}
