//! `flotilla range add-replica`, `remove-replica`, `move-replica`, `transfer-leader` and `merge`.

use super::connect::with_client;
use super::ops;
use super::order::{self, OrderArguments, WaitArguments};
use super::output::{self, Format};
use crate::exit::Failure;
use crate::meta::OperationState;
use crate::placement::orders::{AdminRequest, Change};
use clap::{Args, Subcommand};
use flotilla_client::Client;

#[derive(Debug, Subcommand)]
pub(super) enum MoveCommand {
    /// Give a range a replica that it lacks.
    AddReplica {
        /// On this node [default: the best one].
        #[arg(long, value_name = "ID")]
        node: Option<u64>,
        #[command(flatten)]
        range: MoveArguments,
    },
    /// Take a replica away from a range.
    RemoveReplica {
        /// The one on this node.
        #[arg(long, value_name = "ID")]
        node: u64,
        #[command(flatten)]
        range: MoveArguments,
    },
    /// Move a replica of a range to another node.
    MoveReplica {
        /// The one on this node.
        #[arg(long, value_name = "ID")]
        from: u64,
        /// To this node [default: the best one].
        #[arg(long, value_name = "ID")]
        to: Option<u64>,
        #[command(flatten)]
        range: MoveArguments,
    },
    /// Merge the next range in key order into this range.
    Merge {
        #[command(flatten)]
        range: MoveArguments,
    },
    /// Let another replica of a range lead it.
    TransferLeader {
        /// The one on this node [default: the one that leads the fewest ranges].
        #[arg(long, value_name = "ID")]
        to: Option<u64>,
        #[command(flatten)]
        range: MoveArguments,
    },
}

#[derive(Debug, Args)]
pub(super) struct MoveArguments {
    /// The range's id; `flotilla range ls` lists them.
    #[arg(value_name = "ID")]
    range: u64,
    /// Only if the range is still of this generation.
    #[arg(long, value_name = "N")]
    generation: Option<u64>,
    #[command(flatten)]
    wait: WaitArguments,
    #[command(flatten)]
    order: OrderArguments,
}

pub(super) fn run(command: &MoveCommand, output: Format) -> Result<(), Failure> {
    let (arguments, change) = match command {
        MoveCommand::AddReplica { node, range } => (range, Change::Add { to: *node }),
        MoveCommand::RemoveReplica { node, range } => (range, Change::Remove { from: *node }),
        MoveCommand::MoveReplica { from, to, range } => (range, Change::Move { from: *from, to: *to }),
        MoveCommand::Merge { range } => (range, Change::Merge),
        MoveCommand::TransferLeader { to, range } => (range, Change::Lead { to: *to }),
    };
    with_client(&arguments.order.connection, async |client| {
        begin(&client, arguments, change, output).await
    })
}

async fn begin(
    client: &Client,
    arguments: &MoveArguments,
    change: Change,
    output: Format,
) -> Result<(), Failure> {
    let order = AdminRequest::Range {
        range: arguments.range,
        generation: arguments.generation,
        change,
    };
    let given = order::give(client, &order, arguments.order.dry_run).await?;
    let awaited = given.operation.filter(|_| arguments.wait.is_asked());
    given.show(awaited.is_some(), output);
    let Some(id) = awaited else {
        return Ok(());
    };
    let mut shown = None;
    let look = async || {
        let operation = ops::one(client, id).await?;
        let remark = operation.space_remark();
        if let Some(remark) = remark
            .as_ref()
            .filter(|_| remark != shown && output != Format::Json)
        {
            output::remark(remark);
        }
        shown = remark;
        Ok((operation.state != OperationState::Running).then_some(operation))
    };
    let what = format!("operation {id}");
    let hint = format!("`flotilla ops wait {id}` waits again, `flotilla ops cancel {id}` gives it up");
    let ended = arguments.wait.until(&what, hint, ops::LOOK, look).await?;
    ops::check(&ended)?;
    given.show_end(
        &format!("{what} is {}: {}", ended.state, ended.step_text()),
        output,
    );
    Ok(())
}
