//! Whether a state and a log belong together, and to this node; and how a new pair comes to be. Neither is ever taken for empty beside
//! the other one. What only the records can tell is left to `replay.rs`.

use crate::database::file::{Backend, StateFile};
use crate::database::pages;
use crate::database::tables::{
    CHUNKS, COLD, DATA, GROUPS, IDENTITY, IDENTITY_KEY, OBJECTS, PAGES, PARTITIONS, StorageFailure,
    TOMBSTONES, open_error, put_identity, unseal,
};
use crate::disk::guard::{Guard, GuardedDisk};
use crate::disk::overlay::view;
use crate::disk::{Disk, Disks};
use crate::error::{OpenError, io_error};
use crate::format::codec::Malformed;
use crate::format::header::{FORMAT, Header, IdentityRow, Position};
use crate::limits::{NEED_BYTES_FIXED, NEW_STATE_BYTES_MAX, PAGE_BYTES};
use crate::log::file::{LogFile, length_of, read_header};
use crate::options::{Identity, Options};
use redb::{Database, ReadableDatabase};
use std::sync::Arc;

/// The files of one node, open.
pub(crate) struct Pair {
    pub(crate) guard: Arc<Guard>,
    pub(crate) log: LogFile,
    pub(crate) state: Arc<StateFile>,
    pub(crate) database: Database,
    pub(crate) remembered: IdentityRow,
}

/// A state file that redb has opened.
struct State {
    file: Arc<StateFile>,
    database: Database,
    remembered: IdentityRow,
}

impl Pair {
    /// Opens both files, or makes them if neither holds anything.
    pub(crate) fn open(disks: &Disks, identity: Identity, options: &Options) -> Result<Pair, OpenError> {
        let guard = Guard::new();
        let (state, log) = (guard.over(disks.state.clone()), guard.over(disks.log.clone()));
        let header = settle(&state, &log)?;
        let (state, log) = match (header, length_of(&state)?) {
            (None, 0) => create(state, log, identity, options)?,
            (Some(header), ..=NEW_STATE_BYTES_MAX) if header.incarnation == 0 => {
                create_again(state, LogFile::open(log, header)?, identity, options)?
            }
            (Some(header), 0) => {
                check_origin(&header, identity, header.file_uuid)?;
                return Err(corrupt(
                    "the state file is missing or empty, but its log is there",
                ));
            }
            (header, _) => {
                let state = State::open(state, options)?;
                check_identity(state.remembered.identity, identity)?;
                let log = log_of(&state.remembered, log, header, options)?;
                (state, log)
            }
        };
        Ok(Pair {
            guard,
            log,
            state: state.file,
            database: state.database,
            remembered: state.remembered,
        })
    }

    /// From now on the state refuses a log that lacks this start. On a full disk the next checkpoint sees to that.
    pub(crate) fn remember_start(&mut self, incarnation: u64) -> Result<(), OpenError> {
        if !has_space(&self.state) {
            return Ok(());
        }
        self.remembered.incarnation = incarnation;
        self.remembered.commits += 1;
        write_tables(&self.database, &self.remembered)
    }
}

/// From now on a state file that nobody has open refuses a log that ends before this record. It is left closed, also if it was cut off.
pub(crate) fn remember_stop(file: &StateFile, record: u64, options: &Options) -> Result<(), OpenError> {
    let mut state = State::open(file.disk(), options)?;
    if has_space(file) {
        state.remembered.stopped_at = record;
        state.remembered.commits += 1;
        write_tables(&state.database, &state.remembered)?;
    }
    state.database.close().map_err(open_error)
}

/// For a commit of the identity row, and with it of what redb knows of its pages.
fn has_space(file: &StateFile) -> bool {
    let free = file.space().map_or(0, |space| space.free);
    free >= 2 * NEED_BYTES_FIXED + file.bytes() / PAGE_BYTES
}

