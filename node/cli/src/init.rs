//! `flotilla init`: bootstraps a new cluster on one node. The command's certificate becomes its admin.

mod if_new;

use super::connect::{ConnectArguments, connect_with, failure, runtime};
use super::layout::Part::Line;
use super::output::Format;
use super::wait::poll;
use clap::Args;
use flotilla_client::{Client, ClientOptions, Error};
use flotilla_config::exit::{Code, Failure};
use serde_json::json;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// The pause between two attempts to reach the node.
const RETRY: Duration = Duration::from_millis(200);
/// The timeout for asking other nodes whether they already belong to a cluster. It is short so that a first
/// `init` does not wait for nodes that are not running.
const GLANCE: Duration = Duration::from_millis(300);
/// The time to wait for the node to join a cluster that another node has just bootstrapped. A node tries to
/// join once a second.
const JOIN_TIMEOUT: Duration = Duration::from_secs(3);

const RESULT: &str = "{isNew?}initialized the cluster; add more nodes with `flotilla start --join HOST:PORT`, using \
    this node's address|the node already belongs to a cluster: nothing was changed";

#[derive(Debug, Args)]
pub(super) struct InitArguments {
    /// Succeed if any endpoint belongs to a cluster, and create one only if all endpoints answer and none does.
    ///
    /// List all nodes in --endpoints. The command is safe to repeat, and to run several times at once. It exits with
    /// code 6 if it finds no member and an endpoint does not answer within --timeout.
    #[arg(long)]
    if_new: bool,
    #[command(flatten)]
    connection: ConnectArguments,
}

pub(super) fn run(arguments: &InitArguments, output: Format) -> Result<(), Failure> {
    let is_new = if arguments.if_new {
        runtime()?.block_on(if_new::init(&arguments.connection))?
    } else {
        runtime()?.block_on(init(&arguments.connection))?
    };
    output.print("ClusterInitList", json!({ "isNew": is_new }), &[Line(RESULT)]);
    Ok(())
}

async fn init(connection: &ConnectArguments) -> Result<bool, Failure> {
    let deadline = Instant::now() + connection.timeout;
    let node = reach(connection, deadline).await?;
    if node.status().await.is_err()
        && let Some(member) = member_elsewhere(connection.resolve()?).await
        && !joins_soon(&node, deadline).await
    {
        let why = format!(
            "{member} already belongs to a cluster with the same CA, so a second cluster \
             would have the same ID"
        );
        return Err(Failure::new(Code::Conflict, why).hint(format!(
            "start this node with --join {member}, or create a separate CA for the new cluster with \
             `flotilla cert ca`"
        )));
    }
    let is_new = match node.init().await {
        // Reconnect and retry, because a node closes its connections when it joins a cluster that another
        // node has bootstrapped.
        Err(Error::Unknown | Error::Disconnected | Error::Dropped) if Instant::now() < deadline => {
            reach(connection, deadline).await?.init().await
        }
        answered => answered,
    };
    let is_new = is_new.map_err(failure)?;
    if is_new {
        wait_until_ready(node, connection, deadline).await?;
    }
    Ok(is_new)
}

/// Waits until the node that has founded the cluster is ready, because the user may use the cluster as soon as this
/// command reports success.
async fn wait_until_ready(
    node: Client,
    connection: &ConnectArguments,
    deadline: Instant,
) -> Result<(), Failure> {
    // The node waits for its clients to disconnect before it starts as a member.
    drop(node);
    let look = async || {
        let hint = "the cluster was initialized: check the node's log, and run `flotilla status`";
        let node = reach(connection, deadline).await.map_err(|why| why.hint(hint))?;
        Ok(node.status().await.is_ok_and(|status| status.ready).then_some(()))
    };
    let limit = deadline.saturating_duration_since(Instant::now());
    poll(RETRY, Some(limit), look).await?.ok_or_else(|| {
        let why = "the cluster was initialized, but the node is not ready yet";
        Failure::new(Code::NotHealthy, why).hint("run `flotilla status` to see when it is ready")
    })
}

/// Returns `true` if the node joins a cluster within `JOIN_TIMEOUT` and before `deadline`, as a node started
/// with `--join` does.
async fn joins_soon(node: &Client, deadline: Instant) -> bool {
    let limit = JOIN_TIMEOUT.min(deadline.saturating_duration_since(Instant::now()));
    let look = async || Ok(node.status().await.ok());
    matches!(poll(RETRY, Some(limit), look).await, Ok(Some(_)))
}

/// Returns the address of another node that already belongs to a cluster, if there is one. The candidates are
/// the endpoints in `options` and in `FLOTILLA_ENDPOINTS`.
async fn member_elsewhere(options: ClientOptions) -> Option<String> {
    let environment = std::env::var("FLOTILLA_ENDPOINTS").unwrap_or_default();
    let named = environment.split(',').map(str::to_owned);
    let named: BTreeSet<String> = options.endpoints.iter().cloned().chain(named).collect();
    let only_the_node = options.endpoints.len() == 1;
    let mut asked = JoinSet::new();
    for endpoint in named {
        if endpoint.is_empty() || only_the_node && options.endpoints[0] == endpoint {
            continue;
        }
        let options = ClientOptions::new([&endpoint], options.tls.clone());
        let ask = async move {
            let client = Client::connect(options).await.ok()?;
            client.status().await.is_ok().then_some(endpoint)
        };
        asked.spawn(tokio::time::timeout(GLANCE, ask));
    }
    let members = asked.join_all().await;
    members.into_iter().flatten().flatten().next()
}

/// Connects to the node. Retries until `deadline`, because the node may still be starting.
async fn reach(connection: &ConnectArguments, deadline: Instant) -> Result<Client, Failure> {
    loop {
        match connect_with(connection, connection.resolve()?).await {
            Err(failure) if failure.code == Code::CannotConnect && Instant::now() < deadline => {}
            connected => return connected,
        }
        // pace: The node may still be starting, so wait before connecting again.
        tokio::time::sleep(RETRY).await;
    }
}
