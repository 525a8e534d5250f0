//! Answers each question of an operator with one JSON document.
//!
//! The connected node builds the document, so a client needs to reach only that node. `-o json` prints it
//! unchanged, the HTTP port serves it to the status page, and the command line renders its tables from it.
//! A field of a document is therefore never removed or renamed.
//!
//! The builders read the cluster only through a [`Source`], which has already hidden the keys that the reader
//! may not see.

pub mod balance;
pub mod check;
mod document;
#[cfg(feature = "fuzzing")]
pub(crate) mod fuzzing;
pub mod meta;
pub mod nodes;
pub mod ranges;
pub mod requests;
mod source;
pub mod space;
pub mod status;
mod stuck;
pub mod tenants;

pub use document::{Document, bound_json, json_bytes, no_such, unhealthy};
pub use source::{GLANCE, RemoteSource, Source, not_understood};

use super::Overview;
use super::inquiry::Question;
use super::space::SpaceQuery;
use crate::cluster::ANSWER_TIMEOUT;
use flotilla_access::{KeyNames, Right};
use flotilla_config::exit::{Code, Failure};
use flotilla_placement::admin::AdminRequest;
use serde::{Deserialize, Serialize};
use source::LocalSource;
use std::sync::Arc;
use std::time::Duration;

/// The longest time for which a node waits for one of the requests from which it builds a document.
const TIMEOUT_MAX: Duration = Duration::from_secs(60);
/// The timeout of those requests if the status page asks.
const PAGE_TIMEOUT: Duration = Duration::from_secs(2);
/// The most keys that one query may locate. The document repeats a range for each.
const KEYS_MAX: usize = 10_000;
/// The most requests that one plan may assume. Each copies the cluster state.
const ASSUMED_MAX: usize = 100;

/// A question of an operator. Each variant has the arguments of one command, whose help describes the answer.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "name", rename_all = "camelCase")]
pub enum Query {
    Status,
    Ranges,
    Range {
        id: u64,
    },
    Locate {
        keys: Vec<Vec<u8>>,
    },
    HotRanges {
        limit: u32,
        by: ranges::Measure,
    },
    RangeCheck,
    RangeExplanation {
        id: u64,
    },
    Nodes,
    Node {
        id: u64,
    },
    NodeExplanation {
        id: u64,
    },
    NodeStats,
    Options {
        all: bool,
    },
    LogLevel {
        filter: Option<String>,
        node: Option<u64>,
    },
    SafeToStop {
        id: u64,
    },
    Slow {
        limit: u32,
        slowest: bool,
        reset: bool,
    },
    Top {
        limit: u32,
    },
    Transactions {
        limit: u32,
    },
    MetaStatus {
        decisions: u32,
    },
    MetaMembers,
    Operations,
    Operation {
        id: u64,
    },
    BalanceStatus,
    BalanceRules,
    BalancePlan {
        assumed: Vec<AdminRequest>,
    },
    Space {
        query: SpaceQuery,
        prefixes: usize,
    },
    Tenants {
        only: Option<String>,
    },
}

/// The JSON in a client's `Inquire` that asks for a document. The response is a `Result<Document, Failure>`.
#[derive(Debug, Serialize, Deserialize)]
pub struct DocumentRequest {
    pub document: Query,
    /// The timeout of each request that the node sends in order to build the document.
    pub timeout: Duration,
}

impl DocumentRequest {
    /// Returns the time for which a client waits for the document. It is a little longer than the timeout, so that the
    /// node can still report which of its own requests has timed out.
    pub fn response_timeout(&self) -> Duration {
        let further_steps = match self.document {
            // The node waits for removed replicas to disappear before it asks for the ranges.
            Query::RangeCheck => stuck::REMOVAL_TIMEOUT + ANSWER_TIMEOUT,
            // These take a fresh verdict, or read the outlook and the restores after one.
            Query::Status
            | Query::SafeToStop { .. }
            | Query::RangeExplanation { .. }
            | Query::NodeExplanation { .. } => 2 * GLANCE,
            // The local replicas are read before the other nodes are asked.
            Query::Range { .. } | Query::Node { .. } => GLANCE,
            // Without a leader, the nodes are asked after the first request has timed out.
            Query::MetaMembers | Query::MetaStatus { .. } => self.timeout,
            _ => Duration::ZERO,
        };
        self.timeout
            .saturating_add(further_steps)
            .saturating_add(ANSWER_TIMEOUT)
    }
}

impl Query {
    /// Returns the right that a client needs for this query if it may see `names`, and the action that a denial
    /// names.
    pub(crate) fn need(&self, names: &KeyNames) -> (Right, &'static str) {
        match self.clone() {
            // These documents have only what every client may learn in order to find its keys.
            Query::Ranges | Query::Locate { .. } | Query::Node { .. } => (Right::Connect, "connect"),
            Query::LogLevel { filter, node } => Question::LogLevel { filter, node }.need(names),
            Query::Slow { reset, .. } => Question::Slow { reset }.need(names),
            Query::Space { query, .. } => Question::Space { query }.need(names),
            _ => (Right::Inspect, "inspect the cluster"),
        }
    }

