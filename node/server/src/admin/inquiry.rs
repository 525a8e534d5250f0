//! Admin queries that every node answers about itself.
//!
//! The node that receives a query sends it to all other nodes over its links, so a client needs to reach only
//! one node. Queries and responses are JSON, so nodes of different versions can skip fields that they do not
//! know.

use super::Overview;
use super::node_view::ViewQuery;
use super::redaction::{hide_hot_keys, hide_locked_keys, hide_slow_keys};
use super::space::{Space, SpaceQuery};
use super::transactions::TransactionList;
use crate::access::node_keys;
use crate::cluster::ANSWER_TIMEOUT;
use bytes::Bytes;
use flotilla_access::{KeyNames, Right, protocol};
use flotilla_placement::health::Verdict;
use flotilla_router::call_kind::CallKind;
use flotilla_router::load::top::Hottest;
use flotilla_router::slow::Slow;
use flotilla_telemetry::log;
use futures_util::future::join_all;
use multiraft::{GroupId, NodeId};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;
use transport_quic::internal::CallError;

/// The request rate per second below which a range counts as idle. A threshold is needed because rates decay
/// but never reach 0.
pub(super) const IDLE: f64 = 0.01;

/// An admin query. Each variant names the type of its response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "ask", rename_all = "camelCase")]
pub enum Question {
    /// Requests the node's key figures as `Stats`.
    Stats,
    /// Requests the cluster's health as `Facts`. Only the receiving node responds, after it has asked the
    /// others. Without `fresh`, the health report may be a few seconds old.
    Health { fresh: bool },
    /// Requests a `NodeReport` that was begun at most `max_age_ms` milliseconds ago.
    Report { max_age_ms: u64 },
    /// Requests the slow log as `Vec<Slow>`, and clears it if `reset` is set.
    Slow { reset: bool },
    /// Requests the busiest keys, tags and clients as `Hottest`.
    Top,
    /// Requests the node's latest request rate and latency as `Traffic`.
    Traffic,
    /// Requests the clocks of the ranges that the node leads as `RangeClocks`. The node also starts to repair
    /// those that are listed in `repair`.
    RangeClocks { repair: Vec<u64> },
    /// Requests the node's options as `Vec<Setting>`.
    Options,
    /// Requests the load of the ranges that the node leads as `Vec<Used>`. Idle ranges are included only if
    /// `idle` is set.
    Loads { idle: bool },
    /// Requests the node's frozen ranges and removed replicas as `view::Stuck`.
    Stuck,
    /// Requests the `limit` oldest intents and commit records of the ranges that the node leads, as
    /// `TransactionList`.
    Transactions { limit: usize },
    /// Requests the log level. With a `filter`, first sets the level on `node`, or on all nodes if `node` is
    /// `None`.
    LogLevel {
        filter: Option<String>,
        node: Option<u64>,
    },
    /// Reads or edits the users. Only the receiving node responds, with a `flotilla_access::protocol::Response`.
    Access { request: protocol::Request },
    /// Requests the version of the node's users as `NodeAccess`.
    NodeAccess,
    /// Requests the keys of the node and of the nodes that are linked to it, as `BTreeMap<u64, Fingerprint>`.
    NodeKeys,
    /// Requests the node's `UpgradeState`. With `finalize`, the node first ends its hold of the upgrade.
    Upgrade { finalize: bool },
    /// Requests the size of the keys in the ranges that the node leads as `Option<Space>`, which is `None` while
    /// the node is still measuring.
    Space { query: SpaceQuery },
    /// Requests the rates and latencies of the node's Redis commands as `CommandFigures`.
    Commands,
    /// Requests the events that the node knows from the time `since_ms` on, as `Vec<TimelineEntry>`.
    Timeline { since_ms: u64 },
    /// Requests the outages that the node knows and that lasted until `since_ms` or later, as `Vec<Outage>`.
    Outages { since_ms: u64 },
    /// Announces that `node` is about to stop at an operator's request. The response is empty.
    Stopping { node: u64 },
    /// Requests the addresses of the node's Redis ports without TLS and with TLS, as `[Option<String>; 2]`.
    ClientAddresses,
    /// Requests the ranges that the node leads and the commands of its clients, by tenant, as `TenantReport`.
    Tenants,
    /// Requests the node's `NodeView`.
    View { query: ViewQuery },
    /// Requests the key that divides the load of a range that the node leads, as `Result<Vec<u8>, Rejection>`. The
    /// node samples requests at most for the time `within`.
    SplitKey { range: u64, within: Duration },
}

