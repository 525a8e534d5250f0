//! `flotilla ops`: lists, awaits and cancels operations, the long-running cluster changes that the meta group
//! records.

use super::admin_request;
use super::connect::{ConnectArguments, with_client};
use super::inquire::{self, source};
use super::layout::Part::{Each, Line, Table};
use super::layout::{Column, Layout, left, right};
use super::output::{self, Format};
use super::wait::poll;
use super::watch::WatchArguments;
use clap::{Args, Subcommand};
use flotilla_client::Client;
use flotilla_config::exit::{Code, Failure};
use flotilla_meta::{Command, Ending, Operation, OperationState};
use flotilla_server::admin::documents::Query;
use flotilla_server::admin::documents::meta::operation_list;
use std::time::Duration;

/// The interval at which a command polls an operation that it waits for.
pub(super) const LOOK: Duration = Duration::from_millis(200);

const COLUMNS: &[Column] = &[
    right("OP", "{id}"),
    left("KIND", "{kind}"),
    right("RANGE", "{range}"),
    right("FROM", "{from}").optional(),
    right("NODE", "{node}"),
    left("STATE", "{state}"),
    right("AGE", "{begun:ago}"),
    left("BY", "{by}").optional(),
    left("STEP", "{step}"),
    left("REASON", "{reason}").wide(),
];

const DETAILS: Layout = &[Each("items", OPERATION)];

const OPERATION: Layout = &[
    Line("operation  {id}"),
    Line("what       {kind} of range {range} [from node {from} to|on] node {node}"),
    Line("state      {state}: {step}"),
    Line("since      started {begun:ago} ago, last changed {changed:ago} ago"),
    Line("given      generation {generation}, {given}"),
    Line("reason     {reason}"),
    Line("by         {by}"),
];

#[derive(Debug, Subcommand)]
pub(super) enum OpsCommand {
    /// List the running operations, followed by the finished ones.
    Ls(WatchArguments),
    /// Show the details of an operation.
    Show(ShowArguments),
    /// Wait for an operation to finish.
    ///
    /// Exits with code 1 if the operation failed or was cancelled, and with code 7 if it is still running
    /// after --timeout.
    Wait(ShowArguments),
    /// Cancel a running operation.
    ///
    /// The steps that it has already completed are not undone.
    Cancel(CancelArguments),
}

#[derive(Debug, Args)]
pub(super) struct ShowArguments {
    /// The ID of the operation, as shown by `flotilla ops ls`.
    #[arg(value_name = "ID")]
    id: u64,
    #[command(flatten)]
    connection: ConnectArguments,
}

#[derive(Debug, Args)]
pub(super) struct CancelArguments {
    /// Show the operation that would be cancelled, or why it cannot be, and change nothing.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    which: ShowArguments,
}

pub(super) fn run(command: &OpsCommand, output: Format) -> Result<(), Failure> {
    match command {
        OpsCommand::Ls(watch) => watch.show(&Query::Operations, &[Table("items", COLUMNS)], output),
        OpsCommand::Show(ShowArguments { id, connection }) => {
            connection.show(&Query::Operation { id: *id }, DETAILS, output)
        }
        OpsCommand::Wait(arguments) => {
            let operation = with_client(&arguments.connection, async |client| {
                wait(client, arguments).await
            })?;
            let failure = check(&operation).err();
            inquire::print(operation_list(&[operation]).failing(failure), DETAILS, output)
        }
        OpsCommand::Cancel(CancelArguments { dry_run, which }) => {
            let operation = with_client(&which.connection, async |client| {
                cancel(client, which.id, *dry_run).await
            })?;
            inquire::print(operation_list(&[operation]), DETAILS, output)?;
            if *dry_run {
                output::remark("dry run: nothing was changed");
            }
            Ok(())
        }
    }
}

/// Returns an error if the operation failed or was cancelled.
pub(super) fn check(operation: &Operation) -> Result<(), Failure> {
    let ending = match operation.state {
        OperationState::Running | OperationState::Ended(Ending::Done) => return Ok(()),
        OperationState::Ended(Ending::Failed) => "failed",
        OperationState::Ended(Ending::Cancelled) => "was cancelled",
    };
    let message = format!("operation {} {ending}: {}", operation.id, operation.step_text());
    Err(Failure::new(Code::Failed, message))
}

async fn cancel(client: &Client, id: u64, is_dry: bool) -> Result<Operation, Failure> {
    let operation = source(client).operation(id).await?;
    if operation.state != OperationState::Running {
        let state = operation.state;
        let step = operation.step_text();
        let why = format!("operation {id} has already finished: {state}, {step}");
        return Err(Failure::new(Code::Conflict, why));
    }
    let command = Command::End {
        id,
        ending: Ending::Cancelled,
        reason: "by an operator".to_owned(),
    };
    if !is_dry {
        admin_request::send(client, &command).await?;
    }
    source(client).operation(id).await
}

async fn wait(
    client: &Client,
    ShowArguments { id, connection }: &ShowArguments,
) -> Result<Operation, Failure> {
    let mut step = String::new();
    let look = async || {
        let operation = source(client).operation(*id).await?;
        step = operation.step_text();
        Ok((operation.state != OperationState::Running).then_some(operation))
    };
    poll(LOOK, Some(connection.timeout), look).await?.ok_or_else(|| {
        let hint = "the operation continues; raise --timeout to wait longer";
        Failure::new(Code::TimedOut, format!("operation {id} is still running: {step}")).hint(hint)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{golden, rendered};
    use flotilla_gateway::native::attribution;
    use flotilla_meta::{OperationKind, Planned};
    use multiraft::{GroupId, NodeId};

    #[test]
    fn output_matches_the_golden_file() {
        let operation = |id, state, step: &str| Operation {
            id,
            planned: Planned {
                kind: OperationKind::AddReplica,
                group: GroupId(7),
                generation: 3,
                node: NodeId(2),
                inputs: "1 of 3 replicas".to_owned(),
                reason: "node 2 has the fewest replicas".to_owned(),
            },
            state,
            step: step.to_owned(),
            begun: 1_000,
            changed: 5_000,
        };
        let all = [
            operation(9, OperationState::Running, "a learner catches up"),
            operation(8, OperationState::Ended(Ending::Done), "added as a voter"),
        ];
        let mut moved = all.clone();
        moved[0].planned.kind = OperationKind::MoveReplica { from: NodeId(1) };
        moved[0].planned.reason = attribution::append("requested by an operator", "alice");
        let faces = [Format::Table, Format::Wide, Format::Json].map(|output| {
            let faces = [&all, &moved].map(|all| {
                let list = rendered(&operation_list(all), &[Table("items", COLUMNS)], output, 66_000);
                let one = rendered(&operation_list(&all[..1]), DETAILS, output, 66_000);
                format!("{list}\n\n{one}")
            });
            faces.join("\n\n")
        });
        golden("ops.txt", &faces.join("\n\n"));
    }
}
