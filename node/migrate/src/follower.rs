//! Copies a running Redis into a cluster, and applies its writes until the applications switch over.
//!
//! The follower stores a snapshot of the *source* in a directory, the *spool*. It fences the target, and
//! copies the snapshot as any import does. It then follows the source in one of two ways: as a replica, whose
//! commands also go into the spool (`replica.rs`), or as a subscriber to keyspace notifications, if the
//! source has no PSYNC (`subscriber.rs`). Either way, it compares the two sides before it removes the fence
//! (`finish.rs`). After the few commands whose effect a stream does not describe, a replica copies a new snapshot
//! (`recopy.rs`).
//!
//! **Exactly once.** Commands such as INCR must not be repeated, so the cluster never sees them. The follower
//! runs a batch itself, with the code of the ranges (`replay.rs`). It then saves the resulting rows together
//! with the source's offset as its *checkpoint*, and only afterwards sends the rows (`target.rs`). After a
//! crash it sends them again, which is harmless. A batch needs no transaction, because the fence hides its
//! intermediate states. Its size therefore has no limit either.

mod batch;
mod control;
mod dialect;
mod fetched;
mod finish;
mod functions;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod late;
mod parser;
mod receiver;
mod recopy;
mod replay;
mod replica;
mod restore;
mod segments;
mod spool;
mod streams;
mod subscriber;
mod target;

pub use batch::Translation;
pub use control::FollowerStatus;
pub use late::{LATE_WRITES_TIME, LateWrites};
pub use spool::{Checkpoint, FinishReport, LinkReport, Method, Phase, Spool};

use crate::import::fence::ImportFence;
use crate::import::{Import, Input, Settings, Windows};
use crate::mirror::Mirror;
use crate::source::{KeyReader, ObservedWrites, Source, Subscription};
use batch::BatchRunner;
use flotilla_backup::cut::Cluster;
use flotilla_backup::{Error, ErrorKind, Progress, Result};
use futures_util::future::LocalBoxFuture;
use receiver::ReceiverCount;
use recopy::Recopier;
use replica::Replica;
use spool::{BEGIN_AGAIN, CHECKPOINT, FINISH, FINISH_LOCK, FOLLOWER_LOCK, LINK, Redo, SNAPSHOT, TENANT};
use std::fs::File;
use std::time::Duration;
use streams::Streams;
use subscriber::Subscriber;
use target::FencedTarget;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

/// The pause after the cluster or the source has been unavailable for a whole round of retries.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The parameters of a follower.
pub struct FollowerOptions {
    /// The target.
    pub cluster: Cluster,
    /// The source, or `None` to finish with the writes that the spool has.
    pub source: Option<Source>,
    /// The directory of the follower.
    pub spool: Spool,
    /// The choices of the import.
    pub settings: Settings,
    /// The translation of Redis commands.
    pub translate: Translation,
    /// The function that shows a warning to the operator.
    pub warn: fn(&str),
    /// The progress of the current stage.
    pub progress: Progress,
}

/// The way in which the source's writes reach a follower.
enum Intake {
    Streams(Streams),
    /// No writes arrive, because the streams wait for a new snapshot.
    Stopped,
    /// A subscription that has seen all writes after those that the cluster has, if there is one.
    Notifications(Option<(Subscription, ObservedWrites)>),
}

/// A running follower. Its methods are the stages of an import, and each does nothing if its stage is over.
/// They need a runtime with several threads, and wait for as long as the cluster is unavailable.
pub struct Follower {
    target: FencedTarget,
    source: Option<Source>,
    intake: Intake,
    recopier: Recopier,
    progress: Progress,
    /// The snapshot, between its check and its copy.
    checked: Option<Import>,
    _lock: File,
}

