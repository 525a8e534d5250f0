//! Stores objects as files in a directory, which may be on a network file system.
//!
//! A file is written under a temporary name, synced, and then renamed, so it is never visible in part. Only the
//! owner can read new files and folders, because they hold the cluster's data.

use super::{Excerpt, Object, OverwritePolicy, TEMPORARY_PREFIX, is_own_folder};
use crate::error::{Error, ErrorKind, Result};
use crate::format::random_tag;
use crate::task::Task;
use bytes::Bytes;
use rustix::fs::{CWD, RenameFlags, renameat_with};
use rustix::io::Errno;
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::ErrorKind::{AlreadyExists, NotFound};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

/// The depth to which folders are listed. It exceeds that of every object, and ends a cycle of symbolic links.
const DEPTH_MAX: usize = 4;
/// The most bytes that are written to a file between two syncs. If a node shares the disk, the syncs of its log wait
/// behind these bytes. A whole part at once delays them by hundreds of milliseconds.
const SYNC_BYTES: usize = 1 << 20;

#[derive(Clone, Debug)]
pub(super) struct Directory {
    root: PathBuf,
}

impl Directory {
    pub(super) fn new(root: &str) -> Directory {
        Directory { root: root.into() }
    }

    /// Creates the repository's directory if it is missing.
    pub(super) async fn prepare(&self, _folder: &str) -> Result<()> {
        run("create the directory", self.root.clone(), create_folder).await
    }

    /// Writes a file. Returns `false` if it exists and is to be kept.
    pub(super) async fn put(&self, path: &str, content: Bytes, existing: OverwritePolicy) -> Result<bool> {
        let depth = path.matches('/').count();
        run("write", self.root.join(path), move |file| {
            let temporary = parent(file).join(format!("{TEMPORARY_PREFIX}{}", random_tag()));
            let written = write(&temporary, &content).and_then(|()| match existing {
                OverwritePolicy::Keep => rename_new(&temporary, file),
                OverwritePolicy::Replace => fs::rename(&temporary, file).map(|()| true),
            });
            // After a rename the name is gone. If the removal fails otherwise, `prune` deletes the file later.
            let _ = fs::remove_file(&temporary);
            if written.is_err() {
                remove_empty_folders(file, depth);
            }
            written.and_then(|is_written| sync_folder(parent(file)).map(|()| is_written))
        })
        .await
    }

    pub(super) async fn read(&self, path: &str, range: Range<u64>) -> Result<Option<Excerpt>> {
        run("read", self.root.join(path), move |file| {
            let Some(mut file) = found(File::open(file))? else {
                return Ok(None);
            };
            let object_bytes = file.metadata()?.len();
            let length = range.end.min(object_bytes).saturating_sub(range.start);
            let mut bytes = Vec::with_capacity(length as usize);
            file.seek(SeekFrom::Start(range.start))?;
            file.take(length).read_to_end(&mut bytes)?;
            Ok(Some(Excerpt {
                bytes: bytes.into(),
                object_bytes,
            }))
        })
        .await
    }

    pub(super) async fn list(&self, folder: &str) -> Result<Vec<Object>> {
        let root = self.root.clone();
        let prefix = folder.to_owned();
        let listed = run("list", self.root.join(folder), move |folder| {
            let mut objects = Vec::new();
            walk(folder, &prefix, &mut objects)?;
            Ok(root.try_exists()?.then_some(objects))
        });
        listed.await?.ok_or_else(|| {
            Error::new(
                ErrorKind::NotFound,
                format!("the directory {} does not exist", self.root.display()),
            )
            .with_hint("pass the directory that `flotilla backup create` wrote to")
        })
    }

    pub(super) async fn delete(&self, path: &str) -> Result<()> {
        let depth = path.matches('/').count();
        run("delete", self.root.join(path), move |file| {
            found(fs::remove_file(file))?;
            found(sync_folder(parent(file)))?;
            remove_empty_folders(file, depth);
            Ok(())
        })
        .await
    }
}

/// Runs `work` on a thread that may block, and names the `action` and the `path` in its error.
async fn run<T: Send + 'static>(
    action: &'static str,
    path: PathBuf,
    work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
) -> Result<T> {
    Task::blocking(move || work(&path).map_err(|error| explain(action, &path, &error)))
        .join()
        .await
}

fn explain(action: &str, path: &Path, error: &io::Error) -> Error {
    use io::ErrorKind::{
        IsADirectory, NotADirectory, PermissionDenied, QuotaExceeded, ReadOnlyFilesystem, StorageFull,
    };
    let message = format!("cannot {action} {}: {error}", path.display());
    match error.kind() {
        PermissionDenied | NotADirectory | IsADirectory | ReadOnlyFilesystem => {
            Error::new(ErrorKind::Configuration, message)
                .with_hint("check that the repository is a directory, and that this user may access it")
        }
        StorageFull | QuotaExceeded => Error::new(ErrorKind::NoSpace, message)
            .with_hint("free some space, for example with `flotilla backup prune`"),
        _ => Error::new(ErrorKind::Io, message),
    }
}

/// Turns the error for a missing file into `None`.
fn found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == NotFound => Ok(None),
        other => other.map(Some),
    }
}

fn parent(path: &Path) -> &Path {
    path.parent()
        .filter(|parent| !parent.as_os_str().is_empty())
        .unwrap_or(Path::new("."))
}

