//! `flotilla node stats`, `node options` and `node log-level`: query every node and show the responses side
//! by side.

use super::connect::ConnectArguments;
use super::inquire;
use super::layout::Part::Table;
use super::layout::{Column, Layout, left, right};
use super::node_name::NodeName;
use super::output::Format;
use super::watch::WatchArguments;
use clap::Subcommand;
use flotilla_config::exit::Failure;
use flotilla_server::admin::documents::Query;

const STATS: &[Column] = &[
    right("NODE", "{node}"),
    right("UP", "{uptimeSeconds:seconds}|-"),
    right("REQ/S", "{requestsPerSecond:fixed}|-"),
    right("READ", "{readP99Seconds:latency}|-"),
    right("WRITE", "{writeP99Seconds:latency}|-"),
    right("FSYNC", "{logWriteP99Seconds:latency}|-"),
    right("CPU", "{cpuCores:fixed 2}|-"),
    right(
        "MEMORY",
        "{memoryBytes:mebibytes} {memoryShare:percent}|{memoryBytes:mebibytes} -|-",
    ),
    right("DISK", "{diskShare:percent}|-"),
    right("ROOM", "{roomBytes:mebibytes}|-"),
    right("LOG", "{logShare:percent}|-"),
    right("BEHIND", "{silent?}-|{entriesBehind}"),
    right("CERT", "{chainEnds:until}|-"),
    right("CLOCK", "{clockAheadSeconds:offset}|-"),
    left("MAY STOP", "{mayStop}|-"),
    left("REMARKS", "{remarks:list}"),
    left("VERSION", "{version} {commit}").wide(),
];

const OPTIONS: &[Column] = &[
    left("OPTION", "{option}"),
    left("NODES", "{nodes}"),
    left("SET BY", "{origin}"),
    left("VALUE", "{value}"),
];

const LEVELS: Layout = &[Table(
    "items",
    &[right("NODE", "{node}"), left("LEVEL", "{level}")],
)];

#[derive(Debug, Subcommand)]
pub(super) enum StatsCommand {
    /// Show each node's statistics for the last minute.
    ///
    /// They include the request rate, latency, disk and memory use, rejected requests, certificate expiry and
    /// clock offset.
    Stats(WatchArguments),
    /// Show the options that the nodes run with, and where each was set.
    Options {
        /// Include the options that have their default value.
        #[arg(long)]
        all: bool,
        #[command(flatten)]
        connection: ConnectArguments,
    },
    /// Show the log level of the nodes, or change it until they restart.
    LogLevel {
        /// The new level: error, warn, info, debug or trace, or levels per module, such as
        /// `info,transport_quic=debug`.
        #[arg(value_parser = flotilla_telemetry::log::checked_level)]
        filter: Option<String>,
        /// Change the level only on the node with this ID or host name.
        #[arg(long, value_name = "ID", requires = "filter")]
        node: Option<NodeName>,
        #[command(flatten)]
        connection: ConnectArguments,
    },
}

pub(super) fn run(command: &StatsCommand, output: Format) -> Result<(), Failure> {
    match command {
        StatsCommand::Stats(watch) => watch.show(&Query::NodeStats, &[Table("items", STATS)], output),
        StatsCommand::Options { all, connection } => inquire::show(
            connection,
            &Query::Options { all: *all },
            &[Table("items", OPTIONS)],
            output,
        ),
        StatsCommand::LogLevel {
            filter,
            node,
            connection,
        } => {
            let node = node.as_ref().map(|node| node.resolve(connection)).transpose()?;
            let filter = filter.clone();
            inquire::show(connection, &Query::LogLevel { filter, node }, LEVELS, output)
        }
    }
}

#[test]
fn every_node_has_a_column_even_if_it_does_not_respond() {
    use flotilla_server::admin::documents::nodes::stats_list;
    use flotilla_server::admin::inquiry::{Responses, Silence};
    use flotilla_server::admin::stats::Stats;

    let stats = Stats {
        version: "0.1.0".to_owned(),
        commit: "c145072".to_owned(),
        uptime_seconds: 7500,
        unfit: "its disk is slow".to_owned(),
        requests_per_second: 1234.4,
        write_p99_seconds: Some(0.2121),
        log_write_p99_seconds: Some(0.2),
        memory_bytes: 300 << 20,
        memory_limit_bytes: 1 << 30,
        disk_free_bytes: 25,
        disk_bytes: 100,
        room_bytes: Some(12 << 20),
        refused: [("unknown".to_owned(), 3)].into(),
        behind: [(2, 70)].into(),
        ranges_needing_it: 17,
        certificate_ends: 30 * 86_400_000,
        ca_ends: 900 * 86_400_000,
        ..Stats::default()
    };
    let told = Responses::from([(1, Ok(stats)), (2, Err(Silence::Unreachable))]);
    let text = [Format::Table, Format::Wide, Format::Json]
        .map(|output| super::tests::rendered(&stats_list(&told), &[Table("items", STATS)], output, 0));
    super::tests::golden("stats.txt", &text.join("\n\n"));
}
