//! Creates a full backup of a running cluster.
//!
//! The procedure checks the cluster and the repository, pins a cut, copies it with several streams, and writes
//! the manifest last. If it fails or is stopped, it releases the cut and deletes the backup's files. In a
//! shared backup, only the first process does that.
//!
//! If the cut is lost, the backup continues as `full.rs` describes. It adds a feed only for that case, because a feed
//! makes all writes more expensive. A cluster with full disks rejects the feed, so the backup then starts over instead.

use crate::error::{Error, Result};
use crate::format::{BackupId, Manifest};
use crate::job::{Job, Kind};
use crate::share::{self, Share, copy_share};
use crate::{feed, full};
use flotilla_client::Cursor;
use futures_util::future::LocalBoxFuture;
use std::time::Duration;

/// The time for which the temporary feed keeps a change, and the size of the changes that it keeps in each range.
const FEED_KEEP: Duration = Duration::from_secs(10 * 60);
const FEED_BYTES_MAX: u64 = 256 << 20;
/// The number of cuts that a backup of a full cluster may lose after its first one, and the pause after each loss.
const FULL_CLUSTER_ATTEMPTS: u32 = 5;
const FULL_CLUSTER_PAUSE: Duration = Duration::from_secs(5);

/// Creates a full backup, or one share of it, and returns its manifest once the whole backup is complete.
///
/// The processes of a shared backup may start in any order, but at most `share_wait` apart. `location` is the absolute
/// location of the repository, after which the temporary feed is named.
///
/// # Errors
///
/// Fails with `Conflict` before it writes anything if the repository belongs to another cluster or scope, if
/// another such backup is running, or if a restore has fenced the keys. Fails if the cluster stays unavailable, if the
/// repository or another share fails, and with the reason of [`Job::stop`].
pub fn create<'a>(
    job: &'a Job,
    location: &str,
    share: Share,
    share_wait: Duration,
) -> LocalBoxFuture<'a, Result<Manifest>> {
    let feed_name = feed::name("backup-create", location);
    Box::pin(async move {
        let cluster = job.stop.guard(job.check()).await?;
        let job = &job.stop.guard(job.without_caches()).await?;
        if !share.is_first() {
            return share::contribute(job, &cluster, share, share_wait).await;
        }
        let lock = job.lock(Kind::Create, &cluster).await?;
        let write = async {
            // A process that was killed may have left its feed. The backup does not depend on the removal.
            let _ = job.stop.guard(feed::remove(job, &feed_name)).await;
            let cut = full::pin(job).await?;
            let id = BackupId::full(cut.cut().time_ms);
            let contents = if share == Share::WHOLE {
                job.stop.guard(copy_share(job, &cut, &id, share)).await
            } else {
                let plan = share::Plan::new(job, &cluster, &lock, &cut, &id, share);
                share::lead(job, &cut, &plan, share_wait).await
            };
            cut.release().await;
            match full::complete(job, &cluster, &id, contents, &Cursor::default()).await {
                Err(error) if error.is_disturbance() => recover(job, &cluster, &feed_name, error).await,
                outcome => outcome,
            }
        };
        let outcome = write.await;
        if let Ok(manifest) = &outcome
            && share != Share::WHOLE
        {
            share::delete_reports(job, &manifest.id).await;
        }
        lock.release().await;
        outcome
    })
}

/// Writes the backup after the first attempt has failed with `disturbance`. It resumes with a feed as soon as the
/// cluster has space for one, and until then starts over.
async fn recover(job: &Job, cluster: &str, feed_name: &str, mut disturbance: Error) -> Result<Manifest> {
    for _ in 0..FULL_CLUSTER_ATTEMPTS {
        match resume(job, cluster, feed_name, &disturbance).await {
            Err(error) if error.is_cluster_full() => (job.warn)(&format!(
                "the full backup takes a new cut, but cannot keep its progress if that is lost too: {error}"
            )),
            outcome => return outcome,
        }
        disturbance = match start_over(job, cluster).await {
            Err(error) if error.is_disturbance() => error,
            outcome => return outcome,
        };
        let pause = async {
            // pace: a node that is freeing disk space gives up every cut until it is done.
            tokio::time::sleep(FULL_CLUSTER_PAUSE).await;
            Ok(())
        };
        job.stop.guard(pause).await?;
    }
    let failure = disturbance.context("the cluster is out of disk space, and keeps losing the backup's cut");
    Err(failure.with_hint("stop deleting keys until the backup is complete, or enlarge the disks"))
}

/// Writes the whole backup from a new cut, without a feed.
async fn start_over(job: &Job, cluster: &str) -> Result<Manifest> {
    job.cluster.refresh().await;
    let cut = full::pin(job).await?;
    let id = BackupId::full(cut.cut().time_ms);
    let contents = job.stop.guard(copy_share(job, &cut, &id, Share::WHOLE)).await;
    cut.release().await;
    full::complete(job, cluster, &id, contents, &Cursor::default()).await
}

/// Writes the backup with the help of a temporary feed, after the first attempt has failed with `disturbance`.
async fn resume(job: &Job, cluster: &str, feed_name: &str, disturbance: &Error) -> Result<Manifest> {
    let settings = feed::settings(job, feed_name.to_owned(), FEED_KEEP, FEED_BYTES_MAX);
    let outcome = full::resume(job, cluster, disturbance, Some(&settings)).await;
    let outcome = outcome.map(|(manifest, _)| manifest);
    if let Err(error) = job.stop.guard_with_grace(feed::remove(job, feed_name)).await {
        (job.warn)(&format!(
            "cannot remove the temporary feed: {error}; the next backup removes it, or run `flotilla feed rm {feed_name}`"
        ));
    }
    outcome
}
