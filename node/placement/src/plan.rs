//! Decides what is moved next: first what must be (`repair.rs`), then what evens out the load (`even.rs`).
//!
//! *A majority is never at stake.* A live replica goes only when another live node takes its place, or when the range has more than it
//! should and all are there. A range without a majority cannot change at all, and is reported.

pub(crate) mod even;
pub(crate) mod repair;

use crate::cluster_state::ClusterState;
use crate::planning::PlanningState;
use crate::words;
use flotilla_meta::Planned;
use serde::Serialize;

/// What should be begun now.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Plan {
    /// Operations, the most urgent first.
    pub steps: Vec<Planned>,
    /// So many of them, the first ones, must be. The others only balance: replicas that they move count as `Range::moves`.
    pub repairs: usize,
    /// What should be done and cannot.
    pub blocked: Vec<Blocked>,
}

/// A range for which something should be done and cannot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Blocked {
    /// The range.
    pub range: u64,
    /// What, and why not.
    pub why: String,
}

/// The next operations, from nothing but the picture.
pub fn plan(cluster_state: &ClusterState) -> Plan {
    let mut plan = Plan::default();
    if !cluster_state.hold.is_empty() {
        return plan;
    }
    let mut planning = PlanningState::of(cluster_state);
    let are_begun = repair::repair(&mut planning, &mut plan);
    plan.repairs = plan.steps.len();
    if !cluster_state.settings.is_paused {
        if are_begun {
            even::replicas(&mut planning, &mut plan);
        }
        even::leaders(&mut planning, &mut plan);
    }
    plan
}

impl Plan {
    /// Adds a step, with what was known and why.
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
