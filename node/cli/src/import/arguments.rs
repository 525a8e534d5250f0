//! The arguments of `flotilla import`, and the inputs that they name.

use crate::backup::backup_failure;
use crate::bulk::check_database;
use crate::connect::ConnectArguments;
use crate::tenant_choice::{TenantArguments, limits};
use clap::{Args, Subcommand};
use flotilla_backup::cut::Cluster;
use flotilla_backup::target::ClusterClock;
use flotilla_config::exit::{Code, Failure};
use flotilla_migrate::follower::Spool;
use flotilla_migrate::import::{Input, Settings};
use flotilla_migrate::source::{Server, Source, TlsOptions};
use std::fs::File;
use std::io::{self, ErrorKind, IsTerminal, Read};
use std::path::{Path, PathBuf};

const DEFAULT_SPOOL: &str = "flotilla-spool";

const FOLLOWING: &str = "A running Redis";

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, disable_help_subcommand = true)]
pub(crate) struct ImportArguments {
    #[command(subcommand)]
    pub(super) command: Option<Box<ImportCommand>>,
    #[command(flatten)]
    pub(super) options: ImportOptions,
}

#[derive(Debug, Subcommand)]
pub(super) enum ImportCommand {
    /// Show the progress of a follower.
    ///
    /// Run it on the follower's machine, because it reads the follower's directory.
    Status(FollowerArguments),
    /// Apply the last writes of the Redis, compare the two sides, and open the keys to clients.
    ///
    /// Stop the applications first, and run it on the follower's machine. It compares the number of keys in
    /// each database and a sample of the values, or all values if the Redis has no PSYNC. If they differ, it
    /// names the keys and exits with code 4, and the follower continues.
    Finish(FinishArguments),
    /// Compare the cluster with a running Redis, and name the keys that differ.
    ///
    /// It compares the number of keys in each database, and a sample of the values and deadlines. It changes
    /// nothing, works behind the fence of a follower, and exits with code 4 if the two sides differ. A key
    /// that is being written can differ too.
    ///
    /// Example: `flotilla import verify redis://old:6379 --all`
    Verify(VerifyArguments),
}

#[derive(Debug, Args)]
#[allow(clippy::struct_excessive_bools, reason = "each one is a flag")]
pub(super) struct ImportOptions {
    /// The files to read, `-` for standard input, or the URL of a Redis [default: standard input].
    ///
    /// A URL is `redis://[USER@]HOST[:PORT][/DATABASE]`, or begins with `rediss` for TLS. It may name any
    /// node of a Redis Cluster. The password comes from the variable REDISCLI_AUTH.
    #[arg(value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Check the keys against the cluster's limits, list the commands of a Redis that Flotilla lacks, and
    /// change nothing.
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Overwrite the keys that exist with another value or deadline, and keep all other keys.
    #[arg(long, conflicts_with_all = ["replace", "follow"])]
    pub(super) overwrite: bool,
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
    #[command(flatten)]
    pub(super) input: InputArguments,
    #[command(flatten)]
    pub(super) follower: FollowerArguments,
}

/// The flags that say how the input is read.
#[derive(Debug, Default, Args)]
pub(super) struct InputArguments {
    /// Import into this database of the cluster [default: the number that each key has in the input].
    ///
    /// The keys of the input must lie in one database, which may have any number, unless --source-database or the
    /// URL chooses one.
    #[arg(long, value_name = "N")]
    pub(super) database: Option<u16>,
    /// Read only this database of the input, as a number at the end of a URL does.
    #[arg(long, value_name = "N")]
    source_database: Option<u16>,
    /// Leave out the keys and the commands that cannot be imported, and list them.
    #[arg(long)]
    skip_unsupported: bool,
    /// The CA certificate of the Redis [default: those of the operating system].
    #[arg(long, value_name = "FILE", help_heading = FOLLOWING)]
    source_ca: Option<PathBuf>,
    /// The client certificate for the Redis.
    #[arg(long, value_name = "FILE", requires = "source_key", help_heading = FOLLOWING)]
    source_cert: Option<PathBuf>,
    /// The private key of --source-cert.
    #[arg(long, value_name = "FILE", requires = "source_cert", help_heading = FOLLOWING)]
    source_key: Option<PathBuf>,
    /// Accept a certificate of the Redis that its CA has issued for another name, as behind a tunnel.
    #[arg(long, help_heading = FOLLOWING)]
    source_any_name: bool,
}

