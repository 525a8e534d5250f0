//! `flotilla init --if-new`: founds a cluster only if no endpoint can belong to one.
//!
//! An emptied node looks like a new one, so a single answer proves nothing, and a silent node may be the one
//! that has the data. All endpoints must therefore answer that they belong to no cluster. The first one then
//! founds it, so commands that run at once with the same list choose the same node. If their lists differ,
//! the nodes elect one founder among those that name each other in `--join` (`cluster/founder.rs`).

use super::{RETRY, wait_until_ready};
use crate::connect::{ConnectArguments, connect, failure};
use flotilla_client::{Client, ClientOptions, Error, Reason};
use flotilla_config::exit::{Code, Failure};
use std::net::SocketAddr;
use std::time::Instant;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// The combined answer of the nodes at one or more addresses.
enum Finding {
    /// A node belongs to a cluster.
    Member,
    /// No node belongs to a cluster. The first one has this address.
    New(SocketAddr),
    /// A node did not answer, for this reason.
    Silent(String),
}

/// Returns whether this command has founded the cluster. Other endpoints may not have joined yet.
pub(super) async fn init(connection: &ConnectArguments) -> Result<bool, Failure> {
    let options = connection.resolve()?;
    let deadline = Instant::now() + connection.timeout;
    let only = |address: SocketAddr| {
        let mut connection = connection.clone();
        connection.endpoints = vec![address.to_string()];
        connection
    };
    loop {
        let founded = match ask_all(&options).await {
            Finding::Member => return Ok(false),
            Finding::New(address) => found(&only(address), deadline).await,
            Finding::Silent(why) => {
                let why =
                    format!("cannot tell whether a cluster exists, because there is no answer from {why}");
                Err(Failure::new(Code::CannotConnect, why)
                    .hint("nothing was changed; start those nodes, or raise --timeout"))
            }
        };
        match founded {
            // The next round shows whether another command has founded the cluster meanwhile.
            Err(failure) if failure.code != Code::NotHealthy && Instant::now() < deadline => {}
            founded => return founded,
        }
        // pace: The nodes may still be starting, so wait before asking them again.
        tokio::time::sleep(RETRY).await;
    }
}

async fn found(connection: &ConnectArguments, deadline: Instant) -> Result<bool, Failure> {
    let node = connect(connection).await?;
    let is_new = node.init().await.map_err(failure)?;
    if is_new {
        wait_until_ready(node, connection, deadline).await?;
    }
    Ok(is_new)
}

/// Asks all endpoints once. Returns as soon as one belongs to a cluster. If all are new, returns the first
/// one.
async fn ask_all(options: &ClientOptions) -> Finding {
    let mut asked = JoinSet::new();
    for (position, endpoint) in options.endpoints.iter().cloned().enumerate() {
        let options = options.clone();
        asked.spawn(async move {
            let finding = timeout(options.timeout, ask_endpoint(&endpoint, options)).await;
            (
                position,
                finding.unwrap_or_else(|_| Finding::Silent("timed out".to_owned())),
                endpoint,
            )
        });
    }
    let mut first = None;
    let mut silent = Vec::new();
    while let Some(answer) = asked.join_next().await {
        match answer.expect("the task that asks an endpoint does not panic") {
            (_, member @ Finding::Member, _) => return member,
            (0, Finding::New(address), _) => first = Some(address),
            (_, Finding::New(_), _) => {}
            (_, Finding::Silent(why), endpoint) => silent.push(format!("{endpoint} ({why})")),
        }
    }
    silent.sort();
    match first.filter(|_| silent.is_empty()) {
        Some(address) => Finding::New(address),
        None => Finding::Silent(silent.join(", ")),
    }
}

/// Asks every address of `endpoint`, because one name may stand for several nodes. The IPv4 and the IPv6
/// addresses of a name lead to the same nodes, so complete answers from one family are enough.
async fn ask_endpoint(endpoint: &str, options: ClientOptions) -> Finding {
    let mut unanswered: Vec<SocketAddr> = match tokio::net::lookup_host(endpoint).await {
        Ok(addresses) => addresses.collect(),
        Err(error) => return Finding::Silent(error.to_string()),
    };
    unanswered.sort();
    unanswered.dedup();
    let addresses = unanswered.clone();
    let mut why = "the name has no address".to_owned();
    let mut asked: JoinSet<_> = addresses
        .iter()
        .map(|address| ask_address(*address, options.clone()))
        .collect();
    while let Some(finding) = asked.join_next().await {
        match finding.expect("the task that asks an address does not panic") {
            member @ Finding::Member => return member,
            Finding::Silent(reason) => why = reason,
            Finding::New(address) => {
                unanswered.retain(|other| *other != address);
                let is_same_family = |other: &&SocketAddr| other.is_ipv4() == address.is_ipv4();
                if !unanswered.iter().any(|other| is_same_family(&other)) {
                    return Finding::New(*addresses.iter().find(is_same_family).unwrap_or(&address));
                }
            }
        }
    }
    Finding::Silent(why)
}

async fn ask_address(address: SocketAddr, mut options: ClientOptions) -> Finding {
    options.endpoints = vec![address.to_string()];
    let client = match Client::connect(options).await {
        Ok(client) => client,
        // Only a member has a table of users, by which it could deny this certificate.
        Err(error) if error.denial().is_some() => return Finding::Member,
        Err(error) => return Finding::Silent(error.to_string().replacen(&format!("{address}: "), "", 1)),
    };
    match client.status().await {
        Ok(_) => Finding::Member,
        Err(Error::Refused(Reason::NoCluster)) => Finding::New(address),
        Err(error) => match failure(error) {
            Failure {
                code: Code::Denied, ..
            } => Finding::Member,
            other => Finding::Silent(other.message),
        },
    }
}
