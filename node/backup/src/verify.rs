//! Checks the backups in a repository, without a cluster.
//!
//! A backup is *sound* if its own files are intact and its parent is sound. Sizes and hashes are always checked.
//! Records are decoded as well, unless the backup is encrypted and no identity was given.

use crate::encryption::Identity;
use crate::error::{Error, ErrorKind, Result};
use crate::findings::Findings;
use crate::format::{BackupId, Manifest, Part};
use crate::part::PartReader;
use crate::progress::Progress;
use crate::repository::Repository;
use futures_util::future::LocalBoxFuture;
use futures_util::{StreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};
use tokio::sync::Semaphore;

/// The number of files that are read at once.
const FILES_AT_ONCE: usize = 8;

/// The outcome of [`verify`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verification {
    /// The backups that were to be checked, from the oldest to the newest.
    pub verdicts: Vec<Verdict>,
    /// The newest sound backup of the repository. If only one chain was to be checked and it is sound, this is
    /// its last backup.
    pub newest_sound: Option<BackupId>,
    /// The backup that a restore chooses by default, whether it is sound or not.
    pub newest: Option<BackupId>,
    /// The results for the files of all backups that were read, for [`Findings::update_marks`].
    pub findings: Findings,
}

/// The result of checking one backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verdict {
    /// The backup.
    pub id: BackupId,
    /// One error for each of its own files that cannot be read, and one if its parent is missing.
    pub faults: Vec<Error>,
    /// The nearest ancestor that has a fault.
    pub faulty_ancestor: Option<BackupId>,
    /// The number of records, if all of them were decoded.
    pub records: Option<u64>,
}

impl Verdict {
    /// Returns `true` if no fault was found in the backup or in its ancestors.
    pub fn is_sound(&self) -> bool {
        self.faults.is_empty() && self.faulty_ancestor.is_none()
    }
}

/// Checks the chain of backup `id`, or all backups. `progress` counts stored bytes and decoded records.
///
/// # Errors
///
/// Fails if the repository is unreachable or empty, if `id` does not exist, or if the identity does not fit.
/// Damage is not an error, but a part of the result.
pub fn verify<'a>(
    repository: &'a Repository,
    id: Option<&'a BackupId>,
    identity: Option<&'a Identity>,
    progress: &'a Progress,
) -> LocalBoxFuture<'a, Result<Verification>> {
    Box::pin(async move {
        let mut all = repository.ids_in_order_taken().await?;
        let mut verifier = Verifier {
            repository,
            identity,
            progress,
            readers: Semaphore::new(FILES_AT_ONCE),
            manifests: repository.survey(all.clone()).await?,
            verdicts: BTreeMap::new(),
            findings: Findings::default(),
        };
        all.retain(|id| verifier.manifests.contains_key(id));
        let wanted = match id {
            None if all.is_empty() => return Err(repository.empty()),
            None => all.clone(),
            Some(id) if all.contains(id) => verifier.unchecked_chain(id),
            Some(id) => return Err(repository.no_such_backup(id)),
        };
        verifier.check_all(&wanted).await?;
        let mut newest_sound = id.filter(|id| verifier.is_sound(id)).cloned();
        for candidate in all.iter().rev() {
            if newest_sound.is_none() {
                verifier.check_all(&verifier.unchecked_chain(candidate)).await?;
                newest_sound = verifier.is_sound(candidate).then(|| candidate.clone());
            }
        }
        let mut verdicts: Vec<Verdict> = wanted
            .iter()
            .filter_map(|id| verifier.verdicts.remove(id))
            .collect();
        verdicts.sort_by(|a, b| a.id.cmp(&b.id));
        Ok(Verification {
            verdicts,
            newest_sound,
            newest: all.pop(),
            findings: verifier.findings,
        })
    })
}

struct Verifier<'a> {
    repository: &'a Repository,
    identity: Option<&'a Identity>,
    progress: &'a Progress,
    /// Bounds the files in flight, whether they belong to one large backup or to many small ones.
    readers: Semaphore,
    manifests: BTreeMap<BackupId, Result<Manifest>>,
    verdicts: BTreeMap<BackupId, Verdict>,
    findings: Findings,
}

