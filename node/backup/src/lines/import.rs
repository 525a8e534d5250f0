//! Writes the entries of a file to a cluster.
//!
//! The file is read twice. The first pass checks every entry, so that a bad file changes nothing. The second pass
//! collects *windows* of consecutive entries. Each window is sorted and divided into batches that lie in one range,
//! which are written concurrently. If a key may occur twice, a window starts only after the one before it is
//! written, so that the last entry wins. Each piece of a large collection is a window of its own, and such windows
//! are written in order too, behind a fence (`fence.rs`).

use super::fence::{self, Fencing, ImportFence};
use super::{Ending, Entry, Place, ReadError, read};
use crate::cut::Cluster;
use crate::pieces::{self, LOAD_MEMBERS_MAX};
use crate::target::{Limits, Routes, now_ms};
use crate::{Error, ErrorKind, Progress};
use bytes::Bytes;
use flotilla_client::limits::TTL_MS_MAX;
use flotilla_client::protocol::collections::PieceTotals;
use flotilla_client::protocol::spans::{Record, stored_key};
use flotilla_client::{Client, SpanError, Transaction};
use futures_util::future::LocalBoxFuture;
use futures_util::{StreamExt, TryStreamExt, stream};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs::File;
use std::io::Seek;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;

/// The memory that the entries of one window may take, in bytes.
const WINDOW_BYTES: usize = 16 << 20;
/// The approximate memory that an entry takes in addition to its key and value, in bytes.
const ENTRY_OVERHEAD_BYTES: usize = 200;
/// The number of keys that a range applies as one entry of its log, without taking locks.
const BATCH_KEYS_MAX: usize = 1024;
/// The size of keys and values beyond which a batch takes no further entry.
const BATCH_BYTES: usize = 512 << 10;
/// The number of batches of one window that are in flight.
const BATCHES_IN_FLIGHT: usize = 16;

/// A database and a key.
type Name = (u16, Bytes);

/// Entries that may be written in any order.
#[derive(Default)]
struct Window {
    entries: BTreeMap<Name, Entry>,
    /// The approximate memory that they take.
    bytes: usize,
    /// The totals of the earlier pieces, if the only entry continues a collection.
    earlier: PieceTotals,
}

/// A file with entries.
pub struct Input {
    /// The file, which is read twice from its start.
    pub file: File,
    /// The name of the file in messages.
    pub name: String,
    /// The database of the entries that name none.
    pub database: u16,
}

/// The contents of a valid file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// The number of entries to write. A key counts as often as it occurs.
    pub entries: u64,
    /// The size of the keys and values of these entries.
    pub bytes: u64,
    /// The number of entries that are left out because their deadline has passed.
    pub expired: u64,
    /// Whether the file is a document of `kv scan` that its `--limit` has cut short.
    pub is_limited: bool,
    /// Whether there is a collection to write.
    pub has_collections: bool,
    /// Whether a collection has several pieces, so that an interruption can leave it fenced.
    pub has_pieces: bool,
}

/// A file that has been checked, and that is ready to be written.
pub struct Import {
    input: Input,
    summary: Summary,
    /// The time of the check. It decides in both passes whether an entry has expired.
    checked_ms: u64,
    /// Whether the keys ascend strictly, so that none occurs twice or has several pieces.
    is_sorted: bool,
    /// The last expired entry of each key that may have occurred before it. It cancels the earlier entries.
    cancelled: HashMap<Name, Place>,
    /// The stored keys of the collections that have several pieces.
    large: BTreeSet<Bytes>,
}

impl Import {
    /// Reads and checks the whole input. This blocks the thread.
    ///
    /// # Errors
    ///
    /// Fails if the input cannot be read, if it is malformed, or if an entry exceeds `limits`.
    pub fn check(input: Input, limits: Limits, progress: &Progress) -> Result<Import, Error> {
        let (mut summary, mut cancelled, mut large) = (Summary::default(), HashMap::new(), BTreeSet::new());
        let (checked_ms, mut is_sorted, mut highest) = (now_ms(), true, None);
        let ending = input.read(|place, entry| {
            let name = (entry.database, entry.key.clone());
            let is_highest = highest.as_ref().is_none_or(|highest| name > *highest);
            is_sorted &= is_highest;
            if is_highest {
                highest = Some(name);
            } else if has_expired(&entry, checked_ms) && entry.keys() > 0 {
                cancelled.insert(name, place);
            }
            if entry.keys() == 0 {
                large.insert(stored_key(entry.database, &entry.key));
            }
            if has_expired(&entry, checked_ms) {
                summary.expired += entry.keys();
                return Ok(());
            }
            summary.entries += entry.keys();
            summary.bytes += entry.bytes();
            summary.has_collections |= entry.collection.is_some();
            summary.has_pieces |= entry.keys() == 0;
            progress.add(entry.bytes(), entry.keys());
            input.check_limits(place, &entry, limits)
        });
        summary.is_limited = ending? == Ending::Limited;
        Ok(Import {
            input,
            summary,
            checked_ms,
            is_sorted,
            cancelled,
            large,
        })
    }

