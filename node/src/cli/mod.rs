//! The command line: parses arguments, runs one command, prints its result on stdout and its error on stderr, and
//! turns both into an exit code. What a command does to the cluster is the client's and the server's business.

mod balance;
mod bench;
mod cert;
mod check;
mod cluster;
mod connect;
mod debug;
mod explain;
mod hot;
mod init;
mod inquire;
mod inspect;
mod kv;
mod meta;
mod moves;
mod node;
mod ops;
mod order;
pub mod output;
pub mod profile;
mod range_table;
mod repair_clock;
mod safe_to_stop;
mod shell;
mod slow;
mod split;
mod start;
mod stats;
mod status;
mod stuck;
mod survey;
mod top;
mod watch;

use crate::exit::{Code, Failure};
use crate::telemetry::log;
use clap::error::ErrorKind;
use clap::{Arg, CommandFactory, FromArgMatches, Parser, Subcommand};
use output::Format;
use std::ffi::OsString;
use std::process::ExitCode;

/// A sharded, strongly consistent key-value store.
#[derive(Debug, Parser)]
#[command(name = "flotilla", version, max_term_width = 110)]
#[command(after_help = "Start here: flotilla dev")]
struct Arguments {
    /// How results and errors are printed.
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
    /// Run a whole cluster in this process, for development.
    Dev(start::DevArguments),
    /// Run one node.
    Start(start::StartArguments),
    /// Begin a cluster on a node that waits for it; other nodes then join it.
    Init(init::InitArguments),
    /// Make certificates.
    #[command(subcommand)]
    Cert(cert::CertCommand),
    /// Show the cluster in one screen; exit code 5 if it is not healthy.
    Status(status::StatusArguments),
    /// Show the slow requests of all nodes, and where their time went.
    Slow(slow::SlowArguments),
    /// Show the hottest keys, tags and clients.
    Top(top::TopArguments),
    /// Look at ranges, split them, and move their replicas.
    #[command(subcommand)]
    Range(cluster::RangeCommand),
    /// Look at nodes, stop them for a while, and take them out.
    #[command(subcommand)]
    Node(cluster::NodeCommand),
    /// Look at how replicas are placed, and say how they should be.
    #[command(subcommand)]
    Balance(balance::BalanceCommand),
    /// Look at the group that knows the nodes and ranges.
    #[command(subcommand)]
    Meta(meta::MetaCommand),
    /// Look at changes of the cluster that are under way and at past ones, and cancel them.
    #[command(subcommand)]
    Ops(ops::OpsCommand),
    /// Read and write keys.
    #[command(subcommand)]
    Kv(kv::KvCommand),
    /// Look into the files of stopped nodes.
    #[command(subcommand)]
    Debug(debug::DebugCommand),
    /// Measure how fast a cluster serves requests.
    Bench(bench::BenchArguments),
    /// Print a shell's completions for this command line.
    Completions(shell::CompletionArguments),
    /// Print the manual page, or write those of all commands.
    Man(shell::ManArguments),
}

/// Runs the process's command line.
pub fn main() -> ExitCode {
    abort_on_panic();
    let ended = run(std::env::args_os());
    log::flush();
    ended
}

/// A broken invariant must stop the node, whichever thread found it; the quorum serves on.
fn abort_on_panic() {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if log::flush() {
            report(panic);
        }
        if let Some(place) = panic.location().filter(|place| is_in_redb(place.file())) {
            let message = format!(
                "the store is damaged (redb cannot make sense of a page, {}:{}); do not restart this node: move \
                 its data directory away and let the cluster replace it",
                place.file(),
                place.line()
            );
            log::exit(store_redb::ExitReason::Corrupt, message);
        }
        std::process::abort();
    }));
}

/// Whether a source file is redb's, from a registry (`redb-4.6.0/src`) or vendored (`redb/src`). redb trusts its pages
/// and panics on some that are damaged.
fn is_in_redb(file: &str) -> bool {
    let mut parts = file.split(['/', '\\']);
    parts.any(|part| part == "redb" || part.strip_prefix("redb-").is_some_and(is_version))
}

fn is_version(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_digit())
}

fn run(arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let words: Vec<OsString> = arguments.collect();
    let arguments = match parse(words.iter().cloned()) {
        Ok(arguments) => arguments,
        Err(error) if error.use_stderr() && wants_json(&words) => {
            let failure = misused(&error);
            output::print_failure(&failure, Format::Json);
            return failure.exit_code();
        }
        Err(error) => {
            // Help and version are no errors, and clap knows where each is printed.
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

fn parse(words: impl Iterator<Item = OsString>) -> Result<Arguments, clap::Error> {
    let mut command = without_blanks(Arguments::command());
    let matches = command.try_get_matches_from_mut(words)?;
    Arguments::from_arg_matches(&matches).map_err(|error| error.format(&mut command))
}

/// A variable without a value counts as not set, as it does in the table of options.
fn without_blanks(command: clap::Command) -> clap::Command {
    let is_blank = |arg: &Arg| {
        let value = arg.get_env().and_then(std::env::var_os);
        value.is_some_and(|value| value.to_string_lossy().trim().is_empty())
    };
    let command = command.mut_args(|arg| match is_blank(&arg) {
        true => arg.env(None::<&'static str>),
        false => arg,
    });
    command.mut_subcommands(without_blanks)
}

/// Whether errors are to be JSON, on a command line that makes no sense otherwise.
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

/// What clap says, as a failure. The message begins as it does on a terminal: scripts look for that.
fn misused(error: &clap::Error) -> Failure {
    if error.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand {
        return Failure::new(Code::Usage, "error: a command is missing").hint("--help lists them");
    }
    let text = error.to_string();
    let (message, hint) = text.split_once("\n\n").unwrap_or((&text, "--help says more"));
    Failure::new(Code::Usage, message.trim()).hint(hint.trim())
}

fn dispatch(command: Command, output: Format) -> Result<(), Failure> {
    match command {
        Command::Dev(arguments) => start::dev(&arguments),
        Command::Start(arguments) => start::start(&arguments),
        Command::Init(arguments) => init::run(&arguments, output),
        Command::Cert(command) => cert::run(command, output),
        Command::Status(arguments) => status::run(&arguments, output),
        Command::Slow(arguments) => slow::run(&arguments, output),
        Command::Top(arguments) => top::run(&arguments, output),
        Command::Range(command) => cluster::ranges(&command, output),
        Command::Node(command) => cluster::nodes(&command, output),
        Command::Balance(command) => balance::run(&command, output),
        Command::Meta(command) => meta::run(&command, output),
        Command::Ops(command) => ops::run(&command, output),
        Command::Kv(command) => kv::run(&command, output),
        Command::Debug(command) => debug::run(&command, output),
        Command::Bench(arguments) => bench::run(&arguments, output),
        Command::Completions(arguments) => {
            shell::completions(&arguments);
            Ok(())
        }
        Command::Man(arguments) => shell::man(&arguments, output),
    }
}

#[cfg(test)]
mod tests;
