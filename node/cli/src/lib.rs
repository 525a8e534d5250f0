//! The `flotilla` command line.
//!
//! This crate parses the arguments and runs one command. It prints the result on stdout or the error on
//! stderr, and returns the exit code. The work on the cluster is done by the client library and the server.
//!
//! The doc comments of the clap types are the help text. The first paragraph is the short help (`-h`). The
//! manual pages, the shell completions and docs/reference/cli.md are generated from the same declarations.

mod access;
mod access_client;
mod admin_request;
mod backup;
mod backup_note;
mod balance;
mod bench;
mod bulk;
mod cert;
mod confirm;
mod connect;
mod debug;
mod export;
mod feed;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod help;
mod import;
mod init;
mod inquire;
mod kv;
mod layout;
mod merge;
mod meta;
mod moves;
mod node;
mod node_name;
mod nodes;
mod ops;
mod output;
mod profile;
mod range;
mod repair_clock;
mod restore;
mod revoke;
mod safe_to_stop;
mod shell;
mod slow;
mod small_file;
mod space;
mod split;
mod start;
mod status;
mod tenant;
mod tenant_choice;
mod top;
mod txn;
mod upgrade;
mod user;
mod version;
mod wait;
mod watch;

use clap::error::ErrorKind;
use clap::{Arg, CommandFactory, FromArgMatches, Parser, Subcommand};
use flotilla_config::exit::{Code, Failure};
use flotilla_telemetry::log;
use output::Format;
use std::ffi::{OsStr, OsString};
use std::process::ExitCode;

/// The width at which help text is wrapped in a wide terminal.
const HELP_COLUMNS_MAX: usize = 110;