impl Question {
    /// Returns the right that a client needs for this query if it may see `names`, and the action that a denial
    /// names.
    pub(super) fn need(&self, names: &KeyNames) -> (Right, &'static str) {
        match self {
            Question::Access {
                request: request @ protocol::Request::Edit { .. },
            } => (request.right(), "change access"),
            Question::Access { request } => (request.right(), "list the users"),
            // Only nodes send these, so the keys in the responses are not hidden.
            Question::View { .. } | Question::SplitKey { .. } | Question::Stopping { .. } => {
                (Right::Administer, "send this query")
            }
            // The size of a prefix would reveal whether its keys exist.
            Question::Space { query } if !query.within.is_empty() && !names.shows_all() => {
                (Right::Snapshot, "measure a prefix")
            }
            Question::Slow { reset: true } => (Right::Operate, "clear the slow log"),
            Question::Upgrade { finalize: true } => (Right::Operate, "finalize the upgrade"),
            Question::LogLevel { filter: Some(_), .. } => (Right::Operate, "set the log level"),
            Question::RangeClocks { repair } if !repair.is_empty() => {
                (Right::Operate, "repair the clocks of ranges")
            }
            Question::Stats
            | Question::Health { .. }
            | Question::Report { .. }
            | Question::Slow { reset: false }
            | Question::Top
            | Question::Traffic
            | Question::RangeClocks { .. }
            | Question::Options
            | Question::Loads { .. }
            | Question::Stuck
            | Question::Transactions { .. }
            | Question::LogLevel { filter: None, .. }
            | Question::NodeKeys
            | Question::Upgrade { finalize: false }
            | Question::Space { .. }
            | Question::Commands
            | Question::Timeline { .. }
            | Question::Outages { .. }
            | Question::ClientAddresses
            | Question::Tenants
            | Question::NodeAccess => (Right::Inspect, "inspect the cluster"),
        }
    }
}

/// The load of one range: its ID, its reads, writes and bytes written per second, and its size in bytes if
/// known.
pub type RangeLoad = (u64, [f32; 3], Option<u64>);

/// The reason why a node did not respond to an admin query.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "camelCase")]
pub enum Silence {
    #[error("cannot be reached")]
    Unreachable,
    #[error("does not answer")]
    NoAnswer,
    #[error("runs an older version or is starting")]
    #[serde(other)]
    NotUnderstood,
}

/// The response of each node to an admin query, by node ID.
pub type Responses<T> = BTreeMap<u64, Result<T, Silence>>;

/// Returns the nodes that have responded, each with its response.
pub(super) fn responded<T>(responses: &Responses<T>) -> impl Iterator<Item = (u64, &T)> {
    let all = responses.iter();
    all.filter_map(|(node, response)| Some((*node, response.as_ref().ok()?)))
}

