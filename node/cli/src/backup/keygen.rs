//! `flotilla backup keygen`, which creates the key for encrypted backups.

use super::backup_failure;
use crate::layout::Part::Line;
use crate::output::Format;
use clap::Args;
use flotilla_config::exit::Failure;
use serde_json::json;
use std::path::PathBuf;

#[derive(Debug, Args)]
pub(crate) struct KeygenArguments {
    /// The file for the secret key, which only its owner can read.
    #[arg(value_name = "FILE")]
    file: PathBuf,
}

pub(super) fn run(arguments: &KeygenArguments, format: Format) -> Result<(), Failure> {
    let recipient = flotilla_backup::generate_key(&arguments.file).map_err(backup_failure)?;
    let item = json!({ "recipient": recipient });
    format.print("BackupKeyList", item, &[Line("{recipient}")]);
    Ok(())
}
