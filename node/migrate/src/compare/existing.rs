//! Compares the entries of an import with the keys that the cluster already has, before anything is written.
//!
//! An import that is repeated after clients have begun to write must not undo their writes, but one that was
//! interrupted must be repeatable. So a key may exist only with a value that the input has for it. If a key occurs
//! several times, any of its values will do, because an interrupted import may have stopped between them.
//!
//! A key that already has its final value is not written again, so a client's write during the import survives too.

use super::digest::KeyDigest;
use super::stored;
use crate::import::{Import, Settings, UnsupportedKey, key_hash};
use crate::rows::{RowClient, is_permitted};
use bytes::Bytes;
use flotilla_backup::cut::Cluster;
use flotilla_backup::lines::Entry;
use flotilla_backup::{Error, ErrorKind, Progress, Result, pieces};

use flotilla_client::{Client, SpanError};
use flotilla_kv::types::elements::ElementReader;
use futures_util::future::LocalBoxFuture;
use futures_util::{StreamExt, TryStreamExt, stream};
use std::collections::{HashMap, HashSet};
use tokio::sync::mpsc;

/// The number of keys in one batch, and the size of their values in the input.
const BATCH_KEYS: usize = 8192;
const BATCH_BYTES: u64 = 16 << 20;

/// The number of reads in flight if the keys are read one by one.
const READS_IN_FLIGHT: usize = 64;

/// The time within which a batch is usually compared, in milliseconds. The fields of hashes that expire sooner are
/// ignored on both sides.
const HORIZON_MS: u64 = 5000;

/// The amount by which an earlier import may have moved a deadline that it got as a time to live, in milliseconds.
const DEADLINE_SLACK_MS: u64 = 2000;

/// The number of differing keys that are remembered by name, and the number that an error shows.
const REMEMBERED_KEYS_MAX: usize = 1000;
const NAMED_KEYS_MAX: usize = 3;

/// The relation between a key of the cluster and the entries for it so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Likeness {
    /// The key has the value and the deadline of the latest entry.
    Equal,
    /// An interrupted import may have written the key, which must be written again.
    Unfinished,
    /// The key matches no entry.
    Different,
}

/// One complete key of the input.
struct InputKey {
    database: u16,
    name: Bytes,
    digest: KeyDigest,
}

/// Consecutive keys of the input.
#[derive(Default)]
struct Batch {
    keys: Vec<InputKey>,
    bytes: u64,
    /// The horizon of all digests in the batch.
    horizon_ms: u64,
}

/// Checks that `import` changes no key that the cluster has. Returns it without the keys that need no write.
///
/// # Errors
///
/// Fails with `Conflict` if a key exists with another value or deadline. Also fails if an input or a key cannot be
/// read.
pub fn check<'a>(
    import: Import,
    cluster: &'a Cluster,
    progress: &'a Progress,
) -> LocalBoxFuture<'a, Result<Import>> {
    Box::pin(async move {
        if !may_overlap(&import, cluster).await {
            return Ok(import);
        }
        progress.set_total(import.summary.bytes);
        let mut comparer = Comparer {
            cluster,
            rows: is_permitted(cluster).await?.then(|| RowClient::new(cluster)),
            settings: import.settings,
            existing: HashMap::new(),
            examples: Vec::new(),
        };
        let (sender, mut batches) = mpsc::channel(1);
        let reader = tokio::task::spawn_blocking(move || read_batches(&import, &sender).map(|()| import));
        while let Some(batch) = batches.recv().await {
            progress.add(batch.bytes, batch.keys.len() as u64);
            comparer.compare(batch).await?;
        }
        let mut import = reader.await.expect("the reader runs to its end")?;
        import.present = comparer.finish()?;
        Ok(import)
    })
}

/// Returns `false` if the cluster has no key between the lowest and the highest one that `import` writes to any
/// database. This saves an import into an empty target from reading its input a third time.
async fn may_overlap(import: &Import, cluster: &Cluster) -> bool {
    // A scan sees only the client's own tenant.
    if !import.settings.tenant.is_default() {
        return true;
    }
    for (database, (lowest, highest)) in &import.extents {
        let client = cluster.client().with_database(*database);
        let end = [&highest[..], &[0]].concat();
        let mut next = Some(lowest.clone());
        while let Some(start) = next {
            match client.scan(&start, Some(&end[..]), 1, false).await {
                Ok(page) if page.rows.is_empty() => next = page.next,
                // A fence or a missing right may prevent the scan, but not the comparison.
                _ => return true,
            }
        }
    }
    false
}