impl Overview {
    /// Answers a client's question with the JSON form of a [`Responses`], which has only the keys that `names`
    /// shows.
    pub(super) async fn inquiry_json(self: &Arc<Self>, question: &Question, names: &KeyNames) -> Vec<u8> {
        // The client's user may have been deleted while this node was cut off.
        let names = if self.guard.is_current() {
            names
        } else {
            &KeyNames::None
        };
        let json = match question {
            Question::Health { fresh } => {
                let verdict = self.health_verdict(*fresh).await;
                serde_json::to_vec(&Responses::from([(self.node.0, Ok(&verdict.facts))]))
            }
            Question::Slow { .. } => {
                let mut responses = self.ask_all::<Vec<Slow>>(question).await;
                hide_slow_keys(names, responses.values_mut().flatten().flatten());
                serde_json::to_vec(&responses)
            }
            Question::Top => {
                let mut responses = self.ask_all::<Hottest>(question).await;
                hide_hot_keys(names, responses.values_mut().flatten());
                serde_json::to_vec(&responses)
            }
            Question::Space { query } => {
                let mut query = query.clone();
                query.with_keys &= names.shows_all();
                serde_json::to_vec(&self.ask_all::<Option<Space>>(&Question::Space { query }).await)
            }
            Question::Transactions { .. } => {
                let mut responses = self.ask_all::<TransactionList>(question).await;
                let lists = responses.values_mut().flatten();
                lists.for_each(|list| hide_locked_keys(names, list));
                serde_json::to_vec(&responses)
            }
            _ => serde_json::to_vec(&self.ask_all::<serde_json::Value>(question).await),
        };
        json.expect("plain data always has a JSON form")
    }

    /// Returns the verdict from a new health report if `fresh` is set, and otherwise one of the last seconds.
    pub(super) async fn health_verdict(self: &Arc<Self>, fresh: bool) -> Arc<Verdict> {
        if fresh {
            self.collect_health(Duration::ZERO, true).await
        } else {
            self.monitor.recent().await
        }
    }

