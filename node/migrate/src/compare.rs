//! Compares the keys of a cluster with those of a running Redis, also behind the fence of an import.
//!
//! A comparison first counts the keys of each database on both sides. It then makes *passes* over a database:
//! one scans the source and compares values and deadlines (`digest.rs`), and one lists the cluster and looks
//! for keys that the source lacks. The quick form makes only the start of the first pass, unless the counts
//! differ or the source does not report them.
//!
//! The two sides are not read at one moment, and their clocks differ. So a key or a field that expires before
//! a *horizon* in the near future counts as absent on both sides, and callers compare a differing key again
//! before they report it.

mod digest;
pub mod existing;
mod stored;

use crate::import::{LIBRARIES_LEFT_OUT, Settings};
use crate::rows::RowClient;
use crate::source::{DumpedValue, HEARTBEAT_KEY, KeyCount, KeyReader, ScanCursor, Source};
use bytes::Bytes;
use digest::KeyDigest;
use flotilla_backup::cut::{Cluster, Scope};
use flotilla_backup::{Error, ErrorKind, Progress, Result};
use flotilla_client::internal::protocol::spans::KeySpan;
use flotilla_kv::database;
use flotilla_rdb::{Key, functions};
use futures_util::future::LocalBoxFuture;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::time::{Duration, Instant};
use stored::StoredCount;
use tokio::task::block_in_place;

/// The number of keys of each database whose values the quick form compares.
const SAMPLE_KEYS: u64 = 1000;

/// The number of keys whose existence is checked in one batch.
const PROBED_KEYS_MAX: usize = 512;

/// The number of differing keys at which a comparison ends.
const DIFFERENCES_MAX: usize = 100;

/// The number of differing keys that an error names.
const NAMED_KEYS_MAX: usize = 20;

/// The distance of the horizon, and the error of a deadline that is computed from a time to live.
const CLOCK_SLACK_MS: u64 = 2000;

/// The time for which the quick form looks for the keys that differ, once the counts prove that some do.
const SEARCH_TIME: Duration = Duration::from_secs(10);

/// The number of times that a differing key is compared again, and the pause before each.
pub(crate) const RECHECKS: usize = 3;
const RECHECK_PAUSE: Duration = Duration::from_millis(300);

/// The keys whose values and deadlines are compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Depth {
    /// A sample of each database.
    Sample,
    /// All keys.
    All,
}

/// The way in which a key differs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mismatch {
    /// Only the source has the key.
    Missing,
    /// Only the source has the key, and the cluster does not accept it.
    Unsupported,
    /// Only the cluster has the key.
    Surplus,
    /// The types or the values differ.
    Value,
    /// Only the deadlines differ.
    Deadline,
    /// Only the consumer groups of a stream differ.
    Groups,
}

/// A key that differs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    /// The number of the key's database in the source.
    pub database: u16,
    /// The name of the key.
    pub name: Bytes,
    /// The way in which it differs.
    pub mismatch: Mismatch,
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let problem = match self.mismatch {
            Mismatch::Missing => "is missing in the cluster",
            Mismatch::Unsupported => "cannot be imported",
            Mismatch::Surplus => "is only in the cluster",
            Mismatch::Value => "has another value",
            Mismatch::Deadline => "has another deadline",
            Mismatch::Groups => "has other consumer groups or pending entries",
        };
        if functions::is_key(self.database, &self.name) {
            return write!(f, "the set of libraries of functions {problem}");
        }
        let name = self.name.escape_ascii().to_string();
        write!(f, "`{name:.200}` in database {} {problem}", self.database)
    }
}

/// The numbers of keys in one database.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DatabaseCount {
    /// The number in the source, which includes expired keys that it has not deleted yet.
    pub source: u64,
    /// The number in the cluster.
    pub cluster: u64,
}

/// The result of a comparison.
#[derive(Clone, Debug, Default)]
pub struct Verdict {
    /// The numbers of keys, by the databases of the source.
    pub counts: BTreeMap<u16, DatabaseCount>,
    /// The number of the source's keys whose values and deadlines were compared.
    pub compared_keys: u64,
    /// The first keys that differ.
    pub differences: Vec<Difference>,
    /// The parts of the comparison that could not be made, and the keys that it has left out.
    pub warnings: Vec<String>,
    /// The databases of the source that have keys, and that are not imported.
    pub(crate) left_behind: Vec<u16>,
    /// The databases whose counts differ, and in which not all keys were compared.
    unexplained: BTreeSet<u16>,
}

