//! `flotilla node safe-to-stop`: checks whether every range would stay available without a node. It is meant
//! for restart scripts.

use super::connect::{ConnectArguments, connect, runtime};
use super::inquire;
use super::layout::Layout;
use super::layout::Part::{Each, Line};
use super::node_name::NodeName;
use super::output::Format;
use clap::Args;
use flotilla_config::exit::{Code, Failure};
use flotilla_config::options::values;
use flotilla_server::admin::documents::{Document, Query};
use std::time::{Duration, Instant};

/// The pause between two health reports while `--wait` polls.
const PAUSE: Duration = Duration::from_millis(500);
/// The time for which `--wait` keeps retrying while no node responds.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);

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
    let begun = Instant::now();
    let mut answered = begun;
    let mut shown = String::new();
    loop {
        let checked = check(arguments).await;
        let is_over = limit.is_some_and(|limit| begun.elapsed() >= limit);
        match checked {
            Ok(document) => {
                let Some(Failure { message, .. }) = document.failure.clone() else {
                    return Ok(document);
                };
                if is_over {
                    let timed_out = Failure::new(Code::TimedOut, message);
                    return Ok(
                        document.failing(Some(timed_out.hint("run `flotilla status` to see what is wrong")))
                    );
                }
                if message != shown {
                    output.remark(&message);
                }
                answered = Instant::now();
                shown = message;
            }
            Err(failure) if failure.is_retryable() && !is_over && answered.elapsed() < RETRY_TIMEOUT => {}
            Err(failure) => return Err(failure),
        }
        // pace: The node is not known to be safe to stop yet, so wait before fetching the next health report.
        tokio::time::sleep(PAUSE).await;
    }
}