    /// Builds the document that answers this query.
    ///
    /// # Errors
    ///
    /// Fails if there is nothing to show, for example because the range does not exist. A document that is
    /// incomplete, or that shows a problem, has a failure of its own instead.
    pub async fn answer(self, source: &Source) -> Result<Document, Failure> {
        match self {
            Query::Locate { keys } if keys.len() > KEYS_MAX => Err(too_many("keys", keys.len(), KEYS_MAX)),
            Query::BalancePlan { assumed } if assumed.len() > ASSUMED_MAX => {
                Err(too_many("actions", assumed.len(), ASSUMED_MAX))
            }
            Query::Status => Ok(status::read(source).await?.document()),
            Query::Ranges => {
                let rows = source.ranges().await?;
                let list = in_background(move || Ok(ranges::list(&rows))).await?;
                Ok(tenants::name_in_ranges(source, list))
            }
            Query::Range { id } => Ok(tenants::name_in_ranges(source, ranges::show(source, id).await?)),
            Query::Locate { keys } => {
                source.check_databases(&keys)?;
                let rows = source.ranges().await?;
                let names = source.names().clone();
                in_background(move || ranges::locate(&rows, &keys, &names)).await
            }
            Query::HotRanges { limit, by } => {
                let list = ranges::hot(source, by, limit as usize).await?;
                Ok(tenants::name_in_ranges(source, list))
            }
            Query::RangeCheck => check::run(source).await,
            Query::RangeExplanation { id } => balance::range_story(&source.state_with_health().await?, id),
            Query::Nodes => nodes::list(source).await,
            Query::Node { id } => nodes::show(source, id).await,
            Query::NodeExplanation { id } => balance::node_story(&source.state_with_health().await?, id),
            Query::NodeStats => nodes::stats(source).await,
            Query::Options { all } => nodes::options(source, all).await,
            Query::LogLevel { filter, node } => nodes::log_level(source, filter, node).await,
            Query::SafeToStop { id } => nodes::safe_to_stop(source, id).await,
            Query::Slow {
                limit,
                slowest,
                reset,
            } => requests::slow(source, limit as usize, slowest, reset).await,
            Query::Top { limit } => requests::top(source, limit as usize).await,
            Query::Transactions { limit } => requests::transactions(source, limit as usize).await,
            Query::MetaStatus { decisions } => Ok(meta::status(&meta::overview(source, decisions).await?)),
            Query::MetaMembers => meta::members(source).await,
            Query::Operations => Ok(meta::operation_list(&source.operations(None).await?)),
            Query::Operation { id } => Ok(meta::operation_list(&[source.operation(id).await?])),
            Query::Space { query, prefixes } => Ok(space::document(
                &source.inquire(&Question::Space { query }).await?,
                prefixes,
                tenants::policy_of(source).as_deref(),
            )),
            Query::Tenants { only } => {
                let survey = tenants::survey(source).await?;
                in_background(move || tenants::list(&survey, only.as_deref())).await
            }
            Query::BalanceStatus => Ok(balance::status(&source.cluster_state().await?)),
            Query::BalanceRules => Ok(balance::rules(&source.cluster_state().await?)),
            Query::BalancePlan { assumed } => {
                let state = source.cluster_state().await?;
                in_background(move || balance::plan_after(state, &assumed)).await
            }
        }
    }
}

/// Runs a long `build` on another thread, because the caller's thread also sends the node's heartbeats.
async fn in_background(
    build: impl FnOnce() -> Result<Document, Failure> + Send + 'static,
) -> Result<Document, Failure> {
    let built = tokio::task::spawn_blocking(build).await;
    built.unwrap_or_else(|_| Err(Failure::new(Code::NotHealthy, "the node is stopping")))
}

fn too_many(what: &str, count: usize, limit: usize) -> Failure {
    let message = format!("too many {what}: {count}, but the limit is {limit}");
    Failure::new(Code::Usage, message).hint(format!("give fewer {what}"))
}

impl Overview {
    /// Answers `query` for a reader who may see `names`. `timeout` is that of a native client. The status page has
    /// none, because it polls, and so gets only the facts that are at hand.
    pub(crate) async fn document(
        self: Arc<Self>,
        query: Query,
        names: KeyNames,
        timeout: Option<Duration>,
    ) -> Result<Document, Failure> {
        let source = Source::Local(LocalSource {
            overview: self,
            names,
            timeout: timeout.unwrap_or(PAGE_TIMEOUT).min(TIMEOUT_MAX),
            is_fresh: timeout.is_some(),
        });
        query.answer(&source).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_waits_for_one_timeout_and_for_the_steps_of_its_query() {
        let wait = |document, timeout| DocumentRequest { document, timeout }.response_timeout();
        let minute = Duration::from_secs(60);
        assert_eq!(wait(Query::Nodes, minute).as_secs(), 61);
        assert!(wait(Query::RangeCheck, minute) > minute + stuck::REMOVAL_TIMEOUT);
        assert_eq!(wait(Query::MetaMembers, minute).as_secs(), 121);
        assert_eq!(wait(Query::MetaMembers, Duration::MAX), Duration::MAX);
    }
}
