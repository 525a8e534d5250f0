//! The results of reading the files of backups, and the marks that preserve these results in the repository.
//!
//! A listing does not show changed bytes, and only `verify` reads all files. So a command that finds damage
//! leaves a *mark* in the backup's folder, which `create` and `follow` see in their next listing. Only the
//! existence of a mark counts. Its text is for the operator.

use crate::error::{Error, ErrorKind, Result};
use crate::folder::Folder;
use crate::format::{BackupId, StoredFile};
use crate::progress::Progress;
use crate::repository::Repository;
use futures_util::{StreamExt, stream};
use std::collections::BTreeMap;

/// The name of the mark in the folder of a damaged backup.
const MARK: &str = "damaged.txt";
/// The number of files that are hashed at once.
const FILES_AT_ONCE: usize = 8;

/// The backups whose files a command has read, each with its first fault if it has one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Findings(BTreeMap<BackupId, Option<Error>>);

impl Findings {
    /// Returns the first fault of each damaged backup.
    pub fn faults(&self) -> impl Iterator<Item = &Error> {
        self.0.values().flatten()
    }

    /// Marks the damaged backups in the repository, and deletes the marks of those that are intact again. Writes
    /// nothing if the marks are already right.
    ///
    /// # Errors
    ///
    /// Fails if the repository cannot be listed, or if a mark cannot be written or deleted.
    pub async fn update_marks(&self, repository: &Repository) -> Result<()> {
        if self.0.is_empty() {
            return Ok(());
        }
        let folders = Folder::group(&repository.list("").await?);
        let mut repaired = Vec::new();
        for folder in folders.values().filter(|folder| folder.manifest().is_some()) {
            match (self.get(&folder.id), folder.find(MARK)) {
                (Some(Some(fault)), None) => {
                    let text = format!("{fault}\n");
                    repository.put(&folder.id.path(MARK), text.into()).await?;
                }
                (Some(None), Some(mark)) => repaired.push(&mark.path),
                _ => {}
            }
        }
        // The deletions come last, because some credentials may write but not delete.
        for path in repaired {
            repository.delete(path).await?;
        }
        Ok(())
    }

    /// Returns `None` if the files of backup `id` were not read, and otherwise its fault if it has one.
    pub(crate) fn get(&self, id: &BackupId) -> Option<Option<&Error>> {
        self.0.get(id).map(Option::as_ref)
    }

    /// Records that a file of backup `id` was read. An earlier fault of that backup stays.
    pub(crate) fn add(&mut self, id: &BackupId, fault: Option<Error>) {
        let known = self.0.entry(id.clone()).or_default();
        *known = known.take().or(fault);
    }

    /// Compares `files` with their hashes, and records the results. Fails if the repository is unreachable.
    pub(crate) async fn hash(
        &mut self,
        repository: &Repository,
        files: &[(&BackupId, &StoredFile)],
        progress: &Progress,
    ) -> Result<()> {
        let sizes = files.iter().map(|(_, file)| file.bytes);
        progress.set_total(sizes.fold(progress.bytes(), u64::saturating_add));
        let mut checks = stream::iter(0..files.len())
            .map(|at| async move {
                let (id, file) = files[at];
                (id, repository.check_file(id, file, progress).await)
            })
            .buffer_unordered(FILES_AT_ONCE);
        while let Some((id, outcome)) = checks.next().await {
            match outcome {
                Err(error) if !error.is_unreadable() => return Err(error),
                outcome => self.add(id, outcome.err()),
            }
        }
        Ok(())
    }
}

/// Returns the fault of the backup in `folder` if it has a mark.
pub(crate) fn marked_fault(repository: &Repository, folder: &Folder) -> Option<Error> {
    let id = &folder.id;
    let mark = repository.locate(&folder.find(MARK)?.path);
    let message = format!("backup {id} is marked as damaged, for the reason in {mark}");
    Some(Error::new(ErrorKind::Damaged, message))
}