/// Removes up to `depth` folders above `file`, and stops at the first one that is not empty.
fn remove_empty_folders(file: &Path, depth: usize) {
    let _ = file.ancestors().skip(1).take(depth).try_for_each(fs::remove_dir);
}

fn sync_folder(folder: &Path) -> io::Result<()> {
    File::open(folder)?.sync_all()
}

/// Durably creates a folder and its missing ancestors.
fn create_folder(folder: &Path) -> io::Result<()> {
    if folder.is_dir() {
        return Ok(());
    }
    if !parent(folder).try_exists()? && parent(folder) != folder {
        create_folder(parent(folder))?;
    }
    match DirBuilder::new().mode(0o700).create(folder) {
        Err(error) if error.kind() != AlreadyExists => Err(error),
        Err(_) if folder.is_file() => Err(io::ErrorKind::NotADirectory.into()),
        _ => sync_folder(parent(folder)),
    }
}

/// Creates a file with its folder, and syncs its content.
fn write(path: &Path, content: &[u8]) -> io::Result<()> {
    let create = || {
        create_folder(parent(path))?;
        OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(path)
    };
    // Another process removes the folder when it deletes the folder's last file, which may happen just now.
    let mut file = match found(create())? {
        Some(file) => file,
        None => create()?,
    };
    write_in_steps(&mut file, content, |file| file.sync_data())?;
    file.sync_all()
}

/// Writes `content` in steps of [`SYNC_BYTES`], and calls `sync` between them. The caller syncs the last step.
fn write_in_steps<W: Write>(
    file: &mut W,
    content: &[u8],
    mut sync: impl FnMut(&W) -> io::Result<()>,
) -> io::Result<()> {
    for (number, step) in content.chunks(SYNC_BYTES).enumerate() {
        if number > 0 {
            sync(file)?;
        }
        file.write_all(step)?;
    }
    Ok(())
}

/// Gives the file `from` the name `to`. Returns `false` if that name exists.
fn rename_new(from: &Path, to: &Path) -> io::Result<bool> {
    let renamed = match renameat_with(CWD, from, CWD, to, RenameFlags::NOREPLACE) {
        // NFS does not support the flag, but it has hard links, which never replace a file either.
        Err(Errno::INVAL | Errno::NOSYS | Errno::NOTSUP) => fs::hard_link(from, to),
        other => other.map_err(io::Error::from),
    };
    match renamed {
        Err(error) if error.kind() == AlreadyExists => Ok(false),
        other => other.map(|()| true),
    }
}

/// Appends the files below `folder`, whose path in the repository is `prefix`. Skips files that disappear meanwhile.
fn walk(folder: &Path, prefix: &str, objects: &mut Vec<Object>) -> io::Result<()> {
    for entry in found(fs::read_dir(folder))?.into_iter().flatten() {
        let Some(entry) = found(entry)? else { break };
        let Ok(name) = entry.file_name().into_string() else {
            continue;
        };
        let path = if prefix.is_empty() {
            name
        } else {
            format!("{prefix}/{name}")
        };
        match visit(&entry.path(), &path, objects) {
            Err(error) if is_foreign(&path, &error) => {}
            outcome => outcome?,
        }
    }
    Ok(())
}

/// Appends the file at `entry`, or the files below it. Its path in the repository is `path`.
fn visit(entry: &Path, path: &str, objects: &mut Vec<Object>) -> io::Result<()> {
    match found(fs::metadata(entry))? {
        Some(metadata) if metadata.is_file() => {
            let age = metadata
                .modified()?
                .duration_since(UNIX_EPOCH)
                .unwrap_or_default();
            objects.push(Object {
                path: path.to_owned(),
                bytes: metadata.len(),
                modified_ms: age.as_millis() as u64,
            });
            Ok(())
        }
        Some(metadata) if metadata.is_dir() && path.matches('/').count() < DEPTH_MAX => {
            walk(entry, path, objects)
        }
        _ => Ok(()),
    }
}

/// Returns `true` if the entry at `path`, which could not be listed, is not part of the repository. Examples are
/// `lost+found` and a broken link. Any other error must fail the listing, or a backup would seem to be missing.
fn is_foreign(path: &str, error: &io::Error) -> bool {
    if path.contains('/') {
        matches!(Errno::from_io_error(error), Some(Errno::LOOP | Errno::NOTDIR))
    } else {
        !is_own_folder(path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_large_file_is_synced_while_it_is_written() {
        for (length, expected) in [
            (0, vec![]),
            (SYNC_BYTES, vec![]),
            (2 * SYNC_BYTES + 1, vec![SYNC_BYTES, 2 * SYNC_BYTES]),
        ] {
            let content: Vec<u8> = (0..length).map(|at| (at % 251) as u8).collect();
            let mut file = Vec::<u8>::new();
            let mut synced = Vec::new();
            let sync = |file: &Vec<u8>| {
                synced.push(file.len());
                Ok(())
            };
            write_in_steps(&mut file, &content, sync).unwrap();
            assert_eq!(synced, expected);
            assert!(file == content, "the content of {length} bytes differs");
        }
    }

    /// Linux reports a failed write only to the first sync after it, so the last sync could succeed.
    #[test]
    fn a_failed_sync_between_two_steps_fails_the_write() {
        let sync = |_: &Vec<u8>| Err(io::ErrorKind::StorageFull.into());
        let error = write_in_steps(&mut Vec::new(), &vec![0; SYNC_BYTES + 1], sync).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::StorageFull);
    }
}
