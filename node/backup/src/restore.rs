//! Restores a backup into a running cluster.
//!
//! A restore fences its target, loads all of it, and removes the fence, so clients never see a part of the keys. Its
//! only state is that fence (`fence.rs`), so any process can resume it, and several can share it. All checks come
//! before the first write.

mod abort;
mod fence;
mod load;
mod name;
mod room;
mod target_keys;

pub use abort::{Abort, AbortEffect};
pub use load::Tally;

use crate::cut::fences::FencePart;
use crate::cut::fences::unfinished_import;
use crate::cut::{Cluster, Scope};
use crate::format::{BackupId, Criterion, Purpose, RestoreIdentity, RestoreTarget};
use crate::merge::{Chain, Choice, Mapping, Section, Selection, doubts};
use crate::share::Share;
use crate::target::{ClusterClock, Limits, Routes};
use crate::{Error, ErrorKind, Progress, RateLimit, Result, pieces};
use fence::{Fence, Fences, Phase};
use flotilla_client::SpanError;
use flotilla_client::internal::protocol::spans::{KeySpan, SpanRefusal};
use flotilla_kv::database;
use futures_util::future::LocalBoxFuture;
use load::Deadlines;
use room::Room;

/// The distance between the backup's highest version and the restored versions. It exceeds the number of writes that
/// the original cluster can have made after the backup, so no version that a client remembers matches again.
const VERSION_GAP: u64 = 1 << 40;

/// The choices of a restore other than the backup and the keys.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The way in which the backup was chosen.
    pub choice: Choice,
    /// Whether the keys that the target has are replaced. Otherwise it must have none.
    pub replaces: bool,
    /// Whether each key gets the time to live that it had at the backup, instead of its deadline.
    pub shifts_deadlines: bool,
    /// The share of the sections that this process loads.
    pub share: Share,
    /// The limit for the keys and values that this process loads.
    pub rate: RateLimit,
    /// The limits of the cluster.
    pub limits: Limits,
    /// The option `split.bytes` of the cluster.
    pub split_bytes: u64,
    /// For each node, the bytes that it can write before it refuses writes, or `u64::MAX` if that is unknown.
    pub free_bytes: Vec<u64>,
    /// Whether the users are restored too, so that a backup without keys is of use.
    pub has_users: bool,
    /// The name of the tenant in the target, if the operator has chosen one.
    pub tenant: Option<String>,
    /// The name of the tenant in the backup, if it is another one.
    pub source_tenant: Option<String>,
}

/// A restore that has inspected its target, and has changed nothing yet.
pub struct Restore {
    cluster: Cluster,
    clock: ClusterClock,
    selection: Selection,
    settings: Settings,
    /// The stored keys of the target.
    spans: Vec<KeySpan>,
    /// The name of the fence.
    name: String,
    identity: RestoreIdentity,
    /// The phase in which the restore is resumed, or `None` if it is new.
    phase: Option<Phase>,
    /// Whether the restore is new, and its target has no keys.
    is_target_empty: bool,
    room: Room,
    warnings: Vec<String>,
}

/// The result of one process's part in a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// The keys that this process has loaded or left out.
    pub tally: Tally,
    /// Whether the restore is complete. Otherwise the last of the other shares completes it.
    pub is_complete: bool,
}

fn criterion_of(choice: &Choice) -> Criterion {
    match choice {
        Choice::At(time_ms) => Criterion::Time(*time_ms),
        Choice::Id(_) => Criterion::Id,
        Choice::Newest => Criterion::Newest,
    }
}

