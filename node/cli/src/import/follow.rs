//! `flotilla import --follow`, `flotilla import status` and `flotilla import finish`.

use super::arguments::{FinishArguments, FollowerArguments, ImportOptions};
use super::{LEFT_BEHIND, SKIPPED, left_behind, skipped, survey};
use crate::backup::{backup_failure, with_progress};
use crate::bulk::{connect_cluster, interruptible, interruption};
use crate::layout::Part::{Each, Line};
use crate::layout::{Layout, Style};
use crate::output::{self, Format};
use flotilla_backup::Progress;
use flotilla_backup::cut::Cluster;
use flotilla_backup::target::Limits;
use flotilla_config::exit::{Code, Failure};
use flotilla_gateway::{RespOptions, Translator};
use flotilla_kv::feature_level::{ATOMIC_LEVEL, CURRENT_LEVEL};
use flotilla_migrate::follower::{
    Follower, FollowerOptions, LATE_WRITES_TIME, LateWrites, Phase, Spool, Translation,
};
use flotilla_migrate::import::Settings;
use flotilla_migrate::source::Source;
use flotilla_placement::words::{counted, size};
use serde_json::{Value, json};
use tokio::runtime::Handle;

const HOW_TO_RESUME: &str = "repeat the command to resume, or add --abort to give up";

const STATUS: Layout = &[
    Line(
        "[{interrupted?}interrupted while ]{phase}: [\
         {awaitsSnapshot?}all keys will be copied again from a new snapshot|\
         {phase=preparing?}no key is copied yet|\
         {phase=finished?}copied {snapshotKeys:count key} and applied {appliedWrites:count write}|\
         {method=replication?}copied {copiedKeys} of {snapshotKeys:count key} and applied {appliedWrites:count write}, {lagBytes:size} behind|\
         copied {copiedKeys} of {snapshotKeys:count key} and applied {appliedWrites:count write}, {waitingKeys:count key} behind]",
    ),
    Line("{skippedWrites?}left out {skippedWrites:count unsupported write}"),
    Line(
        "compared the copy with the source, including the values of {comparedKeys:count key}|\
         {phase=finished?}the copy was not compared with the source|\
         {method=notifications?}notifications can be lost, so `flotilla import finish` will compare all keys",
    ),
    Each("warnings", &[Line("warning: {}")]),
    Line("{problem}"),
    Line(
        "{interrupted?}{running=no?}the follower is not running: repeat its command, which resumes or says what to do",
    ),
];

/// Follows `source` until the import is finished, and returns the report.
pub(super) async fn run(
    arguments: &ImportOptions,
    source: Source,
    format: Format,
) -> Result<String, Failure> {
    let spool = arguments.follower.spool();
    let cluster = arguments.follower.connect().await?;
    let settings = arguments.settings(&cluster, Some(&source)).await?;
    let mut follower = import(cluster, settings, Some(source), spool.clone(), format).await?;
    let mut late = LateWrites::default();
    let seconds = LATE_WRITES_TIME.as_secs();
    format.remark(&format!(
        "clients can use the keys now; watching the source for late writes for {seconds} s"
    ));
    tokio::select! {
        outcome = follower.watch(&mut late) => outcome.map_err(backup_failure)?,
        () = interruption() => {}
    }
    if late.deletions > 0 {
        format.remark(&format!(
            "the source has since run {}, which it also does when keys or fields expire",
            counted(late.deletions as usize, "deletion")
        ));
    }
    if late.others > 0 {
        let message = format!(
            "the cluster lacks {} that the source ran after the switch",
            counted(late.others as usize, "write")
        );
        return Err(Failure::new(Code::Conflict, message)
            .hint("find the application that still uses the source with CLIENT LIST"));
    }
    report(&spool, format)
}

/// Runs the stages of a follower until it has removed its fence.
async fn import(
    cluster: Cluster,
    settings: Settings,
    source: Option<Source>,
    spool: Spool,
    format: Format,
) -> Result<Follower, Failure> {
    let progress = Progress::default();
    if let Some(source) = source.as_ref().filter(|_| !spool.exists()) {
        warn_of_each(&left_behind(&survey(source, &settings, format)?), LEFT_BEHIND);
    }
    let has_source = source.is_some();
    // A tenant's own user may not ask for the level, but a tenant exists only from this one on.
    let level = if settings.tenant.is_default() {
        crate::upgrade::usable_level(&cluster.client()).await?
    } else {
        ATOMIC_LEVEL
    };
    let translate = translation(cluster.clone(), settings.limits, level);
    let options = FollowerOptions {
        cluster,
        source,
        spool,
        settings,
        translate,
        warn,
        progress: progress.clone(),
    };
    let stages = async {
        let mut follower = stage("receiving", &progress, Follower::start(options)).await?;
        if let Some(import) = stage("checking", &progress, follower.check()).await? {
            warn_of_each(&skipped(import), SKIPPED);
            format.remark(&format!(
                "copying {} ({})",
                counted(import.summary.entries as usize, "key"),
                size(import.summary.bytes)
            ));
        }
        stage("copying", &progress, follower.copy()).await?;
        if has_source {
            format
                .remark("following the source; stop its applications, and then run `flotilla import finish`");
        }
        stage("following", &progress, follower.follow()).await?;
        Ok(follower)
    };
    interruptible("the import", HOW_TO_RESUME, stages).await
}

async fn stage<T>(
    label: &str,
    progress: &Progress,
    work: impl Future<Output = flotilla_backup::Result<T>>,
) -> Result<T, Failure> {
    progress.reset();
    with_progress(label, progress, work).await
}

