//! Adapts the store to the storage interface of `multiraft::Builder`.
//!
//! The data directory holds the store's files and a `roster` file, in which the node records what it knows
//! about the other nodes.

use crate::error::OpenError;
use crate::options::{ClusterId, Identity, Options};
use crate::recovery::files::{Files, sync_name};
use crate::store::{self, Store};
use crate::worker::raft_storage::WorkerStorage;
use crate::worker::state::WorkerState;
use bytes::Bytes;
use multiraft::parts::{
    Cause, FatalError, FatalHandler, Metric, OpenStorage, Opened, Owner, Rows, Storage, Visit,
};
use multiraft::{CompletionSink, CutId, EntryId, GroupId, RaftStorage, ReplicaId, SnapshotStaging};
use std::fs::File;
use std::io::Write;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

/// The name of the roster file. The file holds the roster's bytes, followed by their CRC-32 in little endian.
const ROSTER: &str = "roster";

/// A node's data directory. Opening it creates the directory if it does not exist.
///
/// After a fatal error, the store exits the process. If it has received a
/// handler through [`Storage::on_fatal`], it reports the error there instead, and writes nothing more.
#[derive(Clone, Debug)]
pub struct Directory {
    path: PathBuf,
    options: Options,
    handler: Option<FatalHandler>,
}

impl Directory {
    /// Returns the data directory at `path`, with the sizes of [`Options::small`]. Its log has 64 MiB, and
    /// accepts commands of just under 8 MiB.
    pub fn new(path: impl Into<PathBuf>) -> Directory {
        Directory {
            path: path.into(),
            options: Options::small(),
            handler: None,
        }
    }

    /// Replaces the store's options.
    pub fn options(self, options: Options) -> Directory {
        Directory { options, ..self }
    }

    /// Does nothing. It exists because the manual of 0.1.4 names it.
    #[doc(hidden)]
    #[deprecated(note = "remove this call: the store always compresses")]
    pub fn upgrade_format(self) -> Directory {
        self
    }

    /// Opens the directory as [`Storage::open`] does.
    pub(crate) fn open_as(self, identity: Identity, workers: usize) -> Result<Opened<WorkerStorage>, Cause> {
        let Directory {
            path,
            mut options,
            handler,
        } = self;
        options.workers = workers;
        make(&path).map_err(|why| format!("cannot create the directory {}: {why}", path.display()))?;
        let opened = open_store(&Files::in_directory(&path), identity, options, handler)?;
        // Replace the messages that mention options of the Flotilla server, which a user of the library does
        // not have.
        let opened = opened.map_err(|error| match error {
            OpenError::Locked(_) => format!(
                "{} is in use by another node: stop that node, or use another directory",
                path.display()
            )
            .into(),
            OpenError::NoSpace { needed, free } => format!(
                "cannot create the log in {}: it needs {} MiB of disk space, but only {} MiB are free",
                path.display(),
                needed.div_ceil(1 << 20),
                free >> 20
            )
            .into(),
            error => Cause::from(error),
        })?;
        let store = opened.store;
        let roster = path.join(ROSTER);
        // Each worker gets an equal share of the ring's free space, and two checkpoints are only guaranteed
        // to free half of the ring. A worker's share of that half must hold the largest entry.
        let ring = store.stats().ring_bytes;
        let largest = store.payload_bytes_max() as u64;
        if ring / 2 / (workers as u64) < largest {
            let mib = 32 * workers;
            let message = format!(
                "a log of {ring} bytes is too small for {workers} workers: increase it to {mib} MiB with \
                 `Options::with_ring`"
            );
            return Err(message.into());
        }
        let of_worker = |worker| {
            (
                store.storage(worker),
                Box::new(store.state(worker)) as Box<dyn Rows>,
            )
        };
        let kept = read_roster(&roster, opened.groups.is_empty());
        Ok(Opened {
            workers: (0..workers).map(of_worker).collect(),
            groups: opened.groups,
            disk: opened.file_uuid,
            incarnation: opened.incarnation,
            roster: kept.map_err(|why| format!("{}: {why}", roster.display()))?,
            storage: Box::new(Open { store, roster }),
        })
    }
}

impl Storage for Directory {
    type Log = WorkerStorage;

    fn open(self, owner: Owner) -> Result<Opened<WorkerStorage>, Cause> {
        let identity = Identity {
            cluster: ClusterId(owner.cluster),
            node: owner.node,
        };
        self.open_as(identity, owner.workers)
    }

    fn on_fatal(&mut self, handler: FatalHandler) {
        self.handler = Some(handler);
    }
}

/// Opens the store, and makes it report to `handler`. With a handler, a panic during recovery becomes the
/// outer error, because redb panics on some damaged pages.
fn open_store(
    files: &Files,
    identity: Identity,
    options: Options,
    handler: Option<FatalHandler>,
) -> Result<Result<store::Opened, OpenError>, FatalError> {
    let open = || Store::open_files(files, identity, options);
    let Some(handler) = handler else {
        return Ok(open());
    };
    let opened = catch_unwind(AssertUnwindSafe(open)).map_err(|panic| FatalError::from_panic(&*panic))?;
    Ok(opened.inspect(|opened| opened.store.engine.report_to(handler)))
}

