//! `flotilla range`: declares its subcommands, and the layouts of those that only show a document.

use super::connect::ConnectArguments;
use super::layout::Part::{Each, Line, Stack, Table, TableOr};
use super::layout::{Column, Layout, left, right};
use super::moves::{self, MoveCommand};
use super::output::{Format, KeyFormat};
use super::watch::ListArguments;
use super::{repair_clock, split};
use clap::{Subcommand, ValueEnum};
use flotilla_config::exit::Failure;
use flotilla_config::options::values;
use flotilla_server::admin::documents::Query;
use flotilla_server::admin::documents::ranges::Measure;

#[derive(Debug, Subcommand)]
pub(super) enum RangeCommand {
    /// List all ranges in key order, as the connected node sees them.
    Ls(ListArguments),
    /// Show a range and the state of each of its replicas.
    ///
    /// Each replica's state is fetched from the node that hosts it.
    Show {
        /// The ID of the range, as shown by `flotilla range ls`.
        #[arg(value_name = "ID")]
        id: u64,
        #[command(flatten)]
        list: ListArguments,
    },
    /// Find the ranges that hold the given keys.
    Locate {
        /// The keys to locate, at most 10,000. They do not have to exist.
        #[arg(required = true, value_name = "KEY")]
        keys: Vec<String>,
        /// The encoding of keys in the arguments and the table.
        #[arg(long, value_enum, default_value_t = KeyFormat::Auto)]
        key_format: KeyFormat,
        #[command(flatten)]
        connection: ConnectArguments,
    },
    /// Split ranges at given keys, or split one range into parts, by size or by load.
    Split(split::SplitArguments),
    /// List the busiest ranges, with the reason if a range should be split but is not.
    Hot {
        /// Show at most this many ranges.
        #[arg(long, default_value_t = 10, value_name = "N", value_parser = values::positive::<u32>)]
        limit: u32,
        /// Sort the ranges by this measure.
        #[arg(long = "sort", value_enum, default_value_t, value_name = "MEASURE")]
        by: LoadMeasure,
        #[command(flatten)]
        list: ListArguments,
    },
    /// Check that all nodes have a consistent view of the ranges.
    ///
    /// The ranges must cover every key exactly once and have a leader, and their replicas must not differ.
    /// Exits with code 5 if the check finds an error.
    Check {
        /// The encoding of keys in the output.
        #[arg(long, value_enum, default_value_t)]
        key_format: KeyFormat,
        #[command(flatten)]
        connection: ConnectArguments,
    },
    /// Explain the placement of a range's replicas, and show its next planned move.
    Explain {
        /// The ID of the range, as shown by `flotilla range ls`.
        #[arg(value_name = "ID")]
        id: u64,
        #[command(flatten)]
        connection: ConnectArguments,
    },
    /// Reset a range's clock to the time of the nodes.
    ///
    /// Keys keep their remaining time to live.
    RepairClock(repair_clock::RepairClockArguments),
    #[command(flatten)]
    Move(MoveCommand),
}

/// The measure of load by which ranges are sorted.
#[derive(Clone, Copy, Debug, Default, ValueEnum)]
pub(super) enum LoadMeasure {
    /// Reads and writes per second.
    #[default]
    Requests,
    /// Reads per second.
    Reads,
    /// Writes per second.
    Writes,
    /// Bytes written per second.
    Bytes,
}

