//! Creates a full backup of a running cluster.
//!
//! The procedure checks the cluster and the repository, pins a cut, copies it with several streams, and writes
//! the manifest last. If it fails or is stopped, it releases the cut and deletes the backup's files. In a
//! shared backup, only the first process does that.

use crate::cut::PinnedCut;
use crate::error::Result;
use crate::format::{BackupId, Contents, Manifest};
use crate::job::{Job, Kind};
use crate::share::{self, Share, copy_share};
use flotilla_client::protocol::spans::Position;
use futures_util::future::LocalBoxFuture;
use std::time::Duration;

/// Creates a full backup, or one share of it, and returns its manifest once the whole backup is complete.
///
/// The processes of a shared backup may start in any order, but at most `share_wait` apart.
///
/// # Errors
///
/// Fails with `Conflict` before it writes anything if the repository belongs to another cluster or scope, if
/// another such backup is running, or if a restore has fenced some of the keys. Fails if the cluster, the
/// repository or another share fails, and with the reason of [`Job::stop`].
pub fn create<'a>(job: &'a Job, share: Share, share_wait: Duration) -> LocalBoxFuture<'a, Result<Manifest>> {
    Box::pin(async move {
        let cluster = job.stop.guard(job.check()).await?;
        if !share.is_first() {
            return share::contribute(job, &cluster, share, share_wait).await;
        }
        let lock = job.lock(Kind::Create, &cluster).await?;
        let copy = async |cut: &PinnedCut, id: &BackupId| match share == Share::WHOLE {
            true => job.stop.guard(copy_share(job, cut, id, share)).await,
            false => {
                let plan = share::Plan::new(job, &cluster, &lock, cut, id, share);
                share::lead(job, cut, &plan, share_wait).await
            }
        };
        let outcome = full_backup(job, &cluster, |_| Vec::new(), copy).await;
        if let Ok(manifest) = &outcome
            && share != Share::WHOLE
        {
            share::delete_reports(job, &manifest.id).await;
        }
        lock.release().await;
        outcome
    })
}

/// Pins a cut, lets `copy` write its files, and completes the backup with the positions that `cursor` returns.
/// `copy` must end when the job is stopped.
pub(crate) async fn full_backup(
    job: &Job,
    cluster: &str,
    cursor: impl FnOnce(&PinnedCut) -> Vec<Position>,
    copy: impl AsyncFnOnce(&PinnedCut, &BackupId) -> Result<Contents>,
) -> Result<Manifest> {
    let take = async { Ok(PinnedCut::take(&job.cluster, &job.scope).await?) };
    let cut = job.stop.guard(take).await?;
    let id = BackupId::full(cut.cut().time_ms);
    let contents = copy(&cut, &id).await;
    cut.release().await;
    if contents.is_err() {
        job.delete_files(&id, |_| true).await;
    }
    let manifest = job.manifest(cluster, &id, None, contents?, cursor(&cut));
    // The files stay if this write fails, because it may still take effect. The backup is then complete.
    job.repository.commit(&manifest).await?;
    Ok(manifest)
}
