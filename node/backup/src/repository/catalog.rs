//! Finds the backups in a repository, and commits new ones.
//!
//! A backup is chosen from a listing, and only then is its manifest read. So a damaged manifest affects only the
//! chains that contain it, and it is reported instead of being passed over for an older backup.

use super::{Object, Repository};
use crate::error::{Error, ErrorKind, Result};
use crate::format::{BackupId, DecodeError, FLUSH_LEAD_MS, Manifest, format_time};
use futures_util::{Stream, StreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};

/// The number of manifests that are fetched at once.
const MANIFESTS_AT_ONCE: usize = 32;

impl Object {
    /// Returns the backup in whose folder the object lies, and the object's name there.
    pub fn in_backup(&self) -> Option<(BackupId, &str)> {
        let (folder, name) = self.path.split_once('/')?;
        Some((folder.parse().ok()?, name))
    }
}

impl Repository {
    /// Completes a backup by writing its manifest.
    ///
    /// # Errors
    ///
    /// Fails if the manifest is inconsistent, if its parent or one of its files is missing, or if it exists.
    pub async fn commit(&self, manifest: &Manifest) -> Result<()> {
        let id = &manifest.id;
        let failed =
            |why: String| Error::new(ErrorKind::Failed, format!("cannot complete backup {id}: {why}"));
        manifest.check().map_err(failed)?;
        let listed = self.list(&id.to_string()).await?;
        let sizes: BTreeMap<String, u64> = listed
            .into_iter()
            .map(|object| (object.path, object.bytes))
            .collect();
        if let Some(file) = manifest
            .contents
            .files()
            .find(|file| sizes.get(&id.path(&file.name)) != Some(&file.bytes))
        {
            return Err(failed(format!(
                "{} is missing or incomplete",
                self.locate(&id.path(&file.name))
            ))
            .with_hint("check that all processes of the backup use the same repository"));
        }
        if let Some(parent) = &manifest.parent
            && self.read(&parent.path(Manifest::FILE), 0..1).await?.is_none()
        {
            return Err(self.missing_parent(id, parent));
        }
        self.put_new(&id.path(Manifest::FILE), manifest.encode()).await
    }

    /// Returns the IDs of all backups that have a manifest, from the oldest to the newest. Reads no manifest.
    ///
    /// # Errors
    ///
    /// Fails if the repository cannot be listed.
    pub async fn ids(&self) -> Result<Vec<BackupId>> {
        Ok(self.listed().await?.into_iter().map(|(id, _)| id).collect())
    }

    /// Returns the IDs like [`Repository::ids`], but puts a backup from the future before those that followed
    /// it.
    pub(crate) async fn ids_in_order_taken(&self) -> Result<Vec<BackupId>> {
        Ok(in_order_taken(self.listed().await?))
    }

    /// Returns the IDs like [`Repository::ids`], each with the time at which its manifest was written.
    async fn listed(&self) -> Result<Vec<(BackupId, u64)>> {
        let backup = |object: &Object| {
            let (id, name) = object.in_backup()?;
            (name == Manifest::FILE).then_some((id, object.modified_ms))
        };
        Ok(self.list("").await?.iter().filter_map(backup).collect())
    }

    /// Returns the manifest of a backup.
    ///
    /// # Errors
    ///
    /// Fails with `NotFound` if there is no such backup, and with `Damaged` or `NewerFormat` if its manifest
    /// cannot be read.
    pub async fn manifest(&self, id: &BackupId) -> Result<Manifest> {
        let path = id.path(Manifest::FILE);
        let bytes = self.get(&path).await?.ok_or_else(|| self.no_such_backup(id))?;
        let decoded = Manifest::decode(&bytes).and_then(|manifest| {
            if manifest.id == *id {
                Ok(manifest)
            } else {
                Err(DecodeError::Damaged(format!(
                    "it describes backup {}",
                    manifest.id
                )))
            }
        });
        decoded.map_err(|error| error.in_file(&self.locate(&path)))
    }

    /// Returns the manifest of a backup, or `None` if it is damaged, has a newer format or was deleted.
    pub(crate) async fn readable_manifest(&self, id: &BackupId) -> Result<Option<Manifest>> {
        match self.manifest(id).await {
            Err(error) if error.is_unreadable() || error.kind() == ErrorKind::NotFound => Ok(None),
            other => other.map(Some),
        }
    }

