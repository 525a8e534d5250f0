//! Determines which backups can be restored, without reading their parts.
//!
//! An inspection compares a listing of the repository with the manifests. It finds files that are missing or have
//! another size, damaged manifests, lost parents, and the marks that `verify` has left. An [`Inspector`] keeps the
//! manifests that it has read, so a further inspection costs little more than the listing.

use crate::error::{Error, ErrorKind, Result};
use crate::findings::{Findings, marked_fault};
use crate::folder::Folder;
use crate::format::{BackupId, Manifest};
use crate::repository::{Object, Repository};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The pause after an inspection, as a multiple of its duration. It limits the requests to a large repository.
const PAUSE_FACTOR: u32 = 20;
/// The longest pause between two inspections.
const PAUSE_MAX: Duration = Duration::from_secs(300);

/// The state that repeated inspections of one repository share.
#[derive(Debug, Default)]
pub struct Inspector {
    /// The readable manifests without their cursors, each with the object that it was read from.
    manifests: BTreeMap<BackupId, (Object, Arc<Manifest>)>,
    /// The end of the pause after the last inspection.
    next: Option<Instant>,
}

/// The summary of an inspection. The default describes a repository without backups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Condition {
    /// The time of the newest backup that can be restored and has all keys in use, in milliseconds since
    /// 1970. It is never in the future.
    pub restorable_ms: Option<u64>,
    /// Whether the repository has a backup, and the newest one can be restored.
    pub is_newest_restorable: bool,
    /// The fault of the newest backup that has one.
    pub fault: Option<Error>,
    /// A backup whose time is in the future.
    pub future: Option<BackupId>,
    /// The times from the oldest backup to the newest one, whether they can be restored or not.
    pub times_ms: Option<RangeInclusive<u64>>,
}

/// The inspected backups by their IDs.
pub(crate) type Inspection = BTreeMap<BackupId, InspectedBackup>;

/// The result of an inspection for one backup.
#[derive(Debug)]
pub(crate) struct InspectedBackup {
    pub(crate) folder: Folder,
    /// The time at which the manifest was written, by the clock of the storage.
    pub(crate) written_ms: u64,
    /// The manifest without its cursor, unless it is damaged or has a newer format.
    pub(crate) manifest: Option<Arc<Manifest>>,
    /// A fault in the backup's own files, or in its link to its parent.
    fault: Option<Error>,
    /// If the backup can be restored, its oldest inspected ancestor and the number of links to that ancestor.
    pub(crate) origin: Option<(BackupId, u64)>,
}

impl Inspector {
    /// Returns `true` if the pause after the last inspection has passed.
    pub fn is_due(&self) -> bool {
        self.next.is_none_or(|next| next <= Instant::now())
    }

    /// Ends the pause, so that [`Inspector::is_due`] returns `true` until an inspection succeeds.
    pub fn end_pause(&mut self) {
        self.next = None;
    }

    /// Inspects the backups of `cluster`, and summarizes them. `findings` take precedence over the marks.
    ///
    /// # Errors
    ///
    /// Fails if the repository is unreachable, and with `NotFound` if its directory does not exist.
    pub async fn condition(
        &mut self,
        repository: &Repository,
        cluster: &str,
        findings: &Findings,
    ) -> Result<Condition> {
        let mut backups = self.inspect(repository, None, findings).await?;
        backups.retain(|_, backup| backup.manifest.as_ref().is_none_or(|it| it.cluster == cluster));
        Ok(summarize(&backups, crate::target::now_ms()))
    }

    /// Inspects the backups from `first` on, or all of them. Earlier backups are presumed to be sound.
    pub(crate) async fn inspect(
        &mut self,
        repository: &Repository,
        first: Option<&BackupId>,
        findings: &Findings,
    ) -> Result<Inspection> {
        let start = Instant::now();
        self.next = None;
        let mut backups = self.list(repository, first, findings).await?;
        if backups.values().any(|backup| backup.fault.is_some()) {
            // A listing is not atomic, so a backup that is being written or pruned may seem to lack a file or its
            // parent. A fault therefore counts only if two listings show it.
            let earlier = std::mem::replace(&mut backups, self.list(repository, first, findings).await?);
            for (id, backup) in &mut backups {
                let is_confirmed = earlier.get(id).is_some_and(|earlier| earlier.fault.is_some());
                backup.fault.take_if(|_| !is_confirmed);
            }
        }
        trace_origins(&mut backups);
        self.next = Some(Instant::now() + PAUSE_MAX.min(start.elapsed() * PAUSE_FACTOR));
        Ok(backups)
    }

