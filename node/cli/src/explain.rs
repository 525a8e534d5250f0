//! `flotilla range explain` and `node explain`: show the reasons for the current placement, and the next
//! planned moves.

use super::connect::ConnectArguments;
use super::inquire;
use super::layout::Part::{Each, Line, Stack};
use super::layout::{Column, Layout, left, right};
use super::node_name::NodeName;
use super::output::Format;
use clap::Args;
use flotilla_config::exit::Failure;
use flotilla_server::admin::documents::Query;

const RANGE: Layout = &[
    Line("range     {range}, led by node {leader}|range     {range}, led by no node"),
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

const NODE: Layout = &[
    Line("node      {node}: {outlook}"),
    Line("replicas  {replicas} (the average is {replicas_average})"),
    Line("leads     {leaders} (the average is {leaders_average})"),
    Each("kept_by", &[Line("range {range}: {next.state}: {next.why}")]),
];

#[derive(Debug, Args)]
pub(super) struct ExplainArguments {
    /// The ID of the range, as shown by `flotilla range ls`.
    #[arg(value_name = "ID")]
    id: u64,
    #[command(flatten)]
    connection: ConnectArguments,
}

#[derive(Debug, Args)]
pub(super) struct NodeExplainArguments {
    /// The ID or the host name of the node, as shown by `flotilla node ls`.
    #[arg(value_name = "ID")]
    node: NodeName,
    #[command(flatten)]
    connection: ConnectArguments,
}

pub(super) fn range(
    ExplainArguments { id, connection }: &ExplainArguments,
    output: Format,
) -> Result<(), Failure> {
    inquire::show(
        connection,
        &Query::RangeExplanation { id: *id },
        &[Each("items", RANGE)],
        output,
    )
}

pub(super) fn node(arguments: &NodeExplainArguments, output: Format) -> Result<(), Failure> {
    let id = arguments.node.resolve(&arguments.connection)?;
    inquire::show(
        &arguments.connection,
        &Query::NodeExplanation { id },
        &[Each("items", NODE)],
        output,
    )
}

#[test]
fn explanations_match_the_golden_file() {
    use crate::tests::{golden, rendered};
    use flotilla_server::admin::documents::balance::{node_story, range_story};

    let mut state = flotilla_placement::testing::cluster(4, 3);
    state.nodes.get_mut(&2).unwrap().state = flotilla_meta::NodeState::Leaving;
    let texts = [
        rendered(
            &range_story(&state, 3).unwrap(),
            &[Each("items", RANGE)],
            Format::Table,
            0,
        ),
        rendered(
            &node_story(&state, 2).unwrap(),
            &[Each("items", NODE)],
            Format::Table,
            0,
        ),
    ];
    golden("explain.txt", &texts.join("\n\n"));
}
