//! `flotilla export`, which writes the keys of a cluster or of a backup as JSON lines or as an RDB file.

use super::backup::{IdentityArguments, S3Arguments, backup_failure, show_progress};
use super::bulk::{ChoiceArguments, KeyArguments, block_on, interruptible};
use super::connect::ConnectArguments;
use super::layout::Part::Line;
use super::output::{self, Format};
use super::tenant_choice::{TenantArguments, roster};
use clap::{ArgGroup, Args, ValueEnum};
use flotilla_backup::cut::{PinnedCut, Scope};
use flotilla_backup::export::{self, Form, Sink};
use flotilla_backup::format::{BackupTenant, DEFAULT_TENANT, format_time};
use flotilla_backup::merge::{Choice, Selection};
use flotilla_backup::{Error, Progress};
use flotilla_config::exit::{Code, Failure};
use serde_json::json;
use std::io::IsTerminal;
use std::path::{Path, PathBuf};

const EXPORTED: &str = "exported {keys:count key} ({bytes:size}) as of {time}";

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("of_backup").args(["at", "id", "identity"]).multiple(true).requires("from")))]
pub(super) struct ExportArguments {
    #[command(flatten)]
    keys: KeyArguments,
    #[command(flatten)]
    tenant: TenantArguments,
    /// Write to this file, which appears or is replaced only when it is complete [default: standard output].
    #[arg(long)]
    file: Option<PathBuf>,
    /// The format to write [default: rdb for a file whose name ends with .rdb, and otherwise jsonl].
    #[arg(long, value_enum)]
    format: Option<FileFormat>,
    /// Read a backup in this repository instead of a cluster: a directory, or s3://BUCKET/PREFIX.
    #[arg(long = "repository", value_name = "REPOSITORY")]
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

#[derive(Clone, Copy, Debug, ValueEnum)]
enum FileFormat {
    /// JSON lines.
    Jsonl,
    /// A snapshot that Redis 5 or later and Valkey load. Deadlines of hash fields need Redis 7.4.
    Rdb,
}

impl ExportArguments {
    /// Says that the export leaves out the other `tenants`, unless the operator has chosen one.
    fn mention_others(&self, tenants: &[BackupTenant], format: Format) {
        if self.tenant.tenant.is_none() && tenants.iter().any(|tenant| !tenant.id.is_default()) {
            format.warn(
                "the export has only the keys of the tenant default; export each other tenant with --tenant",
            );
        }
    }