/// Returns the backup that an interrupted restore with the same `choice`, `mapping` and `tenant` has begun to load.
///
/// A newer backup may fit the choice by now and have other tenants, so call this before the tenants are mapped.
///
/// # Errors
///
/// Fails if a range does not respond.
pub fn begun_backup<'a>(
    cluster: &'a Cluster,
    choice: &'a Choice,
    mapping: &'a Mapping,
    tenant: Option<&'a str>,
) -> LocalBoxFuture<'a, Result<Option<BackupId>>> {
    Box::pin(async move {
        let target = name::target_of(mapping, tenant);
        let criterion = criterion_of(choice);
        for span in Scope::of_tenant(cluster.tenant()).spans() {
            for part in cluster.fences(&span).await? {
                if let Some(begun) = part.purpose.restore()
                    && begun.target == target
                    && begun.chosen_by == criterion
                    && criterion != Criterion::Id
                {
                    return Ok(Some(begun.backup.clone()));
                }
            }
        }
        Ok(None)
    })
}

impl Restore {
    /// Inspects the target. If the same restore was interrupted there, its backup replaces the selected one.
    ///
    /// # Errors
    ///
    /// Fails with `Conflict` if another restore has a fence in the target, or if the target has keys that are not
    /// to be replaced. Also fails with `Conflict` if the backup may lack live keys, or if keys would be replaced
    /// with a state that is probably not the intended one, unless the backup was chosen by its ID.
    /// Fails if a range does not respond.
    pub async fn inspect(cluster: &Cluster, selection: Selection, settings: Settings) -> Result<Restore> {
        let mapping = &selection.mapping;
        let identity = RestoreIdentity {
            backup: selection.backup.clone(),
            target: name::target_of(mapping, settings.tenant.as_deref()),
            source_tenant: settings.source_tenant.clone(),
            source_prefix: name::source_prefix_of(mapping),
            replaces: settings.replaces,
            shifts_deadlines: settings.shifts_deadlines,
            chosen_by: criterion_of(&settings.choice),
        };
        let mut restore = Restore {
            cluster: cluster.clone(),
            clock: ClusterClock::read(cluster).await?,
            spans: mapping.target().spans(),
            room: Room::new(&settings.free_bytes, Routes::fetch(cluster).await?.replicas()),
            warnings: Vec::new(),
            selection,
            settings,
            name: name::of(&identity),
            identity,
            phase: None,
            is_target_empty: false,
        };
        let fences = restore.fences().await?;
        match (fences.own, fences.foreign) {
            (Some(fence), _) => restore.adopt(fence)?,
            (None, Some(other)) => return Err(other_fence(&other)),
            (None, None) => restore.check_keys().await?,
        }
        restore.check_backup().await?;
        Ok(restore)
    }

    /// Collects the warnings about the chosen backup, and fails if one of them forbids deleting keys.
    async fn check_backup(&mut self) -> Result<()> {
        let backup = &self.identity.backup;
        let choice = &self.settings.choice;
        let found = if self.is_resumed() {
            Vec::from_iter(doubts::of_time(backup, choice, self.clock.now_ms()))
        } else {
            self.selection.doubts(choice).await?
        };
        if self.deletes_keys()
            && !matches!(choice, Choice::Id(_))
            && let Some(doubt) = found.iter().find(|doubt| doubt.is_grave)
        {
            return Err(doubt.error(backup));
        }
        self.warnings = found.into_iter().map(|doubt| doubt.text).collect();
        Ok(())
    }

    /// Returns the reasons why the backup may not hold the state that the operator expects, a sentence each.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Returns the users of the backup, in the form of `flotilla user export`.
    ///
    /// # Errors
    ///
    /// Fails with `NotFound` if the backup has no users, and also if its manifest or its index cannot be read.
    pub async fn users(&self) -> Result<String> {
        let Selection {
            repository,
            identity,
            backup,
            ..
        } = &self.selection;
        let manifest = repository.manifest(backup).await?;
        let index = repository.read_index(&manifest, identity.as_ref()).await?;
        index.users.ok_or_else(|| {
            Error::new(ErrorKind::NotFound, format!("backup {backup} holds no users"))
                .with_hint("nothing was changed; only a backup that was created with --users has them")
        })
    }

