//! Reports what one node knows about the ranges and its own replicas, for the documents that compare nodes.

use super::{Overview, replica_row};
use crate::ranges::replicas::{STATUS_TIMEOUT, await_status};
use flotilla_client::internal::protocol::{AuditRow, LoadRow, NodeRow, RangeRow, ReplicaRow, Status};
use flotilla_client::{Client, ClientOptions, Error, Tls};
use multiraft::GroupId;
use serde::{Deserialize, Serialize};
use std::time::Instant;

/// The expensive part of a [`NodeView`] that a document needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ViewQuery {
    /// Asks for all ranges.
    Ranges,
    /// Asks for the replica of the range with this ID.
    Replica(u64),
    /// Asks for neither.
    Loads,
}

/// One node's own view of the cluster. It is sent as JSON, so fields may be added.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeView {
    pub status: Status,
    /// The load of each range that the node leads.
    pub loads: Vec<LoadRow>,
    /// The latest audit of each of the node's replicas.
    pub audits: Vec<AuditRow>,
    /// All ranges in key order, if the query asks for them.
    pub ranges: Vec<RangeRow>,
    /// The replica that the query names, if the node has it.
    pub replica: Option<ReplicaRow>,
}

impl NodeView {
    /// Connects to `node` as a client, and returns its view or the reason why that has failed.
    pub(super) async fn fetch(node: &NodeRow, tls: Tls, query: ViewQuery) -> Result<NodeView, String> {
        let client = Client::connect(ClientOptions::new([&node.address], tls)).await;
        let client = client.map_err(|error| format!("cannot connect: {error}"))?;
        let view = NodeView::request(&client, query)
            .await
            .map_err(|error| error.to_string())?;
        // Another node may have taken over the address of a node that is down.
        if view.status.node != node.id {
            return Err(format!(
                "node {} answers at its address, {}",
                view.status.node, node.address
            ));
        }
        Ok(view)
    }

    async fn request(client: &Client, query: ViewQuery) -> Result<NodeView, Error> {
        let mut view = NodeView::default();
        (view.status, view.loads, view.audits) =
            tokio::try_join!(client.status(), client.loads(), client.audits())?;
        match query {
            ViewQuery::Ranges => view.ranges = client.ranges().await?,
            ViewQuery::Replica(range) => view.replica = client.replica(range).await?,
            ViewQuery::Loads => {}
        }
        Ok(view)
    }
}

impl Overview {
    /// Returns the view of this node.
    pub(super) async fn node_view(&self, query: ViewQuery) -> NodeView {
        let mut view = NodeView {
            status: self.status(),
            loads: self.loads(),
            audits: self.audits(),
            ..NodeView::default()
        };
        match query {
            ViewQuery::Ranges => view.ranges = self.range_rows().await,
            ViewQuery::Replica(range) => view.replica = self.replica_row(GroupId(range)).await,
            ViewQuery::Loads => {}
        }
        view
    }

    /// Returns all ranges in key order, with the figures of this node's replicas.
    pub(super) async fn range_rows(&self) -> Vec<RangeRow> {
        let barred = self.audits.barred();
        // Request all statuses before waiting for the first one.
        let mut requested = Vec::new();
        for range in self.known_ranges() {
            let is_here = range.replica_on(self.node).is_some() && !barred.contains_key(&range.group);
            requested.push((
                self.range_row(&range),
                is_here.then(|| self.rafts.of(range.group).metrics()),
            ));
        }
        let until = Instant::now() + STATUS_TIMEOUT;
        let mut rows = Vec::with_capacity(requested.len());
        for (row, status) in requested {
            rows.push(match await_status(status, until).await {
                Some(status) => replica_row::known_here(row, &status),
                None => row,
            });
        }
        rows
    }

    /// Returns the state of this node's replica of `range`, or `None` if it has none or that is quarantined.
    pub(super) async fn replica_row(&self, range: GroupId) -> Option<ReplicaRow> {
        let is_barred = self.audits.barred().contains_key(&range);
        let generation = self.view.of(range).filter(|_| !is_barred)?.generation;
        let status = await_status(
            Some(self.rafts.of(range).metrics()),
            Instant::now() + STATUS_TIMEOUT,
        )
        .await?;
        Some(replica_row::row(&status, generation))
    }
}
