//! `flotilla range check`: reports inconsistencies between the nodes' lists of ranges.

use super::connect::ConnectArguments;
use super::inquire;
use super::layout::Part::{Line, TableOr};
use super::layout::{Column, Layout, left, right};
use super::output::{Format, KeyFormat};
use clap::Args;
use flotilla_config::exit::Failure;
use flotilla_server::admin::documents::Query;

const LAYOUT: Layout = &[TableOr("items", FINDINGS, &[Line(NO_FINDINGS)])];

const FINDINGS: &[Column] = &[
    left("GRADE", "{grade}"),
    right("NODE", "{node}|-"),
    right("RANGE", "{range}|-"),
    left(
        "WHAT",
        "{fault} from {from:key} to {to:key}|{fault} from {from:key} to the end|{what}",
    ),
];

const NO_FINDINGS: &str = "checked {checkedRanges:count range} on {checkedNodes:count node}: every key is covered once, and the nodes agree";

#[derive(Debug, Args)]
pub(super) struct CheckArguments {
    /// The encoding of keys in the output.
    #[arg(long, value_enum, default_value_t)]
    key_format: KeyFormat,
    #[command(flatten)]
    connection: ConnectArguments,
}

pub(super) fn run(arguments: &CheckArguments, output: Format) -> Result<(), Failure> {
    inquire::show(
        &arguments.connection,
        &Query::RangeCheck,
        LAYOUT,
        output.with_keys(arguments.key_format),
    )
}