pub(super) fn run(command: RangeCommand, output: Format) -> Result<(), Failure> {
    match command {
        RangeCommand::Ls(list) => list.show(&Query::Ranges, &[Table("items", RANGES)], output),
        RangeCommand::Show { id, list } => list.show(&Query::Range { id }, &[Each("items", RANGE)], output),
        RangeCommand::Locate {
            keys,
            key_format,
            connection,
        } => {
            let query = Query::Locate {
                keys: key_format.stored_arguments(&keys)?,
            };
            let style = output.with_keys(key_format);
            connection.show(&query, &[Table("items", LOCATIONS)], style)
        }
        RangeCommand::Split(arguments) => split::run(&arguments, output),
        RangeCommand::Hot { limit, by, list } => {
            let by = match by {
                LoadMeasure::Requests => Measure::Requests,
                LoadMeasure::Reads => Measure::Reads,
                LoadMeasure::Writes => Measure::Writes,
                LoadMeasure::Bytes => Measure::Bytes,
            };
            list.show(&Query::HotRanges { limit, by }, &[Table("items", HOT)], output)
        }
        RangeCommand::Check {
            key_format,
            connection,
        } => connection.show(&Query::RangeCheck, CHECK, output.with_keys(key_format)),
        RangeCommand::Explain { id, connection } => {
            let query = Query::RangeExplanation { id };
            connection.show(&query, &[Each("items", EXPLANATION)], output)
        }
        RangeCommand::RepairClock(arguments) => repair_clock::run(&arguments, output),
        RangeCommand::Move(command) => moves::run(&command, output),
    }
}

/// The columns of `range ls` and `node show`.
pub(super) const RANGES: &[Column] = &[
    right("RANGE", "{id}"),
    left("TENANT", "{tenant}").optional(),
    left("START", "{start:bound}"),
    left("END", "{end:bound}|-"),
    left("LEADER", "node {leader}|none"),
    left("VOTERS", "{voters}"),
    right("TERM", "{hasFigures?}{term}|-"),
    right("APPLIED", "{hasFigures?}{applied}|-"),
    right("GENERATION", "{generation}").wide(),
    left("LEARNERS", "{learners}").wide(),
];

const RANGE: Layout = &[
    Line("range       {id}"),
    Line("tenant      {tenant}"),
    Line("start       {start:bound}"),
    Line("end         [{end:bound}|-]"),
    Line("generation  {generation}"),
    Line("leader      [node {leader}|none][{leader?}, last contact with a quorum {quorumSilentMs} ms ago]"),
    Line(
        "audit       {audit.atMs:ago} ago: [{audit.verdict=same?}a majority of the replicas has the same state|\
         the replicas differ, and no majority has the same state]|audit       none since the nodes started",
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

const HOT: &[Column] = &[
    right("RANGE", "{id}"),
    left("TENANT", "{tenant}").optional(),
    left("START", "{start:bound}"),
    left("END", "{end:bound}|-"),
    left("LEADER", "node {leader}"),
    right("READS/S", "{readsPerSecond}"),
    right("WRITES/S", "{writesPerSecond}"),
    right("BYTES/S", "{bytesWrittenPerSecond:size}"),
    right("SIZE", "{bytes:size}|?"),
    left("NOT SPLIT BECAUSE", "{notSplitBecause}"),
];

const CHECK: Layout = &[TableOr("items", FINDINGS, &[Line(NO_FINDINGS)])];

const FINDINGS: &[Column] = &[
    left("GRADE", "{grade}"),
    right("NODE", "{node}|-"),
    right("RANGE", "{range}|-"),
    left("WHAT", "{fault} from {from:key} to [{to:key}|the end]|{what}"),
];

const NO_FINDINGS: &str = "checked {checkedRanges:count range} on {checkedNodes:count node}: every key is covered once, and the nodes agree";

const EXPLANATION: Layout = &[
    Line("range     {range}, led by [node {leader}|no node]"),
    Line("replicas  {live} of {wanted} available"),
    Line("next      {next.state}: {next.why}"),
    Line(""),
    Stack(&[("homes", &reasons("yes")), ("others", &reasons("no"))]),
];

const fn reasons(has_replica: &'static str) -> [Column; 3] {
    [
        right("NODE", "{node}"),
        left("REPLICA", has_replica),
        left("WHY", "{why}"),
    ]
}

#[cfg(test)]
mod tests;