/// A sharded, strongly consistent key-value store.
#[derive(Debug, Parser)]
#[command(long_version = version::text())]
#[command(name = "flotilla", version, max_term_width = HELP_COLUMNS_MAX)]
#[command(after_help = "To try Flotilla on this machine, run `flotilla dev`.")]
struct Arguments {
    /// The format of results and errors.
    #[arg(
        short,
        long,
        global = true,
        value_enum,
        default_value_t,
        env = "FLOTILLA_OUTPUT"
    )]
    output: Format,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a whole cluster in one process, for development.
    ///
    /// The nodes share one machine, so this command limits the sizes of their logs, memtables and caches, whatever
    /// the options say. Each log is a sparse file of at most 256 MiB.
    Dev(start::DevArguments),
    /// Run one node of a cluster.
    Start(start::StartArguments),
    /// Initialize a new cluster on a running node.
    ///
    /// Run this once, on a node that does not belong to a cluster yet. The other nodes then join with
    /// `flotilla start --join`.
    Init(init::InitArguments),
    /// Create certificates for a cluster, its nodes and its clients, and revoke them.
    #[command(subcommand)]
    Cert(cert::CertCommand),
    /// Give each team its own Redis on this cluster, and see what each uses.
    #[command(subcommand)]
    Tenant(tenant::TenantCommand),
    /// Add, change, import and remove users.
    #[command(subcommand)]
    User(user::UserCommand),
    /// Choose whether certificates need a user, and show the state of access control.
    #[command(subcommand)]
    Access(access::AccessCommand),
    /// Show the health of the cluster.
    ///
    /// Exits with code 5 if the cluster is not healthy.
    Status(watch::WatchArguments),
    /// List the slow requests of all nodes, with the time spent in each stage.
    Slow(slow::SlowArguments),
    /// Show the keys, tags and clients with the most requests.
    Top(top::TopArguments),
    /// Show what fills the disks: the keys and bytes by database and by prefix, and the largest keys.
    ///
    /// A prefix ends at a key's first `:` or `/`. Each node reads the start of every key that it leads, which
    /// can take minutes. Exits with code 5 if a range could not be measured.
    Space(space::SpaceArguments),
    /// Inspect the transactions that span several ranges.
    #[command(subcommand)]
    Txn(txn::TxnCommand),
    /// Inspect, split and merge ranges, and move their replicas.
    #[command(subcommand)]
    Range(range::RangeCommand),
    /// Inspect, drain, label and remove nodes.
    #[command(subcommand)]
    Node(nodes::NodeCommand),
    /// Inspect and configure the placement of replicas.
    #[command(subcommand)]
    Balance(balance::BalanceCommand),
    /// Inspect the meta group, which stores the cluster's nodes and ranges.
    #[command(subcommand)]
    Meta(meta::MetaCommand),
    /// Finalize an upgrade that the nodes hold.
    #[command(subcommand)]
    Upgrade(upgrade::UpgradeCommand),
    /// List, wait for and cancel operations, such as replica moves.
    #[command(subcommand)]
    Ops(ops::OpsCommand),
    /// Read and write keys.
    #[command(subcommand)]
    Kv(kv::KvCommand),
    /// Add, list and remove feeds, which keep changes for `flotilla kv watch`.
    #[command(subcommand)]
    Feed(feed::FeedCommand),
    /// Create, list, verify and prune backups.
    #[command(subcommand)]
    Backup(backup::BackupCommand),
    /// Load a backup into a running cluster.
    ///
    /// The cluster may have any size. The target is all that the backup covers, or the keys that --prefix,
    /// --database and --as name, and it must have no keys unless you pass --replace. While it is loaded, the target
    /// is fenced: clients get -FENCED for its keys, and can use all others. Restored keys get new versions, so no
    /// earlier WATCH or compare-and-swap matches them.
    ///
    /// The fence outlasts the command. After an interruption, repeat the command to resume with the same backup,
    /// even if there is a newer one, or add --abort to it. Changes of incremental backups beyond 32 MiB are sorted in
    /// unencrypted temporary files in $TMPDIR, which disappear with the process.
    ///
    /// Exits with code 3 if there is no such backup, or if it has none of the keys. Exits with code 4, before any
    /// write, if the target has keys, another restore has fenced it, the cluster's limits or disks are too small, the
    /// backup may lack live keys, or --replace would restore a state of more than two days before --at. Exits with
    /// code 71 if a file of the backup is damaged or missing.
    ///
    /// Example: `flotilla restore /backups/prod --at 2026-12-26T14:02:00Z --prefix cart: --as old:cart:`
    Restore(restore::RestoreArguments),
    /// Write the keys of a cluster or of a backup as JSON lines, or as an RDB file for Redis.
    ///
    /// The lines show one moment over all ranges, and are sorted by database and key. Each is an object such as
    /// `{"database":0,"key":"a","value":"b","deadline":1798761600000}`, with the deadline in milliseconds since 1970.
    /// Bytes that are not UTF-8 go into `keyBase64` or `valueBase64`. An export from a backup needs no cluster, and
    /// includes the keys that have expired since. A collection has a `type`, and an array or an object as its
    /// value, and may take several lines. `flotilla import` reads both formats.
    ///
    /// Example: `flotilla export --repository /backups/prod --prefix cart:7`
    Export(export::ExportArguments),
    /// Write keys from RDB files, a running Redis or JSON lines to a cluster.
    ///
    /// With --follow, the target must be empty, and stays fenced while the writes of the Redis are applied.
    /// `flotilla import status` shows the progress. `flotilla import finish` applies the last writes, compares
    /// the two sides, and opens the keys to clients. The Redis may be a Redis Cluster, or a hosted one without
    /// PSYNC. See docs/getting-started/moving-from-redis.md.
    ///
    /// A JSON line is an object such as `{"database":0,"key":"a","value":"b","deadline":1798761600000}`, as
    /// `flotilla export` writes it. The database and the deadline, in milliseconds since 1970, are optional.
    /// `keyBase64` and `valueBase64` take bytes that are not UTF-8.
    ///
    /// The whole input is checked first. Nothing is written if a line is malformed (exit code 2), a key is
    /// not supported or exceeds a limit of the cluster (4), or an RDB file is damaged (71) or too new (73).
    /// Without --overwrite or --replace, nothing is written either if a key exists with another value (4). The
    /// last of several entries for one key wins, and expired keys are left out. The import is not atomic, so
    /// repeat it after an interruption. Collections, --replace and --follow need the role `admin`.
    ///
    /// Example: `flotilla import redis://old:6379 --follow`
    Import(import::ImportArguments),
    /// Inspect the files of stopped nodes, and recover from a lost majority.
    #[command(subcommand)]
    Debug(debug::DebugCommand),
    /// Measure the throughput and latency of a cluster.
    Bench(bench::BenchArguments),
    /// Print a shell completion script.
    Completions(shell::CompletionArguments),
    /// Print the main manual page, or write the pages of all commands.
    Man(shell::ManArguments),
    /// Print the version and the commit of this binary.
    ///
    /// `flotilla node ls` shows the versions of a cluster's nodes.
    Version,
}

