//! `--watch`: the same command again and again, until it is ended or nobody reads what it prints.

use super::output::{self, Format};
use crate::exit::Failure;
use crate::options::values;
use clap::Args;
use std::io::{self, IsTerminal};
use std::time::Duration;

/// Moves to the corner and empties the screen.
const CLEAR: &str = "\x1b[H\x1b[2J";

#[derive(Clone, Debug, Default, Args)]
pub(super) struct WatchArguments {
    /// Repeat every so often, until Ctrl-C [default: 2s].
    #[arg(long, value_name = "DURATION", num_args = 0..=1, default_missing_value = "2s", value_parser = values::duration)]
    watch: Option<Duration>,
}

impl WatchArguments {
    /// The same; on a terminal it repeats though nobody said so.
    pub(super) fn on_terminal(&self) -> WatchArguments {
        let usual = io::stdout().is_terminal().then_some(Duration::from_secs(2));
        WatchArguments {
            watch: self.watch.or(usual),
        }
    }

    /// Runs `once`: once, or for ever; then a failure is shown, and may pass.
    pub(super) fn run(&self, output: Format, once: impl Fn() -> Result<(), Failure>) -> Result<(), Failure> {
        let Some(pause) = self.watch else {
            return once();
        };
        loop {
            if io::stdout().is_terminal() {
                output::print(CLEAR);
            }
            if let Err(failure) = once() {
                output::print_failure(&failure, output);
            }
            if let Some(ended) = output::ended() {
                return ended;
            }
            std::thread::sleep(pause); // pace: what the user asked for
        }
    }
}