    /// Continues the restore that has raised `fence`, if it is the one that was asked for.
    fn adopt(&mut self, fence: Fence) -> Result<()> {
        let begun = &fence.identity;
        let asked = &self.identity;
        // A newer backup may fit the same criterion by now.
        let is_same_backup = begun.backup == asked.backup
            || (begun.chosen_by == asked.chosen_by && asked.chosen_by != Criterion::Id);
        let has_same_options = begun.source_prefix == asked.source_prefix
            && begun.source_tenant == asked.source_tenant
            && begun.replaces == asked.replaces
            && begun.shifts_deadlines == asked.shifts_deadlines;
        if !is_same_backup || !has_same_options {
            return Err(other_restore(&fence.name));
        }
        self.selection.backup = begun.backup.clone();
        self.identity = fence.identity;
        self.name = fence.name;
        self.phase = Some(fence.phase);
        self.check_phase(fence.phase)
    }

    fn check_phase(&self, phase: Phase) -> Result<()> {
        if !matches!(phase, Phase::Aborting | Phase::Broken) {
            return Ok(());
        }
        let message = format!("an abort has begun for the restore of {}", self.name);
        Err(Error::new(ErrorKind::Conflict, message)
            .with_hint("add --abort to the command to finish that, and then restore again"))
    }

    async fn check_keys(&mut self) -> Result<()> {
        let target = self.selection.mapping.target();
        let found = target_keys::first(&self.cluster, &target, self.settings.limits).await?;
        self.is_target_empty = found.is_none();
        match found.filter(|_| !self.settings.replaces) {
            Some(key) => Err(has_key(&key)),
            None => Ok(()),
        }
    }

    async fn has_keys(&self) -> Result<bool> {
        let target = self.selection.mapping.target();
        Ok(target_keys::first(&self.cluster, &target, self.settings.limits)
            .await?
            .is_some())
    }

    async fn fences(&self) -> Result<Fences> {
        Ok(Fences::read(&self.cluster, &self.spans, &self.identity.target).await?)
    }

    /// Returns the ID of the backup that is restored.
    pub fn backup(&self) -> &BackupId {
        &self.identity.backup
    }

    /// Returns the name of the restore's fence.
    pub fn name(&self) -> String {
        self.name.clone()
    }

    /// Returns `true` if another process has begun the restore.
    pub fn is_resumed(&self) -> bool {
        self.phase.is_some()
    }

    /// Returns `true` if the restore may replace keys, and has not begun to do so.
    pub fn endangers_keys(&self) -> bool {
        self.settings.replaces && matches!(self.phase, None | Some(Phase::Fencing))
    }

    /// Returns `true` if the restore is new, and its target has keys that it will delete.
    pub fn deletes_keys(&self) -> bool {
        self.phase.is_none() && !self.is_target_empty
    }

    /// Reads what the load needs from the repository, except for the parts of the full backup.
    ///
    /// # Errors
    ///
    /// Fails like [`Chain::open`], and with `Conflict` if the fence names a backup of another repository.
    pub fn open<'a>(&'a self, progress: &'a Progress) -> LocalBoxFuture<'a, Result<Chain>> {
        Box::pin(async move {
            match Chain::open(self.selection.clone(), progress).await {
                Err(error) if self.is_resumed() && error.kind() == ErrorKind::NotFound => {
                    Err(other_restore(&self.name()))
                }
                other => other,
            }
        })
    }

    /// Returns `true` if [`Restore::verify`] must precede [`Restore::run`], because the load would delete keys, or
    /// because a quick look does not show that the backup has a key, and that it fits the cluster's limits and disks.
    ///
    /// # Errors
    ///
    /// Fails if a part cannot be read.
    pub fn needs_verification<'a>(&'a self, chain: &'a Chain) -> LocalBoxFuture<'a, Result<bool>> {
        Box::pin(async move {
            if self.endangers_keys() || self.settings.limits.shortfall(chain.sufficient).is_some() {
                return Ok(true);
            }
            Ok(self.may_not_fit(chain)
                || !self.is_resumed() && !load::has_live_key(chain, self.deadlines()).await?)
        })
    }

