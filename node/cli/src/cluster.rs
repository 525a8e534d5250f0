//! Implements `flotilla range ls` and `node ls`, and dispatches the other `range` and `node` subcommands.

use super::layout::Part::Table;
use super::layout::{Column, Layout, left, right};
use super::moves::{self, MoveCommand};
use super::node::{self, NodeAdminCommand};
use super::output::{Format, KeyFormat};
use super::range_table::RANGES;
use super::stats::{self, StatsCommand};
use super::watch::WatchArguments;
use super::{check, explain, hot, inspect, safe_to_stop, split};
use clap::Subcommand;
use flotilla_config::exit::Failure;
use flotilla_server::admin::documents::Query;

const RANGE_LIST: Layout = &[Table("items", RANGES)];
const NODE_LIST: Layout = &[Table("items", NODES)];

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

#[derive(Debug, Subcommand)]
pub(super) enum RangeCommand {
    /// List all ranges in key order, as the connected node sees them.
    Ls {
        /// The encoding of keys in the table.
        #[arg(long, value_enum, default_value_t)]
        key_format: KeyFormat,
        #[command(flatten)]
        watch: WatchArguments,
    },
    /// Show a range and the state of each of its replicas.
    ///
    /// Each replica's state is fetched from the node that hosts it.
    Show(inspect::ShowArguments),
    /// Find the ranges that hold the given keys.
    Locate(inspect::LocateArguments),
    /// Split ranges at given keys, or split one range into parts, by size or by load.
    Split(split::SplitArguments),
    /// List the busiest ranges, with the reason if a range should be split but is not.
    Hot(hot::HotArguments),
    /// Check that all nodes have a consistent view of the ranges.
    ///
    /// The ranges must cover every key exactly once and have a leader, and their replicas must not differ.
    /// Exits with code 5 if the check finds an error.
    Check(check::CheckArguments),
    /// Explain the placement of a range's replicas, and show its next planned move.
    Explain(explain::ExplainArguments),
    /// Reset a range's clock to the time of the nodes.
    ///
    /// Keys keep their remaining time to live.
    RepairClock(super::repair_clock::RepairClockArguments),
    #[command(flatten)]
    Move(MoveCommand),
}

#[derive(Debug, Subcommand)]
pub(super) enum NodeCommand {
    /// List all nodes, as the connected node sees them.
    Ls(WatchArguments),
    /// Show a node and its replicas, as that node sees them.
    Show(inspect::NodeShowArguments),
    /// Show a node's membership state and what blocks its decommissioning.
    Explain(explain::NodeExplainArguments),
    /// Check whether every range would stay available if a node stopped.
    ///
    /// Exits with code 5 if the node is not safe to stop, or if that cannot be determined.
    SafeToStop(safe_to_stop::SafeToStopArguments),
    #[command(flatten)]
    Stats(StatsCommand),
    #[command(flatten)]
    Admin(NodeAdminCommand),
}

pub(super) fn ranges(command: &RangeCommand, output: Format) -> Result<(), Failure> {
    match command {
        RangeCommand::Ls { key_format, watch } => {
            watch.show(&Query::Ranges, RANGE_LIST, output.with_keys(*key_format))
        }
        RangeCommand::Show(arguments) => inspect::show(arguments, output),
        RangeCommand::Locate(arguments) => inspect::locate(arguments, output),
        RangeCommand::Split(arguments) => split::run(arguments, output),
        RangeCommand::Hot(arguments) => hot::run(arguments, output),
        RangeCommand::Check(arguments) => check::run(arguments, output),
        RangeCommand::Explain(arguments) => explain::range(arguments, output),
        RangeCommand::RepairClock(arguments) => super::repair_clock::run(arguments, output),
        RangeCommand::Move(command) => moves::run(command, output),
    }
}

pub(super) fn nodes(command: &NodeCommand, output: Format) -> Result<(), Failure> {
    match command {
        NodeCommand::Ls(watch) => watch.show(&Query::Nodes, NODE_LIST, output),
        NodeCommand::Show(arguments) => inspect::show_node(arguments, output),
        NodeCommand::Explain(arguments) => explain::node(arguments, output),
        NodeCommand::SafeToStop(arguments) => safe_to_stop::run(arguments, output),
        NodeCommand::Stats(command) => stats::run(command, output),
        NodeCommand::Admin(command) => node::run(command, output),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{golden, rendered};
    use flotilla_client::internal::protocol::{NodeRow, RangeRow};
    use flotilla_meta::NodeState;
    use flotilla_placement::health::NodeFacts;
    use flotilla_server::admin::documents;
    use std::collections::BTreeMap;

    fn sample_ranges() -> Vec<RangeRow> {
        let first = RangeRow {
            id: 2,
            end: Some(b"80".to_vec()),
            leader: Some(1),
            voters: vec![1, 2, 3],
            term: 4,
            applied: 12_345,
            ..RangeRow::default()
        };
        let second = RangeRow {
            id: 10,
            start: b"80\xff".to_vec(),
            voters: vec![1],
            learners: vec![3],
            ..RangeRow::default()
        };
        vec![first, second]
    }

    #[test]
    fn output_matches_the_golden_file() {
        let nodes = [
            NodeRow {
                id: 1,
                address: "127.0.0.1:7400".to_string(),
                live: true,
                replicas: 17,
                leads: 6,
                version: "0.1.0".to_string(),
                labels: vec![("zone".to_string(), "a".to_string())],
            },
            NodeRow {
                id: 2,
                address: "b:7400".to_string(),
                live: false,
                replicas: 17,
                leads: 0,
                ..NodeRow::default()
            },
        ];
        let first = NodeFacts {
            http: "127.0.0.1:7401".to_owned(),
            ..NodeFacts::default()
        };
        let second = NodeFacts {
            state: NodeState::Leaving,
            replaced_in_seconds: Some(0),
            ..NodeFacts::default()
        };
        let states = BTreeMap::from([(1, first), (2, second)]);
        let text = [Format::Table, Format::Wide, Format::Json]
            .map(|output| {
                [
                    rendered(&documents::ranges::list(&sample_ranges()), RANGE_LIST, output, 0),
                    rendered(
                        &documents::nodes::listed(&nodes, &BTreeMap::new()),
                        NODE_LIST,
                        output,
                        0,
                    ),
                    rendered(&documents::nodes::listed(&nodes, &states), NODE_LIST, output, 0),
                ]
                .join("\n\n")
            })
            .join("\n\n");
        golden("cluster.txt", &text);
    }
}
