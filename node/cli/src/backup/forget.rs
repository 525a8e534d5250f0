//! `flotilla backup forget`, which removes a retired repository from the cluster's record of last backups.

use crate::backup_note;
use crate::connect::{ConnectArguments, with_client};
use crate::inquire::source;
use crate::layout::Part::Line;
use crate::output::Format;
use clap::Args;
use flotilla_config::exit::{Code, Failure};
use flotilla_meta::BackupState;
use serde_json::json;
use std::path::Path;

const FORGOTTEN: &str =
    "the cluster no longer tracks backups to {repository}; the stored backups are unchanged";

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
        let state = find(&source(client).backups().await?, &arguments.name)?;
        backup_note::forget(client, &state).await?;
        Ok(state.last.repository)
    })?;
    let item = json!({ "repository": repository });
    format.print("ForgottenRepositoryList", item, &[Line(FORGOTTEN)]);
    Ok(())
}

/// Returns the recorded state of the repository that `name` denotes. Accepts a final slash and a relative path.
/// The repository is not opened, because it may no longer exist.
fn find(recorded: &[BackupState], name: &str) -> Result<BackupState, Failure> {
    let names: Vec<&str> = recorded
        .iter()
        .map(|state| state.last.repository.as_str())
        .collect();
    let absolute = std::path::absolute(name).ok();
    let is_equivalent = |known: &&str| {
        let known = Path::new(*known);
        known == Path::new(name) || Some(known) == absolute.as_deref()
    };
    let exact = names.iter().position(|known| *known == name);
    match exact.or_else(|| names.iter().position(is_equivalent)) {
        Some(at) => Ok(recorded[at].clone()),
        None => {
            let hint = if names.is_empty() {
                "no backup is recorded, so there is nothing to forget".to_owned()
            } else {
                format!("pass one of these names: {}", names.join(", "))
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
        let recorded = [here.as_str(), "s3://bucket/prod"].map(BackupState::empty);
        let found = |name: &str| {
            find(&recorded, name)
                .map(|state| state.last.repository)
                .map_err(|failure| failure.code)
        };
        assert_eq!(found("./daily/"), Ok(here.clone()));
        assert_eq!(found("s3://bucket/prod/"), Ok("s3://bucket/prod".to_owned()));
        assert_eq!(
            [found("s3://bucket"), found("")],
            [Err(Code::NotFound), Err(Code::NotFound)]
        );
    }
}
