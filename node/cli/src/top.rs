//! `flotilla top`: shows the keys, tags and clients with the most requests, summed over all nodes.

use super::layout::Part::{Line, TableOr};
use super::layout::{Column, Layout, left, right};
use super::output::Format;
use super::watch::WatchArguments;
use clap::Args;
use flotilla_config::exit::Failure;
use flotilla_server::admin::documents::Query;
use std::io::IsTerminal;
use std::time::Duration;

/// The interval at which the lists refresh on a terminal, unless `--watch` sets another.
const REFRESH_INTERVAL: Duration = Duration::from_secs(2);

const LAYOUT: Layout = &[
    Line("commands with a key: {keyedPerSecond:fixed} per second, sampled over the last 10 s"),
    Line(""),
    TableOr(
        "items where kind=key",
        &columns("KEY"),
        &[Line("no key stands out")],
    ),
    Line(""),
    TableOr(
        "items where kind=tag",
        &columns("TAG"),
        &[Line("no tag stands out")],
    ),
    Line(""),
    TableOr(
        "items where kind=client",
        &columns("CLIENT"),
        &[Line("no client stands out")],
    ),
];

const fn columns(kind: &'static str) -> [Column; 4] {
    [
        right("SHARE", "{share:percent 1}"),
        right("READS/S", "{readsPerSecond:fixed 1}"),
        right("WRITES/S", "{writesPerSecond:fixed 1}"),
        left(kind, "{name}"),
    ]
}

#[derive(Debug, Args)]
pub(super) struct TopArguments {
    /// Show at most this many keys, tags and clients each.
    #[arg(long, default_value_t = 10, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=100))]
    limit: u32,
    /// Print the lists once and exit. By default, they refresh on a terminal until Ctrl-C.
    #[arg(long, conflicts_with = "watch")]
    once: bool,
    #[command(flatten)]
    watch: WatchArguments,
}

pub(super) fn run(arguments: &TopArguments, output: Format) -> Result<(), Failure> {
    let mut watch = arguments.watch.clone();
    if !arguments.once && output != Format::Json && std::io::stdout().is_terminal() {
        watch.watch.get_or_insert(REFRESH_INTERVAL);
    }
    let limit = arguments.limit;
    watch.show(&Query::Top { limit }, LAYOUT, output)
}
