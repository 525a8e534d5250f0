//! How a node joins a cluster: what it says, what it hears, and the node that receives it. Whether it may is the meta
//! group's to decide.

use crate::cluster::admission::RULES;
use crate::cluster::cluster_file::ClusterFile;
use crate::exit::{Code, Failure};
use crate::meta::encoding::Described;
use crate::meta::{Failed, Member, MetaClient, NodeRecord, Refused};
use crate::options::NodeOptions;
use bytes::Bytes;
use flotilla_client::protocol::Status;
use flotilla_client::{Client, ClientOptions, Tls};
use multiraft::NodeId;
use serde::{Deserialize, Serialize};
use std::sync::Weak;
use std::time::Duration;
use tokio::task::JoinSet;
use transport_quic::{LinkState, Transport};

/// From one round of attempts to the next.
const RETRY: Duration = Duration::from_secs(1);
/// The same for nodes that are away for long.
const RETRY_MAX: Duration = Duration::from_secs(10);

/// What a node says that wants to join. Fields are only ever appended, and an older version leaves the last ones out.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Newcomer {
    /// The uuid of its state file.
    pub(crate) file: u128,
    /// How it presents itself.
    pub(crate) member: Member,
    /// The newest rules it applies commands by.
    pub(crate) rules: u16,
}

/// What it hears.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Reception {
    /// It belongs to the cluster.
    Welcome(Welcome),
    /// It never will, like this.
    Refused(String),
    /// Nobody can tell now.
    Later(String),
}

/// What a node needs to know of a cluster that it has joined.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Welcome {
    /// What all its nodes introduce themselves with.
    pub(crate) origin: u32,
    /// Its nodes.
    pub(crate) nodes: Vec<NodeRecord>,
    /// Where the meta group lives.
    pub(crate) meta: Described,
}

impl Newcomer {
    /// A node with this file.
    pub(crate) fn of(file: [u8; 16], member: Member) -> Newcomer {
        Newcomer {
            file: u128::from_be_bytes(file),
            member,
            rules: RULES,
        }
    }

    /// None: nothing that a newcomer says.
    fn decode(said: &[u8]) -> Option<Newcomer> {
        let ((file, member), appended) = postcard::take_from_bytes(said).ok()?;
        let rules = postcard::take_from_bytes(appended).map_or(1, |(rules, _later_fields)| rules);
        Some(Newcomer { file, member, rules })
    }

    /// The bytes to say.
    pub(crate) fn encode(&self) -> Bytes {
        postcard::to_stdvec(self)
            .expect("plain data always has a byte form")
            .into()
    }
}

impl Reception {
    /// The bytes to answer.
    pub(crate) fn encode(&self) -> Bytes {
        postcard::to_stdvec(self)
            .expect("plain data always has a byte form")
            .into()
    }
}

/// The nodes that `--join` names besides this one, and how to ask them.
#[derive(Clone)]
pub(crate) struct Joins {
    others: Vec<String>,
    tls: Tls,
}

impl Joins {
    pub(crate) fn of(options: &NodeOptions) -> Result<Joins, Failure> {
        let certs = &options.certs;
        let tls = Tls::from_files(&certs.ca, &certs.cert, &certs.key)
            .map_err(|error| Failure::new(Code::Configuration, error.to_string()))?;
        let others = options.join.iter().filter(|at| **at != options.advertise);
        let others = others.cloned().collect();
        Ok(Joins { others, tls })
    }

    /// Those that belong to a cluster and can be reached now, each with what it says of itself.
    pub(crate) async fn members(&self) -> Vec<(String, Status)> {
        let mut asked = JoinSet::new();
        for endpoint in self.others.clone() {
            let options = ClientOptions::new([&endpoint], self.tls.clone());
            asked.spawn(async move {
                let status = Client::connect(options).await.ok()?.status().await.ok()?;
                Some((endpoint, status))
            });
        }
        asked.join_all().await.into_iter().flatten().collect()
    }

    /// Ends when one of them belongs to another cluster than this node, with what to do about it, or when one of them does not. A node
    /// that knows other members stays with them: it is the other one that was begun by mistake, perhaps on an emptied disk.
    pub(crate) async fn compare(&self, origin: u32, knows_members: bool) -> Result<(), Failure> {
        while !self.others.is_empty() {
            let members = self.members().await;
            if let Some((endpoint, _)) = members.iter().find(|(_, theirs)| theirs.origin != origin) {
                let message =
                    format!("this node belongs to a cluster already, and {endpoint} to another one");
                if knows_members {
                    tracing::error!(
                        "{message}: was that one emptied, and begun anew? This node stays where it is"
                    );
                    break;
                }
                return Err(Failure::new(Code::Identity, message).hint(
                    "leave --join out to go on with this node's cluster; to join the other one, start with an empty data directory",
                ));
            }
            if !members.is_empty() {
                break;
            }
            tokio::time::sleep(RETRY).await; // pace: between two rounds
        }
        Ok(())
    }

