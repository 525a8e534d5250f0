//! Finds and tracks the chain that `follow` extends.

use crate::Repository;
use crate::error::{ErrorKind, Result};
use crate::format::Manifest;
use crate::job::Job;
use futures_util::StreamExt;
use std::collections::{BTreeMap, BTreeSet};

/// The end of a chain.
#[derive(Debug)]
pub(super) struct Chain {
    root: Manifest,
    newest: Manifest,
    incrementals: u64,
}

impl Chain {
    /// Returns the chain that consists of the full backup `root`.
    pub(super) fn new(root: Manifest) -> Chain {
        Chain {
            newest: root.clone(),
            root,
            incrementals: 0,
        }
    }

    /// Returns the chain of the newest full backup that has a cursor. The backups of `create` have none.
    /// Returns `None` if files of that backup or of the chain's newest one are missing.
    ///
    /// The chain ends before any manifest that is damaged or missing, so new backups do not depend on that one.
    pub(super) async fn find(repository: &Repository) -> Result<Option<Chain>> {
        let ids = repository.ids().await?;
        for (at, id) in ids.iter().enumerate().rev().filter(|(_, id)| id.is_full()) {
            let root = readable(repository.manifest(id).await)?;
            let Some(mut chain) = root.filter(|root| !root.cursor.is_empty()).map(Chain::new) else {
                continue;
            };
            let mut lengths = BTreeMap::from([(id.clone(), 0)]);
            let mut later = repository.manifests(ids[at + 1..].to_vec());
            while let Some((id, manifest)) = later.next().await {
                if let Some(newest) = readable(manifest)?
                    && let Some(length) = newest.parent.as_ref().and_then(|parent| lengths.get(parent))
                {
                    (chain.newest, chain.incrementals) = (newest, length + 1);
                    lengths.insert(id, chain.incrementals);
                }
            }
            let is_whole =
                is_complete(repository, &chain.root).await? && is_complete(repository, &chain.newest).await?;
            return Ok(is_whole.then_some(chain));
        }
        Ok(None)
    }

    /// Returns the manifest of the backup that the next one builds on.
    pub(super) fn newest(&self) -> &Manifest {
        &self.newest
    }

    /// Returns the number of incremental backups.
    pub(super) fn incrementals(&self) -> u64 {
        self.incrementals
    }

    /// Appends an incremental backup.
    pub(super) fn push(&mut self, manifest: Manifest) {
        self.newest = manifest;
        self.incrementals += 1;
    }

    /// Returns `true` if the chain is encrypted to exactly `recipients`, in any order.
    pub(super) fn has_recipients(&self, recipients: &[String]) -> bool {
        BTreeSet::from_iter(&self.newest.recipients) == BTreeSet::from_iter(recipients)
    }

    /// Returns `true` if the chain's full backup and its newest one are still in the repository. A rule of the
    /// bucket may delete old files. Fails if the repository itself is gone.
    pub(super) async fn exists(&self, job: &Job) -> Result<bool> {
        Ok(is_complete(&job.repository, &self.newest).await?
            && is_complete(&job.repository, &self.root).await?)
    }
}

/// Returns `true` if the manifest of a backup and all files that it lists exist.
async fn is_complete(repository: &Repository, manifest: &Manifest) -> Result<bool> {
    let objects = repository.list(&manifest.id.to_string()).await?;
    let paths: BTreeSet<&str> = objects.iter().map(|object| object.path.as_str()).collect();
    let mut names = manifest
        .contents
        .files()
        .map(|file| file.name.as_str())
        .chain([Manifest::FILE]);
    Ok(names.all(|name| paths.contains(manifest.id.path(name).as_str())))
}

/// Returns `None` for a manifest that is damaged, has a newer format or was deleted.
fn readable(manifest: Result<Manifest>) -> Result<Option<Manifest>> {
    match manifest {
        Err(error) if error.is_unreadable() || error.kind() == ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::S3Options;
    use crate::format::BackupId;
    use flotilla_client::protocol::spans::{KeySpan, Position};

    async fn add(
        repository: &Repository,
        time_ms: u64,
        parent: Option<&BackupId>,
        positions: usize,
    ) -> BackupId {
        let manifest = Manifest {
            id: parent.map_or(BackupId::full(time_ms), |_| BackupId::incremental(time_ms)),
            cluster: String::new(),
            parent: parent.cloned(),
            scope: Default::default(),
            recipients: Vec::new(),
            contents: Default::default(),
            cursor: vec![
                Position {
                    span: KeySpan::ALL,
                    version: time_ms
                };
                positions
            ],
        };
        repository.commit(&manifest).await.unwrap();
        manifest.id
    }

    #[tokio::test]
    async fn the_newest_sound_backup_of_the_newest_chain_is_continued() {
        let directory = tempfile::tempdir().unwrap();
        let repository =
            &Repository::open(directory.path().to_str().unwrap(), &S3Options::default()).unwrap();
        let found = async || {
            Chain::find(repository)
                .await
                .unwrap()
                .map(|chain| (chain.newest.id, chain.incrementals))
        };
        add(repository, 1, None, 0).await;
        assert_eq!(found().await, None);

        let old = add(repository, 2, None, 1).await;
        let new = add(repository, 3, None, 1).await;
        add(repository, 4, Some(&old), 1).await;
        add(repository, 5, None, 0).await;
        assert_eq!(found().await, Some((new.clone(), 0)));

        let first = add(repository, 6, Some(&new), 1).await;
        let second = add(repository, 7, Some(&first), 1).await;
        let third = add(repository, 8, Some(&second), 1).await;
        assert_eq!(found().await, Some((third, 3)));

        repository
            .put(&second.path(Manifest::FILE), "damaged".into())
            .await
            .unwrap();
        assert_eq!(found().await, Some((first, 1)));
    }
}
