//! `flotilla user export`, which writes the users in the form that `flotilla user import` reads.

use super::acl_file;
use crate::access_client::{table_with_hashes, warn_if_stale};
use crate::connect::{ConnectArguments, with_client};
use crate::layout::Part::Line;
use crate::output::{self, Format};
use clap::Args;
use flotilla_access::Right;
use flotilla_client::Client;
use flotilla_config::exit::{Code, Failure};
use serde_json::json;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use tempfile::NamedTempFile;

#[derive(Debug, Args)]
pub(crate) struct ExportArguments {
    /// Write this file instead of standard output. It is replaced atomically, and only its owner can read it.
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    #[command(flatten)]
    connection: ConnectArguments,
}

pub(super) fn run(arguments: &ExportArguments, format: Format) -> Result<(), Failure> {
    let (text, users) = with_client(&arguments.connection, export_text)?;
    let Some(path) = &arguments.file else {
        output::write(text.as_bytes());
        return Ok(());
    };
    let file = path.display().to_string();
    replace(path, &text)
        .map_err(|error| Failure::new(Code::Failed, format!("cannot write {file}: {error}")))?;
    let item = json!({ "users": users, "file": file });
    format.print(
        "UserExportList",
        item,
        &[Line("exported {users:count user} to {file}")],
    );
    Ok(())
}

/// Returns the text of an export, and the number of its users.
pub(crate) async fn export_text(client: &Client) -> Result<(String, usize), Failure> {
    let copy = table_with_hashes(client, Right::Snapshot, "export users").await?;
    warn_if_stale(&copy);
    Ok((acl_file::render(&copy.table), copy.table.users.len()))
}

fn replace(path: &Path, text: &str) -> io::Result<()> {
    if path.symlink_metadata().is_ok_and(|found| !found.is_file()) {
        return Err(io::Error::other("it exists, and is not a regular file"));
    }
    // A temporary file has mode 600.
    let mut file = NamedTempFile::new_in(path.parent().unwrap_or(path))?;
    file.write_all(text.as_bytes())?;
    file.as_file().sync_all()?;
    Ok(file.persist(path).map(drop)?)
}
