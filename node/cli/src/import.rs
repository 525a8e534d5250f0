//! `flotilla import`, which writes the keys of a file with JSON lines to a cluster.

use super::backup::with_progress;
use super::bulk::{block_on, connect_cluster, interruptible, limits};
use super::connect::ConnectArguments;
use super::output::{self, Format, json_list};
use crate::backup::backup_failure;
use clap::Args;
use flotilla_backup::Progress;
use flotilla_backup::lines::fence::ImportFence;
use flotilla_backup::lines::import::{Import, Input, Summary};
use flotilla_client::protocol::spans::KeySpan;
use flotilla_config::exit::{Code, Failure};
use flotilla_placement::words::{counted, size};
use serde_json::json;
use std::fs::File;
use std::io::{self, ErrorKind, IsTerminal, Read};
use std::path::{Path, PathBuf};

const PARTLY_WRITTEN: &str = "some keys may have been written, and it is safe to repeat the command";
const PARTLY_WRITTEN_PIECES: &str = "some keys may have been written, and a large collection may stay fenced until you repeat the command or add --abort to it";

#[derive(Debug, Args)]
pub(super) struct ImportArguments {
    /// The file to read, or `-` for standard input [default: standard input].
    file: Option<PathBuf>,
    /// The database for the lines that name none.
    #[arg(long, alias = "db", default_value_t = 0, value_name = "N")]
    database: u16,
    /// Check the file and the cluster's limits, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Give up interrupted imports: delete the collections that they have left incomplete, and remove their fences.
    ///
    /// Stop all imports first. The input is not read, and the other imported keys stay.
    #[arg(long)]
    abort: bool,
    #[command(flatten)]
    connection: ConnectArguments,
}

pub(super) fn run(arguments: &ImportArguments, format: Format) -> Result<(), Failure> {
    if arguments.abort {
        output::print(&block_on(abort(arguments, format))?);
        return Ok(());
    }
    let summary = block_on(async {
        let cluster = connect_cluster(&arguments.connection).await?;
        let (limits, input) = (limits(&cluster).await?, arguments.open()?);
        let progress = Progress::default();
        let counters = progress.clone();
        let check = tokio::task::spawn_blocking(move || Import::check(input, limits, &counters));
        let import = with_progress("checking", &progress, check)
            .await
            .expect("the check runs to its end")
            .map_err(backup_failure)?;
        let summary = import.summary();
        import.check_cluster(&cluster).await.map_err(backup_failure)?;
        if !arguments.dry_run {
            let hint = if summary.has_pieces {
                PARTLY_WRITTEN_PIECES
            } else {
                PARTLY_WRITTEN
            };
            progress.reset();
            let write = with_progress("importing", &progress, import.write(&cluster, &progress));
            let write = async {
                write
                    .await
                    .map_err(|error| partly_written(backup_failure(error), hint))
            };
            interruptible("the import", hint, write).await?;
        }
        Ok(summary)
    })?;
    if summary.is_limited && format != Format::Json {
        output::remark(
            "warning: the input lacks the keys beyond the limit of `kv scan`; use `flotilla export` instead",
        );
    }
    output::print(&render(summary, arguments.dry_run, format));
    Ok(())
}

/// Clears the fences of all imports, and returns the report.
async fn abort(arguments: &ImportArguments, format: Format) -> Result<String, Failure> {
    let (cluster, is_dry) = (connect_cluster(&arguments.connection).await?, arguments.dry_run);
    let mut fences = ImportFence::find(&cluster, &KeySpan::ALL)
        .await
        .map_err(backup_failure)?;
    if fences.is_empty() {
        return Err(Failure::new(Code::NotFound, "no import has left a key fenced")
            .hint("to abort a restore, use `flotilla restore --abort`"));
    }
    if !is_dry {
        for fence in &mut fences {
            fence.clear(&cluster).await.map_err(backup_failure)?;
        }
    }
    if format == Format::Json {
        let item = |fence: &ImportFence| json!({ "fence": fence.name, "deleted": fence.is_incomplete, "dryRun": is_dry });
        return Ok(json_list("ImportAbort", fences.iter().map(item).collect()));
    }
    let line = |ImportFence {
                    name, is_incomplete, ..
                }: &ImportFence| match (is_dry, is_incomplete) {
        (true, true) => format!("would abort the {name}, and delete the incomplete key"),
        (true, false) => format!("would abort the {name}, and keep the key"),
        (false, true) => format!("aborted the {name}, and deleted the incomplete key"),
        (false, false) => format!("aborted the {name}, and kept the key"),
    };
    Ok(fences.iter().map(line).collect::<Vec<_>>().join("\n"))
}

fn partly_written(failure: Failure, hint: &str) -> Failure {
    let cause = failure
        .hint
        .as_ref()
        .map(|hint| format!("{hint}; "))
        .unwrap_or_default();
    failure.hint(cause + hint)
}

impl ImportArguments {
    fn open(&self) -> Result<Input, Failure> {
        let (name, file) = match &self.file {
            None if io::stdin().is_terminal() => {
                return Err(Failure::new(Code::Usage, "there is no input to import")
                    .hint("name a file, or pass `-` to type the lines"));
            }
            Some(path) if path != Path::new("-") => (path.display().to_string(), open_file(path)),
            _ => ("standard input".to_owned(), copy_to_file(io::stdin().lock())),
        };
        let file = file.map_err(|error| {
            let is_missing = error.kind() == ErrorKind::NotFound;
            let code = if is_missing { Code::NotFound } else { Code::Failed };
            Failure::new(code, format!("cannot read {name}: {error}"))
        })?;
        let database = self.database;
        Ok(Input { file, name, database })
    }
}

fn open_file(path: &Path) -> io::Result<File> {
    let file = File::open(path)?;
    match file.metadata()? {
        metadata if metadata.is_file() || metadata.is_dir() => Ok(file),
        _ => copy_to_file(file),
    }
}

/// Copies a pipe to a temporary file without a name, because the input is read twice.
fn copy_to_file(mut pipe: impl Read) -> io::Result<File> {
    let copied = tempfile::tempfile().and_then(|mut file| io::copy(&mut pipe, &mut file).map(|_| file));
    copied.map_err(|error| {
        let directory = std::env::temp_dir();
        io::Error::other(format!(
            "copying it to {} (TMPDIR) failed: {error}",
            directory.display()
        ))
    })
}

fn render(summary: Summary, is_dry: bool, format: Format) -> String {
    if format == Format::Json {
        let item = json!({
            "keys": summary.entries,
            "bytes": summary.bytes,
            "expired": summary.expired,
            "inputIsLimited": summary.is_limited,
            "dryRun": is_dry,
        });
        return json_list("Import", vec![item]);
    }
    let verb = if is_dry { "would import" } else { "imported" };
    let imported = format!(
        "{verb} {} ({})",
        counted(summary.entries as usize, "key"),
        size(summary.bytes)
    );
    match summary.expired {
        0 => imported,
        expired => format!("{imported}, without {}", counted(expired as usize, "expired key")),
    }
}