    /// Sends `question` to all nodes and waits up to one second.
    pub(super) async fn ask_all<T: DeserializeOwned + Send + 'static>(
        self: &Arc<Self>,
        question: &Question,
    ) -> Responses<T> {
        self.ask_within(question, ANSWER_TIMEOUT).await
    }

    /// Asks all nodes, and waits up to `timeout` for the answers of those that are not silent.
    pub(super) async fn ask_within<T: DeserializeOwned + Send + 'static>(
        self: &Arc<Self>,
        question: &Question,
        timeout: Duration,
    ) -> Responses<T> {
        let nodes = Vec::from_iter(self.members().into_iter().map(|member| member.node));
        let responses = join_all(nodes.iter().map(|node| self.ask_one(*node, question, timeout))).await;
        nodes.iter().map(|node| node.0).zip(responses).collect()
    }

    /// Asks `node`, which may be this one, and waits up to `timeout` unless it is silent. Responses may be long, so
    /// they are decoded in Tokio's blocking pool.
    pub(super) async fn ask_one<T: DeserializeOwned + Send + 'static>(
        self: &Arc<Self>,
        node: NodeId,
        question: &Question,
        timeout: Duration,
    ) -> Result<T, Silence> {
        let response = self.clone().ask(node, encode(question));
        let response = self.monitor.peers.await_response(node, timeout, response).await;
        let response = response.ok_or(Silence::NoAnswer)??;
        let decoded = tokio::task::spawn_blocking(move || decode(&response)).await;
        decoded.unwrap_or(Err(Silence::NoAnswer))
    }

    /// Answers an encoded admin query from another node or from this one, and passes the response to `reply`.
    pub(crate) fn respond(self: Arc<Self>, question: Bytes, reply: impl FnOnce(Bytes) + Send + 'static) {
        self.runtime.clone().spawn(async move {
            reply(match decode(&question) {
                Ok(Question::Report { max_age_ms }) => {
                    encode(&*self.report(Duration::from_millis(max_age_ms)).await)
                }
                Ok(Question::View { query }) => encode(&self.node_view(query).await),
                Ok(Question::SplitKey { range, within }) => {
                    let key = self.auto_split.find_half(GroupId(range), within).await;
                    encode(&key.map(Vec::from))
                }
                // The other responses may be long, so they are built in Tokio's blocking pool.
                Ok(question) => {
                    let response = tokio::task::spawn_blocking(move || self.answer(&question));
                    response.await.unwrap_or_default()
                }
                Err(_) => Bytes::new(),
            });
        });
    }

    async fn ask(self: Arc<Self>, node: NodeId, question: Bytes) -> Result<Bytes, Silence> {
        let (waiter, answer) = oneshot::channel();
        if node == self.node {
            self.clone()
                .respond(question, |answer| drop(waiter.send(Ok(answer))));
        } else {
            let transport = self.transport.upgrade().ok_or(Silence::Unreachable)?;
            transport.call(node, question, |answer| drop(waiter.send(answer)));
        }
        match answer.await {
            Ok(Ok(answer)) => Ok(answer),
            _ if !self.is_live(node) => Err(Silence::Unreachable),
            // A node that does not know the query sends an empty response, which the transport reports as
            // `LinkLost`.
            Ok(Err(CallError::LinkLost)) => Err(Silence::NotUnderstood),
            _ => Err(Silence::NoAnswer),
        }
    }

    fn answer(self: &Arc<Self>, question: &Question) -> Bytes {
        match question {
            Question::Stats => encode(&self.stats()),
            // These queries must wait, so `inquiry_json`, `respond` and `serve_access` answer them
            // instead.
            Question::Health { .. } | Question::Report { .. } | Question::Access { .. } => Bytes::new(),
            Question::View { .. } | Question::SplitKey { .. } => Bytes::new(),
            Question::NodeAccess => encode(&self.node_access()),
            Question::Space { query } => encode(&self.measured_space(query)),
            Question::Commands => encode(&self.history.lock().command_rates()),
            Question::Timeline { since_ms } => encode(&self.timeline.since(*since_ms)),
            Question::Outages { since_ms } => encode(&self.timeline.outages_since(*since_ms)),
            Question::Stopping { node } => {
                self.timeline.record_stop(*node);
                encode(&())
            }
            Question::ClientAddresses => encode(&super::connection::client_addresses(&self.options)),
            Question::Tenants => encode(&self.tenant_report()),
            Question::NodeKeys => encode(&node_keys(&self.transport)),
            Question::Slow { reset: false } => encode(&self.slow.requests()),
            Question::Slow { reset: true } => encode(&self.slow.take()),
            Question::Upgrade { finalize } => encode(&self.cluster_file.upgrade_state(*finalize)),
            Question::Top => encode(&self.top.hottest(Instant::now())),
            Question::Traffic => encode(&self.history.lock().traffic()),
            Question::RangeClocks { repair } => encode(&self.clocks.repair_ranges(repair)),
            Question::Options => encode(&self.options.settings),
            Question::Loads { idle } => encode(&self.used(*idle)),
            Question::Stuck => encode(&self.view.stuck(self.node)),
            Question::Transactions { limit } => encode(&self.transactions(*limit)),
            Question::LogLevel { filter, node } => {
                let is_meant = node.is_none_or(|node| node == self.node.0);
                filter
                    .iter()
                    .filter(|_| is_meant)
                    .for_each(|filter| log::set_level(filter));
                encode(&log::level())
            }
        }
    }

    /// Returns the load of the ranges that this node leads. Idle ranges are included only if `idle` is set.
    pub(super) fn used(&self, idle: bool) -> Vec<RangeLoad> {
        let rates = self.loads.rates().into_iter();
        let rates = rates.filter(|(_, load)| idle || load.reads + load.writes >= IDLE);
        let led = rates.filter(|(group, _)| *group != GroupId::META && self.view.leads(*group).is_some());
        let rate = |rate: f64| if rate < IDLE { 0.0 } else { rate as f32 };
        led.map(|(group, load)| {
            (
                group.0,
                [load.reads, load.writes, load.written].map(rate),
                load.bytes,
            )
        })
        .collect()
    }
}

fn encode(said: &impl Serialize) -> Bytes {
    let mut bytes = vec![CallKind::Inquiry.tag()];
    serde_json::to_writer(&mut bytes, said).expect("plain data always has a JSON form");
    bytes.into()
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Silence> {
    let said = bytes
        .strip_prefix(&[CallKind::Inquiry.tag()])
        .and_then(|said| serde_json::from_slice(said).ok());
    said.ok_or(Silence::NotUnderstood)
}
