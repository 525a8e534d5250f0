//! Finds the databases of a source that have keys, and counts those keys.
//!
//! A proxy or a hosted service may omit some or all databases from INFO, and may scan only one of its servers.
//! The copy and its comparison would then miss the same keys. So INFO and SCAN check each other: a database
//! that INFO does not list is scanned, and a scan must return as many keys as INFO has counted.

use super::connection::{SourceConnection, attribute};
use super::keys::{KeyCount, KeyReader};
use super::reply::Reply;
use crate::import::Settings;
use crate::{Error, ErrorKind, Result};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::time::Instant;

/// The number of names in a page of a scan that only counts them.
const COUNTED_KEYS: usize = 1000;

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

    /// Fails if SCAN omits keys of `database`. The caller has counted `lasting` keys without a deadline, and
    /// its scan has returned fewer.
    ///
    /// That also happens if clients delete keys, so the scan is repeated, and counts only if nothing changes
    /// meanwhile. The nodes of a Redis Cluster are reached without a proxy, and are not checked.
    pub(super) fn check_short_scan(&mut self, database: u16, lasting: u64) -> Result<()> {
        let is_unchanged = |reader: &mut KeyReader| -> Result<bool> {
            let listed = reader.links[0].connection.listed_databases()?;
            Ok(listed.and_then(|listed| listed.get(&database)?.lasting) == Some(lasting))
        };
        if self.links.len() > 1 || !is_unchanged(self)? || !self.links[0].select(database)? {
            return Ok(());
        }
        let changes = self.change_counter()?;
        let found = self.count_by_scan(0)?;
        if found >= lasting || !is_unchanged(self)? || self.change_counter()? != changes {
            return Ok(());
        }
        let message = format!(
            "the source {} has at least {lasting} keys in database {database}, but SCAN returns only {found}",
            self.links[0].connection.name
        );
        Err(Error::new(ErrorKind::Conflict, message)
            .with_hint("name the server itself instead of a proxy, and a user who may read all keys"))
    }
}
