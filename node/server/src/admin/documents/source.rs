//! Reads the facts from which documents are built, either inside a node or through a client.
//!
//! The command line reads through a client when it checks an admin request. It also builds a document in that way
//! if the connected node does not know the query, which keeps all commands working with a node of 0.1.4.

use super::document::unhealthy;
use crate::admin::Overview;
use crate::admin::inquiry::{Question, Responses, Silence};
use crate::admin::node_view::{NodeView, ViewQuery};
use flotilla_access::KeyNames;
use flotilla_client::internal::protocol::spans::KeySpan;
use flotilla_client::internal::protocol::{ClockRow, NodeRow, RangeRow, Status};
use flotilla_client::{Client, Error, Tls};
use flotilla_config::exit::{Code, Failure};
use flotilla_files::text;
use flotilla_gateway::native::hide_in_ranges;
use flotilla_gateway::native::spans::fence_name_without_key;
use flotilla_kv::database;
use flotilla_meta::{Answer, BackupState, Operation, Query};
use flotilla_placement::ClusterState;
use flotilla_placement::health::{Verdict, judge};
use futures_util::future::join_all;
use multiraft::NodeId;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// The timeout for facts that a document or a command can do without, such as the backups in `status`.
pub const GLANCE: Duration = Duration::from_secs(2);

/// The way to the facts about a cluster. Every method fails if the node or the meta group does not respond.
pub enum Source {
    /// The facts come from the node of this process.
    Local(LocalSource),
    /// The facts come from the node to which a client is connected.
    Remote(RemoteSource),
}

/// A node that builds a document for one reader.
pub struct LocalSource {
    pub(super) overview: Arc<Overview>,
    /// The keys whose names the reader may see.
    pub(super) names: KeyNames,
    /// The timeout of each request to another node or to the meta group.
    pub(super) timeout: Duration,
    /// Whether the reader waits for new facts. The status page does not, because it polls, so it gets the health
    /// report that the node keeps anyway, and nothing that wakes the ranges.
    pub(super) is_fresh: bool,
}

/// A client's connection to a node.
pub struct RemoteSource {
    pub client: Client,
    /// Converts the errors of the client.
    pub failure: fn(Error) -> Failure,
    /// The client's certificates, with which it can connect to the other nodes if they run 0.1.4.
    pub tls: Option<Tls>,
}

/// Returns the failure for a response that comes from another version.
pub fn not_understood() -> Failure {
    Failure::new(Code::Failed, "cannot decode the response of the node")
        .hint("use the version of flotilla that runs on the nodes")
}

impl Source {
    /// Returns the keys whose names the reader may see. A remote node has hidden the others itself.
    pub(super) fn names(&self) -> &KeyNames {
        match self {
            Source::Local(local) => &local.names,
            Source::Remote(_) => &KeyNames::All,
        }
    }

    /// Fails if the node has no database for one of the stored `keys`. A remote node's number of databases is unknown.
    pub(super) fn check_databases(&self, keys: &[Vec<u8>]) -> Result<(), Failure> {
        let Source::Local(local) = self else {
            return Ok(());
        };
        let count = local.overview.options.resp.databases;
        let databases = keys.iter().map(|key| database::split(key).0);
        // The text of a tenant's key can name only its databases.
        match databases
            .filter(|id| id.tenant().is_default())
            .map(database::DatabaseId::number)
            .max()
        {
            Some(number) if number >= count => {
                let message = format!("there is no database {number}, because resp.databases is {count}");
                Err(Failure::new(Code::Usage, message).hint(format!("choose a database below {count}")))
            }
            _ => Ok(()),
        }
    }

    /// Returns the node's own status.
    pub(super) async fn status(&self) -> Result<Status, Failure> {
        match self {
            Source::Local(local) => Ok(local.overview.status()),
            Source::Remote(remote) => remote.client.status().await.map_err(remote.failure),
        }
    }

    /// Returns all nodes in the order of their IDs.
    pub(super) async fn nodes(&self) -> Result<Vec<NodeRow>, Failure> {
        match self {
            Source::Local(local) => Ok(local.overview.nodes()),
            Source::Remote(remote) => remote.client.nodes().await.map_err(remote.failure),
        }
    }

    /// Returns all ranges in key order, as the node sees them.
    pub(super) async fn ranges(&self) -> Result<Vec<RangeRow>, Failure> {
        let mut ranges = match self {
            Source::Local(local) => local.overview.range_rows().await,
            Source::Remote(remote) => remote.client.ranges().await.map_err(remote.failure)?,
        };
        hide_in_ranges(self.names(), &mut ranges);
        Ok(ranges)
    }

    /// Returns the offsets between the clocks of the nodes, or none if the request fails.
    pub(super) async fn clocks(&self) -> Vec<ClockRow> {
        match self {
            Source::Local(local) => local.overview.clocks.rows(),
            Source::Remote(remote) => remote.client.clocks().await.unwrap_or_default(),
        }
    }

    /// Returns the names of the restores whose fences stand, or none if a range does not respond promptly.
    pub(super) async fn restores(&self) -> BTreeSet<String> {
        let segments = match self {
            Source::Local(local) if !local.is_fresh => return BTreeSet::new(),
            Source::Local(local) => local.overview.segments(GLANCE).await,
            Source::Remote(remote) => {
                let segments = tokio::time::timeout(GLANCE, remote.client.segments(&KeySpan::ALL)).await;
                segments.into_iter().flatten().flatten().collect()
            }
        };
        let names = segments.into_iter().filter_map(|segment| Some(segment.fence?.0));
        let shown = |name: String| {
            if self.names().shows_all() {
                name
            } else {
                fence_name_without_key(&name)
            }
        };
        names.map(shown).collect()
    }

