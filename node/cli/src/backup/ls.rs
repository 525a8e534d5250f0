//! `flotilla backup ls`, which lists the backups in a repository.

use super::{RepositoryArguments, kind};
use crate::backup::backup_failure;
use crate::connect::runtime;
use crate::inquire;
use crate::layout::Part::TableOr;
use crate::layout::{Column, left, right};
use crate::output::{Format, json_bytes};
use clap::Args;
use flotilla_backup::format::{BackupId, Manifest, format_time};
use flotilla_config::exit::Failure;
use flotilla_server::admin::documents::Document;
use serde_json::{Value, json};

const COLUMNS: &[Column] = &[
    left("ID", "{id}"),
    left("TIME", "{time}"),
    left("KIND", "{kind}"),
    right("RECORDS", "{records}|-"),
    right("STORED", "{stored_bytes:bytes}|-"),
    left("ENCRYPTED", "{error?}-|{recipients?}yes|no"),
    left("SCOPE", "{scope}|(the manifest cannot be read)"),
    right("PARTS", "{parts}").wide(),
    left("PARENT", "{error?}|{parent}|-").wide(),
    left("CLUSTER", "{cluster_id}").wide(),
    left("RECIPIENTS", "{recipients}").wide(),
];

#[derive(Debug, Args)]
pub(crate) struct LsArguments {
    #[command(flatten)]
    repository: RepositoryArguments,
    /// List only full backups.
    #[arg(long)]
    full: bool,
    /// List only the newest N backups.
    #[arg(long = "limit", value_name = "N")]
    last: Option<usize>,
}

type Backup = (BackupId, flotilla_backup::Result<Manifest>);

/// Lists the backups from the oldest to the newest. Fails afterwards if a manifest cannot be read.
pub(super) fn run(arguments: &LsArguments, format: Format) -> Result<(), Failure> {
    let repository = arguments.repository.open()?;
    let backups = runtime()?
        .block_on(async {
            let mut ids = repository.ids().await?;
            ids.retain(|id| id.is_full() || !arguments.full);
            ids.drain(..arguments.last.map_or(0, |last| ids.len().saturating_sub(last)));
            repository.survey(ids).await
        })
        .map_err(backup_failure)?;
    let backups: Vec<Backup> = backups.into_iter().collect();
    let mut document = Document::new("Backup", backups.iter().map(item));
    if backups.is_empty() {
        document
            .remarks
            .push(format!("{} has no backup", repository.location()));
    }
    let failure = backups
        .into_iter()
        .find_map(|(_, manifest)| manifest.err())
        .map(backup_failure);
    inquire::print(
        document.failing(failure),
        &[TableOr("items", COLUMNS, &[])],
        format,
    )
}

pub(super) fn item((id, manifest): &Backup) -> Value {
    let time_ms = id.time_ms();
    let time = format_time(id.time_ms());
    match manifest {
        Ok(manifest) => json!({
            "id": id, "time": time, "time_ms": time_ms, "kind": kind(id), "error": null,
            "parent": manifest.parent,
            "cluster_id": manifest.cluster,
            "scope": manifest.scope.to_string(),
            "database": manifest.scope.database,
            "prefix": json_bytes(&manifest.scope.prefix),
            "recipients": manifest.recipients,
            "records": manifest.contents.counts.records,
            "deletions": manifest.contents.counts.deletions,
            "bytes": manifest.contents.counts.bytes,
            "stored_bytes": manifest.contents.stored_bytes(),
            "parts": manifest.contents.parts.len(),
        }),
        Err(error) => {
            json!({ "id": id, "time": time, "time_ms": time_ms, "kind": kind(id), "error": error.to_string() })
        }
    }
}
