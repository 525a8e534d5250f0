//! How a node joins a cluster: what it says, what it hears, and the node that receives it. Whether it may is the meta
//! group's to decide.

use crate::cluster::addresses::{Endpoint, NoAnswer, Unresolved, addresses_of, resolve};
use crate::cluster::advertise::{Advertised, Occupant};
use crate::cluster::cluster_file::ClusterFile;
use crate::cluster::disk_history::Rejection;
use crate::cluster::messages::Welcome;
use crate::exit::{Code, Failure};
use crate::kv::feature_level::CURRENT_LEVEL;
use crate::meta::{Failed, Member, NodeRecord, Refused};
use crate::meta_client::MetaClient;
use crate::options::NodeOptions;
use bytes::Bytes;
use flotilla_client::protocol::Status;
use flotilla_client::{ConnectCause, Tls};
use multiraft::NodeId;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::sync::Weak;
use std::time::Duration;
use tokio::task::JoinSet;
use transport_quic::{LinkState, LinkStats, Transport};

/// From one round of attempts to the next.
const RETRY: Duration = Duration::from_secs(1);
/// The first pause before a search for members that have moved. It doubles while some member is not linked.
const SEARCH_PAUSE_MIN: Duration = Duration::from_millis(250);
/// The longest pause between two such searches.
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

