//! `flotilla node`: declares its subcommands, and the layouts of those that only show a document.

use super::connect::ConnectArguments;
use super::layout::Part::{Each, Line, Table};
use super::layout::{Column, Layout, left, right};
use super::node::{self, NodeAdminCommand};
use super::node_name::NodeName;
use super::output::Format;
use super::range::RANGES;
use super::safe_to_stop;
use super::watch::{ListArguments, WatchArguments};
use clap::Subcommand;
use flotilla_config::exit::Failure;
use flotilla_server::admin::documents::Query;

#[derive(Debug, Subcommand)]
pub(super) enum NodeCommand {
    /// List all nodes, as the connected node sees them.
    Ls(WatchArguments),
    /// Show a node and its replicas, as that node sees them.
    Show {
        /// The ID or the host name of the node, as shown by `flotilla node ls`.
        #[arg(value_name = "ID")]
        node: NodeName,
        #[command(flatten)]
        list: ListArguments,
    },
    /// Show a node's membership state and what blocks its decommissioning.
    Explain {
        /// The ID or the host name of the node, as shown by `flotilla node ls`.
        #[arg(value_name = "ID")]
        node: NodeName,
        #[command(flatten)]
        connection: ConnectArguments,
    },
    /// Check whether every range would stay available if a node stopped.
    ///
    /// Exits with code 5 if the node is not safe to stop, or if that cannot be determined.
    SafeToStop(safe_to_stop::SafeToStopArguments),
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
    #[command(flatten)]
    Admin(NodeAdminCommand),
}

pub(super) fn run(command: NodeCommand, output: Format) -> Result<(), Failure> {
    match command {
        NodeCommand::Ls(watch) => watch.show(&Query::Nodes, &[Table("items", NODES)], output),
        NodeCommand::Show { node, list } => {
            let id = node.resolve(&list.watch.connection)?;
            list.show(&Query::Node { id }, &[Each("items", NODE)], output)
        }
        NodeCommand::Explain { node, connection } => {
            let id = node.resolve(&connection)?;
            let query = Query::NodeExplanation { id };
            connection.show(&query, &[Each("items", EXPLANATION)], output)
        }
        NodeCommand::SafeToStop(arguments) => safe_to_stop::run(&arguments, output),
        NodeCommand::Stats(watch) => watch.show(&Query::NodeStats, &[Table("items", STATS)], output),
        NodeCommand::Options { all, connection } => {
            connection.show(&Query::Options { all }, &[Table("items", OPTIONS)], output)
        }
        NodeCommand::LogLevel {
            filter,
            node,
            connection,
        } => {
            let node = node.map(|node| node.resolve(&connection)).transpose()?;
            connection.show(&Query::LogLevel { filter, node }, LEVELS, output)
        }
        NodeCommand::Admin(command) => node::run(&command, output),
    }
}

const NODES: &[Column] = &[
    right("NODE", "{id}"),
    left("ADDRESS", "{address}"),
    left("STATE", "{lost?}{state} (lost)|{state}"),
    right("REPLICAS", "{replicas}"),
    right("LEADS", "{leads}"),
    left("VERSION", "{version}").wide(),
    left("LABELS", "{labels}").wide(),
    left("MEMBER", "{member=joined?}|{member}").optional(),
    left("HTTP", "{http}|-"),
];

const NODE: Layout = &[
    Line("node      {id}"),
    Line("address   {address}"),
    Line("state     {state}"),
    Line("process   version {version}, up {uptimeSeconds} s, [{ready?}ready|not ready]"),
    Line("replicas  {ranges:count}, {leads} as leader"),
    Line(""),
    Table("ranges", RANGES),
];

const EXPLANATION: Layout = &[
    Line("node      {node}: {outlook}"),
    Line("replicas  {replicas} (the average is {replicas_average})"),
    Line("leads     {leaders} (the average is {leaders_average})"),
    Each("kept_by", &[Line("range {range}: {next.state}: {next.why}")]),
];

const STATS: &[Column] = &[
    right("NODE", "{node}"),
    right("UP", "{uptimeSeconds:seconds}|-"),
    right("REQ/S", "{requestsPerSecond:fixed}|-"),
    right("READ", "{readP99Seconds:latency}|-"),
    right("WRITE", "{writeP99Seconds:latency}|-"),
    right("FSYNC", "{logWriteP99Seconds:latency}|-"),
    right("CPU", "{cpuCores:fixed 2}|-"),
    right("MEMORY", "{memoryBytes:mebibytes} [{memoryShare:percent}|-]|-"),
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

#[cfg(test)]
mod tests;