/// Runs the command given by the process's arguments, and returns its exit code.
pub fn main() -> ExitCode {
    abort_on_panic();
    let ended = run(std::env::args_os());
    log::flush();
    ended
}

/// Makes a panic on any thread end the process. A node must not run on with a broken invariant, and the
/// remaining majority keeps serving.
fn abort_on_panic() {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if log::flush() {
            report(panic);
        }
        if let Some(place) = panic.location().filter(|place| is_in_redb(place.file())) {
            let message = format!(
                "the store is damaged (redb cannot decode a page, {}:{}); do not restart this node: move \
                 its data directory away and let the cluster replace it",
                place.file(),
                place.line()
            );
            log::exit(store_redb::internal::ExitReason::Corrupt, message);
        }
        std::process::abort();
    }));
}

/// Returns `true` if `file` is a source file of redb, from a registry (`redb-4.6.0/src`) or vendored
/// (`redb/src`). redb trusts its pages and panics on some damaged ones, so such a panic indicates corruption.
fn is_in_redb(file: &str) -> bool {
    let mut parts = file.split(['/', '\\']);
    parts.any(|part| part == "redb" || part.strip_prefix("redb-").is_some_and(is_version))
}

fn is_version(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_digit())
}

fn run(arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let words: Vec<OsString> = arguments.collect();
    let arguments = match parse_hiding_logins(&words) {
        Ok(arguments) => arguments,
        Err(error) if error.use_stderr() && wants_json(&words) => {
            let failure = misused(&error);
            output::print_failure(&failure, Format::Json);
            return failure.exit_code();
        }
        Err(error) => {
            // clap also returns help and version output as errors, and prints each kind on the right stream.
            let _ = error.print();
            return ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(Code::Usage as u8));
        }
    };
    let output = arguments.output;
    let done = dispatch(arguments.command, output);
    match done.and_then(|()| output::ended().unwrap_or(Ok(()))) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            output::print_failure(&failure, output);
            failure.exit_code()
        }
    }
}

/// Parses `words`, and returns an error that shows no password of a URL. clap repeats a word that it rejects,
/// so the error comes from a second attempt without the logins.
fn parse_hiding_logins(words: &[OsString]) -> Result<Arguments, clap::Error> {
    parse(words.iter().cloned()).map_err(|error| {
        let hidden = words
            .iter()
            .map(|word| without_login(word).map_or_else(|| word.clone(), OsString::from));
        parse(hidden).err().unwrap_or(error)
    })
}

/// Returns `word` with dots for the login of a URL, or for the password of `user:password@host`. Returns
/// `None` if it has neither.
fn without_login(word: &OsStr) -> Option<String> {
    let (before_host, host) = word.to_str()?.rsplit_once('@')?;
    if let Some((scheme, _)) = before_host.split_once("://") {
        return Some(format!("{scheme}://...@{host}"));
    }
    // The text before the colon stays, because it may begin with a flag, as in `--follow=user`.
    let (user, _) = before_host.split_once(':')?;
    Some(format!("{user}:...@{host}"))
}

fn parse(words: impl Iterator<Item = OsString>) -> Result<Arguments, clap::Error> {
    let mut command = without_blanks(help::for_terminal(Arguments::command()));
    let words: Vec<OsString> = words.collect();
    let matches = command.try_get_matches_from_mut(&words);
    let matches = matches.map_err(|error| detached_wait(&mut command, &words).unwrap_or(error))?;
    Arguments::from_arg_matches(&matches).map_err(|error| error.format(&mut command))
}