    /// Returns `true` if the keys must be measured, because the indexes do not show that they fit on the disks. A
    /// resumed restore has passed that check, and already uses some of the space.
    fn may_not_fit(&self, chain: &Chain) -> bool {
        !self.is_resumed() && self.room.shortfall(chain.disk_bytes_max) > 0
    }

    /// Reads all keys of all shares, and returns what a load would count. Changes nothing.
    ///
    /// # Errors
    ///
    /// Fails if a part cannot be read, and with `Conflict` if a key exceeds a limit of the cluster, or if the keys do
    /// not fit on its disks. Fails with `NotFound` if the restore would load no key, which suggests a mistyped prefix or the wrong time.
    pub fn verify<'a>(
        &'a self,
        chain: &'a Chain,
        progress: &'a Progress,
    ) -> LocalBoxFuture<'a, Result<Tally>> {
        Box::pin(async move {
            let measures = self.may_not_fit(chain);
            let (tally, needed, disk_bytes) =
                load::survey(chain, self.deadlines(), measures, progress).await?;
            if tally.keys == 0 && !self.is_resumed() && (self.deletes_keys() || !self.settings.has_users) {
                return Err(no_keys(&self.selection, tally.expired));
            }
            if let Some(shortfall) = self.settings.limits.shortfall(needed) {
                return Err(Error::new(
                    ErrorKind::Conflict,
                    format!("the backup needs the option {shortfall}"),
                )
                .with_hint("raise the option on all nodes, or restore other keys with --prefix"));
            }
            if measures {
                let replaced = self.deletes_keys().then(|| self.selection.mapping.target());
                self.room
                    .check(&self.cluster, disk_bytes, replaced.as_ref())
                    .await?;
            }
            Ok(tally)
        })
    }

    fn deadlines(&self) -> Deadlines {
        Deadlines::new(
            self.clock.now_ms(),
            self.settings
                .shifts_deadlines
                .then(|| self.identity.backup.time_ms()),
        )
    }

    /// Fences the target, loads this process's share, and removes the fence if all shares are loaded.
    ///
    /// # Errors
    ///
    /// Fails if the target cannot be fenced, if a part cannot be read, or if a range does not respond for 30
    /// seconds. The hint says whether the fence remains.
    pub fn run<'a>(
        &'a self,
        chain: &'a Chain,
        progress: &'a Progress,
    ) -> LocalBoxFuture<'a, Result<Outcome>> {
        Box::pin(async move {
            let share: Vec<&Section> = self
                .settings
                .share
                .select(chain.sections().iter().collect())
                .collect();
            if share.is_empty() {
                // The others do not wait for this process, so a fence that it raised could outlast the restore.
                return Ok(Outcome {
                    tally: Tally::default(),
                    is_complete: false,
                });
            }
            if chain.has_collections {
                let unsupported = |error| Error::from(error).context("cannot load the backup's collections");
                pieces::check_support(&self.cluster).await.map_err(unsupported)?;
            }
            if self.is_target_empty {
                target_keys::split(&self.cluster, chain.sections(), self.settings.split_bytes).await;
            }
            // Another process may have completed the restore since the inspection, and clients may have written since.
            if self.is_resumed() && self.own_fence().await?.is_none() {
                return Err(fence_removed());
            }
            if matches!(self.phase, None | Some(Phase::Fencing)) {
                self.raise_fence(chain.version_max.saturating_add(VERSION_GAP))
                    .await?;
            }
            let error = match self.load_and_unfence(chain, &share, progress).await {
                Ok(outcome) => return Ok(outcome),
                Err(error) => error,
            };
            // Advice to repeat the command would be harmful if the fence is gone, because clients may have written since.
            if error.kind() == ErrorKind::Conflict && matches!(self.own_fence().await, Ok(None)) {
                return Err(fence_removed());
            }
            Err(self.explain_stop(error))
        })
    }

    async fn raise_fence(&self, version_min: u64) -> Result<()> {
        let purpose = Purpose::Restore(self.identity.clone());
        let replaces = self.settings.replaces;
        let raised = self
            .cluster
            .raise_fence(&self.spans, &self.name, &purpose, version_min, replaces);
        let Err(failure) = raised.await else {
            return Ok(());
        };
        // Only a refusal also stops the other shares. After any other error, they may be about to load.
        let may_undo = self.settings.share == Share::WHOLE || matches!(failure, SpanError::Refused(_));
        let is_undone = may_undo && self.undo_fence().await.is_ok_and(|is_undone| is_undone);
        let error = match failure {
            SpanError::Refused(SpanRefusal::NotEmpty) => not_empty(
                "which are new, have just expired, or are in a database beyond resp.databases, or it has \
                     libraries of functions, which FUNCTION FLUSH deletes",
            ),
            SpanError::Refused(SpanRefusal::Fenced(name)) => {
                let other = self.fences().await.ok().and_then(|fences| fences.foreign);
                other.map_or_else(|| other_restore(&name), |other| other_fence(&other))
            }
            other => Error::from(other).context("cannot fence the keys"),
        };
        if is_undone {
            Err(error)
        } else {
            // The error's own hint would say that nothing was changed.
            Err(self.explain_stop(Error::new(error.kind(), error.to_string())))
        }
    }

    /// Removes a fence behind which nothing is loaded. Returns `false` if it had to stay.
    async fn undo_fence(&self) -> Result<bool> {
        let fences = self.fences().await?.own;
        if fences.is_some_and(|fence| fence.name == self.name && fence.phase != Phase::Fencing) {
            return Ok(false);
        }
        self.remove_fence().await?;
        Ok(true)
    }

    async fn remove_fence(&self) -> Result<()> {
        // A whole restore that has begun in a cluster without tenants has fenced their keys too.
        let is_whole = self.identity.target == RestoreTarget::default();
        let spans = if is_whole {
            &Scope::All.spans()
        } else {
            &self.spans
        };
        Ok(fence::remove(&self.cluster, spans, &self.name).await?)
    }

    async fn load_and_unfence(
        &self,
        chain: &Chain,
        share: &[&Section],
        progress: &Progress,
    ) -> Result<Outcome> {
        let mut tally = Tally::default();
        let fence = self.own_fence().await?.ok_or_else(fence_removed)?;
        if fence.phase == Phase::Fencing && !fence.covers(&self.spans) {
            return Err(fence_removed());
        }
        if matches!(fence.phase, Phase::Fencing | Phase::Loading) {
            let unloaded = |section: &&Section| {
                let span = fence.unloaded(&section.span)?;
                let parts = section.parts.clone();
                Some(Section { span, parts })
            };
            let loader = load::Loader {
                cluster: &self.cluster,
                chain,
                name: self.name(),
                deadlines: self.deadlines(),
                rate: &self.settings.rate,
                progress,
            };
            tally = loader
                .load(&share.iter().filter_map(unloaded).collect::<Vec<_>>())
                .await?;
        }
        let is_complete = match self.own_fence().await?.map(|fence| fence.phase) {
            Some(Phase::Loaded | Phase::Unfencing) => {
                self.remove_fence().await?;
                true
            }
            // Another share has seen that everything is loaded. An abort would have deleted this share's keys.
            None if self.settings.share != Share::WHOLE && (tally.keys == 0 || self.has_keys().await?) => {
                true
            }
            Some(_) if self.settings.share != Share::WHOLE => false,
            _ => return Err(fence_removed()),
        };
        Ok(Outcome { tally, is_complete })
    }

    /// Returns the current state of this restore's fence. Fails if the restore was aborted.
    async fn own_fence(&self) -> Result<Option<Fence>> {
        let fence = self.fences().await?.own.filter(|fence| fence.name == self.name);
        fence
            .as_ref()
            .map_or(Ok(()), |fence| self.check_phase(fence.phase))?;
        Ok(fence)
    }

    /// Adds the consequences and the remedies to an error that leaves the fence in place.
    fn explain_stop(&self, error: Error) -> Error {
        let remedy = match error.kind() {
            ErrorKind::Conflict if error.hint().is_some() => return error,
            ErrorKind::Damaged => {
                "put an intact copy of the file in its place and repeat the command, or add --abort to it and then \
                 restore a backup that `flotilla backup verify` finds sound"
            }
            _ => "repeat the command to resume, or add --abort to it",
        };
        let cause = error.hint().filter(|_| error.kind() != ErrorKind::Damaged);
        let cause = cause.map(|hint| format!("{hint}; ")).unwrap_or_default();
        error.with_hint(format!(
            "{cause}the keys stay fenced unless the restore was aborted, so clients get -FENCED: {remedy}"
        ))
    }
}

