//! `flotilla range show`, `range locate` and `node show`: show the details of one range or node, or find the
//! range of a key.

use super::connect::ConnectArguments;
use super::inquire;
use super::layout::Part::{Each, Line, Table};
use super::layout::{Column, Layout, left, right};
use super::node_name::NodeName;
use super::output::{Format, KeyFormat};
use super::range_table::RANGES;
use super::watch::WatchArguments;
use clap::Args;
use flotilla_config::exit::Failure;
use flotilla_server::admin::documents::Query;

const RANGE: Layout = &[
    Line("range       {id}"),
    Line("start       {start:bound}"),
    Line("end         {end:bound}|end         -"),
    Line("generation  {generation}"),
    Line(
        "leader      node {leader}, last contact with a quorum {quorumSilentMs} ms ago|\
         leader      node {leader}|\
         leader      none",
    ),
    Line(
        "{audit.verdict=same?}audit       {audit.atMs:ago} ago: a majority of the replicas has the same state|\
         audit       {audit.atMs:ago} ago: the replicas differ, and no majority has the same state|\
         audit       none since the nodes started",
    ),
    Line(
        "frozen      for a merge into range {frozen.into}, which began {frozen.sinceMs:ago} ago; the range \
         serves no requests",
    ),
    Line("size        {load.bytes:size}|{load?}size        still being measured"),
    Line("use         {load.readsPerSecond} reads/s, {load.writesPerSecond} writes/s"),
    Line("not split   {load.notSplitBecause}"),
    Line(""),
    Table("replicas", REPLICAS),
    Each("replicas where audit.verdict=barred", &[Line(""), Line(BARRED)]),
];

const BARRED: &str = "The replica on node {node} is quarantined (barred) because its state differed from the \
    majority's. It serves no requests. See docs/operating/runbooks.md.";

const REPLICAS: &[Column] = &[
    right("NODE", "{node}"),
    right("REPLICA", "{replica}"),
    left("VOTES", VOTES),
    left(
        "ROLE",
        "{role}|{unreachable?}unreachable|{audit.verdict=barred?}barred|has no replica",
    ),
    right("TERM", "{term}"),
    right("GENERATION", "{generation}"),
    right("TRUNCATED", "{truncated}"),
    right("APPLIED", "{applied}"),
    right("COMMIT", "{commit}"),
    right("DURABLE", "{durable}"),
    right("LAST", "{last}"),
    right("BEHIND", "{behind}"),
];

const VOTES: &str = "{member.votes?}yes|{member.votesOutgoing?}until the change is done|{member?}no: learner|{role?}no: removed";

const LOCATIONS: &[Column] = &[
    left("KEY", "{key:key}"),
    right("RANGE", "{range.id}|?"),
    left("START", "{range.start:bound}|?"),
    left("END", "{range.end:bound}|{range?}-|?"),
    left("LEADER", "node {range.leader}|{range?}none|?"),
    left("VOTERS", "{range.voters}|?"),
];

const NODE: Layout = &[
    Line("node      {id}"),
    Line("address   {address}"),
    Line("state     {state}"),
    Line(
        "{ready?}process   version {version}, up {uptimeSeconds} s, ready|\
         process   version {version}, up {uptimeSeconds} s, not ready",
    ),
    Line("replicas  {ranges:count}, {leads} as leader"),
    Line(""),
    Table("ranges", RANGES),
];

#[derive(Debug, Args)]
pub(super) struct ShowArguments {
    /// The ID of the range, as shown by `flotilla range ls`.
    #[arg(value_name = "ID")]
    range: u64,
    /// The encoding of keys in the output.
    #[arg(long, value_enum, default_value_t)]
    key_format: KeyFormat,
    #[command(flatten)]
    watch: WatchArguments,
}

#[derive(Debug, Args)]
pub(super) struct LocateArguments {
    /// The keys to locate. They do not have to exist.
    #[arg(required = true, value_name = "KEY")]
    keys: Vec<String>,
    /// The encoding of keys in the arguments and the table.
    #[arg(long, value_enum, default_value_t = KeyFormat::Auto)]
    key_format: KeyFormat,
    #[command(flatten)]
    connection: ConnectArguments,
}

#[derive(Debug, Args)]
pub(super) struct NodeShowArguments {
    /// The ID or the host name of the node, as shown by `flotilla node ls`.
    #[arg(value_name = "ID")]
    node: NodeName,
    /// The encoding of keys in the output.
    #[arg(long, value_enum, default_value_t)]
    key_format: KeyFormat,
    #[command(flatten)]
    watch: WatchArguments,
}

pub(super) fn show(arguments: &ShowArguments, output: Format) -> Result<(), Failure> {
    let query = Query::Range { id: arguments.range };
    arguments.watch.show(
        &query,
        &[Each("items", RANGE)],
        output.with_keys(arguments.key_format),
    )
}

pub(super) fn locate(arguments: &LocateArguments, output: Format) -> Result<(), Failure> {
    let keys = arguments.key_format.stored_arguments(&arguments.keys)?;
    let style = output.with_keys(arguments.key_format);
    inquire::show(
        &arguments.connection,
        &Query::Locate { keys },
        &[Table("items", LOCATIONS)],
        style,
    )
}

pub(super) fn show_node(arguments: &NodeShowArguments, output: Format) -> Result<(), Failure> {
    let id = arguments.node.resolve(&arguments.watch.connection)?;
    arguments.watch.show(
        &Query::Node { id },
        &[Each("items", NODE)],
        output.with_keys(arguments.key_format),
    )
}

#[cfg(test)]
mod tests;
