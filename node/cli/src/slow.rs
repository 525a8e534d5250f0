//! `flotilla slow`: merges the slow-request logs of all nodes into one list.

use super::layout::Part::Table;
use super::layout::{Column, left, right};
use super::output::Format;
use super::watch::WatchArguments;
use clap::Args;
use flotilla_config::exit::Failure;
use flotilla_config::options::values;
use flotilla_server::admin::documents::Query;

const COLUMNS: &[Column] = &[
    right("AGE", "{at:ago}"),
    right("TOOK", "{micros:microseconds}"),
    left("COMMAND", "{command}"),
    left("KEY", "{key}"),
    left("OUTCOME", "{outcome}"),
    right("RANGE", "{range}"),
    right("NODE", "{node}"),
    right("LEADER", "{leader}|none"),
    left("CLIENT", "[{client}|(forwarded)][ {clientName}]"),
    left("STAGES", "{summary}"),
];

#[derive(Debug, Args)]
pub(super) struct SlowArguments {
    /// Show at most this many requests.
    #[arg(long, default_value_t = 20, value_name = "N", value_parser = values::positive::<u32>)]
    limit: u32,
    /// Sort by duration, the slowest first, instead of showing the newest first.
    #[arg(long)]
    slowest: bool,
    /// Clear the slow-request log of every node after reading it.
    #[arg(long)]
    reset: bool,
    #[command(flatten)]
    watch: WatchArguments,
}

pub(super) fn run(arguments: &SlowArguments, output: Format) -> Result<(), Failure> {
    let query = Query::Slow {
        limit: arguments.limit,
        slowest: arguments.slowest,
        reset: arguments.reset,
    };
    arguments.watch.show(&query, &[Table("items", COLUMNS)], output)
}