impl Follower {
    /// Resumes the import in the spool, or receives a snapshot for a new one.
    ///
    /// # Errors
    ///
    /// Fails if the spool is in use or belongs to a finished import, if the target has keys, or if the source
    /// cannot be read.
    pub fn start(options: FollowerOptions) -> LocalBoxFuture<'static, Result<Follower>> {
        Box::pin(async move {
            options.spool.prepare()?;
            let lock = options.spool.lock(FOLLOWER_LOCK)?;
            let lock = lock.ok_or_else(|| {
                conflict(
                    &options.spool,
                    "has a running follower",
                    "stop that process first",
                )
            })?;
            let mut checkpoint = options.spool.checkpoint()?;
            check_start(&options, &checkpoint)?;
            if checkpoint.phase != Phase::Finishing {
                options.spool.remove(FINISH)?;
            }
            let recopier = Recopier::default();
            let receivers = &recopier.receivers;
            let intake = match (&options.source, checkpoint.method) {
                (Some(source), _) if checkpoint.phase == Phase::Preparing => {
                    begin(&options, source, receivers, &mut checkpoint).await?
                }
                (_, Method::Notifications) => Intake::Notifications(None),
                _ if checkpoint.needs_snapshot() => Intake::Stopped,
                (source, Method::Replication) => Intake::Streams(Streams::resume(
                    source.as_ref(),
                    &options.spool,
                    receivers,
                    &checkpoint,
                )?),
            };
            let settings = Settings {
                databases: checkpoint.databases,
                follows: true,
                ..options.settings
            };
            let mut runner = BatchRunner::new(settings, options.translate, options.source.is_some());
            runner.is_sharded = checkpoint.streams.len() > 1;
            let target = FencedTarget {
                mirror: Mirror::new(
                    &options.cluster,
                    checkpoint.fence.clone(),
                    settings.target_database(),
                ),
                runner,
                cluster: options.cluster,
                spool: options.spool,
                settings,
                checkpoint,
                warn: options.warn,
            };
            Ok(Follower {
                target,
                source: options.source,
                intake,
                recopier,
                progress: options.progress,
                checked: None,
                _lock: lock,
            })
        })
    }

    /// Checks the snapshot, and returns the result unless it is copied already.
    ///
    /// # Errors
    ///
    /// Fails as [`Import::check`] does.
    pub fn check(&mut self) -> LocalBoxFuture<'_, Result<Option<&Import>>> {
        Box::pin(async move {
            let checkpoint = &self.target.checkpoint;
            let is_due = matches!(checkpoint.phase, Phase::Preparing | Phase::Copying);
            if self.checked.is_none() && is_due && !checkpoint.needs_snapshot() {
                let import = self.check_files(&checkpoint.snapshot_ends).await?;
                self.checked = Some(import);
            }
            Ok(self.checked.as_ref())
        })
    }

    /// Checks the files of the snapshot, which must have these `ends`, and returns the result.
    async fn check_files(&self, ends: &[(u64, [u8; 8])]) -> Result<Import> {
        let mut inputs = Vec::new();
        for (index, end) in ends.iter().enumerate() {
            let spool = self.target.spool.shard(index);
            // A newer snapshot would hold writes that the stored commands repeat.
            if spool.snapshot_end()? != *end {
                return Err(spool.damaged(SNAPSHOT));
            }
            inputs.push(spool.with(SNAPSHOT, |path| {
                Ok(Input {
                    file: File::open(path)?,
                    name: path.display().to_string(),
                })
            })?);
        }
        let mut settings = self.target.settings;
        // Only the first snapshot replaces keys of the cluster, so a later one may be empty.
        settings.replaces &= self.target.checkpoint.phase == Phase::Preparing;
        let progress = self.progress.clone();
        let check = spawn_blocking(move || Import::check(inputs, settings, &progress));
        let checked = check.await.expect("the check runs to its end");
        checked.map_err(|error| match error.kind() {
            ErrorKind::Damaged => error.with_hint(BEGIN_AGAIN),
            _ => error,
        })
    }

    /// Fences the target, and writes the snapshot to it.
    ///
    /// # Errors
    ///
    /// Fails if the fence cannot be raised or is lost, or if the source or the spool fails for good.
    pub fn copy(&mut self) -> LocalBoxFuture<'_, Result<()>> {
        Box::pin(self.persist(Follower::try_copy))
    }

    /// Applies the source's writes until `import finish` has compared the two sides, and then removes the
    /// fence.
    ///
    /// # Errors
    ///
    /// Fails if a write cannot be applied, if the fence is lost, or if the source or the spool fails for
    /// good.
    pub fn follow(&mut self) -> LocalBoxFuture<'_, Result<()>> {
        Box::pin(self.persist(Follower::try_follow))
    }

    /// Repeats `stage` while it fails because the cluster or the source is unavailable, or because the keys must be copied
    /// again.
    async fn persist(&mut self, stage: impl AsyncFn(&mut Follower) -> Result<()>) -> Result<()> {
        loop {
            match stage(self).await {
                Err(error) if matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::CannotConnect) => {
                    (self.target.warn)(&format!("{error}; trying again"))
                }
                Err(error) if error.needs_new_copy() => self.abandon_streams(&error)?,
                outcome => return outcome,
            }
            // pace: Neither gives a signal when it is available again.
            sleep(RETRY_PAUSE).await;
            self.target.cluster.refresh().await;
        }
    }

    /// Records that the streams cannot continue because of `cause`. A subscriber has none, and compares all keys when
    /// it reconnects.
    fn abandon_streams(&mut self, cause: &Error) -> Result<()> {
        let Intake::Streams(streams) = &self.intake else {
            (self.target.warn)(&format!("{cause}; trying again"));
            return Ok(());
        };
        let (ends, _) = streams.state();
        (self.target.warn)(&format!("{cause}, so all keys are copied again"));
        self.intake = Intake::Stopped;
        self.target.checkpoint.redo = Redo::CopyAgain(ends);
        self.target.save(self.target.checkpoint.phase)
    }

    /// Receives and checks a new snapshot, if the checkpoint needs one and there is a source.
    async fn renew_snapshot(&mut self) -> Result<()> {
        let checkpoint = &self.target.checkpoint;
        // A forced finish has accepted the keys as they are.
        let is_due = checkpoint.needs_snapshot() && checkpoint.phase != Phase::Finishing;
        let Some(source) = self.source.as_ref().filter(|_| is_due) else {
            return Ok(());
        };
        let download = self.recopier.download(source, &self.target, &self.progress);
        let snapshot = Box::pin(download).await?;
        let checked = self.check_files(&snapshot.ends).await;
        let import = checked.map_err(|error| match error.kind() {
            // Valkey's snapshots are incomplete during an atomic migration of slots, which CLUSTER NODES does not show.
            ErrorKind::Damaged => Error::outdated_copy(error.to_string()),
            _ => error,
        })?;
        self.intake = Intake::Streams(snapshot.adopt(&mut self.target)?);
        for (kind, key) in import.skipped.iter() {
            (self.target.warn)(&format!("left out {key}, because {kind} are not supported"));
        }
        self.checked = Some(import);
        Ok(())
    }

    /// Fails if a receiver has stopped for good.
    fn check_streams(&mut self) -> Result<()> {
        let Intake::Streams(streams) = &mut self.intake else {
            return Ok(());
        };
        let is_copying = self.target.checkpoint.phase == Phase::Copying;
        match streams.received(self.target.warn) {
            // A new download overwrites the snapshot, so the cluster must have all its keys first. The error persists.
            Err(error) if is_copying && error.needs_new_copy() => Ok(()),
            outcome => outcome.map(drop),
        }
    }

    async fn try_copy(&mut self) -> Result<()> {
        if let Err(error) = self.renew_snapshot().await {
            // No receiver runs, so `import status` and `import finish` would otherwise see a working link.
            self.target.spool.report_link(0, Some(&error));
            return Err(error);
        }
        self.check().await?;
        let Some(import) = self.checked.take() else {
            return Ok(());
        };
        if self.target.checkpoint.phase == Phase::Copying {
            self.target.mirror.check(self.target.checkpoint.step).await?;
            // The keys of an earlier snapshot remain until the first window is installed.
            if self.target.checkpoint.windows == 0 {
                self.target.save(Phase::Copying)?;
                self.target.mirror.clear(self.target.checkpoint.step).await?;
            }
        } else {
            self.fence().await?;
        }
        // With other limits, other keys are skipped, and the windows are not those of the earlier run.
        if self.target.checkpoint.snapshot_keys != import.summary.entries {
            self.target.checkpoint.snapshot_keys = import.summary.entries;
            self.target.checkpoint.windows = 0;
        }
        let progress = self.progress.clone();
        progress.reset();
        progress.set_total(import.summary.bytes);
        let mut windows = Windows::read(import, true);
        let mut number = 0;
        while let Some(window) = windows.next().await? {
            if number >= self.target.checkpoint.windows {
                self.check_streams()?;
                let target = &mut self.target;
                target.checkpoint.windows = number;
                target.checkpoint.copied_keys = progress.keys();
                target.save(Phase::Copying)?;
                target
                    .mirror
                    .install(target.checkpoint.step, window.changes())
                    .await?;
            }
            window.count(&progress);
            number += 1;
        }
        self.target.checkpoint.copied_keys = progress.keys();
        self.target.save(Phase::Following)
    }

    async fn fence(&mut self) -> Result<()> {
        self.check_streams()?;
        let FencedTarget {
            spool,
            checkpoint,
            mirror,
            ..
        } = &self.target;
        for index in 0..checkpoint.snapshot_ends.len() {
            spool
                .shard(index)
                .with(SNAPSHOT, |path| File::open(path)?.sync_all())?;
        }
        if checkpoint.replaces {
            ImportFence::clear_within(&self.target.cluster, &self.target.settings.scope()).await?;
        }
        mirror.raise(spool.path_in_fence(), checkpoint.replaces).await?;
        // Even an empty target may have expired keys, which would be visible behind this fence.
        mirror.clear(checkpoint.step).await
    }

    async fn try_follow(&mut self) -> Result<()> {
        Box::pin(self.try_copy()).await?;
        let target = &mut self.target;
        if target.checkpoint.phase == Phase::Following {
            for index in 0..target.checkpoint.snapshot_ends.len() {
                target.spool.shard(index).remove(SNAPSHOT)?;
            }
            target.mirror.check(target.checkpoint.step).await?;
            target.commit().await?;
            match (&mut self.intake, self.source.as_ref()) {
                (Intake::Streams(streams), source) => {
                    Replica::open(target, streams, &self.progress)?
                        .follow(source)
                        .await?;
                }
                (Intake::Notifications(subscribed), Some(source)) => {
                    let subscription = subscribed.take().map(|(subscription, _)| subscription);
                    let follow = Box::pin(Subscriber::follow(source, subscription, target, &self.progress));
                    *subscribed = Some(follow.await?);
                }
                (Intake::Notifications(_), None) => {}
                (Intake::Stopped, _) => (target.warn)(
                    "the keys were to be copied again, so they lack the source's writes since then, \
                     and may lack keys of slots that were moving",
                ),
            }
            target.mirror.check(target.checkpoint.step).await?;
            target.save(Phase::Finishing)?;
        }
        target.mirror.lift().await?;
        target.save(Phase::Finished)
    }

    /// Counts the writes that still reach the source in `late`, for [`LATE_WRITES_TIME`] or until the source
    /// stops.
    ///
    /// # Errors
    ///
    /// Fails if the spool cannot be read.
    pub fn watch<'a>(&'a mut self, late: &'a mut LateWrites) -> LocalBoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let deadline = Instant::now() + LATE_WRITES_TIME;
            match &mut self.intake {
                Intake::Streams(streams) => {
                    let mut replica = Replica::open(&mut self.target, streams, &self.progress)?;
                    replica.watch(self.source.as_ref(), deadline, late).await?;
                }
                Intake::Notifications(Some((subscription, copied))) => {
                    subscriber::watch(subscription, copied.clone(), deadline, late, self.target.warn).await;
                }
                Intake::Notifications(None) | Intake::Stopped => (self.target.warn)(
                    "late writes are not reported, because the follower has restarted; \
                     make sure that no client still writes to the source",
                ),
            }
            Ok(())
        })
    }
}

