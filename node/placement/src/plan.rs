//! Chooses the next operations: first repairs (`plan/repair.rs`), then transfers of leaders to their clients
//! (`plan/follow.rs`), and then rebalancing (`plan/even.rs`).
//!
//! *A plan never puts a majority at risk.* A live replica is removed only if another live node replaces it,
//! or if the range can spare it and all its other replicas are available. A range without a majority cannot
//! change at all, and is reported as blocked.

pub(crate) mod even;
pub(crate) mod follow;
pub(crate) mod repair;

use crate::cluster_state::ClusterState;
use crate::planning::PlanningState;
use crate::words;
use flotilla_meta::Planned;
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
    let mut planning = PlanningState::of(cluster_state);
    let are_begun = repair::repair(&mut planning, &mut plan);
    plan.repairs = plan.steps.len();
    if !cluster_state.settings.is_paused {
        follow::leaders(&mut planning, &mut plan);
        if are_begun {
            even::replicas(&mut planning, &mut plan);
        }
        even::leaders(&mut planning, &mut plan);
    }
    plan
}

impl Plan {
    /// Adds `step` to the plan and applies it to `planning`. `inputs` and `reason` describe the decision for
    /// the journal.
    pub(crate) fn begin(
        &mut self,
        planning: &mut PlanningState<'_>,
        step: Planned,
        inputs: String,
        reason: String,
    ) {
        let step = Planned {
            inputs: words::cut(inputs),
            reason: words::cut(reason),
            ..step
        };
        planning.begin(&step);
        self.steps.push(step);
    }

    pub(crate) fn block(&mut self, range: u64, why: String) {
        self.blocked.push(Blocked { range, why });
    }
}
