//! `flotilla backup prune`, which deletes old backups.

use super::{RepositoryArguments, with_progress};
use crate::backup::backup_failure;
use crate::connect::runtime;
use crate::output::{self, Align, Column, Format, json_list};
use clap::Args;
use flotilla_backup::Progress;
use flotilla_backup::prune::Plan;
use flotilla_config::exit::Failure;
use flotilla_config::options::values;
use indicatif::HumanBytes;
use serde_json::json;
use std::time::{Duration, UNIX_EPOCH};

const COLUMNS: [Column; 3] = [
    ("NAME", Align::Left),
    ("KIND", Align::Left),
    ("STORED", Align::Right),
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
}

pub(super) fn run(arguments: &PruneArguments, format: Format) -> Result<(), Failure> {
    let repository = arguments.repository.open()?;
    let cutoff = UNIX_EPOCH
        .elapsed()
        .unwrap_or_default()
        .saturating_sub(arguments.keep);
    let plan = runtime()?.block_on(async {
        let (plan, progress) = (
            Plan::new(&repository, cutoff.as_millis() as u64)
                .await
                .map_err(backup_failure)?,
            Progress::default(),
        );
        if !arguments.dry_run {
            with_progress("deleting", &progress, plan.apply(&repository, &progress))
                .await
                .map_err(backup_failure)?;
        }
        Ok::<_, Failure>(plan)
    })?;
    output::print(&render(&plan, arguments.dry_run, format));
    Ok(())
}

/// Returns the name, the kind and the size of everything that `plan` deletes.
fn entries(plan: &Plan) -> Vec<(String, &'static str, u64)> {
    let backups = plan
        .backups
        .iter()
        .map(|folder| (folder.id.to_string(), super::kind(&folder.id), folder.bytes()));
    let leftovers = plan
        .leftovers
        .iter()
        .map(|folder| (folder.id.to_string(), "incomplete", folder.bytes()));
    let temporary = plan
        .temporary
        .iter()
        .map(|object| (object.path.clone(), "temporary", object.bytes));
    let mut entries: Vec<_> = backups.chain(leftovers).chain(temporary).collect();
    entries.sort();
    entries
}

fn render(plan: &Plan, is_dry_run: bool, format: Format) -> String {
    let entries = entries(plan).into_iter();
    if format == Format::Json {
        let items = entries.map(|(name, kind, bytes)| json!({ "name": name, "kind": kind, "stored_bytes": bytes, "deleted": !is_dry_run }));
        return json_list("PrunedBackup", items.collect());
    }
    let rows: Vec<_> = entries
        .map(|(name, kind, bytes)| vec![name, kind.to_owned(), HumanBytes(bytes).to_string()])
        .collect();
    if rows.is_empty() {
        return format!("nothing to delete; backups kept: {}", plan.kept);
    }
    let verb = if is_dry_run { "would delete" } else { "deleted" };
    format!(
        "{}\n{verb} {}; backups kept: {}",
        output::table(&COLUMNS, rows),
        HumanBytes(plan.bytes()),
        plan.kept
    )
}