fn warn(text: &str) {
    output::remark(&format!("warning: {text}"));
}

/// Prints a warning for each element of `list`.
fn warn_of_each(list: &Value, layout: Layout) {
    let text = Style::from(Format::Table).render(list, &[Each("", layout)]);
    text.lines().for_each(warn);
}

/// Returns the translation for a cluster that has had this feature `level`. If a command fails, it asks for the level
/// again, because an upgrade may have become final since.
fn translation(cluster: Cluster, limits: Limits, mut level: u16) -> Translation {
    let options = move || RespOptions {
        databases: limits.databases.try_into().unwrap_or(u16::MAX),
        key_bytes_max: limits.key_bytes as usize,
        value_bytes_max: limits.value_bytes as usize,
        ..RespOptions::default()
    };
    let tenant = cluster.tenant();
    let mut translator = Translator::new(options(), level).for_tenant(tenant);
    Box::new(move |database, words| {
        let outcome = translator.translate(database, words);
        if outcome.is_ok() || level >= CURRENT_LEVEL {
            return outcome;
        }
        // The follower translates commands on a thread that may block.
        match Handle::current().block_on(crate::upgrade::usable_level(&cluster.client())) {
            Ok(reached) if reached > level => {
                level = reached;
                translator = Translator::new(options(), level).for_tenant(tenant);
                translator.translate(database, words)
            }
            _ => outcome,
        }
    })
}

/// Returns the spool that the arguments name, or else the one that a fence names, or else the default one.
async fn find_spool(arguments: &FollowerArguments) -> Result<Spool, Failure> {
    let spool = arguments.spool();
    if arguments.spool.is_some() {
        return Ok(spool);
    }
    let cluster = arguments.connect().await?;
    let has_tenant = arguments.tenant.tenant.is_none() || spool.tenant() == Ok(cluster.tenant());
    match Spool::find(&cluster).await.map_err(backup_failure) {
        Err(failure) if failure.code == Code::NotFound && spool.exists() && has_tenant => Ok(spool),
        Ok(found) => check_tenant(&found, &cluster).map(|()| found),
        outcome => outcome,
    }
}

/// Fails if `spool` belongs to another tenant than `cluster`. A tenant's user can write any path into its fence.
fn check_tenant(spool: &Spool, cluster: &Cluster) -> Result<(), Failure> {
    // The caller reports a spool that is not on this machine.
    if !spool.exists() || spool.tenant().map_err(backup_failure)? == cluster.tenant() {
        return Ok(());
    }
    let path = spool.0.display().to_string();
    let message = format!(
        "the fence names the spool {}, which belongs to the import of another tenant",
        path.escape_debug()
    );
    Err(Failure::new(Code::Conflict, message)
        .hint("nothing was changed; name the follower's directory with --spool"))
}

pub(super) async fn status(arguments: &FollowerArguments, format: Format) -> Result<String, Failure> {
    report(&find_spool(arguments).await?, format)
}

pub(super) async fn finish(arguments: &FinishArguments, format: Format) -> Result<String, Failure> {
    let spool = find_spool(&arguments.follower).await?;
    let progress = Progress::default();
    if arguments.force && spool.status().map_err(backup_failure)?.checkpoint.phase != Phase::Finished {
        let tenant = spool.tenant().map_err(backup_failure)?;
        let cluster = connect_cluster(&arguments.follower.connection)
            .await?
            .with_tenant(tenant);
        let settings = arguments.settings(&cluster).await?;
        import(cluster, settings, None, spool.clone(), format).await?;
    } else {
        stage("finishing", &progress, spool.finish(&progress)).await?;
    }
    report(&spool, format)
}

/// Returns the description of the follower that has this spool.
fn report(spool: &Spool, format: Format) -> Result<String, Failure> {
    let status = spool.status().map_err(backup_failure)?;
    let checkpoint = &status.checkpoint;
    // Operators stop their applications when they see a follower without a lag, and would then wait for a whole copy.
    let awaits_snapshot =
        checkpoint.needs_snapshot() && matches!(checkpoint.phase, Phase::Copying | Phase::Following);
    let phase = if awaits_snapshot {
        Phase::Copying
    } else {
        checkpoint.phase
    };
    let is_finished = checkpoint.phase == Phase::Finished;
    let finish = status.finish.as_ref().filter(|_| is_finished);
    let item = json!({
        "phase": format!("{phase:?}").to_lowercase(),
        "running": status.is_running,
        // The lag says nothing about writes that the follower has not received.
        "interrupted": !is_finished && (!status.is_running || status.link.problem.is_some()),
        "awaitsSnapshot": awaits_snapshot,
        "problem": status.link.problem.as_ref().filter(|_| !is_finished),
        "method": format!("{:?}", checkpoint.method).to_lowercase(),
        "copiedKeys": checkpoint.copied_keys,
        "snapshotKeys": checkpoint.snapshot_keys,
        "appliedWrites": checkpoint.applied_writes,
        "skippedWrites": checkpoint.skipped_writes,
        "offset": checkpoint.offset(),
        "lagBytes": status.lag_bytes(),
        "waitingKeys": checkpoint.waiting_keys,
        "comparedKeys": finish.map(|finish| finish.compared_keys),
        "warnings": finish.map(|finish| finish.warnings.clone()).unwrap_or_default(),
        "spool": spool.0.display().to_string(),
    });
    Ok(format.render("ImportStatus", [item], STATUS))
}
