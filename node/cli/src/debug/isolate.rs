//! Implements `flotilla debug isolate`, which prepares a copy of a data directory to run beside its original
//! cluster.
//!
//! A copy knows the addresses of the original nodes, from `cluster.json` and from the meta group. It would
//! connect to them and be rejected or, if its original is down, take that node's place. This command writes a
//! marker that overrides all of those addresses. The marker is stored in the data directory instead of being
//! an option, so that no later start can omit it.

use super::LogDirectory;
use crate::inquire;
use crate::layout::Part::Line;
use crate::output::Format;
use clap::Args;
use flotilla_config::exit::{Code, Failure};
use flotilla_config::options::values::members;
use flotilla_recovery::store::{open, open_cluster_file};
use flotilla_server::admin::documents::Document;
use serde_json::json;
use std::path::PathBuf;

const ISOLATED: &str = "This copy of node {node} will connect only to {addresses}.";

#[derive(Debug, Args)]
pub(crate) struct IsolateArguments {
    /// The copy of a node's data directory.
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    #[command(flatten)]
    log: LogDirectory,
    /// The new addresses of all copies, including this one. Use the same list for each copy.
    #[arg(long = "addresses", value_name = "N=HOST:PORT,...")]
    nodes: String,
}

pub(super) fn run(arguments: &IsolateArguments, format: Format) -> Result<(), Failure> {
    let IsolateArguments { data_dir, log, nodes } = arguments;
    let copies = members(nodes).map_err(|why| Failure::new(Code::Usage, format!("--addresses: {why}")))?;
    // Opening the store locks it, which prevents a node from starting on this directory meanwhile.
    let offline = open(&log.files(data_dir))?;
    let node = offline.identity().node;
    if !copies.iter().any(|(id, _)| *id == node) {
        let message = format!(
            "{} belongs to node {}, which --addresses does not list",
            data_dir.display(),
            node.0
        );
        return Err(Failure::new(Code::Usage, message).hint("list all copies, including this one"));
    }
    let notes = open_cluster_file(data_dir, node)?;
    let originals = notes.nodes();
    let reused = copies
        .iter()
        .find(|(_, new)| originals.values().any(|old| old == new));
    if let Some((_, address)) = reused.filter(|_| notes.isolated().is_none()) {
        let message = format!("{address} is the address of a node of the original cluster");
        return Err(Failure::new(Code::Conflict, message).hint("give the copies other hosts or ports"));
    }
    notes.isolate(&copies)?;
    let items = copies
        .iter()
        .map(|(id, address)| json!({"node": id.0, "address": address}));
    let document = Document::new("IsolatedNodes", items).with(json!({ "node": node.0, "addresses": nodes }));
    inquire::print(document, &[Line(ISOLATED)], format)
}