/// Returns an error if the only mistake in `words` is `--wait 10s` for `--wait=10s`. The duration is optional, so clap
/// takes a separate word for another argument.
fn detached_wait(command: &mut clap::Command, words: &[OsString]) -> Option<clap::Error> {
    let at = words.iter().position(|word| word == "--wait")?;
    let duration = words.get(at + 1)?.to_str()?;
    let joined = format!("--wait={duration}");
    let mut corrected = words.to_vec();
    corrected.splice(at..at + 2, [OsString::from(&joined)]);
    command.try_get_matches_from_mut(corrected).ok()?;
    let message =
        format!("the duration '{duration}' must be attached to --wait\n\n  tip: write '{joined}'\n");
    Some(clap::Error::raw(ErrorKind::NoEquals, message))
}

/// Makes `command` and its subcommands treat blank environment variables as unset, as the node's options do.
fn without_blanks(command: clap::Command) -> clap::Command {
    let is_blank = |arg: &Arg| {
        let value = arg.get_env().and_then(std::env::var_os);
        value.is_some_and(|value| value.to_string_lossy().trim().is_empty())
    };
    let command = command.mut_args(|arg| {
        if is_blank(&arg) {
            arg.env(None::<&'static str>)
        } else {
            arg
        }
    });
    command.mut_subcommands(without_blanks)
}

/// Returns `true` if JSON output was requested. Inspects the raw words, because it is called when parsing has
/// failed.
fn wants_json(words: &[OsString]) -> bool {
    let words: Vec<&str> = words.iter().filter_map(|word| word.to_str()).collect();
    let in_one = ["-ojson", "-o=json", "--output=json"];
    let said = words.iter().any(|word| in_one.contains(word))
        || words
            .windows(2)
            .any(|pair| matches!(pair, ["-o" | "--output", "json"]));
    let is_other = words
        .iter()
        .any(|word| word.starts_with("-o") || word.starts_with("--output"));
    said || !is_other && std::env::var("FLOTILLA_OUTPUT").is_ok_and(|format| format == "json")
}

/// Converts a clap error into a usage failure. The message keeps clap's `error:` prefix because scripts match
/// it.
fn misused(error: &clap::Error) -> Failure {
    if error.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand {
        return Failure::new(Code::Usage, "error: a command is missing")
            .hint("use --help to list the commands");
    }
    let text = error.to_string();
    let (message, hint) = text
        .split_once("\n\n")
        .unwrap_or((&text, "use --help for more information"));
    Failure::new(Code::Usage, message.trim()).hint(hint.trim())
}

fn dispatch(command: Command, output: Format) -> Result<(), Failure> {
    match command {
        Command::Dev(arguments) => start::dev(&arguments),
        Command::Start(arguments) => start::start(&arguments),
        Command::Init(arguments) => init::run(&arguments, output),
        Command::Cert(command) => cert::run(command, output),
        Command::Tenant(command) => tenant::run(&command, output),
        Command::User(command) => user::run(&command, output),
        Command::Access(command) => access::run(&command, output),
        Command::Status(arguments) => status::run(&arguments, output),
        Command::Slow(arguments) => slow::run(&arguments, output),
        Command::Top(arguments) => top::run(&arguments, output),
        Command::Space(arguments) => space::run(&arguments, output),
        Command::Txn(command) => txn::run(&command, output),
        Command::Range(command) => range::run(command, output),
        Command::Node(command) => nodes::run(command, output),
        Command::Balance(command) => balance::run(&command, output),
        Command::Meta(command) => meta::run(&command, output),
        Command::Upgrade(command) => upgrade::run(&command, output),
        Command::Ops(command) => ops::run(&command, output),
        Command::Kv(command) => kv::run(&command, output),
        Command::Feed(command) => feed::run(&command, output),
        Command::Backup(command) => backup::run(&command, output),
        Command::Restore(arguments) => restore::run(&arguments, output),
        Command::Export(arguments) => export::run(&arguments, output),
        Command::Import(arguments) => import::run(&arguments, output),
        Command::Debug(command) => debug::run(&command, output),
        Command::Bench(arguments) => bench::run(&arguments, output),
        Command::Completions(arguments) => {
            shell::completions(&arguments);
            Ok(())
        }
        Command::Man(arguments) => shell::man(&arguments, output),
        Command::Version => {
            version::print(output);
            Ok(())
        }
    }
}

#[cfg(test)]
mod flag_rules;
#[cfg(test)]
mod reference;
#[cfg(test)]
mod tests;
