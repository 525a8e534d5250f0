//! Finds the databases of a source that have keys, and counts those keys.
//!
//! A proxy or a hosted service may omit some or all databases from INFO, and may scan only one of its servers.
//! The copy and its comparison would then miss the same keys. So INFO and SCAN check each other: a database
//! that INFO does not list is scanned, and a scan must return as many keys as INFO has counted.

use super::connection::{SourceConnection, attribute};
use super::expirations::expirations_in;
use super::keys::{KeyCount, KeyReader};
use super::reply::Reply;
use crate::import::Settings;
use bytes::Bytes;
use flotilla_backup::{Error, ErrorKind, Result};
use std::collections::BTreeMap;
use std::time::Instant;

/// The number of names in a page of a scan that only counts them.
const COUNTED_KEYS: usize = 1000;

/// The number of times that a short scan is repeated if the source resets its counters meanwhile.
const SCAN_ATTEMPTS: usize = 3;

/// The number of a database that no server has.
const ABSENT_DATABASE: &[u8] = b"2147483647";

impl SourceConnection {
    /// Returns the databases for which INFO reports keys, or `None` if it lacks that section.
    pub(super) fn listed_databases(&mut self) -> Result<Option<BTreeMap<u16, KeyCount>>> {
        let count_in = |line: &str| {
            let (name, field) = line.strip_prefix("db")?.split_once(':')?;
            let number = |name| attribute(field, name)?.parse::<u64>().ok();
            let keys = number("keys").filter(|keys| *keys > 0)?;
            let lasting = number("expires").map(|expiring| keys.saturating_sub(expiring));
            Some((name.parse::<u16>().ok()?, KeyCount { keys, lasting }))
        };
        let text = self.text(&[b"INFO", b"keyspace"])?;
        Ok((!text.trim().is_empty()).then(|| text.lines().filter_map(count_in).collect()))
    }
}

impl KeyReader {
    /// Returns the number of keys in each database that has any. Fails if the source hides whether a database
    /// that `settings` selects has keys.
    pub(crate) fn counts(&mut self, settings: &Settings) -> Result<BTreeMap<u16, KeyCount>> {
        let mut totals = BTreeMap::new();
        for at in 0..self.links.len() {
            for (database, count) in self.counts_of_shard(at, settings)? {
                let total = totals.entry(database).or_insert(KeyCount::EMPTY);
                total.keys += count.keys;
                total.lasting = total.lasting.zip(count.lasting).map(|(sum, own)| sum + own);
            }
        }
        Ok(totals)
    }

    fn counts_of_shard(&mut self, at: usize, settings: &Settings) -> Result<BTreeMap<u16, KeyCount>> {
        let listed = self.links[at].connection.listed_databases()?;
        let must_search_all = listed.is_none() && settings.databases.is_none();
        let mut counts = listed.unwrap_or_default();
        // A user who may only replicate gets all keys in the snapshot.
        if self.refusal.is_some() {
            return Ok(counts);
        }
        // A proxy that ignores SELECT would show the same keys in every database.
        let reply = self.links[at].connection.attempt(&[b"SELECT", ABSENT_DATABASE])?;
        let last = match reply {
            Reply::Error(_) => u16::MAX,
            _ => 0,
        };
        for database in 0..=last {
            match self.links[at].try_select(database)? {
                None => self.add_unlisted(at, database, &mut counts)?,
                Some(error) if must_search_all && error.starts_with("NOPERM") => {
                    return Err(self.links[at].connection.refused(b"SELECT", &error));
                }
                Some(_) => break,
            }
        }
        // The user may be allowed to select only this database.
        if let Some((database, _)) = settings.databases
            && self.links[at].select(database)?
        {
            self.add_unlisted(at, database, &mut counts)?;
        }
        Ok(counts)
    }

    /// Scans the selected `database` of a shard, unless `counts` has it, and adds it there if it has keys.
    fn add_unlisted(&mut self, at: usize, database: u16, counts: &mut BTreeMap<u16, KeyCount>) -> Result<()> {
        if !counts.contains_key(&database)
            && let keys @ 1.. = self.count_by_scan(at)?
        {
            counts.insert(database, KeyCount { keys, lasting: None });
        }
        Ok(())
    }