    /// Looks for members that are not linked where `--join` says that nodes are: when all have moved at once, nobody in the
    /// cluster knows better. Does not end while others are named.
    pub(crate) async fn find_moved(&self, origin: u32, transport: &Weak<Transport>) {
        let mut pause = RETRY;
        while !self.others.is_empty() {
            tokio::time::sleep(pause).await; // pace: between two rounds
            if unlinked(transport).is_empty() {
                pause = RETRY;
                continue;
            }
            pause = (pause * 2).min(RETRY_MAX);
            if pause < RETRY_MAX {
                continue; // who was only restarted is where it was
            }
            let members = self.members().await;
            let missing = unlinked(transport);
            for (endpoint, theirs) in members {
                let node = NodeId(theirs.node);
                if theirs.origin == origin
                    && missing.contains(&node)
                    && let Some(transport) = transport.upgrade()
                {
                    tracing::info!(node = node.0, endpoint, "a member is where --join says");
                    transport.set_peer(node, endpoint);
                }
            }
        }
    }
}

/// Members without a link.
fn unlinked(transport: &Weak<Transport>) -> Vec<NodeId> {
    let links = transport.upgrade().map(|transport| transport.links());
    let down = links.into_iter().flatten();
    let down = down.filter(|link| !matches!(link.state, LinkState::Up { .. }));
    down.map(|link| link.peer).collect()
}

/// Asks one node after the other until one takes this node in, which is durable then. The error: why none ever will.
pub(crate) async fn join(
    joins: &Joins,
    cluster_file: &ClusterFile,
    newcomer: &Newcomer,
) -> Result<(), Failure> {
    let mut told = String::new();
    loop {
        let mut reasons = Vec::new();
        for endpoint in &joins.others {
            match ask(endpoint, &joins.tls, newcomer).await {
                Ok(Reception::Welcome(welcome)) => return cluster_file.join(&welcome),
                Ok(Reception::Refused(why)) => {
                    let message = format!("the cluster does not take this node in: {why}");
                    return Err(Failure::new(Code::Identity, message));
                }
                Ok(Reception::Later(why)) | Err(why) => reasons.push(format!("{endpoint}: {why}")),
            }
        }
        let is_distrusted = |reason: &String| reason.contains("certificate");
        if !reasons.is_empty() && reasons.iter().all(is_distrusted) {
            let message = format!("cannot join: {}", reasons.join("; "));
            return Err(Failure::new(Code::Configuration, message)
                .hint("the certificate must come from the CA of the cluster to join: `flotilla cert node` beside its ca.key"));
        }
        let reasons = reasons.join("; ");
        if told != reasons {
            tracing::warn!(reasons, "not joined yet; tried again every second");
            told = reasons;
        }
        tokio::time::sleep(RETRY).await; // pace: between two rounds
    }
}

async fn ask(endpoint: &str, tls: &Tls, newcomer: &Newcomer) -> Result<Reception, String> {
    let options = ClientOptions::new([endpoint], tls.clone());
    let client = Client::connect(options)
        .await
        .map_err(|error| error.to_string())?;
    let answer = client
        .join(&newcomer.encode())
        .await
        .map_err(|error| error.to_string())?;
    let reception = postcard::take_from_bytes(&answer);
    let (reception, _later_fields) =
        reception.map_err(|_| "another version of flotilla runs there".to_owned())?;
    Ok(reception)
}

/// Receives a node that shows the certificate of `caller`.
pub(crate) async fn receive(
    client: &MetaClient,
    cluster_file: &ClusterFile,
    origin: u32,
    caller: Option<NodeId>,
    said: &[u8],
) -> Reception {
    let Some(newcomer) = Newcomer::decode(said) else {
        return Reception::Refused("another version of flotilla runs there".to_owned());
    };
    let node = newcomer.member.node;
    if caller != Some(node) {
        return Reception::Refused(format!("its certificate is not that of node {}", node.0));
    }
    if let Some(why) = cluster_file.too_old(newcomer.rules) {
        return Reception::Refused(format!("it {why}"));
    }
    let joined = async {
        client.join(newcomer.file, newcomer.member).await?;
        client.fleet(0).await
    };
    match joined.await {
        Ok(fleet) => match fleet.news.and_then(|news| Some((news.nodes, news.meta?))) {
            Some((nodes, meta)) => Reception::Welcome(Welcome { origin, nodes, meta }),
            None => Reception::Later("the cluster has only just begun".to_owned()),
        },
        Err(Failed::Refused(Refused::NotFounded)) => {
            Reception::Later("the cluster has only just begun".to_owned())
        }
        Err(Failed::Refused(why)) => {
            tracing::warn!(node = node.0, %why, "a node that wants to join is refused");
            Reception::Refused(why.to_string())
        }
        Err(why) => Reception::Later(why.to_string()),
    }
}