/// Creates the directory at `path` and any missing parents. Syncs the name of each new directory, because the
/// files in it are only durable if the name is.
fn make(path: &Path) -> io::Result<()> {
    let is_new = |path: &&Path| !path.as_os_str().is_empty() && !path.exists();
    let new: Vec<&Path> = path.ancestors().take_while(is_new).collect();
    fs::create_dir_all(path)?;
    new.into_iter().try_for_each(sync_name)
}

/// Reads and verifies the roster file. The file may be missing only if `is_blank`, which means that the store
/// has no groups.
///
/// The roster is written before the first group is created. A node that ran without its roster would accept a
/// peer whose disk was wiped in the meantime.
fn read_roster(path: &Path, is_blank: bool) -> Result<Vec<u8>, Cause> {
    const ADVICE: &str = "put back the roster file of this node's last start, or let this node join as a \
         new node. If no other node has lost its disk, an empty file also works";
    let file = match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound && is_blank => Vec::new(),
        Err(error) => return Err(format!("{error}; {ADVICE}").into()),
        Ok(file) => file,
    };
    match file.split_last_chunk() {
        Some((roster, sum)) if crc32fast::hash(roster).to_le_bytes() == *sum => Ok(roster.to_vec()),
        None if file.is_empty() => Ok(file),
        _ => Err(format!("it is damaged; {ADVICE}").into()),
    }
}

struct Open {
    store: Store,
    roster: PathBuf,
}

impl OpenStorage for Open {
    fn start(&self, sinks: Vec<Arc<dyn CompletionSink>>) {
        self.store.engine.contain(|| self.store.start(sinks));
    }

    fn staging(&self) -> Arc<dyn SnapshotStaging> {
        self.store.staging()
    }

    fn has_tombstone(&self, group: GroupId) -> bool {
        !self.store.storage(0).may_bear(group, ReplicaId(0))
    }

    fn is_deleted(&self, group: GroupId) -> bool {
        !self.store.storage(0).may_bear(group, ReplicaId(u64::MAX - 1))
    }

    fn keep_roster(&self, roster: &[u8]) -> io::Result<()> {
        if let Some(error) = self.store.engine.halted_by() {
            return Err(io::Error::other(error.clone()));
        }
        let next = self.roster.with_extension("next");
        let mut file = File::create(&next)?;
        file.write_all(&[roster, &crc32fast::hash(roster).to_le_bytes()].concat())?;
        file.sync_all()?;
        fs::rename(&next, &self.roster)?;
        sync_name(&self.roster)
    }

    fn last_record(&self) -> u64 {
        self.store.last_record()
    }

    fn metrics(&self) -> Vec<Metric> {
        let stats = self.store.stats();
        let figures = [
            ("store_log_writes_total", stats.commits),
            ("store_log_entries_total", stats.entries),
            ("store_log_written_bytes_total", stats.log_bytes),
            ("store_log_used_bytes", stats.ring_used_bytes),
            ("store_log_capacity_bytes", stats.ring_bytes),
            ("store_checkpoints_total", stats.checkpoints),
            ("store_memtable_bytes", stats.memtable_bytes),
            ("store_state_file_bytes", stats.redb_bytes),
            ("store_disk_free_bytes", stats.free_bytes),
            ("store_disk_needed_bytes", stats.needed_bytes),
            ("store_scrub_errors_total", stats.scrub_errors),
        ];
        let metric = |(name, value)| Metric {
            name,
            peer: None,
            value: value as f64,
        };
        // The free space is `u64::MAX` while it is unknown.
        figures
            .into_iter()
            .filter(|(_, value)| *value != u64::MAX)
            .map(metric)
            .collect()
    }

    fn close(self: Box<Self>) {
        if self.store.engine.has_handler() {
            self.store.shut_down();
        } else {
            self.store.close();
        }
    }
}

impl Rows for WorkerState {
    fn get(&self, group: GroupId, key: &[u8]) -> Option<Bytes> {
        WorkerState::get(self, group, key)
    }

    fn scan(&self, group: GroupId, start: &[u8], end: &[u8], visit: &mut Visit<'_>) {
        WorkerState::scan(self, group, start, Some(end), visit);
    }

    fn put(&mut self, group: GroupId, key: &[u8], value: Bytes) {
        WorkerState::put(self, group, key, value);
    }

    fn delete(&mut self, group: GroupId, key: &[u8]) {
        WorkerState::delete(self, group, key);
    }

    /// Marks the applied entries, and freezes the memtable for the checkpoint `cut`.
    ///
    /// Entries are marked as applied only here, because only here do the rows include the state that the
    /// state machine holds in memory. A clean stop therefore never stores the rows of later entries without
    /// that state. The next start applies those entries again.
    fn freeze(&mut self, cut: CutId, applied: &[(GroupId, EntryId)]) {
        for (group, entry) in applied {
            self.mark_applied(*group, *entry);
        }
        WorkerState::freeze(self, cut);
    }

    fn install(&mut self, group: GroupId) {
        WorkerState::install(self, group);
    }

    fn forget(&mut self, group: GroupId) {
        WorkerState::forget(self, group);
    }
}
