//! Implements `flotilla debug recover`: the arguments and the output of `flotilla-recovery`.

use super::LogDirectory;
use crate::output::{self, Format, KeyFormat};
use clap::{Args, Subcommand};
use flotilla_config::exit::{Code, Failure};
use flotilla_recovery::plan::Plan;
use flotilla_recovery::{Info, PreparedChanges, checked_plan, explain};
use std::path::PathBuf;

mod render;

#[derive(Debug, Subcommand)]
pub(crate) enum RecoverCommand {
    /// Print the state of a stopped node as JSON. Changes nothing.
    Collect(CollectArguments),
    /// Plan the recovery from the files of all remaining nodes, and show which keys have lost data.
    Plan(PlanArguments),
    /// Apply a plan to a stopped node.
    Apply(ApplyArguments),
}

#[derive(Debug, Args)]
pub(crate) struct CollectArguments {
    /// The node's data directory.
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    #[command(flatten)]
    log: LogDirectory,
}

#[derive(Debug, Args)]
pub(crate) struct PlanArguments {
    /// The output of `collect`, one file for each remaining node.
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Nodes that are lost permanently. By default, all nodes that have no file.
    #[arg(long, value_delimiter = ',', value_name = "ID,...")]
    lost: Option<Vec<u64>>,
    /// Delete ranges that were merged away, even if they hold the last copy of their keys.
    #[arg(long)]
    drop_merged: bool,
    /// The format in which keys are printed.
    #[arg(long, value_enum, default_value_t)]
    key_format: KeyFormat,
}

#[derive(Debug, Args)]
pub(crate) struct ApplyArguments {
    /// The output of `plan -o json`.
    #[arg(value_name = "PLAN")]
    plan: PathBuf,
    /// The node's data directory.
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    #[command(flatten)]
    log: LogDirectory,
    /// Confirm the changes, and write them. Without this flag they are only shown.
    #[arg(long, short)]
    yes: bool,
}

pub(super) fn run(command: &RecoverCommand, output: Format) -> Result<(), Failure> {
    match command {
        RecoverCommand::Collect(CollectArguments { data_dir, log }) => {
            output::print(&Info::collect(&log.files(data_dir))?.to_json());
            Ok(())
        }
        RecoverCommand::Plan(arguments) => {
            let infos = arguments.files.iter().map(|file| Info::read(file));
            let infos = infos.collect::<Result<Vec<Info>, Failure>>()?;
            let lost = arguments.lost.as_ref().map(|lost| lost.iter().copied().collect());
            let plan = checked_plan(&infos, lost, arguments.drop_merged)?;
            if output == Format::Json {
                output::print(&plan.to_json());
                warn(&plan, arguments.key_format);
            } else {
                output::print(&render::plan(&plan, arguments.key_format));
            }
            Ok(())
        }
        RecoverCommand::Apply(arguments) => apply(arguments, output),
    }
}

fn apply(arguments: &ApplyArguments, format: Format) -> Result<(), Failure> {
    let plan = Plan::read(&arguments.plan)?;
    let files = arguments.log.files(&arguments.data_dir);
    let prepared = PreparedChanges::new(&plan, &arguments.data_dir, &files, arguments.yes)?;
    output::print(&render::changes(&prepared.list, &plan, format));
    warn(&plan, KeyFormat::default());
    if !arguments.yes {
        let message = format!(
            "--yes is missing, so nothing was changed on node {}",
            prepared.node().0
        );
        return Err(Failure::new(Code::Usage, message).hint(
            "add --yes to apply the plan. After that the lost nodes must never be started again, and data that only they had is gone",
        ));
    }
    output::remark(if prepared.write()? {
        "done; start the nodes once the plan has been applied on all of them"
    } else {
        "nothing was left to do on this node"
    });
    Ok(())
}

/// Prints the plan's warnings on stderr.
fn warn(plan: &Plan, keys: KeyFormat) {
    let warnings = explain::warnings(plan, &|key| keys.show(key)).into_iter();
    for warning in warnings.chain(explain::transaction_warning(plan)) {
        output::remark(&warning);
    }
}
