//! `flotilla backup prune`, which deletes old backups.

use super::findings::publish;
use super::report::Observations;
use super::{RepositoryArguments, with_progress};
use crate::confirm;
use crate::connect::{ConnectArguments, connect, runtime};
use crate::inquire;
use crate::layout::Part::{Line, TableOr};
use crate::layout::{Column, Layout, left, right};
use crate::output::Format;
use clap::Args;
use flotilla_backup::format::{format_time, is_future};
use flotilla_backup::prune::Plan;
use flotilla_backup::{Findings, Progress, Repository, TOO_OLD_HINT};
use flotilla_client::SpanError;
use flotilla_config::exit::Failure;
use flotilla_config::options::values;
use flotilla_placement::words::counted;
use flotilla_range::time::wall_clock as now;
use flotilla_server::admin::documents::Document;
use serde_json::json;
use std::time::Duration;

/// The retention below which the command needs a confirmation, because the unit is probably a mistake.
const KEEP_USUAL_MIN: Duration = Duration::from_secs(3600);

const LAYOUT: Layout = &[
    TableOr(
        "items",
        COLUMNS,
        &[Line("nothing to delete; backups kept: {kept}")],
    ),
    Line("{items?}[{items.0.deleted?}deleted|would delete] {stored_bytes:bytes}; backups kept: {kept}"),
];

const COLUMNS: &[Column] = &[
    left("NAME", "{name}"),
    left("KIND", "{kind}"),
    right("STORED", "{stored_bytes:bytes}"),
];

#[derive(Debug, Args)]
pub(crate) struct PruneArguments {
    #[command(flatten)]
    repository: RepositoryArguments,
    /// Keep the backups that are younger than this, such as 14d or 36h.
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    keep: Duration,
    /// List what would be deleted, and delete nothing.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation if --keep is less than an hour.
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    connection: ConnectArguments,
}

pub(super) fn run(arguments: &PruneArguments, format: Format) -> Result<(), Failure> {
    let repository = arguments.repository.open()?;
    runtime()?.block_on(async {
        let mut seen = Observations::default();
        let outcome = prune(arguments, &repository, &mut seen.findings, format).await;
        if !arguments.dry_run {
            publish(&repository, &arguments.connection, &seen, format).await;
        }
        outcome
    })
}

/// Plans and applies the prune, and stores the results of the files that it has hashed in `findings`.
async fn prune(
    arguments: &PruneArguments,
    repository: &Repository,
    findings: &mut Findings,
    format: Format,
) -> Result<(), Failure> {
    let mut plan = make_plan(repository, cutoff_ms(now(), arguments.keep)).await?;
    let mut warnings = Vec::new();
    if let Some(earlier_ms) = earlier_cutoff_ms(arguments, &plan, &mut warnings).await {
        plan = make_plan(repository, earlier_ms).await?;
    }
    if plan.kept == 0 {
        // On S3, a mistyped prefix looks like an empty repository.
        warnings.push("the repository has no backups: check its location".to_owned());
    }
    findings.clone_from(&plan.findings);
    warnings.extend(
        findings
            .faults()
            .map(|fault| format!("older backups are kept, because {fault}")),
    );
    warnings.iter().for_each(|warning| format.warn(warning));
    if !arguments.dry_run {
        if arguments.keep < KEEP_USUAL_MIN && !plan.backups.is_empty() && !arguments.yes {
            let backups = counted(plan.backups.len(), "backup");
            let warning = short_retention(arguments.keep, &backups);
            confirm::yes_or_no(&warning, "Continue?", &format!("deleting {backups}"))?;
        }
        let deleted = Progress::default();
        let deleting = plan.apply(repository, &deleted);
        with_progress("deleting", &deleted, deleting).await?;
    }
    inquire::print(document(&plan, arguments.dry_run), LAYOUT, format)?;
    Ok(())
}

/// Returns the time that lies `keep` before `now_ms`.
fn cutoff_ms(now_ms: u64, keep: Duration) -> u64 {
    now_ms.saturating_sub(u64::try_from(keep.as_millis()).unwrap_or(u64::MAX))
}

/// Plans to delete the backups from before `cutoff_ms`, and shows the progress.
async fn make_plan(repository: &Repository, cutoff_ms: u64) -> Result<Plan, Failure> {
    let hashed = Progress::default();
    let planning = Plan::new(repository, cutoff_ms, &hashed);
    with_progress("checking", &hashed, planning).await
}