    /// Returns the numbers that the check has found.
    pub fn summary(&self) -> Summary {
        self.summary
    }

    /// Checks that the cluster accepts the file's collections from this client. It changes no key.
    ///
    /// # Errors
    ///
    /// Fails if some nodes are too old for collections, or if the client is not an admin.
    pub async fn check_cluster(&self, cluster: &Cluster) -> Result<(), Error> {
        if self.summary.has_collections {
            let unsupported =
                |error| Error::from(error).context("cannot import collections, so nothing was changed");
            pieces::check_support(cluster).await.map_err(unsupported)?;
        }
        Ok(())
    }

    /// Writes all entries, and replaces the keys that exist.
    ///
    /// # Errors
    ///
    /// Fails if a request fails for good, or if the file has changed since the check. Some entries may have been
    /// written by then.
    pub fn write<'a>(
        self,
        cluster: &'a Cluster,
        progress: &'a Progress,
    ) -> LocalBoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            progress.set_total(self.summary.bytes);
            self.clear_fences(cluster).await?;
            let fencing = Fencing::new(Instant::now());
            let windows_at_once = if self.is_sorted { 2 } else { 1 };
            let (sender, mut receiver) = mpsc::channel(1);
            let reader = tokio::task::spawn_blocking(move || self.send_windows(&sender));
            let windows = stream::poll_fn(move |context| receiver.poll_recv(context));
            let writes = windows.map(|window| write_window(cluster, window, &fencing, progress));
            writes
                .buffer_unordered(windows_at_once)
                .try_collect::<()>()
                .await?;
            reader.await.expect("the reader runs to its end")
        })
    }

    /// Clears the fences that an interrupted import has left on the large collections of this one.
    async fn clear_fences(&self, cluster: &Cluster) -> Result<(), Error> {
        let Some((first, last)) = self.large.first().zip(self.large.last()) else {
            return Ok(());
        };
        let fences = ImportFence::find(cluster, &pieces::span_of(first, last)).await?;
        for mut fence in fences
            .into_iter()
            .filter(|fence| self.large.contains(&fence.span.start))
        {
            fence.clear(cluster).await?;
        }
        Ok(())
    }

    /// Reads the input again, and sends its entries in windows.
    fn send_windows(&self, windows: &mpsc::Sender<Window>) -> Result<(), Error> {
        let send = |window| {
            let sent = windows.blocking_send(window);
            sent.map_err(|_| Error::new(ErrorKind::Io, "the import has stopped"))
        };
        let (mut window, mut totals, mut count) = (Window::default(), PieceTotals::default(), 0);
        self.input.read(|place, entry| {
            count += entry.keys();
            let name = (entry.database, entry.key.clone());
            let is_cancelled = self.cancelled.get(&name).is_some_and(|by| *by > place);
            if is_cancelled || has_expired(&entry, self.checked_ms) {
                return Ok(());
            }
            let partial = entry.collection.as_ref().filter(|piece| !piece.is_whole());
            let is_alone = partial.is_some();
            if is_alone && !window.entries.is_empty() {
                send(std::mem::take(&mut window))?;
            }
            window.earlier = partial.map(|piece| totals.advance(piece)).unwrap_or_default();
            window.bytes += entry.bytes() as usize + ENTRY_OVERHEAD_BYTES * (1 + members_of(&entry));
            window.entries.insert(name, entry);
            match is_alone || window.bytes >= WINDOW_BYTES {
                true => send(std::mem::take(&mut window)),
                false => Ok(()),
            }
        })?;
        if count != self.summary.entries + self.summary.expired {
            let message = format!("{} has changed during the import", self.input.name);
            return Err(Error::new(ErrorKind::Conflict, message));
        }
        send(window)
    }
}

impl Input {
    /// Passes each entry to `take`, from the start of the file.
    fn read(&self, take: impl FnMut(Place, Entry) -> Result<(), Error>) -> Result<Ending, Error> {
        let name = &self.name;
        let rewound = (&self.file).rewind().map_err(ReadError::Io);
        let outcome = rewound.and_then(|()| read(&self.file, self.database, take));
        outcome.map_err(|error| match error {
            ReadError::Io(error) => Error::new(ErrorKind::Io, format!("cannot read {name}: {error}")),
            ReadError::Malformed(place, problem) => {
                Error::new(ErrorKind::Usage, format!("{name}, {place}: {problem}"))
                    .with_hint("nothing was changed; `flotilla import --help` describes the form of a line")
            }
            ReadError::Caller(error) => error,
        })
    }

