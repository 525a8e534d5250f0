//! The `--watch` flag, which repeats a command until it is interrupted or its stdout is closed.

use super::connect::ConnectArguments;
use super::layout::{Layout, Style};
use super::output::{self, Format, KeyFormat};
use clap::Args;
use flotilla_config::exit::{Code, Failure};
use flotilla_config::options::values;
use flotilla_server::admin::documents::Query;
use std::io::{self, IsTerminal};
use std::time::Duration;

/// The terminal escape sequence that moves the cursor to the top left and clears the screen.
const CLEAR: &str = "\x1b[H\x1b[2J";

/// The flags of a command that queries a cluster once or repeatedly.
#[derive(Clone, Debug, Args)]
pub(super) struct WatchArguments {
    /// Repeat the command at this interval until Ctrl-C. The interval is optional [default: 2s].
    #[arg(long, value_name = "DURATION", num_args = 0..=1, default_missing_value = "2s", value_parser = values::duration)]
    pub(super) watch: Option<Duration>,
    #[command(flatten)]
    pub(super) connection: ConnectArguments,
}

/// The flags of such a command if its output has keys.
#[derive(Debug, Args)]
pub(super) struct ListArguments {
    /// The encoding of keys in the output.
    #[arg(long, value_enum, default_value_t)]
    key_format: KeyFormat,
    #[command(flatten)]
    pub(super) watch: WatchArguments,
}

impl ListArguments {
    /// Prints the answer to `query` as [`WatchArguments::show`] does, with the chosen encoding of keys.
    pub(super) fn show(&self, query: &Query, layout: Layout, output: Format) -> Result<(), Failure> {
        self.watch.show(query, layout, output.with_keys(self.key_format))
    }
}

impl WatchArguments {
    /// Prints the answer to `query` once, or repeatedly if `--watch` was given. While watching, a failure is printed
    /// and the loop continues, because the failure may be transient. Only a denial ends the loop.
    pub(super) fn show(&self, query: &Query, layout: Layout, style: impl Into<Style>) -> Result<(), Failure> {
        let style = style.into();
        let once = || self.connection.show(query, layout, style);
        let Some(pause) = self.watch else {
            return once();
        };
        loop {
            if io::stdout().is_terminal() {
                output::print(CLEAR);
            }
            match once() {
                Ok(()) => {}
                Err(failure) if failure.code == Code::Denied => return Err(failure),
                Err(failure) => output::print_failure(&failure, style.format),
            }
            if let Some(ended) = output::ended() {
                return ended;
            }
            std::thread::sleep(pause); // pace: This sleep implements the interval of `--watch`.
        }
    }
}