impl Verifier<'_> {
    fn is_sound(&self, id: &BackupId) -> bool {
        self.verdicts.get(id).is_some_and(Verdict::is_sound)
    }

    fn manifest(&self, id: &BackupId) -> Option<&Manifest> {
        self.manifests.get(id)?.as_ref().ok()
    }

    /// Returns backup `id` and its ancestors, each before its parent, up to the first that has a verdict.
    fn unchecked_chain(&self, id: &BackupId) -> Vec<BackupId> {
        let mut seen = BTreeSet::new();
        let chain = std::iter::successors(Some(id), |id| self.manifest(id)?.parent.as_ref());
        let unchecked =
            chain.take_while(|id| self.manifests.contains_key(id) && !self.verdicts.contains_key(id));
        unchecked.take_while(|id| seen.insert(*id)).cloned().collect()
    }

    /// Gives a verdict to each of `ids`. Their ancestors must be among them, or have a verdict already.
    async fn check_all(&mut self, ids: &[BackupId]) -> Result<()> {
        let bytes = ids
            .iter()
            .filter_map(|id| self.manifest(id))
            .map(|manifest| manifest.contents.stored_bytes());
        self.progress
            .set_total(bytes.fold(self.progress.bytes(), u64::saturating_add));
        let mut checked: BTreeMap<BackupId, Verdict> = BTreeMap::new();
        let mut checks = stream::iter(ids)
            .map(|id| self.check(id))
            .buffer_unordered(FILES_AT_ONCE);
        while let Some(verdict) = checks.next().await {
            checked.extend(verdict?.map(|verdict| (verdict.id.clone(), verdict)));
        }
        drop(checks);
        for (id, verdict) in &checked {
            let is_damage = |fault: &&Error| fault.kind() != ErrorKind::NewerFormat;
            self.findings
                .add(id, verdict.faults.iter().find(is_damage).cloned());
        }
        // A backup without a verdict was pruned meanwhile.
        for id in ids.iter().filter(|id| !checked.contains_key(id)) {
            self.manifests.remove(id);
        }
        for id in ids {
            let parents_first = self.unchecked_chain(id).into_iter().rev();
            for verdict in parents_first.filter_map(|id| checked.remove(&id)) {
                self.verdicts
                    .insert(verdict.id.clone(), self.with_parent(verdict));
            }
        }
        Ok(())
    }

    /// Completes the verdict on a backup's own files with the verdict on its parent.
    fn with_parent(&self, mut verdict: Verdict) -> Verdict {
        let Some((child, parent)) = self
            .manifest(&verdict.id)
            .and_then(|child| Some((child, child.parent.as_ref()?)))
        else {
            return verdict;
        };
        let is_foreign = self
            .manifest(parent)
            .is_some_and(|parent| !parent.may_precede(child));
        match self.verdicts.get(parent).filter(|_| !is_foreign) {
            Some(of_parent) if of_parent.faults.is_empty() => {
                verdict.faulty_ancestor.clone_from(&of_parent.faulty_ancestor)
            }
            Some(_) => verdict.faulty_ancestor = Some(parent.clone()),
            None if self.manifests.contains_key(parent) => verdict
                .faults
                .push(self.repository.wrong_parent(&child.id, parent)),
            None => verdict
                .faults
                .push(self.repository.missing_parent(&child.id, parent)),
        }
        verdict
    }

    /// Checks the files of one backup. Returns `None` if the backup was pruned meanwhile.
    async fn check(&self, id: &BackupId) -> Result<Option<Verdict>> {
        let (faults, records) = match &self.manifests[id] {
            Ok(manifest) => self.check_files(manifest).await?,
            Err(error) => (vec![error.clone()], None),
        };
        let is_gone = |error: Error| error.kind() == ErrorKind::NotFound;
        if !faults.is_empty() && self.repository.manifest(id).await.is_err_and(is_gone) {
            return Ok(None);
        }
        Ok(Some(Verdict {
            id: id.clone(),
            faults,
            faulty_ancestor: None,
            records,
        }))
    }

    /// Returns the faults in a backup's files, and the number of records if all were decoded.
    async fn check_files(&self, manifest: &Manifest) -> Result<(Vec<Error>, Option<u64>)> {
        let id = &manifest.id;
        let contents = &manifest.contents;
        let mut index_fault = None;
        if self.identity.is_some() || !manifest.is_encrypted() {
            match self.repository.read_index(manifest, self.identity).await {
                Ok(index) => {
                    self.progress
                        .add(contents.indexes.iter().map(|file| file.bytes).sum(), 0);
                    let faults = self
                        .faults(index.parts.iter().map(|part| self.decode(id, part)))
                        .await?;
                    let records = faults.is_empty().then_some(contents.counts.records);
                    return Ok((faults, records));
                }
                Err(error) if error.is_unreadable() => index_fault = Some(error),
                Err(error) => return Err(error),
            }
        }
        let checks = contents
            .files()
            .map(|file| self.repository.check_file(id, file, self.progress));
        let mut faults = self.faults(checks).await?;
        faults.extend(index_fault.filter(|fault| !faults.contains(fault)));
        Ok((faults, None))
    }

    /// Runs the checks of some files, and returns their faults in order.
    async fn faults(
        &self,
        checks: impl Iterator<Item = impl Future<Output = Result<()>>>,
    ) -> Result<Vec<Error>> {
        let limited = checks.map(|check| async {
            let _permit = self.readers.acquire().await;
            check.await
        });
        let mut results = stream::iter(limited).buffered(FILES_AT_ONCE);
        let mut faults = Vec::new();
        while let Some(result) = results.next().await {
            match result {
                Err(error) if error.is_unreadable() => faults.push(error),
                other => other?,
            }
        }
        Ok(faults)
    }

    async fn decode(&self, id: &BackupId, part: &Part) -> Result<()> {
        let mut reader = PartReader::open(self.repository, id, part, self.identity);
        while let Some(record) = reader.next().await? {
            self.progress.add(0, u64::from(record.part().is_none()));
        }
        self.progress.add(part.file.bytes, 0);
        Ok(())
    }
}

#[cfg(test)]
mod tests;
