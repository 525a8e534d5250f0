//! Adapts a key-value store to the storage traits.
//!
//! One *writer* thread makes every call of [`Store::write`], so the adapter needs neither transactions nor
//! snapshots from the store. The workers and the snapshot streams send it jobs, and it combines all jobs that
//! wait into one write. It also reads old log entries and outgoing snapshots, between two writes. The workers
//! read rows on their own threads.
//!
//! The rows of a group are stored under a key prefix of their own, called a *keyspace*. The keyspace holds
//! exactly the last checkpoint, and later changes stay in the worker's memory. An incoming snapshot is staged
//! in a new keyspace, and is installed by naming that keyspace in the group's record.
//!
//! | topic | source files |
//! |---|---|
//! | calling the store | `store.rs`, `backend.rs`, `watchdog.rs`, `cursor.rs` |
//! | the stored records, and opening them | `format.rs`, `recovery.rs` |
//! | writing the log | `log.rs`, `jobs.rs`, `writer.rs`, `group.rs` |
//! | rows and checkpoints | `rows.rs`, `shared.rs`, `garbage.rs` |
//! | snapshots | `snapshots.rs`, `export.rs`, `stream.rs` |

mod backend;
mod cursor;
mod export;
mod format;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod garbage;
mod group;
mod jobs;
mod log;
mod recovery;
mod rows;
mod shared;
mod snapshots;
mod store;
mod stream;
#[cfg(test)]
mod tests;
mod watchdog;
mod writer;

pub use log::CustomLog;
pub use store::{Change, Pair, Store};

pub(crate) use backend::Backend;

use crate::host::worker_of;
use crate::parts::{Cause, FatalHandler, OpenStorage, Opened, Owner, Rows, Storage};
use crate::snapshot::SnapshotStaging;
use crate::storage::CompletionSink;
use crate::types::{GroupId, ReplicaId};
use jobs::Job;
use rows::WorkerRows;
use shared::Shared;
use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;
use writer::Writer;

/// The settings of a [`CustomStorage`]. Start with `StorageOptions::default()` and set individual fields.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct StorageOptions {
    /// The bytes of changed rows in one worker's memory at which a checkpoint starts. At four times this
    /// size, the worker rejects commands until the checkpoint catches up. The default is 4 MiB.
    pub checkpoint_changed_bytes: u64,
    /// The bytes that one worker may add to its logs before a checkpoint starts. At twice this size plus the
    /// largest possible command, the worker rejects commands. The default is 16 MiB.
    pub checkpoint_log_bytes: u64,
}

impl Default for StorageOptions {
    fn default() -> StorageOptions {
        StorageOptions {
            checkpoint_changed_bytes: 4 << 20,
            checkpoint_log_bytes: 16 << 20,
        }
    }
}

/// A [`Storage`] that keeps a node's logs, rows and roster in a [`Store`].
///
/// All nodes of a cluster must use `CustomStorage`, because other storages have other snapshot formats. Their
/// stores may differ. Splitting a group is not supported, and `node::Builder` never does it.
///
/// # Costs and limits
///
/// * All log batches that wait go into one `write`. A command is stored once in the log, and the rows that it
///   changes are stored at the next checkpoint. [`StorageOptions`] decides when that starts. A worker keeps
///   the previous checkpoint's changes in memory, and a start reads all logs into memory.
/// * Log writes wait while the adapter writes a checkpoint, transfers about 1 MiB of a snapshot, or reads old
///   entries for about 20 ms. Smaller checkpoints make these pauses shorter.
/// * Reading a row that has not changed recently calls `get` or `scan`, and the other groups of that worker
///   wait. There is no read cache. The first page of a scan holds 16 rows, however large they are.
/// * A value holds one row, one command of up to 16 MiB, or 256 KiB of a saved machine.
/// * The rows of a removed or replaced replica are deleted in the background, up to 4,096 rows or about 1 MiB
///   in each write. A start deletes the remaining ones before it returns.
/// * Snapshots may have any size. A receiver stores the new rows next to the old ones until it switches to
///   them. A sender stores a copy of each row that changes before it is sent.
/// * Every value has a checksum. A missing log entry, group or tombstone is detected too, but a row that the
///   store loses entirely is not.
/// * The store is closed only after its current write, so give network calls a timeout. Time during which
///   the process is paused does not count towards the minute after which a call is a fatal error.
#[derive(Clone, Debug)]
pub struct CustomStorage<S> {
    store: S,
    options: StorageOptions,
    on_fatal: FatalHandler,
    watchdog_step: Duration,
}

