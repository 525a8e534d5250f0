//! The writes that still reach the source after the fence is removed.

use bytes::Bytes;
use std::time::Duration;

/// The time for which the source is still watched after the fence is removed.
pub const LATE_WRITES_TIME: Duration = Duration::from_secs(60);

/// The number of late writes after which further ones are only counted.
const LATE_WRITES_SHOWN: u64 = 20;

/// The commands that the source has run after the fence was removed.
#[derive(Clone, Copy, Debug, Default)]
pub struct LateWrites {
    /// The number of deleted keys and fields that may have expired, so that the cluster deletes them too.
    pub deletions: u64,
    /// The number of other writes.
    pub others: u64,
}

impl LateWrites {
    /// Adds `count` writes, and passes the `last` of them to `warn` unless many were shown.
    pub(super) fn add(&mut self, count: u64, last: &str, warn: fn(&str)) {
        if self.others < LATE_WRITES_SHOWN {
            warn(&format!("the source has run `{last}` after the switch"));
        }
        self.others += count;
    }
}

/// The deletions in the source's stream that have the form of an expiry.
#[derive(Default)]
pub(super) struct Deletions {
    /// The number of deleted keys and fields.
    pub(super) count: u64,
    /// The number of those that clients are known to have deleted.
    by_clients: u64,
    /// The key of the last deletion, if that was of fields.
    last_hash: Option<Bytes>,
}

impl Deletions {
    /// Counts the command `words` here and in `late`, and returns `true`, if it has the form of an expiry.
    pub(super) fn add(&mut self, words: &[Bytes], late: &mut LateWrites) -> bool {
        let last_hash = self.last_hash.take();
        let count = match words {
            // Valkey also deletes a hash whose last field has expired, but counts only the field.
            [name, key] if name == "DEL" || name == "UNLINK" => u64::from(last_hash.as_ref() != Some(key)),
            [name, key, fields @ ..] if name == "HDEL" => {
                self.last_hash = Some(key.clone());
                fields.len() as u64
            }
            _ => return false,
        };
        self.count += count;
        late.deletions += count;
        true
    }

    /// Turns the deletions into writes of `late` that exceed the number of `expirations` on the source.
    pub(super) fn settle(&mut self, expirations: u64, late: &mut LateWrites, warn: fn(&str)) {
        if let new @ 1.. = self.count.saturating_sub(expirations + self.by_clients) {
            if self.by_clients == 0 {
                warn("a client has deleted keys or fields on the source after the switch");
            }
            self.by_clients += new;
            late.deletions -= new;
            late.others += new;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_deletions_beyond_the_expirations_are_writes() {
        let mut late = LateWrites::default();
        let mut deletions = Deletions::default();
        for (line, may_be_expiry) in [
            ("HDEL h a b", true),
            ("UNLINK h", true),
            ("DEL k", true),
            ("DEL k l", false),
            ("SREM s a", false),
        ] {
            let words: Vec<Bytes> = line.split(' ').map(Bytes::from).collect();
            assert_eq!(deletions.add(&words, &mut late), may_be_expiry, "{line}");
        }
        for (expirations, writes) in [(3, 0), (2, 1), (2, 1)] {
            deletions.settle(expirations, &mut late, |_| {});
            assert_eq!((late.deletions, late.others), (3 - writes, writes));
        }
    }
}