/// Returns the error for a restore that finds `other` in its target.
fn other_fence(other: &FencePart) -> Error {
    if other.purpose.is_import() {
        unfinished_import(&other.name)
    } else {
        other_restore(&other.name)
    }
}

fn other_restore(name: &str) -> Error {
    Error::new(ErrorKind::Conflict, format!("the keys are fenced by another restore: {name}")).with_hint(
        "nothing was changed; repeat the command of that restore to resume it, or add --abort to that command",
    )
}

/// Returns the error for a restore that would load no key, of which `expired` were selected.
fn no_keys(selection: &Selection, expired: u64) -> Error {
    let (detail, advice) = match &selection.mapping {
        _ if expired > 0 => (
            " that have not expired",
            "use --shift-deadlines to restore the expired keys",
        ),
        Mapping::Prefix { from, .. } if from.iter().any(|byte| b"*?[".contains(byte)) => (
            "",
            "--prefix takes no pattern, so write `cart:` for the keys that match `cart:*`",
        ),
        _ => ("", "check --prefix, --database and --at"),
    };
    let message = format!(
        "backup {} has none of the selected keys{detail}",
        selection.backup
    );
    Error::new(ErrorKind::NotFound, message).with_hint(format!("nothing was changed; {advice}"))
}

/// Returns the words that name the `stored` key as an example.
fn example(stored: &[u8]) -> String {
    let (id, key) = database::split(stored);
    let owner = match id.tenant() {
        database::TenantId::DEFAULT => String::new(),
        tenant => format!(" of the tenant with the ID {tenant}"),
    };
    match id.number() {
        database::HIDDEN => format!("such as the libraries of functions{owner}"),
        number => format!("such as `{}` in database {number}{owner}", key.escape_ascii()),
    }
}

/// Returns the error for a target that has the `stored` key.
fn has_key(stored: &[u8]) -> Error {
    let error = not_empty(&example(stored));
    if database::split(stored).0.tenant() == database::TenantId::DEFAULT {
        return error;
    }
    // `--replace` alone would delete the keys of every tenant in the backup.
    error.with_hint(
        "nothing was changed; select one tenant with --tenant, and use --replace to delete its keys, or --as to \
         restore beside it",
    )
}

fn not_empty(detail: &str) -> Error {
    Error::new(ErrorKind::Conflict, format!("the target has keys, {detail}")).with_hint(
        "nothing was changed; use --replace to delete them, or --prefix with --as to restore beside them",
    )
}

fn fence_removed() -> Error {
    Error::new(
        ErrorKind::Conflict,
        "another process has aborted or completed the restore",
    )
    .with_hint("check the result of that process before you restore again")
}