/// The flags that name a follower's directory and its cluster.
#[derive(Debug, Args)]
pub(super) struct FollowerArguments {
    /// The follower's directory, which needs room for a snapshot and for the writes that wait [default:
    /// flotilla-spool].
    #[arg(long, value_name = "DIR", help_heading = FOLLOWING)]
    pub(super) spool: Option<PathBuf>,
    #[command(flatten)]
    pub(super) tenant: TenantArguments,
    #[command(flatten)]
    pub(super) connection: ConnectArguments,
}

#[derive(Debug, Args)]
pub(super) struct FinishArguments {
    /// Keep the writes that a stopped follower has received, without asking the Redis for later ones and
    /// without a comparison.
    #[arg(long)]
    pub(super) force: bool,
    /// Leave out the keys and the commands that cannot be imported, and list them.
    #[arg(long, requires = "force")]
    skip_unsupported: bool,
    #[command(flatten)]
    pub(super) follower: FollowerArguments,
}

#[derive(Debug, Args)]
pub(super) struct VerifyArguments {
    /// The URL of the Redis, as it was given to the import.
    pub(super) url: String,
    /// Compare the values and deadlines of all keys, and not only of a sample.
    #[arg(long)]
    pub(super) all: bool,
    #[command(flatten)]
    pub(super) tenant: TenantArguments,
    #[command(flatten)]
    pub(super) input: InputArguments,
    #[command(flatten)]
    pub(super) connection: ConnectArguments,
}

/// The work that `flotilla import` does without a subcommand.
pub(super) enum Action {
    /// Import one snapshot of this source, or else the files.
    Copy(Option<Source>),
    Follow(Source),
    Abort,
}

impl InputArguments {
    pub(super) fn source(&self, url: &str) -> Result<Source, Failure> {
        let tls = TlsOptions {
            ca: self.source_ca.clone(),
            identity: self.source_cert.clone().zip(self.source_key.clone()),
            accepts_any_name: self.source_any_name,
        };
        let password = std::env::var_os("REDISCLI_AUTH").filter(|password| !password.is_empty());
        let server = Server::parse(url, password.map(|password| password.into_encoded_bytes()), &tls);
        server.map(Source::new).map_err(backup_failure)
    }

    /// Returns the settings of an import that deletes no keys. `spool` is set if the import is a follower.
    pub(super) async fn settings(
        &self,
        cluster: &Cluster,
        source: Option<&Source>,
        spool: Option<Spool>,
    ) -> Result<Settings, Failure> {
        check_database(cluster.tenant(), self.database)?;
        let only = self.source_database(source, spool)?;
        let is_named = self.source_database.is_some() || source.and_then(Source::database).is_some();
        Ok(Settings {
            limits: limits(cluster).await?,
            tenant: cluster.tenant(),
            clock: ClusterClock::read(cluster).await.map_err(backup_failure)?,
            databases: only.zip(self.database.or(only)),
            sole_target: self.database.filter(|_| !is_named),
            skips_unsupported: self.skip_unsupported,
            replaces: false,
            follows: false,
        })
    }

    /// Returns the only database of the input to read. Returns `None` for all of them, and for files whose check
    /// will find their only one.
    fn source_database(&self, source: Option<&Source>, spool: Option<Spool>) -> Result<Option<u16>, Failure> {
        let in_url = source.and_then(Source::database);
        if let Some((in_url, in_flag)) = in_url.zip(self.source_database)
            && in_url != in_flag
        {
            let message = format!("the URL names database {in_url}, but --source-database is {in_flag}");
            return Err(Failure::new(Code::Usage, message).hint("remove one of the two numbers"));
        }
        let chosen = in_url.or(self.source_database);
        let Some((source, target)) = source.zip(self.database).filter(|_| chosen.is_none()) else {
            return Ok(chosen);
        };
        // A follower resumes with its first choice, even if other databases have keys by now. Then it cannot
        // finish until the operator names the database.
        if let Some(spool) = spool
            && let Ok(status) = spool.status()
            && let Some((begun, _)) = status.checkpoint.databases
        {
            return Ok(Some(begun));
        }
        source.sole_database(target).map(Some).map_err(backup_failure)
    }
}

