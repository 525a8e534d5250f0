//! `flotilla node safe-to-stop`: checks whether every range would stay available without a node. It is meant
//! for restart scripts.

use super::connect::{ConnectArguments, connect, runtime};
use super::inquire;
use super::layout::Layout;
use super::layout::Part::{Each, Line};
use super::node_name::NodeName;
use super::output::Format;
use super::wait::{poll, show_change};
use clap::Args;
use flotilla_config::exit::{Code, Failure};
use flotilla_config::options::values;
use flotilla_server::admin::documents::{Document, Query};
use std::time::Duration;

/// The pause between two health reports while `--wait` polls.
const PAUSE: Duration = Duration::from_millis(500);

const LAYOUT: Layout = &[Each("items", &[Line(SAFE)])];
const SAFE: &str = "{safe?}node {node} is safe to stop: every range keeps a majority that has caught up";

#[derive(Debug, Args)]
pub(super) struct SafeToStopArguments {
    /// The ID or the host name of the node, as shown by `flotilla node ls`.
    #[arg(value_name = "ID")]
    node: NodeName,
    /// Wait until the node is safe to stop, or at most for DURATION.
    ///
    /// Exits with code 7 if the wait times out.
    #[arg(long, value_name = "DURATION", require_equals = true, value_parser = values::some_time)]
    wait: Option<Option<Duration>>,
    #[command(flatten)]
    connection: ConnectArguments,
}

pub(super) fn run(arguments: &SafeToStopArguments, output: Format) -> Result<(), Failure> {
    let document = runtime()?.block_on(async {
        let Some(limit) = arguments.wait else {
            return check(arguments).await;
        };
        tokio::select! {
            document = wait(arguments, limit, output) => document,
            _ = tokio::signal::ctrl_c() => Err(Failure::new(Code::Interrupted, "interrupted before the node was safe to stop")),
        }
    })?;
    inquire::print(document, LAYOUT, output)
}

/// Connects, and fetches one verdict. Each check has its own connection, because a script usually runs the command
/// right after it has restarted a node.
async fn check(arguments: &SafeToStopArguments) -> Result<Document, Failure> {
    let client = connect(&arguments.connection).await?;
    let id = arguments.node.find(&client).await?;
    inquire::fetch(&client, &arguments.connection, &Query::SafeToStop { id }).await
}

/// Fetches verdicts until the node may stop or `limit` has passed, and returns the last one.
async fn wait(
    arguments: &SafeToStopArguments,
    limit: Option<Duration>,
    output: Format,
) -> Result<Document, Failure> {
    let mut last = None;
    let mut shown = None;
    let look = async || {
        let document = last.insert(check(arguments).await?);
        let blocker = document.failure.as_ref().map(|failure| failure.message.clone());
        show_change(&mut shown, blocker, output);
        Ok(shown.is_none().then_some(()))
    };
    poll(PAUSE, limit, look).await?;
    let hint = "run `flotilla status` to see what is wrong";
    let timed_out = shown.map(|blocker| Failure::new(Code::TimedOut, blocker).hint(hint));
    Ok(last.expect("a wait ends with a verdict").failing(timed_out))
}
