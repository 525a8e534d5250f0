//! Writes a full backup, even if nodes restart meanwhile.
//!
//! The first attempt copies one pinned cut straight to the backup's parts, and needs no feed. A pin does not survive
//! the restart of its node, so that attempt may lose its cut. The backup then starts over in [`resume`], which keeps
//! its progress through all further disturbances:
//!
//! 1. It pins a cut, and *stages* the keys that are still missing in temporary parts (`full/staging.rs`). A
//!    [`Backlog`] collects the changes of the keys that earlier cuts have provided.
//! 2. If that cut is lost too, it keeps the keys that it has staged, and repeats the first step.
//! 3. Once it has all keys, it applies the changes up to the last cut to the staged parts, and writes the result as an
//!    ordinary full backup of that cut. This step reads no keys from the cluster.

mod staging;

use crate::backlog::{Backlog, ExtendError, cursor_of, gaps};
use crate::cut::PinnedCut;
use crate::error::{Error, ErrorKind, Result};
use crate::feed;
use crate::format::{BackupId, BackupTenant, Contents, LeftOut, Manifest};
use crate::job::Job;
use crate::merge::CutChanges;
use crate::share::{Share, copy_share, index_of};
use flotilla_client::internal::protocol::spans::{Cut, Feed};
use flotilla_client::{Cursor, Witness};
use staging::Staging;
use std::time::Duration;
use tokio::time::Instant;

/// The time without any staged key after which a backup gives up.
const STALL_MAX: Duration = Duration::from_secs(5 * 60);
/// The pause after a disturbance, and the greatest pause after several without progress.
const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// A cut, all of whose keys are staged.
struct StagedCut {
    cut: Cut,
    left_out: Vec<LeftOut>,
    changes: CutChanges,
    users: Option<String>,
    tenants: Vec<BackupTenant>,
}

/// Takes and pins a cut of the keys of `job`.
pub(crate) async fn pin(job: &Job) -> Result<PinnedCut> {
    let take = async { Ok(PinnedCut::take_around(&job.cluster, &job.scope).await?) };
    job.stop.guard(take).await
}

/// Writes the first backup of a chain, whose feed exists. Returns it with the changes since its cut, which stop
/// at the first flush.
pub(crate) async fn start_chain(job: &Job, cluster: &str) -> Result<(Manifest, Backlog)> {
    let job = &job.with_witness(Witness::default());
    let cut = pin(job).await?;
    let id = BackupId::full(cut.cut().time_ms);
    let cursor = cursor_of(cut.cut(), &job.scope);
    let backlog = Backlog::start_at(job, cut.cut());
    backlog.stop_at_flushes().await;
    let contents = job.stop.guard(copy_share(job, &cut, &id, Share::WHOLE)).await;
    cut.release().await;
    match complete(job, cluster, &id, contents, &cursor).await {
        Err(error) if error.is_disturbance() => {
            drop(backlog);
            resume(job, cluster, &error, None).await
        }
        outcome => Ok((outcome?, backlog)),
    }
}

/// Writes the manifest of the full backup `id`, or deletes its files if `contents` is an error.
pub(crate) async fn complete(
    job: &Job,
    cluster: &str,
    id: &BackupId,
    contents: Result<Contents>,
    cursor: &Cursor,
) -> Result<Manifest> {
    if contents.is_err() {
        job.delete_files(id, |_| true).await;
    }
    let manifest = job.manifest(cluster, id, None, contents?, cursor.positions().to_vec());
    // The files stay if this write fails, because it may still take effect. The backup is then complete.
    job.repository.commit(&manifest).await?;
    Ok(manifest)
}