/// Reads the keys that `import` would write, and sends their digests in batches. This blocks the thread.
fn read_batches(import: &Import, sender: &mpsc::Sender<Batch>) -> Result<()> {
    let stopped = |_| Error::new(ErrorKind::Io, "the import has stopped");
    let mut batch = Batch::default();
    let mut open: Option<(Option<ElementReader>, KeyDigest)> = None;
    import.read(&mut |entry, complete_head| {
        if batch.keys.is_empty() && open.is_none() {
            batch.horizon_ms = import.settings.clock.now_ms() + HORIZON_MS;
        }
        batch.bytes += entry.bytes();
        let (mut reader, mut digest) = open
            .take()
            .unwrap_or_else(|| begin_digest(&entry, complete_head, batch.horizon_ms));
        if let Some(piece) = entry.collection {
            let elements = piece
                .members
                .into_iter()
                .filter_map(|member| reader.as_mut()?.take(member.part, member.value?));
            elements.for_each(|element| digest.add(&element));
            if piece.next.is_some() {
                open = Some((reader, digest));
                return Ok(());
            }
        }
        for element in reader.into_iter().flat_map(ElementReader::finish) {
            digest.add(&element);
        }
        batch.keys.push(InputKey {
            database: entry.database,
            name: entry.key,
            digest,
        });
        if batch.keys.len() == BATCH_KEYS || batch.bytes >= BATCH_BYTES {
            sender
                .blocking_send(std::mem::take(&mut batch))
                .map_err(stopped)?;
        }
        Ok(())
    })?;
    sender.blocking_send(batch).map_err(stopped)
}

/// Returns the digest of a string, or an empty digest with the reader for the elements of a collection.
fn begin_digest(
    entry: &Entry,
    complete_head: Option<&Bytes>,
    horizon_ms: u64,
) -> (Option<ElementReader>, KeyDigest) {
    if entry.collection.is_none() {
        let digest = KeyDigest::of_string(entry.value.clone(), entry.deadline, horizon_ms);
        return (None, digest);
    }
    let reader = ElementReader::new(complete_head.unwrap_or(&entry.value));
    let kind = reader.as_ref().map(|reader| reader.describe().0);
    (reader, KeyDigest::new(kind, entry.deadline, horizon_ms))
}

/// The state of the comparison.
struct Comparer<'a> {
    cluster: &'a Cluster,
    /// The client for stored rows, or `None` if the caller is not an admin.
    rows: Option<RowClient>,
    settings: Settings,
    /// The keys of the input that the cluster has, by their hashes.
    existing: HashMap<u128, Likeness>,
    /// The first keys that differed from an entry.
    examples: Vec<UnsupportedKey>,
}

