//! The slow log: the last requests of clients that took longer than `log.slow`, each with where its time went. `flotilla slow` and
//! SLOWLOG read it; the node's log gets one of them a second at most.

use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// The target of this module's log lines. Users name it in `log.level`, so it must not change.
const LOG_TARGET: &str = "flotilla::slow";

/// So many are kept, as in Redis.
const KEPT: usize = 128;
/// So much of a key is shown.
const KEY_BYTES: usize = 48;
/// Between two lines of the log: whatever holds up one request holds up thousands.
const PAUSE: Duration = Duration::from_secs(1);

/// A slow request. Sent as JSON, so fields may be added.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Slow {
    /// Counted from 0 since the node's start.
    pub id: u64,
    /// When it ended, in milliseconds since 1970.
    pub at: u64,
    pub micros: u64,
    pub command: String,
    /// Its first one, shortened.
    pub key: Option<String>,
    /// As the label `code` of the metrics.
    pub outcome: String,
    pub range: u64,
    /// Where it was measured.
    pub node: u64,
    /// Where it was at the end; None: it waited to be sent again.
    pub leader: Option<u64>,
    /// Its address; None: another node sent it on.
    pub client: Option<String>,
    pub client_name: Option<String>,
    /// Microseconds by stage, in their order.
    pub stages: Vec<(String, u64)>,
}

impl Slow {
    /// `queue 0.1ms, durable 212.0ms`
    pub fn stages_text(&self) -> String {
        let stages = self.stages.iter();
        let stages = stages.map(|(name, micros)| format!("{name} {}", milliseconds(*micros)));
        stages.collect::<Vec<_>>().join(", ")
    }
}

/// `212.0ms`
pub fn milliseconds(micros: u64) -> String {
    format!("{:.1}ms", micros as f64 / 1000.0)
}

/// The beginning of a key, as text.
pub fn shortened(key: &[u8]) -> String {
    match key.split_at_checked(KEY_BYTES) {
        Some((first, [_, ..])) => format!("{}...", escape(first)),
        _ => escape(key),
    }
}

/// One node's slow log. The default one keeps nothing.
#[derive(Debug, Default)]
pub struct SlowLog {
    /// Zero: nothing is slow.
    limit: Duration,
    logs_keys: bool,
    kept: Mutex<Kept>,
}

#[derive(Debug, Default)]
struct Kept {
    /// The newest first.
    requests: VecDeque<Slow>,
    next: u64,
    /// When the log was last told of one, and the id after that one's.
    told: Option<(Instant, u64)>,
}

impl SlowLog {
    /// Returns the option `log.keys`.
    pub fn logs_keys(&self) -> bool {
        self.logs_keys
    }

    pub fn new(limit: Duration, logs_keys: bool) -> SlowLog {
        SlowLog {
            limit,
            logs_keys,
            kept: Mutex::default(),
        }
    }

    pub fn is_slow(&self, took: Duration) -> bool {
        took >= self.limit && !self.limit.is_zero()
    }

    pub fn note(&self, mut slow: Slow) {
        let mut kept = self.kept();
        slow.id = kept.next;
        kept.next += 1;
        if kept.told.is_none_or(|(at, _)| at.elapsed() >= PAUSE) {
            let told = kept.told.replace((Instant::now(), slow.id + 1));
            self.tell(&slow, slow.id - told.map_or(0, |(_, next)| next));
        }
        kept.requests.truncate(KEPT - 1);
        kept.requests.push_front(slow);
    }

    /// The newest first.
    pub fn requests(&self) -> Vec<Slow> {
        self.kept().requests.iter().cloned().collect()
    }

    /// The same, and they are forgotten.
    pub fn take(&self) -> Vec<Slow> {
        self.kept().requests.drain(..).collect()
    }

    fn tell(&self, slow: &Slow, not_logged: u64) {
        tracing::warn!(
            target: LOG_TARGET, node = slow.node,
            took = %milliseconds(slow.micros),
            command = slow.command,
            key = slow.key.as_deref().filter(|_| self.logs_keys),
            outcome = slow.outcome,
            range = slow.range,
            leader = slow.leader,
            client = slow.client.as_deref(),
            stages = slow.stages_text(),
            not_logged = (not_logged > 0).then_some(not_logged),
            "a slow request"
        );
    }

    fn kept(&self) -> MutexGuard<'_, Kept> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Printable text stays; control characters, backslashes and whatever is not UTF-8 are written as escapes.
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
    fn the_newest_are_kept_and_ids_go_on_after_a_reset() {
        let log = SlowLog::new(Duration::from_millis(5), true);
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
        assert_eq!(shortened(b"a\nb"), "a\\nb");
        assert_eq!(shortened(&[b'k'; KEY_BYTES]), "k".repeat(KEY_BYTES));
        assert_eq!(shortened(&[b'k'; 4000]), "k".repeat(KEY_BYTES) + "...");
    }
}