impl Verdict {
    /// Returns the error that names the differences, or `None` if the two sides are equal.
    pub fn error(&self) -> Option<Error> {
        if self.differences.is_empty() && self.unexplained.is_empty() {
            return None;
        }
        let mut message = "the cluster differs from the source:".to_owned();
        for (database, DatabaseCount { source, cluster }) in &self.counts {
            if cluster != source || self.unexplained.contains(database) {
                message += &format!(
                    "\n  database {database} has {source} keys in the source, and {cluster} in the cluster"
                );
            }
        }
        for difference in self.differences.iter().take(NAMED_KEYS_MAX) {
            message += &format!("\n  {difference}");
        }
        if self.differences.len() > NAMED_KEYS_MAX {
            message += &format!(
                "\n  and at least {} more",
                self.differences.len() - NAMED_KEYS_MAX
            );
        }
        Some(Error::new(ErrorKind::Conflict, message))
    }

    /// Returns `true` if so many keys differ that the comparison should end.
    pub(crate) fn is_full(&self) -> bool {
        self.differences.len() >= DIFFERENCES_MAX
    }
}

/// Compares `cluster` with `source`, at a pace that suits a source in service.
///
/// # Errors
///
/// Fails if either side cannot be read, or if the source is a replica that may lag. Differences are a part of
/// the result.
pub fn compare<'a>(
    cluster: &'a Cluster,
    source: &'a Source,
    settings: Settings,
    depth: Depth,
    progress: &'a Progress,
) -> LocalBoxFuture<'a, Result<Verdict>> {
    Box::pin(async move {
        block_in_place(|| source.await_primary())?;
        let reader = block_in_place(|| KeyReader::open(source))?.able()?;
        let mut comparison = Comparison::start(cluster, reader, settings, depth, progress).await?;
        if !comparison.reader.has_exact_deadlines {
            let warning = "the source lacks or refuses PEXPIRETIME, so a key that expires later in the cluster \
                           counts as equal, even if the source has deleted it";
            comparison.verdict.warnings.push(warning.to_owned());
        }
        while !comparison.verdict.is_full()
            && let Some(mut differences) = comparison.next().await?
        {
            for _ in 0..RECHECKS {
                if !differences.is_empty() {
                    // pace: A follower may be about to apply the write, and gives this process no signal.
                    tokio::time::sleep(RECHECK_PAUSE).await;
                    differences = comparison.recheck(&differences).await?;
                }
            }
            comparison.verdict.differences.extend(differences);
        }
        Ok(comparison.verdict)
    })
}

/// The rest of one pass over a database.
enum Pass {
    /// Compares at least `keys_left` further keys of the source, if it has so many.
    Source { cursor: ScanCursor, keys_left: u64 },
    /// Looks for the cluster's keys of `span` in the source.
    Cluster { database: u16, span: KeySpan },
    /// Compares the keys with these `names`.
    Named { database: u16, names: Vec<Bytes> },
}

/// A running comparison. Its methods block the thread for one batch of the source at a time. It must not be
/// used after an error.
pub(crate) struct Comparison {
    reader: KeyReader,
    rows: RowClient,
    settings: Settings,
    progress: Progress,
    passes: VecDeque<Pass>,
    /// The time at which the passes are given up, if the counts alone decide the verdict.
    search_end: Option<Instant>,
    /// Whether a key may expire later in the cluster, if the source lacks PEXPIRETIME. Such a source sends
    /// its replicas a time to live, which begins only when the write arrives.
    pub(crate) allows_later_deadlines: bool,
    /// The result so far. The caller adds the differences that it has confirmed.
    pub(crate) verdict: Verdict,
}

impl Comparison {
    /// Counts the keys of both sides, and plans the passes.
    pub(crate) async fn start(
        cluster: &Cluster,
        mut reader: KeyReader,
        settings: Settings,
        depth: Depth,
        progress: &Progress,
    ) -> Result<Comparison> {
        if depth == Depth::All {
            reader = reader.able()?;
        }
        let in_source = block_in_place(|| reader.check_current().and_then(|()| reader.counts(&settings)))?;
        let mut comparison = Comparison {
            reader,
            rows: RowClient::new(cluster),
            settings,
            progress: progress.clone(),
            passes: VecDeque::new(),
            search_end: None,
            allows_later_deadlines: true,
            verdict: Verdict::default(),
        };
        let mut in_cluster = stored::count(&comparison.rows, &settings, comparison.horizon_ms()).await?;
        in_cluster.remove(&functions::DATABASE);
        comparison.plan_libraries()?;
        if let Some(refusal) = &comparison.reader.refusal {
            let warning = format!("no value was compared, because {refusal}");
            comparison.verdict.warnings.push(warning);
        }
        for database in BTreeSet::from_iter(in_source.keys().chain(in_cluster.keys()).copied()) {
            let source = in_source.get(&database).copied().unwrap_or(KeyCount::EMPTY);
            let stored = in_cluster.get(&database).copied().unwrap_or_default();
            comparison.plan(database, source, stored, depth);
        }
        Ok(comparison)
    }

