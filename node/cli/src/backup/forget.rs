//! `flotilla backup forget`, which removes a retired repository from the cluster's record of last backups.

use crate::connect::{ConnectArguments, with_client};
use crate::output::{self, Format, json_list};
use crate::{backup_note, order};
use clap::Args;
use flotilla_config::exit::{Code, Failure};
use flotilla_meta::{Command, LastBackup};
use serde_json::json;
use std::path::Path;

#[derive(Debug, Args)]
pub(crate) struct ForgetArguments {
    /// The repository, as `flotilla status` shows it.
    #[arg(value_name = "NAME")]
    name: String,
    #[command(flatten)]
    connection: ConnectArguments,
}

pub(super) fn run(arguments: &ForgetArguments, format: Format) -> Result<(), Failure> {
    let repository = with_client(&arguments.connection, async |client| {
        let repository = find(&backup_note::recorded(&client).await?, &arguments.name)?;
        let command = Command::ForgetBackup {
            repository: repository.clone(),
        };
        order::send(&client, &command).await.map(|_| repository)
    })?;
    output::print(&match format {
        Format::Json => json_list(
            "ForgottenRepositoryList",
            vec![json!({ "repository": repository })],
        ),
        Format::Table | Format::Wide => {
            format!("the cluster no longer tracks backups to {repository}; the stored backups are unchanged")
        }
    });
    Ok(())
}

/// Returns the recorded name of the repository that `name` denotes. Accepts a final slash and a relative path.
/// The repository is not opened, because it may no longer exist.
fn find(recorded: &[LastBackup], name: &str) -> Result<String, Failure> {
    let names: Vec<&str> = recorded.iter().map(|backup| backup.repository.as_str()).collect();
    let absolute = std::path::absolute(name).ok();
    let is_equivalent = |known: &&&str| {
        let known = Path::new(**known);
        known == Path::new(name) || Some(known) == absolute.as_deref()
    };
    let exact = names.iter().find(|known| **known == name);
    match exact.or_else(|| names.iter().find(is_equivalent)) {
        Some(found) => Ok((*found).to_owned()),
        None => {
            let hint = match names.is_empty() {
                true => "no backup is recorded, so there is nothing to forget".to_owned(),
                false => format!("pass one of these names: {}", names.join(", ")),
            };
            let message = format!("the cluster has no record of a backup to `{name}`");
            Err(Failure::new(Code::NotFound, message).hint(hint))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_may_be_relative_or_end_with_a_slash() {
        let here = std::env::current_dir()
            .unwrap()
            .join("daily")
            .display()
            .to_string();
        let recorded = [here.as_str(), "s3://bucket/prod"].map(|name| LastBackup {
            repository: name.to_owned(),
            time_ms: 1,
            expect_every_ms: None,
        });
        let found = |name: &str| find(&recorded, name).map_err(|failure| failure.code);
        assert_eq!(found("./daily/"), Ok(here.clone()));
        assert_eq!(found("s3://bucket/prod/"), Ok("s3://bucket/prod".to_owned()));
        assert_eq!(
            [found("s3://bucket"), found("")],
            [Err(Code::NotFound), Err(Code::NotFound)]
        );
    }
}