/// Writes a full backup after the first attempt has failed with `disturbance`. Returns it with the changes since
/// its cut.
///
/// With a `temporary` feed, this adds that feed, and the backup gets no cursor. The caller removes the feed. If the
/// cluster has no space for it, this fails at once (see [`Error::is_cluster_full`]).
pub(crate) async fn resume(
    job: &Job,
    cluster: &str,
    disturbance: &Error,
    temporary: Option<&Feed>,
) -> Result<(Manifest, Backlog)> {
    (job.warn)(&format!(
        "the full backup starts over, and keeps its progress from now on: {disturbance}"
    ));
    let job = &job.with_witness(Witness::default());
    let backlog = Backlog::start(job, Cursor::default());
    // Any cut may become the start of the chain, so a flush that follows it must wait for its backup.
    if temporary.is_none() {
        backlog.stop_at_flushes().await;
    }
    let mut staging = Staging::new(job);
    let outcome = async {
        let StagedCut {
            cut,
            left_out,
            changes,
            users,
            tenants,
        } = stage_all(job, &backlog, &mut staging, temporary).await?;
        let id = BackupId::full(cut.time_ms);
        let write = async {
            let index = index_of(&cut, staging.merge(changes, &id).await?, users);
            job.repository.write_index(&id, "1", index, &job.encryption).await
        };
        let contents = job.stop.guard(write).await;
        let contents = contents.map(|contents| Contents {
            left_out,
            tenants,
            ..contents
        });
        let cursor = temporary.map_or_else(|| cursor_of(&cut, &job.scope), |_| Cursor::default());
        complete(job, cluster, &id, contents, &cursor).await
    };
    let outcome = outcome.await;
    staging.delete().await;
    Ok((outcome?, backlog))
}

/// Stages keys from one cut after the other, until none is missing.
async fn stage_all(
    job: &Job,
    backlog: &Backlog,
    staging: &mut Staging,
    mut feed_to_add: Option<&Feed>,
) -> Result<StagedCut> {
    let mut progressed = Instant::now();
    let mut pause = PAUSE_MIN;
    job.progress.reset();
    loop {
        let attempt = async {
            if let Some(settings) = feed_to_add {
                job.stop.guard(feed::add(job, settings)).await?;
                feed_to_add = None;
            }
            stage_cut(job, backlog, staging).await
        };
        let outcome = attempt.await;
        let error = match outcome {
            Err(error) if feed_to_add.is_some() && error.is_cluster_full() => return Err(error),
            Err(error) if error.is_disturbance() || error.kind() == ErrorKind::CannotConnect => error,
            outcome => return outcome,
        };
        if staging.take_has_grown() {
            progressed = Instant::now();
            pause = PAUSE_MIN;
        } else if progressed.elapsed() >= STALL_MAX {
            return Err(error.context(format!("the backup has made no progress for {STALL_MAX:?}")));
        }
        (job.warn)(&format!("the full backup continues with a new cut: {error}"));
        let recover = async {
            // pace: a node that is short of disk space gives up every cut at once.
            tokio::time::sleep(pause).await;
            job.cluster.refresh().await;
            Ok(())
        };
        job.stop.guard(recover).await?;
        pause = PAUSE_MAX.min(pause * 2);
    }
}

/// Pins a cut, and stages its missing keys. After a failure, the keys that were not staged are lost in `backlog`.
async fn stage_cut(job: &Job, backlog: &Backlog, staging: &mut Staging) -> Result<StagedCut> {
    let users = job.stop.guard(job.read_users()).await?;
    let pause = backlog.pause().await;
    let take = async {
        PinnedCut::take_around(&job.cluster, &job.scope)
            .await
            .map_err(Error::during_backup)
    };
    let pinned = job.stop.guard(take).await?;
    let stage = async {
        let cut = pinned.cut().clone();
        let tenants = job.read_tenants().await?;
        pause.catch_up(&cut).await.map_err(|error| match error {
            ExtendError::Broken(why) => {
                Error::new(ErrorKind::Failed, why).context("cannot continue the backup")
            }
            ExtendError::Failed(error) => error,
        })?;
        let gaps = gaps(&cut, &job.scope);
        pause.lose(&gaps).await;
        staging.discard(&gaps);
        let mut interval = pause.seal(&cut).await?;
        if let Err(error) = staging.copy(&pinned, &mut interval.lost).await {
            backlog.put_back(interval).await;
            return Err(error);
        }
        Ok(StagedCut {
            changes: interval.changes.at(&cut),
            left_out: pinned.left_out().to_vec(),
            cut,
            users,
            tenants,
        })
    };
    let outcome = job.stop.guard(stage).await;
    pinned.release().await;
    outcome
}