    /// Returns the number of names in a scan of the selected database of a shard, which may repeat some.
    fn count_by_scan(&mut self, at: usize) -> Result<u64> {
        let mut position = Bytes::from_static(b"0");
        let mut count = 0;
        loop {
            let start = Instant::now();
            let (next, names) = self.links[at].page(&position, COUNTED_KEYS)?;
            count += names.len() as u64;
            if next == "0" {
                return Ok(count);
            }
            position = next;
            self.pause(start);
        }
    }

    /// Fails if SCAN omits keys of `database`. The caller's scan has returned fewer keys than it had counted.
    ///
    /// That also happens if keys are deleted or expire, so the scan is repeated, and may miss one key for each
    /// change that the source counts meanwhile. The nodes of a Redis Cluster are reached without a proxy, and are
    /// not checked.
    pub(super) fn check_short_scan(&mut self, database: u16) -> Result<()> {
        if self.links.len() > 1 || !self.links[0].select(database)? {
            return Ok(());
        }
        for _ in 0..SCAN_ATTEMPTS {
            // The counters are read first and last, so that they cover every change between the two counts.
            let earlier = self.activity()?;
            let before = self.visible_keys(database, earlier)?;
            let found = self.count_by_scan(0)?;
            let after = self.visible_keys(database, earlier)?;
            let later = self.activity()?;
            let Some(changes) = later.changes_since(earlier) else {
                continue;
            };
            let least = before.min(after).saturating_sub(changes);
            // Without counters, only equal counts suggest that no key was deleted.
            if found >= least || (earlier.writes.is_none() && before != after) {
                return Ok(());
            }
            let message = format!(
                "the source {} has at least {least} keys in database {database}, but SCAN returns only {found}",
                self.links[0].connection.name
            );
            return Err(Error::new(ErrorKind::Conflict, message).with_hint(
                "name the server itself instead of a proxy, and a user who may read all keys; if the server is \
                 paused while its keys expire, run CLIENT UNPAUSE",
            ));
        }
        Ok(())
    }

    /// Returns the counters of the only shard.
    fn activity(&mut self) -> Result<Activity> {
        let writes = self.change_counter()?.map(|shards| shards[0]);
        let connection = &mut self.links[0].connection;
        let is_primary = connection.info("replication")?.text("role") == "master";
        Ok(Activity {
            writes,
            expirations: expirations_in(&connection.info("stats")?).filter(|_| is_primary),
        })
    }

    /// Returns the number of keys that a scan of `database` must find, according to INFO.
    fn visible_keys(&mut self, database: u16, activity: Activity) -> Result<u64> {
        let listed = self.links[0].connection.listed_databases()?.unwrap_or_default();
        let count = listed.get(&database).copied().unwrap_or(KeyCount::EMPTY);
        if activity.expirations.is_some() {
            Ok(count.visible())
        } else {
            Ok(count.lasting.unwrap_or(0))
        }
    }
}

/// The counters of one server that increase whenever it deletes a key.
#[derive(Clone, Copy)]
struct Activity {
    /// The number of changes since the last save, and the time of that save.
    writes: Option<[u64; 2]>,
    /// The number of expirations and evictions. A replica has none, because it hides expired keys without
    /// counting them.
    expirations: Option<u64>,
}

impl Activity {
    /// Returns the number of changes since `earlier`, or `None` if a counter was reset.
    fn changes_since(self, earlier: Activity) -> Option<u64> {
        let [writes, saved] = self.writes.unwrap_or_default();
        let [earlier_writes, earlier_saved] = earlier.writes.unwrap_or_default();
        let writes = writes
            .checked_sub(earlier_writes)
            .filter(|_| saved == earlier_saved)?;
        Some(
            writes
                + self
                    .expirations
                    .unwrap_or(0)
                    .checked_sub(earlier.expirations.unwrap_or(0))?,
        )
    }
}
