//! The two files of a store in a file system: their names, their locks, and what must be done by name.
//!
//! Format 1 had one file, `node.redb`. Where that is missing, its version makes a new one, and would run as a node that forgot
//! everything. So a signpost has that name now: a redb file that says nothing but its format.

use super::convert::convert;
use super::pair::{identity_row, open_redb};
use super::replay::Recovery;
use crate::database::tables::{StorageFailure, put_identity};
use crate::disk::guard::Guard;
use crate::disk::overlay::view;
use crate::disk::{Disk, Disks, FileDisk};
use crate::error::{OpenError, io_error};
use crate::format::header::FORMAT;
use crate::limits::NEW_STATE_BYTES_MAX;
use crate::options::{Identity, Options};
use redb::backends::FileBackend;
use std::fs::{File, OpenOptions, TryLockError};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

const STATE: &str = "state.redb";
const LOG: &str = "log";
/// The one file of format 1.
const FORMER: &str = "node.redb";

/// Permissions of a new file: its owner's alone. An existing file keeps what it has.
const FILE_MODE: u32 = 0o600;

/// Where a store's files are.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Files {
    /// A plain redb file: the state of all groups, and what is kept of their logs for slow peers.
    pub state: PathBuf,
    /// The write-ahead log of all groups.
    pub log: PathBuf,
}

/// What files are opened for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    /// Others may read them meanwhile.
    Read,
    /// They are made if they are not there.
    Write,
}

impl Files {
    /// `state.redb` and `log` in a directory. A `node.redb` of format 1 there is converted when the store is opened.
    pub fn in_directory(directory: &Path) -> Files {
        Files {
            state: directory.join(STATE),
            log: directory.join(LOG),
        }
    }

    /// The state at `path`, and the log beside it with `.log` added to the name; or the files of the directory, if `path` is its
    /// `state.redb` or the signpost there.
    pub fn beside(path: &Path) -> Files {
        match path.ends_with(STATE) || is_signpost(path) {
            true => Files::in_directory(directory_of(path)),
            false => Files {
                state: path.to_path_buf(),
                log: with_suffix(path, ".log"),
            },
        }
    }

    /// The same with the log in another directory, perhaps on another device.
    pub fn with_log_in(self, directory: &Path) -> Files {
        let log = directory.join(LOG);
        Files { log, ..self }
    }

    /// The `node.redb` that holds the state, until a start has converted it.
    pub fn unconverted(&self) -> Option<PathBuf> {
        let holds_state = |path: &PathBuf| length(path) > 0 && !is_signpost(path);
        self.former().filter(holds_state)
    }

    fn former(&self) -> Option<PathBuf> {
        (self.state.ends_with(STATE)).then(|| self.state.with_file_name(FORMER))
    }

    /// A program that knows of one file begins anew by deleting that.
    pub(crate) fn set_orphan_aside(&self) -> Result<(), OpenError> {
        if self.former().is_some() || self.state.exists() || !self.log.exists() {
            return Ok(());
        }
        let renamed = fs::rename(&self.log, with_suffix(&self.log, ".old"));
        renamed.map_err(|source| io_error(&format!("set {} aside", self.log.display()), source))
    }

    /// The file that holds the state now.
    pub(crate) fn find_state(&self) -> Result<PathBuf, OpenError> {
        let inode = |path: &Path| fs::metadata(path).ok().map(|found| (found.dev(), found.ino()));
        match self.unconverted() {
            // An empty `node.redb` is no signpost.
            None if !self.state.exists() && self.former().is_some_and(|former| length(&former) > 0) => {
                Err(OpenError::Corrupt(format!(
                    "the state file is missing: {FORMER} only tells that there was one"
                )))
            }
            None => Ok(self.state.clone()),
            Some(former) if inode(&self.state).is_none_or(|state| Some(state) == inode(&former)) => {
                Ok(former)
            }
            Some(former) => Err(OpenError::Corrupt(format!(
                "{} is not the signpost that belongs beside {}: if it is an older version's data that was put back, restore the whole \
                 directory; otherwise move node.redb away",
                former.display(),
                self.state.display()
            ))),
        }
    }

    /// Opens, converts and resizes what needs it.
    pub(crate) fn recover(&self, identity: Identity, options: &Options) -> Result<Recovery, OpenError> {
        let state = self.find_state()?;
        let made: Vec<&PathBuf> = [&state, &self.log]
            .into_iter()
            .filter(|path| !path.exists() && !path.is_symlink())
            .collect();
        let recovered = self.recover_from(&state, identity, options);
        if recovered
            .as_ref()
            .is_err_and(|error| !matches!(error, OpenError::Locked(_)))
        {
            // Whoever looks for the file that is missing shall not find an empty one.
            let empty = made.into_iter().filter(|path| length(path) == 0);
            empty.for_each(|path| drop(fs::remove_file(path)));
        }
        let recovered = recovered?;
        self.take_name(&state)
            .map_err(|source| io_error(&format!("name {}", self.state.display()), source))?;
        Ok(recovered)
    }