impl FollowerArguments {
    /// Connects to the cluster for the chosen tenant.
    pub(super) async fn connect(&self) -> Result<Cluster, Failure> {
        self.tenant.connect(&self.connection).await
    }

    /// Returns the spool that `--spool` names, or the default one.
    pub(super) fn spool(&self) -> Spool {
        Spool(self.spool.clone().unwrap_or_else(|| DEFAULT_SPOOL.into()))
    }
}

impl FinishArguments {
    /// Returns the settings with which `--force` applies the writes in the spool.
    pub(super) async fn settings(&self, cluster: &Cluster) -> Result<Settings, Failure> {
        let input = InputArguments {
            skip_unsupported: self.skip_unsupported,
            ..InputArguments::default()
        };
        input.settings(cluster, None, None).await
    }
}

impl ImportOptions {
    pub(super) fn action(&self) -> Result<Action, Failure> {
        let usage = |message, hint| Err(Failure::new(Code::Usage, message).hint(hint));
        let mut texts = self.files.iter().map(|file| file.to_string_lossy());
        let url = texts.find(|text| Server::is_url(text) && !Path::new(&**text).is_file());
        // clap takes the name of a subcommand for a file if a flag precedes it.
        let is_subcommand = |file: &PathBuf| file.to_str().is_some_and(ImportCommand::has_subcommand);
        match url.as_deref() {
            _ if self.files.first().is_some_and(is_subcommand) => usage(
                "a subcommand of `import` must precede the flags",
                "move it to the front, as in `flotilla import status -o json`, or put `./` before the name of a file",
            ),
            _ if self.abort => Ok(Action::Abort),
            _ if self.follower.spool.is_some() && !self.follow => {
                usage("only a follower has a spool", "add --follow")
            }
            Some(_) if self.files.len() > 1 => {
                usage("a URL must be the only input", "run one command for each Redis")
            }
            Some(url) if self.follow && !self.dry_run => self.input.source(url).map(Action::Follow),
            Some(url) => self.input.source(url).map(Some).map(Action::Copy),
            None if self.follow => usage(
                "only a running Redis can be followed",
                "name it, as in redis://old:6379",
            ),
            None => Ok(Action::Copy(None)),
        }
    }

    /// Returns the settings of the import, after the user has confirmed that keys are deleted.
    pub(super) async fn settings(
        &self,
        cluster: &Cluster,
        source: Option<&Source>,
    ) -> Result<Settings, Failure> {
        let spool = self.follow.then(|| self.follower.spool());
        let mut settings = self.input.settings(cluster, source, spool).await?;
        settings.replaces = self.replace;
        if self.replace && !self.yes && !self.dry_run {
            crate::restore::confirm(&settings.scope(), self.follower.tenant.tenant.as_deref())?;
        }
        Ok(settings)
    }

    pub(super) fn open_files(&self) -> Result<Vec<Input>, Failure> {
        match &self.files[..] {
            [] if io::stdin().is_terminal() => Err(Failure::new(Code::Usage, "there is no input to import")
                .hint("name a file, or pass `-` to type the lines")),
            [] => Ok(vec![open(Path::new("-"), self.replace)?]),
            files => files.iter().map(|path| open(path, self.replace)).collect(),
        }
    }
}

