//! The commands that start an operation on one range: `flotilla range add-replica`, `remove-replica`,
//! `move-replica`, `transfer-leader` and `merge`.

use super::admin_request::{self, RequestArguments, WaitArguments};
use super::connect::with_client;
use super::inquire::source;
use super::merge::{RETRIES_MAX, StepwiseMerge};
use super::node_name::NodeName;
use super::ops;
use super::output::Format;
use super::wait::show_change;
use clap::{Args, Subcommand};
use flotilla_client::Client;
use flotilla_config::exit::Failure;
use flotilla_meta::{Ending, OperationState};
use flotilla_placement::admin::{AdminRequest, Change};

#[derive(Debug, Subcommand)]
pub(super) enum MoveCommand {
    /// Add a replica to a range that has too few.
    AddReplica {
        /// Add the replica on the node with this ID or host name [default: the best one].
        #[arg(long, value_name = "ID")]
        node: Option<NodeName>,
        #[command(flatten)]
        range: MoveArguments,
    },
    /// Remove a replica from a range.
    RemoveReplica {
        /// Remove the replica on the node with this ID or host name.
        #[arg(long, value_name = "ID")]
        node: NodeName,
        #[command(flatten)]
        range: MoveArguments,
    },
    /// Move a replica of a range to another node.
    MoveReplica {
        /// Move the replica that is on the node with this ID or host name.
        #[arg(long, value_name = "ID")]
        from: NodeName,
        /// Move the replica to the node with this ID or host name [default: the best one].
        #[arg(long, value_name = "ID")]
        to: Option<NodeName>,
        #[command(flatten)]
        range: MoveArguments,
    },
    /// Merge the next range in key order into this range.
    ///
    /// A range of more than 32 MiB, or of more than 8 MiB with --wait, is split and merged in small parts, so that its keys
    /// stay in service. The command then runs until the last part is merged, as it does with --through. Unlike other
    /// changes, such a merge stops after the current part if the command is interrupted or times out.
    Merge {
        /// Merge all ranges up to and including this one, one after another.
        #[arg(long, value_name = "ID")]
        through: Option<u64>,
        #[command(flatten)]
        range: MoveArguments,
    },
    /// Transfer the leadership of a range to another replica.
    TransferLeader {
        /// Transfer leadership to the node with this ID or host name [default: the one that leads the fewest ranges].
        #[arg(long, value_name = "ID")]
        to: Option<NodeName>,
        #[command(flatten)]
        range: MoveArguments,
    },
}

#[derive(Debug, Args)]
pub(super) struct MoveArguments {
    /// The ID of the range, as shown by `flotilla range ls`.
    #[arg(value_name = "ID")]
    range: u64,
    /// Proceed only if the range still has this generation.
    #[arg(long, value_name = "N")]
    generation: Option<u64>,
    #[command(flatten)]
    wait: WaitArguments,
    #[command(flatten)]
    request: RequestArguments,
}

pub(super) fn run(command: &MoveCommand, output: Format) -> Result<(), Failure> {
    use MoveCommand::{AddReplica, Merge, MoveReplica, RemoveReplica, TransferLeader};
    let (AddReplica { range, .. }
    | RemoveReplica { range, .. }
    | MoveReplica { range, .. }
    | Merge { range, .. }
    | TransferLeader { range, .. }) = command;
    with_client(&range.request.connection, async |client| {
        let target = async |name: &Option<NodeName>| match name {
            Some(name) => name.find(client).await.map(Some),
            None => Ok(None),
        };
        let change = match command {
            AddReplica { node, .. } => Change::Add {
                to: target(node).await?,
            },
            RemoveReplica { node, .. } => Change::Remove {
                from: node.find(client).await?,
            },
            MoveReplica { from, to, .. } => Change::Move {
                from: from.find(client).await?,
                to: target(to).await?,
            },
            TransferLeader { to, .. } => Change::Lead {
                to: target(to).await?,
            },
            Merge { through, .. } => {
                let left = (range.range, range.generation);
                match StepwiseMerge::plan(client, left, *through, range.wait.is_asked()).await? {
                    Some(merge) => return merge.run(&range.wait, range.request.dry_run, output).await,
                    None => Change::Merge,
                }
            }
        };
        begin(client, range, change, output).await
    })
}

async fn begin(
    client: &Client,
    arguments: &MoveArguments,
    change: Change,
    output: Format,
) -> Result<(), Failure> {
    let request = AdminRequest::Range {
        range: arguments.range,
        generation: arguments.generation,
        change,
    };
    let mut given = admin_request::submit_request(client, &request, arguments.request.dry_run).await?;
    let awaited = given.operation.filter(|_| arguments.wait.is_asked());
    given.show(awaited.is_some(), output);
    let Some(mut id) = awaited else {
        return Ok(());
    };
    // A merge fails without an effect if a split or a move has just changed one of its ranges.
    let mut retries = if change == Change::Merge { RETRIES_MAX } else { 0 };
    let mut shown = None;
    let look = async || {
        let operation = source(client).operation(id).await?;
        if operation.state == OperationState::Ended(Ending::Failed) && retries > 0 {
            output.remark(&format!(
                "operation {id} failed, and is repeated: {}",
                operation.step_text()
            ));
            // A request whose response is lost must not be repeated, because that could merge a further range.
            let remaining = std::mem::take(&mut retries) - 1;
            // After a split, the next range is another one than the range that the operator has seen.
            let right = operation.planned.group.0;
            let again = AdminRequest::Range {
                range: arguments.range,
                generation: arguments.generation,
                change: Change::MergeWith { right },
            };
            given = admin_request::submit_request(client, &again, false).await?;
            retries = remaining;
            id = given.operation.unwrap_or(id);
            return Ok(None);
        }
        show_change(&mut shown, operation.space_remark(), output);
        Ok((operation.state != OperationState::Running).then_some(operation))
    };
    let ended = arguments.wait.until(ops::LOOK, look).await?;
    let continues = format!("operation {id} has not finished yet, and continues in the background");
    let hint =
        format!("run `flotilla ops wait {id}` to keep waiting, or `flotilla ops cancel {id}` to cancel it");
    let ended = ended.map_err(|end| end.failure(&continues).hint(hint))?;
    ops::check(&ended)?;
    let outcome = format!("operation {id} is {}: {}", ended.state, ended.step_text());
    given.show_end(outcome, output);
    Ok(())
}
