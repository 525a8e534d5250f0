//! Chooses the next operations: first repairs, then transfers of leaders to their clients (`plan/follow.rs`),
//! and then rebalancing. The crate `multiraft_planner` decides the repairs and the rebalancing, and
//! `plan/reasons.rs` describes them.

pub(crate) mod follow;
pub(crate) mod reasons;

use crate::cluster_state::ClusterState;
use crate::planning::{Planning, operation_of, state_of};
use crate::words;
use flotilla_meta::Planned;
use multiraft::GroupId;
use multiraft_planner::{Decision, PlanningState, Step, balance, repair};
use serde::Serialize;

/// The operations that should start now, and the ranges that are blocked.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Plan {
    /// The operations to start, the most urgent first.
    pub steps: Vec<Planned>,
    /// The number of repairs at the start of `steps`. The remaining steps only rebalance, and their replica
    /// moves count towards `Range::moves`.
    pub repairs: usize,
    /// The ranges that need an operation which cannot start.
    pub blocked: Vec<Blocked>,
}

/// A range that needs an operation which cannot start.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Blocked {
    /// The range's ID.
    pub range: u64,
    /// A message that says what the range needs and what prevents it.
    pub why: String,
}

/// Returns the operations that should start next. The result depends only on `cluster_state`.
pub fn plan(cluster_state: &ClusterState) -> Plan {
    let mut plan = Plan::default();
    if !cluster_state.hold.is_empty() {
        return plan;
    }
    let mut state = state_of(cluster_state);
    let are_begun = repair::repair(&mut state, &mut plan.recorder(cluster_state));
    plan.repairs = plan.steps.len();
    if !cluster_state.settings.is_paused {
        follow::leaders(&mut state, cluster_state, &mut plan);
        follow::pin(&mut state, cluster_state);
        if are_begun {
            balance::replicas(&mut state, &mut plan.recorder(cluster_state));
        }
        balance::leaders(&mut state, &mut plan.recorder(cluster_state));
    }
    plan
}

impl Plan {
    /// Returns a callback that adds the planner's decisions to the plan.
    fn recorder(&mut self, cluster: &ClusterState) -> impl FnMut(&PlanningState, Decision) {
        move |state, decision| {
            let planning = Planning { state, cluster };
            match decision {
                Decision::Begin(step, reason) => {
                    let (inputs, reason) = reasons::of_step(&planning, step, reason);
                    self.push(cluster, step, inputs, reason);
                }
                Decision::Block(at, obstacle) => self.blocked.push(Blocked {
                    range: state.groups[at].id,
                    why: reasons::of_obstacle(&planning, at, obstacle),
                }),
            }
        }
    }

    /// Adds `step` to the plan. `inputs` and `reason` describe the decision for the journal.
    fn push(&mut self, cluster: &ClusterState, step: Step, inputs: String, reason: String) {
        let (kind, node) = operation_of(step.change);
        self.steps.push(Planned {
            kind,
            group: GroupId(step.group),
            generation: cluster.ranges[&step.group].generation,
            node,
            inputs: words::cut(inputs),
            reason: words::cut(reason),
        });
    }
}