/// Opens an input. An export that fails at its start leaves no bytes, so an empty input is accepted only if it is a
/// regular file, and if the import deletes no keys.
fn open(path: &Path, replaces: bool) -> Result<Input, Failure> {
    let (name, file) = if path == Path::new("-") {
        ("standard input".to_owned(), copy_to_file(io::stdin().lock()))
    } else {
        (path.display().to_string(), open_file(path))
    };
    let file = file.map_err(|error| {
        let is_missing = error.kind() == ErrorKind::NotFound;
        let code = if is_missing { Code::NotFound } else { Code::Failed };
        // A missing file may be a URL without its scheme, whose login must not be shown.
        let shown = match name.rsplit_once('@') {
            Some((login, host)) if is_missing && login.contains(':') => format!("...@{host}"),
            _ => name.clone(),
        };
        let failure = Failure::new(code, format!("cannot read {shown}: {error}"));
        match &name[..] {
            "abort" if is_missing => failure.hint("to abort an import, repeat its command with `--abort`"),
            _ if is_missing && name.contains(':') => {
                failure.hint("to copy a running Redis, use `--follow redis://HOST:PORT`")
            }
            _ => failure,
        }
    })?;
    let is_piped = path == Path::new("-") || !path.is_file();
    let is_empty = file
        .metadata()
        .is_ok_and(|found| found.is_file() && found.len() == 0);
    if is_empty && (is_piped || replaces) {
        let message = format!("{name} is empty, so it has no key to import");
        return Err(Failure::new(Code::Conflict, message)
            .hint("nothing was changed; check that the command which writes this input has succeeded"));
    }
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Command;
    use std::ffi::OsString;

    fn parse(line: &str) -> Result<ImportArguments, clap::Error> {
        let words = ["flotilla", "import"].into_iter().chain(line.split(' '));
        let words: Vec<OsString> = words.map(OsString::from).collect();
        match crate::parse_hiding_logins(&words)?.command {
            Command::Import(arguments) => Ok(arguments),
            _ => unreachable!("the line begins with `import`"),
        }
    }

    /// Returns the message with which clap or the checks of `action` reject a line.
    fn rejection(line: &str) -> String {
        match parse(line) {
            Err(error) => error.to_string(),
            Ok(arguments) => {
                assert!(arguments.command.is_none(), "{line}");
                let failure = arguments.options.action().err().expect("the line is invalid");
                assert_eq!(failure.code, Code::Usage, "{line}");
                failure.message
            }
        }
    }

    #[test]
    fn a_subcommand_takes_only_its_own_flags() {
        for line in [
            "status --spool a -o json --endpoints a:1",
            "finish --spool a --force --skip-unsupported",
            "verify redis://old/0 --all --database 3 --source-any-name",
        ] {
            assert!(parse(line).unwrap().command.is_some(), "{line}");
        }
        for line in [
            "status --force",
            "finish --replace",
            "verify redis://old --follow",
            "a --all",
        ] {
            assert!(rejection(line).contains("unexpected argument"), "{line}");
        }
    }

    #[test]
    fn a_subcommand_after_a_flag_is_not_imported_as_a_file() {
        for line in [
            "--spool a finish",
            "--abort status",
            "--database 3 verify redis://old",
        ] {
            assert!(rejection(line).contains("must precede the flags"), "{line}");
        }
        for line in ["./status", "dump.rdb status"] {
            let action = parse(line).unwrap().options.action();
            assert!(matches!(action, Ok(Action::Copy(None))), "{line}");
        }
    }

    #[test]
    fn no_misplaced_url_is_repeated() {
        for line in [
            "status redis://:S3CRET@old",
            "finish redis://:S3CRET@old",
            "verify a redis://:S3CRET@old",
            "a redis://:S3CRET@old",
            "redis+tls://:S3CRET@old",
        ] {
            assert!(!rejection(line).contains("S3CRET"), "{line}");
        }
        let failure = open(Path::new("me:S3CRET@old:6379"), false)
            .err()
            .expect("there is no such file");
        assert!(failure.message.starts_with("cannot read ...@old:6379"));
        for flag in ["--database=", "--follow="] {
            let words = ["flotilla", "import", &format!("{flag}redis://:S3CRET@old")].map(OsString::from);
            let error = crate::parse_hiding_logins(&words)
                .err()
                .map(|error| error.to_string());
            assert!(
                error.is_some_and(|text| text.contains("redis://...@old") && !text.contains("S3CRET")),
                "{flag}"
            );
        }
    }

    #[test]
    fn a_rejected_address_without_a_scheme_shows_no_password() {
        for (line, shown) in [
            ("import --follow=me:S3CRET@old:6379", "'me:...@old:6379'"),
            ("import --database :S3CRET@old", "':...@old'"),
            ("import verify --all=me:a@b:S3CRET=@old", "'me:...@old'"),
            ("me:S3CRET@old", "'me:...@old'"),
            ("import --database me@old:6379", "'me@old:6379'"),
        ] {
            let words = ["flotilla"].into_iter().chain(line.split(' '));
            let words: Vec<OsString> = words.map(OsString::from).collect();
            let Err(error) = crate::parse_hiding_logins(&words) else {
                panic!("clap accepts `{line}`");
            };
            let text = error.to_string();
            assert!(text.contains(shown) && !text.contains("S3CRET"), "{text}");
        }
    }
}
