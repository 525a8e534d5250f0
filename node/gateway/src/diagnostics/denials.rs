//! A node's recent failed logins and denied commands, which ACL LOG shows.

use crate::limits::{DENIALS_MAX, DENIALS_MERGE_TIME};
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::time::Instant;

/// The facts that similar denials have in common. The names of the fields are those of ACL LOG.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Cause {
    /// One of `auth`, `command`, `key`, `channel` and `database`.
    pub(crate) reason: &'static str,
    /// Either `multi` inside a transaction, or `toplevel`.
    pub(crate) context: &'static str,
    /// The command, key or database that was denied.
    pub(crate) object: Vec<u8>,
    pub(crate) username: String,
}

/// One entry of ACL LOG.
#[derive(Clone)]
pub(crate) struct Entry {
    pub(crate) cause: Cause,
    /// The number of denials that the entry stands for.
    pub(crate) count: i64,
    /// The time of the latest denial.
    pub(crate) at: Instant,
    /// The latest client, as CLIENT LIST describes it.
    pub(crate) client: String,
}

/// The denials of one node.
#[derive(Default)]
pub(crate) struct Denials {
    /// The entries of ACL LOG, newest first.
    entries: Mutex<VecDeque<Entry>>,
    /// The number of denials for each reason. As in Redis, no command resets it.
    counts: Mutex<BTreeMap<&'static str, u64>>,
}

impl Denials {
    /// Records a denial. It is merged with a recent entry that has the same cause.
    pub(crate) fn note(&self, cause: Cause, client: String) {
        *self.counts.lock().entry(cause.reason).or_default() += 1;
        let mut entries = self.entries.lock();
        let is_similar = |entry: &Entry| entry.cause == cause && entry.at.elapsed() < DENIALS_MERGE_TIME;
        let similar = entries
            .iter()
            .position(is_similar)
            .and_then(|at| entries.remove(at));
        entries.truncate(DENIALS_MAX - 1);
        entries.push_front(Entry {
            cause,
            count: similar.map_or(1, |entry| entry.count + 1),
            at: Instant::now(),
            client,
        });
    }

    /// Returns the newest `count` entries.
    pub(crate) fn newest(&self, count: usize) -> Vec<Entry> {
        self.entries.lock().iter().take(count).cloned().collect()
    }

    /// Returns the number of denials with this `reason` since the start.
    pub(crate) fn count(&self, reason: &str) -> u64 {
        self.counts.lock().get(reason).copied().unwrap_or(0)
    }

    /// Removes all entries.
    pub(crate) fn clear(&self) {
        self.entries.lock().clear();
    }
}