    /// Returns the result of [`Repository::manifest`] for each of `ids` in turn, and fetches several at once.
    pub fn manifests(
        &self,
        ids: Vec<BackupId>,
    ) -> impl Stream<Item = (BackupId, Result<Manifest>)> + Send + Unpin + use<> {
        let repository = self.clone();
        let fetches = stream::iter(ids).map(move |id| {
            let repository = repository.clone();
            async move {
                let manifest = repository.manifest(&id).await;
                (id, manifest)
            }
        });
        fetches.buffered(MANIFESTS_AT_ONCE)
    }

    /// Returns the manifest of each of `ids`, or the reason why it is unreadable. Omits the cursors, which can be
    /// large, and the backups that no longer exist.
    ///
    /// # Errors
    ///
    /// Fails if the storage is unreachable or rejects a read.
    pub async fn survey(&self, ids: Vec<BackupId>) -> Result<BTreeMap<BackupId, Result<Manifest>>> {
        let mut fetched = self.manifests(ids);
        let mut manifests = BTreeMap::new();
        while let Some((id, manifest)) = fetched.next().await {
            match manifest.map(|manifest| Manifest {
                cursor: Vec::new(),
                ..manifest
            }) {
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) if !error.is_unreadable() => return Err(error),
                manifest => drop(manifests.insert(id, manifest)),
            }
        }
        Ok(manifests)
    }

    /// Returns the manifest of the newest backup that is not later than `time_ms`. Pass `u64::MAX` for the newest.
    /// A backup from the future does not take precedence over those that were taken after it was written.
    ///
    /// If `time_ms` is the moment before a flush, returns the backup of that flush although it is slightly later, because
    /// the previous one lacks the writes of up to a whole interval.
    ///
    /// # Errors
    ///
    /// Fails with `NotFound` if there is no such backup, and otherwise like [`Repository::manifest`].
    pub async fn at(&self, time_ms: u64) -> Result<Manifest> {
        let listed = self.listed().await?;
        if let Some(manifest) = self.before_flush(&listed, time_ms).await? {
            return Ok(manifest);
        }
        let eligible = listed.iter().filter(|(id, _)| id.time_ms() <= time_ms);
        let newest = in_order_taken(eligible.cloned().collect()).pop();
        match (newest, listed.first()) {
            (Some(id), _) => self.manifest(&id).await,
            (None, Some((oldest, _))) => {
                let wanted = format_time(time_ms);
                let oldest = format_time(oldest.time_ms());
                let message = format!("no backup is as old as {wanted}: the oldest is of {oldest}");
                Err(Error::new(ErrorKind::NotFound, message)
                    .with_hint("run `flotilla backup ls` to list the backups"))
            }
            (None, None) => Err(self.empty()),
        }
    }

    /// Returns the manifest of the first backup of `listed` that a flush has caused, and that stands for `time_ms`.
    async fn before_flush(&self, listed: &[(BackupId, u64)], time_ms: u64) -> Result<Option<Manifest>> {
        let ids = listed.iter().map(|(id, _)| id);
        let later = ids.filter(|id| id.time_ms() >= time_ms && !id.is_full());
        let is_near = |(at, id): &(usize, &BackupId)| *at == 0 || id.time_ms() - time_ms <= FLUSH_LEAD_MS;
        let near = later.enumerate().take_while(is_near).map(|(_, id)| id.clone());
        // A later backup that is damaged must not prevent the restore of an earlier one.
        let manifests = self.survey(near.collect()).await?.into_values().flatten();
        let stands_for_time = |manifest: &Manifest| {
            let from_ms = manifest.contents.before_flush_from_ms;
            from_ms.is_some_and(|from_ms| from_ms <= time_ms)
        };
        match manifests.filter(stands_for_time).min_by_key(Manifest::time_ms) {
            Some(found) => self.manifest(&found.id).await.map(Some),
            None => Ok(None),
        }
    }

    /// Returns the first backup with the state of `tenant` just before a flush that closely follows `time_ms`.
    ///
    /// Such a backup has the time of its other tenants, which is much later if `backup follow` was not running.
    pub(crate) async fn before_flush_of(&self, tenant: &str, time_ms: u64) -> Result<Option<BackupId>> {
        let lead_end_ms = time_ms.saturating_add(FLUSH_LEAD_MS);
        for id in self.ids().await? {
            if id.is_full() || id.time_ms() < time_ms {
                continue;
            }
            let Some(manifest) = self.readable_manifest(&id).await? else {
                continue;
            };
            let found = manifest
                .contents
                .tenants
                .iter()
                .find(|other| other.name == tenant);
            let flush_ms = found.and_then(|found| found.before_flush_at_ms);
            if flush_ms.is_some_and(|flush_ms| (time_ms..=lead_end_ms).contains(&flush_ms)) {
                return Ok(Some(id));
            }
            if flush_ms.unwrap_or(id.time_ms()) > lead_end_ms {
                break;
            }
        }
        Ok(None)
    }

    /// Returns the manifests that a restore of backup `id` needs: the full backup first, and `id` last.
    ///
    /// # Errors
    ///
    /// Fails like [`Repository::manifest`] for any of them, and with `Damaged` if a parent is missing or foreign.
    pub async fn chain(&self, id: &BackupId) -> Result<Vec<Manifest>> {
        let mut chain = vec![self.manifest(id).await?];
        if id.is_full() {
            return Ok(chain);
        }
        // A parent is usually the preceding incremental backup, so those are fetched ahead.
        let earlier = self
            .ids()
            .await?
            .into_iter()
            .rev()
            .filter(|other| other < id && !other.is_full());
        let mut ahead = self.manifests(earlier.collect()).peekable();
        let mut seen = BTreeSet::from([id.clone()]);
        while let Some((child, parent)) = chain
            .last()
            .and_then(|child| Some((child, child.parent.clone()?)))
        {
            if !seen.insert(parent.clone()) {
                return Err(self.wrong_parent(&child.id, &parent));
            }
            let mut fetched = None;
            while !parent.is_full() && fetched.is_none() {
                match std::pin::Pin::new(&mut ahead)
                    .next_if(|(other, _)| *other >= parent)
                    .await
                {
                    Some((other, manifest)) => fetched = (other == parent).then_some(manifest),
                    None => break,
                }
            }
            let fetched = match fetched {
                Some(manifest) => manifest,
                None => self.manifest(&parent).await,
            };
            match fetched {
                Ok(manifest) if manifest.may_precede(child) => chain.push(manifest),
                Ok(_) => return Err(self.wrong_parent(&child.id, &parent)),
                Err(error) if error.kind() == ErrorKind::NotFound => {
                    return Err(self.missing_parent(&child.id, &parent));
                }
                Err(error) => return Err(error),
            }
        }
        chain.reverse();
        Ok(chain)
    }

    pub(crate) fn no_such_backup(&self, id: &BackupId) -> Error {
        Error::new(
            ErrorKind::NotFound,
            format!("{} has no backup {id}", self.location),
        )
        .with_hint("run `flotilla backup ls` to list the backups")
    }

    /// Returns the error for a repository without a backup.
    pub(crate) fn empty(&self) -> Error {
        let error = Error::new(ErrorKind::NotFound, format!("{} has no backup", self.location));
        let (parent, name) = self.location.rsplit_once('/').unwrap_or((".", &self.location));
        match name.parse::<BackupId>() {
            Ok(id) => error.with_hint(format!(
                "this is the folder of one backup: pass the repository {parent}, and select the backup with --id {id}"
            )),
            Err(_) => error.with_hint("check the repository's name, or run `flotilla backup create`"),
        }
    }

    pub(crate) fn missing_parent(&self, child: &BackupId, parent: &BackupId) -> Error {
        self.missing(&parent.path(Manifest::FILE))
            .context(format!("backup {child} has lost its parent"))
    }

    pub(crate) fn wrong_parent(&self, child: &BackupId, parent: &BackupId) -> Error {
        let how = format!("its parent {parent} has another cluster or scope, or is its descendant");
        DecodeError::Damaged(how).in_file(&self.locate(&child.path(Manifest::FILE)))
    }
}

/// Returns the IDs of `listed` in the order in which the backups were taken. Each ID comes with the time at
/// which its manifest was written.
fn in_order_taken(mut listed: Vec<(BackupId, u64)>) -> Vec<BackupId> {
    let now_ms = crate::target::now_ms();
    // No tolerance applies here, because a clock that was a minute ahead also reverses two backups.
    let has_future = listed.iter().any(|(id, _)| id.time_ms() > now_ms);
    listed.sort_by_key(|(id, written_ms)| id.taken_ms(*written_ms, has_future));
    listed.into_iter().map(|(id, _)| id).collect()
}