    /// Sends `question` to all nodes, and returns their responses.
    pub async fn inquire<T: DeserializeOwned>(&self, question: &Question) -> Result<Responses<T>, Failure> {
        let json = match self {
            Source::Local(local) => local.overview.inquiry_json(question, &local.names).await,
            Source::Remote(remote) => {
                let question = serde_json::to_vec(question).expect("plain data always has a JSON form");
                remote.client.inquire(&question).await.map_err(remote.failure)?
            }
        };
        // Each response is decoded separately, so that one from another version does not invalidate the others.
        let responses: Responses<Value> = serde_json::from_slice(&json).map_err(|_| not_understood())?;
        let decode = |value| serde_json::from_value(value).map_err(|_| Silence::NotUnderstood);
        let decoded = responses
            .into_iter()
            .map(|(node, response)| (node, response.and_then(decode)));
        Ok(decoded.collect())
    }

    /// Returns the verdict on the cluster's health. Unless `fresh` is set, it may be a few seconds old.
    pub async fn verdict(&self, fresh: bool) -> Result<Arc<Verdict>, Failure> {
        if let Source::Local(local) = self {
            return Ok(local.overview.health_verdict(fresh && local.is_fresh).await);
        }
        let responses = self.inquire(&Question::Health { fresh }).await?;
        let facts = responses
            .into_values()
            .flatten()
            .next()
            .ok_or_else(not_understood)?;
        Ok(Arc::new(judge(facts)))
    }

    /// Returns the nodes, ranges and operations on which the placement is based.
    pub async fn cluster_state(&self) -> Result<ClusterState, Failure> {
        match self {
            Source::Local(local) => {
                let state = local.overview.gatherer.cluster_state().await;
                state.map_err(|why| unhealthy(why.to_string()))
            }
            Source::Remote(remote) => match remote.client.picture().await {
                Ok(encoded) => ClusterState::decode(&encoded).ok_or_else(not_understood),
                Err(Error::BadRequest(why)) => Err(unhealthy(why)),
                Err(error) => Err((remote.failure)(error)),
            },
        }
    }

    /// Returns the cluster state together with a fresh health report, so that admin requests and explanations
    /// take lag and broken links into account.
    pub async fn state_with_health(&self) -> Result<ClusterState, Failure> {
        let (mut state, verdict) = tokio::try_join!(self.cluster_state(), self.verdict(true))?;
        state.facts = Some(Arc::new(verdict.facts.clone()));
        Ok(state)
    }

    /// Sends `query` to the meta group, and returns its answer unless that is a refusal.
    pub(super) async fn meta(&self, query: &Query) -> Result<Answer, Failure> {
        let answer = match self {
            Source::Local(local) => {
                let answer = local.overview.meta.with_timeout(local.timeout).read(query).await;
                answer.map_err(|why| unhealthy(why.to_string()))?
            }
            Source::Remote(remote) => {
                let encoded = remote
                    .client
                    .meta(&query.encode())
                    .await
                    .map_err(remote.failure)?;
                Answer::decode(&encoded).map_err(|_| not_understood())?
            }
        };
        match answer {
            Answer::Refused(refused) => Err(Failure::new(Code::Failed, refused.to_string())),
            answer => Ok(answer),
        }
    }

    /// Returns the state of each backup repository.
    pub async fn backups(&self) -> Result<Vec<BackupState>, Failure> {
        match self.meta(&Query::BackupStates).await? {
            Answer::BackupStates(states) => Ok(states),
            _ => Err(not_understood()),
        }
    }

    /// Returns the running and then the finished operations, or only the one with the ID `only`.
    pub(super) async fn operations(&self, only: Option<u64>) -> Result<Vec<Operation>, Failure> {
        match self
            .meta(&only.map_or(Query::Operations, |id| Query::Operation { id }))
            .await?
        {
            Answer::Operations(operations) => Ok(operations),
            _ => Err(not_understood()),
        }
    }

    /// Returns the operation `id`, and fails if the meta group does not know it.
    pub async fn operation(&self, id: u64) -> Result<Operation, Failure> {
        self.operations(Some(id)).await?.pop().ok_or_else(|| {
            let message = format!("there is no operation {id}, or it is no longer in the history");
            Failure::new(Code::NotFound, message).hint("run `flotilla ops ls` to list the operations")
        })
    }

    /// Asks `nodes` concurrently for their own views. Returns each ID with the view, or with the reason why there
    /// is none.
    pub(super) async fn views(
        &self,
        nodes: &[NodeRow],
        query: ViewQuery,
    ) -> Vec<(u64, Result<NodeView, String>)> {
        let mut views = join_all(nodes.iter().map(|node| self.view(node, query))).await;
        for view in views.iter_mut().flatten() {
            hide_in_ranges(self.names(), &mut view.ranges);
        }
        nodes.iter().map(|node| node.id).zip(views).collect()
    }

    async fn view(&self, node: &NodeRow, query: ViewQuery) -> Result<NodeView, String> {
        let tls = match self {
            Source::Remote(remote) => remote.tls.clone(),
            Source::Local(LocalSource {
                overview, timeout, ..
            }) => {
                match overview
                    .ask_one(NodeId(node.id), &Question::View { query }, *timeout)
                    .await
                {
                    Err(Silence::NotUnderstood) => {}
                    response => return response.map_err(|silence| format!("it {silence}")),
                }
                let certs = &overview.options.certs;
                Tls::read_with(text::read, &certs.ca, &certs.cert, &certs.key).ok()
            }
        };
        // A node of 0.1.4 gives these facts only to a client.
        let tls = tls.ok_or("cannot read the certificates for a connection to it")?;
        NodeView::fetch(node, tls, query).await
    }
}