    /// Adds the pass that compares the libraries of functions, or a warning if the move leaves them out.
    fn plan_libraries(&mut self) -> Result<()> {
        if self.settings.target_database().is_none() {
            self.include(&[(functions::DATABASE, functions::key().name)].into());
        } else if block_in_place(|| self.reader.shard_with_libraries())?.is_some() {
            self.verdict.warnings.push(LIBRARIES_LEFT_OUT.to_owned());
        }
        Ok(())
    }

    /// Adds the counts and the passes of one `database` of the source.
    fn plan(&mut self, database: u16, source: KeyCount, stored: StoredCount, depth: Depth) {
        let Some(target) = self.settings.target_of(database) else {
            let warning = format!(
                "database {database} of the source is not a part of this move (keys: {})",
                source.keys
            );
            self.verdict.left_behind.push(database);
            return self.verdict.warnings.push(warning);
        };
        let count = DatabaseCount {
            source: source.keys,
            cluster: stored.lasting + stored.expiring,
        };
        self.verdict.counts.insert(database, count);
        // Each side deletes expired keys at its own time, so only the keys without a deadline are proof.
        let lasting = source.lasting;
        let is_proven =
            lasting.is_some_and(|lasting| stored.lasting != lasting) && !self.settings.skips_unsupported;
        let expiring = source.keys - stored.lasting.min(source.keys);
        let is_doubtful =
            lasting != Some(stored.lasting) || !(stored.expiring_later..=stored.expiring).contains(&expiring);
        if is_proven && depth == Depth::Sample {
            self.verdict.unexplained.insert(database);
            self.search_end = Some(Instant::now() + SEARCH_TIME);
        }
        if self.reader.refusal.is_some() {
            return;
        }
        let is_complete = depth == Depth::All || is_doubtful;
        self.passes.push_back(Pass::Source {
            cursor: self.reader.cursor(database, source),
            keys_left: if is_complete { u64::MAX } else { SAMPLE_KEYS },
        });
        if is_complete {
            let spans = Scope::of_prefix(self.settings.tenant.database(target), b"")
                .spans()
                .into_iter();
            self.passes
                .extend(spans.map(|span| Pass::Cluster { database, span }));
        }
    }

    /// Adds `keys` to the sample, each with an imported database of the source.
    pub(crate) fn include(&mut self, keys: &BTreeSet<(u16, Bytes)>) {
        if self.reader.refusal.is_some() {
            return;
        }
        let keys = Vec::from_iter(keys);
        let databases = keys.chunk_by(|one, next| one.0 == next.0);
        for batch in databases.flat_map(|keys| keys.chunks(PROBED_KEYS_MAX)) {
            self.passes.push_back(Pass::Named {
                database: batch[0].0,
                names: batch.iter().map(|(_, name)| name.clone()).collect(),
            });
        }
    }

    fn horizon_ms(&self) -> u64 {
        self.reader.latest_time_ms() + CLOCK_SLACK_MS
    }

    /// Compares the next batch of keys, and returns those that differ, or `None` at the end.
    pub(crate) async fn next(&mut self) -> Result<Option<Vec<Difference>>> {
        if self.search_end.is_some_and(|end| end <= Instant::now()) {
            return Ok(None);
        }
        let (database, names) = match self.passes.pop_front() {
            None => {
                block_in_place(|| self.reader.check_current())?;
                if self.reader.refusal.is_none() {
                    // All keys of these databases were compared, which outweighs counts from two moments.
                    self.verdict.unexplained.clear();
                }
                return Ok(None);
            }
            Some(Pass::Source {
                mut cursor,
                keys_left,
            }) => {
                let database = cursor.database;
                let Some(names) = block_in_place(|| self.reader.scan(&mut cursor))? else {
                    return Ok(Some(Vec::new()));
                };
                self.verdict.compared_keys += names.len() as u64;
                if let keys_left @ 1.. = keys_left.saturating_sub(names.len() as u64) {
                    self.passes.push_front(Pass::Source { cursor, keys_left });
                }
                (database, names)
            }
            Some(Pass::Cluster { database, span }) => (database, self.next_surplus(database, &span).await?),
            Some(Pass::Named { database, names }) => (database, names),
        };
        self.differences(database, names).await.map(Some)
    }

