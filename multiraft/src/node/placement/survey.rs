//! Asks all nodes for their replicas, and combines the reports into one view of each group.

use crate::node::calls::{Attempt, Miss, Request};
use crate::node::catalog::META;
use crate::node::codec::{decode, encode_plain};
use crate::node::deadlines::now;
use crate::node::members::Members;
use crate::node::placer::Impairment;
use crate::node::shared::Shared;
use crate::types::{EntryId, GroupId, NodeId, Term};
use raft_core::{RoleKind, Status};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The time for which a survey waits for a node that is not known to be down.
const SURVEY_TIME: Duration = Duration::from_secs(2);

/// The response to [`Request::Survey`].
#[derive(Debug, Default, Serialize, Deserialize)]
pub(in crate::node) struct NodeReport {
    node: NodeView,
    replicas: BTreeMap<GroupId, GroupView>,
}

/// A node as it describes itself.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct NodeView {
    pub(super) zone: Option<String>,
    pub(super) impairment: Option<Impairment>,
}

/// A group as one of its replicas sees it. Nodes are named by the numbers that the planner uses.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct GroupView {
    term: Term,
    last: EntryId,
    /// The node of the replica, if that replica leads.
    pub(super) leader: Option<u64>,
    /// The nodes of all members.
    pub(super) homes: Vec<u64>,
    pub(super) learners: Vec<u64>,
    /// Whether a change of the voters is in progress.
    pub(super) is_joint: bool,
}

impl GroupView {
    fn of(node: NodeId, status: &Status) -> GroupView {
        let membership = &status.membership;
        let learners = membership
            .nodes
            .iter()
            .filter(|(id, _)| !membership.is_voter(**id));
        GroupView {
            term: status.hard_state.term,
            last: status.last,
            leader: (status.role == RoleKind::Leader).then_some(node.0),
            homes: membership.nodes.values().map(|home| home.0).collect(),
            learners: learners.map(|(_, home)| home.0).collect(),
            is_joint: membership.is_joint(),
        }
    }

    /// Returns a key that is highest for the most recent view. A removed replica or a deposed leader may still
    /// report an old one.
    fn recency(&self) -> (Term, bool, EntryId) {
        (self.term, self.leader.is_some(), self.last)
    }

    pub(super) fn has_member(&self, node: NodeId) -> bool {
        self.homes.contains(&node.0)
    }

    pub(super) fn voters(&self) -> impl Iterator<Item = u64> {
        self.homes
            .iter()
            .copied()
            .filter(|home| !self.learners.contains(home))
    }
}

/// The combined reports of the nodes.
#[derive(Default)]
pub(super) struct ReplicaSurvey {
    /// The nodes that have responded, including this one.
    pub(super) nodes: BTreeMap<NodeId, NodeView>,
    /// The nodes that are down, and have connected before.
    pub(super) down: BTreeSet<NodeId>,
    /// The nodes that have not responded, although they are not known to be down.
    pub(super) silent: Vec<NodeId>,
    pub(super) groups: BTreeMap<GroupId, GroupView>,
}

impl Shared {
    /// Responds to [`Request::Survey`].
    pub(in crate::node) async fn report_replicas(&self) -> Attempt {
        let groups: Vec<GroupId> = self.living.lock().keys().copied().collect();
        let statuses = self.rafts.statuses(&groups).await;
        // A stopped worker reports no replicas.
        self.runs()
            .map_err(|_| Miss::Unreachable(format!("{} has stopped", self.id)))?;
        let view =
            |(group, status): (GroupId, Option<Status>)| Some((group, GroupView::of(self.id, &status?)));
        let report = NodeReport {
            node: NodeView {
                zone: self
                    .placement
                    .as_ref()
                    .and_then(|placement| placement.zone.clone()),
                impairment: self.fitness.lock().impairment(now()),
            },
            replicas: groups.into_iter().zip(statuses).filter_map(view).collect(),
        };
        Ok(encode_plain(&report).into())
    }

    pub(super) async fn survey_replicas(&self) -> ReplicaSurvey {
        let nodes = Vec::from_iter(self.roster.peers().into_keys().chain([self.id]));
        let mut replies = self.ask_nodes(&nodes, &Request::Survey, SURVEY_TIME).await;
        let mut survey = ReplicaSurvey::default();
        for node in nodes {
            let reply = replies.remove(&node).and_then(Result::ok);
            let Some(report) = reply.and_then(|body| decode::<NodeReport>(&body).ok()) else {
                // A node that is only configured, and has never connected, has no replica of any group here.
                if !self.roster.known.lock().met.contains_key(&node) {
                    continue;
                } else if self.tracker.is_down(node) {
                    survey.down.insert(node);
                } else {
                    survey.silent.push(node);
                }
                continue;
            };
            survey.nodes.insert(node, report.node);
            for (group, view) in report.replicas {
                let known = survey.groups.get(&group);
                if !view.homes.is_empty() && known.is_none_or(|known| known.recency() < view.recency()) {
                    survey.groups.insert(group, view);
                }
            }
        }
        survey
    }

    /// Returns the members of the program's groups whose leaders respond.
    pub(in crate::node) async fn all_groups(&self) -> BTreeMap<GroupId, Members> {
        let members = |(group, view): (GroupId, GroupView)| {
            let members = Members {
                leader: NodeId(view.leader?),
                voters: view.voters().map(NodeId).collect(),
                learners: view.learners.iter().copied().map(NodeId).collect(),
            };
            (group != META).then_some((group, members))
        };
        self.survey_replicas()
            .await
            .groups
            .into_iter()
            .filter_map(members)
            .collect()
    }
}