/// Makes sure that what is read from here on is what the medium has. Returns the log's header.
fn settle(state: &GuardedDisk, log: &GuardedDisk) -> Result<Option<Header>, OpenError> {
    // What a process wrote before it ended may sit in a cache only.
    let synced = state.sync().and_then(|()| log.sync());
    synced.map_err(|source| io_error("sync the state file and the log", source))?;
    let header = read_header(log, 0)?.map(|(header, _)| header);
    // After a write that failed, the system may keep what it could not write as if it had, a length too: no later sync tells.
    if !header.as_ref().is_some_and(|header| header.is_closed) {
        let length = length_of(state)?;
        let kept = state.set_len(length).and_then(|()| state.sync());
        kept.map_err(|source| io_error("sync the state file", source))?;
        state.forget(0..length);
        log.forget(0..length_of(log)?);
    }
    Ok(header)
}

/// The log that belongs to a state.
fn log_of(
    state: &IdentityRow,
    log: GuardedDisk,
    header: Option<Header>,
    options: &Options,
) -> Result<LogFile, OpenError> {
    if let Some(header) = &header {
        check_origin(header, state.identity, state.file_uuid)?;
    }
    match header {
        Some(header) if header.incarnation >= state.incarnation => LogFile::open(log, header),
        // A clean stop of format 1 left no log. One that is there was begun before that version ran once more.
        _ if state.is_format_1() => LogFile::create(log, Header::first(state, options), None),
        Some(_) => Err(corrupt(
            "the log is older than the state file: it is from an earlier start",
        )),
        None => Err(corrupt(
            "the log is missing or empty, but its state file is there (is storage.log_dir right, and mounted?)",
        )),
    }
}

/// Whether a log was made for the state of this identity and uuid.
pub(crate) fn check_origin(log: &Header, identity: Identity, file_uuid: [u8; 16]) -> Result<(), OpenError> {
    let Identity { cluster, node } = log.identity;
    if log.identity != identity {
        let what = format!("the log is that of node {} of cluster {cluster}", node.0);
        return Err(OpenError::Corrupt(what));
    }
    match log.file_uuid == file_uuid {
        true => Ok(()),
        false => Err(corrupt("the log belongs to another state file of this node")),
    }
}

/// The log comes first: until a start is counted there, it tells that the state holds nothing.
fn create(
    state: GuardedDisk,
    log: GuardedDisk,
    identity: Identity,
    options: &Options,
) -> Result<(State, LogFile), OpenError> {
    let random = (options.entropy)().map_err(|source| io_error("read random bytes", source))?;
    let (file_uuid, salt) = random.split_first_chunk().expect("24 random bytes hold a uuid");
    let salt = u64::from_le_bytes(salt.try_into().expect("and a salt"));
    let remembered = newborn(identity, *file_uuid, salt);
    let log = LogFile::create(log, Header::first(&remembered, options), None)?;
    Ok((State::create(state, remembered, options)?, log))
}

/// A creation was cut short.
fn create_again(
    state: GuardedDisk,
    log: LogFile,
    identity: Identity,
    options: &Options,
) -> Result<(State, LogFile), OpenError> {
    let header = log.header();
    check_identity(header.identity, identity)?;
    // Somebody may have put the log here, beside a state that holds something.
    if let Ok(found) = State::open(Guard::new().over(view(Arc::new(state.clone()))?), options) {
        check_origin(&header, found.remembered.identity, found.remembered.file_uuid)?;
        if found.remembered.incarnation > 0 {
            return Err(corrupt("the log is older than the state file: it was never used"));
        }
    }
    let emptied = state.set_len(0).and_then(|()| state.sync());
    emptied.map_err(|source| io_error("start over an unfinished creation", source))?;
    let remembered = newborn(identity, header.file_uuid, header.salt);
    Ok((State::create(state, remembered, options)?, log))
}

fn newborn(identity: Identity, file_uuid: [u8; 16], salt: u64) -> IdentityRow {
    IdentityRow {
        identity,
        file_uuid,
        salt,
        incarnation: 0,
        tail: Position {
            offset: 0,
            sequence: 1,
        },
        reflected: 1,
        commits: 1,
        stopped_at: 0,
    }
}

