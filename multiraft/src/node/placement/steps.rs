//! Carries out one step of the planner with the requests that programs use too.

use super::survey::GroupView;
use crate::node::Error;
use crate::node::calls::{Goal, Request};
use crate::node::routing::Route;
use crate::types::{GroupId, NodeId};
use bytes::Bytes;
use multiraft_planner::{Change, PlanningState, Step};
use std::collections::BTreeSet;

/// The requests that make one change of a group, in their order.
#[derive(Clone, Debug, Default)]
pub(super) struct StepRequests {
    /// The voter that takes over first, so that the removal of the leader needs no election.
    successor: Option<NodeId>,
    removed_learner: Option<NodeId>,
    /// The voters after the step, if they change.
    voters: Option<BTreeSet<NodeId>>,
}

impl StepRequests {
    /// Returns the requests for `step`. `planning` and `view` show the group before the step.
    pub(super) fn of(step: Step, planning: &PlanningState, view: &GroupView) -> StepRequests {
        if let Change::Lead(node) = step.change {
            return StepRequests {
                successor: Some(NodeId(node)),
                ..StepRequests::default()
            };
        }
        let at = planning
            .find(step.group)
            .expect("the planner has named the group");
        let goes = step.change.goes();
        let id = |home: &usize| planning.nodes[*home].node.id;
        let staying = planning.groups[at]
            .homes
            .iter()
            .filter(|home| Some(id(home)) != goes);
        let candidates = staying.clone().filter(|home| planning.can_lead(at, **home));
        let successor = candidates.min_by_key(|home| planning.nodes[**home].leaders.count);
        let removed_learner = goes.filter(|node| view.learners.contains(node));
        // The planner counts a learner as a replica when it removes a voter without a replacement. So the same
        // change must promote it, or the group would have fewer voters than it should.
        let voters = staying.filter(|home| planning.votes(at, **home) || planning.answers(at, **home));
        let voters = voters.map(id).chain(step.change.comes()).map(NodeId);
        let keeps_voters = removed_learner.is_some() && step.change.comes().is_none();
        StepRequests {
            successor: successor.filter(|_| view.leader == goes).map(id).map(NodeId),
            removed_learner: removed_learner.map(NodeId),
            voters: (!keeps_voters).then(|| voters.collect()),
        }
    }

    /// Updates the group's `view` after the requests have succeeded.
    pub(super) fn apply_to(&self, view: &mut GroupView) {
        if let Some(NodeId(node)) = self.removed_learner {
            view.homes.retain(|home| *home != node);
            view.learners.retain(|home| *home != node);
        }
        if let Some(voters) = &self.voters {
            view.learners.retain(|home| !voters.contains(&NodeId(*home)));
            view.homes = voters
                .iter()
                .map(|node| node.0)
                .chain(view.learners.iter().copied())
                .collect();
            view.is_joint = false;
        }
        let leader = self.successor.map(|node| node.0).or(view.leader);
        view.leader = leader.filter(|node| view.homes.contains(node));
    }

    /// Sends the requests. `route` has the timeout for the change of the voters, which may need a snapshot.
    pub(super) async fn send(self, route: Route) -> Result<(), Error> {
        let group: GroupId = route.group;
        let brief = route.clone().with_timeout(route.shared.options.timeout);
        if let Some(node) = self.successor {
            let transfer = brief.send(Request::Transfer(group, node), Bytes::new()).await;
            if self.voters.is_none() {
                transfer?;
            }
        }
        if let Some(node) = self.removed_learner {
            let request = Request::Change(group, vec![(node, Goal::Gone)]);
            brief.send(request, Bytes::new()).await?;
        }
        if let Some(voters) = self.voters {
            route
                .send(Request::SetVoters(group, voters, Goal::Gone), Bytes::new())
                .await?;
        }
        Ok(())
    }
}