fn conflict(spool: &Spool, problem: &str, hint: &str) -> Error {
    Error::new(
        ErrorKind::Conflict,
        format!("the import in {} {problem}", spool.0.display()),
    )
    .with_hint(hint)
}

/// Fails unless `options` can begin or continue the import that has this `checkpoint`.
fn check_start(options: &FollowerOptions, checkpoint: &Checkpoint) -> Result<()> {
    if checkpoint.phase != Phase::Preparing && options.spool.tenant()? != options.settings.tenant {
        let hint = "repeat the original command, or begin another import with a new --spool";
        return Err(conflict(&options.spool, "belongs to another tenant", hint));
    }
    // A spool never begins again, or a supervisor that repeats --replace could delete the only copy of the
    // keys.
    let (problem, hint) = match (checkpoint.phase, &options.source) {
        (Phase::Finished, _) => ("has finished", "delete that directory to begin another one"),
        (Phase::Preparing, None) => ("has no complete snapshot", "start the follower again"),
        (Phase::Finishing | Phase::Preparing, _) => return Ok(()),
        (Phase::Copying, None) if checkpoint.needs_snapshot() => {
            ("has no complete snapshot", "start the follower again")
        }
        (_, None) if checkpoint.needs_snapshot() => return Ok(()),
        (_, None) => return streams::check_stored_commands(&options.spool, checkpoint),
        _ if options.settings.replaces && !checkpoint.replaces => (
            "has already copied keys",
            "resume without --replace, or begin again with a new --spool",
        ),
        _ if checkpoint.databases != options.settings.databases => {
            ("began with other databases", "repeat the original command")
        }
        _ => return Ok(()),
    };
    Err(conflict(&options.spool, problem, hint))
}

