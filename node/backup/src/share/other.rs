//! The work of the processes of a shared backup other than the first.

use super::copy::copy_share;
use super::{PLAN, Pauses, Plan, Report, Settings, Share, read, write};
use crate::cut::PinnedCut;
use crate::error::{Error, ErrorKind, Result};
use crate::format::{CLOCK_TOLERANCE_MS, Contents, Manifest};
use crate::job::{Job, Kind};
use crate::lock;
use crate::target::now_ms;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// The time for which a share tries to report its failure. Otherwise the first process finds its lock gone or stale.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// Copies `share` of the backup that the first process starts within `wait`, and returns the manifest of that backup.
pub(crate) async fn contribute(job: &Job, cluster: &str, share: Share, wait: Duration) -> Result<Manifest> {
    let plan = job.stop.guard(await_plan(job, share, wait)).await?;
    check_settings(&plan.settings, &Settings::new(job, cluster, share))?;
    let folder = share.lock_folder(&plan.backup);
    let lock = job
        .lock_folder(&folder, &format!("share {share}"), cluster)
        .await?;
    let outcome = copy_and_report(job, &plan, share).await;
    lock.release().await;
    outcome
}

/// Copies the share, reports the outcome, and waits for the manifest.
///
/// The report is written even if the job is stopped, unless the repository fails. The first process may never
/// see the lock of a share that ends quickly, and without a report it would wait for that share to start.
async fn copy_and_report(job: &Job, plan: &Plan, share: Share) -> Result<Manifest> {
    let path = share.report_path(&plan.backup);
    let earlier = job.stop.guard_with_grace(read(job, &path)).await?;
    // An earlier process for this share may have been killed after its report. Its files must stay as they are.
    if !matches!(earlier, Some(Report::Copied(_))) {
        match job.stop.guard(copy(job, plan, share)).await {
            Ok(contents) => {
                let report = Report::Copied(contents);
                job.stop.guard_with_grace(write(job, &path, &report)).await?;
            }
            Err(error) => return give_up(job, plan, share, error).await,
        }
    }
    job.stop.guard(await_manifest(job, plan)).await
}

/// Copies the share, unless the first process ends before that.
async fn copy(job: &Job, plan: &Plan, share: Share) -> Result<Contents> {
    let cut = PinnedCut::join(&job.cluster, plan.cut)
        .await
        .map_err(Error::during_backup)?;
    tokio::select! {
        contents = copy_share(job, &cut, &plan.backup, share) => contents,
        ended = await_end_of_first(job, plan) => Err(ended.err().unwrap_or_else(abandoned)),
    }
}

/// Reports `error` to the first process, and returns the outcome for the operator.
///
/// The share's files are not deleted, because an earlier process for this share may have written them, and a
/// manifest may list them. The first process deletes them if the backup fails, and `prune` deletes any that
/// remain.
async fn give_up(job: &Job, plan: &Plan, share: Share, error: Error) -> Result<Manifest> {
    // A share that was restarted just as the backup was completed finds neither its report nor the cut.
    if let Ok(Ok(manifest)) = timeout(REPORT_TIMEOUT, job.repository.manifest(&plan.backup)).await {
        return Ok(manifest);
    }
    let report = async {
        let is_running = plan.is_published(job).await? && is_first_running(job, plan).await?;
        if is_running {
            let report = if error.is_disturbance() {
                Report::Disturbed(error.to_string())
            } else {
                Report::Failed(error.to_string())
            };
            write(job, &share.report_path(&plan.backup), &report).await?;
        }
        Ok::<bool, Error>(is_running)
    };
    let is_abandoned = timeout(REPORT_TIMEOUT, report).await == Ok(Ok(false));
    if error.is_disturbance() {
        (job.warn)(&format!(
            "share {share} leaves its keys to the first share: {error}"
        ));
    }
    // If the first process has given the cut up, its outcome counts. A resulting error here would hide the cause.
    if error.is_disturbance() || (is_abandoned && error.kind() != ErrorKind::Interrupted) {
        job.stop.guard(await_manifest(job, plan)).await
    } else {
        Err(error)
    }
}

/// Waits for the plan of a first process that is running.
async fn await_plan(job: &Job, share: Share, wait: Duration) -> Result<Plan> {
    let start = Instant::now();
    let mut pauses = Pauses::new();
    loop {
        if let Some(plan) = read(job, PLAN).await?
            && is_first_running(job, &plan).await?
        {
            return Ok(plan);
        }
        if start.elapsed() >= wait {
            let first = Share { number: 1, ..share };
            let hint = format!("run the same command with --share {first}, or raise --share-wait");
            let message = format!("share {first} has not started a backup within {wait:?}");
            return Err(Error::new(ErrorKind::Failed, message).with_hint(hint));
        }
        pauses.pause().await;
    }
}

/// Waits for the end of the first process, and returns the manifest that it has written.
async fn await_manifest(job: &Job, plan: &Plan) -> Result<Manifest> {
    await_end_of_first(job, plan).await?;
    match job.repository.manifest(&plan.backup).await {
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        outcome => return outcome,
    }
    // After a disturbance, the backup has the ID of a later cut. Unlike a backup of `follow`, it has no cursor.
    for id in job.repository.ids().await? {
        if id.is_full() && id > plan.backup {
            let manifest = job.repository.manifest(&id).await?;
            if manifest.cursor.is_empty() && manifest.time_ms() <= now_ms() + CLOCK_TOLERANCE_MS {
                return Ok(manifest);
            }
        }
    }
    Err(abandoned())
}

async fn await_end_of_first(job: &Job, plan: &Plan) -> Result<()> {
    let mut pauses = Pauses::new();
    while is_first_running(job, plan).await? {
        pauses.pause().await;
    }
    Ok(())
}

async fn is_first_running(job: &Job, plan: &Plan) -> Result<bool> {
    let holder = lock::holder(&job.repository, Kind::Create.lock_folder()).await?;
    Ok(holder.is_some_and(|holder| holder.is_live && holder.claim.token == plan.token))
}

fn abandoned() -> Error {
    Error::new(
        ErrorKind::Failed,
        "the first share has ended without completing the backup",
    )
    .with_hint("see the error of the first share, and then start all shares again")
}

/// Fails unless this process has the settings of the first. The recipients are never taken from the plan, because
/// anyone who can write to the repository could then read the keys.
fn check_settings(first: &Settings, own: &Settings) -> Result<()> {
    let difference = if first.source != own.source {
        format!("backs up {}, but this one {}", first.source, own.source)
    } else if first.shares != own.shares {
        format!(
            "is one of {} shares, but this one of {}",
            first.shares, own.shares
        )
    } else if first.recipients != own.recipients {
        format!(
            "has the recipients {:?}, but this one {:?}",
            first.recipients, own.recipients
        )
    } else if first.keys != own.keys {
        "has started before or after a change of the tenants, so all shares must start again".to_owned()
    } else if first.version != own.version {
        format!("runs Flotilla {}, but this one {}", first.version, own.version)
    } else {
        return Ok(());
    };
    Err(
        Error::new(ErrorKind::Conflict, format!("the first share {difference}"))
            .with_hint("run the same command for all shares, and change only the K of --share K/N"),
    )
}
