//! What the page shows, as JSON. It asks the meta group for nothing but operations that have ended, so it works without one. To go over
//! thousands of ranges takes milliseconds, which the gateways' thread does not have: another one does it.

use super::Overview;
use super::heat::rounded;
use super::inquiry::{Question, Told};
use super::problems::{problems, ranges};
use super::stats::Stats;
use crate::cluster::ANSWER_TIMEOUT;
use crate::cluster::clocks::wall_clock;
use crate::descriptor::RangeDescriptor;
use crate::gateway::native::Admin;
use crate::meta::{NodeState, Operation, OperationKind, OperationState};
use crate::metrics::cluster::TROUBLES;
use crate::options::values::escape;
use flotilla_client::NodeRow;
use multiraft::NodeId;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The number of finished operations that the page shows.
const ENDED: usize = 20;
/// The most leader transfers among them. Transfers are so frequent that they would hide everything else.
const ENDED_TRANSFERS: usize = 3;

impl Overview {
    pub(crate) async fn cluster_json(self: Arc<Self>) -> Option<String> {
        let (told, operations) = tokio::join!(self.ask_all(&Question::Stats), self.operations());
        let write = move || self.cluster_of(&told, &operations).to_string();
        tokio::task::spawn_blocking(write).await.ok()
    }

    fn cluster_of(&self, told: &Told<Stats>, operations: &[Operation]) -> Value {
        let now = wall_clock();
        let node = |node: NodeRow| {
            json!({
                "id": node.id,
                "address": node.address,
                "live": node.live,
                "member": self.state_of(NodeId(node.id)).map(|state| state.to_string()),
                "labels": node.labels.into_iter().collect::<BTreeMap<_, _>>(),
                "replicas": node.replicas,
                "leads": node.leads,
                "stats": told.get(&node.id).and_then(|stats| stats.as_ref().ok()),
            })
        };
        json!({
            "clusterId": self.cluster,
            "node": self.node.0,
            "now": now,
            "problems": problems(told, now),
            "ranges": ranges(told),
            "nodes": self.nodes().into_iter().map(node).collect::<Vec<_>>(),
            "operations": operations.iter().map(operation).collect::<Vec<_>>(),
        })
    }

    pub(crate) async fn ranges_json(self: Arc<Self>) -> Option<String> {
        let used = self.all_used(true).await;
        let write = move || {
            let sight = self.sight();
            let range = |range: &RangeDescriptor| {
                let (_, rates, bytes) = used.get(&range.group.0).copied().unwrap_or_default();
                let [reads, writes, written] = rates.map(|rate| rounded(rate.into()));
                let leader = self.leader_in(&sight, range.group);
                let troubles = TROUBLES.into_iter().zip(sight.troubles(range, leader));
                json!({
                    "id": range.group.0,
                    "start": escape(&range.start),
                    "end": range.end.as_deref().map(escape),
                    "leader": leader.map(|node| node.0),
                    "homes": range.replicas.values().map(|node| node.0).collect::<Vec<_>>(),
                    "bytes": bytes,
                    "reads": reads,
                    "writes": writes,
                    "written": written,
                    "troubles": troubles.filter_map(|(name, is_so)| is_so.then_some(name)).collect::<Vec<_>>(),
                })
            };
            let ranges: Vec<Value> = self.view.routes().descriptors().map(range).collect();
            json!({ "ranges": ranges }).to_string()
        };
        tokio::task::spawn_blocking(write).await.ok()
    }

    pub(crate) fn heat_json(&self, of_hours: bool) -> Value {
        let (ranges, past) = (self.known_ranges(), self.past());
        (if of_hours { &past.hours } else { &past.minutes }).json(&ranges)
    }

    pub(super) fn state_of(&self, node: NodeId) -> Option<NodeState> {
        let fleet = self.fleet.borrow();
        let mut records = fleet.news.iter().flat_map(|news| &news.nodes);
        records
            .find(|record| record.member.node == node)
            .map(|record| record.state)
    }

    /// Where the meta group is silent, those that ran when it was heard last.
    async fn operations(&self) -> Vec<Operation> {
        let Ok(Ok(mut all)) = tokio::time::timeout(ANSWER_TIMEOUT, self.meta.operations()).await else {
            let placement = self.placement.borrow();
            return placement
                .iter()
                .flat_map(|placement| placement.running.clone())
                .collect();
        };
        let mut transfers = 0;
        all.retain(|operation| {
            let has_ended = operation.state != OperationState::Running;
            let is_counted = has_ended && operation.planned.kind == OperationKind::TransferLeader;
            transfers += usize::from(is_counted);
            !is_counted || transfers <= ENDED_TRANSFERS
        });
        let running = all
            .iter()
            .filter(|operation| operation.state == OperationState::Running);
        all.truncate(running.count() + ENDED);
        all
    }
}

fn operation(operation: &Operation) -> Value {
    let planned = &operation.planned;
    json!({
        "id": operation.id,
        "kind": planned.kind.to_string(),
        "range": planned.group.0,
        "node": planned.node.0,
        "state": operation.state.to_string(),
        "step": operation.step,
        "reason": planned.reason,
        "inputs": planned.inputs,
        "begun": operation.begun,
        "changed": operation.changed,
    })
}