impl<S: Store> CustomStorage<S> {
    /// Returns a storage on `store`, which must be empty or hold the data of this node's earlier starts.
    pub fn new(store: S) -> CustomStorage<S> {
        CustomStorage {
            store,
            options: StorageOptions::default(),
            on_fatal: FatalHandler::default(),
            watchdog_step: watchdog::STEP,
        }
    }

    /// Replaces the default options.
    pub fn options(self, options: StorageOptions) -> CustomStorage<S> {
        CustomStorage { options, ..self }
    }
}

impl<S: Store> Storage for CustomStorage<S> {
    type Log = CustomLog;

    fn open(self, owner: Owner) -> Result<Opened<CustomLog>, Cause> {
        let options = self.options;
        if options.checkpoint_changed_bytes == 0 || options.checkpoint_log_bytes == 0 {
            return Err("checkpoint_changed_bytes and checkpoint_log_bytes must be at least 1".into());
        }
        let backend = Backend::with_step(self.store, self.watchdog_step)?;
        let (jobs, queue) = mpsc::channel();
        let watchdog = Arc::clone(&backend.watchdog);
        let recover = move || recovery::open(&backend, owner, &jobs).map(|found| (backend, jobs, found));
        let (backend, jobs, found) = watchdog.supervise(recover)??;
        watchdog.report_to(self.on_fatal.clone());
        backend.check()?;
        let shared = Arc::new(Shared::new(backend, jobs, self.on_fatal, owner.workers, &found));

        let mut workers: Vec<_> = (0..owner.workers)
            .map(|worker| {
                let rows = WorkerRows::new(Arc::clone(&shared), worker);
                (CustomLog::new(Arc::clone(&shared), worker, options), rows)
            })
            .collect();
        for restored in &found.restored {
            let (log, rows) = &mut workers[worker_of(restored.group, owner.workers)];
            log.count_restored(&restored.restored);
            rows.restore(restored.group, found.groups[&restored.group].keyspace.clone());
        }

        let writer = Writer::new(Arc::clone(&shared), found.groups);
        let thread = std::thread::Builder::new().name("multiraft-store".to_owned());
        let writer = Some(thread.spawn(move || writer.run(queue))?);
        let boxed = |(log, rows)| (log, Box::new(rows) as Box<dyn Rows>);
        Ok(Opened {
            workers: workers.into_iter().map(boxed).collect(),
            groups: found.restored,
            disk: found.header.disk,
            incarnation: found.header.incarnation,
            roster: found.roster,
            storage: Box::new(Open { shared, writer }),
        })
    }

    fn on_fatal(&mut self, handler: FatalHandler) {
        self.on_fatal = handler;
    }

    fn may_use_runtime(&self) -> bool {
        true
    }
}

/// The open storage. Dropping it stops the writer and drops the store. If a hung call blocks its thread, the
/// store is dropped only when that call returns.
struct Open {
    shared: Arc<Shared>,
    writer: Option<JoinHandle<()>>,
}

impl OpenStorage for Open {
    fn start(&self, sinks: Vec<Arc<dyn CompletionSink>>) {
        self.shared.send(Job::Start(sinks));
    }

    fn staging(&self) -> Arc<dyn SnapshotStaging> {
        Arc::new(snapshots::Staging(Arc::clone(&self.shared)))
    }

    fn has_tombstone(&self, group: GroupId) -> bool {
        self.shared.state.lock().tombstones.contains_key(&group)
    }

    fn is_deleted(&self, group: GroupId) -> bool {
        self.shared.state.lock().tombstones.get(&group) == Some(&ReplicaId(u64::MAX))
    }

    fn keep_roster(&self, roster: &[u8]) -> std::io::Result<()> {
        let changes = vec![format::put(format::ROSTER.to_vec(), roster)];
        let written = self.shared.ask(|reply| Job::Write(changes, reply));
        written.map_err(std::io::Error::other)
    }

    fn last_record(&self) -> u64 {
        self.shared.last_record.load(Ordering::Acquire)
    }

    fn close(self: Box<Self>) {}
}

impl Drop for Open {
    fn drop(&mut self) {
        self.shared.send(Job::Stop);
        let shared = Arc::clone(&self.shared);
        let writer = self.writer.take();
        let closed = self.shared.backend.watchdog.supervise(move || {
            if let Some(writer) = writer {
                // The writer reports its own panics to the handler.
                let _ = writer.join();
            }
            shared.backend.close();
        });
        if let Err(error) = closed {
            tracing::error!(%error, "the store is still open");
        }
    }
}