    /// Lists the first of the cluster's keys in `span`, and returns the names that the source lacks.
    async fn next_surplus(&mut self, database: u16, span: &KeySpan) -> Result<Vec<Bytes>> {
        let page = stored::list(&self.rows, span).await?;
        if let Some(span) = page.rest {
            self.passes.push_front(Pass::Cluster { database, span });
        }
        let names = page
            .keys
            .iter()
            .map(|(key, _)| key.slice_ref(database::split(key).1));
        let mut absent = Vec::new();
        for names in names.collect::<Vec<_>>().chunks(PROBED_KEYS_MAX) {
            absent.extend(block_in_place(|| self.reader.absent(database, names))?);
        }
        Ok(absent)
    }

    /// Compares the keys of `differences` again, and returns those that still differ.
    pub(crate) async fn recheck(&mut self, differences: &[Difference]) -> Result<Vec<Difference>> {
        let mut found = Vec::new();
        for group in differences.chunk_by(|one, next| one.database == next.database) {
            let names = group.iter().map(|difference| difference.name.clone()).collect();
            found.extend(self.differences(group[0].database, names).await?);
        }
        Ok(found)
    }

    /// Compares the keys with these `names` in a `database` of the source.
    async fn differences(&mut self, database: u16, mut names: Vec<Bytes>) -> Result<Vec<Difference>> {
        let target = self
            .settings
            .target_of(database)
            .expect("only imported databases have passes");
        names.retain(|name| name != HEARTBEAT_KEY);
        names.sort();
        names.dedup();
        let mut differences = Vec::new();
        let mut rest = &names[..];
        while !rest.is_empty() {
            let (batch, later) = rest.split_at(rest.len().min(2 * self.reader.batch_keys));
            rest = later;
            let values = block_in_place(|| self.reader.dump(database, batch))?;
            let horizon_ms = self.horizon_ms();
            let stored = stored::digests(&self.rows, &self.settings, target, batch, horizon_ms).await?;
            for ((name, value), stored) in batch.iter().zip(values).zip(stored) {
                self.progress
                    .add(value.as_ref().map_or(0, |value| value.payload.len() as u64), 1);
                let key = Key {
                    database: target,
                    name: name.clone(),
                    ..Key::default()
                };
                if let Some(mismatch) = self.mismatch(&key, value.as_ref(), stored, horizon_ms) {
                    let name = key.name;
                    differences.push(Difference {
                        database,
                        name,
                        mismatch,
                    });
                }
            }
        }
        Ok(differences)
    }

    /// Compares the source's `value` of `key` with the `stored` one.
    fn mismatch(
        &self,
        key: &Key,
        value: Option<&DumpedValue>,
        stored: Option<KeyDigest>,
        horizon_ms: u64,
    ) -> Option<Mismatch> {
        let dumped = value.map(|value| KeyDigest::of_dump(value, horizon_ms));
        let [dumped, stored] = [dumped, stored].map(|digest| digest.filter(KeyDigest::exists));
        match (dumped, stored) {
            (None, None) => None,
            // A key that may expire later in the cluster may already have expired in the source.
            (None, Some(stored)) if self.is_deadline_right(Some(horizon_ms), stored.deadline) => None,
            (None, Some(_)) => Some(Mismatch::Surplus),
            // Two estimates of one deadline may lie on different sides of the horizon.
            (Some(dumped), None) if self.is_deadline_right(dumped.deadline, Some(horizon_ms)) => None,
            (Some(_), None) if self.settings.entry_of(key, &value?.payload).is_ok() => {
                Some(Mismatch::Missing)
            }
            (Some(_), None) => (!self.settings.skips_unsupported).then_some(Mismatch::Unsupported),
            (Some(dumped), Some(stored)) if !dumped.has_value_of(&stored) => Some(Mismatch::Value),
            (Some(dumped), Some(stored)) if !self.is_deadline_right(dumped.deadline, stored.deadline) => {
                Some(Mismatch::Deadline)
            }
            (Some(dumped), Some(stored)) => (!dumped.has_groups_of(&stored)).then_some(Mismatch::Groups),
        }
    }

    fn is_deadline_right(&self, source: Option<u64>, stored: Option<u64>) -> bool {
        match source.zip(stored) {
            Some((source, stored)) if !self.reader.has_exact_deadlines => {
                source.abs_diff(stored) <= CLOCK_SLACK_MS || (self.allows_later_deadlines && stored > source)
            }
            _ => source == stored,
        }
    }
}