impl State {
    fn open(disk: GuardedDisk, options: &Options) -> Result<State, OpenError> {
        let (file, database) = open_redb(disk, options)?;
        let row = identity_row(&database).map_err(open_error)?;
        let remembered = IdentityRow::decode(&row)
            .map_err(open_error)?
            .map_err(|found| OpenError::NewerFormat { found, known: FORMAT })?;
        Ok(State {
            file,
            database,
            remembered,
        })
    }

    fn create(disk: GuardedDisk, remembered: IdentityRow, options: &Options) -> Result<State, OpenError> {
        let (file, database) = open_redb(disk, options)?;
        write_tables(&database, &remembered)?;
        Ok(State {
            file,
            database,
            remembered,
        })
    }
}

/// Writes the identity row, and makes the tables that are not there.
pub(crate) fn write_tables(database: &Database, remembered: &IdentityRow) -> Result<(), OpenError> {
    let write = || -> Result<(), StorageFailure> {
        let mut transaction = database.begin_write()?;
        transaction.set_quick_repair(true);
        transaction.open_table(GROUPS)?;
        transaction.open_table(TOMBSTONES)?;
        transaction.open_table(COLD)?;
        transaction.open_table(DATA)?;
        transaction.open_table(CHUNKS)?;
        transaction.open_table(PARTITIONS)?;
        transaction.open_table(OBJECTS)?;
        transaction.open_table(PAGES)?;
        put_identity(&transaction, &remembered.encode())?;
        Ok(transaction.commit()?)
    };
    write().map_err(open_error)
}

pub(crate) fn open_redb(
    disk: GuardedDisk,
    options: &Options,
) -> Result<(Arc<StateFile>, Database), OpenError> {
    let length = length_of(&disk)?;
    // After a crash redb takes the file for as long as it is, and panics where pages are missing.
    let mut header = vec![0; length.min(pages::HEADER_BYTES as u64) as usize];
    let read = disk.read_at(0, &mut header);
    read.map_err(|source| io_error("read the state file", source))?;
    if let Some(needed) = pages::file_bytes(&header).filter(|needed| *needed > length) {
        let what = format!("the state file is cut short: it has {length} of its {needed} bytes");
        return Err(OpenError::Corrupt(what));
    }
    let file = StateFile::new(disk, length);
    let database = redb::Builder::new()
        .set_cache_size(options.redb_cache_bytes())
        .create_with_backend(Backend(Arc::clone(&file)));
    Ok((file, database.map_err(open_error)?))
}

pub(crate) fn identity_row(database: &Database) -> Result<Vec<u8>, StorageFailure> {
    let table = database.begin_read()?.open_table(IDENTITY)?;
    let row = table
        .get(IDENTITY_KEY)?
        .ok_or(Malformed("there is no identity row"))?;
    Ok(unseal(IDENTITY_KEY, row.value())?.to_vec())
}

/// Whose files these are. They must be views: redb writes when it opens one.
pub(crate) fn whose(views: &Disks, options: &Options) -> Result<Identity, OpenError> {
    match (read_header(&*views.log, 0)?, length_of(&*views.state)?) {
        (None, 0) => Err(corrupt("they are empty: no node was ever born here")),
        (Some((header, _)), bytes) if bytes == 0 || header.incarnation == 0 => Ok(header.identity),
        _ => {
            let state = State::open(Guard::new().over(views.state.clone()), options)?;
            Ok(state.remembered.identity)
        }
    }
}

/// Compares what a file says with whom it should belong to.
pub(crate) fn check_identity(found: Identity, expected: Identity) -> Result<(), OpenError> {
    if found.cluster != expected.cluster {
        return Err(OpenError::OtherCluster {
            found: found.cluster.to_string(),
            expected: expected.cluster.to_string(),
        });
    }
    if found.node != expected.node {
        return Err(OpenError::OtherNode {
            found: found.node.0,
            expected: expected.node.0,
        });
    }
    Ok(())
}

fn corrupt(what: &str) -> OpenError {
    OpenError::Corrupt(what.to_owned())
}
