//! The arguments of `flotilla import`, and the inputs that they name.

use crate::backup::backup_failure;
use crate::bulk::limits;
use crate::connect::ConnectArguments;
use clap::Args;
use flotilla_backup::cut::Cluster;
use flotilla_backup::follower::{Server, TlsFiles};
use flotilla_backup::import::{Input, Settings};
use flotilla_config::exit::{Code, Failure};
use std::fs::File;
use std::io::{self, ErrorKind, IsTerminal, Read};
use std::path::{Path, PathBuf};

const FOLLOWING: &str = "A running Redis";

#[derive(Debug, Args)]
#[allow(clippy::struct_excessive_bools, reason = "each one is a flag")]
pub(crate) struct ImportArguments {
    /// The files to read, `-` for standard input, the URL of a Redis, `status` or `finish` [default: standard
    /// input].
    ///
    /// A URL is `redis://[USER@]HOST[:PORT][/DATABASE]`, or begins with `rediss` for TLS. The password comes
    /// from the variable REDISCLI_AUTH.
    #[arg(value_name = "FILE")]
    files: Vec<PathBuf>,
    /// The database for JSON lines that name none [default: 0].
    ///
    /// With an RDB file or a Redis, it limits the import to one database, which receives the database with
    /// the same number or the one that the URL names.
    #[arg(long, alias = "db", value_name = "N")]
    pub(super) database: Option<u16>,
    /// Check the keys against the cluster's limits, list the commands of a Redis that Flotilla lacks, and
    /// change nothing.
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Leave out the keys and the commands that cannot be imported, and list them.
    #[arg(long)]
    skip_unsupported: bool,
    /// Delete all keys that the target has, and fence it until the import is complete.
    #[arg(long)]
    replace: bool,
    /// Do not ask for confirmation before keys are deleted.
    #[arg(long, short)]
    yes: bool,
    /// Give up interrupted imports: delete the keys that they have left incomplete, and remove their fences.
    ///
    /// Stop all imports first. The input is not read. With --follow or --replace, all keys behind the fence
    /// are incomplete. Otherwise at most one large collection is, and the other imported keys stay.
    #[arg(long)]
    abort: bool,
    /// Keep applying the writes of the Redis until `flotilla import finish`. Repeat the command to resume.
    #[arg(long, help_heading = FOLLOWING)]
    follow: bool,
    /// The follower's directory, which needs room for a snapshot and for the writes that wait [default:
    /// flotilla-spool].
    #[arg(long, value_name = "DIR", help_heading = FOLLOWING)]
    pub(super) spool: Option<PathBuf>,
    /// With `finish`: keep the writes that a stopped follower has received, without asking the Redis for
    /// later ones.
    #[arg(long, help_heading = FOLLOWING)]
    pub(super) force: bool,
    /// The CA certificate of the Redis [default: those of the operating system].
    #[arg(long, value_name = "FILE", help_heading = FOLLOWING)]
    source_ca: Option<PathBuf>,
    /// The client certificate for the Redis.
    #[arg(long, value_name = "FILE", requires = "source_key", help_heading = FOLLOWING)]
    source_cert: Option<PathBuf>,
    /// The private key of --source-cert.
    #[arg(long, value_name = "FILE", requires = "source_cert", help_heading = FOLLOWING)]
    source_key: Option<PathBuf>,
    #[command(flatten)]
    pub(super) connection: ConnectArguments,
}

/// The work that the arguments ask for.
pub(super) enum Action {
    /// Import one snapshot of this server, or else the files.
    Copy(Option<Server>),
    Follow(Server),
    Status,
    Finish,
    Abort,
}

impl ImportArguments {
    pub(super) fn action(&self) -> Result<Action, Failure> {
        let usage = |message, hint| Err(Failure::new(Code::Usage, message).hint(hint));
        // A file with the name of an action is still imported, as in release 0.1.2.
        let is = |word: &str| {
            self.files == [Path::new(word)] && (self.spool.is_some() || !Path::new(word).is_file())
        };
        match self
            .files
            .iter()
            .filter_map(|file| file.to_str())
            .find(|text| Server::is_url(text))
        {
            _ if is("status") => Ok(Action::Status),
            _ if is("finish") && (self.dry_run || self.replace || self.abort) => usage(
                "`finish` takes none of --dry-run, --replace and --abort",
                "`flotilla import status` shows the state",
            ),
            _ if is("finish") => Ok(Action::Finish),
            _ if self.abort => Ok(Action::Abort),
            _ if self.force => usage(
                "only `flotilla import finish` takes --force",
                "to delete existing keys, use --replace",
            ),
            _ if self.spool.is_some() && !self.follow => usage("only a follower has a spool", "add --follow"),
            Some(_) if self.files.len() > 1 => {
                usage("a URL must be the only input", "run one command for each Redis")
            }
            Some(url) if self.follow && !self.dry_run => self.server(url).map(Action::Follow),
            Some(url) => self.server(url).map(Some).map(Action::Copy),
            None if self.follow => usage(
                "only a running Redis can be followed",
                "name it, as in redis://old:6379",
            ),
            None => Ok(Action::Copy(None)),
        }
    }

    fn server(&self, url: &str) -> Result<Server, Failure> {
        let files = TlsFiles {
            ca: self.source_ca.clone(),
            identity: self.source_cert.clone().zip(self.source_key.clone()),
        };
        let password = std::env::var_os("REDISCLI_AUTH").filter(|password| !password.is_empty());
        Server::parse(
            url,
            password.map(|password| password.into_encoded_bytes()),
            &files,
        )
        .map_err(backup_failure)
    }

    /// Returns the settings of the import, after the user has confirmed that keys are deleted.
    pub(super) async fn settings(
        &self,
        cluster: &Cluster,
        server: Option<&Server>,
    ) -> Result<Settings, Failure> {
        let source = server.and_then(|server| server.database).or(self.database);
        let settings = Settings {
            limits: limits(cluster).await?,
            databases: source.zip(self.database.or(source)),
            skips_unsupported: self.skip_unsupported,
            replaces: self.replace,
            follows: false,
        };
        if self.replace && !self.yes && !self.dry_run {
            crate::restore::confirm(&settings.scope())?;
        }
        Ok(settings)
    }

    pub(super) fn open_files(&self) -> Result<Vec<Input>, Failure> {
        match &self.files[..] {
            [] if io::stdin().is_terminal() => Err(Failure::new(Code::Usage, "there is no input to import")
                .hint("name a file, or pass `-` to type the lines")),
            [] => Ok(vec![open(Path::new("-"))?]),
            files => files.iter().map(|path| open(path)).collect(),
        }
    }
}

fn open(path: &Path) -> Result<Input, Failure> {
    let (name, file) = if path == Path::new("-") {
        ("standard input".to_owned(), copy_to_file(io::stdin().lock()))
    } else {
        (path.display().to_string(), open_file(path))
    };
    let file = file.map_err(|error| {
        let is_missing = error.kind() == ErrorKind::NotFound;
        let code = if is_missing { Code::NotFound } else { Code::Failed };
        let failure = Failure::new(code, format!("cannot read {name}: {error}"));
        match &name[..] {
            "abort" if is_missing => failure.hint("to abort an import, repeat its command with `--abort`"),
            _ if is_missing && name.contains(':') => {
                failure.hint("to copy a running Redis, use `--follow redis://HOST:PORT`")
            }
            _ => failure,
        }
    })?;
    Ok(Input { file, name })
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