/// Empties the spool and stores a new snapshot in it. Returns the way in which later writes arrive.
async fn begin(
    options: &FollowerOptions,
    source: &Source,
    receivers: &ReceiverCount,
    checkpoint: &mut Checkpoint,
) -> Result<Intake> {
    let spool = options.spool.clone();
    let settings = options.settings;
    if !checkpoint.fence.is_empty() && !settings.replaces {
        // An earlier attempt may have been killed after it had raised its fence.
        let earlier = options.cluster.clone().with_tenant(spool.tenant()?);
        Mirror::new(&earlier, checkpoint.fence.clone(), None)
            .lift()
            .await?;
    }
    *checkpoint = Checkpoint {
        fence: spool.fence_name(source),
        databases: settings.databases,
        replaces: settings.replaces,
        ..Checkpoint::default()
    };
    let mirror = Mirror::new(
        &options.cluster,
        checkpoint.fence.clone(),
        settings.target_database(),
    );
    spool.save(TENANT, &settings.tenant)?;
    spool.save(CHECKPOINT, checkpoint)?;
    if !settings.replaces {
        // A snapshot is costly for the source, so check first that the target will accept it.
        mirror.raise(spool.path_in_fence(), false).await?;
        mirror.lift().await?;
    }
    spool.remove(LINK)?;
    // An administrator who runs `import finish` must not become the owner of this file.
    spool.create(FINISH_LOCK)?;
    let source = source.clone();
    let progress = options.progress.clone();
    let receivers = receivers.clone();
    let warn = options.warn;
    let mut begun = checkpoint.clone();
    let download = spawn_blocking(move || -> Result<(Intake, Checkpoint)> {
        if let Some((streams, starts)) = Streams::begin(&source, &spool, &receivers, &progress)? {
            begun.streams = starts;
            return Ok((Intake::Streams(streams), begun));
        }
        let mut reader = KeyReader::open(&source)?.able()?;
        warn(subscriber::METHOD_WARNING);
        let subscription = Subscription::open(&source, settings)?;
        subscription.warning.iter().for_each(|warning| warn(warning));
        reader.write_snapshot(&settings, &spool.create(SNAPSHOT)?, &progress)?;
        begun.method = Method::Notifications;
        begun.processes = reader.processes;
        Ok((
            Intake::Notifications(Some((subscription, ObservedWrites::default()))),
            begun,
        ))
    });
    let (intake, begun) = download.await.expect("the download runs to its end")?;
    *checkpoint = begun;
    for index in 0..checkpoint.streams.len().max(1) {
        checkpoint
            .snapshot_ends
            .push(options.spool.shard(index).snapshot_end()?);
    }
    Ok(intake)
}
