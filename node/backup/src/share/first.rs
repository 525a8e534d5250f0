//! The work of the first process of a shared backup, which collects the files of the others.

use super::copy::copy_share;
use super::{PLAN, Pauses, Plan, Report, SHARES_FOLDER, Share, read, write};
use crate::cut::PinnedCut;
use crate::error::{Error, ErrorKind, Result};
use crate::format::{BackupId, Contents};
use crate::job::Job;
use crate::lock;
use futures_util::{TryStreamExt, stream::FuturesUnordered};
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// The time for which the first process tries to delete its plan. A plan that remains is ignored.
const WITHDRAW_TIMEOUT: Duration = Duration::from_secs(5);

/// Publishes `plan`, copies the first share, and returns the files of all shares. Fails as soon as another share
/// fails or dies, if one has not started after `wait`, or if the job is stopped.
///
/// The plan is withdrawn before this returns, and so before the cut is released. A share that then loses the cut
/// can see that the cluster is not the cause.
pub(crate) async fn lead(job: &Job, cut: &PinnedCut, plan: &Plan, wait: Duration) -> Result<Contents> {
    let outcome = job.stop.guard(collect(job, cut, plan, wait)).await;
    let withdraw = async {
        if plan.is_published(job).await? {
            job.repository.delete(PLAN).await
        } else {
            Ok(())
        }
    };
    let _ = timeout(WITHDRAW_TIMEOUT, withdraw).await;
    outcome
}

async fn collect(job: &Job, cut: &PinnedCut, plan: &Plan, wait: Duration) -> Result<Contents> {
    write(job, PLAN, plan).await?;
    let count = plan.settings.shares;
    let others = (2..=count).map(|number| await_report(job, &plan.backup, Share { number, count }, wait));
    let others = others
        .collect::<FuturesUnordered<_>>()
        .try_collect::<Vec<Contents>>();
    let own = copy_share(job, cut, &plan.backup, Share { number: 1, count });
    let (mut contents, others) = tokio::try_join!(own, others)?;
    others.into_iter().for_each(|other| contents.extend(other));
    Ok(contents)
}

/// Deletes the reports of a backup that is complete. The other processes delete their own locks.
pub(crate) async fn delete_reports(job: &Job, backup: &BackupId) {
    let is_report = |name: &str| name.starts_with(SHARES_FOLDER) && name.ends_with(".json");
    job.delete_files(backup, is_report).await;
}

/// Waits until `share` is copied, and returns its files.
async fn await_report(job: &Job, backup: &BackupId, share: Share, wait: Duration) -> Result<Contents> {
    let start = Instant::now();
    let mut pauses = Pauses::new();
    let mut has_started = false;
    let failed = |how: String| {
        Error::new(ErrorKind::Failed, format!("share {share} {how}"))
            .with_hint("see the error of that share, and then start all shares again")
    };
    loop {
        // The lock is read first, because a process writes its report before it releases its lock.
        let holder = lock::holder(&job.repository, &share.lock_folder(backup)).await?;
        match (read(job, &share.report_path(backup)).await?, holder) {
            (Some(Report::Copied(contents)), _) => return Ok(contents),
            (Some(Report::Failed(why)), _) => return Err(failed(format!("has failed: {why}"))),
            (Some(Report::Disturbed(why)), _) => {
                return Err(Error::new(ErrorKind::Unavailable, why).context(format!("share {share}")));
            }
            (None, Some(holder)) if holder.is_live => has_started = true,
            (None, Some(dead)) => {
                return Err(failed(format!(
                    "has died or lost the repository ({})",
                    dead.claim
                )));
            }
            (None, None) if has_started => return Err(failed("has ended without a report".to_owned())),
            (None, None) if start.elapsed() >= wait => {
                let hint = format!("run the same command with --share {share}, or raise --share-wait");
                return Err(failed(format!("has not started within {wait:?}")).with_hint(hint));
            }
            (None, None) => {}
        }
        pauses.pause().await;
    }
}