    /// Returns the backups of one listing with their own faults.
    async fn list(
        &mut self,
        repository: &Repository,
        first: Option<&BackupId>,
        findings: &Findings,
    ) -> Result<Inspection> {
        let mut earlier = Folder::group(&repository.list("").await?);
        earlier.retain(|_, folder| folder.manifest().is_some());
        let folders = match first {
            Some(first) => earlier.split_off(first),
            None => std::mem::take(&mut earlier),
        };
        let mut unreadable = self.read_manifests(repository, &folders).await?;
        let mut backups = Inspection::new();
        for (id, folder) in folders {
            let manifest = self.manifests.get(&id).map(|(_, manifest)| manifest.clone());
            let fault = match (&manifest, unreadable.remove(&id)) {
                (Some(manifest), _) => file_fault(repository, &folder, manifest, findings),
                (None, Some(error)) => Some(error).filter(|error| error.kind() != ErrorKind::NewerFormat),
                // The backup was pruned after the listing.
                (None, None) => continue,
            };
            let backup = InspectedBackup {
                written_ms: folder.manifest().map_or(0, |object| object.modified_ms),
                folder,
                manifest,
                fault,
                origin: None,
            };
            backups.insert(id, backup);
        }
        for (id, (_, child)) in &self.manifests {
            let parent = child.parent.as_ref();
            let fault = parent
                .filter(|parent| !earlier.contains_key(parent))
                .and_then(|parent| link_fault(repository, child, parent, &backups));
            if let Some(backup) = backups.get_mut(id) {
                backup.fault = backup.fault.take().or(fault);
            }
        }
        Ok(backups)
    }

    /// Reads the manifests that are new or have changed. Returns the errors of those that are unreadable.
    async fn read_manifests(
        &mut self,
        repository: &Repository,
        folders: &BTreeMap<BackupId, Folder>,
    ) -> Result<BTreeMap<BackupId, Error>> {
        let listed = |id: &BackupId| folders.get(id).and_then(Folder::manifest);
        self.manifests
            .retain(|id, (object, _)| listed(id) == Some(object));
        let unknown = folders.keys().filter(|id| !self.manifests.contains_key(id));
        let mut unreadable = BTreeMap::new();
        for (id, manifest) in repository.survey(unknown.cloned().collect()).await? {
            match (manifest, listed(&id)) {
                (Ok(manifest), Some(object)) => {
                    drop(self.manifests.insert(id, (object.clone(), manifest.into())))
                }
                (Err(error), _) => drop(unreadable.insert(id, error)),
                (Ok(_), None) => {}
            }
        }
        Ok(unreadable)
    }
}

/// Returns the fault in a backup's files that the listing, the findings or a mark shows.
fn file_fault(
    repository: &Repository,
    folder: &Folder,
    manifest: &Manifest,
    findings: &Findings,
) -> Option<Error> {
    let marked = || marked_fault(repository, folder);
    let read = || {
        findings
            .get(&folder.id)
            .map_or_else(marked, Option::<&Error>::cloned)
    };
    folder.first_fault(repository, manifest).or_else(read)
}

/// Returns an error if `parent` is missing, or belongs to another cluster or scope than `child`.
fn link_fault(
    repository: &Repository,
    child: &Manifest,
    parent: &BackupId,
    backups: &Inspection,
) -> Option<Error> {
    let Some(listed) = backups.get(parent) else {
        return Some(repository.missing_parent(&child.id, parent));
    };
    let is_foreign = listed.manifest.as_ref().is_some_and(|it| !it.may_precede(child));
    is_foreign.then(|| repository.wrong_parent(&child.id, parent))
}

/// Sets the origin of each backup that has no fault and no faulty ancestor.
fn trace_origins(backups: &mut Inspection) {
    let mut children: BTreeMap<BackupId, Vec<BackupId>> = BTreeMap::new();
    let mut reached = Vec::new();
    for (id, backup) in backups.iter().filter(|(_, backup)| backup.fault.is_none()) {
        let parent = backup.manifest.as_ref().and_then(|it| it.parent.as_ref());
        match parent.filter(|parent| backups.contains_key(parent)) {
            Some(parent) => children.entry(parent.clone()).or_default().push(id.clone()),
            None => reached.push((id.clone(), id.clone(), 0)),
        }
    }
    while let Some((id, origin, links)) = reached.pop() {
        let next = children.remove(&id).into_iter().flatten();
        reached.extend(next.map(|child| (child, origin.clone(), links + 1)));
        backups
            .entry(id)
            .and_modify(|backup| backup.origin = Some((origin, links)));
    }
}

fn summarize(backups: &Inspection, now_ms: u64) -> Condition {
    let future = backups.keys().next_back().filter(|id| id.is_future(now_ms));
    let taken_ms = |backup: &InspectedBackup| backup.folder.id.taken_ms(backup.written_ms, future.is_some());
    let is_restorable = |backup: &&InspectedBackup| backup.origin.is_some();
    let earliest = backups
        .iter()
        .map(|(id, backup)| id.time_ms().min(backup.written_ms));
    let has_all_keys =
        |backup: &&InspectedBackup| backup.manifest.as_ref().is_none_or(|it| it.has_keys_in_use());
    let restorable = backups
        .values()
        .filter(is_restorable)
        .filter(has_all_keys)
        .map(taken_ms);
    Condition {
        restorable_ms: restorable
            .filter(|time_ms| !crate::format::is_future(*time_ms, now_ms))
            .max(),
        is_newest_restorable: backups
            .values()
            .max_by_key(|it| taken_ms(it))
            .filter(is_restorable)
            .is_some(),
        fault: backups.values().rev().find_map(|backup| backup.fault.clone()),
        future: future.cloned(),
        times_ms: earliest
            .min()
            .zip(backups.keys().next_back())
            .map(|(first, last)| first..=last.time_ms()),
    }
}

#[cfg(test)]
mod tests;