impl Newcomer {
    /// A node with this file.
    pub(crate) fn of(file: [u8; 16], member: Member) -> Newcomer {
        Newcomer {
            file: u128::from_be_bytes(file),
            member,
            rules: CURRENT_LEVEL,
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
    advertised: Advertised,
    data_dir: PathBuf,
    tls: Tls,
}

impl Joins {
    pub(crate) fn of(options: &NodeOptions) -> Result<Joins, Failure> {
        let certs = &options.certs;
        let tls = Tls::from_files(&certs.ca, &certs.cert, &certs.key)
            .map_err(|error| Failure::new(Code::Configuration, error.to_string()))?;
        let others = options.join.iter().filter(|at| **at != options.advertise);
        let others = others.cloned().collect();
        let advertised = Advertised {
            node: options.node_id,
            address: options.advertise.clone(),
        };
        Ok(Joins {
            others,
            advertised,
            data_dir: options.data_dir.clone(),
            tls,
        })
    }

    /// Returns `true` if `--join` names no other node.
    pub(crate) fn is_empty(&self) -> bool {
        self.others.is_empty()
    }

    pub(super) fn tls(&self) -> &Tls {
        &self.tls
    }

    /// Resolves the names again. Returns all their addresses except this node's, and the errors of the resolver.
    pub(super) async fn endpoints(&self) -> (Vec<Endpoint>, Vec<Unresolved>) {
        let (mut endpoints, errors) = resolve(&self.others).await;
        // A name with several addresses may stand for other nodes, too.
        if let [own] = addresses_of(&self.advertised.address).await[..] {
            endpoints.retain(|endpoint| endpoint.address != own);
        }
        (endpoints, errors)
    }

    /// Checks the advertised address of a member that has changed it, before the node opens its port.
    ///
    /// # Errors
    /// Another node answers at that address.
    pub(crate) async fn check_new_address(&self) -> Result<(), Failure> {
        self.advertised.check(&self.tls).await.map(drop)
    }

    /// Asks all addresses at once. A task returns the status of the node there, if that node belongs to a cluster.
    async fn members(&self) -> JoinSet<Option<(Endpoint, Status)>> {
        let mut asked = JoinSet::new();
        for endpoint in self.endpoints().await.0 {
            let tls = self.tls.clone();
            asked.spawn(async move {
                let status = endpoint.connect(&tls).await.ok()?.status().await.ok()?;
                Some((endpoint, status))
            });
        }
        asked
    }

    /// Ends when one of them belongs to another cluster than this node, with what to do about it, or when one of them does not. A node
    /// that knows other members stays with them: it is the other one that was begun by mistake, perhaps on an emptied disk.
    pub(crate) async fn compare(&self, origin: u32, knows_members: bool) -> Result<(), Failure> {
        while !self.others.is_empty() {
            let members = self.members().await.join_all().await;
            let members: Vec<_> = members.into_iter().flatten().collect();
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
            if members
                .iter()
                .any(|(_, theirs)| theirs.node != self.advertised.node.0)
            {
                break;
            }
            tokio::time::sleep(RETRY).await; // pace: between two rounds
        }
        Ok(())
    }

    /// Looks for members that are not linked where `--join` says that nodes are: when all have moved at once, nobody in the
    /// cluster knows better. Does not end while others are named.
    pub(crate) async fn find_moved(&self, origin: u32, transport: &Weak<Transport>) {
        let mut pause = SEARCH_PAUSE_MIN;
        while !self.others.is_empty() {
            tokio::time::sleep(pause).await; // pace: between two rounds
            if unlinked(transport).is_empty() {
                pause = RETRY;
                continue;
            }
            pause = (pause * 2).min(RETRY_MAX);
            let mut members = self.members().await;
            while let Some(member) = members.join_next().await {
                if let Ok(Some((endpoint, theirs))) = member
                    && theirs.origin == origin
                {
                    redirect(transport, NodeId(theirs.node), endpoint).await;
                }
            }
        }
    }

    /// Asks the node at `endpoint` to take this one in. The error says why there is no answer.
    async fn ask(
        &self,
        endpoint: &Endpoint,
        newcomer: &Newcomer,
        own: Occupant,
    ) -> Result<Reception, NoAnswer> {
        let client = endpoint.connect(&self.tls).await?;
        if own != Occupant::Own
            && let Ok(members) = client.nodes().await
            && let Some(conflict) = self.advertised.conflict(&members, own).await
        {
            return Err(conflict.into());
        }
        let answer = client
            .join(&newcomer.encode())
            .await
            .map_err(|error| error.to_string())?;
        let reception = postcard::take_from_bytes(&answer);
        let (reception, _later_fields) =
            reception.map_err(|_| "another version of flotilla runs there".to_owned())?;
        Ok(reception)
    }

    /// Returns the error for a node that the cluster refuses for the reason `why`.
    fn refused(&self, why: &str) -> Failure {
        let message = format!("the cluster does not take this node in: {why}");
        if Rejection::parse(why) != Rejection::OtherFile {
            return Failure::new(Code::Identity, message);
        }
        let (node, directory) = (self.advertised.node.0, self.data_dir.display());
        let message = format!(
            "the data directory {directory} of node {node} is empty, but the cluster knows the node with data, so it \
             does not take this node in"
        );
        let hint = format!(
            "is `data_dir` the right path, and is its disk mounted? If so, and the data is lost, the cluster's answer \
             applies: {why}"
        );
        Failure::new(Code::Identity, message).hint(hint)
    }
}

/// Returns the links that are not up.
fn unlinked(transport: &Weak<Transport>) -> Vec<LinkStats> {
    let links = transport.upgrade().map(|transport| transport.links());
    let down = links.into_iter().flatten();
    down.filter(|link| !matches!(link.state, LinkState::Up { .. }))
        .collect()
}

/// Dials `node` at `endpoint` from now on, unless it is linked or is dialed there already.
async fn redirect(transport: &Weak<Transport>, node: NodeId, endpoint: Endpoint) {
    let Some(link) = unlinked(transport).into_iter().find(|link| link.peer == node) else {
        return;
    };
    if addresses_of(&link.address).await.contains(&endpoint.address) {
        return;
    }
    if let Some(transport) = transport.upgrade() {
        tracing::info!(node = node.0, %endpoint, "a member is where --join says");
        transport.set_peer(node, endpoint.address.to_string());
    }
}

/// Asks all addresses in `--join` until a node takes this one in, and records that durably.
///
/// # Errors
/// No node will ever take this one in, or another node answers at its advertised address.
pub(crate) async fn join(
    joins: &Joins,
    cluster_file: &ClusterFile,
    newcomer: &Newcomer,
) -> Result<(), Failure> {
    let mut logged = String::new();
    loop {
        let own = joins.advertised.check(&joins.tls).await?;
        let (endpoints, unresolved) = joins.endpoints().await;
        let mut reasons: Vec<String> = unresolved.iter().map(Unresolved::to_string).collect();
        let mut certificate_errors = 0;
        let mut asked = JoinSet::new();
        for endpoint in endpoints {
            let (joins, newcomer) = (joins.clone(), newcomer.clone());
            asked.spawn(async move { (joins.ask(&endpoint, &newcomer, own).await, endpoint) });
        }
        while let Some(Ok((reception, endpoint))) = asked.join_next().await {
            match reception {
                Ok(Reception::Welcome(welcome)) => return cluster_file.join(&welcome),
                Ok(Reception::Refused(why)) => return Err(joins.refused(&why)),
                Ok(Reception::Later(why)) => reasons.push(format!("{endpoint}: {why}")),
                Err(NoAnswer { cause, message }) => {
                    certificate_errors += usize::from(cause == ConnectCause::Certificate);
                    reasons.push(format!("{endpoint}: {message}"));
                }
            }
        }
        reasons.sort();
        if certificate_errors > 0 && certificate_errors == reasons.len() {
            let message = format!("cannot join: {}", reasons.join("; "));
            return Err(Failure::new(Code::Configuration, message)
                .hint("the certificate must come from the CA of the cluster to join: `flotilla cert node` beside its ca.key"));
        }
        let reasons = reasons.join("; ");
        if logged != reasons {
            tracing::warn!(reasons, "not joined yet; tried again every second");
            logged = reasons;
        }
        tokio::time::sleep(RETRY).await; // pace: between two rounds
    }
}

/// Returns `true` if `node` has registered its disk with the meta group. A newcomer links only to such nodes, so a
/// founder that welcomed it earlier would be rejected by it for ever.
fn is_registered(node: NodeId, nodes: &[NodeRecord]) -> bool {
    nodes
        .iter()
        .any(|record| record.member.node == node && record.file.is_some())
}

/// Answers, on the node `own`, a node that wants to join and shows the certificate of `caller`.
pub(crate) async fn receive(
    client: &MetaClient,
    cluster_file: &ClusterFile,
    (own, origin): (NodeId, u32),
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
        client.node_list(0).await
    };
    match joined.await {
        Ok(node_list) => match node_list.news.and_then(|news| Some((news.nodes, news.meta?))) {
            Some((nodes, meta)) if is_registered(own, &nodes) => {
                Reception::Welcome(Welcome { origin, nodes, meta })
            }
            _ => Reception::Later("the cluster has only just begun".to_owned()),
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::meta::NodeState;

    #[test]
    fn a_founder_is_registered_only_once_the_meta_group_knows_its_disk() {
        let record = |node, file| NodeRecord {
            member: Member::expected(NodeId(node), "127.0.0.1:7000"),
            file,
            state: NodeState::Expected,
            since: 0,
        };
        assert!(!is_registered(NodeId(1), &[record(1, None), record(2, Some(7))]));
        assert!(is_registered(
            NodeId(1),
            &[record(1, Some(5)), record(2, Some(7))]
        ));
    }
}