    fn recover_from(
        &self,
        state: &Path,
        identity: Identity,
        options: &Options,
    ) -> Result<Recovery, OpenError> {
        let mut disks = Disks {
            state: open(state, Access::Write)?,
            log: open(&self.log, Access::Write)?,
        };
        convert(&disks, identity, options)?;
        let recovered = Recovery::find(&disks, identity, options)?;
        // A link to another device stays one.
        let path = self.log.canonicalize().unwrap_or_else(|_| self.log.clone());
        let next = with_suffix(&path, ".new");
        let remove_next = || drop(fs::remove_file(&next));
        remove_next(); // a crash may have left one
        if !recovered.wants_ring_of(options) {
            return Ok(recovered);
        }
        let log = open(&next, Access::Write)?;
        match recovered.move_log(log.clone(), options) {
            Ok(()) => {
                let renamed = fs::rename(&next, &path).and_then(|()| sync_name(&path));
                renamed.map_err(|source| io_error(&format!("replace {}", self.log.display()), source))?;
                disks.log = log;
            }
            // The log stays as long as it is: a full disk keeps no node from starting.
            Err(error) => {
                remove_next();
                if !is_lack_of_space(&error) {
                    return Err(error);
                }
            }
        }
        Recovery::find(&disks, identity, options)
    }

    /// The state gets its name, and the signpost the former one: at no moment is that free.
    fn take_name(&self, state: &Path) -> io::Result<()> {
        if *state != self.state && !self.state.exists() {
            fs::hard_link(state, &self.state)?;
        }
        sync_name(&self.state)?;
        if let Some(former) = self.former().filter(|former| !is_signpost(former)) {
            // Format 1 refuses a state that still has the name, too: on a full disk the next start tries again.
            match put_signpost(&former) {
                Err(StorageFailure::Failed(redb::Error::Io(error))) if length(&former) == 0 => {
                    return Err(error);
                }
                Ok(()) | Err(_) => {}
            }
        }
        Ok(())
    }
}

/// Opens a file and locks it.
pub(crate) fn open(path: &Path, access: Access) -> Result<Arc<dyn Disk>, OpenError> {
    let failed = |action: &str, source| io_error(&format!("{action} {}", path.display()), source);
    if path.is_symlink() && !path.exists() {
        let what = format!(
            "{} is a link to a file that is missing (is that mounted?)",
            path.display()
        );
        return Err(OpenError::Corrupt(what));
    }
    let writes = access == Access::Write;
    let mut options = OpenOptions::new();
    options.read(true).write(writes).create(writes).mode(FILE_MODE);
    let file = options.open(path).map_err(|source| failed("open", source))?;
    match if writes {
        file.try_lock()
    } else {
        file.try_lock_shared()
    } {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => return Err(OpenError::Locked(path.to_path_buf())),
        Err(TryLockError::Error(source)) => return Err(failed("lock", source)),
    }
    if writes {
        sync_name(path).map_err(|source| failed("sync the directory of", source))?;
    }
    Ok(Arc::new(FileDisk::new(file)))
}

fn is_lack_of_space(error: &OpenError) -> bool {
    let kinds = [io::ErrorKind::StorageFull, io::ErrorKind::QuotaExceeded];
    matches!(error, OpenError::NoSpace { .. })
        || matches!(error, OpenError::Io { source, .. } if kinds.contains(&source.kind()))
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

fn directory_of(path: &Path) -> &Path {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    parent.unwrap_or(Path::new("."))
}

pub(crate) fn sync_name(path: &Path) -> io::Result<()> {
    File::open(directory_of(path))?.sync_all()
}

/// 0: it is not there.
fn length(path: &Path) -> u64 {
    fs::metadata(path).map_or(0, |found| found.len())
}

fn is_signpost(path: &Path) -> bool {
    let row = || {
        let view = view(Arc::new(FileDisk::new(File::open(path).ok()?))).ok()?;
        let (_, database) = open_redb(Guard::new().over(view), &Options::small(1)).ok()?;
        identity_row(&database).ok()
    };
    let may_be = path.ends_with(FORMER) && (1..=NEW_STATE_BYTES_MAX).contains(&length(path));
    may_be && row().is_some_and(|row| row.len() == size_of_val(&FORMAT))
}

fn put_signpost(path: &Path) -> Result<(), StorageFailure> {
    let next = with_suffix(path, ".new");
    let mut options = OpenOptions::new();
    options.read(true).write(true).create(true).truncate(true);
    let file = FileBackend::new(options.mode(FILE_MODE).open(&next)?)?;
    let mut database = redb::Builder::new().create_with_backend(file)?;
    let transaction = database.begin_write()?;
    put_identity(&transaction, &FORMAT.to_le_bytes())?;
    transaction.commit()?;
    database.compact()?;
    database.close()?;
    File::open(&next)?.sync_all()?;
    fs::rename(&next, path)?;
    Ok(sync_name(path)?)
}
