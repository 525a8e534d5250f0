//! `flotilla init`: begins a cluster on one node.

use super::connect::{ConnectArguments, connect, failure, runtime};
use super::output::{self, Format, json_list};
use crate::exit::{Code, Failure};
use clap::Args;
use flotilla_client::{Client, ClientOptions, Error};
use serde_json::json;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// From one attempt to reach the node to the next.
const RETRY: Duration = Duration::from_millis(200);
/// How long other nodes may take to say that they belong to a cluster: a first `init` does not wait for those that are not there.
const GLANCE: Duration = Duration::from_millis(300);
/// The time that a node may take to join a cluster that another node has just founded. It tries once a second.
const JOIN_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, Args)]
pub(super) struct InitArguments {
    #[command(flatten)]
    connection: ConnectArguments,
}

pub(super) fn run(arguments: &InitArguments, output: Format) -> Result<(), Failure> {
    let is_new = runtime()?.block_on(init(&arguments.connection))?;
    output::print(&render(is_new, output));
    Ok(())
}

async fn init(connection: &ConnectArguments) -> Result<bool, Failure> {
    let deadline = Instant::now() + connection.timeout;
    let node = reach(connection, deadline).await?;
    if node.status().await.is_err()
        && let Some(member) = member_elsewhere(connection.resolve()?).await
        && !joins_soon(&node, deadline).await
    {
        let why = format!("{member} belongs to a cluster of the same CA: two of them would have one id");
        return Err(Failure::new(Code::Conflict, why).hint(format!(
            "start this node with --join {member}, or make a CA of its own for another cluster (`flotilla cert ca`)"
        )));
    }
    let is_new = match node.init().await {
        // A node closes its connections when it joins the cluster that another node has founded.
        Err(Error::Unknown | Error::Disconnected | Error::Dropped) if Instant::now() < deadline => {
            reach(connection, deadline).await?.init().await
        }
        answered => answered,
    };
    let is_new = is_new.map_err(failure)?;
    // Whoever hears that the cluster begins may use it: the node becomes a member first.
    while is_new && !is_ready(connection, deadline).await? {
        if Instant::now() >= deadline {
            let why = "the cluster has begun, but the node is not ready yet";
            return Err(Failure::new(Code::NotHealthy, why).hint("`flotilla status` tells when it is"));
        }
        tokio::time::sleep(RETRY).await; // pace: between two looks
    }
    Ok(is_new)
}

/// Returns `true` if the node becomes a member within a moment, as one does that was started with `--join`.
async fn joins_soon(node: &Client, deadline: Instant) -> bool {
    let deadline = deadline.min(Instant::now() + JOIN_TIMEOUT);
    while node.status().await.is_err() {
        if Instant::now() >= deadline {
            return false;
        }
        tokio::time::sleep(RETRY).await; // pace: between two attempts
    }
    true
}

/// Of the other nodes that the command line and the environment name, one that belongs to a cluster.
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
            Client::connect(options)
                .await
                .ok()?
                .status()
                .await
                .ok()
                .map(|_| endpoint)
        };
        asked.spawn(tokio::time::timeout(GLANCE, ask));
    }
    let members = asked.join_all().await;
    members.into_iter().flatten().flatten().next()
}

async fn is_ready(connection: &ConnectArguments, deadline: Instant) -> Result<bool, Failure> {
    let status = reach(connection, deadline).await?.status().await;
    Ok(status.is_ok_and(|status| status.ready))
}

/// The node may have been started a moment ago.
async fn reach(connection: &ConnectArguments, deadline: Instant) -> Result<Client, Failure> {
    loop {
        match connect(connection.resolve()?).await {
            Err(failure) if failure.code == Code::CannotConnect && Instant::now() < deadline => {}
            connected => return connected,
        }
        tokio::time::sleep(RETRY).await; // pace: between two attempts
    }
}

fn render(is_new: bool, output: Format) -> String {
    match (output, is_new) {
        (Format::Json, _) => json_list("ClusterInitList", vec![json!({ "isNew": is_new })]),
        (_, true) => {
            "the cluster begins; other nodes join it with `flotilla start --join HOST:PORT` of this one"
                .to_owned()
        }
        (_, false) => "the node belongs to a cluster already: nothing was changed".to_owned(),
    }
}
