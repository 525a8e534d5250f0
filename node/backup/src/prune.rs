//! Deletes the backups that are no longer needed, and the files that failed commands have left.
//!
//! [`Plan::new`] decides from one listing of the repository, and [`Plan::apply`] deletes. Manifests go before
//! other files, and children before their parents. So whenever a prune is interrupted, every backup that is
//! still listed can be restored, and the next prune deletes the rest.

mod retention;

use crate::error::{Error, ErrorKind, Result};
use crate::format::{BackupId, Manifest};
use crate::job::Kind;
use crate::lock;
use crate::progress::Progress;
use crate::repository::{Object, Repository, is_temporary};
use futures_util::{StreamExt, TryStreamExt, stream};
use retention::Manifests;
use std::collections::{BTreeMap, BTreeSet};

/// The number of files that are deleted at once.
const DELETIONS_AT_ONCE: usize = 16;
/// The age from which a temporary file no longer belongs to a write in progress, in milliseconds.
const TEMPORARY_AGE_MS: u64 = 3_600_000;

/// The things that a prune deletes. Other files outside the folders of backups are never touched.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// The backups to delete, each before its parent.
    pub backups: Vec<Folder>,
    /// The folders without a manifest that belong to no running backup.
    pub leftovers: Vec<Folder>,
    /// The temporary files of killed processes, outside these folders.
    pub temporary: Vec<Object>,
    /// The number of backups that stay.
    pub kept: usize,
}

/// The folder of a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Folder {
    /// The ID in the folder's name.
    pub id: BackupId,
    /// All objects in the folder.
    pub objects: Vec<Object>,
}

/// The commands that hold a live lock in the repository.
struct Writers {
    is_creating: bool,
    is_following: bool,
}

impl Plan {
    /// Plans to delete the backups from before `cutoff_ms`. It keeps the newest backup, the last two full ones,
    /// and every backup that a kept one needs.
    ///
    /// # Errors
    ///
    /// Fails if the repository is unreachable, or if a manifest cannot be read. It is then unknown which other
    /// backups that one needs.
    pub async fn new(repository: &Repository, cutoff_ms: u64) -> Result<Plan> {
        let objects = repository.list("").await?;
        // The locks are read after the listing, so a backup that was running then is running now or has ended.
        let writers = Writers::of(repository).await?;
        let mut folders = Folder::group(&objects);
        let listed = folders.values().filter(|folder| folder.manifest().is_some());
        let manifests =
            readable_manifests(repository, listed.map(|folder| folder.id.clone()).collect()).await?;
        let has_all_files = |manifest: &Manifest| folders[&manifest.id].has_all_files(manifest);
        let kept = retention::kept(&manifests, cutoff_ms, writers.is_following, has_all_files);

        let incrementals = folders.values().filter(|folder| !folder.id.is_full());
        let followed_ms = incrementals
            .filter_map(|folder| Some(folder.manifest()?.modified_ms))
            .max();
        let mut leftovers = Vec::new();
        for folder in folders
            .values()
            .filter(|folder| folder.manifest().is_none() && !kept.contains(&folder.id))
        {
            if !writers.may_own(folder, followed_ms) && !is_complete(repository, &folder.id).await? {
                leftovers.push(folder.clone());
            }
        }
        let expired = retention::children_first(&manifests, &kept);
        let mut plan = Plan {
            backups: expired.iter().filter_map(|id| folders.remove(id)).collect(),
            leftovers,
            temporary: Vec::new(),
            kept: manifests.len() - expired.len(),
        };
        let planned: BTreeSet<&str> = plan.objects().map(|object| object.path.as_str()).collect();
        let others = objects
            .into_iter()
            .filter(|object| !planned.contains(object.path.as_str()));
        plan.temporary = abandoned(
            repository,
            others.filter(|object| is_temporary(&object.path)).collect(),
        )
        .await?;
        Ok(plan)
    }

    /// Returns the size of all objects to delete, in bytes.
    pub fn bytes(&self) -> u64 {
        self.objects().map(|object| object.bytes).sum()
    }

    /// Deletes the planned objects, and adds their sizes to `progress`.
    ///
    /// # Errors
    ///
    /// Fails at the first object that cannot be deleted.
    pub async fn apply(&self, repository: &Repository, progress: &Progress) -> Result<()> {
        progress.set_total(self.bytes());
        let delete = async |object: &Object| {
            repository.delete(&object.path).await?;
            progress.add(object.bytes, 0);
            Ok::<_, Error>(())
        };
        for manifest in self.backups.iter().filter_map(Folder::manifest) {
            delete(manifest).await?;
        }
        let files = self.objects().filter(|object| !is_manifest(object));
        stream::iter(files)
            .map(&delete)
            .buffer_unordered(DELETIONS_AT_ONCE)
            .try_collect()
            .await
    }