/// Returns an earlier cutoff if the cluster shows that `plan` deletes too much, and adds the reasons to
/// `warnings`.
async fn earlier_cutoff_ms(
    arguments: &PruneArguments,
    plan: &Plan,
    warnings: &mut Vec<String>,
) -> Option<u64> {
    if plan.backups.is_empty() || !arguments.connection.names_a_cluster() {
        return None;
    }
    // A prune must work while the cluster is down, and `publish` warns of the failed connection.
    let client = connect(&arguments.connection).await.ok()?;
    let mut cutoffs = Vec::new();
    match client.clock().await {
        Ok(cluster_ms) => cutoffs.extend(cutoff_by_cluster_ms(now(), cluster_ms, arguments.keep, warnings)),
        Err(error) => warnings.push(format!("cannot read the cluster's clock: {error}")),
    }
    match plan.oldest_being_restored(&client).await {
        Ok(Some(id)) => {
            warnings.push(format!(
                "backup {id} and all later ones are kept, because its restore has not finished"
            ));
            cutoffs.push(id.time_ms());
        }
        Ok(None) => {}
        // The cluster is running, so it may well have such a restore.
        Err(SpanError::Request(error)) if error.is_unsupported() => {
            warnings.push(format!(
                "all backups are kept, because the node cannot list unfinished restores: {TOO_OLD_HINT}"
            ));
            cutoffs.push(0);
        }
        Err(error) => warnings.push(format!("cannot check for unfinished restores: {error}")),
    }
    cutoffs.into_iter().min()
}

/// Returns the cutoff by the cluster's clock, and adds a warning, if this machine's clock is ahead of it.
/// Either clock may be the wrong one, so the one that keeps more backups counts.
fn cutoff_by_cluster_ms(
    now_ms: u64,
    cluster_ms: u64,
    keep: Duration,
    warnings: &mut Vec<String>,
) -> Option<u64> {
    if !is_future(now_ms, cluster_ms) {
        return None;
    }
    let here = format_time(now_ms);
    let there = format_time(cluster_ms);
    warnings.push(format!(
        "--keep counts from the cluster's time {there}, because this machine's time {here} is later: \
         correct the wrong clock"
    ));
    Some(cutoff_ms(cluster_ms, keep))
}

/// Returns the warning for a short retention. It explains `m`, because restic reads `6m` as six months.
fn short_retention(keep: Duration, backups: &str) -> String {
    let seconds = keep.as_secs_f64();
    format!("--keep is only {seconds} s (`m` means minutes, not months), so this deletes {backups}")
}

/// Returns the document that lists everything that `plan` deletes.
fn document(plan: &Plan, is_dry_run: bool) -> Document {
    let mut entries = Vec::new();
    for folder in &plan.backups {
        entries.push((folder.id.to_string(), super::kind(&folder.id), folder.bytes()));
    }
    for folder in &plan.leftovers {
        entries.push((folder.id.to_string(), "incomplete", folder.bytes()));
    }
    for object in &plan.temporary {
        entries.push((object.path.clone(), "temporary", object.bytes));
    }
    entries.sort();
    let item = |(name, kind, bytes)| json!({ "name": name, "kind": kind, "stored_bytes": bytes, "deleted": !is_dry_run });
    Document::new("PrunedBackup", entries.into_iter().map(item))
        .with(json!({ "stored_bytes": plan.bytes(), "kept": plan.kept }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clock_of_the_cluster_counts_only_if_this_machine_is_far_ahead() {
        let day_ms = 86_400_000;
        let keep = values::duration("14d").unwrap();
        let cluster_ms = 20 * day_ms;
        for (now_ms, expected) in [
            (day_ms, None),
            (cluster_ms + 60_000, None),
            (400 * day_ms, Some(6 * day_ms)),
        ] {
            let mut warnings = Vec::new();
            assert_eq!(
                cutoff_by_cluster_ms(now_ms, cluster_ms, keep, &mut warnings),
                expected
            );
            assert_eq!(warnings.len(), usize::from(expected.is_some()));
        }
    }

    #[test]
    fn the_warning_for_a_short_retention_explains_the_unit() {
        assert_eq!(
            short_retention(values::duration("6m").unwrap(), "2 backups"),
            "--keep is only 360 s (`m` means minutes, not months), so this deletes 2 backups"
        );
    }
}