    fn check_limits(&self, place: Place, entry: &Entry, limits: Limits) -> Result<(), Error> {
        let string: &[u8] = if entry.collection.is_none() {
            &entry.value
        } else {
            &[]
        };
        let needed = Limits::needed_by(entry.database, &entry.key, string);
        limits.shortfall(needed).map_or(Ok(()), |shortfall| {
            let message = format!("{}, {place}: the entry needs the option {shortfall}", self.name);
            let hint = "nothing was changed; raise the option on all nodes, or remove the entry";
            Err(Error::new(ErrorKind::Conflict, message).with_hint(hint))
        })
    }
}

fn has_expired(entry: &Entry, now_ms: u64) -> bool {
    entry.deadline.is_some_and(|deadline| deadline <= now_ms)
}

fn members_of(entry: &Entry) -> usize {
    pieces::member_count(entry.collection.as_ref())
}

/// Entries of one database that lie in one range. They are either all strings or all collections.
struct Batch {
    database: u16,
    /// The position of the range, and its leader.
    route: (usize, Option<u64>),
    entries: Vec<Entry>,
    bytes: usize,
    members: usize,
}

async fn write_window(
    cluster: &Cluster,
    window: Window,
    fencing: &Fencing,
    progress: &Progress,
) -> Result<(), Error> {
    let routes = Routes::fetch(cluster).await?;
    let (strings, collections) = window
        .entries
        .into_values()
        .partition(|entry| entry.collection.is_none());
    let batches = divide(strings, &routes)
        .into_iter()
        .chain(divide(collections, &routes));
    let writes = stream::iter(batches).map(async |batch| {
        let (bytes, keys) = (batch.bytes as u64, batch.entries.iter().map(Entry::keys).sum());
        match batch.entries[0].collection {
            None => cluster.retry(batch.route.1, |client| batch.write(client)).await?,
            Some(_) => batch.write_collections(cluster, window.earlier, fencing).await?,
        }
        progress.add(bytes, keys);
        Ok(())
    });
    writes.buffer_unordered(BATCHES_IN_FLIGHT).try_collect().await
}

fn divide(entries: Vec<Entry>, routes: &Routes) -> Vec<Batch> {
    let mut batches: Vec<Batch> = Vec::new();
    for entry in entries {
        let route = routes.locate(&stored_key(entry.database, &entry.key));
        let (bytes, members) = (entry.bytes() as usize, members_of(&entry));
        let has_room = |batch: &Batch| {
            batch.entries.len() < BATCH_KEYS_MAX
                && batch.bytes < BATCH_BYTES
                && batch.members + members <= LOAD_MEMBERS_MAX
        };
        match batches.last_mut() {
            Some(batch) if (batch.database, batch.route) == (entry.database, route) && has_room(batch) => {
                (batch.bytes, batch.members) = (batch.bytes + bytes, batch.members + members);
                batch.entries.push(entry);
            }
            _ => batches.push(Batch {
                database: entry.database,
                route,
                bytes,
                members,
                entries: vec![entry],
            }),
        }
    }
    batches
}

impl Batch {
    /// Writes a batch of collections, with retries.
    async fn write_collections(
        self,
        cluster: &Cluster,
        earlier: PieceTotals,
        fencing: &Fencing,
    ) -> Result<(), Error> {
        let records: Vec<Record> = self.entries.into_iter().map(Record::from).collect();
        if records[0]
            .collection
            .as_ref()
            .is_some_and(|piece| !piece.is_whole())
        {
            return fence::write_piece(cluster, self.route.1, &records[0], earlier, fencing).await;
        }
        let span = pieces::span_of(&records[0].key, &records[records.len() - 1].key);
        let request = |span| pieces::request(span, None, &records, earlier);
        Ok(cluster.write_span(self.route.1, span, request).await?)
    }

    /// Makes one attempt to write the batch. The native protocol takes a time to live instead of a deadline.
    async fn write(&self, client: Client) -> Result<(), SpanError> {
        let now_ms = now_ms();
        let put = |transaction: Transaction, entry: &Entry| match entry.deadline {
            Some(deadline) => {
                let ttl = Duration::from_millis(deadline.saturating_sub(now_ms).clamp(1, TTL_MS_MAX));
                transaction.put_with_ttl(&entry.key, &entry.value, ttl)
            }
            None => transaction.put(&entry.key, &entry.value),
        };
        let transaction = self.entries.iter().fold(Transaction::new(), put);
        Ok(client
            .with_database(self.database)
            .transact(&transaction)
            .await
            .map(drop)?)
    }
}
