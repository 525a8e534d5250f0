//! Counts the keys and the fields that a source has deleted by itself.
//!
//! A source replicates an expiry or an eviction as DEL, UNLINK or HDEL, exactly as it does a client's
//! deletion. Only its statistics distinguish the two.

use super::connection::InfoFields;
use super::topology::Source;

/// The fields of INFO that count such deletions, apart from `expired_keys`. Valkey uses the last one.
const FURTHER_COUNTERS: [&str; 3] = ["evicted_keys", "expired_subkeys", "expired_fields"];

/// The number of keys and fields that have expired or were evicted, in all databases.
pub(crate) struct Expirations {
    /// The ID of each shard's process, with its count.
    shards: Vec<(String, u64)>,
}

impl Expirations {
    /// Returns the increase since `earlier`, or `None` if a shard has restarted, failed over or reset its
    /// statistics.
    pub(crate) fn since(&self, earlier: &Expirations) -> Option<u64> {
        let pairs = self.shards.iter().zip(&earlier.shards);
        pairs
            .map(|(now, then)| now.1.checked_sub(then.1).filter(|_| now.0 == then.0))
            .sum()
    }
}

/// Returns the count in the section `stats` of one server's INFO, or `None` if it lacks one.
pub(super) fn expirations_in(stats: &InfoFields) -> Option<u64> {
    let further: u64 = FURTHER_COUNTERS
        .iter()
        .filter_map(|name| stats.number(name))
        .sum();
    Some(stats.number("expired_keys")? + further)
}

impl Source {
    /// Returns the present counts, or `None` if a shard does not report them.
    pub(crate) fn expirations(&self) -> Option<Expirations> {
        let mut shards = Vec::new();
        for shard in self.shards().ok()? {
            let mut connection = shard.connect().ok()?;
            let process = connection.info("server").ok()?.text("run_id").to_owned();
            shards.push((process, expirations_in(&connection.info("stats").ok()?)?));
        }
        Some(Expirations { shards })
    }
}