    fn form(&self) -> Form {
        let extension = self.file.as_deref().and_then(Path::extension);
        match self.format {
            Some(FileFormat::Rdb) => Form::Rdb,
            None if extension.is_some_and(|extension| extension == "rdb") => Form::Rdb,
            Some(FileFormat::Jsonl) | None => Form::Lines,
        }
    }
}

pub(super) fn run(arguments: &ExportArguments, format: Format) -> Result<(), Failure> {
    let scope = arguments.keys.scope()?;
    let path = arguments
        .file
        .as_deref()
        .filter(|path| !["-", "/dev/stdout"].map(Path::new).contains(path));
    if path.is_none() && arguments.form() == Form::Rdb && std::io::stdout().is_terminal() {
        return Err(
            Failure::new(Code::Usage, "an RDB file cannot be written to a terminal")
                .hint("add --file dump.rdb"),
        );
    }
    let sink = Sink::open(path).map_err(backup_failure)?;
    let progress = Progress::default();
    let time_ms = block_on(async {
        match &arguments.from {
            Some(location) => {
                let work = of_backup(arguments, location, scope, &sink, &progress, format);
                supervise(&sink, &progress, work).await
            }
            None => of_cluster(arguments, &scope, &sink, &progress, format).await,
        }
    })?;
    let is_file = sink.is_file();
    sink.finish().map_err(backup_failure)?;
    if is_file {
        let item =
            json!({ "keys": progress.keys(), "bytes": progress.bytes(), "time": format_time(time_ms) });
        format.print("Export", item, &[Line(EXPORTED)]);
    }
    Ok(())
}

/// Exports one cut of the cluster, and returns its time.
async fn of_cluster(
    arguments: &ExportArguments,
    scope: &Scope,
    sink: &Sink,
    progress: &Progress,
    format: Format,
) -> Result<u64, Failure> {
    let mut pinned = None;
    let work = async {
        let cluster = arguments.tenant.connect(&arguments.connection).await?;
        let tenant = cluster.tenant();
        arguments.keys.check_database(tenant)?;
        let scope = &match scope {
            Scope::Prefix { database, prefix } => Scope::of_prefix(tenant.database(*database), prefix),
            _ => Scope::of_tenant(tenant),
        };
        // The cut reports a missing right more precisely.
        if tenant.is_default()
            && let Ok(roster) = roster(&cluster.client()).await
        {
            arguments.mention_others(&roster.tenants, format);
        }
        let cut = pinned.insert(
            PinnedCut::take(&cluster, scope)
                .await
                .map_err(Error::from)
                .map_err(backup_failure)?,
        );
        export::from_cut(cut, scope, arguments.form(), sink, progress)
            .await
            .map_err(backup_failure)?;
        Ok(cut.cut().time_ms)
    };
    let outcome = supervise(sink, progress, work).await;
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
    sink: &Sink,
    progress: &Progress,
    format: Format,
) -> Result<u64, Failure> {
    let repository = arguments.s3.open(location)?;
    let identity = arguments.identity.load().await?;
    let choice = arguments.choice.choice();
    let mut selection = Selection::choose(repository, identity, &choice, &scope.into())
        .await
        .map_err(backup_failure)?;
    narrow_to_tenant(arguments, &mut selection, &choice, format).await?;
    let doubts = selection.doubts(&choice).await.map_err(backup_failure)?;
    let repository = selection.repository.clone();
    let time_ms = selection.backup.time_ms();
    let warn = async || {
        super::backup::warn_of_future(&repository).await;
        for doubt in &doubts {
            output::remark(&format!("warning: {}", doubt.text));
        }
    };
    if format != Format::Json {
        warn().await;
    }
    export::from_backup(selection, arguments.form(), sink, progress)
        .await
        .map_err(backup_failure)?;
    // With JSON, programs expect nothing but an error document on standard error if the export fails.
    if format == Format::Json {
        warn().await;
    }
    Ok(time_ms)
}

/// Narrows `selection` to the chosen tenant, or to the default one.
async fn narrow_to_tenant(
    arguments: &ExportArguments,
    selection: &mut Selection,
    choice: &Choice,
    format: Format,
) -> Result<(), Failure> {
    let name = arguments.tenant.tenant.as_deref().unwrap_or(DEFAULT_TENANT);
    selection
        .prefer_flush_of(name, choice)
        .await
        .map_err(backup_failure)?;
    let tenant = selection.tenant(name).await.map_err(backup_failure)?;
    arguments.keys.check_database(tenant.id)?;
    let tenants = selection.tenants().await.map_err(backup_failure)?;
    if !tenants.is_empty() {
        selection.mapping = selection.mapping.of_tenant(&tenant, tenant.id);
        arguments.mention_others(&tenants, format);
    }
    Ok(())
}

/// Runs `work` until it ends or is interrupted, and shows its progress unless the lines go to the terminal.
async fn supervise(
    sink: &Sink,
    progress: &Progress,
    work: impl Future<Output = Result<u64, Failure>>,
) -> Result<u64, Failure> {
    let hint = if sink.is_file() {
        "the file was not written"
    } else {
        "the output is incomplete"
    };
    let work = interruptible("the export", hint, work);
    if sink.is_file() || !std::io::stdout().is_terminal() {
        show_progress("exporting", progress, work).await
    } else {
        work.await
    }
}