    fn objects(&self) -> impl Iterator<Item = &Object> {
        let folders = self.backups.iter().chain(&self.leftovers);
        folders.flat_map(|folder| &folder.objects).chain(&self.temporary)
    }
}

impl Folder {
    /// Returns the size of the folder's objects in bytes.
    pub fn bytes(&self) -> u64 {
        self.objects.iter().map(|object| object.bytes).sum()
    }

    /// Groups a sorted listing by backup.
    fn group(objects: &[Object]) -> BTreeMap<BackupId, Folder> {
        let mut folders = BTreeMap::new();
        for (id, object) in objects
            .iter()
            .filter_map(|object| Some((object.in_backup()?.0, object)))
        {
            let folder = folders.entry(id.clone()).or_insert(Folder {
                id,
                objects: Vec::new(),
            });
            folder.objects.push(object.clone());
        }
        folders
    }

    fn find(&self, name: &str) -> Option<&Object> {
        let path = self.id.path(name);
        let at = self.objects.binary_search_by(|object| object.path.cmp(&path));
        at.ok().map(|at| &self.objects[at])
    }

    fn manifest(&self) -> Option<&Object> {
        self.find(Manifest::FILE)
    }

    fn has_all_files(&self, manifest: &Manifest) -> bool {
        let mut files = manifest.contents.files();
        files.all(|file| {
            self.find(&file.name)
                .is_some_and(|object| object.bytes == file.bytes)
        })
    }
}

impl Writers {
    async fn of(repository: &Repository) -> Result<Writers> {
        let is_running = async |kind: Kind| {
            let holder = lock::holder(repository, kind.lock_folder()).await;
            holder.map(|holder| holder.is_some_and(|holder| holder.is_live))
        };
        Ok(Writers {
            is_creating: is_running(Kind::Create).await?,
            is_following: is_running(Kind::Follow).await?,
        })
    }

    /// Returns `true` if a running command may still complete the backup in `folder`.
    ///
    /// `follow` holds its lock for as long as it runs, but writes one incremental backup after the other. So it has
    /// given up such a folder if it has not touched it since `followed_ms`, when the last one was completed. It
    /// writes a full backup beside those, so that folder must have been untouched for a long time.
    fn may_own(&self, folder: &Folder, followed_ms: Option<u64>) -> bool {
        let slack_ms = if folder.id.is_full() { TEMPORARY_AGE_MS } else { 0 };
        let touched_ms = folder
            .objects
            .iter()
            .map(|object| object.modified_ms + slack_ms)
            .max();
        (self.is_creating && folder.id.is_full()) || (self.is_following && touched_ms >= followed_ms)
    }
}

fn is_manifest(object: &Object) -> bool {
    object.in_backup().is_some_and(|(_, name)| name == Manifest::FILE)
}

/// Returns `true` if backup `id` has a manifest by now.
async fn is_complete(repository: &Repository, id: &BackupId) -> Result<bool> {
    Ok(repository.get(&id.path(Manifest::FILE)).await?.is_some())
}

async fn readable_manifests(repository: &Repository, ids: Vec<BackupId>) -> Result<Manifests> {
    let explain = |id: &BackupId, error: Error| {
        let hint = match error.kind() {
            ErrorKind::Damaged => {
                let folder = repository.locate(&id.to_string());
                format!(
                    "restore the manifest from a copy, or delete the folder {folder}, and then prune again"
                )
            }
            _ => error
                .hint()
                .unwrap_or_else(|| "make the file readable, and then prune again".to_owned()),
        };
        error.context("nothing was deleted").with_hint(hint)
    };
    let manifests = repository.survey(ids).await?.into_iter();
    manifests
        .map(|(id, manifest)| {
            manifest
                .map_err(|error| explain(&id, error))
                .map(|manifest| (id, manifest))
        })
        .collect()
}

/// Returns those of the `temporary` files that are too old for a write in progress.
async fn abandoned(repository: &Repository, mut temporary: Vec<Object>) -> Result<Vec<Object>> {
    if !temporary.is_empty() {
        let now_ms = repository.now_ms().await?;
        temporary.retain(|object| now_ms.saturating_sub(object.modified_ms) > TEMPORARY_AGE_MS);
    }
    Ok(temporary)
}

#[cfg(test)]
mod tests;
