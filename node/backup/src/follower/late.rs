//! The writes that still reach the source after the fence is removed.

use std::time::Duration;

/// The time for which the source is still watched after the fence is removed.
pub const LATE_WRITES_TIME: Duration = Duration::from_secs(60);

/// The number of late writes after which further ones are only counted.
const LATE_WRITES_SHOWN: u64 = 20;

/// The commands that the source has run after the fence was removed.
#[derive(Clone, Copy, Debug, Default)]
pub struct LateWrites {
    /// The number of deletions. The source sends one for each key that expires, so they are usually harmless.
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
