//! `flotilla export`, which writes the keys of a cluster or of a backup as JSON lines.

mod sink;

use super::backup::{IdentityArguments, S3Arguments, with_progress};
use super::bulk::{ChoiceArguments, KeyArguments, block_on, connect_cluster, interruptible};
use super::connect::ConnectArguments;
use super::output::{self, Format, json_list};
use crate::backup::backup_failure;
use clap::{ArgGroup, Args};
use flotilla_backup::cut::{PinnedCut, Scope};
use flotilla_backup::format::format_time;
use flotilla_backup::lines::Entry;
use flotilla_backup::merge::{Chain, Selection};
use flotilla_backup::pieces::Grouper;
use flotilla_backup::{Error, Progress};
use flotilla_client::protocol::spans::Record;
use flotilla_config::exit::Failure;
use flotilla_placement::words::{counted, size};
use serde_json::json;
use sink::Sink;
use std::io::IsTerminal;
use std::path::{Path, PathBuf};

/// The amount of text that is written at once, in bytes.
const CHUNK_BYTES: usize = 256 << 10;

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("of_backup").args(["at", "id", "identity"]).multiple(true).requires("from")))]
pub(super) struct ExportArguments {
    #[command(flatten)]
    keys: KeyArguments,
    /// Write to this file, which appears or is replaced only when it is complete [default: standard output].
    #[arg(long)]
    file: Option<PathBuf>,
    /// Read a backup in this repository instead of a cluster: a directory, or s3://BUCKET/PREFIX.
    #[arg(long, value_name = "REPOSITORY")]
    from: Option<String>,
    #[command(flatten)]
    choice: ChoiceArguments,
    #[command(flatten)]
    identity: IdentityArguments,
    #[command(flatten)]
    s3: S3Arguments,
    #[command(flatten)]
    connection: ConnectArguments,
}

pub(super) fn run(arguments: &ExportArguments, format: Format) -> Result<(), Failure> {
    let scope = arguments.keys.scope()?;
    let path = arguments
        .file
        .as_deref()
        .filter(|path| !["-", "/dev/stdout"].map(Path::new).contains(path));
    let mut lines = Lines {
        sink: Sink::open(path)?,
        chunk: Vec::new(),
        progress: Progress::default(),
    };
    let time_ms = block_on(async {
        match &arguments.from {
            Some(location) => {
                lines
                    .interruptible(async |lines| of_backup(arguments, location, scope, lines).await)
                    .await
            }
            None => of_cluster(&arguments.connection, &scope, &mut lines).await,
        }
    })?;
    let is_file = lines.sink.is_file();
    lines.sink.finish()?;
    if is_file {
        output::print(&render(&lines.progress, time_ms, format));
    }
    Ok(())
}

/// Exports one cut of the cluster, and returns its time.
async fn of_cluster(connection: &ConnectArguments, scope: &Scope, lines: &mut Lines) -> Result<u64, Failure> {
    let mut pinned = None;
    let outcome = lines.interruptible(async |lines| {
        let cluster = connect_cluster(connection).await?;
        let cut = pinned.insert(
            PinnedCut::take(&cluster, scope)
                .await
                .map_err(Error::from)
                .map_err(backup_failure)?,
        );
        lines
            .progress
            .set_total(cut.bytes().filter(|_| *scope == Scope::All).unwrap_or(0));
        let (mut pages, mut grouper) = (cut.pages(&scope.spans()), Grouper::default());
        while let Some(records) = pages.next().await.map_err(Error::from).map_err(backup_failure)? {
            // A cut includes large collections that have expired.
            let has_expired = |record: &Record| {
                record.collection.is_some()
                    && record
                        .deadline
                        .is_some_and(|deadline| deadline <= cut.cut().time_ms)
            };
            let records = records.into_iter().filter(|record| !has_expired(record));
            for record in records.flat_map(|record| grouper.regroup(record)) {
                if !lines.push(record).await? {
                    return Ok(cut.cut().time_ms);
                }
            }
        }
        lines.flush().await.map(|_| cut.cut().time_ms)
    });
    let outcome = outcome.await;
    if let Some(cut) = pinned {
        cut.release().await;
    }
    outcome
}

/// Exports a backup, and returns its time.
async fn of_backup(
    arguments: &ExportArguments,
    location: &str,
    scope: Scope,
    lines: &mut Lines,
) -> Result<u64, Failure> {
    let (repository, identity) = (arguments.s3.open(location)?, arguments.identity.load().await?);
    let selection = Selection::choose(repository, identity, &arguments.choice.choice(), &scope.into())
        .await
        .map_err(backup_failure)?;
    let time_ms = selection.backup.time_ms();
    let chain = Chain::open(selection, &lines.progress)
        .await
        .map_err(backup_failure)?;
    lines.progress.reset();
    lines.progress.set_total(chain.estimate_bytes(chain.sections()));
    for section in chain.sections() {
        let mut records = chain.read(section).await.map_err(backup_failure)?;
        while let Some(record) = records.next().await.map_err(backup_failure)? {
            // An earlier backup of the chain may hold a key that had expired, but was not yet deleted, at this one.
            let exists = record.deadline.is_none_or(|deadline| deadline > time_ms);
            if exists && !lines.push(record).await? {
                return Ok(time_ms);
            }
        }
    }
    lines.flush().await.map(|_| time_ms)
}

/// Encodes records as lines, and writes them in chunks.
struct Lines {
    sink: Sink,
    chunk: Vec<u8>,
    progress: Progress,
}

impl Lines {
    /// Runs `export` until it ends or is interrupted, and shows its progress unless the lines go to the terminal.
    async fn interruptible<T>(
        &mut self,
        export: impl AsyncFnOnce(&mut Lines) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let (progress, is_file) = (self.progress.clone(), self.sink.is_file());
        let hint = if is_file {
            "the file was not written"
        } else {
            "the output is incomplete"
        };
        let work = interruptible("the export", hint, export(self));
        match is_file || !std::io::stdout().is_terminal() {
            true => with_progress("exporting", &progress, work).await,
            false => work.await,
        }
    }

    /// Adds the line of `record`. Returns `false` if the reader has closed the pipe.
    async fn push(&mut self, record: Record) -> Result<bool, Failure> {
        let entry = Entry::from(record);
        entry.write_line(&mut self.chunk);
        self.progress.add(entry.bytes(), entry.keys());
        match self.chunk.len() < CHUNK_BYTES {
            true => Ok(true),
            false => self.flush().await,
        }
    }

    async fn flush(&mut self) -> Result<bool, Failure> {
        self.sink.write(std::mem::take(&mut self.chunk)).await
    }
}

fn render(progress: &Progress, time_ms: u64, format: Format) -> String {
    let (keys, bytes, time) = (progress.keys(), progress.bytes(), format_time(time_ms));
    match format {
        Format::Json => json_list(
            "Export",
            vec![json!({ "keys": keys, "bytes": bytes, "time": time })],
        ),
        Format::Table | Format::Wide => {
            format!(
                "exported {} ({}) as of {time}",
                counted(keys as usize, "key"),
                size(bytes)
            )
        }
    }
}
