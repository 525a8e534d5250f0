//! `flotilla debug recover` restores service after ranges have permanently lost most or all of their replicas. `collect` describes a stopped
//! node (`info.rs`), `plan` decides what happens to each range (`planner.rs`), and `apply` writes that into a node's log (`change.rs`).
//! The running nodes do the rest (`cluster/recovery.rs`).
//!
//! **How.** A surviving replica gets a membership at the end of its log in which it is the only voter. Raft uses the last membership in
//! the log, committed or not, so the replica elects itself at the next start and commits its whole log. `ranges/replicate.rs` then adds
//! replicas. Ordinary `Thaw`, `Decline` and `Split` entries end merges and cut ranges to size. Keys without any copy get a new range.
//!
//! The range's other remaining replicas get the same membership behind their last committed entry, marked as committed. They apply it at
//! the next start and are deleted like any removed replica (`worker/lifecycle.rs`, R5 and R7). A tombstone blocks a replica that has not
//! been created yet.
//!
//! **Why it is safe.**
//! * *Atomic*: all changes to a node's replicas are one record of its log (`Offline::amend`). A second run recognises them.
//! * *The log could have arisen normally*: a leader of a new term could have written these entries. So a start needs no special rule for
//!   joint memberships, unapplied changes, splits or snapshots.
//! * *Old majorities cannot win here*: the new term is a million above any known one, so no remaining replica votes for an old log.
//! * *The lost nodes are refused*, and exit when a recovered node tells them so. This is written first. It is no guarantee: lost nodes
//!   that are started together serve each other's clients until they reach a recovered node.
//! * *No id is used twice*: new ranges get ids far above all known ones, and the meta group skips to behind them.
//! * *A plan applies only to the store that it was made from*, with the same last record.
//!
//! Writes that only the lost nodes had are gone. Entries at the end of a surviving log take effect, even if no client got a reply.

use super::{LogDirectory, open};
use crate::cli::output::{self, Format, KeyFormat};
use crate::cluster::cluster_file::ClusterFile;
use crate::exit::{Code, Failure};
use clap::{Args, Subcommand};
use info::Info;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::path::{Path, PathBuf};

mod apply;
mod change;
mod info;
mod plan;
mod planner;
mod render;
mod replay;
mod span;
mod survey;

const INFO: &str = "RecoveryInfo";
const PLAN: &str = "RecoveryPlan";

#[derive(Debug, Subcommand)]
pub(in crate::cli) enum RecoverCommand {
    /// Print the state of a stopped node as JSON. Changes nothing.
    Collect(CollectArguments),
    /// Plan the recovery from the files of all remaining nodes, and show which keys have lost data.
    Plan(PlanArguments),
    /// Apply a plan to a stopped node.
    Apply(ApplyArguments),
}

#[derive(Debug, Args)]
pub(in crate::cli) struct CollectArguments {
    /// The node's data directory.
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    #[command(flatten)]
    log: LogDirectory,
}

#[derive(Debug, Args)]
pub(in crate::cli) struct PlanArguments {
    /// The output of `collect`, one file for each remaining node.
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Nodes that are lost permanently. By default, all nodes that have no file.
    #[arg(long, value_delimiter = ',', value_name = "ID,...")]
    lost: Option<Vec<u64>>,
    /// Delete ranges that were merged away, even if they hold the last copy of their keys.
    #[arg(long)]
    drop_merged: bool,
    /// How keys are written.
    #[arg(long, value_enum, default_value_t)]
    key_format: KeyFormat,
}

#[derive(Debug, Args)]
pub(in crate::cli) struct ApplyArguments {
    /// The output of `plan -o json`.
    #[arg(value_name = "PLAN")]
    plan: PathBuf,
    /// The node's data directory.
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    #[command(flatten)]
    log: LogDirectory,
    /// Write the changes. Without this flag they are only shown.
    #[arg(long)]
    yes: bool,
}

pub(super) fn run(command: &RecoverCommand, output: Format) -> Result<(), Failure> {
    match command {
        RecoverCommand::Collect(CollectArguments { data_dir, log }) => {
            output::print(&write(INFO, &collect(data_dir, log)?));
            Ok(())
        }
        RecoverCommand::Plan(arguments) => {
            let infos = arguments.files.iter().map(|file| read(INFO, file));
            let infos = infos.collect::<Result<Vec<Info>, Failure>>()?;
            let lost = arguments.lost.as_ref().map(|lost| lost.iter().copied().collect());
            let plan = planner::plan(&infos, lost, arguments.drop_merged)?;
            output::print(&match output {
                Format::Json => write(PLAN, &plan),
                _ => render::plan(&plan, arguments.key_format),
            });
            Ok(())
        }
        RecoverCommand::Apply(arguments) => apply::run(arguments, output),
    }
}

fn collect(data_dir: &Path, log: &LogDirectory) -> Result<Info, Failure> {
    let files = log.files(data_dir);
    let offline = open(&files)?;
    let directory = files.state.parent().unwrap_or(data_dir); // `data_dir` may name the state file
    Info::of(&offline, &ClusterFile::open(directory, offline.identity().node)?)
}

/// As JSON, with its kind.
fn write(kind: &str, what: &impl Serialize) -> String {
    let mut text = serde_json::to_value(what).expect("plain data always has a text");
    text["apiVersion"] = "v1".into();
    text["kind"] = kind.into();
    text.to_string()
}

fn read<T: DeserializeOwned>(kind: &str, path: &Path) -> Result<T, Failure> {
    let at = path.display();
    let text = std::fs::read(path).map_err(|error| {
        let message = format!("cannot read {at}: {error}");
        Failure::new(Code::NotFound, message)
    })?;
    let made_by = match kind {
        PLAN => "`flotilla debug recover plan -o json`",
        _ => "`flotilla debug recover collect`",
    };
    let wrong = |why: String| {
        let message = format!("{at} is not what {made_by} prints: {why}");
        Failure::new(Code::Usage, message).hint("name that file, or make it anew")
    };
    let text: Value = serde_json::from_slice(&text).map_err(|error| wrong(error.to_string()))?;
    match text["kind"].as_str() {
        Some(found) if found == kind => {
            serde_json::from_value(text).map_err(|error| wrong(error.to_string()))
        }
        found => Err(wrong(format!("it is of kind {}", found.unwrap_or("nothing")))),
    }
}

#[cfg(test)]
mod tests;