impl Comparer<'_> {
    async fn compare(&mut self, mut batch: Batch) -> Result<()> {
        // The sort is stable, so the entries of one key keep their order.
        batch
            .keys
            .sort_by(|one, other| (one.database, &one.name).cmp(&(other.database, &other.name)));
        for keys in batch.keys.chunk_by(|one, next| one.database == next.database) {
            let database = keys[0].database;
            let mut names: Vec<Bytes> = keys.iter().map(|key| key.name.clone()).collect();
            names.dedup();
            let found = match &self.rows {
                Some(rows) => self.read_rows(rows, database, &names, batch.horizon_ms).await?,
                None => self.read_strings(database, &names).await?,
            };
            for (entries, stored) in keys.chunk_by(|one, next| one.name == next.name).zip(found) {
                if let Some(stored) = stored {
                    entries.iter().for_each(|entry| self.note(entry, &stored));
                }
            }
        }
        Ok(())
    }

    /// Returns the digest of each of `names`, or `None` if the key is absent, has expired or is fenced.
    ///
    /// No client has written a fenced key since its fence was raised. The import either clears that fence, because
    /// an earlier attempt has left it, or fails at it.
    async fn read_rows(
        &self,
        rows: &RowClient,
        database: u16,
        names: &[Bytes],
        horizon_ms: u64,
    ) -> Result<Vec<Option<KeyDigest>>> {
        let mut digests = stored::digests(rows, &self.settings, database, names, horizon_ms).await?;
        if digests.iter().all(Option::is_none) {
            return Ok(digests);
        }
        let stored_key = |name: &[u8]| self.settings.stored_key(database, name);
        let last = stored_key(&names[names.len() - 1]);
        let span = pieces::span_of(&stored_key(&names[0]), &last);
        let fences = self.cluster.fences(&span).await?;
        let now_ms = self.settings.clock.now_ms();
        for (name, digest) in names.iter().zip(&mut digests) {
            let is_fenced = fences.iter().any(|fence| fence.span.contains(&stored_key(name)));
            *digest = digest.filter(|digest| !is_fenced && is_live(*digest, now_ms));
        }
        Ok(digests)
    }

    /// Returns the digest of each of `names` without its deadline, or `None` if the key is absent. A collection
    /// gets a digest that equals no other.
    async fn read_strings(&self, database: u16, names: &[Bytes]) -> Result<Vec<Option<KeyDigest>>> {
        let reads = stream::iter(names).map(|name| {
            let read = move |client: Client| read_string(client.with_database(database), name);
            self.cluster.retry(None, read)
        });
        let digests = reads.buffered(READS_IN_FLIGHT).try_collect().await;
        digests.map_err(|error| {
            Error::from(error).context("cannot compare the keys, which only --overwrite skips")
        })
    }

    /// Records how `stored`, which is the cluster's key, relates to its next `entry`.
    fn note(&mut self, entry: &InputKey, stored: &KeyDigest) {
        let hash = key_hash(entry.database, &entry.name);
        let earlier = self.existing.get(&hash).copied();
        let likeness = match (likeness(&entry.digest, stored, self.rows.is_some()), earlier) {
            (Likeness::Different, Some(Likeness::Equal | Likeness::Unfinished)) => Likeness::Unfinished,
            (likeness, _) => likeness,
        };
        self.existing.insert(hash, likeness);
        if likeness == Likeness::Different && earlier.is_none() && self.examples.len() < REMEMBERED_KEYS_MAX {
            self.examples.push(UnsupportedKey {
                database: entry.database,
                name: Bytes::copy_from_slice(&entry.name),
            });
        }
    }

    /// Returns the hashes of the keys that need no write. Fails if a key differs.
    fn finish(self) -> Result<HashSet<u128>> {
        let with = |wanted: Likeness| {
            let keys = self.existing.iter();
            keys.filter_map(move |(hash, likeness)| (*likeness == wanted).then_some(*hash))
        };
        let count = with(Likeness::Different).count();
        if count == 0 {
            return Ok(with(Likeness::Equal).collect());
        }
        let mut message = format!("the target has another value or deadline for {count} of the keys");
        let differs =
            |key: &&UnsupportedKey| self.existing[&key_hash(key.database, &key.name)] == Likeness::Different;
        for (at, key) in self
            .examples
            .iter()
            .filter(differs)
            .take(NAMED_KEYS_MAX)
            .enumerate()
        {
            let separator = if at == 0 { ", such as" } else { "," };
            message += &format!("{separator} {key}");
        }
        Err(Error::new(ErrorKind::Conflict, message).with_hint(
            "nothing was changed; clients may have written these keys since an earlier import, so add --overwrite \
             only if the input has the values that you want",
        ))
    }
}

async fn read_string(client: Client, name: &[u8]) -> Result<Option<KeyDigest>, SpanError> {
    match client.get(name).await {
        Err(error) if error.is_wrong_type() => Ok(Some(KeyDigest::new(None, None, 0))),
        found => Ok(found?.map(|found| KeyDigest::of_string(found.value, None, 0))),
    }
}

/// Returns `true` if clients see the key of `digest`. The horizon counts only for its fields.
fn is_live(mut digest: KeyDigest, now_ms: u64) -> bool {
    digest.deadline.take().is_none_or(|deadline| deadline > now_ms) && digest.exists()
}

/// Compares one entry with the `stored` key. Without `knows_deadline`, a key with the same value is written again.
fn likeness(entry: &KeyDigest, stored: &KeyDigest, knows_deadline: bool) -> Likeness {
    if !stored.has_value_of(entry) || !stored.has_groups_of(entry) {
        return Likeness::Different;
    }
    // A later deadline is stored as the latest one that a node accepts.
    let wanted = entry
        .deadline
        .map(|deadline| deadline.min(i64::MAX.cast_unsigned()));
    match (wanted, stored.deadline) {
        _ if !knows_deadline => Likeness::Unfinished,
        _ if wanted == stored.deadline => Likeness::Equal,
        (Some(wanted), Some(found)) if wanted.abs_diff(found) <= DEADLINE_SLACK_MS => Likeness::Unfinished,
        _ => Likeness::Different,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_whose_deadline_is_unknown_is_written_again() {
        let digest = KeyDigest::of_string(Bytes::from("a"), None, 0);
        assert_eq!(likeness(&digest, &digest, true), Likeness::Equal);
        assert_eq!(likeness(&digest, &digest, false), Likeness::Unfinished);
    }
}
